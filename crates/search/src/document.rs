//! A record as a schema sees it.
//!
//! Which records are admitted is a format: FT.DROPINDEX DD deletes exactly those, on every replica.

use std::borrow::Cow;

use crate::arguments::double;
use crate::budget::Budget;
use crate::error::{Error, shown};
use crate::geo::Point;
use crate::index::Growth;
use crate::record::{Datum, Record};
use crate::schema::{Definition, Field, FieldKind, KeyType};
use crate::text::lower;
use crate::value::{Row, Value};

/// The values of a record with more bytes are counted before they are selected.
const UNCOUNTED_BYTES_MAX: usize = 256 << 10;

/// What a selected value takes: itself, and its place in a [`Content`].
const DATUM_BYTES: usize = size_of::<Datum<'_>>() + size_of::<Cow<'_, [u8]>>();

/// The memory of a FILTER at its first attempt, and how much more each further one gets.
const FILTER_BYTES_MIN: usize = 64 << 10;
const FILTER_GROWTH: usize = 2;

/// See the module's documentation.
pub(crate) struct Document<'r> {
    /// The fields that the record has, by their positions in the schema.
    pub(crate) fields: Vec<(usize, Content<'r>)>,
    pub(crate) score: f64,
}

/// The values of one field. Only JSON gives a field several.
pub(crate) enum Content<'r> {
    Texts(Vec<Cow<'r, [u8]>>),
    /// Not yet split: see [`tags`].
    Tags(Vec<Cow<'r, [u8]>>),
    Numbers(Vec<f64>),
    Points(Vec<Point>),
    Vectors(Vec<Cow<'r, [u8]>>),
}

/// A value of the wrong type, which keeps the whole record out of the index.
pub(crate) type Failure = String;

impl<'r> Document<'r> {
    /// `None`: the index's FILTER leaves the record out, or `growth` has refused.
    pub(crate) fn of(
        definition: &Definition,
        key: &[u8],
        record: &'r dyn Record,
        growth: &mut Growth<'_>,
    ) -> Result<Option<Document<'r>>, Failure> {
        if !passes_filter(definition, key, record, growth) {
            return Ok(None);
        }
        let given = definition
            .score_field
            .as_ref()
            .and_then(|path| first(record, path, growth).as_number());
        let mut fields = Vec::with_capacity(definition.fields.len());
        for (position, field) in definition.fields.iter().enumerate() {
            let Some(data) = select(record, &field.path, growth) else { return Ok(None) };
            if !data.is_empty() {
                fields.push((position, content(field, data, definition.key_type)?));
            }
        }
        let score = given.filter(|score| score.is_finite()).unwrap_or(definition.score);
        Ok(Some(Document { fields, score }))
    }
}

/// Whether [`Document::of`] makes a document of a record. It keeps the values of only one field at a time.
pub(crate) fn is_admitted(definition: &Definition, key: &[u8], record: &dyn Record) -> bool {
    let is_valid = |field: &Field| {
        let data = record.select(&field.path);
        data.is_empty() || content(field, data, definition.key_type).is_ok()
    };
    passes_filter(definition, key, record, &mut Growth::new(&mut |_| true))
        && definition.fields.iter().all(is_valid)
}

/// The tags in one value of a field. A JSON string is one tag as it is, unless the field has a separator.
pub(crate) fn tags<'v>(field: &'v Field, value: &'v [u8]) -> impl Iterator<Item = Cow<'v, [u8]>> {
    let FieldKind::Tag { separator, is_case_sensitive } = field.kind else {
        unreachable!("only a field of tags has tags");
    };
    let trim = move |tag| if separator.is_some() { <[u8]>::trim_ascii(tag) } else { tag };
    let all = value.split(move |byte| Some(*byte) == separator).map(trim);
    let kept = all.filter(|tag| !tag.is_empty() || field.indexes_empty);
    kept.map(move |tag| if is_case_sensitive { tag.into() } else { lower(tag) })
}

/// The values at a path, unless `growth` refuses their memory.
fn select<'r>(
    record: &'r dyn Record,
    path: &[u8],
    growth: &mut Growth<'_>,
) -> Option<Vec<Datum<'r>>> {
    if record.bytes() > UNCOUNTED_BYTES_MAX {
        let (values, copied_bytes) = record.count(path);
        return growth.take(values * DATUM_BYTES + copied_bytes).map(|()| record.select(path));
    }
    let data = record.select(path);
    growth.take(data.iter().map(bytes_of).sum()).map(|()| data)
}

fn bytes_of(datum: &Datum<'_>) -> usize {
    match datum {
        Datum::Array(items) => {
            Datum::ARRAY_VALUES * DATUM_BYTES + items.iter().map(bytes_of).sum::<usize>()
        }
        Datum::Text(Cow::Owned(text)) => DATUM_BYTES + text.len(),
        _ => DATUM_BYTES,
    }
}

/// A copy of the first value at a path; null if `growth` refuses its memory.
fn first(record: &dyn Record, path: &[u8], growth: &mut Growth<'_>) -> Value {
    let data = select(record, path, growth).unwrap_or_default();
    let bytes = if let Some(Datum::Text(text)) = data.first() { text.len() } else { 0 };
    growth.take(bytes).and(data.first()).and_then(Value::of_datum).unwrap_or_default()
}

/// `false` also if `growth` refuses the memory for finding that out.
fn passes_filter(
    definition: &Definition,
    key: &[u8],
    record: &dyn Record,
    growth: &mut Growth<'_>,
) -> bool {
    let Some((filter, _)) = &definition.filter else { return true };
    let mut row = Row::default();
    for name in filter.properties() {
        let path = definition.field(name).map_or(name, |(_, field)| &field.path);
        let value =
            if **name == *b"__key" { Value::text(key) } else { first(record, path, growth) };
        // Many names may lead to one long text.
        let mut texts =
            row.cells.iter().map(|(_, it)| it).filter(|it| matches!(it, Value::Text(_)));
        let value = texts.find(|it| **it == value).cloned().unwrap_or(value);
        row.set(name, value);
    }
    let mut bytes = FILTER_BYTES_MIN;
    while growth.borrow(bytes).is_some() {
        match filter.evaluate(&row, &Budget::counted().within(bytes)) {
            Err(Error::TooLarge) => bytes *= FILTER_GROWTH,
            value => return value.is_ok_and(|value| value.is_true()),
        }
    }
    false
}

fn content<'r>(
    field: &Field,
    data: Vec<Datum<'r>>,
    key_type: KeyType,
) -> Result<Content<'r>, Failure> {
    let wrong =
        |wanted: &str| format!("Invalid JSON type: `{}` is not {wanted}", shown(&field.path));
    let text = |datum: Datum<'r>| match datum {
        Datum::Text(text) => Ok(text),
        _ => Err(wrong("a string")),
    };
    Ok(match &field.kind {
        FieldKind::Text { .. } => {
            Content::Texts(scalars(data).map(text).collect::<Result<_, _>>()?)
        }
        FieldKind::Tag { .. } => {
            let value = |datum| match datum {
                Datum::Bool(is_true) => Ok(is_true.to_string().into_bytes().into()),
                other => text(other),
            };
            Content::Tags(scalars(data).map(value).collect::<Result<_, _>>()?)
        }
        FieldKind::Numeric => {
            let number = |datum: Datum<'_>| match datum {
                Datum::Text(text) if key_type == KeyType::Hash => double(&text)
                    .ok_or_else(|| format!("Invalid numeric value: '{}'", shown(&text))),
                other => other.as_number().ok_or_else(|| wrong("a number")),
            };
            Content::Numbers(scalars(data).map(number).collect::<Result<_, _>>()?)
        }
        FieldKind::Geo => {
            let point =
                |datum| Point::parse(&text(datum)?).ok_or_else(|| "Invalid geo string".to_owned());
            Content::Points(scalars(data).map(point).collect::<Result<_, _>>()?)
        }
        FieldKind::Vector(vector) => {
            let given = data.into_iter().filter(|datum| *datum != Datum::Null);
            let blob = |datum| match datum {
                Datum::Text(blob) if key_type == KeyType::Hash => vector.checked(blob),
                Datum::Array(items) => vector.of_numbers(&items).map(Cow::Owned),
                _ => Err(wrong("an array of numbers")),
            };
            Content::Vectors(given.map(blob).collect::<Result<_, _>>()?)
        }
    })
}

/// The values and the items of arrays, without nulls.
fn scalars(data: Vec<Datum<'_>>) -> impl Iterator<Item = Datum<'_>> {
    let items = |datum| match datum {
        Datum::Array(items) => None.into_iter().chain(items),
        other => Some(other).into_iter().chain(Vec::new()),
    };
    data.into_iter().flat_map(items).filter(|datum| *datum != Datum::Null)
}

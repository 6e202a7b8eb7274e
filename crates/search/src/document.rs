//! A record as a schema sees it.
//!
//! Which records are admitted is a format: FT.DROPINDEX DD deletes exactly those, on every replica.

use std::borrow::Cow;

use crate::arguments::double;
use crate::budget::Budget;
use crate::error::shown;
use crate::geo::Point;
use crate::record::{Datum, Record};
use crate::schema::{Definition, Field, FieldKind, KeyType};
use crate::text::lower;
use crate::value::{Row, Value};

/// See the module's documentation.
pub(crate) struct Document<'r> {
    /// The fields that the record has, by their positions in the schema.
    pub(crate) fields: Vec<(usize, Content<'r>)>,
    pub(crate) score: f64,
}

/// The values of one field. Only JSON gives a field several, except for tags.
pub(crate) enum Content<'r> {
    Texts(Vec<Cow<'r, [u8]>>),
    Tags(Vec<Vec<u8>>),
    Numbers(Vec<f64>),
    Points(Vec<Point>),
    Vectors(Vec<Cow<'r, [u8]>>),
}

/// A value of the wrong type, which keeps the whole record out of the index.
pub(crate) type Failure = String;

impl<'r> Document<'r> {
    /// `None`: the index's FILTER leaves the record out.
    pub(crate) fn of(
        definition: &Definition,
        key: &[u8],
        record: &'r dyn Record,
    ) -> Result<Option<Document<'r>>, Failure> {
        if !passes_filter(definition, key, record) {
            return Ok(None);
        }
        let mut fields = Vec::with_capacity(definition.fields.len());
        for (position, field) in definition.fields.iter().enumerate() {
            let data = record.select(&field.path);
            if !data.is_empty() {
                fields.push((position, content(field, data, definition.key_type)?));
            }
        }
        let given =
            definition.score_field.as_ref().and_then(|path| first(record, path).as_number());
        let score = given.filter(|score| score.is_finite()).unwrap_or(definition.score);
        Ok(Some(Document { fields, score }))
    }
}

fn first(record: &dyn Record, path: &[u8]) -> Value {
    record.select(path).first().and_then(Value::of_datum).unwrap_or_default()
}

fn passes_filter(definition: &Definition, key: &[u8], record: &dyn Record) -> bool {
    let Some((filter, _)) = &definition.filter else { return true };
    let mut row = Row::default();
    for name in filter.properties() {
        let path = definition.field(name).map_or(name, |(_, field)| &field.path);
        let value = if **name == *b"__key" { Value::text(key) } else { first(record, path) };
        row.set(name, value);
    }
    filter.evaluate(&row, &Budget::counted()).is_ok_and(|value| value.is_true())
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
        FieldKind::Tag { separator, is_case_sensitive } => {
            let mut tags = Vec::new();
            for datum in scalars(data) {
                let value = match datum {
                    Datum::Bool(is_true) => is_true.to_string().into_bytes().into(),
                    other => text(other)?,
                };
                // A JSON string is one tag as it is, unless the field has a separator.
                let trim = |tag| if separator.is_some() { <[u8]>::trim_ascii(tag) } else { tag };
                let all = value.split(|byte| Some(*byte) == *separator).map(trim);
                let kept = all.filter(|tag| !tag.is_empty() || field.indexes_empty);
                tags.extend(
                    kept.map(
                        |tag| if *is_case_sensitive { tag.to_vec() } else { lower(tag).into() },
                    ),
                );
            }
            Content::Tags(tags)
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

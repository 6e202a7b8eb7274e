//! Reads the fields of a result. A record is fetched only if the index does not have the value.

use super::Shard;
use super::matched::{InView, Matched, Ranked};
use crate::arguments::double;
use crate::error::{Result, shown};
use crate::index;
use crate::pipeline::Pipeline;
use crate::query::Query;
use crate::record::{Datum, Record};
use crate::request::{Hybrid, Search};
use crate::schema::{Definition, FieldKind, KeyType};
use crate::text::lower;
use crate::value::{Row, Value};
use crate::wire::Bytes;

/// The steps to fetch a record, and to find a value in it.
const FETCH_STEPS: u64 = 300;
const SELECT_STEPS: u64 = 150;

/// Larger integers are returned with the digits that the record has, which a double would change.
const EXACT_MAX: f64 = (1u64 << f64::MANTISSA_DIGITS) as f64;

/// A JSON path is read anew for each record. A longer one counts with what its filters may take meanwhile.
const SHORT_PATH_BYTES_MAX: usize = 1024;
const PARSED_BYTES_PER_BYTE: usize = 128;

/// Where a value comes from.
#[derive(Clone, Debug)]
pub(super) enum Getter {
    Key,
    Score,
    Distance(usize),
    Path(Path),
}

impl Getter {
    /// The position of the NUMERIC field whose cells have its values.
    pub(super) fn indexed_number(&self, definition: &Definition) -> Option<usize> {
        let Getter::Path(path) = self else { return None };
        path.numeric.filter(|position| definition.fields[*position].is_indexed)
    }
}

/// A field of a hash, or a JSON path.
#[derive(Clone, Debug)]
pub(super) struct Path {
    path: Bytes,
    /// The position of the NUMERIC field that has it.
    numeric: Option<usize>,
    form: Form,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    /// The first value; an array or an object as JSON.
    Shown,
    /// A JSON array of all values.
    All,
    /// The first value, or the first item of an array, to be sorted. `true`: in lower case.
    Sorted(bool),
    /// As [`Form::Shown`], in lower case.
    Folded,
}

/// The values of each row.
#[derive(Default)]
pub(super) struct Columns {
    getters: Vec<(Bytes, Getter)>,
    /// All fields of a hash follow.
    has_all_fields: bool,
    pub(super) sort: Option<Getter>,
}

impl Columns {
    pub(super) fn of_search(
        shard: Shard<'_>,
        query: &Query,
        search: &Search<'_>,
    ) -> Result<Columns> {
        let (mut columns, shown_form) = (Columns::default(), shard.shown_form());
        if let Some((name, _)) = search.sort {
            let is_folded =
                shard.definition.field(name).is_some_and(|(_, field)| field.is_folded());
            let unknown = || format!("Property `{}` not loaded nor in schema", shown(name));
            let returned = || search.fields.iter().flatten().find(|(_, alias)| **alias == *name);
            let getter = shard.known(Some(query), name, Form::Sorted(is_folded));
            let getter = getter
                .or_else(|| Some(shard.getter(Some(query), &returned()?.0, Form::Sorted(false))));
            columns.sort = Some(getter.ok_or_else(unknown)?);
        }
        match &search.fields {
            _ if !search.has_content => {}
            Some(fields) => {
                let getter = |(path, name): &(Bytes, Bytes)| {
                    (name.clone(), shard.getter(Some(query), path, shown_form))
                };
                columns.getters.extend(fields.iter().map(getter));
                // Redis has distances first, and then the field that is sorted by.
                let is_sorted_by =
                    |name: &Bytes| search.sort.is_some_and(|(sorted, _)| *sorted == **name);
                columns.getters.sort_by_key(|(name, it)| {
                    (!matches!(it, Getter::Distance(_)), !is_sorted_by(name))
                });
            }
            None => {
                columns.add_distances(query);
                let sorted = search.sort.and_then(|(name, _)| {
                    Some((name.into(), shard.known(Some(query), name, shown_form)?))
                });
                columns.getters.extend(sorted);
                columns.add_all(shard);
            }
        }
        Ok(columns)
    }

    pub(super) fn of_pipeline(
        shard: Shard<'_>,
        query: &Query,
        pipeline: &Pipeline,
        adds_scores: bool,
    ) -> Result<Columns> {
        let mut columns = Columns::default();
        columns.add_distances(query);
        columns.getters.extend(adds_scores.then(|| (b"__score"[..].into(), Getter::Score)));
        columns.add_pipeline(shard, Some(query), pipeline, &[])?;
        Ok(columns)
    }

    /// The coordinator adds the scores.
    pub(super) fn of_hybrid(shard: Shard<'_>, hybrid: &Hybrid<'_>) -> Result<Columns> {
        let mut scores: Vec<&[u8]> =
            hybrid.score_names.iter().flatten().map(|name| &name[..]).collect();
        scores.push(b"__score");
        let mut columns = Columns::default();
        if hybrid.pipeline.loads.is_empty() && !hybrid.pipeline.loads_all {
            columns.getters.push((b"__key"[..].into(), Getter::Key));
        }
        columns.add_pipeline(shard, None, &hybrid.pipeline, &scores)?;
        Ok(columns)
    }

    /// Adds what LOAD names, and the fields of the schema that the steps read, unless that is `added_later`.
    fn add_pipeline(
        &mut self,
        shard: Shard<'_>,
        query: Option<&Query>,
        pipeline: &Pipeline,
        added_later: &[&[u8]],
    ) -> Result<()> {
        let inputs = pipeline.inputs()?;
        for (path, name) in
            pipeline.loads.iter().filter(|(path, _)| !added_later.contains(&&path[..]))
        {
            let form = if inputs.contains(&name) { Form::Shown } else { shard.shown_form() };
            self.getters.push((name.clone(), shard.getter(query, path, form)));
        }
        let has_any_field = pipeline.loads_all && shard.definition.key_type == KeyType::Hash;
        for name in inputs {
            if added_later.contains(&&name[..])
                || self.getters.iter().any(|(known, _)| known == name)
            {
                continue;
            }
            let is_folded =
                shard.definition.field(name).is_some_and(|(_, field)| field.is_folded());
            match shard.known(query, name, if is_folded { Form::Folded } else { Form::Shown }) {
                Some(getter) => self.getters.push((name.clone(), getter)),
                None if has_any_field => {}
                None => {
                    return Err(
                        format!("Property `{}` not loaded nor in pipeline", shown(name)).into()
                    );
                }
            }
        }
        if pipeline.loads_all {
            self.add_all(shard);
        }
        Ok(())
    }

    fn add_distances(&mut self, query: &Query) {
        let named = query
            .distances
            .iter()
            .enumerate()
            .filter_map(|(number, name)| Some((name.clone()?, number)));
        self.getters.extend(named.map(|(name, number)| (name, Getter::Distance(number))));
    }

    fn add_all(&mut self, shard: Shard<'_>) {
        match shard.definition.key_type {
            KeyType::Hash => self.has_all_fields = true,
            KeyType::Json => {
                let root = Path { path: b"$"[..].into(), numeric: None, form: shard.shown_form() };
                self.getters.push((root.path.clone(), Getter::Path(root)));
            }
        }
    }

    /// Replaces a row by a match's values. Those that it lacks are left out.
    pub(super) fn fill(
        &self,
        row: &mut Row,
        matched: &Matched<'_>,
        ranked: &Ranked<'_>,
    ) -> Result<()> {
        let mut loader = Loader::new(matched, ranked);
        row.cells.clear();
        for (name, getter) in &self.getters {
            matched.budget.spend(4 * row.cells.len() as u64)?;
            loader.get(getter)?.into_iter().for_each(|value| row.set(name, value));
        }
        if self.has_all_fields {
            let named = row.cells.len();
            let record = loader.record()?;
            matched.budget.take_room(record.bytes())?;
            matched.budget.return_room(record.bytes());
            record.each_field(&mut |name, value| match row.cells[..named]
                .iter_mut()
                .find(|(known, _)| **known == *name)
            {
                Some((_, Value::Number(_))) if self.sort.is_none() => {}
                Some((_, known)) => *known = Value::text(value),
                None => row.cells.push((name.into(), Value::text(value))),
            });
            matched.budget.spend(row.cells.len() as u64 * (SELECT_STEPS + named as u64))?;
        }
        Ok(())
    }
}

impl Shard<'_> {
    fn shown_form(&self) -> Form {
        let is_json = self.definition.key_type == KeyType::Json;
        if is_json && self.options.returns_arrays() { Form::All } else { Form::Shown }
    }

    /// The getter of a name that the query or the schema has.
    fn known(&self, query: Option<&Query>, name: &[u8], form: Form) -> Option<Getter> {
        let of_schema = || {
            let (position, field) = self.definition.field(name)?;
            let numeric = matches!(field.kind, FieldKind::Numeric).then_some(position);
            Some(Getter::Path(Path { path: field.path.clone(), numeric, form }))
        };
        let of_query = query.and_then(|query| query.distance(name)).map(Getter::Distance);
        of_query.or_else(of_schema).or_else(|| (name == b"__key").then_some(Getter::Key))
    }

    /// The same for any name or path.
    fn getter(&self, query: Option<&Query>, name: &[u8], form: Form) -> Getter {
        self.known(query, name, form)
            .unwrap_or_else(|| Getter::Path(Path { path: name.into(), numeric: None, form }))
    }
}

/// The values of one match.
pub(super) struct Loader<'l> {
    matched: &'l Matched<'l>,
    ranked: &'l Ranked<'l>,
    record: Option<Box<dyn Record + 'l>>,
    /// The size of what it has read, which is charged until it is dropped. Whoever keeps a row charges that again.
    bytes: usize,
}

impl<'l> Loader<'l> {
    pub(super) fn new(matched: &'l Matched<'l>, ranked: &'l Ranked<'l>) -> Loader<'l> {
        Loader { matched, ranked, record: None, bytes: 0 }
    }

    fn record(&mut self) -> Result<&dyn Record> {
        if self.record.is_none() {
            self.matched.budget.spend(FETCH_STEPS)?;
            self.record = Some(
                self.matched.views[self.ranked.view].evaluation.view.store.get(self.ranked.key)?,
            );
        }
        Ok(self.record.as_deref().expect("it was just fetched"))
    }

    #[inline]
    pub(super) fn get(&mut self, getter: &Getter) -> Result<Option<Value>> {
        let InView { evaluation, found, .. } = &self.matched.views[self.ranked.view];
        let path = match getter {
            Getter::Key => return Ok(Some(Value::text(self.ranked.key))),
            Getter::Score => return Ok(Some(Value::Number(self.ranked.rank.score))),
            Getter::Distance(number) => {
                return Ok(found.distance(*number, self.ranked.id).map(Value::Number));
            }
            Getter::Path(path) => path,
        };
        let (index, is_sorted) = (evaluation.view.index, matches!(path.form, Form::Sorted(_)));
        let is_json = index.definition.key_type == KeyType::Json;
        // A JSON path may lead to an array, which only the record shows as one.
        let cell = path
            .numeric
            .filter(|_| is_sorted || !is_json)
            .map(|it| index.entry(self.ranked.id).cells.get(it));
        match cell.and_then(|cell| index::numbers(cell).next()) {
            Some(number) if is_sorted || number.abs() < EXACT_MAX => {
                Ok(Some(Value::Number(number)))
            }
            _ => self.read(path, is_json),
        }
    }

    fn read(&mut self, path: &Path, is_json: bool) -> Result<Option<Value>> {
        let budget = self.matched.budget;
        let record = self.record()?;
        // A path may look at all of its document.
        budget.spend(SELECT_STEPS + if is_json { record.bytes() as u64 / 16 } else { 0 })?;
        if is_json && path.path.len() > SHORT_PATH_BYTES_MAX {
            let parsed_bytes = path.path.len() * PARSED_BYTES_PER_BYTE;
            budget.keep(parsed_bytes)?;
            budget.release(parsed_bytes);
        }
        let printed = |all| {
            let mut kept_bytes = 0;
            let text = record.print(&path.path, all, &mut |bytes| {
                kept_bytes += bytes;
                budget.keep(bytes)
            })?;
            budget.release(kept_bytes);
            Result::Ok(text.map(Value::text))
        };
        let datum = if path.form == Form::All { None } else { record.first(&path.path)? };
        let first = match (datum.as_ref(), path.form) {
            (Some(Datum::Array(items)), Form::Sorted(_)) => items.first(),
            (first, _) => first,
        };
        let value = match (first, path.form) {
            (_, Form::All) => printed(true)?,
            (None, _) => None,
            (Some(Datum::Integer(number)), Form::Shown)
                if number.unsigned_abs() as f64 >= EXACT_MAX =>
            {
                printed(false)?
            }
            (Some(Datum::Text(text)), _) if path.numeric.is_some() => {
                let number =
                    double(text).filter(|it| it.abs() < EXACT_MAX || path.form != Form::Shown);
                Some(number.map_or_else(|| Value::text(text), Value::Number))
            }
            (Some(Datum::Text(text)), Form::Folded | Form::Sorted(true)) => {
                Some(Value::text(lower(text)))
            }
            (Some(datum), _) => {
                Value::of_datum(datum).map_or_else(|| printed(false), |it| Ok(Some(it)))?
            }
        };
        let bytes = value.as_ref().map_or(0, Value::bytes);
        budget.keep(bytes)?;
        self.bytes += bytes;
        Ok(value)
    }
}

impl Drop for Loader<'_> {
    fn drop(&mut self) {
        self.matched.budget.release(self.bytes);
    }
}

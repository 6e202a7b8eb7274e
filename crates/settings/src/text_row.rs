//! A setting that is stored as the text it was given: one that only matters when the node starts
//! ([`startup`]), or one of Redis without effect here ([`inert`]).

use super::value::{self, Value};
use super::{Change, Kind, Scope, inert, startup};

/// One such setting.
#[derive(Clone, Copy, Debug)]
pub struct TextRow {
    /// Its current name.
    pub name: &'static str,
    /// Another name, which CONFIG accepts too: its former one, or Valkey's.
    pub alias: Option<&'static str>,
    /// Which values it takes.
    pub kind: Kind,
    /// Redis' default.
    pub default: &'static str,
    /// When it may change.
    pub change: Change,
    /// What growth, a new node and a restart do with it.
    pub scope: Scope,
}

pub(super) const INT_MAX: u64 = i32::MAX as u64;
pub(super) const LONG_MAX: u64 = i64::MAX as u64;

pub(super) const fn row(name: &'static str, kind: Kind, default: &'static str) -> TextRow {
    TextRow { name, alias: None, kind, default, change: Change::Live, scope: Scope::Replicas }
}

pub(super) const fn flag(name: &'static str, default: &'static str) -> TextRow {
    row(name, Kind::Bool, default)
}

pub(super) const fn number(
    name: &'static str,
    min: u64,
    max: u64,
    default: &'static str,
) -> TextRow {
    row(name, Kind::Integer { min, max }, default)
}

pub(super) const fn bytes(name: &'static str, min: u64, default: &'static str) -> TextRow {
    row(name, Kind::Bytes { min, max: LONG_MAX }, default)
}

pub(super) const fn word(
    name: &'static str,
    words: &'static [&'static str],
    default: &'static str,
) -> TextRow {
    row(name, Kind::Choice(words), default)
}

pub(super) const fn text(name: &'static str, default: &'static str) -> TextRow {
    row(name, Kind::Text, default)
}

impl TextRow {
    pub(super) const fn or(self, alias: &'static str) -> TextRow {
        TextRow { alias: Some(alias), ..self }
    }

    pub(super) const fn at_start(self) -> TextRow {
        TextRow { change: Change::AtStart, ..self }
    }

    pub(super) const fn of(self, scope: Scope) -> TextRow {
        TextRow { scope, ..self }
    }

    /// Its names.
    pub fn names(&self) -> impl Iterator<Item = &'static str> + use<> {
        std::iter::once(self.name).chain(self.alias)
    }

    /// A value in the form that CONFIG GET shows.
    pub(super) fn normalized(&self, text: &str) -> String {
        match (self.kind, value::parse(self.kind, text)) {
            (Kind::Bool, Ok(Value::Number(number))) => {
                if number == 1 { "yes" } else { "no" }.into()
            }
            (Kind::Choice(words), Ok(Value::Number(index))) => words[index as usize].into(),
            (_, Ok(Value::Number(number))) => number.to_string(),
            _ => text.to_owned(),
        }
    }
}

/// All of them.
pub fn all() -> impl Iterator<Item = &'static TextRow> {
    startup::ROWS.iter().map(|(row, _)| row).chain(inert::rows())
}

/// The setting with that name; case is ignored.
pub fn find(name: &str) -> Option<&'static TextRow> {
    all().find(|row| row.names().any(|known| known.eq_ignore_ascii_case(name)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::{limits, table, value};
    use super::*;

    #[test]
    fn every_name_is_in_one_table() {
        let mut seen = BTreeSet::new();
        for row in all() {
            for name in row.names() {
                assert!(table::find(name).is_none() && limits::find(name).is_none(), "{name}");
                assert_eq!(name, name.to_ascii_lowercase());
                assert!(seen.insert(name), "{name} is listed twice");
            }
            assert!(value::parse(row.kind, row.default).is_ok(), "{}", row.name);
        }
    }
}

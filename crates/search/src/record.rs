//! How the caller shows its keys.

use std::borrow::Cow;

use crate::error::Result;

/// The records of one database, as of the moment that its index shows.
pub trait Store {
    /// A key that the index has.
    fn get(&self, key: &[u8]) -> Result<Box<dyn Record + '_>>;
}

/// A hash or a JSON document.
pub trait Record {
    /// The value of a hash's field, or the values at a JSON path.
    fn select(&self, path: &[u8]) -> Vec<Datum<'_>>;

    /// About how many values [`Record::select`] returns, with the items of arrays, and how many bytes of text it copies
    /// for them. It copies nothing itself.
    fn count(&self, _path: &[u8]) -> (usize, usize) {
        (1, 0)
    }

    /// The first of them. An array needs only its first item. Unlike [`Record::select`], it fails if the path costs too
    /// much.
    fn first(&self, path: &[u8]) -> Result<Option<Datum<'_>>> {
        Ok(self.select(path).into_iter().next())
    }

    /// The values at a JSON path as JSON text: an array of all of them, or only the first. `None`: there are none.
    /// `keep` is told the length of each, and may stop it.
    fn print(
        &self,
        _path: &[u8],
        _all: bool,
        _keep: &mut dyn FnMut(usize) -> Result<()>,
    ) -> Result<Option<Vec<u8>>> {
        Ok(None)
    }

    /// Visits the fields of a hash.
    fn each_field(&self, visit: &mut dyn FnMut(&[u8], &[u8]));

    /// About its size.
    fn bytes(&self) -> usize;

    /// When it expires, or the first of its fields, in Unix milliseconds.
    fn expires_ms(&self) -> Option<u64>;
}

/// A value in a record. Those of a hash are texts.
#[derive(Clone, Debug, PartialEq)]
pub enum Datum<'r> {
    /// `null`
    Null,
    /// `true` or `false`
    Bool(bool),
    /// An integer.
    Integer(i64),
    /// Another number.
    Double(f64),
    /// A string.
    Text(Cow<'r, [u8]>),
    /// An array. Its own arrays are [`Datum::Nested`].
    Array(Vec<Datum<'r>>),
    /// An object, or an array in an array.
    Nested,
}

impl Datum<'_> {
    /// An array counts as so many values beside its items: it is one itself, and has room for more.
    pub const ARRAY_VALUES: usize = 3;

    pub(crate) fn as_number(&self) -> Option<f64> {
        match self {
            Datum::Integer(number) => Some(*number as f64),
            Datum::Double(number) => Some(*number),
            _ => None,
        }
    }
}

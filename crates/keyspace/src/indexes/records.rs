//! Hashes and JSON documents as the records of an index.

use search::{Datum, Definition, KeyType, Record};

use crate::hash::HashRef;
use crate::json;
use crate::object::Object;
use crate::packed::{Packed, Value};

/// A copy of a key, which shares a large value with the original.
#[derive(Clone)]
pub(super) struct Stored {
    pub(super) packed: Packed,
    /// The fields of a hash that have expired by then are hidden.
    pub(super) now_ms: u64,
}

impl Stored {
    /// With all fields that are stored.
    pub(super) fn whole(packed: Packed) -> Stored {
        Stored { packed, now_ms: 0 }
    }
}

/// What a key takes in a tree, beside its name and its value.
const PLACE_BYTES: usize = 96;

/// A copy of a value with pages shares all but this much.
const UNSHARED_BYTES_MAX: usize = 16 << 10;

/// About the memory for a copy of a key's name in a tree, with a copy of its value.
pub(super) fn copy_bytes(key: &[u8], packed: Option<&Packed>) -> usize {
    let of_value = |packed: &Packed| match packed.value() {
        Value::Hash(HashRef::Small(_) | HashRef::Timed(_)) => packed.heap_bytes(),
        _ => packed.heap_bytes().min(key.len() + UNSHARED_BYTES_MAX),
    };
    PLACE_BYTES + key.len() + packed.map_or(0, of_value)
}

pub(super) fn is_of_type(packed: &Packed, definition: &Definition) -> bool {
    match definition.key_type() {
        KeyType::Hash => matches!(packed.value(), Value::Hash(_)),
        KeyType::Json => matches!(packed.value(), Value::Object(Object::Json(_))),
    }
}

impl Record for Stored {
    fn select(&self, path: &[u8]) -> Vec<Datum<'_>> {
        match self.packed.value() {
            Value::Hash(hash) => Vec::from_iter(
                hash.get(path, self.now_ms).map(|value| Datum::Text(value.to_bytes())),
            ),
            Value::Object(Object::Json(document)) => json::select(document, path),
            _ => Vec::new(),
        }
    }

    fn count(&self, path: &[u8]) -> (usize, usize) {
        let Value::Object(Object::Json(document)) = self.packed.value() else { return (1, 0) };
        json::count(document, path)
    }

    fn first(&self, path: &[u8]) -> search::Result<Option<Datum<'_>>> {
        match self.packed.value() {
            Value::Object(Object::Json(document)) => json::first(document, path),
            _ => Ok(self.select(path).pop()),
        }
    }

    fn print(
        &self,
        path: &[u8],
        all: bool,
        keep: &mut dyn FnMut(usize) -> search::Result<()>,
    ) -> search::Result<Option<Vec<u8>>> {
        let Value::Object(Object::Json(document)) = self.packed.value() else { return Ok(None) };
        json::print_selected(document, (path, all), keep)
    }

    fn each_field(&self, visit: &mut dyn FnMut(&[u8], &[u8])) {
        if let Value::Hash(hash) = self.packed.value() {
            hash.iter(self.now_ms)
                .for_each(|(name, value)| visit(&name.to_bytes(), &value.to_bytes()));
        }
    }

    fn bytes(&self) -> usize {
        self.packed.heap_bytes()
    }

    fn expires_ms(&self) -> Option<u64> {
        Some(self.packed.next_expiry_ms()).filter(|at_ms| *at_ms < u64::MAX)
    }
}

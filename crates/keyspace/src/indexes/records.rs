//! Hashes and JSON documents as the records of an index.

use search::{Datum, Definition, KeyType, Record};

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

    fn count(&self, path: &[u8]) -> usize {
        let Value::Object(Object::Json(document)) = self.packed.value() else { return 1 };
        json::count(document, path)
    }

    fn print(&self, path: &[u8], all: bool) -> Option<Vec<u8>> {
        let Value::Object(Object::Json(document)) = self.packed.value() else { return None };
        json::print_selected(document, path, all)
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

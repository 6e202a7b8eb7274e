//! The fields of an object. Its clone takes constant time, and a change copies at most a few KiB.
//!
//! They are in the order of insertion, except that the last one moves into the place of a removed one, as in Redis.
//!
//! Invariants: names are unique; there is an index exactly if there are more than [`UNINDEXED_MAX`] fields.

use super::node::Node;
use crate::members::{Members, Named};
use crate::pages::{Shared, SharedBytes, unshared};

/// Up to this many fields, comparing all names is about as fast as an index. Estimated.
const UNINDEXED_MAX: usize = 16;

/// A field of an object.
#[derive(Clone, Debug)]
pub(crate) struct Field {
    /// Its name, which is UTF-8 and never changes.
    pub(super) name: SharedBytes,
    /// Its value.
    pub(super) value: Node,
}

/// See the module's documentation.
#[derive(Clone, Debug)]
pub(crate) enum Fields {
    /// Without an index.
    Few(Shared<[Field]>),
    /// With an index.
    Many(Shared<Members<Field>>),
}

impl Named for Field {
    fn name(&self) -> &[u8] {
        &self.name
    }

    /// The document counts the bytes of its values.
    fn heap_bytes(&self) -> usize {
        0
    }
}

impl Default for Fields {
    fn default() -> Fields {
        Fields::Few(Vec::new().into())
    }
}

impl Fields {
    /// Number of fields.
    pub(super) fn len(&self) -> usize {
        match self {
            Fields::Few(fields) => fields.len(),
            Fields::Many(fields) => fields.len(),
        }
    }

    /// All fields in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Field> {
        let (few, many) = match self {
            Fields::Few(fields) => (&fields[..], None),
            Fields::Many(fields) => (&[][..], Some(fields.iter())),
        };
        few.iter().chain(many.into_iter().flatten())
    }

    /// The field with this name.
    pub(super) fn get(&self, name: &[u8]) -> Option<&Field> {
        let position = self.find(name)?;
        Some(match self {
            Fields::Few(fields) => &fields[position],
            Fields::Many(fields) => fields.get(position),
        })
    }

    /// The value of the field with this name, to be changed.
    pub(super) fn value_mut(&mut self, name: &[u8]) -> Option<&mut Node> {
        let position = self.find(name)?;
        Some(self.value_at_mut(position))
    }

    /// The value of the last field, to be changed.
    pub(super) fn last_value_mut(&mut self) -> Option<&mut Node> {
        let last = self.len().checked_sub(1)?;
        Some(self.value_at_mut(last))
    }

    fn value_at_mut(&mut self, position: usize) -> &mut Node {
        match self {
            Fields::Few(fields) => &mut unshared(fields)[position].value,
            Fields::Many(fields) => &mut Shared::make_mut(fields).get_mut(position).value,
        }
    }

    /// Appends a field. No other may have its name.
    pub(super) fn add(&mut self, field: Field) {
        match self {
            Fields::Few(fields) => {
                *self = Fields::of_distinct(fields.iter().cloned().chain([field]).collect())
            }
            Fields::Many(fields) => {
                Shared::make_mut(fields).insert(field);
            }
        }
    }

    /// Removes a field.
    pub(super) fn remove(&mut self, name: &[u8]) -> Option<Field> {
        let position = self.find(name)?;
        let mut few: Vec<Field> = match self {
            Fields::Many(fields) if fields.len() > UNINDEXED_MAX + 1 => {
                return Some(Shared::make_mut(fields).remove(position));
            }
            _ => self.iter().cloned().collect(),
        };
        let removed = few.swap_remove(position);
        *self = Fields::Few(few.into());
        Some(removed)
    }

    fn of_distinct(fields: Vec<Field>) -> Fields {
        if fields.len() <= UNINDEXED_MAX {
            return Fields::Few(fields.into());
        }
        let mut members = Members::new();
        for field in fields {
            members.insert(field);
        }
        Fields::Many(Shared::new(members))
    }

    fn find(&self, name: &[u8]) -> Option<usize> {
        match self {
            Fields::Few(fields) => fields.iter().position(|field| *field.name == *name),
            Fields::Many(fields) => fields.find(name),
        }
    }
}

impl FromIterator<Field> for Fields {
    /// A name that is repeated has its first place and its last value.
    fn from_iter<I: IntoIterator<Item = Field>>(fields: I) -> Fields {
        let (mut fields, mut first) = (fields.into_iter(), Vec::<Field>::new());
        while first.len() <= UNINDEXED_MAX {
            let Some(field) = fields.next() else { return Fields::of_distinct(first) };
            match first.iter_mut().find(|known| known.name == field.name) {
                Some(known) => *known = field,
                None => first.push(field),
            }
        }
        let mut all = Fields::of_distinct(first);
        for field in fields {
            match all.value_mut(&field.name) {
                Some(value) => *value = field.value,
                None => all.add(field),
            }
        }
        all
    }
}

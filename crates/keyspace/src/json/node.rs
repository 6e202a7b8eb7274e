//! A JSON value in memory. Its clone takes constant time.
//!
//! Functions may recurse into it: a document is never nested deeper than [`DEPTH_MAX`].

use super::document_budget::{DocumentBudget, LimitExceeded};
use super::fields::{Field, Fields};
use super::items::Items;
use super::text::Text;

/// How deep arrays and objects may be nested: as deep as the parser reads them, so that every document can be restored.
pub(super) const DEPTH_MAX: usize = 127;

// What the parts of a document take. These numbers decide which writes are refused, so they stay if the types change.

/// An item of an array, besides what it has on the heap.
pub(super) const ITEM_BYTES: usize = 24;

/// An object without fields.
pub(super) const OBJECT_BYTES: usize = 96;

/// A field besides the text of its name and the heap of its value, with 16 for its share of the index or of the name's
/// allocation.
pub(super) const FIELD_BYTES: usize = 56;

/// A JSON value.
#[derive(Clone, Debug, Default)]
pub(crate) enum Node {
    /// `null`
    #[default]
    Null,
    /// `true` or `false`
    Bool(bool),
    /// An integer.
    Integer(i64),
    /// An integer above the range of the others.
    Unsigned(u64),
    /// A number with a fraction or an exponent; always finite.
    Double(f64),
    /// A string.
    Text(Text),
    /// An array.
    Array(Items),
    /// An object.
    Object(Fields),
}

// An array takes this for each of its items.
const _: () = assert!(size_of::<Node>() == ITEM_BYTES);

/// Which numbers are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Equality {
    /// `1` and `1.0` differ (JSON.ARRINDEX).
    Exact,
    /// Numbers are equal if their values are (filters).
    Numeric,
}

impl Node {
    /// The name of its type in JSON.TYPE and in errors.
    pub(super) fn type_name(&self) -> &'static str {
        match self {
            Node::Null => "null",
            Node::Bool(_) => "boolean",
            Node::Integer(_) | Node::Unsigned(_) => "integer",
            Node::Double(_) => "number",
            Node::Text(_) => "string",
            Node::Array(_) => "array",
            Node::Object(_) => "object",
        }
    }

    /// A number as a double; `None` if it is something else.
    pub(super) fn as_double(&self) -> Option<f64> {
        match self {
            Node::Integer(number) => Some(*number as f64),
            Node::Unsigned(number) => Some(*number as f64),
            Node::Double(number) => Some(*number),
            _ => None,
        }
    }

    /// Its heap bytes. They depend only on its content and not on spare capacity, so replicas agree on them.
    pub(super) fn heap_bytes(&self) -> usize {
        match self {
            Node::Text(text) => text.len(),
            Node::Array(items) => items.iter().map(Node::bytes_as_item).sum(),
            Node::Object(fields) => {
                OBJECT_BYTES + fields.iter().map(|field| field.bytes()).sum::<usize>()
            }
            _ => 0,
        }
    }

    /// What it adds to the heap bytes of an array.
    pub(super) fn bytes_as_item(&self) -> usize {
        ITEM_BYTES + self.heap_bytes()
    }

    /// The bytes of the longest string or array in it, without what the items have on the heap.
    pub(super) fn longest_bytes(&self) -> usize {
        match self {
            Node::Text(text) => text.len(),
            Node::Array(items) => {
                items.iter().map(Node::longest_bytes).fold(ITEM_BYTES * items.len(), usize::max)
            }
            Node::Object(fields) => {
                fields.iter().map(|field| field.value.longest_bytes()).max().unwrap_or(0)
            }
            _ => 0,
        }
    }

    /// How many arrays and objects are nested in it, itself included.
    pub(super) fn depth(&self) -> usize {
        match self {
            Node::Array(items) => 1 + items.iter().map(Node::depth).max().unwrap_or(0),
            Node::Object(fields) => {
                1 + fields.iter().map(|field| field.value.depth()).max().unwrap_or(0)
            }
            _ => 0,
        }
    }

    /// Whether both are the same value. The order of fields does not matter.
    pub(super) fn equals(
        &self,
        other: &Node,
        equality: Equality,
        effort: &DocumentBudget<'_>,
    ) -> Result<bool, LimitExceeded> {
        effort.visit(1)?;
        Ok(match (self, other) {
            (Node::Null, Node::Null) => true,
            (Node::Bool(one), Node::Bool(other)) => one == other,
            (Node::Integer(one), Node::Integer(other)) => one == other,
            (Node::Unsigned(one), Node::Unsigned(other)) => one == other,
            (Node::Double(one), Node::Double(other)) => one == other,
            (Node::Text(one), Node::Text(other)) => {
                effort.compare(one.len().min(other.len()))?;
                one.len() == other.len() && one.compare(other).is_eq()
            }
            (Node::Array(one), Node::Array(other)) if one.len() == other.len() => {
                for (one, other) in one.iter().zip(other.iter()) {
                    if !one.equals(other, equality, effort)? {
                        return Ok(false);
                    }
                }
                true
            }
            (Node::Object(one), Node::Object(other)) if one.len() == other.len() => {
                for field in one.iter() {
                    effort.look_up(&field.name)?;
                    let Some(other) = other.get(&field.name) else { return Ok(false) };
                    if !field.value.equals(&other.value, equality, effort)? {
                        return Ok(false);
                    }
                }
                true
            }
            _ if equality == Equality::Numeric => {
                self.as_double().is_some_and(|number| other.as_double() == Some(number))
            }
            _ => false,
        })
    }
}

impl Field {
    /// What it adds to the heap bytes of an object.
    pub(super) fn bytes(&self) -> usize {
        FIELD_BYTES + self.name.len() + self.value.heap_bytes()
    }
}

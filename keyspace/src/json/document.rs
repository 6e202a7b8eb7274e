//! The value type of JSON keys: a value with the count of its heap bytes.

use super::codec;
use super::document_budget::DocumentBudget;
use super::node::Node;
use super::path::{Location, Step};
use super::place::Place;
use crate::budget::Budget;
use crate::object::{Data, Object};
use crate::packed::Value;
use crate::value::Kind;
use crate::wire::{Fault, WireReader, WireWriter};

/// A JSON document.
#[derive(Clone, Debug, Default)]
pub(crate) struct Document {
    root: Node,
    /// The heap bytes of `root`; [`Place`] updates them with every change.
    heap_bytes: usize,
}

impl Document {
    pub(crate) fn new(root: Node) -> Document {
        let heap_bytes = root.heap_bytes();
        Document { root, heap_bytes }
    }

    /// The whole value.
    pub(crate) fn root(&self) -> &Node {
        &self.root
    }

    /// What a command that names it once may do with it.
    pub(super) fn effort<'b>(&self, budget: &'b Budget) -> DocumentBudget<'b> {
        DocumentBudget::new(budget, self.content_bytes())
    }

    /// The same for a command with several keys, which has named it before unless `is_first`.
    pub(super) fn effort_if<'b>(&self, is_first: bool, budget: &'b Budget) -> DocumentBudget<'b> {
        if is_first { self.effort(budget) } else { DocumentBudget::new(budget, 0) }
    }

    /// The value at a location, to be changed; `None` if there is none any more.
    pub(super) fn place(&mut self, location: Location<'_>) -> Option<Place<'_>> {
        let mut node = &mut self.root;
        for step in location {
            node = match (step, node) {
                (Step::Name(name), Node::Object(fields)) => fields.value_mut(name)?,
                (Step::Index(index), Node::Array(items)) => items.get_mut(*index)?,
                _ => return None,
            };
        }
        Some(Place::new(node, &mut self.heap_bytes, location.len()))
    }
}

impl Data for Document {
    const KIND: Kind = Kind::Json;

    type Ref<'v> = &'v Document;

    fn of(value: Value<'_>) -> Option<&Document> {
        match value {
            Value::Object(Object::Json(data)) => Some(data),
            _ => None,
        }
    }

    fn of_mut(object: &mut Object) -> Option<&mut Document> {
        match object {
            Object::Json(data) => Some(data),
            _ => None,
        }
    }

    fn into_object(self) -> Object {
        Object::Json(Box::new(self))
    }

    fn encoding(&self) -> &'static str {
        "raw"
    }

    fn heap_bytes(&self) -> usize {
        size_of::<Document>() + self.heap_bytes
    }

    /// An empty array or object is a value too.
    fn is_empty(&self) -> bool {
        false
    }

    /// The count follows from the content alone: see [`Node::heap_bytes`].
    fn content_bytes(&self) -> usize {
        self.heap_bytes
    }

    fn encode(&self, out: &mut WireWriter<'_>) {
        codec::put(&self.root, out);
    }

    fn decode(reader: &mut WireReader<'_>) -> Result<Document, Fault> {
        codec::read(reader).map(Document::new)
    }
}

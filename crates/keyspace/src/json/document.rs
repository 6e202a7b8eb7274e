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
    pub(super) root: Node,
    /// The heap bytes of `root`; [`Place`] updates them with every change.
    pub(super) heap_bytes: usize,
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::{dump, load};
    use super::*;

    /// Lists the address and the size of each item, field and page of text.
    fn parts(node: &Node, found: &mut BTreeSet<(usize, usize)>) {
        found.insert((std::ptr::from_ref(node).addr(), size_of::<Node>()));
        match node {
            Node::Text(text) => {
                text.each_run(|run| found.extend([(run.as_ptr().addr(), run.len())]))
            }
            Node::Array(items) => items.iter().for_each(|item| parts(item, found)),
            Node::Object(fields) => fields.iter().for_each(|field| parts(&field.value, found)),
            _ => {}
        }
    }

    #[test]
    fn a_write_after_a_clone_copies_a_few_pages() {
        let fields: Vec<String> = (0..5_000).map(|at| format!(r#""f{at}":[{at}]"#)).collect();
        let (fields, items) = (fields.join(","), vec![r#"{"a":1}"#; 5_000].join(","));
        let text = format!(r#"[[[{items}],{{{fields}}},"{}"]]"#, "x".repeat(200_000));
        let original = load(text.as_bytes()).unwrap();
        let mut shared = BTreeSet::new();
        parts(original.root(), &mut shared);
        type Change = fn(&mut Place<'_>) -> bool;
        let changes: [(&[usize], Change); 10] = [
            (&[0, 0], |array| array.insert_items(5_000, &[Node::Null]).is_some()),
            (&[0, 0], |array| array.insert_items(0, &[Node::Null]).is_some()),
            (&[0, 0], |array| array.remove_item(2_500).is_some()),
            (&[0, 0], |array| array.remove_items([4_000, 7].into_iter()) == 2),
            (&[0, 0], |array| array.keep_items(1..4_999).is_some()),
            (&[0, 0, 2_500], |item| item.add_field(b"b", Node::Null)),
            (&[0, 1], |object| object.add_field(b"new", Node::Null)),
            (&[0, 1], |object| object.remove_field(b"f100")),
            (&[0, 1], |object| object.field(b"f100").unwrap().remove_item(0).is_some()),
            (&[0, 2], |text| text.append_text("more").is_some()),
        ];
        for (number, (indexes, change)) in changes.into_iter().enumerate() {
            let (mut clone, mut own) = (original.clone(), BTreeSet::new());
            let location: Vec<_> = indexes.iter().copied().map(Step::Index).collect();
            assert!(change(&mut clone.place(&location).unwrap()), "{number}");
            parts(clone.root(), &mut own);
            let copied: usize = own.difference(&shared).map(|(_, bytes)| bytes).sum();
            assert!(copied <= 5 << 10, "{number}: {copied} bytes");
            assert_eq!(clone.content_bytes(), clone.root().heap_bytes(), "{number}");
        }
        assert!(dump(&original) == text.as_bytes());
    }
}

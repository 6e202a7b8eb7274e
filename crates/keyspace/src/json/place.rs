//! A value inside of a document that is being changed.
//!
//! Invariant: every change updates the document's count of heap bytes, in a time that depends only on what is added or
//! removed.

use std::ops::Range;

use resp::Reply;

use super::fields::{Field, Fields};
use super::node::{DEPTH_MAX, Node};

/// See the module's documentation.
pub(super) struct Place<'d> {
    node: &'d mut Node,
    /// The document's heap bytes.
    heap_bytes: &'d mut usize,
    /// How many arrays and objects are around it.
    depth: usize,
}

/// Checks that a value may be stored inside of this many arrays and objects.
pub(super) fn check_depth(outer: usize, value: &Node) -> Result<(), Reply<'static>> {
    if outer + value.depth() > DEPTH_MAX {
        return Err(Reply::error("ERR the document would be nested too deeply"));
    }
    Ok(())
}

impl<'d> Place<'d> {
    pub(super) fn new(node: &'d mut Node, heap_bytes: &'d mut usize, depth: usize) -> Place<'d> {
        Place { node, heap_bytes, depth }
    }

    /// How many arrays and objects are around it.
    pub(super) fn depth(&self) -> usize {
        self.depth
    }

    /// The value that is here now.
    pub(super) fn node(&self) -> &Node {
        self.node
    }

    /// Sets another value.
    pub(super) fn replace(&mut self, value: Node) {
        *self.heap_bytes += value.heap_bytes();
        *self.heap_bytes -= self.node.heap_bytes();
        *self.node = value;
    }

    /// The value of a field; `None` if this is no object or has no such field.
    pub(super) fn field(&mut self, name: &[u8]) -> Option<Place<'_>> {
        let Node::Object(fields) = self.node else { return None };
        let depth = self.depth + 1;
        Some(Place { node: fields.value_mut(name)?, heap_bytes: self.heap_bytes, depth })
    }

    /// Adds a field to an object that has none with this name. Returns whether it did.
    pub(super) fn add_field(&mut self, name: &[u8], value: Node) -> bool {
        let Node::Object(fields) = self.node else { return false };
        if fields.get(name).is_some() {
            return false;
        }
        let field = Field { name: name.into(), value };
        *self.heap_bytes += field.bytes();
        fields.add(field);
        true
    }

    /// Removes a field. Returns whether there was one.
    pub(super) fn remove_field(&mut self, name: &[u8]) -> bool {
        let Node::Object(fields) = self.node else { return false };
        let removed = fields.remove(name);
        *self.heap_bytes -= removed.as_ref().map_or(0, |field| field.bytes());
        removed.is_some()
    }

    /// Removes the items at descending indexes, which must exist. Returns how many.
    pub(super) fn remove_items(&mut self, indexes: impl Iterator<Item = usize>) -> usize {
        let Node::Array(items) = self.node else { return 0 };
        let len = items.len();
        *self.heap_bytes -= indexes.map(|index| items.remove(index).bytes_as_item()).sum::<usize>();
        len - items.len()
    }

    /// Inserts items into an array, at an index of at most its length. Returns the new length; `None` if this is no
    /// array.
    pub(super) fn insert_items(&mut self, index: usize, new: &[Node]) -> Option<usize> {
        let Node::Array(items) = self.node else { return None };
        *self.heap_bytes += new.iter().map(Node::bytes_as_item).sum::<usize>();
        items.insert(index, new);
        Some(items.len())
    }

    /// Removes an item; `None` if there is none.
    pub(super) fn remove_item(&mut self, index: usize) -> Option<Node> {
        let Node::Array(items) = self.node else { return None };
        if index >= items.len() {
            return None;
        }
        let removed = items.remove(index);
        *self.heap_bytes -= removed.bytes_as_item();
        Some(removed)
    }

    /// Keeps only these items of an array. Returns the new length; `None` if this is no array.
    pub(super) fn keep_items(&mut self, range: Range<usize>) -> Option<usize> {
        let Node::Array(items) = self.node else { return None };
        let removed = items.range(0..range.start).chain(items.range(range.end..items.len()));
        *self.heap_bytes -= removed.map(Node::bytes_as_item).sum::<usize>();
        items.keep(range);
        Some(items.len())
    }

    /// Appends to a string. Returns the new length in bytes; `None` if this is no string.
    pub(super) fn append_text(&mut self, more: &str) -> Option<usize> {
        let Node::Text(text) = self.node else { return None };
        text.append(more);
        *self.heap_bytes += more.len();
        Some(text.len())
    }

    /// Merges a value into this one, as RFC 7396 defines it: fields are merged, those that are null are removed, and
    /// anything else replaces this value.
    pub(super) fn merge(&mut self, patch: &Node) {
        let Node::Object(patch) = patch else { return self.replace(patch.clone()) };
        if !matches!(self.node, Node::Object(_)) {
            self.replace(Node::Object(Fields::default()));
        }
        for field in patch.iter() {
            if matches!(field.value, Node::Null) {
                self.remove_field(&field.name);
                continue;
            }
            self.add_field(&field.name, Node::Null);
            self.field(&field.name).expect("it exists or was added").merge(&field.value);
        }
    }
}

//! A document in parts, for a move.
//!
//! A large array, object or string starts empty, and is filled before anything follows it. So the value that an element
//! adds to is always the last one at some depth, and the element begins with that depth.

use super::codec;
use super::document::Document;
use super::fields::Fields;
use super::items::Items;
use super::node::{DEPTH_MAX, Node};
use super::text::{NOT_UTF8, Text};
use crate::object::Data;
use crate::parts::{InParts, MISPLACED, PartWriter};
use crate::wire::{Fault, WireReader, WireWriter, put_string, put_varint};

/// A value of up to this weight is one element.
const WEIGHT_MAX: usize = 256;

/// Bytes of text that weigh as much as a value.
const BYTES_PER_WEIGHT: usize = 64;

impl InParts for Document {
    fn encode_start(&self, out: &mut WireWriter<'_>) {
        codec::put(&start_of(&self.root).0, out);
    }

    fn decode_start(reader: &mut WireReader<'_>) -> Result<Document, Fault> {
        Document::decode(reader)
    }

    fn write_rest(&self, parts: &mut PartWriter<'_>) {
        if weight(&self.root).is_none() {
            write_content(&self.root, 0, parts);
        }
    }

    fn add_part(&mut self, reader: &mut WireReader<'_>) -> Result<(), Fault> {
        let depth = usize::try_from(reader.varint()?)
            .ok()
            .filter(|depth| *depth <= DEPTH_MAX)
            .ok_or(MISPLACED)?;
        let node = (0..depth).try_fold(&mut self.root, |node, _| last_value(node));
        self.heap_bytes += match node.ok_or(MISPLACED)? {
            Node::Array(items) => {
                let item = codec::read_nested(reader, depth + 1)?;
                let bytes = item.bytes_as_item();
                items.insert(items.len(), &[item]);
                bytes
            }
            Node::Object(fields) => {
                let field = codec::read_field(reader, depth + 1)?;
                if fields.get(&field.name).is_some() {
                    return Err(MISPLACED);
                }
                let bytes = field.bytes();
                fields.add(field);
                bytes
            }
            Node::Text(text) => {
                let more = str::from_utf8(reader.string()?).map_err(|_| NOT_UTF8)?;
                text.append(more);
                more.len()
            }
            _ => return Err(MISPLACED),
        };
        Ok(())
    }
}

fn last_value(node: &mut Node) -> Option<&mut Node> {
    match node {
        Node::Array(items) => items.get_mut(items.len().checked_sub(1)?),
        Node::Object(fields) => fields.last_value_mut(),
        _ => None,
    }
}

/// About how many values a value consists of; `None`: more than [`WEIGHT_MAX`].
fn weight(node: &Node) -> Option<usize> {
    fn subtract(left: usize, node: &Node) -> Option<usize> {
        let left = left.checked_sub(1)?;
        match node {
            Node::Text(text) => left.checked_sub(text.len() / BYTES_PER_WEIGHT),
            Node::Array(items) => items.iter().try_fold(left, subtract),
            Node::Object(fields) => fields.iter().try_fold(left, |left, field| {
                subtract(left.checked_sub(field.name.len() / BYTES_PER_WEIGHT)?, &field.value)
            }),
            _ => Some(left),
        }
    }
    subtract(WEIGHT_MAX, node).map(|left| WEIGHT_MAX - left)
}

/// A small value and its weight, or an empty one in place of a large one.
fn start_of(node: &Node) -> (Node, Option<usize>) {
    match (weight(node), node) {
        (None, Node::Array(_)) => (Node::Array(Items::default()), None),
        (None, Node::Object(_)) => (Node::Object(Fields::default()), None),
        (None, Node::Text(_)) => (Node::Text(Text::from("")), None),
        (weight, _) => (node.clone(), weight),
    }
}

/// Writes what a large value at this depth has in it.
fn write_content(node: &Node, depth: u64, parts: &mut PartWriter<'_>) {
    let mut write_value = |name: Option<&[u8]>, value: &Node| {
        let (start, weight) = start_of(value);
        parts.element_of(weight.unwrap_or(1), |out| {
            put_varint(out, depth);
            name.into_iter().for_each(|name| put_string(out, name));
            codec::put(&start, out);
        });
        if weight.is_none() {
            write_content(value, depth + 1, parts);
        }
    };
    match node {
        Node::Array(items) => items.iter().for_each(|item| write_value(None, item)),
        Node::Object(fields) => {
            fields.iter().for_each(|field| write_value(Some(&field.name), &field.value))
        }
        Node::Text(text) => write_text(text, depth, parts),
        _ => {}
    }
}

fn write_text(text: &Text, depth: u64, parts: &mut PartWriter<'_>) {
    // A character may continue in the next page.
    let mut unsent = Vec::new();
    text.each_run(|run| {
        unsent.extend_from_slice(run);
        let whole = str::from_utf8(&unsent).map_or_else(|error| error.valid_up_to(), str::len);
        parts.element(|out| {
            put_varint(out, depth);
            put_string(out, &unsent[..whole]);
        });
        unsent.drain(..whole);
    });
}

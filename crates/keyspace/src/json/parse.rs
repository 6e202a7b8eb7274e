//! Reads JSON text with `serde_json`, whose errors are also those of Redis.
//!
//! Its feature `float_roundtrip` is enabled: otherwise some doubles differ from the written number in their last digit,
//! and another version of the crate may round them differently, so that replicas would diverge.

use std::fmt;

use resp::Reply;
use serde::de::{Deserialize, DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use super::fields::Field;
use super::node::{FIELD_BYTES, ITEM_BYTES, Node, OBJECT_BYTES};
use crate::budget::{Budget, BudgetExceeded};
use crate::pages::SharedBytes;

/// For arguments that must be text.
pub(super) const NOT_UTF8: Reply<'static> = Reply::error("Couldn't parse as UTF-8 string");

/// The value at the start of an argument. As in Redis, what follows it is ignored.
pub(super) fn value(argument: &[u8]) -> Result<Node, Reply<'static>> {
    let text = str::from_utf8(argument).map_err(|_| NOT_UTF8)?;
    let mut reader = serde_json::Deserializer::from_str(text);
    Node::deserialize(&mut reader).map_err(|error| Reply::Error(error.to_string().into()))
}

/// An argument that is one value. Its errors have a code, unlike those of [`value`].
pub(super) fn whole_value(argument: &[u8]) -> Result<Node, Reply<'static>> {
    let text = str::from_utf8(argument).map_err(|_| NOT_UTF8)?;
    serde_json::from_str(text).map_err(|error| Reply::Error(format!("ERR {error}").into()))
}

/// Spends the memory that the value of a text will take, before it is read.
pub(crate) fn spend_memory(budget: &Budget, text: &[u8]) -> Result<(), BudgetExceeded> {
    budget.spend_memory(value_bytes(text))
}

/// The same for a value that is not stored.
pub(super) fn spend_temporary(budget: &Budget, text: &[u8]) -> Result<(), BudgetExceeded> {
    budget.spend_temporary(value_bytes(text))
}

fn value_bytes(text: &[u8]) -> usize {
    let (mut bytes, mut is_in_string, mut is_escaped) = (0_usize, false, false);
    for byte in text {
        bytes = bytes.saturating_add(match byte {
            _ if is_in_string => 1,
            // An array is collected before it is stored.
            b',' | b'[' => 2 * ITEM_BYTES,
            b'{' => OBJECT_BYTES,
            b':' => FIELD_BYTES - ITEM_BYTES,
            _ => 0,
        });
        is_in_string ^= *byte == b'"' && !is_escaped;
        is_escaped = is_in_string && *byte == b'\\' && !is_escaped;
    }
    bytes
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Node, D::Error> {
        deserializer.deserialize_any(NodeVisitor)
    }
}

struct NodeVisitor;

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E: Error>(self) -> Result<Node, E> {
        Ok(Node::Null)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Node, E> {
        Ok(Node::Bool(value))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Node, E> {
        Ok(Node::Integer(number))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Node, E> {
        Ok(i64::try_from(number).map_or(Node::Unsigned(number), Node::Integer))
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Node, E> {
        Ok(Node::Double(number))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Node, E> {
        Ok(Node::Text(text.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Node, A::Error> {
        let items = std::iter::from_fn(|| access.next_element::<Node>().transpose());
        items.collect::<Result<_, _>>().map(Node::Array)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Node, A::Error> {
        let fields = std::iter::from_fn(|| {
            let name = access.next_key_seed(NameVisitor).transpose()?;
            Some(name.and_then(|name| Ok(Field { name, value: access.next_value()? })))
        });
        fields.collect::<Result<_, _>>().map(Node::Object)
    }
}

/// Reads the name of a field without a temporary allocation.
struct NameVisitor;

impl<'de> DeserializeSeed<'de> for NameVisitor {
    type Value = SharedBytes;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<SharedBytes, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl Visitor<'_> for NameVisitor {
    type Value = SharedBytes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<SharedBytes, E> {
        Ok(name.as_bytes().into())
    }
}

#[cfg(test)]
mod tests {
    use super::super::node::DEPTH_MAX;
    use super::*;

    #[test]
    fn the_parser_reads_exactly_the_allowed_depth() {
        let nested = |depth: usize| ["[".repeat(depth), "]".repeat(depth)].concat();
        assert_eq!(value(nested(DEPTH_MAX).as_bytes()).unwrap().depth(), DEPTH_MAX);
        let error = Reply::error("recursion limit exceeded at line 1 column 128");
        assert_eq!(value(nested(DEPTH_MAX + 1).as_bytes()).unwrap_err(), error);
    }

    #[test]
    fn doubles_are_rounded_correctly() {
        for text in ["1.1e-100", "89255.0e-22", "9007199254740993.0", "2.2250738585072011e-308"] {
            let Node::Double(number) = value(text.as_bytes()).unwrap() else { panic!("{text}") };
            assert_eq!(number, text.parse::<f64>().unwrap(), "{text}");
        }
    }
}

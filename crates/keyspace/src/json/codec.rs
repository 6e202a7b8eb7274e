//! The serialized form of values in checkpoints: a tag, then the content.

use super::fields::{Field, Fields};
use super::node::{DEPTH_MAX, Node};
use super::text::{NOT_UTF8, Text};
use crate::wire::{Fault, WireReader, WireWriter, put_string, put_varint};

const TAG_NULL: u8 = 0;
const TAG_FALSE: u8 = 1;
const TAG_TRUE: u8 = 2;
const TAG_INTEGER: u8 = 3;
const TAG_UNSIGNED: u8 = 4;
const TAG_DOUBLE: u8 = 5;
const TAG_TEXT: u8 = 6;
const TAG_ARRAY: u8 = 7;
const TAG_OBJECT: u8 = 8;

/// Appends a value.
pub(super) fn put(node: &Node, out: &mut WireWriter<'_>) {
    let mut put_number = |tag: u8, bytes: [u8; 8]| {
        out.push(tag);
        out.extend_from_slice(&bytes);
    };
    match node {
        Node::Null => out.push(TAG_NULL),
        Node::Bool(false) => out.push(TAG_FALSE),
        Node::Bool(true) => out.push(TAG_TRUE),
        Node::Integer(number) => put_number(TAG_INTEGER, number.to_le_bytes()),
        Node::Unsigned(number) => put_number(TAG_UNSIGNED, number.to_le_bytes()),
        Node::Double(number) => put_number(TAG_DOUBLE, number.to_le_bytes()),
        Node::Text(text) => {
            out.push(TAG_TEXT);
            text.encode(out);
        }
        Node::Array(items) => {
            out.push(TAG_ARRAY);
            put_varint(out, items.len() as u64);
            items.iter().for_each(|item| put(item, out));
        }
        Node::Object(fields) => {
            out.push(TAG_OBJECT);
            put_varint(out, fields.len() as u64);
            for field in fields.iter() {
                put_string(out, &field.name);
                put(&field.value, out);
            }
        }
    }
}

/// Reads what [`put`] wrote.
pub(super) fn read(reader: &mut WireReader<'_>) -> Result<Node, Fault> {
    read_nested(reader, 0)
}

/// Reads a value that is within so many arrays and objects.
pub(super) fn read_nested(reader: &mut WireReader<'_>, depth: usize) -> Result<Node, Fault> {
    let tag = reader.byte()?;
    if tag >= TAG_ARRAY && depth >= DEPTH_MAX {
        return Err("a JSON value that is nested too deeply");
    }
    Ok(match tag {
        TAG_NULL => Node::Null,
        TAG_FALSE => Node::Bool(false),
        TAG_TRUE => Node::Bool(true),
        TAG_INTEGER => Node::Integer(reader.u64()? as i64),
        TAG_UNSIGNED => match reader.u64()? {
            number if i64::try_from(number).is_err() => Node::Unsigned(number),
            _ => return Err("a JSON number in the wrong form"),
        },
        TAG_DOUBLE => match f64::from_bits(reader.u64()?) {
            number if number.is_finite() => Node::Double(number),
            _ => return Err("a JSON number that is not finite"),
        },
        TAG_TEXT => Node::Text(Text::decode(reader)?),
        TAG_ARRAY => {
            // An inflated count fails at the end of the input.
            let items = (0..reader.varint()?).map(|_| read_nested(reader, depth + 1));
            Node::Array(items.collect::<Result<_, _>>()?)
        }
        TAG_OBJECT => {
            let count = reader.varint()?;
            let fields = (0..count).map(|_| read_field(reader, depth + 1));
            let fields: Fields = fields.collect::<Result<_, _>>()?;
            if fields.len() as u64 != count {
                return Err("a JSON object with a duplicate name");
            }
            Node::Object(fields)
        }
        _ => return Err("a JSON value of an unknown type"),
    })
}

/// The same for a field of an object.
pub(super) fn read_field(reader: &mut WireReader<'_>, depth: usize) -> Result<Field, Fault> {
    let name = str::from_utf8(reader.string()?).map_err(|_| NOT_UTF8)?.as_bytes().into();
    Ok(Field { name, value: read_nested(reader, depth)? })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::{parse, print};
    use super::*;

    /// Any value, as text.
    pub(crate) fn json() -> impl Strategy<Value = String> {
        let scalar = prop_oneof![
            prop::sample::select(vec!["null", "true", "false", "-0.0", "18446744073709551615"])
                .prop_map(str::to_owned),
            any::<i64>().prop_map(|number| number.to_string()),
            any::<i32>().prop_map(|number| format!("{number}.25")),
            "[a-z]{0,4}".prop_map(|text| format!("\"{text}\"")),
        ];
        scalar.prop_recursive(4, 60, 20, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..6)
                    .prop_map(|items| format!("[{}]", items.join(","))),
                prop::collection::btree_map("[a-z]{0,3}", inner, 0..25).prop_map(|fields| {
                    let fields = fields.iter().map(|(name, value)| format!("\"{name}\":{value}"));
                    format!("{{{}}}", fields.collect::<Vec<String>>().join(","))
                }),
            ]
        })
    }

    proptest! {
        #[test]
        fn encoded_values_are_decoded(text in json()) {
            let node = parse::value(text.as_bytes()).unwrap();
            let mut bytes = Vec::new();
            crate::wire::WireWriter::append_to(&mut bytes, |out| put(&node, out));
            let mut reader = WireReader::new(&bytes);
            let copy = read(&mut reader).unwrap();
            prop_assert!(reader.is_done());
            prop_assert_eq!(copy.heap_bytes(), node.heap_bytes());
            prop_assert_eq!(print::text(&copy).unwrap(), text.as_bytes());
        }

        #[test]
        fn decoding_corrupt_bytes_never_panics(bytes: Vec<u8>, tags in "[\0-\x09]{0,40}") {
            let _ = read(&mut WireReader::new(&bytes));
            let _ = read(&mut WireReader::new(tags.as_bytes()));
        }
    }

    #[test]
    fn a_value_that_is_nested_too_deeply_is_refused() {
        let mut bytes = [TAG_ARRAY, 1].repeat(DEPTH_MAX);
        bytes.push(TAG_NULL);
        assert!(read(&mut WireReader::new(&bytes)).is_ok());
        bytes.splice(0..0, [TAG_ARRAY, 1]);
        assert!(read(&mut WireReader::new(&bytes)).is_err());
    }
}

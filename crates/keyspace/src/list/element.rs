//! Helper types of lists: the ends, removed elements, and the value to search for.

use std::borrow::Cow;

use resp::Reply;

use crate::argument::{SYNTAX, is};
use crate::number::parse_i64;
use crate::value::StringValue;

/// An end of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// The head.
    Left,
    /// The tail.
    Right,
}

impl End {
    /// Parses the argument that selects an end.
    pub(super) fn named(argument: &[u8]) -> Result<End, Reply<'static>> {
        match argument {
            left if is(left, "LEFT") => Ok(End::Left),
            right if is(right, "RIGHT") => Ok(End::Right),
            _ => Err(SYNTAX),
        }
    }
}

/// An element that was removed from its list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PoppedElement {
    /// It was stored as a number.
    Int(i64),
    /// It was stored as bytes.
    Bytes(Vec<u8>),
}

impl From<StringValue<'_>> for PoppedElement {
    fn from(value: StringValue<'_>) -> PoppedElement {
        match value {
            StringValue::Int(number) => PoppedElement::Int(number),
            StringValue::Bytes(bytes) => PoppedElement::Bytes(bytes.to_vec()),
        }
    }
}

impl PoppedElement {
    /// The reply of a pop; does not copy the bytes.
    pub(super) fn reply(self) -> Reply<'static> {
        match self {
            PoppedElement::Int(number) => Reply::BulkInteger(number),
            PoppedElement::Bytes(bytes) => Reply::Bulk(Cow::Owned(bytes)),
        }
    }

    /// Its text.
    pub(super) fn to_bytes(&self) -> Cow<'_, [u8]> {
        match self {
            PoppedElement::Int(number) => StringValue::Int(*number).to_bytes(),
            PoppedElement::Bytes(bytes) => Cow::Borrowed(bytes),
        }
    }
}

/// A value to search for.
#[derive(Clone, Copy)]
pub(super) struct ElementMatcher<'a> {
    bytes: &'a [u8],
    number: Option<i64>,
}

impl<'a> ElementMatcher<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> ElementMatcher<'a> {
        ElementMatcher { bytes, number: parse_i64(bytes) }
    }

    /// Whether an element equals it. Elements may be stored as integers or as text.
    pub(super) fn matches(self, value: StringValue<'_>) -> bool {
        match value {
            StringValue::Int(number) => self.number == Some(number),
            StringValue::Bytes(bytes) => self.bytes == bytes,
        }
    }
}

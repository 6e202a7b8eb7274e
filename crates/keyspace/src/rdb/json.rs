//! JSON documents, as text.

use super::module::{PartWriter, Parts};
use crate::json::{self, Document};
use crate::value::Kind;
use crate::wire::Fault;

/// Appends the type and the document.
pub(super) fn put(document: &Document, out: &mut Vec<u8>) {
    PartWriter::value(Kind::Json, out, |parts| parts.string(&json::dump(document)));
}

/// Reads a document.
pub(super) fn read(parts: &mut Parts<'_, '_>) -> Result<Document, Fault> {
    let text = parts.elements()?;
    parts.spend(|budget| json::spend_memory(budget, &text))?;
    json::load(&text).ok_or("a JSON document is damaged")
}

//! A client's argument in the text of an error.

use std::borrow::Cow;

/// Bytes that are not UTF-8 take three times as much as text, and every replica builds the error of a write.
const QUOTED_BYTES_MAX: usize = 16 << 10;

/// The argument as text, or the beginning of a very long one.
pub(crate) fn quoted(argument: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(&argument[..argument.len().min(QUOTED_BYTES_MAX)])
}

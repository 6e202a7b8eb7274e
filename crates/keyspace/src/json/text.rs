//! A string in a document. Its clone takes constant time, and appending to it copies at most a few KiB.
//!
//! Invariants: its bytes are UTF-8, although the border of a page may be inside of a character; it is paged exactly if
//! it has more than [`UNPAGED_BYTES_MAX`] bytes.

use std::borrow::Cow;
use std::cmp::Ordering;

use crate::pages::{Paged, Shared, SharedBytes};
use crate::wire::{Fault, WireReader, WireWriter, put_varint};

/// Appending copies a string of up to this size. A shorter one would waste too much of its last page.
const UNPAGED_BYTES_MAX: usize = 8 << 10;

pub(super) const NOT_UTF8: Fault = "a JSON string that is not UTF-8";

/// See the module's documentation.
#[derive(Clone, Debug)]
pub(crate) enum Text {
    Short(SharedBytes),
    Long(Shared<Paged<u8>>),
}

impl Text {
    /// The number of bytes.
    pub(super) fn len(&self) -> usize {
        match self {
            Text::Short(bytes) => bytes.len(),
            Text::Long(bytes) => bytes.len(),
        }
    }

    /// Passes all bytes to `take`, page by page.
    pub(super) fn each_run(&self, mut take: impl FnMut(&[u8])) {
        match self {
            Text::Short(bytes) => take(bytes),
            Text::Long(bytes) => bytes.runs().for_each(take),
        }
    }

    /// All bytes; a copy if it is long.
    pub(super) fn to_bytes(&self) -> Cow<'_, [u8]> {
        match self {
            Text::Short(bytes) => Cow::Borrowed(bytes),
            Text::Long(bytes) => bytes.range(0..bytes.len()),
        }
    }

    /// The same as a string.
    pub(super) fn to_str(&self) -> Cow<'_, str> {
        match self.to_bytes() {
            Cow::Borrowed(bytes) => str::from_utf8(bytes).expect("it is UTF-8").into(),
            Cow::Owned(bytes) => String::from_utf8(bytes).expect("it is UTF-8").into(),
        }
    }

    /// The order of their bytes. Reads no more than the shorter one has.
    pub(super) fn compare(&self, other: &Text) -> Ordering {
        let mut at = 0;
        loop {
            let (left, right) = (self.run_at(at), other.run_at(at));
            let len = left.len().min(right.len());
            if len == 0 {
                return left.len().cmp(&right.len());
            }
            match left[..len].cmp(&right[..len]) {
                Ordering::Equal => at += len,
                ordering => return ordering,
            }
        }
    }

    pub(super) fn append(&mut self, more: &str) {
        match self {
            Text::Long(bytes) => Shared::make_mut(bytes).extend_from_slice(more.as_bytes()),
            Text::Short(bytes) if bytes.len() + more.len() <= UNPAGED_BYTES_MAX => {
                *bytes = SharedBytes::concat([bytes, more.as_bytes()]);
            }
            Text::Short(bytes) => {
                let mut bytes = Paged::from(&bytes[..]);
                bytes.extend_from_slice(more.as_bytes());
                bytes.shrink_to_fit();
                *self = Text::Long(Shared::new(bytes));
            }
        }
    }

    /// Appends it with its length before it.
    pub(super) fn encode(&self, out: &mut WireWriter<'_>) {
        put_varint(out, self.len() as u64);
        self.each_run(|run| out.extend_from_slice(run));
    }

    /// Reads what [`Text::encode`] wrote.
    pub(super) fn decode(reader: &mut WireReader<'_>) -> Result<Text, Fault> {
        let len = reader.string_len()?;
        if len <= UNPAGED_BYTES_MAX {
            return str::from_utf8(reader.bytes(len)?).map(Text::from).map_err(|_| NOT_UTF8);
        }
        let mut bytes = Paged::default();
        reader.pieces(len, |piece| bytes.extend_from_slice(piece))?;
        bytes.shrink_to_fit();
        if is_utf8(&bytes) { Ok(Text::Long(Shared::new(bytes))) } else { Err(NOT_UTF8) }
    }

    /// The bytes from a position, at most `len`, to the end of its page.
    fn run_at(&self, position: usize) -> &[u8] {
        match self {
            Text::Short(bytes) => &bytes[position..],
            Text::Long(bytes) => bytes.run_at(position),
        }
    }
}

fn is_utf8(bytes: &Paged<u8>) -> bool {
    // Between two pages: the start of a character that continues in the next one.
    let mut unchecked = Vec::new();
    for run in bytes.runs() {
        unchecked.extend_from_slice(run);
        match str::from_utf8(&unchecked) {
            Ok(_) => unchecked.clear(),
            Err(error) if error.error_len().is_none() => {
                drop(unchecked.drain(..error.valid_up_to()))
            }
            Err(_) => return false,
        }
    }
    unchecked.is_empty()
}

impl From<&str> for Text {
    fn from(text: &str) -> Text {
        if text.len() <= UNPAGED_BYTES_MAX {
            return Text::Short(text.as_bytes().into());
        }
        let mut bytes = Paged::from(text.as_bytes());
        bytes.shrink_to_fit();
        Text::Long(Shared::new(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{put_string, to_vec};

    #[test]
    fn it_behaves_as_a_string_while_it_grows() {
        let (mut text, mut model) = (Text::from(""), String::new());
        for count in 1..40 {
            let (before, more) = (text.clone(), "a\u{20ac}\u{1f600}b".repeat(3 * count));
            text.append(&more);
            assert_eq!(before.to_str(), model);
            model += &more;
            assert_eq!(text.to_str(), model);
            assert_eq!(
                (before.compare(&text), text.compare(&before)),
                (Ordering::Less, Ordering::Greater)
            );
            let bytes = to_vec(|out| text.encode(out));
            assert_eq!(bytes, to_vec(|out| put_string(out, model.as_bytes())));
            assert!(Text::decode(&mut WireReader::new(&bytes)).unwrap().compare(&text).is_eq());
        }
        assert!(matches!(text, Text::Long(_)));
        let higher = Text::from(&*(model[..model.len() - 1].to_owned() + "c"));
        assert!(text.compare(&higher).is_lt());
    }

    #[test]
    fn a_long_string_that_is_not_utf8_is_refused() {
        let valid = "\u{20ac}".repeat(UNPAGED_BYTES_MAX).into_bytes();
        for damaged in [&valid[1..], &valid[..valid.len() - 1]] {
            let bytes = to_vec(|out| put_string(out, damaged));
            assert_eq!(Text::decode(&mut WireReader::new(&bytes)).unwrap_err(), NOT_UTF8);
        }
    }
}

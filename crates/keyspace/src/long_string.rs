//! Strings that are not embedded in their key's allocation, and the access of handlers to any stored string.
//!
//! Most long strings are only set and read as a whole, so they are one allocation. The first change of a part
//! moves a string into pages (decision 0038), which costs as much as the command that stored it. After that a change
//! copies at most the pages that it touches.
//!
//! Invariant: the form of a string shows in no reply, checkpoint or digest, except for the memory that it takes.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::ops::Range;

use resp::Reply;

use crate::pages::{COUNT_BYTES, Paged, Shared};
use crate::parts::{InParts, PartWriter};
use crate::size_class::size_class;
use crate::value::StringValue;
use crate::wire::{Fault, WireReader, WireWriter, put_string, put_varint};

/// The longest string that is copied for a clone, and stays in one piece when a part of it is overwritten.
/// A dense HyperLogLog (12 KiB) is below,
/// since its commands need it in one piece.
const OWNED_BYTES_MAX: usize = 16 << 10;

/// A string up to this size moves whole, and so stays in one piece. A longer one arrives in pages.
const START_BYTES_MAX: usize = 1 << 20;

/// One element of the rest of such a string.
const PART_BYTES_MAX: usize = 16 << 10;

/// Of a large allocation, only the pages of the system that are used are resident.
const SYSTEM_PAGE_BYTES: usize = 4096;

/// A string that is stored as an object. Its clone takes constant time.
#[derive(Clone, Debug)]
pub(crate) enum LongString {
    /// Up to [`OWNED_BYTES_MAX`], which a clone copies.
    Owned(Box<[u8]>),
    /// The count of references has an allocation of its own: in front of 64 KiB, it would cost a size class more.
    Shared(Shared<Box<[u8]>>),
    Paged(Box<Paged<u8>>),
}

/// The string at a key, for readers.
#[derive(Clone, Copy, Debug)]
pub(crate) enum StoredString<'v> {
    /// Stored as a number; its text is the canonical decimal form.
    Int(i64),
    /// In one piece.
    Bytes(&'v [u8]),
    /// In several pages, and so too long for an integer.
    Paged(&'v Paged<u8>),
}

/// The string at a key, for changes that keep its length.
pub(crate) enum StringMut<'v> {
    Bytes(&'v mut [u8]),
    Paged(&'v mut Paged<u8>),
}

impl LongString {
    /// A string in pages: `bytes`, padded with zeros to `len`.
    pub(crate) fn padded(bytes: &[u8], len: usize) -> LongString {
        let mut paged = Paged::from(bytes);
        paged.pad(len, 0);
        LongString::Paged(Box::new(paged))
    }

    #[inline]
    pub(crate) fn view(&self) -> StoredString<'_> {
        match self {
            LongString::Owned(bytes) => StoredString::Bytes(bytes),
            LongString::Shared(bytes) => StoredString::Bytes(bytes),
            LongString::Paged(paged) => StoredString::of_pages(paged),
        }
    }

    /// Replaces it in place, if it is one unshared allocation of the same length.
    pub(crate) fn overwrite(&mut self, bytes: &[u8]) -> bool {
        let place = match self {
            LongString::Owned(bytes) => Some(bytes),
            LongString::Shared(bytes) => Shared::get_mut(bytes),
            LongString::Paged(_) => None,
        };
        let place = place.filter(|place| place.len() == bytes.len());
        place.map(|place| place.copy_from_slice(bytes)).is_some()
    }

    /// Pads it with zeros to `len`, and gives it the form for [`LongString::parts_mut`].
    pub(crate) fn prepare_change(&mut self, len: usize) {
        match self {
            LongString::Paged(paged) => paged.pad(len, 0),
            LongString::Owned(bytes) if bytes.len() == len => {}
            LongString::Owned(bytes) => *self = LongString::padded(bytes, len),
            LongString::Shared(bytes) => *self = LongString::padded(bytes, len),
        }
    }

    /// Its bytes for changes, which do not affect [`LongString::heap_bytes`].
    pub(crate) fn parts_mut(&mut self) -> StringMut<'_> {
        match self {
            LongString::Owned(bytes) => StringMut::Bytes(bytes),
            LongString::Shared(bytes) => StringMut::Bytes(&mut Shared::make_mut(bytes)[..]),
            LongString::Paged(paged) => StringMut::Paged(paged),
        }
    }

    /// Allocated bytes. Shared ones count in full.
    pub(crate) fn heap_bytes(&self) -> usize {
        match self {
            LongString::Owned(bytes) => size_class(bytes.len()),
            LongString::Shared(bytes) => {
                size_class(COUNT_BYTES + size_of::<Box<[u8]>>())
                    + bytes.len().next_multiple_of(SYSTEM_PAGE_BYTES)
            }
            LongString::Paged(paged) => size_class(size_of::<Paged<u8>>()) + paged.heap_bytes(),
        }
    }

    /// Appends it with its length before it.
    pub(crate) fn encode(&self, out: &mut WireWriter<'_>) {
        let string = self.view();
        put_varint(out, string.len() as u64);
        string.for_each_piece(0..string.len(), |_, piece| out.extend_from_slice(piece));
    }

    /// Reads the `len` bytes that follow the length. A string whose parts `were_changed` will probably be changed
    /// again, so it is read into pages.
    pub(crate) fn decode(
        reader: &mut WireReader<'_>,
        len: usize,
        were_changed: bool,
    ) -> Result<LongString, Fault> {
        if len <= OWNED_BYTES_MAX {
            return reader.bytes(len).map(LongString::from);
        }
        if were_changed {
            let mut paged = Paged::default();
            reader.pieces(len, |piece| paged.extend_from_slice(piece))?;
            return Ok(LongString::Paged(Box::new(paged)));
        }
        let mut whole = Vec::with_capacity(len);
        reader.pieces(len, |piece| whole.extend_from_slice(piece))?;
        Ok(LongString::Shared(Shared::new(whole.into())))
    }
}

impl From<&[u8]> for LongString {
    fn from(bytes: &[u8]) -> LongString {
        match bytes.len() {
            ..=OWNED_BYTES_MAX => LongString::Owned(bytes.into()),
            _ => LongString::Shared(Shared::new(bytes.into())),
        }
    }
}

impl<'v> StoredString<'v> {
    /// What a missing key counts as.
    pub(crate) const EMPTY: StoredString<'static> = StoredString::Bytes(&[]);

    fn of_pages(paged: &'v Paged<u8>) -> StoredString<'v> {
        match paged.run_at(0) {
            all if all.len() == paged.len() => StoredString::Bytes(all),
            _ => StoredString::Paged(paged),
        }
    }

    /// Its length as text (STRLEN).
    #[inline]
    pub(crate) fn len(self) -> usize {
        match self {
            StoredString::Int(number) => StringValue::Int(number).len(),
            StoredString::Bytes(bytes) => bytes.len(),
            StoredString::Paged(paged) => paged.len(),
        }
    }

    /// The reply of GET. A string in pages is copied.
    #[inline]
    pub(crate) fn reply(self) -> Reply<'v> {
        match self {
            StoredString::Int(number) => Reply::BulkInteger(number),
            StoredString::Bytes(bytes) => Reply::Bulk(Cow::Borrowed(bytes)),
            StoredString::Paged(paged) => reply_of_pages(paged),
        }
    }

    /// Its bytes, copied unless they are stored in one piece.
    pub(crate) fn to_bytes(self) -> Cow<'v, [u8]> {
        self.range(0..usize::MAX)
    }

    /// The bytes of a range, as far as they exist; copied unless they are stored in one piece.
    pub(crate) fn range(self, range: Range<usize>) -> Cow<'v, [u8]> {
        let end = range.end.min(self.len());
        let range = range.start.min(end)..end;
        match self {
            StoredString::Int(number) => {
                Cow::Owned(itoa::Buffer::new().format(number).as_bytes()[range].to_vec())
            }
            StoredString::Bytes(bytes) => Cow::Borrowed(&bytes[range]),
            StoredString::Paged(paged) => paged.range(range),
        }
    }

    /// Passes the bytes of a range, which must exist, to `take` in pieces, each with its position.
    pub(crate) fn for_each_piece(self, range: Range<usize>, mut take: impl FnMut(usize, &[u8])) {
        self.find_in_pieces(range, |at, piece| {
            take(at, piece);
            None::<()>
        });
    }

    /// The same until `find` returns something.
    pub(crate) fn find_in_pieces<R>(
        self,
        Range { start: mut at, end }: Range<usize>,
        mut find: impl FnMut(usize, &[u8]) -> Option<R>,
    ) -> Option<R> {
        assert!(end <= self.len(), "the caller checked the range");
        let mut digits = itoa::Buffer::new();
        while at < end {
            let run = self.run_at(at, &mut digits);
            let piece = &run[..run.len().min(end - at)];
            if let Some(found) = find(at, piece) {
                return Some(found);
            }
            at += piece.len();
        }
        None
    }

    /// Compares the bytes of two strings, without copying them.
    pub(crate) fn compare(self, other: StoredString<'_>) -> Ordering {
        let (mut digits, mut other_digits, mut at) = (itoa::Buffer::new(), itoa::Buffer::new(), 0);
        loop {
            let (ours, theirs) =
                (self.run_at(at, &mut digits), other.run_at(at, &mut other_digits));
            let len = ours.len().min(theirs.len());
            if len == 0 {
                return ours.len().cmp(&theirs.len());
            }
            match ours[..len].cmp(&theirs[..len]) {
                Ordering::Equal => at += len,
                order => return order,
            }
        }
    }

    /// The bytes from a position to the end of their piece; none only at the end of the string.
    fn run_at<'b>(self, at: usize, digits: &'b mut itoa::Buffer) -> &'b [u8]
    where
        'v: 'b,
    {
        match self {
            StoredString::Int(number) => &digits.format(number).as_bytes()[at..],
            StoredString::Bytes(bytes) => &bytes[at..],
            StoredString::Paged(paged) => paged.run_at(at),
        }
    }
}

/// Not inlined, so that GET of other strings needs no more registers.
#[inline(never)]
fn reply_of_pages(paged: &Paged<u8>) -> Reply<'_> {
    Reply::Bulk(paged.range(0..paged.len()))
}

impl<'v> From<StringValue<'v>> for StoredString<'v> {
    fn from(value: StringValue<'v>) -> StoredString<'v> {
        match value {
            StringValue::Int(number) => StoredString::Int(number),
            StringValue::Bytes(bytes) => StoredString::Bytes(bytes),
        }
    }
}

impl StringMut<'_> {
    pub(crate) fn len(&self) -> usize {
        self.view().len()
    }

    pub(crate) fn view(&self) -> StoredString<'_> {
        match self {
            StringMut::Bytes(bytes) => StoredString::Bytes(bytes),
            StringMut::Paged(paged) => StoredString::of_pages(paged),
        }
    }

    /// Overwrites bytes from a position on. They must exist.
    pub(crate) fn write(&mut self, at: usize, part: &[u8]) {
        match self {
            StringMut::Bytes(bytes) => bytes[at..at + part.len()].copy_from_slice(part),
            StringMut::Paged(paged) => paged.write(at, part),
        }
    }

    /// Changes the bytes of a range, which must exist. If they are in several pages, `change` gets a copy.
    pub(crate) fn window(&mut self, range: Range<usize>, change: impl FnOnce(&mut [u8])) {
        let paged = match self {
            StringMut::Bytes(bytes) => return change(&mut bytes[range]),
            StringMut::Paged(paged) => paged,
        };
        if let Some(bytes) = paged.run_at_mut(range.start).get_mut(..range.len()) {
            return change(bytes);
        }
        let mut bytes = paged.range(range.clone()).into_owned();
        change(&mut bytes);
        paged.write(range.start, &bytes);
    }
}

impl InParts for LongString {
    fn encode_start(&self, out: &mut WireWriter<'_>) {
        let string = self.view();
        let len = string.len().min(START_BYTES_MAX);
        put_varint(out, len as u64);
        string.for_each_piece(0..len, |_, piece| out.extend_from_slice(piece));
    }

    fn decode_start(reader: &mut WireReader<'_>) -> Result<LongString, Fault> {
        let len = reader.string_len()?;
        LongString::decode(reader, len, false)
    }

    fn write_rest(&self, parts: &mut PartWriter<'_>) {
        let string = self.view();
        string.for_each_piece(string.len().min(START_BYTES_MAX)..string.len(), |_, piece| {
            piece
                .chunks(PART_BYTES_MAX)
                .for_each(|more| parts.element(|out| put_string(out, more)));
        });
    }

    fn add_part(&mut self, reader: &mut WireReader<'_>) -> Result<(), Fault> {
        let more = reader.string()?;
        self.prepare_change(self.view().len() + more.len());
        let at = self.view().len() - more.len();
        match self.parts_mut() {
            StringMut::Bytes(bytes) => bytes[at..].copy_from_slice(more),
            StringMut::Paged(paged) => paged.write(at, more),
        }
        Ok(())
    }
}

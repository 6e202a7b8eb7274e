//! A listpack: a list of strings and integers in one byte array, exactly in Redis' format.
//!
//! A header (total bytes as a `u32`, the number of elements as a `u16`), the elements as described
//! in [`encoding`], a terminator. Small lists, hashes, sets and sorted sets are stored as
//! listpacks, and DUMP copies the bytes. Only the ends are reached directly, everything else by
//! iterating, so callers keep listpacks small.
//!
//! Invariants: every element is complete, with its backlen; the header is right, except that 65,535
//! elements mean any number; there is one terminator, the last byte. A [`Position`] is the offset
//! of an element, and valid until that element or one before it changes. To use an invalid one is a
//! bug: it may panic or return wrong data, but it is memory-safe.
//!
//! Leaves out: what the elements mean, and when a collection is too large for a listpack.

mod cost;
mod encoding;
#[cfg(test)]
mod tests;

use std::ops::Deref;

use crate::size_class::size_class;
use crate::value::StringValue;
use crate::wire::{Fault, WireWriter, put_string};
pub(crate) use cost::{PASSES_FREE, ScanLimits, ScanSize, spend_for_arguments};
pub(crate) use encoding::Element;
use encoding::{Encoded, TERMINATOR, decode, element_bytes, has_valid_backlen, last_element_bytes};

/// Total bytes and the number of elements.
const HEADER_BYTES: usize = 6;

/// A listpack without elements: header and terminator.
const BYTES_MIN: usize = HEADER_BYTES + 1;

/// The header's number of elements if there are, or were, too many for it.
const COUNT_UNKNOWN: u16 = u16::MAX;

/// Redis' limit for a listpack is 1 GiB, far below the limit of the header's `u32`.
const BYTES_MAX: usize = 1 << 30;

/// What a copy can grow by before it is reallocated.
const COPY_SPARE_BYTES: usize = 64;

/// Strings and integers in a run of bytes.
#[derive(Clone, PartialEq, Eq)]
#[repr(transparent)]
pub(crate) struct Listpack<B: ?Sized = Vec<u8>>(B);

/// A listpack as its readers see it, whoever owns its bytes: what `str` is to `String`.
pub(crate) type ListpackSlice = Listpack<[u8]>;

/// Where an element begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position(u32);

impl Position {
    fn new(offset: usize) -> Position {
        Position(u32::try_from(offset).expect("the header's length is a u32, and offsets are less"))
    }

    fn offset(self) -> usize {
        self.0 as usize
    }
}

/// Making.
impl Listpack {
    /// Empty.
    pub(crate) fn new() -> Listpack {
        let mut bytes = Vec::with_capacity(size_class(BYTES_MIN));
        bytes.extend_from_slice(&[BYTES_MIN as u8, 0, 0, 0, 0, 0, TERMINATOR]);
        Listpack(bytes)
    }

    /// Copies bytes, after it has checked all of them; or says what is wrong with them.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Listpack, Fault> {
        let count = check(bytes)?;
        let mut listpack = Listpack(Vec::with_capacity(size_class(bytes.len())));
        listpack.0.extend_from_slice(bytes);
        // The header may have left the number open.
        listpack.set_count(count);
        Ok(listpack)
    }

    /// Bytes on the heap.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.0.capacity()
    }
}

impl Deref for Listpack {
    type Target = ListpackSlice;

    fn deref(&self) -> &ListpackSlice {
        ListpackSlice::from_trusted(&self.0)
    }
}

/// Reading.
impl ListpackSlice {
    /// Bytes that were taken from a listpack. They are not checked: others make readers panic.
    #[allow(unsafe_code)]
    pub(crate) fn from_trusted(bytes: &[u8]) -> &ListpackSlice {
        // SAFETY: the type is transparent, so a reference to it is one to its bytes.
        unsafe { &*(std::ptr::from_ref(bytes) as *const ListpackSlice) }
    }

    /// A copy that can be changed, with spare capacity for an element or two.
    pub(crate) fn to_listpack(&self) -> Listpack {
        let mut bytes = Vec::with_capacity(size_class(self.bytes() + COPY_SPARE_BYTES));
        bytes.extend_from_slice(&self.0);
        Listpack(bytes)
    }

    /// The bytes, as in DUMP.
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Appends its size and its bytes, for a unit or a digest. They are those of DUMP, except that
    /// the header always has the number of elements if that fits. In memory it may be unknown,
    /// which depends on the spare capacity, and so may differ between replicas.
    pub(crate) fn encode(&self, out: &mut WireWriter<'_>) {
        if self.known_len().is_some() {
            return put_string(out, &self.0);
        }
        let count = u16::try_from(self.len()).unwrap_or(COUNT_UNKNOWN);
        crate::wire::put_varint(out, self.bytes() as u64);
        for part in [&self.0[..4], &count.to_le_bytes(), &self.0[HEADER_BYTES..]] {
            out.extend_from_slice(part);
        }
    }

    /// Bytes of header, elements and terminator.
    pub(crate) fn bytes(&self) -> usize {
        self.0.len()
    }

    /// Number of elements; counts them if there are, or were, more than 65,534.
    pub(crate) fn len(&self) -> usize {
        self.known_len().unwrap_or_else(|| self.count_from(HEADER_BYTES))
    }

    /// Whether there is no element.
    pub(crate) fn is_empty(&self) -> bool {
        self.bytes() == BYTES_MIN
    }

    /// Whether this many more bytes are within the limit; see [`encoded_bytes`].
    pub(crate) fn fits(&self, additional: usize) -> bool {
        self.bytes().saturating_add(additional) <= BYTES_MAX
    }

    /// The first element.
    pub(crate) fn first(&self) -> Option<Position> {
        self.position(HEADER_BYTES)
    }

    /// The last element.
    pub(crate) fn last(&self) -> Option<Position> {
        self.position_before(self.end())
    }

    /// The element after the one at `pos`.
    pub(crate) fn next(&self, pos: Position) -> Option<Position> {
        self.position(self.offset_after(pos.offset()))
    }

    /// The element before the one at `pos`.
    pub(crate) fn prev(&self, pos: Position) -> Option<Position> {
        self.position_before(pos.offset())
    }

    /// The element at an index, found from the nearer end.
    pub(crate) fn seek(&self, index: usize) -> Option<Position> {
        match self.known_len() {
            Some(len) if index >= len => None,
            Some(len) if index > len / 2 => {
                let mut pos = self.last()?;
                for _ in index + 1..len {
                    pos = self.prev(pos)?;
                }
                Some(pos)
            }
            _ => {
                let mut pos = self.first()?;
                for _ in 0..index {
                    pos = self.next(pos)?;
                }
                Some(pos)
            }
        }
    }

    /// The element at `pos`.
    pub(crate) fn at(&self, pos: Position) -> StringValue<'_> {
        decode_in(&self.0, pos.offset()).0
    }

    /// All elements.
    pub(crate) fn iter(&self) -> Iter<'_> {
        self.between(HEADER_BYTES, self.end())
    }

    /// The elements from the one at `pos` to the last.
    pub(crate) fn iter_from(&self, pos: Position) -> Iter<'_> {
        self.between(pos.offset(), self.end())
    }

    /// The elements from the first to the one at `pos`; `.rev()` walks from there to the front.
    pub(crate) fn iter_through(&self, pos: Position) -> Iter<'_> {
        self.between(HEADER_BYTES, self.offset_after(pos.offset()))
    }

    /// The first element equal to `element`, where each comparison is followed by `skip` elements
    /// that are not compared. With `skip` 1 this finds a field among fields and values.
    pub(crate) fn find<'e>(
        &self,
        element: impl Into<Element<'e>>,
        skip: usize,
    ) -> Option<Position> {
        let element = element.into();
        let mut offset = HEADER_BYTES;
        while offset < self.end() {
            let (value, bytes) = decode_in(&self.0, offset);
            if element.is(value) {
                return Some(Position::new(offset));
            }
            offset += bytes;
            for _ in 0..skip {
                if offset >= self.end() {
                    return None;
                }
                offset = self.offset_after(offset);
            }
        }
        None
    }

    /// The terminator's offset.
    fn end(&self) -> usize {
        self.bytes() - 1
    }

    fn position(&self, offset: usize) -> Option<Position> {
        (offset < self.end()).then(|| Position::new(offset))
    }

    fn position_before(&self, offset: usize) -> Option<Position> {
        (offset > HEADER_BYTES).then(|| Position::new(offset_before(&self.0, offset)))
    }

    fn offset_after(&self, offset: usize) -> usize {
        let bytes = element_bytes(&self.0[offset..]);
        offset + bytes.expect("every element is whole")
    }

    fn between(&self, front: usize, back: usize) -> Iter<'_> {
        Iter { bytes: &self.0, front, back }
    }

    fn known_len(&self) -> Option<usize> {
        let count = u16::from_le_bytes([self.0[4], self.0[5]]);
        (count != COUNT_UNKNOWN).then_some(count.into())
    }

    fn count_from(&self, mut offset: usize) -> usize {
        let mut count = 0;
        while offset < self.end() {
            offset = self.offset_after(offset);
            count += 1;
        }
        count
    }
}

/// Changing.
impl Listpack {
    /// Appends an element.
    pub(crate) fn push_back<'e>(&mut self, element: impl Into<Element<'e>>) {
        let encoded = element.into().encode();
        self.reserve(encoded.bytes());
        self.0.pop();
        encoded.put(&mut self.0);
        self.0.push(TERMINATOR);
        self.update_header(0, 1);
    }

    /// Prepends an element.
    pub(crate) fn push_front<'e>(&mut self, element: impl Into<Element<'e>>) {
        self.insert_at(HEADER_BYTES, &element.into().encode());
    }

    /// Inserts an element before the one at `pos`. Returns its position, which is `pos`.
    pub(crate) fn insert_before<'e>(
        &mut self,
        pos: Position,
        element: impl Into<Element<'e>>,
    ) -> Position {
        self.insert_at(pos.offset(), &element.into().encode())
    }

    /// Inserts an element after the one at `pos`. Returns its position.
    pub(crate) fn insert_after<'e>(
        &mut self,
        pos: Position,
        element: impl Into<Element<'e>>,
    ) -> Position {
        self.insert_at(self.offset_after(pos.offset()), &element.into().encode())
    }

    /// Replaces the element at `pos`. Returns the position of the new one, which is `pos`.
    pub(crate) fn replace<'e>(
        &mut self,
        pos: Position,
        element: impl Into<Element<'e>>,
    ) -> Position {
        let encoded = element.into().encode();
        let start = pos.offset();
        let old = self.offset_after(start) - start;
        self.write(start, old, &encoded);
        if encoded.bytes() != old {
            self.update_header(0, 0);
        }
        pos
    }

    /// Removes the element at `pos`. Returns the position of the next one.
    pub(crate) fn remove(&mut self, pos: Position) -> Option<Position> {
        self.remove_run(pos, 1)
    }

    /// Removes up to `count` elements, from the one at `pos` on. Returns the position of the next
    /// one.
    pub(crate) fn remove_run(&mut self, pos: Position, count: usize) -> Option<Position> {
        let start = pos.offset();
        let (mut stop, mut removed) = (start, 0);
        while removed < count && stop < self.end() {
            stop = self.offset_after(stop);
            removed += 1;
        }
        self.0.copy_within(stop.., start);
        self.0.truncate(self.bytes() - (stop - start));
        self.update_header(removed, 0);
        self.shrink();
        self.position(start)
    }

    /// Removes up to `count` elements, from an index on.
    pub(crate) fn remove_range(&mut self, index: usize, count: usize) {
        if let Some(pos) = self.seek(index) {
            self.remove_run(pos, count);
        }
    }

    /// Appends all elements of another listpack.
    pub(crate) fn append(&mut self, other: &Listpack) {
        let elements = &other.0[HEADER_BYTES..other.end()];
        self.reserve(elements.len());
        self.0.pop();
        self.0.extend_from_slice(elements);
        self.0.push(TERMINATOR);
        self.update_header(0, other.known_len().unwrap_or(COUNT_UNKNOWN.into()));
    }

    /// Moves the elements from an index on to another listpack.
    pub(crate) fn split_off(&mut self, index: usize) -> Listpack {
        let Some(pos) = self.seek(index) else { return Listpack::new() };
        let start = pos.offset();
        let mut bytes = Vec::with_capacity(size_class(BYTES_MIN + self.end() - start));
        bytes.extend_from_slice(&[0; HEADER_BYTES]);
        bytes.extend_from_slice(&self.0[start..]);
        let mut split = Listpack(bytes);
        let count = self.known_len().map(|len| len - index);
        let count = count.unwrap_or_else(|| split.count_from(HEADER_BYTES));
        split.set_count(count);
        split.update_header(0, 0);

        self.0.truncate(start);
        self.0.push(TERMINATOR);
        self.set_count(index);
        self.update_header(0, 0);
        self.shrink();
        split
    }

    /// Frees the spare capacity of a listpack that is not expected to grow.
    pub(crate) fn shrink_to_fit(&mut self) {
        self.0.shrink_to_fit();
    }

    fn insert_at(&mut self, offset: usize, encoded: &Encoded<'_>) -> Position {
        self.write(offset, 0, encoded);
        self.update_header(0, 1);
        Position::new(offset)
    }

    /// Replaces `old` bytes from `start` on by an element, and moves what follows.
    fn write(&mut self, start: usize, old: usize, encoded: &Encoded<'_>) {
        let (len, new) = (self.bytes(), encoded.bytes());
        if new > old {
            self.reserve(new - old);
            self.0.resize(len + new - old, 0);
        }
        if new != old {
            self.0.copy_within(start + old..len, start + new);
        }
        encoded.write(&mut self.0[start..start + new]);
        if new < old {
            self.0.truncate(len - (old - new));
            self.shrink();
        }
    }

    /// Updates the header after elements were removed or added.
    fn update_header(&mut self, removed: usize, added: usize) {
        let bytes = u32::try_from(self.bytes()).expect("callers check whether it fits");
        self.0[..4].copy_from_slice(&bytes.to_le_bytes());
        if removed != added
            && let Some(len) = self.known_len()
        {
            self.set_count(len - removed + added);
        }
    }

    fn set_count(&mut self, count: usize) {
        let count = u16::try_from(count).unwrap_or(COUNT_UNKNOWN);
        self.0[4..HEADER_BYTES].copy_from_slice(&count.to_le_bytes());
    }

    /// Reserves capacity for this many more bytes. Since classes grow with the size, a growing listpack is
    /// copied in linear time.
    fn reserve(&mut self, additional: usize) {
        let len = self.bytes();
        if self.0.capacity() - len < additional {
            self.0.reserve_exact(size_class(len + additional) - len);
        }
    }

    /// Frees memory if more than half is unused.
    fn shrink(&mut self) {
        if self.bytes() >= self.0.capacity() / 2 {
            return;
        }
        self.0.shrink_to(size_class(self.bytes()));
        if self.known_len().is_none() {
            // Rare enough to count again: the number may fit into the header now.
            self.set_count(self.count_from(HEADER_BYTES));
        }
    }
}

impl<B: AsRef<[u8]> + ?Sized> std::fmt::Debug for Listpack<B> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(ListpackSlice::from_trusted(self.0.as_ref()).iter()).finish()
    }
}

/// What `element` adds to a listpack's bytes.
pub(crate) fn encoded_bytes<'e>(element: impl Into<Element<'e>>) -> usize {
    element.into().encode().bytes()
}

/// Iterates over a range of elements, from both ends.
#[derive(Clone)]
pub(crate) struct Iter<'l> {
    bytes: &'l [u8],
    front: usize,
    back: usize,
}

impl Iter<'_> {
    /// Where the next element is, if there is one.
    pub(crate) fn next_position(&self) -> Position {
        Position::new(self.front)
    }
}

impl<'l> Iterator for Iter<'l> {
    type Item = StringValue<'l>;

    fn next(&mut self) -> Option<StringValue<'l>> {
        if self.front >= self.back {
            return None;
        }
        let (value, bytes) = decode_in(self.bytes, self.front);
        self.front += bytes;
        Some(value)
    }
}

impl DoubleEndedIterator for Iter<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        if self.front >= self.back {
            return None;
        }
        self.back = offset_before(self.bytes, self.back);
        Some(decode_in(self.bytes, self.back).0)
    }
}

fn decode_in(bytes: &[u8], offset: usize) -> (StringValue<'_>, usize) {
    decode(&bytes[offset..]).expect("every element is whole")
}

/// Where the element that ends at `offset` begins.
fn offset_before(bytes: &[u8], offset: usize) -> usize {
    let last = last_element_bytes(&bytes[..offset]);
    offset - last.expect("every element is followed by its length")
}

/// Checks all bytes of a listpack. Returns the number of elements.
fn check(bytes: &[u8]) -> Result<usize, Fault> {
    let (Some(total), true) = (bytes.first_chunk(), bytes.len() >= BYTES_MIN) else {
        return Err("a listpack has no header");
    };
    if u32::from_le_bytes(*total) as usize != bytes.len() {
        return Err("the length of a listpack is wrong");
    }
    let (end, mut offset, mut count) = (bytes.len() - 1, HEADER_BYTES, 0);
    if bytes[end] != TERMINATOR {
        return Err("a listpack has no terminator");
    }
    while offset < end {
        let (_, whole) =
            decode(&bytes[offset..end]).ok_or("an element of a listpack is invalid")?;
        let element =
            bytes[offset..end].get(..whole).ok_or("an element of a listpack is incomplete")?;
        if !has_valid_backlen(element) {
            return Err("the length of a listpack's element is wrong");
        }
        offset += whole;
        count += 1;
    }
    let declared = u16::from_le_bytes([bytes[4], bytes[5]]);
    if declared != COUNT_UNKNOWN && usize::from(declared) != count {
        return Err("the number of a listpack's elements is wrong");
    }
    Ok(count)
}

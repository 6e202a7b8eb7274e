//! A node of a stream: up to about a hundred adjacent entries in one listpack. The format is
//! exactly that of Redis, so that DUMP copies it.
//!
//! | elements | of |
//! |---|---|
//! | live entries, deleted entries, number of names, the names, `0` | the node |
//! | flags, milliseconds, sequence, (number of names), (names and) values, length | each entry |
//!
//! An entry's id is stored as the distance from the node's id, which is that of its first entry,
//! which is its first entry's. If an entry has the same names as the node, in the same order, they
//! are not repeated. The length is the number of the entry's elements before it, for iterating
//! backwards. A deleted entry is only flagged.
//!
//! Invariants: ids are ascending, including those of deleted entries; the node's two counts are
//! correct.

use super::cost::{NAME_BYTES_FREE, NODE_ELEMENTS_FREE};
use super::id::Id;
use crate::listpack::{self, Listpack, Position};
use crate::value::StringValue;
use crate::wire::Fault;

const DELETED: i64 = 1;
const SAME_NAMES: i64 = 2;

/// Redis limits a node to 1 GiB, whatever the settings.
const NODE_BYTES_MAX: usize = 1 << 30;

/// A field's name and value.
pub(super) type Field<'a> = [&'a [u8]; 2];

/// When a node is full.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodeLimits {
    /// The maximum in bytes; 0: only [`NODE_BYTES_MAX`].
    pub(super) bytes: usize,
    /// The maximum number of entries, including deleted ones; 0: no limit.
    pub(super) entries: usize,
}

impl NodeLimits {
    /// Whether an entry fits into any node.
    pub(super) fn can_store(fields: &[Field<'_>]) -> bool {
        text_bytes(fields) <= NODE_BYTES_MAX
    }
}

fn text_bytes(fields: &[Field<'_>]) -> usize {
    fields.as_flattened().iter().map(|text| text.len()).sum()
}

/// Adjacent entries.
#[derive(Clone, Debug)]
pub(crate) struct Node(Listpack);

/// An entry, deleted or not.
#[derive(Clone)]
pub(super) struct Entry<'n> {
    pub(super) id: Id,
    pub(super) is_deleted: bool,
    flags: i64,
    flags_at: Position,
    fields: usize,
    /// The node's names, if the entry has the same.
    names: Option<listpack::Iter<'n>>,
    body: listpack::Iter<'n>,
}

impl<'n> Entry<'n> {
    /// The number of its fields.
    pub(super) fn len(&self) -> usize {
        self.fields
    }

    /// The lengths of its names, if they are stored only once for the node.
    pub(super) fn shared_name_lens(&self) -> impl Iterator<Item = usize> + use<'n> {
        self.names.clone().into_iter().flatten().take(self.fields).map(|name| name.len())
    }

    /// Its names and values.
    pub(super) fn fields(
        &self,
    ) -> impl Iterator<Item = (StringValue<'n>, StringValue<'n>)> + use<'n> {
        let (mut names, mut body) = (self.names.clone(), self.body.clone());
        (0..self.fields).map_while(move |_| {
            let name = match &mut names {
                Some(names) => names.next()?,
                None => body.next()?,
            };
            Some((name, body.next()?))
        })
    }
}

/// The elements before the entries.
#[derive(Clone)]
struct Header<'n> {
    live: u64,
    deleted: u64,
    fields: usize,
    names: listpack::Iter<'n>,
    entries: listpack::Iter<'n>,
}

impl<'n> Header<'n> {
    /// `None` if it is malformed.
    fn read(mut elements: listpack::Iter<'n>) -> Option<Header<'n>> {
        let (live, deleted) = (count(&mut elements)?, count(&mut elements)?);
        let fields = usize::try_from(count(&mut elements)?).ok()?;
        let names = elements.clone();
        skip(&mut elements, fields)?;
        let is_closed = integer(&mut elements)? == 0;
        is_closed.then_some(Header { live, deleted, fields, names, entries: elements })
    }

    /// The next entry; `None` if it is malformed.
    fn entry(&self, elements: &mut listpack::Iter<'n>, first: Id) -> Option<Entry<'n>> {
        let flags_at = elements.next_position();
        let flags = integer(elements)?;
        let distance = (integer(elements)?, integer(elements)?);
        let has_names = flags & SAME_NAMES == 0;
        let fields = match has_names {
            true => usize::try_from(integer(elements)?).ok()?,
            false => self.fields,
        };
        let body = elements.clone();
        skip(elements, if has_names { fields.checked_mul(2)? } else { fields })?;
        let length = 3 + if has_names { 1 + fields * 2 } else { fields };
        let is_closed = usize::try_from(integer(elements)?) == Ok(length);
        is_closed.then(|| Entry {
            id: first.at_distance(distance),
            is_deleted: flags & DELETED != 0,
            flags,
            flags_at,
            fields,
            names: (!has_names).then(|| self.names.clone()),
            body,
        })
    }
}

fn integer(elements: &mut listpack::Iter<'_>) -> Option<i64> {
    match elements.next()? {
        StringValue::Int(number) => Some(number),
        StringValue::Bytes(_) => None,
    }
}

fn count(elements: &mut listpack::Iter<'_>) -> Option<u64> {
    u64::try_from(integer(elements)?).ok()
}

fn skip(elements: &mut listpack::Iter<'_>, count: usize) -> Option<()> {
    match count {
        0 => Some(()),
        _ => elements.nth(count - 1).map(|_| ()),
    }
}

const CHECKED: &str = "nodes are checked when they are decoded";

/// Reading; `first` is always the node's own id.
impl Node {
    /// Turns a listpack into a node, if it has the invariants.
    pub(super) fn from_listpack(first: Id, listpack: Listpack) -> Result<Node, Fault> {
        const BROKEN: Fault = "a malformed node of a stream";
        let header = Header::read(listpack.iter()).ok_or(BROKEN)?;
        let mut elements = header.entries.clone();
        let (mut live, mut deleted, mut least) = (0, 0, Some(first));
        while elements.clone().next().is_some() {
            let entry = header.entry(&mut elements, first).ok_or(BROKEN)?;
            if entry.flags & !(DELETED | SAME_NAMES) != 0 {
                return Err("a stream's entry with unknown flags");
            }
            if least.is_none_or(|least| entry.id < least) {
                return Err("a stream's entries out of order");
            }
            least = entry.id.next();
            *(if entry.is_deleted { &mut deleted } else { &mut live }) += 1;
        }
        if live + deleted == 0 || (live, deleted) != (header.live, header.deleted) {
            return Err("a stream's node with wrong counts");
        }
        Ok(Node(listpack))
    }

    /// The format of DUMP.
    pub(crate) fn listpack(&self) -> &Listpack {
        &self.0
    }

    /// Bytes on the heap.
    pub(super) fn heap_bytes(&self) -> usize {
        self.0.heap_bytes()
    }

    /// The number of its elements, which a search may pass.
    pub(super) fn elements(&self) -> usize {
        self.0.len()
    }

    /// Whether it is neither large nor has a long name that its entries share.
    pub(super) fn is_plain(&self) -> bool {
        let header = self.header();
        self.elements() <= NODE_ELEMENTS_FREE
            && header.names.take(header.fields).all(|name| name.len() <= NAME_BYTES_FREE)
    }

    /// The most steps that [`Node::flag`] takes in a large node to move its bytes, which it does for each entry whose
    /// flags RESTORE brought in a longer encoding than ours.
    pub(super) fn rewriting_steps(&self) -> u64 {
        const MOVED_BYTES_PER_STEP: u64 = 32;
        if self.elements() <= NODE_ELEMENTS_FREE {
            return 0;
        }
        let shortest =
            Listpack::new().bytes() + self.0.iter().map(listpack::encoded_bytes).sum::<usize>();
        let padded_entries = self.counts().0.min(self.0.bytes().saturating_sub(shortest) as u64);
        padded_entries * (self.0.bytes() as u64 / MOVED_BYTES_PER_STEP)
    }

    /// The numbers of live and of deleted entries.
    pub(super) fn counts(&self) -> (u64, u64) {
        let mut elements = self.0.iter();
        let mut next = || count(&mut elements).expect(CHECKED);
        (next(), next())
    }

    /// All entries, including deleted ones.
    pub(super) fn entries(&self, first: Id) -> impl Iterator<Item = Entry<'_>> + use<'_> {
        let header = self.header();
        let mut elements = header.entries.clone();
        std::iter::from_fn(move || header.entry(&mut elements, first))
    }

    /// All entries in reverse order, including deleted ones.
    pub(super) fn entries_back(&self, first: Id) -> impl Iterator<Item = Entry<'_>> + use<'_> {
        let header = self.header();
        let mut end = self.0.last();
        std::iter::from_fn(move || {
            let start = self.start_of_entry(end?)?;
            end = self.0.prev(start);
            header.entry(&mut self.0.iter_from(start), first)
        })
    }

    /// The last entry's id, even if it is deleted.
    pub(super) fn last_id(&self, first: Id) -> Id {
        self.entries_back(first).next().expect(CHECKED).id
    }

    fn header(&self) -> Header<'_> {
        Header::read(self.0.iter()).expect(CHECKED)
    }

    /// The start of the entry whose length is at `end`; `None` if `end` is the end of the node's
    /// header.
    fn start_of_entry(&self, end: Position) -> Option<Position> {
        let StringValue::Int(length @ 1..) = self.0.at(end) else { return None };
        let mut start = end;
        for _ in 0..length {
            start = self.0.prev(start).expect(CHECKED);
        }
        Some(start)
    }
}

/// Changing.
impl Node {
    /// A node with a single entry, which has the node's id.
    pub(super) fn new(fields: &[Field<'_>]) -> Node {
        let mut listpack = Listpack::new();
        listpack.push_back(0);
        listpack.push_back(0);
        listpack.push_back(fields.len() as i64);
        for [name, _] in fields {
            listpack.push_back(name);
        }
        listpack.push_back(0);
        let mut node = Node(listpack);
        node.push((0, 0), fields);
        node
    }

    /// Whether the limits allow adding an entry with these fields.
    pub(super) fn has_room(&self, fields: &[Field<'_>], limits: NodeLimits) -> bool {
        let bytes_max = match limits.bytes {
            0 => NODE_BYTES_MAX,
            bytes => bytes.min(NODE_BYTES_MAX),
        };
        let (live, deleted) = self.counts();
        self.0.bytes() + text_bytes(fields) < bytes_max
            && (limits.entries == 0 || live + deleted < limits.entries as u64)
    }

    /// Releases spare capacity, since no more entries will be added.
    pub(super) fn shrink_to_fit(&mut self) {
        self.0.shrink_to_fit();
    }

    /// Appends an entry, given by the distance from the node's id, which must be greater than that
    /// of all others.
    pub(super) fn push(&mut self, (ms, seq): (i64, i64), fields: &[Field<'_>]) {
        let header = self.header();
        let is_same = |([name, _], known): (&Field<'_>, _)| StringValue::encode(name) == known;
        let same = fields.len() == header.fields && fields.iter().zip(header.names).all(is_same);
        self.set_counts(header.live + 1, header.deleted);

        let listpack = &mut self.0;
        for number in [if same { SAME_NAMES } else { 0 }, ms, seq] {
            listpack.push_back(number);
        }
        if same {
            for [_, value] in fields {
                listpack.push_back(value);
            }
            listpack.push_back(3 + fields.len() as i64);
        } else {
            listpack.push_back(fields.len() as i64);
            for text in fields.as_flattened() {
                listpack.push_back(text);
            }
            listpack.push_back(4 + 2 * fields.len() as i64);
        }
    }

    /// Flags an entry as deleted. Returns whether it was there.
    pub(super) fn delete(&mut self, first: Id, id: Id) -> bool {
        let found = self.entries(first).find(|entry| entry.id >= id);
        let found = found.filter(|entry| entry.id == id && !entry.is_deleted);
        let Some((flags_at, flags)) = found.map(|entry| (entry.flags_at, entry.flags)) else {
            return false;
        };
        self.flag(&[(flags_at, flags)]);
        true
    }

    /// Flags entries as deleted, from the first on, while `should_delete` returns `true`. Returns
    /// how many.
    pub(super) fn delete_while(
        &mut self,
        first: Id,
        mut should_delete: impl FnMut(Id) -> bool,
    ) -> u64 {
        let live = self.entries(first).filter(|entry| !entry.is_deleted);
        let to_delete: Vec<(Position, i64)> = live
            .take_while(|entry| should_delete(entry.id))
            .map(|entry| (entry.flags_at, entry.flags))
            .collect();
        self.flag(&to_delete);
        to_delete.len() as u64
    }

    /// Flags all entries as deleted for which `should_delete` returns `true`. Returns how many.
    pub(super) fn delete_if(
        &mut self,
        first: Id,
        mut should_delete: impl FnMut(Id) -> bool,
    ) -> u64 {
        let live = self.entries(first).filter(|entry| !entry.is_deleted);
        let to_delete: Vec<(Position, i64)> = live
            .filter(|entry| should_delete(entry.id))
            .map(|entry| (entry.flags_at, entry.flags))
            .collect();
        self.flag(&to_delete);
        to_delete.len() as u64
    }

    /// Removes deleted entries at the end whose ids are not below `id`, the next one to append.
    /// Returns whether any entry is left. There are such entries only after XSETID has lowered the
    /// last id.
    pub(super) fn drop_deleted_from(&mut self, first: Id, id: Id) -> bool {
        loop {
            let Some(last) = self.entries_back(first).next() else { return false };
            if last.id < id {
                return true;
            }
            assert!(last.is_deleted, "no live entry is after the stream's last id");
            let start = last.flags_at;
            let (live, deleted) = self.counts();
            self.0.remove_run(start, usize::MAX);
            self.set_counts(live, deleted - 1);
        }
    }

    /// Flags entries as deleted, given the positions of their flags in ascending order.
    fn flag(&mut self, to_delete: &[(Position, i64)]) {
        // In descending order: flags from RESTORE may have a longer encoding than ours, and
        // rewriting them then moves everything after them.
        for (flags_at, flags) in to_delete.iter().rev() {
            self.0.replace(*flags_at, flags | DELETED);
        }
        let (live, deleted) = self.counts();
        let count = to_delete.len() as u64;
        self.set_counts(live - count, deleted + count);
    }

    fn set_counts(&mut self, live: u64, deleted: u64) {
        let first = self.0.first().expect(CHECKED);
        self.0.replace(first, live as i64);
        let second = self.0.next(first).expect(CHECKED);
        self.0.replace(second, deleted as i64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleting_entries_handles_flags_with_a_longer_encoding() {
        // Three entries of one field, live 3, deleted 0; the first one's flags have 32 bits.
        let elements: [&[u8]; 5] = [
            b"\x03\x01\x00\x01\x01\x01\x81f\x02\x00\x01",
            b"\xF3\x02\x00\x00\x00\x05\x00\x01\x00\x01\x81v\x02\x04\x01",
            b"\x02\x01\xF4\x00\xFF\x00\x00\x00\x00\x00\x00\x09\x00\x01\x81v\x02\x04\x01",
            b"\x02\x01\xF2\x01\xFF\x00\x04\x00\x01\x81v\x02\x04\x01",
            b"\xFF",
        ];
        let elements = elements.concat();
        let mut bytes = (elements.len() as u32 + 6).to_le_bytes().to_vec();
        bytes.extend_from_slice(&20_u16.to_le_bytes());
        bytes.extend_from_slice(&elements);
        let first = Id { ms: 1, seq: 0 };
        let mut node = Node::from_listpack(first, Listpack::from_bytes(&bytes).unwrap()).unwrap();
        let mut left = 2;
        let deleted = node.delete_while(first, |_| {
            left -= 1;
            left >= 0
        });
        assert_eq!((deleted, node.counts()), (2, (1, 2)));
        assert_eq!(node.entries(first).filter(|entry| !entry.is_deleted).count(), 1);
    }
}

//! A node of a quicklist: a listpack of elements, or a single element that is too large for a
//! listpack.

use super::element::{ElementMatcher, End, PoppedElement};
use super::listpack_ops;
use crate::limits::{Limit, Limits};
use crate::listpack::{self, Listpack};
use crate::pages::{COUNT_BYTES, Shared};
use crate::value::StringValue;
use crate::wire::{Fault, WireReader, WireWriter, put_string};

/// The maximum size of a list's listpack (`list-max-listpack-size`).
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeLimit {
    bytes: usize,
    /// `usize::MAX` if only bytes are limited.
    elements: usize,
}

/// The bytes that the settings -1 to -5 allow, as in Redis.
const BYTES_BY_LEVEL: [usize; 5] = [4 << 10, 8 << 10, 16 << 10, 32 << 10, 64 << 10];

/// The maximum in bytes if the setting limits elements, so that changes never move too much memory.
const BYTES_SAFE: usize = 8 << 10;

/// The overhead of an element in a listpack, as Redis estimates it.
const OVERHEAD_BYTES: usize = 8;

/// The size of an empty listpack; joining two of them saves it once.
const EMPTY_BYTES: usize = 7;

/// The minimum size of an element in a listpack.
const ELEMENT_BYTES_MIN: usize = 2;

impl NodeLimit {
    /// The current limit.
    pub(crate) fn of(limits: &Limits) -> NodeLimit {
        match limits.get(Limit::ListSize) {
            count @ 0.. => {
                let elements = usize::try_from(count).unwrap_or(usize::MAX).max(1);
                NodeLimit { bytes: BYTES_SAFE, elements }
            }
            level => {
                let level = level.unsigned_abs().min(BYTES_BY_LEVEL.len() as u64) as usize;
                NodeLimit { bytes: BYTES_BY_LEVEL[level - 1], elements: usize::MAX }
            }
        }
    }

    /// The size at which a shrinking list becomes a listpack again. It is lower than the limit for
    /// growing, so that the encoding does not change back and forth.
    pub(super) fn halved(self) -> NodeLimit {
        let NodeLimit { bytes, elements } = self;
        match elements {
            usize::MAX => NodeLimit { bytes: bytes / 2, elements },
            _ => NodeLimit { bytes, elements: elements / 2 },
        }
    }

    /// Whether a listpack may have this size.
    pub(super) fn allows(self, bytes: usize, elements: usize) -> bool {
        bytes <= self.bytes && elements <= self.elements
    }

    /// Whether these elements may be added to a listpack. As in Redis, this counts the lengths of
    /// the elements; but at least the minimum size of each, since a million empty strings also need
    /// space.
    pub(super) fn allows_more(self, pack: &Listpack, values: &[&[u8]]) -> bool {
        let bytes = values.iter().map(|value| value.len()).sum::<usize>();
        let more = bytes.max(values.len().saturating_mul(ELEMENT_BYTES_MIN));
        self.allows(pack.bytes().saturating_add(more), pack.len() + values.len())
    }

    /// Whether an element is too large for any listpack.
    fn excludes(self, value: &[u8]) -> bool {
        value.len() > self.bytes
    }
}

/// One or more elements of a list. A clone shares them until one of the two changes.
#[derive(Clone, Debug)]
pub(super) struct Node {
    /// Stored outside the content, so that skipping a node does not read its memory.
    len: u32,
    content: Shared<Content>,
}

#[derive(Clone, Debug)]
enum Content {
    Packed(Listpack),
    /// A single element.
    Plain(Box<[u8]>),
}

/// Tags of the kinds of nodes in the serialized form.
const PACKED: u8 = 0;
const PLAIN: u8 = 1;

/// Reading.
impl Node {
    /// A node of one element.
    pub(super) fn of(value: &[u8], limit: NodeLimit) -> Node {
        if limit.excludes(value) {
            return Node::plain(value);
        }
        let mut pack = Listpack::new();
        pack.push_back(value);
        Node::packed(pack)
    }

    /// A node of a listpack's elements.
    pub(super) fn packed(pack: Listpack) -> Node {
        let mut node = Node { len: 0, content: Shared::new(Content::Packed(pack)) };
        node.count();
        node
    }

    fn plain(value: &[u8]) -> Node {
        Node { len: 1, content: Shared::new(Content::Plain(value.into())) }
    }

    /// The number of elements.
    pub(super) fn len(&self) -> usize {
        self.len as usize
    }

    /// Whether it is empty. Empty nodes must be removed from their list.
    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Bytes on the heap.
    pub(super) fn heap_bytes(&self) -> usize {
        let elements = match &*self.content {
            Content::Packed(pack) => pack.heap_bytes(),
            Content::Plain(bytes) => bytes.len(),
        };
        COUNT_BYTES + size_of::<Content>() + elements
    }

    /// Whether it is a single large element; and that element's bytes, or else the listpack's.
    pub(super) fn stored(&self) -> (bool, &[u8]) {
        match &*self.content {
            Content::Packed(pack) => (false, pack.as_bytes()),
            Content::Plain(bytes) => (true, bytes),
        }
    }

    /// Whether the limit allows another element.
    pub(super) fn admits(&self, value: &[u8], limit: NodeLimit) -> bool {
        match &*self.content {
            Content::Packed(pack) => {
                let bytes = pack.bytes() + OVERHEAD_BYTES + value.len();
                limit.allows(bytes, self.len() + 1)
            }
            Content::Plain(_) => false,
        }
    }

    /// Whether the limit allows joining this node with the next one.
    pub(super) fn may_join(&self, next: &Node, limit: NodeLimit) -> bool {
        match (&*self.content, &*next.content) {
            (Content::Packed(pack), Content::Packed(other)) => {
                let bytes = pack.bytes() + other.bytes() - EMPTY_BYTES;
                limit.allows(bytes, self.len() + next.len())
            }
            _ => false,
        }
    }

    /// The element at an index of the node.
    pub(super) fn get(&self, index: usize) -> Option<StringValue<'_>> {
        match &*self.content {
            Content::Packed(pack) => pack.seek(index).map(|pos| pack.at(pos)),
            Content::Plain(bytes) => (index == 0).then_some(StringValue::Bytes(bytes)),
        }
    }

    /// All elements.
    pub(super) fn iter(&self) -> Elements<'_> {
        match &*self.content {
            Content::Packed(pack) => Elements::Packed(pack.iter()),
            Content::Plain(bytes) => Elements::Plain(Some(bytes)),
        }
    }

    /// The elements from `index` on.
    pub(super) fn iter_from(&self, index: usize) -> Elements<'_> {
        match &*self.content {
            Content::Packed(pack) => Elements::from(pack, index),
            Content::Plain(bytes) => Elements::Plain((index == 0).then_some(bytes)),
        }
    }

    /// Appends its serialized form.
    pub(super) fn encode(&self, out: &mut WireWriter<'_>) {
        let (kind, bytes) = match &*self.content {
            Content::Packed(pack) => (PACKED, pack.as_bytes()),
            Content::Plain(bytes) => (PLAIN, &bytes[..]),
        };
        out.push(kind);
        put_string(out, bytes);
    }

    /// Decodes what [`Node::encode`] wrote.
    pub(super) fn decode(reader: &mut WireReader<'_>) -> Result<Node, Fault> {
        let (kind, bytes) = (reader.byte()?, reader.string()?);
        match kind {
            PACKED => {
                let node = Node::packed(Listpack::from_bytes(bytes)?);
                if node.is_empty() { Err("a list's empty node") } else { Ok(node) }
            }
            PLAIN => Ok(Node::plain(bytes)),
            _ => Err("a list's node of an unknown kind"),
        }
    }
}

/// Changing. Methods that add elements need a listpack with enough room; see [`Node::admits`].
impl Node {
    /// Adds an element at an end.
    pub(super) fn push(&mut self, end: End, value: &[u8]) {
        listpack_ops::push(self.pack_mut(), end, value);
        self.len += 1;
    }

    /// Removes and returns the element at an end.
    pub(super) fn pop(&mut self, end: End) -> Option<PoppedElement> {
        let taken = match Shared::make_mut(&mut self.content) {
            Content::Packed(pack) => listpack_ops::pop(pack, end),
            Content::Plain(bytes) => {
                (self.len > 0).then(|| PoppedElement::Bytes(std::mem::take(bytes).into_vec()))
            }
        };
        self.len -= u32::from(taken.is_some());
        taken
    }

    /// Inserts an element at `index`.
    pub(super) fn insert(&mut self, index: usize, value: &[u8]) {
        listpack_ops::insert(self.pack_mut(), index, value);
        self.len += 1;
    }

    /// Replaces the element at `index`, if the limit allows. Returns whether it did.
    pub(super) fn replace(&mut self, index: usize, value: &[u8], limit: NodeLimit) -> bool {
        let Some(before) = self.get(index).map(|value| value.len()) else { return false };
        match &*self.content {
            Content::Packed(pack) => {
                // Saturating, since the text of an integer may be longer than the whole listpack.
                let bytes = (pack.bytes() + value.len() + OVERHEAD_BYTES).saturating_sub(before);
                let fits = value.len() <= before || limit.allows(bytes, self.len as usize);
                fits && listpack_ops::replace(self.pack_mut(), index, value)
            }
            Content::Plain(_) => {
                let fits = limit.excludes(value);
                if fits {
                    *self = Node::plain(value);
                }
                fits
            }
        }
    }

    /// Removes up to `count` elements from `index` on.
    pub(super) fn remove_range(&mut self, index: usize, count: usize) {
        match &*self.content {
            Content::Packed(_) => {
                self.pack_mut().remove_range(index, count);
                self.count();
            }
            Content::Plain(_) => self.len -= u32::from(index == 0 && count > 0),
        }
    }

    /// Removes elements that equal `matcher`. Returns how many.
    pub(super) fn remove_equal(
        &mut self,
        matcher: ElementMatcher<'_>,
        count_max: usize,
        from: End,
    ) -> usize {
        let removed = match &*self.content {
            Content::Packed(_) => {
                listpack_ops::remove_equal(self.pack_mut(), matcher, count_max, from)
            }
            Content::Plain(bytes) => {
                usize::from(count_max > 0 && matcher.matches(StringValue::Bytes(bytes)))
            }
        };
        self.len -= removed as u32;
        removed
    }

    /// Moves the elements from `index` on into a new node.
    pub(super) fn split_off(&mut self, index: usize) -> Node {
        if index == 0 {
            let empty = Node::packed(Listpack::new());
            return std::mem::replace(self, empty);
        }
        match &*self.content {
            Content::Packed(_) => {
                let behind = Node::packed(self.pack_mut().split_off(index));
                self.count();
                behind
            }
            Content::Plain(_) => Node::packed(Listpack::new()),
        }
    }

    /// Appends the elements of the next node, if the two [may join](Node::may_join).
    pub(super) fn append(&mut self, next: &Node) {
        if let Content::Packed(pack) = &*next.content {
            self.pack_mut().append(pack);
            self.len += next.len;
        }
    }

    /// Takes its listpack out, if that is within the limit.
    pub(super) fn take_listpack(&mut self, limit: NodeLimit) -> Option<Listpack> {
        match &*self.content {
            Content::Packed(pack) if limit.allows(pack.bytes(), self.len as usize) => {
                self.len = 0;
                Some(std::mem::replace(self.pack_mut(), Listpack::new()))
            }
            _ => None,
        }
    }

    fn pack_mut(&mut self) -> &mut Listpack {
        match Shared::make_mut(&mut self.content) {
            Content::Packed(pack) => pack,
            Content::Plain(_) => unreachable!("callers check `admits` first"),
        }
    }

    fn count(&mut self) {
        if let Content::Packed(pack) = &*self.content {
            self.len = u32::try_from(pack.len()).expect("each takes two bytes of at most 1 GiB");
        }
    }
}

/// A double-ended iterator over a node's elements.
#[derive(Clone)]
pub(crate) enum Elements<'l> {
    Packed(listpack::Iter<'l>),
    Plain(Option<&'l [u8]>),
}

impl<'l> Elements<'l> {
    /// The elements of a listpack from `index` on.
    pub(super) fn from(pack: &'l Listpack, index: usize) -> Elements<'l> {
        match pack.seek(index) {
            Some(pos) => Elements::Packed(pack.iter_from(pos)),
            None => Elements::Plain(None),
        }
    }
}

impl<'l> Iterator for Elements<'l> {
    type Item = StringValue<'l>;

    fn next(&mut self) -> Option<StringValue<'l>> {
        match self {
            Elements::Packed(elements) => elements.next(),
            Elements::Plain(element) => element.take().map(StringValue::Bytes),
        }
    }
}

impl DoubleEndedIterator for Elements<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        match self {
            Elements::Packed(elements) => elements.next_back(),
            Elements::Plain(element) => element.take().map(StringValue::Bytes),
        }
    }
}

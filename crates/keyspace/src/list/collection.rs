//! The value type of lists: a listpack while it is small, else a quicklist.

use super::element::{ElementMatcher, End, PoppedElement};
use super::listpack_ops;
use super::node::{Elements, NodeLimit};
use super::quicklist::{self, Quicklist};
use crate::listpack::Listpack;
use crate::object::{Data, Object};
use crate::packed::Value;
use crate::parts::{InParts, MISPLACED, PartWriter};
use crate::value::{Kind, StringValue};
use crate::wire::{Fault, WireReader, WireWriter, put_string};

/// A list.
#[derive(Clone, Debug)]
pub(crate) enum List {
    /// Was within `list-max-listpack-size` when elements were last added.
    Small(Listpack),
    /// Any size.
    Quick(Box<Quicklist>),
}

/// Tags of the encodings in the serialized form.
const SMALL: u8 = 0;
const QUICK: u8 = 1;

/// Reading.
impl List {
    /// The number of elements.
    pub(crate) fn len(&self) -> usize {
        match self {
            List::Small(pack) => pack.len(),
            List::Quick(list) => list.len(),
        }
    }

    /// The element at an index.
    pub(super) fn get(&self, index: usize) -> Option<StringValue<'_>> {
        match self {
            List::Small(pack) => pack.seek(index).map(|pos| pack.at(pos)),
            List::Quick(list) => list.get(index),
        }
    }

    /// All elements, as a double-ended iterator.
    pub(crate) fn iter(&self) -> Iter<'_> {
        match self {
            List::Small(pack) => Iter::Small(Elements::Packed(pack.iter())),
            List::Quick(list) => Iter::Quick(list.iter()),
        }
    }

    /// The nodes in the format of DUMP: whether each is a single large element; and that element's
    /// bytes, or else the listpack's.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = (bool, &[u8])> {
        let (pack, list) = match self {
            List::Small(pack) => (Some(pack), None),
            List::Quick(list) => (None, Some(list)),
        };
        let small = pack.map(|pack| (false, pack.as_bytes()));
        small.into_iter().chain(list.into_iter().flat_map(|list| list.nodes()))
    }

    /// The elements from `index` on.
    pub(crate) fn iter_from(&self, index: usize) -> Iter<'_> {
        match self {
            List::Small(pack) => Iter::Small(Elements::from(pack, index)),
            List::Quick(list) => Iter::Quick(list.iter_from(index)),
        }
    }
}

/// Changing.
impl List {
    /// Converts it to a quicklist if a listpack would be too small for these elements, which are
    /// about to be added.
    pub(super) fn make_room(&mut self, values: &[&[u8]], limit: NodeLimit) {
        if let List::Small(pack) = self
            && !limit.allows_more(pack, values)
        {
            let pack = std::mem::replace(pack, Listpack::new());
            *self = List::Quick(Box::new(Quicklist::new(pack)));
        }
    }

    /// Converts it back to a listpack if it has become small enough. Call it after removing
    /// elements.
    pub(super) fn shrink(&mut self, limit: NodeLimit) {
        self.unpack_within(limit.halved());
    }

    /// Adds an element at an end. Call [`List::make_room`] first.
    pub(super) fn push(&mut self, end: End, value: &[u8], limit: NodeLimit) {
        match self {
            List::Small(pack) => listpack_ops::push(pack, end, value),
            List::Quick(list) => list.push(end, value, limit),
        }
    }

    /// Removes and returns the element at an end.
    pub(super) fn pop(&mut self, end: End) -> Option<PoppedElement> {
        match self {
            List::Small(pack) => listpack_ops::pop(pack, end),
            List::Quick(list) => list.pop(end),
        }
    }

    /// Removes up to `count` elements at an end.
    pub(super) fn remove_at_end(&mut self, end: End, count: usize) {
        match self {
            List::Small(pack) => {
                let first = if end == End::Left { 0 } else { pack.len().saturating_sub(count) };
                pack.remove_range(first, count);
            }
            List::Quick(list) => list.remove_at_end(end, count),
        }
    }

    /// Replaces the element at `index`. Returns whether there is one. Call [`List::make_room`]
    /// first.
    pub(super) fn set(&mut self, index: usize, value: &[u8], limit: NodeLimit) -> bool {
        match self {
            List::Small(pack) => listpack_ops::replace(pack, index, value),
            List::Quick(list) => list.set(index, value, limit),
        }
    }

    /// Inserts an element at `index`. Call [`List::make_room`] first.
    pub(super) fn insert(&mut self, index: usize, value: &[u8], limit: NodeLimit) {
        match self {
            List::Small(pack) => listpack_ops::insert(pack, index, value),
            List::Quick(list) => list.insert(index, value, limit),
        }
    }

    /// Removes up to `count_max` elements that equal `matcher`, starting at the end `from`. Returns
    /// how many.
    pub(super) fn remove_equal(
        &mut self,
        matcher: ElementMatcher<'_>,
        count_max: usize,
        from: End,
        limit: NodeLimit,
    ) -> usize {
        match self {
            List::Small(pack) => listpack_ops::remove_equal(pack, matcher, count_max, from),
            List::Quick(list) => list.remove_equal(matcher, count_max, from, limit),
        }
    }

    fn unpack_within(&mut self, limit: NodeLimit) {
        if let List::Quick(list) = self
            && let Some(pack) = list.take_listpack(limit)
        {
            *self = List::Small(pack);
        }
    }
}

/// Builds a list element by element. The result is a listpack if the limit allows.
pub(crate) struct ListBuilder {
    list: Quicklist,
    limit: NodeLimit,
}

impl ListBuilder {
    /// An empty builder.
    pub(crate) fn new(limit: NodeLimit) -> ListBuilder {
        ListBuilder { list: Quicklist::new(Listpack::new()), limit }
    }

    /// Appends an element.
    pub(crate) fn push(&mut self, value: &[u8]) {
        self.list.push(End::Right, value, self.limit);
    }

    /// Returns the list; `None` if it has no elements.
    pub(crate) fn finish(self) -> Option<List> {
        let mut list = List::Quick(Box::new(self.list));
        list.unpack_within(self.limit);
        (!list.is_empty()).then_some(list)
    }
}

impl Default for List {
    fn default() -> List {
        List::Small(Listpack::new())
    }
}

impl Data for List {
    const KIND: Kind = Kind::List;

    type Ref<'v> = &'v List;

    fn of(value: Value<'_>) -> Option<&List> {
        match value {
            Value::Object(Object::List(list)) => Some(list),
            _ => None,
        }
    }

    fn of_mut(object: &mut Object) -> Option<&mut List> {
        match object {
            Object::List(list) => Some(list),
            _ => None,
        }
    }

    fn into_object(self) -> Object {
        Object::List(self)
    }

    fn encoding(&self) -> &'static str {
        match self {
            List::Small(_) => "listpack",
            List::Quick(_) => "quicklist",
        }
    }

    fn heap_bytes(&self) -> usize {
        match self {
            List::Small(pack) => pack.heap_bytes(),
            List::Quick(list) => list.heap_bytes(),
        }
    }

    fn is_empty(&self) -> bool {
        match self {
            List::Small(pack) => pack.is_empty(),
            List::Quick(list) => list.len() == 0,
        }
    }

    fn encode(&self, out: &mut WireWriter<'_>) {
        match self {
            List::Small(pack) => {
                out.push(SMALL);
                put_string(out, pack.as_bytes());
            }
            List::Quick(list) => {
                out.push(QUICK);
                list.encode(out);
            }
        }
    }

    fn decode(reader: &mut WireReader<'_>) -> Result<List, Fault> {
        match reader.byte()? {
            SMALL => {
                let pack = Listpack::from_bytes(reader.string()?)?;
                if pack.is_empty() { Err("a list without elements") } else { Ok(List::Small(pack)) }
            }
            QUICK => Ok(List::Quick(Box::new(Quicklist::decode(reader)?))),
            _ => Err("a list of an unknown encoding"),
        }
    }
}

/// A double-ended iterator over a list's elements.
#[derive(Clone)]
pub(crate) enum Iter<'l> {
    Small(Elements<'l>),
    Quick(quicklist::Iter<'l>),
}

impl<'l> Iterator for Iter<'l> {
    type Item = StringValue<'l>;

    fn next(&mut self) -> Option<StringValue<'l>> {
        match self {
            Iter::Small(elements) => elements.next(),
            Iter::Quick(elements) => elements.next(),
        }
    }
}

impl DoubleEndedIterator for Iter<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        match self {
            Iter::Small(elements) => elements.next_back(),
            Iter::Quick(elements) => elements.next_back(),
        }
    }
}

impl InParts for List {
    fn encode_start(&self, out: &mut WireWriter<'_>) {
        let List::Quick(list) = self else { return self.encode(out) };
        List::Quick(Box::new(list.first_alone())).encode(out);
    }

    fn decode_start(reader: &mut WireReader<'_>) -> Result<List, Fault> {
        List::decode(reader)
    }

    fn write_rest(&self, parts: &mut PartWriter<'_>) {
        if let List::Quick(list) = self {
            list.write_rest(parts);
        }
    }

    fn add_part(&mut self, reader: &mut WireReader<'_>) -> Result<(), Fault> {
        let List::Quick(list) = self else { return Err(MISPLACED) };
        list.decode_node(reader)
    }
}

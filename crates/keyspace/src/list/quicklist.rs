//! A large list: a sequence of nodes, each a listpack of limited size or a single huge element.
//!
//! Access by index skips whole nodes, from the nearer end, and searches only one node. A clone shares
//! the nodes, so only those that really change may be passed to a method that changes them.
//!
//! Invariants: no node is empty; `len` is the sum of the nodes' elements, `node_bytes` of their
//! heap bytes. The division into nodes is part of the replicated state, since it determines when
//! the list becomes a listpack again. So it is encoded, and every replica splits and joins nodes in
//! the same way.

use super::element::{ElementMatcher, End, PoppedElement};
use super::node::{Elements, Node, NodeLimit};
use crate::listpack::Listpack;
use crate::pages::{Items, Sequence};
use crate::parts::PartWriter;
use crate::value::StringValue;
use crate::wire::{Fault, WireReader, WireWriter, put_varint};

/// A list of nodes.
#[derive(Clone, Debug)]
pub(crate) struct Quicklist {
    nodes: Sequence<Node>,
    len: usize,
    node_bytes: usize,
}

/// Reading.
impl Quicklist {
    /// A list of a listpack's elements; the listpack may be empty.
    pub(super) fn new(pack: Listpack) -> Quicklist {
        let mut list = Quicklist { nodes: Sequence::default(), len: 0, node_bytes: 0 };
        if !pack.is_empty() {
            list.insert_node(0, Node::packed(pack));
        }
        list
    }

    /// The number of elements.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Heap bytes, including its own, since it is boxed.
    pub(super) fn heap_bytes(&self) -> usize {
        size_of::<Quicklist>() + self.nodes.heap_bytes() + self.node_bytes
    }

    /// The element at an index.
    pub(super) fn get(&self, index: usize) -> Option<StringValue<'_>> {
        let (at, inside) = self.locate(index)?;
        self.node(at).get(inside)
    }

    /// The nodes in the format of DUMP.
    pub(super) fn nodes(&self) -> impl Iterator<Item = (bool, &[u8])> {
        self.nodes.iter().map(Node::stored)
    }

    /// All elements.
    pub(super) fn iter(&self) -> Iter<'_> {
        let none = Elements::Plain(None);
        Iter { front: none.clone(), nodes: self.nodes.iter(), back: none }
    }

    /// The elements from `index` on.
    pub(super) fn iter_from(&self, index: usize) -> Iter<'_> {
        let (at, inside) = self.locate(index).unwrap_or((self.nodes.len(), 0));
        let none = Elements::Plain(None);
        let front = self.nodes.get(at).map_or(none.clone(), |node| node.iter_from(inside));
        let behind = (at + 1).min(self.nodes.len());
        Iter { front, nodes: self.nodes.range(behind..self.nodes.len()), back: none }
    }

    /// Appends its serialized form.
    pub(super) fn encode(&self, out: &mut WireWriter<'_>) {
        put_varint(out, self.nodes.len() as u64);
        for node in self.nodes.iter() {
            node.encode(out);
        }
    }

    /// Decodes what [`Quicklist::encode`] wrote.
    pub(super) fn decode(reader: &mut WireReader<'_>) -> Result<Quicklist, Fault> {
        let mut list = Quicklist::new(Listpack::new());
        for _ in 0..reader.varint()? {
            list.decode_node(reader)?;
        }
        if list.nodes.is_empty() { Err("a list without nodes") } else { Ok(list) }
    }

    /// Appends an encoded node.
    pub(super) fn decode_node(&mut self, reader: &mut WireReader<'_>) -> Result<(), Fault> {
        self.insert_node(self.nodes.len(), Node::decode(reader)?);
        Ok(())
    }

    /// A list of only the first node.
    pub(super) fn first_alone(&self) -> Quicklist {
        let mut first = Quicklist::new(Listpack::new());
        first.insert_node(0, self.node(0).clone());
        first
    }

    /// Writes the other nodes.
    pub(super) fn write_rest(&self, parts: &mut PartWriter<'_>) {
        self.nodes.iter().skip(1).for_each(|node| parts.element(|out| node.encode(out)));
    }

    fn node(&self, at: usize) -> &Node {
        self.nodes.get(at).expect("the caller passes an existing node")
    }

    /// The node that contains the element at `index`, and the element's index in it.
    fn locate(&self, index: usize) -> Option<(usize, usize)> {
        let last = self.len.checked_sub(1)?;
        let from_end = last.checked_sub(index)?;
        let mut nodes = self.nodes.iter().enumerate();
        if index < from_end {
            let mut before = index;
            nodes.find_map(|(at, node)| {
                let here = before < node.len();
                let found = here.then_some((at, before));
                before = before.saturating_sub(node.len());
                found
            })
        } else {
            let mut behind = from_end;
            nodes.rev().find_map(|(at, node)| {
                let here = behind < node.len();
                let found = here.then(|| (at, node.len() - 1 - behind));
                behind = behind.saturating_sub(node.len());
                found
            })
        }
    }
}

/// Changing.
impl Quicklist {
    /// Adds an element at an end.
    pub(super) fn push(&mut self, end: End, value: &[u8], limit: NodeLimit) {
        let count = self.nodes.len();
        let at = match end {
            End::Left => 0,
            End::Right => count.saturating_sub(1),
        };
        let push = |node: &mut Node| node.admits(value, limit).then(|| node.push(end, value));
        if count > 0 && self.change(at, push).is_some() {
            return;
        }
        let at = if end == End::Left { 0 } else { count };
        self.insert_node(at, Node::of(value, limit));
    }

    /// Removes and returns the element at an end.
    pub(super) fn pop(&mut self, end: End) -> Option<PoppedElement> {
        let last = self.nodes.len().checked_sub(1)?;
        let at = if end == End::Left { 0 } else { last };
        let (taken, is_empty) = self.change(at, |node| (node.pop(end), node.is_empty()));
        if is_empty {
            self.remove_node(at);
        }
        taken
    }

    /// Removes up to `count` elements at an end.
    pub(super) fn remove_at_end(&mut self, end: End, mut count: usize) {
        while count > 0
            && let Some(last) = self.nodes.len().checked_sub(1)
        {
            let at = if end == End::Left { 0 } else { last };
            let len = self.node(at).len();
            if len <= count {
                self.remove_node(at);
                count -= len;
                continue;
            }
            let first = if end == End::Left { 0 } else { len - count };
            return self.change(at, |node| node.remove_range(first, count));
        }
    }

    /// Replaces the element at `index`. Returns whether there is one.
    pub(super) fn set(&mut self, index: usize, value: &[u8], limit: NodeLimit) -> bool {
        let Some((at, inside)) = self.locate(index) else { return false };
        if !self.change(at, |node| node.replace(inside, value, limit)) {
            self.splice((at, inside), 1, value, limit);
        }
        true
    }

    /// Inserts an element at `index`, or at the end if the list is shorter.
    pub(super) fn insert(&mut self, index: usize, value: &[u8], limit: NodeLimit) {
        let Some((at, inside)) = self.locate(index).filter(|_| index > 0) else {
            let end = if index == 0 { End::Left } else { End::Right };
            return self.push(end, value, limit);
        };
        let admits = |at: usize| self.node(at).admits(value, limit);
        if admits(at) {
            self.change(at, |node| node.insert(inside, value));
        } else if inside == 0 && admits(at - 1) {
            self.change(at - 1, |node| node.push(End::Right, value));
        } else {
            self.splice((at, inside), 0, value, limit);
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
        let count = self.nodes.len();
        let (mut removed, mut touched) = (0, None);
        for step in 0..count {
            if removed == count_max {
                break;
            }
            let at = if from == End::Left { step } else { count - 1 - step };
            if !self.node(at).iter().any(|element| matcher.matches(element)) {
                continue;
            }
            removed +=
                self.change(at, |node| node.remove_equal(matcher, count_max - removed, from));
            let (first, last) = touched.unwrap_or((at, at));
            touched = Some((at.min(first), at.max(last)));
        }
        match touched {
            None => {}
            Some((first, last)) if first == last => {
                if self.node(first).is_empty() {
                    self.remove_node(first);
                }
                self.join(first.saturating_sub(1)..first + 2, limit);
            }
            Some((first, _)) => self.compact(first.saturating_sub(1), limit),
        }
        removed
    }

    /// Takes its listpack out, if that is the only node and within the limit.
    pub(super) fn take_listpack(&mut self, limit: NodeLimit) -> Option<Listpack> {
        match self.nodes.len() {
            1 => self.change(0, |node| node.take_listpack(limit)),
            _ => None,
        }
    }

    /// Inserts an element into a full node, before the element at `inside`, and removes `removed`
    /// elements from there on. Splits the node.
    fn splice(
        &mut self,
        (at, inside): (usize, usize),
        removed: usize,
        value: &[u8],
        limit: NodeLimit,
    ) {
        let mut behind = self.change(at, |node| node.split_off(inside));
        behind.remove_range(0, removed);
        let mut end = at + 1;
        if self.node(at).admits(value, limit) {
            self.change(at, |node| node.push(End::Right, value));
        } else {
            self.insert_node(end, Node::of(value, limit));
            end += 1;
        }
        if !behind.is_empty() {
            self.insert_node(end, behind);
            end += 1;
        }
        if self.node(at).is_empty() {
            self.remove_node(at);
            end -= 1;
        }
        self.join(at.saturating_sub(1)..end + 1, limit);
    }

    /// Joins adjacent nodes in a range wherever the limit allows.
    fn join(&mut self, range: std::ops::Range<usize>, limit: NodeLimit) {
        let (mut at, mut end) = (range.start, range.end.min(self.nodes.len()));
        while at + 1 < end {
            if self.node(at).may_join(self.node(at + 1), limit) {
                let next = self.remove_node(at + 1);
                self.change(at, |node| node.append(&next));
                end -= 1;
            } else {
                at += 1;
            }
        }
    }

    /// Drops empty nodes and joins adjacent ones, from `first` to the last, in a single pass.
    fn compact(&mut self, first: usize, limit: NodeLimit) {
        let mut at = first;
        while let Some(node) = self.nodes.get(at) {
            if node.is_empty() {
                self.remove_node(at);
            } else if at > 0 && self.node(at - 1).may_join(node, limit) {
                let node = self.remove_node(at);
                self.change(at - 1, |last| last.append(&node));
            } else {
                at += 1;
            }
        }
    }

    /// Changes a node, and updates the sums.
    fn change<R>(&mut self, at: usize, change: impl FnOnce(&mut Node) -> R) -> R {
        let node = self.nodes.get_mut(at).expect("the caller passes an existing node");
        let (len, bytes) = (node.len(), node.heap_bytes());
        let result = change(node);
        self.len = self.len + node.len() - len;
        self.node_bytes = self.node_bytes + node.heap_bytes() - bytes;
        result
    }

    /// Asserts the invariants.
    #[cfg(test)]
    pub(super) fn check(&self) {
        assert!(self.nodes.iter().all(|node| !node.is_empty()));
        assert_eq!(self.len, self.nodes.iter().map(|node| node.iter().count()).sum::<usize>());
        assert_eq!(self.len, self.nodes.iter().map(Node::len).sum::<usize>());
        assert_eq!(self.node_bytes, self.nodes.iter().map(Node::heap_bytes).sum::<usize>());
    }

    fn insert_node(&mut self, at: usize, node: Node) {
        self.len += node.len();
        self.node_bytes += node.heap_bytes();
        self.nodes.insert(at, node);
    }

    fn remove_node(&mut self, at: usize) -> Node {
        let node = self.nodes.remove(at);
        self.len -= node.len();
        self.node_bytes -= node.heap_bytes();
        node
    }
}

/// A double-ended iterator over a quicklist's elements.
#[derive(Clone)]
pub(crate) struct Iter<'l> {
    front: Elements<'l>,
    nodes: Items<'l, Node>,
    back: Elements<'l>,
}

impl<'l> Iterator for Iter<'l> {
    type Item = StringValue<'l>;

    fn next(&mut self) -> Option<StringValue<'l>> {
        loop {
            if let Some(value) = self.front.next() {
                return Some(value);
            }
            match self.nodes.next() {
                Some(node) => self.front = node.iter(),
                None => return self.back.next(),
            }
        }
    }
}

impl DoubleEndedIterator for Iter<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(value) = self.back.next_back() {
                return Some(value);
            }
            match self.nodes.next_back() {
                Some(node) => self.back = node.iter(),
                None => return self.front.next_back(),
            }
        }
    }
}

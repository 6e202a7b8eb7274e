//! The entries of a stream: nodes sorted by id, and counters that survive the deletion of entries.
//!
//! Invariants: ids are ascending across nodes, including those of deleted entries, and each node's
//! id is at most that of its first entry; `len` is the number of live entries, `first_id` the id of
//! the first one (0-0 if there is none), and `last_id` is at least the id of the last one.

use std::ops::RangeInclusive;

use super::cost::NODE_ELEMENTS_FREE;
use super::id::Id;
use super::node::{Entry, Field, Node, NodeLimits};
use crate::listpack::Listpack;
use crate::pages::{COUNT_BYTES, OrderedMap, Shared};
use crate::wire::Fault;

/// Passing a node without live entries takes about as long as passing so many elements.
const DEAD_NODE_ELEMENTS: usize = 8;

/// Entries and counters.
#[derive(Clone, Debug, Default)]
pub(crate) struct Log {
    nodes: OrderedMap<Id, Shared<Node>>,
    len: u64,
    first_id: Id,
    counters: Counters,
    /// Heap bytes of the nodes' contents.
    node_bytes: usize,
    /// Whether it has had a node that is dead or not [`Node::is_plain`]. A replica that was restored since may not
    /// know, so this may only save work.
    has_had_costly_node: bool,
    /// The same for a node with [`Node::rewriting_steps`].
    has_had_padded_node: bool,
    /// The nodes without live entries. Only RESTORE makes such nodes.
    dead_nodes: OrderedMap<Id, ()>,
}

/// Data about all entries ever added, including deleted ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counters {
    /// The id of the last entry ever added, or the one that XSETID set.
    pub(crate) last_id: Id,
    /// The greatest id that XDEL deleted.
    pub(crate) max_deleted_id: Id,
    /// The number of entries ever added.
    pub(crate) entries_added: u64,
}

/// What to trim.
#[derive(Clone, Copy, Debug)]
pub(super) struct Trim {
    pub(super) strategy: Strategy,
    /// Whether only whole nodes are deleted (`~`).
    pub(super) is_approximate: bool,
    /// The maximum number of entries to delete; 0: no limit.
    pub(super) limit: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Strategy {
    /// Keeps at most this many entries, the newest.
    MaxLen(u64),
    /// Deletes entries below this id.
    MinId(Id),
}

impl Strategy {
    /// Whether to delete the entry with this id, if it is the oldest of `len`.
    fn wants(self, len: u64, id: Id) -> bool {
        match self {
            Strategy::MaxLen(len_max) => len > len_max,
            Strategy::MinId(min_id) => id < min_id,
        }
    }

    /// Whether to delete all entries of the oldest node, of `len` entries in total.
    fn takes_whole(self, len: u64, first: Id, node: &Node) -> bool {
        match self {
            Strategy::MaxLen(len_max) => len - node.counts().0 >= len_max,
            Strategy::MinId(min_id) => node.last_id(first) < min_id,
        }
    }
}

/// Reading.
impl Log {
    /// Number of entries.
    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    /// The first entry's id, or 0-0.
    pub(crate) fn first_id(&self) -> Id {
        self.first_id
    }

    /// Data about all entries ever added, including deleted ones.
    pub(crate) fn counters(&self) -> &Counters {
        &self.counters
    }

    /// The last id.
    pub(super) fn last_id(&self) -> Id {
        self.counters.last_id
    }

    /// The nodes with their ids.
    pub(crate) fn nodes(&self) -> impl ExactSizeIterator<Item = (Id, &Node)> {
        self.nodes.iter().map(|(first, node)| (*first, &**node))
    }

    /// Bytes on the heap.
    pub(super) fn heap_bytes(&self) -> usize {
        let shared_bytes = self.nodes.len() * (COUNT_BYTES + size_of::<Node>());
        self.node_bytes + shared_bytes + self.nodes.heap_bytes() + self.dead_nodes.heap_bytes()
    }

    /// The nodes that may have entries from an id on.
    pub(super) fn nodes_from(&self, start: Id) -> impl Iterator<Item = &(Id, Shared<Node>)> {
        // The last node that starts before it may extend beyond it.
        let from = self.node_around(start).map_or(start, |(first, _)| *first);
        self.nodes.iter_after(move |first| *first < from)
    }

    /// The entries within a range of ids.
    pub(super) fn range(&self, ids: RangeInclusive<Id>) -> impl Iterator<Item = Entry<'_>> {
        let (start, end) = ids.into_inner();
        let nodes = self.nodes_from(start).take_while(move |(first, _)| *first <= end);
        let nodes = nodes.filter(|(first, _)| self.dead_nodes.get(first).is_none());
        let entries = nodes.flat_map(|(first, node)| node.entries(*first));
        let entries = entries.take_while(move |entry| entry.id <= end);
        entries.filter(move |entry| entry.id >= start && !entry.is_deleted)
    }

    /// The entries within a range of ids, in descending order.
    pub(super) fn range_back(&self, ids: RangeInclusive<Id>) -> impl Iterator<Item = Entry<'_>> {
        let (start, end) = ids.into_inner();
        let previous = |(next, _): &&(Id, _)| self.nodes.last_of(|first| first < next);
        let nodes = std::iter::successors(self.node_around(end), previous);
        let nodes = nodes.filter(|(first, _)| self.dead_nodes.get(first).is_none());
        let entries = nodes.flat_map(|(first, node)| node.entries_back(*first));
        let entries = entries.filter(move |entry| entry.id <= end && !entry.is_deleted);
        entries.take_while(move |entry| entry.id >= start)
    }

    /// Whether it is known that reading it once is not charged.
    pub(super) fn is_plain(&self) -> bool {
        !self.has_had_costly_node
    }

    /// The elements of the node in which a search for an id begins, and the like for the dead nodes that it may pass.
    pub(super) fn elements_around(&self, id: Id) -> usize {
        let node = self.node_around(id).or_else(|| self.nodes.first());
        node.map_or(0, |(_, node)| node.elements()) + DEAD_NODE_ELEMENTS * self.dead_nodes.len()
    }

    /// What is charged for deleting any number of entries one by one.
    pub(super) fn rewriting_steps(&self) -> u64 {
        if self.has_had_padded_node {
            self.nodes().map(|(_, node)| node.rewriting_steps()).sum()
        } else {
            0
        }
    }

    /// The entry with an id.
    pub(super) fn get(&self, id: Id) -> Option<Entry<'_>> {
        self.range(id..=id).next()
    }

    /// The id of the last live entry.
    pub(super) fn last_live_id(&self) -> Option<Id> {
        self.range_back(Id::MIN..=Id::MAX).next().map(|entry| entry.id)
    }

    /// The last node that starts at or before an id.
    fn node_around(&self, id: Id) -> Option<&(Id, Shared<Node>)> {
        self.nodes.last_of(|first| *first <= id)
    }
}

/// Estimates for the progress of groups, computed as in Redis.
impl Log {
    /// The number of entries ever added up to `id`, if it is known without counting them.
    pub(crate) fn added_through(&self, id: Id) -> Option<u64> {
        let Counters { last_id, max_deleted_id, entries_added } = self.counters;
        if entries_added == 0 {
            return Some(0);
        }
        if id == last_id || self.len == 0 && id < last_id {
            return Some(entries_added);
        }
        let has_gaps = max_deleted_id != Id::MIN && max_deleted_id >= self.first_id;
        if id > last_id || id > self.first_id || has_gaps {
            return None;
        }
        let before_first = entries_added.wrapping_sub(self.len);
        Some(before_first.wrapping_add(u64::from(id == self.first_id)))
    }

    /// Whether an entry from `start` on may have been deleted between live ones.
    pub(super) fn has_gap_from(&self, start: Id) -> bool {
        let deleted = self.counters.max_deleted_id;
        self.len > 0 && deleted != Id::MIN && self.first_id <= deleted && start <= deleted
    }
}

/// Changing.
impl Log {
    /// The counters, mutable. The caller must keep `last_id` at or above the last entry's id.
    pub(super) fn counters_mut(&mut self) -> &mut Counters {
        &mut self.counters
    }

    /// Appends an entry. Its id must be greater than the last one.
    pub(super) fn append(&mut self, id: Id, fields: &[Field<'_>], limits: NodeLimits) {
        assert!(id > self.counters.last_id, "a new id is greater than the last");
        self.drop_deleted_from(id);
        let mut has_room = false;
        if let Some((first, node)) = self.nodes.last_mut() {
            let before = node.heap_bytes();
            has_room = node.has_room(fields, limits);
            if has_room {
                Shared::make_mut(node).push(id.distance(*first), fields);
                self.dead_nodes.remove(first);
            } else if let Some(node) = Shared::get_mut(node) {
                node.shrink_to_fit();
            }
            // The elements of a very large node have to be counted.
            self.has_had_costly_node =
                self.has_had_costly_node || node.elements() > NODE_ELEMENTS_FREE;
            self.node_bytes = self.node_bytes + node.heap_bytes() - before;
        }
        if !has_room {
            let node = Node::new(fields);
            self.has_had_costly_node |= !node.is_plain();
            self.node_bytes += node.heap_bytes();
            self.nodes.insert(id, Shared::new(node));
        }
        self.counters.entries_added = self.counters.entries_added.wrapping_add(1);
        self.counters.last_id = id;
        self.len += 1;
        if self.len == 1 {
            self.first_id = id;
        }
    }

    /// Deletes an entry (XDEL). Returns whether it was there.
    pub(super) fn delete(&mut self, id: Id) -> bool {
        let Some((first, node)) = self.node_around(id) else { return false };
        let first = *first;
        if node.counts().0 > 1 {
            if !self.edit_node(first, |node| node.delete(first, id)) {
                return false;
            }
        } else if self.get(id).is_some() {
            // A single entry may be huge, so its node is not copied first.
            self.remove_node(first);
        } else {
            return false;
        }
        self.len -= 1;
        self.counters.max_deleted_id = self.counters.max_deleted_id.max(id);
        if id == self.first_id {
            self.find_first();
        }
        true
    }

    /// Deletes the oldest entries. Returns how many.
    pub(super) fn trim(&mut self, trim: Trim) -> u64 {
        let mut trimmed = 0;
        while let Some((first, node)) = self.nodes.first() {
            let (first, (live, _)) = (*first, node.counts());
            if matches!(trim.strategy, Strategy::MaxLen(len_max) if self.len <= len_max)
                || trim.limit > 0 && trimmed + live > trim.limit
            {
                break;
            }
            if trim.strategy.takes_whole(self.len, first, node) {
                self.remove_node(first);
                self.len -= live;
                trimmed += live;
                continue;
            }
            if !trim.is_approximate {
                let mut len = self.len;
                let is_old = |id| match trim.strategy {
                    Strategy::MinId(min_id) => id < min_id,
                    Strategy::MaxLen(len_max) => {
                        len -= 1;
                        len >= len_max
                    }
                };
                let deleted = self.edit_node(first, |node| node.delete_while(first, is_old));
                self.len -= deleted;
                trimmed += deleted;
            }
            break;
        }
        if trimmed > 0 {
            self.find_first();
        }
        trimmed
    }

    /// [`Log::trim`] of the entries up to `last` for which `may_delete` returns `true`; others stay, and later ones are
    /// deleted instead. An approximate trim looks only at nodes that it could delete as a whole, and counts the entries
    /// that stay towards the limit, which bounds its time.
    pub(super) fn trim_if(
        &mut self,
        trim: Trim,
        last: Id,
        mut may_delete: impl FnMut(Id) -> bool,
    ) -> u64 {
        let (mut examined, mut trimmed) = (0, 0);
        let mut done = None;
        while let Some((first, node)) = self.nodes.iter_after(|first| Some(*first) <= done).next()
            && *first <= last
        {
            let (first, live) = (*first, node.counts().0);
            done = Some(first);
            if !trim.strategy.wants(self.len, first)
                || trim.is_approximate && !trim.strategy.takes_whole(self.len, first, node)
                || trim.limit > 0 && examined + live > trim.limit
            {
                break;
            }
            examined += live;
            let mut len = self.len;
            let should_delete = |id| {
                let deletes = id <= last && trim.strategy.wants(len, id) && may_delete(id);
                len -= u64::from(deletes);
                deletes
            };
            let deleted = self.edit_node(first, |node| node.delete_if(first, should_delete));
            self.len = len;
            trimmed += deleted;
            if deleted == live {
                self.remove_node(first);
            }
        }
        if trimmed > 0 {
            self.find_first();
        }
        trimmed
    }

    /// Removes deleted entries whose ids are not below `id`, which is appended next.
    fn drop_deleted_from(&mut self, id: Id) {
        while let Some((first, last)) = self.nodes.last() {
            let first = *first;
            if last.counts().1 == 0
                || last.last_id(first) < id
                || self.edit_node(first, |node| node.drop_deleted_from(first, id))
            {
                return;
            }
            self.remove_node(first);
        }
    }

    fn edit_node<R>(&mut self, first: Id, edit: impl FnOnce(&mut Node) -> R) -> R {
        let node = self.nodes.get_mut(&first).expect("the caller passes an existing node");
        let before = node.heap_bytes();
        let result = edit(Shared::make_mut(node));
        self.node_bytes = self.node_bytes + node.heap_bytes() - before;
        result
    }

    fn remove_node(&mut self, first: Id) {
        self.dead_nodes.remove(&first);
        self.node_bytes -= self.nodes.remove(&first).map_or(0, |node| node.heap_bytes());
    }

    fn find_first(&mut self) {
        let first = self.range(Id::MIN..=Id::MAX).next().map(|entry| entry.id);
        self.first_id = first.unwrap_or_default();
    }
}

/// Decoding. Checks all invariants.
impl Log {
    /// An empty log with these counters.
    pub(crate) fn with_counters(counters: Counters) -> Log {
        Log { counters, ..Log::default() }
    }

    /// Sets how many entries were ever added: at least those that there are.
    pub(crate) fn set_entries_added(&mut self, count: u64) {
        self.counters.entries_added = count.max(self.len);
    }

    /// Appends a node.
    pub(crate) fn push_node(&mut self, first: Id, listpack: Listpack) -> Result<(), Fault> {
        let node = Node::from_listpack(first, listpack)?;
        if let Some((before, last)) = self.nodes.last()
            && last.last_id(*before) >= first
        {
            return Err("a stream's nodes out of order");
        }
        let mut live = node.entries_back(first).filter(|entry| !entry.is_deleted);
        if live.next().is_some_and(|last| last.id > self.counters.last_id) {
            return Err("a stream's entry after its last id");
        }
        drop(live);
        if self.len + node.counts().0 > self.counters.entries_added {
            return Err("a stream of more entries than were added");
        }
        if self.len == 0 {
            let live = node.entries(first).find(|entry| !entry.is_deleted);
            self.first_id = live.map_or(Id::MIN, |entry| entry.id);
        }
        self.len += node.counts().0;
        if node.counts().0 == 0 {
            self.dead_nodes.insert(first, ());
            self.has_had_costly_node = true;
        }
        self.has_had_padded_node |= node.rewriting_steps() > 0;
        self.has_had_costly_node |= !node.is_plain();
        self.node_bytes += node.heap_bytes();
        self.nodes.insert(first, Shared::new(node));
        Ok(())
    }
}

#[cfg(test)]
impl Log {
    /// Asserts that its bytes are the sum of those of its nodes.
    pub(super) fn check_bytes(&self) {
        assert_eq!(self.node_bytes, self.nodes().map(|(_, node)| node.heap_bytes()).sum::<usize>());
    }
}

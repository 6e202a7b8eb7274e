//! When the fields of a large hash expire: by position, and in the order of time.
//!
//! Most hashes have only a few expiring fields, which are a sorted array. More are in the tree that also orders sorted
//! sets, with a sparse array of times by position, so that a hash with a million of them is never searched. Fields with
//! equal times are ordered by name, so the order does not depend on positions, which change.
//!
//! Invariants: the entries are in strictly ascending order of time and name; `by_position` has the same times.

use crate::members::{Members, Pair};
use crate::pages::{Directory, unshared};
use crate::zset::ranks::{Entry, Ranks};

/// The most entries of the array. Searching it reads a kilobyte, less than a node of the tree.
const FEW_MAX: usize = 64;

/// Positions whose times are allocated together: with its reference count, a page of 4 KiB.
const PAGE_LEN: usize = 511;

/// Expiries, as positions with a time. Times have 46 bits, so a double holds them exactly.
#[derive(Clone, Debug)]
pub(super) enum Times {
    Few(Vec<Entry>),
    Many(Box<Many>),
}

#[derive(Clone, Debug)]
pub(super) struct Many {
    order: Ranks,
    by_position: Pages,
}

impl Default for Times {
    fn default() -> Times {
        Times::Few(Vec::new())
    }
}

impl Times {
    /// The time of the field at a position.
    pub(super) fn get(&self, position: usize) -> Option<u64> {
        match self {
            Times::Few(entries) => {
                let entry = entries.iter().find(|entry| entry.position as usize == position);
                entry.map(|entry| entry.score as u64)
            }
            Times::Many(many) => many.by_position.get(position),
        }
    }

    /// The earliest time, with the field's position.
    pub(super) fn first(&self) -> Option<(u64, usize)> {
        let entry = match self {
            Times::Few(entries) => entries.first().copied(),
            Times::Many(many) => many.order.select(0),
        };
        entry.map(|entry| (entry.score as u64, entry.position as usize))
    }

    /// How many fields have expired.
    pub(super) fn expired_len(&self, now_ms: u64) -> usize {
        let now = now_ms as f64;
        match self {
            Times::Few(entries) => entries.partition_point(|entry| entry.score < now),
            Times::Many(many) => many.order.partition_point(|time, _| time < now),
        }
    }

    /// The positions of fields that have expired.
    pub(super) fn expired_positions(&self, now_ms: u64) -> Vec<usize> {
        self.first_positions(self.expired_len(now_ms))
    }

    /// The positions of the fields that expire first. There must be so many.
    pub(super) fn first_positions(&self, count: usize) -> Vec<usize> {
        let position = |entry: Entry| entry.position as usize;
        match self {
            Times::Few(entries) => entries[..count].iter().copied().map(position).collect(),
            Times::Many(many) => many.order.range(0..count).map(position).collect(),
        }
    }

    pub(super) fn heap_bytes(&self) -> usize {
        match self {
            Times::Few(entries) => entries.capacity() * size_of::<Entry>(),
            Times::Many(many) => {
                size_of::<Many>() + many.order.heap_bytes() + many.by_position.heap_bytes()
            }
        }
    }

    /// Sets or clears the time of the field at a position.
    pub(super) fn set(&mut self, members: &Members<Pair>, position: usize, time: Option<u64>) {
        let before = self.get(position);
        if before == time {
            return;
        }
        if let Some(before) = before {
            let rank = self.rank(members, before, position);
            match self {
                Times::Few(entries) => drop(entries.remove(rank)),
                Times::Many(many) => drop(many.order.remove(rank)),
            }
        }
        if let Some(time) = time {
            self.insert(members, time, position);
        }
        if let Times::Many(many) = self {
            many.by_position.set(position, time);
        }
    }

    /// The field at a position is about to move to another one, which has no time.
    pub(super) fn relocate(&mut self, members: &Members<Pair>, from: usize, to: usize) {
        let Some(time) = self.get(from) else { return };
        let rank = self.rank(members, time, from);
        match self {
            Times::Few(entries) => entries[rank].position = to as u32,
            Times::Many(many) => {
                many.order.set_position(rank, to as u32);
                many.by_position.set(from, None);
                many.by_position.set(to, Some(time));
            }
        }
    }

    /// Frees the memory for positions from `len` on, which have no times.
    pub(super) fn truncate(&mut self, len: usize) {
        if let Times::Many(many) = self {
            many.by_position.truncate(len);
        }
    }

    fn insert(&mut self, members: &Members<Pair>, time: u64, position: usize) {
        let entry = Entry { score: time as f64, position: position as u32 };
        let rank = self.rank(members, time, position);
        match self {
            Times::Few(entries) => {
                if entries.len() == entries.capacity() {
                    // From one entry on, since many hashes have a single field that expires.
                    entries.reserve_exact(entries.len().max(1));
                }
                entries.insert(rank, entry);
                if entries.len() > FEW_MAX {
                    *self = Times::Many(Box::new(Many::from_sorted(entries)));
                }
            }
            Times::Many(many) => {
                let name = name_at(members, entry.position);
                many.order.insert(entry, name, |position| name_at(members, position));
            }
        }
    }

    /// How many entries come before a time of the field at a position.
    fn rank(&self, members: &Members<Pair>, time: u64, position: usize) -> usize {
        let (time, name) = (time as f64, name_at(members, position as u32));
        match self {
            Times::Few(entries) => entries.partition_point(|entry| {
                (entry.score, name_at(members, entry.position)) < (time, name)
            }),
            Times::Many(many) => many.order.rank(time, name, |position| name_at(members, position)),
        }
    }
}

impl Many {
    fn from_sorted(entries: &[Entry]) -> Many {
        let mut by_position = Pages::default();
        for entry in entries {
            by_position.set(entry.position as usize, Some(entry.score as u64));
        }
        Many { order: Ranks::from_sorted(entries.iter().copied()), by_position }
    }
}

fn name_at(members: &Members<Pair>, position: u32) -> &[u8] {
    members.get(position as usize).field()
}

/// Times by position, of which most may be missing. It grows by a page, so that no insertion takes long.
#[derive(Clone, Debug, Default)]
struct Pages {
    /// 0: no time. A page that never had a time is empty.
    pages: Directory<u64>,
    allocated: usize,
}

impl Pages {
    fn get(&self, position: usize) -> Option<u64> {
        let number = position / PAGE_LEN;
        let page = (number < self.pages.len()).then(|| self.pages.page(number))?;
        page.get(position % PAGE_LEN).copied().filter(|time| *time != 0)
    }

    fn set(&mut self, position: usize, time: Option<u64>) {
        if self.get(position) == time {
            return;
        }
        while self.pages.len() <= position / PAGE_LEN {
            self.pages.push(Vec::new().into());
        }
        let page = self.pages.page_mut(position / PAGE_LEN);
        if page.is_empty() {
            *page = vec![0; PAGE_LEN].into();
            self.allocated += 1;
        }
        unshared(page)[position % PAGE_LEN] = time.unwrap_or(0);
    }

    fn truncate(&mut self, len: usize) {
        while self.pages.len() > len.div_ceil(PAGE_LEN) {
            let page = self.pages.pop().expect("the loop's condition");
            self.allocated -= usize::from(!page.is_empty());
        }
    }

    fn heap_bytes(&self) -> usize {
        self.pages.heap_bytes() + self.allocated * size_of::<[u64; PAGE_LEN]>()
    }
}

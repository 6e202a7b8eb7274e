//! The latest changes of keys and moves of slots, which every replica of a cluster remembers.
//!
//! A watch lives at one leader. When that is replaced, or the key moves, the history of the next leader tells whether
//! the key has changed in between. It never says "unchanged" wrongly: what it has forgotten counts as changed.

use std::collections::{BTreeMap, VecDeque};

use cluster::migration::SlotSet;
use keyspace::across::KeyId;
use keyspace::slot::slot_of;
use parking_lot::Mutex;
use proto::transaction::{Departure, Move, Recalled, Status};

/// Changes that are remembered: a megabyte, and seconds of a shard at full speed.
const CHANGES_MAX: usize = 1 << 17;

/// Moves that are remembered: more than a migration has.
const PASSAGES_MAX: usize = 512;

/// See the module's documentation.
#[derive(Default)]
pub(crate) struct History(Mutex<Memory>);

#[derive(Default)]
struct Memory {
    /// The key's fingerprint, and the low bits of the entry's index.
    changes: VecDeque<(u32, u32)>,
    passages: VecDeque<Passage>,
    /// It has all entries after this one, up to `last`.
    complete_after: u64,
    last: u64,
}

/// Slots have arrived here, or left.
struct Passage {
    index: u64,
    by: Move,
    slots: SlotSet,
    is_arrival: bool,
}

impl Passage {
    fn is_arrival_by(&self, by: Move) -> bool {
        self.is_arrival && (self.by.migration, self.by.number) == (by.migration, by.number)
    }
}

/// The keys that one entry changes.
#[derive(Default)]
pub(crate) struct Changed(Vec<u32>);

impl Changed {
    #[inline]
    pub(crate) fn add(&mut self, db: u8, key: &[u8]) {
        if self.0.len() <= CHANGES_MAX {
            self.0.push(KeyId::fingerprint(db, key));
        }
    }

    /// Whether the history can remember an entry with so many keys.
    pub(crate) fn has_room_for(keys: usize) -> bool {
        keys <= CHANGES_MAX
    }

    /// The entry has more keys than that.
    pub(crate) fn overflow(&mut self) {
        self.0.resize(CHANGES_MAX + 1, 0);
    }
}

impl History {
    /// The last entry that has ended. A watch that is placed after this call has missed no earlier one.
    pub(crate) fn last(&self) -> u64 {
        self.0.lock().last
    }

    /// Adds an entry, before its clients get their replies. `None`: its changes are not known.
    pub(crate) fn add(&self, index: u64, changed: Option<Changed>) {
        let memory = &mut *self.0.lock();
        let changed = changed.filter(|changed| changed.0.len() <= CHANGES_MAX);
        let is_too_old = index.saturating_sub(memory.complete_after) >= u64::from(u32::MAX);
        let Some(Changed(keys)) = changed.filter(|_| !is_too_old) else {
            *memory = Memory { complete_after: index, last: index, ..Memory::default() };
            return;
        };
        memory.last = index;
        let excess = (memory.changes.len() + keys.len()).saturating_sub(CHANGES_MAX);
        if let Some((_, low_bits)) = memory.changes.drain(..excess).next_back() {
            memory.complete_after = memory.complete_after.max(index_of(low_bits, index));
        }
        memory.changes.extend(keys.into_iter().map(|key| (key, index as u32)));
    }

    /// Adds the entry by which slots have arrived or left.
    pub(crate) fn add_move(&self, index: u64, by: Move, slots: &SlotSet, is_arrival: bool) {
        let memory = &mut *self.0.lock();
        memory.last = index;
        memory.passages.push_back(Passage { index, by, slots: slots.clone(), is_arrival });
        if memory.passages.len() > PASSAGES_MAX {
            let forgotten = memory.passages.pop_front().map_or(0, |passage| passage.index);
            memory.complete_after = memory.complete_after.max(forgotten);
        }
    }

    /// The keys that have left, if none has changed here. `MOVED`: one is on its way, so the caller asks again.
    pub(crate) fn recall(
        &self,
        keys: &[Recalled],
        serves: &dyn Fn(u16) -> bool,
    ) -> Result<Vec<Departure>, Status> {
        let memory = self.0.lock();
        let (mut watched, mut departures) = (BTreeMap::<u32, u64>::new(), Vec::new());
        for (ordinal, recalled) in (0..).zip(keys) {
            let key = recalled.key.as_ref().ok_or(Status::Conflict)?;
            let slot = slot_of(&key.name);
            let (since, departure) = memory.stay(slot, recalled).ok_or(Status::Conflict)?;
            match departure {
                Some(by) => departures.push(Departure { ordinal, by: Some(by) }),
                None if serves(slot) => {}
                None => return Err(Status::Moved),
            }
            let earliest =
                watched.entry(KeyId::fingerprint(key.db as u8, &key.name)).or_insert(since);
            *earliest = since.min(*earliest);
        }
        let first = watched.values().min().copied().unwrap_or(u64::MAX);
        let changes =
            memory.changes.iter().rev().map(|(key, low)| (key, index_of(*low, memory.last)));
        let mut changes = changes.take_while(|(_, index)| *index > first);
        match changes.any(|(key, index)| watched.get(key).is_some_and(|since| index > *since)) {
            true => Err(Status::Conflict),
            false => Ok(departures),
        }
    }
}

impl Memory {
    /// The entry after which changes of a key count, and the move by which it has left. `None`: that is not known.
    fn stay(&self, slot: u16, recalled: &Recalled) -> Option<(u64, Option<Move>)> {
        let mut passages = self.passages.iter().filter(|passage| passage.slots.contains(slot));
        let since = match recalled.arrival {
            Some(by) => passages.clone().find(|passage| passage.is_arrival_by(by))?.index,
            None => recalled.index,
        };
        // A watch that was placed just after its key had left counts from the arrival at the next shard.
        let next = passages.clone().find(|passage| passage.index > since);
        let departure = next.or_else(|| passages.next_back().filter(|last| !last.is_arrival));
        let is_known =
            since >= self.complete_after && departure.is_none_or(|next| !next.is_arrival);
        is_known.then(|| (since, departure.map(|departure| departure.by)))
    }
}

/// The index with these low bits that is closest below `last`.
fn index_of(low_bits: u32, last: u64) -> u64 {
    last - u64::from((last as u32).wrapping_sub(low_bits))
}

#[cfg(test)]
mod tests {
    use proto::transaction::Key;

    use super::*;

    fn change(history: &History, index: u64, keys: impl IntoIterator<Item = impl ToString>) {
        let mut changed = Changed::default();
        keys.into_iter().for_each(|key| changed.add(0, key.to_string().as_bytes()));
        history.add(index, Some(changed));
    }

    fn recall(history: &History, index: u64, arrival: Option<Move>) -> Result<Vec<Move>, Status> {
        let key = Some(Key { db: 0, name: "a".into() });
        let departures = history.recall(&[Recalled { key, index, arrival }], &|_| true)?;
        Ok(departures.into_iter().filter_map(|departure| departure.by).collect())
    }

    #[test]
    fn a_key_is_unchanged_only_if_every_later_change_is_remembered() {
        let (history, first) = (History::default(), u64::from(u32::MAX) - 1);
        history.add(first, None);
        change(&history, first + 1, ["a", "b"]);
        change(&history, first + 2, ["b"]);
        let since = |entry| recall(&history, first + entry, None);
        assert_eq!([since(0), since(1)], [Err(Status::Conflict), Ok(Vec::new())]);
        change(&history, first + 3, 0..CHANGES_MAX);
        assert_eq!([since(1), since(2)], [Err(Status::Conflict), Ok(Vec::new())]);
        change(&history, first + 4, 0..2 * CHANGES_MAX);
        assert_eq!([since(3), since(4)], [Err(Status::Conflict), Ok(Vec::new())]);
    }

    #[test]
    fn a_key_that_leaves_and_returns_is_followed_through_both_moves() {
        let (history, slots) = (History::default(), SlotSet::from_iter([slot_of(b"a")]));
        let (away, back) =
            (Move { migration: 1, number: 0, to: 1 }, Move { migration: 2, number: 0, to: 0 });
        history.add_move(5, away, &slots, false);
        assert_eq!(
            [recall(&history, 4, None), recall(&history, 6, None)],
            [Ok(vec![away]), Ok(vec![away])]
        );
        assert_eq!(recall(&history, 0, Some(back)), Err(Status::Conflict));
        history.add_move(8, back, &slots, true);
        assert_eq!(recall(&history, 4, None), Ok(vec![away]));
        assert_eq!(recall(&history, 6, None), Err(Status::Conflict));
        assert_eq!(recall(&history, 0, Some(back)), Ok(Vec::new()));
        change(&history, 9, ["a"]);
        assert_eq!(recall(&history, 0, Some(back)), Err(Status::Conflict));
    }
}

//! Which waiters wait for which key, in the order of arrival.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::Bytes;
use keyspace::command::{Group, KeyAccess};
use keyspace::slot::slot_of;
use keyspace::{Command, Kind};

/// The type of data that a command waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wanted {
    /// A list, for the list pops.
    List,
    /// A sorted set, for the sorted set pops.
    SortedSet,
    /// A stream, for the stream reads. They run again after every change of their keys.
    Stream,
}

impl Wanted {
    /// What `command` waits for.
    pub(crate) fn by(command: &Command) -> Wanted {
        match command.spec.group {
            Group::List => Wanted::List,
            Group::SortedSet => Wanted::SortedSet,
            _ => Wanted::Stream,
        }
    }

    /// Whether a key that holds `kind`, or does not exist, may unblock such a command. Only stream
    /// reads are also interested in a key's deletion.
    pub(crate) fn accepts(self, kind: Option<Kind>) -> bool {
        match self {
            Wanted::List => kind == Some(Kind::List),
            Wanted::SortedSet => kind == Some(Kind::Zset),
            Wanted::Stream => true,
        }
    }
}

/// The keys of a blocking command.
pub(crate) struct Keys<'a> {
    /// Keys that it waits for.
    pub awaited: Vec<&'a [u8]>,
    /// The key that it pushes to when it is served (BLMOVE).
    pub destination: Option<&'a [u8]>,
}

impl<'a> Keys<'a> {
    /// The keys of a blocking command. Malformed key arguments give none; running the command then
    /// returns the error.
    pub(crate) fn of(command: &Command, args: &[&'a [u8]]) -> Keys<'a> {
        let mut awaited = Vec::new();
        let _ = command.spec.key_indexes(args, &mut |index| awaited.push(args[index]));
        // BLMOVE and BRPOPLPUSH name the source first, then the destination.
        let adds = awaited.len() == 2 && command.spec.key_access(args, 1) == KeyAccess::Inserts;
        let destination = if adds { awaited.pop() } else { None };
        Keys { awaited, destination }
    }
}

/// The waiters of one key, by what they want.
#[derive(Default)]
pub(crate) struct Queue {
    lists: BTreeSet<u64>,
    sorted_sets: BTreeSet<u64>,
    streams: BTreeSet<u64>,
    /// Stream reads of which each new entry serves only one, by their consumer group. They are in no other set. Only
    /// the leader sets them apart; apply tries all that an entry lists.
    groups: BTreeMap<Bytes, GroupQueue>,
}

/// The waiters of one consumer group of a stream.
#[derive(Default)]
struct GroupQueue {
    waiters: BTreeSet<u64>,
    /// The key held something for them after the last entry that changed it or announced it as ready.
    has_data: bool,
}

impl Queue {
    /// Waiters for this type, first come first.
    pub(crate) fn waiters_wanting(&self, wanted: Wanted) -> &BTreeSet<u64> {
        match wanted {
            Wanted::List => &self.lists,
            Wanted::SortedSet => &self.sorted_sets,
            Wanted::Stream => &self.streams,
        }
    }

    /// Waiters that a key may serve that holds `kind` now: pops first, then stream reads.
    pub(crate) fn waiters_for(&self, kind: Option<Kind>) -> impl Iterator<Item = u64> {
        let all = [Wanted::List, Wanted::SortedSet, Wanted::Stream];
        let wanted = all.into_iter().filter(move |wanted| wanted.accepts(kind));
        wanted.flat_map(|wanted| self.waiters_wanting(wanted).iter().copied())
    }

    /// The consumer groups with their waiters.
    pub(super) fn groups(&self) -> impl Iterator<Item = (&Bytes, &BTreeSet<u64>)> {
        self.groups.iter().map(|(name, group)| (name, &group.waiters))
    }

    /// The waiters that a ready key may serve, in sets: those that want what it `may_hold`, and those of each group for
    /// which it has data.
    pub(super) fn ready_waiters(
        &self,
        may_hold: impl Fn(Wanted) -> bool,
    ) -> impl Iterator<Item = &BTreeSet<u64>> {
        let all = [Wanted::List, Wanted::SortedSet, Wanted::Stream].into_iter();
        let wanted = all.filter(move |wanted| may_hold(*wanted));
        let groups = self.groups.values().filter(|group| group.has_data);
        wanted.map(|wanted| self.waiters_wanting(wanted)).chain(groups.map(|group| &group.waiters))
    }

    fn waiters_wanting_mut(&mut self, wanted: Wanted) -> &mut BTreeSet<u64> {
        match wanted {
            Wanted::List => &mut self.lists,
            Wanted::SortedSet => &mut self.sorted_sets,
            Wanted::Stream => &mut self.streams,
        }
    }

    fn is_empty(&self) -> bool {
        self.lists.is_empty()
            && self.sorted_sets.is_empty()
            && self.streams.is_empty()
            && self.groups.is_empty()
    }
}

/// The queues of all keys. Lookups do not copy the key.
#[derive(Default)]
pub(crate) struct Queues {
    /// By database, then by key.
    databases: Vec<HashMap<Vec<u8>, Queue>>,
}

impl Queues {
    /// The waiters of a key.
    pub(crate) fn get(&self, db: u8, key: &[u8]) -> Option<&Queue> {
        self.databases.get(usize::from(db))?.get(key)
    }

    /// The slots of all keys.
    pub(super) fn slots(&self) -> BTreeSet<u16> {
        self.databases.iter().flat_map(HashMap::keys).map(|key| slot_of(key)).collect()
    }

    /// One more than the highest database in which a command ever blocked.
    pub(crate) fn databases(&self) -> u8 {
        u8::try_from(self.databases.len()).unwrap_or(u8::MAX)
    }

    /// Adds a waiter.
    pub(crate) fn add(&mut self, db: u8, key: &[u8], wanted: Wanted, waiter: u64) {
        self.get_or_create(db, key).waiters_wanting_mut(wanted).insert(waiter);
    }

    /// Adds a waiter to those of a consumer group.
    pub(super) fn add_to_group(&mut self, db: u8, key: &[u8], group: &Bytes, waiter: u64) {
        self.get_or_create(db, key).groups.entry(group.clone()).or_default().waiters.insert(waiter);
    }

    /// Removes a waiter.
    pub(crate) fn remove(&mut self, db: u8, key: &[u8], wanted: Wanted, waiter: u64) {
        self.edit(db, key, |queue| {
            queue.waiters_wanting_mut(wanted).remove(&waiter);
        });
    }

    /// Removes a waiter from those of a consumer group.
    pub(super) fn remove_from_group(&mut self, db: u8, key: &[u8], group: &[u8], waiter: u64) {
        self.edit(db, key, |queue| {
            let Some(GroupQueue { waiters, .. }) = queue.groups.get_mut(group) else { return };
            waiters.remove(&waiter);
            if waiters.is_empty() {
                queue.groups.remove(group);
            }
        });
    }

    /// Notes for which consumer groups a key holds something, by their sorted names.
    pub(super) fn set_groups_with_data(&mut self, db: u8, key: &[u8], names: &[Bytes]) {
        self.edit(db, key, |queue| {
            for (name, group) in &mut queue.groups {
                group.has_data = names.binary_search(name).is_ok();
            }
        });
    }

    fn get_or_create(&mut self, db: u8, key: &[u8]) -> &mut Queue {
        let db = usize::from(db);
        if self.databases.len() <= db {
            self.databases.resize_with(db + 1, HashMap::new);
        }
        let queues = &mut self.databases[db];
        if !queues.contains_key(key) {
            queues.insert(key.to_vec(), Queue::default());
        }
        queues.get_mut(key).expect("it exists now")
    }

    /// Changes the queue of a key if it has one, and drops it if it is empty then.
    fn edit(&mut self, db: u8, key: &[u8], edit: impl FnOnce(&mut Queue)) {
        let Some(queues) = self.databases.get_mut(usize::from(db)) else { return };
        let Some(queue) = queues.get_mut(key) else { return };
        edit(queue);
        if queue.is_empty() {
            queues.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiters_are_ordered_by_arrival() {
        let mut queues = Queues::default();
        for waiter in [3, 1, 2] {
            queues.add(0, b"k", Wanted::List, waiter);
        }
        queues.add(0, b"k", Wanted::Stream, 4);
        queues.add(1, b"k", Wanted::List, 5);
        let of = |kind| queues.get(0, b"k").unwrap().waiters_for(kind).collect::<Vec<_>>();
        assert_eq!(of(Some(Kind::List)), [1, 2, 3, 4]);
        assert_eq!(of(Some(Kind::Zset)), [4]);
        assert_eq!(of(None), [4]);
        assert!(queues.get(0, b"other").is_none());
        assert!(queues.get(7, b"k").is_none());
    }

    #[test]
    fn a_key_without_waiters_takes_no_memory() {
        let mut queues = Queues::default();
        queues.add(0, b"k", Wanted::SortedSet, 1);
        queues.add(0, b"k", Wanted::SortedSet, 1);
        queues.remove(0, b"k", Wanted::SortedSet, 1);
        queues.remove(0, b"k", Wanted::SortedSet, 1);
        assert!(queues.get(0, b"k").is_none());
        assert!(queues.databases[0].is_empty());
    }
}

//! Observes the keys that an entry changes.

use std::collections::{BTreeSet, HashSet};

use keyspace::events::Event;
use keyspace::{CommandStream, Observer, Published};
use parking_lot::MutexGuard;

use super::ShardMachine;
use super::serving::Serving;
use crate::blocked::Blocked;
use crate::client_events::{ClientEvents, KeyspaceEvent, Notice, TrackingProgress};
use crate::watch::{Changed, Watches};

/// Collects an entry's changes for watches, waiters and tracking clients. While the entry has
/// watched transactions, it also keeps all changed keys.
pub(super) struct Changes<'a> {
    watches: &'a Watches,
    changed_in_entry: Option<HashSet<(u8, Vec<u8>)>>,
    /// For the history; `None` on a standalone node, whose watches have nowhere to go.
    pub(super) changed: Option<Changed>,
    /// The waiters that the entry lists; most entries list none.
    pub(super) serving: Option<Box<Serving<'a>>>,
    blocked: &'a Blocked,
    /// Changed keys that waiters on this node wait for, in the order of the changes.
    pub(super) awaited_changes: Vec<(u8, Vec<u8>)>,
    pub(super) count: u64,
    tracking: &'a TrackingProgress,
    pub(super) client_events: ClientEvents,
    /// The client whose command runs, if it is connected to this node.
    pub(super) writer: u64,
    is_emptying: bool,
    /// Repeats the writes for servers that follow by PSYNC, if there are any.
    pub(super) stream: Option<MutexGuard<'a, CommandStream>>,
}

impl Observer for Changes<'_> {
    fn touched(&mut self, db: u8, _slot: u16, key: &[u8]) {
        self.count += 1;
        self.watches.touched(db, key);
        if let Some(changed) = &mut self.changed {
            changed.add(db, key);
        }
        if let Some(keys) = &mut self.changed_in_entry {
            keys.insert((db, key.to_vec()));
        }
        if let Some(serving) = &mut self.serving {
            serving.touched(db, key);
        }
        if self.blocked.waits_for(db, key) {
            self.awaited_changes.push((db, key.to_vec()));
        }
        if self.tracking.is_on() && !self.is_emptying {
            self.client_events.changed.push((key.to_vec(), self.writer));
        }
    }

    fn emptying(&mut self, begins: bool) {
        self.is_emptying = begins;
        self.client_events.emptied = true;
    }

    fn slots_of_interest(&self, keys: usize) -> Option<BTreeSet<u16>> {
        let needs_all = Changed::has_room_for(keys)
            || self.changed_in_entry.is_some()
            || self.serving.is_some()
            || (self.tracking.is_on() && !self.is_emptying);
        (!needs_all).then(|| &self.watches.slots() | &self.blocked.slots())
    }

    fn touched_elsewhere(&mut self, changes: usize) {
        self.count += changes as u64;
        self.changed.iter_mut().for_each(Changed::overflow);
    }

    fn notify(&mut self, event: Event<'_>) {
        self.client_events.notices.push(Notice::Event(KeyspaceEvent::of(event)));
    }

    fn publish(&mut self, to_shard: bool, channel: &[u8], message: &[u8]) {
        let (channel, message) = (channel.to_vec(), message.to_vec());
        self.client_events.notices.push(Notice::Message(Published { channel, message, to_shard }));
    }
}

impl<'a> Changes<'a> {
    /// `has_watched`: the entry has a watched transaction.
    pub(super) fn new(machine: &'a ShardMachine, has_watched: bool) -> Changes<'a> {
        Changes {
            watches: &machine.watches,
            changed_in_entry: has_watched.then(HashSet::new),
            changed: (!machine.slots.is_standalone()).then(Changed::default),
            serving: None,
            blocked: &machine.blocked,
            awaited_changes: Vec::new(),
            count: 0,
            tracking: &machine.tracking,
            client_events: ClientEvents::default(),
            writer: 0,
            is_emptying: false,
            stream: machine.psync.begin_entry(),
        }
    }

    pub(super) fn contains_any(&self, watched: &[(u8, &[u8])]) -> bool {
        let Some(keys) = &self.changed_in_entry else { return false };
        watched.iter().any(|(db, key)| keys.contains(&(*db, key.to_vec())))
    }
}

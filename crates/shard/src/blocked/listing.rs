//! Chooses the waiters that an entry lists: those of the keys that its commands may add data to,
//! and those of the ready keys.
//!
//! This is an estimate, made before the commands run. A waiter that is listed and not served costs
//! its bytes in the entry. One that is left out is found when the entry was applied
//! (`Blocked::update_ready_key`) and served by the next entry. So only commands that can add data
//! are considered, and at most as many pops are listed as elements may arrive. The same
//! holds for the readers of each consumer group. Those with a backlog are also limited by it (`backlogs`).

use std::collections::{BTreeSet, HashMap, VecDeque};

use keyspace::command::{Flags, Group};
use keyspace::entry::{EntryWriter, Record};
use keyspace::{Args, Command, Run};

use super::backlogs::ENTRY_BYTES_MAX;
use super::{KeyFilter, Keys, Registry, Wanted};
use crate::request::Receipt;
use crate::witness;

/// Waiters that one entry lists. Each costs a command on every replica, a microsecond or two.
pub(super) const WAITERS_MAX: usize = 1024;

/// Bytes of the listed commands, an entry's worth.
const WAITERS_BYTES_MAX: usize = 1024 * 1024;

/// Waiters of one ready key that one entry lists, since the number of its elements is not known.
const READY_KEY_WAITERS_MAX: usize = 64;

/// What an entry lists.
#[derive(Debug, Default)]
pub(crate) struct Listed {
    /// Waiters, first come first.
    pub waiters: Vec<u64>,
    /// Ready keys.
    pub ready_keys: Vec<(u8, Vec<u8>)>,
    /// The waiters that other nodes forwarded with a receipt. Those with a lane have an outline.
    pub receipts: Vec<(u64, Receipt, Vec<u8>)>,
}

impl Listed {
    /// Whether it lists nothing.
    pub(crate) fn is_empty(&self) -> bool {
        self.waiters.is_empty() && self.ready_keys.is_empty()
    }
}

impl Registry {
    /// See [`Blocked::list_waiters`](super::Blocked::list_waiters).
    pub(super) fn list_waiters(
        &mut self,
        batch: u64,
        writes: &[&EntryWriter],
        (is_closed, is_locked): (KeyFilter<'_>, KeyFilter<'_>),
        writer: &mut EntryWriter,
    ) -> Listed {
        let mut plan = Plan::of(self, is_locked);
        let ready_keys = plan.list_ready_keys(is_closed);
        for records in writes {
            plan.note_records(records);
        }
        plan.list_noted();
        let waiters = plan.chosen.into_iter().collect();
        let mut listed = Listed { waiters, ..Listed::default() };
        for ReadyKey { key, listed_up_to, is_listed } in ready_keys {
            if is_listed {
                listed.ready_keys.push(key.clone());
            }
            match listed_up_to {
                Some(last) => self.ready_keys.insert(key, last),
                None => self.ready_keys.remove(&key),
            };
        }
        for waiter in &listed.waiters {
            let blocked = self.blocked.get_mut(waiter).expect("only blocked commands are chosen");
            blocked.backlog_bytes = 0;
            let earlier = blocked.listed_in.replace(batch);
            debug_assert_eq!(earlier, None, "a waiter is listed in one entry at a time");
            writer.waiter(*waiter, &blocked.segment.request.writes);
            let request = &blocked.segment.request;
            if let Some(receipt) = request.receipt {
                listed.receipts.push((*waiter, receipt, witness::outline(request)));
            }
        }
        for (db, key) in &listed.ready_keys {
            writer.ready(*db, key);
        }
        listed
    }

    /// The waiters of a ready key that follow the last listed one: one more than an entry lists, if there are so many.
    pub(super) fn next_waiters(&self, db: u8, key: &[u8], listed_up_to: u64) -> Vec<u64> {
        let sets = self.queues.get(db, key).into_iter().flat_map(|it| it.ready_waiters(|_| true));
        let behind =
            sets.flat_map(|set| set.range(listed_up_to + 1..).take(READY_KEY_WAITERS_MAX + 1));
        let mut waiters: Vec<u64> = behind.copied().collect();
        waiters.sort_unstable();
        waiters.truncate(READY_KEY_WAITERS_MAX + 1);
        waiters
    }
}

/// What became of a ready key.
struct ReadyKey {
    key: (u8, Vec<u8>),
    /// The last of its waiters that an entry has listed; `None`: all are listed, and the key is no
    /// longer ready.
    listed_up_to: Option<u64>,
    /// The entry lists some of its waiters.
    is_listed: bool,
}

/// A key that the entry may add elements to.
#[derive(Default)]
struct Additions {
    /// Upper limit of the elements that may be added.
    elements: usize,
    /// A whole key may arrive. The readers of a stream are then left to the next entry, which knows their backlogs.
    is_whole: bool,
    /// Whether the key is in the queue of keys to process.
    queued: bool,
}

struct Plan<'a> {
    registry: &'a Registry,
    is_locked: KeyFilter<'a>,
    additions: HashMap<(u8, &'a [u8]), Additions>,
    /// Keys whose waiters are still to be chosen.
    queue: VecDeque<(u8, &'a [u8])>,
    chosen: BTreeSet<u64>,
    bytes: usize,
    backlog_bytes: usize,
}

impl<'a> Plan<'a> {
    fn of(registry: &'a Registry, is_locked: KeyFilter<'a>) -> Plan<'a> {
        Plan {
            registry,
            is_locked,
            additions: HashMap::new(),
            queue: VecDeque::new(),
            chosen: BTreeSet::new(),
            bytes: 0,
            backlog_bytes: 0,
        }
    }

    fn is_full(&self) -> bool {
        self.chosen.len() >= WAITERS_MAX || self.bytes >= WAITERS_BYTES_MAX
    }

    /// Lists waiters of the ready keys, and returns what became of these keys.
    fn list_ready_keys(&mut self, is_closed: &dyn Fn(&[u8]) -> bool) -> Vec<ReadyKey> {
        let mut ready_keys = Vec::new();
        let registry = self.registry;
        for ((db, key), listed_up_to) in &registry.ready_keys {
            if self.is_full() {
                break;
            }
            if is_closed(key) {
                continue;
            }
            let waiters = registry.next_waiters(*db, key, *listed_up_to);
            let first = waiters.iter().take(READY_KEY_WAITERS_MAX);
            // Stop at a waiter that another entry lists: it has to be served first if that entry
            // did not serve it.
            let listed: Vec<u64> = first.copied().take_while(|waiter| self.list(*waiter)).collect();
            let all = listed.len() == waiters.len();
            let last = listed.last().copied();
            let listed_up_to = (!all).then_some(last.unwrap_or(*listed_up_to));
            let key = (*db, key.clone());
            ready_keys.push(ReadyKey { key, listed_up_to, is_listed: last.is_some() });
        }
        ready_keys
    }

    /// Notes the keys that a segment may add data to.
    fn note_records(&mut self, records: &'a EntryWriter) {
        let mut records = records.reader();
        while let Ok(Some(record)) = records.next_record() {
            match record {
                Record::Command { db, args } => self.note_command(db, &args),
                Record::Transaction { commands, .. } | Record::Effects { commands, .. } => {
                    commands.iter().for_each(|(db, args)| self.note_command(*db, args));
                }
                Record::Waiter { .. } | Record::Ready { .. } => {}
            }
        }
    }

    fn note_command(&mut self, db: u8, args: &[&'a [u8]]) {
        let Some(command) = keyspace::lookup(args) else { return };
        if let Run::Block(_) = command.run {
            if let Some(key) = Keys::of(command, args).destination {
                self.note_addition(db, key, 1);
            }
            return;
        }
        match adds(command, args) {
            Adds::Nothing => {}
            Adds::Everything => {
                let pops =
                    self.registry.blocked.iter().filter(|(_, it)| it.wanted != Wanted::Stream);
                for (waiter, _) in pops.take(WAITERS_MAX) {
                    self.list(*waiter);
                }
            }
            Adds::Keys(elements) => {
                let other_db = command.spec.flags.has(Flags::OTHER_DB);
                let databases = match other_db {
                    true => 0..self.registry.queues.databases(),
                    false => db..db.saturating_add(1),
                };
                let _ = command.spec.key_indexes(args, &mut |index| {
                    for db in databases.clone() {
                        self.note_addition(db, args[index], elements);
                    }
                });
            }
        }
    }

    /// Notes that up to `elements` more elements may be added to a key.
    fn note_addition(&mut self, db: u8, key: &'a [u8], elements: usize) {
        if self.registry.queues.get(db, key).is_none() {
            return;
        }
        let additions = self.additions.entry((db, key)).or_default();
        additions.elements = additions.elements.saturating_add(elements);
        additions.is_whole |= elements == WAITERS_MAX;
        if !std::mem::replace(&mut additions.queued, true) {
            self.queue.push_back((db, key));
        }
    }

    /// Lists waiters of the noted keys, and of the keys that these waiters push to.
    fn list_noted(&mut self) {
        let registry = self.registry;
        while let Some((db, key)) = self.queue.pop_front() {
            let additions = self.additions.get_mut(&(db, key)).expect("noted before");
            additions.queued = false;
            let Additions { elements, is_whole, .. } = *additions;
            let queue = registry.queues.get(db, key).expect("checked before");
            self.list_first(queue.waiters_wanting(Wanted::List), elements);
            self.list_first(queue.waiters_wanting(Wanted::SortedSet), elements);
            if is_whole {
                continue;
            }
            for (_, waiters) in queue.groups() {
                self.list_first(waiters, elements);
            }
            // One entry may serve all other stream reads.
            self.list_first(queue.waiters_wanting(Wanted::Stream), usize::MAX);
        }
    }

    /// Lists up to `count` waiters that no other entry lists.
    fn list_first(&mut self, waiters: &BTreeSet<u64>, mut count: usize) {
        for waiter in waiters {
            if count == 0 || self.is_full() {
                break;
            }
            count -= usize::from(self.list(*waiter));
        }
    }

    /// Lists a waiter; `false`: another entry in flight lists it, one of its keys is locked, or this entry has
    /// enough backlogs.
    fn list(&mut self, waiter: u64) -> bool {
        let registry = self.registry;
        let blocked = &registry.blocked[&waiter];
        let mut keys = blocked.awaited.iter().chain(&blocked.destination);
        if blocked.listed_in.is_some() || keys.any(|key| (self.is_locked)(key)) {
            return false;
        }
        let is_postponed = blocked.backlog_bytes > 0 && self.backlog_bytes >= ENTRY_BYTES_MAX;
        if is_postponed && !self.chosen.contains(&waiter) {
            return false;
        }
        if self.chosen.insert(waiter) {
            self.backlog_bytes += blocked.backlog_bytes;
            self.bytes += blocked.segment.request.writes.bytes();
            if let Some(key) = &blocked.destination {
                self.note_addition(blocked.db, key, 1);
            }
        }
        true
    }
}

/// Which keys a command may add data to.
#[derive(Debug, PartialEq, Eq)]
enum Adds {
    Nothing,
    /// Each of its keys, and at most this many elements.
    Keys(usize),
    /// Any key: the command names none.
    Everything,
}

/// Commands without DENYOOM take no memory, so they add nothing, except those that only move a key.
fn adds(command: &Command, args: Args<'_>) -> Adds {
    let spec = &command.spec;
    if !command.run.writes() {
        return Adds::Nothing;
    }
    if spec.flags.has(Flags::KEYLESS_DATA) {
        return Adds::Everything;
    }
    let moves_key = spec.flags.has(Flags::MOVES_KEY);
    if !spec.flags.has(Flags::DENYOOM) && !moves_key {
        return Adds::Nothing;
    }
    let mut keys: usize = 0;
    let _ = spec.key_indexes(args, &mut |_| keys += 1);
    match (keys, spec.group) {
        // XADD adds one entry, however many fields it has.
        (1, Group::Stream) => Adds::Keys(1),
        // Pushes and adds: each argument is at most one element.
        (1, _) if !moves_key => Adds::Keys(args.len().saturating_sub(2).max(1)),
        // LMOVE and RPOPLPUSH.
        (_, Group::List) => Adds::Keys(1),
        // A whole collection may arrive.
        _ => Adds::Keys(WAITERS_MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(line: &str) -> Adds {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        adds(keyspace::lookup(&args).expect("a command"), &args)
    }

    #[test]
    fn only_commands_that_can_add_data_serve_waiters() {
        assert_eq!(of("del k"), Adds::Nothing);
        assert_eq!(of("get k"), Adds::Nothing);
        assert_eq!(of("expire k 1"), Adds::Nothing);
        assert_eq!(of("flushall"), Adds::Everything);
        assert_eq!(of("swapdb 0 1"), Adds::Everything);
        assert_eq!(of("rename a b"), Adds::Keys(WAITERS_MAX));
        assert_eq!(of("move a 1"), Adds::Keys(WAITERS_MAX));
        assert_eq!(of("copy a b"), Adds::Keys(WAITERS_MAX));
    }
}

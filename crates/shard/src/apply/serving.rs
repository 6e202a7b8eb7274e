//! The waiters that an entry lists: decides which of their commands run when, in the same way on
//! every replica.
//!
//! The order is that of Redis. Directly after a record (a command, or a whole transaction), its
//! changed keys are processed in the order of the changes, and each key's waiters in the order of
//! their arrival. Keys that serving them changes are processed after that.

use std::collections::{BTreeMap, VecDeque};

use keyspace::{Block, Command, Kind, Run};
use raft::Unreadable;
use resp::{ArgVec, Reply};

use crate::blocked::{Keys, Queues, Wanted};

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Serving<'a> {
    waiters: BTreeMap<u64, Waiter<'a>>,
    queues: Queues,
    /// Changed keys that are still to be processed.
    changed: VecDeque<(u8, Vec<u8>)>,
    /// The key whose waiters are being served. Later waiters see what earlier ones changed, so a
    /// change by them does not queue the key again.
    current: Option<(u8, Vec<u8>)>,
}

/// A blocked command.
pub(super) struct Waiter<'a> {
    /// Its command's database.
    pub(super) db: u8,
    /// Its command.
    pub(super) args: ArgVec<'a>,
    /// The command's row.
    pub(super) command: &'static Command,
    block: &'static Block,
    wanted: Wanted,
}

/// The result of running a waiter's command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AttemptResult {
    /// The command has a reply.
    Answered,
    /// There is no data: the waiter keeps waiting.
    Nothing,
    /// A key holds another type. The waiter keeps waiting if this is a key that it waits for.
    OtherType,
}

impl<'a> Serving<'a> {
    /// Adds a waiter.
    pub(super) fn add(
        &mut self,
        waiter: u64,
        db: u8,
        args: ArgVec<'a>,
        command: &'static Command,
    ) -> Result<(), Unreadable> {
        let Run::Block(block) = command.run else {
            return Err(format!("'{}' does not wait", command.spec.name).into());
        };
        let wanted = Wanted::by(command);
        for key in Keys::of(command, &args).awaited {
            self.queues.add(db, key, wanted, waiter);
        }
        self.waiters.insert(waiter, Waiter { db, args, command, block, wanted });
        Ok(())
    }

    /// Notes that a key was changed, or that the entry announced it as ready.
    pub(super) fn touched(&mut self, db: u8, key: &[u8]) {
        let is = |place: &(u8, Vec<u8>)| place.0 == db && place.1 == key;
        let awaited = self.queues.get(db, key).is_some();
        if awaited && !self.current.as_ref().is_some_and(is) && !self.changed.iter().any(is) {
            self.changed.push_back((db, key.to_vec()));
        }
    }

    /// The next key to process; `None`: all are processed.
    pub(super) fn next_changed(&mut self) -> Option<(u8, Vec<u8>)> {
        self.current = self.changed.pop_front();
        self.current.clone()
    }

    /// Waiters that a key may serve, now that it holds `kind`.
    pub(super) fn waiters_for(&self, db: u8, key: &[u8], kind: Option<Kind>) -> Vec<u64> {
        let queue = self.queues.get(db, key);
        queue.map_or_else(Vec::new, |queue| queue.waiters_for(kind).collect())
    }

    /// Removes a waiter to run its command, if a key that holds `kind` may serve it.
    pub(super) fn take(&mut self, waiter: u64, kind: Option<Kind>) -> Option<Waiter<'a>> {
        let wanted = self.waiters.get(&waiter)?.wanted;
        if wanted.accepts(kind) { self.waiters.remove(&waiter) } else { None }
    }

    /// Notes that a waiter was served.
    pub(super) fn served(&mut self, id: u64, waiter: &Waiter<'a>) {
        for key in Keys::of(waiter.command, &waiter.args).awaited {
            self.queues.remove(waiter.db, key, waiter.wanted, id);
        }
    }

    /// Puts a waiter back that was not served. Changes queued by its command, from number `changes`
    /// on, are dropped, since they did not happen.
    pub(super) fn put_back(&mut self, id: u64, waiter: Waiter<'a>, changes: usize) {
        self.changed.truncate(changes);
        self.waiters.insert(id, waiter);
    }

    /// Number of changed keys that are still to be processed.
    pub(super) fn changes(&self) -> usize {
        self.changed.len()
    }
}

impl Waiter<'_> {
    /// What the reply of its command means.
    pub(super) fn classify(&self, reply: &Reply<'_>) -> AttemptResult {
        match reply {
            Reply::Error(text)
                if self.block.waits_on_wrong_type && text.starts_with("WRONGTYPE") =>
            {
                AttemptResult::OtherType
            }
            reply if reply.is_null() => AttemptResult::Nothing,
            _ => AttemptResult::Answered,
        }
    }

    /// The source key of a command that also names a destination. If the source holds the expected
    /// type, a WRONGTYPE is about the destination, and is the client's reply.
    pub(super) fn source(&self) -> Option<&[u8]> {
        let keys = Keys::of(self.command, &self.args);
        keys.destination.and(keys.awaited.first().copied())
    }

    /// Whether it pops, and so runs only when one of its keys has data.
    pub(super) fn pops(&self) -> bool {
        self.wanted != Wanted::Stream
    }

    /// Whether a key that holds `kind` may serve it.
    pub(super) fn accepts(&self, kind: Option<Kind>) -> bool {
        self.wanted.accepts(kind)
    }
}

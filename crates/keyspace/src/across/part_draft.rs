//! One shard's side of a batch: runs parts on a draft, whose effects are applied if the batch commits.
//!
//! Invariant: the caller keeps other writes away from the parts' keys, from before they run until the effects are
//! applied. Other keys may change meanwhile.

use std::sync::Arc;

use resp::Reply;

use super::Spread;
use crate::argument::SYNTAX;
use crate::command::{Args, Flags, Group, Run, lookup};
use crate::entry::EntryWriter;
use crate::expired::expired_len;
use crate::keyspace::{Call, Clock, Keyspace};
use crate::once::{KEPT_REPLIES, reply_codec};
use crate::packed::Packed;
use crate::script::Draft;
use crate::slot::slot_of;
use crate::slot_data::is_live;
use crate::wire::{Fault, WireReader};

/// How often a probe runs to count a queue's elements: as many as a batch pops.
const PROBES_MAX: u32 = 64;

/// See the module's documentation. It is large, so it is meant to be used again.
pub struct PartDraft {
    base: Arc<Keyspace>,
    draft: Draft,
    replies_bytes_max: usize,
    wanted_bytes: usize,
}

impl PartDraft {
    /// A draft of this keyspace; [`PartDraft::begin`] comes first.
    pub fn new(base: Arc<Keyspace>) -> PartDraft {
        PartDraft {
            draft: Draft::new(base.clone()),
            base,
            replies_bytes_max: usize::MAX,
            wanted_bytes: 0,
        }
    }

    /// Starts again without any changes. The data may grow by `room_bytes`.
    pub fn begin(&mut self, clock: Clock, room_bytes: Option<i64>) {
        (self.replies_bytes_max, self.wanted_bytes) = (usize::MAX, 0);
        self.draft.read_bytes_max = usize::MAX;
        self.draft.overlay().fix_write_time(None);
        self.draft.begin(clock, room_bytes, &crate::entry::EntriesInFlight::default());
    }

    /// The same for a draft that repeats another replica's, and so keeps that time even if this replica's is later.
    pub fn begin_at(&mut self, clock: Clock, room_bytes: Option<i64>) {
        self.begin(clock, room_bytes);
        self.draft.fix_time(clock.now_ms);
    }

    /// The time of its commands, at which its effects have to be applied.
    pub fn now_ms(&self) -> u64 {
        self.draft.now_ms()
    }

    /// Whether a key of this name, or a field of it, has expired in any database between the draft's time and
    /// `now_ms`. Unless it was locked all that time, a client may have found it absent, and the draft would revive it.
    pub fn has_missed_expiry(&self, key: &[u8], now_ms: u64) -> bool {
        let then_ms = self.now_ms();
        let state = |packed: &Packed, ms| (is_live(packed, ms), expired_len(packed, ms));
        (0..self.base.databases()).any(|db| {
            let data = self.base.lock_slot(db, slot_of(key));
            let packed = data.as_ref().and_then(|data| data.get(self.base.hashed(key)));
            packed.is_some_and(|packed| state(packed, then_ms) != state(packed, now_ms))
        })
    }

    /// Whether any key or field has an expiry.
    pub fn has_expiries(&self) -> bool {
        let expires = |db| self.base.volatile_len(db) > 0 || self.base.hashes_with_expiries(db) > 0;
        (0..self.base.databases()).any(expires)
    }

    /// The size of its effects.
    pub fn effects_bytes(&self) -> usize {
        self.draft.effects_bytes()
    }

    /// About the memory that they take when they have run.
    pub fn effects_memory_bytes(&self) -> usize {
        self.draft.effects_memory_bytes()
    }

    /// Whether they publish something.
    pub fn has_messages(&self) -> bool {
        self.draft.has_messages()
    }

    /// Runs a part, and appends its reply for [`decode_replies`]. Fails if it is no valid part.
    pub fn run(&mut self, db: u8, args: Args<'_>, out: &mut Vec<u8>) -> Result<(), &'static str> {
        let (room, mut wanted) = (self.replies_bytes_max.saturating_sub(out.len()), 0);
        self.draft.read_bytes_max = room;
        self.call(db, args, &mut |reply| match reply.size().bytes() {
            bytes if bytes > room => wanted = bytes,
            _ => reply_codec::put(&reply, out),
        })?;
        let wanted = wanted.max(std::mem::take(&mut self.draft.wanted_bytes));
        self.wanted_bytes = if wanted > 0 { out.len() + wanted } else { 0 };
        if wanted > 0 { Err("replies that are too long") } else { Ok(()) }
    }

    /// Runs a command only for the size of its reply, or for what a read needs that exceeds the memory for a draft.
    /// That is at least `work_bytes`.
    pub fn reply_bytes(&mut self, call: &Call<'_>, work_bytes: usize) -> usize {
        self.draft.read_bytes_max = self.base.draft_bytes_max().max(work_bytes);
        self.draft.is_rehearsal = true;
        let mut bytes = 0;
        // A command that cannot run on this draft counts as an empty reply.
        let _ = self.call(call.db, call.args, &mut |reply| bytes = reply.size().bytes());
        self.draft.is_rehearsal = false;
        bytes.max(std::mem::take(&mut self.draft.wanted_bytes))
    }

    /// Lets [`PartDraft::run`] fail if its buffer would exceed about this size, until the draft begins again.
    pub fn limit_replies(&mut self, bytes_max: usize) {
        self.replies_bytes_max = bytes_max;
    }

    /// The limit that the last part would have needed, if it has failed for that.
    pub fn wanted_bytes(&self) -> Option<usize> {
        (self.wanted_bytes > 0).then_some(self.wanted_bytes)
    }

    /// How many of so many `clients` would find something by one of the [`probes`](super::probes), one after the other,
    /// or fail in a way that ends their wait.
    pub fn serves(&mut self, db: u8, args: Args<'_>, clients: u32) -> Result<u32, &'static str> {
        let command = lookup(args).ok_or("an unknown command")?;
        let Run::Block(block) = command.run else { return Err("a command that does not block") };
        for served in 0..clients.min(PROBES_MAX) {
            let mut finds = false;
            self.call(db, args, &mut |reply| {
                let is_other_type =
                    matches!(&reply, Reply::Error(text) if text.starts_with("WRONGTYPE"));
                finds = !(reply.is_null() || is_other_type && block.waits_on_wrong_type);
            })?;
            if !finds {
                return Ok(served);
            } else if !command.run.writes() {
                return Ok(clients);
            } else if command.spec.spread == Spread::ListMove {
                // Its probe puts the element back.
                let mut elements = 1;
                self.call(db, &[b"llen", args[1]], &mut |reply| {
                    if let Reply::Integer(count @ 1..) = reply {
                        elements = count.min(PROBES_MAX.into()) as u32;
                    }
                })?;
                return Ok(clients.min(elements));
            }
        }
        Ok(clients.min(PROBES_MAX))
    }

    fn call(
        &mut self,
        db: u8,
        args: Args<'_>,
        reply: &mut dyn FnMut(Reply<'_>),
    ) -> Result<(), Fault> {
        if db == KEPT_REPLIES {
            return self.draft.call_kept_replies(args).map(reply);
        }
        let command = lookup(args).ok_or("an unknown command")?;
        let is_data = matches!(command.run.attempt(), Run::Read(_) | Run::Write(_));
        if !is_data || db >= self.base.databases() {
            return Err("a command that is no part");
        }
        if !command.spec.accepts(args.len()) {
            // The whole command had enough arguments only because it had more keys.
            reply(SYNTAX);
            return Ok(());
        }
        if command.spec.flags.has(Flags::CACHES_SCRIPT)
            && self.draft.overlay().catalog().has_cached(args)
        {
            reply(Reply::OK);
            return Ok(());
        }
        let (call, before) = (Call { command, args, db }, self.draft.mark());
        // Reads do that themselves.
        let bytes = match command.run.writes() {
            true => self.base.bytes_of_long(&[call]).max(args.iter().map(|arg| arg.len()).sum()),
            false => 0,
        };
        let mut is_null = false;
        self.base.long_work.run(bytes, || {
            self.draft.call(&call, &mut |answer| {
                is_null = answer.is_null();
                reply(answer);
            });
        });
        // Workers poll empty queues all day, and producers add their queue's name to a set that has it. That should
        // cost no entries, and keep no key locked.
        let has_polled = is_null && matches!(command.spec.group, Group::List | Group::SortedSet);
        let flags = command.spec.flags;
        let adds_members =
            command.spec.group == Group::Set && flags.has(Flags::DENYOOM) && flags.has(Flags::FAST);
        if has_polled || adds_members || command.spec.spread == Spread::AtEarlierTime {
            self.draft.forget_if_unchanged(&call, before);
        }
        Ok(())
    }

    /// Ends the draft. Returns its effects as one record; nothing if there are none.
    pub fn finish(&mut self) -> EntryWriter {
        let (effects, mut record) = (self.draft.finish(), EntryWriter::default());
        if !effects.is_empty() {
            record.effects(&effects);
        }
        record
    }
}

/// The replies that [`PartDraft::run`] has written; `None`: they are malformed.
pub fn decode_replies(bytes: &[u8]) -> Option<Vec<Reply<'static>>> {
    let (mut reader, mut replies) = (WireReader::new(bytes), Vec::new());
    while !reader.is_done() {
        replies.push(reply_codec::read(&mut reader).ok()?);
    }
    Some(replies)
}

//! Runs commands by sending their parts to the shards, in place of a draft of local data.

use resp::{ArgVec, Reply};

use super::copies::Copies;
use super::plan::{Plan, key_indexes, repeats_too_much, with_one_key};
use super::{Spread, copies, moves};
use crate::argument::SYNTAX;
use crate::command::{Args, Group};
use crate::entry::EntryWriter;
use crate::hashing::next_random;
use crate::importing::several_slots::{unwrap_earlier, wrap_earlier};
use crate::keyspace::{Call, Keyspace};
use crate::shortage::Shortage;
use crate::stream::is_group_read_id;

/// The shards of a batch of transactions. The methods block until the shards have answered. `None`: the batch cannot go
/// on, and the caller knows why.
pub trait Shards: Send {
    /// Runs parts in order, each at the shard of its keys, and locks these first if necessary. A part that
    /// [reaches all](super::Reach::is_all) runs at every shard, and its reply is an array of theirs. One that reaches
    /// nothing runs at any shard, but always the same.
    fn run(&mut self, parts: EntryWriter) -> Option<Vec<Reply<'static>>>;

    /// Asks all shards for a script's text, without locks.
    fn find_script(&mut self, sha: &[u8]) -> Option<Option<Vec<u8>>>;

    /// What the shards have answered so far.
    fn state(&self) -> ShardsState;
}

/// What a transaction knows of its shards.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShardsState {
    /// The size of the whole batch's effects.
    pub effects_bytes: usize,
    /// What a shard of the transaction's keys lacks.
    pub shortage: Option<Shortage>,
    /// A shard of its last parts is at `once-maxmemory`. ONCE asks right after it has looked for its reply.
    pub keeps_no_replies: bool,
    /// Tokens of ONCE up to this time may have lost their replies.
    pub tokens_lost_ms: u64,
}

/// Nothing more can be sent: the batch has to be aborted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Interrupted;

/// The reply, unless the batch was interrupted.
pub(super) type Sent<T = Reply<'static>> = Result<T, Interrupted>;

/// See the module's documentation.
pub(crate) struct Remote {
    pub(crate) shards: Box<dyn Shards>,
    /// What the current transaction may still send and copy; `None`: it has exceeded its limit.
    pub(crate) bytes_left: Option<usize>,
    /// The current transaction has to be refused as a whole, because of `maxmemory`.
    pub(crate) lacks_memory: bool,
    pub(crate) random: u64,
    pub(crate) copies: Copies,
    /// Whether the draft has the shards' libraries.
    pub(crate) has_libraries: bool,
    /// While an imported command runs: its time at the source.
    pub(crate) earlier_ms: Option<u64>,
}

impl Remote {
    /// Sends what the last commands have changed in their copies.
    pub(crate) fn write_back(&mut self, scratch: &Keyspace) -> Sent<()> {
        copies::write_back(self, scratch)
    }

    /// Runs a command that is no script. `scratch` has nothing but the copies.
    pub(crate) fn call(&mut self, call: &Call<'_>, scratch: &Keyspace, now_ms: u64) -> Sent {
        if self.copies.serve(call, scratch) {
            return copies::run(self, call, scratch, now_ms);
        }
        self.write_back(scratch)?;
        let mut parts = EntryWriter::default();
        if let Some(plan) = Plan::of(call, &mut parts) {
            let random = next_random(&mut self.random);
            return Ok(plan.join(&mut self.send(parts)?.into_iter(), random));
        }
        let without_keys = || copies::dry_run(call, scratch, now_ms);
        match call.command.spec.spread {
            Spread::Copies => copies::run(self, call, scratch, now_ms),
            Spread::FirstFound => self.first_found(call, without_keys()),
            Spread::Streams => self.streams(call),
            Spread::ListMove => moves::list(self, call, without_keys()),
            Spread::SetMove => moves::set(self, call),
            Spread::AtEarlierTime => {
                let Some((earlier_ms, inner)) = unwrap_earlier(call.args) else {
                    return Ok(SYNTAX);
                };
                self.earlier_ms = Some(earlier_ms);
                let reply = self.call(&Call { db: call.db, ..inner }, scratch, now_ms);
                self.earlier_ms = None;
                reply
            }
        }
    }

    /// Calls `run` with a command's arguments as they have to run now.
    pub(super) fn at_its_time<R>(&self, args: Args<'_>, run: impl FnOnce(Args<'_>) -> R) -> R {
        let Some(earlier_ms) = self.earlier_ms else { return run(args) };
        run(&wrap_earlier(earlier_ms, args).iter().map(Vec::as_slice).collect::<Vec<_>>())
    }

    /// Runs parts.
    pub(super) fn send(&mut self, mut parts: EntryWriter) -> Sent<Vec<Reply<'static>>> {
        if self.earlier_ms.is_some() {
            let (plain, mut args) = (std::mem::take(&mut parts), ArgVec::new());
            let mut reader = plain.reader();
            while let Some(db) = reader.next_command(&mut args) {
                self.at_its_time(&args, |args| parts.command(db, args));
            }
        }
        self.spend(parts.bytes())?;
        if parts.records() == 0 {
            Ok(Vec::new())
        } else {
            self.shards.run(parts).ok_or(Interrupted)
        }
    }

    /// Runs a known number of parts.
    pub(crate) fn send_each<const N: usize>(
        &mut self,
        db: u8,
        commands: [Args<'_>; N],
    ) -> Sent<[Reply<'static>; N]> {
        let mut parts = EntryWriter::default();
        commands.iter().for_each(|args| parts.command(db, args));
        Ok(self.send(parts)?.try_into().expect("each part has a reply"))
    }

    /// Counts bytes against the transaction's limit.
    pub(super) fn spend(&mut self, bytes: usize) -> Sent<()> {
        self.bytes_left = self.bytes_left.and_then(|left| left.checked_sub(bytes));
        self.bytes_left.map(drop).ok_or(Interrupted)
    }

    /// `without_keys` is the command's reply if no key exists: null, or the error in its arguments.
    fn first_found(
        &mut self,
        &Call { command, args, db }: &Call<'_>,
        without_keys: Reply<'static>,
    ) -> Sent {
        let (keys, mut reply) = (key_indexes(command, args), without_keys);
        for ordinal in 0..keys.len() {
            if !reply.is_null() {
                break;
            }
            [reply] = self.send_each(db, [&with_one_key(command, args, &keys, ordinal)])?;
        }
        Ok(reply)
    }

    fn streams(&mut self, call: &Call<'_>) -> Sent {
        let Call { command, args, db } = *call;
        let keys = key_indexes(command, args);
        if repeats_too_much(command, args, &keys) {
            return Ok(Reply::error(
                "ERR the names or options are too long for so many streams in different slots: shorten \
                 them, or read fewer streams at once",
            ));
        }
        // XREADGROUP changes nothing if it fails for any stream.
        let failing = if command.run.writes() { self.failing_stream(call, &keys)? } else { None };
        let mut parts = EntryWriter::default();
        for ordinal in failing.map_or(0..keys.len(), |only| only..only + 1) {
            parts.command(db, &with_one_key(command, args, &keys, ordinal));
        }
        let mut found = Vec::new();
        for reply in self.send(parts)? {
            match reply {
                Reply::PairedMap(entries) => found.extend(entries),
                Reply::Error(_) => return Ok(reply),
                _ => {}
            }
        }
        Ok(if found.is_empty() { Reply::NullArray } else { Reply::PairedMap(found) })
    }

    /// The first stream of XREADGROUP that lacks the group or has an invalid id.
    fn failing_stream(&mut self, call: &Call<'_>, keys: &[usize]) -> Sent<Option<usize>> {
        debug_assert_eq!(call.command.spec.group, Group::Stream);
        // Without one, the arguments are malformed, and every part fails alike.
        let Some(group) = call.reading_group() else { return Ok(None) };
        let mut parts = EntryWriter::default();
        for key in keys {
            parts.command(call.db, &[b"xpending", call.args[*key], group, b"-", b"+", b"0"]);
        }
        let fails = |(reply, key): (&Reply<'_>, &usize)| {
            matches!(reply, Reply::Error(_)) || !is_group_read_id(call.args[key + keys.len()])
        };
        Ok(self.send(parts)?.iter().zip(keys).position(fails))
    }
}

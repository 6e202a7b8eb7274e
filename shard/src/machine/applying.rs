//! Applies one entry: runs its records in order and, on the leader, the segments' reads in between.

use std::collections::{BTreeMap, HashSet};
use std::time::Instant;

use bytes::BytesMut;
use keyspace::entry::{EntryReader, Record, RecordReader};
use keyspace::events::Event;
use keyspace::{
    Allowance, Call, Clock, Command, CommandStream, KeyRef, Keyspace, Observer, PREFETCH_KEYS_MAX,
    Run,
};
use parking_lot::MutexGuard;
use raft::Unreadable;
use resp::{ArgVec, Reply};
use smallvec::SmallVec;

use super::output::Output;
use super::serving::{AttemptResult, Serving, Waiter};
use super::{ShardMachine, of_entry};
use crate::base::long_work;
use crate::base::measure::{self, Meter, Timed, report};
use crate::base::stats::count;
use crate::blocked::Blocked;
use crate::client_events::{ClientEvents, KeyspaceEvent, TrackingProgress};
use crate::delivery::Deliveries;
use crate::segment::{OpKind, Outcome, Segment};
use crate::watch::Watches;

/// Runs the reads of a segment without writes on this thread, after a read barrier. Returns whether
/// the answers are settled, as [`Keyspace::read`] does.
pub fn run_reads(
    keyspace: &Keyspace,
    segment: &mut Segment,
    now_ms: u64,
) -> Result<bool, Unreadable> {
    let mut is_settled = true;
    let Segment { ops, reads, literals, protocol, out, ends, logged, .. } = segment;
    let mut reads = reads.reader();
    let mut literals = &literals[..];
    let mut meter = Meter::default();
    for op in ops.iter() {
        let before = out.len();
        match op.kind {
            OpKind::Write => return Err("a segment with writes needs the log".into()),
            OpKind::Read => {
                for _ in 0..op.count {
                    let record = next_read(&mut reads)?;
                    let mut output = Output { protocol: *protocol, out, ends };
                    is_settled &= run_read(keyspace, &record, now_ms, &mut output, &mut meter)?;
                }
            }
            OpKind::Literal => {
                let (reply, rest) = literals.split_at(op.count as usize);
                out.extend_from_slice(reply);
                literals = rest;
            }
        }
        if op.silent {
            out.truncate(before);
        }
    }
    meter.pause();
    *logged = meter.take_logged();
    Ok(is_settled)
}

/// Collects an entry's changes for watches, waiters and tracking clients. While the entry has
/// watched transactions, it also keeps all changed keys.
pub(super) struct Changes<'a> {
    watches: &'a Watches,
    changed_in_entry: Option<HashSet<(u8, Vec<u8>)>>,
    /// The waiters that the entry lists; most entries list none.
    serving: Option<Box<Serving<'a>>>,
    blocked: &'a Blocked,
    /// Changed keys that waiters on this node wait for, in the order of the changes.
    awaited_changes: Vec<(u8, Vec<u8>)>,
    count: u64,
    tracking: &'a TrackingProgress,
    client_events: ClientEvents,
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

    fn notify(&mut self, event: Event<'_>) {
        self.client_events.notices.push(KeyspaceEvent::of(event));
    }
}

impl Changes<'_> {
    fn contains_any(&self, watched: &[(u8, &[u8])]) -> bool {
        let Some(keys) = &self.changed_in_entry else { return false };
        watched.iter().any(|(db, key)| keys.contains(&(*db, key.to_vec())))
    }
}

/// What to do with a segment that has run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Disposition {
    /// Deliver it: it has all its replies.
    Deliver,
    /// Block it: its command found nothing. `is_other`: the segment now holds another command to
    /// run later.
    Block { is_other: bool },
}

/// The results of an applied entry.
pub(super) struct Applied {
    /// Commands run.
    pub(super) commands: u64,
    /// Changes of keys.
    pub(super) changes: u64,
    /// Changed keys that waiters on this node wait for.
    pub(super) awaited_changes: Vec<(u8, Vec<u8>)>,
    /// What to send to this node's clients.
    pub(super) client_events: ClientEvents,
}

/// One entry being applied.
pub(super) struct Applying<'a> {
    pub(super) machine: &'a ShardMachine,
    pub(super) clock: Clock,
    pub(super) term: u64,
    records: RecordReader<'a>,
    pub(super) changes: Changes<'a>,
    /// This process proposed the entry, so its segments and the waiters that it lists are here.
    is_own: bool,
    /// Segments that have their replies.
    pub(super) deliveries: Deliveries,
    /// Commands run so far.
    pub(super) commands: u64,
    /// Measures the commands whose clients wait here.
    pub(super) meter: Meter,
    /// Records to run before the next prefetch.
    prefetched: usize,
    /// Records begun so far.
    position: usize,
    /// See [`Output::put_write`].
    data_bytes: usize,
    /// Whether the entry has effects of scripts, and they were applied.
    pub(super) has_applied_effects: bool,
    /// The client of this node whose scripts alone made the effects in another leader's entry, or 0.
    pub(super) effects_writer: u64,
    /// The listed waiters that this node forwarded, with the numbers of their requests.
    pub(super) forwarded_waiters: BTreeMap<u64, u64>,
    /// Those requests that were served, with their replies.
    pub(super) forwarded_served: Vec<(u64, BytesMut)>,
}

impl<'a> Applying<'a> {
    /// `is_own`: this process proposed the entry, and its segments wait here.
    pub(super) fn new(
        machine: &'a ShardMachine,
        reader: &EntryReader<'a>,
        term: u64,
        is_own: bool,
    ) -> Applying<'a> {
        let changes = Changes {
            watches: &machine.watches,
            changed_in_entry: reader.has_watched().then(HashSet::new),
            serving: None,
            blocked: &machine.blocked,
            awaited_changes: Vec::new(),
            count: 0,
            tracking: &machine.tracking,
            client_events: ClientEvents::default(),
            writer: 0,
            is_emptying: false,
            stream: machine.psync.begin_entry(),
        };
        Applying {
            machine,
            clock: reader.clock(),
            term,
            records: reader.records(),
            changes,
            is_own,
            deliveries: Deliveries::default(),
            commands: 0,
            meter: Meter::default(),
            prefetched: 0,
            position: 0,
            data_bytes: 0,
            has_applied_effects: false,
            effects_writer: 0,
            forwarded_waiters: BTreeMap::new(),
            forwarded_served: Vec::new(),
        }
    }

    /// Sets the time back if the entry is far behind it, and gives the entry's commands their allowance.
    pub(super) fn begin(&mut self, growth_max: Option<i64>) {
        let Applying { machine, term, clock, changes, .. } = self;
        let keyspace = &machine.keyspace;
        if machine.slots.sets_time_back(keyspace, clock.now_ms) {
            let seconds = (keyspace.last_now_ms() - clock.now_ms) / 1000;
            tracing::warn!("the shard's time goes back by {seconds} s, as its clocks did");
            keyspace.replace_allowance(Allowance::UNLIMITED);
            let mut write = |call: &Call<'_>| {
                machine.write(*term, &[*call], *clock, changes, &mut |_| {});
            };
            long_work::run(|| keyspace.set_time_back(clock.now_ms, &mut write));
        } else {
            keyspace.pass_time(clock.now_ms);
        }
        keyspace.begin_entry(growth_max);
    }

    /// Ends the entry. Fails if a record was not run.
    pub(super) fn end(mut self) -> Result<(Applied, Deliveries), Unreadable> {
        match self.records.next_record() {
            Ok(None) => {
                self.meter.pause();
                let Changes { awaited_changes, client_events, count: changes, stream, .. } =
                    self.changes;
                if let Some(stream) = stream {
                    self.machine.psync.end_entry(stream);
                }
                let applied =
                    Applied { commands: self.commands, changes, awaited_changes, client_events };
                Ok((applied, self.deliveries))
            }
            Ok(Some(_)) => Err("the entry has more records than its batch".into()),
            Err(bad) => Err(of_entry(bad)),
        }
    }

    /// The next record. Fails if there is none.
    #[inline]
    pub(super) fn record(&mut self) -> Result<Record<'a>, Unreadable> {
        self.next_record()?.ok_or_else(too_few)
    }

    fn next_record(&mut self) -> Result<Option<Record<'a>>, Unreadable> {
        self.before_record();
        self.records.next_record().map_err(of_entry)
    }

    /// Called before each record.
    #[inline]
    fn before_record(&mut self) {
        self.position += 1;
        match self.prefetched.checked_sub(1) {
            Some(left) => self.prefetched = left,
            None => self.prefetch(),
        }
    }

    /// Runs the next record; returns whether there was one. `args` is a buffer for commands, which
    /// nearly all records are: returning a [`Record`] takes longer than decoding it.
    #[inline]
    fn run_next(
        &mut self,
        args: &mut ArgVec<'a>,
        output: Option<Output<'_>>,
    ) -> Result<bool, Unreadable> {
        self.before_record();
        if let Some(db) = self.records.next_command(args) {
            self.write_command(db, args, output)?;
            return self.serve().map(|()| true);
        }
        match self.records.next_record().map_err(of_entry)? {
            Some(record) => self.write(&record, output).map(|()| true),
            None => Ok(false),
        }
    }

    /// Prefetches the keys of the next records, if that pays.
    fn prefetch(&mut self) {
        let keyspace = &self.machine.keyspace;
        let mut records = self.records.clone();
        let mut keys: SmallVec<[KeyRef<'_>; PREFETCH_KEYS_MAX]> = SmallVec::new();
        while keys.len() < PREFETCH_KEYS_MAX
            && let Some((db, key)) = records.skip_command()
            && keyspace.should_prefetch(db)
        {
            keys.push(KeyRef { db, key });
        }
        // Prefetching pays by overlapping cache misses, so it needs several keys.
        if keys.len() > 1 {
            keyspace.prefetch(&keys);
        }
        // This record is one of them.
        self.prefetched = keys.len().max(PREFETCH_KEYS_MAX / 2) - 1;
    }

    /// Runs every record. No client of this entry waits here.
    pub(super) fn run_all(&mut self) -> Result<(), Unreadable> {
        let mut args = ArgVec::new();
        while self.run_next(&mut args, None)? {}
        Ok(())
    }

    /// Runs the records before the one at `position`. None of their clients waits here.
    pub(super) fn run_until(&mut self, position: usize) -> Result<(), Unreadable> {
        let mut args = ArgVec::new();
        while self.position < position && self.run_next(&mut args, None)? {}
        match self.position == position {
            true => Ok(()),
            false => Err("a receipt names a record that the entry does not have there".into()),
        }
    }

    /// Runs the records before those of the first segment: evictions, in `evictions` records, then
    /// the waiters.
    pub(super) fn run_preamble(&mut self, evictions: usize) -> Result<(), Unreadable> {
        for _ in 0..evictions {
            let record = self.record()?;
            if let Record::Command { args, .. } = &record {
                count(&self.machine.stats.evicted, args.len() as u64 - 1);
            }
            self.write(&record, None)?;
        }
        while self.records.next_is_about_waiters() {
            let record = self.record()?;
            self.write(&record, None)?;
        }
        Ok(())
    }

    /// Runs one segment's records, with its leader-only reads in between.
    pub(super) fn run_segment(&mut self, segment: &mut Segment) -> Result<Disposition, Unreadable> {
        if segment.report.is_none() {
            return self.run_operations(segment);
        }
        self.meter.pause();
        let mut report = segment.report.take();
        let disposition = report::collect(&mut report, || {
            let disposition = self.run_operations(segment);
            self.meter.pause();
            disposition
        });
        segment.report = report;
        disposition
    }

    fn run_operations(&mut self, segment: &mut Segment) -> Result<Disposition, Unreadable> {
        self.changes.writer = segment.client;
        if segment.blocking.is_some() {
            return self.run_blocking(segment);
        }
        let Segment { ops, reads, literals, protocol, out, ends, .. } = segment;
        let mut args = ArgVec::new();
        let mut reads = reads.reader();
        let mut literals = &literals[..];
        for op in ops.iter() {
            let before = out.len();
            match op.kind {
                OpKind::Write => {
                    for _ in 0..op.count {
                        let output = Output { protocol: *protocol, out, ends };
                        if !self.run_next(&mut args, Some(output))? {
                            return Err(too_few());
                        }
                    }
                }
                OpKind::Read => {
                    for _ in 0..op.count {
                        let record = next_read(&mut reads)?;
                        let mut output = Output { protocol: *protocol, out, ends };
                        let (keyspace, now_ms) = (&self.machine.keyspace, self.clock.now_ms);
                        // The result can be ignored: this entry carries the clock that the reads
                        // use.
                        run_read(keyspace, &record, now_ms, &mut output, &mut self.meter)?;
                    }
                }
                OpKind::Literal => {
                    let (reply, rest) = literals.split_at(op.count as usize);
                    out.extend_from_slice(reply);
                    literals = rest;
                }
            }
            if op.silent {
                out.truncate(before);
            }
        }
        Ok(Disposition::Deliver)
    }

    /// Runs the one command of a segment that may block.
    fn run_blocking(&mut self, segment: &mut Segment) -> Result<Disposition, Unreadable> {
        let Record::Command { db, args } = self.record()? else {
            return Err("the record of a blocking segment is not a single command".into());
        };
        let calls = [Call { command: known_command(&args)?, args: &args, db }];
        let (protocol, out) = (segment.protocol, &mut segment.out);
        let mut is_null = false;
        self.commands += 1;
        let mut timed = Timed::begin(&mut self.meter, &calls);
        self.machine.write(self.term, &calls, self.clock, &mut self.changes, &mut |reply| {
            is_null = reply.is_null();
            let before = out.len();
            reply.encode(protocol, out);
            timed.answered(&reply, out.len() - before);
        });
        if !is_null {
            if segment.is_silent() {
                segment.out.clear();
            }
            self.serve()?;
            return Ok(Disposition::Deliver);
        }
        out.clear();
        let later = self.machine.keyspace.later(&calls[0]);
        if let Some(later) = &later {
            let later: ArgVec<'_> = later.iter().map(Vec::as_slice).collect();
            segment.writes.clear();
            segment.writes.command(db, &later);
        }
        self.serve()?;
        Ok(Disposition::Block { is_other: later.is_some() })
    }

    fn write(&mut self, record: &Record<'a>, output: Option<Output<'_>>) -> Result<(), Unreadable> {
        match record {
            Record::Command { db, args } => self.write_command(*db, args, output)?,
            Record::Transaction { term, watched, commands } => {
                let (keyspace, now_ms) = (&self.machine.keyspace, self.clock.now_ms);
                // A key that has expired since it was watched breaks the watch.
                let has_expired = |(db, key): &(u8, &[u8])| keyspace.is_over(*db, key, now_ms);
                let broken = !watched.is_empty()
                    && (*term != self.term
                        || self.changes.contains_any(watched)
                        || watched.iter().any(has_expired));
                self.write_transaction(broken, commands, output)?;
            }
            Record::Waiter { waiter, db, args } => {
                let serving = self.changes.serving.get_or_insert_default();
                return serving.add(*waiter, *db, args.clone(), known_command(args)?);
            }
            Record::Ready { db, key } => {
                let serving = self.changes.serving.get_or_insert_default();
                serving.touched(*db, key);
            }
            Record::Effects { after, commands } => {
                self.changes.writer = self.effects_writer;
                self.has_applied_effects = self.write_effects(*after, commands)?;
                self.changes.writer = 0;
            }
        }
        self.serve()
    }

    /// Serves the waiters of the keys that the last record changed.
    pub(super) fn serve(&mut self) -> Result<(), Unreadable> {
        while let Some(serving) = &mut self.changes.serving
            && let Some((db, key)) = serving.next_changed()
        {
            let mut kind = self.machine.keyspace.kind(db, &key);
            for id in serving.waiters_for(db, &key, kind) {
                let serving = self.changes.serving.as_mut().expect("it was checked just above");
                let Some(waiter) = serving.take(id, kind) else { continue };
                if self.attempt(id, waiter)? {
                    kind = self.machine.keyspace.kind(db, &key);
                }
            }
        }
        Ok(())
    }

    /// Runs a waiter's command; returns whether it was served.
    fn attempt(&mut self, id: u64, waiter: Waiter<'a>) -> Result<bool, Unreadable> {
        let Applying { machine, changes, .. } = self;
        let changed = changes.serving.as_ref().map_or(0, |serving| serving.changes());
        let awaited = changes.awaited_changes.len();
        let forwarded = self.forwarded_waiters.get(&id).copied();
        let protocol = match forwarded {
            Some(number) => machine.batcher.receipts().encoding(number),
            None => self.is_own.then(|| machine.blocked.encoding(id)).flatten(),
        };
        let mut out = BytesMut::new();
        let (mut result, mut error) = (AttemptResult::Nothing, None);
        let call = Call { command: waiter.command, args: &waiter.args, db: waiter.db };
        self.commands += 1;
        // The time is not charged to the command that added the data.
        self.meter.pause();
        let begun = protocol.map(|_| Instant::now());
        // The change is not made by the client that added the data, so that client is notified too.
        let writer = std::mem::take(&mut changes.writer);
        let ran = machine.write(self.term, &[call], self.clock, changes, &mut |reply| {
            result = waiter.classify(&reply);
            if let Some(protocol) = protocol {
                reply.encode(protocol, &mut out);
                error = if let Reply::Error(text) = reply { Some(text.into_owned()) } else { None };
            }
        });
        changes.writer = writer;
        if !ran {
            // Its slot is moving: it keeps waiting until the new owner is known.
            result = AttemptResult::Nothing;
        }
        if result == AttemptResult::OtherType {
            let kind = |key| machine.keyspace.kind(waiter.db, key);
            if waiter.source().is_some_and(|key| waiter.accepts(kind(key))) {
                result = AttemptResult::Answered;
            } else if self.is_own && waiter.pops() {
                // An earlier key of another type hides the one with data. Redis runs the command again, for the
                // error. Here that takes another entry: replicas of every version keep the waiter during this one.
                machine.blocked.reroute_listed(id);
            }
        }
        let serving = changes.serving.as_mut().expect("the waiter was taken from there");
        if result != AttemptResult::Answered {
            serving.put_back(id, waiter, changed);
            changes.awaited_changes.truncate(awaited);
            return Ok(false);
        }
        serving.served(id, &waiter);
        if let Some(number) = forwarded {
            self.forwarded_served.push((number, out));
        } else if self.is_own
            && let Some(mut segment) = machine.blocked.take(id)
        {
            if let Some(begun) = begun {
                let (spec, time, error) = (&waiter.command.spec, begun.elapsed(), error.as_deref());
                let bytes = out.len();
                let record = || measure::record_unblocked(spec, &waiter.args, time, error, bytes);
                let logged = report::collect(&mut segment.report, record);
                segment.logged.extend(logged);
            }
            segment.out = out;
            segment.outcome = Outcome::Done;
            self.deliveries.deliver(segment);
        }
        Ok(true)
    }

    fn write_command(
        &mut self,
        db: u8,
        args: &ArgVec<'_>,
        mut output: Option<Output<'_>>,
    ) -> Result<(), Unreadable> {
        let call = Call { command: known_command(args)?, args, db };
        self.commands += 1;
        let Some(output) = &mut output else {
            self.machine.write(self.term, &[call], self.clock, &mut self.changes, &mut |_| {});
            return Ok(());
        };
        let calls = [call];
        let mut timed = Timed::begin(&mut self.meter, &calls);
        self.machine.write(self.term, &calls, self.clock, &mut self.changes, &mut |reply| {
            let bytes = output.put_write(&reply, &self.machine.keyspace, &mut self.data_bytes);
            timed.answered(&reply, bytes);
        });
        Ok(())
    }

    fn write_transaction(
        &mut self,
        broken: bool,
        commands: &[(u8, ArgVec<'_>)],
        mut output: Option<Output<'_>>,
    ) -> Result<(), Unreadable> {
        if broken {
            if let Some(output) = &mut output {
                output.put(&Reply::NullArray);
            }
            return Ok(());
        }
        let calls = calls(commands)?;
        self.commands += calls.len() as u64;
        let Some(output) = &mut output else {
            self.machine.write(self.term, &calls, self.clock, &mut self.changes, &mut |_| {});
            return Ok(());
        };
        output.open_array(calls.len());
        let mut timed = Timed::begin(&mut self.meter, &calls);
        let mut answered = calls.iter();
        self.machine.write(self.term, &calls, self.clock, &mut self.changes, &mut |reply| {
            let bytes = match answered.next().map(|call| call.command.run) {
                Some(Run::Read(_)) => output.put_read(&reply),
                _ => output.put_write(&reply, &self.machine.keyspace, &mut self.data_bytes),
            };
            timed.answered(&reply, bytes);
            output.end_reply();
        });
        Ok(())
    }
}

/// Runs one read.
fn run_read(
    keyspace: &Keyspace,
    record: &Record<'_>,
    now_ms: u64,
    output: &mut Output<'_>,
    meter: &mut Meter,
) -> Result<bool, Unreadable> {
    Ok(match record {
        Record::Command { db, args } => {
            let calls = [Call { command: expect_read(known_command(args)?)?, args, db: *db }];
            let mut timed = Timed::begin(meter, &calls);
            keyspace.read(&calls, now_ms, &mut |reply| {
                let bytes = output.put_read(&reply);
                timed.answered(&reply, bytes);
            })
        }
        Record::Transaction { commands, .. } => {
            let calls = calls(commands)?;
            for call in &calls {
                expect_read(call.command)?;
            }
            output.open_array(calls.len());
            let mut timed = Timed::begin(meter, &calls);
            keyspace.read(&calls, now_ms, &mut |reply| {
                let bytes = output.put_read(&reply);
                timed.answered(&reply, bytes);
                output.end_reply();
            })
        }
        Record::Waiter { .. } | Record::Ready { .. } | Record::Effects { .. } => {
            return Err("a read holds waiters or the effects of scripts".into());
        }
    })
}

pub(super) fn calls<'a>(
    commands: &'a [(u8, ArgVec<'_>)],
) -> Result<SmallVec<[Call<'a>; 4]>, Unreadable> {
    commands
        .iter()
        .map(|(db, args)| Ok(Call { command: known_command(args)?, args, db: *db }))
        .collect()
}

fn known_command(args: &ArgVec<'_>) -> Result<&'static Command, Unreadable> {
    let command = keyspace::lookup(args)
        // The node that proposed the entry knew the command, so it is a newer version.
        .ok_or(Unreadable::Newer)?;
    match command.run.attempt() {
        Run::Read(_) | Run::Write(_) if command.spec.accepts(args.len()) => Ok(command),
        _ => Err(format!("the log holds a malformed '{}'", command.spec.name).into()),
    }
}

fn expect_read(command: &'static Command) -> Result<&'static Command, Unreadable> {
    match command.run.attempt() {
        Run::Read(_) => Ok(command),
        _ => Err(format!("'{}' is not a read", command.spec.name).into()),
    }
}

fn next_read<'a>(records: &mut RecordReader<'a>) -> Result<Record<'a>, Unreadable> {
    let record = records.next_record().map_err(of_entry)?;
    record.ok_or_else(too_few)
}

fn too_few() -> Unreadable {
    "the batch has fewer records than its segments".into()
}

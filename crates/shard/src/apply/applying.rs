//! One entry while it is applied: the [`Store`] on which the interpreter runs its records.

use std::collections::BTreeMap;

use base::long_work;
use keyspace::entry::{EntryReader, GrowthLimits, Record, RecordReader};
use keyspace::{Allowance, Call, Clock, KeyRef, PREFETCH_KEYS_MAX, Shortage};
use metrics::Meter;
use metrics::stats::count;
use parking_lot::MutexGuard;
use raft::Unreadable;
use resp::ArgVec;
use smallvec::SmallVec;

use super::ShardMachine;
use super::changes::Changes;
use super::forwarded::Forwarded;
use crate::client_events::ClientEvents;
use crate::interpreter::{self, OnReply, ReadStore, Store, known_command, too_few};
use crate::request::{Deliveries, Segment};
use crate::unreadable::of_entry;
use crate::watch::Changed;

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
    /// The keys, for the history of watches.
    pub(super) changed: Option<Changed>,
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
    pub(super) index: u64,
    records: RecordReader<'a>,
    pub(super) changes: Changes<'a>,
    /// This process proposed the entry, so its segments and the waiters that it lists are here.
    pub(super) is_own: bool,
    /// Segments that have their replies.
    pub(super) deliveries: Deliveries,
    /// Commands run so far.
    pub(super) commands: u64,
    /// Records to run before the next prefetch.
    prefetched: usize,
    /// Records begun so far.
    position: usize,
    /// Whether the entry has found the state that its leader expected, and all its writes have run; `None` if it does
    /// not say what it follows.
    pub(super) is_as_expected: Option<bool>,
    _entry_lock: MutexGuard<'a, ()>,
    /// Whether the entry has effects of scripts, and they were applied.
    pub(super) has_applied_effects: bool,
    /// The client of this node whose scripts alone made the effects in another leader's entry, or 0.
    pub(super) effects_writer: u64,
    /// The listed waiters whose replies this replica keeps.
    pub(super) forwarded_waiters: BTreeMap<u64, Forwarded<'a>>,
    /// Those requests that were served, with their replies.
    pub(super) forwarded_served: Vec<(Forwarded<'a>, crate::request::Replies)>,
}

impl<'a> Applying<'a> {
    /// `is_own`: this process proposed the entry, and its segments wait here.
    pub(super) fn new(
        machine: &'a ShardMachine,
        reader: &EntryReader<'a>,
        (term, index): (u64, u64),
        is_own: bool,
    ) -> Applying<'a> {
        let entry_lock = machine.keyspace.lock_entry();
        let changes = Changes::new(machine, reader.has_watched());
        Applying {
            machine,
            clock: reader.clock(),
            term,
            index,
            records: reader.records(),
            changes,
            is_own,
            deliveries: Deliveries::default(),
            commands: 0,
            prefetched: 0,
            position: 0,
            is_as_expected: reader.follows().map(|seed| seed == machine.keyspace.last_seed()),
            _entry_lock: entry_lock,
            has_applied_effects: false,
            effects_writer: 0,
            forwarded_waiters: BTreeMap::new(),
            forwarded_served: Vec::new(),
        }
    }

    /// Sets the time back if the entry is far behind it, and gives the entry's commands their allowance.
    pub(super) fn begin(&mut self, growth: GrowthLimits) {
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
        keyspace.begin_entry(growth);
    }

    /// Ends the entry. Fails if a record was not run.
    pub(super) fn end(mut self) -> Result<(Applied, Deliveries), Unreadable> {
        match self.records.next_record() {
            Ok(None) => {
                if let Some(is_as_expected) = self.is_as_expected {
                    // See `EntryReader::follows`.
                    let seed = self.clock.seed;
                    self.machine.keyspace.end_entry(if is_as_expected { seed } else { !seed });
                }
                let Changes {
                    changed, awaited_changes, client_events, count: changes, stream, ..
                } = self.changes;
                if let Some(stream) = stream {
                    self.machine.psync.end_entry(stream);
                }
                let applied = Applied {
                    commands: self.commands,
                    changes,
                    changed,
                    awaited_changes,
                    client_events,
                };
                Ok((applied, self.deliveries))
            }
            Ok(Some(_)) => Err("the entry has more records than its batch".into()),
            Err(bad) => Err(of_entry(bad)),
        }
    }

    /// Runs calls as one write; returns whether they ran.
    #[inline]
    pub(super) fn run(&mut self, calls: &[Call<'_>], reply: OnReply<'_>) -> bool {
        let ran = self.machine.write(self.term, calls, self.clock, &mut self.changes, reply);
        if !ran {
            self.note_unexpected();
        }
        ran
    }

    /// Notes that a write did not run, though scripts may have counted on it.
    pub(super) fn note_unexpected(&mut self) {
        self.is_as_expected = self.is_as_expected.map(|_| false);
    }

    /// The next record. Fails if there is none.
    #[inline]
    pub(super) fn record(&mut self) -> Result<Record<'a>, Unreadable> {
        self.writes().next_record().map_err(of_entry)?.ok_or_else(too_few)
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
        while interpreter::run_write(self, &mut args, None)? {}
        Ok(())
    }

    /// Runs the records before the one at `position`. None of their clients waits here.
    pub(super) fn run_until(&mut self, position: usize) -> Result<(), Unreadable> {
        let mut args = ArgVec::new();
        while self.position < position && interpreter::run_write(self, &mut args, None)? {}
        match self.position == position {
            true => Ok(()),
            false => Err("a receipt names a record that the entry does not have there".into()),
        }
    }

    /// Runs the records before those of the first request: evictions, in `evictions` records, then
    /// the waiters.
    pub(super) fn run_preamble(&mut self, evictions: usize) -> Result<(), Unreadable> {
        for _ in 0..evictions {
            let record = self.record()?;
            if let Record::Command { args, .. } = &record {
                count(&self.machine.metrics.stats.evicted, args.len() as u64 - 1);
            }
            interpreter::write_record(self, record, None)?;
            self.serve(None)?;
        }
        while self.records.next_is_about_waiters() {
            interpreter::run_write(self, &mut ArgVec::new(), None)?;
        }
        Ok(())
    }

    /// Runs the records of a segment whose client waits here, with its reads in between.
    pub(super) fn run_segment(
        &mut self,
        Segment { request, response, .. }: &mut Segment,
        meter: &mut Meter,
    ) -> Result<Disposition, Unreadable> {
        self.changes.writer = request.client;
        if request.blocking().is_some() {
            return interpreter::measured(response, meter, |response, meter| {
                self.run_blocking(request, response, meter)
            });
        }
        let data = Some(&*self.machine.keyspace);
        let memory = &self.machine.memory;
        interpreter::run(self, data, (request, response), (meter, memory))
            .map(|()| Disposition::Deliver)
    }
}

impl ReadStore for Applying<'_> {
    type Error = Unreadable;

    fn read(&mut self, calls: &[Call<'_>], reply: OnReply<'_>) -> Result<(), Unreadable> {
        // The answers are settled, since this entry carries the time that they use.
        self.machine.keyspace.read(calls, self.clock.now_ms, reply);
        Ok(())
    }
}

impl<'a> Store<'a> for Applying<'a> {
    const IS_DRAFT: bool = false;

    #[inline]
    fn writes(&mut self) -> &mut RecordReader<'a> {
        self.position += 1;
        match self.prefetched.checked_sub(1) {
            Some(left) => self.prefetched = left,
            None => self.prefetch(),
        }
        &mut self.records
    }

    #[inline]
    fn write(&mut self, calls: &[Call<'_>], reply: OnReply<'_>) -> Result<(), Unreadable> {
        self.commands += calls.len() as u64;
        let keyspace = &self.machine.keyspace;
        // It was admitted before a machine became full. The reserve is for those who drain the queues.
        let is_late = keyspace.is_memory_full()
            && calls.iter().any(|call| Shortage::Memory.refuses(call.command.spec.flags));
        let bytes_before = is_late.then(|| keyspace.lasting_bytes());
        self.run(calls, reply);
        if let Some(bytes) = bytes_before {
            keyspace.exempt_from_reserve(keyspace.lasting_bytes().saturating_sub(bytes));
        }
        Ok(())
    }

    fn term(&self) -> u64 {
        self.term
    }

    fn has_changed(&self, keys: &[(u8, &[u8])]) -> bool {
        let (keyspace, now_ms) = (&self.machine.keyspace, self.clock.now_ms);
        self.changes.contains_any(keys)
            || keys.iter().any(|(db, key)| keyspace.is_over(*db, key, now_ms))
    }

    fn run_leaders_record(&mut self, record: Record<'a>) -> Result<(), Unreadable> {
        match record {
            Record::Waiter { waiter, db, args } => {
                let command = known_command(&args, false)?;
                self.changes.serving.get_or_insert_default().add(waiter, db, args, command)?;
            }
            Record::Ready { db, key } => {
                self.changes.serving.get_or_insert_default().touched(db, key)
            }
            Record::Effects { after, commands } => {
                self.changes.writer = self.effects_writer;
                self.has_applied_effects = self.write_effects(after, &commands)?;
                self.changes.writer = 0;
            }
            Record::Command { .. } | Record::Transaction { .. } => {
                unreachable!("the interpreter runs the records of clients")
            }
        }
        Ok(())
    }

    #[inline]
    fn after_write(&mut self, meter: Option<&mut Meter>) -> Result<(), Unreadable> {
        if self.changes.serving.is_some() { self.serve(meter) } else { Ok(()) }
    }
}

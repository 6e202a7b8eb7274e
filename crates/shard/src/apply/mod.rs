//! The shard's state machine: applies committed entries to the keyspace and sends the replies.
//!
//! Invariants: every replica runs the same records in the same order with the same clock. Only
//! replies and the leader's reads differ, and these change nothing. An entry that cannot be decoded
//! stops the node, since skipping it would make this replica differ from the others.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use base::level;
use base::long_work;
use cluster::migration::{Effect, MoveId, Step};
use keyspace::entry::EntryReader;
use keyspace::slot::{SLOTS, slot_of};
use keyspace::{Call, Clock, Keyspace};
use memory::Memory;
use metrics::stats::count;
use metrics::{Meter, Metrics};
use prost::Message;
use proto::transaction::{Move, Records};
use raft::{Committed, Level, Machine, Pinned, UnitId, Unreadable};
use resp::Reply;
use settings::Settings;
use transaction::Scope;

use self::applying::{Applying, Disposition};
use self::changes::Changes;
use self::pacing::Pacing;
pub(crate) use self::skipping::SkippingMachine;
use crate::across::{Across, LEDGER_UNIT, Queued, Stored};
use crate::blocked::{Blocked, Listed};
use crate::client_events::{AppliedEntry, ClientNotifier, NoClients, TrackingProgress};
use crate::consistency::Consistency;
use crate::large_writes::{PART_BYTE, PinnedStage, STAGE_UNIT, Shortened, Stage};
use crate::long_commands::copying;
use crate::propose::{Batcher, InFlight, Parts, Quorum};
use crate::psync::PsyncFeed;
use crate::receipts::Receipts;
use crate::request::{Deliveries, Outcome, Segment};
use crate::scripts::Scripts;
use crate::slots::{PinnedSlots, Restoring, SLOTS_UNIT, Slots};
use crate::unreadable::{of_entry, of_unit};
use crate::watch::Watches;
use crate::witness::{INHERITANCE_BYTE, PinnedReplies, WITNESS_UNIT, Witness};

mod across;
mod applying;
mod blocking;
mod changes;
mod drafted;
mod forwarded;
mod pacing;
mod serving;
mod skipping;

/// See the module's documentation.
pub(crate) struct ShardMachine {
    /// The data.
    pub keyspace: Arc<Keyspace>,
    /// Replies to requests from other nodes.
    pub witness: Arc<Witness>,
    /// The batches in flight, whose clients wait for replies.
    pub batcher: Arc<Batcher>,
    /// This node's segments that are on their way into the log through another node.
    pub receipts: Arc<Receipts>,
    /// Where scripts run, once the node has started.
    pub scripts: Arc<OnceLock<Scripts>>,
    /// Transactions across shards.
    pub across: Arc<Across>,
    /// The parts of a large write.
    pub stage: Arc<Stage>,
    /// The watched keys.
    pub watches: Arc<Watches>,
    /// The blocked clients.
    pub blocked: Arc<Blocked>,
    /// The slots that the shard owns, and those that are moving.
    pub slots: Arc<Slots>,
    /// Whether clients cache keys, and which entry they have seen.
    pub tracking: Arc<TrackingProgress>,
    /// Tells this node's clients what changed.
    pub notifier: Arc<dyn ClientNotifier>,
    /// The commands for servers that follow by PSYNC.
    pub psync: Arc<PsyncFeed>,
    /// Compares the data with the other replicas'.
    pub consistency: Arc<Consistency>,
    /// The measurements.
    pub metrics: Arc<Metrics>,
    /// The memory of the process.
    pub memory: Arc<Memory>,
    /// Slows writes down for checkpoints.
    pub pacing: Pacing,
}

impl Machine for ShardMachine {
    fn apply(&self, entry: Committed<'_>) -> Result<(), Unreadable> {
        self.consistency.before_entry(entry.index);
        self.tracking.begin(entry.index);
        let (is_step, mut bytes) = (Step::is_step(entry.payload), entry.payload.len());
        if is_step {
            self.apply_step(&entry)?;
        } else if let [INHERITANCE_BYTE, replies @ ..] = &entry.payload[..] {
            self.witness.restore_unit(replies)?;
        } else if entry.payload[0] == PART_BYTE {
            self.stage.add(entry.payload)?;
            self.tracking.end(entry.index);
            // Its bytes are paced with their write.
            return Ok(());
        } else if let Some(shortened) = Shortened::of(entry.payload)? {
            bytes += self.stage.bytes();
            self.apply_shortened(&entry, &shortened)?;
        } else {
            copying(self.across.prepared_bytes_max(), || self.apply_commands(&entry))?;
        }
        self.tracking.end(entry.index);
        self.keyspace.relieve_indexes();
        let later_steps = || self.slots.awaited_steps().saturating_sub(is_step.into());
        let in_flight = || self.batcher.flights.count() + later_steps();
        self.pacing.after_entry(&self.keyspace, bytes, self.witness.bytes(), in_flight);
        Ok(())
    }

    fn pin(&self, since: Option<u64>) -> Box<dyn Pinned> {
        let changes = self.metrics.stats.changes.load(Ordering::Relaxed);
        self.metrics.stats.changes_pinned.store(changes, Ordering::Relaxed);
        let has_ledger =
            !self.slots.is_standalone() && self.keyspace.level() >= level::TRANSACTIONS;
        let ledger = has_ledger
            .then(|| self.across.look(|state| state.participant.ledger.records()).encode_to_vec());
        let has_level_5 = !self.slots.is_standalone() && self.keyspace.level() >= level::HEALTH;
        Box::new(PinnedShard {
            keyspace: self.keyspace.pin(since),
            slots: self.slots.pin(),
            ledger,
            replies: has_level_5.then(|| self.witness.pin()),
            stage: has_level_5.then(|| self.stage.pin()),
        })
    }

    fn restore(&self, units: &mut raft::Units<'_>) -> Result<(), Unreadable> {
        self.consistency.begin_replacing();
        self.slots.begin_restoring();
        self.watches.break_all();
        self.batcher.flights.begin_restoring();
        self.receipts.begin_restoring();
        self.witness.missed_through(u64::MAX);
        let _replacing = self.psync.begin_replacing();
        let had_data = self.keyspace.stored_bytes() > 0;
        self.keyspace.clear();
        self.stage.clear();
        if had_data {
            // This thread cannot use what others have allocated.
            pacing::release_memory();
        }
        self.across.change(|state| state.participant.clear());
        self.metrics.stats.units_loaded.store(0, Ordering::Relaxed);
        self.metrics.stats.units.store(units.size_hint().0 as u64, Ordering::Relaxed);
        let mut restoring = Restoring::default();
        for unit in units {
            let (unit, mut bytes) = unit?;
            count(&self.metrics.stats.units_loaded, 1);
            if unit == LEDGER_UNIT {
                let ledger = Records::decode(bytes::Bytes::from(bytes.join()?));
                for record in ledger.map_err(|bad| format!("the ledger: {bad}"))?.records {
                    self.across.apply(record)?;
                }
                continue;
            }
            if unit == WITNESS_UNIT {
                self.witness.restore_unit(&bytes.join()?)?;
                continue;
            }
            if unit == STAGE_UNIT {
                self.stage.restore_unit(bytes)?;
                continue;
            }
            if unit >= SLOTS_UNIT {
                let databases = self.keyspace.databases();
                self.slots.restore_unit(&mut restoring, unit, bytes, databases)?;
                continue;
            }
            self.keyspace.load_pieces(unit, bytes.len, &mut bytes.pieces).map_err(of_unit)?;
        }
        self.slots.restored(restoring)?;
        Ok(())
    }

    fn bytes(&self) -> u64 {
        (self.keyspace.stored_bytes() + self.slots.staging_bytes() + self.stage.bytes()) as u64
    }

    fn set_followers_memory(&self, spare_bytes: Option<u64>) {
        let spare_bytes = spare_bytes.and_then(|bytes| usize::try_from(bytes).ok());
        self.keyspace.set_followers_memory(spare_bytes.unwrap_or(usize::MAX));
    }

    fn set_disk_full(&self, is_full: bool) {
        self.keyspace.set_disk_full(is_full);
    }

    fn restored(&self, last: u64) {
        // The keys that changed in between are not known.
        self.notifier.state_replaced(last);
        self.consistency.replaced(last);
        self.witness.missed_through(last);
        self.receipts.restored(last, |id, lane| self.witness.response(id, lane));
        self.watches.history.add(last, None);
    }

    fn set_level(&self, level: Level) {
        self.keyspace.set_level(level);
    }

    fn raise_level(&self, from: Level, to: Level) {
        self.keyspace.raise_level(from, to);
    }
}

impl ShardMachine {
    /// A machine without data and without clients. `boot` is a random number that identifies this process.
    pub(crate) fn new(
        boot: u64,
        (databases, slots): (u8, Slots),
        settings: Arc<Settings>,
        (metrics, memory): (Arc<Metrics>, Arc<Memory>),
    ) -> ShardMachine {
        let (keyspace, slots) = (Arc::new(Keyspace::new(databases)), Arc::new(slots));
        let blocked = Arc::new(Blocked::new(metrics.clone()));
        let (across, scripts) = (Arc::<Across>::default(), Arc::<OnceLock<Scripts>>::default());
        let stage = Arc::<Stage>::default();
        let batcher = Batcher::new(Parts {
            boot,
            stage: stage.clone(),
            keyspace: keyspace.clone(),
            slots: slots.clone(),
            blocked: blocked.clone(),
            across: across.clone(),
            settings: settings.clone(),
            metrics: metrics.clone(),
            memory: memory.clone(),
            quorum: Arc::new(Quorum::new(settings.clone())),
            scripts: scripts.clone(),
        });
        ShardMachine {
            pacing: Pacing::new(settings, memory.clone()),
            memory,
            across,
            stage,
            batcher: Arc::new(batcher),
            receipts: Arc::new(Receipts::new(boot)),
            scripts,
            consistency: Arc::new(Consistency::new(keyspace.clone(), slots.clone())),
            keyspace,
            blocked,
            slots,
            watches: Arc::default(),
            witness: Arc::default(),
            tracking: Arc::default(),
            notifier: Arc::new(NoClients),
            psync: Arc::default(),
            metrics,
        }
    }

    /// Runs an entry with the staged records. Without them, it is skipped like one of another term.
    fn apply_shortened(
        &self,
        entry: &Committed<'_>,
        shortened: &Shortened<'_>,
    ) -> Result<(), Unreadable> {
        if let Some(payload) = &self.stage.complete(shortened) {
            // Raft has seen only a short entry.
            return long_work::run(|| self.apply_commands(&Committed { payload, ..*entry }));
        }
        self.batcher.flights.skipped(EntryReader::new(shortened.rest).map_err(of_entry)?.origin());
        Ok(())
    }

    /// Runs the commands of an entry.
    fn apply_commands(&self, entry: &Committed<'_>) -> Result<(), Unreadable> {
        let reader = EntryReader::new(entry.payload).map_err(of_entry)?;
        let origin = reader.origin();
        count(&self.metrics.stats.entries, 1);
        self.witness.sees_term(entry.term);
        if reader.fence().is_some_and(|term| term != entry.term) {
            self.batcher.flights.skipped(origin);
            return Ok(());
        }
        let mut flight = self.batcher.flights.take(origin);
        let records =
            flight.as_mut().map(|flight| std::mem::take(&mut flight.records)).unwrap_or_default();
        let is_ours = flight.is_some();
        let mut applying =
            Applying::new(self, &reader, (entry.term, entry.index), flight.is_some());
        applying.begin(reader.growth_limits());
        if !reader.across().is_empty() {
            applying.apply_across(entry.payload.slice_ref(reader.across()))?;
        }
        let (mut meter, mut published) = (Meter::new(self.metrics.clone()), Vec::new());
        let listed = match flight {
            None if !reader.receipts().is_empty() => {
                applying.run_forwarded(reader.receipts(), &mut meter)?;
                None
            }
            None => {
                applying.run_all()?;
                None
            }
            Some(InFlight { evictions, drafted, plain, listed, messages, .. }) => {
                applying.run_preamble(evictions)?;
                if !drafted.is_empty() {
                    applying.apply_drafted(drafted)?;
                    match applying.has_applied_effects {
                        true => published = messages,
                        // Later scripts would be dropped too, for as long as entries follow each other.
                        false => self.batcher.drain(),
                    }
                }
                for mut segment in plain {
                    let disposition = applying.run_segment(&mut segment, &mut meter)?;
                    self.dispose(segment, disposition, entry, &mut applying.deliveries);
                }
                Some((origin.batch, listed))
            }
        };
        meter.pause();
        let (applied, mut deliveries) = applying.end()?;
        count(&self.metrics.stats.writes, applied.commands);
        count(&self.metrics.stats.changes, applied.changes);
        self.watches.history.add(entry.index, applied.changed);
        self.update_waiters(applied.awaited_changes, listed, &mut deliveries);
        // Before the replies: a client that sees a write as done may expect other clients to know
        // of it.
        if !applied.client_events.is_empty() {
            let (term, index, level) = (entry.term, entry.index, self.keyspace.level());
            self.notifier
                .notify(applied.client_events, AppliedEntry { term, index, level, is_ours });
        }
        self.scripts.get().inspect(|scripts| scripts.publish(&published));
        if !reader.across().is_empty() {
            self.across.change(|state| state.participant.entry_applied());
        }
        match is_ours {
            true => self.answer(records, deliveries),
            false => deliveries.flush(),
        }
        Ok(())
    }

    /// Delivers the replies of a segment that has run, or lets it wait.
    fn dispose(
        &self,
        mut segment: Box<Segment>,
        disposition: Disposition,
        entry: &Committed<'_>,
        deliveries: &mut Deliveries,
    ) {
        segment.response.index = entry.index;
        segment.response.outcome = Outcome::Done;
        let blocked = match disposition {
            Disposition::Deliver => {
                self.witness.note_own(&segment, entry.index);
                Err(segment)
            }
            Disposition::Block { is_other } => {
                // It is logged when the command is served.
                segment.response.logged.clear();
                (segment.place, segment.response.held) = (None, None);
                self.blocked.block(segment, is_other, entry.term)
            }
        };
        if let Err(segment) = blocked {
            deliveries.deliver(segment);
        }
    }

    /// Answers when the messages up to this entry are with their subscribers. Whatever is published because of an
    /// answer, at any node or shard, then arrives after them.
    fn answer(&self, records: Vec<Queued>, mut deliveries: Deliveries) {
        let answer = move || {
            records.into_iter().for_each(|queued| queued.answer(Stored::Applied));
            deliveries.flush();
        };
        match self.notifier.is_delivering() {
            true => self.notifier.after_delivery(Box::new(answer)),
            false => answer(),
        }
    }

    /// Applies a change to the shard's slots. Waiters for keys of slots that are now another
    /// shard's are rerouted.
    fn apply_step(&self, entry: &Committed<'_>) -> Result<(), Unreadable> {
        let step = Step::decode(entry.payload).map_err(|bad| match bad.is_newer() {
            true => Unreadable::Newer,
            false => format!("a step {bad}").into(),
        })?;
        count(&self.metrics.stats.entries, 1);
        if let Step::Freeze { id } = &step
            && let Some(slots) =
                self.slots.look(|group| group.outgoing().get(id).map(|given| given.slots.clone()))
            && self.across.look(|state| state.participant.locks.is_prepared(&Scope::Slots(slots)))
        {
            // Its proposer waited for the locks in an earlier term. The attempt fails, and is repeated.
            return Ok(());
        }
        let _replacing = self.psync.begin_replacing();
        let targets: Vec<(MoveId, u32)> = self
            .slots
            .look(|group| group.outgoing().iter().map(|(id, given)| (*id, given.to)).collect());
        let by = |id: MoveId| {
            let to = targets.iter().find(|(of, _)| *of == id).map_or(0, |(_, to)| *to);
            Move { migration: id.migration, number: id.number, to }
        };
        let effect = long_work::run(|| self.slots.apply(&step, entry.term, &self.keyspace));
        debug_assert!(self.serves_only_own_slots(), "the log decides which slots are served");
        // The held segments check again who owns their slots.
        self.batcher.wake();
        match effect {
            Effect::Exporting(..) => {
                let mut deliveries = Deliveries::default();
                self.blocked.reroute_segments(
                    |segment| self.slots.is_spanned_by(&segment.request),
                    &mut deliveries,
                );
                deliveries.flush();
            }
            Effect::Frozen(_, slots) => self.notifier.slots_frozen(&slots),
            Effect::Activated(id, slots) => {
                self.watches.history.add_move(entry.index, by(id), &slots, true)
            }
            Effect::Reclaimed(_) => self.watches.history.add(entry.index, None),
            Effect::Released(id, slots) => {
                self.watches.history.add_move(entry.index, by(id), &slots, false);
                let is_gone = |key: &[u8]| slots.contains(slot_of(key));
                self.watches.break_matching(is_gone);
                self.notifier.slots_gone(&slots);
                let mut deliveries = Deliveries::default();
                self.blocked.reroute(is_gone, &mut deliveries);
                deliveries.flush();
            }
            _ => {}
        }
        Ok(())
    }

    fn serves_only_own_slots(&self) -> bool {
        let mut served = (0..SLOTS).filter(|slot| self.slots.gate().serves(*slot));
        self.slots.is_standalone()
            || self.slots.look(|group| served.all(|slot| group.owned().contains(slot)))
    }

    /// Runs a write from an entry of `term`; returns whether it ran. If it touches a slot that the
    /// shard does not own, every call is answered with an error instead.
    fn write(
        &self,
        term: u64,
        calls: &[Call<'_>],
        clock: Clock,
        changes: &mut Changes<'_>,
        reply: &mut dyn FnMut(Reply<'_>),
    ) -> bool {
        if self.slots.is_moving() {
            return self.slots.write(&self.keyspace, term, calls, clock, changes, reply);
        }
        match changes.stream.take() {
            None => self.keyspace.write(calls, clock, changes, reply),
            Some(mut stream) => {
                self.keyspace.write_streamed(calls, clock, changes, reply, &mut stream);
                changes.stream = Some(stream);
            }
        }
        true
    }

    /// Marks changed keys as ready if blocked clients that this entry did not list wait for them.
    /// Listed clients that were not served keep waiting.
    fn update_waiters(
        &self,
        mut awaited_changes: Vec<(u8, Vec<u8>)>,
        listed: Option<(u64, Listed)>,
        deliveries: &mut Deliveries,
    ) {
        awaited_changes.sort_unstable();
        awaited_changes.dedup();
        let batch = listed.as_ref().map(|(batch, _)| *batch);
        let update = |(db, key): &(u8, Vec<u8>), is_changed| {
            self.blocked.update_ready_key((*db, key), &self.keyspace, batch, is_changed);
        };
        awaited_changes.iter().for_each(|key| update(key, true));
        if let Some((_, listed)) = &listed {
            listed.ready_keys.iter().for_each(|key| update(key, false));
            self.blocked.release(listed, deliveries);
        }
        if self.blocked.has_ready_keys() {
            self.batcher.wake();
        }
    }
}

struct PinnedShard {
    keyspace: keyspace::Pin,
    slots: PinnedSlots,
    ledger: Option<Vec<u8>>,
    replies: Option<PinnedReplies>,
    stage: Option<PinnedStage>,
}

impl Pinned for PinnedShard {
    fn epoch(&self) -> u64 {
        self.keyspace.epoch()
    }

    fn write_unit(&mut self, write: &mut dyn FnMut(UnitId, &[u8])) -> Option<UnitId> {
        let unit = self.keyspace.write_unit(write).or_else(|| self.slots.write_unit(write));
        unit.or_else(|| {
            write(LEDGER_UNIT, &self.ledger.take()?);
            Some(LEDGER_UNIT)
        })
        .or_else(|| Some(self.replies.take()?.write_unit(write)))
        .or_else(|| Some(self.stage.take()?.write_unit(write)))
    }
}

#[cfg(test)]
mod tests;

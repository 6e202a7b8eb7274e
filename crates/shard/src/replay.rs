//! Brings a shard's data back to a moment, from a checkpoint and the entries after it, without a cluster.
//!
//! Invariant: this runs the same code as a replica, so the result is what the shard had.

use std::sync::Arc;

use bytes::Bytes;
use cluster::migration::{SlotSet, Step};
use keyspace::entry::{EntryReader, Record, RecordReader};
use keyspace::slot::SLOTS;
use keyspace::{Allowance, Clock, Keyspace, NoObserver, RdbTarget, RdbWriter};
use raft::{ArchivedEntry, Level, Position, StorageError, UnitId, Unreadable};
use transaction::BatchId;

use crate::across::Across;
use crate::apply::ShardMachine;
use crate::interpreter::calls;
use crate::large_writes::without_parts;
use crate::slots::{SlotState, Slots};
use crate::unreadable::of_entry;

/// When an entry was proposed, in Unix milliseconds; `None`: it does not say.
pub fn time_of(payload: &Bytes) -> Option<u64> {
    if Step::is_step(payload) {
        return Step::time_ms(payload);
    }
    EntryReader::new(without_parts(payload)).ok().map(|entry| entry.clock().now_ms)
}

/// A shard's data on the way to a moment.
pub struct Replay {
    entries: raft::Replay,
    keyspace: Arc<Keyspace>,
    slots: Arc<Slots>,
    across: Arc<Across>,
}

impl Replay {
    /// Restores a checkpoint, to apply the entries after it.
    pub fn begin(
        is_clustered: bool,
        databases: u8,
        (at, level): (Position, Level),
        units: &mut dyn Iterator<Item = Result<(UnitId, Vec<u8>), Unreadable>>,
    ) -> Result<Replay, StorageError> {
        let slots = if is_clustered { Slots::clustered() } else { Slots::standalone() };
        // No entry is this process' own, so nobody waits for its replies.
        let machine = ShardMachine::new(0, (databases, slots), Arc::default(), Default::default());
        let (keyspace, slots) = (machine.keyspace.clone(), machine.slots.clone());
        let across = machine.across.clone();
        let mut units = units.map(|unit| unit.map(|(unit, bytes)| (unit, bytes.into())));
        let entries = raft::Replay::begin(Arc::new(machine), at, level, &mut units)?;
        Ok(Replay { entries, keyspace, slots, across })
    }

    /// Applies the next entry.
    pub fn apply(&mut self, entry: &ArchivedEntry) -> Result<(), StorageError> {
        self.entries.apply(entry)
    }

    /// The last entry that was applied.
    pub fn at(&self) -> Position {
        self.entries.at()
    }

    /// The state of each slot: a frozen one was being handed over to another shard.
    pub fn slots(&self) -> Vec<SlotState> {
        (0..SLOTS).map(|slot| self.slots.gate().state(slot)).collect()
    }

    /// The slots that were being given to other shards.
    pub fn outgoing(&self) -> SlotSet {
        let mut slots = SlotSet::default();
        self.slots
            .look(|group| group.outgoing().values().for_each(|given| slots.add(&given.slots)));
        slots
    }

    /// The batches of transactions across shards that were committed here, and may be only prepared elsewhere.
    pub fn committed(&self) -> Vec<BatchId> {
        self.across.look(|state| state.participant.ledger.committed().collect())
    }

    /// The batches that were prepared here, each with the shard that decides.
    pub fn prepared(&self) -> Vec<(BatchId, u32)> {
        self.across.prepared()
    }

    /// Applies the effects of one of them, which its home had committed. No entry may follow.
    pub fn finish(&mut self, id: BatchId) -> Result<(), Unreadable> {
        let effects = self.across.effects(id).unwrap_or_default();
        let record = RecordReader::new(&effects.commands).next_record().map_err(of_entry)?;
        let Some(Record::Effects { commands, .. }) = record else { return Ok(()) };
        self.keyspace.replace_allowance(Allowance::UNLIMITED);
        self.keyspace.fix_write_time(Some(effects.now_ms));
        let clock = Clock { now_ms: effects.now_ms, seed: self.keyspace.last_seed() };
        self.keyspace.write(&calls(&commands, false)?, clock, &mut NoObserver, &mut |_| {});
        Ok(())
    }

    /// Writes the keys as an RDB file for a restore, those of frozen slots too.
    pub fn into_rdb(self) -> RdbWriter {
        let owned = self.slots().iter().map(|state| *state != SlotState::Foreign).collect();
        let pin = self.keyspace.pin(None);
        RdbWriter::new(pin, self.keyspace.databases(), owned, RdbTarget::default())
            .only_for_ringfort()
    }
}

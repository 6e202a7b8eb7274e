//! The data of this shard's slots on this replica, as the steps in the group's log change it.
//!
//! Incoming slots are collected in separate keyspaces (`staging`). The process that proposed an export sends the
//! outgoing slots (`export`). No replica runs a command on a slot that the group does not own. While no slots move,
//! all of this costs one check of a flag for each write.
//!
//! Invariants: everything but exports is part of the replicated state, and of its checkpoints (`units`); the gate's
//! slot states change only here, where entries are applied.

mod export;
mod gate;
mod source;
mod staging;
#[cfg(test)]
mod tests;
mod units;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use base::level;
use cluster::migration::{Effect, End, GroupSlots, MoveId, Refused, SlotSet, Standing, Step};
use cluster::topology::Topology;
use keyspace::command::Flags;
use keyspace::{Call, Clock, Keyspace, Observer, UnitId, kept_replies_unit, slot_unit};
use parking_lot::Mutex;
use resp::Reply;

pub(crate) use self::export::{Export, Next};
pub(crate) use self::gate::NEXT_BATCH;
pub use self::gate::{SlotGate, SlotState};
use self::staging::Staging;
pub(crate) use self::units::{PinnedSlots, Restoring, SLOTS_UNIT};
use crate::request::Request;
use metrics::stats::count;

/// Reply to a write that was logged after its slot was frozen. Should be unreachable: the proposer holds such
/// writes back.
const NOT_OWNED: Reply<'static> = Reply::error("TRYAGAIN the slot is moving to another shard");

/// See the module's documentation.
pub(crate) struct Slots {
    gate: SlotGate,
    /// A standalone node: no slot is ever claimed or moved.
    alone: AtomicBool,
    /// Slots move or have moved recently, so every write is checked.
    moving: AtomicBool,
    /// A snapshot is replacing all data.
    restoring: AtomicBool,
    inner: Mutex<Inner>,
    /// Expected and running exports.
    exports: Mutex<Vec<Weak<Export>>>,
    /// Writes that were not run, since their slots were not owned.
    refused: AtomicU64,
    /// Shared with each [`AwaitedStep`].
    awaited_steps: Arc<()>,
}

/// Counts a step of another shard that this node has proposed, until it is dropped.
pub(crate) struct AwaitedStep {
    _count: Arc<()>,
}

/// The replicated state.
#[derive(Default)]
struct Inner {
    group: GroupSlots,
    staging: BTreeMap<MoveId, Staging>,
    /// By staging index: units that may still be in a checkpoint.
    used_indexes: BTreeMap<u32, UsedUnits>,
}

/// The units of some slots in several databases.
#[derive(Default)]
struct UsedUnits {
    slots: SlotSet,
    databases: u8,
}

impl UsedUnits {
    fn units(&self) -> impl Iterator<Item = UnitId> {
        self.slots.iter().flat_map(|slot| {
            let in_databases = (0..self.databases).map(move |db| slot_unit(db, slot));
            in_databases.chain([kept_replies_unit(slot)])
        })
    }
}

impl Slots {
    /// The slots of a standalone node, which always owns all.
    pub(crate) fn standalone() -> Slots {
        Slots::of(SlotGate::standalone(), true)
    }

    /// The slots of a shard in a cluster: none before its first claim.
    pub(crate) fn clustered() -> Slots {
        Slots::of(SlotGate::clustered(), false)
    }

    fn of(gate: SlotGate, alone: bool) -> Slots {
        Slots {
            gate,
            alone: AtomicBool::new(alone),
            moving: AtomicBool::new(false),
            restoring: AtomicBool::new(false),
            inner: Mutex::default(),
            exports: Mutex::default(),
            refused: AtomicU64::new(0),
            awaited_steps: Arc::default(),
        }
    }

    /// To be kept until the step is applied.
    pub(crate) fn await_step(&self) -> AwaitedStep {
        AwaitedStep { _count: self.awaited_steps.clone() }
    }

    /// How many [`AwaitedStep`]s there are.
    pub(crate) fn awaited_steps(&self) -> usize {
        Arc::strong_count(&self.awaited_steps) - 1
    }

    /// Whether these are the slots of a standalone node.
    pub(crate) fn is_standalone(&self) -> bool {
        self.alone.load(Ordering::Relaxed)
    }

    /// A standalone node becomes the first shard of a cluster. It goes on serving all slots, and will claim them.
    pub(crate) fn join_cluster(&self) {
        self.alone.store(false, Ordering::Relaxed);
    }

    /// Whether commands may run on these slots.
    #[inline]
    pub(crate) fn gate(&self) -> &SlotGate {
        &self.gate
    }

    /// The shard that serves a slot, as far as this replica of `shard` knows. What its own group has received or
    /// given away takes precedence over the topology, which learns of it later.
    pub(crate) fn owner(&self, shard: u32, topology: &Topology, slot: u16) -> u32 {
        let state = self.gate.state(slot);
        if state == SlotState::Served {
            return shard;
        }
        let owner = topology.owner(slot);
        if owner != shard || state == SlotState::Frozen {
            return owner;
        }
        let Some(migration) = topology.migration() else { return owner };
        let given = migration.pending().find(|planned| {
            let released = |group: &GroupSlots| {
                let ended = group.ended().get(&(migration.id, planned.number));
                ended.is_some_and(|ended| ended.end == End::Released)
            };
            planned.slots.contains(slot) && self.look(released)
        });
        given.map_or(owner, |planned| planned.to)
    }

    /// Reads the replicated state as of the last applied entry. `look` runs under a lock and must be quick.
    pub(crate) fn look<R>(&self, look: impl FnOnce(&GroupSlots) -> R) -> R {
        look(&self.inner.lock().group)
    }

    /// The state of an attempt as of the last applied entry.
    pub(crate) fn standing(&self, id: MoveId) -> Standing {
        self.look(|group| group.standing(id))
    }

    /// Whether an entry with this time sets the log's time back. None does while slots go to another shard, where the
    /// writes to them are repeated at a time that only rises.
    pub(crate) fn sets_time_back(&self, keyspace: &Keyspace, now_ms: u64) -> bool {
        keyspace.is_ahead_of(now_ms) && self.look(|group| group.outgoing().is_empty())
    }

    /// Bytes of incoming slots, which are not served yet.
    pub(crate) fn staging_bytes(&self) -> usize {
        self.inner.lock().staging.values().map(Staging::bytes).sum()
    }

    /// Writes that reached the log although their slots were not owned.
    pub(crate) fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    /// Announces that this process will propose `Export` with this id and send the slots. Dropping the result
    /// ends the export.
    pub(crate) fn expect_export(&self, id: MoveId) -> Arc<Export> {
        let export = Arc::new(Export::new(id));
        let mut exports = self.exports.lock();
        exports.retain(|export| export.strong_count() > 0);
        exports.push(Arc::downgrade(&export));
        export
    }

    /// Applies a step from an entry of `term`, and returns what it changed. Called by the state machine.
    pub(crate) fn apply(&self, step: &Step, term: u64, keyspace: &Arc<Keyspace>) -> Effect {
        self.exports_of(term);
        let mut inner = self.inner.lock();
        let applied = self.apply_locked(&mut inner, step, term, keyspace);
        self.moving.store(inner.group.is_moving(), Ordering::Relaxed);
        drop(inner);
        applied.unwrap_or_else(|refused| {
            // The proposer reads the state of its move and continues from there.
            tracing::debug!("a step of a move was refused: {refused}");
            Effect::Nothing
        })
    }

    fn apply_locked(
        &self,
        inner: &mut Inner,
        step: &Step,
        term: u64,
        keyspace: &Arc<Keyspace>,
    ) -> Result<Effect, Refused> {
        if let Step::Import { id, chunk, body } = step
            && inner.group.standing(*id) == (Standing::Open { next_chunk: *chunk })
        {
            let staging =
                inner.staging.get_mut(id).expect("an open attempt has a staging keyspace");
            if let Err(bad) = staging.import(body, keyspace) {
                // Every replica fails alike, and the chunk does not count as imported: the proposer will abort.
                tracing::error!("cannot import chunk {chunk} of move {id}: {bad}");
                return Ok(Effect::Nothing);
            }
        }
        let effect = inner.group.apply(step)?;
        match &effect {
            Effect::Nothing | Effect::Imported(_) => {}
            Effect::Claimed(slots) => self.gate.set(slots, SlotState::Served),
            Effect::Reclaimed(lost) => {
                self.gate.set_all(&inner.group);
                keyspace.drop_slots(&lost.iter().collect::<Vec<u16>>());
                inner.staging.retain(|id, _| inner.group.incoming().contains_key(id));
            }
            Effect::Exporting(id, slots) => {
                if let Some(export) = self.export(*id) {
                    export.open(term, slots.clone(), keyspace);
                }
            }
            Effect::Frozen(id, slots) => {
                self.gate.set(slots, SlotState::Frozen);
                if let Some(export) = self.export(*id) {
                    // Send the clock, so that keys that have expired here do not reappear there.
                    export.capture(&keyspace.recorded_time());
                    export.freeze();
                }
            }
            Effect::Released(id, slots) => {
                self.end_export(*id);
                self.gate.set(slots, SlotState::Foreign);
                keyspace.drop_slots(&slots.iter().collect::<Vec<u16>>());
                if keyspace.level() >= level::TRANSACTIONS && inner.group.owned().is_empty() {
                    keyspace.clear_catalog();
                }
            }
            Effect::Cancelled(id, slots) => {
                self.end_export(*id);
                self.gate.set(slots, SlotState::Served);
            }
            Effect::Opened(id, slots) => inner.open(*id, slots.clone(), keyspace.databases()),
            Effect::Activated(id, slots) => {
                let staging =
                    inner.staging.remove(id).expect("an open attempt has a staging keyspace");
                keyspace.import_slots(&slots.iter().collect::<Vec<u16>>(), staging.keyspace());
                if keyspace.level() >= level::TRANSACTIONS {
                    keyspace.adopt_catalog(staging.keyspace(), inner.group.owned() == slots);
                }
                self.gate.set(slots, SlotState::Served);
            }
            Effect::Aborted(id) => {
                inner.staging.remove(id).into_iter().for_each(|staging| staging.discard(keyspace))
            }
        }
        Ok(effect)
    }

    /// Whether the data are incomplete because a snapshot is replacing them. Stays `true` after an error, which
    /// stops the node.
    pub(crate) fn is_restoring(&self) -> bool {
        self.restoring.load(Ordering::SeqCst)
    }

    /// Whether writes must go through [`Slots::write`].
    #[inline]
    pub(crate) fn is_moving(&self) -> bool {
        self.moving.load(Ordering::Relaxed)
    }

    /// Runs a write from an entry of `term` while slots move. Refuses it if the group does not own one of its
    /// slots, and otherwise captures it for the running exports. Returns whether the write ran; each call gets
    /// a reply either way. Called by the state machine, with the same result on every replica.
    pub(crate) fn write(
        &self,
        keyspace: &Keyspace,
        term: u64,
        calls: &[Call<'_>],
        clock: Clock,
        observer: &mut dyn Observer,
        reply: &mut dyn FnMut(Reply<'_>),
    ) -> bool {
        if !calls.iter().all(|call| self.gate.for_apply(call)) {
            count(&self.refused, 1);
            calls.iter().for_each(|_| reply(NOT_OWNED));
            return false;
        }
        let exports = self.exports_of(term);
        for export in exports.iter().filter(|export| export.wants(&|slots| joins(calls, slots))) {
            // The new owner cannot replay the write, since it does not have all of the keys.
            export.lose();
        }
        let wanting: Vec<&Arc<Export>> =
            exports.iter().filter(|export| export.wants(&|slots| is_about(calls, slots))).collect();
        if wanting.is_empty() {
            keyspace.write(calls, clock, observer, reply);
            return true;
        }
        let mut record = Vec::new();
        keyspace.write_recorded(calls, clock, observer, reply, &mut record);
        wanting.iter().for_each(|export| export.capture(&record));
        true
    }

    /// Whether a write combines keys of outgoing slots with others. Replayed where only the former exist, it
    /// would have another result.
    pub(crate) fn spans_outgoing_slots(&self, call: &Call<'_>) -> bool {
        let is_joined = |group: &GroupSlots| {
            group.outgoing().values().any(|move_| joins(std::slice::from_ref(call), &move_.slots))
        };
        self.is_moving() && self.look(is_joined)
    }

    /// The same for any command of a request.
    pub(crate) fn is_spanned_by(&self, request: &Request) -> bool {
        let mut spans = false;
        request.each_command(&mut |args| {
            let Some(command) = keyspace::lookup(args) else { return };
            spans |= self.spans_outgoing_slots(&Call { command, args, db: 0 });
        });
        spans
    }

    /// The running exports. Those that began in another term are marked as lost, since they may have missed
    /// writes.
    fn exports_of(&self, term: u64) -> Vec<Arc<Export>> {
        let mut exports = self.exports.lock();
        if exports.is_empty() {
            return Vec::new();
        }
        exports.retain(|export| export.strong_count() > 0);
        let all: Vec<Arc<Export>> = exports.iter().filter_map(Weak::upgrade).collect();
        all.iter().for_each(|export| export.seen(term));
        all
    }

    fn export(&self, id: MoveId) -> Option<Arc<Export>> {
        let exports = self.exports.lock();
        exports.iter().filter_map(Weak::upgrade).find(|export| export.id() == id)
    }

    fn end_export(&self, id: MoveId) {
        if let Some(export) = self.export(id) {
            export.lose();
        }
        self.exports.lock().retain(|export| export.upgrade().is_some_and(|e| e.id() != id));
    }
}

impl Inner {
    fn open(&mut self, id: MoveId, slots: SlotSet, databases: u8) {
        let taken = |index: &u32| self.staging.values().any(|staging| staging.index() == *index);
        let index = (0..).find(|index| !taken(index)).expect("there are fewer moves than indexes");
        self.used_indexes.entry(index).or_default().slots.add(&slots);
        self.staging.insert(id, Staging::new(index, databases));
    }
}

/// Whether a single call writes and has keys both in these slots and in others. Internal commands, such as the
/// deletion of expired keys, do not count: they treat each key separately, so they can be replayed for some of
/// the keys.
fn joins(calls: &[Call<'_>], slots: &SlotSet) -> bool {
    let joining = |call: &&Call<'_>| {
        call.command.run.writes() && !call.command.spec.flags.has(Flags::INTERNAL)
    };
    calls.iter().filter(joining).any(|call| {
        let (mut inside, mut outside) = (false, false);
        // Malformed key arguments name no key.
        let _ = call.command.spec.slots(call.args, &mut |slot| match slots.contains(slot) {
            true => inside = true,
            false => outside = true,
        });
        let reaches_any = call.command.spec.reaches_any_slot.and_then(|reaches| reaches(call.args));
        (inside && outside) || reaches_any.is_some()
    })
}

/// Whether a write touches some of the slots, or may touch any.
fn is_about(calls: &[Call<'_>], slots: &SlotSet) -> bool {
    calls.iter().filter(|call| call.command.run.writes()).any(|call| {
        let (mut named, mut inside) = (0, false);
        // Malformed key arguments name no key. Capturing such a call does no harm.
        let _ = call.command.spec.slots(call.args, &mut |slot| {
            named += 1;
            inside |= slots.contains(slot);
        });
        named == 0 || inside
    })
}

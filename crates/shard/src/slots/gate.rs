//! Whether a command may run on this replica. Dispatch, batches, reads, scripts and apply all ask here.
//!
//! Two things keep a command out: the state of its slots, which only the group's log changes, and a hold on
//! writes, which this shard's leader keeps while it hands slots over.
//!
//! An answer is valid for one generation of the slots. An [`Admission`] carries that generation, so that the next
//! check of the same commands is a comparison as long as no slot has changed.
//!
//! Invariants: slot states change only while entries are applied, and are read without locks. A reader that found
//! a slot served before and after it read data, with [`SlotGate::has_served`] for what happened in between, has
//! seen complete data. A hold applies to whole batches: those from its first one on.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};

use cluster::migration::{GroupSlots, Phase, SlotSet};
use keyspace::command::Flags;
use keyspace::slot::SLOTS;
use keyspace::{Args, Call, Command, Run};
use parking_lot::Mutex;

use crate::request::{Admission, Request, each_command};

/// The state of a slot on this replica. Several slots together have the lowest state among them: a client learns of
/// a foreign slot at once, and its other commands wait until it tries again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SlotState {
    /// Another group owns the slot, or none does yet.
    Foreign,
    /// The slot is being handed over: commands have to wait until its owner is known.
    Frozen,
    /// The group owns the slot and serves it.
    Served,
}

/// For writes that will be in some later batch: every hold applies to them.
pub(crate) const NEXT_BATCH: u64 = u64::MAX;

/// See the module's documentation.
pub struct SlotGate {
    states: Box<[AtomicU8]>,
    /// The generation of each slot's last change.
    changed: Box<[AtomicU64]>,
    /// Number of slots that are not served.
    unserved: AtomicUsize,
    /// Increases with every change; never 0.
    generation: AtomicU64,
    holds: Mutex<Vec<Hold>>,
    has_holds: AtomicBool,
}

/// Keeps writes to some slots out of the batches from `first_batch` on.
struct Hold {
    number: u64,
    first_batch: u64,
    slots: SlotSet,
}

impl SlotGate {
    /// No slot is owned, as before the first claim.
    pub(super) fn clustered() -> SlotGate {
        SlotGate::filled(SlotState::Foreign)
    }

    /// Every slot is served, for a server without a cluster.
    pub(super) fn standalone() -> SlotGate {
        SlotGate::filled(SlotState::Served)
    }

    fn filled(state: SlotState) -> SlotGate {
        SlotGate {
            states: (0..SLOTS).map(|_| AtomicU8::new(state as u8)).collect(),
            changed: (0..SLOTS).map(|_| AtomicU64::new(0)).collect(),
            unserved: AtomicUsize::new(if state == SlotState::Served { 0 } else { SLOTS.into() }),
            generation: AtomicU64::new(1),
            holds: Mutex::default(),
            has_holds: AtomicBool::new(false),
        }
    }

    /// The admission of commands whose slots are found to be served from here on. Taken before the slots are looked
    /// at, so that it is outdated if one of them changes meanwhile.
    #[inline]
    pub fn admission(&self) -> Admission {
        Admission(self.generation.load(Ordering::SeqCst))
    }

    /// A slot's state. Numbers out of range are foreign.
    pub fn state(&self, slot: u16) -> SlotState {
        const FROZEN: u8 = SlotState::Frozen as u8;
        const SERVED: u8 = SlotState::Served as u8;
        match self.states.get(usize::from(slot)).map(|state| state.load(Ordering::SeqCst)) {
            Some(SERVED) => SlotState::Served,
            Some(FROZEN) => SlotState::Frozen,
            _ => SlotState::Foreign,
        }
    }

    /// Whether the group owns a slot and serves it.
    pub fn serves(&self, slot: u16) -> bool {
        self.state(slot) == SlotState::Served
    }

    /// The state for a command that needs all slots, for a batch or for now. Foreign, if one of them is not served
    /// or about to move: the command must not wait for a move that makes it impossible.
    pub fn state_of_all(&self, batch: Option<u64>) -> SlotState {
        let is_held = batch.is_some_and(|batch| self.has_hold(batch));
        match self.unserved.load(Ordering::SeqCst) == 0 && !is_held {
            true => SlotState::Served,
            false => SlotState::Foreign,
        }
    }

    /// How many slots are served; `None` while some are being handed over.
    pub fn served_count(&self) -> Option<usize> {
        (!self.has_frozen()).then(|| usize::from(SLOTS) - self.unserved.load(Ordering::SeqCst))
    }

    /// Whether any slot is served.
    pub fn serves_any(&self) -> bool {
        self.unserved.load(Ordering::SeqCst) < usize::from(SLOTS)
    }

    /// Whether writes to a slot may be in a batch.
    pub(crate) fn takes_writes(&self, slot: u16, batch: u64) -> bool {
        self.serves(slot) && !self.is_held(slot, batch)
    }

    /// Whether a request may be in a batch, by the state of its slots. Slots whose writes are held count as frozen.
    pub(crate) fn for_batch(&self, request: &Request, batch: u64) -> SlotState {
        if request.admission == self.admission() && !self.has_holds.load(Ordering::Relaxed) {
            return SlotState::Served;
        }
        self.of_request(request, Some(batch))
    }

    /// Whether a request's reads may run, by the state of their slots.
    pub(crate) fn for_reads(&self, request: &Request) -> SlotState {
        if request.admission == self.admission() {
            return SlotState::Served;
        }
        self.of_request(request, None)
    }

    /// Whether apply may run a call. The answer depends only on the log, so it is the same on every replica.
    pub(super) fn for_apply(&self, call: &Call<'_>) -> bool {
        let mut state = SlotState::Served;
        // Malformed key arguments name no key, and the answer will be an error.
        let _ = self.check(call.command, call.args, None, &mut state);
        state == SlotState::Served
    }

    fn of_request(&self, request: &Request, batch: Option<u64>) -> SlotState {
        let mut state = SlotState::Served;
        if request.needs_all_slots {
            state = self.state_of_all(batch);
        }
        request.each_command(&mut |args| {
            if let Some(command) = keyspace::lookup(args) {
                // As above.
                let _ = self.check(command, args, batch, &mut state);
            }
        });
        state
    }

    /// Lowers `state` to that of a command's slots, for a batch or for now. Fails if the command's key arguments are
    /// malformed.
    pub(crate) fn check(
        &self,
        command: &Command,
        args: Args<'_>,
        batch: Option<u64>,
        state: &mut SlotState,
    ) -> Result<(), &'static str> {
        if empties_all(command) {
            // It would also empty the slots that another group is about to own.
            if self.has_frozen() || batch.is_some_and(|batch| self.has_hold(batch)) {
                *state = (*state).min(SlotState::Frozen);
            }
            return Ok(());
        }
        command.spec.slots(args, &mut |slot| {
            let is_held = batch.is_some_and(|batch| self.is_held(slot, batch));
            let limit = if is_held { SlotState::Frozen } else { SlotState::Served };
            *state = (*state).min(self.state(slot)).min(limit);
        })
    }

    /// Whether a read that has run saw complete data: its slots were served without interruption since that
    /// admission.
    pub(crate) fn has_served(&self, command: &Command, args: Args<'_>, since: Admission) -> bool {
        if self.admission() == since {
            return true;
        }
        let flags = command.spec.flags;
        // A command that names neither keys nor slots (KEYS, SCAN) reads all slots.
        let mut has_served = !flags.has(Flags::KEYLESS_DATA) || flags.has(Flags::NAMES_SLOTS);
        // Malformed key arguments name no key, and the answer will be an error.
        let _ = command.spec.slots(args, &mut |slot| {
            let changed = self.changed.get(usize::from(slot));
            has_served &= changed.is_some_and(|changed| changed.load(Ordering::SeqCst) <= since.0)
                && self.serves(slot);
        });
        has_served
    }

    /// The same for all reads of a request.
    pub(crate) fn has_served_reads(&self, request: &Request, since: Admission) -> bool {
        let mut has_served = true;
        if self.admission() != since {
            has_served = !request.needs_all_slots;
            each_command(&request.reads, &mut |args| {
                let Some(command) = keyspace::lookup(args) else { return };
                has_served &= self.has_served(command, args, since);
            });
        }
        has_served
    }

    /// Holds writes to some slots back, from that batch on. Returns the hold's number.
    pub(crate) fn hold_writes(&self, slots: &SlotSet, first_batch: u64) -> u64 {
        let mut holds = self.holds.lock();
        let number = holds.last().map_or(0, |last| last.number + 1);
        holds.push(Hold { number, first_batch, slots: slots.clone() });
        self.has_holds.store(true, Ordering::Relaxed);
        number
    }

    /// Ends a hold.
    pub(crate) fn release_writes(&self, number: u64) {
        let mut holds = self.holds.lock();
        holds.retain(|hold| hold.number != number);
        self.has_holds.store(!holds.is_empty(), Ordering::Relaxed);
    }

    fn is_held(&self, slot: u16, batch: u64) -> bool {
        self.any_hold(batch, |hold| hold.slots.contains(slot))
    }

    fn has_hold(&self, batch: u64) -> bool {
        self.any_hold(batch, |_| true)
    }

    fn any_hold(&self, batch: u64, matches: impl Fn(&Hold) -> bool) -> bool {
        self.has_holds.load(Ordering::Relaxed)
            && self.holds.lock().iter().any(|hold| hold.first_batch <= batch && matches(hold))
    }

    fn has_frozen(&self) -> bool {
        (0..SLOTS).any(|slot| self.state(slot) == SlotState::Frozen)
    }

    /// Sets the state of some slots.
    pub(super) fn set(&self, slots: &SlotSet, state: SlotState) {
        // Update the slots before the generation: a reader that still sees the old generation must notice that the
        // slot's change is newer.
        let next = self.generation.load(Ordering::SeqCst) + 1;
        for slot in slots.iter() {
            self.changed[usize::from(slot)].store(next, Ordering::SeqCst);
            let before = self.states[usize::from(slot)].swap(state as u8, Ordering::SeqCst);
            match (before == SlotState::Served as u8, state == SlotState::Served) {
                (true, false) => _ = self.unserved.fetch_add(1, Ordering::SeqCst),
                (false, true) => _ = self.unserved.fetch_sub(1, Ordering::SeqCst),
                _ => {}
            }
        }
        self.generation.store(next, Ordering::SeqCst);
    }

    /// Sets the state of every slot, after a restore.
    pub(super) fn set_all(&self, group: &GroupSlots) {
        let mut foreign = SlotSet::all();
        foreign.remove(group.owned());
        self.set(&foreign, SlotState::Foreign);
        self.set(group.owned(), SlotState::Served);
        for outgoing in group.outgoing().values() {
            if outgoing.phase == Phase::Frozen {
                self.set(&outgoing.slots, SlotState::Frozen);
            }
        }
    }
}

/// Whether a command writes and names neither keys nor slots, as FLUSHALL does.
fn empties_all(command: &Command) -> bool {
    let flags = command.spec.flags;
    flags.has(Flags::KEYLESS_DATA)
        && !flags.has(Flags::NAMES_SLOTS)
        && matches!(command.run.attempt(), Run::Write(_))
}

#[cfg(test)]
mod tests {
    use keyspace::slot::slot_of;

    use super::*;

    fn set(tags: &[&str]) -> SlotSet {
        tags.iter().map(|tag| slot_of(tag.as_bytes())).collect()
    }

    fn request(lines: &[&str], admission: Admission) -> Request {
        let mut request = Request::default();
        request.admission = admission;
        for line in lines {
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            request.read(0, &args, false);
        }
        request
    }

    #[test]
    fn a_read_stays_valid_when_only_other_slots_change() {
        let gate = SlotGate::standalone();
        let since = gate.admission();
        gate.set(&set(&["b"]), SlotState::Frozen);
        let has_served = |line: &str| gate.has_served_reads(&request(&[line], since), since);
        assert!(has_served("smembers a"));
        for line in ["smembers b", "sdiff a b", "keys *"] {
            assert!(!has_served(line), "{line}");
        }
        gate.set(&set(&["b"]), SlotState::Served);
        assert!(!has_served("smembers b"), "it was frozen in between");
        let since = gate.admission();
        assert!(gate.has_served_reads(&request(&["smembers b"], since), since));
    }

    #[test]
    fn several_slots_have_the_lowest_state_among_them() {
        let gate = SlotGate::standalone();
        gate.set(&set(&["frozen"]), SlotState::Frozen);
        gate.set(&set(&["foreign"]), SlotState::Foreign);
        let state = |lines: &[&str]| gate.for_reads(&request(lines, Admission::NONE));
        assert_eq!(state(&["get a", "get b"]), SlotState::Served);
        assert_eq!(state(&["get a", "get frozen"]), SlotState::Frozen);
        assert_eq!(state(&["get foreign", "get frozen", "get a"]), SlotState::Foreign);
    }

    #[test]
    fn a_hold_spares_reads_and_earlier_batches() {
        let gate = SlotGate::standalone();
        let admission = gate.admission();
        let number = gate.hold_writes(&set(&["a"]), 5);
        let other = gate.hold_writes(&set(&["b"]), 5);
        let of_batch = |line, batch| gate.for_batch(&request(&[line], admission), batch);
        assert_eq!(of_batch("get a", 4), SlotState::Served);
        for line in ["get a", "get b", "flushall"] {
            assert_eq!(of_batch(line, 5), SlotState::Frozen, "{line}");
        }
        assert_eq!(of_batch("get c", 5), SlotState::Served);
        assert!(gate.serves(slot_of(b"a")) && !gate.takes_writes(slot_of(b"a"), 6));
        gate.release_writes(number);
        assert_eq!(of_batch("get a", 5), SlotState::Served);
        assert_eq!(of_batch("get b", 5), SlotState::Frozen, "the other hold stays");
        gate.release_writes(other);
        assert_eq!(of_batch("get b", 5), SlotState::Served);
    }
}

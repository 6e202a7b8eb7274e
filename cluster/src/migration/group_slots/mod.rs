//! [`GroupSlots`], the slot state of one group, and the effect of each step on it. The parent
//! module explains the protocol.

use std::collections::BTreeMap;

use super::wire::{Malformed, Reader, check_version, put_varint};
use super::{MoveId, SlotSet, Step};

/// Concurrent outgoing moves of a group. Each holds copies of the writes captured meanwhile, and
/// more than two or three at once only share the same network and disks.
pub const OUTGOING_MAX: usize = 64;

/// Concurrent incoming moves of a group: room for one from every other shard that may be giving
/// slots away.
pub const INCOMING_MAX: usize = 64;

/// Format version of the state in a checkpoint; readers refuse any other.
const VERSION: u8 = 2;

/// The slot state of one group. See the module's documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupSlots {
    claimed: bool,
    owned: SlotSet,
    outgoing: BTreeMap<MoveId, Outgoing>,
    incoming: BTreeMap<MoveId, Incoming>,
    /// The last attempt of each move if it has ended; by [`MoveId::of_move`].
    ended: BTreeMap<(u64, u32), Ended>,
    /// Migrations up to this number are over and forgotten.
    forgotten: u64,
    /// No new attempt may start for migrations up to this number.
    barred: u64,
}

/// An outgoing move. Its slots are still among the owned ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outgoing {
    /// The slots: not empty, and in no other move.
    pub slots: SlotSet,
    /// The shard that receives them.
    pub to: u32,
    /// The phase of the move.
    pub phase: Phase,
}

/// The phase of an outgoing move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The slots are served, and writes to them are captured.
    Exporting,
    /// The slots are not served.
    Frozen,
}

/// An incoming move. Its slots are not among the owned ones yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incoming {
    /// The slots: not empty, and in no other move.
    pub slots: SlotSet,
    /// The shard that sends them.
    pub from: u32,
    /// The number of chunks received.
    pub next_chunk: u64,
}

/// The outcome of the last attempt at a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ended {
    /// The attempt's number.
    pub attempt: u32,
    /// Its outcome.
    pub end: End,
}

/// The outcome of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// Target: the slots were activated; this group owns them.
    Activated,
    /// Target: the attempt was aborted.
    Aborted,
    /// Source: the slots were released; the target owns them.
    Released,
    /// Source: the attempt was cancelled; this group still owns the slots.
    Cancelled,
}

/// The state of an attempt in a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The group does not know the attempt.
    Unknown,
    /// Source: the slots are still served.
    Exporting,
    /// Source: the slots are not served.
    Frozen,
    /// Target: chunks are being received.
    Open {
        /// The number of chunks received.
        next_chunk: u64,
    },
    /// The attempt has ended.
    Ended(End),
    /// A later attempt is known, so this one has failed.
    Superseded,
    /// The migration is over and forgotten.
    Forgotten,
}

/// What the layer that holds the data has to do after a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Nothing: the step is a repetition, or only changes this state.
    Nothing,
    /// The group owns the slots; their data stay as they are.
    Claimed(SlotSet),
    /// Delete the data of these slots, and of the incoming moves that are gone. Serve the slots that are owned now.
    Reclaimed(SlotSet),
    /// The leader has to pin the slots' data and capture later writes.
    Exporting(MoveId, SlotSet),
    /// Stop serving the slots.
    Frozen(MoveId, SlotSet),
    /// Delete the slots' data.
    Released(MoveId, SlotSet),
    /// Serve the slots again and discard the captured writes.
    Cancelled(MoveId, SlotSet),
    /// Prepare a staging area for the slots.
    Opened(MoveId, SlotSet),
    /// Add the chunk to the staging area.
    Imported(MoveId),
    /// Make the staged data the slots' data and serve them.
    Activated(MoveId, SlotSet),
    /// Discard the staged data.
    Aborted(MoveId),
}

/// Why a step was refused. The state is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// The group has not claimed its first slots.
    #[error("the shard has not claimed its slots yet")]
    Unclaimed,
    /// The attempt is not in a state that allows this step.
    #[error("move {id} is in the state {standing:?} here")]
    Standing {
        /// The attempt.
        id: MoveId,
        /// Its state.
        standing: Standing,
    },
    /// Another attempt at the same move is in progress.
    #[error("attempt {0} at the same move is still in progress")]
    Attempt(MoveId),
    /// The move has no slots, or slots that are not owned, are owned already, or are in another
    /// move.
    #[error("move {0} has no slots, or some that this shard cannot move")]
    Slots(MoveId),
    /// A chunk is missing.
    #[error("move {id} has received {next_chunk} chunks here")]
    Chunk {
        /// The attempt.
        id: MoveId,
        /// The number of chunks received.
        next_chunk: u64,
    },
    /// The migration was cancelled: slots that have not moved yet stay.
    #[error("migration {0} was cancelled")]
    Barred(u64),
    /// Too many concurrent moves.
    #[error("too many moves are in progress")]
    TooMany,
}

impl GroupSlots {
    /// The slots that the group owns, including frozen ones.
    pub fn owned(&self) -> &SlotSet {
        &self.owned
    }

    /// Whether the group has claimed its first slots.
    pub fn is_claimed(&self) -> bool {
        self.claimed
    }

    /// The outgoing moves.
    pub fn outgoing(&self) -> &BTreeMap<MoveId, Outgoing> {
        &self.outgoing
    }

    /// The incoming moves.
    pub fn incoming(&self) -> &BTreeMap<MoveId, Incoming> {
        &self.incoming
    }

    /// The outcomes of the last attempts by migration and move, kept until the migration is
    /// forgotten.
    pub fn ended(&self) -> &BTreeMap<(u64, u32), Ended> {
        &self.ended
    }

    /// Whether new attempts of this migration are refused here.
    pub fn is_barred(&self, migration: u64) -> bool {
        migration <= self.barred
    }

    /// Whether slots move or have moved recently: false only once all migrations are forgotten.
    pub fn is_moving(&self) -> bool {
        !(self.outgoing.is_empty() && self.incoming.is_empty() && self.ended.is_empty())
    }

    /// The last attempt at a move; 0 if there was none.
    pub fn last_attempt(&self, migration: u64, number: u32) -> MoveId {
        let wanted = (migration, number);
        let in_progress = self.outgoing.keys().chain(self.incoming.keys());
        let in_progress = in_progress.copied().find(|id| id.of_move() == wanted);
        in_progress.unwrap_or_else(|| {
            let attempt = self.ended.get(&wanted).map_or(0, |last| last.attempt);
            MoveId { migration, number, attempt }
        })
    }

    /// The state of an attempt.
    pub fn standing(&self, id: MoveId) -> Standing {
        if id.migration <= self.forgotten {
            return Standing::Forgotten;
        }
        if let Some(outgoing) = self.outgoing.get(&id) {
            return match outgoing.phase {
                Phase::Exporting => Standing::Exporting,
                Phase::Frozen => Standing::Frozen,
            };
        }
        if let Some(incoming) = self.incoming.get(&id) {
            return Standing::Open { next_chunk: incoming.next_chunk };
        }
        match self.ended.get(&id.of_move()) {
            Some(last) if last.attempt == id.attempt => return Standing::Ended(last.end),
            Some(last) if last.attempt > id.attempt => return Standing::Superseded,
            _ => {}
        }
        match self.attempt_in_progress(id) {
            Some(other) if other.attempt > id.attempt => Standing::Superseded,
            _ => Standing::Unknown,
        }
    }

    /// Applies a step; deterministic, so that all replicas agree.
    pub fn apply(&mut self, step: &Step) -> Result<Effect, Refused> {
        if let Step::Claim { slots } = step {
            return Ok(self.claim(slots));
        }
        if !self.claimed {
            return Err(Refused::Unclaimed);
        }
        match step {
            Step::Claim { .. } => unreachable!("handled above"),
            Step::Reclaim { slots, moving } => Ok(self.reclaim(slots, moving)),
            Step::Export { id, slots, to } => self.export(*id, slots, *to),
            Step::Freeze { id } => self.freeze(*id),
            Step::Release { id } => self.release(*id),
            Step::Cancel { id } => self.cancel(*id),
            Step::Open { id, slots, from } => self.open(*id, slots, *from),
            Step::Import { id, chunk, .. } => self.import(*id, *chunk),
            Step::Activate { id, chunks } => self.activate(*id, *chunks),
            Step::Abort { id } => self.abort(*id),
            Step::Forget { upto } => Ok(self.forget(*upto)),
            Step::Bar { upto } => {
                self.barred = self.barred.max(*upto);
                Ok(Effect::Nothing)
            }
        }
    }

    fn claim(&mut self, slots: &SlotSet) -> Effect {
        if self.claimed {
            return Effect::Nothing;
        }
        self.claimed = true;
        self.owned = slots.clone();
        Effect::Claimed(slots.clone())
    }

    fn reclaim(&mut self, slots: &SlotSet, moving: &SlotSet) -> Effect {
        let (mut gained, mut lost) = (slots.clone(), self.owned.clone());
        gained.remove(moving);
        lost.remove(moving);
        lost.remove(slots);
        self.outgoing.retain(|_, outgoing| moving.contains_all(&outgoing.slots));
        self.incoming.retain(|_, incoming| moving.contains_all(&incoming.slots));
        self.owned.add(&gained);
        self.owned.remove(&lost);
        Effect::Reclaimed(lost)
    }

    fn export(&mut self, id: MoveId, slots: &SlotSet, to: u32) -> Result<Effect, Refused> {
        match self.standing(id) {
            Standing::Exporting | Standing::Frozen => return Ok(Effect::Nothing),
            Standing::Unknown if self.is_barred(id.migration) => {
                return Err(Refused::Barred(id.migration));
            }
            Standing::Unknown => self.check_new_attempt(id, End::Cancelled)?,
            standing => return Err(Refused::Standing { id, standing }),
        }
        let moving = self.outgoing.values().any(|other| other.slots.overlaps(slots));
        if slots.is_empty() || moving || !self.owned.contains_all(slots) {
            return Err(Refused::Slots(id));
        }
        if self.outgoing.len() >= OUTGOING_MAX {
            return Err(Refused::TooMany);
        }
        let outgoing = Outgoing { slots: slots.clone(), to, phase: Phase::Exporting };
        self.outgoing.insert(id, outgoing);
        Ok(Effect::Exporting(id, slots.clone()))
    }

    fn freeze(&mut self, id: MoveId) -> Result<Effect, Refused> {
        match self.standing(id) {
            Standing::Frozen => Ok(Effect::Nothing),
            Standing::Exporting => {
                let outgoing = self.outgoing.get_mut(&id).expect("its state says so");
                outgoing.phase = Phase::Frozen;
                Ok(Effect::Frozen(id, outgoing.slots.clone()))
            }
            standing => Err(Refused::Standing { id, standing }),
        }
    }

    fn release(&mut self, id: MoveId) -> Result<Effect, Refused> {
        match self.standing(id) {
            Standing::Ended(End::Released) => Ok(Effect::Nothing),
            // Only a frozen move can have been activated at the target.
            Standing::Frozen => {
                let outgoing = self.outgoing.remove(&id).expect("its state says so");
                self.owned.remove(&outgoing.slots);
                self.record_end(id, End::Released);
                Ok(Effect::Released(id, outgoing.slots))
            }
            standing => Err(Refused::Standing { id, standing }),
        }
    }

    fn cancel(&mut self, id: MoveId) -> Result<Effect, Refused> {
        match self.standing(id) {
            Standing::Ended(End::Cancelled) => Ok(Effect::Nothing),
            Standing::Exporting | Standing::Frozen => {
                let outgoing = self.outgoing.remove(&id).expect("its state says so");
                self.record_end(id, End::Cancelled);
                Ok(Effect::Cancelled(id, outgoing.slots))
            }
            standing => Err(Refused::Standing { id, standing }),
        }
    }

    fn open(&mut self, id: MoveId, slots: &SlotSet, from: u32) -> Result<Effect, Refused> {
        match self.standing(id) {
            Standing::Open { .. } => return Ok(Effect::Nothing),
            Standing::Unknown => self.check_new_attempt(id, End::Aborted)?,
            standing => return Err(Refused::Standing { id, standing }),
        }
        let is_incoming = self.incoming.values().any(|other| other.slots.overlaps(slots));
        if slots.is_empty() || is_incoming || self.owned.overlaps(slots) {
            return Err(Refused::Slots(id));
        }
        if self.incoming.len() >= INCOMING_MAX {
            return Err(Refused::TooMany);
        }
        self.incoming.insert(id, Incoming { slots: slots.clone(), from, next_chunk: 0 });
        Ok(Effect::Opened(id, slots.clone()))
    }

    fn import(&mut self, id: MoveId, chunk: u64) -> Result<Effect, Refused> {
        let standing = self.standing(id);
        let Some(incoming) = self.incoming.get_mut(&id) else {
            return Err(Refused::Standing { id, standing });
        };
        if chunk > incoming.next_chunk {
            return Err(Refused::Chunk { id, next_chunk: incoming.next_chunk });
        }
        if chunk < incoming.next_chunk {
            return Ok(Effect::Nothing);
        }
        incoming.next_chunk += 1;
        Ok(Effect::Imported(id))
    }

    fn activate(&mut self, id: MoveId, chunks: u64) -> Result<Effect, Refused> {
        match self.standing(id) {
            Standing::Ended(End::Activated) => Ok(Effect::Nothing),
            Standing::Open { next_chunk } if next_chunk != chunks => {
                Err(Refused::Chunk { id, next_chunk })
            }
            Standing::Open { .. } => {
                let incoming = self.incoming.remove(&id).expect("its state says so");
                self.owned.add(&incoming.slots);
                self.record_end(id, End::Activated);
                Ok(Effect::Activated(id, incoming.slots))
            }
            standing => Err(Refused::Standing { id, standing }),
        }
    }

    fn abort(&mut self, id: MoveId) -> Result<Effect, Refused> {
        match self.standing(id) {
            Standing::Ended(End::Aborted) | Standing::Superseded => Ok(Effect::Nothing),
            Standing::Open { .. } => {
                self.incoming.remove(&id);
                self.record_end(id, End::Aborted);
                Ok(Effect::Aborted(id))
            }
            Standing::Unknown => {
                self.check_new_attempt(id, End::Aborted)?;
                self.record_end(id, End::Aborted);
                Ok(Effect::Nothing)
            }
            standing => Err(Refused::Standing { id, standing }),
        }
    }

    /// Forgets the outcomes of migrations up to `upto`. The sender of this step has seen all their
    /// moves end.
    fn forget(&mut self, upto: u64) -> Effect {
        let in_progress = self.outgoing.keys().chain(self.incoming.keys());
        // Keep migrations with a move that is still in progress here.
        let upto = match in_progress.map(|id| id.migration).min() {
            Some(first) => upto.min(first.saturating_sub(1)),
            None => upto,
        };
        self.forgotten = self.forgotten.max(upto);
        self.ended.retain(|(migration, _), _| *migration > upto);
        Effect::Nothing
    }

    /// Checks that a new attempt may start: no other one is in progress, and the last one ended
    /// with `failure`.
    fn check_new_attempt(&self, id: MoveId, failure: End) -> Result<(), Refused> {
        if let Some(other) = self.attempt_in_progress(id) {
            return Err(Refused::Attempt(other));
        }
        match self.ended.get(&id.of_move()) {
            Some(last) if last.end != failure => {
                let before = MoveId { attempt: last.attempt, ..id };
                Err(Refused::Standing { id: before, standing: Standing::Ended(last.end) })
            }
            _ => Ok(()),
        }
    }

    /// The attempt at the same move that is in progress here.
    fn attempt_in_progress(&self, id: MoveId) -> Option<MoveId> {
        let of_move = |other: &&MoveId| other.of_move() == id.of_move();
        self.outgoing.keys().chain(self.incoming.keys()).find(of_move).copied()
    }

    fn record_end(&mut self, id: MoveId, end: End) {
        self.ended.insert(id.of_move(), Ended { attempt: id.attempt, end });
    }

    /// Encodes the state for a checkpoint.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION, self.claimed.into()];
        self.owned.put(&mut out);
        put_varint(&mut out, self.outgoing.len() as u64);
        for (id, Outgoing { slots, to, phase }) in &self.outgoing {
            id.put(&mut out);
            put_varint(&mut out, (*to).into());
            out.push(u8::from(*phase == Phase::Frozen));
            slots.put(&mut out);
        }
        put_varint(&mut out, self.incoming.len() as u64);
        for (id, Incoming { slots, from, next_chunk }) in &self.incoming {
            id.put(&mut out);
            put_varint(&mut out, (*from).into());
            put_varint(&mut out, *next_chunk);
            slots.put(&mut out);
        }
        put_varint(&mut out, self.ended.len() as u64);
        for (&(migration, number), Ended { attempt, end }) in &self.ended {
            MoveId { migration, number, attempt: *attempt }.put(&mut out);
            out.push(end_byte(*end));
        }
        put_varint(&mut out, self.forgotten);
        put_varint(&mut out, self.barred);
        out
    }

    /// Decodes and checks a state.
    pub fn decode(bytes: &[u8]) -> Result<GroupSlots, Malformed> {
        let mut reader = Reader::new(bytes);
        check_version(reader.byte()?, VERSION)?;
        let mut state = GroupSlots { claimed: flag(&mut reader)?, ..GroupSlots::default() };
        state.owned = SlotSet::read(&mut reader)?;
        for _ in 0..reader.varint()? {
            let (id, to) = (MoveId::read(&mut reader)?, reader.varint_u32()?);
            let phase = if flag(&mut reader)? { Phase::Frozen } else { Phase::Exporting };
            let outgoing = Outgoing { slots: SlotSet::read(&mut reader)?, to, phase };
            state.outgoing.insert(id, outgoing);
        }
        for _ in 0..reader.varint()? {
            let (id, from) = (MoveId::read(&mut reader)?, reader.varint_u32()?);
            let next_chunk = reader.varint()?;
            let incoming = Incoming { slots: SlotSet::read(&mut reader)?, from, next_chunk };
            state.incoming.insert(id, incoming);
        }
        for _ in 0..reader.varint()? {
            let id = MoveId::read(&mut reader)?;
            let end = end_from_byte(reader.byte()?)?;
            state.ended.insert(id.of_move(), Ended { attempt: id.attempt, end });
        }
        state.forgotten = reader.varint()?;
        state.barred = reader.varint()?;
        reader.end()?;
        state.check().map(|()| state)
    }

    /// Checks the invariants of a decoded state.
    fn check(&self) -> Result<(), Malformed> {
        let mut seen = SlotSet::new();
        for outgoing in self.outgoing.values() {
            if seen.overlaps(&outgoing.slots) || !self.owned.contains_all(&outgoing.slots) {
                return Err(Malformed("with outgoing slots that overlap or are not owned"));
            }
            seen.add(&outgoing.slots);
        }
        let mut seen = self.owned.clone();
        for incoming in self.incoming.values() {
            if seen.overlaps(&incoming.slots) {
                return Err(Malformed("with incoming slots that overlap or are owned already"));
            }
            seen.add(&incoming.slots);
        }
        Ok(())
    }
}

fn flag(reader: &mut Reader<'_>) -> Result<bool, Malformed> {
    match reader.byte()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(Malformed("with a flag other than 0 and 1")),
    }
}

fn end_byte(end: End) -> u8 {
    match end {
        End::Activated => 0,
        End::Aborted => 1,
        End::Released => 2,
        End::Cancelled => 3,
    }
}

fn end_from_byte(byte: u8) -> Result<End, Malformed> {
    Ok(match byte {
        0 => End::Activated,
        1 => End::Aborted,
        2 => End::Released,
        3 => End::Cancelled,
        _ => return Err(Malformed("with an unknown outcome of an attempt")),
    })
}

#[cfg(test)]
mod tests;

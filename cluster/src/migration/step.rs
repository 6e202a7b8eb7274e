//! One change to a group's slot state, and its encoding in the group's log.

use super::wire::{Malformed, NEWER, Reader, check_version, put_varint};
use super::{MoveId, SlotSet};

/// The first byte of every step in a log, where command entries have their version. Its highest bit
/// makes the log sync the entry to disk before it is acknowledged, since another group relies on
/// it.
pub const STEP_BYTE: u8 = 0x80;

/// The first format version.
const VERSION: u8 = 1;
/// The version whose steps have a time. Understood from feature level 2 on.
const VERSION_TIMED: u8 = 2;

const TAG_CLAIM: u8 = 1;
const TAG_EXPORT: u8 = 2;
const TAG_FREEZE: u8 = 3;
const TAG_RELEASE: u8 = 4;
const TAG_CANCEL: u8 = 5;
const TAG_OPEN: u8 = 6;
const TAG_IMPORT: u8 = 7;
const TAG_ACTIVATE: u8 = 8;
const TAG_ABORT: u8 = 9;
const TAG_FORGET: u8 = 10;
const TAG_BAR: u8 = 11;
const TAG_RECLAIM: u8 = 12;

/// One change to a group's slot state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The group's first slots. Only the first claim counts.
    Claim {
        /// Empty for a shard that was added to a running cluster.
        slots: SlotSet,
    },
    /// After a recovery, whose survivor may have missed whole moves: of the slots that are not moving, the group owns
    /// exactly those that the topology says. Only from feature level 3 on.
    Reclaim {
        /// The group's slots in the topology.
        slots: SlotSet,
        /// The slots of all pending moves, which stay as they are.
        moving: SlotSet,
    },
    /// Source: pins the slots' data at this entry and captures later writes.
    Export {
        /// The attempt.
        id: MoveId,
        /// The slots to move: not empty, all owned, none in another move.
        slots: SlotSet,
        /// The shard that receives them.
        to: u32,
    },
    /// Source: stops serving the slots; no write to them follows in the log.
    Freeze {
        /// The attempt.
        id: MoveId,
    },
    /// Source: deletes the slots, which the target owns. Only after `Activate` is known to be
    /// committed there.
    Release {
        /// The attempt.
        id: MoveId,
    },
    /// Source: keeps the slots and serves them again. Only after `Abort` is known to be committed
    /// at the target.
    Cancel {
        /// The attempt.
        id: MoveId,
    },
    /// Target: prepares a staging area for the slots.
    Open {
        /// The attempt.
        id: MoveId,
        /// The slots to receive.
        slots: SlotSet,
        /// The shard that sends them.
        from: u32,
    },
    /// Target: receives a chunk of the slots' data, or of captured writes.
    Import {
        /// The attempt.
        id: MoveId,
        /// The chunk's number, from 0 without gaps.
        chunk: u64,
        /// Opaque here; decoded by the layer that holds the data.
        body: Vec<u8>,
    },
    /// Target: owns and serves the slots from here on, if every chunk was received and there was no
    /// `Abort` before.
    Activate {
        /// The attempt.
        id: MoveId,
        /// The total number of chunks.
        chunks: u64,
    },
    /// Target: ends the attempt without effect, even if it never started here, unless there was an
    /// `Activate` before.
    Abort {
        /// The attempt.
        id: MoveId,
    },
    /// Source: refuses new attempts of migrations up to this one, even by a later leader that does
    /// not know of the cancellation. Only after this may the meta group be told that slots stayed.
    Bar {
        /// A migration's number.
        upto: u64,
    },
    /// Source and target: forgets migrations up to this one; nobody will ask about them again.
    Forget {
        /// A migration's number.
        upto: u64,
    },
}

impl Step {
    /// Whether a log entry is a step and not a batch of commands.
    pub fn is_step(payload: &[u8]) -> bool {
        payload.first() == Some(&STEP_BYTE)
    }

    /// Encodes the step as a log entry's payload.
    pub fn encode(&self) -> Vec<u8> {
        let room = if let Step::Import { body, .. } = self { body.len() + 40 } else { 64 };
        let mut out = Vec::with_capacity(room);
        out.extend_from_slice(&[STEP_BYTE, VERSION, self.tag()]);
        match self {
            Step::Claim { slots } => slots.put(&mut out),
            Step::Reclaim { slots, moving } => {
                slots.put(&mut out);
                moving.put(&mut out);
            }
            Step::Export { id, slots, to: shard } | Step::Open { id, slots, from: shard } => {
                id.put(&mut out);
                put_varint(&mut out, (*shard).into());
                slots.put(&mut out);
            }
            Step::Freeze { id }
            | Step::Release { id }
            | Step::Cancel { id }
            | Step::Abort { id } => id.put(&mut out),
            Step::Import { id, chunk, body } => {
                id.put(&mut out);
                put_varint(&mut out, *chunk);
                out.extend_from_slice(body);
            }
            Step::Activate { id, chunks } => {
                id.put(&mut out);
                put_varint(&mut out, *chunks);
            }
            Step::Forget { upto } | Step::Bar { upto } => put_varint(&mut out, *upto),
        }
        out
    }

    /// Adds the time at which a step is proposed, in Unix milliseconds. A restore to a moment needs it to know
    /// whose the slots were.
    pub fn timed(payload: &[u8], at_ms: u64) -> Vec<u8> {
        let Some([STEP_BYTE, VERSION]) = payload.first_chunk() else { return payload.to_vec() };
        let mut out = Vec::with_capacity(payload.len() + 10);
        out.extend_from_slice(&[STEP_BYTE, VERSION_TIMED]);
        put_varint(&mut out, at_ms);
        out.extend_from_slice(&payload[2..]);
        out
    }

    /// The time of a step's payload, if it has one.
    pub fn time_ms(payload: &[u8]) -> Option<u64> {
        let rest = payload.strip_prefix(&[STEP_BYTE, VERSION_TIMED])?;
        Reader::new(rest).varint().ok()
    }

    /// Decodes a payload for which [`Step::is_step`] holds.
    pub fn decode(payload: &[u8]) -> Result<Step, Malformed> {
        let mut reader = Reader::new(payload);
        if reader.byte()? != STEP_BYTE {
            return Err(Malformed("without the first byte of a step"));
        }
        match reader.byte()? {
            VERSION_TIMED => drop(reader.varint()?),
            version => check_version(version, VERSION)?,
        }
        let tag = reader.byte()?;
        let step = Step::read(tag, &mut reader)?;
        reader.end()?;
        Ok(step)
    }

    fn read(tag: u8, reader: &mut Reader<'_>) -> Result<Step, Malformed> {
        match tag {
            TAG_CLAIM => return Ok(Step::Claim { slots: SlotSet::read(reader)? }),
            TAG_RECLAIM => {
                let slots = SlotSet::read(reader)?;
                return Ok(Step::Reclaim { slots, moving: SlotSet::read(reader)? });
            }
            TAG_FORGET => return Ok(Step::Forget { upto: reader.varint()? }),
            TAG_BAR => return Ok(Step::Bar { upto: reader.varint()? }),
            _ => {}
        }
        let id = MoveId::read(reader)?;
        Ok(match tag {
            TAG_EXPORT => {
                let to = reader.varint_u32()?;
                Step::Export { id, slots: SlotSet::read(reader)?, to }
            }
            TAG_OPEN => {
                let from = reader.varint_u32()?;
                Step::Open { id, slots: SlotSet::read(reader)?, from }
            }
            TAG_FREEZE => Step::Freeze { id },
            TAG_RELEASE => Step::Release { id },
            TAG_CANCEL => Step::Cancel { id },
            TAG_IMPORT => {
                let chunk = reader.varint()?;
                Step::Import { id, chunk, body: reader.rest().to_vec() }
            }
            TAG_ACTIVATE => Step::Activate { id, chunks: reader.varint()? },
            TAG_ABORT => Step::Abort { id },
            _ => return Err(NEWER),
        })
    }

    fn tag(&self) -> u8 {
        match self {
            Step::Claim { .. } => TAG_CLAIM,
            Step::Reclaim { .. } => TAG_RECLAIM,
            Step::Export { .. } => TAG_EXPORT,
            Step::Freeze { .. } => TAG_FREEZE,
            Step::Release { .. } => TAG_RELEASE,
            Step::Cancel { .. } => TAG_CANCEL,
            Step::Open { .. } => TAG_OPEN,
            Step::Import { .. } => TAG_IMPORT,
            Step::Activate { .. } => TAG_ACTIVATE,
            Step::Abort { .. } => TAG_ABORT,
            Step::Forget { .. } => TAG_FORGET,
            Step::Bar { .. } => TAG_BAR,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn step() -> impl Strategy<Value = Step> {
        let id = (any::<u64>(), any::<u32>(), any::<u32>())
            .prop_map(|(migration, number, attempt)| MoveId { migration, number, attempt });
        let slots = prop::collection::vec(0..16_384_u16, 0..9)
            .prop_map(|slots| slots.into_iter().collect::<SlotSet>());
        (0..11, id, slots, any::<u32>(), any::<u64>(), any::<Vec<u8>>()).prop_map(
            |(kind, id, slots, shard, number, body)| match kind {
                0 => Step::Claim { slots },
                1 => Step::Export { id, slots, to: shard },
                2 => Step::Freeze { id },
                3 => Step::Release { id },
                4 => Step::Cancel { id },
                5 => Step::Open { id, slots, from: shard },
                6 => Step::Import { id, chunk: number, body },
                7 => Step::Activate { id, chunks: number },
                8 => Step::Abort { id },
                9 => Step::Bar { upto: number },
                _ => Step::Forget { upto: number },
            },
        )
    }

    proptest! {
        #[test]
        fn encoding_round_trips(step in step(), cut in 1..9_usize) {
            let bytes = step.encode();
            prop_assert!(Step::is_step(&bytes));
            prop_assert_eq!(Step::decode(&bytes).unwrap(), step.clone());
            if !matches!(step, Step::Import { .. }) {
                prop_assert!(Step::decode(&bytes[..bytes.len().saturating_sub(cut)]).is_err());
            }
        }

        #[test]
        fn a_time_changes_nothing_else(step in step(), at_ms: u64) {
            let timed = Step::timed(&step.encode(), at_ms);
            prop_assert!(Step::is_step(&timed));
            prop_assert_eq!(Step::time_ms(&timed), Some(at_ms));
            prop_assert_eq!(Step::time_ms(&step.encode()), None);
            prop_assert_eq!(Step::decode(&timed).unwrap(), step);
        }

        #[test]
        fn decoding_garbage_never_panics(tag in 0..13_u8, rest: Vec<u8>) {
            let bytes = [&[STEP_BYTE, VERSION, tag], &rest[..]].concat();
            let _ = Step::decode(&bytes);
            let _ = Step::decode(&rest);
        }
    }
}

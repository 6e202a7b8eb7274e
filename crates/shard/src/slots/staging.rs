//! Incoming slots: a keyspace that no client sees, filled chunk by chunk.
//!
//! A chunk's body: a kind, then a piece of a part of the pinned slots (whether it is the last piece, bytes), or
//! recorded writes. Below feature level 4, slots come as units, which are decoded at once: whole ones (each its number,
//! length, bytes), or a piece of a long one (its number, whether it is the last piece, bytes).

use std::borrow::Cow;
use std::sync::Arc;

use keyspace::slot::SLOTS;
use keyspace::{Keyspace, UnitId};
use raft::Unreadable;

use crate::unreadable::of_unit;

/// The body is a piece of a unit.
const PIECE: u8 = 1;

/// The body is recorded writes.
const RECORDS: u8 = 2;

/// The body is whole units.
const UNITS: u8 = 3;

/// The body is a piece of a part; see [`Keyspace::load_part`].
const PART: u8 = 4;

/// Limit of the pieces that are kept until a unit is complete. A unit is a slot with all its keys, so this is
/// more than a node can hold.
const UNIT_BYTES_MAX: usize = 1 << 40;

/// See the module's documentation.
pub(super) struct Staging {
    /// Distinguishes its units in checkpoints from those of other moves.
    index: u32,
    keyspace: Arc<Keyspace>,
    /// The pieces received so far of an incomplete unit or part.
    partial: Vec<u8>,
}

/// The body of a part's piece.
pub(super) fn part_body(is_last: bool, piece: &[u8]) -> Vec<u8> {
    [&[PART, is_last.into()], piece].concat()
}

/// The body of a unit's piece.
pub(super) fn piece_body(unit: UnitId, is_last: bool, piece: &[u8]) -> Vec<u8> {
    let mut body = Vec::with_capacity(piece.len() + 6);
    body.push(PIECE);
    body.extend_from_slice(&unit.to_le_bytes());
    body.push(is_last.into());
    body.extend_from_slice(piece);
    body
}

/// Appends a whole unit to those of a body.
pub(super) fn put_unit(units: &mut Vec<u8>, unit: UnitId, bytes: &[u8]) {
    let len = u32::try_from(bytes.len()).expect("a unit that is not cut is short");
    units.extend_from_slice(&unit.to_le_bytes());
    units.extend_from_slice(&len.to_le_bytes());
    units.extend_from_slice(bytes);
}

/// The body of whole units.
pub(super) fn units_body(units: &[u8]) -> Vec<u8> {
    let mut body = Vec::with_capacity(units.len() + 1);
    body.push(UNITS);
    body.extend_from_slice(units);
    body
}

/// The body of recorded writes.
pub(super) fn records_body(records: &[u8]) -> Vec<u8> {
    let mut body = Vec::with_capacity(records.len() + 1);
    body.push(RECORDS);
    body.extend_from_slice(records);
    body
}

impl Staging {
    pub(super) fn new(index: u32, databases: u8) -> Staging {
        Staging::restored(index, Arc::new(Keyspace::new(databases)), Vec::new())
    }

    pub(super) fn restored(index: u32, keyspace: Arc<Keyspace>, partial: Vec<u8>) -> Staging {
        Staging { index, keyspace, partial }
    }

    pub(super) fn index(&self) -> u32 {
        self.index
    }

    pub(super) fn keyspace(&self) -> &Arc<Keyspace> {
        &self.keyspace
    }

    pub(super) fn partial(&self) -> &[u8] {
        &self.partial
    }

    pub(super) fn bytes(&self) -> usize {
        self.keyspace.memory_bytes() + self.partial.len()
    }

    /// Has `heir`'s thread free what was imported.
    pub(super) fn discard(self, heir: &Keyspace) {
        self.keyspace.discard_like(heir);
        self.keyspace.drop_slots(&(0..SLOTS).collect::<Vec<u16>>());
    }

    /// Keeps a piece. Returns all of them with the last one.
    fn join<'p>(
        &mut self,
        is_last: bool,
        piece: &'p [u8],
    ) -> Result<Option<Cow<'p, [u8]>>, Unreadable> {
        if self.partial.len() + piece.len() > UNIT_BYTES_MAX {
            return Err("a unit is too large".into());
        }
        if is_last && self.partial.is_empty() {
            return Ok(Some(piece.into()));
        }
        self.partial.extend_from_slice(piece);
        Ok(is_last.then(|| std::mem::take(&mut self.partial).into()))
    }

    /// Imports a chunk for the keyspace `heir`. After an error, which is the same on every replica, the move can only
    /// be aborted.
    pub(super) fn import(&mut self, body: &[u8], heir: &Keyspace) -> Result<(), Unreadable> {
        self.keyspace.discard_like(heir);
        match body {
            [PART, is_last @ (0 | 1), piece @ ..] => {
                let Some(part) = self.join(*is_last == 1, piece)? else { return Ok(()) };
                self.keyspace.load_part(&part, heir).map_err(|bad| bad.to_string().into())
            }
            [PIECE, a, b, c, d, is_last @ (0 | 1), piece @ ..] => {
                let Some(bytes) = self.join(*is_last == 1, piece)? else { return Ok(()) };
                self.keyspace
                    .load_unit(UnitId::from_le_bytes([*a, *b, *c, *d]), &bytes)
                    .map_err(of_unit)
            }
            [UNITS, units @ ..] => {
                let mut rest = units;
                while !rest.is_empty() {
                    let (unit, bytes) = take_unit(&mut rest).ok_or("units that are cut short")?;
                    let loaded = self.keyspace.load_unit(unit, bytes);
                    loaded.map_err(of_unit)?;
                }
                Ok(())
            }
            [RECORDS, records @ ..] => {
                self.keyspace.replay(records).map_err(|bad| bad.to_string().into())
            }
            _ => Err("unknown kind of chunk".into()),
        }
    }
}

fn take_unit<'a>(rest: &mut &'a [u8]) -> Option<(UnitId, &'a [u8])> {
    let (unit, behind) = rest.split_first_chunk()?;
    let (len, behind) = behind.split_first_chunk()?;
    let len = usize::try_from(u32::from_le_bytes(*len)).ok()?;
    let (bytes, behind) = behind.split_at_checked(len)?;
    *rest = behind;
    Some((UnitId::from_le_bytes(*unit), bytes))
}

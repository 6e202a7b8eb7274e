//! The state machine that a group replicates into.

use bytes::Bytes;

use crate::Level;

/// A separately stored part of the machine's state.
pub type UnitId = u32;

/// A committed entry.
#[derive(Debug)]
pub struct Committed<'a> {
    /// Its log index.
    pub index: u64,
    /// Its term.
    pub term: u64,
    /// What was proposed; never empty.
    pub payload: &'a Bytes,
}

/// Why a machine cannot apply an entry or restore a state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unreadable {
    /// A newer version wrote it; nothing is wrong with it.
    #[error("it was written by a newer version of Ringfort")]
    Newer,
    /// It cannot be decoded; the text says where.
    #[error("{0}")]
    Malformed(String),
}

impl From<String> for Unreadable {
    fn from(what: String) -> Unreadable {
        Unreadable::Malformed(what)
    }
}

impl From<&str> for Unreadable {
    fn from(what: &str) -> Unreadable {
        Unreadable::Malformed(what.to_owned())
    }
}

/// The state machine. Calls come one at a time, in log order, from one task.
pub trait Machine: Send + Sync + 'static {
    /// Applies one entry. An `Err` stops the node: a payload that cannot be understood is never
    /// skipped.
    fn apply(&self, entry: Committed<'_>) -> Result<(), Unreadable>;

    /// Pins the state as of the last applied entry: all units, or those that changed after the pin `since`.
    fn pin(&self, since: Option<u64>) -> Box<dyn Pinned>;

    /// Replaces the whole state by these units.
    fn restore(&self, units: &mut Units<'_>) -> Result<(), Unreadable>;

    /// Called after a successful [`Machine::restore`], with the index of the last entry in the new state.
    fn restored(&self, _last: u64) {}

    /// The size of the state, which its units do not exceed by much. Called from any thread.
    fn bytes(&self) -> u64 {
        0
    }

    /// Whether this replica leads, and nothing should be proposed that adds data. Called from any thread.
    fn set_disk_full(&self, _is_full: bool) {}

    /// The least memory that a follower has left, if this replica leads and any has said. Called from any thread.
    fn set_followers_memory(&self, _spare_bytes: Option<u64>) {}

    /// The group is at this feature level from the next entry on. Called first when the machine starts.
    fn set_level(&self, _level: Level) {}

    /// An entry raises the level. Unlike [`Machine::set_level`], this may change the state.
    fn raise_level(&self, _from: Level, to: Level) {
        self.set_level(to);
    }
}

/// The units of a stored state.
pub type Units<'a> = dyn Iterator<Item = Result<(UnitId, UnitBytes<'a>), Unreadable>> + 'a;

/// The bytes of a stored unit. They are read as they are needed, since a unit may be most of the state.
pub struct UnitBytes<'a> {
    /// How many there are.
    pub len: usize,
    /// They end early if the rest cannot be read. The restore then fails, whatever the machine returns.
    pub pieces: Box<dyn Iterator<Item = Vec<u8>> + 'a>,
}

impl UnitBytes<'_> {
    /// All of them in one piece.
    pub fn join(self) -> Result<Vec<u8>, Unreadable> {
        let mut bytes = Vec::with_capacity(self.len);
        self.pieces.for_each(|piece| bytes.extend_from_slice(&piece));
        if bytes.len() == self.len { Ok(bytes) } else { Err("a unit is cut short".into()) }
    }
}

impl From<Vec<u8>> for UnitBytes<'_> {
    fn from(bytes: Vec<u8>) -> Self {
        UnitBytes { len: bytes.len(), pieces: Box::new(std::iter::once(bytes)) }
    }
}

/// A pinned state, read unit by unit while further entries are applied.
pub trait Pinned: Send {
    /// Identifies the pin; see [`Machine::pin`].
    fn epoch(&self) -> u64;

    /// Passes the bytes of the next unit to `write`, in pieces of any size, and returns the unit. Without bytes, it
    /// became empty. `None`: the end.
    fn write_unit(&mut self, write: &mut dyn FnMut(UnitId, &[u8])) -> Option<UnitId>;

    /// The same in one piece.
    fn next_unit(&mut self) -> Option<(UnitId, Vec<u8>)> {
        let mut bytes = Vec::new();
        let unit = self.write_unit(&mut |_, piece| bytes.extend_from_slice(piece))?;
        Some((unit, bytes))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A machine that keeps nothing.
    pub(crate) struct NoMachine;

    impl Machine for NoMachine {
        fn apply(&self, _: Committed<'_>) -> Result<(), Unreadable> {
            Ok(())
        }

        fn pin(&self, _: Option<u64>) -> Box<dyn Pinned> {
            Box::new(NoMachine)
        }

        fn restore(&self, units: &mut Units<'_>) -> Result<(), Unreadable> {
            for unit in units {
                unit?;
            }
            Ok(())
        }
    }

    impl Pinned for NoMachine {
        fn epoch(&self) -> u64 {
            0
        }

        fn write_unit(&mut self, _: &mut dyn FnMut(UnitId, &[u8])) -> Option<UnitId> {
            None
        }
    }
}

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
    fn restore(
        &self,
        units: &mut dyn Iterator<Item = Result<(UnitId, Vec<u8>), Unreadable>>,
    ) -> Result<(), Unreadable>;

    /// Called after a successful [`Machine::restore`], with the index of the last entry in the new state.
    fn restored(&self, _last: u64) {}

    /// The group is at this feature level from the next entry on. Called first when the machine starts.
    fn set_level(&self, _level: Level) {}

    /// An entry raises the level. Unlike [`Machine::set_level`], this may change the state.
    fn raise_level(&self, _from: Level, to: Level) {
        self.set_level(to);
    }
}

/// A pinned state, read unit by unit while further entries are applied.
pub trait Pinned: Send {
    /// Identifies the pin; see [`Machine::pin`].
    fn epoch(&self) -> u64;

    /// The next unit; empty bytes: the unit became empty; `None`: the end.
    fn next_unit(&mut self) -> Option<(UnitId, Vec<u8>)>;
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

        fn restore(
            &self,
            units: &mut dyn Iterator<Item = Result<(UnitId, Vec<u8>), Unreadable>>,
        ) -> Result<(), Unreadable> {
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

        fn next_unit(&mut self) -> Option<(UnitId, Vec<u8>)> {
            None
        }
    }
}

//! The drafts on which the commands of sessions run.

use std::sync::Arc;

use keyspace::Keyspace;
use keyspace::across::PartDraft;
use keyspace::script::KillFlag;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::long_commands::copying;

/// Drafts that are kept for later sessions. Each has about a megabyte for every database that it has used.
const SPARE_MAX: usize = 4;

/// What a session has besides its locks.
#[derive(Default)]
pub(crate) struct Work {
    /// `None` before its first step has ended, and while commands run on it.
    pub(crate) draft: Option<Box<PartDraft>>,
    /// The draft's random seed.
    pub(crate) seed: u64,
    pub(crate) script: Option<RunningScript>,
}

/// A script that runs at a session's coordinator.
pub(crate) struct RunningScript {
    /// Its number there.
    pub(crate) number: u64,
    /// SCRIPT KILL sets it.
    pub(crate) killed: KillFlag,
    pub(crate) since: Instant,
}

/// The drafts that nobody uses.
#[derive(Default)]
pub(crate) struct Drafts(Mutex<Vec<Box<PartDraft>>>);

impl Drafts {
    /// A draft that has not begun.
    pub(crate) fn take(&self, keyspace: &Arc<Keyspace>) -> Box<PartDraft> {
        let spare = self.0.lock().pop();
        spare.unwrap_or_else(|| Box::new(PartDraft::new(keyspace.clone())))
    }

    pub(crate) fn recycle(&self, mut draft: Box<PartDraft>) {
        copying(draft.effects_bytes(), || drop(draft.finish()));
        let mut spare = self.0.lock();
        if spare.len() < SPARE_MAX {
            spare.push(draft);
        }
    }
}

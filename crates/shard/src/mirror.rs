//! A draft on any replica of a shard that repeats a session's draft at the leader, to predict its replies.
//!
//! It has the session's time and random seed. So it replies as the leader will, unless this replica lags or another
//! client changes a key that is not locked yet. Nothing relies on that: the coordinator compares.

use std::sync::Arc;

use keyspace::across::{KeyId, PartDraft};
use keyspace::events::Class;
use keyspace::{Args, Clock, without_lookups};
use transaction::{BatchId, Mode, Scope};

use crate::eviction::room_bytes;
use crate::shard::Shard;

/// See the module's documentation.
pub struct Mirror {
    shard: Arc<Shard>,
    batch: BatchId,
    /// `None` only while it is dropped.
    draft: Option<Box<PartDraft>>,
}

impl Shard {
    /// Whether this replica keeps up, and its reads go unnoticed.
    pub fn can_mirror(&self) -> bool {
        (self.group.leads() || self.group.hears_leader())
            && !self.is_restoring()
            && !self.settings.events().has(Class::Miss)
    }

    /// A mirror of a batch's session, on whose draft no command has run yet.
    pub fn mirror(self: &Arc<Shard>, batch: BatchId, clock: Clock) -> Mirror {
        let mut draft = self.across.drafts.take(&self.keyspace);
        draft.begin_at(clock, room_bytes(&self.settings, &self.keyspace));
        Mirror { shard: self.clone(), batch, draft: Some(draft) }
    }
}

impl Mirror {
    /// Whether this replica has a slot.
    pub fn serves(&self, slot: u16) -> bool {
        self.shard.gate().serves(slot)
    }

    /// Whether another batch is about to change one of these keys, as far as this replica knows.
    pub fn is_outdated(&self, keys: &[KeyId]) -> bool {
        let across = &self.shard.across;
        across.glance().any()
            && across.blocks_except(Mode::Read, &Scope::Keys(keys.to_vec()), &[self.batch])
    }

    /// [`PartDraft::run`]; `false`: `out` would exceed about `bytes_max`.
    pub fn run(
        &mut self,
        (db, args): (u8, Args<'_>),
        bytes_max: usize,
        out: &mut Vec<u8>,
    ) -> Result<bool, &'static str> {
        let draft = self.draft.as_mut().expect("it has not been dropped");
        draft.limit_replies(bytes_max);
        match without_lookups(|| draft.run(db, args, out)) {
            Err(_) if draft.wanted_bytes().is_some() => Ok(false),
            ran => ran.map(|()| true),
        }
    }
}

impl Drop for Mirror {
    fn drop(&mut self) {
        self.draft.take().into_iter().for_each(|draft| self.shard.across.drafts.recycle(draft));
    }
}

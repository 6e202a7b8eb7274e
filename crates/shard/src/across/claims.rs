//! The locks as tasks use them: a look that costs one atomic load while no batch holds any, and claims to wait for.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use keyspace::across::KeyId;
use tokio::sync::oneshot;
use tokio::time::timeout;
use transaction::{BatchId, ClaimId, Mode, Patience, Refusal, Scope};

use super::{Across, Flaw, HELD_BITS};

/// The state of the locks before a read.
#[derive(Clone, Copy)]
pub(crate) struct Glance(u64);

impl Glance {
    /// Whether any batch holds a lock.
    #[inline]
    pub(crate) fn any(self) -> bool {
        self.0 as u32 > 0
    }
}

/// A claim that is held, or waits, until this is dropped.
pub(crate) struct Claim {
    across: Arc<Across>,
    id: Option<ClaimId>,
}

impl Across {
    #[inline]
    pub(crate) fn glance(&self) -> Glance {
        Glance(self.glance.load(Ordering::SeqCst))
    }

    /// Whether a batch that writes has taken a lock since then. A read may then have seen a part of it.
    #[inline]
    pub(crate) fn has_granted_since(&self, glance: Glance) -> bool {
        self.glance().0 >> HELD_BITS != glance.0 >> HELD_BITS
    }

    /// Whether a batch holds something that a command needs. `scope` is called only if any holds a lock.
    #[inline]
    pub(crate) fn blocks(&self, mode: Mode, scope: impl FnOnce() -> Scope) -> bool {
        self.glance().any()
            && !(mode == Mode::Read && Flaw::ReadPastLock.is_planted())
            && self.blocks_except(mode, &scope(), &[])
    }

    /// Whether a batch other than the `ending` ones keeps writes away from a key.
    pub(crate) fn blocks_write(&self, key: &[u8], ending: &[BatchId]) -> bool {
        self.glance().any()
            && self.blocks_except(Mode::Write, &Scope::Keys(vec![KeyId::of(key)]), ending)
    }

    pub(crate) fn blocks_except(&self, mode: Mode, scope: &Scope, except: &[BatchId]) -> bool {
        self.look(|state| state.participant.locks.blocks(mode, scope, except))
    }

    /// Waits for a claim, and says whether it had to. After `wait_max` it is refused as a conflict.
    pub(crate) async fn claim(
        self: &Arc<Across>,
        wanted: (Mode, Scope),
        owner: Option<BatchId>,
        (patience, wait_max): (Patience, Duration),
    ) -> (Result<Claim, Refusal>, bool) {
        let (waiter, mut decided) = oneshot::channel();
        let id = self.change(|state| {
            let id = state.participant.locks.claim(wanted, owner, patience);
            state.waiters.insert(id, waiter);
            id
        });
        let claim = Claim { across: self.clone(), id: Some(id) };
        if let Ok(decision) = decided.try_recv() {
            return (decision.map(|()| claim), false);
        }
        self.waiter_arrived.notify_waiters();
        let decision = timeout(wait_max, decided).await.ok().and_then(Result::ok);
        (decision.unwrap_or(Err(Refusal::Conflict)).map(|()| claim), true)
    }

    /// Resolves when anybody waits for a lock.
    pub(crate) async fn contended(&self) {
        let arrived = self.waiter_arrived.notified();
        if !self.look(|state| state.participant.locks.is_contended()) {
            arrived.await;
        }
    }
}

impl Claim {
    /// Leaves its release to a session.
    pub(crate) fn into_id(mut self) -> ClaimId {
        self.id.take().expect("only this takes it")
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let Some(id) = self.id else { return };
        self.across.change(|state| {
            state.waiters.remove(&id);
            state.participant.locks.release(id);
        });
    }
}

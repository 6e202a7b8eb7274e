//! Lets reads, writes and moves within this shard wait for the locks of transactions across shards.

use cluster::migration::SlotSet;
use resp::Reply;
use tokio::time::{Duration, Instant, sleep, timeout_at};
use transaction::{Mode, Patience, Refusal, Scope};

use crate::across::Claim;
use crate::moving::WriteHold;
use crate::request::{Ending, Outcome, Request, Segment};
use crate::shard::Shard;
use crate::watch::WatchedKey;

/// The longest wait in a lock's queue on a local network with fast disks. After it the waiter looks for a lost
/// leadership or a client that left, and may queue again.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// For how long a command queues again behind working batches before the router checks its deadline.
const QUEUEING_MAX: Duration = Duration::from_secs(5);

/// Delay before a move queues again behind a batch in doubt.
const RETRY_DELAY: Duration = Duration::from_millis(100);

impl Shard {
    /// How long a claim keeps its place in the queue. That must be several commits: the locks before it last that long,
    /// and whoever queues again comes last. A `forward-timeout-ms` that the user has set keeps its effect.
    pub(crate) fn lock_wait_max(&self, patience: Patience) -> Duration {
        if patience == Patience::Extends {
            // Its script would keep other keys locked meanwhile. It runs again with this one declared.
            return WAIT_MAX;
        }
        let slack = self.group.peers().health().slack();
        (WAIT_MAX + slack).min(self.settings.forward_timeout(slack)).max(WAIT_MAX)
    }

    /// Waits until no batch holds what a command needs, and keeps them out; `None`: that takes too long.
    pub(crate) async fn wait_for_locks(&self, mode: Mode, scope: Scope) -> Option<Claim> {
        let since = Instant::now();
        while since.elapsed() < QUEUEING_MAX {
            let patience = (Patience::Waits, self.lock_wait_max(Patience::Waits));
            match self.across.claim((mode, scope.clone()), None, patience).await {
                (Err(Refusal::Conflict), _) if self.group.leads() => {}
                (claim, has_waited) => {
                    if has_waited {
                        self.metrics.transactions.lock_waits.record(since.elapsed());
                    }
                    return claim.ok();
                }
            }
        }
        None
    }

    /// The same for a client's request, but only until it times out.
    pub(crate) async fn wait_for_keys(
        &self,
        request: &Request,
        mode: Mode,
        scope: Scope,
    ) -> Option<Claim> {
        let wait = self.wait_for_locks(mode, scope);
        match self.times_out_at(request) {
            Some(at) => timeout_at(at, wait).await.ok().flatten(),
            None => wait.await,
        }
    }

    /// When a single Redis ends a blocking command whose keys it cannot look at.
    fn times_out_at(&self, request: &Request) -> Option<Instant> {
        request.blocking()?.overdue_at().filter(|_| self.settings.mode().is_single_redis())
    }

    /// Ends a request whose keys stay locked. Behind a long script it gets `BUSY`, as within a shard.
    pub(crate) fn give_up_waiting(&self, segment: &mut Segment) {
        if self.times_out_at(&segment.request).is_some_and(|at| Instant::now() >= at) {
            return segment.end_wait(Ending::TimedOut, &self.metrics.errors);
        }
        match self.busy_error() {
            Some(busy) => segment.refuse(Outcome::Done, &busy, &self.metrics.errors),
            None => segment.response.outcome = Outcome::Locked,
        }
    }

    /// The error for those who wait, if one script has run for `busy-reply-threshold`, here or at a coordinator.
    pub(crate) fn busy_error(&self) -> Option<Reply<'static>> {
        let here = self.scripts.get().and_then(|scripts| scripts.running_since());
        let across = self.across.look(|state| {
            state.work.values().filter_map(|work| Some(work.script.as_ref()?.since)).min()
        });
        let threshold = self.settings.busy_reply_threshold();
        // At a coordinator, a short script also waits for round trips, and for the syncs of earlier writes.
        let is_busy = here.is_some_and(|since| since.elapsed() >= threshold)
            || across.is_some_and(|since| since.elapsed() >= self.group.timeout(threshold));
        (is_busy && !threshold.is_zero()).then(|| self.keyspace.busy_error())
    }

    /// Waits for the batches that are prepared now, whose clients may have their replies already. It keeps nobody out.
    pub(crate) async fn until_prepared_finish(&self) -> raft::StorageResult<()> {
        let prepared = self.across.prepared();
        loop {
            let next = self.group.applied() + 1;
            if prepared.iter().all(|(batch, _)| self.across.effects(*batch).is_none()) {
                // The entry that has finished the last one may still be running.
                return self.group.wait_applied(self.reached_index()).await;
            }
            self.batcher.wake();
            self.group.wait_applied(next).await?;
        }
    }

    /// A read that waits for the locks of keys that are about to be watched; `None`: they have none. A transaction that
    /// was acknowledged before may have yet to change them here, which the watch must not notice.
    pub fn read_behind_locks(&self, keys: &[WatchedKey]) -> Option<Box<Segment>> {
        self.across.glance().any().then_some(())?;
        let mut segment = Box::<Segment>::default();
        // Locks are on names in all databases, and TYPE is no access of the key.
        keys.iter().for_each(|(_, key)| segment.request.read(0, &[b"type", key], true));
        self.across.blocks(Mode::Read, || segment.request.reach().into()).then_some(segment)
    }

    /// Holds writes to some slots back until the result is dropped. Resolves when no such write is in flight.
    pub async fn hold_writes(&self, slots: &SlotSet) -> WriteHold {
        let claim = self.wait_for_slots(slots).await;
        Box::new((self.batcher.hold_writes(slots).await, claim))
    }

    /// Keeps batches away from slots that are about to move, however long that takes.
    async fn wait_for_slots(&self, slots: &SlotSet) -> Claim {
        loop {
            match self.wait_for_locks(Mode::Write, Scope::Slots(slots.clone())).await {
                Some(claim) => return claim,
                None => sleep(RETRY_DELAY).await,
            }
        }
    }
}

//! Keeps a batch's sessions open, and so also learns that their leaders are alive while a large step is on its way.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use proto::transaction::step::Action;
use proto::transaction::{KeepAlive, Status, Step};
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tokio_util::task::AbortOnDropHandle;
use transaction::{BatchId, SESSION_IDLE_MAX, SessionId};

use super::steps::step;
use super::trouble::Trouble;
use crate::router::Router;

/// A session ends after five of these without a step.
const INTERVAL: Duration = SESSION_IDLE_MAX.checked_div(5).expect("five is not zero");

/// What the keepalives share with the attempt.
#[derive(Default)]
pub(super) struct Pulse {
    /// Each shard that was asked, with its session once that is known.
    pub(super) sessions: Mutex<BTreeMap<u32, Option<SessionId>>>,
    /// The script that runs.
    pub(super) says: Mutex<KeepAlive>,
    /// Set when a shard has ended its session, or a client has killed the script.
    pub(super) trouble: Mutex<Option<Trouble>>,
}

impl Pulse {
    /// Keeps the sessions open while `work` runs.
    pub(super) async fn during<T>(
        &self,
        (router, batch): (&Router, BatchId),
        work: impl Future<Output = T>,
    ) -> T {
        tokio::select! {
            biased;
            result = work => result,
            never = self.beat(router, batch) => match never {},
        }
    }

    /// The same in another task, until the result is dropped. That is for work which may not yield for a second.
    pub(super) fn apart(
        self: Arc<Pulse>,
        router: Arc<Router>,
        batch: BatchId,
    ) -> AbortOnDropHandle<()> {
        AbortOnDropHandle::new(base::spawn(async move { match self.beat(&router, batch).await {} }))
    }

    async fn beat(&self, router: &Router, batch: BatchId) -> Infallible {
        let (mut sent, mut ticks) =
            (FuturesUnordered::new(), interval_at(Instant::now() + INTERVAL, INTERVAL));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let send = async |(shard, session): (u32, Option<SessionId>)| {
            let action = Action::KeepAlive(*self.says.lock());
            let step = Step { session: SessionId::encode(session), ..step(batch, action) };
            let status = router.send_step(shard, step, Vec::new()).await.status();
            if session.is_some() && matches!(status, Status::Killed | Status::Unavailable) {
                self.trouble.lock().get_or_insert(Trouble { shard, status });
            }
        };
        loop {
            // A shard that does not answer must not cost the others their keepalives.
            tokio::select! {
                biased;
                Some(()) = sent.next() => {}
                _ = ticks.tick() => sent.extend(self.sessions.lock().clone().into_iter().map(&send)),
            }
        }
    }
}

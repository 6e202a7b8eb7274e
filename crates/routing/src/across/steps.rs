//! Carries one step to a shard's leader.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use metrics::stats::count;
use prost::Message;
use proto::transaction::step::Action;
use proto::transaction::{Answer, Status, Step};
use raft::NodeId;
use shard::{WatchFlag, copying};
use tokio::sync::oneshot;
use tokio::time::Instant;
use transaction::BatchId;

use crate::links::Way;
use crate::router::Router;

/// How long a leader that keeps sending keepalives may take for a step: the largest one at 10 Mbit/s.
const STEP_TIMEOUT: Duration = Duration::from_secs(600);

/// A step without a session.
pub(super) fn step(batch: BatchId, action: Action) -> Step {
    Step { id: Some(batch.into()), action: Some(action), ..Step::default() }
}

pub(super) fn answer_with(status: Status) -> Answer {
    Answer { status: status.into(), ..Answer::default() }
}

/// A step or its answer, as it travels.
pub(crate) fn encoded(message: &impl Message) -> Bytes {
    copying(message.encoded_len(), || message.encode_to_vec()).into()
}

impl Router {
    pub(super) fn next_batch_id(&self) -> BatchId {
        let number = self.batches.last_number.fetch_add(1, Ordering::Relaxed) + 1;
        BatchId { boot: self.batches.boot, number }
    }

    /// Sends a step once. `flags` are those of its watches, in case that this node leads.
    pub(crate) fn send_step(
        &self,
        shard: u32,
        step: Step,
        flags: Vec<Arc<WatchFlag>>,
    ) -> impl Future<Output = Answer> {
        self.send_step_of((shard, false), step, flags)
    }

    /// The same, where `is_whole` says that its session has the whole shard. Such a step may work for seconds, so it
    /// does not run on the caller's task, which has to keep the other sessions open.
    pub(super) async fn send_step_of(
        &self,
        (shard, is_whole): (u32, bool),
        mut step: Step,
        flags: Vec<Arc<WatchFlag>>,
    ) -> Answer {
        count(&self.metrics.transactions.steps, 1);
        if !matches!(step.action, Some(Action::Await(_))) {
            step.forget = self.batches.forgettable.lock().remove(&shard).unwrap_or_default();
        }
        if is_whole && self.leads(shard) {
            let (own, (sender, answer)) = (self.shard.clone(), oneshot::channel());
            self.links.spawn(async move { drop(sender.send(own.step(step, flags).await)) });
            return answer.await.unwrap_or_else(|_| answer_with(Status::Unknown));
        } else if self.leads(shard) {
            return self.shard.step(step, flags).await;
        }
        let Some(leader) = self.leader_of(shard).filter(|leader| *leader != self.node_id) else {
            // A removed shard owns no slots any more.
            return answer_with(if self.has_shard(shard) {
                Status::Unavailable
            } else {
                Status::Moved
            });
        };
        self.send_step_to((leader, shard), step).await
    }

    /// The same to another node that is known to lead the shard, or to have led it.
    pub(crate) async fn send_step_to(&self, (leader, shard): (NodeId, u32), step: Step) -> Answer {
        let way =
            if matches!(step.action, Some(Action::KeepAlive(_))) { Way::Urgent } else { Way::Main };
        let (encoded, deadline) = (encoded(&step), Instant::now() + STEP_TIMEOUT);
        drop(step);
        let answer = self.links.step((leader, way), shard, encoded, deadline).await;
        answer
            .and_then(|it| Answer::decode(it).ok())
            .unwrap_or_else(|| answer_with(Status::Unknown))
    }
}

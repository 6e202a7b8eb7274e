//! Sends one step to a shard's leader.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use prost::Message;
use proto::transaction::step::Action;
use proto::transaction::{Answer, Id, Status, Step};
use shard::WatchFlag;
use tokio::time::Instant;

use crate::router::Router;

/// How long a leader that keeps sending keepalives may take for a step: enough for the largest one.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// A step without a session.
pub(super) fn step(id: Id, action: Action) -> Step {
    Step { id: Some(id), action: Some(action), ..Step::default() }
}

fn failed(status: Status) -> Answer {
    Answer { status: status.into(), ..Answer::default() }
}

impl Router {
    pub(super) fn next_batch_id(&self) -> Id {
        Id {
            boot: self.coordinator.boot,
            number: self.coordinator.last_number.fetch_add(1, Ordering::Relaxed) + 1,
        }
    }

    /// Sends a step once. `flags` are those of its watches, in case that this node leads.
    pub(super) async fn send_step(
        &self,
        shard: u32,
        mut step: Step,
        flags: Vec<Arc<WatchFlag>>,
    ) -> Answer {
        step.forget = self.coordinator.forgettable.lock().remove(&shard).unwrap_or_default();
        if self.leads(shard) {
            return self.shard.step(step, flags).await;
        }
        let Some(leader) = self.leader_of(shard).filter(|leader| *leader != self.node_id) else {
            // A removed shard owns no slots any more.
            let exists = shard == self.shard.id() || self.topology().shard(shard).is_some();
            return failed(if exists { Status::Unavailable } else { Status::Moved });
        };
        let sent = self.links.step(
            leader,
            shard,
            step.encode_to_vec().into(),
            Instant::now() + STEP_TIMEOUT,
        );
        sent.await
            .and_then(|answer| Answer::decode(answer).ok())
            .unwrap_or_else(|| failed(Status::Unknown))
    }
}

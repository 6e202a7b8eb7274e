//! Finishes, on a shard's leader, the batches that their coordinators have left.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use metrics::stats::count;
use proto::transaction::step::Action;
use proto::transaction::{Finish, Forget, Id, Inquire, Status, Step};
use shard::Unresolved;

use super::steps::step;
use crate::router::Router;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Runs for as long as the node lives.
pub(super) async fn run(router: Arc<Router>) {
    let (mut in_progress, mut resolving) = (BTreeSet::new(), FuturesUnordered::new());
    let mut forgetting = FuturesUnordered::new();
    let mut tick = std::pin::pin!(base::tick(CHECK_INTERVAL));
    loop {
        tokio::select! {
            biased;
            Some(Id { boot, number }) = resolving.next() => drop(in_progress.remove(&(boot, number))),
            Some(_) = forgetting.next() => {}
            () = &mut tick => {
                tick.set(base::tick(CHECK_INTERVAL));
                for unresolved in router.shard.sweep_transactions() {
                    let (Unresolved::Prepared(id, _) | Unresolved::Committed(id, _)) = unresolved;
                    if in_progress.insert((id.boot, id.number)) {
                        resolving.push(resolve(&router, unresolved));
                    }
                }
                let homes: Vec<u32> = router.coordinator.forgettable.lock().keys().copied().collect();
                let forget = || step(Id::default(), Action::ForgetOnly(Forget {}));
                forgetting.extend(homes.into_iter().map(|home| router.send_step(home, forget(), Vec::new())));
            }
        }
    }
}

/// One attempt.
async fn resolve(router: &Router, unresolved: Unresolved) -> Id {
    let send = async |shard, id, action, not_before_ms| {
        router.send_step(shard, Step { not_before_ms, ..step(id, action) }, Vec::new()).await
    };
    match unresolved {
        Unresolved::Prepared(id, prepare) => {
            let answer = send(prepare.home, id, Action::Inquire(Inquire {}), 0).await;
            let is_committed = match answer.status() {
                Status::Done => true,
                Status::Aborted => false,
                // It had delivered every outcome before.
                _ if has_left(router, prepare.home, prepare.epoch) => false,
                _ => return id,
            };
            // Only here: at another leader this could be older than what that one knows.
            let finish = Step {
                not_before_ms: answer.now_ms,
                ..step(id, Action::Finish(Finish { is_committed }))
            };
            if router.shard.step(finish, Vec::new()).await.status() == Status::Done {
                count(&router.metrics.transactions.resolved, 1);
            }
            id
        }
        Unresolved::Committed(id, commit) => {
            let now_ms = router.shard.now_ms().max(router.shard.keyspace().last_now_ms());
            let finishing = commit.prepared.iter().map(async |shard| {
                let answer =
                    send(*shard, id, Action::Finish(Finish { is_committed: true }), now_ms).await;
                answer.status() == Status::Done || has_left(router, *shard, commit.epoch)
            });
            if join_all(finishing).await.into_iter().all(|is_finished| is_finished) {
                router.shard.note_delivered(id);
            }
            id
        }
    }
}

/// Whether a shard that the topology had at `epoch` was removed since.
fn has_left(router: &Router, shard: u32, epoch: u64) -> bool {
    let topology = router.topology();
    router.meta.topology.is_confirmed()
        && topology.epoch() > epoch
        && topology.shard(shard).is_none()
}

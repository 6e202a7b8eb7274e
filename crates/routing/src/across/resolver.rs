//! Finishes, on a shard's leader, the batches that their coordinators have left.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use metrics::stats::count;
use proto::transaction::step::Action;
use proto::transaction::{Answer, Forget, Status, Step};
use transaction::{BatchId, Heard, Query};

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
            Some(batch) = resolving.next() => drop(in_progress.remove(&batch)),
            Some(_) = forgetting.next() => {}
            () = &mut tick => {
                tick.set(base::tick(CHECK_INTERVAL));
                for query in router.shard.sweep_transactions() {
                    if in_progress.insert(query.batch) {
                        resolving.push(resolve(&router, query));
                    }
                }
                let homes: Vec<u32> = router.batches.forgettable.lock().keys().copied().collect();
                let forget = || step(BatchId::default(), Action::ForgetOnly(Forget {}));
                forgetting.extend(homes.into_iter().map(|home| router.send_step(home, forget(), Vec::new())));
            }
        }
    }
}

/// One attempt.
async fn resolve(router: &Router, query: Query) -> BatchId {
    let at = |not_before_ms, action| Step { not_before_ms, ..step(query.batch, action) };
    let now_ms = router.shard.now_ms().max(router.shard.keyspace().last_now_ms());
    let ask = |shard: &u32| {
        router.send_step(*shard, at(now_ms, query.request.clone().into()), Vec::new())
    };
    let answers = join_all(query.to.iter().map(ask)).await;
    let hear = |(shard, answer): (&u32, &Answer)| match answer.status() {
        status @ (Status::Done | Status::Aborted) => Heard::Answer(status),
        _ if has_left(router, *shard, query.epoch) => Heard::Left,
        status => Heard::Answer(status),
    };
    let heard: Vec<Heard> = query.to.iter().zip(&answers).map(hear).collect();
    if let Some(finish) = router.shard.resolve_transaction(&query, &heard) {
        let finished = router.shard.step(at(answers[0].now_ms, finish.into()), Vec::new()).await;
        count(&router.metrics.transactions.resolved, u64::from(finished.status() == Status::Done));
    }
    query.batch
}

/// Whether a shard that the topology had at `epoch` was removed since.
fn has_left(router: &Router, shard: u32, epoch: u64) -> bool {
    let topology = router.topology();
    router.meta.topology.is_confirmed()
        && topology.epoch() > epoch
        && topology.shard(shard).is_none()
}

//! Runs a batch's parts: on mirrors where this process has a replica of their shards, and otherwise at the leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use keyspace::Clock;
use keyspace::across::Reach;
use keyspace::entry::EntryWriter;
use keyspace::slot::slot_of;
use proto::transaction::Answer;
use resp::Reply;
use shard::{Shard, each_key};
use tokio::time::timeout;

use super::attempt::{Attempt, Order, replies};
use super::trouble::Trouble;

/// How long a batch waits for a replica to apply what its leader has, and for how many entries. The news of their
/// commit travels beside the leader's answer.
const CATCH_UP_MAX: Duration = Duration::from_millis(25);
const LAG_MAX: u64 = 32;

impl Attempt<'_> {
    /// Runs parts whose keys are locked, and what was predicted before them.
    pub(super) async fn run_declared(
        &mut self,
        parts: &[&EntryWriter],
    ) -> Result<Vec<Reply<'static>>, Trouble> {
        let mut orders = self.verifying_orders();
        let routes = self.order_parts(parts, true, &mut orders);
        replies(&routes, &self.send(orders, false).await?)
    }

    /// Has the leaders run what was predicted.
    pub(super) async fn verify(&mut self) -> Result<(), Trouble> {
        self.send(self.verifying_orders(), false).await.map(drop)
    }

    /// Locks and runs the parts that a runner could not predict. They reach `reach`.
    pub(super) async fn run_met(
        &mut self,
        parts: &EntryWriter,
        reach: &Reach,
    ) -> Result<Vec<Reply<'static>>, Trouble> {
        if let Some(replies) = self.lock_and_predict(parts, reach).await? {
            return Ok(replies);
        }
        let mut orders = BTreeMap::new();
        let routes = self.order_parts(&[parts], false, &mut orders);
        // The keys that KEYS or SCAN has found are used next, and may have been written just now.
        for (shard, order) in orders.iter_mut().filter(|(_, order)| order.run.locks_all) {
            order.run.is_predicted = self.replica(*shard).is_some();
        }
        let answers = self.send(orders, false).await?;
        self.catch_up(&answers).await;
        replies(&routes, &answers)
    }

    async fn lock_and_predict(
        &mut self,
        parts: &EntryWriter,
        reach: &Reach,
    ) -> Result<Option<Vec<Reply<'static>>>, Trouble> {
        let Some(predictor) = self.predictor.clone() else { return Ok(None) };
        let owners = reach.keys.iter().map(|key| self.router.owner(key.slot()));
        let shards: BTreeSet<u32> =
            owners.chain(reach.keys.is_empty().then_some(self.home)).collect();
        if reach.is_all
            || reach.has_patterns
            || shards.iter().any(|shard| self.replica(*shard).is_none())
        {
            return Ok(None);
        }
        let mut orders =
            if predictor.needs_leaders() { self.verifying_orders() } else { BTreeMap::new() };
        shards
            .into_iter()
            .for_each(|shard| orders.entry(shard).or_default().run.is_predicted = true);
        self.order_locks(reach, &mut orders);
        // A leader checks a key that is locked late for a missed expiry, and needs its name for that.
        each_key(parts.raw(), &mut |_, key| {
            orders
                .entry(self.router.owner(slot_of(key)))
                .or_default()
                .commands
                .command(0, &[b"type", key]);
        });
        let answers = self.send(orders, false).await?;
        self.catch_up(&answers).await;
        Ok(predictor.predict(parts, true))
    }

    /// Gives each shard whose answer has a draft's time a mirror that is as recent as its leader, or none.
    pub(super) async fn catch_up(&mut self, answers: &BTreeMap<u32, Answer>) {
        let Some(predictor) = self.predictor.clone() else { return };
        let asked = answers.iter().filter(|(_, answer)| answer.draft_seed != 0);
        let catching_up = asked.map(|(shard, answer)| {
            let replica =
                self.replica(*shard).filter(|it| it.group().applied() + LAG_MAX >= answer.index);
            async move {
                let applied = async |replica: Arc<Shard>| {
                    timeout(CATCH_UP_MAX, replica.group().wait_applied(answer.index))
                        .await
                        .ok()?
                        .ok()?;
                    Some(replica)
                };
                (
                    *shard,
                    answer,
                    if let Some(replica) = replica { applied(replica).await } else { None },
                )
            }
        });
        for (shard, answer, replica) in join_all(catching_up.collect::<Vec<_>>()).await {
            let Some(replica) = replica else {
                self.stop_mirroring(shard);
                continue;
            };
            let clock = Clock { now_ms: answer.draft_ms, seed: answer.draft_seed };
            predictor.mirrors.lock().entry(shard).or_insert_with(|| replica.mirror(self.id, clock));
        }
    }

    /// The replica in this process that can mirror a shard's session.
    pub(super) fn replica(&self, shard: u32) -> Option<Arc<Shard>> {
        let session = self.sessions.get(&shard);
        self.predictor
            .as_ref()
            .filter(|_| !session.is_some_and(|it| it.is_unmirrored || it.shortage.is_some()))?;
        self.router.siblings.replica(shard).filter(|replica| replica.can_mirror())
    }

    fn verifying_orders(&self) -> BTreeMap<u32, Order> {
        let shards = self.predictor.iter().flat_map(|predictor| predictor.unverified());
        shards.map(|shard| (shard, Order::default())).collect()
    }
}

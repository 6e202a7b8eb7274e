//! The keys of all shards, for INFO at a single Redis: dump tools take their list of databases from there.
//!
//! Each INFO asks the shards, without a transaction and so without locks. A shard that does not answer in time counts
//! with its last answer.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use proto::forward::forward_client::ForwardClient;
use proto::forward::{CountKeysRequest, DatabaseKeys, KeyCounts};
use raft::NodeId;
use resp::Value;
use shard::{Segment, TaskReplySink};
use tokio::time::{Instant, timeout};
use tonic::Code;

use crate::router::Router;

/// Time for the leader, and then for any replica. Both together are below the second that health checks allow.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(350);

/// How long INFO waits for a shard that has not answered last time: a round trip between zones.
const STALE_WAIT: Duration = Duration::from_millis(50);

impl Router {
    /// Whether INFO covers other shards than this node's.
    pub fn counts_all_shards(&self) -> bool {
        (self.mode().is_single_redis() && self.topology().shards().len() > 1)
            || (self.is_gateway() && self.mode().forwards())
    }

    /// Asks all shards, for the next [`Router::key_counts`].
    pub async fn count_keys(self: &Arc<Router>) {
        let shards = self.shards_with_slots();
        self.last_counts.lock().retain(|shard, _| shards.contains(shard));
        let counting = shards.into_iter().map(|shard| {
            let is_stale = self.last_counts.lock().get(&shard).is_some_and(|last| last.is_stale);
            // In a task, so that a late answer serves the next INFO. It ends by its own timeouts.
            let task = tokio::spawn(self.clone().count_shard(shard));
            timeout(if is_stale { STALE_WAIT } else { Duration::MAX }, task)
        });
        join_all(counting).await;
    }

    /// The databases that have keys, in order.
    pub fn key_counts(&self) -> Vec<DatabaseKeys> {
        let mut all = self.shard.key_counts().databases;
        let (shards, last) = (self.counted_shards(), self.last_counts.lock());
        let others = shards.iter().filter(|shard| **shard != self.shard.id());
        all.extend(others.filter_map(|shard| last.get(shard)).flat_map(|last| &last.databases));
        all.sort_by_key(|counts| counts.db);
        all.chunk_by(|one, other| one.db == other.db).map(sum).collect()
    }

    /// How many shards are missing from that, or may have changed since they were counted.
    pub fn uncounted_shards(&self) -> usize {
        let (shards, last) = (self.counted_shards(), self.last_counts.lock());
        shards.iter().filter(|shard| last.get(shard).is_none_or(|last| last.is_stale)).count()
    }

    fn counted_shards(&self) -> Vec<u32> {
        if self.counts_all_shards() { self.shards_with_slots() } else { Vec::new() }
    }

    async fn count_shard(self: Arc<Router>, shard: u32) {
        let asked_at = Some(Instant::now());
        let wait_max = ANSWER_TIMEOUT + self.shard.group().quorum_delay() * 2;
        let of_leader = async { self.ask_for_counts(shard, self.leader_of(shard)?).await };
        let mut counts = timeout(wait_max, of_leader).await.ok().flatten();
        match (&counts, shard == self.shard.id()) {
            // This replica is counted itself, also if it stays behind.
            (Some(of_leader), true) => {
                let applied = self.shard.group().wait_applied(of_leader.index);
                let has_caught_up = matches!(timeout(wait_max, applied).await, Ok(Ok(_)));
                counts = counts.filter(|_| has_caught_up);
            }
            (None, false) => {
                counts = timeout(wait_max, self.ask_any_replica(shard)).await.ok().flatten();
            }
            _ => {}
        }
        let mut all = self.last_counts.lock();
        let last = all.entry(shard).or_default();
        if last.asked_at <= asked_at {
            last.asked_at = asked_at;
            last.is_stale = counts.as_ref().is_none_or(|counts| counts.may_be_old);
            if let Some(counts) = counts {
                last.databases = counts.databases;
            }
        }
    }

    async fn ask_any_replica(&self, shard: u32) -> Option<KeyCounts> {
        let topology = self.topology();
        let replicas = topology.shard(shard)?.replicas.iter();
        let asked: FuturesUnordered<_> =
            replicas.map(|replica| self.ask_for_counts(shard, replica.node_id)).collect();
        asked.filter_map(std::future::ready).next().await
    }

    async fn ask_for_counts(&self, shard: u32, node: NodeId) -> Option<KeyCounts> {
        if node == self.node_id {
            return Some(self.shard.settled_key_counts().await);
        }
        let mut client = ForwardClient::new(self.peers.channel(node)?);
        match client.count_keys(self.identity().request(node, CountKeysRequest {})).await {
            Ok(counts) => Some(counts.into_inner()),
            Err(status) if status.code() == Code::Unimplemented => self.ask_for_sizes(shard).await,
            Err(_) => None,
        }
    }

    /// A leader of version 0.3.0 tells only the number of keys.
    async fn ask_for_sizes(&self, shard: u32) -> Option<KeyCounts> {
        let mut segment = Box::<Segment>::default();
        (0..self.databases()).for_each(|db| segment.request.read(db, &[b"dbsize"], false));
        let segment = self
            .route(&TaskReplySink, shard, segment, &mut (Instant::now() + ANSWER_TIMEOUT))
            .await;
        let mut counts = KeyCounts::default();
        for (db, reply) in (0..).zip(segment.response.into_replies()) {
            let Value::Integer(keys) = reply else { return None };
            let database =
                DatabaseKeys { db, keys: keys.unsigned_abs(), ..DatabaseKeys::default() };
            counts.databases.extend((keys > 0).then_some(database));
        }
        Some(counts)
    }
}

/// One database of several shards.
fn sum(parts: &[DatabaseKeys]) -> DatabaseKeys {
    let total =
        |count: fn(&DatabaseKeys) -> u64| parts.iter().map(count).fold(0, u64::saturating_add);
    let expires = total(|part| part.expires);
    let ttls = parts.iter().map(|part| u128::from(part.average_ttl_ms) * u128::from(part.expires));
    let average_ttl_ms = ttls.fold(0, u128::saturating_add) / u128::from(expires.max(1));
    DatabaseKeys {
        db: parts[0].db,
        keys: total(|part| part.keys),
        expires,
        average_ttl_ms: u64::try_from(average_ttl_ms).unwrap_or(u64::MAX),
        subexpiry: total(|part| part.subexpiry),
    }
}

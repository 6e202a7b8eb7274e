//! Places a client's watches again after their leader was replaced or their keys have moved.
//!
//! The new watches are placed first. Then each shard that has had a key tells from its history whether the key changed
//! there, and where it went. Some programs take an aborted EXEC for proof that a key changed: arq drops its job.

use std::collections::BTreeMap;

use base::level;
use futures::future::join_all;
use keyspace::slot::slot_of;
use proto::transaction::step::Action;
use proto::transaction::{Key, Recall, Recalled, Status, Step};
use raft::NodeId;
use shard::{Home, Watch, WatchedKey};
use tokio::time::{Instant, sleep};

use crate::router::{LEADER_POLL, Router};

/// Moves that a key is followed through. Each belongs to another migration.
const MOVES_MAX: usize = 8;

/// Where to ask about a key next.
#[derive(Clone)]
struct Trail {
    shard: u32,
    /// Its leader, if that had the watch. A shard leaves the topology with its last slots, and runs a little longer.
    leader: Option<NodeId>,
    recalled: Recalled,
    /// The shard at which it is watched now.
    watched_at: u32,
}

/// What the shards say about the keys.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Finding {
    Unchanged,
    Changed,
    /// A key is on its way, or a shard has no leader.
    NotYet,
}

impl Router {
    /// Whether watches are renewed. A client in cluster mode expects Redis Cluster's rules instead.
    pub fn renews_watches(&self) -> bool {
        let mode = self.mode();
        mode.is_clustered() && mode.forwards() && self.shard.group().level() >= level::INCARNATIONS
    }

    /// Whether an EXEC may have been aborted although none of its keys has changed.
    pub(crate) fn may_have_lost(&self, watches: &[Watch]) -> bool {
        let is_displaced = |watch: &Watch| watch.placed_in != Some(self.placement(watch.shard));
        self.renews_watches()
            && (self.topology().migration().is_some() || watches.iter().any(is_displaced))
    }

    /// Resolves when a watch should be renewed without waiting for its EXEC: the history is short, and a shard that has
    /// given its slots away is about to go.
    pub async fn until_watch_leaves(&self, watches: &[Watch]) {
        let has_left = |watch: &Watch| {
            let has_new_leader = self.placement(watch.shard).epoch.term > watch.term
                && self.leader_of(watch.shard).is_some();
            // This runs before each read of its client, which may watch many keys.
            let topology = self.topology();
            let may_have_moved = topology.migration().is_some()
                || watch.placed_in.is_none_or(|placed_in| placed_in.topology != topology.epoch());
            let has_moved = |(_, key): &WatchedKey| self.owner(slot_of(key)) != watch.shard;
            (has_new_leader && watch.shadow.is_none())
                || (may_have_moved && watch.keys.iter().any(has_moved))
        };
        let (mut topology, mut leaders) = (self.meta.topology.changes(), self.leaders.changes());
        while watches.iter().any(|watch| watch.is_lost) || !watches.iter().any(has_left) {
            tokio::select! {
                biased;
                Ok(()) = topology.changed() => {}
                Ok(()) = leaders.changed() => {}
                else => std::future::pending().await,
            }
        }
    }

    /// Replaces a client's watches by new ones, and returns whether its keys are unchanged. If not, they are lost.
    pub async fn renew_watches(&self, watches: &mut Vec<Watch>) -> bool {
        if watches.iter().any(|watch| watch.is_lost) {
            return false;
        }
        let (session, shard) = (watches[0].session, watches[0].shard);
        let mut trails: Vec<Trail> = watches.iter().flat_map(trails).collect();
        let deadline = Instant::now() + self.forward_timeout();
        loop {
            watches.drain(..).for_each(|watch| self.forget_watch(&watch));
            let finding = match self.place_again(session, &mut trails, watches).await {
                true => self.follow(trails.clone()).await,
                false => Finding::Changed,
            };
            match finding {
                Finding::Unchanged => return true,
                Finding::NotYet if Instant::now() < deadline => sleep(LEADER_POLL).await,
                Finding::NotYet | Finding::Changed => break,
            }
        }
        watches.drain(..).for_each(|watch| self.forget_watch(&watch));
        watches.push(Watch::lost(session, shard));
        false
    }

    /// Watches each key at its present shard; `false`: one has no leader.
    async fn place_again(
        &self,
        session: u64,
        trails: &mut [Trail],
        watches: &mut Vec<Watch>,
    ) -> bool {
        let mut by_shard = BTreeMap::<u32, Vec<WatchedKey>>::new();
        for Trail { recalled, watched_at, .. } in trails {
            let Key { db, name } = recalled.key.as_ref().expect("a trail has one");
            *watched_at = self.owner(slot_of(name));
            by_shard.entry(*watched_at).or_default().push((*db as u8, name.to_vec()));
        }
        for (shard, keys) in by_shard {
            let Some(watch) = self.watch(Watch::new(session, shard), keys).await else {
                return false;
            };
            watches.push(watch);
        }
        true
    }

    async fn follow(&self, mut trails: Vec<Trail>) -> Finding {
        for _ in 0..=MOVES_MAX {
            trails.sort_by_key(|trail| trail.shard);
            let asking = trails
                .chunk_by(|one, other| one.shard == other.shard)
                .map(|trails| self.recall(trails));
            let mut further = Vec::new();
            for recalled in join_all(asking.collect::<Vec<_>>()).await {
                match recalled {
                    Ok(trails) => further.extend(trails),
                    Err(finding) => return finding,
                }
            }
            if further.is_empty() {
                return Finding::Unchanged;
            }
            trails = further;
        }
        Finding::Changed
    }

    /// Asks one shard. Returns the trails of the keys that have left it unchanged.
    async fn recall(&self, trails: &[Trail]) -> Result<Vec<Trail>, Finding> {
        let (shard, keys) =
            (trails[0].shard, trails.iter().map(|trail| trail.recalled.clone()).collect());
        let step = Step { action: Some(Action::Recall(Recall { keys })), ..Step::default() };
        let answer = match trails[0].leader.filter(|_| !self.has_shard(shard)) {
            Some(leader) => self.send_step_to((leader, shard), step).await,
            None => self.send_step(shard, step, Vec::new()).await,
        };
        match answer.status() {
            Status::Done => {}
            Status::Conflict => return Err(Finding::Changed),
            _ => {
                return Err(if self.has_shard(shard) { Finding::NotYet } else { Finding::Changed });
            }
        }
        let departures: BTreeMap<u32, _> =
            answer.departures.iter().map(|it| (it.ordinal, it.by)).collect();
        let mut further = Vec::new();
        for (ordinal, trail) in (0..).zip(trails) {
            match departures.get(&ordinal).copied().flatten() {
                Some(by) => {
                    let recalled = Recalled { arrival: Some(by), ..trail.recalled.clone() };
                    further.push(Trail { shard: by.to, leader: None, recalled, ..*trail });
                }
                None if trail.watched_at == shard => {}
                None => return Err(Finding::NotYet),
            }
        }
        Ok(further)
    }
}

fn trails(watch: &Watch) -> impl Iterator<Item = Trail> {
    watch.keys.iter().zip(&watch.since).map(|((db, name), index)| {
        let key = Some(Key { db: (*db).into(), name: name.clone().into() });
        Trail {
            shard: watch.shard,
            leader: if let Home::At(leader) = watch.home { Some(leader) } else { None },
            recalled: Recalled { key, index: *index, arrival: None },
            watched_at: watch.shard,
        }
    })
}

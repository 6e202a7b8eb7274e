//! Places a client's watch at its shard's leader, and removes it.
//!
//! A watch that its leader has lost is renewed by its shadow in this node's replica, however old it is and whichever
//! version leads. Without a shadow, or after a move, the shards' histories decide (`renewal`).

mod renewal;

use std::sync::Arc;

use keyspace::slot::slot_of;
use tokio::time::{Instant, timeout_at};

use crate::links::Answer;
use crate::router::{LEADER_POLL, Router};
use shard::{Home, Outcome, Placement, Shadow, TaskReplySink, Watch, WatchEpoch, WatchedKey};

impl Router {
    /// Adds keys to a client's WATCH, which the shard's leader keeps. `watch` names the shard and session. `None`: the
    /// shard has no leader, and the whole watch is gone.
    pub async fn watch(&self, mut watch: Watch, keys: Vec<WatchedKey>) -> Option<Watch> {
        let (is_first, mut placement) = (watch.keys.is_empty(), self.placement(watch.shard));
        if is_first
            && self.mode() == (settings::Mode::SingleRedis { has_peers: true })
            && watch.shard == self.shard.id()
        {
            // A watch that was lost before stays broken.
            let shadow = Shadow { flag: Arc::default(), epoch: WatchEpoch::default() };
            watch.shadow = (!watch.flag.is_set()).then(|| Box::new(shadow));
        }
        if let Some(shadow) = &watch.shadow {
            self.shard.watch(&keys, &shadow.flag);
        }
        let placed = self.place(&watch, &keys, Instant::now() + self.forward_timeout()).await;
        watch.keys.extend(keys);
        let Some((home, Answer { term, since, .. })) = placed else {
            self.forget_watch(&watch);
            return None;
        };
        let has_moved = !is_first && (home, term) != (watch.home, watch.term);
        if has_moved {
            // A former leader watches the first keys and misses later changes. So EXEC aborts, or renews the watch.
            self.forget_at_leader(&watch);
            self.shard.unwatch(&watch.keys, &watch.flag);
            if watch.shadow.is_some() {
                watch.flag = Arc::default();
            }
        }
        (watch.home, watch.term, placement.epoch.term) = (home, term, term);
        watch.since.resize(watch.keys.len(), since);
        if is_first || has_moved {
            watch.placed_in = is_first.then_some(placement);
        }
        match &mut watch.shadow {
            Some(shadow) if is_first => shadow.epoch = placement.epoch,
            Some(shadow) if has_moved => shadow.epoch = WatchEpoch::default(),
            _ => {}
        }
        Some(watch)
    }

    /// Whether all keys of a watch have moved to `shard`, where nobody watched them.
    pub fn has_watch_moved(&self, watch: &Watch, shard: u32) -> bool {
        shard != watch.shard && watch.keys.iter().all(|(_, key)| self.owner(slot_of(key)) == shard)
    }

    /// The epoch of watches that are placed now.
    pub(crate) fn watch_epoch(&self) -> WatchEpoch {
        WatchEpoch { term: self.shard.group().term(), link_breaks: self.links.breaks() }
    }

    /// The same for a watch at any shard.
    fn placement(&self, shard: u32) -> Placement {
        let mut epoch = self.watch_epoch();
        if shard != self.shard.id() {
            epoch.term = self.leaders.with_term(shard).map_or(0, |(term, _)| term);
        }
        Placement { epoch, topology: self.topology().epoch() }
    }

    /// Places a watch with a shadow at the present leader. Returns whether its keys are unchanged since they were
    /// first watched; `None`: the shard has no leader.
    pub(crate) async fn renew_watch(&self, watch: &mut Watch) -> Option<bool> {
        let deadline = Instant::now() + self.forward_timeout();
        let link_breaks = self.links.breaks();
        self.forget_at_leader(watch);
        let fresh = Watch::new(watch.session, watch.shard);
        let (home, Answer { term, as_of, .. }) = self.place(&fresh, &watch.keys, deadline).await?;
        (watch.flag, watch.home, watch.term) = (fresh.flag, home, term);
        // The leader notices the entries after this one, and the shadow those up to it.
        timeout_at(deadline, self.shard.group().wait_applied(as_of)).await.ok()?.ok()?;
        let shadow = watch.shadow.as_mut().expect("only a watch with a shadow is renewed");
        shadow.epoch = WatchEpoch { term, link_breaks };
        Some(as_of > 0 && !shadow.flag.is_set())
    }

    /// Ends a watch.
    pub fn forget_watch(&self, watch: &Watch) {
        self.forget_at_leader(watch);
        if let Some(shadow) = &watch.shadow {
            self.shard.unwatch(&watch.keys, &shadow.flag);
        }
    }

    fn forget_at_leader(&self, watch: &Watch) {
        match watch.home {
            Home::Here => self.shard.unwatch(&watch.keys, &watch.flag),
            Home::At(leader) => self.links.unwatch(leader, watch.shard, watch.session),
        }
    }

    /// Watches more keys at the leader, and returns where. `None`: none took them before the deadline.
    async fn place(
        &self,
        watch: &Watch,
        keys: &[WatchedKey],
        deadline: Instant,
    ) -> Option<(Home, Answer)> {
        // A working leader refuses once, after it has waited for locks or deleted expired keys.
        let mut placed = self.try_place(watch, keys, deadline).await;
        while placed.is_none() {
            placed = self.try_place(watch, keys, deadline).await;
            if placed.is_some() || Instant::now() >= deadline {
                break;
            }
            self.leader_changed(LEADER_POLL).await;
        }
        placed
    }

    async fn try_place(
        &self,
        watch: &Watch,
        keys: &[WatchedKey],
        deadline: Instant,
    ) -> Option<(Home, Answer)> {
        if !self.leads(watch.shard) {
            let leader = self.leader_of(watch.shard).filter(|&leader| leader != self.node_id)?;
            let asked = self.links.watch(leader, watch, keys, deadline);
            return Some((Home::At(leader), asked.await?));
        }
        let term = self.shard.group().term();
        self.shard.read_barrier().await.ok()?;
        if let Some(read) = self.shard.read_behind_locks(keys) {
            // If they stay locked, the watch may only be broken without need.
            let _ = timeout_at(deadline, self.shard.execute(&TaskReplySink, read)).await;
        }
        if let Some(deletion) = self.shard.deletion_of_expired(keys, false)
            && self.shard.execute(&TaskReplySink, deletion).await.response.outcome != Outcome::Done
        {
            return None;
        }
        if !self.shard.group().leads() || self.shard.group().term() != term {
            return None;
        }
        let since = self.shard.watch(keys, &watch.flag);
        Some((
            Home::Here,
            Answer { term, since, as_of: self.shard.reached_index(), ..Answer::default() },
        ))
    }
}

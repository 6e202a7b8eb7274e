//! Keeps the links to the other processes while they are needed, and closes subscribers that these cannot serve.
//!
//! A cluster in which nobody publishes or subscribes has no links, and spends nothing on them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::RwLockReadGuard;
use raft::NodeId;
use tokio_util::task::AbortOnDropHandle;

use super::link::{Link, Reach};
use super::roster::{self, Peer};
use super::{Post, sending};

/// Ticks without a message or a subscriber after which the streams end: half a minute by default.
const IDLE_TICKS_MAX: u32 = 256;

/// Every so many ticks, each process is asked for a report, which also renews the lease.
const REPORT_TICKS: u32 = 2;

/// The links. They outlive their streams, since they count what was dropped.
#[derive(Default)]
pub(super) struct Links {
    pub(super) all: Vec<Arc<Link>>,
    is_kept: bool,
    tasks: BTreeMap<Peer, AbortOnDropHandle<()>>,
    hosted: BTreeSet<NodeId>,
}

impl Links {
    /// Whether more than half of the cluster's processes are silent. This one may be the one that is cut off.
    pub(super) fn are_mostly_silent(&self) -> bool {
        self.compare_with_half(|_, reach| reach == Reach::Silent).is_gt()
    }

    /// Whether no majority would remain if the processes that are erratic were given up too.
    fn majority_needs(&self, is_erratic: impl Fn(&Peer) -> bool) -> bool {
        self.compare_with_half(|peer, reach| reach == Reach::Silent || is_erratic(peer)).is_ge()
    }

    /// Compares the number of processes of which something holds with half of all.
    fn compare_with_half(&self, holds: impl Fn(&Peer, Reach) -> bool) -> std::cmp::Ordering {
        let (mut voters, mut count) = (1, 0);
        for link in &self.all {
            let state = link.state.lock();
            voters += usize::from(state.is_voter);
            count += usize::from(state.is_voter && holds(&link.peer, state.reach));
        }
        (2 * count).cmp(&voters)
    }
}

impl Post {
    /// Opens the streams to the other processes, or keeps them open for another while.
    pub fn keep_links(self: &Arc<Post>) {
        drop(self.kept_links());
    }

    pub(super) fn kept_links(self: &Arc<Post>) -> RwLockReadGuard<'_, Links> {
        let links = self.links.read();
        if self.idle_ticks.load(Ordering::Relaxed) != 0 {
            self.idle_ticks.store(0, Ordering::Relaxed);
        }
        if links.is_kept {
            return links;
        }
        drop(links);
        let mut links = self.links.write();
        if let Some(runtime) = self.runtime.get().filter(|_| !links.is_kept) {
            let _entered = runtime.enter();
            links.is_kept = true;
            self.gaps.lock().forget_logs();
            self.take_own_sources();
            self.follow_roster(&mut links);
            // They go on when a node stops, since the others of the process need them.
            tokio::spawn(self.clone().run());
        }
        parking_lot::RwLockWriteGuard::downgrade(links)
    }

    /// The links to the present processes, whether they have streams or not.
    pub(super) fn present_links(self: &Arc<Post>) -> Vec<Arc<Link>> {
        let mut links = self.links.write();
        if !links.is_kept {
            self.follow_roster(&mut links);
        }
        links.all.clone()
    }

    /// Returns whether a node runs.
    fn follow_roster(self: &Arc<Post>, links: &mut Links) -> bool {
        let router = self.router();
        let others = router.iter().flat_map(|router| roster::others(router, &mut links.hosted));
        let mut others: BTreeMap<Peer, bool> = others.collect();
        for link in links.all.extract_if(.., |link| !others.contains_key(&link.peer)) {
            links.tasks.remove(&link.peer);
            link.lost(Reach::Needless);
        }
        for link in &links.all {
            link.state.lock().is_voter = others.remove(&link.peer).unwrap_or_default();
        }
        for (peer, is_voter) in others {
            let link = Link::new(peer);
            link.state.lock().is_voter = is_voter;
            links.all.push(Arc::new(link));
        }
        for link in links.all.iter().filter(|_| links.is_kept) {
            let start =
                || AbortOnDropHandle::new(tokio::spawn(sending::run(self.clone(), link.clone())));
            links.tasks.entry(link.peer.clone()).or_insert_with(start);
        }
        router.is_some()
    }

    async fn run(self: Arc<Post>) {
        let mut ticks = 0;
        loop {
            base::tick(self.tick()).await;
            ticks = (ticks + 1) % REPORT_TICKS;
            if self.has_listeners() {
                self.idle_ticks.store(0, Ordering::Relaxed);
            }
            if !self.follow_roster_or_end() {
                return self.links_changed();
            }
            self.check(ticks == 0);
        }
    }

    fn check(&self, wants_reports: bool) {
        self.take_own_sources();
        let links = self.links.read();
        let needs_all = links.majority_needs(|peer| self.is_erratic(peer));
        for link in &links.all {
            let wait = self.health.get().map_or(self.silence_max(), |health| {
                let (mut detector, peer) = (health.detector(), link.peer.process());
                detector.attend_to(&peer);
                detector.stream_timeout(&peer, self.silence_max())
            });
            let is_erratic = self.is_erratic(&link.peer);
            link.state.lock().rate(is_erratic, needs_all);
            let ticks_max = wait.div_duration_f64(self.tick());
            link.tick(wants_reports, self.has_listeners(), ticks_max as u32);
        }
        let why = match links.all.iter().find(|link| link.state.lock().is_ignoring()) {
            Some(link) => Some(format!("{} sends nothing to this process", link.peer)),
            None => links.are_mostly_silent().then(|| "most of the cluster does not answer".into()),
        };
        drop(links);
        why.iter().for_each(|why| self.close_subscribers(why));
        self.relay_gaps(false);
        self.links_changed();
    }

    fn take_own_sources(&self) {
        self.sources().iter().for_each(|source| self.take_source(source));
    }

    fn follow_roster_or_end(self: &Arc<Post>) -> bool {
        let links = &mut *self.links.write();
        let has_node = self.follow_roster(links);
        let is_idle = self.idle_ticks.fetch_add(1, Ordering::Relaxed) >= IDLE_TICKS_MAX
            && links.all.iter().all(|link| !link.state.lock().has_letters());
        if is_idle || !has_node {
            links.is_kept = false;
            links.tasks.clear();
            links.all.iter().for_each(|link| link.lost(Reach::Trying));
        }
        links.is_kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn erratic_processes_are_not_given_up_if_only_half_of_the_cluster_would_remain() {
        let mut links = Links::default();
        for node in 2..=4 {
            links.all.push(Arc::new(Link::new(Peer::Node(node))));
        }
        links.all.iter().for_each(|link| link.state.lock().is_voter = true);
        let is_erratic = |peer: &Peer| *peer == Peer::Node(2);
        assert!(!links.majority_needs(is_erratic));
        links.all[2].lost(Reach::Silent);
        assert!(links.majority_needs(is_erratic));
    }
}

//! Follows the changes of the other shards of a single Redis, while clients of this node cache.
//!
//! They come from each shard's leader (`subscribers`), so a read that is sent after a change has arrived sees it.
//!
//! Invariant: whenever a shard begins or ceases to be followed, all clients that may cache anything lose it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use proto::forward::FollowChangesRequest;
use proto::forward::forward_client::ForwardClient;
use routing::{PeerError, Router};
use shard::Change;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::Tracking;
use super::staleness::{CHECK_INTERVAL, LAG_MAX};

/// See the module's documentation.
#[derive(Default)]
pub(super) struct OtherShards {
    followed: watch::Sender<BTreeSet<u32>>,
    /// Clients that have begun to track, but have no reply yet, and so cache nothing.
    starting: AtomicUsize,
    has_client: Notify,
}

impl OtherShards {
    pub(super) fn follows_any(&self) -> bool {
        !self.followed.borrow().is_empty()
    }
}

/// A client's part of [`OtherShards::starting`].
struct Starting(Arc<Tracking>);

impl Drop for Starting {
    fn drop(&mut self) {
        self.0.other_shards.starting.fetch_sub(1, Ordering::SeqCst);
    }
}

/// A shard is followed until this is dropped.
struct Followed<'a>(&'a Tracking, u32);

impl<'a> Followed<'a> {
    fn begin(tracking: &'a Tracking, shard: u32) -> Followed<'a> {
        let OtherShards { followed, starting, .. } = &tracking.other_shards;
        // Before anybody stops waiting.
        if tracking.counts().clients > starting.load(Ordering::SeqCst) {
            tracking.flush();
        }
        followed.send_modify(|followed| _ = followed.insert(shard));
        Followed(tracking, shard)
    }
}

impl Drop for Followed<'_> {
    fn drop(&mut self) {
        self.0.other_shards.followed.send_modify(|followed| _ = followed.remove(&self.1));
        self.0.flush();
    }
}

/// The shards to follow while clients cache; `None`: this node follows none.
fn wanted(router: &Router, tracking: &Tracking) -> Option<BTreeSet<u32>> {
    tracking.settings.mode().is_single_redis().then(|| {
        let topology = router.topology();
        let own = topology.replica(router.node_id()).map(|(shard, _)| shard.id);
        topology.shards().iter().map(|shard| shard.id).filter(|shard| Some(*shard) != own).collect()
    })
}

impl Tracking {
    /// Whether this node learns of the changes of all other shards.
    pub fn follows_other_shards(&self, router: &Router) -> bool {
        wanted(router, self)
            .is_some_and(|wanted| wanted.is_subset(&self.other_shards.followed.borrow()))
    }

    /// Waits for that, for a client that has just begun to track, unless it takes long.
    pub fn await_other_shards(
        self: &Arc<Tracking>,
        router: &Router,
    ) -> impl Future<Output = ()> + use<> {
        let wanted = wanted(router, self).unwrap_or_default();
        self.other_shards.starting.fetch_add(1, Ordering::SeqCst);
        let (starting, mut followed) =
            (Starting(self.clone()), self.other_shards.followed.subscribe());
        self.other_shards.has_client.notify_one();
        async move {
            // Otherwise their keys are invalidated after each read.
            let _ =
                timeout(LAG_MAX, followed.wait_for(|followed| wanted.is_subset(followed))).await;
            drop(starting);
        }
    }
}

/// Runs for as long as the node lives.
pub async fn follow_other_shards(tracking: Arc<Tracking>, router: Arc<Router>) {
    let mut tasks = BTreeMap::new();
    loop {
        let has_clients = tracking.is_on() && tracking.counts().clients > 0;
        let wanted = has_clients.then(|| wanted(&router, &tracking)).flatten().unwrap_or_default();
        tasks.retain(|shard, _| wanted.contains(shard));
        for shard in wanted {
            let start = || {
                AbortOnDropHandle::new(base::spawn(follow(tracking.clone(), router.clone(), shard)))
            };
            tasks.entry(shard).or_insert_with(start);
        }
        tokio::select! {
            () = base::tick(if tracking.is_on() { CHECK_INTERVAL } else { LAG_MAX }) => {}
            () = tracking.other_shards.has_client.notified() => {}
        }
    }
}

async fn follow(tracking: Arc<Tracking>, router: Arc<Router>, shard: u32) {
    loop {
        if let Err(why) = listen(&tracking, &router, shard).await {
            tracing::debug!(shard, "cannot follow the shard's changes: {why}");
        }
        sleep(CHECK_INTERVAL).await;
    }
}

async fn listen(tracking: &Tracking, router: &Router, shard: u32) -> Result<(), PeerError> {
    let leader = router.leader_of(shard).ok_or(PeerError::NoAddress)?;
    let mut client =
        ForwardClient::new(router.peers().channel(leader).ok_or(PeerError::NoAddress)?);
    let asked =
        client.follow_changes(router.identity().request(leader, FollowChangesRequest { shard }));
    let mut messages =
        timeout(LAG_MAX, asked).await.map_err(|_| PeerError::NoAnswer)??.into_inner();
    let _followed = Followed::begin(tracking, shard);
    while let Some(changes) =
        timeout(LAG_MAX, messages.message()).await.map_err(|_| PeerError::NoAnswer)??
    {
        if changes.all {
            tracking.flush_for_shard();
        }
        let writers = changes
            .writers
            .into_iter()
            .map(|alias| router.alias(alias))
            .chain(std::iter::repeat(0));
        let changed: Vec<Change> = changes.keys.into_iter().map(Vec::from).zip(writers).collect();
        tracking.invalidate(&changed);
    }
    Ok(())
}

//! Starts a batch whenever enough transactions wait and there is room for it.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;

use base::long_work::each_poll;
use keyspace::across::KeyId;
use memory::Quota;
use raft::Symptom;
use shard::Linger;
use tokio::time::{Instant, sleep_until};

use super::batch;
use crate::batches::{Member, SLOW_AFTER, Seat, State};
use crate::router::Router;

/// Batches that run at once. Each may have a thread. Only slow ones add up to so many, since the others need a home
/// each.
const RUNNING_MAX: usize = 128;

/// The bytes of a batch while a stopping node has slow pops. It may have many large elements to put back before it is
/// killed, but it gives up if no batch ends within the forward timeout.
const STOPPING_BATCH_BYTES: usize = 16 << 20;

/// A batch's place among those that run, until this is dropped.
pub(super) struct Running {
    router: Arc<Router>,
    number: u64,
    members: usize,
    /// The keys that this process leaves to the others afterwards.
    backoff_keys: Vec<KeyId>,
    /// The memory for the shards' replies.
    pub(super) quota: Option<Quota>,
}

impl Drop for Running {
    fn drop(&mut self) {
        let queue = &self.router.batches.queue;
        let (mut state, now) = (queue.state.lock(), Instant::now());
        let (lane, waiting) = (state.running.remove(&self.number), state.waiting.len());
        if let Some(lane) = lane {
            state.backoff.note(&self.backoff_keys, lane.since, now);
            state.linger.get_or_insert(Linger::new(now)).completed(
                self.members,
                waiting,
                now - lane.since,
                now,
            );
        }
        queue.changed.notify_one();
    }
}

/// Starts batches for as long as the node lives.
pub(super) async fn run(router: Arc<Router>) {
    let queue = &router.batches.queue;
    loop {
        let symptom = router.peers.health().detector().finding().map(|it| it.symptom);
        let next_check = start_batches(&router, symptom, &mut queue.state.lock());
        tokio::select! {
            biased;
            () = queue.changed.notified() => {}
            () = sleep_until(next_check.unwrap_or_else(Instant::now)), if next_check.is_some() => {}
        }
    }
}

/// Returns when to look again, if nothing changes before. `symptom`: why this process is degraded, if it is.
fn start_batches(
    router: &Arc<Router>,
    symptom: Option<Symptom>,
    state: &mut State,
) -> Option<Instant> {
    let now = Instant::now();
    state.slack = router.peers.health().slack();
    state.return_stalled(now);
    let linger = state.linger.get_or_insert(Linger::new(now));
    state.wanted = linger.wanted(state.waiting.len(), now);
    if state.wanted > 0 {
        return Some(linger.until);
    }
    let is_hurried = router.shard.is_stopping() && router.slow_pop_count() > 0;
    let bytes_min = if is_hurried { STOPPING_BATCH_BYTES } else { 0 };
    let bytes_max = router.settings.batch_bytes_max().max(bytes_min);
    while state.running.len() < RUNNING_MAX
        && let Some((lane, seats)) = state.take_batch(&|shard| router.leads(shard), bytes_max, now)
    {
        state.last_number += 1;
        let home = lane.home;
        state.running.insert(state.last_number, lane);
        let running = Running {
            router: router.clone(),
            number: state.last_number,
            members: seats.len(),
            backoff_keys: backoff_keys(router, symptom, &seats),
            quota: None,
        };
        let (router, is_large) = (router.clone(), seats.iter().any(|seat| seat.member.is_large()));
        base::spawn(async move {
            each_poll(is_large, pin!(batch::run(&router, (home, is_large), seats, running))).await;
        });
    }
    (!state.waiting.is_empty()).then_some(now + SLOW_AFTER)
}

/// Without any while the node stops, since it has elements to put back in a limited time.
fn backoff_keys(router: &Router, symptom: Option<Symptom>, seats: &[Seat]) -> Vec<KeyId> {
    match symptom.filter(|_| !router.shard.is_stopping()) {
        // A coordinator does not wait for its own disk.
        None | Some(Symptom::Sync) => Vec::new(),
        // A distant region is there to stay, so its clients wait only if others want their keys.
        Some(Symptom::Distance) => seats.iter().flat_map(Seat::contended_keys).copied().collect(),
        Some(Symptom::Stall | Symptom::Jitter) => {
            seats.iter().flat_map(|seat| &seat.member.reach.keys).copied().collect()
        }
    }
}

/// The shards that a member is known to need: at least one.
pub(super) fn shards_of(member: &Member, router: &Router) -> BTreeSet<u32> {
    let mut shards: BTreeSet<u32> =
        member.reach.keys.iter().map(|key| router.owner(key.slot())).collect();
    if member.reach.is_all {
        shards.extend(router.shards_with_slots());
    }
    if shards.is_empty() {
        shards.insert(router.any_shard());
    }
    shards
}

//! Serves the lines of blocked clients: finds out how many elements a key has for them, wakes as many, and waits until
//! they have tried. So a job costs the same however many workers are idle.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use keyspace::across::Reach;
use keyspace::entry::RecordReader;
use proto::transaction::step::Action;
use proto::transaction::{Answer, Await, Status};
use shard::Awaited;
use tokio::time::{sleep, timeout};
use transaction::BatchId;

use super::steps::{answer_with, step};
use crate::batches::{Demand, Woken};
use crate::router::{LEADER_POLL, Router};

/// How long a line waits for those that it has woken: several commits. Their node may have died.
const TURN_MAX: Duration = Duration::from_millis(50);

/// How long another node stands in a line. Then it asks again, if it still has clients for it.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Runs for as long as the node lives.
pub(super) async fn run(router: Arc<Router>) {
    let mut serving = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            opened = router.batches.lines.opened() => {
                serving.extend(opened.into_iter().map(|probe| serve(&router, probe)));
            }
            Some(()) = serving.next() => {}
        }
    }
}

/// Serves a line until it is empty.
async fn serve(router: &Router, probe: Bytes) {
    let (lines, slot, mut turn_at) = (&router.batches.lines, slot_of(&probe), None);
    while let Some(demand) = lines.demand(&probe, router.shard.is_stopping()) {
        let shard = router.owner(slot);
        let is_here = router.leads(shard);
        let awaited = match is_here {
            true => router.shard.await_data(&probe, || lines.clients(&probe)).await,
            false => ask(router, shard, &probe, Some(demand)).await,
        };
        turn_at = None;
        match awaited {
            Ok(Awaited::Clients(clients)) => {
                turn_at = (!is_here && clients > 0).then_some(shard);
                let asked = if is_here { lines.clients(&probe) } else { demand.clients };
                // It only closes.
                let _ = timeout(TURN_MAX, lines.wake(&probe, clients, asked).recv()).await;
            }
            Ok(Awaited::Later(later)) => lines.replace(&probe, &later, demand.last_number),
            Err(Status::Pending) => lines.set_idle(&probe),
            Err(_) => sleep(LEADER_POLL).await,
        }
    }
    if let Some(shard) = turn_at {
        // Otherwise the turn ends a little later.
        let _ = ask(router, shard, &probe, None).await;
    }
}

/// Stands in the leader's line or, without a demand, only ends the turn there.
async fn ask(
    router: &Router,
    shard: u32,
    probe: &Bytes,
    demand: Option<Demand>,
) -> Result<Awaited, Status> {
    let (since_ms, clients) = demand.map_or((0, 0), |demand| (demand.since_ms, demand.clients));
    let (is_last, reports_shortage) = (demand.is_none(), demand.is_some_and(|it| !it.is_short));
    let asked = Await { command: probe.clone(), since_ms, clients, is_last, reports_shortage };
    let sender = BatchId { boot: router.batches.boot, number: 0 };
    let answer = router.send_step(shard, step(sender, Action::Await(asked)), Vec::new()).await;
    match answer.status() {
        Status::Done => Ok(Awaited::Clients(answer.woken.max(1))),
        Status::Pending if answer.is_short => Ok(Awaited::Clients(0)),
        Status::Pending if !answer.replies.is_empty() => Ok(Awaited::Later(answer.replies)),
        status => Err(status),
    }
}

/// The step Await of the process `boot`.
pub(super) async fn answer(router: &Router, boot: u64, asked: Await) -> Answer {
    let (lines, Await { command: probe, since_ms, clients, is_last, reports_shortage }) =
        (&router.batches.lines, asked);
    let refusal = if is_last {
        Some(Status::Done)
    } else if !router.shard.takes_steps() {
        Some(Status::Unavailable)
    } else {
        (router.owner(slot_of(&probe)) != router.shard.id()).then_some(Status::Moved)
    };
    // Before its turn ends, or the line would go on without it.
    let standing = refusal
        .is_none()
        .then(|| lines.join(probe.clone(), since_ms, clients.max(1), reports_shortage));
    lines.set_turn(&probe, boot, None);
    let Some(standing) = standing else { return answer_with(refusal.unwrap_or_default()) };
    match timeout(WAIT_MAX, standing).await {
        Ok(Some(Woken::Turn(woken, turn))) => {
            lines.set_turn(&probe, boot, Some(turn));
            Answer { woken, ..answer_with(Status::Done) }
        }
        Ok(Some(Woken::Later(replies))) => Answer { replies, ..answer_with(Status::Pending) },
        Ok(Some(Woken::Short)) => Answer { is_short: true, ..answer_with(Status::Pending) },
        Ok(None) => answer_with(Status::Unavailable),
        Err(_) => answer_with(Status::Pending),
    }
}

fn slot_of(probe: &[u8]) -> u16 {
    Reach::of_records(RecordReader::new(probe)).keys.first().map_or(0, |key| key.slot())
}

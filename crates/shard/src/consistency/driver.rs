//! The leader's side: decides when and at which log entry to compare, and repairs differences.
//!
//! After a difference, it adds an entry that changes only the time, so that the data of an idle
//! shard are also compared at a second index.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use raft::NodeId;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::ComparedReplica;
use super::comparison::{Comparison, Repair};
use super::digester::Digests;
use super::pin_point::PinError;
use super::proto::consistency_client::ConsistencyClient;
use super::proto::digest_response::Answer;
use super::proto::{DigestRequest, ReportRequest};
use super::service::decode;
use crate::request::Segment;
use crate::request::SegmentReceiver;

/// Interval of the check whether a comparison is due. Also the minimum time between two
/// comparisons.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A new leader waits for this time, since the replicas are busy after an election.
const NEW_LEADER_DELAY: Duration = Duration::from_secs(5);

/// The time until the next comparison, unless a checkpoint comes first, as a multiple of the last
/// one's duration. So comparisons take at most one percent of a CPU.
const PAUSE_FACTOR: u32 = 100;

/// The limits of that time. Comparing an idle shard takes only a millisecond or two.
const INTERVAL_MIN: Duration = Duration::from_secs(60);
const INTERVAL_MAX: Duration = Duration::from_secs(600);

/// The interval while a replica differs or did not take part.
const INTERVAL_IN_DOUBT: Duration = Duration::from_secs(30);

/// Longest wait for an entry to be committed before the comparison that confirms a difference.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// How far ahead of the log an index is chosen, at most: some seconds of a busy shard's entries.
const AHEAD_MAX: u64 = 4096;

/// Attempts to find an index that no replica has passed and that the log reaches soon. Enough to go
/// from 0 to [`AHEAD_MAX`] in steps of eight, and once more after writes have stopped.
const ATTEMPTS_MAX: usize = 8;

/// How long the log may take to reach the chosen index.
const INDEX_TIMEOUT: Duration = Duration::from_secs(5);

/// Longest wait for a replica's digests: a time for which it may lag, and that for all data at a fiftieth of the usual
/// rate. A replica that is gone is noticed by its connection.
const ANSWER_TIMEOUT_MIN: Duration = Duration::from_secs(60);
const BYTES_PER_S_MIN: u64 = 2 << 20;

/// Longest wait for a replica to receive the result.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Compares the shard's replicas while this node leads it.
pub(crate) async fn run(here: ComparedReplica) {
    let mut schedule = None;
    loop {
        base::tick(CHECK_INTERVAL).await;
        let term = here.group.term();
        if !here.group.leads() {
            schedule = None;
            continue;
        }
        let checkpoint = here.group.status().checkpoint;
        let schedule = schedule.get_or_insert_with(|| Schedule::of_new_leader(term, checkpoint));
        if schedule.term != term {
            *schedule = Schedule::of_new_leader(term, checkpoint);
        }
        if !schedule.is_due(Instant::now(), checkpoint) {
            continue;
        }
        if schedule.is_in_doubt() {
            append_time_entry(&here).await;
        }
        let begun = Instant::now();
        let found = compare(&here).await;
        // If leadership changed meanwhile, another leader may have acted on a comparison of its
        // own.
        if here.group.leads() && here.group.term() == term {
            if let Some(found) = &found {
                report_and_repair(&here, schedule.last.as_ref(), found).await;
            }
            schedule.note(begun, Instant::now(), checkpoint, found);
        }
    }
}

/// The time of the next comparison, during one term of this leader.
struct Schedule {
    term: u64,
    due: Instant,
    /// The leader's last checkpoint at the time of the last comparison.
    checkpoint: u64,
    last: Option<Comparison>,
}

impl Schedule {
    fn of_new_leader(term: u64, checkpoint: u64) -> Schedule {
        Schedule { term, due: Instant::now() + NEW_LEADER_DELAY, checkpoint, last: None }
    }

    fn is_due(&self, now: Instant, checkpoint: u64) -> bool {
        now >= self.due || checkpoint != self.checkpoint
    }

    /// Whether the last comparison found a difference.
    fn is_in_doubt(&self) -> bool {
        self.last.as_ref().is_some_and(|last| !last.is_equal())
    }

    fn note(&mut self, begun: Instant, now: Instant, checkpoint: u64, found: Option<Comparison>) {
        self.checkpoint = checkpoint;
        let pause = match &found {
            // A first difference is confirmed as soon as possible.
            Some(found) if !found.is_equal() && !self.is_in_doubt() => CHECK_INTERVAL,
            Some(found) if found.is_equal() && found.compared.len() == found.voters => {
                ((now - begun) * PAUSE_FACTOR).clamp(INTERVAL_MIN, INTERVAL_MAX)
            }
            _ => INTERVAL_IN_DOUBT,
        };
        self.due = now + pause;
        self.last = found.or(self.last.take());
    }
}

/// Adds an entry to the log that changes only the time. If that fails, the next comparison cannot
/// confirm the difference.
async fn append_time_entry(here: &ComparedReplica) {
    let mut segment = Box::<Segment>::default();
    segment.request.advance_time();
    let (sender, applied) = oneshot::channel();
    segment.return_to = Some(SegmentReceiver::Task(sender));
    here.batcher.submit([segment]);
    let _ = timeout(COMMIT_TIMEOUT, applied).await;
}

/// Compares the digests of all replicas that answer, at one log entry; `None`: fewer than two
/// answered.
async fn compare(here: &ComparedReplica) -> Option<Comparison> {
    let mut ahead = 0;
    for _ in 0..ATTEMPTS_MAX {
        let status = here.group.status();
        let index = status.last_log + ahead;
        match ask_all(here, &status.voters, index).await {
            Asked::Answered(digests) if digests.len() < 2 => return None,
            Asked::Answered(digests) => {
                return Some(Comparison::of(index, status.voters.len(), &digests));
            }
            Asked::Passed => ahead = (ahead * 8).clamp(8, AHEAD_MAX),
            Asked::NotReached => ahead = 0,
        }
    }
    None
}

/// The result of asking for digests at one index.
enum Asked {
    /// The digests of all replicas that have them.
    Answered(BTreeMap<NodeId, Digests>),
    /// A replica had already applied a later entry.
    Passed,
    /// The log did not reach the index in time.
    NotReached,
}

/// Dropping an unanswered call cancels the other replica's work for it.
async fn ask_all(here: &ComparedReplica, voters: &[NodeId], index: u64) -> Asked {
    let ask = async |node: NodeId| (node, ask(here, node, index).await);
    let mut asked: FuturesUnordered<_> = voters.iter().map(|node| ask(*node)).collect();
    let mut reached = pin!(timeout(INDEX_TIMEOUT, here.group.wait_applied(index)));
    let mut is_reached = false;
    let mut digests = BTreeMap::new();
    loop {
        tokio::select! {
            answer = asked.next() => match answer {
                Some((node, Ok(answer))) => drop(digests.insert(node, answer)),
                Some((_, Err(PinError::Passed(_)))) => return Asked::Passed,
                Some((_, Err(PinError::Replaced))) => {}
                None => return Asked::Answered(digests),
            },
            in_time = &mut reached, if !is_reached => match in_time {
                Ok(_) => is_reached = true,
                Err(_) => return Asked::NotReached,
            },
        }
    }
}

/// A replica's digests. A replica that does not answer, or whose digests cannot be compared, is
/// left out, like one whose data are being replaced.
async fn ask(here: &ComparedReplica, node: NodeId, index: u64) -> Result<Digests, PinError> {
    if node == here.identity.node() {
        return here.consistency.digester.digest(&here.group, index).await;
    }
    let channel = here.peers.channel(node).ok_or(PinError::Replaced)?;
    let request = DigestRequest { shard: here.group.id(), index };
    let mut client = ConsistencyClient::new(channel);
    let asked = client.digest(here.identity.request(node, request));
    let wait_max = ANSWER_TIMEOUT_MIN
        + Duration::from_secs(here.keyspace.memory_bytes() as u64 / BYTES_PER_S_MIN);
    match timeout(wait_max, asked).await {
        Ok(Ok(response)) => match response.into_inner().answer {
            Some(Answer::Digests(digests)) => decode(digests).ok_or(PinError::Replaced),
            Some(Answer::Passed(passed)) => Err(PinError::Passed(passed.last)),
            Some(Answer::Refused(_)) | None => Err(PinError::Replaced),
        },
        Ok(Err(status)) => {
            tracing::debug!(node, "asking for digests failed: {status}");
            Err(PinError::Replaced)
        }
        Err(_) => {
            tracing::warn!(
                node,
                "the replica is left out of a comparison: it has not answered in {wait_max:?}"
            );
            Err(PinError::Replaced)
        }
    }
}

/// Reports the result to the log and to the replicas, and repairs a difference.
async fn report_and_repair(
    here: &ComparedReplica,
    before: Option<&Comparison>,
    found: &Comparison,
) {
    let shard = here.group.id();
    let differed = before.is_some_and(|before| !before.is_equal());
    match (differed, found.is_equal()) {
        (false, false) => tracing::error!(shard, "the replicas differ: {}", found.summary()),
        (true, true) => tracing::info!(shard, "the replicas that answer hold the same data"),
        _ => {}
    }
    let repair = found.repair(before, here.identity.node());
    let report = async |node: NodeId| {
        let difference = found.difference(node).unwrap_or_default();
        if node == here.identity.node() {
            return here.consistency.note(difference);
        }
        let Some(channel) = here.peers.channel(node) else { return };
        let start_over = repair == Repair::StartOver(node);
        if start_over {
            tracing::warn!(
                shard,
                node,
                "replacing the replica's data with this leader's, since they are wrong"
            );
        }
        let request = ReportRequest { shard, difference, start_over };
        let mut client = ConsistencyClient::new(channel);
        let told = client.report(here.identity.request(node, request));
        // A replica that does not receive it now will get the next report.
        let _ = timeout(REPORT_TIMEOUT, told).await;
    };
    futures::future::join_all(found.compared.iter().map(|node| report(*node))).await;
    if let Repair::HandOver(to) = repair {
        tracing::warn!(
            shard,
            to,
            "handing over leadership, since this replica's data are wrong and have to be replaced"
        );
        if let Err(error) = here.group.transfer_leader(to).await {
            tracing::warn!(shard, to, "could not hand over leadership, will try again: {error}");
        }
    }
}

//! Monitors whether a quorum answers this node while it leads.
//!
//! A write waits for as long as a quorum answers, however slow the disks or another client's command are.
//! Without a quorum the leader accepts no more writes, and after `forward-timeout-ms` it answers the
//! pending ones with an error.
//!
//! Followers answer a leader's messages only after a disk write, so a slow disk looks like a lost quorum.
//! If the answers are late, the leader asks the followers whether they still follow it, which needs no
//! disk.
//!
//! Invariant: time in which this process was stalled (SIGSTOP, a frozen VM) does not count as the
//! followers' silence. After a stall another node may lead, so nothing is proposed before a quorum has
//! confirmed this leader ([`Quorum::stall_epoch`]).

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use raft::{Group, NodeId, ReadError, uptime};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use proto::forward::FollowLeaderRequest;
use proto::forward::forward_client::ForwardClient;
use settings::{ReadConsistency, Settings};

/// Interval between checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The same for a group's only replica. Others may join.
const CHECK_INTERVAL_ALONE: Duration = Duration::from_secs(1);

/// Four heartbeats, on a local network. If the quorum's last answer is older, the followers are asked.
const ANSWER_AGE_MAX: Duration = Duration::from_millis(300);

/// Timeout of that question. With the interval between checks it is shorter than a stall, so asking is not
/// taken for one.
const ASK_TIMEOUT: Duration = Duration::from_millis(200);

/// If a check is later than this, the process was stalled. About as long as followers wait before they
/// elect another leader.
const STALL_MIN: Duration = Duration::from_millis(500);

/// Delay before a quorum is asked again to confirm this leader.
const CONFIRM_RETRY_DELAY: Duration = Duration::from_millis(10);

/// See the module's documentation. Times are [`uptime`] in milliseconds.
pub(crate) struct Quorum {
    settings: Arc<Settings>,
    /// The last check; 0: this is the group's only replica, so there is none.
    checked_ms: AtomicU64,
    /// Since when no quorum answers; 0: one does, or this node does not lead.
    silent_since_ms: AtomicU64,
    /// What the failure detector added to timeouts at the last check.
    slack_ms: AtomicU64,
    /// Number of stalls so far.
    stalls: AtomicU64,
    /// Notified when a quorum stops or resumes answering.
    changed: Notify,
}

impl Quorum {
    /// The state before the first check.
    pub(crate) fn new(settings: Arc<Settings>) -> Quorum {
        Quorum {
            settings,
            checked_ms: AtomicU64::new(0),
            silent_since_ms: AtomicU64::new(0),
            slack_ms: AtomicU64::new(0),
            stalls: AtomicU64::new(0),
            changed: Notify::new(),
        }
    }

    /// Whether no quorum answers this leader now.
    pub(crate) fn is_silent(&self) -> bool {
        self.silent_since_ms.load(Ordering::Acquire) > 0
    }

    /// Whether no quorum has answered for longer than a command may wait.
    pub(crate) fn is_lost(&self) -> bool {
        let since = self.silent_since_ms.load(Ordering::Acquire);
        since > 0 && self.was_checked() && millis(uptime()).saturating_sub(since) >= self.limit()
    }

    /// Milliseconds that a command may wait for a leader with a quorum.
    pub(crate) fn limit(&self) -> u64 {
        let slack = Duration::from_millis(self.slack_ms.load(Ordering::Relaxed));
        millis(self.settings.forward_timeout(slack))
    }

    /// A number that changes with each stall. `None`: a stall may just have ended and is not counted yet.
    pub(crate) fn stall_epoch(&self) -> Option<u64> {
        self.was_checked().then(|| self.stalls.load(Ordering::Acquire))
    }

    fn was_checked(&self) -> bool {
        let checked = self.checked_ms.load(Ordering::Acquire);
        checked == 0 || millis(uptime()).saturating_sub(checked) <= millis(STALL_MIN)
    }

    /// Waits until a quorum stops or resumes answering.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Waits until reads are linearizable: by the lease if the settings allow that, or else by [`Quorum::confirm`].
    pub(crate) async fn allow_reads(&self, group: &Group) -> Result<(), ReadError> {
        let by_lease = self.settings.read_consistency() == ReadConsistency::Lease;
        if by_lease && group.await_lease().await { Ok(()) } else { self.confirm(group).await }
    }

    /// Waits until a quorum has confirmed that this node leads, and everything committed by then is applied
    /// here. Fails if another node leads or no quorum answers.
    pub(crate) async fn confirm(&self, group: &Group) -> Result<(), ReadError> {
        loop {
            match self.unless_silent(group.read_barrier()).await {
                // A quorum does answer, so the cause is a slow disk or a long command of an earlier leader:
                // retry.
                Err(ReadError::NoQuorum) if group.leads() && !self.is_silent() => {
                    sleep(CONFIRM_RETRY_DELAY).await;
                }
                answer => return answer,
            }
        }
    }

    /// Ends a read barrier early once no quorum answers. It would wait for an election timeout, which the user may have
    /// set longer than commands are to wait.
    async fn unless_silent(
        &self,
        barrier: impl Future<Output = Result<(), ReadError>>,
    ) -> Result<(), ReadError> {
        let mut barrier = pin!(barrier);
        loop {
            match timeout(ANSWER_AGE_MAX, &mut barrier).await {
                Ok(answer) => return answer,
                Err(_) if self.is_silent() => return Err(ReadError::NoQuorum),
                Err(_) => {}
            }
        }
    }

    /// Runs the checks for as long as the node exists.
    pub(crate) async fn watch(self: Arc<Quorum>, group: Group) {
        let mut checked = uptime();
        let mut silent_since = None;
        loop {
            if group.is_alone() {
                self.note(Duration::ZERO, None);
                base::tick(CHECK_INTERVAL_ALONE).await;
                (checked, silent_since) = (uptime(), None);
                continue;
            }
            self.slack_ms.store(millis(group.peers().health().slack()), Ordering::Relaxed);
            let answers = !group.leads() || answered_recently(&group) || is_followed(&group).await;
            let now = uptime();
            let passed = now.saturating_sub(checked);
            if passed > STALL_MIN {
                self.stalls.fetch_add(1, Ordering::AcqRel);
            }
            silent_since = if answers { None } else { Some(since(silent_since, passed, now)) };
            checked = now;
            self.note(checked, silent_since);
            base::tick(CHECK_INTERVAL).await;
        }
    }

    fn note(&self, checked: Duration, silent_since: Option<Duration>) {
        let since = silent_since.map_or(0, millis);
        let before = self.silent_since_ms.swap(since, Ordering::AcqRel);
        self.checked_ms.store(millis(checked), Ordering::Release);
        if (before > 0) != (since > 0) {
            self.changed.notify_one();
        }
    }
}

/// Since when no quorum answers, given that none does at `now`, `passed` after the last check.
fn since(before: Option<Duration>, passed: Duration, now: Duration) -> Duration {
    match before {
        // No answer could be received during a stall, so it does not count.
        Some(before) if passed > STALL_MIN => before + passed,
        Some(before) => before,
        None => now.saturating_sub(ANSWER_AGE_MAX),
    }
}

fn answered_recently(group: &Group) -> bool {
    // A heartbeat is sent when the last one is answered, so an answer is up to two round trips old.
    let is_recent = |ago| ago < ANSWER_AGE_MAX || ago < ANSWER_AGE_MAX + group.quorum_delay() * 3;
    group.quorum_answered_ago().is_some_and(is_recent)
}

/// Whether a majority of the voters, when asked, follows this node. The count is inexact during a
/// membership change. That is acceptable, since it only decides how long clients wait.
async fn is_followed(group: &Group) -> bool {
    let (voters, term) = (group.status().voters, group.term());
    let others = voters.iter().filter(|voter| **voter != group.node());
    let asked = others.map(|voter| timeout(ASK_TIMEOUT, follows(group, *voter, term)));
    let answers = join_all(asked).await;
    let following = answers.into_iter().filter(|answer| matches!(answer, Ok(Some(true)))).count();
    2 * (1 + following) > voters.len()
}

async fn follows(group: &Group, voter: NodeId, term: u64) -> Option<bool> {
    let peers = group.peers();
    let question = FollowLeaderRequest { shard: group.id() };
    let question = peers.identity().request(voter, question);
    let mut client = ForwardClient::new(peers.channel(voter)?);
    let answer = client.follow_leader(question).await.ok()?.into_inner().message().await.ok()??;
    Some((answer.term, answer.node) == (term, group.node()))
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_of_this_process_does_not_count_as_silence() {
        let begun = Duration::from_secs(100);
        let first = since(None, CHECK_INTERVAL, begun);
        assert_eq!(first, begun - ANSWER_AGE_MAX);
        assert_eq!(since(Some(first), CHECK_INTERVAL, begun + CHECK_INTERVAL), first);
        let frozen = Duration::from_secs(8);
        assert_eq!(since(Some(first), frozen, begun + frozen), first + frozen);
    }

    #[test]
    fn a_quorum_is_lost_once_it_is_silent_for_the_forward_timeout() {
        let quorum = Quorum::new(Arc::default());
        assert!(!quorum.is_silent() && !quorum.is_lost());
        let now = uptime();
        quorum.note(now, Some(now));
        assert!(quorum.is_silent() && !quorum.is_lost());
        quorum.note(now, Some(now.saturating_sub(Duration::from_millis(quorum.limit()))));
        assert!(quorum.is_lost());
        quorum.note(now, None);
        assert!(!quorum.is_silent() && !quorum.is_lost());
    }
}

//! Decides when this replica stands for election.
//!
//! A follower that heard from its leader grants no vote, not even its own, during its vote lease
//! (`Timing`); see `lease`. When the lease expires it stands at once, since waiting longer would only
//! prolong the outage. On a busy or distant machine the leader's messages come late; then the failure detector
//! tells it to wait longer. Followers stand one by one, in the order of their ids: the random
//! timeouts of the Raft paper would add a good part of the vote lease on average, and still split the votes
//! now and then. A degraded one stands last.
//!
//! An election gets a multiple of the measured round trip and sync, and twice as long after each one that has failed.
//!
//! Safety does not depend on this module, which only decides when to ask. Each candidacy begins with a
//! pre-vote, which changes nothing. A replica whose vote lease is valid neither asks for one nor grants
//! one, nor votes afterwards, and a replica with a longer log refuses. Decision 0019.

use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::metrics::RaftServerMetrics;
use tokio::time::{Instant, timeout_at};

use super::{Group, GroupRaft, Inner, Timing};
use crate::types::{TypeConfig, Vote};
use crate::{Flaw, NodeId};

/// A leader's last message reaches its followers at different times, so their vote leases expire at
/// different times too. A candidate that asks before that is refused and has to ask again.
const LEASE_EXPIRY_SPREAD_MAX: Duration = Duration::from_millis(10);

/// A candidate stores its vote, and then each voter its own. Either may first wait for a sync that is under way.
const ELECTION_SYNCS: u32 = 4;

/// How often the time for an election doubles.
const DOUBLINGS_MAX: u32 = 4;

/// A replica that is later than this for its candidacy got no processor time. What the leader sent meanwhile is
/// still in the socket.
const STALL_MIN: Duration = Duration::from_millis(20);

impl Timing {
    /// The delay between two followers' candidacies: many round trips, so that the second has usually heard of the
    /// first, yet short compared with the vote lease.
    fn candidacy_stagger(&self) -> Duration {
        Duration::from_millis(self.heartbeat_ms) / 2
    }

    /// How long a replica that was stalled waits for its leader's next message.
    fn stall_wait(&self) -> Duration {
        Duration::from_millis(self.heartbeat_ms) * 2
    }

    /// How long a candidate waits for votes before it gives up.
    pub(super) fn candidacy_timeout(&self) -> Duration {
        self.vote_lease() / 2
    }
}

/// What a replica has heard from leaders and candidates.
pub(super) struct ElectionTimer {
    /// The replica does not stand for election before this: it has just started, or was stalled.
    no_candidacy_until: Instant,
    /// When it last heard from a leader; `None`: not since it started.
    pub(super) leader_heard_at: Option<Instant>,
    /// Its own term then, which may not have been raised yet to the leader's.
    pub(super) leader_heard_in: u64,
    /// When an election began whose winner it has not heard yet.
    election_at: Option<Instant>,
    /// The elections since it last knew a leader.
    elections: u32,
}

impl ElectionTimer {
    pub(super) fn new(no_candidacy_until: Instant) -> ElectionTimer {
        ElectionTimer {
            no_candidacy_until,
            leader_heard_at: None,
            leader_heard_in: 0,
            election_at: None,
            elections: 0,
        }
    }

    pub(super) fn election_began(&mut self) {
        self.election_at = Some(Instant::now());
    }

    /// There is a new leader or candidate, perhaps this replica.
    fn vote_changed(&mut self, is_elected: bool, timing: Timing) {
        self.election_began();
        self.elections = if is_elected { 0 } else { self.elections.saturating_add(1) };
        if is_elected {
            self.no_candidacy_until = Instant::now() + timing.vote_lease();
        }
    }
}

impl Inner {
    /// A leader's message was accepted.
    pub(super) fn heard_leader(&self) {
        let (now, term) = (Instant::now(), self.term.load(Ordering::Relaxed));
        let mut timer = self.election_timer.lock();
        // The time without a leader was no silence of a living one.
        let gap = timer
            .leader_heard_at
            .filter(|_| timer.leader_heard_in == term && timer.election_at.is_none())
            .map(|at| now - at);
        (timer.leader_heard_at, timer.leader_heard_in) = (Some(now), term);
        // The last entries of a leader that hands over arrive during the election.
        timer.election_at.take_if(|at| now - *at > self.options.timing.stall_wait());
        drop(timer);
        if let Some(gap) = gap.filter(|gap| *gap > self.options.timing.stall_wait()) {
            let leader = self.peers.process_of(self.leader.load(Ordering::Acquire));
            self.peers.health().detector().heard_leader_after(&leader, gap);
        }
    }
}

impl Group {
    /// When this replica stands for election if `before` of `all` voters do so earlier, and it has last `asked` then.
    /// The measurements grow while a sync is under way, so this is computed anew each time.
    fn candidacy_due(&self, (before, all): (u32, u32), asked: Option<Instant>) -> Instant {
        let (timing, peers) = (self.options().timing, self.peers());
        let (others, leader) =
            (self.other_processes(), self.leader().map(|it| peers.process_of(it)));
        let detector = peers.health().detector();
        let leader_wait =
            leader.map_or(Duration::ZERO, |it| detector.leader_timeout(&it, timing.vote_lease()));
        let (mut step, is_degraded) = (detector.quorum_time(&others), detector.finding().is_some());
        let round_trip = detector.quorum_delay(&others);
        drop(detector);
        let timer = self.inner.election_timer.lock();
        let mut doublings = timer.elections.saturating_sub(1).min(DOUBLINGS_MAX);
        if Flaw::FixedElectionTimeout.is_planted() {
            (step, doublings) = (Duration::ZERO, 0);
        }
        let election_wait = timing.candidacy_timeout() * (1 << doublings) + step * ELECTION_SYNCS;
        let ends = [
            timer.leader_heard_at.map(|at| at + leader_wait + LEASE_EXPIRY_SPREAD_MAX),
            timer.election_at.map(|at| at + election_wait),
        ];
        let stagger = timing.candidacy_stagger() * (1 << doublings) + step * 2;
        let deference = if is_degraded { timing.vote_lease() } else { Duration::ZERO };
        let first = ends.into_iter().flatten().fold(timer.no_candidacy_until, Instant::max)
            + stagger * before
            + deference;
        asked.map_or(first, |at| first.max(at + timing.candidacy_stagger() * all + round_trip * 2))
    }
}

/// Stands for election whenever there is no leader, until the group ends.
pub(super) async fn run_election_timer(group: Group, raft: GroupRaft) {
    let inner = &group.inner;
    // A lease that this replica granted before it restarted may be valid until then.
    tokio::time::sleep_until(inner.no_vote_until).await;
    if let Err(error) = inner.record_own_vote_lease().await {
        // The store has failed, and the next checkpoint, which would notice, may be hours away.
        return group.fail(&error);
    }
    let timing = inner.options.timing;
    let mut server = inner.sequencer.server_metrics();
    let mut known = server.borrow_watched().vote;
    let mut asked: Option<Instant> = None;
    // When a leader was last heard before the latest stall. A stalled replica postpones its candidacy only if it has
    // heard one since: at most once for each silence, and not at the start.
    let mut heard_before_stall = None;
    loop {
        let (vote, rank) = {
            let now = server.borrow_watched();
            (now.vote, CandidacyRank::of(&now))
        };
        if vote != known {
            inner.election_timer.lock().vote_changed(vote.committed, timing);
            (known, asked) = (vote, None);
        }
        let due = match rank {
            _ if group.condition().abstains() => None,
            CandidacyRank::Leads | CandidacyRank::NotVoter => None,
            // Checked again later: no event tells when the replica has what it lacked, or its disk answers.
            _ if group.has_unknown_loss() || !group.may_lead() => {
                Some(Instant::now() + timing.candidacy_timeout())
            }
            CandidacyRank::OnlyVoter => {
                Some(asked.map_or_else(Instant::now, |at| at + timing.candidacy_timeout()))
            }
            CandidacyRank::Among { before, all } => Some(group.candidacy_due((before, all), asked)),
        };
        let heard = inner.election_timer.lock().leader_heard_at;
        let ended = match due {
            None => server.changed().await.is_err(),
            // Then everything is checked again: a leader may have been heard from meanwhile.
            Some(due) if due > Instant::now() => {
                matches!(
                    timeout_at(due.min(Instant::now() + timing.vote_lease() * 2), server.changed())
                        .await,
                    Ok(Err(_))
                )
            }
            Some(due) if due.elapsed() > STALL_MIN && heard != heard_before_stall => {
                heard_before_stall = heard;
                inner.election_timer.lock().no_candidacy_until =
                    Instant::now() + timing.stall_wait();
                false
            }
            Some(_) => {
                asked = Some(Instant::now());
                stand(&raft, known).await.is_err()
            }
        };
        if ended {
            return;
        }
    }
}

/// Asks for pre-votes, unless the vote is no longer the `known` one. openraft publishes a vote only after its sync, and
/// a request that waited for that would disturb the election which has just begun.
async fn stand(raft: &GroupRaft, known: Vote) -> Result<(), Fatal<TypeConfig>> {
    let vote = raft.with_raft_state(|state| *state.vote_ref()).await?;
    if vote.leader_id == known.leader_id { raft.trigger().elect(true).await } else { Ok(()) }
}

/// A replica's position in the order in which voters stand for election.
#[derive(Debug, PartialEq, Eq)]
enum CandidacyRank {
    Leads,
    NotVoter,
    /// It is the only voter.
    OnlyVoter,
    /// Of `all` voters, `before` stand for election earlier.
    Among {
        before: u32,
        all: u32,
    },
}

impl CandidacyRank {
    fn of(now: &RaftServerMetrics<TypeConfig>) -> CandidacyRank {
        if now.current_leader == Some(now.id) {
            return CandidacyRank::Leads;
        }
        let voters: Vec<NodeId> = now.membership_config.membership().voter_ids().collect();
        // A voter that is being removed may have to complete the removal, as the only one that knows of it.
        let committed = now.committed_membership_config.membership();
        if !voters.contains(&now.id) && !committed.voter_ids().any(|id| id == now.id) {
            return CandidacyRank::NotVoter;
        }
        if voters == [now.id] {
            return CandidacyRank::OnlyVoter;
        }
        // The last leader has no rank: it is gone, or it would still lead.
        let gone = now.vote.committed.then_some(now.vote.leader_id.voted_for);
        let before = voters.iter().filter(|id| **id < now.id && Some(**id) != gone).count();
        let count = |count| u32::try_from(count).unwrap_or(u32::MAX);
        CandidacyRank::Among { before: count(before), all: count(voters.len()) }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use openraft::ServerState;
    use openraft::vote::{RaftLeaderId, RaftVote};

    use super::*;
    use crate::types::{LeaderId, Membership, StoredMembership};

    /// What a voter knows after `voted_for` led, or only stood for election.
    fn rank(id: NodeId, voters: &[NodeId], voted_for: NodeId, led: bool) -> CandidacyRank {
        let voters = vec![voters.iter().copied().collect()];
        let membership = Membership::new_with_defaults(voters, []);
        let membership = Arc::new(StoredMembership::new(None, membership));
        CandidacyRank::of(&RaftServerMetrics {
            id,
            vote: Vote::from_leader_id(LeaderId::new(3, voted_for), led),
            state: ServerState::Follower,
            current_leader: led.then_some(voted_for),
            last_leader_contact: None,
            membership_config: membership.clone(),
            committed_membership_config: membership,
        })
    }

    #[test]
    fn every_voter_has_its_own_rank_and_a_dead_leader_has_none() {
        let before = |id, led| match rank(id, &[1, 2, 3], 1, led) {
            CandidacyRank::Among { before, all: 3 } => before,
            other => panic!("{other:?}"),
        };
        assert_eq!([2, 3].map(|id| before(id, true)), [0, 1]);
        assert_eq!([1, 2, 3].map(|id| before(id, false)), [0, 1, 2]);
        assert_eq!(rank(1, &[1, 2, 3], 1, true), CandidacyRank::Leads);
        assert_eq!(rank(1, &[1], 1, false), CandidacyRank::OnlyVoter);
        assert_eq!(rank(4, &[1, 2, 3], 1, true), CandidacyRank::NotVoter);
    }
}

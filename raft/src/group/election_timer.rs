//! Decides when this replica stands for election.
//!
//! A follower that heard from its leader grants no vote, not even its own, during its vote lease
//! (`Timing`); see `lease`. When the lease expires it stands at once, since waiting longer would only
//! prolong the outage. On a busy machine the leader's messages come late, and a replica may be late to notice
//! them; then it waits longer (`leader_silence`). Followers stand one by one, in the order of their ids: the random
//! timeouts of the Raft paper would add a good part of the vote lease on average, and still split the votes
//! now and then.
//!
//! Safety does not depend on this module, which only decides when to ask. Each candidacy begins with a
//! pre-vote, which changes nothing. A replica whose vote lease is valid neither asks for one nor grants
//! one, nor votes afterwards, and a replica with a longer log refuses. Decision 0019.

use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use tokio::time::{Instant, timeout_at};

use super::leader_silence::LeaderSilence;
use super::{Group, GroupRaft, Inner, Timing};
use crate::NodeId;
use crate::types::TypeConfig;

/// A leader's last message reaches its followers at different times, so their vote leases expire at
/// different times too. A candidate that asks before that is refused and has to ask again.
const LEASE_EXPIRY_SPREAD_MAX: Duration = Duration::from_millis(10);

/// The longest that a replica waits for a late leader, in vote leases.
const LEADER_WAIT_MAX: u32 = 4;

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
    /// The replica does not stand for election before this: it heard from a leader, or from another candidate.
    no_candidacy_until: Instant,
    /// When it last heard from a leader; `None`: not since it started.
    pub(super) leader_heard_at: Option<Instant>,
    /// Its own term then, which may not have been raised yet to the leader's.
    pub(super) leader_heard_in: u64,
    leader_silence: LeaderSilence,
}

impl ElectionTimer {
    pub(super) fn new(no_candidacy_until: Instant) -> ElectionTimer {
        let leader_silence = LeaderSilence::new(Instant::now());
        ElectionTimer {
            no_candidacy_until,
            leader_heard_at: None,
            leader_heard_in: 0,
            leader_silence,
        }
    }
}

impl Inner {
    /// A leader's message was accepted.
    pub(super) fn heard_leader(&self) {
        let mut timer = self.election_timer.lock();
        let (now, vote_lease) = (Instant::now(), self.options.timing.vote_lease());
        let term = self.term.load(Ordering::Relaxed);
        let silence_max = timer.leader_silence.heard(now, term);
        let wait = silence_max.clamp(vote_lease, vote_lease * LEADER_WAIT_MAX);
        (timer.leader_heard_at, timer.leader_heard_in) = (Some(now), term);
        timer.no_candidacy_until = now + wait + LEASE_EXPIRY_SPREAD_MAX;
    }

    fn postpone_candidacy(&self, time: Duration) {
        self.election_timer.lock().no_candidacy_until = Instant::now() + time;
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
    let mut server = raft.server_metrics();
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
            // There is a new leader or candidate, perhaps this replica.
            inner.postpone_candidacy(if vote.committed {
                timing.vote_lease()
            } else {
                timing.candidacy_timeout()
            });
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
            CandidacyRank::Among { before, all } => {
                let first = inner.election_timer.lock().no_candidacy_until
                    + timing.candidacy_stagger() * before;
                Some(asked.map_or(first, |at| first.max(at + timing.candidacy_stagger() * all)))
            }
        };
        let heard = inner.election_timer.lock().leader_heard_at;
        let ended = match due {
            None => server.changed().await.is_err(),
            // Then everything is checked again: a leader may have been heard from meanwhile.
            Some(due) if due > Instant::now() => {
                matches!(timeout_at(due, server.changed()).await, Ok(Err(_)))
            }
            Some(due) if due.elapsed() > STALL_MIN && heard != heard_before_stall => {
                heard_before_stall = heard;
                inner.postpone_candidacy(timing.stall_wait());
                false
            }
            Some(_) => {
                asked = Some(Instant::now());
                raft.trigger().elect(true).await.is_err()
            }
        };
        if ended {
            return;
        }
    }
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
    use crate::types::{LeaderId, Membership, StoredMembership, Vote};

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

//! Decides when this replica stands for election.
//!
//! A follower that heard from its leader grants no vote, not even its own, during its vote lease
//! (`Timing`); see `lease`. When the lease expires it stands at once, since waiting longer would only
//! prolong the outage. On a busy machine the leader's messages come late, and a replica may be late to notice
//! them; then it waits longer (`leader_silence`). Followers take turns in the order of their ids: the random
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

use super::{Group, GroupRaft, Inner, Timing};
use crate::NodeId;
use crate::types::TypeConfig;

/// A leader's last message reaches its followers at different times, so their vote leases expire at
/// different times too. A candidate that asks before that is refused and has to ask again.
const LEASE_EXPIRY_SPREAD_MAX: Duration = Duration::from_millis(10);

/// The longest that a replica waits for a late leader, in vote leases.
const PATIENCE_MAX: u32 = 4;

/// A replica that is later than this for its candidacy got no processor time. What the leader sent meanwhile is
/// still in the socket.
const STALL_MIN: Duration = Duration::from_millis(20);

impl Timing {
    /// From one follower's turn to the next one's: many round trips, so that the next one has usually heard
    /// of a candidate before its own turn, yet short compared with the vote lease.
    fn turn_interval(&self) -> Duration {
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

impl Inner {
    /// A leader's message was accepted.
    pub(super) fn heard_leader(&self) {
        let (now, term) = (Instant::now(), self.term.load(Ordering::Relaxed));
        *self.leader_heard_at.lock() = Some(now);
        let silence_max = self.leader_silence.lock().heard(now, term);
        let vote_lease = self.options.timing.vote_lease();
        let patience = silence_max.clamp(vote_lease, vote_lease * PATIENCE_MAX);
        self.postpone_candidacy(patience + LEASE_EXPIRY_SPREAD_MAX);
    }

    fn postpone_candidacy(&self, time: Duration) {
        *self.no_candidacy_until.lock() = Instant::now() + time;
    }
}

/// Stands for election whenever there is no leader, until the group ends.
pub(super) async fn run_election_timer(group: Group, raft: GroupRaft) {
    let inner = &group.inner;
    // A lease that this replica granted before it restarted may be valid until then.
    tokio::time::sleep_until(inner.no_vote_until).await;
    if let Err(trouble) = inner.record_own_vote_lease().await {
        // The store has failed, and the next checkpoint, which would notice, may be hours away.
        return group.fail(&trouble);
    }
    let timing = inner.options.timing;
    let mut server = raft.server_metrics();
    let mut known = server.borrow_watched().vote;
    let mut asked: Option<Instant> = None;
    // When a leader was last heard before the latest stall. A stalled replica postpones its candidacy only if it has
    // heard one since: at most once for each silence, and not at the start.
    let mut heard_before_stall = None;
    loop {
        let (vote, turn) = {
            let now = server.borrow_watched();
            (now.vote, ElectionTurn::of(&now))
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
        let due = match turn {
            _ if group.abstains() => None,
            ElectionTurn::Leads | ElectionTurn::NotVoter => None,
            // Checked again later: no event tells when the replica has what it lacked, or its disk answers.
            _ if group.has_unknown_loss() || !group.is_filled() || group.disk_hangs() => {
                Some(Instant::now() + timing.candidacy_timeout())
            }
            ElectionTurn::OnlyVoter => {
                Some(asked.map_or_else(Instant::now, |at| at + timing.candidacy_timeout()))
            }
            ElectionTurn::Among { before, all } => {
                let first = *inner.no_candidacy_until.lock() + timing.turn_interval() * before;
                Some(asked.map_or(first, |at| first.max(at + timing.turn_interval() * all)))
            }
        };
        let heard = *inner.leader_heard_at.lock();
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

/// A replica's turn among the voters that may succeed a leader.
#[derive(Debug, PartialEq, Eq)]
enum ElectionTurn {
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

impl ElectionTurn {
    fn of(now: &RaftServerMetrics<TypeConfig>) -> ElectionTurn {
        if now.current_leader == Some(now.id) {
            return ElectionTurn::Leads;
        }
        let voters: Vec<NodeId> = now.membership_config.membership().voter_ids().collect();
        // A voter that is being removed may have to complete the removal, as the only one that knows of it.
        let committed = now.committed_membership_config.membership();
        if !voters.contains(&now.id) && !committed.voter_ids().any(|id| id == now.id) {
            return ElectionTurn::NotVoter;
        }
        if voters == [now.id] {
            return ElectionTurn::OnlyVoter;
        }
        // The last leader has no turn: it is gone, or it would still lead.
        let gone = now.vote.committed.then_some(now.vote.leader_id.voted_for);
        let before = voters.iter().filter(|id| **id < now.id && Some(**id) != gone).count();
        let count = |count| u32::try_from(count).unwrap_or(u32::MAX);
        ElectionTurn::Among { before: count(before), all: count(voters.len()) }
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
    fn turn(id: NodeId, voters: &[NodeId], voted_for: NodeId, led: bool) -> ElectionTurn {
        let voters = vec![voters.iter().copied().collect()];
        let membership = Membership::new_with_defaults(voters, []);
        let membership = Arc::new(StoredMembership::new(None, membership));
        ElectionTurn::of(&RaftServerMetrics {
            id,
            vote: Vote::from_leader_id(LeaderId::new(3, voted_for), led),
            state: ServerState::Follower,
            current_leader: led.then_some(voted_for),
            membership_config: membership.clone(),
            committed_membership_config: membership,
        })
    }

    #[test]
    fn every_voter_has_its_own_turn_and_a_dead_leader_has_none() {
        let before = |id, led| match turn(id, &[1, 2, 3], 1, led) {
            ElectionTurn::Among { before, all: 3 } => before,
            other => panic!("{other:?}"),
        };
        assert_eq!([2, 3].map(|id| before(id, true)), [0, 1]);
        assert_eq!([1, 2, 3].map(|id| before(id, false)), [0, 1, 2]);
        assert_eq!(turn(1, &[1, 2, 3], 1, true), ElectionTurn::Leads);
        assert_eq!(turn(1, &[1], 1, false), ElectionTurn::OnlyVoter);
        assert_eq!(turn(4, &[1, 2, 3], 1, true), ElectionTurn::NotVoter);
    }
}

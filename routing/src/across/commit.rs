//! Two-phase commit of a batch whose members have run.

use std::time::Duration;

use futures::future::{join, join_all};
use proto::transaction::step::Action;
use proto::transaction::{Commit, Finish, Inquire, Prepare, Release, Status};
use raft::NodeId;
use tokio::time::{Instant, sleep};

use super::attempt::{Attempt, Failure};
use crate::router::LEADER_POLL;

/// For so long after its Commit a coordinator believes that a missing outcome means "aborted": half of the time for
/// which home keeps it.
const OUTCOME_TRUSTED: Duration = Duration::from_secs(30);

/// The shard that decides, and those that have stored their effects.
pub(super) struct Prepared {
    /// `None`: the batch has only read.
    home: Option<u32>,
    shards: Vec<u32>,
}

pub(super) enum Decision {
    Committed(Prepared),
    /// The prepared shards will find out.
    Unknown,
}

/// Has every shard but home store its effects, or confirm its locks.
pub(super) async fn prepare(attempt: &mut Attempt<'_>) -> Result<Prepared, Failure> {
    let open = attempt.sessions.iter().filter(|(_, session)| session.number > 0);
    let (writers, readers): (Vec<_>, Vec<_>) =
        open.partition(|(_, session)| session.effects_bytes > 0);
    let home = match writers[..] {
        [] => None,
        [(only, _)] => Some(*only),
        _ if attempt.sessions.get(&attempt.home).is_some_and(|session| session.number > 0) => {
            Some(attempt.home)
        }
        [(first, _), ..] => Some(*first),
    };
    let others = |all: Vec<(&u32, _)>| {
        all.into_iter().map(|(shard, _)| *shard).filter(|shard| Some(*shard) != home).collect()
    };
    let (shards, readers): (Vec<u32>, Vec<u32>) = (others(writers), others(readers));
    let step = Prepare { home: home.unwrap_or(0), epoch: attempt.router.topology().epoch() };
    let prepared = join_all(shards.iter().map(|shard| attempt.end(*shard, Action::Prepare(step))));
    let released =
        join_all(readers.iter().map(|shard| attempt.end(*shard, Action::Release(Release {}))));
    let (prepared, released) = join(prepared, released).await;
    for (shard, answer) in shards.iter().chain(&readers).zip(prepared.into_iter().chain(released)) {
        if answer.status() != Status::Done {
            return Err(Failure { shard: *shard, status: Status::Unavailable });
        }
        attempt.now_ms = attempt.now_ms.max(answer.now_ms);
    }
    Ok(Prepared { home, shards })
}

/// Commits at home. Fails only if it is certain that the batch does not commit.
pub(super) async fn decide(
    attempt: &mut Attempt<'_>,
    prepared: Prepared,
) -> Result<Decision, Failure> {
    let Some(home) = prepared.home else { return Ok(Decision::Committed(prepared)) };
    let (router, sent_at) = (attempt.router, Instant::now());
    let topology = router.topology();
    let mut answer = attempt
        .end(
            home,
            Action::Commit(Commit { prepared: prepared.shards.clone(), epoch: topology.epoch() }),
        )
        .await;
    // Another shard may get home's number after that has left, and would know nothing of the batch.
    let is_of_home = |leader: Option<NodeId>| {
        leader
            .and_then(|leader| topology.replica(leader))
            .is_some_and(|(shard, _)| shard.id == home)
    };
    let mut is_aborted = answer.status() == Status::Unavailable;
    let deadline = Instant::now() + router.forward_timeout();
    while answer.status() != Status::Done {
        if is_aborted {
            return Err(Failure { shard: home, status: Status::Unavailable });
        }
        if Instant::now() >= deadline {
            return Ok(Decision::Unknown);
        }
        sleep(LEADER_POLL).await;
        // The session may still wait for a Commit that was lost.
        attempt.end(home, Action::Release(Release {})).await;
        let is_trusted = is_of_home(router.leader_of(home));
        answer = attempt.end(home, Action::Inquire(Inquire {})).await;
        is_aborted =
            answer.status() == Status::Aborted && is_trusted && sent_at.elapsed() < OUTCOME_TRUSTED;
    }
    attempt.now_ms = attempt.now_ms.max(answer.now_ms);
    Ok(Decision::Committed(prepared))
}

/// Tells the prepared shards, once. If one misses it, home tells it.
pub(super) async fn finish(attempt: &Attempt<'_>, Prepared { home, shards }: Prepared) {
    let Some(home) = home else { return };
    let router = attempt.router;
    let answers = join_all(
        shards
            .iter()
            .map(|shard| attempt.end(*shard, Action::Finish(Finish { is_committed: true }))),
    )
    .await;
    if answers.iter().all(|answer| answer.status() == Status::Done) {
        router.coordinator.forgettable.lock().entry(home).or_default().push(attempt.id);
    }
}

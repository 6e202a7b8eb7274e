//! Two-phase commit of a batch whose members have run.

use base::level;
use futures::future::{join, join_all};
use proto::transaction::step::Action;
use proto::transaction::{Commit, Finish, Inquire, Prepare, Release, Status};
use raft::NodeId;
use shard::outcome_kept;
use tokio::time::{Instant, sleep};

use super::attempt::{Attempt, Failure};
use crate::router::LEADER_POLL;

/// The shard that decides, and those that have stored their effects.
pub(super) struct Prepared {
    /// `None`: the batch has only read.
    home: Option<u32>,
    shards: Vec<u32>,
}

pub(super) enum Decision {
    Committed(Prepared),
    /// Home has not told the outcome. The prepared shards will find out.
    Unknown(InDoubt),
}

/// A batch whose Commit was sent and not answered.
pub(super) struct InDoubt {
    home: u32,
    shards: Vec<u32>,
    /// Another shard may get home's number after that has left, and would know nothing of the batch.
    replicas: Vec<NodeId>,
    /// Until then a missing outcome means "aborted": half of the time for which home keeps it.
    trusted_until: Instant,
    /// Home has answered too late or has left, so asking again is useless.
    is_lost: bool,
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
    assert!(home.is_some() || shards.is_empty(), "every prepared batch has a home that decides");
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

/// Commits at home. Fails only if it is certain that the batch does not commit. `is_awaited`: the caller follows an
/// unknown outcome with [`await_outcome`].
pub(super) async fn decide(
    attempt: &mut Attempt<'_>,
    prepared: Prepared,
    is_awaited: bool,
) -> Result<Decision, Failure> {
    let Some(home) = prepared.home else { return Ok(Decision::Committed(prepared)) };
    assert!(!prepared.shards.contains(&home), "home logs its effects with the outcome");
    let topology = attempt.router.topology();
    let is_awaited = is_awaited && attempt.sessions[&home].level >= level::INCARNATIONS;
    let commit = Commit { prepared: prepared.shards.clone(), epoch: topology.epoch(), is_awaited };
    let trusted_until = Instant::now() + outcome_kept(&commit) / 2;
    let answer = attempt.end(home, Action::Commit(commit)).await;
    attempt.now_ms = attempt.now_ms.max(answer.now_ms);
    match answer.status() {
        Status::Done => return Ok(Decision::Committed(prepared)),
        Status::Unavailable => return Err(Failure { shard: home, status: Status::Unavailable }),
        _ => {}
    }
    let replicas = topology.shard(home).into_iter().flat_map(|shard| &shard.replicas);
    let replicas = replicas.map(|replica| replica.node_id).collect();
    let doubt = InDoubt { home, shards: prepared.shards, replicas, trusted_until, is_lost: false };
    let deadline = Instant::now() + attempt.router.forward_timeout();
    inquire(attempt, doubt, || Instant::now() >= deadline).await
}

/// Asks home until it answers, or this node stops.
pub(super) async fn await_outcome(
    attempt: &mut Attempt<'_>,
    doubt: InDoubt,
) -> Result<Decision, Failure> {
    let router = attempt.router;
    inquire(attempt, doubt, || router.shard.is_stopping()).await
}

async fn inquire(
    attempt: &mut Attempt<'_>,
    mut doubt: InDoubt,
    gives_up: impl Fn() -> bool,
) -> Result<Decision, Failure> {
    let home = doubt.home;
    while !doubt.is_lost && !gives_up() {
        sleep(LEADER_POLL).await;
        // The session may still wait for a Commit that was lost.
        attempt.end(home, Action::Release(Release {})).await;
        let leader = attempt.router.leader_of(home);
        let is_of_home = leader.is_some_and(|leader| doubt.replicas.contains(&leader));
        let answer = attempt.end(home, Action::Inquire(Inquire {})).await;
        match answer.status() {
            Status::Done => {
                attempt.now_ms = attempt.now_ms.max(answer.now_ms);
                let prepared = Prepared { home: Some(home), shards: doubt.shards };
                return Ok(Decision::Committed(prepared));
            }
            Status::Aborted if is_of_home && Instant::now() < doubt.trusted_until => {
                return Err(Failure { shard: home, status: Status::Unavailable });
            }
            Status::Aborted | Status::Moved => doubt.is_lost = true,
            _ => {}
        }
    }
    Ok(Decision::Unknown(doubt))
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

//! Runs a member whose commands depend on each other's replies, such as a script, on a runner's thread.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::random::random_u64;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use keyspace::Clock;
use keyspace::Published;
use keyspace::across::{KeyId, Reach, ShardsState};
use keyspace::entry::EntryWriter;
use keyspace::script::KillFlag;
use proto::transaction::{KeepAlive, Status};
use resp::{Reply, Value};
use shard::{Predict, Ran, Runner, RunnerEvent, Segment, TaskReplySink, each_key};
use tokio::time::{Instant, timeout, timeout_at};

use super::attempt::Attempt;
use super::trouble::Trouble;
use super::{TOO_MANY_BYTES, TOO_MANY_KEYS};
use crate::batches::{Member, Verdict};
use crate::execute::HUNG_UP;
use crate::router::Router;

/// Interval of the checks of a member that takes long: whether it is killed, and whether its predictions are right. It
/// may be looping on a wrong one.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A member that takes this long leaves its batch, and a script its pipeline, whose other keys it would keep locked.
const SHARING_MAX: Duration = Duration::from_millis(250);

/// How long a batch waits for the shards that may have a script's text. Without it, the client sends the text.
const FIND_SCRIPT_MAX: Duration = Duration::from_millis(600);

/// Why a batch is aborted.
pub(super) enum Stop {
    Shard(Trouble),
    /// The member with this index ends it, and gets this verdict.
    Member(usize, Verdict),
}

impl From<Trouble> for Stop {
    fn from(trouble: Trouble) -> Stop {
        Stop::Shard(trouble)
    }
}

/// What a member has used without declaring it.
#[derive(Default)]
pub(super) struct Met {
    pub(super) keys: BTreeSet<KeyId>,
    pub(super) is_all: bool,
    /// It declares no key, and the prefix of one that it has used is in the statistics.
    is_counted: bool,
}

/// One member on a runner.
pub(super) struct Script<'a, 'r> {
    pub(super) attempt: &'a mut Attempt<'r>,
    pub(super) runner: &'a mut Runner,
    pub(super) member: &'a mut Member,
    pub(super) met: &'a mut Met,
    pub(super) index: usize,
    /// Its batch has other members.
    pub(super) has_company: bool,
}

impl Script<'_, '_> {
    /// Returns what it publishes. `is_first`: the runner has not run a member of this batch.
    pub(super) async fn run(mut self, is_first: bool) -> Result<Vec<Published>, Stop> {
        let (router, index) = (self.attempt.router, self.index);
        let state = self.attempt.state_of(&self.member.reach);
        let (records, may_divide) = (self.member.records(), self.member.may_divide());
        if let Some(shortage) = state.shortage
            && self.member.writes
            && records > 1
        {
            // It then runs command by command, each under the limits of its own shards.
            return Err(Stop::Member(index, Verdict::Refused(shortage.reply())));
        }
        let predict = self.attempt.predictor.clone().map(|predictor| {
            predictor.begin_member(index);
            Arc::new(move |parts: &EntryWriter| predictor.predict(parts, false)) as Predict
        });
        let clock = is_first.then(|| Clock { now_ms: self.attempt.now_ms, seed: random_u64() });
        let (segment, begun) =
            (self.member.segment.take().expect("no runner has it"), Instant::now());
        self.runner.begin(
            segment,
            clock,
            router.settings.transaction_bytes_max(),
            (state, predict),
        );
        let (ran, stop) = self.serve(state, may_divide).await;
        *self.attempt.pulse.says.lock() = KeepAlive::default();
        router.batches.pace.lock().ran_scripts(records, begun.elapsed());
        let verdict = match (ran, stop.or_else(|| self.check_keys().err())) {
            (_, Some(Stop::Shard(trouble))) if trouble.status != Status::Killed => {
                return Err(trouble.into());
            }
            (_, Some(Stop::Member(_, verdict))) => verdict,
            (Ran::TooLarge, _) => Verdict::Refused(Reply::error(TOO_MANY_BYTES)),
            (Ran::OutOfMemory, _) => Verdict::Refused(state.shortage.unwrap_or_default().reply()),
            (Ran::Stopped(killed), _) => Verdict::Killed(killed),
            (Ran::Whole(published), _) => return Ok(published),
        };
        if matches!(verdict, Verdict::Refused(_)) {
            // A wrong prediction must not get a client an error.
            self.attempt.verify().await?;
        }
        Err(Stop::Member(index, verdict))
    }

    /// Answers the runner until the member has ended.
    async fn serve(&mut self, mut state: ShardsState, may_divide: bool) -> (Ran, Option<Stop>) {
        let begun = Instant::now();
        let (mut check_at, mut script, mut stop) = (begun + CHECK_INTERVAL, (0, begun), None);
        loop {
            let event = timeout_at(check_at, self.runner.next()).await.ok();
            let (now, started) = (Instant::now(), self.runner.started());
            if script.0 != started {
                script = (started, now);
            }
            let runs = self.runner.runs_function();
            let (runs_script, runs_function) = (runs == Some(false), runs == Some(true));
            *self.attempt.pulse.says.lock() =
                KeepAlive { runs_script, runs_function, script: started };
            let has_ended = matches!(event, Some(RunnerEvent::Ended(..)));
            stop = stop.or_else(|| self.attempt.pulse.trouble.lock().take().map(Stop::Shard));
            if now >= check_at && !has_ended {
                if stop.is_none() {
                    stop = self
                        .check(now - if may_divide { script.1 } else { begun }, may_divide)
                        .await
                        .err();
                }
                check_at = Instant::now() + CHECK_INTERVAL;
            }
            let answered = match event {
                Some(RunnerEvent::Ended(segment, ran)) => {
                    self.member.segment = Some(segment);
                    return (ran, stop);
                }
                None => None,
                Some(_) if stop.is_some() => Some(None),
                Some(RunnerEvent::FindScript(sha)) => {
                    Some(Some(vec![find_script(self.attempt.router, &sha).await]))
                }
                Some(RunnerEvent::Run(parts)) => Some(
                    self.run_parts(&parts, &mut state).await.map_err(|why| stop = Some(why)).ok(),
                ),
            };
            if stop.is_some() {
                self.attempt.predictor.iter().for_each(|predictor| predictor.stop());
                self.runner.kill();
            }
            answered.into_iter().for_each(|replies| self.runner.answer(replies, state));
        }
    }

    /// For a member that has run for a while, or of a pipeline: its present script.
    async fn check(&mut self, ran_for: Duration, may_divide: bool) -> Result<(), Stop> {
        if self.member.is_abandoned.as_ref().is_some_and(KillFlag::is_set) {
            return Err(Stop::Member(self.index, Verdict::Killed(Reply::error(HUNG_UP))));
        }
        if ran_for >= SHARING_MAX && (may_divide || self.has_company) {
            return Err(Stop::Member(self.index, Verdict::Apart));
        }
        Ok(self.attempt.verify().await?)
    }

    /// Runs the member's next parts, and updates what its runner knows of the shards.
    async fn run_parts(
        &mut self,
        parts: &EntryWriter,
        state: &mut ShardsState,
    ) -> Result<Vec<Reply<'static>>, Stop> {
        let reach = Reach::of_records(parts.reader());
        self.met.is_all |= reach.is_all && !self.member.reach.is_all;
        self.note_met(&reach.keys);
        self.check_keys()?;
        if !self.met.is_counted && self.member.reach.keys.is_empty() {
            each_key(parts.raw(), &mut |_, key| {
                if !std::mem::replace(&mut self.met.is_counted, true) {
                    self.attempt.router.metrics.heat.count_spread(&[key]);
                }
            });
        }
        let replies = self.attempt.run_met(parts, &reach).await?;
        let of_parts = self.attempt.state_of(&reach);
        if of_parts.shortage.is_some() && state.shortage.is_none() && self.member.writes {
            // `maxmemory` stops a script only before its first write, so it has to begin again.
            return Err(Trouble { shard: self.attempt.home, status: Status::Conflict }.into());
        }
        *state = ShardsState { shortage: state.shortage, ..of_parts };
        Ok(replies)
    }

    fn note_met(&mut self, keys: &[KeyId]) {
        let declared = &self.member.reach.keys;
        self.met.keys.extend(keys.iter().filter(|key| declared.binary_search(key).is_err()));
    }

    fn check_keys(&mut self) -> Result<(), Stop> {
        self.note_met(&self.attempt.predictor.as_ref().map(|it| it.take_met()).unwrap_or_default());
        let keys_max = self.attempt.router.settings.transaction_keys_max();
        match self.member.reach.keys.len() + self.met.keys.len() > keys_max {
            true => Err(Stop::Member(self.index, Verdict::Refused(Reply::error(TOO_MANY_KEYS)))),
            false => Ok(()),
        }
    }
}

/// The text of a script that any shard has, or null.
async fn find_script(router: &Router, sha: &[u8]) -> Reply<'static> {
    let ask = async |shard| {
        let mut segment = Box::<Segment>::default();
        segment.request.read(0, &[b"ringfort.script-text", sha], false);
        // One attempt, since the batch holds locks.
        router
            .route(&TaskReplySink, shard, segment, &mut Instant::now())
            .await
            .response
            .first_reply()
    };
    let mut asked: FuturesUnordered<_> = router.shards_with_slots().into_iter().map(ask).collect();
    let found = async {
        while let Some(reply) = asked.next().await {
            if let Some(Value::Bulk(text)) = reply {
                return Reply::Bulk(Vec::from(text).into());
            }
        }
        Reply::Null
    };
    timeout(router.timeout(FIND_SCRIPT_MAX), found).await.unwrap_or(Reply::Null)
}

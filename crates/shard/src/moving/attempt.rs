//! One attempt at a move, from `Export` to the target's `Activate`.
//!
//! Any failure ends the attempt with an error, and the driver then asks the target how it ended. Nothing is
//! undone here, because the group's state shows what was begun.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use cluster::migration::{End, MoveId, SlotSet, Standing, Step};
use futures::future::{BoxFuture, OptionFuture};
use raft::ProposeError;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use super::host::{MigrationHost, WriteHold};
use super::progress::{MoveTracker, Stage};
use super::step_sender::StepSender;
use super::{CHUNK_BYTES, COMMIT_TIMEOUT, MigrationShard, MoveError};
use crate::slots::{Export, Next};

/// The slots may be frozen once no more than this is captured: a chunk is handed over in the time of one
/// commit.
const FREEZE_BYTES_MAX: usize = CHUNK_BYTES;

/// Steps that may still be unanswered when the slots are frozen; they delay the last one.
const FREEZE_STEPS_MAX: usize = 2;

/// If the captured writes have not become fewer for this long after the state was sent, that will not change. The slots
/// are then frozen anyway, after which nothing is added.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// If more than this is captured, writes to the slots are throttled. A target imports it in some tenths of a
/// second.
const THROTTLE_BYTES: usize = 8 << 20;

/// While the state is being sent, so much of the shard's data may be captured instead, if that is more.
const THROTTLE_ONE_IN: usize = 32;

/// How long throttled writes wait at a time, and how long they run in between: a sixth of the full rate, and no
/// stall longer than a slow disk's.
const THROTTLE_HOLD: Duration = Duration::from_millis(50);
const THROTTLE_GO: Duration = Duration::from_millis(10);

/// Interval of the checks whether to throttle, and whether the migration was cancelled.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// An attempt's id, target shard and slots.
#[derive(Clone)]
pub(super) struct Move {
    pub(super) id: MoveId,
    pub(super) to: u32,
    pub(super) slots: SlotSet,
}

/// Writes held back, and since when.
pub(super) struct TimedHold {
    _hold: WriteHold,
    since: Instant,
}

impl TimedHold {
    /// Lets the writes continue, and returns how long they waited.
    pub(super) fn release(self) -> Duration {
        self.since.elapsed()
    }

    /// Holds back writes to some slots.
    pub(super) async fn start(
        host: &dyn MigrationHost,
        slots: &SlotSet,
    ) -> Result<TimedHold, MoveError> {
        let since = Instant::now();
        let hold = timeout(COMMIT_TIMEOUT, host.hold_writes(slots)).await;
        let late = |_| MoveError::Own("an earlier write", "no quorum in time".into());
        Ok(TimedHold { _hold: hold.map_err(late)?, since })
    }
}

/// Proposes a step of this group's own and waits until it was applied, or refused.
pub(super) async fn commit(
    local: &MigrationShard,
    name: &'static str,
    step: &Step,
) -> Result<(), MoveError> {
    let payload = local.payload(step.encode().into());
    in_time(local, name, local.group.propose(payload)).await
}

/// Commits `Freeze`. The hold lasts until its outcome is known, also if the attempt ends before: the entry stays in the
/// log, and no write to the slots may follow it.
pub(super) async fn freeze<Hold: Send + 'static>(
    local: &MigrationShard,
    id: MoveId,
    hold: Hold,
) -> Result<Hold, MoveError> {
    let payload = local.payload(Step::Freeze { id }.encode().into());
    let proposal = async {
        let (applied, (sender, outcome)) = (local.group.submit(payload).await?, oneshot::channel());
        base::spawn(async move { drop(sender.send(applied.await.map(|()| hold))) });
        outcome.await.unwrap_or(Err(ProposeError::Stopped))
    };
    in_time(local, "Freeze", proposal).await
}

async fn in_time<T>(
    local: &MigrationShard,
    name: &'static str,
    proposal: impl Future<Output = Result<T, ProposeError>>,
) -> Result<T, MoveError> {
    let proposed = timeout(local.group.timeout(COMMIT_TIMEOUT), proposal).await;
    let error = |why: &dyn std::fmt::Display| MoveError::Own(name, why.to_string());
    proposed.map_err(|_| error(&"no quorum in time"))?.map_err(|why| error(&why))
}

/// Fails unless the step has brought the attempt to the `wanted` state.
pub(super) fn expect_standing(
    local: &MigrationShard,
    name: &'static str,
    id: MoveId,
    wanted: Standing,
) -> Result<(), MoveError> {
    let standing = local.slots.standing(id);
    if standing == wanted {
        return Ok(());
    }
    Err(MoveError::Own(name, format!("move {id} is {standing:?}")))
}

/// Makes the attempt. When it ends, successful or not, `held` has the writes that are still held back.
pub(super) async fn attempt(
    local: &MigrationShard,
    host: &dyn MigrationHost,
    moving: &MoveTracker,
    what: &Move,
    held: &mut Option<TimedHold>,
) -> Result<(), MoveError> {
    let Move { id, to, slots } = what;
    moving.stage(*id, *to, slots.len(), Stage::Opening);
    let export = local.slots.expect_export(*id);
    // A write in flight may join these slots with others, which would end the export. Later ones are split.
    let quiet = TimedHold::start(host, slots).await?;
    commit(local, "Export", &Step::Export { id: *id, slots: slots.clone(), to: *to }).await?;
    drop(quiet);
    expect_standing(local, "Export", *id, Standing::Exporting)?;
    let mut sender = StepSender::new(local, host, *to);
    let open = Step::Open { id: *id, slots: slots.clone(), from: local.shard };
    let opened = sender.ask(&open).await?;
    if opened != (Standing::Open { next_chunk: 0 }) {
        return Err(unexpected(opened));
    }
    let copying = Copying {
        local,
        host,
        moving,
        what,
        export,
        sender,
        sizes: VecDeque::new(),
        chunks: 0,
        taken: 0,
        stage: Stage::Copying,
        freeze_by: None,
        freezing: None,
        next: None,
        is_idle: false,
        throttled: Throttled::Go(Instant::now()),
    };
    copying.run(held).await
}

fn unexpected(standing: Standing) -> MoveError {
    MoveError::Target(format!("unexpected state of the attempt: {standing:?}"))
}

/// An attempt whose slots are being sent.
struct Copying<'a> {
    local: &'a MigrationShard,
    host: &'a dyn MigrationHost,
    moving: &'a MoveTracker,
    what: &'a Move,
    export: Arc<Export>,
    sender: StepSender<'a>,
    /// Sizes of the chunks that are not answered yet.
    sizes: VecDeque<usize>,
    /// Chunks sent, and taken by the target.
    chunks: u64,
    taken: u64,
    /// From `Copying` to `Activating`.
    stage: Stage,
    /// Once the state is sent: when to freeze the slots even if much is captured, and the least that was captured.
    freeze_by: Option<(Instant, usize)>,
    /// Holds writes back, then commits `Freeze`.
    freezing: Option<BoxFuture<'a, Result<TimedHold, MoveError>>>,
    /// The next chunk, being encoded on another thread. The flag says whether the slots were already frozen
    /// before.
    next: Option<JoinHandle<(bool, Next)>>,
    /// There was nothing to send.
    is_idle: bool,
    throttled: Throttled,
}

/// Whether writes to the slots wait because too much is captured.
enum Throttled {
    /// Writes run, since then.
    Go(Instant),
    Hold(TimedHold),
}

impl Copying<'_> {
    async fn run(mut self, held: &mut Option<TimedHold>) -> Result<(), MoveError> {
        self.enter(Stage::Copying);
        let mut check_timer = interval(CHECK_INTERVAL);
        check_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let is_activating = self.stage == Stage::Activating;
            if self.next.is_none() && !self.is_idle && !is_activating && self.sender.has_room() {
                let export = self.export.clone();
                let next = move || (export.is_frozen(), export.next_chunk(CHUNK_BYTES));
                self.next = Some(tokio::task::spawn_blocking(next));
            }
            let export = self.export.clone();
            tokio::select! {
                biased;
                answer = self.sender.answered(), if !self.sender.is_empty() => {
                    if self.answered(answer?)? {
                        return Ok(());
                    }
                }
                Some(frozen) = OptionFuture::from(self.freezing.as_mut()) => {
                    self.freezing = None;
                    *held = Some(frozen?);
                    expect_standing(self.local, "Freeze", self.what.id, Standing::Frozen)?;
                    self.enter(Stage::Draining);
                    self.is_idle = false;
                }
                Some(next) = OptionFuture::from(self.next.as_mut()) => {
                    self.next = None;
                    let (was_frozen, next) = next.map_err(|_| MoveError::Lost)?;
                    self.take(was_frozen, next)?;
                }
                () = export.changed(), if self.is_idle => self.is_idle = false,
                _ = check_timer.tick() => self.check().await?,
            }
            self.freeze_if_caught_up();
        }
    }

    fn enter(&mut self, stage: Stage) {
        self.stage = stage;
        self.moving.stage(self.what.id, self.what.to, self.what.slots.len(), stage);
    }

    /// Sends what was encoded.
    fn take(&mut self, was_frozen: bool, next: Next) -> Result<(), MoveError> {
        let id = self.what.id;
        match next {
            Next::Lost => return Err(MoveError::Lost),
            Next::Chunk(body) => {
                self.sizes.push_back(body.len());
                self.sender.send(&Step::Import { id, chunk: self.chunks, body });
                self.chunks += 1;
            }
            Next::Empty if was_frozen && self.stage == Stage::Draining => {
                self.enter(Stage::Activating);
                self.sender.send(&Step::Activate { id, chunks: self.chunks });
            }
            // If the slots were frozen during the call, ask again: more may have been captured before.
            Next::Empty => self.is_idle = self.stage != Stage::Draining,
        }
        Ok(())
    }

    /// Handles an answer. `true`: the target owns the slots.
    fn answered(&mut self, standing: Standing) -> Result<bool, MoveError> {
        let Some(bytes) = self.sizes.pop_front() else {
            return match standing {
                Standing::Ended(End::Activated) => Ok(true),
                _ => Err(unexpected(standing)),
            };
        };
        self.taken += 1;
        self.moving.sent(self.what.id, bytes);
        match standing {
            Standing::Open { next_chunk } if next_chunk >= self.taken => Ok(false),
            // The chunk was sent again after `Activate` had been applied, whose own answer follows.
            Standing::Ended(End::Activated) if self.stage == Stage::Activating => Ok(false),
            _ => Err(unexpected(standing)),
        }
    }

    /// Freezes the slots once little is left to send, or the time to reach that is up.
    fn freeze_if_caught_up(&mut self) {
        // Check the pin only when no thread is encoding from it, since encoding holds its lock.
        if self.stage != Stage::Copying || self.next.is_some() || !self.export.is_pin_done() {
            return;
        }
        let pending = self.export.pending_bytes();
        self.freeze_by.take_if(|(_, least)| pending + FREEZE_BYTES_MAX <= *least);
        let (by, _) =
            *self.freeze_by.get_or_insert_with(|| (Instant::now() + CATCH_UP_TIMEOUT, pending));
        let has_caught_up = pending <= FREEZE_BYTES_MAX && self.sender.len() <= FREEZE_STEPS_MAX;
        if !has_caught_up && Instant::now() < by {
            return;
        }
        let (local, host, what) = (self.local, self.host, self.what);
        let throttled = std::mem::replace(&mut self.throttled, Throttled::Go(Instant::now()));
        self.freezing = Some(Box::pin(async move {
            let held = match throttled {
                Throttled::Hold(held) => held,
                Throttled::Go(_) => TimedHold::start(host, &what.slots).await?,
            };
            let held = freeze(local, what.id, held).await?;
            // The target's messages about these keys must not overtake this shard's.
            crate::client_events::delivered(&*local.notifier).await;
            Ok(held)
        }));
        self.enter(Stage::Freezing);
    }

    /// The regular checks: for lost exports, lost leadership, cancellation and throttling.
    async fn check(&mut self) -> Result<(), MoveError> {
        if self.export.is_lost() {
            return Err(MoveError::Lost);
        }
        if !self.local.group.leads() {
            return Err(MoveError::Own("the attempt", "not the leader".into()));
        }
        // Once the slots are being frozen, finish the attempt rather than undo it.
        if self.stage != Stage::Copying {
            return Ok(());
        }
        if !self.host.is_active(self.what.id.migration) {
            return Err(MoveError::Cancelled);
        }
        let pending = self.export.pending_bytes();
        let bytes_max = match self.freeze_by {
            None => THROTTLE_BYTES.max(self.export.data_bytes() / THROTTLE_ONE_IN),
            Some(_) => THROTTLE_BYTES,
        };
        match &self.throttled {
            Throttled::Go(since) => {
                if pending > bytes_max && since.elapsed() >= THROTTLE_GO {
                    let held = TimedHold::start(self.host, &self.what.slots).await?;
                    self.throttled = Throttled::Hold(held);
                }
            }
            Throttled::Hold(held) => {
                if pending < bytes_max / 2 || held.since.elapsed() >= THROTTLE_HOLD {
                    self.throttled = Throttled::Go(Instant::now());
                }
            }
        }
        Ok(())
    }
}

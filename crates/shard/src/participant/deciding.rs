//! The steps that end a session or a prepared batch, and the one that asks for an outcome.

use std::time::Duration;

use proto::transaction::record::Kind;
use proto::transaction::{Committed, Effects, Prepared, Status};
use tokio::sync::oneshot;
use tokio::time::timeout;
use transaction::{Envelope, Proof, Reaction, Request};

use crate::across::{Queued, Stored};
use crate::client_events::delivered;
use crate::long_commands::copying;
use crate::shard::Shard;

/// Interval of the check whether a record can still be committed.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// How long Finish waits for an entry that is proposed anyway, while nobody waits for its keys: long enough for
/// the Prepare of the coordinator's next batch.
const FINISH_DELAY: Duration = Duration::from_millis(10);

impl Shard {
    pub(super) async fn decide(
        &self,
        request: Request,
        step: Envelope,
        not_before_ms: u64,
    ) -> Result<(), Status> {
        let mut proof = Proof::None;
        let draft = loop {
            let (reaction, draft) = self.across.change(|state| {
                let reaction = state.participant.handle(&request, self.renewed(step), proof);
                let work = state.work.get_mut(&step.batch).filter(|_| reaction == Reaction::Log);
                (reaction, work.and_then(|work| work.draft.take()))
            });
            if self.blocked.has_ready_keys() {
                self.batcher.wake();
            }
            match reaction {
                Reaction::Log => break draft,
                // Entries of a later leader may have been applied since the proof.
                Reaction::Answer(_) if self.group.term() != step.term => {
                    return Err(Status::Unavailable);
                }
                Reaction::Answer(Status::Done) if matches!(request, Request::Release) => {
                    return Ok(());
                }
                Reaction::Answer(Status::Done) => {
                    // As for a record that is stored now: the other shards are then unlocked.
                    delivered(&*self.notifier).await;
                    return Ok(());
                }
                Reaction::Answer(status) => return Err(status),
                Reaction::Prove(needed) => proof = self.prove(needed, step).await?,
            }
        };
        let effects = draft.map(|mut draft| {
            copying(draft.effects_bytes(), || {
                let (now_ms, commands) = (draft.now_ms(), draft.finish().into_raw());
                self.across.drafts.recycle(draft);
                Effects { now_ms, commands }
            })
        });
        let has_effects = effects.is_some();
        let record = match request {
            Request::Prepare(step) => Kind::Prepared(Prepared { step: Some(step), effects }),
            Request::Commit(step) => Kind::Committed(Committed { step: Some(step), effects }),
            Request::Finish(step) => Kind::Finished(step),
            Request::Release | Request::Inquire => unreachable!("they have no record"),
        };
        assert!(
            has_effects || matches!(record, Kind::Finished(_)),
            "an idle session has its draft"
        );
        self.store(step, record, not_before_ms).await
    }

    async fn prove(&self, needed: Proof, step: Envelope) -> Result<Proof, Status> {
        let proved = match needed {
            Proof::None | Proof::Read => self.read_barrier().await,
            Proof::Quorum => self.confirm_leadership().await,
        };
        (proved.is_ok() && self.group.term() == step.term)
            .then_some(needed)
            .ok_or(Status::Unavailable)
    }

    /// Waits until a record is applied, or until this node has no quorum. A session does not wait behind a long script,
    /// since its batch keeps keys of other shards locked.
    async fn store(&self, step: Envelope, record: Kind, not_before_ms: u64) -> Result<(), Status> {
        let ((sender, mut receiver), Envelope { batch, term, .. }) = (oneshot::channel(), step);
        let queued = Queued { batch, record, term, not_before_ms, stored: Some(sender) };
        let ends_session = queued.ends_session();
        let is_observed = self.is_tracked() || self.has_event_subscribers();
        let may_wait = !(ends_session || self.blocked.any() || self.watches.any() || is_observed);
        self.across.records.push(queued);
        let mut wake = std::pin::pin!(async {
            if may_wait {
                let _ = timeout(FINISH_DELAY, self.across.contended()).await;
            }
            self.batcher.wake();
            std::future::pending::<std::convert::Infallible>().await
        });
        loop {
            // A record that is stored wakes nobody, which would give the next one an entry of its own.
            let stored = tokio::select! {
                biased;
                stored = timeout(CHECK_INTERVAL, &mut receiver) => stored,
                never = &mut wake => match never {},
            };
            match stored {
                Ok(Ok(Stored::Applied)) => return Ok(()),
                Ok(Ok(Stored::Never)) => return Err(Status::Unavailable),
                Ok(_) => return Err(Status::Unknown),
                Err(_) => {}
            }
            let has_quorum = self.group.leads() && !self.batcher.quorum().is_silent();
            if !has_quorum || (ends_session && self.batcher.turns_away()) {
                let withdrawn = self.across.records.withdraw(batch);
                withdrawn.into_iter().for_each(|queued| self.across.drop_record(queued));
            }
            if !has_quorum {
                let is_withdrawn = receiver.try_recv() == Ok(Stored::Never);
                return Err(if is_withdrawn { Status::Unavailable } else { Status::Unknown });
            }
            self.batcher.wake();
        }
    }
}

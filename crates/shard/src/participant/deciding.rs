//! The steps that end a session or a prepared batch, and the one that asks for an outcome.

use std::time::Duration;

use proto::transaction::record::Kind;
use proto::transaction::{Commit, Committed, Effects, Finish, Prepare, Prepared, Record, Status};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::SessionKey;
use crate::across::{Queued, Stored, id_message};
use crate::shard::Shard;

/// Interval of the check whether a record can still be committed.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// How long Finish waits for an entry that is proposed anyway, while nobody waits for its keys: long enough for
/// the Prepare of the coordinator's next batch.
const FINISH_DELAY: Duration = Duration::from_millis(10);

impl Shard {
    pub(super) async fn prepare(
        &self,
        key: SessionKey,
        step: Prepare,
        not_before_ms: u64,
    ) -> Result<(), Status> {
        let kind =
            Kind::Prepared(Prepared { step: Some(step), effects: Some(self.close_session(key)?) });
        self.store(key, kind, not_before_ms, false).await
    }

    pub(super) async fn commit(
        &self,
        key: SessionKey,
        step: Commit,
        not_before_ms: u64,
    ) -> Result<(), Status> {
        let kind = Kind::Committed(Committed {
            step: Some(step),
            effects: Some(self.close_session(key)?),
        });
        self.store(key, kind, not_before_ms, false).await
    }

    pub(super) async fn release(&self, (id, number, term): SessionKey) -> Result<(), Status> {
        // No other leader has changed the keys before this moment, at which the batch held all its locks.
        let leads = self.read_barrier().await.is_ok() && self.group.term() == term;
        let was_open = self.end_session((id, number, term)) == Some((number, term));
        if leads && was_open { Ok(()) } else { Err(Status::Unavailable) }
    }

    pub(super) async fn finish(
        &self,
        key: SessionKey,
        step: Finish,
        not_before_ms: u64,
    ) -> Result<(), Status> {
        if self.end_session(key).is_some() && !step.is_committed {
            return Ok(());
        }
        self.read_barrier().await.map_err(|_| Status::Unavailable)?;
        // The session first: apply adds the prepared batch before it removes that.
        if !self.across.sessions.has(key.0, key.2)
            && self.across.ledger.lock().effects(key.0).is_none()
        {
            return Ok(());
        }
        let may_wait = !(self.blocked.any() || self.watches.any() || self.is_tracked());
        self.store(key, Kind::Finished(step), not_before_ms, may_wait).await
    }

    pub(super) async fn inquire(&self, (id, _, term): SessionKey) -> Result<(), Status> {
        // Not by the lease: this answer is final.
        self.confirm_leadership().await.map_err(|_| Status::Unavailable)?;
        // As above.
        let may_commit = self.across.sessions.has(id, term);
        match self.across.ledger.lock().is_committed(id) {
            true => Ok(()),
            false if self.group.term() != term => Err(Status::Unavailable),
            false => Err(if may_commit { Status::Pending } else { Status::Aborted }),
        }
    }

    fn end_session(&self, (id, ..): SessionKey) -> Option<(u64, u64)> {
        let ended = self.across.sessions.end_if_open(id);
        if self.blocked.has_ready_keys() {
            self.batcher.wake();
        }
        ended
    }

    /// Takes a session's effects. It keeps its locks, and can no longer expire.
    fn close_session(&self, key: SessionKey) -> Result<Effects, Status> {
        let draft = self.across.sessions.with(key, |session| {
            session.is_closing = session.draft.is_some();
            session.draft.take()
        });
        let mut draft = draft.flatten().ok_or(Status::Unavailable)?;
        self.across.locks.end_growth(key.0);
        let effects =
            Effects { now_ms: draft.now_ms(), commands: draft.finish().raw().to_vec().into() };
        self.across.sessions.recycle(Some(draft));
        Ok(effects)
    }

    /// Waits until a record is applied, or until this node has no quorum.
    async fn store(
        &self,
        (id, _, term): SessionKey,
        kind: Kind,
        not_before_ms: u64,
        may_wait: bool,
    ) -> Result<(), Status> {
        let (sender, mut receiver) = oneshot::channel();
        let record = Record { id: id_message(id), kind: Some(kind) };
        self.across.records.push(Queued { record, term, not_before_ms, stored: Some(sender) });
        let mut wake = std::pin::pin!(async {
            if may_wait {
                let _ = timeout(FINISH_DELAY, self.across.locks.contended()).await;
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
                Err(_) if self.group.leads() && !self.batcher.quorum().is_silent() => {
                    self.batcher.wake();
                    continue;
                }
                Err(_) => {}
            }
            self.across
                .records
                .withdraw(id)
                .into_iter()
                .for_each(|queued| self.across.drop_record(queued));
            let is_withdrawn = receiver.try_recv() == Ok(Stored::Never);
            return Err(if is_withdrawn { Status::Unavailable } else { Status::Unknown });
        }
    }
}

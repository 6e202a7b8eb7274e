//! Leadership transfer.

use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, timeout, timeout_at};

use super::Inner;
use crate::{NodeId, TransferError};

/// A successor needs the whole log, and the leader accepts nothing meanwhile. So it must not lag by more
/// than it can receive in a few milliseconds.
const LAG_ENTRIES_MAX: u64 = 64;
/// How long to wait for a lagging successor before the lease is revoked.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
/// A requested election takes two round trips and an fsync on each side. When this has passed, the others
/// have long started an ordinary one.
const TAKE_OVER_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn transfer(inner: &Inner, to: NodeId) -> Result<(), TransferError> {
    let _lock = inner.transfer_lock.lock().await;
    if to == inner.options.node && inner.leads.load(Ordering::Acquire) {
        return Ok(());
    }
    await_caught_up(inner, to).await?;
    hand_over(inner, to).await
}

pub(super) async fn hand_over(inner: &Inner, to: NodeId) -> Result<(), TransferError> {
    let term = inner.term.load(Ordering::Acquire);
    request_transfer(inner, to).await?;
    let mut leadership = inner.leadership.subscribe();
    let taken = leadership.wait_for(|now| {
        now.term > term && now.leader.is_some_and(|leader| leader != inner.options.node)
    });
    match timeout(TAKE_OVER_TIMEOUT + inner.peers.health().slack(), taken).await {
        Ok(Ok(now)) if now.leader == Some(to) => Ok(()),
        Ok(Ok(_)) | Err(_) => {
            let process = inner.peers.process_of(to);
            inner.peers.health().detector().failed_to_lead(&process);
            Err(TransferError::Late(to))
        }
        Ok(Err(_)) => Err(TransferError::Stopped),
    }
}

async fn request_transfer(inner: &Inner, to: NodeId) -> Result<(), TransferError> {
    let raft = inner.sequencer.raft().ok_or(TransferError::NotVoter(to))?;
    // From here on the followers may elect another leader at once. So no read may rely on a lease, in
    // whichever term openraft transfers leadership.
    inner.revoke_lease(u64::MAX);
    let asked = raft.trigger().transfer_leader(to).await;
    asked.map_err(|_| TransferError::Stopped)?;
    // openraft handles one request after the other, so by now it has transferred leadership or never will.
    // If no other node takes over, this node may lead again, and the followers honour its lease in that
    // later term.
    let term = raft.with_raft_state(|state| state.vote_ref().leader_id.term).await;
    inner.revoke_lease(term.map_err(|_| TransferError::Stopped)?);
    Ok(())
}

impl Inner {
    /// Makes leases invalid in all terms up to this one and up to the current one: a vote for another node
    /// (`Group::has_voted`) left no trace while leases were revoked in all terms.
    fn revoke_lease(&self, upto: u64) {
        let mut lease = self.lease.lock();
        lease.revoked_upto = upto.max(self.metrics().borrow_watched().current_term);
        self.set_lease_until(&mut lease, 0);
    }
}

/// Waits until the successor's log is nearly as long as ours.
async fn await_caught_up(inner: &Inner, to: NodeId) -> Result<(), TransferError> {
    let deadline = Instant::now() + CATCH_UP_TIMEOUT + inner.peers.health().slack();
    let mut metrics = inner.metrics().clone();
    loop {
        {
            let now = metrics.borrow_watched();
            let Some(replication) = now.replication.as_ref().filter(|_| now.state.is_leader())
            else {
                return Err(TransferError::NotLeader { leader: now.current_leader });
            };
            if !now.membership_config.membership().voter_ids().any(|voter| voter == to) {
                return Err(TransferError::NotVoter(to));
            }
            let matched = replication.get(&to).and_then(|id| id.as_ref());
            let matched = matched.map_or(0, |id| id.index());
            if matched + LAG_ENTRIES_MAX >= now.last_log_index.unwrap_or(0) {
                return Ok(());
            }
        }
        match timeout_at(deadline, metrics.changed()).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Err(TransferError::Stopped),
            Err(_) => return Err(TransferError::Behind(to)),
        }
    }
}

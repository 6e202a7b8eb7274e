//! Answers heartbeats while entries are still being written.
//!
//! openraft answers an append, and a heartbeat is one without entries, when everything that it accepted is
//! on disk. That takes seconds after a large entry, and until then the leader would believe that it lost
//! its quorum. But the answer to a heartbeat only extends the leader's lease, and for that it is enough
//! that openraft has processed the heartbeat here.

use openraft::raft::{AppendEntriesRequest, StreamAppendResult};
use tokio::sync::oneshot;
use tonic::Status;

use super::service::stopped;
use crate::Group;
use crate::group::GroupRaft;
use crate::types::{LogId, TypeConfig, Vote};

/// Hands a heartbeat to openraft. Returns openraft's answer, or answers earlier: as soon as openraft has
/// renewed the sender's lease, and the entries that the sender considers replicated are on disk.
pub(super) async fn append(
    group: &Group,
    heartbeat: AppendEntriesRequest<TypeConfig>,
) -> Result<StreamAppendResult<TypeConfig>, Status> {
    let (vote, previous) = (heartbeat.vote, heartbeat.prev_log_id);
    let last = heartbeat.entries.last().map(|entry| entry.log_id).or(previous);
    let raft = group.raft()?;
    let appended = raft.append_entries(heartbeat);
    tokio::select! {
        // In this order openraft gets the heartbeat before the question, and so processes it first.
        biased;
        reply = appended => Ok(reply.map_err(stopped)?.into_stream_result(previous, last)),
        true = follows(raft, vote, last) => Ok(Ok(last)),
    }
}

/// Whether openraft, after everything that it was sent before, follows the leader with this vote, and has
/// the vote and the log up to `matched` on disk.
async fn follows(raft: &GroupRaft, vote: Vote, matched: Option<LogId>) -> bool {
    let (sender, receiver) = oneshot::channel();
    let asked = raft.external_request(move |state| {
        // The receiver is dropped if openraft has answered the heartbeat itself.
        let _ = sender.send(*state.vote_ref() == vote);
    });
    let is_same = asked.await.is_ok() && receiver.await.unwrap_or(false);
    let flushed = raft.watch_log_progress().get();
    is_same && flushed.is_some_and(|last| last.vote == vote && last.last_log_id >= matched)
}

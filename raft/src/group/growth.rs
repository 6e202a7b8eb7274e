//! Changes a standalone node's group over to Raft while it runs, so that other replicas can join. Decision 0030.
//!
//! To everything above the group this is a short election: for some milliseconds nobody leads, and then this node does
//! in the next term.

use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;

use super::start::{build_raft, spawn_raft_tasks};
use super::{Group, Leadership, stopped};
use crate::network::Network;
use crate::{StorageError, StorageResult};

/// What Raft needs besides the log and the state machine.
pub(super) struct RaftParts {
    pub(super) network: Network,
    pub(super) failure: Arc<OnceLock<String>>,
}

impl Group {
    /// Lets Raft take over a standalone node's group. The replica stops if that fails.
    pub fn grow(&self) -> BoxFuture<'_, StorageResult<()>> {
        Box::pin(async { grow(self).await.inspect_err(|error| self.fail(error)) })
    }
}

async fn grow(group: &Group) -> StorageResult<()> {
    let inner = &group.inner;
    let parts = inner.for_raft.lock().take();
    let Some((standalone, parts)) = inner.sequencer.standalone().zip(parts) else {
        return Err(StorageError::Refused("this is no standalone node".into()));
    };
    let resign = || inner.publish(Leadership { term: group.term(), leader: None });
    let machine = standalone.hand_over(resign).await.ok_or_else(stopped)?;
    let log = inner.storage.group_log(group.id());
    let raft = build_raft(&inner.options, parts.network, log, machine, &parts.failure).await?;
    inner.sequencer.continue_with(raft.clone());
    spawn_raft_tasks(group, raft, parts.failure);
    Ok(())
}

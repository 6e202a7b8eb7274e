//! What puts a group's entries in order, and decides when they are applied: Raft, or a node that never has
//! other replicas.

use std::future::Future;

use futures::future::Either;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;

use super::standalone::Standalone;
use super::start::GroupRaft;
use super::{Metrics, ServerMetrics};
use crate::ProposeError;
use crate::types::Payload;

/// Orders and commits entries; cheap to clone.
#[derive(Clone)]
pub(crate) enum Sequencer {
    /// A quorum of the group's replicas.
    Raft(GroupRaft),
    /// This node alone.
    Standalone(Standalone),
}

/// The group has stopped.
#[derive(Debug)]
pub(crate) struct Stopped;

impl Sequencer {
    /// `None` on a standalone node.
    pub(crate) fn raft(&self) -> Option<&GroupRaft> {
        match self {
            Sequencer::Raft(raft) => Some(raft),
            Sequencer::Standalone(_) => None,
        }
    }

    /// Settles an entry's order. The result resolves when this node's machine has applied it.
    pub(super) async fn submit(
        &self,
        payload: Payload,
    ) -> Result<impl Future<Output = Result<(), ProposeError>> + Send + use<>, ProposeError> {
        match self {
            Sequencer::Raft(raft) => {
                let (responder, outcome) = ProgressResponder::complete_only();
                let sent = raft.client_write_ff(payload, Some(responder)).await;
                sent.map_err(|_| ProposeError::Stopped)?;
                Ok(Either::Left(async {
                    match outcome.await {
                        Ok(Ok(_)) => Ok(()),
                        Ok(Err(ClientWriteError::ForwardToLeader(to))) => {
                            Err(ProposeError::NotLeader { leader: to.leader_id })
                        }
                        // The entry was replaced by another leader's, or the group stopped while it was in the
                        // log.
                        Ok(Err(_)) | Err(_) => Err(ProposeError::Unknown),
                    }
                }))
            }
            Sequencer::Standalone(standalone) => {
                let outcome = standalone.submit(payload).await?;
                Ok(Either::Right(async {
                    match outcome {
                        Some(applied) => applied.await.map_err(|_| ProposeError::Unknown),
                        None => Ok(()),
                    }
                }))
            }
        }
    }

    /// Changes with every entry.
    pub(super) fn metrics(&self) -> Metrics {
        match self {
            Sequencer::Raft(raft) => raft.metrics(),
            Sequencer::Standalone(standalone) => standalone.metrics(),
        }
    }

    /// Changes with leader and members, and ends when the group has stopped.
    pub(super) fn server_metrics(&self) -> ServerMetrics {
        match self {
            Sequencer::Raft(raft) => raft.server_metrics(),
            Sequencer::Standalone(standalone) => standalone.server_metrics(),
        }
    }

    /// Begins a checkpoint of what is applied, unless one is being made.
    pub(super) async fn begin_checkpoint(&self) -> Result<(), Stopped> {
        match self {
            Sequencer::Raft(raft) => raft.trigger().snapshot().await.map_err(|_| Stopped),
            Sequencer::Standalone(standalone) => standalone.begin_checkpoint().await,
        }
    }

    /// Deletes the log's entries up to this one, which is in a checkpoint.
    pub(super) async fn purge(&self, upto: u64) -> Result<(), Stopped> {
        match self {
            Sequencer::Raft(raft) => raft.trigger().purge_log(upto).await.map_err(|_| Stopped),
            Sequencer::Standalone(standalone) => standalone.purge(upto).await,
        }
    }

    /// Returns when nothing more is applied.
    pub(super) async fn shutdown(&self) {
        match self {
            // The only error is that the task panicked, and then it has ended too.
            Sequencer::Raft(raft) => drop(raft.shutdown().await),
            Sequencer::Standalone(standalone) => standalone.shutdown().await,
        }
    }
}

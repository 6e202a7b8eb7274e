//! What puts a group's entries in order, and decides when they are applied: Raft, or a node without other replicas.
//!
//! A standalone node can change over to Raft, once (`growth`).

use std::future::Future;
use std::sync::{Arc, OnceLock};

use futures::future::Either;
use openraft::async_runtime::WatchReceiver;
use openraft::async_runtime::watch::WatchSender;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::TypeConfigExt;

use super::standalone::Standalone;
use super::start::GroupRaft;
use super::{Metrics, ServerMetrics};
use crate::ProposeError;
use crate::types::{Payload, TypeConfig};

/// Orders and commits entries; cheap to clone.
#[derive(Clone)]
pub(crate) struct Sequencer(Arc<Stages>);

/// At least one of them is there. Raft counts if it is.
struct Stages {
    standalone: Option<(Standalone, Metrics)>,
    raft: OnceLock<(GroupRaft, Metrics, ServerMetrics)>,
}

/// The stage in force.
enum Stage<'a> {
    Raft(&'a GroupRaft),
    Standalone(&'a Standalone),
}

/// The group has stopped.
#[derive(Debug)]
pub(crate) struct Stopped;

impl Sequencer {
    pub(super) fn of_raft(raft: GroupRaft) -> Sequencer {
        let sequencer = Sequencer(Arc::new(Stages { standalone: None, raft: OnceLock::new() }));
        sequencer.continue_with(raft);
        sequencer
    }

    pub(super) fn of_standalone(standalone: Standalone) -> Sequencer {
        let metrics = standalone.metrics();
        Sequencer(Arc::new(Stages {
            standalone: Some((standalone, metrics)),
            raft: OnceLock::new(),
        }))
    }

    /// Raft takes over, after [`Standalone::hand_over`].
    pub(super) fn continue_with(&self, raft: GroupRaft) {
        let (metrics, server) = (raft.metrics(), without_contacts(raft.server_metrics()));
        assert!(self.0.raft.set((raft, metrics, server)).is_ok(), "a node hands over once");
    }

    /// `None` on a standalone node.
    pub(crate) fn raft(&self) -> Option<&GroupRaft> {
        self.0.raft.get().map(|(raft, ..)| raft)
    }

    /// `None` once Raft has taken over.
    pub(super) fn standalone(&self) -> Option<&Standalone> {
        if let Stage::Standalone(standalone) = self.stage() { Some(standalone) } else { None }
    }

    fn stage(&self) -> Stage<'_> {
        match (self.0.raft.get(), &self.0.standalone) {
            (Some((raft, ..)), _) => Stage::Raft(raft),
            (None, Some((standalone, _))) => Stage::Standalone(standalone),
            (None, None) => unreachable!("it begins with one of them"),
        }
    }

    /// Settles an entry's order. The result resolves when this node's machine has applied it.
    pub(super) async fn submit(
        &self,
        payload: Payload,
    ) -> Result<impl Future<Output = Result<(), ProposeError>> + Send + use<>, ProposeError> {
        match self.stage() {
            Stage::Raft(raft) => {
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
            Stage::Standalone(standalone) => {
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

    /// Changes with every entry. A clone does not follow the change to Raft.
    pub(super) fn metrics(&self) -> &Metrics {
        let of_raft = self.0.raft.get().map(|(_, metrics, _)| metrics);
        let metrics = of_raft.or(self.0.standalone.as_ref().map(|(_, metrics)| metrics));
        metrics.expect("it begins with one of them")
    }

    /// Changes with leader and members, and ends when the group has stopped.
    pub(super) fn server_metrics(&self) -> ServerMetrics {
        let of_raft = self.0.raft.get().map(|(.., server)| server.clone());
        let server =
            of_raft.or_else(|| self.0.standalone.as_ref().map(|(it, _)| it.server_metrics()));
        server.expect("it begins with one of them")
    }

    /// Begins a checkpoint of what is applied, unless one is being made.
    pub(super) async fn begin_checkpoint(&self) -> Result<(), Stopped> {
        match self.stage() {
            Stage::Raft(raft) => raft.trigger().snapshot().await.map_err(|_| Stopped),
            Stage::Standalone(standalone) => standalone.begin_checkpoint().await,
        }
    }

    /// Deletes the log's entries up to this one, which is in a checkpoint.
    pub(super) async fn purge(&self, upto: u64) -> Result<(), Stopped> {
        match self.stage() {
            Stage::Raft(raft) => raft.trigger().purge_log(upto).await.map_err(|_| Stopped),
            Stage::Standalone(standalone) => standalone.purge(upto).await,
        }
    }

    /// Returns when nothing more is applied.
    pub(super) async fn shutdown(&self) {
        match self.stage() {
            // The only error is that the task panicked, and then it has ended too.
            Stage::Raft(raft) => drop(raft.shutdown().await),
            Stage::Standalone(standalone) => standalone.shutdown().await,
        }
    }
}

/// The same metrics without the time of the leader's last message, which would wake all their readers for each entry.
fn without_contacts(mut all: ServerMetrics) -> ServerMetrics {
    let read = |all: &ServerMetrics| RaftServerMetrics {
        last_leader_contact: None,
        ..all.borrow_watched().clone()
    };
    let (sender, receiver) = TypeConfig::watch_channel(read(&all));
    // It ends with openraft, and not with the node's tasks: readers take its end for the group's.
    tokio::spawn(async move {
        while all.changed().await.is_ok() {
            sender.send_if_modified(|known| std::mem::replace(known, read(&all)) != *known);
        }
    });
    receiver
}

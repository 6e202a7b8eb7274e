//! Nodes exchange the marks of their data folders (`marks`), at each start and whenever there is a new one.
//! A leader also tells a replica that lost its folder what it lacks.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::Backoff;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tonic::{Code, Request, Response, Status};

use super::identity::Caller;
use super::{Groups, Peers};
use crate::log::PersistentState;
use crate::pb::folders_client::FoldersClient;
use crate::pb::folders_server::Folders;
use crate::pb::raft_client::RaftClient;
use crate::recovery::marks::{Folder, MARK_INTERVAL, Mark, Marks, ReceivedMark, Relation};
use crate::types::LogId;
use crate::{GroupId, NodeId, checkpoint, pb, wire};

/// Interval between checks for new nodes and for unsaved marks: an idle node should sleep.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Delay before a node that did not answer is asked again, doubled each time. Short at first, since two
/// nodes that have not exchanged marks since they started do not vote for each other.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(100);
/// The longest such delay: a node that was down sends its own marks when it is back.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(2);
/// Delay before a node of 0.1.0, which lacks the call, is asked again: it may have been upgraded.
const OLD_VERSION_RETRY_DELAY: Duration = Duration::from_secs(60);
/// An answer takes the sync of a small file at most.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// The service that answers for this node.
pub(super) struct FoldersService {
    pub(super) groups: Groups,
}

#[tonic::async_trait]
impl Folders for FoldersService {
    async fn introduce(
        &self,
        request: Request<pb::Introduction>,
    ) -> Result<Response<pb::Introduction>, Status> {
        let caller = request.extensions().get::<Caller>().copied();
        let caller = caller.ok_or_else(|| Status::internal("the caller was not checked"))?;
        let folder = self.groups.identity().folder();
        let folder =
            folder.ok_or_else(|| Status::unavailable("this node's data folder is not open yet"))?;
        let answer = introduction(&folder, caller.node);
        // A stranger gets the answer too: that is how it learns what it is.
        process_introduction(&folder, caller.node, request.into_inner());
        save_received_marks(folder).await;
        Ok(Response::new(answer))
    }

    async fn last_entry(
        &self,
        request: Request<pb::LastEntryRequest>,
    ) -> Result<Response<pb::LastEntryReply>, Status> {
        let caller = request.extensions().get::<Caller>().copied();
        let group = caller.and_then(|caller| self.groups.get(caller.group?));
        let group = group.ok_or_else(|| Status::unavailable("the group does not run here"))?;
        let confirmed = group.read_barrier().await;
        confirmed.map_err(|error| Status::unavailable(error.to_string()))?;
        let last = group.last_entry().as_ref().map(wire::log_id);
        Ok(Response::new(pb::LastEntryReply { last }))
    }
}

/// Saves at once that a node has restarted: to detect an old copy of that node's folder after a restart of
/// its own, this node needs the saved mark.
async fn save_received_marks(folder: Arc<Folder>) {
    let now = Instant::now();
    if let Err(error) = checkpoint::blocking(move || folder.save_received_marks(now)).await {
        tracing::warn!("cannot save the marks of other nodes' data folders: {error}");
    }
}

fn introduction(folder: &Folder, to: NodeId) -> pb::Introduction {
    let marks = folder.marks();
    let message = |mark: Mark| pb::Mark { number: mark.number, chance: mark.nonce };
    let heard = folder.received_mark(to);
    let foundings = pb::Foundings {
        of_groups: folder.foundings().all_fixed().into_iter().collect(),
        of_folder: folder.founding(),
        heard: heard.and_then(|heard| heard.founding),
    };
    pb::Introduction {
        life: folder.incarnation(),
        known_upto: marks.known_upto,
        marks: marks.latest.into_iter().map(message).collect(),
        heard: heard.map(|heard| message(heard.mark)),
        foundings: Some(foundings),
    }
}

fn process_introduction(folder: &Folder, node: NodeId, introduction: pb::Introduction) -> Relation {
    let read = |mark: pb::Mark| Mark { number: mark.number, nonce: mark.chance };
    let foundings = introduction.foundings.unwrap_or_default();
    if let Some(mark) = introduction.heard.map(read) {
        match folder.check_returned_mark(node, ReceivedMark { mark, founding: foundings.heard }) {
            Ok(Relation::Peer) => {}
            Ok(Relation::Stranger) => return Relation::Stranger,
            Err(error) => {
                tracing::error!("cannot record that the data folder was lost: {error}")
            }
        }
    }
    let differs = |(group, own)| foundings.of_groups.get(&group).is_some_and(|other| *other != own);
    if folder.foundings().all_fixed().into_iter().any(differs) {
        folder.meet_stranger(node, 0);
        return Relation::Stranger;
    }
    let latest: VecDeque<Mark> = introduction.marks.into_iter().map(read).collect();
    let marks = Marks { known_upto: introduction.known_upto, latest };
    folder.update_peer(node, introduction.life, &marks, foundings.of_folder);
    Relation::Peer
}

/// Exchanges marks with all other nodes for as long as the data folder is open.
pub(crate) async fn introduce(
    folder: Weak<Folder>,
    peers: Peers,
    persistent_states: impl Fn() -> Option<Vec<PersistentState>>,
) {
    let mut tasks: BTreeMap<NodeId, JoinHandle<()>> = BTreeMap::new();
    let mut checks = tokio::time::interval(CHECK_INTERVAL);
    let mut last_mark = (Instant::now(), persistent_states());
    loop {
        checks.tick().await;
        let Some(folder) = folder.upgrade() else { break };
        let (own, nodes) = (peers.identity().node(), peers.nodes());
        tasks.extract_if(.., |node, _| !nodes.contains(node)).for_each(|(_, task)| task.abort());
        for node in nodes.into_iter().filter(|node| *node != own) {
            let (folder, peers) = (Arc::downgrade(&folder), peers.clone());
            tasks.entry(node).or_insert_with(|| tokio::spawn(introduce_to(node, folder, peers)));
        }
        // No new mark if nothing changed: a copy of the folder is then as good as the folder.
        let is_due = last_mark.0.elapsed() >= MARK_INTERVAL;
        let now = if is_due { persistent_states() } else { None };
        let needs_mark = now.is_some() && now != last_mark.1;
        if needs_mark {
            last_mark = (Instant::now(), now);
        }
        let checked_at = Instant::now();
        let written = checkpoint::blocking(move || {
            if needs_mark {
                folder.add_mark()?;
            }
            folder.save_received_marks(checked_at)
        });
        if let Err(error) = written.await {
            // The log is on the same disk, and ends the node if that fails.
            tracing::warn!("cannot save the marks of data folders: {error}");
        }
    }
    tasks.into_values().for_each(|task| task.abort());
}

/// Sends every new mark to one node.
async fn introduce_to(node: NodeId, folder: Weak<Folder>, peers: Peers) {
    let Some(mut marks) = folder.upgrade().map(|folder| folder.watch()) else { return };
    let mut backoff = Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
    loop {
        marks.mark_unchanged();
        let asked = introduce_once(node, &folder, &peers);
        match tokio::time::timeout(ANSWER_TIMEOUT, asked).await {
            Ok(Ok((Relation::Peer, _))) => {
                backoff.reset();
                if marks.changed().await.is_err() {
                    return;
                }
            }
            Ok(Err(status)) if status.code() == Code::Unimplemented => {
                tokio::time::sleep(OLD_VERSION_RETRY_DELAY).await;
            }
            Ok(Ok((Relation::Stranger, _)) | Err(_)) | Err(_) => {
                tokio::time::sleep(backoff.next_delay()).await;
            }
        }
    }
}

/// Exchanges marks with a node, and returns its foundings if its version has any.
async fn introduce_once(
    node: NodeId,
    folder: &Weak<Folder>,
    peers: &Peers,
) -> Result<(Relation, Option<pb::Foundings>), Status> {
    let gone = || Status::unavailable("the node stops");
    let mut request = Request::new(introduction(&*folder.upgrade().ok_or_else(gone)?, node));
    peers.identity().stamp(request.metadata_mut(), node, None);
    let channel = peers.urgent_channel(node).ok_or_else(gone)?;
    let answer = FoldersClient::new(channel).introduce(request).await?.into_inner();
    let folder = folder.upgrade().ok_or_else(gone)?;
    let foundings = answer.foundings.clone();
    let relation = process_introduction(&folder, node, answer);
    save_received_marks(folder).await;
    Ok((relation, foundings))
}

/// What another node knows of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Formation {
    /// It has committed entries of the group.
    Formed,
    /// It has none.
    Unformed,
    /// Its version cannot say.
    OlderVersion,
    /// It does not answer.
    Unknown,
}

/// Asks a node whether a group was formed. That also shows whether it remembers an earlier folder of this node.
pub(crate) async fn ask_formation(
    node: NodeId,
    group: GroupId,
    folder: Weak<Folder>,
    peers: &Peers,
) -> Formation {
    match tokio::time::timeout(ANSWER_TIMEOUT, introduce_once(node, &folder, peers)).await {
        Ok(Ok((_, Some(foundings)))) if foundings.of_groups.contains_key(&group) => {
            Formation::Formed
        }
        Ok(Ok((_, Some(_)))) => Formation::Unformed,
        Ok(Ok((_, None))) => Formation::OlderVersion,
        // A node that waits for its assignment to a shard lacks the call too.
        Ok(Err(status))
            if status.code() == Code::Unimplemented && is_member(node, group, peers).await =>
        {
            Formation::OlderVersion
        }
        Ok(Err(_)) | Err(_) => Formation::Unknown,
    }
}

/// Whether a node has the service of Raft, which every version has.
async fn is_member(node: NodeId, group: GroupId, peers: &Peers) -> bool {
    let Some(channel) = peers.urgent_channel(node) else { return false };
    // Malformed, so that it has no effect.
    let mut request = Request::new(pb::VoteRequest::default());
    peers.identity().stamp(request.metadata_mut(), node, Some(group));
    let mut client = RaftClient::new(channel);
    let answer = tokio::time::timeout(ANSWER_TIMEOUT, client.pre_vote(request)).await;
    matches!(answer, Ok(Err(status)) if status.code() == Code::InvalidArgument)
}

/// Asks a group's leader for the last entry of its log.
pub(crate) async fn last_entry(
    peers: &Peers,
    leader: NodeId,
    group: GroupId,
) -> Result<Option<LogId>, Status> {
    let channel = peers.urgent_channel(leader);
    let channel = channel.ok_or_else(|| Status::unavailable("its address is not known"))?;
    let mut request = Request::new(pb::LastEntryRequest {});
    peers.identity().stamp(request.metadata_mut(), leader, Some(group));
    let mut client = FoldersClient::new(channel);
    let asked = tokio::time::timeout(ANSWER_TIMEOUT, client.last_entry(request)).await;
    let answer = asked.map_err(|_| Status::deadline_exceeded("it does not answer"))??;
    Ok(answer.into_inner().last.map(wire::read_log_id))
}

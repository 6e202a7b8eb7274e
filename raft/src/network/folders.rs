//! Nodes exchange the marks of their data folders (`marks`), at each start and whenever there is a new one.
//! The answers show which process is at a node's address (`presence`).
//! A leader also tells a replica that lost its folder what it lacks.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::{Backoff, level};
use openraft::async_runtime::WatchReceiver;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tonic::{Code, Request, Response, Status};

use super::identity::Caller;
use super::{Groups, Peers};
use crate::founding::Founding;
use crate::level::NodeLevel;
use crate::log::{LogEnd, PersistentState};
use crate::pb::Reach;
use crate::pb::folders_client::FoldersClient;
use crate::pb::folders_server::Folders;
use crate::pb::raft_client::RaftClient;
use crate::recovery::folder::Folder;
use crate::recovery::marks::{MARK_INTERVAL, Mark, Marks, ReceivedMark, Relation};
use crate::types::{LogId, Membership};
use crate::{GroupId, NodeId, checkpoint, pb, wire};

/// Interval between checks for unsaved marks: an idle node should sleep.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Delay before a node that did not answer is asked again, doubled each time. Short at first, since two
/// nodes that have not exchanged marks since they started do not vote for each other.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(100);
/// The longest such delay: a node that was down sends its own marks when it is back.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(2);
/// Delay before a node of 0.1.0, which lacks the call, is asked again: it may have been upgraded.
const OLD_VERSION_RETRY_DELAY: Duration = Duration::from_secs(60);
/// The least time between two calls to a node, however often an unknown process calls under its id.
const CALL_DISTANCE_MIN: Duration = Duration::from_millis(20);
/// On a local network with fast disks. An answer takes the sync of a small file at most.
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
        let (identity, asked) = (self.groups.identity(), request.into_inner());
        let reach = identity.reach(&caller, &folder);
        // A stranger or a copy gets the answer too: that is how it learns what it is.
        let answer = pb::Introduction { reach: reach.into(), ..introduction(&folder, caller.node) };
        if matches!(reach, Reach::Confirmed | Reach::Unspecified) {
            process_introduction(&folder, caller.node, asked);
            save_received_marks(folder).await;
        } else if !asked.new_address.is_empty()
            && identity.presence(caller.node).is_silent()
            && let Some(group) = asked.moved_groups.first().and_then(|id| self.groups.get(*id))
        {
            let changed = group.peers().set(caller.node, &asked.new_address);
            changed.map_err(|error| Status::invalid_argument(error.to_string()))?;
        }
        Ok(Response::new(answer))
    }

    async fn last_entry(
        &self,
        request: Request<pb::LastEntryRequest>,
    ) -> Result<Response<pb::LastEntryReply>, Status> {
        let caller = self.groups.identity().admit(&request)?;
        let group = caller.group.and_then(|group| self.groups.get(group));
        let group = group.ok_or_else(|| Status::unavailable("the group does not run here"))?;
        let confirmed = group.read_barrier().await;
        confirmed.map_err(|error| Status::unavailable(error.to_string()))?;
        let last = group.last_entry().as_ref().map(wire::log_id);
        let membership =
            Some(wire::membership(group.metrics().borrow_watched().membership_config.membership()));
        Ok(Response::new(pb::LastEntryReply { last, membership, founding: Some(group.founding()) }))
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
        life: folder.process(),
        known_upto: marks.known_upto,
        marks: marks.latest.into_iter().map(message).collect(),
        heard: heard.map(|heard| message(heard.mark)),
        foundings: Some(foundings),
        is_heard_unsaved: heard != folder.record().get().heard.get(&to).copied(),
        moved_groups: folder.moved_groups(),
        ..Default::default()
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

/// Exchanges marks with all other nodes for as long as the data folder is open, and keeps them on disk.
pub(crate) async fn introduce(
    folder: Weak<Folder>,
    peers: Peers,
    node_level: Arc<NodeLevel>,
    persistent_states: impl Fn() -> Option<(Vec<PersistentState>, LogEnd)>,
) {
    let mut tasks: BTreeMap<NodeId, JoinHandle<()>> = BTreeMap::new();
    let mut last_mark = (Instant::now(), persistent_states().unzip().0);
    let mut saved_at_level = None;
    loop {
        let Some(folder) = folder.upgrade() else { break };
        let (own, nodes) = (peers.identity().node(), peers.nodes());
        tasks
            .extract_if(.., |node, _| nodes.binary_search(node).is_err())
            .for_each(|(_, task)| task.abort());
        for node in nodes.into_iter().filter(|node| *node != own) {
            let (folder, peers) = (Arc::downgrade(&folder), peers.clone());
            tasks.entry(node).or_insert_with(|| base::spawn(introduce_to(node, folder, peers)));
        }
        // No new mark if nothing changed: a copy of the folder is then as good as the folder.
        let is_due = last_mark.0.elapsed() >= MARK_INTERVAL;
        let (now, log_end) = is_due.then(&persistent_states).flatten().unzip();
        let needs_mark = now.is_some() && now != last_mark.1;
        if needs_mark {
            last_mark = (Instant::now(), now);
        }
        let (checked_at, level) = (Instant::now(), node_level.get());
        let has_work = needs_mark || saved_at_level != Some(level) || folder.has_unsaved_marks();
        let write = move || {
            if level >= level::INCARNATIONS {
                folder.record().convert()?;
            }
            if needs_mark {
                folder.add_mark(log_end.unwrap_or_default())?;
            }
            folder.save_received_marks(checked_at)
        };
        let written = match has_work.then_some(write) {
            Some(write) => checkpoint::blocking(write).await,
            None => Ok(()),
        };
        saved_at_level = written.is_ok().then_some(level);
        if let Err(error) = written {
            // The log is on the same disk, and ends the node if that fails.
            tracing::warn!("cannot save the marks of data folders: {error}");
        }
        tokio::select! {
            () = base::tick(CHECK_INTERVAL) => {}
            () = peers.identity().peer_added() => {}
        }
    }
    tasks.into_values().for_each(|task| task.abort());
}

/// Sends every new mark to one node, and calls it whenever it is in doubt which process answers there.
async fn introduce_to(node: NodeId, folder: Weak<Folder>, peers: Peers) {
    let Some(mut marks) = folder.upgrade().map(|folder| folder.watch()) else { return };
    let mut backoff = Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
    loop {
        let presence = peers.identity().presence(node);
        while peers.is_distant(node) && !presence.has_callers() {
            presence.doubted.notified().await;
        }
        let begun = Instant::now();
        marks.mark_unchanged();
        // This call settles earlier doubts.
        futures::FutureExt::now_or_never(presence.doubted.notified());
        let retry_delay = match introduce_once(node, &folder, &peers, None).await {
            Ok((Relation::Peer, answer)) if answer.reach() != Reach::Pending => {
                backoff.reset();
                None
            }
            Err(status) if status.code() == Code::Unimplemented => Some(OLD_VERSION_RETRY_DELAY),
            Ok(_) | Err(_) => Some(backoff.next_delay()),
        };
        tokio::select! {
            changed = marks.changed() => if changed.is_err() { return },
            () = presence.doubted.notified() => {}
            () = tokio::time::sleep(retry_delay.unwrap_or_default()), if retry_delay.is_some() => {}
        }
        tokio::time::sleep_until(begun + CALL_DISTANCE_MIN).await;
    }
}

fn answer_timeout(peers: &Peers, node: NodeId) -> Duration {
    peers.timeout(node, ANSWER_TIMEOUT) + peers.health().slack()
}

/// Exchanges marks with a node, and returns its answer.
async fn introduce_once(
    node: NodeId,
    folder: &Weak<Folder>,
    peers: &Peers,
    new_address: Option<&str>,
) -> Result<(Relation, pb::Introduction), Status> {
    let gone = || Status::unavailable("the node stops");
    let own = introduction(&*folder.upgrade().ok_or_else(gone)?, node);
    let own = pb::Introduction { new_address: new_address.unwrap_or_default().into(), ..own };
    let mut client = FoldersClient::new(peers.urgent_channel(node).ok_or_else(gone)?);
    let (identity, presence) = (peers.identity(), peers.identity().presence(node));
    let callers = presence.begin_call();
    let asked = tokio::time::timeout(
        answer_timeout(peers, node),
        client.introduce(identity.request(node, own)),
    )
    .await;
    let asked = asked.unwrap_or_else(|_| Err(Status::deadline_exceeded("it does not answer")));
    let answer = asked.inspect_err(|_| _ = presence.end_call(Vec::new(), None))?.into_inner();
    let folder = folder.upgrade().ok_or_else(gone)?;
    let relation = process_introduction(&folder, node, answer.clone());
    // Only now that its marks are checked may that process be heard.
    if presence.end_call(callers, Some(answer.life)) {
        tracing::warn!("a second process calls as node {node}, and is refused: stop that copy");
    }
    if answer.reach() == Reach::OtherProcess && relation == Relation::Peer {
        identity.set_copy_found_by(node);
    }
    base::spawn(save_received_marks(folder));
    Ok((relation, answer))
}

/// A node's answer, if it takes this process for its node.
pub(crate) async fn ask_acceptance(
    node: NodeId,
    folder: &Weak<Folder>,
    peers: &Peers,
    new_address: Option<&str>,
) -> Option<pb::Introduction> {
    let (relation, answer) = introduce_once(node, folder, peers, new_address).await.ok()?;
    let is_reached = matches!(answer.reach(), Reach::Confirmed | Reach::Unspecified);
    (relation == Relation::Peer && is_reached).then_some(answer)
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
    match introduce_once(node, &folder, peers, None).await.map(|(_, answer)| answer.foundings) {
        Ok(Some(foundings)) if foundings.of_groups.contains_key(&group) => Formation::Formed,
        Ok(Some(_)) => Formation::Unformed,
        Ok(None) => Formation::OlderVersion,
        // A node that waits for its assignment to a shard lacks the call too.
        Err(status)
            if status.code() == Code::Unimplemented && is_member(node, group, peers).await =>
        {
            Formation::OlderVersion
        }
        Err(_) => Formation::Unknown,
    }
}

/// Whether a node has the service of Raft, which every version has.
async fn is_member(node: NodeId, group: GroupId, peers: &Peers) -> bool {
    let Some(channel) = peers.urgent_channel(node) else { return false };
    // Malformed, so that it has no effect.
    let mut request = Request::new(pb::VoteRequest::default());
    peers.identity().stamp(request.metadata_mut(), node, Some(group));
    let mut client = RaftClient::new(channel);
    let answer = tokio::time::timeout(answer_timeout(peers, node), client.pre_vote(request)).await;
    matches!(answer, Ok(Err(status)) if status.code() == Code::InvalidArgument)
}

/// What a leader that a quorum has confirmed says. One of 0.3.0 names only its last entry.
pub(crate) struct LeaderState {
    pub(crate) last: LogId,
    pub(crate) members: Option<Membership>,
    pub(crate) founding: Option<Founding>,
}

/// Asks a group's leader for the last entry of its log.
pub(crate) async fn last_entry(
    peers: &Peers,
    leader: NodeId,
    group: GroupId,
) -> Result<Option<LeaderState>, Status> {
    let channel = peers.urgent_channel(leader);
    let channel = channel.ok_or_else(|| Status::unavailable("its address is not known"))?;
    let mut request = Request::new(pb::LastEntryRequest {});
    peers.identity().stamp(request.metadata_mut(), leader, Some(group));
    let mut client = FoldersClient::new(channel);
    let asked =
        tokio::time::timeout(answer_timeout(peers, leader), client.last_entry(request)).await;
    let answer = asked.map_err(|_| Status::deadline_exceeded("it does not answer"))??;
    let pb::LastEntryReply { last, membership, founding } = answer.into_inner();
    let members = wire::read_membership(membership).ok();
    Ok(last.map(|last| LeaderState { last: wire::read_log_id(last), members, founding }))
}

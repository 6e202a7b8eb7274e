//! Identifies the sender and the receiver of each call, by metadata that is checked before anything else of
//! the call is read.
//!
//! A node that was given another's address, or a process of another cluster on a port that was
//! ours, must not take part in a vote.
//!
//! A refusal ends the connection: its sender may have resolved a name to an address that has changed hands, as those of
//! pods do, and resolves it again only when it reconnects.
//!
//! A call also returns the last mark that its sender received from the receiver; see `marks`. It counts only
//! if it comes from the process that answers at its node's address; see `presence`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use tls::Certificate;
use tokio::sync::{Notify, SetOnce};
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::{Request, Status};

use super::presence::Presence;
use super::stamp;
use crate::founding::Founding;
use crate::pb::{self, Reach, Stamp};
use crate::recovery::folder::Folder;
use crate::recovery::marks::{Mark, ReceivedMark, Relation};
use crate::{GroupId, NodeId, StorageError, StorageResult};

/// The refusal of a node that was given up. It stops when it gets this.
const GIVEN_UP: &str = "the caller was given up by a recovery";

/// A stranger that retries must not fill the disk with log lines.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(1);

/// This node's identity in the cluster; cheap to clone.
#[derive(Clone)]
pub struct Identity {
    shared: Arc<Shared>,
}

struct Shared {
    first_cluster: String,
    /// That of a standalone node which has grown.
    later_cluster: OnceLock<String>,
    /// See [`Identity::give_up`].
    given_up: RwLock<BTreeSet<NodeId>>,
    node: NodeId,
    refusals: Mutex<Refusals>,
    folder: OnceLock<Weak<Folder>>,
    /// The nodes in the address book that have not left.
    present: RwLock<BTreeMap<NodeId, Arc<Presence>>>,
    peer_added: Notify,
    /// A node that finds another process at this node's address.
    copy_found_by: SetOnce<NodeId>,
}

fn cluster_name(cluster: &str) -> StorageResult<String> {
    let named = cluster.parse::<AsciiMetadataValue>().map(|_| cluster.to_owned());
    named.map_err(|_| {
        StorageError::Refused(format!("the cluster id {cluster:?} is not printable ASCII"))
    })
}

#[derive(Default)]
struct Refusals {
    logged_at: Option<Instant>,
    unlogged: u64,
}

/// Who made a call that was admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The calling node.
    pub node: NodeId,
    /// The group the call is about, if it names one.
    pub group: Option<GroupId>,
    /// Distinguishes the node's process from earlier ones; `None`: an older version, whose folder has no
    /// marks.
    pub process: Option<u64>,
    /// The founding of the caller's group; `None`: an older version.
    pub(crate) founding: Option<Founding>,
}

/// Why a call is not admitted. Its connection is closed.
#[derive(Debug, thiserror::Error)]
enum BadCaller {
    #[error("a call that names no {0}")]
    Unnamed(&'static str),
    /// The caller's text is quoted, so that it cannot forge log lines.
    #[error("node {from} belongs to cluster {theirs:?}, this node to {ours:?}")]
    OtherCluster { from: NodeId, theirs: String, ours: String },
    #[error("node {from} called node {to}, but this is node {own}")]
    OtherReceiver { from: NodeId, to: NodeId, own: NodeId },
    #[error("another process runs under the id of this node, {0}")]
    OwnId(NodeId),
    #[error("the caller says that it is node {0}, but its certificate does not")]
    OtherCertificate(NodeId),
}

impl Identity {
    /// The node `node` of `cluster`, whose name must be printable ASCII.
    pub fn new(cluster: &str, node: NodeId) -> StorageResult<Identity> {
        let shared = Shared {
            first_cluster: cluster_name(cluster)?,
            later_cluster: OnceLock::new(),
            given_up: RwLock::default(),
            node,
            refusals: Mutex::default(),
            folder: OnceLock::new(),
            present: RwLock::default(),
            peer_added: Notify::new(),
            copy_found_by: SetOnce::new(),
        };
        Ok(Identity { shared: Arc::new(shared) })
    }

    /// The cluster's id.
    pub fn cluster(&self) -> &str {
        self.shared.later_cluster.get().unwrap_or(&self.shared.first_cluster)
    }

    pub(super) fn rename_cluster(&self, cluster: &str) -> StorageResult<()> {
        let renamed = self.shared.later_cluster.set(cluster_name(cluster)?);
        renamed.map_err(|_| StorageError::Refused("this node has a cluster already".into()))
    }

    /// Refuses all calls of these nodes from now on: a recovery has given them up, and they may return with another
    /// history.
    pub fn give_up(&self, nodes: impl IntoIterator<Item = NodeId>) {
        self.shared.given_up.write().extend(nodes);
    }

    /// Whether a call was refused because its sender was given up.
    pub fn was_given_up(refusal: &Status) -> bool {
        refusal.code() == tonic::Code::PermissionDenied && refusal.message() == GIVEN_UP
    }

    /// This node.
    pub fn node(&self) -> NodeId {
        self.shared.node
    }

    /// Sets this node's data folder; `false`: it was set before.
    pub(crate) fn set_folder(&self, folder: &Arc<Folder>) -> bool {
        self.shared.folder.set(Arc::downgrade(folder)).is_ok()
    }

    pub(crate) fn folder(&self) -> Option<Arc<Folder>> {
        self.shared.folder.get()?.upgrade()
    }

    /// From now on, this node's calls are checked against its address, or no longer.
    pub(super) fn set_present(&self, node: NodeId, is_present: bool) {
        let mut present = self.shared.present.write();
        if is_present {
            present.entry(node).or_default().doubted.notify_one();
            self.shared.peer_added.notify_one();
        } else {
            present.remove(&node);
        }
    }

    pub(super) async fn peer_added(&self) {
        self.shared.peer_added.notified().await;
    }

    pub(super) fn presence(&self, node: NodeId) -> Arc<Presence> {
        self.shared.present.read().get(&node).cloned().unwrap_or_default()
    }

    /// Whether a caller is the process at its node's address. Unspecified if that cannot be checked: the node joins,
    /// has left, or runs 0.1.0.
    pub(super) fn reach(&self, caller: &Caller, folder: &Folder) -> Reach {
        let presence = self.shared.present.read().get(&caller.node).cloned();
        let Some((presence, process)) = presence.zip(caller.process) else {
            return Reach::Unspecified;
        };
        let is_first_contact =
            presence.process().is_none() && folder.received_mark(caller.node).is_none();
        let reach = presence.reach(process);
        if is_first_contact { Reach::Unspecified } else { reach }
    }

    /// Whether a caller has shown that its data folder is the last one that was known of its node.
    pub fn has_latest_folder(&self, caller: &Caller) -> bool {
        self.folder().is_none_or(|folder| folder.trusts(caller.node, caller.process))
    }

    pub(super) fn set_copy_found_by(&self, node: NodeId) {
        // An error means that another node has said so first.
        let _ = self.shared.copy_found_by.set(node);
    }

    /// Resolves when this process turns out to be a second one of its node, with the reason why it has to stop.
    pub async fn found_to_be_copy(&self) -> String {
        let (by, own) = (self.shared.copy_found_by.wait().await, self.node());
        format!(
            "this is a copy of node {own}: node {by} finds another process with that id at its address. To make a \
             separate cluster of copies, give their data folders to `ringfort admin restore`"
        )
    }

    /// Adds this node's identity to a call to the node `to`, and the group if the call is about one.
    pub fn stamp(&self, metadata: &mut MetadataMap, to: NodeId, group: Option<GroupId>) {
        stamp::write(&self.stamp_for(to, group), metadata);
    }

    pub(super) fn stamp_for(&self, to: NodeId, group: Option<GroupId>) -> Stamp {
        let (cluster, from) = (Some(self.cluster().to_owned()), Some(self.node()));
        let names = Stamp { cluster, from, to: Some(to), group, ..Stamp::default() };
        let Some(folder) = self.folder() else { return names };
        let heard = folder.received_mark(to);
        Stamp {
            life: Some(folder.process()),
            to_life: group.and_then(|_| self.presence(to).process()),
            founding: group.map(|group| folder.foundings().of(group)),
            heard: heard.map(|it| pb::Mark { number: it.mark.number, chance: it.mark.nonce }),
            heard_founding: heard.and_then(|heard| heard.founding),
            ..names
        }
    }

    /// A call to another node that concerns no group, with this node's identity and the callee's id.
    pub fn request<T>(&self, to: NodeId, message: T) -> Request<T> {
        let mut request = Request::new(message);
        self.stamp(request.metadata_mut(), to, None);
        request
    }

    /// Admits a call of this cluster that is meant for this node; refuses and logs any other.
    pub fn admit<T>(&self, request: &Request<T>) -> Result<Caller, Status> {
        self.admit_stamp(&stamp::read(request.metadata()), request.extensions().get())
    }

    pub(super) fn admit_stamp(
        &self,
        stamp: &Stamp,
        peer: Option<&tls::Peer>,
    ) -> Result<Caller, Status> {
        let caller = self.identify_stamp(stamp, peer)?;
        let Some(folder) = self.folder() else { return Ok(caller) };
        // Before the marks, since a copy may have them from a copy of this node.
        if matches!(self.reach(&caller, &folder), Reach::Pending | Reach::OtherProcess) {
            return Err(Status::unavailable("the caller has not answered at its node's address"));
        }
        if let Some(pb::Mark { number, chance: nonce }) = stamp.heard {
            let mark =
                ReceivedMark { mark: Mark { number, nonce }, founding: stamp.heard_founding };
            let relation = folder
                .check_returned_mark(caller.node, mark)
                .map_err(|error| Status::unavailable(format!("its data folder: {error}")))?;
            if relation == Relation::Stranger {
                return Err(of_another_founding());
            }
        }
        if stamp.to_life.is_some_and(|meant| meant != folder.process()) {
            self.presence(caller.node).doubted.notify_one();
            return Err(Status::unavailable("the call is for another process of this node"));
        }
        Ok(caller)
    }

    /// The part of [`Identity::admit`] that needs no earlier contact.
    pub(super) fn identify<T>(&self, request: &Request<T>) -> Result<Caller, Status> {
        self.identify_stamp(&stamp::read(request.metadata()), request.extensions().get())
    }

    fn identify_stamp(&self, stamp: &Stamp, peer: Option<&tls::Peer>) -> Result<Caller, Status> {
        if self.is_from_given_up(stamp) {
            // The connection stays, so that the caller learns why.
            return Err(Status::permission_denied(GIVEN_UP));
        }
        let certificate = peer.and_then(|peer| peer.certificate.as_ref());
        self.check(stamp, certificate).map_err(|refused| {
            let what = refused.to_string();
            self.log_refusal(&what);
            peer.inspect(|peer| peer.hangup.request());
            Status::permission_denied(what)
        })
    }

    /// Whichever node it meant to call: a new one may have the address of its old peer.
    fn is_from_given_up(&self, stamp: &Stamp) -> bool {
        stamp.cluster.as_deref() == Some(self.cluster())
            && stamp.from.is_some_and(|from| self.shared.given_up.read().contains(&from))
    }

    fn check(&self, stamp: &Stamp, certificate: Option<&Certificate>) -> Result<Caller, BadCaller> {
        let cluster = stamp.cluster.as_deref().ok_or(BadCaller::Unnamed("cluster"))?;
        let from = stamp.from.ok_or(BadCaller::Unnamed("sender"))?;
        if cluster != self.cluster() {
            let (theirs, ours) = (cluster.to_owned(), self.cluster().to_owned());
            return Err(BadCaller::OtherCluster { from, theirs, ours });
        }
        let to = stamp.to.ok_or(BadCaller::Unnamed("receiver"))?;
        if to != self.node() {
            return Err(BadCaller::OtherReceiver { from, to, own: self.node() });
        }
        if from == self.node() {
            return Err(BadCaller::OwnId(from));
        }
        if certificate.is_some_and(|shown| !shown.is_node(cluster, from)) {
            return Err(BadCaller::OtherCertificate(from));
        }
        Ok(Caller { node: from, group: stamp.group, process: stamp.life, founding: stamp.founding })
    }

    fn log_refusal(&self, what: &str) {
        let mut refusals = self.shared.refusals.lock();
        let now = Instant::now();
        if refusals.logged_at.is_some_and(|at| now - at < REFUSAL_LOG_INTERVAL) {
            refusals.unlogged += 1;
            return;
        }
        tracing::warn!(more = refusals.unlogged, "refused a call on the peer port: {what}");
        *refusals = Refusals { logged_at: Some(now), unlogged: 0 };
    }
}

/// The refusal of a stranger.
pub(crate) fn of_another_founding() -> Status {
    Status::permission_denied("the two nodes belong to different clusters of the same name")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_calls_of_this_cluster_to_this_node_are_admitted() {
        let here = Identity::new("c1", 1).unwrap();
        let refused = |from: &Identity, to| {
            let mut request = Request::new(());
            from.stamp(request.metadata_mut(), to, Some(4));
            here.admit(&request).unwrap_err().message().to_string()
        };
        let peer = Identity::new("c1", 2).unwrap();
        let mut request = Request::new(());
        peer.stamp(request.metadata_mut(), 1, Some(4));
        assert_eq!(
            here.admit(&request).unwrap(),
            Caller { node: 2, group: Some(4), process: None, founding: None }
        );

        let stranger = Identity::new("c2", 2).unwrap();
        assert_eq!(refused(&stranger, 1), r#"node 2 belongs to cluster "c2", this node to "c1""#);
        assert_eq!(refused(&peer, 3), "node 2 called node 3, but this is node 1");
        let twin = Identity::new("c1", 1).unwrap();
        assert_eq!(refused(&twin, 1), "another process runs under the id of this node, 1");
        let nobody = here.admit(&Request::new(())).unwrap_err();
        assert_eq!(nobody.message(), "a call that names no cluster");
        assert!(Identity::new("a\nb", 1).is_err());
    }
}

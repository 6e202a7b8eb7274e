//! What the node record contains.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::founding::Founding;
use crate::recovery::marks::{OwnMarks, ReceivedMark};
use crate::recovery::refill::RefillState;
use crate::{GroupId, NodeId};

/// A node's state. The public fields belong to the layers above.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeState {
    /// Where the node is in its life cycle.
    pub life: Life,
    /// The `PlaceRequest` that it has accepted; `None`: its configuration says who it is.
    pub assignment: Option<Encoded>,
    /// The newest `Topology` that it has received.
    pub topology: Option<Encoded>,
    /// The `Users` of a standalone node, if they were ever changed.
    pub users: Option<Encoded>,
    /// The most databases that a standalone node has had.
    pub databases: u8,
    /// The entries that the setting `skip-entry` has named.
    pub skipped: Vec<u64>,
    /// The last good addresses of other nodes' names, as `tls::Resolver` lists them.
    pub resolved: Vec<String>,
    pub(crate) own: OwnMarks,
    /// The last mark that was received from each other node.
    pub(crate) heard: BTreeMap<NodeId, ReceivedMark>,
    pub(crate) foundings: BTreeMap<GroupId, Founding>,
    pub(crate) refill: Option<RefillState>,
}

/// A node's life cycle.
///
/// ```text
/// Unassigned --> AwaitsRestore --> Member <--> Recovering        any --> GivenUp
///      +-----------------------------^
/// ```
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Life {
    /// It waits for an assignment to the volume with this id.
    Unassigned(String),
    /// It has formed a lost shard again, and serves nobody until a backup is restored.
    AwaitsRestore,
    /// It runs its replica. A node whose configuration says who it is begins here.
    #[default]
    Member,
    /// It has accepted this `RecoverRequest`: every start makes it the only member of its groups.
    Recovering(Encoded),
    /// A recovery has given it up. It never starts again, for this reason.
    GivenUp(String),
}

/// An encoded protobuf message.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Encoded(pub Bytes);

impl From<Vec<u8>> for Encoded {
    fn from(bytes: Vec<u8>) -> Encoded {
        Encoded(bytes.into())
    }
}

impl From<Encoded> for String {
    fn from(encoded: Encoded) -> String {
        STANDARD.encode(encoded.0)
    }
}

impl TryFrom<String> for Encoded {
    type Error = base64::DecodeError;

    fn try_from(text: String) -> Result<Encoded, Self::Error> {
        STANDARD.decode(text).map(Encoded::from)
    }
}

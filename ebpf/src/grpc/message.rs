//! Decodes the messages between nodes.

use bytes::Bytes;
use prost::Message;

use super::Method;
use proto::{forward, meta, migrate, post, raft};

/// A message of a known method.
#[derive(Clone, Debug, PartialEq)]
pub enum PeerMessage {
    /// Entries for a follower's log; a heartbeat has none.
    Append(raft::AppendRequest),
    /// How far the follower's log matches.
    Appended(raft::AppendReply),
    /// A candidate requests a vote, or a pre-vote.
    Vote {
        /// The request.
        request: raft::VoteRequest,
        /// Whether it is a pre-vote.
        pre: bool,
    },
    /// The vote.
    Voted(raft::VoteReply),
    /// A leader transfers its leadership.
    Transfer(raft::TransferRequest),
    /// Whether the successor accepts.
    Transferred(raft::TransferReply),
    /// A part of a checkpoint.
    Snapshot(raft::SnapshotPart),
    /// The checkpoint was installed.
    Installed(raft::SnapshotReply),
    /// Commands that are forwarded to the leader.
    Execute(forward::ExecuteRequest),
    /// Their replies.
    Executed(forward::ExecuteResponse),
    /// A shard's leader.
    Leader(forward::Leader),
    /// A published message, from or to version 0.3.0.
    Publish(forward::PublishRequest),
    /// Messages for the subscribers of another process.
    Parcel(post::Parcel),
    /// How many of them have arrived, and what is subscribed to there.
    Receipt(post::Receipt),
    /// A step of a slot migration.
    Step(migrate::StepRequest),
    /// The migration's state after a step.
    StepAnswer(migrate::StepResponse),
    /// The cluster's topology.
    Topology(meta::Topology),
    /// Not decoded, or empty by definition.
    Opaque,
}

impl PeerMessage {
    /// Decodes a message of a method; `None` if it is none. `request` if the calling side sent it.
    pub(super) fn decode(method: &Method, request: bool, message: &Bytes) -> Option<PeerMessage> {
        Some(match (method, request) {
            (Method::Append | Method::Heartbeat, true) => PeerMessage::Append(decode(message)?),
            (Method::Append | Method::Heartbeat, false) => PeerMessage::Appended(decode(message)?),
            (Method::Vote, true) => PeerMessage::Vote { request: decode(message)?, pre: false },
            (Method::PreVote, true) => PeerMessage::Vote { request: decode(message)?, pre: true },
            (Method::Vote | Method::PreVote, false) => PeerMessage::Voted(decode(message)?),
            (Method::TransferLeader, true) => PeerMessage::Transfer(decode(message)?),
            (Method::TransferLeader, false) => PeerMessage::Transferred(decode(message)?),
            (Method::Snapshot, true) => PeerMessage::Snapshot(decode(message)?),
            (Method::Snapshot, false) => PeerMessage::Installed(decode(message)?),
            (Method::Execute, true) => PeerMessage::Execute(decode(message)?),
            (Method::Execute, false) => PeerMessage::Executed(decode(message)?),
            (Method::FollowLeader, false) => PeerMessage::Leader(decode(message)?),
            (Method::Publish, true) => PeerMessage::Publish(decode(message)?),
            (Method::Deliver, true) => PeerMessage::Parcel(decode(message)?),
            (Method::Deliver, false) => PeerMessage::Receipt(decode(message)?),
            (Method::Steps, true) => PeerMessage::Step(decode(message)?),
            (Method::Steps, false) => PeerMessage::StepAnswer(decode(message)?),
            (Method::Watch, false) => PeerMessage::Topology(decode(message)?),
            (Method::FollowLeader | Method::Watch, true)
            | (Method::Publish, false)
            | (Method::Heartbeats | Method::Probe | Method::Tunnel | Method::Other(_), _) => {
                PeerMessage::Opaque
            }
        })
    }
}

fn decode<M: Message + Default>(message: &Bytes) -> Option<M> {
    M::decode(message.clone()).ok()
}

//! Converts openraft's types to protobuf messages and back.
//!
//! Decoding checks everything that openraft relies on: a message that no correct replica would send is
//! refused as a whole. Payloads pass through as slices of the received buffer, and large ones are sent
//! without a copy.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::{BufMut, Bytes, BytesMut};
use openraft::entry::EntryPayload;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, ConflictHint};
use openraft::raft::{VoteRequest, VoteResponse};
use openraft::vote::RaftLeaderId;
use openraft::vote::RaftVote;
use openraft::{BasicNode, Membership};
use prost::Message;

use crate::checksum::crc32c;
use crate::pb;
use crate::types::{
    CommittedLeaderId, Entry, LeaderId, LogId, Payload, StoredMembership, TypeConfig, Vote,
};

/// A payload of at least this size gets a frame of its own; a smaller one is copied after its entry's
/// header, which costs less than another write to the socket.
const FRAMED_BYTES_MIN: usize = 64 * 1024;
/// The header of each gRPC message: whether it is compressed, and its length.
const GRPC_HEADER_BYTES: usize = 5;
/// The protobuf keys of `AppendRequest.entries` and `Entry.payload`: the field's number, and that a length
/// follows.
const ENTRIES_KEY: u8 = (4 << 3) | 2;
const PAYLOAD_KEY: u8 = (3 << 3) | 2;

/// A message that no correct replica would send.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed message: {0}")]
pub(crate) struct Malformed(pub(crate) &'static str);

pub(crate) fn log_id(id: &LogId) -> pb::LogId {
    pb::LogId { term: id.committed_leader_id().term, index: id.index() }
}

pub(crate) fn read_log_id(id: pb::LogId) -> LogId {
    LogId::new(CommittedLeaderId::new(id.term), id.index)
}

pub(crate) fn vote(vote: &Vote) -> pb::Vote {
    let leader = vote.leader_id();
    pb::Vote { term: leader.term(), node: *leader.node_id(), committed: vote.is_committed() }
}

pub(crate) fn read_vote(vote: Option<pb::Vote>) -> Result<Vote, Malformed> {
    let vote = vote.ok_or(Malformed("no vote"))?;
    Ok(Vote::from_leader_id(LeaderId::new(vote.term, vote.node), vote.committed))
}

pub(crate) fn membership(membership: &Membership<u64, BasicNode>) -> pb::Membership {
    let voters = membership.get_joint_config().iter();
    pb::Membership {
        voters: voters.map(|set| pb::Voters { nodes: set.iter().copied().collect() }).collect(),
        members: membership
            .nodes()
            .map(|(node, at)| pb::Member { node: *node, address: at.addr.clone() })
            .collect(),
    }
}

pub(crate) fn read_membership(
    membership: Option<pb::Membership>,
) -> Result<Membership<u64, BasicNode>, Malformed> {
    let membership = membership.ok_or(Malformed("no membership"))?;
    let voters: Vec<BTreeSet<u64>> =
        membership.voters.into_iter().map(|set| set.nodes.into_iter().collect()).collect();
    let members: BTreeMap<u64, BasicNode> = membership
        .members
        .into_iter()
        .map(|member| (member.node, BasicNode::new(member.address)))
        .collect();
    // Before its first entry a replica knows of no members, and says so in its checkpoints.
    if voters.is_empty() && members.is_empty() {
        return Ok(Membership::default());
    }
    Membership::new(voters, members).map_err(|_| Malformed("voters that are not members"))
}

pub(crate) fn stored_membership(
    stored: &StoredMembership,
) -> (Option<pb::LogId>, Option<pb::Membership>) {
    (stored.log_id().as_ref().map(log_id), Some(membership(stored.membership())))
}

pub(crate) fn read_stored_membership(
    id: Option<pb::LogId>,
    membership: Option<pb::Membership>,
) -> Result<StoredMembership, Malformed> {
    Ok(StoredMembership::new(id.map(read_log_id), read_membership(membership)?))
}

fn entry(entry: Entry) -> pb::Entry {
    let id = Some(log_id(&entry.log_id));
    match entry.payload {
        EntryPayload::Blank => {
            pb::Entry { id, checksum: 0, body: Some(pb::entry::Body::Blank(pb::Blank {})) }
        }
        EntryPayload::Normal(Payload(bytes)) => {
            pb::Entry { id, checksum: crc32c(&bytes), body: Some(pb::entry::Body::Payload(bytes)) }
        }
        EntryPayload::Membership(m) => {
            pb::Entry { id, checksum: 0, body: Some(pb::entry::Body::Membership(membership(&m))) }
        }
    }
}

fn read_entry(entry: pb::Entry) -> Result<Entry, Malformed> {
    let log_id = read_log_id(entry.id.ok_or(Malformed("an entry without id"))?);
    let payload = match entry.body {
        Some(pb::entry::Body::Blank(pb::Blank {})) => EntryPayload::Blank,
        // Treated as blank, the entry would be acknowledged, and lost.
        None => return Err(Malformed("an entry of a kind that this version does not know")),
        Some(pb::entry::Body::Payload(bytes)) => {
            EntryPayload::Normal(read_payload(bytes, entry.checksum)?)
        }
        Some(pb::entry::Body::Membership(m)) => EntryPayload::Membership(read_membership(Some(m))?),
    };
    Ok(Entry { log_id, payload })
}

fn read_payload(bytes: Bytes, checksum: u32) -> Result<Payload, Malformed> {
    if crc32c(&bytes) != checksum {
        return Err(Malformed("an entry's checksum does not match"));
    }
    Ok(Payload(bytes))
}

/// The total size of the payloads: checking or copying them takes longer the larger it is.
pub(crate) fn payload_bytes(entries: &[Entry]) -> usize {
    let bytes = |entry: &Entry| match &entry.payload {
        EntryPayload::Normal(Payload(bytes)) => bytes.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    };
    entries.iter().map(bytes).sum()
}

pub(crate) fn append_request(request: AppendEntriesRequest<TypeConfig>) -> pb::AppendRequest {
    pb::AppendRequest {
        vote: Some(vote(&request.vote)),
        previous: request.prev_log_id.as_ref().map(log_id),
        committed: request.leader_commit.as_ref().map(log_id),
        entries: request.entries.into_iter().map(entry).collect(),
        // Set by the sender of the stream.
        group: 0,
        to: 0,
        clocks: Vec::new(),
    }
}

/// Appends a request to `buffer` as a gRPC message. At each large payload, the buffer's content and then
/// the payload itself move to `ready`, instead of being copied.
pub(crate) fn frame_append(
    mut request: pb::AppendRequest,
    buffer: &mut BytesMut,
    ready: &mut VecDeque<Bytes>,
) {
    let entries = std::mem::take(&mut request.entries);
    let mut bytes = request.encoded_len();
    let mut framed_bytes = 0;
    for entry in &entries {
        let entry_bytes = entry.encoded_len();
        bytes += 1 + prost::length_delimiter_len(entry_bytes) + entry_bytes;
        framed_bytes += framed_payload(entry).map_or(0, Bytes::len);
    }
    buffer.reserve(GRPC_HEADER_BYTES + bytes - framed_bytes);
    buffer.put_u8(0);
    buffer.put_u32(u32::try_from(bytes).expect("the largest payload is far below this"));
    // In the order of the field numbers, like prost: a tracer recognises the message by that.
    let (group, to) = (std::mem::take(&mut request.group), std::mem::take(&mut request.to));
    put(&request, buffer);
    for entry in entries {
        buffer.put_u8(ENTRIES_KEY);
        put_length(entry.encoded_len(), buffer);
        let Some(payload) = framed_payload(&entry).cloned() else {
            put(&entry, buffer);
            continue;
        };
        put(&pb::Entry { body: None, ..entry }, buffer);
        buffer.put_u8(PAYLOAD_KEY);
        put_length(payload.len(), buffer);
        ready.extend([buffer.split().freeze(), payload]);
    }
    put(&pb::AppendRequest { group, to, ..pb::AppendRequest::default() }, buffer);
    if framed_bytes > 0 && !buffer.is_empty() {
        // The receiver has room for this message. If the next one began in the same frame, everything would
        // be copied to a larger buffer, which that message and many others would then keep alive.
        ready.push_back(buffer.split().freeze());
    }
}

/// The payload of an entry, if it is to be a frame of its own.
fn framed_payload(entry: &pb::Entry) -> Option<&Bytes> {
    match &entry.body {
        Some(pb::entry::Body::Payload(payload)) if payload.len() >= FRAMED_BYTES_MIN => {
            Some(payload)
        }
        _ => None,
    }
}

fn put(message: &impl Message, buffer: &mut BytesMut) {
    message.encode(buffer).expect("the buffer grows");
}

fn put_length(bytes: usize, buffer: &mut BytesMut) {
    prost::encode_length_delimiter(bytes, buffer).expect("the buffer grows");
}

/// Reads an append.
pub(crate) fn read_append_request(
    request: pb::AppendRequest,
) -> Result<AppendEntriesRequest<TypeConfig>, Malformed> {
    let entries = request.entries.into_iter().map(read_entry);
    let request: AppendEntriesRequest<TypeConfig> = AppendEntriesRequest {
        vote: read_vote(request.vote)?,
        prev_log_id: request.previous.map(read_log_id),
        leader_commit: request.committed.map(read_log_id),
        entries: entries.collect::<Result<Vec<_>, _>>()?,
    };
    if !request.vote.is_committed() {
        return Err(Malformed("an append by a node that was not elected"));
    }
    let mut previous = request.prev_log_id.map(|id| id.index());
    for entry in &request.entries {
        let index = entry.log_id.index();
        if previous.map_or(Some(0), |previous| previous.checked_add(1)) != Some(index) {
            return Err(Malformed("a gap between entries"));
        }
        previous = Some(index);
    }
    Ok(request)
}

pub(crate) fn append_reply(result: AppendResult<TypeConfig>) -> pb::AppendReply {
    use pb::append_reply::Outcome;
    let mut conflict_hint = Vec::new();
    let outcome = match result {
        Ok(upto) => Outcome::Matched(pb::Matched { upto: upto.as_ref().map(log_id) }),
        Err(AppendError::Conflict { log_id: id, hint }) => {
            conflict_hint.extend(hint.iter().flat_map(|hint| &hint.log_ids).map(log_id));
            Outcome::Conflict(log_id(&id))
        }
        Err(AppendError::HigherVote(higher)) => Outcome::HigherVote(vote(&higher)),
    };
    pb::AppendReply { outcome: Some(outcome), conflict_hint, ..pb::AppendReply::default() }
}

pub(crate) fn read_append_reply(
    reply: pb::AppendReply,
) -> Result<AppendResult<TypeConfig>, Malformed> {
    use pb::append_reply::Outcome;
    Ok(match reply.outcome.ok_or(Malformed("an append's reply without outcome"))? {
        Outcome::Matched(matched) => Ok(matched.upto.map(read_log_id)),
        Outcome::Conflict(id) => {
            let ids: Vec<LogId> = reply.conflict_hint.into_iter().map(read_log_id).collect();
            let is_usable = !ids.is_empty() && ids.is_sorted_by(|a, b| a < b && a.index < b.index);
            let hint = is_usable.then(|| ConflictHint::new(ids));
            Err(AppendError::Conflict { log_id: read_log_id(id), hint })
        }
        Outcome::HigherVote(vote) => Err(AppendError::HigherVote(read_vote(Some(vote))?)),
    })
}

pub(crate) fn vote_request(request: &VoteRequest<TypeConfig>) -> pb::VoteRequest {
    pb::VoteRequest {
        vote: Some(vote(&request.vote)),
        last: request.last_log_id.as_ref().map(log_id),
        transfer: request.leadership_transfer_from.is_some(),
    }
}

/// `own` is the receiver's vote. A candidate need not name the leader that hands over to it: it stands for the
/// term after that leader's, and a term has only one leader.
pub(crate) fn read_vote_request(
    request: pb::VoteRequest,
    own: Vote,
) -> Result<VoteRequest<TypeConfig>, Malformed> {
    let mut read =
        VoteRequest::<TypeConfig>::new(read_vote(request.vote)?, request.last.map(read_log_id));
    let is_next_term = own.leader_id.term.checked_add(1) == Some(read.vote.leader_id.term);
    read.leadership_transfer_from = (request.transfer && is_next_term).then_some(own);
    Ok(read)
}

pub(crate) fn vote_reply(reply: &VoteResponse<TypeConfig>) -> pb::VoteReply {
    pb::VoteReply {
        vote: Some(vote(&reply.vote)),
        last: reply.last_log_id.as_ref().map(log_id),
        granted: reply.vote_granted,
        unix_ms: None,
    }
}

pub(crate) fn read_vote_reply(reply: pb::VoteReply) -> Result<VoteResponse<TypeConfig>, Malformed> {
    let last = reply.last.map(read_log_id);
    Ok(VoteResponse::new(read_vote(reply.vote)?, last, reply.granted))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(term: u64, index: u64) -> LogId {
        LogId::new(CommittedLeaderId::new(term), index)
    }

    fn request() -> AppendEntriesRequest<TypeConfig> {
        let members = BTreeMap::from([(1, BasicNode::new("a:1")), (2, BasicNode::new("b:2"))]);
        let membership = Membership::new(vec![BTreeSet::from([1])], members).unwrap();
        AppendEntriesRequest {
            vote: Vote::from_leader_id(LeaderId::new(3, 1), true),
            prev_log_id: Some(id(2, 6)),
            leader_commit: Some(id(2, 5)),
            entries: vec![
                Entry { log_id: id(3, 7), payload: EntryPayload::Blank },
                Entry { log_id: id(3, 8), payload: EntryPayload::Membership(membership) },
                Entry {
                    log_id: id(3, 9),
                    payload: EntryPayload::Normal(Payload(Bytes::from_static(b"SET k v"))),
                },
            ],
        }
    }

    #[test]
    fn an_append_survives_the_wire() {
        let sent = request();
        let read = read_append_request(append_request(sent.clone())).unwrap();
        assert_eq!(read.vote, sent.vote);
        assert_eq!(read.prev_log_id, sent.prev_log_id);
        assert_eq!(read.leader_commit, sent.leader_commit);
        assert_eq!(read.entries, sent.entries);
    }

    /// A leader's first entry, 7 of term 3, without its body and with it.
    const BODILESS: &[u8] = b"\x0a\x04\x08\x03\x10\x07";
    const BLANK: &[u8] = b"\x0a\x04\x08\x03\x10\x07\x2a\x00";

    #[test]
    fn an_entry_of_a_newer_kind_is_not_acknowledged_as_a_blank_one() {
        let blank = Entry { log_id: id(3, 7), payload: EntryPayload::Blank };
        assert_eq!(entry(blank.clone()).encode_to_vec(), BLANK);
        let read = |bytes: &[u8]| read_entry(pb::Entry::decode(bytes).unwrap());
        assert_eq!(read(BLANK), Ok(blank));
        let newer = [BODILESS, b"\x32\x01x"].concat();
        for bytes in [BODILESS, &newer] {
            let refused = read(bytes).unwrap_err();
            assert_eq!(refused.0, "an entry of a kind that this version does not know");
        }
    }

    #[test]
    fn large_payloads_are_framed_without_a_copy_and_read_the_same() {
        let payload = |bytes: usize| Payload(Bytes::from(vec![b'x'; bytes]));
        let entry = |index, bytes| Entry {
            log_id: id(3, index),
            payload: EntryPayload::Normal(payload(bytes)),
        };
        let mut sent = request();
        sent.entries.extend([
            entry(10, FRAMED_BYTES_MIN),
            entry(11, 3),
            entry(12, FRAMED_BYTES_MIN + 1),
        ]);
        let sent = append_request(sent);
        let (mut buffer, mut ready) = (BytesMut::from("before"), VecDeque::new());
        frame_append(sent.clone(), &mut buffer, &mut ready);
        let Some(pb::entry::Body::Payload(large)) = &sent.entries[3].body else { panic!() };
        assert_eq!(ready[1].as_ptr(), large.as_ptr(), "it was copied");
        assert!(buffer.is_empty(), "the next message would begin in a frame of this one");
        assert_eq!(ready.iter().map(Bytes::len).max(), Some(FRAMED_BYTES_MIN + 1));
        let all = ready.iter().flatten().copied().collect::<Vec<u8>>();
        let mut message = &all["before".len()..];
        let length = u32::from_be_bytes(message[1..GRPC_HEADER_BYTES].try_into().unwrap());
        message = &message[GRPC_HEADER_BYTES..];
        assert_eq!((all["before".len()], length as usize), (0, message.len()));
        assert_eq!(pb::AppendRequest::decode(message).unwrap(), sent);
    }

    #[test]
    fn damaged_appends_are_refused() {
        let refused = |change: fn(&mut pb::AppendRequest)| {
            let mut sent = append_request(request());
            change(&mut sent);
            read_append_request(sent).unwrap_err().0
        };
        assert_eq!(refused(|r| r.vote = None), "no vote");
        assert_eq!(refused(|r| r.entries[2].checksum ^= 1), "an entry's checksum does not match");
        assert_eq!(refused(|r| drop(r.entries.remove(0))), "a gap between entries");
        assert_eq!(refused(|r| r.previous = None), "a gap between entries");
        assert_eq!(refused(|r| r.entries[0].id = None), "an entry without id");
        assert_eq!(
            refused(|r| r.vote.as_mut().unwrap().committed = false),
            "an append by a node that was not elected"
        );
        assert_eq!(
            refused(|r| {
                let Some(pb::entry::Body::Membership(m)) = &mut r.entries[1].body else { panic!() };
                m.members.clear();
            }),
            "voters that are not members"
        );
    }
}

//! The methods that Ringfort's nodes call, and how to recognise one by its messages if the call's headers were
//! not captured.

use bytes::Bytes;
use prost::Message;

use proto::{forward, meta, migrate, raft};

/// A method of one of Ringfort's services, or any other.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Method {
    /// Raft/Append
    Append,
    /// Raft/Heartbeat
    Heartbeat,
    /// Hub/Heartbeats, whose messages are reported as those of Raft/Heartbeat that they hold.
    Heartbeats,
    /// Links/Probe, whose messages are not shown.
    Probe,
    /// Links/Tunnel, whose messages are not decoded.
    Tunnel,
    /// Raft/Vote
    Vote,
    /// Raft/PreVote
    PreVote,
    /// Raft/TransferLeader
    TransferLeader,
    /// Raft/Snapshot
    Snapshot,
    /// Forward/Execute
    Execute,
    /// Forward/FollowLeader
    FollowLeader,
    /// Forward/Publish
    Publish,
    /// Post/Deliver
    Deliver,
    /// Migrate/Steps
    Steps,
    /// Meta/Watch
    Watch,
    /// Any other method, by its path; its messages are not decoded.
    Other(String),
}

/// The methods that are decoded, with their paths.
const PATHS: [(&str, Method); 15] = [
    ("/ringfort.raft.v1.Links/Probe", Method::Probe),
    ("/ringfort.raft.v1.Links/Tunnel", Method::Tunnel),
    ("/ringfort.raft.v1.Hub/Heartbeats", Method::Heartbeats),
    ("/ringfort.raft.v1.Raft/Append", Method::Append),
    ("/ringfort.raft.v1.Raft/Heartbeat", Method::Heartbeat),
    ("/ringfort.raft.v1.Raft/Vote", Method::Vote),
    ("/ringfort.raft.v1.Raft/PreVote", Method::PreVote),
    ("/ringfort.raft.v1.Raft/TransferLeader", Method::TransferLeader),
    ("/ringfort.raft.v1.Raft/Snapshot", Method::Snapshot),
    ("/ringfort.forward.v1.Forward/Execute", Method::Execute),
    ("/ringfort.forward.v1.Forward/FollowLeader", Method::FollowLeader),
    ("/ringfort.forward.v1.Forward/Publish", Method::Publish),
    ("/ringfort.post.v1.Post/Deliver", Method::Deliver),
    ("/ringfort.migrate.v1.Migrate/Steps", Method::Steps),
    ("/ringfort.meta.v1.Meta/Watch", Method::Watch),
];

impl Method {
    /// The method of a `:path` header.
    pub fn of_path(path: &str) -> Method {
        let known = PATHS.iter().find(|(known, _)| *known == path);
        known.map_or_else(|| Method::Other(path.to_owned()), |(_, method)| method.clone())
    }

    /// The service and method, without the package.
    pub fn name(&self) -> &str {
        let known = PATHS.iter().find(|(_, method)| method == self);
        let path = match self {
            Method::Other(path) => path,
            _ => known.map_or("", |(path, _)| path),
        };
        path.rsplit_once('.').map_or(path, |(_, name)| name)
    }

    /// Recognises the method of a request message; `None` if several methods match, or none.
    pub(super) fn of_request(message: &Bytes) -> Option<Method> {
        let shape = Shape::of(message)?;
        sole_match([
            (is_append(&shape, message), Method::Append),
            (is_snapshot(&shape, message), Method::Snapshot),
            (shape.fits("60v 61s 62s", "60v"), Method::Probe),
            (shape.fits("81s", "81s"), Method::Tunnel),
            (is_heartbeats(message), Method::Heartbeats),
            (shape.has("1v") && is_exactly::<forward::ExecuteRequest>(message), Method::Execute),
            (shape.fits("1s 2s 3v", "1s") && !is_heartbeats(message), Method::Publish),
            (shape.fits("40s 41v 42s 43v 44v 45v 46v", "43v"), Method::Deliver),
            (shape.fits("1v 2s", "2s") && !is_snapshot(&shape, message), Method::Steps),
        ])
    }

    /// Recognises the method of a response message.
    pub(super) fn of_response(message: &Bytes) -> Option<Method> {
        let shape = Shape::of(message)?;
        sole_match([
            (is_append_reply(&shape, message), Method::Append),
            (is_executed(&shape, message), Method::Execute),
            (shape.has("70v") && is_exactly::<raft::ProbeReply>(message), Method::Probe),
            (shape.fits("81s", "81s"), Method::Tunnel),
            (is_heartbeat_answers(message), Method::Heartbeats),
            (shape.fits("1v 2v 9s 31v", "1v"), Method::FollowLeader),
            (shape.fits("50v 51v 52s 53v 54v 55s", "51v"), Method::Deliver),
            (is_topology(&shape, message), Method::Watch),
            (is_step_answer(&shape, message), Method::Steps),
        ])
    }
}

fn sole_match<const N: usize>(candidates: [(bool, Method); N]) -> Option<Method> {
    let mut fitting = candidates.into_iter().filter(|(fits, _)| *fits).map(|(_, method)| method);
    let first = fitting.next();
    if fitting.next().is_some() { None } else { first }
}

/// Whether it has a leader's vote, and entries whose checksums match.
fn is_append(shape: &Shape, message: &Bytes) -> bool {
    shape.fits("1s 2s 3s 4s 5v 6v", "1s")
        && raft::AppendRequest::decode(message.clone()).is_ok_and(|append| {
            append.vote.is_some_and(|vote| vote.committed && vote.node > 0)
                && append.entries.iter().all(|entry| match &entry.body {
                    Some(raft::entry::Body::Payload(bytes)) => {
                        crc32c::crc32c(bytes) == entry.checksum
                    }
                    _ => entry.id.is_some(),
                })
        })
}

fn is_heartbeats(message: &Bytes) -> bool {
    let is_whole =
        |one: &raft::GroupHeartbeat| one.port > 0 && one.stamp.is_some() && one.request.is_some();
    is_exactly::<raft::HeartbeatBatch>(message)
        && raft::HeartbeatBatch::decode(message.clone()).is_ok_and(|batch| {
            !batch.heartbeats.is_empty() && batch.heartbeats.iter().all(is_whole)
        })
}

fn is_heartbeat_answers(message: &Bytes) -> bool {
    let has_outcome = |one: &raft::HeartbeatAnswer| {
        one.reply.as_ref().is_some_and(|reply| reply.outcome.is_some())
    };
    is_exactly::<raft::HeartbeatAnswers>(message)
        && raft::HeartbeatAnswers::decode(message.clone())
            .is_ok_and(|all| all.answers.iter().any(has_outcome))
}

fn is_snapshot(shape: &Shape, message: &Bytes) -> bool {
    (shape.fits("1s", "1s") || shape.fits("2s", "2s"))
        && raft::SnapshotPart::decode(message.clone()).is_ok_and(|part| match part.part {
            Some(raft::snapshot_part::Part::Head(head)) => {
                head.vote.is_some() && head.manifest.is_some()
            }
            Some(raft::snapshot_part::Part::Chunk(chunk)) => {
                !chunk.data.is_empty() && crc32c::crc32c(&chunk.data) == chunk.checksum
            }
            None => false,
        })
}

fn is_append_reply(shape: &Shape, message: &Bytes) -> bool {
    use raft::append_reply::Outcome;
    ["1s", "2s", "3s"].iter().any(|one| shape.fits(&format!("{one} 4v 7s"), one))
        && raft::AppendReply::decode(message.clone()).is_ok_and(|reply| match reply.outcome {
            Some(Outcome::Matched(matched)) => matched.upto.is_some_and(|id| id.index > 0),
            Some(Outcome::Conflict(id)) => id.term > 0 && id.index > 0,
            Some(Outcome::HigherVote(vote)) => vote.term > 0 && vote.node > 0,
            None => false,
        })
}

/// Whether it has an outcome, or the answer to a step of a transaction.
fn is_executed(shape: &Shape, message: &Bytes) -> bool {
    (shape.has("2v") || shape.has("1v 12s")) && is_exactly::<forward::ExecuteResponse>(message)
}

fn is_topology(shape: &Shape, message: &Bytes) -> bool {
    shape.has("1s 2v 3s 4s") && is_exactly::<meta::Topology>(message)
}

/// Whether it decodes as an `M` with no byte left over. Unlike a list of fields, this holds when `M` gets a new one.
fn is_exactly<M: Message + Default>(message: &Bytes) -> bool {
    M::decode(message.clone()).is_ok_and(|decoded| decoded.encoded_len() == message.len())
}

fn is_step_answer(shape: &Shape, message: &Bytes) -> bool {
    use migrate::step_response::Answer;
    ["1s", "2s", "3s"].iter().any(|one| shape.fits(one, one))
        && migrate::StepResponse::decode(message.clone()).is_ok_and(|response| {
            matches!(response.answer, Some(Answer::Standing(standing)) if standing.stage > 0)
        })
}

/// The numbers and types of a message's fields, in order.
struct Shape(Vec<(u64, char)>);

impl Shape {
    /// `None` if it is no protobuf message, or none that prost wrote.
    fn of(message: &[u8]) -> Option<Shape> {
        let mut rest = message;
        let mut fields = Vec::new();
        while !rest.is_empty() {
            let key = prost::encoding::decode_varint(&mut rest).ok()?;
            let bytes = match key & 7 {
                0 => {
                    prost::encoding::decode_varint(&mut rest).ok()?;
                    0
                }
                1 => 8,
                2 => usize::try_from(prost::encoding::decode_varint(&mut rest).ok()?).ok()?,
                5 => 4,
                _ => return None,
            };
            rest = rest.get(bytes..)?;
            fields.push((key >> 3, ['v', 'l', 's', ' ', ' ', 'i'][(key & 7) as usize]));
        }
        // prost writes fields in the order of their numbers.
        fields.is_sorted_by_key(|(number, _)| *number).then_some(Shape(fields))
    }

    /// Whether all fields are among `known`, and all of `needed` are present.
    fn fits(&self, known: &str, needed: &str) -> bool {
        self.0.iter().all(|have| fields(known).any(|field| field == *have)) && self.has(needed)
    }

    /// Whether all of these fields are present.
    fn has(&self, needed: &str) -> bool {
        fields(needed).all(|need| self.0.contains(&need))
    }
}

/// Parses a list of fields. `3s` is field 3 with a string or message, `3v` with a number.
fn fields(list: &str) -> impl Iterator<Item = (u64, char)> {
    list.split(' ').map(|text| {
        let (number, kind) = text.split_at(text.len() - 1);
        (number.parse().unwrap_or(0), kind.chars().next().unwrap_or(' '))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn append() -> raft::AppendRequest {
        let payload = Bytes::from_static(b"payload");
        raft::AppendRequest {
            vote: Some(raft::Vote { term: 3, node: 1, committed: true }),
            previous: Some(raft::LogId { term: 3, index: 7 }),
            committed: Some(raft::LogId { term: 3, index: 6 }),
            clocks: Vec::new(),
            entries: vec![raft::Entry {
                id: Some(raft::LogId { term: 3, index: 8 }),
                checksum: crc32c::crc32c(&payload),
                body: Some(raft::entry::Body::Payload(payload)),
            }],
            group: 0,
            to: 0,
        }
    }

    #[test]
    fn methods_are_recognised_by_their_messages() {
        let request = |message: Vec<u8>| Method::of_request(&message.into());
        assert_eq!(request(append().encode_to_vec()), Some(Method::Append));
        let execute =
            forward::ExecuteRequest { id: 4, resp: 2, timeout_ms: 9, ..Default::default() };
        assert_eq!(request(execute.encode_to_vec()), Some(Method::Execute));
        let publish = forward::PublishRequest {
            channel: "news".into(),
            message: "hello".into(),
            ..Default::default()
        };
        assert_eq!(request(publish.encode_to_vec()), Some(Method::Publish));
        let parcel = proto::post::Parcel { sent_at: 7, letters: "x".into(), ..Default::default() };
        assert_eq!(request(parcel.encode_to_vec()), Some(Method::Deliver));
        let step = migrate::StepRequest { shard: 1, step: "x".into() };
        assert_eq!(request(step.encode_to_vec()), Some(Method::Steps));
        let chunk = raft::Chunk {
            unit: 3,
            is_compressed: true,
            number: 0,
            data: "data".into(),
            checksum: crc32c::crc32c(b"data"),
        };
        let part = raft::SnapshotPart { part: Some(raft::snapshot_part::Part::Chunk(chunk)) };
        assert_eq!(request(part.encode_to_vec()), Some(Method::Snapshot));
    }

    #[test]
    fn messages_of_0_1_0_and_of_this_version_are_recognised() {
        let request = |message: Vec<u8>| Method::of_request(&message.into());
        let response = |message: Vec<u8>| Method::of_response(&message.into());
        let id = Some(raft::LogId { term: 3, index: 8 });
        for body in [None, Some(raft::entry::Body::Blank(raft::Blank {}))] {
            let first = raft::Entry { id, checksum: 0, body };
            let append = raft::AppendRequest { entries: vec![first], ..append() };
            assert_eq!(request(append.encode_to_vec()), Some(Method::Append));
        }
        for is_current in [false, true] {
            let execute = forward::ExecuteRequest {
                id: 4,
                resp: 2,
                timeout_ms: 9,
                scripts_unrestricted: is_current,
                receipt: is_current.then_some(forward::Receipt {
                    boot: 7,
                    number: 1,
                    term: 3,
                    lane: None,
                }),
                ..Default::default()
            };
            assert_eq!(request(execute.encode_to_vec()), Some(Method::Execute));
        }
        let executed =
            forward::ExecuteResponse { id: 4, outcome: 1, as_of: 7, ..Default::default() };
        assert_eq!(response(executed.encode_to_vec()), Some(Method::Execute));
        let matched = raft::append_reply::Outcome::Matched(raft::Matched { upto: id });
        let reply =
            raft::AppendReply { outcome: Some(matched), patience_ms: 450, ..Default::default() };
        assert_eq!(response(reply.encode_to_vec()), Some(Method::Append));
        let leader =
            forward::Leader { term: 3, node: 1, availability_zone: "a".into(), is_hosted: true };
        assert_eq!(response(leader.encode_to_vec()), Some(Method::FollowLeader));
    }

    #[test]
    fn steps_of_transactions_and_their_answers_are_recognised() {
        let step = forward::ExecuteRequest { id: 4, step: "x".into(), ..Default::default() };
        assert_eq!(Method::of_request(&step.encode_to_vec().into()), Some(Method::Execute));
        let answer = forward::ExecuteResponse { id: 4, answer: "x".into(), ..Default::default() };
        assert_eq!(Method::of_response(&answer.encode_to_vec().into()), Some(Method::Execute));
    }

    #[test]
    fn an_ambiguous_message_has_no_method() {
        // A response without replies looks like one of FollowLeader.
        let executed = forward::ExecuteResponse { id: 4, outcome: 1, ..Default::default() };
        assert_eq!(Method::of_response(&executed.encode_to_vec().into()), None);
        // A damaged entry, and random bytes.
        let mut damaged = append();
        damaged.entries[0].checksum ^= 1;
        assert_eq!(Method::of_request(&damaged.encode_to_vec().into()), None);
        assert_eq!(Method::of_request(&Bytes::from_static(b"\xff\xff\xff")), None);
    }

    #[test]
    fn paths_become_names() {
        assert_eq!(Method::of_path("/ringfort.raft.v1.Raft/Append").name(), "Raft/Append");
        assert_eq!(Method::of_path("/ringfort.admin.v1.Admin/Status").name(), "Admin/Status");
    }
}

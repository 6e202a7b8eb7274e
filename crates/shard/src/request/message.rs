//! Requests and responses as the messages that nodes forward to each other.

use std::cmp::Reverse;

use ::proto::forward::{self as proto, ExecuteRequest, ExecuteResponse};
use keyspace::Run;
use keyspace::entry::{EntryWriter, Record, RequestId};
use memory::{FREE_ROOM_BYTES, Memory, UNCOUNTED_BYTES_MAX};
use metrics::Metrics;
use metrics::report::Report;
use prost::Message;
use resp::{Protocol, Reply};

use super::{
    Blocking, Kind, Op, OpKind, Outcome, Receipt, Replies, Request, RunAs, ScriptUser, Seen,
    Segment, Ticket, UnknownCause, UserName, each_command, report,
};
use crate::long_commands::copying_in_turn;
use crate::watch::{ExecWatch, WatchFlag};
use std::sync::Arc;

/// Largest message either way: an entry's worth of commands, or one command with the largest
/// arguments (`proto-max-bulk-len`), plus room for the frame.
pub const MESSAGE_BYTES_MAX: usize = 1024 * 1024 * 1024;

/// Longest replies in one response. The rest of the message holds the positions at which they end:
/// a transaction may have a million replies, and each position takes five bytes.
const RESPONSE_BYTES_MAX: usize = MESSAGE_BYTES_MAX - 16 * 1024 * 1024;

/// The reply to each command of a request whose replies are too long for one response.
const REPLIES_TOO_LONG: &str = "ERR the command was executed, but its replies are too long to be \
     forwarded: send fewer commands at a time";

impl Segment {
    /// Its request for another node, without what identifies it on the stream.
    pub fn request_message(&self) -> ExecuteRequest {
        let Segment { request, response, .. } = self;
        let (session, block_ms) = match &request.kind {
            Kind::Pipeline | Kind::Scripts(_) => (None, None),
            Kind::Watched(watch, _) => (watch.session_at_leader(), None),
            Kind::Blocking(blocking) => (None, Some(blocking.left_ms())),
        };
        let user = request.scripts().map(|RunAs(user)| user.as_ref());
        ExecuteRequest {
            ops: encode_ops(&request.ops),
            resp: resp_version(request.protocol),
            writes: copying_in_turn(request.writes.bytes(), || {
                request.writes.raw().to_vec().into()
            }),
            reads: copying_in_turn(request.reads.bytes(), || request.reads.raw().to_vec().into()),
            literals: request.literals.to_vec().into(),
            room_bytes: request.room as u64,
            expected_bytes: self.expected_bytes() as u64,
            may_divide: request.may_divide && request.room > 0,
            session: session.unwrap_or(0),
            watched_exec: session.is_some(),
            block_ms,
            script_user: user.flatten().map(|script| proto::User {
                name: script.user.name.clone().into(),
                id: script.user.id,
            }),
            waits_on: true,
            scripts_unrestricted: matches!(user, Some(None)),
            receipt: request.receipt.map(proto::Receipt::from),
            needs_all_slots: request.needs_all_slots,
            writer: request.alias,
            wants_report: response.report.is_some(),
            is_monitored: response.report.as_ref().is_some_and(|report| report.is_monitored),
            ..ExecuteRequest::default()
        }
    }

    /// How long its replies will probably be; 0: short.
    #[inline]
    fn expected_bytes(&self) -> usize {
        match self.request.room {
            reserved if reserved > FREE_ROOM_BYTES => reserved,
            free if free.min(self.usual_room) > UNCOUNTED_BYTES_MAX => free.min(self.usual_room),
            _ => 0,
        }
    }

    /// Its response for the node that forwarded it, without the id, and apart from it the replies. The shard had
    /// applied all entries up to `before` when the request arrived.
    pub fn into_response_message(
        mut self,
        before: u64,
        metrics: &Metrics,
    ) -> (ExecuteResponse, Replies) {
        let lost_quorum = self.response.outcome == Outcome::Unknown(UnknownCause::Quorum);
        if lost_quorum {
            // Older versions know only one kind of unknown outcome, and pass these replies on.
            self.refuse(Outcome::Done, &UnknownCause::Quorum.reply(), &metrics.errors);
        }
        self.limit_replies(RESPONSE_BYTES_MAX, metrics);
        let response = self.response;
        let report = match response.report {
            Some(collected) => Some(report::encode(*collected, response.logged)),
            None => {
                // Only the node that sent it knows its client.
                metrics.log_commands(response.logged, "", b"");
                None
            }
        };
        let outcome = match response.outcome {
            Outcome::Done => proto::Outcome::Done,
            Outcome::TooLong(_) => proto::Outcome::TooLong,
            Outcome::Partial(_) => proto::Outcome::Partial,
            Outcome::NoMemory if self.request.room > 0 => proto::Outcome::NoMemory,
            Outcome::NotLeader
            | Outcome::Unavailable
            | Outcome::WatchOutdated
            | Outcome::NoMemory => proto::Outcome::NotExecuted,
            Outcome::Moved => proto::Outcome::Moved,
            Outcome::Locked => proto::Outcome::Locked,
            Outcome::SpansShards => proto::Outcome::SpansShards,
            Outcome::Unknown(_) | Outcome::Pending => proto::Outcome::Unknown,
        };
        let records = match response.outcome {
            Outcome::TooLong(records) | Outcome::Partial(records) => records,
            _ => 0,
        };
        let message = ExecuteResponse {
            outcome: outcome.into(),
            records,
            wanted_bytes: response.wanted_bytes as u64,
            index: response.index,
            // Reads in a request with writes saw every earlier entry.
            as_of: before.max(response.index.saturating_sub(1)),
            ends: response.transaction.unwrap_or_default(),
            lost_quorum,
            report,
            ..ExecuteResponse::default()
        };
        (message, response.out)
    }

    /// Replaces replies that are too long for a message with errors. Sending them would break the
    /// stream, and with it all of the other node's requests in flight.
    fn limit_replies(&mut self, bytes_max: usize, metrics: &Metrics) {
        if self.response.out.len() > bytes_max {
            self.refuse(self.response.outcome, &Reply::error(REPLIES_TOO_LONG), &metrics.errors);
        }
    }

    /// Takes over the final response of the node that it was forwarded to, after the parts of its replies.
    pub fn set_response(
        &mut self,
        message: ExecuteResponse,
        parts: Option<Replies>,
        memory: &Arc<Memory>,
    ) {
        let response = &mut self.response;
        response.outcome = match outcome_of(&message) {
            proto::Outcome::Done if message.lost_quorum => Outcome::Unknown(UnknownCause::Quorum),
            proto::Outcome::Done => Outcome::Done,
            proto::Outcome::Unknown => Outcome::Unknown(UnknownCause::Leadership),
            proto::Outcome::Moved => Outcome::Moved,
            proto::Outcome::Locked => Outcome::Locked,
            proto::Outcome::SpansShards => Outcome::SpansShards,
            proto::Outcome::Partial => Outcome::Partial(message.records),
            proto::Outcome::TooLong => Outcome::TooLong(message.records),
            proto::Outcome::NoMemory => Outcome::NoMemory,
            proto::Outcome::NotExecuted | proto::Outcome::NotLeader | proto::Outcome::Parked => {
                Outcome::NotLeader
            }
        };
        (response.index, response.seen) = (message.index, Seen::Through(Reverse(message.as_of)));
        if let (Some(sent), Some(wanted)) = (message.report, &mut response.report) {
            response.logged = report::decode(sent, wanted);
        }
        response.wanted_bytes = usize::try_from(message.wanted_bytes).unwrap_or(usize::MAX);
        parts.into_iter().for_each(|mut parts| response.out.append(&mut parts));
        response.out.receive(&message.replies, memory);
        response.set_ends(message.ends);
    }

    /// Takes over the command that the leader runs in place of a blocked one, as when `$` becomes an id. If the record
    /// does not decode, the next leader gets the original.
    pub fn replace_blocked_command(&mut self, record: &[u8]) {
        if let Ok(later) = EntryWriter::from_raw(record) {
            self.request.writes = later;
        }
    }
}

impl Request {
    /// What a follower needs beside the writes to compute the replies, encoded.
    pub(crate) fn outline(&self) -> Vec<u8> {
        let outline = proto::Outline {
            resp: resp_version(self.protocol),
            ops: encode_ops(&self.ops),
            reads: self.reads.raw().to_vec().into(),
            literals: self.literals.to_vec().into(),
            may_block: self.blocking().is_some(),
        };
        outline.encode_to_vec()
    }

    /// About the length of its outline.
    pub(crate) fn outline_bytes(&self) -> usize {
        self.reads.bytes() + self.literals.len() + size_of_val(&self.ops[..])
    }

    /// A request without writes from its outline, and whether it may block. `None`: this version cannot run it.
    pub(crate) fn of_outline(encoded: &[u8]) -> Option<(Request, bool)> {
        let outline = proto::Outline::decode(encoded).ok()?;
        let (reads, mut are_known) = (decode_records(&outline.reads).ok()?, true);
        each_command(&reads, &mut |args| are_known &= keyspace::lookup(args).is_some());
        let request = Request {
            protocol: protocol(outline.resp)?,
            ops: decode_ops(&outline.ops)?,
            reads,
            literals: outline.literals.into(),
            ..Request::default()
        };
        are_known.then_some((request, outline.may_block))
    }
}

/// Decodes a message whose operations match its records. Does not check the commands. `ticket` is for a request
/// that may block, and `watch` is this node's flag of a watched EXEC.
pub(crate) fn decode_request(
    message: ExecuteRequest,
    (ticket, watch): (Option<Arc<Ticket>>, Option<Arc<WatchFlag>>),
) -> Result<Box<Segment>, &'static str> {
    let ops = decode_ops(&message.ops).ok_or("malformed operations")?;
    let records = |raw: &[u8]| copying_in_turn(raw.len(), || decode_records(raw));
    let (writes, reads) = (records(&message.writes)?, records(&message.reads)?);
    let total = |kind| ops.iter().filter(|op| op.kind == kind).map(|op| op.count as usize).sum();
    let totals: [usize; 3] = [OpKind::Write, OpKind::Read, OpKind::Literal].map(total);
    if totals != [writes.records(), reads.records(), message.literals.len()] {
        return Err("the operations do not match the records");
    }
    if (ticket.is_some() || watch.is_some()) && totals != [1, 0, 0] {
        return Err("a blocking or watched request with more than one command");
    }
    let (mut scripts, mut block, mut copies_data) = (None, None, false);
    each_command(&writes, &mut |args| {
        let Some(command) = keyspace::lookup(args) else { return };
        copies_data |= command.spec.is_measured(args);
        match command.run {
            Run::Draft(_) if scripts.is_none() => scripts = Some(RunAs(script_user(&message))),
            Run::Block(how) => block = Some(how),
            Run::Read(_) => copies_data = true,
            _ => {}
        }
    });
    let kind = match (ticket, watch) {
        (Some(ticket), _) => {
            let block = block.ok_or("a blocking request whose command cannot block")?;
            Kind::Blocking(Blocking::new(ticket, block, message.block_ms.unwrap_or(0)))
        }
        (None, Some(flag)) => Kind::Watched(ExecWatch::of_flag(flag), scripts),
        (None, None) => scripts.map_or(Kind::Pipeline, Kind::Scripts),
    };
    let mut segment = Segment::of(Request {
        protocol: protocol(message.resp).ok_or("unknown RESP version")?,
        needs_all_slots: message.needs_all_slots,
        may_divide: message.may_divide,
        room: usize::try_from(message.room_bytes).unwrap_or(usize::MAX),
        copies_data,
        client: message.writer,
        receipt: message.receipt.map(Receipt::from),
        kind,
        ops,
        writes,
        reads,
        literals: message.literals.into(),
        ..Request::default()
    });
    segment.response.report = message.wants_report.then(|| Report::new(message.is_monitored));
    Ok(segment)
}

/// Decodes records that are commands or transactions.
fn decode_records(raw: &[u8]) -> Result<EntryWriter, &'static str> {
    let records = EntryWriter::from_raw(raw).map_err(|_| "malformed records")?;
    let mut reader = records.reader();
    while let Ok(Some(record)) = reader.next_record() {
        if !matches!(record, Record::Command { .. } | Record::Transaction { .. }) {
            return Err("a record that only a leader creates");
        }
    }
    Ok(records)
}

/// The user that a request's scripts run as; `None`: without restrictions.
fn script_user(request: &ExecuteRequest) -> Option<ScriptUser> {
    let user = match &request.script_user {
        Some(user) => UserName { name: user.name.to_vec(), id: user.id },
        None if request.scripts_unrestricted => return None,
        // A newer version may name users in another field. This user does not exist, so it has no
        // permissions.
        None => UserName { name: Vec::new(), id: u64::MAX },
    };
    Some(ScriptUser { user, client: None })
}

fn resp_version(protocol: Protocol) -> u32 {
    match protocol {
        Protocol::Resp2 => 2,
        Protocol::Resp3 => 3,
    }
}

fn protocol(resp: u32) -> Option<Protocol> {
    match resp {
        2 => Some(Protocol::Resp2),
        3 => Some(Protocol::Resp3),
        _ => None,
    }
}

impl From<Receipt> for proto::Receipt {
    fn from(Receipt { id, term, lane }: Receipt) -> proto::Receipt {
        proto::Receipt { boot: id.boot, number: id.number, term, lane }
    }
}

impl From<proto::Receipt> for Receipt {
    fn from(proto::Receipt { boot, number, term, lane }: proto::Receipt) -> Receipt {
        Receipt { id: RequestId { boot, number }, term, lane }
    }
}

/// The outcome of a response. The generated getter would read an unknown outcome from a newer
/// version as 0, and a command that was executed would be sent again.
pub fn outcome_of(response: &proto::ExecuteResponse) -> proto::Outcome {
    proto::Outcome::try_from(response.outcome).unwrap_or(proto::Outcome::Unknown)
}

/// Operations as numbers: the kind in the lowest two bits, `silent` in the third; then the count.
fn encode_ops(ops: &[Op]) -> Vec<u32> {
    let kind = |kind| match kind {
        OpKind::Write => 0,
        OpKind::Read => 1,
        OpKind::Literal => 2,
    };
    ops.iter().flat_map(|op| [kind(op.kind) | u32::from(op.silent) << 2, op.count]).collect()
}

fn decode_ops(numbers: &[u32]) -> Option<Vec<Op>> {
    let (pairs, rest) = numbers.as_chunks::<2>();
    if !rest.is_empty() {
        return None;
    }
    let decode = |&[kind, count]: &[u32; 2]| {
        let silent = kind & 4 != 0;
        let kind = match kind & !4 {
            0 => OpKind::Write,
            1 => OpKind::Read,
            2 => OpKind::Literal,
            _ => return None,
        };
        Some(Op { kind, count, silent })
    };
    pairs.iter().map(decode).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_is_told_how_long_the_replies_will_probably_be() {
        let expected = |(room, usual_room)| {
            let mut segment = Segment::of(Request { room, ..Request::default() });
            segment.usual_room = usual_room;
            segment.request_message().expected_bytes
        };
        let (free, crowded) = (FREE_ROOM_BYTES, UNCOUNTED_BYTES_MAX);
        let rooms = [(free, 100), (free, 5000), (crowded, 5000), (1 << 20, 100)];
        assert_eq!(rooms.map(expected), [0, 5000, 0, 1 << 20]);
    }

    #[test]
    fn operations_survive_the_wire() {
        let ops = [
            Op { kind: OpKind::Write, count: 3, silent: false },
            Op { kind: OpKind::Literal, count: 5, silent: false },
            Op { kind: OpKind::Read, count: u32::MAX, silent: true },
        ];
        assert_eq!(decode_ops(&encode_ops(&ops)).as_deref(), Some(&ops[..]));
    }

    #[test]
    fn an_outcome_of_a_newer_version_is_not_taken_for_not_executed() {
        let said = |bytes: &[u8]| outcome_of(&proto::ExecuteResponse::decode(bytes).unwrap());
        // Field 1 is the request's id, field 2 the outcome. Version 0.1.0 omits a 0.
        assert_eq!(said(b"\x08\x07"), proto::Outcome::NotLeader);
        assert_eq!(said(b"\x08\x07\x10\x05"), proto::Outcome::NotExecuted);
        assert_eq!(said(b"\x08\x07\x10\x60"), proto::Outcome::Unknown);
        let not_executed = proto::ExecuteResponse {
            id: 7,
            outcome: proto::Outcome::NotExecuted.into(),
            ..proto::ExecuteResponse::default()
        };
        assert_eq!(not_executed.encode_to_vec(), b"\x08\x07\x10\x05");
    }

    #[test]
    fn records_that_only_a_leader_creates_are_refused() {
        let (mut effects, mut ready) = (EntryWriter::default(), EntryWriter::default());
        effects.effects(&keyspace::entry::Effects::default());
        ready.ready(0, b"k");
        for (records, is_write) in [(&effects, true), (&effects, false), (&ready, true)] {
            let mut message = ExecuteRequest { resp: 2, ..ExecuteRequest::default() };
            message.ops = vec![u32::from(!is_write), 1];
            let field = if is_write { &mut message.writes } else { &mut message.reads };
            *field = records.raw().to_vec().into();
            let refusal = decode_request(message, (None, None)).err();
            assert_eq!(refusal, Some("a record that only a leader creates"));
        }
    }

    proptest::proptest! {
        #[test]
        fn no_message_makes_decoding_panic(
            ops in proptest::collection::vec(0..5_u32, 0..5),
            writes in proptest::collection::vec(0..8_u8, 0..12),
            is_watched: bool,
        ) {
            let message = ExecuteRequest { resp: 2, ops, writes: writes.into(), ..ExecuteRequest::default() };
            if let Ok(segment) = decode_request(message, (None, is_watched.then(Arc::default))) {
                segment.request.each_command(&mut |_| {});
                assert_eq!(segment.request.parts().count() > 0, segment.request.ops.iter().any(|op| op.count > 0 || op.kind == OpKind::Literal));
            }
        }
    }

    #[test]
    fn malformed_operations_are_refused() {
        assert_eq!(decode_ops(&[0]), None);
        assert_eq!(decode_ops(&[3, 1]), None);
        assert_eq!(decode_ops(&[8, 1]), None);
    }

    #[test]
    fn scripts_without_a_user_are_unrestricted_only_if_the_sender_says_so() {
        let user = |request: ExecuteRequest| {
            script_user(&request).map(|script| (script.user.name, script.user.id))
        };
        let unrestricted =
            || ExecuteRequest { scripts_unrestricted: true, ..ExecuteRequest::default() };
        assert_eq!(user(unrestricted()), None);
        assert_eq!(user(ExecuteRequest::default()), Some((Vec::new(), u64::MAX)));
        let script_user = Some(proto::User { name: "ann".into(), id: 4 });
        let named = ExecuteRequest { script_user, ..unrestricted() };
        assert_eq!(user(named), Some((b"ann".to_vec(), 4)));
    }

    #[test]
    fn replies_too_long_for_a_message_become_errors() {
        let mut segment = Segment::default();
        segment.request.write(0, &[b"incr", b"n"], false);
        segment.request.literal(&Reply::OK, Protocol::Resp2);
        segment.request.read(0, &[b"get", b"k"], false);
        let replies = b":1\r\n+OK\r\n$4\r\nlong\r\n";
        segment.response.out.extend_from_slice(replies);
        segment.limit_replies(replies.len(), &Metrics::default());
        assert_eq!(&*segment.response.out.joined(), replies);
        segment.limit_replies(replies.len() - 1, &Metrics::default());
        let wanted = format!("-{REPLIES_TOO_LONG}\r\n+OK\r\n-{REPLIES_TOO_LONG}\r\n");
        assert_eq!(&*segment.response.out.joined(), wanted.as_bytes());
    }
}

//! Describes commands, replies and messages in a few words.

use std::fmt::Write as _;

use super::transaction;
use crate::client::{Exchange, Kind, Request};
use crate::grpc::{PeerMessage, batches, commands, records_of};
use proto::forward::{ExecuteResponse, Outcome};
use proto::{migrate, raft};

/// Commands whose arguments and replies may be secrets; their values are never shown. ONCE can contain any of the
/// others.
const SECRET: [&str; 6] = ["auth", "hello", "acl", "config", "migrate", "once"];

/// Commands whose first argument is a subcommand.
const CONTAINERS: [&str; 16] = [
    "acl", "client", "cluster", "command", "config", "debug", "function", "latency", "memory",
    "module", "object", "pubsub", "script", "slowlog", "xgroup", "xinfo",
];

/// Beginnings of errors that contain nothing that a client sent. Other errors may repeat arguments, and
/// scripts can return any text.
const ERRORS: [&str; 41] = [
    "BUSY Redis is busy running a script",
    "BUSYGROUP Consumer Group name already exists",
    "BUSYKEY Target key name already exists",
    "CLUSTERDOWN A key is locked by a transaction across shards",
    "CLUSTERDOWN Hash slot not served",
    "CLUSTERDOWN The client closed its connection while the command waited",
    "CLUSTERDOWN The shard has no leader: the command was not executed",
    "CROSSSLOT Keys in request don't hash to the same slot",
    "ERR DISCARD without MULTI",
    "ERR EXEC without MULTI",
    "ERR Protocol error",
    "ERR increment or decrement would overflow",
    "ERR index out of range",
    "ERR max number of clients reached",
    "ERR no such key",
    "ERR syntax error",
    "ERR unknown command",
    "ERR unknown subcommand",
    "ERR value is not a valid float",
    "ERR value is not an integer or out of range",
    "ERR value is out of range",
    "ERR wrong number of arguments",
    "EXECABORT Transaction discarded",
    "NOAUTH Authentication required",
    "NOGROUP No such",
    "NOPERM No permissions to access a channel",
    "NOPERM No permissions to access a key",
    "NOPERM User",
    // From nodes of version 0.1.
    "NOPERM this user has no permissions",
    "NOSCRIPT No matching script",
    "OOM command not allowed",
    "TRYAGAIN Multiple keys request during rehashing of slot",
    "TRYAGAIN the slot is moving to another shard",
    "UNBLOCKED client unblocked via CLIENT UNBLOCK",
    "TRYAGAIN slots have begun to move to a second shard: the command was not executed",
    "UNKNOWN leadership was lost before a quorum acknowledged the command",
    "UNKNOWN no quorum of the shard's replicas answers its leader",
    "UNKNOWN some shards executed their part of the command",
    "UNKNOWN the shard's leader does not answer",
    "WRONGPASS invalid username-password pair",
    "WRONGTYPE Operation against a key holding the wrong kind of value",
];

/// The id of the group that replicates the topology.
const META_GROUP: u32 = u32::MAX;

/// Batches of transactions that are named in the line of an append; more would not fit a terminal.
const BATCHES_NAMED_MAX: usize = 3;

/// A command with its key, and if `values` with its other arguments.
pub fn request(request: &Request, values: bool) -> String {
    let values = values && !is_among(request, &SECRET);
    let (key, container) = (request.key_index(), is_among(request, &CONTAINERS));
    let mut text = printable(request.name().as_bytes());
    let mut hidden = request.args - 1;
    for index in 1..request.args as usize {
        let Some(arg) = request.arg(index) else { break };
        if values || Some(index) == key || (index == 1 && container) {
            let more = if request.is_whole(index) { "" } else { "…" };
            let _ = write!(text, " {}{more}", printable(arg));
            hidden -= 1;
        }
    }
    match hidden {
        0 => {}
        1 => text.push_str(" +1 arg"),
        count => {
            let _ = write!(text, " +{count} args");
        }
    }
    text
}

fn is_among(request: &Request, list: &[&str]) -> bool {
    list.iter().any(|word| request.is(0, word))
}

/// A command; an EXEC with the commands that it executed.
pub fn command(exchange: &Exchange, values: bool) -> String {
    let mut text = request(&exchange.request, values);
    for (index, queued) in exchange.queued.iter().enumerate() {
        text.push_str(if index == 0 { " of " } else { ", " });
        text.push_str(&request(queued, values));
    }
    let executed = exchange.reply.as_ref().map_or(0, |reply| reply.length);
    if exchange.queued.len() as u64 > 0 && executed > exchange.queued.len() as u64 {
        text.push_str(", ...");
    }
    text
}

/// A command's reply, if there is one. Strings, and errors that may repeat the client's arguments, are shown
/// only if `values`.
pub fn reply(exchange: &Exchange, values: bool) -> Option<String> {
    let reply = exchange.reply.as_ref()?;
    let values = values && !is_among(&exchange.request, &SECRET);
    let text = || printable(&reply.text);
    Some(match reply.kind {
        Kind::Error if !values && !reply.text.starts_with(b"MOVED ") => {
            let known = ERRORS.iter().find(|known| reply.text.starts_with(known.as_bytes()));
            known.map_or_else(|| "an error".to_owned(), |known| printable(known.as_bytes()))
        }
        Kind::Status | Kind::Error | Kind::Integer | Kind::Other => text(),
        Kind::Bulk if values && (reply.text.len() as u64) < reply.length => text() + "…",
        Kind::Bulk if values => text(),
        Kind::Bulk => count_of(reply.length, "byte"),
        Kind::Null => "nil".to_owned(),
        Kind::Array | Kind::Push => count_of(reply.length, "value"),
        Kind::Map => count_of(reply.length, "pair"),
    })
}

/// A number with its noun.
pub(super) fn count_of(count: u64, what: &str) -> String {
    format!("{count} {what}{}", if count == 1 { "" } else { "s" })
}

/// The address in a MOVED reply.
pub fn moved_to(exchange: &Exchange) -> Option<&str> {
    let reply = exchange.reply.as_ref().filter(|reply| reply.kind == Kind::Error)?;
    let text = std::str::from_utf8(&reply.text).ok()?;
    text.strip_prefix("MOVED ")?.split(' ').nth(1)
}

/// Bytes as text, with escapes for what is not printable.
pub fn printable(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.is_empty() && !text.contains([' ', '"']) => {
            text.escape_debug().to_string()
        }
        Ok(text) => format!("{text:?}"),
        Err(_) => format!("\"{}\"", bytes.escape_ascii()),
    }
}

/// Replaces control characters, which a terminal could take for commands.
pub fn without_control_characters(text: &str) -> String {
    text.replace(char::is_control, "\u{fffd}")
}

/// A group's name in the output.
pub fn group(group: Option<u32>) -> String {
    match group {
        None => "?".to_owned(),
        Some(META_GROUP) => "meta".to_owned(),
        Some(shard) => format!("s{shard}"),
    }
}

/// A message between nodes.
pub fn message(message: &PeerMessage) -> String {
    match message {
        PeerMessage::Append(append) if append.entries.is_empty() => {
            format!("heartbeat {}", term(append.vote))
        }
        PeerMessage::Append(append) => appended_entries(append),
        PeerMessage::Appended(reply) => append_reply(reply),
        PeerMessage::Vote { request, pre } => {
            let what = if *pre { "request pre-vote," } else { "request vote," };
            let last = request.last.unwrap_or_default();
            let handover = if request.transfer { ", leadership transfer" } else { "" };
            format!("{what} {}, log ends at {}{handover}", term(request.vote), last.index)
        }
        PeerMessage::Voted(reply) => {
            let word = if reply.granted { "vote granted" } else { "vote denied" };
            format!("{word}, {}", term(reply.vote))
        }
        PeerMessage::Transfer(request) => {
            format!("transfer leadership, {}, to node {}", term(request.from), request.to)
        }
        PeerMessage::Transferred(reply) if reply.refusal.is_empty() => "accepted".to_owned(),
        PeerMessage::Transferred(reply) => format!("refused: {}", reply.refusal),
        PeerMessage::Snapshot(part) => snapshot_part(part),
        PeerMessage::Installed(reply) => format!("installed, {}", term(reply.vote)),
        PeerMessage::Execute(part) if part.whole_bytes > 0 => {
            format!("forward #{}: part of a request", part.id)
        }
        PeerMessage::Executed(part) if part.is_part => {
            format!("forward #{}: part of a response", part.id)
        }
        PeerMessage::Execute(execute) if !execute.step.is_empty() => {
            format!("step #{}: {}", execute.id, transaction::step(&execute.step))
        }
        PeerMessage::Execute(execute) => {
            let parts = [(records(&execute.writes), "write"), (records(&execute.reads), "read")];
            let parts = parts.into_iter().filter(|(count, _)| *count > 0);
            let parts: Vec<String> = parts.map(|(count, what)| count_of(count, what)).collect();
            format!("forward #{}: {}", execute.id, parts.join(", "))
        }
        PeerMessage::Executed(executed) if executed.id == 0 => "keep-alive".into(),
        PeerMessage::Executed(executed) if !executed.answer.is_empty() => {
            format!("step #{}: {}", executed.id, transaction::answer(&executed.answer))
        }
        PeerMessage::Executed(executed) => forward_outcome(executed),
        PeerMessage::Leader(leader) => {
            format!("node {} leads in term {}", leader.node, leader.term)
        }
        PeerMessage::Publish(publish) => format!("publish, {} bytes", publish.message.len()),
        PeerMessage::Parcel(parcel) if parcel.letters.is_empty() => "keep-alive".into(),
        PeerMessage::Parcel(parcel) => format!("publish, {} bytes", parcel.letters.len()),
        PeerMessage::Receipt(receipt) => match receipt.subscribed.len() {
            0 => format!("delivered up to byte {}", receipt.offset),
            names => format!("subscribers of {}", count_of(names as u64, "channel")),
        },
        PeerMessage::Step(step) => {
            format!("slot migration: step for s{}, {} bytes", step.shard, step.step.len())
        }
        PeerMessage::StepAnswer(response) => step_answer(response),
        PeerMessage::Topology(topology) => format!("topology of epoch {}", topology.epoch),
        PeerMessage::Opaque => "message".to_owned(),
    }
}

fn forward_outcome(executed: &ExecuteResponse) -> String {
    let outcome = match Outcome::try_from(executed.outcome).unwrap_or(Outcome::Unknown) {
        Outcome::NotExecuted | Outcome::NotLeader => "not executed: does not lead",
        Outcome::Done => "done",
        Outcome::Unknown => "unknown whether executed",
        Outcome::Parked => "blocked, waits for a key",
        Outcome::Moved => "not executed: slots moved",
        Outcome::Locked => "not executed: a transaction has locked a key",
        Outcome::SpansShards => "not executed: needs a transaction across shards",
        Outcome::Partial => "answered as far as the sender has room",
        Outcome::TooLong => "not executed: has to be sent in pieces",
        Outcome::NoMemory => "not executed: too little memory",
    };
    let entry = match executed.index {
        0 => String::new(),
        index => format!(", entry {index}"),
    };
    format!("forward #{}: {outcome}{entry}", executed.id)
}

fn term(vote: Option<raft::Vote>) -> String {
    format!("term {}", vote.unwrap_or_default().term)
}

fn appended_entries(append: &raft::AppendRequest) -> String {
    let indexes = || append.entries.iter().filter_map(|entry| entry.id).map(|id| id.index);
    let (first, last) = (indexes().next().unwrap_or(0), indexes().last().unwrap_or(0));
    let entries =
        if first == last { format!("entry {first}") } else { format!("entries {first}-{last}") };
    let commands = match count_commands(append) {
        0 => String::new(),
        count => format!(", {}", count_of(count, "command")),
    };
    format!("append {}, {entries}{commands}{}", term(append.vote), appended_batches(append))
}

fn appended_batches(append: &raft::AppendRequest) -> String {
    let all: Vec<_> = payloads(append).flat_map(batches).collect();
    let mut text = String::new();
    for record in all.iter().take(BATCHES_NAMED_MAX) {
        let _ = write!(text, ", {}", transaction::record(record));
    }
    match all.len().saturating_sub(BATCHES_NAMED_MAX) {
        0 => text,
        1 => text + ", 1 more batch",
        more => format!("{text}, {more} more batches"),
    }
}

fn payloads(append: &raft::AppendRequest) -> impl Iterator<Item = &[u8]> {
    append.entries.iter().filter_map(|entry| match &entry.body {
        Some(raft::entry::Body::Payload(payload)) => Some(&payload[..]),
        _ => None,
    })
}

/// The number of commands in the entries of an append.
pub fn count_commands(append: &raft::AppendRequest) -> u64 {
    let mut count = 0;
    for payload in payloads(append) {
        // The meta group's entries hold no commands.
        let _ = commands(payload, &mut |commands, _| count += commands);
    }
    count
}

fn append_reply(reply: &raft::AppendReply) -> String {
    use raft::append_reply::Outcome;
    match &reply.outcome {
        Some(Outcome::Matched(matched)) => {
            format!("has all up to {}", matched.upto.unwrap_or_default().index)
        }
        Some(Outcome::Conflict(id)) => format!("lacks entry {} of term {}", id.index, id.term),
        Some(Outcome::HigherVote(vote)) => format!("voted in {}", term(Some(*vote))),
        None => "no answer".to_owned(),
    }
}

fn snapshot_part(part: &raft::SnapshotPart) -> String {
    match &part.part {
        Some(raft::snapshot_part::Part::Head(head)) => {
            let manifest = head.manifest.clone().unwrap_or_default();
            let last = manifest.last.unwrap_or_default();
            format!("snapshot up to entry {}, {} units", last.index, manifest.units.len())
        }
        Some(raft::snapshot_part::Part::Chunk(chunk)) => {
            format!(
                "snapshot: unit {}, chunk {}, {} bytes",
                chunk.unit,
                chunk.number,
                chunk.data.len()
            )
        }
        None => "snapshot: nothing".to_owned(),
    }
}

fn step_answer(response: &migrate::StepResponse) -> String {
    use migrate::step_response::Answer;
    match &response.answer {
        Some(Answer::Standing(standing)) => {
            let stage = standing.stage().as_str_name().to_lowercase();
            format!("slot migration: {stage}, next chunk {}", standing.next_chunk)
        }
        Some(Answer::NotLeader(_)) => "slot migration: does not lead".to_owned(),
        Some(Answer::Refused(why)) => format!("slot migration: refused, {why}"),
        None => "slot migration: no answer".to_owned(),
    }
}

/// The number of commands in forwarded records.
pub(super) fn records(records: &[u8]) -> u64 {
    let mut count = 0;
    let _ = records_of(records, &mut |commands, _| count += commands);
    count
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::ClientLink;
    use crate::tcp::Piece;

    fn exchange(command: &str, answer: &str) -> Exchange {
        let mut link = ClientLink::from_start();
        let mut seen = None;
        let mut emit = |exchange| seen = Some(exchange);
        link.sent(Piece::Bytes(format!("{command}\r\n").as_bytes()), 0, true, &mut emit);
        link.received(Piece::Bytes(format!("{answer}\r\n").as_bytes()), 0, &mut emit);
        seen.unwrap()
    }

    #[test]
    fn replies_do_not_reveal_hidden_arguments() {
        for (command, answer, values, expected) in [
            ("GET k", "$1\r\nv", true, "v"),
            ("ACL GENPASS", "$6\r\nsecret", true, "6 bytes"),
            ("ACL SETUSER u x", "-ERR Error in ACL SETUSER modifier 'x'", true, "an error"),
            ("EXPIRE k 9 x", "-ERR Unsupported option x", false, "an error"),
            ("EXPIRE k 9 x", "-ERR Unsupported option x", true, "ERR Unsupported option x"),
            ("GET", "-ERR syntax error", false, "ERR syntax error"),
            ("GET k", "-MOVED 1 10.0.0.2:6379", false, "MOVED 1 10.0.0.2:6379"),
        ] {
            let message = reply(&exchange(command, answer), values).unwrap();
            assert_eq!(message.trim_matches('"'), expected, "{command}");
        }
    }

    #[test]
    fn a_mistyped_auth_shows_no_password() {
        let answer = "-ERR unknown command 'AUHT', with args beginning with: 'x' ";
        let exchange = exchange("AUHT x", answer);
        assert_eq!(request(&exchange.request, true), "AUHT +1 arg");
        assert_eq!(reply(&exchange, true).unwrap(), r#""ERR unknown command""#);
    }

    #[test]
    fn control_characters_in_a_command_are_escaped() {
        let exchange = exchange("*1\r\n$5\r\n\x1b[2J\n", "+OK");
        assert_eq!(request(&exchange.request, false), r"\u{1b}[2J\n");
    }
}

//! Events as JSON objects. Fields may be added, but never renamed or removed.

use serde_json::{Map, Value, json};

use super::{describe, text};
use crate::client::{Exchange, Kind};
use crate::grpc::{PeerEvent, PeerMessage, last_index, matched_index};
use crate::names::Names;
use crate::tcp::End;
use crate::wire::{Event, What};
use proto::raft;

/// An event as an object.
pub fn object(event: &Event, names: &Names, style: text::Style, redirected: Option<&str>) -> Value {
    let ends = &event.ends;
    let server = names.at(ends.server);
    let mut fields = match &event.what {
        What::Command(exchange) => command(exchange, style.values),
        What::Peer(seen) => peer(event, seen, names),
        What::Opaque => object_of(json!({ "kind": "opaque" })),
    };
    let mut put = |name: &str, value: Value| fields.insert(name.to_owned(), value);
    put("time_us", ((event.time_ns + style.unix_offset_ns) / 1000).into());
    put("node", names.of(ends.server).as_ref().into());
    put("caller", ends.caller.to_string().into());
    put("caller_name", names.of(ends.caller).as_ref().into());
    put("end", if ends.end == End::Server { "server" } else { "caller" }.into());
    if let Some(named) = server {
        put("shard", named.shard.into());
    }
    if let Some(by) = redirected {
        put("redirected_by", by.into());
    }
    Value::Object(fields)
}

fn object_of(value: Value) -> Map<String, Value> {
    match value {
        Value::Object(fields) => fields,
        _ => Map::new(),
    }
}

fn command(exchange: &Exchange, values: bool) -> Map<String, Value> {
    let Exchange { request, queued, reply, asked_ns, answered_ns } = exchange;
    let mut fields = object_of(json!({
        "kind": "command",
        "command": request.name(),
        "text": describe::request(request, values),
        "key": request.key().map(String::from_utf8_lossy),
        "slot": request.slot(),
        "latency_us": (answered_ns - asked_ns) as f64 / 1e3,
        "request_bytes": request.bytes,
    }));
    if !queued.is_empty() {
        let texts: Vec<String> = queued.iter().map(|r| describe::request(r, values)).collect();
        fields.insert("executed".to_owned(), texts.into());
    }
    if let Some(reply) = reply {
        let kind = match reply.kind {
            Kind::Status => "status",
            Kind::Error if describe::moved_to(exchange).is_some() => "redirect",
            Kind::Error => "error",
            Kind::Integer => "integer",
            Kind::Bulk => "bulk",
            Kind::Null => "null",
            Kind::Array => "array",
            Kind::Map => "map",
            Kind::Push => "push",
            Kind::Other => "other",
        };
        fields.insert("reply".to_owned(), kind.into());
        fields.insert("reply_text".to_owned(), describe::reply(exchange, values).into());
        fields.insert("reply_bytes".to_owned(), reply.bytes.into());
    }
    fields
}

fn peer(event: &Event, seen: &PeerEvent, names: &Names) -> Map<String, Value> {
    let (PeerEvent::Message { call, latency_ns, .. } | PeerEvent::End { call, latency_ns, .. }) =
        seen;
    let (from, to) = text::nodes(call, &event.ends, names);
    let mut fields = object_of(json!({
        "method": call.method.name(),
        "from": &*from,
        "to": &*to,
        "group": call.group.map(|group| describe::group(Some(group))),
        "latency_us": latency_ns.map(|ns| ns as f64 / 1e3),
    }));
    let more = match seen {
        PeerEvent::Message { message, bytes, .. } => {
            fields.extend(details(message));
            json!({
                "kind": "message",
                "request": text::is_request(message),
                "text": describe::message(message),
                "bytes": bytes,
            })
        }
        PeerEvent::End { status, message, .. } => {
            json!({ "kind": "call", "status": status, "status_text": message })
        }
    };
    fields.extend(object_of(more));
    fields
}

/// The numbers in Raft's messages.
fn details(message: &PeerMessage) -> Map<String, Value> {
    let vote = |vote: Option<raft::Vote>| vote.unwrap_or_default();
    object_of(match message {
        PeerMessage::Append(append) => json!({
            "term": vote(append.vote).term,
            "leader": vote(append.vote).node,
            "entries": append.entries.len(),
            "first": append.entries.first().and_then(|entry| entry.id).map(|id| id.index),
            "last": last_index(append),
            "committed": append.committed.map(|id| id.index),
            "commands": describe::count_commands(append),
        }),
        PeerMessage::Appended(reply) => json!({ "matched": matched_index(reply) }),
        PeerMessage::Vote { request, pre } => json!({
            "term": vote(request.vote).term,
            "candidate": vote(request.vote).node,
            "pre": pre,
        }),
        PeerMessage::Voted(reply) => {
            json!({ "granted": reply.granted, "term": vote(reply.vote).term })
        }
        PeerMessage::Execute(execute) if !execute.step.is_empty() => {
            json!({ "id": execute.id, "batch": super::transaction::batch_of_step(&execute.step) })
        }
        PeerMessage::Execute(execute) => json!({ "id": execute.id }),
        PeerMessage::Executed(executed) => json!({ "id": executed.id, "entry": executed.index }),
        _ => json!({}),
    })
}

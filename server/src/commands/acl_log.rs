//! ACL LOG, which at a single Redis joins the logs of all nodes.

use keyspace::Args;
use resp::Reply;

use super::errors;
use super::everywhere::{Everywhere, Gathered};
use crate::acl::{Context, Entry, Event, Reason};
use crate::node::Node;

/// The default number of entries, as in Redis.
const DEFAULT_COUNT: usize = 10;

/// By their numbers.
const REASONS: [(Reason, &str); 4] = [
    (Reason::Command, "command"),
    (Reason::Key, "key"),
    (Reason::Channel, "channel"),
    (Reason::Auth, "auth"),
];
const CONTEXTS: [(Context, &str); 3] =
    [(Context::Toplevel, "toplevel"), (Context::Multi, "multi"), (Context::Lua, "lua")];

pub(super) const LOG: Everywhere = Everywhere { here, join };

/// How many entries are wanted; `None`: RESET.
fn wanted(args: Args<'_>) -> Result<Option<usize>, Reply<'static>> {
    match args[2..] {
        [] => Ok(Some(DEFAULT_COUNT)),
        [word] if word.eq_ignore_ascii_case(b"RESET") => Ok(None),
        [count] => Ok(Some(usize::try_from(errors::integer(count)?).unwrap_or(0))),
        _ => Err(errors::wrong_form("ACL", args)),
    }
}

fn here(node: &Node, _: u64, args: Args<'_>) -> Reply<'static> {
    let mut log = node.acl.log.lock();
    match wanted(args) {
        Ok(Some(count)) => Reply::Array(log.newest(count).into_iter().map(packed).collect()),
        Ok(None) => {
            log.reset();
            Reply::OK
        }
        Err(error) => error,
    }
}

fn join(node: &Node, args: Args<'_>, gathered: Gathered) -> Reply<'static> {
    let Ok(Some(count)) = wanted(args) else { return Reply::OK };
    let items = |reply| if let Reply::Array(items) = reply { items } else { Vec::new() };
    let mut entries: Vec<Entry> =
        gathered.replies.into_iter().flat_map(items).filter_map(|it| unpacked(&it)).collect();
    if node.pubsub.is_shared() {
        entries = Entry::joined(entries);
        entries.truncate(count.min(node.config.settings.acllog_len_max()));
    }
    Reply::Array(entries.into_iter().map(shown).collect())
}

fn number(number: u64) -> Reply<'static> {
    Reply::Integer(i64::try_from(number).unwrap_or(i64::MAX))
}

fn bulk(bytes: impl Into<Vec<u8>>) -> Reply<'static> {
    Reply::Bulk(bytes.into().into())
}

/// An entry on its way to the client's node.
fn packed(Entry { id, count, first_at_ms, latest }: Entry) -> Reply<'static> {
    let Event { reason, context, object, username, at_ms, client } = latest;
    let numbers = [id, count, first_at_ms, at_ms, reason as u64, context as u64].map(number);
    Reply::Array(numbers.into_iter().chain([object, username, client.into()].map(bulk)).collect())
}

fn unpacked(reply: &Reply<'_>) -> Option<Entry> {
    let Reply::Array(fields) = reply else { return None };
    let number = |index: usize| match fields.get(index)? {
        Reply::Integer(number) => u64::try_from(*number).ok(),
        _ => None,
    };
    let bytes = |index: usize| match fields.get(index)? {
        Reply::Bulk(bytes) => Some(bytes.to_vec()),
        _ => None,
    };
    let latest = Event {
        at_ms: number(3)?,
        reason: REASONS.get(number(4)? as usize)?.0,
        context: CONTEXTS.get(number(5)? as usize)?.0,
        object: bytes(6)?,
        username: bytes(7)?,
        client: String::from_utf8(bytes(8)?).ok()?,
    };
    Some(Entry { id: number(0)?, count: number(1)?, first_at_ms: number(2)?, latest })
}

fn shown(Entry { id, count, first_at_ms, latest }: Entry) -> Reply<'static> {
    let age = base::unix_ms().saturating_sub(latest.at_ms) as f64 / 1000.0;
    Reply::Map(vec![
        (bulk("count"), number(count)),
        (bulk("reason"), bulk(REASONS[latest.reason as usize].1)),
        (bulk("context"), bulk(CONTEXTS[latest.context as usize].1)),
        (bulk("object"), bulk(latest.object)),
        (bulk("username"), bulk(latest.username)),
        (bulk("age-seconds"), Reply::Double(age)),
        (bulk("client-info"), bulk(latest.client)),
        (bulk("entry-id"), number(id)),
        (bulk("timestamp-created"), number(first_at_ms)),
        (bulk("timestamp-last-updated"), number(latest.at_ms)),
    ])
}

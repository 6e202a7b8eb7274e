//! CLIENT INFO, LIST and KILL, and the description of a client.
//!
//! Leaves out the filters that select clients (`client_filter`).

use std::fmt::Write as _;
use std::sync::atomic::Ordering;

use keyspace::Args;
use keyspace::command::{Arg, ArgKind};
use resp::Reply;

use super::client_filter::{ClientCommand, ClientFilter, FILTERS, Known};
use super::{Scope, registry};
use crate::session::{Client, TrackingFlag};

/// The arguments of CLIENT KILL.
pub(super) const KILL_ARGS: &[Arg] = &[Arg::new(
    "filter",
    ArgKind::OneOf(&[
        Arg::new("ip:port", ArgKind::String),
        Arg::new("new-format", ArgKind::OneOf(FILTERS)).multiple(),
    ]),
)];

/// CLIENT INFO
pub(super) fn info(scope: &mut Scope<'_>, _: Args<'_>) -> Reply<'static> {
    Reply::Verbatim("txt", line(&scope.session.client, "client|info", scope.now_ms).into())
}

/// CLIENT LIST [filter value ...]
pub(super) fn list(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    let filter = match parse_filter(scope, ClientCommand::List, args) {
        Ok(filter) => filter,
        Err(error) => return error,
    };
    let me = scope.session.client.id;
    let mut lines = String::new();
    for client in scope.node.clients.all() {
        let is_skipped = filter.skip_me == Some(true) && client.id == me;
        if filter.matches(&client, scope.now_ms) && !is_skipped {
            // This client's last command is recorded only at the end of its turn.
            let command = match client.last_command() {
                _ if client.id == me => "client|list",
                Some(spec) => registry::full_name(spec),
                None => "NULL",
            };
            lines.push_str(&line(&client, command, scope.now_ms));
        }
    }
    Reply::Verbatim("txt", lines.into())
}

/// CLIENT KILL addr:port, or CLIENT KILL with filters.
pub(super) fn kill(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    let old_form = args.len() == 3;
    let filter = match old_form {
        true => Ok(ClientFilter::of_addr(args[2])),
        false => parse_filter(scope, ClientCommand::Kill, args),
    };
    let filter = match filter {
        Ok(filter) => filter,
        Err(error) => return error,
    };
    let me = scope.session.client.id;
    let mut killed = 0;
    for client in scope.node.clients.all() {
        let is_skipped = filter.skip_me != Some(false) && client.id == me;
        if !filter.matches(&client, scope.now_ms) || is_skipped {
            continue;
        }
        killed += 1;
        if client.id == me {
            // The reply must be sent before the connection closes.
            scope.session.closing = true;
        } else {
            client.kill();
        }
    }
    match (old_form, killed) {
        (true, 0) => Reply::error("ERR No such client"),
        (true, _) => Reply::OK,
        (false, _) => Reply::Integer(killed),
    }
}

fn parse_filter(
    scope: &Scope<'_>,
    command: ClientCommand,
    args: Args<'_>,
) -> Result<ClientFilter, Reply<'static>> {
    let users = scope.node.acl.users();
    let databases = scope.node.router.databases();
    let known = Known { is_user: &|name| users.get(name).is_some(), databases };
    ClientFilter::parse(command, &args[2..], &known)
}

/// The description of a client for ACL LOG.
pub fn client_line(client: &Client, command: &str) -> String {
    line(client, command, base::unix_ms()).trim_end().to_owned()
}

/// The description of a client: one line with Redis' fields.
fn line(client: &Client, command: &str, now_ms: u64) -> String {
    let seconds_since = |ms: u64| now_ms.saturating_sub(ms) / 1000;
    let read = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
    let names = client.names();
    let query_bytes = read(&client.query_bytes);
    let output_bytes = read(&client.output_bytes);
    let mut line = String::with_capacity(320);
    let text = String::from_utf8_lossy;
    // Writing to a String cannot fail.
    let _ = writeln!(
        line,
        "id={} addr={} laddr={} fd={} name={} age={} idle={} flags={} db={} sub={} psub={} ssub={} \
         multi={} watch={} qbuf={} qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl={} oll=0 \
         omem={} tot-mem={} events={} cmd={} user={} redir={} resp={} lib-name={} lib-ver={}",
        client.id,
        client.addr,
        client.laddr,
        client.fd(),
        text(&names.name),
        seconds_since(client.connected_at_ms),
        seconds_since(read(&client.last_active_ms)),
        flags(client),
        client.db.load(Ordering::Relaxed),
        client.subscriptions[0].load(Ordering::Relaxed),
        client.subscriptions[1].load(Ordering::Relaxed),
        client.subscriptions[2].load(Ordering::Relaxed),
        client.multi_len.load(Ordering::Relaxed),
        client.watch_len.load(Ordering::Relaxed),
        query_bytes,
        output_bytes,
        output_bytes,
        query_bytes + output_bytes,
        if output_bytes > 0 { "rw" } else { "r" },
        command,
        text(&client.user().name),
        match client.tracking(TrackingFlag::On) {
            true => i64::try_from(read(&client.redirect)).unwrap_or(i64::MAX),
            false => -1,
        },
        client.resp.load(Ordering::Relaxed),
        text(&names.lib_name),
        text(&names.lib_ver),
    );
    line
}

/// The flags as Redis' letters; `N` if none is set.
pub(super) fn flags(client: &Client) -> String {
    let letters = [
        ('O', client.monitors.load(Ordering::Relaxed)),
        ('P', client.listens()),
        ('x', client.multi_len.load(Ordering::Relaxed) >= 0),
        ('b', client.is_blocked()),
        ('t', client.tracking(TrackingFlag::On)),
        ('R', client.tracking(TrackingFlag::BrokenRedirect)),
        ('B', client.tracking(TrackingFlag::Bcast)),
        ('r', client.readonly.load(Ordering::Relaxed)),
        ('e', client.no_evict.load(Ordering::Relaxed)),
        ('T', client.no_touch.load(Ordering::Relaxed)),
    ];
    let set: String = letters.iter().filter(|(_, set)| *set).map(|(letter, _)| *letter).collect();
    if set.is_empty() { "N".into() } else { set }
}

#[cfg(test)]
mod tests {
    use super::super::testing::session;
    use super::*;
    use crate::session::Clients;

    #[tokio::test]
    async fn a_client_is_described_in_one_line_of_redis_fields() {
        let clients = Clients::default();
        let session = session(&clients, true).await;
        let client = &session.client;
        client.set_name(b"me".to_vec());
        client.set_library(|names| names.lib_name = b"redis-py".to_vec());
        client.no_evict.store(true, Ordering::Relaxed);
        let line = line(client, "get", 1_005_500);
        let (start, rest) = line.split_once(" fd=").unwrap();
        assert_eq!(start, format!("id=1 addr={} laddr={}", client.addr, client.laddr));
        let (_, rest) = rest.split_once(' ').unwrap();
        assert_eq!(
            rest,
            "name=me age=5 idle=5 flags=e db=0 sub=0 psub=0 ssub=0 multi=-1 watch=0 qbuf=0 \
             qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 omem=0 tot-mem=0 events=r \
             cmd=get user=default redir=-1 resp=2 lib-name=redis-py lib-ver=\n"
        );
    }
}

//! CLIENT INFO, LIST and KILL.
//!
//! Leaves out the filters that select clients (`client_filter`).

use std::collections::BTreeMap;

use base::unix_ms;
use keyspace::Args;
use keyspace::command::{Arg, ArgKind};
use resp::Reply;

use super::client_filter::{ClientCommand, ClientFilter, FILTERS, Known};
use super::everywhere::{self, Everywhere, Gathered};
use super::{Scope, registry};
use crate::node::Node;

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
    Reply::Verbatim("txt", scope.session.client.describe("client|info", scope.now_ms).into())
}

/// CLIENT LIST [filter value ...]
pub(super) const LIST: Everywhere = Everywhere { here: list, join: join_lists };

/// CLIENT KILL addr:port, or CLIENT KILL with filters.
pub(super) const KILL: Everywhere = Everywhere { here: kill, join: join_kills };

fn list(node: &Node, me: u64, args: Args<'_>) -> Reply<'static> {
    let filter = match parse_filter(node, ClientCommand::List, args) {
        Ok(filter) => filter,
        Err(error) => return error,
    };
    let (now_ms, mut lines) = (unix_ms(), String::new());
    for client in node.clients.all() {
        let is_skipped = filter.skip_me == Some(true) && client.id == me;
        if filter.matches(&client, now_ms) && !is_skipped {
            // This client's last command is recorded only at the end of its turn.
            let command = match client.last_command() {
                _ if client.id == me => "client|list",
                Some(spec) => registry::full_name(spec),
                None => "NULL",
            };
            lines.push_str(&client.describe(command, now_ms));
        }
    }
    Reply::Bulk(lines.into_bytes().into())
}

/// Oldest first, and a client that is moving between two nodes only once.
fn join_lists(_: &Node, _: Args<'_>, gathered: Gathered) -> Reply<'static> {
    let mut by_id = BTreeMap::new();
    for reply in &gathered.replies {
        let Reply::Bulk(lines) = reply else { continue };
        for line in String::from_utf8_lossy(lines).split_inclusive('\n') {
            let id = line
                .strip_prefix("id=")
                .and_then(|rest| rest.split(' ').next()?.parse::<u64>().ok());
            by_id.insert(id, line.to_owned());
        }
    }
    Reply::Verbatim("txt", by_id.into_values().collect::<String>().into())
}

fn kill(node: &Node, me: u64, args: Args<'_>) -> Reply<'static> {
    let filter = match args {
        [_, _, addr] => Ok(ClientFilter::of_addr(addr)),
        _ => parse_filter(node, ClientCommand::Kill, args),
    };
    let filter = match filter {
        Ok(filter) => filter,
        Err(error) => return error,
    };
    let (now_ms, mut killed) = (unix_ms(), 0);
    for client in node.clients.all() {
        let is_skipped = filter.skip_me != Some(false) && client.id == me;
        if !filter.matches(&client, now_ms) || is_skipped {
            continue;
        }
        killed += 1;
        match client.id == me {
            true => client.close_after_replies(),
            false => client.kill(),
        }
    }
    Reply::Integer(killed)
}

fn join_kills(node: &Node, args: Args<'_>, gathered: Gathered) -> Reply<'static> {
    let names_one = match args {
        [_, _, filter, _] => {
            filter.eq_ignore_ascii_case(b"ID") || filter.eq_ignore_ascii_case(b"ADDR")
        }
        _ => args.len() == 3,
    };
    if let Some(error) = gathered.incomplete().filter(|_| !names_one) {
        return error;
    }
    match (args, everywhere::at_its_node(node, args, gathered)) {
        ([_, _, _], Reply::Integer(0)) => Reply::error("ERR No such client"),
        ([_, _, _], Reply::Integer(_)) => Reply::OK,
        (_, killed) => killed,
    }
}

fn parse_filter(
    node: &Node,
    command: ClientCommand,
    args: Args<'_>,
) -> Result<ClientFilter, Reply<'static>> {
    let (users, databases) = (node.acl.users(), node.router.databases());
    let known = Known { is_user: &|name| users.get(name).is_some(), databases };
    ClientFilter::parse(command, &args[2..], &known)
}

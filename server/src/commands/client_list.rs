//! CLIENT INFO, LIST and KILL.
//!
//! Leaves out the filters that select clients (`client_filter`).

use keyspace::Args;
use keyspace::command::{Arg, ArgKind};
use resp::Reply;

use super::client_filter::{ClientCommand, ClientFilter, FILTERS, Known};
use super::{Scope, registry};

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
            lines.push_str(&client.describe(command, scope.now_ms));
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

//! The server's own commands, as rows like those of the keyspace's commands; one family per file.

use std::sync::Arc;

use futures::future::BoxFuture;
use keyspace::command::Flags;
use keyspace::{Args, Command, Run, Spec};
use resp::Reply;

use crate::node::Node;
use crate::session::Session;

mod acl;
mod acl_log;
mod auth;
mod client;
mod client_filter;
mod client_list;
mod client_tracking;
mod cluster;
mod cluster_scan;
mod cluster_view;
mod command;
mod command_log;
mod config;
mod connection;
mod debug;
mod describe;
#[cfg(test)]
mod docs;
mod errors;
mod everywhere;
pub mod figures;
mod hotkeys;
mod info;
mod info_commands;
mod info_keys;
mod latency;
mod lolwut;
mod lookup_errors;
mod memory;
mod module;
mod patterns;
mod psync;
mod pubsub;
mod refused;
mod refused_search;
mod registry;
mod replication;
mod sentinel;
mod server;
mod slot_stats;
#[cfg(test)]
pub(crate) mod testing;
mod transactions;

pub use config::set_for_peer;
pub use everywhere::{Everywhere, ask, needs_to_ask, run_for_peer, take_redirect};
pub use lookup_errors::{
    TOO_NEW, unknown_command, unknown_inner_command, unknown_subcommand, wrong_arity,
};
pub use pubsub::{in_subscribe_mode, need_of_post, subscribe_mode_error};
pub use registry::{catalog, lookup, totals};
pub use replication::{of_leader, wait_in_script};

/// Tips of commands that concern one node or connection: a client of a cluster sends them to all
/// nodes.
const EVERY_NODE: &[&str] = &["request_policy:all_nodes", "response_policy:all_succeeded"];

/// What a session command can read and change.
pub struct Scope<'a> {
    /// The client's own state.
    pub session: &'a mut Session,
    /// The node.
    pub node: &'a Arc<Node>,
    /// Unix time in milliseconds at the start of this turn.
    pub now_ms: u64,
}

/// A row of the server's command table.
#[derive(Clone, Copy)]
pub struct ServerCommand {
    /// The command's description.
    pub spec: Spec,
    /// The handler.
    pub run: ServerRun,
}

/// How a server command runs.
#[derive(Clone, Copy)]
pub enum ServerRun {
    /// Uses only the session and counters. It may run while earlier writes of the same connection
    /// wait for their quorum; its reply is still sent after theirs.
    Session(fn(&mut Scope<'_>, Args<'_>) -> Reply<'static>),
    /// Reads shared state, so it runs only after the connection's earlier commands have finished.
    Ordered(fn(&mut Scope<'_>, Args<'_>) -> Reply<'static>),
    /// Like `Ordered`, but independent of the session, so that scripts may call it too.
    Node(fn(&Arc<Node>, Args<'_>) -> Reply<'static>),
    /// Like `Node`. A single Redis first asks all nodes for their figures (INFO).
    Counting(fn(&Arc<Node>, Args<'_>) -> Reply<'static>),
    /// Concerns the clients of a node, and at a single Redis those of all.
    Everywhere(Everywhere),
    /// Like `Ordered`, but returns several replies, as SUBSCRIBE does.
    Several(fn(&mut Scope<'_>, Args<'_>) -> Vec<Reply<'static>>),
    /// Like `Ordered`, but asynchronous. The second function takes its place inside MULTI.
    Deferred(
        fn(&mut Scope<'_>, Args<'_>) -> BoxFuture<'static, Reply<'static>>,
        Option<fn(&mut Scope<'_>, Args<'_>) -> Reply<'static>>,
    ),
    /// MULTI and related commands, which `dispatch` itself executes.
    Transaction(Transaction),
    /// Only holds subcommands.
    Container(&'static [ServerCommand]),
    /// The same, but its name alone is a command as well (COMMAND).
    CommandContainer(&'static [ServerCommand], fn(&Arc<Node>, Args<'_>) -> Reply<'static>),
}

impl ServerRun {
    /// A container's subcommands; none for other commands.
    pub fn subcommands(self) -> &'static [ServerCommand] {
        match self {
            ServerRun::Container(rows) | ServerRun::CommandContainer(rows, _) => rows,
            _ => &[],
        }
    }
}

/// The transaction commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transaction {
    /// MULTI
    Multi,
    /// EXEC
    Exec,
    /// DISCARD
    Discard,
    /// WATCH
    Watch,
}

/// A row of either table.
#[derive(Clone, Copy)]
pub enum Row {
    /// A data command.
    Data(&'static Command),
    /// A server command.
    Server(&'static ServerCommand),
}

impl Row {
    /// The command's description.
    pub fn spec(&self) -> &'static Spec {
        match self {
            Row::Data(command) => &command.spec,
            Row::Server(command) => &command.spec,
        }
    }

    /// Whether it only contains subcommands. A request that resolves to such a row named no
    /// existing subcommand.
    pub fn is_container(&self) -> bool {
        match self {
            Row::Data(command) => matches!(command.run, Run::Container(_)),
            Row::Server(command) => !command.run.subcommands().is_empty(),
        }
    }

    /// Whether it is EXEC.
    pub fn is_exec(&self) -> bool {
        let exec = |command: &ServerCommand| {
            matches!(command.run, ServerRun::Transaction(Transaction::Exec))
        };
        matches!(self, Row::Server(command) if exec(command))
    }
}

/// Subcommands of containers that belong to the keyspace, by the containers' names: those that need the server.
const SUBCOMMANDS_OF_DATA_CONTAINERS: &[(&str, &[ServerCommand])] =
    &[("memory", memory::SUBCOMMANDS), ("script", refused::SCRIPT_DEBUG)];

impl ServerCommand {
    /// The same row with these tips, for rows that a function makes.
    const fn with_tips(self, tips: &'static [&'static str]) -> ServerCommand {
        ServerCommand { spec: self.spec.with_tips(tips), run: self.run }
    }

    /// Whether MULTI may queue it. Its reply is merged with those of the data commands.
    pub fn may_queue(&self) -> bool {
        let runs = matches!(
            self.run,
            ServerRun::Session(_)
                | ServerRun::Ordered(_)
                | ServerRun::Node(_)
                | ServerRun::Counting(_)
                | ServerRun::Everywhere(_)
                | ServerRun::Several(_)
                | ServerRun::Deferred(..)
        );
        runs && !self.spec.flags.has(Flags::NO_MULTI)
    }

    /// Runs a command that MULTI has queued. As in Redis, SUBSCRIBE may have more replies than EXEC announces.
    pub async fn answer_in_multi(
        &self,
        scope: &mut Scope<'_>,
        args: Args<'_>,
    ) -> Vec<Reply<'static>> {
        match self.run {
            ServerRun::Several(run) => run(scope, args),
            ServerRun::Deferred(run, None) => vec![run(scope, args).await],
            ServerRun::Everywhere(it) if scope.node.pubsub.is_shared() => {
                vec![it.at_all(scope, args).await]
            }
            _ => vec![self.answer(scope, args)],
        }
    }

    /// Runs a command that has one reply at once.
    pub fn answer(&self, scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
        match self.run {
            ServerRun::Session(run) | ServerRun::Ordered(run) => run(scope, args),
            ServerRun::Node(run) | ServerRun::Counting(run) => run(scope.node, args),
            ServerRun::Everywhere(everywhere) => everywhere.at_own(scope, args),
            ServerRun::Deferred(_, Some(in_multi)) => in_multi(scope, args),
            ServerRun::Several(_)
            | ServerRun::Deferred(_, None)
            | ServerRun::Transaction(_)
            | ServerRun::Container(_)
            | ServerRun::CommandContainer(..) => {
                unreachable!("{} has no single reply at once", self.spec.name)
            }
        }
    }
}

/// All server commands, by family in the order of the documentation.
pub fn families() -> impl Iterator<Item = &'static ServerCommand> {
    [
        connection::COMMANDS,
        server::COMMANDS,
        psync::COMMANDS,
        refused::COMMANDS,
        refused_search::COMMANDS,
        cluster::COMMANDS,
        sentinel::COMMANDS,
        transactions::COMMANDS,
        pubsub::COMMANDS,
    ]
    .into_iter()
    .flatten()
}

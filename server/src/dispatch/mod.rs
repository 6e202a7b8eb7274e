//! Decides what to do with each request of a connection. [`Dispatch::request`] is the entry point.
//!
//! | step | where |
//! |---|---|
//! | all gates, in Redis' order | `admit`; the one about slots is in `target` |
//! | CLIENT PAUSE, MONITOR, client-side caching | `hooks` |
//! | between MULTI and EXEC, queue it | `transaction` |
//! | a command on data: answer a read here, or add it to the pending segment | `data` |
//! | a search outside of a transaction | `search` |
//! | a command of the server: answer it | `server_command` |
//!
//! Synchronous: if a request has to wait, the connection gets an [`Action`] that says for what.
//!
//! Leaves out: reading and writing the socket (`connection`), and finding the leader (`routing`).

mod admit;
mod data;
mod hooks;
mod search;
mod server_command;
mod target;
mod transaction;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use keyspace::command::Flags;
use keyspace::{Args, MANY_ARGUMENTS, Run, Spec, script};
use metrics::Meter;
use metrics::command_log::Logged;
use resp::Reply;
use routing::multi_shard::Gathered;
use shard::{Admission, Replies, Response, Segment, Watch, WatchedKey};

use self::target::Target;
use crate::commands::{self, Row, ServerRun};
use crate::config::Meaning;
use crate::node::Node;
use crate::pubsub::Need;
use crate::session::Queued;
use crate::session::{ReplyMode, Session};
use crate::tracking::PendingInvalidations;

/// Where reads can be answered during this turn of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reads {
    /// At once, from this node's keyspace: it leads, and its lease is valid.
    Here,
    /// By the leader, after a read barrier.
    Leader,
}

/// What the connection has to do after [`Dispatch::request`].
pub enum Action {
    /// Nothing.
    Done,
    /// Finish the pending segment, then offer the same request again.
    Flush,
    /// Wait until this replica has applied what this node has acknowledged, then offer the same request again.
    CatchUp,
    /// Ask the other nodes for what the command needs, then offer the same request again.
    Ask,
    /// Wait until messages can be exchanged with the other processes, then offer the same request again.
    AwaitPost(Need),
    /// Wait until a report on the server may be built, then offer the same request again.
    AwaitReportTurn {
        /// It collects its parts from the other processes.
        asks_others: bool,
    },
    /// Reserve so many bytes until the request has its reply, then offer it again.
    AwaitArgumentRoom(usize),
    /// Finish the pending segment, which is this request.
    Finish,
    /// Await this result, which may take as long as the client asked for, and reply with it.
    ReplyLater(BoxFuture<'static, Reply<'static>>),
    /// The same for a command that asks several shards. One that only reads is dropped when its client leaves.
    Gather(BoxFuture<'static, Gathered>),
    /// Watch these keys, by their shards, then reply.
    Watch(BTreeMap<u32, Vec<WatchedKey>>),
    /// Finish the pending segment, which is this transaction.
    Exec(Exec),
    /// Finish the pending segment, which may block.
    Block,
    /// Wait for the end of CLIENT PAUSE, then offer the same request again.
    Pause,
    /// Close the connection without a reply.
    Close,
}

impl Action {
    /// Whether the request has not run, and is offered again.
    fn is_delay(&self) -> bool {
        matches!(
            self,
            Action::Flush
                | Action::CatchUp
                | Action::Ask
                | Action::AwaitPost(_)
                | Action::AwaitReportTurn { .. }
                | Action::AwaitArgumentRoom(_)
                | Action::Pause
        )
    }
}

/// A transaction to execute.
pub struct Exec {
    /// Its watch at each shard, to be removed afterwards.
    pub watches: Vec<Watch>,
    /// The transaction's commands, if the connection itself answers some of them: the replies have
    /// to be merged. Empty: nothing to merge.
    pub merge: Vec<Queued>,
    /// The replies of its data commands, if they have to be merged and there are any.
    pub response: Option<Box<Response>>,
    /// The client wants no replies.
    pub silent: bool,
}

/// A connection's state during a turn: while it processes what one read returned.
pub struct Dispatch {
    /// The node.
    pub node: Arc<Node>,
    /// The client.
    pub session: Session,
    /// Commands to be executed by a leader.
    pub segment: Box<Segment>,
    /// The shard of the pending segment.
    pub shard: u32,
    /// How many keys it names, in a cluster.
    pub segment_keys: usize,
    /// Replies that are ready to be sent, before those of the segment.
    pub out: Replies,
    /// Where reads can be answered.
    reads: Reads,
    /// Of the slots that this shard serves, as of the turn's beginning or of the last read that found
    /// it outdated.
    admission: Admission,
    /// Whether this shard serves the request's slot. Also true if the request has none.
    owned: bool,
    /// Whether the request runs only on a shard that owns all slots.
    needs_all_slots: bool,
    /// How many keys the request names, in a cluster.
    keys: usize,
    /// Unix time in milliseconds at the start of the turn.
    pub now_ms: u64,
    /// The time by which keys expire: the same, unless this node's clock is wrong.
    shard_ms: u64,
    /// The last command, for CLIENT LIST.
    pub last: Option<&'static Spec>,
    /// Commands in this turn.
    pub commands: u64,
    /// Whether any hook in `hooks` is active.
    has_hooks: bool,
    /// The request's row, if it has passed the gates and waits for a flush.
    admitted: Option<Row>,
    /// Whether the request was already sent to monitors.
    sent_to_monitors: bool,
    /// Whether the request has already waited for [`Action::CatchUp`].
    has_caught_up: bool,
    /// The same for [`Action::Ask`].
    has_asked: bool,
    /// The same for [`Action::AwaitReportTurn`].
    has_report_turn: bool,
    /// The same for [`Action::AwaitArgumentRoom`].
    has_argument_room: bool,
    /// Whether this turn has found that it can publish.
    can_publish: bool,
    /// Keys that a tracking client reads, whose values may come from another replica.
    pub pending_invalidations: PendingInvalidations,
    /// Measures the commands that run here.
    meter: Meter,
    /// Whether this turn's input may contain a request that COMMANDLOG has for its size.
    may_log_requests: bool,
    /// The address at which this turn's input ends. Only compared, never dereferenced.
    pub input_end: usize,
}

impl Dispatch {
    /// For a new connection.
    pub fn new(node: Arc<Node>, session: Session) -> Dispatch {
        Dispatch {
            shard: node.shard.id(),
            meter: Meter::new(node.metrics.clone()),
            node,
            session,
            segment: Box::default(),
            segment_keys: 0,
            out: Replies::default(),
            reads: Reads::Leader,
            admission: Admission::NONE,
            owned: true,
            needs_all_slots: false,
            keys: 0,
            now_ms: 0,
            shard_ms: 0,
            last: None,
            commands: 0,
            has_hooks: false,
            admitted: None,
            sent_to_monitors: false,
            has_caught_up: false,
            has_asked: false,
            has_report_turn: false,
            has_argument_room: false,
            can_publish: false,
            pending_invalidations: PendingInvalidations::default(),
            may_log_requests: false,
            input_end: 0,
        }
    }

    /// Starts a turn. Reads the clock and checks the lease once for all of its commands.
    pub fn begin_turn(&mut self, now_ms: u64, input: &[u8]) {
        self.input_end = input.as_ptr_range().end.addr();
        self.may_log_requests = self.node.metrics.may_log_request(input.len());
        (self.commands, self.can_publish) = (0, false);
        self.last = None;
        self.admission = self.node.shard.gate().admission();
        self.refresh(now_ms);
    }

    /// Refreshes what may have changed while this connection waited.
    pub fn refresh(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        let shard = &self.node.shard;
        self.shard_ms = shard.group().agreed_ms(now_ms, shard.keyspace().last_now_ms());
        self.refresh_hooks();
        self.check_lease();
    }

    /// Checks whether reads can be answered here. Must come before the reads.
    pub fn check_lease(&mut self) {
        self.reads = if self.node.shard.has_read_lease() { Reads::Here } else { Reads::Leader };
    }

    /// Takes one request through the gates and runs it. After an [`Action`] that delays it, it is offered again.
    pub fn request(&mut self, args: Args<'_>) -> Action {
        if self.node.config.startup.renamed.is_empty() {
            return self.request_by_own_name(args);
        }
        let node = self.node.clone();
        match node.config.startup.renamed.meaning(args[0]) {
            Meaning::Own => self.request_by_own_name(args),
            Meaning::Other(own) => {
                let mut args = args.to_vec();
                args[0] = own;
                self.request_by_own_name(&args)
            }
            Meaning::Unknown => self.refuse(commands::unknown_command(args)),
        }
    }

    /// The same once `rename-command` is undone.
    fn request_by_own_name(&mut self, args: Args<'_>) -> Action {
        if self.session.reply_mode == ReplyMode::SkipNext {
            self.session.reply_mode = ReplyMode::Skip;
        }
        let action = match self.admit(args) {
            Ok((row, target)) => {
                let action = self.run_with_text(row, target, args);
                // These may take so long that the gates have changed.
                let is_long = matches!(
                    action,
                    Action::AwaitPost(_) | Action::AwaitArgumentRoom(_) | Action::Pause
                );
                self.admitted = (action.is_delay() && !is_long).then_some(row);
                if self.may_log_requests && !action.is_delay() {
                    self.log(self.node.metrics.large_request(row.spec(), args));
                }
                action
            }
            Err(refused) => refused,
        };
        if !action.is_delay() {
            self.end_caching(args);
        }
        action
    }

    /// Resets the state that applied only to this request. Its reply may still be pending.
    pub fn end_request(&mut self) {
        self.commands += 1;
        (self.sent_to_monitors, self.has_caught_up, self.has_asked, self.has_report_turn) =
            Default::default();
        self.has_argument_room = false;
        if self.session.reply_mode == ReplyMode::Skip {
            self.session.reply_mode = ReplyMode::On;
        }
    }

    /// Runs a request. If it names a script by its hash and is for another shard, it is sent with the script's
    /// text: without transactions across shards, only the shard that loaded a script knows its hash.
    fn run_with_text(&mut self, row: Row, target: Target, args: Args<'_>) -> Action {
        if let Target::Shard(shard) = target
            && shard != self.node.shard.id()
            && !self.node.mode().forwards()
            && let Some((name, text)) = script::evalsha_to_eval(self.node.shard.keyspace(), args)
        {
            let mut args = args.to_vec();
            (args[0], args[1]) = (name.as_bytes(), &text);
            let row =
                commands::lookup(&args).expect("the commands that take a script's text exist");
            return self.run(row, target, &args);
        }
        self.run(row, target, args)
    }

    /// Runs or queues a request that passed the gates.
    fn run(&mut self, row: Row, target: Target, args: Args<'_>) -> Action {
        let shard = match target {
            Target::Shard(shard) => shard,
            Target::Several(_) => self.node.shard.id(),
        };
        if self.has_hooks
            && let Some(action) = self.run_hooks(row, shard, args)
        {
            return action;
        }
        if let Row::Server(command) = row
            && let Some(action) = self.prepare(command, args)
        {
            return action;
        }
        if self.session.multi.is_some() && !runs_inside_multi(row) {
            return self.queue(row, target, args);
        }
        // One that blocks must not keep that memory. Its keys count as names.
        if args.len() >= MANY_ARGUMENTS
            && !may_block(row, args)
            && let Some(action) = self.admit_arguments(self.argument_bytes(row, target, args))
        {
            return action;
        }
        self.session.asking = false;
        if let Target::Several(command) = target {
            return self.run_on_several_shards(command, args);
        }
        match row {
            Row::Data(command) => self.run_data(command, shard, args),
            Row::Server(command) => self.run_server(command, shard, args),
        }
    }

    /// Stops measuring, and logs what was slow or large.
    pub fn pause_meter(&mut self) {
        self.meter.pause();
        let logged = self.meter.take_logged();
        self.log(logged);
    }

    /// Adds commands of this client to the logs of COMMANDLOG.
    pub fn log(&self, commands: impl IntoIterator<Item = Logged>) {
        let mut commands = commands.into_iter().peekable();
        if commands.peek().is_some() {
            let client = &self.session.client;
            self.node.metrics.log_commands(
                commands,
                &client.addr.to_string(),
                &client.shown_names().name,
            );
        }
    }

    /// Whether this command's reply is suppressed.
    pub fn silent(&self) -> bool {
        self.session.reply_mode != ReplyMode::On
    }

    /// Adds a reply behind those of earlier commands.
    pub fn reply(&mut self, reply: &Reply<'_>) -> Action {
        if let Reply::Error(text) = reply {
            self.node.metrics.errors.count(text);
        }
        if !self.silent() {
            if self.segment.request.is_empty() {
                self.out.put(reply, self.session.protocol, &self.node.host.memory);
            } else {
                self.segment.request.literal(reply, self.session.protocol);
            }
        }
        Action::Done
    }
}

fn may_block(row: Row, args: Args<'_>) -> bool {
    let Row::Data(command) = row else { return false };
    matches!(command.run, Run::Block(block) if (block.timeout_ms)(args).is_some())
}

/// Whether a command runs at once inside MULTI, instead of being queued.
fn runs_inside_multi(row: Row) -> bool {
    match row {
        Row::Data(_) => false,
        Row::Server(command) => {
            matches!(command.run, ServerRun::Transaction(_))
                || command.spec.flags.has(Flags::ENDS_SESSION)
        }
    }
}

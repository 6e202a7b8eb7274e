//! Takes each request through all gates, in Redis' order ([`Dispatch::admit`]). Then queues it for MULTI, or
//! runs it.
//!
//! Synchronous: if a request has to wait, the connection gets an [`Action`] that says for what.
//!
//! Leaves out: reading and writing the socket (`connection`), and executing commands on the leader
//! (`segment`, `router`).

mod inner;
mod renamed;
mod target;
mod transaction;

use std::sync::Arc;

use bytes::BytesMut;
use futures::future::BoxFuture;
use keyspace::command::Flags;
use keyspace::{Args, Block, Call, Command, Run, Spec, inner_command, script};
use resp::Reply;
use shard::across;
use shard::base::long_work;
use shard::base::measure::command_log::{self, Logged};
use shard::base::measure::{Meter, Timed, errors, table};
use shard::base::settings::ReadConsistency;
use shard::blocked::Blocking;
use shard::migration::Admission;
use shard::segment::Segment;
use shard::watch::Watch;

use self::target::Target;
use crate::acl::{self, Refusal};
use crate::commands::{self, Row, Scope, ServerCommand, ServerRun, TOO_NEW};
use crate::node::Node;
use crate::session::{ReplyMode, Session};
use crate::tracking::PendingInvalidations;
use crate::transaction::{Queued, QueuedRun};

/// Where reads can be answered during this turn of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reads {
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
    /// Await this result, which takes only a moment, and reply with it.
    Reply(BoxFuture<'static, Reply<'static>>),
    /// The same, but it may take as long as the client asked for.
    ReplyLater(BoxFuture<'static, Reply<'static>>),
    /// Watch these keys of this shard, then reply.
    Watch(u32, Vec<(u8, Vec<u8>)>),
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
        matches!(self, Action::Flush | Action::CatchUp | Action::Pause)
    }
}

/// A transaction to execute.
pub struct Exec {
    /// Its watch, to be removed afterwards.
    pub watch: Option<Watch>,
    /// The transaction's commands, if the connection itself answers some of them: the replies have
    /// to be merged. Empty: nothing to merge.
    pub merge: Vec<Queued>,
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
    /// Replies that are ready to be sent, before those of the segment.
    pub out: BytesMut,
    /// Where reads can be answered.
    pub reads: Reads,
    /// Of the slots that this shard serves, as of the turn's beginning or of the last read that found
    /// it outdated.
    pub admission: Admission,
    /// Whether this shard serves the request's slot. Also true if the request has none.
    pub owned: bool,
    /// Whether the request runs only on a shard that owns all slots.
    pub needs_all_slots: bool,
    /// Unix time in milliseconds at the start of the turn.
    pub now_ms: u64,
    /// The time by which keys expire: the same, unless this node's clock is wrong.
    pub shard_ms: u64,
    /// The last command, for CLIENT LIST.
    pub last: Option<&'static Spec>,
    /// Commands in this turn.
    pub commands: u64,
    /// Whether any hook in `command_hooks` is active.
    pub has_hooks: bool,
    /// The request's row, if it has passed the gates and waits for a flush.
    pub admitted: Option<Row>,
    /// Whether the request was already sent to monitors.
    pub sent_to_monitors: bool,
    /// Whether the request has already waited for [`Action::CatchUp`].
    pub has_caught_up: bool,
    /// Keys that a tracking client reads, whose values may come from another replica.
    pub pending_invalidations: PendingInvalidations,
    /// Measures the commands that run here.
    pub meter: Meter,
    /// Whether this turn's input may contain a request that COMMANDLOG has for its size.
    pub may_log_requests: bool,
    /// The address at which this turn's input ends. Only compared, never dereferenced.
    pub input_end: usize,
}

const QUEUED: Reply<'static> = Reply::Status(std::borrow::Cow::Borrowed("QUEUED"));

impl Dispatch {
    /// Starts a turn. Reads the clock and checks the lease once for all of its commands.
    pub fn begin_turn(&mut self, now_ms: u64, input: &[u8]) {
        self.input_end = input.as_ptr_range().end.addr();
        self.may_log_requests = command_log::may_log_request(input.len());
        self.commands = 0;
        self.last = None;
        self.admission = self.node.shard.slots.gate().admission();
        self.refresh(now_ms);
    }

    /// Refreshes what may have changed while this connection waited.
    pub fn refresh(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        let shard = &self.node.shard;
        self.shard_ms = shard.group.agreed_ms(now_ms, shard.keyspace.last_now_ms());
        self.refresh_hooks();
        self.check_lease();
    }

    /// Checks whether reads can be answered here. Must come before the reads.
    pub fn check_lease(&mut self) {
        let lease = self.node.config.settings.read_consistency() == ReadConsistency::Lease;
        let here = lease && self.node.shard.group.lease_valid();
        self.reads = if here { Reads::Here } else { Reads::Leader };
    }

    /// [`Dispatch::request`] for a command by its own name.
    fn request_by_own_name(&mut self, args: Args<'_>) -> Action {
        if self.session.reply_mode == ReplyMode::SkipNext {
            self.session.reply_mode = ReplyMode::Skip;
        }
        let action = match self.admit(args) {
            Ok((row, target)) => {
                let action = self.run_with_text(row, target, args);
                self.admitted = matches!(action, Action::Flush | Action::CatchUp).then_some(row);
                if self.may_log_requests && !action.is_delay() {
                    self.log(command_log::large_request(row.spec(), args));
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
        (self.sent_to_monitors, self.has_caught_up) = (false, false);
        if self.session.reply_mode == ReplyMode::Skip {
            self.session.reply_mode = ReplyMode::On;
        }
    }

    /// All gates that a request has to pass. Returns its row and the shards that it is for; if it is refused, the
    /// action that tells the client.
    fn admit(&mut self, args: Args<'_>) -> Result<(Row, Target), Action> {
        if let Some(row) = self.admitted.take() {
            // It has passed the gates. Its slot may have moved during the flush.
            return match self.target(row, args) {
                Ok(target) => Ok((row, target)),
                Err(error) => Err(self.reject(row.spec(), error)),
            };
        }
        let Some(row) = commands::lookup(args) else {
            let name = args[0];
            if name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:") {
                return Err(Action::Close);
            }
            return Err(self.refuse(commands::unknown_command(args)));
        };
        let spec = row.spec();
        if !spec.accepts(args.len()) {
            table::rejected(spec);
            return Err(self.refuse_row(row, commands::wrong_arity(row)));
        }
        if row.is_container() {
            return Err(self.refuse(commands::unknown_subcommand(args)));
        }
        if self.session.unlimited_since != self.node.acl.generation()
            && let Err(refusal) = acl::admit(&self.node, &mut self.session, row, args)
        {
            return Err(self.refuse_access(row, refusal));
        }
        if let Some(inner) = inner_command(spec, args) {
            self.admit_inner(inner)?;
        }
        if spec.is_too_new(args, self.node.shard.keyspace.level()) {
            return Err(self.reject(spec, Reply::error(TOO_NEW)));
        }
        self.last = Some(spec);
        let target = match self.target(row, args) {
            Ok(target) => target,
            Err(error) => return Err(self.reject(spec, error)),
        };
        if let Some(refusal) = self.node.shard.refuses_write(spec) {
            return Err(self.reject(spec, refusal));
        }
        if commands::in_subscribe_mode(&self.session)
            && let Some(error) = commands::subscribe_mode_error(spec)
        {
            return Err(self.refuse(error));
        }
        Ok((row, target))
    }

    /// Runs a request. If it names a script by its hash and is for another shard, it is sent with the script's
    /// text: only the shard that loaded a script knows its hash.
    fn run_with_text(&mut self, row: Row, target: Target, args: Args<'_>) -> Action {
        if let Target::Shard(shard) = target
            && shard != self.node.shard.id
            && let Some((name, text)) = script::evalsha_to_eval(&self.node.shard.keyspace, args)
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
            Target::Several(_) => self.node.shard.id,
        };
        if self.has_hooks
            && let Some(action) = self.run_hooks(row, shard, args)
        {
            return action;
        }
        if self.session.multi.is_some() && !runs_inside_multi(row) {
            return self.queue(row, args);
        }
        self.session.asking = false;
        if let Target::Several(command) = target {
            return self.run_across(command, args);
        }
        match row {
            Row::Data(command) => self.run_data(command, shard, args),
            Row::Server(command) => self.run_server(command, shard, args),
        }
    }

    /// Runs a command on several shards. Everything before it is executed first.
    fn run_across(&mut self, command: &'static Command, args: Args<'_>) -> Action {
        if !self.segment.is_empty() {
            return Action::Flush;
        }
        // This node is not notified of changes of other shards' keys.
        self.invalidate_after_read(command, args);
        let (db, user) = (self.session.db, self.session.script_user());
        Action::Reply(across::run(&self.node.shard, db, user, command, args))
    }

    fn queue(&mut self, row: Row, args: Args<'_>) -> Action {
        let run = match row {
            Row::Data(command) if !command.spec.flags.has(Flags::NO_MULTI) => {
                QueuedRun::Data(command)
            }
            Row::Server(command) if command.may_queue() => QueuedRun::Server(command),
            Row::Data(_) | Row::Server(_) => {
                return self.refuse(Reply::error("ERR Command not allowed inside a transaction"));
            }
        };
        let db = self.session.db;
        let multi = self.session.multi.as_mut().expect("the caller checked");
        if !multi.push(run, db, args, self.node.shard.databases()) {
            return self.refuse(Reply::error("ERR the transaction is too large"));
        }
        let queued = i32::try_from(multi.queued.len()).unwrap_or(i32::MAX);
        self.session.client.note_queued(queued);
        self.reply(&QUEUED)
    }

    fn run_data(&mut self, command: &'static Command, shard: u32, args: Args<'_>) -> Action {
        if !self.segment.is_empty() && self.shard != shard {
            return Action::Flush;
        }
        let db = self.session.db;
        let silent = self.silent();
        if let Run::Block(block) = command.run
            && let Some(timeout_ms) = (block.timeout_ms)(args)
        {
            return self.run_blocking(block, timeout_ms, shard, args);
        }
        match command.run.attempt() {
            Run::Read(_) if self.segment.is_empty() && self.may_read_here(shard) => {
                let untouched = self.has_hooks && self.reads_untouched(command);
                let Dispatch { node, out, session, shard_ms, meter, .. } = self;
                let before = out.len();
                let calls = [Call { command, args, db }];
                let mut timed = Timed::begin(meter, &calls);
                let mut put = |reply: Reply<'_>| {
                    long_work::encode(&reply, session.protocol, out);
                    timed.answered(&reply, out.len() - before);
                };
                let is_settled = match untouched {
                    false => node.shard.keyspace.read(&calls, *shard_ms, &mut put),
                    true => node.shard.keyspace.read_untouched(&calls[0], *shard_ms, &mut put),
                };
                let gate = self.node.shard.slots.gate();
                let since = std::mem::replace(&mut self.admission, gate.admission());
                let has_kept_slots = since == self.admission
                    || (!self.needs_all_slots && gate.has_served(command, args, since));
                if !has_kept_slots || !is_settled {
                    // Its slot moved meanwhile, so the read may have missed data. Or a key has just
                    // expired, and all replicas have to agree on that before a client sees it.
                    self.out.truncate(before);
                    // The slot's owner has to be checked again.
                    self.owned = false;
                    self.invalidate_after_read(command, args);
                    self.open_segment(shard);
                    self.segment.read(db, args, silent);
                } else if silent {
                    self.out.truncate(before);
                }
            }
            Run::Read(_) => {
                self.open_segment(shard);
                self.segment.read(db, args, silent);
            }
            Run::Write(_) => {
                self.open_segment(shard);
                self.segment.write(db, args, silent);
            }
            Run::Draft(_) => {
                self.open_segment(shard);
                self.segment.write(db, args, silent);
                self.segment.has_scripts = true;
                self.segment.script_user = self.session.script_user();
            }
            Run::Container(_) | Run::Block(_) => {
                unreachable!(
                    "containers were refused above, and `attempt` returns no blocking command"
                )
            }
        }
        Action::Done
    }

    /// Sends a command that may block through the log, in a segment of its own, even if it only
    /// reads. So all replicas agree on what it found, and on which writes came later.
    fn run_blocking(
        &mut self,
        block: &'static Block,
        timeout_ms: u64,
        shard: u32,
        args: Args<'_>,
    ) -> Action {
        if !self.segment.is_empty() {
            return Action::Flush;
        }
        self.open_segment(shard);
        self.segment.write(self.session.db, args, self.silent());
        let ticket = self.node.shard.blocked.ticket();
        self.segment.blocking = Some(Blocking::new(ticket, block, timeout_ms));
        Action::Block
    }

    /// Starts a segment for `shard`, unless one is pending.
    fn open_segment(&mut self, shard: u32) {
        if self.segment.is_empty() {
            self.shard = shard;
            self.segment.protocol = self.session.protocol;
            self.segment.client = self.session.client.id;
            self.segment.admission = self.admission;
        }
        self.segment.needs_all_slots |= self.needs_all_slots;
        if !self.owned {
            self.segment.admission = Admission::NONE;
        }
    }

    /// Whether reads can be answered from this node's own keyspace: as the leader or, after
    /// READONLY, as a replica that lags no more than it may. Not while the leader watches keys for this
    /// client: the watch does not report earlier changes that this replica has yet to apply.
    pub fn may_read_here(&self, shard: u32) -> bool {
        let may_lag = || {
            self.session.readonly
                && self.session.watch.is_none()
                && self.node.shard.replica_lag.allows_reads()
        };
        shard == self.node.shard.id && self.owned && (self.reads == Reads::Here || may_lag())
    }

    /// [`Action::CatchUp`] if this replica lacks writes that were answered here, once per request.
    pub fn catch_up_once(&mut self) -> Option<Action> {
        let waits = !self.has_caught_up && self.node.shard.lags_own_clients();
        self.has_caught_up |= waits;
        waits.then_some(Action::CatchUp)
    }

    fn run_server(
        &mut self,
        command: &'static ServerCommand,
        shard: u32,
        args: Args<'_>,
    ) -> Action {
        let ordered = !matches!(command.run, ServerRun::Session(_));
        let transaction = matches!(command.run, ServerRun::Transaction(_));
        if ordered && !transaction && !self.segment.is_empty() {
            return Action::Flush;
        }
        if let ServerRun::Transaction(which) = command.run {
            let action = self.run_transaction(which, shard, args);
            if !matches!(action, Action::Flush) {
                self.meter.begin(&command.spec);
            }
            return action;
        }
        // INFO, SUBSCRIBE and their like use this replica, and follow every write that was answered here.
        let uses_replica = ordered && !command.spec.flags.has(Flags::MAY_REPLICATE);
        if uses_replica && let Some(action) = self.catch_up_once() {
            return action;
        }
        if ordered {
            // The command may return what was measured.
            self.pause_meter();
        }
        self.meter.begin(&command.spec);
        let Dispatch { node, session, now_ms, .. } = self;
        let mut scope = Scope { session, node, now_ms: *now_ms };
        match command.run {
            ServerRun::Session(_) | ServerRun::Ordered(_) | ServerRun::Node(_) => {
                let reply = command.answer(&mut scope, args);
                if command.spec.flags.has(Flags::UNSUBSCRIBES) {
                    self.flush_mailbox();
                }
                if let Reply::Error(_) = reply {
                    self.meter.failed();
                }
                let before = self.out.len();
                let action = self.reply(&reply);
                self.meter.end(args, self.out.len() - before);
                self.refresh_hooks();
                action
            }
            ServerRun::Several(run) => {
                // These replies announce later messages, so CLIENT REPLY OFF does not suppress
                // them.
                let replies = run(&mut scope, args);
                if command.spec.flags.has(Flags::UNSUBSCRIBES) {
                    self.flush_mailbox();
                }
                replies.iter().for_each(|reply| reply.encode(self.session.protocol, &mut self.out));
                Action::Done
            }
            ServerRun::Deferred(run, _) => {
                let answer = run(&mut scope, args);
                // Time spent waiting does not count as execution.
                self.meter.end(args, 0);
                Action::ReplyLater(answer)
            }
            ServerRun::Transaction(_)
            | ServerRun::Container(_)
            | ServerRun::CommandContainer(..) => {
                unreachable!("handled above, or refused")
            }
        }
    }

    /// Sends pending messages before the reply that ends a subscription. Afterwards, the client
    /// would take them for replies.
    fn flush_mailbox(&mut self) {
        if let Some(mailbox) = self.session.mailbox() {
            mailbox.take(&mut self.out, usize::MAX);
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
            command_log::add(commands, &client.addr.to_string(), &client.names().name);
        }
    }

    /// Removes the watch.
    pub fn unwatch(&mut self) {
        if let Some(watch) = self.session.watch.take() {
            self.node.shard.forget_watch(&watch);
            self.session.client.note_watched(0);
        }
    }

    /// Whether this command's reply is suppressed.
    fn silent(&self) -> bool {
        self.session.reply_mode != ReplyMode::On
    }

    /// Replies with an error about the command itself. If the command is EXEC, its transaction
    /// ends.
    fn refuse_row(&mut self, row: Row, error: Reply<'static>) -> Action {
        match error {
            Reply::Error(text) if row.is_exec() => {
                self.leave_multi();
                self.unwatch();
                let why = text.trim_start_matches("ERR ");
                let text = format!("EXECABORT Transaction discarded because of: {why}");
                self.reply(&Reply::Error(text.into()))
            }
            error => self.refuse(error),
        }
    }

    /// Refuses a request for which the user has no permission.
    fn refuse_access(&mut self, row: Row, refusal: Refusal) -> Action {
        match refusal {
            Refusal::Answer(error) => {
                table::rejected(row.spec());
                self.refuse_row(row, error)
            }
            Refusal::Gone => {
                self.session.closing = true;
                Action::Done
            }
        }
    }

    /// Replies that a command cannot run. An open transaction will abort.
    fn reject(&mut self, spec: &'static Spec, error: Reply<'static>) -> Action {
        table::rejected(spec);
        self.refuse(error)
    }

    /// Replies with an error. An open transaction will abort.
    fn refuse(&mut self, error: Reply<'static>) -> Action {
        if let Some(multi) = &mut self.session.multi {
            multi.refused = true;
        }
        self.reply(&error)
    }

    /// Adds a reply behind those of earlier commands.
    pub fn reply(&mut self, reply: &Reply<'_>) -> Action {
        if let Reply::Error(text) = reply {
            errors::count(text);
        }
        if !self.silent() {
            if self.segment.is_empty() {
                reply.encode(self.session.protocol, &mut self.out);
            } else {
                self.segment.literal(reply, self.session.protocol);
            }
        }
        Action::Done
    }
}

/// Whether a command runs at once inside MULTI, instead of being queued.
pub fn runs_inside_multi(row: Row) -> bool {
    match row {
        Row::Data(_) => false,
        Row::Server(command) => {
            matches!(command.run, ServerRun::Transaction(_))
                || command.spec.flags.has(Flags::ENDS_SESSION)
        }
    }
}

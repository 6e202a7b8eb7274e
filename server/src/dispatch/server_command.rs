//! Runs the commands that the server answers itself, such as PING, INFO and SUBSCRIBE.

use keyspace::Args;
use keyspace::command::Flags;
use resp::Reply;

use super::{Action, Dispatch};
use crate::commands::{self, Row, Scope, ServerCommand, ServerRun};
use crate::pubsub::Need;
use crate::session::QueuedRun;

impl Dispatch {
    /// [`Action::CatchUp`] if this replica lacks writes that were answered here, once per request.
    pub(super) fn catch_up_once(&mut self) -> Option<Action> {
        let waits = !self.has_caught_up && self.node.router.lags_own_clients();
        self.has_caught_up |= waits;
        waits.then_some(Action::CatchUp)
    }

    /// What has to come first at other nodes, if anything.
    pub(super) fn prepare(
        &mut self,
        command: &'static ServerCommand,
        args: Args<'_>,
    ) -> Option<Action> {
        if !self.node.mode().is_clustered() {
            return None;
        } else if !self.has_asked && commands::needs_to_ask(&self.node, command, args) {
            // Once per request, and after the connection's earlier writes.
            self.has_asked = self.segment.request.is_empty();
            return Some(if self.has_asked { Action::Ask } else { Action::Flush });
        }
        let need = |spec| commands::need_of_post(&self.node, spec);
        let need = match &self.session.multi {
            None => need(&command.spec),
            Some(_) if !Row::Server(command).is_exec() => None,
            Some(multi) => multi
                .queued
                .iter()
                .filter_map(|queued| match queued.run {
                    QueuedRun::Server(spec) => need(spec),
                    QueuedRun::Data(_) | QueuedRun::Denied(_) => None,
                })
                .max(),
        }?;
        if (need <= Need::Publishing && self.can_publish) || self.node.pubsub.post.is_ready(need) {
            self.can_publish |= need == Need::Publishing;
            return None;
        }
        Some(if self.segment.request.is_empty() { Action::AwaitPost(need) } else { Action::Flush })
    }

    /// Carries out [`Action::Ask`], or else [`Action::CatchUp`].
    pub async fn wait_for_others(&mut self, asks: bool, args: Args<'_>) {
        self.pause_meter();
        match asks {
            true => Box::pin(commands::ask(&self.node, args)).await,
            false => self.node.router.catch_up().await,
        }
        self.check_lease();
    }

    pub(super) fn run_server(
        &mut self,
        command: &'static ServerCommand,
        shard: u32,
        args: Args<'_>,
    ) -> Action {
        let ordered = !matches!(command.run, ServerRun::Session(_));
        let transaction = matches!(command.run, ServerRun::Transaction(_));
        if ordered && !transaction && !self.segment.request.is_empty() {
            return Action::Flush;
        }
        if let ServerRun::Transaction(which) = command.run {
            let action = self.run_transaction(which, shard, args);
            if !action.is_delay() {
                self.meter.begin(&command.spec);
            }
            return action;
        }
        // INFO, SUBSCRIBE and their like use this replica, and follow every write that was answered here.
        let uses_replica = ordered && !command.spec.flags.has(Flags::MAY_REPLICATE);
        if uses_replica && let Some(action) = self.catch_up_once() {
            return action;
        } else if command.spec.flags.has(Flags::REPORTS) && !self.has_report_turn {
            return self.before_report(command);
        }
        if ordered {
            // The command may return what was measured.
            self.pause_meter();
        }
        self.meter.begin(&command.spec);
        let Dispatch { node, session, now_ms, .. } = self;
        let mut scope = Scope { session, node, now_ms: *now_ms };
        match command.run {
            ServerRun::Everywhere(everywhere) if scope.node.pubsub.is_shared() => {
                let answer = everywhere.at_all(&mut scope, args);
                self.meter.end(args, 0);
                self.refresh_hooks();
                Action::ReplyLater(answer)
            }
            ServerRun::Session(_)
            | ServerRun::Everywhere(_)
            | ServerRun::Ordered(_)
            | ServerRun::Node(_)
            | ServerRun::Counting(_) => {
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
                replies
                    .iter()
                    .for_each(|reply| reply.encode(self.session.protocol, self.out.buffer()));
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

    /// Must be the last wait: all who have passed it would run together after another one.
    fn before_report(&mut self, command: &ServerCommand) -> Action {
        if !self.segment.request.is_empty() {
            return Action::Flush;
        }
        (self.has_report_turn, self.has_caught_up) = (true, true);
        let is_everywhere = matches!(command.run, ServerRun::Everywhere(_));
        Action::AwaitReportTurn { asks_others: is_everywhere && self.node.pubsub.is_shared() }
    }

    /// Sends pending messages before the reply that ends a subscription. Afterwards, the client
    /// would take them for replies.
    fn flush_mailbox(&mut self) {
        if let Some(mailbox) = self.session.mailbox() {
            mailbox.take(&mut self.out, usize::MAX);
        }
    }
}

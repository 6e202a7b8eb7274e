//! Waits for a command that may block (BLPOP), and watches its client meanwhile.

mod permission;
mod proven_wait;

use std::time::Duration;

use shard::{Ending, Hangups, Outcome, Segment, Ticket};
use tokio::time::{Instant, timeout};

use self::permission::Permission;
pub(super) use self::proven_wait::ProvenWait;
use super::Connection;
use super::stream::End;
use crate::dispatch::Dispatch;

/// Retry interval for ending the wait of a client that disconnected, or has closed its sending side.
const END_WAIT_RETRY: Duration = Duration::from_secs(1);

/// How long to wait for a blocked command's reply when messages arrive: the reply is then about to
/// come, and has to be written first. One millisecond was too short on a loaded machine.
const REPLY_FIRST_TIMEOUT: Duration = Duration::from_millis(20);

impl Connection {
    /// Finishes the pending segment, which may block, and watches meanwhile whether its client is
    /// still connected.
    pub(super) async fn block(&mut self) -> Result<(), End> {
        self.dispatch.pause_meter();
        // Earlier replies must not wait for it.
        self.write().await?;
        self.release_buffers();
        let segment = std::mem::take(&mut self.dispatch.segment);
        let blocking = segment.request.blocking().expect("dispatch marked it as blocking");
        let ticket = blocking.ticket.clone();
        let client = self.dispatch.session.client.clone();
        client.set_ticket(Some(ticket.clone()));
        let sent_at = Instant::now();
        self.proven_wait.blocks_again(sent_at);
        let mut permission = Permission::of(&self.dispatch.node, &self.dispatch.session, &segment);
        let lapses = self.dispatch.node.acl.freshness.lapses();
        let mut segment = self.wait(segment, &ticket, &mut permission).await;
        if self.was_revoked_unnoticed(&mut permission, lapses).await {
            client.set_ticket(None);
            self.dispatch.node.router.put_back(self.dispatch.shard, &segment).await;
            return Err(End::Closed);
        }
        permission.finish(&self.dispatch.node, &mut segment);
        client.set_ticket(None);
        let Dispatch { node, shard, .. } = &self.dispatch;
        // The router resets the ticket's flag when it looks for a new leader. A command that was never blocked ends
        // within the timeout.
        let timeout = node.router.forward_timeout();
        if ticket.take_was_blocked() || sent_at.elapsed() > timeout {
            self.latency.exclude(sent_at.elapsed());
        }
        // A client that closes its sending side at once still reads the reply.
        let is_gone = ticket.ending() == Some(Ending::Gone)
            || (sent_at.elapsed() > Hangups::LONG_WAIT && client.has_left());
        let overdue = segment.request.blocking().filter(|blocking| blocking.is_overdue());
        let missed_deadline = overdue.and_then(|blocking| blocking.deadline);
        let is_too_late =
            missed_deadline.is_some_and(|at| !self.proven_wait.lasts(at, Instant::now()));
        if (is_gone || is_too_late)
            && node.mode().is_single_redis()
            && node.router.put_back(*shard, &segment).await
        {
            segment.end_wait(Ending::TimedOut, &node.metrics.errors);
        }
        let is_unanswered = segment.response.outcome == Outcome::Done
            && segment.response.out.is_empty()
            && segment.request.blocking().is_some()
            && !segment.request.is_silent();
        if ticket.ending() == Some(Ending::Stopping)
            && is_unanswered
            && client.take_request_to_move()
            && self.can_move()
        {
            self.dispatch.segment = segment;
            return Err(End::Moves);
        }
        let has_left = matches!(ticket.ending(), Some(Ending::Gone | Ending::Stopping));
        if has_left && segment.response.out.is_empty() {
            return Err(End::Closed);
        }
        // If the leader was lost, it may have served this client. Its own clients learn that from their
        // closed connections, at which workers reconnect; at an error reply, Celery's workers exit.
        if let Outcome::Unknown(cause) = segment.response.outcome {
            return Err(self.close_unanswered(cause.text()));
        }
        if segment.response.outcome != Outcome::Done {
            self.close_if_single_redis(super::why_unanswered(segment.response.outcome)).await?;
        }
        if let Some(deadline) = missed_deadline
            && self.input.is_empty()
            && !self.stream.has_input()
        {
            self.proven_wait.replied(deadline, Instant::now());
        }
        self.finished(segment, None);
        Ok(())
    }

    /// Whether the permission was lost while this process was stopped, and so could not end the wait.
    async fn was_revoked_unnoticed(
        &mut self,
        permission: &mut Permission,
        lapses_before: u64,
    ) -> bool {
        let Dispatch { node, session, .. } = &mut self.dispatch;
        let freshness = &node.acl.freshness;
        while freshness.is_stale() {
            tokio::select! {
                () = freshness.wait() => {}
                // The change waits for this.
                () = permission.may_have_changed(END_WAIT_RETRY) => {
                    permission.check(node, session);
                }
            }
        }
        freshness.lapses() != lapses_before && permission.check(node, session).is_some()
    }

    /// Executes a segment that may block. Its client may disconnect meanwhile. It may also close only
    /// its sending side (`echo ... | nc -N`): then it gets the reply if the command need not wait.
    async fn wait(
        &mut self,
        segment: Box<Segment>,
        ticket: &Ticket,
        permission: &mut Permission,
    ) -> Box<Segment> {
        let Connection { stream, sink, dispatch, .. } = self;
        let Dispatch { node, shard, out, session, .. } = dispatch;
        let mailbox = session.mailbox().cloned();
        let mut executing = std::pin::pin!(node.router.execute(sink, *shard, segment));
        let mut has_ended = false;
        loop {
            let watching = async {
                match has_ended {
                    false => stream.disconnected().await,
                    true => tokio::time::sleep(END_WAIT_RETRY).await,
                }
            };
            let arriving = async {
                match &mailbox {
                    Some(mailbox) => mailbox.arrived().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                segment = &mut executing => return segment,
                () = permission.may_have_changed(END_WAIT_RETRY) => {
                    if let Some(ending) = permission.check(node, session) {
                        node.router.end_wait(ticket, ending);
                    }
                }
                () = arriving, if !has_ended => {
                    // An invalidation caused by this command has to follow its reply, which is
                    // about to come.
                    if session.tracks.is_some()
                        && let Ok(segment) = timeout(REPLY_FIRST_TIMEOUT, &mut executing).await
                    {
                        return segment;
                    }
                    let mailbox = mailbox.as_ref().expect("a message arrived there");
                    if stream.deliver(mailbox, out, node, session).await.is_err() {
                        has_ended = true;
                        node.router.end_wait(ticket, Ending::Gone);
                    }
                }
                () = watching => {
                    has_ended = true;
                    match session.client.is_unreachable() {
                        true => node.router.end_wait(ticket, Ending::Gone),
                        false => node.router.forbid_blocking(ticket),
                    }
                }
            }
        }
    }
}

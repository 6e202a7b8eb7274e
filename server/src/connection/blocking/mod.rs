//! Waits for a command that may block (BLPOP), and watches its client meanwhile.

mod permission;
mod pop;

use std::time::Duration;

use futures::future::Either;
use shard::{Blocking, Ending, Hangups, Outcome, Segment, Ticket};
use tokio::time::{Instant, timeout};

use self::permission::Permission;
use super::Connection;
use super::stream::End;
use crate::dispatch::Dispatch;

/// Retry interval for ending the wait of a client that disconnected, or has closed its sending side.
const END_WAIT_RETRY: Duration = Duration::from_secs(1);

/// How long to wait for a blocked command's reply when messages arrive: the reply is then about to
/// come, and has to be written first. One millisecond was too short on a loaded machine.
const REPLY_FIRST_TIMEOUT: Duration = Duration::from_millis(20);

/// A client that closes its sending side this soon after a command may still read the reply, as `nc -N` does.
pub(super) const HALF_CLOSE_MAX: Duration = Duration::from_millis(10);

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
        let mut permission = Permission::of(&self.dispatch.node, &self.dispatch.session, &segment);
        let lapses = self.dispatch.node.acl.freshness.lapses();
        let (mut segment, left_at) = self.wait(segment, &ticket, &mut permission).await;
        if self.was_revoked_unnoticed(&mut permission, lapses).await {
            client.set_ticket(None);
            self.dispatch.node.router.put_back(&segment).await;
            return Err(End::Closed);
        }
        permission.finish(&self.dispatch.node, &mut segment);
        client.set_ticket(None);
        let node = &self.dispatch.node;
        // The router resets the ticket's flag when it looks for a new leader. A command that was never blocked ends
        // within the timeout.
        let timeout = node.router.forward_timeout();
        if ticket.take_was_blocked() || sent_at.elapsed() > timeout {
            self.latency.exclude(sent_at.elapsed());
        }
        let left_at = left_at.or_else(|| client.has_left().then(Instant::now));
        let has_given_up =
            |at: Instant| at - sent_at > HALF_CLOSE_MAX || sent_at.elapsed() > Hangups::LONG_WAIT;
        let is_gone = ticket.ending() == Some(Ending::Gone) || left_at.is_some_and(has_given_up);
        let is_overdue = segment.request.blocking().is_some_and(Blocking::is_overdue);
        if is_overdue && node.router.is_timed_pop(&segment.request) {
            // Boxed, or every connection's future would have room for it.
            segment = Box::pin(node.router.undo_overdue_pop(segment)).await;
        } else if is_gone && node.mode().is_single_redis() && node.router.put_back(&segment).await {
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
    /// Also returns when either was seen.
    async fn wait(
        &mut self,
        segment: Box<Segment>,
        ticket: &Ticket,
        permission: &mut Permission,
    ) -> (Box<Segment>, Option<Instant>) {
        let Connection { stream, sink, dispatch, .. } = self;
        let Dispatch { node, shard, out, session, .. } = dispatch;
        let mailbox = session.mailbox().cloned();
        let mut executing = std::pin::pin!(match node.router.is_timed_pop(&segment.request) {
            true => {
                let client = session.client.clone();
                // Boxed, or every connection's future would have room for it.
                Either::Left(Box::pin(pop::execute(&node.router, sink, client, *shard, segment)))
            }
            false => Either::Right(node.router.execute(sink, *shard, segment)),
        });
        let mut left_at = None;
        loop {
            let has_ended = left_at.is_some();
            let watching = async {
                match has_ended {
                    false => stream.disconnected(node, session).await,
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
                segment = &mut executing => return (segment, left_at),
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
                        return (segment, left_at);
                    }
                    let mailbox = mailbox.as_ref().expect("a message arrived there");
                    if stream.deliver(mailbox, out, node, session).await.is_err() {
                        left_at.get_or_insert_with(Instant::now);
                        node.router.end_wait(ticket, Ending::Gone);
                    }
                }
                () = watching => {
                    left_at.get_or_insert_with(Instant::now);
                    match session.client.is_unreachable() {
                        true => node.router.end_wait(ticket, Ending::Gone),
                        false => node.router.forbid_blocking(ticket),
                    }
                }
            }
        }
    }
}

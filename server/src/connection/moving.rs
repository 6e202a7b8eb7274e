//! Moves a connection to another node of its machine, when its own node leaves. The client notices nothing.
//!
//! It moves between two turns, or while a command is blocked. What only its node can keep ties it to that: a WATCH
//! until it ends, and for good MONITOR, tracking and subscriptions to its replica's events, which would have a gap.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;

use bytes::BytesMut;
use resp::Parser;
use shard::{Replies, Request, Segment};

use super::stream::{ClientStream, End};
use super::{Connection, Exchange};
use crate::clients::{Client, INVALIDATE};
use crate::node::Node;
use crate::session::Session;

/// A connection on its way to the node that has its session's client.
pub struct Moved {
    stream: ClientStream,
    input: BytesMut,
    parser: Parser,
    session: Session,
    /// Messages that have arrived at the old node.
    out: Replies,
    /// A command that was blocked, and its shard.
    blocked: Option<(Request, u32)>,
}

/// Resolves when a client is asked to move. Call it in its connection's task, which the request wakes.
pub(super) async fn asked(client: &Client) {
    poll_fn(|_| if client.is_asked_to_move() { Poll::Ready(()) } else { Poll::Pending }).await;
}

impl Connection {
    #[cold]
    pub(super) fn can_move(&self) -> bool {
        let (node, session) = (&self.dispatch.node, &self.dispatch.session);
        // Older nodes send their messages to replicas only.
        let level = node.shard.group().level();
        let has_older_peers = level < routing::upgrade::GATEWAY_MIN;
        let mut names = session.subscriptions.iter().flat_map(|subscriptions| subscriptions.all());
        let is_tied = session.tracks.is_some()
            || session.client.monitors.load(Ordering::Relaxed)
            || session.client.is_redirect_target.load(Ordering::Relaxed)
            || names.any(|(kind, name)| {
                has_older_peers
                    || name == INVALIDATE
                    || node.notifications.is_from_replica(kind, name, level)
            });
        session.client.cannot_move.store(is_tied, Ordering::Relaxed);
        !is_tied && session.watches.is_empty() && !self.is_skipping
    }

    /// Makes the client one of `heir`.
    pub fn move_to(mut self, heir: &Node) -> Moved {
        let (node, old) = (self.dispatch.node.clone(), self.client().clone());
        let new = heir.clients.adopt(&old);
        if let Some(subscriptions) = &mut self.dispatch.session.subscriptions {
            subscriptions.move_to(heir.pubsub.clone(), new.clone());
        }
        old.existing_mailbox().inspect(|mailbox| mailbox.take(&mut self.dispatch.out, usize::MAX));
        // The heir may have applied a change that would have closed this client.
        if heir.acl.users().list.version != node.acl.users().list.version {
            new.kill();
        }
        self.leave_node();
        let Connection { stream, input, parser, dispatch, .. } = self;
        let session = Session {
            client: new,
            users_seen: 0,
            unlimited_since: 0,
            last_write_index: 0,
            ..dispatch.session
        };
        let blocked =
            Some((dispatch.segment.request, dispatch.shard)).filter(|(it, _)| !it.is_empty());
        Moved { stream, input, parser, session, out: dispatch.out, blocked }
    }

    /// For a client that has moved to `node`.
    pub fn moved(node: Arc<Node>, exchange: Arc<Exchange>, moved: Moved) -> Connection {
        let Moved { stream, input, parser, session, out, blocked } = moved;
        let mut connection =
            Connection { input, parser, ..Connection::of(node, exchange, stream, session) };
        let dispatch = &mut connection.dispatch;
        dispatch.out = out;
        if let Some((request, shard)) = blocked {
            let Node { shard: own, router, .. } = &*dispatch.node;
            dispatch.shard = match request.needs_all_slots {
                true => router.any_slots().shard().unwrap_or(own.id()),
                false => shard,
            };
            dispatch.segment = Segment::of(request.waiting_on(own.ticket(None)));
        }
        connection
    }

    /// Finishes what a connection that has moved had begun.
    pub(super) async fn resume(&mut self) -> Result<(), End> {
        self.write().await?;
        if !self.dispatch.segment.request.is_empty() {
            self.client().set_in_turn(true);
            self.block().await?;
            self.turn().await?;
            self.end_turn();
        }
        Ok(())
    }
}

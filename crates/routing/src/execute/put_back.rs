//! Puts back what a blocking pop has removed for a client that may no longer read the reply.
//!
//! A pop that is in the log when the quorum is lost runs when the quorum returns. A worker may have timed out by
//! then, and its job would be lost.

use std::sync::atomic::Ordering;
use std::time::Duration;

use resp::Value;
use shard::{Outcome, Segment};
use tokio::time::{Instant, sleep};

use crate::router::{LEADER_POLL, Router};

/// How long elements wait for a leader with a quorum. Far longer than a client's command, since nobody else has them.
const RETRY_MAX: Duration = Duration::from_secs(24 * 3600);

impl Router {
    /// Undoes a finished blocking request, if it has popped anything. Returns whether it had: then its reply must not
    /// be sent.
    pub async fn put_back(&self, popped: &Segment) -> bool {
        let deadline = Instant::now() + RETRY_MAX;
        let undone = loop {
            let Some(undoing) = undoing(popped) else { return false };
            let undone = Box::pin(self.execute_put_back(undoing)).await.response;
            let reply = undone.first_reply();
            let is_error =
                |code| matches!(&reply, Some(Value::Error(text)) if text.starts_with(code));
            let lacks_room = is_error("OOM ") || is_error("MISCONF ");
            // For a moment after a quorum has returned, commands are still refused.
            let is_refused =
                undone.outcome == Outcome::Unavailable || lacks_room || is_error("BUSY ");
            if !is_refused || Instant::now() >= deadline || self.has_abandoned_pops() {
                break undone;
            }
            sleep(LEADER_POLL).await;
        };
        let why = match undone.first_reply() {
            Some(Value::Error(text)) => text,
            Some(_) => return true,
            None => "the node is stopping".into(),
        };
        tracing::warn!("elements that were popped for a client that gave up may be lost: {why}");
        true
    }

    /// Called last when the node stops: no pop waits for its outcome any longer, and no element for its return.
    pub fn abandon_pops(&self) {
        self.has_abandoned_pops.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_abandoned_pops(&self) -> bool {
        self.has_abandoned_pops.load(Ordering::Relaxed)
    }
}

/// Whether a finished pop has removed anything.
pub(super) fn has_popped(pop: &Segment) -> bool {
    let reply = pop.response.out.start();
    reply.starts_with(b"*") && !reply.starts_with(b"*-1")
}

fn undoing(popped: &Segment) -> Option<Box<Segment>> {
    let put_back = popped.request.blocking()?.block.put_back?;
    let (db, args) = popped.request.blocking_command()?;
    let command = put_back(&args).command(&popped.response.first_reply()?)?;
    let mut undoing = Box::<Segment>::default();
    undoing.request.write(db, &command.iter().map(Vec::as_slice).collect::<Vec<_>>(), false);
    Some(undoing)
}

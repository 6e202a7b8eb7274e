//! Puts back what a blocking pop has removed for a client that may no longer read the reply.
//!
//! A pop that is in the log when the quorum is lost runs when the quorum returns. A worker may have timed out by
//! then, and its job would be lost.

use std::time::Duration;

use resp::Value;
use shard::{Outcome, Segment, TaskReplySink};
use tokio::time::{Instant, sleep};

use crate::router::{LEADER_POLL, Router};

/// How long elements wait for a leader with a quorum. Far longer than a client's command, since nobody else has them.
const RETRY_MAX: Duration = Duration::from_secs(24 * 3600);

impl Router {
    /// Undoes a finished blocking request of `shard`, if it has popped anything. Returns whether it had: then its
    /// reply must not be sent.
    pub async fn put_back(&self, shard: u32, popped: &Segment) -> bool {
        let (deadline, mut is_full) = (Instant::now() + RETRY_MAX, false);
        let undone = loop {
            let Some(undoing) = undoing(popped) else { return false };
            // A pop over several shards may have been sent to one that is down.
            let owner =
                undoing.request.reach().keys.first().map_or(shard, |key| self.owner(key.slot()));
            let undone = match is_full {
                true => Box::pin(self.execute_beyond_memory(undoing)).await.response,
                false => self.execute(&TaskReplySink, owner, undoing).await.response,
            };
            let reply = undone.first_reply();
            let is_error =
                |code| matches!(&reply, Some(Value::Error(text)) if text.starts_with(code));
            let lacks_room = is_error("OOM ") || is_error("MISCONF ");
            is_full |= lacks_room;
            // For a moment after a quorum has returned, commands are still refused.
            let is_refused =
                undone.outcome == Outcome::Unavailable || lacks_room || is_error("BUSY ");
            if !is_refused || Instant::now() >= deadline || self.shard.is_stopping() {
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
}

fn undoing(popped: &Segment) -> Option<Box<Segment>> {
    let put_back = popped.request.blocking()?.block.put_back?;
    let (db, args) = popped.request.blocking_command()?;
    let command = put_back(&args).command(&popped.response.first_reply()?)?;
    let mut undoing = Box::<Segment>::default();
    undoing.request.write(db, &command.iter().map(Vec::as_slice).collect::<Vec<_>>(), false);
    Some(undoing)
}

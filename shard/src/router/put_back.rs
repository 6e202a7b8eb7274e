//! Puts back what a blocking pop has removed for a client that may no longer read the reply.
//!
//! A pop that is in the log when the quorum is lost runs when the quorum returns. A worker may have timed out by
//! then, and its job would be lost.

use std::sync::Arc;
use std::time::Duration;

use keyspace::entry::Record;
use resp::ReplyDecoder;
use tokio::time::{Instant, sleep};

use super::{LEADER_POLL, TaskReplySink, execute};
use crate::forward::MESSAGE_BYTES_MAX;
use crate::local_shard::LocalShard;
use crate::segment::{Outcome, Segment};

/// How long elements wait for a leader with a quorum. Far longer than a client's command, since nobody else has them.
const RETRY_MAX: Duration = Duration::from_secs(24 * 3600);

/// Undoes a finished blocking segment of `shard`, if it has popped anything. Returns whether it had: then its reply
/// must not be sent.
pub async fn put_back(local: &Arc<LocalShard>, shard: u32, popped: &Segment) -> bool {
    let deadline = Instant::now() + RETRY_MAX;
    let undone = loop {
        let Some(undoing) = undoing(popped) else { return false };
        let undone = execute(local, &TaskReplySink, shard, undoing).await;
        // For a moment after a quorum has returned, commands are still refused.
        let may_retry = Instant::now() < deadline && !local.blocked.is_stopping();
        if undone.outcome != Outcome::Unavailable || !may_retry {
            break undone;
        }
        sleep(LEADER_POLL).await;
    };
    if undone.outcome != Outcome::Done || undone.out.starts_with(b"-") {
        let reply = String::from_utf8_lossy(&undone.out);
        tracing::warn!(
            "elements that were popped for a client that gave up may be lost: {}",
            reply.trim()
        );
    }
    true
}

fn undoing(popped: &Segment) -> Option<Box<Segment>> {
    let put_back = popped.blocking.as_ref()?.block.put_back?;
    let Ok(Some(Record::Command { db, args })) = popped.writes.reader().next_record() else {
        return None;
    };
    let reply = ReplyDecoder::new(MESSAGE_BYTES_MAX).decode(&mut popped.out.clone()).ok()??;
    let command = put_back(&args).command(&reply)?;
    let mut undoing = Box::<Segment>::default();
    undoing.write(db, &command.iter().map(Vec::as_slice).collect::<Vec<_>>(), false);
    Some(undoing)
}

//! Puts back what a blocking pop has removed for a client that may no longer read the reply.
//!
//! A pop that is in the log when the quorum is lost runs when the quorum returns. A worker may have timed out by
//! then, and its job would be lost.

use std::sync::Arc;

use keyspace::entry::Record;
use resp::ReplyDecoder;

use super::{TaskReplySink, execute};
use crate::forward::MESSAGE_BYTES_MAX;
use crate::local_shard::LocalShard;
use crate::segment::{Outcome, Segment};

/// Undoes a finished blocking segment of `shard`, if it has popped anything. Returns whether it had: then its reply
/// must not be sent.
pub async fn put_back(local: &Arc<LocalShard>, shard: u32, popped: &Segment) -> bool {
    let Some(undoing) = undoing(popped) else { return false };
    let undone = execute(local, &TaskReplySink, shard, undoing).await;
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

//! The node's side of `ringfort admin backup` and `restore`.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster::admin::proto::{
    BackupPiece, HoldWritesRequest, ImportCommand, RestoreRequest, RestoreResponse, RestoredKey,
    WritesHeld,
};
use futures::Stream;
use keyspace::slot::slot_of;
use keyspace::{RdbTarget, RdbWriter};
use resp::Value;
use shard::{Outcome, RunAs, Segment, TaskReplySink};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::data_copy::Copying;
use crate::node::Node;

/// Bytes of one message: enough to make gRPC's overhead small, and little to keep in memory.
const PIECE_BYTES: usize = 256 * 1024;
/// What one message names of the keys that the target cannot read. They are short, or a message would
/// be too long.
const LEFT_OUT_MAX: usize = 100;
/// Pieces that may wait for the network.
const PIECES_MAX: usize = 4;
/// Far below the minute of silence after which a backup gives up.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// The stream of a backup.
pub(super) type Pieces = Pin<Box<dyn Stream<Item = Result<BackupPiece, Status>> + Send>>;

/// The two messages of a hold.
pub(super) type Held = ReceiverStream<Result<WritesHeld, Status>>;

/// Holds back the writes of all shards until the caller sends a message.
pub(super) fn hold_writes(node: Arc<Node>, mut caller: Streaming<HoldWritesRequest>) -> Held {
    let (messages, taken) = mpsc::channel(2);
    // In a task, which also releases the shards if the caller is gone.
    base::spawn(async move {
        let wait = async |indexes: BTreeMap<u32, u64>| {
            let held = WritesHeld { indexes: indexes.into_iter().collect() };
            messages.send(Ok(held)).await.is_ok() && matches!(caller.message().await, Ok(Some(_)))
        };
        let held = node.router.hold_writes(wait).await;
        let end =
            held.map(|()| WritesHeld::default()).map_err(|why| Status::aborted(why.to_string()));
        // An error means that the caller is gone.
        let _ = messages.send(end).await;
    });
    ReceiverStream::new(taken)
}

/// Streams the shard's data as they are now, for a target such as `redis-7.0`; empty: for this program.
pub(super) fn backup(node: &Arc<Node>, target: &str) -> Result<Pieces, Status> {
    let target = match target {
        "" => RdbTarget::default(),
        target => target.parse().map_err(Status::invalid_argument)?,
    };
    let copying = Copying::begin(node);
    let pin = node.shard.keyspace().pin(None);
    let owned = copying.slots(node).map_err(Status::failed_precondition)?;
    let mut writer = RdbWriter::new(pin, node.shard.keyspace().databases(), owned, target);
    let (pieces, taken) = mpsc::channel(PIECES_MAX);
    let keys_sent = Arc::new(AtomicU64::new(0));
    *node.backup.lock() = Arc::downgrade(&keys_sent);
    tokio::task::spawn_blocking(move || {
        let mut more = true;
        while more {
            let mut part = Vec::new();
            while more && part.len() < PIECE_BYTES {
                more = match writer.write(&mut part) {
                    Ok(more) => more,
                    Err(fault) => {
                        let _ = pieces.blocking_send(Err(Status::data_loss(fault)));
                        return;
                    }
                };
            }
            keys_sent.store(writer.keys(), Ordering::Relaxed);
            let mut part = Bytes::from(part);
            let mut left_out = writer.take_left_out();
            while !part.is_empty() || !left_out.is_empty() {
                let data = part.split_to(part.len().min(PIECE_BYTES));
                let rest = left_out.split_off(left_out.len().min(LEFT_OUT_MAX));
                let left_out = std::mem::replace(&mut left_out, rest);
                let piece = BackupPiece { data, keys: writer.keys(), left_out };
                if pieces.blocking_send(Ok(piece)).is_err() {
                    return;
                }
            }
        }
    });
    Ok(with_keepalives(taken))
}

/// Adds empty pieces while a large key is encoded. That uses no disk, so it ends as long as this process runs.
fn with_keepalives(pieces: mpsc::Receiver<Result<BackupPiece, Status>>) -> Pieces {
    Box::pin(futures::stream::unfold((pieces, 0), |(mut pieces, keys)| async move {
        let piece = tokio::time::timeout(KEEPALIVE_INTERVAL, pieces.recv()).await;
        let piece =
            piece.unwrap_or_else(|_| Some(Ok(BackupPiece { keys, ..BackupPiece::default() })))?;
        let keys = piece.as_ref().map_or(keys, |piece| piece.keys);
        Some((piece, (pieces, keys)))
    }))
}

/// Restores keys on the shards that own them, and function libraries and definitions of indexes on all shards.
pub(super) async fn restore(
    node: &Arc<Node>,
    request: &RestoreRequest,
) -> Result<RestoreResponse, Status> {
    let mut segments: BTreeMap<u32, Box<Segment>> = BTreeMap::new();
    for key in &request.keys {
        let has = node.router.databases();
        let database = u8::try_from(key.database).ok().filter(|db| *db < has);
        let database = database.ok_or_else(|| {
            let wanted = key.database;
            Status::failed_precondition(format!(
                "there is no database {wanted}: the number of databases is {has}"
            ))
        })?;
        let segment = segments.entry(node.router.owner(slot_of(&key.key))).or_default();
        put_key(segment, database, key, request.replace);
    }
    if !request.libraries.is_empty() || !request.indexes.is_empty() {
        let topology = node.router.topology();
        // The other shards have later ones than the backup.
        let is_meant = |shard: &&cluster::topology::Shard| {
            !node.router.awaits_restore() || shard.id == node.shard.id()
        };
        for shard in topology.shards().iter().filter(is_meant) {
            let segment = segments.entry(shard.id).or_default();
            request.libraries.iter().for_each(|text| put_library(segment, text, request.replace));
            for ImportCommand { database, args } in &request.indexes {
                let head: &[&[u8]] = if request.replace {
                    &[b"ringfort.index"]
                } else {
                    &[b"ringfort.index", b"new"]
                };
                let args: Vec<&[u8]> =
                    head.iter().copied().chain(args.iter().map(|arg| &arg[..])).collect();
                let database = super::import::check(node, *database, &args, |_| true)?;
                segment.request.write(database, &args, false);
            }
        }
    }
    let carried = segments.into_iter().map(|(shard, segment)| execute(node, shard, segment));
    let mut existing = 0;
    for segment in futures::future::join_all(carried).await {
        // Without replies, nothing else would tell.
        if let Outcome::Unknown(cause) = segment.response.outcome {
            return Err(Status::aborted(cause.text()));
        }
        for reply in segment.response.into_replies() {
            let Value::Error(text) = reply else { continue };
            if text.starts_with("BUSYKEY") {
                existing += 1;
            } else if request.replace || !is_existing_library(&text) {
                return Err(Status::aborted(text));
            }
        }
    }
    Ok(RestoreResponse { existing })
}

/// Executes a segment on its shard's leader. Like a client's write, it is refused here if this shard is out of
/// memory. The leaders of other shards check that themselves (`Shard::beyond_memory`).
pub(super) async fn execute(
    node: &Arc<Node>,
    shard: u32,
    mut segment: Box<Segment>,
) -> Box<Segment> {
    let restore = keyspace::lookup(&[b"restore"]).expect("it is a command");
    if shard == node.shard.id()
        && let Some(refusal) = node.shard.refuses_write(&restore.spec)
    {
        segment.refuse(Outcome::Done, &refusal, &node.metrics.errors);
        return segment;
    }
    node.router.execute(&TaskReplySink, shard, segment).await
}

/// Whether an error says that a library already exists. This is common, since each file of a backup has all
/// libraries. It is a different error if another library has one of the functions.
fn is_existing_library(error: &str) -> bool {
    error.starts_with("ERR Library '") && error.ends_with("' already exists")
}

fn put_key(segment: &mut Segment, database: u8, key: &RestoredKey, replace: bool) {
    let expires_at_ms = key.expires_at_ms.unwrap_or(0).to_string();
    let mut args: Vec<&[u8]> =
        vec![b"RESTORE", &key.key, expires_at_ms.as_bytes(), &key.payload, b"ABSTTL"];
    if replace {
        args.push(b"REPLACE");
    }
    segment.request.write(database, &args, false);
}

fn put_library(segment: &mut Segment, text: &[u8], replace: bool) {
    let mut args: Vec<&[u8]> = vec![b"FUNCTION", b"LOAD"];
    if replace {
        args.push(b"REPLACE");
    }
    args.push(text);
    segment.request.script(0, &args, false, RunAs(None));
}

#[cfg(test)]
mod tests {
    use super::is_existing_library;

    #[test]
    fn a_function_conflict_is_not_taken_for_an_existing_library() {
        assert!(is_existing_library("ERR Library 'lib' already exists"));
        assert!(!is_existing_library("ERR Function seven already exists"));
    }
}

//! The node's side of archives (`ringfort admin backup s3://...`): streams its last checkpoint, and the entries of
//! its shard's log.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;

use base::unix_ms;
use bytes::{Bytes, BytesMut};
use cluster::admin::proto::{
    ArchiveCheckpointRequest, ArchiveLogRequest, ArchivePiece, ArchiveStart, ArchivedEntry,
    ArchivedHash, ArchivedPosition, ArchivedUnit, ArchivedUpto,
};
use futures::Stream;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};
use raft::{ArchivedCheckpoint, Group, Position, StorageError};
use ring::digest;
use shard::time_of;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::wait_applied;
use crate::node::Node;

/// Bytes of one message: enough to make gRPC's overhead small, and little to keep in memory.
const PIECE_BYTES: usize = 256 * 1024;
/// Pieces that may wait for the network.
const PIECES_MAX: usize = 4;
/// An entry gets its time a moment before it is in the log. A busy machine makes that moment longer.
const STAMP_MARGIN_MS: u64 = 1_000;
/// How many entries are looked at for the time of a checkpoint. Raft's own have none, and come one by one.
const UNTIMED_ENTRIES_MAX: usize = 16;

/// The field numbers of the long fields in `ArchivedEntry` and `ArchivedUnit`.
const PAYLOAD_FIELD: u32 = 3;
const DATA_FIELD: u32 = 2;

/// Bytes of a unit's hash: a unit that has changed has another one.
const HASH_BYTES: usize = 16;

/// A stream for an archive.
pub(super) type Pieces = Pin<Box<dyn Stream<Item = Result<ArchivePiece, Status>> + Send>>;

fn unavailable(error: &StorageError) -> Status {
    Status::unavailable(error.to_string())
}

/// Streams everything that is committed by now after the last entry in the archive.
pub(super) async fn log(node: &Arc<Node>, request: ArchiveLogRequest) -> Result<Pieces, Status> {
    let group = node.shard.group().clone();
    let leads = node.shard.read_barrier().await;
    leads.map_err(|_| Status::failed_precondition("the node does not lead its shard"))?;
    let now_ms = node.shard.now_ms();
    let end = group.status().last_log;
    wait_applied(node, end).await?;
    node.archives.record(&request.archive, request.archived_until_ms);
    let start = start(&group, &request).await?;
    let kept = group.keep_log_for_archive(start.at.map_or(0, |at| at.index)).await;
    kept.map_err(|error| unavailable(&error))?;
    let (pieces, taken) = mpsc::channel(PIECES_MAX);
    base::spawn(async move {
        let sent = send_log(&group, start, end, now_ms, &pieces).await;
        if let Err(Some(status)) = sent {
            // The receiver may have left meanwhile.
            let _ = pieces.send(Err(status)).await;
        }
    });
    Ok(Box::pin(ReceiverStream::new(taken)))
}

/// Where the stream begins: after the last entry in the archive if this log has it, else after the checkpoint.
async fn start(group: &Group, request: &ArchiveLogRequest) -> Result<ArchiveStart, Status> {
    let checkpoint = group.archived_checkpoint().await.map_err(|error| unavailable(&error))?;
    if let Some(after) = request.after {
        let at = Position { index: after.index, term: after.term };
        let entries = group.archived_entries(at.index, at.index).await;
        let entries = entries.map_err(|error| unavailable(&error))?.unwrap_or_default();
        let is_same = entries.first().is_some_and(|entry| {
            entry.at == at && crc32c::crc32c(&entry.payload) == request.checksum
        });
        // The last entry of a checkpoint may already be gone.
        if is_same || at == checkpoint.at {
            return Ok(ArchiveStart { at: Some(after), ..ArchiveStart::default() });
        }
    }
    describe(group, &checkpoint).await
}

/// A checkpoint's last entry, with its time.
async fn describe(group: &Group, checkpoint: &ArchivedCheckpoint) -> Result<ArchiveStart, Status> {
    let Position { index, term } = checkpoint.at;
    let (mut at_ms, mut checksum) = (None, 0);
    for before in (0..=index).rev().take(UNTIMED_ENTRIES_MAX) {
        let entries = group.archived_entries(before, before).await;
        let entries = entries.map_err(|error| unavailable(&error))?.unwrap_or_default();
        let Some(entry) = entries.first() else { break };
        if before == index {
            checksum = crc32c::crc32c(&entry.payload);
        }
        at_ms = time_of(&entry.payload);
        if at_ms.is_some() {
            break;
        }
    }
    Ok(ArchiveStart {
        at: Some(ArchivedPosition { index, term }),
        at_ms: at_ms.unwrap_or_else(|| unix_ms() - STAMP_MARGIN_MS),
        level: checkpoint.level,
        checksum,
        bytes: checkpoint.bytes(),
    })
}

/// Fails with `None` if the receiver has left.
async fn send_log(
    group: &Group,
    start: ArchiveStart,
    end: u64,
    now_ms: u64,
    pieces: &mpsc::Sender<Result<ArchivePiece, Status>>,
) -> Result<(), Option<Status>> {
    let mut next = start.at.map_or(0, |at| at.index) + 1;
    let send = async |piece| pieces.send(Ok(piece)).await.map_err(|_| None);
    send(ArchivePiece { start: Some(start), ..ArchivePiece::default() }).await?;
    let mut last_ms = 0;
    while next <= end {
        let entries = group.archived_entries(next, end).await;
        let entries = entries.map_err(|error| Some(unavailable(&error)))?;
        let entries = entries.filter(|entries| !entries.is_empty());
        let entries = entries.ok_or_else(|| {
            Some(Status::aborted("the log was purged while it was read: the archive starts again"))
        })?;
        let (mut data, mut upto) = (BytesMut::new(), None);
        for entry in entries {
            last_ms = last_ms.max(time_of(&entry.payload).unwrap_or(0));
            let Position { index, term } = entry.at;
            let record = ArchivedEntry { index, term, payload: Bytes::new() };
            put_head(&mut data, &record, PAYLOAD_FIELD, entry.payload.len());
            for part in parts(&entry.payload) {
                if data.len() + part.len() > PIECE_BYTES {
                    let data = data.split().freeze();
                    send(ArchivePiece { data, ..ArchivePiece::default() }).await?;
                }
                data.extend_from_slice(&part);
            }
            let checksum = crc32c::crc32c(&entry.payload);
            let at = Some(ArchivedPosition { index, term });
            upto = Some(ArchivedUpto { at, checksum, last_ms });
            next = index + 1;
        }
        send(ArchivePiece { data: data.freeze(), upto, ..ArchivePiece::default() }).await?;
    }
    let complete_until_ms = now_ms - STAMP_MARGIN_MS;
    send(ArchivePiece { complete_until_ms, ..ArchivePiece::default() }).await
}

/// Streams the last checkpoint.
pub(super) async fn checkpoint(
    node: &Arc<Node>,
    request: ArchiveCheckpointRequest,
) -> Result<Pieces, Status> {
    let group = node.shard.group().clone();
    let checkpoint = group.archived_checkpoint().await.map_err(|error| unavailable(&error))?;
    let start = describe(&group, &checkpoint).await?;
    let (pieces, taken) = mpsc::channel(PIECES_MAX);
    let known = request.known.into_iter().map(|known| (known.unit, known.hash)).collect();
    tokio::task::spawn_blocking(move || {
        if let Err(Some(status)) = send_checkpoint(&checkpoint, start, &known, &pieces) {
            let _ = pieces.blocking_send(Err(status));
        }
    });
    Ok(Box::pin(ReceiverStream::new(taken)))
}

/// Fails with `None` if the receiver has left.
fn send_checkpoint(
    checkpoint: &ArchivedCheckpoint,
    start: ArchiveStart,
    known: &HashMap<u32, Bytes>,
    pieces: &mpsc::Sender<Result<ArchivePiece, Status>>,
) -> Result<(), Option<Status>> {
    let send = |piece| pieces.blocking_send(Ok(piece)).map_err(|_| None);
    let level = start.level;
    send(ArchivePiece { start: Some(start), ..ArchivePiece::default() })?;
    let (mut data, mut units) = (BytesMut::new(), Vec::new());
    let first = ArchivedUnit { level, ..ArchivedUnit::default() };
    put_head(&mut data, &first, DATA_FIELD, 0);
    // Read since the last piece. Also an empty one tells the receiver that the node is at work.
    let mut read_bytes = 0;
    for (unit, bytes) in checkpoint.unit_sizes() {
        // A unit may have gigabytes, so it is never in memory. Returns its hash.
        let mut read = |data: &mut BytesMut, is_sent: bool| {
            let mut hash = digest::Context::new(&digest::SHA256);
            for chunk in checkpoint.chunks(unit) {
                let chunk = chunk.map_err(|error| Some(unavailable(&error)))?;
                hash.update(&chunk);
                if is_sent {
                    data.extend_from_slice(&chunk);
                }
                read_bytes += chunk.len();
                if read_bytes >= PIECE_BYTES {
                    let (data, units) = (data.split().freeze(), std::mem::take(&mut units));
                    send(ArchivePiece { data, units, ..ArchivePiece::default() })?;
                    read_bytes = 0;
                }
            }
            Ok::<_, Option<Status>>(Bytes::copy_from_slice(&hash.finish().as_ref()[..HASH_BYTES]))
        };
        let record = |is_unchanged| ArchivedUnit { unit, is_unchanged, ..ArchivedUnit::default() };
        let hash = match known.get(&unit) {
            Some(hash) if *hash == read(&mut data, false)? => {
                put_head(&mut data, &record(true), DATA_FIELD, 0);
                hash.clone()
            }
            _ => {
                put_head(&mut data, &record(false), DATA_FIELD, bytes as usize);
                read(&mut data, true)?
            }
        };
        units.push(ArchivedHash { unit, hash });
    }
    send(ArchivePiece { data: data.freeze(), units, ..ArchivePiece::default() })
}

/// Appends a record up to the content of its long field, which is last.
fn put_head(out: &mut BytesMut, record: &impl Message, field: u32, bytes: usize) {
    let long_field = match bytes as u64 {
        0 => 0,
        length => key_len(field) + encoded_len_varint(length) + bytes,
    };
    encode_varint((record.encoded_len() + long_field) as u64, out);
    out.reserve(record.encoded_len());
    record.encode(out).expect("the buffer has room");
    if bytes > 0 {
        encode_key(field, WireType::LengthDelimited, out);
        encode_varint(bytes as u64, out);
    }
}

/// Long data in parts that fit into a message.
fn parts(data: &Bytes) -> impl Iterator<Item = Bytes> {
    let starts = (0..data.len()).step_by(PIECE_BYTES / 2);
    starts.map(|start| data.slice(start..data.len().min(start + PIECE_BYTES / 2)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_the_message_that_its_reader_expects() {
        let payload = Bytes::from(vec![7; PIECE_BYTES * 2 + 5]);
        for payload in [payload, Bytes::new(), Bytes::from_static(b"x")] {
            let mut out = BytesMut::new();
            let record = ArchivedEntry { index: 900, term: 3, payload: Bytes::new() };
            put_head(&mut out, &record, PAYLOAD_FIELD, payload.len());
            parts(&payload).for_each(|part| out.extend_from_slice(&part));
            let read = ArchivedEntry::decode_length_delimited(&mut out).unwrap();
            assert_eq!((read.index, read.term, &read.payload), (900, 3, &payload));
            assert!(out.is_empty());
        }
    }
}

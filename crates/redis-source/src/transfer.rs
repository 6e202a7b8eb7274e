//! How a source sends a snapshot: before its stream on the same connection, or at the same time on
//! another one. Then the stream does not wait in the source's memory. Redis 8 and Valkey 8 can do
//! the latter, each in its own way, if they are configured to.

use std::sync::Arc;

use bytes::BytesMut;
use resp::Value;

use crate::SourceError;
use crate::connection::Connection;
use crate::spool::{Spool, SpoolWriter};

/// A connection for a snapshot alone, with a file of its own.
pub(crate) struct Channel {
    pub(crate) connection: Connection,
    pub(crate) writer: SpoolWriter,
}

impl Channel {
    pub(crate) fn new(connection: Connection, spool: Arc<Spool>) -> Channel {
        Channel { connection, writer: SpoolWriter::new(spool) }
    }
}

/// The header of a snapshot: the replication id and offset at which it was taken, and the database that the stream has
/// selected there.
pub(crate) struct SnapshotStart {
    pub(crate) name: String,
    pub(crate) offset: u64,
    pub(crate) database: u32,
}

impl SnapshotStart {
    pub(crate) fn new(
        source: &Connection,
        name: &str,
        offset: &str,
        database: &str,
    ) -> Result<SnapshotStart, SourceError> {
        let offset =
            offset.parse().map_err(|_| source.protocol_error("a snapshot without an offset"))?;
        // Without a number, a SELECT follows.
        Ok(SnapshotStart { name: name.into(), offset, database: database.parse().unwrap_or(0) })
    }
}

/// The newest Valkey whose snapshots can be read. Without it, Valkey 9 sends a format that has no fields which expire,
/// and fails if there is one.
const VALKEY_VERSION: &str = "9.2.0";

/// Sends this replica's capabilities. A source ignores those that it does not know.
pub(crate) async fn send_capabilities(source: &mut Connection) -> Result<(), SourceError> {
    // Redis 7.0 refuses this one.
    source.call(&["REPLCONF", "version", VALKEY_VERSION]).await?;
    let capabilities = "REPLCONF capa eof capa psync2 capa rdb-channel-repl capa dual-channel";
    configure(source, &capabilities.split(' ').collect::<Vec<_>>()).await
}

async fn configure(source: &mut Connection, words: &[&str]) -> Result<(), SourceError> {
    match source.call(words).await? {
        Value::Error(reply) => Err(source.refused("REPLCONF", reply)),
        _ => Ok(()),
    }
}

/// Asks Redis for a snapshot that belongs to the replica with this id.
pub(crate) async fn request_redis_snapshot(
    channel: &mut Connection,
    id: &str,
) -> Result<SnapshotStart, SourceError> {
    configure(channel, &["REPLCONF", "rdb-channel", "1", "main-ch-client-id", id]).await?;
    // Without the capability for channels, or Redis would ask for yet another connection.
    configure(channel, &["REPLCONF", "capa", "eof", "capa", "psync2"]).await?;
    channel.send(&[&["PSYNC", "?", "-1"]]).await?;
    let reply = channel.line().await?;
    match reply.split(' ').collect::<Vec<_>>()[..] {
        ["+FULLRESYNC", name, offset] => SnapshotStart::new(channel, name, offset, "0"),
        _ => Err(refusal(channel, reply)),
    }
}

/// Asks Valkey for a snapshot, and for the stream after it on the other connection.
pub(crate) async fn request_valkey_snapshot(
    channel: &mut Connection,
    source: &mut Connection,
) -> Result<SnapshotStart, SourceError> {
    send_capabilities(channel).await?;
    configure(channel, &["REPLCONF", "rdb-channel", "1"]).await?;
    channel.send(&[&["SYNC"]]).await?;
    let reply = channel.line().await?;
    let words = reply.strip_prefix("$ENDOFF:").unwrap_or_default();
    let [offset, name, database, id] = words.split(' ').collect::<Vec<_>>()[..] else {
        return Err(refusal(channel, reply));
    };
    let start = SnapshotStart::new(channel, name, offset, database)?;
    configure(source, &["REPLCONF", "set-rdb-client-id", id]).await?;
    source.send(&[&["PSYNC", name, &(start.offset + 1).to_string()]]).await?;
    let reply = source.line().await?;
    if reply.starts_with("+CONTINUE") { Ok(start) } else { Err(refusal(source, reply)) }
}

/// Receives a snapshot: `$` and its size, or `$EOF:` and a mark that follows it.
pub(crate) async fn receive(
    source: &mut Connection,
    writer: &mut SpoolWriter,
    spool: &Spool,
) -> Result<(), SourceError> {
    let header = source.line().await?;
    let Some(size) = header.strip_prefix('$') else {
        return Err(refusal(source, header));
    };
    spool.set_status("receiving the snapshot".into());
    if let Some(mark) = size.strip_prefix("EOF:") {
        // The last bytes are held back, since they may be the start of the mark.
        let mut pending = BytesMut::new();
        while !pending.ends_with(mark.as_bytes()) {
            writer.add_to_snapshot(&pending.split_to(pending.len().saturating_sub(mark.len())))?;
            pending.extend_from_slice(&source.read_raw(usize::MAX).await?);
        }
        writer.add_to_snapshot(&pending[..pending.len() - mark.len()])?;
    } else {
        let mut left: usize = size.parse().map_err(|_| source.protocol_error("no size"))?;
        writer.change_snapshot(|snapshot| snapshot.bytes = Some(left as u64));
        while left > 0 {
            let bytes = source.read_raw(left).await?;
            writer.add_to_snapshot(&bytes)?;
            left -= bytes.len();
        }
    }
    writer.end_snapshot();
    spool.set_status("following".into());
    Ok(())
}

/// Converts the source's refusal of PSYNC or SYNC into an error.
pub(crate) fn refusal(source: &Connection, reply: String) -> SourceError {
    let address = source.address.clone();
    let reply = reply.trim_start_matches('-').to_owned();
    match reply.split(' ').next().unwrap_or_default() {
        "NOPERM" | "NOAUTH" | "LOADING" => source.refused("PSYNC", reply),
        // It lost its own master, or is about to become a replica.
        "NOMASTERLINK" | "MASTERDOWN" => source.unreachable(reply),
        _ if reply.contains("BGSAVE") => SourceError::NoSnapshot { address, reply },
        _ => SourceError::NoReplication { address, reply },
    }
}

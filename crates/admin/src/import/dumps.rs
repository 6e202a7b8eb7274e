//! Whole keys in the format of DUMP and RESTORE.

use keyspace::ImportedCommands;
use keyspace::slot::slot_of;
use resp::Value;

use super::target::Target;
use crate::error::Result;

/// A value as DUMP returns it, and when it expires; 0: never.
pub(super) type Dump = (Vec<u8>, u64);

/// Reads keys from the cluster, also those that have expired by now but not at the source.
pub(super) async fn fetch(
    target: &Target,
    database: u8,
    keys: &[&[u8]],
    now_ms: u64,
) -> Result<Vec<Option<Dump>>> {
    let requests = keys.iter().map(|key| {
        let mut commands = ImportedCommands::new(0, now_ms);
        commands.push(0, &[b"DUMP", *key]);
        commands.push(0, &[b"PEXPIRETIME", *key]);
        (slot_of(key), database, commands)
    });
    let replies = target.read(requests.collect()).await?;
    let copies = replies.into_iter().map(|replies| match &replies[..] {
        [Value::Bulk(payload), Value::Integer(expires_at_ms)] => {
            Some((payload.to_vec(), u64::try_from(*expires_at_ms).unwrap_or(0)))
        }
        _ => None,
    });
    Ok(copies.collect())
}

/// The arguments that restore a copy.
pub(super) fn restore(key: &[u8], expires_at_ms: u64, payload: &[u8]) -> Vec<Vec<u8>> {
    let expires_at_ms = expires_at_ms.to_string();
    let words: [&[u8]; 6] =
        [b"RESTORE", key, expires_at_ms.as_bytes(), payload, b"REPLACE", b"ABSTTL"];
    words.map(<[u8]>::to_vec).into()
}

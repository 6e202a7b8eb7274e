//! Restores a large key in parts, so that no message and no log entry grows with it.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use cluster::admin::proto::{ImportCommand, ImportRequest, RestoredKey};
use cluster::admin::{Admin, AdminError};
use keyspace::RestoreInParts;
use resp::{ReplyDecoder, Value};
use tokio::time::{Instant, sleep};

use crate::error::{Error, Result};

/// A key with a longer payload is sent in parts. One entry of this size delays other writes by about a second.
pub(crate) const WHOLE_BYTES_MAX: usize = 64 << 20;

/// How long one part may fail, and how long a shard may take to make a value of many gigabytes.
const SILENCE_MAX: Duration = Duration::from_secs(300);
/// Short compared with an election.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Errors after which a command is sent again: no leader, an unknown outcome, a moving slot, a long script.
const TEMPORARY: [&str; 4] = ["CLUSTERDOWN ", "UNKNOWN ", "TRYAGAIN ", "BUSY "];

/// Restores a key. `false`: it exists, and was kept.
pub(crate) async fn restore(admin: &Admin, key: &RestoredKey, replaces: bool) -> Result<bool> {
    let RestoredKey { database, key, expires_at_ms, payload } = key;
    let parts = RestoreInParts { key, payload, expires_at_ms: *expires_at_ms, replaces };
    for args in parts.commands() {
        let args = args.into_iter().map(Bytes::from).collect();
        match send(admin, ImportCommand { database: *database, args }).await? {
            Value::Error(text) if text.starts_with("BUSYKEY") => return Ok(false),
            Value::Error(text) => {
                return Err(Error::Refused(format!("key \"{}\": {text}", key.escape_ascii())));
            }
            _ => {}
        }
    }
    Ok(true)
}

async fn send(admin: &Admin, command: ImportCommand) -> Result<Value> {
    let request = ImportRequest { commands: vec![command], for_all_shards: Vec::new() };
    let deadline = Instant::now() + SILENCE_MAX;
    loop {
        let answer = admin.clone().import(request.clone()).await.map(first_reply);
        let is_temporary = match &answer {
            Ok(Some(Value::Error(text))) => TEMPORARY.iter().any(|code| text.starts_with(code)),
            other => matches!(other, Err(AdminError::Unreachable { .. })),
        };
        if !is_temporary || Instant::now() >= deadline {
            return answer?
                .ok_or_else(|| Error::Protocol("a node has sent a malformed reply".into()));
        }
        sleep(RETRY_DELAY).await;
    }
}

fn first_reply(replies: Vec<Bytes>) -> Option<Value> {
    let mut reply = BytesMut::from(replies.into_iter().next()?);
    ReplyDecoder::new(shard::MESSAGE_BYTES_MAX).decode(&mut reply).ok()?
}

//! Commands about a whole database, which is spread over all shards of a cluster.

use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;

use keyspace::slot::{SLOTS, slot_of};
use resp::{Reply, Value};

use super::{ShardClient, encode_slots_argument};
use base::unix_ms;

/// Attempts of RANDOMKEY, each of which may choose a shard whose keys were just deleted.
const RANDOMKEY_ATTEMPTS_MAX: usize = 10;

/// DBSIZE
pub(super) async fn dbsize(client: &ShardClient) -> Reply<'static> {
    match counts(client).await {
        Ok(counts) => Reply::Integer(counts.iter().map(|(_, count)| *count as i64).sum()),
        Err(error) => error,
    }
}

/// The number of keys on every shard.
async fn counts(client: &ShardClient) -> Result<Vec<(u32, u64)>, Reply<'static>> {
    let args_for =
        |_, slots: &[u16]| vec![b"ringfort.count".to_vec(), encode_slots_argument(slots)];
    let answers = client.execute_on_owners(0..SLOTS, args_for).await;
    match client.failure(answers.iter().map(|(_, answer)| answer), false) {
        Some(error) => Err(error),
        None => Ok(answers
            .iter()
            .filter_map(|(shard, answer)| match answer {
                Value::Integer(count) => Some((*shard, u64::try_from(*count).ok()?)),
                _ => None,
            })
            .collect()),
    }
}

/// KEYS pattern
pub(super) async fn keys(client: &ShardClient, args: &[Vec<u8>]) -> Reply<'static> {
    let args_for = |_, slots: &[u16]| {
        vec![b"ringfort.keys".to_vec(), encode_slots_argument(slots), args[1].clone()]
    };
    let answers = client.execute_on_owners(0..SLOTS, args_for).await;
    if let Some(error) = client.failure(answers.iter().map(|(_, answer)| answer), false) {
        return error;
    }
    Reply::Array(answers.into_iter().flat_map(|(_, answer)| strings(answer)).collect())
}

/// The strings in an array.
pub(super) fn strings(answer: Value) -> impl Iterator<Item = Reply<'static>> {
    let values = if let Value::Array(values) = answer { values } else { Vec::new() };
    values.into_iter().filter_map(|value| match value {
        Value::Bulk(bytes) => Some(Reply::Bulk(Vec::from(bytes).into())),
        _ => None,
    })
}

/// FLUSHDB and, for `all` databases, FLUSHALL.
pub(super) async fn flush(client: &ShardClient, args: &[Vec<u8>], all: bool) -> Reply<'static> {
    let is_way =
        |how: &Vec<u8>| how.eq_ignore_ascii_case(b"ASYNC") || how.eq_ignore_ascii_case(b"SYNC");
    if args.len() > 2 || !args[1..].iter().all(is_way) {
        return Reply::error("ERR syntax error");
    }
    let args_for = |_, slots: &[u16]| {
        let mut args = vec![b"ringfort.flush".to_vec(), encode_slots_argument(slots)];
        args.extend(all.then(|| b"ALL".to_vec()));
        args
    };
    let answers = client.execute_on_owners(0..SLOTS, args_for).await;
    client.failure(answers.iter().map(|(_, answer)| answer), true).unwrap_or(Reply::OK)
}

/// RANDOMKEY: chooses a shard, weighted by its number of keys, then any key of it.
pub(super) async fn randomkey(client: &ShardClient) -> Reply<'static> {
    for _ in 0..RANDOMKEY_ATTEMPTS_MAX {
        let counts = match counts(client).await {
            Ok(counts) => counts,
            Err(error) => return error,
        };
        let total: u64 = counts.iter().map(|(_, count)| count).sum();
        // Each `RandomState` has different random keys, which is random enough here.
        let Some(mut rank) = RandomState::new().hash_one(unix_ms()).checked_rem(total) else {
            return Reply::Null;
        };
        let chosen = counts.iter().find(|(_, count)| {
            let is_here = rank < *count;
            rank = rank.saturating_sub(*count);
            is_here
        });
        let Some((shard, _)) = chosen else { continue };
        match client.execute_on(*shard, &[b"randomkey"]).await {
            // A key may be gone if its slot has moved to another shard meanwhile.
            Some(Value::Bulk(key)) if client.router.owner(slot_of(&key)) == *shard => {
                return Reply::Bulk(Vec::from(key).into());
            }
            Some(Value::Error(error)) => return Reply::Error(error.into()),
            _ => {}
        }
    }
    Reply::Null
}

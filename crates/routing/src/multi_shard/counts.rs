//! DBSIZE and RANDOMKEY in a database that is spread over all shards. They lock nothing.

use base::random::random_u64;
use keyspace::slot::{SLOTS, slot_of};
use resp::{Reply, Value};

use super::{ShardClient, encode_slots_argument};

/// Attempts of RANDOMKEY, each of which may choose a shard whose keys were just deleted.
const RANDOMKEY_ATTEMPTS_MAX: usize = 10;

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

/// DBSIZE.
pub(super) async fn size(client: &ShardClient) -> Reply<'static> {
    let sum = |counts: Vec<(u32, u64)>| counts.iter().map(|(_, count)| *count as i64).sum();
    counts(client).await.map_or_else(|error| error, |counts| Reply::Integer(sum(counts)))
}

/// RANDOMKEY: chooses a shard, weighted by its number of keys, then any key of it.
pub(super) async fn random_key(client: &ShardClient) -> Reply<'static> {
    for _ in 0..RANDOMKEY_ATTEMPTS_MAX {
        let counts = match counts(client).await {
            Ok(counts) => counts,
            Err(error) => return error,
        };
        let total: u64 = counts.iter().map(|(_, count)| count).sum();
        let Some(mut rank) = random_u64().checked_rem(total) else {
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

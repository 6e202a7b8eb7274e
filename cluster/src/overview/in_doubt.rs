//! Which keys stay locked because transactions across shards wait for their home shard (decision 0040).

use serde::Serialize;

use super::keys::name;
use crate::admin::proto::StatusResponse;

/// What one shard keeps locked for the transactions of one home. It names no key, so anyone may see it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct InDoubt {
    /// The shard that has the keys.
    pub shard: u32,
    /// The shard that knows whether the transactions are committed.
    pub home: u32,
    /// Batches of transactions that wait.
    pub batches: u64,
    /// How long the oldest has waited.
    pub age_ms: u64,
    /// Keys that they have locked.
    pub key_count: u64,
    /// Whether they have locked the whole shard.
    pub locks_all: bool,
}

/// The same with names, which only users of the store may see.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LockedKeys {
    /// Where they are locked, and why.
    #[serde(flatten)]
    pub in_doubt: InDoubt,
    /// The first of the keys, as text.
    pub keys: Vec<String>,
}

/// What the shards keep locked, ordered by shard. For each shard the replica counts that has applied the most, since
/// one that lags still has batches that are finished.
pub fn locked_keys<'a>(answers: impl Iterator<Item = &'a StatusResponse>) -> Vec<LockedKeys> {
    let applied = |answer: &StatusResponse| answer.group.as_ref().map(|group| group.applied);
    let mut answers: Vec<_> = answers.collect();
    answers.sort_by_key(|answer| (answer.shard, std::cmp::Reverse(applied(answer))));
    answers.dedup_by_key(|answer| answer.shard);
    let of_shard = |answer: &'a StatusResponse| {
        answer.in_doubt.iter().map(move |waiting| LockedKeys {
            in_doubt: InDoubt {
                shard: answer.shard,
                home: waiting.home,
                batches: waiting.batches,
                age_ms: waiting.age_ms,
                key_count: waiting.key_count,
                locks_all: waiting.locks_all,
            },
            keys: waiting.keys.iter().map(|key| name(key)).collect(),
        })
    };
    answers.into_iter().flat_map(of_shard).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::proto;

    fn answer(shard: u32, applied: u64, key: Option<&'static [u8]>) -> StatusResponse {
        let waiting = |key: &'static [u8]| proto::InDoubt {
            keys: vec![key.into()],
            ..proto::InDoubt::default()
        };
        StatusResponse {
            shard,
            group: Some(proto::Group { applied, ..proto::Group::default() }),
            in_doubt: key.map(waiting).into_iter().collect(),
            ..StatusResponse::default()
        }
    }

    #[test]
    fn a_lagging_replica_does_not_report_keys_that_are_free() {
        let answers = [
            answer(1, 7, Some(b"stale")),
            answer(2, 5, Some(b"a\n\xff")),
            answer(1, 9, None),
            answer(2, 5, Some(b"a\n\xff")),
        ];
        let locked = locked_keys(answers.iter());
        let [only] = &locked[..] else { panic!("{locked:?}") };
        assert_eq!((only.in_doubt.shard, &only.keys[..]), (2, &[r"a\n\xff".to_owned()][..]));
    }
}

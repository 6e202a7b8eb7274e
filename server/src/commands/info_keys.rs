//! INFO's section `Keyspace`: the number of keys, of keys with a time to live, the average time to
//! live, and the number of hashes with fields that expire.

use keyspace::command::Flags;
use keyspace::slot::SLOTS;
use keyspace::{Args, Call, Command, Found, Keyspace, Run, Spec, View};
use resp::Reply;

use super::info::field;
use super::server::BASE;
use crate::node::Node;

/// Keys per database sampled for the average time to live: takes well under a millisecond.
const SAMPLE_MAX: usize = 1_000;

/// Writes the section.
pub(super) fn keyspace(node: &Node, now_ms: u64, lines: &mut String) {
    for db in 0..node.shard.keyspace().databases() {
        let keys = node.shard.keyspace().len(db);
        if keys > 0 {
            let expires = node.shard.keyspace().volatile_len(db);
            let average_ttl_ms =
                if expires > 0 { average_ttl_ms(node.shard.keyspace(), db, now_ms) } else { 0 };
            let subexpiry = node.shard.keyspace().hashes_with_expiries(db);
            let value = format_args!(
                "keys={keys},expires={expires},avg_ttl={average_ttl_ms},subexpiry={subexpiry}"
            );
            field(lines, &format!("db{db}"), value);
        }
    }
}

/// An internal read command, not available to clients.
static AVERAGE_TTL: Command = Command {
    spec: Spec { name: "average", flags: Flags::READONLY.and(Flags::KEYLESS_DATA), ..BASE },
    run: Run::Read(average_ttl),
};

/// The average time to live over a sample of the database's keys; 0, as in Redis, if no sampled key
/// has one.
fn average_ttl_ms(keyspace: &Keyspace, db: u8, now_ms: u64) -> i64 {
    let mut average_ttl_ms = 0;
    let call = Call { command: &AVERAGE_TTL, args: &[], db };
    keyspace.read(&[call], now_ms, &mut |reply| {
        if let Reply::Integer(average) = reply {
            average_ttl_ms = average;
        }
    });
    average_ttl_ms
}

fn average_ttl<'v>(view: &'v View<'_>, _: Args<'_>) -> Reply<'v> {
    let (mut sum_ms, mut count) = (0, 0);
    let mut look = |_: &[u8], found: Found<'_>| {
        if let Some(at_ms) = found.expires_at_ms() {
            sum_ms += u128::from(at_ms.saturating_sub(view.now_ms()));
            count += 1;
        }
    };
    if view.len() <= SAMPLE_MAX {
        view.scan(0, SAMPLE_MAX, &mut look);
    } else if view.scan(view.random_below(u64::from(SLOTS) << 32), SAMPLE_MAX, &mut look) == 0 {
        // The scan started at a random slot and may have found few keys up to the last one: start
        // over.
        view.scan(0, SAMPLE_MAX, &mut look);
    }
    let average_ttl = sum_ms.checked_div(count).unwrap_or(0);
    Reply::Integer(i64::try_from(average_ttl).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::super::testing::{NOW_MS, write};
    use super::*;

    #[test]
    fn the_average_ttl_ignores_keys_without_one() {
        let keyspace = Keyspace::new(1);
        write(&keyspace, "set stays 1");
        assert_eq!(average_ttl_ms(&keyspace, 0, NOW_MS), 0);
        write(&keyspace, "set a 1 px 1000");
        write(&keyspace, "set b 1 px 4000");
        assert_eq!(average_ttl_ms(&keyspace, 0, NOW_MS), 2500);
        for number in 0..3 * SAMPLE_MAX {
            write(&keyspace, &format!("set key:{number} 1 px {}", 2000 + number % 2 * 1000));
        }
        assert!((2300..2700).contains(&average_ttl_ms(&keyspace, 0, NOW_MS)));
    }
}

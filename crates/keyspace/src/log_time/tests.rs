use resp::Reply;

use super::*;
use crate::keyspace::{Clock, NoObserver};

const NOW_MS: u64 = 1_800_000_000_000;
const YEAR_MS: u64 = 365 * 24 * 3_600_000;

/// Applies an entry with one command, as a shard does.
fn apply(keyspace: &Keyspace, now_ms: u64, words: &str) -> Reply<'static> {
    let clock = Clock { now_ms, seed: now_ms };
    let mut answer = Reply::Null;
    let mut write = |call: &Call<'_>| {
        keyspace.write(&[*call], clock, &mut NoObserver, &mut |reply| answer = reply.into_owned());
    };
    match keyspace.is_ahead_of(now_ms) {
        true => keyspace.set_time_back(now_ms, &mut write),
        false => keyspace.pass_time(now_ms),
    }
    let args: Vec<&[u8]> = words.split(' ').map(str::as_bytes).collect();
    write(&Call { command: lookup(&args).unwrap(), args: &args, db: 0 });
    answer
}

#[test]
fn time_follows_a_corrected_clock_and_no_expired_key_returns() {
    let keyspace = Keyspace::new(1);
    apply(&keyspace, NOW_MS, "set short 1 ex 60");
    apply(&keyspace, NOW_MS, &format!("set long 1 px {}", 2 * YEAR_MS));
    apply(&keyspace, NOW_MS, "hsetex hash ex 60 fields 1 old 1");
    apply(&keyspace, NOW_MS, "hset hash stays 1");
    apply(&keyspace, NOW_MS + YEAR_MS, "set lock 1 px 500");
    apply(&keyspace, NOW_MS + YEAR_MS, "hsetex lease px 700 fields 1 f 1");
    let read = |words| apply(&keyspace, NOW_MS + 1_000, words);
    assert_eq!(read("exists short"), Reply::Integer(0));
    assert_eq!(read("hlen hash"), Reply::Integer(1));
    assert_eq!(read("pttl lock"), Reply::Integer(500));
    assert_eq!(read("hpttl lease fields 1 f"), Reply::Array(vec![Reply::Integer(700)]));
    assert_eq!(read("pttl long"), Reply::Integer(2 * YEAR_MS as i64 - 1_000));
    assert_eq!(keyspace.tokens_lost_ms(), NOW_MS + 1_000);
}

#[test]
fn a_clock_that_is_behind_at_every_start_costs_no_key() {
    let keyspace = Keyspace::new(1);
    apply(&keyspace, NOW_MS, "set session 1 ex 3600");
    for start in 1..4 {
        apply(&keyspace, 5_000 + start, "set other 1");
        let left = apply(&keyspace, NOW_MS + start * 10_000, "ttl session");
        assert_eq!(left, Reply::Integer(3_600 - 10 * start as i64));
    }
}

#[test]
fn keys_that_were_written_under_a_right_clock_keep_their_time_of_expiry() {
    const HOUR_MS: u64 = 3_600_000;
    let keyspace = Keyspace::new(1);
    apply(&keyspace, NOW_MS, "set older 1 ex 4200");
    apply(&keyspace, NOW_MS + HOUR_MS, "set k 1");
    assert_eq!(apply(&keyspace, NOW_MS + 1_000, "ttl older"), Reply::Integer(4_199));

    // After two idle hours, the clock is an hour behind for a moment.
    apply(&keyspace, NOW_MS + 2 * HOUR_MS, "set lock 1 ex 30");
    apply(&keyspace, NOW_MS + HOUR_MS, "set k 1");
    assert_eq!(apply(&keyspace, NOW_MS + 2 * HOUR_MS + 3_000, "ttl lock"), Reply::Integer(27));
}

#[test]
fn a_shard_that_an_earlier_version_left_ahead_heals_at_its_new_level() {
    let keyspace = Keyspace::new(1);
    keyspace.set_level(2);
    apply(&keyspace, NOW_MS + YEAR_MS, "set k 1");
    apply(&keyspace, NOW_MS, "set lock 1 px 500");
    assert_eq!(apply(&keyspace, NOW_MS + 9_000, "pttl lock"), Reply::Integer(500), "as it ran");
    keyspace.raise_level(2, 3);
    assert_eq!(apply(&keyspace, NOW_MS + 9_000, "pttl lock"), Reply::Integer(500));
    assert_eq!(apply(&keyspace, NOW_MS + 9_501, "exists lock"), Reply::Integer(0));
}

#[test]
fn a_small_difference_between_clocks_only_holds_the_time() {
    let keyspace = Keyspace::new(1);
    apply(&keyspace, NOW_MS, "set k 1");
    apply(&keyspace, NOW_MS - BEHIND_MS_MAX, "set k 1");
    assert_eq!(keyspace.last_now_ms(), NOW_MS);
}

//! When and how often a key was accessed, for LRU and LFU eviction, in 32 bits: 24 of seconds,
//! which wrap after 194 days as in Redis, and 8 of a logarithmic counter.
//!
//! Both are maintained under every eviction policy, so that CONFIG SET may change it at any time.
//! Each replica has its own (followers serve reads too): digests leave them out, and the leader
//! decides what to evict and replicates it as deletions. Its reads reach the others by `access_reports`.

use std::cell::Cell;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::hashing::next_random;

/// A new key's counter, so that it is not evicted at once (Redis: `LFU_INIT_VAL`).
const COUNTER_NEW: u8 = 5;

/// The higher, the more accesses the next increment of the counter takes (Redis: `lfu-log-factor`).
const COUNTER_FACTOR: u32 = 10;

/// The counter decays by one after this time without an access (Redis: `lfu-decay-time`, one
/// minute).
const DECAY_SECONDS: u32 = 60;

const SECONDS_BITS: u32 = 24;
const SECONDS_MAX: u32 = (1 << SECONDS_BITS) - 1;

/// An access that seems to be up to this far in the future was made under another clock, not 194 days ago.
const AHEAD_SECONDS_MAX: u32 = 24 * 3_600;

/// The access data of a new key.
pub(crate) fn new(now_ms: u64) -> u32 {
    join(seconds(now_ms), COUNTER_NEW)
}

/// The access data of a key whose value is replaced: it keeps its counter.
pub(crate) fn renewed(access: &AtomicU32, now_ms: u64) -> u32 {
    join(seconds(now_ms), frequency(access, now_ms))
}

/// Sets the idle time and, if given, the counter (RESTORE).
pub(crate) fn set(access: &AtomicU32, now_ms: u64, idle_seconds: Option<u64>, counter: Option<u8>) {
    let before = access.load(Ordering::Relaxed);
    let idle = idle_seconds.unwrap_or(0).min((SECONDS_MAX - AHEAD_SECONDS_MAX).into()) as u32;
    let then = seconds(now_ms).wrapping_sub(idle) & SECONDS_MAX;
    access.store(join(then, counter.unwrap_or(before as u8)), Ordering::Relaxed);
}

/// Records an access. Stores only if something changed, so that the cache lines of hot keys stay
/// clean, and returns whether it did.
pub(crate) fn touch(access: &AtomicU32, now_ms: u64, lfu: bool) -> bool {
    let before = access.load(Ordering::Relaxed);
    let mut counter = before as u8;
    if lfu {
        counter = frequency(access, now_ms);
        let odds = u32::from(counter.saturating_sub(COUNTER_NEW)) * COUNTER_FACTOR + 1;
        let draw = next_draw();
        if counter < u8::MAX && draw.is_multiple_of(u64::from(odds)) {
            counter += 1;
        }
    }
    let after = join(seconds(now_ms), counter);
    if after != before {
        access.store(after, Ordering::Relaxed);
    }
    after != before
}

/// Adds what another replica knows: the later access, and the higher counter.
pub(crate) fn merge(access: &AtomicU32, theirs: u32, now_ms: u64) {
    let theirs = AtomicU32::new(theirs);
    let idle = idle_seconds(access, now_ms).min(idle_seconds(&theirs, now_ms));
    let counter = frequency(access, now_ms).max(frequency(&theirs, now_ms));
    set(access, now_ms, Some(idle.into()), Some(counter));
}

/// The next of this thread's random numbers. Access data differ between replicas, so they must not
/// consume the entry's random numbers. They do not depend on the time either: thousands of accesses
/// can happen in a millisecond.
fn next_draw() -> u64 {
    thread_local! {
        static STATE: Cell<u64> = const { Cell::new(0) };
    }
    let mut state = STATE.get();
    let draw = next_random(&mut state);
    STATE.set(state);
    draw
}

/// Seconds since the last access.
pub(crate) fn idle_seconds(access: &AtomicU32, now_ms: u64) -> u32 {
    let then = access.load(Ordering::Relaxed) >> u8::BITS;
    let idle = seconds(now_ms).wrapping_sub(then) & SECONDS_MAX;
    if idle > SECONDS_MAX - AHEAD_SECONDS_MAX { 0 } else { idle }
}

/// The counter, decayed by one for every minute since the last access.
pub(crate) fn frequency(access: &AtomicU32, now_ms: u64) -> u8 {
    let counter = access.load(Ordering::Relaxed) as u8;
    let decay = idle_seconds(access, now_ms) / DECAY_SECONDS;
    counter.saturating_sub(u8::try_from(decay).unwrap_or(u8::MAX))
}

fn seconds(now_ms: u64) -> u32 {
    (now_ms / 1000) as u32 & SECONDS_MAX
}

fn join(seconds: u32, counter: u8) -> u32 {
    seconds << u8::BITS | u32::from(counter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_time_is_the_time_since_the_last_touch() {
        let access = AtomicU32::new(new(5_000));
        assert_eq!(idle_seconds(&access, 65_900), 60);
        touch(&access, 65_900, false);
        assert_eq!(idle_seconds(&access, 66_100), 1);
    }

    #[test]
    fn idle_time_is_right_when_the_clock_wraps() {
        let wrap_ms = (1 << SECONDS_BITS) * 1000;
        let access = AtomicU32::new(new(wrap_ms - 3_000));
        assert_eq!(idle_seconds(&access, wrap_ms + 4_000), 7);
    }

    #[test]
    fn the_lfu_counter_grows_logarithmically_and_decays() {
        let access = AtomicU32::new(new(0));
        let mut now_ms = 0;
        let mut counter = COUNTER_NEW;
        for _ in 0..10_000 {
            now_ms += 1;
            touch(&access, now_ms, true);
            let then = frequency(&access, now_ms);
            assert!(then == counter || then == counter + 1);
            counter = then;
        }
        // Redis' table for factor 10: 10 after a hundred hits, 18 after a thousand, 142 after
        // 100,000; so some 45 here.
        assert!((30..70).contains(&counter), "{counter}");
        assert_eq!(frequency(&access, now_ms + 10 * 60_000), counter - 10);
        assert_eq!(frequency(&access, now_ms + 300 * 60_000), 0);
    }

    #[test]
    fn many_gets_in_one_millisecond_are_all_counted() {
        let access = AtomicU32::new(new(0));
        (0..100_000).for_each(|_| _ = touch(&access, 1, true));
        // 142 in Redis' table.
        let counter = frequency(&access, 1);
        assert!((120..170).contains(&counter), "{counter}");
    }
}

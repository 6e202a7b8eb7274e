//! How long a batch waits for the clients that the previous one answered.
//!
//! Most clients send their next command when they have the answer to the last one. If a batch were
//! proposed as soon as the previous one is back, half of the clients would wait for the other half,
//! and every entry and sync would serve only half of them. So a batch lingers for a moment, until
//! about as many segments are there as before. If they do not come, batches linger only now and
//! then.

use std::time::Duration;

use tokio::time::Instant;

/// With fewer clients than this a batch does not linger: there is little to gain.
const SEGMENTS_MIN: usize = 4;

/// A batch lingers until all but one in this many segments are there, so that one slow client
/// delays nobody.
const ABSENT_ONE_IN: usize = 8;

/// Batches with a shorter round trip do not linger: two of them carry all clients in the time of
/// one wait. Without fsync, fifty clients wrote a sixth less when they did.
const ROUND_TRIP_MIN: Duration = Duration::from_micros(250);

/// Longest time that a batch lingers.
const LINGER_MAX: Duration = Duration::from_millis(2);

/// After a batch lingered and the clients did not come, batches do not linger for this long. So
/// useless waits take at most a twentieth of the time.
const BACKOFF: Duration = Duration::from_millis(40);

/// See the module's documentation.
pub struct Linger {
    /// Number of segments that the next batch waits for; 0: it does not linger.
    wanted: usize,
    /// When it stops lingering.
    pub until: Instant,
    /// When batches may linger again.
    next_allowed: Instant,
}

impl Linger {
    /// Before the first batch.
    pub fn new(now: Instant) -> Linger {
        Linger { wanted: 0, until: now, next_allowed: now }
    }

    /// Called when a batch of `carried` segments came back after `round`, while `waiting` others
    /// are queued.
    pub fn completed(&mut self, carried: usize, waiting: usize, round: Duration, now: Instant) {
        let segments = carried + waiting;
        if segments >= SEGMENTS_MIN && round >= ROUND_TRIP_MIN && now >= self.next_allowed {
            self.wanted = segments - segments / ABSENT_ONE_IN;
            self.until = now + LINGER_MAX;
        }
    }

    /// How many segments the next batch waits for, when `waiting` are queued; 0: it can be
    /// proposed.
    pub fn wanted(&mut self, waiting: usize, now: Instant) -> usize {
        if waiting >= self.wanted || now >= self.until {
            if (1..self.wanted).contains(&waiting) {
                self.next_allowed = now + BACKOFF;
            }
            self.wanted = 0;
        }
        self.wanted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_lingers_for_the_clients_that_were_answered() {
        let begun = Instant::now();
        let mut linger = Linger::new(begun);
        assert_eq!(linger.wanted(1, begun), 0, "no client was answered yet");
        linger.completed(10, 6, ROUND_TRIP_MIN, begun);
        assert_eq!(linger.wanted(6, begun), 14);
        assert_eq!(linger.wanted(13, begun), 14);
        assert_eq!(linger.wanted(14, begun), 0);
        assert_eq!(linger.wanted(1, begun), 0, "each batch decides anew");
        linger.completed(2, 1, ROUND_TRIP_MIN, begun);
        assert_eq!(linger.wanted(1, begun), 0, "there are too few clients");
        linger.completed(10, 6, ROUND_TRIP_MIN / 2, begun);
        assert_eq!(linger.wanted(6, begun), 0, "the next batch comes back soon");
    }

    #[test]
    fn batches_do_not_linger_again_soon_after_a_useless_wait() {
        let begun = Instant::now();
        let mut linger = Linger::new(begun);
        linger.completed(16, 0, ROUND_TRIP_MIN, begun);
        assert_eq!(linger.wanted(1, begun), 14);
        let late = begun + LINGER_MAX;
        assert_eq!(linger.wanted(1, late), 0);
        linger.completed(16, 0, ROUND_TRIP_MIN, late);
        assert_eq!(linger.wanted(1, late), 0);
        linger.completed(16, 0, ROUND_TRIP_MIN, late + BACKOFF);
        assert_eq!(linger.wanted(1, late + BACKOFF), 14);
    }

    #[test]
    fn an_empty_queue_does_not_count_as_a_useless_wait() {
        let begun = Instant::now();
        let mut linger = Linger::new(begun);
        linger.completed(16, 0, ROUND_TRIP_MIN, begun);
        assert_eq!(linger.wanted(0, begun + LINGER_MAX), 0);
        linger.completed(16, 0, ROUND_TRIP_MIN, begun + LINGER_MAX);
        assert_eq!(linger.wanted(1, begun + LINGER_MAX), 14);
    }
}

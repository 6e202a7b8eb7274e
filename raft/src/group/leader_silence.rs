//! Tracks the longest gaps between a leader's messages, to adapt the election timeout.
//!
//! Heartbeats of a busy machine come late. A follower that expects the next one as soon as on an idle machine would
//! depose its leader, and the next leader would be no faster.

use std::time::Duration;

use tokio::time::Instant;

/// The expected gap is this many times the longest observed one.
const RESERVE: u32 = 3;

/// For how long a silence is remembered, at least; at most twice as long.
const REMEMBERED: Duration = Duration::from_secs(10);

/// The longest silences of one leader.
#[derive(Debug)]
pub(super) struct LeaderSilence {
    term: u64,
    heard_at: Instant,
    /// The longest since `since`, and in the period before that.
    longest: [Duration; 2],
    since: Instant,
}

impl LeaderSilence {
    pub(super) fn new(now: Instant) -> LeaderSilence {
        LeaderSilence { term: 0, heard_at: now, longest: [Duration::ZERO; 2], since: now }
    }

    /// The leader of this term was heard. Returns the silence to expect from now on.
    pub(super) fn heard(&mut self, now: Instant, term: u64) -> Duration {
        if term != self.term {
            // The time without a leader was no silence of a living one.
            *self = LeaderSilence { term, ..LeaderSilence::new(now) };
        }
        if now - self.since > REMEMBERED {
            self.longest = [Duration::ZERO, self.longest[0]];
            self.since = now;
        }
        self.longest[0] = self.longest[0].max(now - self.heard_at);
        self.heard_at = now;
        self.longest[0].max(self.longest[1]) * RESERVE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silence_is_expected_to_repeat_for_a_while() {
        let begun = Instant::now();
        let ms = Duration::from_millis;
        let mut silence = LeaderSilence::new(begun);
        assert_eq!(silence.heard(begun + ms(900), 1), Duration::ZERO, "there was no leader before");
        assert_eq!(silence.heard(begun + ms(1_000), 1), ms(300));
        assert_eq!(silence.heard(begun + ms(1_400), 1), ms(1_200));
        assert_eq!(silence.heard(begun + ms(1_450), 1), ms(1_200));
        let mut expected = Duration::ZERO;
        for beat in 0..300 {
            expected = silence.heard(begun + ms(1_500 + 75 * beat), 1);
        }
        assert_eq!(expected, ms(225), "it was long ago");
        assert_eq!(silence.heard(begun + ms(60_000), 2), Duration::ZERO, "this is another leader");
    }
}

//! The leader's lease: the time in which no other node can have been elected.
//!
//! A follower grants no vote during its vote lease (`Timing`), which starts again with each message from
//! its leader. A leader whose message was answered by a quorum therefore knows that no other node leads
//! until the shortest vote lease of its voters (`vote_lease`) has passed since it *sent* that message. It
//! measures that on its own clock: only the rates of two clocks are compared, never their times of day.
//!
//! The clock is CLOCK_BOOTTIME, which also runs while the machine sleeps. openraft's clock does not, so an
//! answer from before a sleep would look recent after it. When the two clocks have diverged, answers from
//! before that moment no longer count.
//!
//! A follower that restarts no longer knows when it last heard from a leader; it grants no vote during the
//! first vote lease after its start (`Group::may_vote`).
//!
//! The leader is a voter too: its lease ends before it replies that it voted for another node
//! (`Group::has_voted`).

use std::time::Duration;

use openraft::Instant as _;
use openraft::type_config::alias;

use crate::types::TypeConfig;

/// openraft's clock.
type Instant = alias::InstantOf<TypeConfig>;

/// How much faster a follower's clock may run than ours. Real clocks differ by some 100 ppm, and
/// are slewed by up to 500 more; a virtual machine's can be worse, hence the reserve.
const CLOCK_DRIFT_PPM_MAX: u64 = 10_000;
/// Covers the clocks' granularity and [`SLEEP_NS_MIN`].
const LEASE_MARGIN: Duration = Duration::from_millis(5);
/// A leader that is the only voter checks this often whether others joined: they may have the shortest vote
/// lease that the settings allow.
const SOLE_VOTER_LEASE_MAX: Duration = Duration::from_millis(20);
/// If the clocks diverged by more than this, the machine slept: a pause between the two readings is
/// shorter.
const SLEEP_NS_MIN: u64 = 1_000_000;

/// Both clocks at one moment, in nanoseconds since the [`Clock`] was created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Moment {
    /// CLOCK_BOOTTIME, which includes sleep.
    pub(crate) boot_ns: u64,
    /// openraft's clock, which does not.
    pub(crate) mono_ns: u64,
}

/// The two clocks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    base: Instant,
    boot_base_ns: u64,
}

impl Clock {
    pub(crate) fn new() -> Clock {
        Clock { base: Instant::now(), boot_base_ns: boot_ns() }
    }

    /// CLOCK_BOOTTIME; the cheap half of [`Clock::now`].
    pub(crate) fn boot_ns(&self) -> u64 {
        boot_ns().saturating_sub(self.boot_base_ns)
    }

    pub(crate) fn now(&self) -> Moment {
        // In this order: a pause between the readings makes the boot clock look early, never late, and a
        // lease computed from it too short, never too long.
        let boot_ns = self.boot_ns();
        Moment { boot_ns, mono_ns: self.mono_ns(Instant::now()) }
    }

    /// An instant of openraft's clock; 0 if it is from before this [`Clock`] was created.
    pub(crate) fn mono_ns(&self, at: Instant) -> u64 {
        nanoseconds(at - self.base)
    }
}

#[cfg(target_os = "linux")]
pub(super) fn boot_ns() -> u64 {
    #[cfg(feature = "sim")]
    if let Some(simulated) = crate::sim::boot_ns() {
        return simulated;
    }
    // Through the C library, which reads the clock without entering the kernel also in a static program.
    let now = nix::time::ClockId::CLOCK_BOOTTIME.now();
    nanoseconds(now.expect("Linux has this clock").into())
}

/// Elsewhere the standard library's clock has to do, which may not include sleep.
#[cfg(not(target_os = "linux"))]
pub(super) fn boot_ns() -> u64 {
    use std::sync::OnceLock;
    use std::time::Instant;
    static BASE: OnceLock<Instant> = OnceLock::new();
    nanoseconds(BASE.get_or_init(Instant::now).elapsed())
}

fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).expect("584 years have not passed")
}

/// The arithmetic of one group's lease.
#[derive(Debug)]
pub(crate) struct Lease {
    /// How far the boot clock was ahead of openraft's when they were last compared.
    offset_ns: i64,
    /// Answers to messages sent before this do not count.
    distrusted_ns: Option<u64>,
}

impl Lease {
    pub(crate) fn new(now: Moment) -> Lease {
        Lease { offset_ns: offset(now), distrusted_ns: None }
    }

    /// When the lease expires, on the boot clock, that a quorum with this vote lease gave by answering a
    /// message sent at `sent_ns` of openraft's clock. `None`: it has expired, or cannot be determined.
    pub(crate) fn until(&mut self, now: Moment, sent_ns: u64, vote_lease: Duration) -> Option<u64> {
        if offset(now).abs_diff(self.offset_ns) > SLEEP_NS_MIN {
            self.offset_ns = offset(now);
            self.distrusted_ns = Some(now.mono_ns);
        }
        if self.distrusted_ns.is_some_and(|before| sent_ns <= before) {
            return None;
        }
        let sent_boot_ns = sent_ns.checked_add_signed(self.offset_ns)?;
        let until = sent_boot_ns + nanoseconds(length(vote_lease));
        (now.boot_ns < until).then_some(until)
    }

    /// When the lease of a leader that is the only voter expires. Soon, since members may join.
    pub(crate) fn sole_voter_until(now: Moment, vote_lease: Duration) -> u64 {
        now.boot_ns + nanoseconds(length(vote_lease.min(SOLE_VOTER_LEASE_MAX)))
    }
}

/// The length of a lease if the followers have this vote lease.
pub(super) fn length(vote_lease: Duration) -> Duration {
    let drift = vote_lease.as_nanos() * u128::from(CLOCK_DRIFT_PPM_MAX) / 1_000_000;
    let drift = Duration::from_nanos(u64::try_from(drift).unwrap_or(u64::MAX));
    vote_lease.saturating_sub(drift).saturating_sub(LEASE_MARGIN)
}

fn offset(now: Moment) -> i64 {
    i64::try_from(now.boot_ns).unwrap_or(i64::MAX) - i64::try_from(now.mono_ns).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    fn at(boot_ms: u64, mono_ms: u64) -> Moment {
        Moment { boot_ns: boot_ms * MS, mono_ns: mono_ms * MS }
    }

    const VOTE_LEASE: Duration = Duration::from_millis(400);

    fn lease() -> Lease {
        Lease::new(at(1000, 1000))
    }

    #[test]
    fn a_lease_is_shorter_than_the_followers_vote_lease() {
        // 400 ms less 1 % less 5 ms, counted from when the message was sent.
        assert_eq!(lease().until(at(1100, 1100), 1050 * MS, VOTE_LEASE), Some((1050 + 391) * MS));
        assert_eq!(lease().until(at(1440, 1440), 1050 * MS, VOTE_LEASE), Some((1050 + 391) * MS));
        assert_eq!(lease().until(at(1441, 1441), 1050 * MS, VOTE_LEASE), None);
    }

    #[test]
    fn a_sole_voter_soon_checks_whether_others_joined() {
        let until = Lease::sole_voter_until(at(1000, 1000), VOTE_LEASE);
        assert!((1000 * MS..1020 * MS).contains(&until), "{until}");
    }

    #[test]
    fn an_answer_from_before_a_sleep_does_not_count_after_it() {
        let mut lease = lease();
        assert!(lease.until(at(1100, 1100), 1050 * MS, VOTE_LEASE).is_some());
        // Ten seconds pass that openraft's clock does not see.
        assert_eq!(lease.until(at(11_110, 1110), 1050 * MS, VOTE_LEASE), None);
        assert_eq!(
            lease.until(at(11_110, 1110), 1109 * MS, VOTE_LEASE),
            None,
            "sent before we noticed"
        );
        let until = lease.until(at(11_150, 1150), 1120 * MS, VOTE_LEASE);
        assert_eq!(until, Some((11_120 + 391) * MS));
    }

    #[test]
    fn a_pause_between_the_readings_never_lengthens_a_lease() {
        let clock = Clock::new();
        let now = clock.now();
        let fresh = clock.now();
        assert!(now.boot_ns <= fresh.boot_ns && now.mono_ns <= fresh.mono_ns);
        // Made with a pause of 3 ms between the readings: the offset is 3 ms too small.
        let mut lease = Lease::new(at(1000, 1003));
        assert_eq!(
            lease.until(at(1100, 1100), 1050 * MS, VOTE_LEASE),
            None,
            "distrusts what came before"
        );
        assert_eq!(lease.until(at(1110, 1110), 1105 * MS, VOTE_LEASE), Some((1105 + 391) * MS));
    }
}

//! What a process knows of one peer, and of the direct link to it.

use std::fmt;
use std::time::Duration;

use crate::damping::Damping;
use crate::silences::Silences;
use crate::vitals::scaled;
use crate::window::{RECENT, Window};
use crate::{Finding, Process, TICK, Vitals};

/// A timeout allows for this many round trips: a new connection with TLS takes as many until its first answer.
pub(crate) const ROUND_TRIPS: u32 = 4;

/// No timeout grows with a round trip beyond this.
pub(crate) const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);

/// An older report says nothing about its sender. Heavy packet loss can hold the next one up for seconds.
const REPORT_AGE_MAX: Duration = Duration::from_secs(10);

/// A spike is an answer that took this much and a round trip longer than the one before, as after a lost packet.
/// So neither the answers that waited behind it count, nor those after a step to a longer distance.
pub(crate) const SPIKE_MIN: Duration = Duration::from_millis(50);

/// A peer's answer to a probe.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// A random number that changes when the peer restarts.
    pub boot: u64,
    /// What it has measured of itself.
    pub vitals: Vitals,
    /// Why it is degraded, if it is.
    pub finding: Option<Finding>,
    /// It was asked to stop, so its next silence is no failure.
    pub is_stopping: bool,
    /// Those of the processes that the probe asked about which it reaches directly.
    pub sightings: Vec<Sighting>,
}

/// A peer's statement that it reaches a third process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sighting {
    /// The third process.
    pub of: Process,
    /// The expected round trip between the two.
    pub round_trip: Duration,
    /// The age of its last answer.
    pub heard_ago: Duration,
    /// Why it is degraded, by that answer.
    pub finding: Option<Finding>,
    /// The latency spikes between the two in the last twenty periods.
    pub spikes: u32,
}

/// The verdict on a direct link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LinkState {
    /// Probes are answered.
    #[default]
    Healthy,
    /// They take far longer than a detour would.
    Degraded(Finding),
    /// None was answered for this long.
    Unreachable(Duration),
}

/// The verdicts on one peer, for people and for the placement of leaders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    /// The direct link.
    pub link: LinkState,
    /// Its expected round trip.
    pub round_trip: Duration,
    /// The process that carries the connections to the peer instead.
    pub relay: Option<Process>,
    /// Whether the peer answers, directly or at the relay.
    pub is_reachable: bool,
    /// Why the peer is degraded, by its own report.
    pub finding: Option<Finding>,
    /// For how long it has to be healthy before it is given leaders again.
    pub hold: Duration,
}

impl PeerStatus {
    /// Whether the peer answers, and is not degraded.
    pub fn is_healthy(&self) -> bool {
        self.is_reachable && self.finding.is_none()
    }

    /// Whether it may be given leaders.
    pub fn may_lead(&self) -> bool {
        self.is_healthy() && self.hold.is_zero()
    }
}

impl LinkState {
    /// Its name in logs, metrics and the status.
    pub fn name(&self) -> &'static str {
        match self {
            LinkState::Healthy => "healthy",
            LinkState::Degraded(_) => "degraded",
            LinkState::Unreachable(_) => "unreachable",
        }
    }
}

impl fmt::Display for LinkState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LinkState::Healthy => write!(f, "probes are answered"),
            LinkState::Degraded(finding) => finding.fmt(f),
            LinkState::Unreachable(time) => write!(f, "no answer for {:.1} s", time.as_secs_f64()),
        }
    }
}

/// The measurements of one peer, and the verdicts of the last tick.
#[derive(Debug, Default)]
pub(crate) struct Link {
    /// The two processes have replicas of the same shard.
    pub(crate) is_partner: bool,
    /// For this long it is probed as often as a partner.
    pub(crate) attended_for: Duration,
    pub(crate) round_trips: Window,
    pub(crate) silences: Silences,
    /// The answers that took much longer than the one before.
    pub(crate) spikes: Window,
    last_two: [Option<Duration>; 2],
    /// The round trip to expect.
    pub(crate) round_trip: Duration,
    /// The long gaps between the messages of the peer's leaders.
    pub(crate) heartbeat_gaps: Window,
    /// For how long a probe has been waiting without any answer arriving.
    pub(crate) unanswered_for: Option<Duration>,
    /// `None`: it has never answered.
    pub(crate) heard_ago: Option<Duration>,
    report: Option<Report>,
    /// Why the peer is degraded, as another process has heard since the last report.
    pub(crate) hearsay: Option<Finding>,
    pub(crate) state: LinkState,
    /// For how long another process has offered a better way to it.
    pub(crate) detour_for: Duration,
    pub(crate) relay: Option<Relay>,
    pub(crate) failed_relay: Option<Process>,
    /// For this long its streams may still be moving to another route.
    pub(crate) rerouting_for: Duration,
    pub(crate) link_failures: Damping,
    pub(crate) peer_failures: Damping,
}

/// A way to a peer through another process.
#[derive(Clone, Debug)]
pub(crate) struct Relay {
    pub(crate) through: Process,
    /// `None`: that process no longer reaches the peer.
    pub(crate) round_trip: Option<Duration>,
}

impl Link {
    pub(crate) fn answered(
        &mut self,
        round_trip: Duration,
        report: Option<Report>,
        election_timeout: Duration,
    ) {
        if self.report.as_ref().map(|it| it.boot) != report.as_ref().map(|it| it.boot) {
            (self.round_trips, self.silences, self.spikes, self.heartbeat_gaps, self.last_two) =
                Default::default();
        }
        let spike = self.distance() + scaled(SPIKE_MIN, election_timeout);
        if self.last_two[0].is_some_and(|last| round_trip > last + spike) {
            self.spikes.add(round_trip);
        }
        self.hearsay = None;
        self.round_trips.add(round_trip);
        self.last_two = [Some(round_trip), self.last_two[0]];
        (self.unanswered_for, self.heard_ago, self.report) = (None, Some(Duration::ZERO), report);
    }

    pub(crate) fn tick(&mut self, ends_period: bool) {
        self.unanswered_for.iter_mut().chain(&mut self.heard_ago).for_each(|age| *age += TICK);
        self.attended_for = self.attended_for.saturating_sub(TICK);
        self.rerouting_for = self.rerouting_for.saturating_sub(TICK);
        if ends_period {
            self.round_trips.end_period();
            self.spikes.end_period();
            self.heartbeat_gaps.end_period();
        }
        // The last answers show a new distance at once, and the window what one lucky answer would hide.
        let latest = self.last_two.into_iter().flatten().min();
        let expected = latest.max(self.round_trips.recurring());
        self.round_trip = expected.unwrap_or_default().min(ROUND_TRIP_MAX);
        self.silences.add(self.heard_ago.is_some() && self.silence() > self.distance() * 2);
    }

    /// The round trip without any lateness.
    pub(crate) fn distance(&self) -> Duration {
        self.round_trips.floor().map_or(self.round_trip, |floor| floor.min(self.round_trip))
    }

    /// Its spikes as a hop of a detour. They count for twice as long as those of the link that it would replace, so
    /// that chance does not favour one link of a process that loses packets on all.
    pub(crate) fn spikes_as_hop(&self) -> u32 {
        self.spikes.count(2 * RECENT)
    }

    pub(crate) fn silence(&self) -> Duration {
        self.unanswered_for.unwrap_or_default()
    }

    /// Whether the answer to a probe should have arrived by now.
    pub(crate) fn is_overdue(&self) -> bool {
        self.silence() > self.round_trip + TICK
    }

    /// The process that carries its connections, if they are not direct.
    pub(crate) fn through(&self) -> Option<&Process> {
        self.relay.as_ref().map(|relay| &relay.through)
    }

    pub(crate) fn is_unreachable(&self) -> bool {
        matches!(self.state, LinkState::Unreachable(_))
    }

    pub(crate) fn report(&self) -> Option<&Report> {
        self.report.as_ref().filter(|_| self.heard_ago.is_some_and(|ago| ago < REPORT_AGE_MAX))
    }

    pub(crate) fn finding(&self) -> Option<Finding> {
        self.report().and_then(|report| report.finding).or(self.hearsay)
    }

    /// The round trip on the way that calls take. `None`: the peer does not answer there.
    pub(crate) fn delay(&self) -> Option<Duration> {
        match &self.relay {
            Some(relay) => relay.round_trip,
            None => (!self.is_unreachable()).then_some(self.round_trip),
        }
    }

    pub(crate) fn status(&self) -> PeerStatus {
        PeerStatus {
            link: self.state,
            round_trip: self.round_trip,
            relay: self.through().cloned(),
            is_reachable: self.delay().is_some(),
            finding: self.finding(),
            hold: self.peer_failures.hold_left(),
        }
    }
}

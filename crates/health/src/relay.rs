//! Judges a link, and chooses the process that carries its connections while it is broken or degraded.
//!
//! A change of route breaks the streams on the old one. So a link is bypassed only on evidence that the fault is in the
//! link: another process has kept hearing the peer after it fell silent here. A peer that is dead or paused is not.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::link::{Link, ROUND_TRIPS, Relay, SPIKE_MIN};
use crate::window::RECENT;
use crate::{Finding, LinkState, Process, Symptom, TICK};

/// A link that answers is bypassed only if that saves this much more than the usual margin...
const SAVING_MIN: Duration = Duration::from_millis(20);
/// ...for this long. A fault of the peer itself shows on its other links meanwhile.
const SLOW_FOR_MIN: Duration = Duration::from_secs(3);

/// A link that has recently fallen silent so often loses packets, and is probably not cut.
const LOSSY_SILENCES_MIN: usize = 3;

/// Lost packets move the mean round trip too slowly, so latency spikes are counted. With so many more than a detour
/// explains, the time of [`SLOW_FOR_MIN`] begins...
const SUSPICIOUS_SPIKES: u32 = 2;
/// ...and with so many the link is degraded. A loss of 15 % causes them in about five seconds.
const LOSSY_SPIKES: u32 = 6;
/// Each spike on a hop of the detour explains so many on the link: their cause may be a process.
const EXPLAINED_SPIKES: u32 = 2;

/// A way to a peer that another process offers.
pub(crate) struct Detour {
    through: Process,
    round_trip: Duration,
    /// The longer of the round trips of its two hops.
    slower_hop: Duration,
    /// The spikes of the hop that has more of them.
    spikes: u32,
    /// What that process has last heard of the peer.
    finding: Option<Finding>,
}

/// The detour that is in use if it still works, and otherwise the fastest one. A degraded process comes last.
pub(crate) fn best_detour(links: &BTreeMap<Process, Link>, to: &Process) -> Option<Detour> {
    let link = &links[to];
    let usable = links.iter().filter(|(_, first)| first.state == LinkState::Healthy);
    let detours = usable.filter_map(|(through, first)| {
        let second = first.report()?.sightings.iter().find(|sighting| sighting.of == *to)?;
        let round_trip = first.round_trip + second.round_trip;
        let age = first.heard_ago? + second.heard_ago + round_trip;
        let is_news = age + TICK < link.silence();
        let answers_here = !link.is_overdue() || link.relay.is_some();
        (is_news || answers_here).then(|| Detour {
            through: through.clone(),
            round_trip,
            slower_hop: first.round_trip.max(second.round_trip),
            spikes: first.spikes_as_hop().max(second.spikes),
            finding: second.finding,
        })
    });
    let in_use = link.through();
    detours.min_by_key(|it| {
        let has_failed = link.failed_relay.as_ref() == Some(&it.through);
        (
            has_failed,
            links[&it.through].finding().is_some(),
            Some(&it.through) != in_use,
            it.round_trip,
        )
    })
}

impl Link {
    /// Whether a detour may be better, although the peer answers.
    pub(crate) fn may_be_slow(&self) -> bool {
        self.round_trip > SAVING_MIN || self.spikes.count(RECENT) >= SUSPICIOUS_SPIKES
    }

    /// Updates the link's state and its relay. Called once in a tick. All links of a process that `is_degraded` are
    /// slow, so it gains nothing by a detour.
    pub(crate) fn judge(
        &mut self,
        detour: Option<Detour>,
        is_degraded: bool,
        election_timeout: Duration,
    ) {
        let is_silent = self.silence() >= election_timeout + self.distance() * ROUND_TRIPS;
        let is_overdue = self.is_overdue();
        if let Some(detour) = detour.as_ref().filter(|_| is_overdue) {
            self.hearsay = detour.finding;
        }
        let rival = detour.as_ref().filter(|_| !is_degraded && self.finding().is_none());
        let slowness = rival.and_then(|it| self.slowness(it, election_timeout));
        let may_be_lossy = rival.is_some_and(|it| self.own_spikes(it) >= SUSPICIOUS_SPIKES);
        if detour.is_some() && (is_overdue || slowness.is_some() || may_be_lossy) {
            self.detour_for += TICK;
        } else if !is_overdue || is_silent {
            self.detour_for = Duration::ZERO;
        }
        self.state = match slowness {
            _ if is_silent => LinkState::Unreachable(self.silence()),
            Some(finding) if self.detour_for >= SLOW_FOR_MIN => LinkState::Degraded(finding),
            _ => LinkState::Healthy,
        };
        let is_healthy = self.state == LinkState::Healthy;
        // A peer that has just started or resumed answers one process a moment before the other.
        let is_proven =
            |it: &Detour| self.detour_for >= election_timeout + it.round_trip * ROUND_TRIPS;
        // The silences of a lossy peer end by themselves, and a change of route would only add the time to reconnect.
        let may_end = self.silences.count() >= LOSSY_SILENCES_MIN && self.detour_for < SLOW_FOR_MIN;
        let needs_relay = !is_healthy
            && (self.relay.is_some() || (!may_end && detour.as_ref().is_some_and(is_proven)));
        if needs_relay {
            self.link_failures.degrade();
        } else if is_healthy {
            self.link_failures.work();
        }
        let is_same = self
            .relay
            .as_ref()
            .zip(detour.as_ref())
            .is_some_and(|(old, new)| old.through == new.through);
        // The hold guards against a relapse, but is not worth a detour that is itself far worse than the link.
        let is_bearable = |it: &Detour| {
            let (measured, usual) = (it.round_trip, self.round_trip);
            !Finding { symptom: Symptom::Distance, measured, usual }
                .holds(SAVING_MIN, election_timeout)
        };
        let stays = is_same
            && !self.link_failures.hold_left().is_zero()
            && detour.as_ref().is_some_and(is_bearable);
        self.relay = match detour {
            _ if !needs_relay && !stays => None,
            Some(it) => Some(Relay { through: it.through, round_trip: Some(it.round_trip) }),
            None => {
                self.relay.take().filter(|_| is_silent).map(|it| Relay { round_trip: None, ..it })
            }
        };
    }

    fn slowness(&self, detour: &Detour, election_timeout: Duration) -> Option<Finding> {
        let measured = self.round_trips.recurring()?;
        let is_lossy = self.own_spikes(detour) >= LOSSY_SPIKES;
        let is_steady = self.round_trips.floor()? * 2 > measured && !is_lossy;
        // A steady link has to be far worse than the whole detour. Late answers hold up a few commands for long, so a
        // lossy one has to be far worse than each of its two hops.
        let (symptom, usual) = match is_steady {
            true => (Symptom::Distance, detour.round_trip),
            false => (Symptom::Jitter, detour.slower_hop),
        };
        let finding = Finding { symptom, measured, usual };
        (is_lossy || finding.holds(SAVING_MIN, election_timeout)).then_some(finding)
    }

    /// The recent spikes that the detour would avoid. None count if it adds as much as one to every round trip.
    fn own_spikes(&self, detour: &Detour) -> u32 {
        let explained = detour.spikes.saturating_mul(EXPLAINED_SPIKES);
        let is_short = detour.round_trip < self.distance() + SPIKE_MIN;
        if is_short { self.spikes.count(RECENT).saturating_sub(explained) } else { 0 }
    }
}

//! Decides whether a process is degraded, by comparing its measurements with those of its partners.

use std::fmt;
use std::time::Duration;

/// A figure is an outlier if it is this many times the usual one, plus a margin.
const OUTLIER_FACTOR: u32 = 3;

/// The round trips of a long path vary by up to one part in so many without any loss.
const PATH_JITTER_ONE_IN: u32 = 4;

/// The margins are for this election timeout.
pub(crate) const DEFAULT_ELECTION_TIMEOUT: Duration = Duration::from_millis(450);

/// What a process has measured of itself. Figures of the network are those of its median link, so that one bad link or
/// one bad partner does not count against it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Vitals {
    /// The shortest recent round trip.
    pub distance: Duration,
    /// How much longer the average round trip takes. TCP turns lost packets into this.
    pub jitter: Duration,
    /// How long a thread with hardly any work waits until it runs.
    pub stall: Duration,
    /// How long a sync of its log takes.
    pub sync: Duration,
}

/// Names one of the [`Vitals`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Symptom {
    /// The process is paused, or gets too little processor time.
    Stall,
    /// Its disk is slow, or hangs.
    Sync,
    /// Its packets are lost or delayed.
    Jitter,
    /// It is far away.
    Distance,
}

/// The reason why a process or a link is degraded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Finding {
    /// What is wrong.
    pub symptom: Symptom,
    /// Its figure.
    pub measured: Duration,
    /// The figure with which that was compared.
    pub usual: Duration,
}

impl Symptom {
    /// All of them, causes before their effects: a stall also delays syncs and answers.
    pub const ALL: [Symptom; 4] =
        [Symptom::Stall, Symptom::Sync, Symptom::Jitter, Symptom::Distance];

    /// Its name in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Symptom::Stall => "scheduling",
            Symptom::Sync => "disk",
            Symptom::Jitter => "jitter",
            Symptom::Distance => "distance",
        }
    }

    /// Its figure among a process' vitals.
    pub fn of(self, vitals: &Vitals) -> Duration {
        match self {
            Symptom::Stall => vitals.stall,
            Symptom::Sync => vitals.sync,
            Symptom::Jitter => vitals.jitter,
            Symptom::Distance => vitals.distance,
        }
    }

    /// A smaller difference is noise, or not worth a change of leaders.
    fn margin(self) -> Duration {
        Duration::from_millis(match self {
            Symptom::Stall | Symptom::Jitter => 15,
            Symptom::Sync => 100,
            // More than between the zones of a region.
            Symptom::Distance => 10,
        })
    }
}

impl Finding {
    /// Whether the figure is an outlier, also without the part that is `excused`.
    pub(crate) fn holds(&self, excused: Duration, election_timeout: Duration) -> bool {
        self.measured
            > self.usual * OUTLIER_FACTOR
                + scaled(self.symptom.margin(), election_timeout)
                + excused
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.symptom {
            Symptom::Stall => "pauses or too little processor time: threads wait",
            Symptom::Sync => "a slow disk: a sync takes",
            Symptom::Jitter => "lost or delayed packets: answers are late by",
            Symptom::Distance => "distance: a round trip takes",
        };
        let [measured, usual] = [self.measured, self.usual].map(|time| time.as_secs_f64() * 1e3);
        write!(f, "{what} {measured:.0} ms, and {usual:.1} ms elsewhere")
    }
}

/// The first of a process' figures that is far worse than those of most partners. `workload` is the part of its round
/// trips that its own work explains: that would move with its leaders.
pub(crate) fn diagnose(
    own: &Vitals,
    partners: &[Vitals],
    workload: Duration,
    election_timeout: Duration,
) -> Option<Finding> {
    let finding = |symptom: Symptom| {
        let usual = upper_median(partners.iter().map(|it| symptom.of(it)))?;
        let excused = if symptom == Symptom::Stall { Duration::ZERO } else { workload };
        let finding = Finding { symptom, measured: symptom.of(own), usual };
        finding.holds(excused, election_timeout).then_some(finding)
    };
    let first = Symptom::ALL.into_iter().find_map(finding)?;
    let is_of_a_long_path =
        first.symptom == Symptom::Jitter && own.jitter < own.distance / PATH_JITTER_ONE_IN;
    finding(Symptom::Distance).filter(|_| is_of_a_long_path).or(Some(first))
}

/// A margin grows with an election timeout beyond the default.
pub(crate) fn scaled(margin: Duration, election_timeout: Duration) -> Duration {
    margin.mul_f64(election_timeout.div_duration_f64(DEFAULT_ELECTION_TIMEOUT).max(1.0))
}

/// The median; of two figures the larger one.
pub(crate) fn upper_median(figures: impl Iterator<Item = Duration>) -> Option<Duration> {
    let figures = sorted(figures);
    figures.get(figures.len() / 2).copied()
}

/// The median; of two figures the smaller one.
pub(crate) fn lower_median(figures: impl Iterator<Item = Duration>) -> Option<Duration> {
    let figures = sorted(figures);
    figures.get(figures.len().checked_sub(1)? / 2).copied()
}

pub(crate) fn sorted(figures: impl Iterator<Item = Duration>) -> Vec<Duration> {
    let mut figures: Vec<Duration> = figures.collect();
    figures.sort_unstable();
    figures
}

//! The detector's state, its inputs, and its verdicts on processes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::link::Link;
use crate::relay::best_detour;
use crate::timeouts::bypass_time;
use crate::vitals::{DEFAULT_ELECTION_TIMEOUT, diagnose, lower_median};
use crate::window::Window;
use crate::{
    Finding, LinkState, PERIOD_TICKS, PeerStatus, Process, Report, Sighting, Symptom, TICK, Vitals,
};

/// The processes that one probe asks about.
pub const DOUBTED_MAX: usize = 32;

/// A process is degraded once a finding has held for this many ticks. When all processes slow down together, their
/// reports show that up to a period and a round trip apart.
const DEGRADED_AFTER_TICKS: u32 = PERIOD_TICKS + 4;
/// It is healthy again after this many without a finding. Random losses leave some seconds untouched.
const HEALTHY_AFTER_TICKS: u32 = 5 * PERIOD_TICKS;

/// An answer that is this much later than any link explains may be the first sign of a fault.
const SUSPICIOUS_DELAY: Duration = Duration::from_millis(100);

/// One outage silences each link once. With this many more silences, they recur.
const SILENCES_BEYOND_AN_OUTAGE: usize = 2;

/// A probe and its answer wait this many times for a busy runtime, once in each task that they pass.
const TASKS_PER_PROBE: u32 = 4;

/// A process that uses less processor time in a tick is not late because of its own work.
const BUSY_MIN: Duration = Duration::from_millis(15);

/// The failure detector of one process.
#[derive(Debug)]
pub struct Detector {
    boot: u64,
    pub(crate) election_timeout: Duration,
    pub(crate) links: BTreeMap<Process, Link>,
    wanted: BTreeSet<Process>,
    tick_in_period: u32,
    lags: Window,
    syncs: Window,
    stalls: Window,
    processor_times: Window,
    pub(crate) vitals: Vitals,
    finding: Option<Finding>,
    ticks_against: u32,
    is_stopping: bool,
}

/// What a process measures of itself at each tick.
#[derive(Clone, Copy, Debug, Default)]
pub struct OwnSample {
    /// How late the tick is, on the runtime that also answers probes.
    pub lag: Duration,
    /// How long a sync of its logs takes now.
    pub sync: Duration,
    /// It was asked to stop.
    pub is_stopping: bool,
}

/// Inputs.
impl Detector {
    /// A detector without peers. `boot` is a random number.
    pub fn new(boot: u64) -> Detector {
        Detector {
            boot,
            election_timeout: DEFAULT_ELECTION_TIMEOUT,
            links: BTreeMap::new(),
            wanted: BTreeSet::new(),
            tick_in_period: 0,
            lags: Window::default(),
            syncs: Window::default(),
            stalls: Window::default(),
            processor_times: Window::default(),
            vitals: Vitals::default(),
            finding: None,
            ticks_against: 0,
            is_stopping: false,
        }
    }

    /// Sets the silence after which a peer on a local network is unreachable. A timeout below the default has no
    /// effect, since probes are too rare for it.
    pub fn set_election_timeout(&mut self, timeout: Duration) {
        self.election_timeout = timeout.max(DEFAULT_ELECTION_TIMEOUT);
    }

    /// Sets the peers to probe, each with whether it is a partner. Forgets all others.
    pub fn watch(&mut self, peers: &BTreeMap<Process, bool>) {
        self.links.retain(|peer, _| peers.contains_key(peer));
        for (peer, is_partner) in peers {
            self.links.entry(peer.clone()).or_default().is_partner = *is_partner;
        }
    }

    /// Somebody waits for a peer, which may not be watched.
    pub fn want(&mut self, peer: &Process) {
        self.wanted.insert(peer.clone());
    }

    /// The peers that were wanted since the last time.
    pub fn take_wanted(&mut self) -> BTreeSet<Process> {
        std::mem::take(&mut self.wanted)
    }

    /// The relay to a peer has not opened a tunnel. Any other one is preferred from now on.
    pub fn relay_failed(&mut self, peer: &Process) {
        if let Some(link) = self.links.get_mut(peer) {
            link.failed_relay = link.through().cloned();
        }
    }

    /// Has a peer probed in each tick of the next period, for a stream that cannot wait long for a detour.
    pub fn attend_to(&mut self, peer: &Process) {
        self.want(peer);
        if let Some(link) = self.links.get_mut(peer) {
            link.attended_for = TICK * PERIOD_TICKS;
        }
    }

    /// A probe was answered. A peer of an older version sends no report.
    pub fn answered(&mut self, peer: &Process, round_trip: Duration, report: Option<Report>) {
        let usual = |(other, link): (&Process, &Link)| {
            if other == peer { link.distance() } else { link.round_trip }
        };
        let is_suspicious = self.finding.is_none()
            && self.links.iter().map(usual).all(|usual| round_trip > usual * 2 + SUSPICIOUS_DELAY);
        let Some(link) = self.links.get_mut(peer) else { return };
        if is_suspicious && link.report().is_some() && link.relay.is_none() {
            link.peer_failures.doubt();
        }
        link.answered(round_trip, report, self.election_timeout);
    }

    /// A replica in this peer was handed the lead, and has not taken it.
    pub fn failed_to_lead(&mut self, peer: &Process) {
        if let Some(link) = self.links.get_mut(peer).filter(|_| self.finding.is_none()) {
            link.peer_failures.fail();
        }
    }

    /// A leader in this peer has sent a message after a long gap.
    pub fn heard_leader_after(&mut self, peer: &Process, gap: Duration) {
        if let Some(link) = self.links.get_mut(peer) {
            link.heartbeat_gaps.add(gap);
        }
    }

    /// An otherwise idle thread has slept for a tick, and woken `late`. Meanwhile the process has used
    /// `processor_time`. As far as that has occupied its `cores`, it was busy and not stalled.
    pub fn scheduled(&mut self, late: Duration, processor_time: Duration, cores: u32) {
        // Nothing counts up to a quarter of a core, which is too little for a leader, and everything at half a core.
        let work = processor_time.saturating_sub((TICK + late) / 4) * 2;
        self.stalls.add(late.saturating_sub(work / cores.max(1)));
        self.processor_times.add(processor_time.mul_f64(TICK.div_duration_f64(TICK + late)));
    }

    /// Advances the time by a [`TICK`], and updates all verdicts. Returns the peers to probe now.
    pub fn tick(&mut self, own: OwnSample) -> Vec<Process> {
        self.tick_in_period = (self.tick_in_period + 1) % PERIOD_TICKS;
        let ends_period = self.tick_in_period == 0;
        self.lags.add(own.lag);
        self.syncs.add(own.sync);
        (self.vitals.sync, self.is_stopping) = (own.sync, own.is_stopping);
        if ends_period {
            let windows =
                [&mut self.lags, &mut self.syncs, &mut self.stalls, &mut self.processor_times];
            windows.into_iter().for_each(Window::end_period);
        }
        self.links.values_mut().for_each(|link| link.tick(ends_period));
        self.judge_peers();
        self.judge_self();
        let due = self
            .links
            .iter_mut()
            .filter(|(_, link)| link.is_partner || !link.attended_for.is_zero() || ends_period);
        let probe = |(peer, link): (&Process, &mut Link)| {
            link.unanswered_for.get_or_insert_default();
            peer.clone()
        };
        due.map(probe).collect()
    }

    fn judge_peers(&mut self) {
        let doubted = self.doubted();
        let detour =
            |peer| doubted.contains(peer).then(|| best_detour(&self.links, peer)).flatten();
        let detours: Vec<_> = self.links.keys().map(detour).collect();
        let any_heard_ago = self.links.values().filter_map(|link| link.heard_ago).min();
        let overdue = self.links.iter().filter(|(_, link)| link.is_overdue());
        let overdue: Vec<Process> = overdue.map(|(peer, _)| peer.clone()).collect();
        for (link, detour) in self.links.values_mut().zip(detours) {
            let (was_reachable, was_through) = (link.delay().is_some(), link.through().cloned());
            link.judge(detour, self.finding.is_some(), self.election_timeout);
            if link.through() != was_through.as_ref()
                || was_through.is_some_and(|relay| overdue.contains(&relay))
            {
                link.rerouting_for = bypass_time(link, self.election_timeout);
            }
            // Otherwise this process may be the one that is cut off, or loses packets.
            let others_answer = any_heard_ago.is_some_and(|ago| ago + TICK < link.silence());
            let others_answer = others_answer && self.finding.is_none();
            // If another process still hears the peer, it is the link that has failed.
            let has_failed = link.detour_for.is_zero()
                && link.report().is_some_and(|report| !report.is_stopping);
            match (link.delay(), link.finding()) {
                (Some(_), Some(_)) => link.peer_failures.degrade(),
                (Some(_), None) => link.peer_failures.work(),
                (None, _) if was_reachable && others_answer && has_failed => {
                    link.peer_failures.fail()
                }
                (None, _) => {}
            }
        }
    }

    /// How late the answers on its median link are.
    fn jitter(&self) -> Duration {
        let partners = || self.links.values().filter(|link| link.is_partner);
        let silences: usize = partners().map(|link| link.silences.count()).sum();
        let silences_recur = silences >= partners().count() + SILENCES_BEYOND_AN_OUTAGE;
        let of_link = |link: &Link| match link.finding().map(|it| it.symptom) {
            // Its pauses explain its late answers.
            Some(Symptom::Stall) => Some(Duration::ZERO),
            _ => link.round_trips.jitter().max(silences_recur.then(|| link.silences.lateness())),
        };
        lower_median(partners().filter_map(of_link)).unwrap_or_default()
    }

    fn judge_self(&mut self) {
        let partners = || self.links.values().filter(|link| link.is_partner);
        let floors = || partners().map(|link| (link, link.round_trips.floor()));
        self.vitals.distance = lower_median(floors().filter_map(|(_, it)| it)).unwrap_or_default();
        // A cut link has no samples, and counts as short. Otherwise one distant partner of two would degrade it.
        let distances =
            floors().filter_map(|(link, it)| it.or(link.through().map(|_| Duration::ZERO)));
        let distance = lower_median(distances).unwrap_or_default();
        self.vitals.jitter = self.jitter();
        let is_busy = self.processor_times.recurring() >= Some(BUSY_MIN);
        let (lag, stall) = (self.lags.recurring().unwrap_or_default(), self.stalls.recurring());
        let (lag, unexplained) =
            if is_busy { (lag, Duration::ZERO) } else { (Duration::ZERO, lag) };
        self.vitals.stall = stall.unwrap_or_default().max(unexplained);
        // Its partners need the present figure for their timeouts, but one slow sync is no fault.
        let sync = self.syncs.floor().unwrap_or_default();
        let own = Vitals { distance, sync, ..self.vitals };
        let others: Vec<Vitals> =
            partners().filter_map(|link| Some(link.report()?.vitals)).collect();
        let finding = diagnose(&own, &others, lag * TASKS_PER_PROBE, self.election_timeout);
        let ticks_needed =
            if finding.is_some() { DEGRADED_AFTER_TICKS } else { HEALTHY_AFTER_TICKS };
        self.ticks_against += 1;
        if finding.is_some() == self.finding.is_some() || self.ticks_against >= ticks_needed {
            if finding.is_some() && self.finding.is_none() {
                // Its peers' recent silences were probably its own fault.
                self.links.values_mut().for_each(|link| link.peer_failures.pardon_outages());
            }
            (self.finding, self.ticks_against) = (finding, 0);
        }
    }
}

/// Outputs.
impl Detector {
    /// The peers about which probes ask, since a detour to them may be better than their link.
    pub fn doubted(&self) -> Vec<Process> {
        let is_urgent = |link: &Link| link.relay.is_some() || link.silence() > link.round_trip;
        let doubted = self.links.iter().filter(|(_, it)| is_urgent(it) || it.may_be_slow());
        let mut doubted: Vec<_> = doubted.collect();
        doubted.sort_by_key(|(_, link)| (link.relay.is_none(), !is_urgent(link), link.silence()));
        doubted.into_iter().take(DOUBTED_MAX).map(|(peer, _)| peer.clone()).collect()
    }

    /// The answer to a probe that asks about these processes.
    pub fn report(&self, doubted: &[Process]) -> Report {
        let sighting = |of: &Process| {
            let link = self.links.get(of).filter(|link| link.state == LinkState::Healthy)?;
            Some(Sighting {
                of: of.clone(),
                round_trip: link.round_trip,
                heard_ago: link.heard_ago?,
                finding: link.report().and_then(|report| report.finding),
                spikes: link.spikes_as_hop(),
            })
        };
        let Detector { boot, vitals, finding, is_stopping, .. } = *self;
        let sightings = doubted.iter().filter_map(sighting).collect();
        Report { boot, vitals, finding, is_stopping, sightings }
    }

    /// Why this process is degraded, if it is.
    pub fn finding(&self) -> Option<Finding> {
        self.finding
    }

    /// What this process has measured of itself.
    pub fn vitals(&self) -> Vitals {
        self.vitals
    }

    /// The verdicts on a peer. `None`: it is not watched.
    pub fn status(&self, peer: &Process) -> Option<PeerStatus> {
        self.links.get(peer).map(Link::status)
    }

    /// The verdicts on all watched peers.
    pub fn statuses(&self) -> impl Iterator<Item = (&Process, PeerStatus)> {
        self.links.iter().map(|(peer, link)| (peer, link.status()))
    }
}

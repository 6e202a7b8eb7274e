//! Derives timeouts from the measurements. Each is a time that suffices on a local network with fast disks, plus a
//! multiple of what was measured. So it is never shorter than what the user has set.

use std::time::Duration;

use crate::link::{Link, ROUND_TRIP_MAX, ROUND_TRIPS};
use crate::vitals::{lower_median, sorted, upper_median};
use crate::{Detector, Finding, Process, Symptom, TICK};

/// No timeout grows with a sync beyond this: such a disk hangs.
const SYNC_MAX: Duration = Duration::from_secs(3);

/// A follower expects this many times the longest recent gap between its leader's messages...
const GAP_RESERVE: u32 = 3;
/// ...but waits for at most this many election timeouts.
const LEADER_WAIT_MAX: u32 = 4;

/// An election, or a transaction across shards, takes about this many round trips and syncs in a row.
const STEPS: u32 = 6;

/// From the first evidence that a route is broken, streams use another one within this many election timeouts...
const BYPASS_TIMEOUTS: u32 = 4;
/// ...and round trips: a detour is twice as long, and has to be proven before a connection is made over it.
const BYPASS_ROUND_TRIPS: u32 = 4 * ROUND_TRIPS;

/// A lossy link takes some seconds to be proven. Until then, a stream on it is awaited for this many election timeouts:
/// TCP needs 6.2 s for a packet that is lost five times in a row.
const LOSSY_TIMEOUTS: u32 = 16;
/// A peer that neither this process nor another has heard for this many is not behind a lossy link, but gone.
const GONE_TIMEOUTS: u32 = 2;
/// A stream can stall before any probe has been lost. So it gets this many times as long while its peer answers.
const ANSWERING_FACTOR: u32 = 3;

impl Detector {
    /// How long to wait for an answer that needs no disk, if `local` suffices on a local network.
    pub fn timeout(&self, peer: &Process, local: Duration) -> Duration {
        self.links.get(peer).map_or(local, |link| local + tolerated_round_trip(link) * ROUND_TRIPS)
    }

    /// The same for Pub/Sub, where giving a peer up closes its subscribers. It is longer while the route to the peer
    /// changes, or loses packets. Commands do not wait for that: they are retried, until a deadline that the user may
    /// have set.
    pub fn timeout_across_reroutes(&self, peer: &Process, local: Duration) -> Duration {
        let bypass = self.links.get(peer).and_then(|link| {
            let bypass = bypass_time(link, self.election_timeout);
            let is_about_to = !link.detour_for.is_zero() && link.detour_for < bypass;
            let has_begun = !link.rerouting_for.is_zero() && link.delay().is_some();
            let lossy = self.may_lose_packets(link).then(|| self.election_timeout * LOSSY_TIMEOUTS);
            (is_about_to || has_begun)
                .then_some(bypass)
                .max(lossy)
                .filter(|_| link.finding().is_none())
        });
        self.timeout(peer, local) + bypass.unwrap_or_default()
    }

    /// The same for a stream that asks again and again while it waits, and so learns when the peer falls silent.
    pub fn stream_timeout(&self, peer: &Process, local: Duration) -> Duration {
        let answers = self.links.get(peer).is_some_and(|link| {
            link.report().is_some() && link.silence() <= local / 2 && link.finding().is_none()
        });
        let patience = if answers { local * ANSWERING_FACTOR } else { local };
        self.timeout_across_reroutes(peer, local).max(patience)
    }

    /// How long a follower waits for the next message of a leader in this peer. Heartbeats of a busy machine come late,
    /// and the next leader would be no faster. That of a degraded one would.
    pub fn leader_timeout(&self, peer: &Process, configured: Duration) -> Duration {
        let Some(link) = self.links.get(peer) else { return configured };
        let gap =
            if link.finding().is_some() { Duration::ZERO } else { link.heartbeat_gaps.peak() };
        let wait = (configured + tolerated_round_trip(link)).max(gap * GAP_RESERVE);
        wait.min(configured * LEADER_WAIT_MAX)
    }

    /// The time until the fastest majority of this process and these `others` has stored something and said so.
    pub fn quorum_time(&self, others: &[Process]) -> Duration {
        let time = |link: &Link| Some(link.delay()? + sync_time(link).max(self.own_sync_time()));
        self.of_quorum(others, time).unwrap_or(self.own_sync_time())
    }

    /// The network's share of that. Zero if it is not known.
    pub fn quorum_delay(&self, others: &[Process]) -> Duration {
        self.of_quorum(others, Link::delay).unwrap_or_default()
    }

    /// The same at best, when no process is busy.
    pub fn quorum_distance(&self, others: &[Process]) -> Duration {
        self.of_quorum(others, |link| link.delay().and(link.round_trips.least()))
            .unwrap_or_default()
    }

    /// How much longer than on a local network with fast disks a piece of work may take that needs several commits, or
    /// an election, in any shard. A degraded minority does not count, since it leads nothing, unless a majority
    /// may need it in place of a partner that is gone.
    pub fn slack(&self) -> Duration {
        let needs_all = self.links.values().any(|link| link.is_partner && link.delay().is_none());
        let delays = self
            .reachable()
            .filter(|link| needs_all || link.finding().is_none())
            .map(tolerated_round_trip);
        (delays.max().unwrap_or_default().min(ROUND_TRIP_MAX) + self.majority_sync_time()) * STEPS
    }

    /// What distance and disks make a commit cost at least, in any shard. Late answers do not count.
    pub fn commit_time(&self) -> Duration {
        let distances = self.reachable().filter_map(|link| link.round_trips.floor());
        lower_median(distances).unwrap_or_default() + self.majority_sync_time()
    }

    /// The same for a commit that involves the most distant process.
    pub fn longest_commit_time(&self) -> Duration {
        let distances = self.reachable().filter_map(|link| link.round_trips.floor());
        distances.max().unwrap_or_default() + self.majority_sync_time()
    }

    /// Whether a peer is unlikely to store soon what it is sent. This does not wait for a verdict on its disk, since
    /// what is kept for it can fill another one within seconds. Distance alone holds nothing up.
    pub fn is_stuck(&self, peer: &Process) -> bool {
        self.links.get(peer).is_some_and(|link| {
            let (measured, usual) = (sync_time(link), self.own_sync_time());
            let disk = Finding { symptom: Symptom::Sync, measured, usual };
            link.delay().is_none()
                || link.finding().is_some_and(|it| it.symptom != Symptom::Distance)
                || disk.holds(self.election_timeout, self.election_timeout)
        })
    }

    /// Whether a peer is not worth waiting for: it is degraded in a way that holds up some of its answers, and not only
    /// its disk or all answers alike. Or it keeps failing, and has fallen silent again.
    pub fn is_erratic(&self, peer: &Process) -> bool {
        self.links.get(peer).is_some_and(|link| {
            // Longer than a sudden distance would explain.
            let is_silent = link.silence() > link.round_trip + TICK * 2;
            link.finding().is_some_and(|it| matches!(it.symptom, Symptom::Stall | Symptom::Jitter))
                || (is_silent && link.peer_failures.has_relapsed())
        })
    }

    /// How long a sync takes at the partners.
    pub fn usual_sync_time(&self) -> Duration {
        upper_median(self.links.values().filter(|link| link.is_partner).map(sync_time))
            .unwrap_or_default()
    }

    /// Whether a peer is alive, and one of its recent answers was late. Each connection of a lossy link stalls at other
    /// times, so the probes may be answered while another stream waits.
    fn may_lose_packets(&self, link: &Link) -> bool {
        let is_alive =
            link.silence() < self.election_timeout * GONE_TIMEOUTS || !link.detour_for.is_zero();
        let was_late = !link.spikes.peak().is_zero();
        is_alive && was_late && self.finding().is_none()
    }

    fn reachable(&self) -> impl Iterator<Item = &Link> {
        self.links.values().filter(|link| link.delay().is_some())
    }

    fn majority_sync_time(&self) -> Duration {
        upper_median(self.reachable().map(sync_time).chain([self.own_sync_time()]))
            .unwrap_or_default()
    }

    fn own_sync_time(&self) -> Duration {
        self.vitals.sync.min(SYNC_MAX)
    }

    fn of_quorum(
        &self,
        others: &[Process],
        figure: impl Fn(&Link) -> Option<Duration>,
    ) -> Option<Duration> {
        let figures = sorted(others.iter().filter_map(|peer| figure(self.links.get(peer)?)));
        figures.get(others.len().checked_sub(1)? / 2).copied()
    }
}

/// How long it takes until the streams to a peer use another route.
pub(crate) fn bypass_time(link: &Link, election_timeout: Duration) -> Duration {
    election_timeout * BYPASS_TIMEOUTS + link.distance() * BYPASS_ROUND_TRIPS
}

/// A degraded peer is allowed its distance, but not its lateness: that would pass its fault on to those who wait.
fn tolerated_round_trip(link: &Link) -> Duration {
    let expected = link.delay().unwrap_or(link.round_trip).min(ROUND_TRIP_MAX);
    link.finding().and(link.round_trips.floor()).map_or(expected, |floor| floor.min(expected))
}

fn sync_time(link: &Link) -> Duration {
    link.report().map_or(Duration::ZERO, |report| report.vitals.sync.min(SYNC_MAX))
}

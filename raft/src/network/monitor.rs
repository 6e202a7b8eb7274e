//! Runs the failure detector of a process: gives it ticks and samples, sends its probes, and applies its routes.
//!
//! Close peers are always watched. In a large fleet the other machines are watched only while in use, so that idle
//! traffic does not grow with the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use health::{Detector, LinkState, OwnSample, PERIOD_TICKS, PeerStatus, Process, TICK};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio_util::task::AbortOnDropHandle;

use super::hub::{Hub, WeakHub};
use super::neighbor::Neighbor;
use super::{limits, probe};
use crate::{Flaw, Group, pb};

/// For how many periods after a call a peer that is not close stays watched.
const WATCHED_PERIODS: u32 = 10;

/// An idle log whose last syncs took longer is synced again, since its disk may have recovered...
const SLOW_SYNC: Duration = Duration::from_millis(50);
/// ...in each period while the other disks are faster, and otherwise once in this many.
const SYNC_CHECK_PERIODS: u32 = 16;

/// A handle on the failure detector of this process. Cheap to clone.
#[derive(Clone)]
pub struct Health(Arc<Shared>);

struct Shared {
    detector: Mutex<Detector>,
    /// [`Detector::slack`] at the last tick, since every request needs it.
    slack_us: AtomicU64,
    /// Where the tunnels to each watched process go.
    addresses: Mutex<BTreeMap<Process, String>>,
    tunnels: Arc<Semaphore>,
    admin_tunnels: Arc<Semaphore>,
}

impl Default for Health {
    fn default() -> Health {
        Health(Arc::new(Shared {
            detector: Mutex::new(Detector::new(base::random::random_u64())),
            slack_us: AtomicU64::new(0),
            addresses: Mutex::default(),
            tunnels: Arc::new(Semaphore::new(limits::TUNNELS_MAX)),
            admin_tunnels: Arc::new(Semaphore::new(limits::ADMIN_TUNNELS_MAX)),
        }))
    }
}

impl Health {
    /// Locks the detector. Take no other lock meanwhile.
    pub fn detector(&self) -> MutexGuard<'_, Detector> {
        self.0.detector.lock()
    }

    /// What distances and slow disks add to the timeout of work that needs commits or an election.
    pub fn slack(&self) -> Duration {
        Duration::from_micros(self.0.slack_us.load(Ordering::Relaxed))
    }

    pub(super) fn address_of(&self, process: &Process) -> Option<String> {
        self.0.addresses.lock().get(process).cloned()
    }

    pub(super) fn tunnel_permit(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.0.tunnels).try_acquire_owned().ok()
    }

    pub(super) fn admin_tunnel_permit(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.0.admin_tunnels).try_acquire_owned().ok()
    }
}

/// A peer that is probed.
struct Watched {
    neighbor: Neighbor,
    due: watch::Sender<Vec<pb::ProcessName>>,
    _probing: AbortOnDropHandle<()>,
    periods_left: u32,
    relay: Option<(Process, Neighbor)>,
    /// The last state that was logged.
    link: LinkState,
}

impl Drop for Watched {
    fn drop(&mut self) {
        self.neighbor.connections().set_relay(None, Duration::ZERO);
    }
}

/// Runs until the hub is dropped.
pub(super) async fn run(hub: WeakHub) {
    let (mut watched, mut lag) = (BTreeMap::new(), Duration::ZERO);
    for ticks in (0..PERIOD_TICKS * SYNC_CHECK_PERIODS).cycle() {
        {
            let Some(hub) = hub.upgrade() else { return };
            let groups = hub.groups();
            if ticks % PERIOD_TICKS == 0 || watched.is_empty() {
                choose_peers(&hub, &groups, &mut watched);
                let slow = if ticks == 0 {
                    SLOW_SYNC
                } else {
                    SLOW_SYNC.max(hub.health().detector().usual_sync_time() * 2)
                };
                let storages = groups.iter().map(Group::storage);
                storages.filter(|it| it.sync_time() > slow).for_each(|it| it.refresh_sync_time());
            }
            let own = OwnSample {
                lag,
                sync: groups.iter().map(|it| it.storage().sync_time()).max().unwrap_or_default(),
                is_stopping: groups.iter().all(|group| group.condition().abstains()),
            };
            tick(hub.health(), own, &mut watched);
        }
        lag = base::timed_tick(TICK).await;
    }
}

fn choose_peers(hub: &Hub, groups: &[Group], watched: &mut BTreeMap<Process, Watched>) {
    let partners: BTreeSet<Process> = groups.iter().flat_map(Group::other_processes).collect();
    let neighbors = match hub.own_id() {
        Some(_) => hub.neighbors(),
        None => groups.first().map(|group| group.peers().neighbors()).unwrap_or_default(),
    };
    let (mut before, health) = (std::mem::take(watched), hub.health());
    let wanted = health.detector().take_wanted();
    for (peer, neighbor, is_close) in neighbors {
        let known = before.remove(&peer).filter(|known| known.neighbor.is(&neighbor));
        let connections = neighbor.connections();
        let is_wanted = connections.take_was_called()
            || connections.is_relayed()
            || is_close
            || wanted.contains(&peer)
            || partners.contains(&peer);
        let mut entry = match known {
            Some(known) if is_wanted || known.periods_left > 0 => known,
            None if is_wanted => Watched::start(health, &peer, neighbor),
            _ => continue,
        };
        entry.periods_left = if is_wanted { WATCHED_PERIODS } else { entry.periods_left - 1 };
        watched.insert(peer, entry);
    }
    *health.0.addresses.lock() =
        watched.iter().map(|(peer, it)| (peer.clone(), it.address().to_owned())).collect();
    let timeout = groups.iter().map(|group| group.options().timing.vote_lease()).max();
    let mut detector = health.detector();
    detector.set_election_timeout(timeout.unwrap_or_default());
    detector.watch(&watched.keys().map(|peer| (peer.clone(), partners.contains(peer))).collect());
}

fn tick(health: &Health, own: OwnSample, watched: &mut BTreeMap<Process, Watched>) {
    let mut detector = health.detector();
    let (before, due, finding) = (detector.finding(), detector.tick(own), detector.finding());
    let doubted: Vec<_> = detector.doubted().iter().map(probe::name).collect();
    let statuses: Vec<_> = detector.statuses().map(|(peer, it)| (peer.clone(), it)).collect();
    health.0.slack_us.store(detector.slack().as_micros() as u64, Ordering::Relaxed);
    drop(detector);
    match (before, finding) {
        (None, Some(finding)) => tracing::warn!("this process is degraded by {finding}"),
        (Some(_), None) => tracing::info!("this process is healthy again"),
        _ => {}
    }
    for (peer, status) in statuses {
        let relay = status.relay.as_ref().filter(|_| !Flaw::LinkNotBypassed.is_planted());
        let relay = relay.and_then(|it| Some((it.clone(), watched.get(it)?.neighbor.clone())));
        let entry = watched.get_mut(&peer).expect("the detector has the same peers");
        if entry.neighbor.connections().take_relay_failure() {
            health.detector().relay_failed(&peer);
        }
        if due.binary_search(&peer).is_ok() {
            entry.due.send_replace(doubted.clone());
        }
        entry.follow(health, peer, &status, relay);
    }
}

impl Watched {
    fn start(health: &Health, peer: &Process, neighbor: Neighbor) -> Watched {
        let (due, changes) = watch::channel(Vec::new());
        let probing = probe::run(health.clone(), peer.clone(), neighbor.clone(), changes);
        let _probing = AbortOnDropHandle::new(base::spawn(probing));
        Watched { neighbor, due, _probing, periods_left: 0, relay: None, link: LinkState::Healthy }
    }

    fn address(&self) -> &str {
        self.neighbor.connections().address()
    }

    /// Applies and logs a change of the verdicts.
    fn follow(
        &mut self,
        health: &Health,
        peer: Process,
        status: &PeerStatus,
        relay: Option<(Process, Neighbor)>,
    ) {
        let (before, link) = (std::mem::replace(&mut self.link, status.link), status.link);
        let to = self.address();
        if discriminant(&before) != discriminant(&link) {
            tracing::info!("the link to {to} is {}: {link}", link.name());
        }
        match (&self.relay, &relay) {
            (None, None) => return,
            (Some((_, old)), Some((_, new))) if old.is(new) => return,
            (_, Some((_, new))) => {
                tracing::warn!(
                    "connections to {to} go through {}: {link}",
                    new.connections().address()
                );
            }
            (Some(_), None) => tracing::info!("connections to {to} are direct again"),
        }
        let answers = |process: &Process| {
            let status = health.detector().status(process);
            status.is_some_and(|it| !matches!(it.link, LinkState::Unreachable(_)))
        };
        let old_path_works = answers(&peer) && self.relay.iter().all(|(old, _)| answers(old));
        let drain_max = match relay {
            _ if !old_path_works => Duration::ZERO,
            None if link == LinkState::Healthy => limits::RELAY_DRAIN_MAX,
            _ => limits::DRAIN_MAX + health.slack(),
        };
        let detour = relay.as_ref().map(|(_, relay)| (relay.clone(), peer));
        self.neighbor.connections().set_relay(detour, drain_max);
        self.relay = relay;
    }
}

//! Starts a group and its background tasks.

use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::random::random_u64;
use openraft::async_runtime::WatchReceiver;
use openraft::storage::{RaftLogReader, RaftLogStorage};
use openraft::{Config, Raft, SnapshotPolicy};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::barrier::Barrier;
use super::disk_watch;
use super::election_timer::{ElectionTimer, run_election_timer};
use super::forming::{form, form_unless_formed, keep_founding};
use super::growth::RaftParts;
use super::lease::{Clock, Lease};
use super::members::complete_abandoned_changes;
use super::placement::{hand_over_while_degraded, warn_while_majority_is_too_far};
use super::purging::purge_after_checkpoints;
use super::sequencer::Sequencer;
use super::standalone::Standalone;
use super::takeover::take_over;
use super::vote_lease;
use super::withdrawal::withdraw_while_disk_hangs;
use super::{Condition, Group, GroupLease, GroupOptions, Inner, Leadership, NO_LEADER, Timing};
use crate::archive::kept_at_start;
use crate::checkpoint::{self, Checkpoints};
use crate::clocks::Clocks;
use crate::log::GroupLog;
use crate::network::{Network, SnapshotTransfers, introduce};
use crate::recovery::await_refill;
use crate::recovery::refill::LostState;
use crate::state_machine::{LogGrowth, StateMachine};
use crate::storage::Storage;
use crate::types::TypeConfig;
use crate::{Machine, Peers, StorageError, StorageResult};

/// Entries in one append. Its bytes are bounded by the log reader; this only keeps a message of
/// tiny entries decodable within a heartbeat.
const APPEND_ENTRIES_MAX: u64 = 1024;
/// While a snapshot is being sent, the next checkpoint is postponed until the log has grown enough for this
/// many: the receiver continues with the log after the snapshot. The limit bounds the log if the snapshot
/// never arrives.
pub(super) const CHECKPOINTS_POSTPONED_MAX: u64 = 3;
/// Delays between attempts to reach an unreachable peer: short at first, since most are only restarting.
const BACKOFF: &str = "20ms 40ms 80ms ..500ms";

impl Timing {
    /// How long a follower waits for its leader before it votes for another.
    pub(crate) fn vote_lease(&self) -> Duration {
        Duration::from_millis(self.election_ms)
    }

    fn check(&self) -> StorageResult<()> {
        if self.heartbeat_ms == 0 || self.election_ms < self.heartbeat_ms * 2 + 2 {
            return Err(StorageError::Refused(format!(
                "the election timeout must be longer than two heartbeat intervals, but heartbeats \
                 are sent every {} ms and the timeout is {} ms",
                self.heartbeat_ms, self.election_ms
            )));
        }
        Ok(())
    }
}

fn config(options: &GroupOptions) -> StorageResult<Config> {
    let config = Config {
        cluster_name: format!("group {}", options.group),
        heartbeat_interval: options.timing.heartbeat_ms,
        // openraft's names for the vote timeout and the vote lease. Its random timeouts are not used:
        // `election_timer` decides when to stand for election.
        election_timeout_min: millis(options.timing.candidacy_timeout()),
        election_timeout_max: millis(options.timing.vote_lease()),
        max_payload_entries: APPEND_ENTRIES_MAX,
        // Checkpoints depend on bytes as well as entries; see `checkpoint_when_due`.
        snapshot_policy: SnapshotPolicy::Never,
        // `purging` purges instead, by bytes as well.
        max_in_snapshot_log_to_keep: u64::MAX,
        enable_pre_vote: Some(true),
        // A leader that restarts may have lost what it had not synced; it has to be elected again.
        enable_leader_restore: Some(false),
        // Without `Fsync::Always` a power cut may take entries that a follower had acknowledged.
        // The leader sends them again; otherwise it would stop. With `Fsync::Always` the follower's disk
        // was lost, or lied about a sync, which must not stop the leader either. `marks` decides whether
        // such a follower votes, before it can do harm.
        allow_log_reversion: Some(true),
        backoff: Some(BACKOFF.to_string()),
        ..Config::default()
    };
    config.validate().map_err(|error| StorageError::Refused(error.to_string()))
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

pub(super) async fn start(
    options: GroupOptions,
    storage: &Storage,
    machine: Arc<dyn Machine>,
    peers: &Peers,
) -> StorageResult<Group> {
    options.timing.check()?;
    for (node, address) in options.members.iter().filter(|(node, _)| *node != options.node) {
        peers.set(*node, address)?;
    }
    let growth = Arc::new(LogGrowth::new(options.checkpoint_entries, options.checkpoint_log_bytes));
    let failure = Arc::new(OnceLock::new());
    let watched = Arc::downgrade(&machine);
    let mut state_machine = restored(&options, storage, machine, &growth, &failure).await?;
    let checkpoints = Arc::clone(state_machine.checkpoints());
    let clock = Clock::new();
    let lost_state = storage.refill().lost_state(options.group);
    let mut log = with_old_vote(storage.group_log(options.group), lost_state).await?;
    let mut caught_up = state_machine.catch_up(&mut log).await;
    if caught_up.is_ok() && storage.is_survivor() {
        caught_up = take_over(&options, &mut log, &mut state_machine).await;
    }
    caught_up.map_err(|error| StorageError::Stopped(stop_reason(&failure, &error)))?;
    let has_commits = state_machine.applied().is_some_and(|id| id.index() > 0);
    note_start(&options, storage).await?;
    exchange_marks(&options, storage, peers, has_commits || lost_state.is_some());
    let network = Network {
        group: options.group,
        peers: peers.clone(),
        vote_leases: Arc::default(),
        snapshot_transfers: Arc::default(),
        snapshot_bytes_per_s: options.snapshot_bytes_per_s,
        disks: Arc::default(),
        growth: Arc::clone(&growth),
        log: log.reader(),
        clocks: Arc::new(Clocks::new(options.node)),
        placement: Arc::default(),
        piggybacks: Arc::default(),
        condition: Arc::new(Mutex::new(Condition::at_start(lost_state.is_some()))),
    };
    let stopped = |fatal| StorageError::Stopped(stop_reason(&failure, &fatal));
    let (sequencer, pristine, may_have_voted) = if options.standalone {
        let started = Standalone::start(&options, log, state_machine, Arc::clone(&failure));
        (Sequencer::of_standalone(started.await?), false, false)
    } else {
        let raft = build_raft(&options, network.clone(), log, state_machine, &failure).await?;
        let pristine = !raft.is_initialized().await.map_err(stopped)?;
        let may_have_voted = !pristine && !raft.voter_ids().eq([options.node]);
        (Sequencer::of_raft(raft), pristine, may_have_voted)
    };
    let no_vote_until = no_vote_until(&options, storage, may_have_voted).await?;
    let group = assemble(options, storage, sequencer, &network, checkpoints, clock, no_vote_until);
    spawn_tasks(&group, network, Arc::clone(&growth), failure);
    base::spawn(disk_watch::watch(Arc::downgrade(&group.inner), watched, growth));
    if let Some(lost_state) = lost_state {
        base::spawn(await_refill(group.clone(), lost_state));
    } else if pristine && group.inner.options.bootstrap {
        if group.inner.options.members.len() > 1 || group.has_unknown_loss() {
            base::spawn(form_unless_formed(group.clone()));
        } else {
            form(&group, random_u64()).await?;
        }
    }
    Ok(group)
}

pub(super) async fn build_raft(
    options: &GroupOptions,
    network: Network,
    log: GroupLog,
    machine: StateMachine,
    failure: &OnceLock<String>,
) -> StorageResult<GroupRaft> {
    let built = Raft::build(options.node, Arc::new(config(options)?), network, log, machine).await;
    let raft = built.map_err(|fatal| StorageError::Stopped(stop_reason(failure, &fatal)))?;
    // `run_election_timer` triggers elections, and `send_heartbeats` heartbeats. openraft's own timer would wake every
    // replica five times for each heartbeat.
    raft.runtime_config().elect(false);
    raft.runtime_config().tick(false);
    raft.run();
    Ok(raft)
}

fn assemble(
    options: GroupOptions,
    storage: &Storage,
    sequencer: Sequencer,
    network: &Network,
    checkpoints: Arc<Checkpoints>,
    clock: Clock,
    no_vote_until: Instant,
) -> Group {
    let inner = Inner {
        leader: AtomicU64::new(NO_LEADER),
        term: AtomicU64::new(0),
        leads: AtomicBool::new(false),
        lease_until_ns: AtomicU64::new(0),
        lease: Mutex::new(GroupLease { lease: Lease::new(clock.now()), revoked_upto: 0 }),
        vote_leases: Arc::clone(&network.vote_leases),
        snapshot_transfers: Arc::clone(&network.snapshot_transfers),
        disks: Arc::clone(&network.disks),
        intake: super::intake::Intake::new(Arc::clone(&network.growth), network.log.clone()),
        transfer_lock: tokio::sync::Mutex::new(()),
        membership_lock: tokio::sync::Mutex::new(()),
        leaving: super::members::Leaving::default(),
        peers: network.peers.clone(),
        clock,
        for_raft: Mutex::default(),
        barrier: Barrier::default(),
        leadership: watch::Sender::new(Leadership::default()),
        failed: watch::Sender::new(None),
        condition: Arc::clone(&network.condition),
        leader_contact: watch::Sender::new(None),
        no_vote_until,
        election_timer: Mutex::new(ElectionTimer::new(no_vote_until)),
        kept_for_archive: Mutex::new(kept_at_start(storage.stores(), options.group)),
        runtime: tokio::runtime::Handle::current(),
        clocks: Arc::clone(&network.clocks),
        placement: Arc::clone(&network.placement),
        piggybacks: Arc::clone(&network.piggybacks),
        commits: Arc::new(crate::times::Recorder::new()),
        level: Arc::clone(checkpoints.level()),
        checkpoints,
        sequencer,
        options,
        storage: storage.clone(),
    };
    Group { inner: Arc::new(inner) }
}

/// Notes this start in the data folder. A standalone group, which is never formed, draws its founding: backups need it
/// to tell groups apart.
async fn note_start(options: &GroupOptions, storage: &Storage) -> StorageResult<()> {
    let (folder, level) = (Arc::clone(storage.folder()), storage.level().get());
    let GroupOptions { group, standalone, .. } = *options;
    checkpoint::blocking(move || {
        folder.begin(level, standalone)?;
        if standalone && folder.foundings().of(group) == crate::founding::UNDRAWN {
            folder.foundings().adopt(group, random_u64())?;
        }
        Ok(())
    })
    .await
}

/// Starts the group's tasks. They end with it.
fn spawn_tasks(
    group: &Group,
    network: Network,
    growth: Arc<LogGrowth>,
    failure: Arc<OnceLock<String>>,
) {
    let log = network.log.clone();
    match group.inner.sequencer.raft() {
        Some(raft) => spawn_raft_tasks(group, raft.clone(), failure),
        None => {
            base::spawn(publish_leadership(group.clone(), Arc::clone(&failure)));
            *group.inner.for_raft.lock() = Some(RaftParts { network, failure });
        }
    }
    let (sequencer, leadership) = (group.inner.sequencer.clone(), group.watch_leader());
    let (weak, purging) = (Arc::downgrade(&group.inner), Arc::clone(&growth));
    base::spawn(purge_after_checkpoints(weak, log, purging, group.watch_leader()));
    let transfers = Arc::clone(&group.inner.snapshot_transfers);
    base::spawn(checkpoint_when_due(sequencer, leadership, growth, transfers));
    base::spawn(withdraw_while_disk_hangs(Arc::downgrade(&group.inner)));
}

pub(super) fn spawn_raft_tasks(group: &Group, raft: GroupRaft, failure: Arc<OnceLock<String>>) {
    base::spawn(publish_leadership(group.clone(), failure));
    base::spawn(send_heartbeats(group.clone(), raft.clone()));
    base::spawn(run_election_timer(group.clone(), raft));
    base::spawn(hand_over_while_degraded(Arc::downgrade(&group.inner)));
    base::spawn(warn_while_majority_is_too_far(Arc::downgrade(&group.inner)));
    base::spawn(keep_founding(group.clone()));
    base::spawn(complete_abandoned_changes(Arc::downgrade(&group.inner)));
    // Begins the recovery of a folder that is known to need one.
    group.has_unknown_loss();
}

/// Until when a restarted replica does not vote: another node may still rely on the vote lease that this one granted.
async fn no_vote_until(
    options: &GroupOptions,
    storage: &Storage,
    may_have_voted: bool,
) -> StorageResult<Instant> {
    let (group, vote_lease) = (options.group, options.timing.vote_lease());
    let stores = Arc::clone(storage.stores());
    let granted =
        checkpoint::blocking(move || vote_lease::record(&stores, group, vote_lease)).await?;
    Ok(Instant::now() + if may_have_voted { granted } else { Duration::ZERO })
}

/// Exchanges the data folder's marks with other nodes.
fn exchange_marks(options: &GroupOptions, storage: &Storage, peers: &Peers, had_commits: bool) {
    let folder = storage.folder();
    folder.add_group(options.group);
    if had_commits {
        folder.fix_founding(options.group);
    }
    if peers.identity().set_folder(folder) {
        let introducing = introduce(
            Arc::downgrade(folder),
            peers.clone(),
            storage.level(),
            storage.persistent_states(),
        );
        let mut is_loading = storage.watch_loading();
        base::spawn(async move {
            if is_loading.wait_for(|is_loading| !is_loading).await.is_ok() {
                introducing.await;
            }
        });
    }
}

/// The log of a replica that may have started over, with the vote that it had: a vote must not be
/// forgotten.
async fn with_old_vote(
    mut log: GroupLog,
    lost_state: Option<LostState>,
) -> StorageResult<GroupLog> {
    let cannot = |error: std::io::Error| StorageError::Log(error.to_string());
    if let Some(lost_state) = lost_state
        && log.reader().read_vote().await.map_err(cannot)?.is_none()
    {
        log.save_vote(&lost_state.vote()).await.map_err(cannot)?;
    }
    Ok(log)
}

async fn restored(
    options: &GroupOptions,
    storage: &Storage,
    machine: Arc<dyn Machine>,
    growth: &Arc<LogGrowth>,
    failure: &Arc<OnceLock<String>>,
) -> StorageResult<StateMachine> {
    let (group, stores) = (options.group, Arc::clone(storage.stores()));
    let (growth, failure) = (Arc::clone(growth), Arc::clone(failure));
    checkpoint::blocking(move || {
        let checkpoints = stores.checkpoints(group)?;
        StateMachine::open(group, machine, checkpoints, growth, failure)
    })
    .await
}

/// Why the group stopped: the first failure that this crate recorded, or else openraft's error.
fn stop_reason(failure: &OnceLock<String>, otherwise: &dyn std::fmt::Display) -> String {
    failure.get().cloned().unwrap_or_else(|| otherwise.to_string())
}

/// Publishes term and leader, and reports the group's end.
async fn publish_leadership(group: Group, failure: Arc<OnceLock<String>>) {
    let standalone = group.inner.sequencer.standalone();
    let mut server = group.inner.sequencer.server_metrics();
    loop {
        let (term, leader) = {
            let metrics = server.borrow_watched();
            (metrics.vote.leader_id.term, metrics.current_leader)
        };
        group.inner.publish_from_raft(Leadership { term, leader });
        if server.changed().await.is_err() {
            break;
        }
    }
    if standalone.is_some_and(Standalone::is_closed) {
        return;
    }
    let inner = &group.inner;
    let term = inner.leadership.borrow().term;
    inner.publish(Leadership { term, leader: None });
    if group.condition().is_stopped() {
        return;
    }
    let ended = match &inner.metrics().borrow_watched().running_state {
        Err(fatal) => stop_reason(&failure, fatal),
        Ok(()) => stop_reason(&failure, &"its task ended"),
    };
    group.fail(&ended);
}

/// Has openraft send heartbeats while it leads: at the same instants as all other groups, so that one message can carry
/// them. Ends with the group.
async fn send_heartbeats(group: Group, raft: GroupRaft) {
    let interval = Duration::from_millis(group.inner.options.timing.heartbeat_ms);
    let mut server = group.inner.sequencer.server_metrics();
    loop {
        // Not `Group::leads`: a withdrawn leader has to go on when its disk answers.
        if !server.borrow_watched().state.is_leader() {
            let Ok(()) = server.changed().await else { return };
            continue;
        }
        let Ok(()) = raft.trigger().heartbeat().await else { return };
        base::tick(interval).await;
    }
}

/// Makes a checkpoint whenever enough was applied since the last one; ends with the group, which it does
/// not keep alive.
async fn checkpoint_when_due(
    sequencer: Sequencer,
    mut leadership: watch::Receiver<Leadership>,
    growth: Arc<LogGrowth>,
    snapshot_transfers: Arc<SnapshotTransfers>,
) {
    loop {
        tokio::select! {
            () = growth.due.notified() => {}
            changed = leadership.changed() => match changed {
                Ok(()) => continue,
                Err(_) => return,
            },
        }
        // The next applied entry notifies again.
        if snapshot_transfers.is_any()
            && !(growth.is_urgent() || growth.calls_for(CHECKPOINTS_POSTPONED_MAX))
        {
            continue;
        }
        if sequencer.begin_checkpoint().await.is_err() {
            return;
        }
    }
}

pub(crate) type GroupRaft = Raft<TypeConfig, StateMachine>;

//! Puts a node together: its replica of a shard, and what its clients need.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};

use base::random::random_u64;
use cluster::STANDALONE_CLUSTER_ID;
use cluster::topology::Topology;
use keyspace::{DATABASES_MAX, Keyspace};
use parking_lot::Mutex;
use raft::{
    Fsync, Group, GroupOptions, Groups, Identity, NodeId, Peers, Storage, StorageOptions, Timing,
};
use shard::any_slots::AnySlots;
use shard::base::clock::{unix_ms, uptime_ms};
use shard::base::stats::Stats;
use shard::base::{free, long_work, settings};
use shard::batch::Batcher;
use shard::blocked::Blocked;
use shard::client_events::ClientNotifier;
use shard::consistency::Consistency;
use shard::forward::link::Links;
use shard::leaders::Leaders;
use shard::local_shard::LocalShard;
use shard::machine::{ShardMachine, SkippingMachine};
use shard::meta::{META_GROUP, META_SHARD, Meta, MetaHost, MetaMachine, TopologyCache};
use shard::migration::Slots;
use shard::pause::Pause;
use shard::replica_lag::ReplicaLag;
use shard::scripts::Scripts;
use tokio::runtime::Handle;

use crate::archive_times::ArchiveTimes;
use crate::client_notifier::NodeNotifier;
use crate::config::{Config, ReplicaConfig, STANDALONE_NODE_ID};
use crate::drain::Drain;
use crate::history::History;
use crate::keyspace_notifications::KeyspaceNotifications;
use crate::listener::Bound;
use crate::node::{LastCheckpoint, Node, Throughput};
use crate::pubsub::{ClusterBroadcast, PubSub};
use crate::script_server::NodeScriptServer;
use crate::session::Clients;
use crate::shared_settings::{self, SharedSettingsState};
use crate::tracking::Tracking;
use crate::{acl, tracking};

/// The data folder, its fsync policy, and the cluster and node that own it.
pub fn storage_options(config: &Config) -> StorageOptions {
    let fsync = match config.settings.fsync() {
        settings::Fsync::Always => Fsync::Always,
        settings::Fsync::Everysec => Fsync::EverySec,
        settings::Fsync::No => Fsync::No,
    };
    let (cluster, node) = match &config.cluster {
        Some(cluster) => (cluster.cluster_id.clone(), cluster.node_id),
        None => (STANDALONE_CLUSTER_ID.into(), STANDALONE_NODE_ID),
    };
    StorageOptions { dir: config.data_dir.clone(), fsync, cluster, node }
}

/// Starts the node's components, from the storage up. `stats` shows how much of the data is loaded.
pub async fn start(
    config: Config,
    bound: Bound,
    storage: Storage,
    stats: Arc<Stats>,
) -> Result<(Arc<Node>, Groups), String> {
    let describe = |trouble: raft::Trouble| trouble.to_string();
    let assignment = NodeAssignment::of(&config, bound);
    let identity = Identity::new(&assignment.cluster, assignment.id).map_err(describe)?;
    let peers = Peers::new(identity.clone(), config.wire());
    for (id, address) in &assignment.all_nodes {
        peers.set(*id, address).map_err(describe)?;
    }
    let tracking = Arc::new(Tracking::new(config.settings.clone()));
    let pubsub = Arc::<PubSub>::default();
    let notices = Arc::new(KeyspaceNotifications::new(pubsub.clone()));
    let notifier = NodeNotifier { tracking: tracking.clone(), notices: notices.clone() };
    let machine = Arc::new(shard_machine(&config, &tracking, Arc::new(notifier), stats)?);
    let listeners = notices.clone();
    machine.keyspace.on_key_miss(move |event| listeners.publish_miss(event));
    let (group, meta, groups) =
        start_groups(&config, &assignment, &storage, machine.clone(), &peers).await?;
    let acl = acl::start(&config, &meta.topology)?;
    let run_id = format!("{:016x}{:016x}{:08x}", random_u64(), random_u64(), std::process::id());
    let node = Arc::new_cyclic(|node: &Weak<Node>| {
        let clients = node.clone();
        let shard = local_shard(&config, &assignment, &machine, group, meta, &peers, clients);
        Node {
            shard: Arc::new(shard),
            shared_settings: SharedSettingsState::new(&config.settings, acl.configured()),
            acl,
            bound,
            pubsub,
            notices,
            tracking,
            monitors: Arc::default(),
            cluster_broadcast: ClusterBroadcast::new(identity, peers, Handle::current()),
            is_open: AtomicBool::new(false),
            drain: Drain::default(),
            clients: Clients::default(),
            stats: machine.stats.clone(),
            last_save: Mutex::new(LastCheckpoint { at_ms: unix_ms(), ..LastCheckpoint::default() }),
            throughput: Throughput::default(),
            backup: Mutex::default(),
            archives: ArchiveTimes::default(),
            history: History::default(),
            run_id,
            config,
        }
    });
    node.settings_changed();
    if node.shard.clustered {
        shared_settings::apply(&node, &node.shard.topology());
    }
    node.notices.attach(&node);
    tokio::spawn(tracking::watch(Arc::downgrade(&node)));
    let scripts = Scripts::start(&node.shard, Arc::new(NodeScriptServer::new(&node)));
    node.shard.batcher.run_scripts(scripts.map_err(|error| error.to_string())?);
    Ok((node, groups))
}

/// The shard's state machine, without data.
fn shard_machine(
    config: &Config,
    tracking: &Tracking,
    notifier: Arc<dyn ClientNotifier>,
    stats: Arc<Stats>,
) -> Result<ShardMachine, String> {
    let clustered = config.cluster.is_some();
    let databases = if clustered { DATABASES_MAX } else { config.settings.databases() };
    let keyspace = Arc::new(Keyspace::new(databases));
    free::start(&keyspace, stats.clone()).map_err(|error| error.to_string())?;
    if clustered {
        keyspace.run_long_work_by(long_work::host);
    }
    let blocked = Arc::new(Blocked::default());
    let slots = Arc::new(if clustered { Slots::clustered() } else { Slots::standalone() });
    let batcher = Batcher::new(
        random_u64(),
        config.settings.clone(),
        blocked.clone(),
        slots.clone(),
        keyspace.clone(),
    );
    Ok(ShardMachine {
        batcher: Arc::new(batcher),
        watches: Arc::default(),
        blocked,
        consistency: Arc::new(Consistency::new(keyspace.clone(), slots.clone())),
        keyspace,
        slots,
        tracking: tracking.progress().clone(),
        psync: Arc::default(),
        notifier,
        stats,
    })
}

/// Starts this node's replicas: of its shard and, on shard 0, of the meta group.
async fn start_groups(
    config: &Config,
    assignment: &NodeAssignment,
    storage: &Storage,
    machine: Arc<ShardMachine>,
    peers: &Peers,
) -> Result<(Group, Meta, Groups), String> {
    let describe = |trouble: raft::Trouble| trouble.to_string();
    let clustered = config.cluster.is_some();
    let options = group_options(config, assignment);
    let machine = SkippingMachine::open(machine, &config.data_dir, config.settings.skip_entry());
    let machine =
        Arc::new(machine.map_err(|error| format!("{}: {error}", config.data_dir.display()))?);
    let group = Group::start(options.clone(), storage, machine, peers).await.map_err(describe)?;
    let groups = Groups::new(peers.identity().clone());
    groups.insert(&group);
    let configured = assignment.topology.clone();
    let known = Arc::new(match clustered {
        true => {
            TopologyCache::open(configured, peers.clone(), &config.data_dir).map_err(describe)?
        }
        false => TopologyCache::alone(configured, peers.clone()),
    });
    let host = if clustered && assignment.shard == META_SHARD {
        let machine = Arc::new(MetaMachine::new(known.clone(), random_u64()));
        let options = GroupOptions { group: META_GROUP, ..options };
        let group =
            Group::start(options, storage, machine.clone(), peers).await.map_err(describe)?;
        groups.insert(&group);
        Some(MetaHost::new(group, machine))
    } else {
        None
    };
    Ok((group, Meta::new(known, host, peers.clone()), groups))
}

/// Starts the shard's own tasks, and puts its parts together.
fn local_shard(
    config: &Config,
    assignment: &NodeAssignment,
    machine: &ShardMachine,
    group: Group,
    meta: Meta,
    peers: &Peers,
    clients: Weak<Node>,
) -> LocalShard {
    let (identity, leaders) = (peers.identity().clone(), Leaders::default());
    let changes = meta.topology.changes();
    tokio::spawn(leaders.clone().follow(changes, assignment.id, identity.clone(), peers.clone()));
    tokio::spawn(machine.batcher.clone().run(group.clone()));
    tokio::spawn(machine.blocked.clone().follow_leadership(group.clone(), assignment.id));
    tokio::spawn(machine.blocked.clone().run_timeouts());
    let due_checks = machine.blocked.clone();
    tokio::spawn(due_checks.run_due_checks(
        machine.keyspace.clone(),
        machine.batcher.clone(),
        group.clone(),
    ));
    let known_leaders = (leaders.clone(), group.clone());
    let replica_lag = ReplicaLag::new(config.settings.clone(), group.clone(), Handle::current());
    let any_slots =
        AnySlots::new(config.settings.clone(), machine.keyspace.clone(), meta.topology.clone());
    LocalShard {
        node_id: assignment.id,
        links: Links::new(identity.clone(), peers.clone(), known_leaders, Handle::current()),
        identity,
        peers: peers.clone(),
        id: assignment.shard,
        clustered: config.cluster.is_some(),
        any_slots: Arc::new(any_slots),
        settings: config.settings.clone(),
        meta: Arc::new(meta),
        replica_lag: Arc::new(replica_lag),
        group,
        keyspace: machine.keyspace.clone(),
        batcher: machine.batcher.clone(),
        leaders,
        watches: machine.watches.clone(),
        blocked: machine.blocked.clone(),
        slots: machine.slots.clone(),
        consistency: machine.consistency.clone(),
        moving: Arc::default(),
        tracking: machine.tracking.clone(),
        psync: machine.psync.clone(),
        pause: Pause::default(),
        expires: AtomicBool::new(true),
        stats: machine.stats.clone(),
        started_at_ms: unix_ms(),
        started_at_uptime_ms: uptime_ms(),
        clients,
    }
}

/// A node's id, shard and peers.
struct NodeAssignment {
    cluster: String,
    id: NodeId,
    shard: u32,
    /// Members of this node's shard.
    members: Vec<(NodeId, String)>,
    /// All nodes of the cluster.
    all_nodes: Vec<(NodeId, String)>,
    bootstrap: bool,
    topology: Topology,
}

impl NodeAssignment {
    fn of(config: &Config, bound: Bound) -> NodeAssignment {
        let Some(cluster) = &config.cluster else {
            let member = (STANDALONE_NODE_ID, bound.peer.unwrap_or(bound.client).to_string());
            return NodeAssignment {
                cluster: STANDALONE_CLUSTER_ID.into(),
                id: STANDALONE_NODE_ID,
                shard: 0,
                members: vec![member.clone()],
                all_nodes: vec![member],
                bootstrap: true,
                topology: config.topology(bound),
            };
        };
        let address = |replica: &ReplicaConfig| (replica.node_id, replica.peer.to_string());
        let own = cluster.own_shard();
        NodeAssignment {
            cluster: cluster.cluster_id.clone(),
            id: cluster.node_id,
            shard: own.id,
            members: own.replicas.iter().map(address).collect(),
            all_nodes: cluster
                .shards
                .iter()
                .flat_map(|shard| shard.replicas.iter().map(address))
                .chain(
                    cluster.join.iter().map(|contact| (contact.node_id, contact.peer.to_string())),
                )
                .collect(),
            bootstrap: cluster.bootstrap,
            topology: config.topology(bound),
        }
    }
}

fn group_options(config: &Config, assignment: &NodeAssignment) -> GroupOptions {
    let settings = &config.settings;
    GroupOptions {
        group: assignment.shard,
        node: assignment.id,
        members: assignment.members.clone(),
        bootstrap: assignment.bootstrap,
        standalone: config.cluster.is_none(),
        timing: Timing {
            heartbeat_ms: settings.raft_heartbeat_ms(),
            election_ms: settings.raft_election_ms(),
        },
        checkpoint_entries: settings.checkpoint_entries(),
        checkpoint_log_bytes: settings.checkpoint_log_bytes(),
    }
}

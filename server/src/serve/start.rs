//! Puts a node together: its replica of a shard, and what its clients need.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};

use base::random::random_u64;
use base::{Supervisor, unix_ms};
use cluster::STANDALONE_CLUSTER_ID;
use cluster::topology::Topology;
use metrics::Metrics;
use parking_lot::Mutex;
use raft::{
    Fsync, Group, GroupOptions, Groups, Identity, NodeId, Peers, Storage, StorageOptions, Timing,
};
use routing::{
    META_GROUP, META_SHARD, Meta, MetaHost, MetaMachine, Router, RouterOptions, TopologyCache,
};
use shard::{Shard, ShardOptions};
use tokio::runtime::Handle;

use crate::archive_times::ArchiveTimes;
use crate::client_notifier::NodeNotifier;
use crate::config::{Config, ReplicaConfig, STANDALONE_NODE_ID};
use crate::drain::Drain;
use crate::history::History;
use crate::keyspace_notifications::KeyspaceNotifications;
use crate::listener::Bound;
use crate::node::{LastCheckpoint, Node, Throughput};
use crate::pause::Pause;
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

/// Starts the node's components, from the storage up. `metrics` shows how much of the data is loaded.
pub async fn start(
    config: Config,
    bound: Bound,
    storage: Storage,
    metrics: Arc<Metrics>,
) -> Result<(Arc<Node>, Groups), String> {
    let describe = |trouble: raft::StorageError| trouble.to_string();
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
    let (tasks, settings) = (Supervisor::default(), config.settings.clone());
    let options = ShardOptions {
        group: group_options(&config, &assignment),
        data_dir: config.data_dir.clone(),
        settings: settings.clone(),
        metrics: metrics.clone(),
        tracking: tracking.progress().clone(),
        notifier: Arc::new(notifier),
    };
    let shard =
        Shard::start(options, &storage, &peers, &tasks).await.map_err(|error| error.to_string())?;
    let listeners = notices.clone();
    shard.keyspace().on_key_miss(move |event| listeners.publish_miss(event));
    let meta = start_meta(&config, &assignment, &storage, &peers).await.map_err(describe)?;
    let acl = acl::start(&config, &meta.topology)?;
    let run_id = format!("{:016x}{:016x}{:08x}", random_u64(), random_u64(), std::process::id());
    let node = Arc::new_cyclic(|node: &Weak<Node>| {
        let (clustered, clients) = (config.cluster.is_some(), node.clone());
        let options = RouterOptions {
            shard: shard.clone(),
            meta,
            clustered,
            settings,
            metrics: metrics.clone(),
            clients,
        };
        let router = Router::start(options, &tasks);
        Node {
            shard,
            router,
            tasks,
            pause: Pause::default(),
            started_at_ms: unix_ms(),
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
            metrics,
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
    if node.router.is_clustered() {
        shared_settings::apply(&node, &node.router.topology());
    }
    node.notices.attach(&node);
    node.tasks.spawn(tracking::watch(Arc::downgrade(&node)));
    let server = Arc::new(NodeScriptServer::new(&node));
    node.shard
        .start_scripts(server, node.router.cluster_rules())
        .map_err(|error| error.to_string())?;
    let groups = Groups::new(node.router.identity().clone());
    node.router.groups().for_each(|group| groups.insert(group));
    Ok((node, groups))
}

/// Opens the topology and, on shard 0, starts this node's replica of the meta group.
async fn start_meta(
    config: &Config,
    assignment: &NodeAssignment,
    storage: &Storage,
    peers: &Peers,
) -> raft::StorageResult<Meta> {
    let (configured, clustered) = (assignment.topology.clone(), config.cluster.is_some());
    let known = Arc::new(match clustered {
        true => TopologyCache::open(configured, peers.clone(), &config.data_dir)?,
        false => TopologyCache::alone(configured, peers.clone()),
    });
    let mut host = None;
    if clustered && assignment.shard == META_SHARD {
        let machine = Arc::new(MetaMachine::new(known.clone(), random_u64()));
        let options = GroupOptions { group: META_GROUP, ..group_options(config, assignment) };
        let group = Group::start(options, storage, machine.clone(), peers).await?;
        host = Some(MetaHost::new(group, machine));
    }
    Ok(Meta::new(known, host, peers.clone()))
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

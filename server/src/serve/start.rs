//! Puts a node together: its replica of a shard, and what its clients need.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::random::random_u64;
use base::{Supervisor, unix_ms};
use cluster::topology::Topology;
use cluster::{STANDALONE_CLUSTER_ID, STANDALONE_NODE_ID};
use metrics::Metrics;
use parking_lot::Mutex;
use raft::{
    Fsync, Group, GroupOptions, Groups, Identity, NodeId, Peers, Storage, StorageOptions, Timing,
};
use routing::{
    META_GROUP, META_SHARD, Meta, MetaHost, MetaMachine, Router, RouterOptions, TopologyCache,
};
use shard::{Shard, ShardOptions};

use super::ServeError;
use crate::acl::Acl;
use crate::callbacks::{NodeNotifier, NodeScriptServer};
use crate::clients::{ClientIds, Clients};
use crate::config::{Bound, Config, ReplicaConfig};
use crate::node::shared_settings::SharedSettingsState;
use crate::node::{Host, LastCheckpoint, Node};
use crate::process::Tasks;
use crate::pubsub::{Monitors, Notifications, PubSub};
use crate::tracking::{self, Tracking};
use crate::{commands, recovery, shared_config};

/// For how long the other replicas of a machine's new shard leave it to the first one to form, and so to lead it.
const BOOTSTRAP_DELAY: Duration = Duration::from_secs(3);

/// The data folder, its fsync policy, and the cluster and node that own it.
pub fn storage_options(config: &Config) -> StorageOptions {
    let fsync = match config.settings.fsync() {
        settings::Fsync::Always => Fsync::Always,
        settings::Fsync::Everysec => Fsync::EverySec,
        settings::Fsync::No => Fsync::No,
    };
    let (cluster, node) = match &config.cluster {
        Some(cluster) if !cluster.origin.was_standalone => {
            (cluster.cluster_id.clone(), cluster.node_id)
        }
        _ => (STANDALONE_CLUSTER_ID.into(), STANDALONE_NODE_ID),
    };
    StorageOptions { dir: config.data_dir.clone(), fsync, cluster, node }
}

/// What exists before a node does.
#[derive(Default)]
pub struct Surroundings {
    /// Its process.
    pub host: Arc<Host>,
    /// The owner of its tasks.
    pub supervisor: Supervisor,
    /// Shows how much of the data is loaded.
    pub metrics: Arc<Metrics>,
}

/// Starts the node's components, from the storage up.
pub async fn start(
    config: Config,
    bound: Bound,
    storage: Storage,
    Surroundings { host, supervisor, metrics }: Surroundings,
) -> Result<(Arc<Node>, Groups), ServeError> {
    let assignment = NodeAssignment::of(&config, bound, &host);
    let (tasks, peers) =
        (Tasks::on_current_runtime(supervisor), peers(&config, &assignment, &storage, &host)?);
    let messaging = Messaging::new(&config, &assignment, &host);
    host.memory.set_limit(config.settings.memory_limit_bytes());
    let options = ShardOptions {
        group: group_options(&config, &assignment),
        data_dir: config.data_dir.clone(),
        settings: config.settings.clone(),
        metrics: metrics.clone(),
        memory: host.memory.clone(),
        tracking: messaging.tracking.progress().clone(),
        notifier: messaging.notifier(),
        shares_process: host.is_machine(),
    };
    let (shard, meta) =
        load_groups(options, (&config, &assignment), &storage, &peers, &tasks).await?;
    let clustered = config.cluster.is_some();
    let replicated = clustered.then(|| meta.topology.now().users().clone());
    let acl = Acl::open(commands::catalog(), &config.settings, replicated, storage.record())?;
    let (last, settings) = (host.client_ids.clone(), config.settings.clone());
    let ids = ClientIds { last, node: assignment.id, settings };
    let node = Arc::new_cyclic(|node: &Weak<Node>| {
        let options = RouterOptions {
            shard: shard.clone(),
            meta,
            settings: config.settings.clone(),
            metrics: metrics.clone(),
            clients: node.clone(),
            siblings: host.siblings.clone(),
            awaits_restore: storage.record().get().life == raft::Life::AwaitsRestore,
        };
        Node {
            router: Router::start(options, tasks.supervisor()),
            shared_settings: SharedSettingsState::new(&config.settings, &acl.configured.list),
            started_at_ms: unix_ms(),
            last_save: Mutex::new(LastCheckpoint { at_ms: unix_ms(), ..LastCheckpoint::default() }),
            run_id: format!("{:016x}{:016x}{:08x}", random_u64(), random_u64(), std::process::id()),
            clients: Clients::new(ids, host.memory.clone()),
            shard,
            tasks,
            config,
            bound,
            acl,
            monitors: Arc::new(Monitors::new(messaging.pubsub.clone())),
            pubsub: messaging.pubsub,
            notifications: messaging.notifications,
            tracking: messaging.tracking,
            metrics,
            host,
            is_open: AtomicBool::new(false),
            awaits_upgrade: AtomicBool::new(false),
            is_saving: AtomicBool::new(false),
            pause: Default::default(),
            drain: Default::default(),
            throughput: Default::default(),
            backup: Default::default(),
            archives: Default::default(),
            history: Default::default(),
            recovery_requested: Default::default(),
        }
    });
    let groups = connect(&node)?;
    Ok((node, groups))
}

/// Starts the node's replicas. Other nodes learn of this start only if all their data can be read.
async fn load_groups(
    options: ShardOptions,
    (config, assignment): (&Config, &NodeAssignment),
    storage: &Storage,
    peers: &Peers,
    tasks: &Tasks,
) -> Result<(Arc<Shard>, Meta), ServeError> {
    storage.set_loading(true);
    let shard = Shard::start(options, storage, peers, tasks.supervisor()).await?;
    let meta = start_meta(config, assignment, storage, peers).await?;
    storage.set_loading(false);
    Ok((shard, meta))
}

/// Applies the settings, and gives the components what needs the finished node. Returns its Raft groups.
fn connect(node: &Arc<Node>) -> Result<Groups, ServeError> {
    node.settings_changed();
    if node.mode().is_clustered() {
        shared_config::settings::apply(node, &node.router.topology());
    }
    let notifications = node.notifications.clone();
    let outbox = &notifications.outbox;
    node.tasks.spawn(node.pubsub.post.serve(&node.router, outbox.clone()));
    node.tasks.spawn(outbox.clone().run(node.pubsub.post.clone(), node.shard.group().clone()));
    node.shard.keyspace().on_key_miss(move |event| notifications.publish_miss(event));
    node.tasks.spawn(tracking::watch(
        node.tracking.clone(),
        node.shard.clone(),
        node.router.clone(),
    ));
    node.shard.start_scripts(Arc::new(NodeScriptServer::new(node)), node.router.cluster_rules())?;
    let groups = Groups::new(node.router.identity().clone());
    node.router.groups().for_each(|group| groups.insert(group));
    Ok(groups)
}

/// The connections to the nodes that the configuration names.
fn peers(
    config: &Config,
    assignment: &NodeAssignment,
    storage: &Storage,
    host: &Host,
) -> Result<Peers, ServeError> {
    tls::Resolver::current().remember(&storage.record().get().resolved);
    let peers = Peers::new(Identity::new(&assignment.cluster, assignment.id)?, config.wire());
    let peers = peers.through(host.hub.clone());
    for (id, address) in &assignment.all_nodes {
        peers.set(*id, address)?;
    }
    // Before any of them can call.
    peers
        .identity()
        .give_up(recovery::pending(storage.record())?.into_iter().flat_map(|it| it.given_up));
    Ok(peers)
}

/// What sends messages to clients. The shard reports to it, so it is made first.
struct Messaging {
    pubsub: Arc<PubSub>,
    notifications: Arc<Notifications>,
    tracking: Arc<Tracking>,
}

impl Messaging {
    fn new(config: &Config, assignment: &NodeAssignment, host: &Host) -> Messaging {
        let (post, settings) = (host.post.clone(), &config.settings);
        let pubsub = Arc::new(PubSub::new(post, assignment.id, assignment.shard, settings.clone()));
        Messaging {
            notifications: Arc::new(Notifications::new(pubsub.clone(), settings.clone())),
            pubsub,
            tracking: Arc::new(Tracking::new(settings.clone(), host.memory.clone())),
        }
    }

    fn notifier(&self) -> Arc<NodeNotifier> {
        Arc::new(NodeNotifier {
            tracking: self.tracking.clone(),
            notifications: self.notifications.clone(),
            post: self.pubsub.post.clone(),
        })
    }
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
        true => TopologyCache::open(configured, peers.clone(), storage.record())?,
        false => TopologyCache::alone(configured, peers.clone()),
    });
    if clustered {
        config.settings.join_cluster();
    }
    let mut host = None;
    if clustered && assignment.shard == META_SHARD {
        host = Some(
            start_meta_group(group_options(config, assignment), &known, storage, peers).await?,
        );
    }
    Ok(Meta::new(known, host, peers.clone()))
}

/// Starts a replica of the meta group with the options of shard 0's.
pub(super) async fn start_meta_group(
    of_shard: GroupOptions,
    known: &Arc<TopologyCache>,
    storage: &Storage,
    peers: &Peers,
) -> raft::StorageResult<MetaHost> {
    let machine = Arc::new(MetaMachine::new(known.clone(), random_u64()));
    let options = GroupOptions { group: META_GROUP, ..of_shard };
    Ok(MetaHost::new(Group::start(options, storage, machine.clone(), peers).await?, machine))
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
    bootstrap_delay: Duration,
    topology: Topology,
}

impl NodeAssignment {
    fn of(config: &Config, bound: Bound, host: &Host) -> NodeAssignment {
        let Some(cluster) = &config.cluster else {
            let member = (STANDALONE_NODE_ID, bound.peer.unwrap_or(bound.client).to_string());
            return NodeAssignment {
                cluster: STANDALONE_CLUSTER_ID.into(),
                id: STANDALONE_NODE_ID,
                shard: 0,
                members: vec![member.clone()],
                all_nodes: vec![member],
                bootstrap: true,
                bootstrap_delay: Duration::ZERO,
                topology: config.topology(bound),
            };
        };
        let address = |replica: &ReplicaConfig| (replica.node_id, replica.peer.to_string());
        let own = cluster.own_shard();
        let waits = host.is_machine() && own.replicas[0].node_id != cluster.node_id;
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
            bootstrap_delay: if waits { BOOTSTRAP_DELAY } else { Duration::ZERO },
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
        bootstrap_delay: assignment.bootstrap_delay,
        standalone: config.cluster.is_none(),
        timing: Timing {
            heartbeat_ms: settings.raft_heartbeat_ms(),
            election_ms: settings.raft_election_ms(),
        },
        checkpoint_entries: settings.checkpoint_entries(),
        checkpoint_log_bytes: settings.checkpoint_log_bytes(),
        snapshot_bytes_per_s: settings.snapshot_bytes_per_s(),
    }
}

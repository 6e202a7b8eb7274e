//! Puts a router together, and starts its tasks and its services for peers.

use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::Supervisor;
use cluster::topology::Topology;
use metrics::Metrics;
use proto::forward::forward_server::ForwardServer;
use proto::meta::meta_server::MetaServer;
use raft::NodeId;
use settings::Settings;
use shard::{ClusterRules, MESSAGE_BYTES_MAX, Shard, uptime_ms};
use tokio::runtime::Handle;
use tonic::service::Routes;

use crate::any_slots::AnySlots;
use crate::batches::Batches;
use crate::forward_service::ForwardService;
use crate::lanes::Lanes;
use crate::last_counts::LastCounts;
use crate::links::Links;
use crate::local_clients::LocalClients;
use crate::meta::{Meta, TOPOLOGY_BYTES_MAX};
use crate::meta_service::MetaService;
use crate::router::Router;
use crate::slow_pops::SlowPops;
use crate::{
    Siblings, across, databases, limits, moves, recovery, replicas, topology_tasks, upgrade,
};

/// How long a starting node refuses clients until it knows every shard's leader: an election and a margin.
const LEADERS_TIMEOUT: Duration = Duration::from_secs(2);

/// What a router is made of.
pub struct RouterOptions {
    /// This node's replica.
    pub shard: Arc<Shard>,
    /// The topology.
    pub meta: Meta,
    /// The node's settings.
    pub settings: Arc<Settings>,
    /// The node's measurements.
    pub metrics: Arc<Metrics>,
    /// The node's clients.
    pub clients: Weak<dyn LocalClients>,
    /// What it shares with the other routers of its process.
    pub siblings: Siblings,
    /// See [`Router::awaits_restore`].
    pub awaits_restore: bool,
}

impl Router {
    /// A router that follows the leaders of all shards.
    pub fn start(options: RouterOptions, tasks: &Supervisor) -> Arc<Router> {
        let RouterOptions { shard, meta, settings, metrics, clients, siblings, awaits_restore } =
            options;
        let (group, leaders) = (shard.group().clone(), siblings.leaders.clone());
        let (node_id, peers) = (group.node(), group.peers().clone());
        let identity = peers.identity().clone();
        let changes = meta.topology.changes();
        let following = leaders.clone().follow(changes, group.clone(), settings.clone());
        let turn = siblings.following.clone();
        tasks.spawn(async move {
            let _turn = turn.lock().await;
            following.await;
        });
        siblings.add_replica(&shard);
        let runner = (Handle::current(), tasks.clone());
        let any_slots =
            AnySlots::new(settings.clone(), shard.keyspace().clone(), meta.topology.clone());
        Arc::new(Router {
            links: Links::new(
                identity,
                peers.clone(),
                (leaders.clone(), group),
                runner,
                shard.memory().clone(),
            ),
            siblings,
            shard,
            node_id,
            given_up_by: tokio::sync::SetOnce::new(),
            has_data: tokio::sync::SetOnce::new_with((!awaits_restore).then_some(())),
            peers,
            settings,
            metrics,
            meta: Arc::new(meta),
            any_slots: Arc::new(any_slots),
            leaders,
            clients,
            batches: Batches::new(),
            lanes: Lanes::default(),
            handed_over: Arc::default(),
            last_counts: LastCounts::default(),
            is_left_behind: AtomicBool::new(false),
            slow_pops: SlowPops::default(),
            has_logged_slow_pop: false.into(),
            has_abandoned_pops: false.into(),
            answered_index: AtomicU64::new(0),
            started_at_ms: uptime_ms(),
        })
    }

    /// The rules for the commands of scripts.
    pub fn cluster_rules(&self) -> Arc<dyn ClusterRules> {
        self.any_slots.clone()
    }

    /// Starts the tasks of the shard.
    pub fn start_upkeep(self: &Arc<Router>, tasks: &Supervisor) {
        self.shard.start_upkeep(tasks);
        tasks.spawn(limits::propose_configured(self.clone()));
        tasks.spawn(limits::pass_on(self.clone()));
        if !self.mode().is_clustered() {
            tasks.spawn(upgrade::run(self.clone()));
        }
    }

    /// Starts the tasks of the cluster. `configured` is the topology in the node's configuration, and `contacts` are
    /// the nodes through which its shard joins a cluster that exists.
    pub fn start_cluster_upkeep(
        self: &Arc<Router>,
        configured: Topology,
        contacts: Vec<NodeId>,
        tasks: &Supervisor,
    ) {
        across::start(self, tasks);
        tasks.spawn(crate::execute::send_releases(self.clone()));
        tasks.spawn(topology_tasks::share(self.clone()));
        tasks.spawn(topology_tasks::follow(self.clone(), contacts.clone()));
        if self.is_gateway() {
            return tasks.spawn(upgrade::follow_cluster(self.clone()));
        }
        self.shard.start_cluster_upkeep(Arc::new(moves::TopologyHost(self.clone())), tasks);
        tasks.spawn(upgrade::run(self.clone()));
        tasks.spawn(moves::claim(self.clone()));
        tasks.spawn(self.meta.topology.clone().persist());
        tasks.spawn(replicas::notice_removal(self.clone()));
        tasks.spawn(replicas::remove_strays(self.clone()));
        tasks.spawn(databases::run(self.clone()));
        if !contacts.is_empty() {
            let own = configured.shard(self.shard.id()).expect("its own shard is configured");
            tasks.spawn(topology_tasks::join(self.clone(), own.clone()));
        } else if self.meta.host().is_some() {
            if !configured.given_up().is_empty() {
                tasks.spawn(recovery::offer_topology(self.clone()));
            }
            tasks.spawn(topology_tasks::form(self.clone(), configured));
        }
    }

    /// Adds the gRPC services for other nodes' requests, for the topology, and those of the shard.
    pub fn add_services(self: &Arc<Router>, routes: Routes) -> Routes {
        let forward = ForwardServer::new(ForwardService(self.clone()))
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let meta = MetaServer::new(MetaService(self.clone()))
            .max_decoding_message_size(TOPOLOGY_BYTES_MAX)
            .max_encoding_message_size(TOPOLOGY_BYTES_MAX);
        self.shard.add_services(routes.add_service(forward).add_service(meta))
    }

    /// Waits until the first clients find everything that they expect: for a few seconds at most, unless the shard
    /// awaits a restore.
    pub async fn wait_until_usable(&self) {
        self.has_data.wait().await;
        self.wait_for_leaders().await;
        upgrade::wait_for_first_rise(self).await;
        if !self.is_gateway() {
            databases::wait_at_start(self).await;
        }
    }

    /// Some clients keep the first slot map that they receive until a redirect contradicts it.
    async fn wait_for_leaders(&self) {
        let mut leadership = self.shard.group().watch_leader();
        let known = async {
            // The sender lives as long as the group.
            let _ = leadership.wait_for(|now| now.leader.is_some()).await;
            let topology = self.topology();
            let shards = topology.shards().iter().map(|shard| shard.id);
            let others: Vec<u32> = shards.filter(|id| *id != self.shard.id()).collect();
            self.leaders.all_known(&others).await;
        };
        if tokio::time::timeout(LEADERS_TIMEOUT, known).await.is_err() {
            tracing::warn!(
                "accepting clients although the leader of at least one shard is unknown"
            );
        }
    }
}

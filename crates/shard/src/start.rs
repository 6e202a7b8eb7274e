//! Puts a replica together, and starts its tasks and its services for peers.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};

use base::Supervisor;
use base::random::random_u64;
use keyspace::DATABASES_MAX;
use memory::Memory;
use metrics::Metrics;
use raft::{Group, GroupOptions, Peers, Storage, StorageError};
use settings::Settings;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tonic::service::Routes;

use crate::admit_large::clear_leftovers;
use crate::apply::{ShardMachine, SkippingMachine};
use crate::client_events::{ClientNotifier, TrackingProgress};
use crate::consistency::{self, ComparedReplica, ConsistencyService};
use crate::large_writes::LargeWrites;
use crate::long_commands::hand_over_during_long_work;
use crate::moving::{self, MigrateService, MigrationHost, MigrationShard};
use crate::reading::Reader;
use crate::replica_lag::ReplicaLag;
use crate::replica_memory::ReplicaMemory;
use crate::scripts::{ClusterRules, ScriptServer, Scripts, ShardScriptHost};
use crate::shard::Shard;
use crate::slots::Slots;
use crate::upkeep::{clock_check, expiry, free, indexes};

/// What a replica is started with.
pub struct ShardOptions {
    /// Its Raft group, whose number is the shard's.
    pub group: GroupOptions,
    /// The node's data folder.
    pub data_dir: PathBuf,
    /// The node's settings.
    pub settings: Arc<Settings>,
    /// The node's measurements.
    pub metrics: Arc<Metrics>,
    /// The memory of its process.
    pub memory: Arc<Memory>,
    /// Shared with the clients that cache keys.
    pub tracking: Arc<TrackingProgress>,
    /// Tells the node's clients what has changed.
    pub notifier: Arc<dyn ClientNotifier>,
    /// Whether the process may have replicas of other shards.
    pub shares_process: bool,
}

/// Why a replica did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Its log or its checkpoint cannot be used.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A file in the data folder cannot be used.
    #[error("{}: {}", .0.display(), .1)]
    File(PathBuf, io::Error),
    /// The system has no more threads.
    #[error("cannot start a thread: {0}")]
    Thread(io::Error),
}

impl ShardOptions {
    fn machine(&self) -> ShardMachine {
        // In a cluster the number of databases may change, so every replica has room for all.
        let data = match self.group.standalone {
            true => (self.settings.databases(), Slots::standalone()),
            false => (DATABASES_MAX, Slots::clustered()),
        };
        let shared = (self.metrics.clone(), self.memory.clone());
        let machine = ShardMachine::new(random_u64(), data, self.settings.clone(), shared);
        ShardMachine { tracking: self.tracking.clone(), notifier: self.notifier.clone(), ..machine }
    }
}

impl Shard {
    /// Loads the data, and starts to replicate and to execute requests other than scripts.
    pub async fn start(
        options: ShardOptions,
        storage: &Storage,
        peers: &Peers,
        tasks: &Supervisor,
    ) -> Result<Arc<Shard>, StartError> {
        let machine = Arc::new(options.machine());
        let ShardOptions { group, data_dir, settings, metrics, memory, shares_process, .. } =
            options;
        let keyspace = machine.keyspace.clone();
        free::start(&keyspace, metrics.clone()).map_err(StartError::Thread)?;
        if !group.standalone {
            hand_over_during_long_work(&keyspace);
        }
        let tenant = Arc::new(ReplicaMemory {
            keyspace: keyspace.clone(),
            settings: settings.clone(),
            witness: machine.witness.clone(),
            started_ms: base::unix_ms(),
            group: OnceLock::new(),
            catch_up: Default::default(),
        });
        // A gateway has no data, and no `maxmemory` to be advised for.
        if group.group != cluster::fleet::GATEWAY_SHARD {
            memory.add_tenant(Arc::downgrade(&tenant) as _);
        }
        let index_work = Arc::new(Notify::new());
        let wake = index_work.clone();
        keyspace.keep_indexes(move || wake.notify_one());
        let skipping = SkippingMachine::open(
            machine.clone(),
            &data_dir,
            storage.record(),
            settings.skip_entry(),
            shares_process,
        );
        let skipping = skipping.map_err(|error| StartError::File(data_dir.clone(), error))?;
        let group = Group::start(group, storage, Arc::new(skipping), peers).await?;
        tenant.group.get_or_init(|| group.clone());
        memory.measure();
        let for_indexes = (group.clone(), memory.clone());
        tasks.spawn(indexes::run(keyspace.clone(), for_indexes, data_dir, index_work));
        let reader =
            Reader::new((keyspace.clone(), machine.slots.clone()), metrics.clone(), memory.clone());
        let replica_lag = ReplicaLag::new(settings.clone(), group.clone(), Handle::current());
        let shard = Shard {
            id: group.id(),
            group,
            keyspace,
            settings,
            metrics,
            memory,
            _tenant: tenant,
            large_writes: LargeWrites::default(),
            stage: machine.stage.clone(),
            batcher: machine.batcher.clone(),
            receipts: machine.receipts.clone(),
            scripts: machine.scripts.clone(),
            across: machine.across.clone(),
            reader: Arc::new(reader),
            watches: machine.watches.clone(),
            witness: machine.witness.clone(),
            blocked: machine.blocked.clone(),
            slots: machine.slots.clone(),
            consistency: machine.consistency.clone(),
            moving: Arc::default(),
            psync: machine.psync.clone(),
            tracking: machine.tracking.clone(),
            notifier: machine.notifier.clone(),
            replica_lag: Arc::new(replica_lag),
            has_active_expiry: AtomicBool::new(true),
            expiry_paused_until_ms: AtomicU64::new(0),
        };
        shard.start_requests(tasks);
        Ok(Arc::new(shard))
    }

    fn start_requests(&self, tasks: &Supervisor) {
        let Shard { group, blocked, keyspace, .. } = self;
        self.batcher.start(group, tasks);
        tasks.spawn(blocked.clone().follow_leadership(group.clone(), group.node()));
        tasks.spawn(blocked.clone().run_timeouts());
        tasks.spawn(self.witness.clone().run_aging());
        let batcher = self.batcher.clone();
        let wake = move || batcher.wake();
        tasks.spawn(blocked.clone().run_due_checks(keyspace.clone(), group.clone(), wake));
    }

    /// Starts the thread for scripts. Until then, they are answered as if this node did not lead.
    pub fn start_scripts(
        &self,
        server: Arc<dyn ScriptServer>,
        cluster: Arc<dyn ClusterRules>,
    ) -> Result<(), StartError> {
        let data = (self.keyspace.clone(), self.slots.clone(), self.across.clone());
        let host = ShardScriptHost::new(
            data,
            (self.settings.clone(), self.memory.clone()),
            server,
            cluster,
        );
        let scripts = Scripts::start(host, self.metrics.clone()).map_err(StartError::Thread)?;
        assert!(self.scripts.set(scripts).is_ok(), "a node has one script thread");
        Ok(())
    }

    /// Starts expiry, the check of the clocks, and the removal of unused parts.
    pub fn start_upkeep(self: &Arc<Shard>, tasks: &Supervisor) {
        tasks.spawn(expiry::run(self.clone()));
        tasks.spawn(clock_check::run(self.clone()));
        tasks.spawn(clear_leftovers(self.clone()));
    }

    /// Makes a standalone node's replica one that others can join.
    pub async fn grow(&self) -> Result<(), StorageError> {
        self.group.grow().await?;
        self.slots.join_cluster();
        hand_over_during_long_work(&self.keyspace);
        Ok(())
    }

    /// Starts what a shard of a cluster needs in addition: moves of slots, and the comparison of replicas.
    pub fn start_cluster_upkeep(&self, host: Arc<dyn MigrationHost>, tasks: &Supervisor) {
        tasks.spawn(consistency::report_accesses(self.compared(), self.settings.clone()));
        tasks.spawn(moving::run(self.migrating(), host, self.moving.clone()));
        tasks.spawn(consistency::run(self.compared()));
    }

    /// Adds its gRPC services: for slots that move here, and for the comparison of replicas.
    pub fn add_services(&self, routes: Routes) -> Routes {
        routes
            .add_service(MigrateService::server(self.migrating()))
            .add_service(ConsistencyService::server(self.compared()))
    }

    fn compared(&self) -> ComparedReplica {
        ComparedReplica {
            identity: self.group.peers().identity().clone(),
            peers: self.group.peers().clone(),
            group: self.group.clone(),
            keyspace: self.keyspace.clone(),
            batcher: self.batcher.clone(),
            consistency: self.consistency.clone(),
        }
    }

    fn migrating(&self) -> MigrationShard {
        MigrationShard {
            identity: self.group.peers().identity().clone(),
            peers: self.group.peers().clone(),
            shard: self.id,
            group: self.group.clone(),
            slots: self.slots.clone(),
            keyspace: self.keyspace.clone(),
            settings: self.settings.clone(),
            notifier: self.notifier.clone(),
        }
    }
}

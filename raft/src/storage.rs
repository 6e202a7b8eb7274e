//! What the groups of a node share on disk: the log, the checkpoint store and the node record.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::checkpoint::Stores;
use crate::disk::{Disk, RealDisk, files};
use crate::legacy::{SLED_DIR, conversion};
use crate::level::NodeLevel;
use crate::log::{GroupLog, Log, LogEnd, LogOptions, LogThreads, PersistentState};
use crate::recovery::folder::Folder;
use crate::recovery::refill::Refill;
use crate::{Fsync, GroupId, Life, NodeId, NodeRecord, Site, StorageError, StorageResult};

/// Where the log is, in the data directory.
pub(crate) const LOG_DIR: &str = "log";
/// Where the checkpoints are, in the data directory.
pub(crate) const PACKS_DIR: &str = "packs";

/// Where a node keeps its data, and to which node and cluster the data belongs.
#[derive(Clone, Debug)]
pub struct StorageOptions {
    /// The node's data directory, made if absent.
    pub dir: PathBuf,
    /// When an entry counts as written.
    pub fsync: Fsync,
    /// The cluster the directory belongs to.
    pub cluster: String,
    /// The node the directory belongs to.
    pub node: NodeId,
}

/// The shared storage of a node; cheap to clone. The directory is free for others when the last
/// clone and the last group are gone.
#[derive(Clone)]
pub struct Storage {
    log: Arc<Log>,
    stores: Arc<Stores>,
    refill: Arc<Refill>,
    folder: Arc<Folder>,
    began_empty: bool,
    /// See [`Storage::set_loading`].
    is_loading: watch::Sender<bool>,
    peer_address: Option<Arc<str>>,
}

impl Storage {
    /// Opens or makes the storage; blocks on the disk. Refuses the directory of another cluster
    /// or node, and one it cannot read.
    pub fn open(options: &StorageOptions) -> StorageResult<Storage> {
        Storage::open_shared(options, &LogThreads::default())
    }

    /// The same for one of several nodes in a process.
    pub fn open_shared(options: &StorageOptions, threads: &LogThreads) -> StorageResult<Storage> {
        let made = fs::create_dir_all(&options.dir);
        made.map_err(|error| StorageError::Io {
            what: "make the data directory",
            path: options.dir.clone(),
            error,
        })?;
        // The log first: it locks its directory, so that no other process uses this data directory.
        let open_log = || {
            let end_min = NodeRecord::open(&options.dir)?.get().own.log_end;
            let log_options = LogOptions { fsync: options.fsync, end_min, ..LogOptions::default() };
            StorageResult::Ok(Log::open_shared(
                &options.dir.join(LOG_DIR),
                log_options,
                threads.clone(),
            )?)
        };
        let mut log = open_log()?;
        let record = NodeRecord::open_locked(&options.dir)?;
        let refill = Refill::new(Arc::clone(&record));
        if refill.is_asked() {
            refill.record_lost_states(&log.persistent_states())?;
        }
        if refill.is_moving() {
            drop(log);
            refill.set_aside(&[LOG_DIR, SLED_DIR, PACKS_DIR])?;
            log = open_log()?;
            refill.moved()?;
        }
        let packs_dir = options.dir.join(PACKS_DIR);
        let packs = RealDisk::open(&packs_dir)
            .map_err(|error| files::cannot("open", &packs_dir, error))?
            .without_sync_times();
        let (packs, cluster): (Arc<dyn Disk>, _) = (Arc::new(packs), &options.cluster);
        conversion::run(&options.dir, &packs, cluster, options.node)?;
        let storage = Storage::from_parts(log, packs, cluster, options.node)?;
        Ok(storage.with(refill, Folder::new(record)))
    }

    /// A storage of these parts, whose node cannot start over.
    pub(crate) fn from_parts(
        log: Log,
        packs: Arc<dyn Disk>,
        cluster: &str,
        node: NodeId,
    ) -> StorageResult<Storage> {
        let began_empty = log.groups().is_empty();
        let stores = Stores::open(packs, cluster, node, began_empty)?;
        log.follow_level(stores.level());
        Ok(Storage {
            log: Arc::new(log),
            stores: Arc::new(stores),
            refill: Arc::default(),
            folder: Arc::new(Folder::new(Arc::default())),
            began_empty,
            is_loading: watch::Sender::new(false),
            peer_address: None,
        })
    }

    /// Adds the recovery state of its data folder.
    pub(crate) fn with(self, refill: Refill, folder: Folder) -> Storage {
        Storage { refill: Arc::new(refill), folder: Arc::new(folder), ..self }
    }

    /// Says where the folder is, before any group starts. `peer_address` is that of a machine's node, which can change.
    #[must_use]
    pub fn at(self, site: Site, peer_address: Option<&str>) -> Storage {
        self.folder.set_site(site);
        Storage { peer_address: peer_address.map(Arc::from), ..self }
    }

    pub(crate) fn peer_address(&self) -> Option<&str> {
        self.peer_address.as_deref()
    }

    /// Whether the folder was copied or moved, and the node's groups have not accepted it yet.
    pub fn is_moved(&self) -> bool {
        self.folder.is_moved()
    }

    /// Waits until they have.
    pub async fn accepted(&self) {
        let mut changes = self.folder.watch();
        while self.is_moved() && changes.changed().await.is_ok() {}
    }

    /// While a node loads its groups, it tells nobody of this start. If a later group is damaged, an intact copy of the
    /// folder lacks nothing, and must not count as old: two such replicas would leave their shard without a leader.
    pub fn set_loading(&self, is_loading: bool) {
        self.is_loading.send_replace(is_loading);
    }

    pub(crate) fn watch_loading(&self) -> watch::Receiver<bool> {
        self.is_loading.subscribe()
    }

    /// Records how far the log is durable, when the node stops. A shorter one is then known to be cut.
    pub async fn record_log_end(&self) -> StorageResult<()> {
        let end = self.log.durable_end();
        self.record().save(move |state| state.own.log_end = state.own.log_end.max(end)).await
    }

    pub(crate) fn log(&self) -> &Log {
        &self.log
    }

    /// Syncs the log, and ends its use of the machine's journal. Nothing is written afterwards. Blocks on the disk.
    pub fn close(&self) {
        self.log.close();
    }

    /// Returns a check whether anything may still use the folder, for after the last handle is dropped.
    pub fn is_used_check(&self) -> impl Fn() -> bool + Send + use<> {
        let (log, stores) = (Arc::downgrade(&self.log), Arc::downgrade(&self.stores));
        let record = Arc::downgrade(self.record());
        move || log.strong_count() + stores.strong_count() + record.strong_count() > 0
    }

    /// The node's state.
    pub fn record(&self) -> &Arc<NodeRecord> {
        self.folder.record()
    }

    /// Whether the groups that start give up all their other members. What only those had is lost.
    pub(crate) fn is_survivor(&self) -> bool {
        matches!(self.record().get().life, Life::Recovering(_))
    }

    pub(crate) fn level(&self) -> Arc<NodeLevel> {
        self.stores.level()
    }

    /// Whether a data folder has a log.
    pub fn exists(dir: &Path) -> bool {
        dir.join(LOG_DIR).is_dir()
    }

    /// Whether a process has a data folder open.
    pub fn is_in_use(dir: &Path) -> bool {
        RealDisk::is_locked(&dir.join(LOG_DIR))
    }

    /// The folders within a data folder that have its log and its checkpoints.
    pub fn parts(dir: &Path) -> [PathBuf; 3] {
        [LOG_DIR, SLED_DIR, PACKS_DIR].map(|name| dir.join(name))
    }

    /// Whether the storage was empty when it was opened, so that no other version has data here.
    pub fn began_empty(&self) -> bool {
        self.began_empty
    }

    pub(crate) fn fsync(&self) -> Fsync {
        self.log.fsync()
    }

    /// Whether the log has waited for the disk for much longer than any working disk takes.
    pub(crate) fn disk_hangs(&self) -> bool {
        self.log.disk_hangs()
    }

    /// How long a sync of the log has recently taken: the median of the last three, without the time that is due to a
    /// large size, or zero before the first. At least the age of the sync that the log is waiting for.
    pub(crate) fn sync_time(&self) -> Duration {
        self.log.sync_time()
    }

    /// Asks for a small write and its sync if there was none lately, so that [`Storage::sync_time`] follows an idle
    /// disk. Does not block.
    pub(crate) fn refresh_sync_time(&self) {
        self.log.refresh_sync_time();
    }

    pub(crate) fn folder(&self) -> &Arc<Folder> {
        &self.folder
    }

    /// Whether the next start would find what is written now.
    pub(crate) fn is_in_place(&self) -> bool {
        self.log.is_in_place() && self.stores.is_in_place()
    }

    /// Returns a function that reads each group's persistent state and the log's durable end, while it is open.
    pub(crate) fn persistent_states(
        &self,
    ) -> impl Fn() -> Option<(Vec<PersistentState>, LogEnd)> + Send + use<> {
        let log = Arc::downgrade(&self.log);
        move || log.upgrade().map(|log| (log.persistent_states(), log.durable_end()))
    }

    pub(crate) fn refill(&self) -> &Arc<Refill> {
        &self.refill
    }

    pub(crate) fn group_log(&self, group: GroupId) -> GroupLog {
        self.log.group(group)
    }

    /// Back-pressure: waits while too much is queued for the log.
    pub(crate) async fn wait_for_room(&self) {
        self.log.wait_for_room().await;
    }

    pub(crate) fn stores(&self) -> &Arc<Stores> {
        &self.stores
    }
}

//! A machine's data folder.
//!
//! ```text
//! DIR/machine            its id, and the newest topology that it knows
//! DIR/machine.lock       locked while `ringfort start` runs
//! DIR/journal/           what its replicas have written lately: `raft::LogThreads`
//! DIR/shard-0/           the data of its replica of shard 0
//! DIR/shard-0.toml       that node's configuration, written at each of its starts
//! DIR/no-shard/          the folder of its gateway while that runs, with `no-shard.toml`
//! DIR/removed-5/         the data of node 5, until the cluster has all its replicas without it
//! DIR/given-up-7/        the data of node 7, which a recovery has given up
//! ```
//!
//! If the folder was that of a standalone node, that node's data stay where they are, in place of `shard-0`.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::random::random_id;
use cluster::admin::proto::MachineRecord;
use cluster::fleet::GATEWAY_SHARD;
use cluster::topology::Topology;
use raft::{NodeRecord, Storage};
use routing::META_SHARD;

use super::error::MachineError;
use super::identity::Identity;
use super::record;
use crate::serve::assignment;

const LOCK: &str = "machine.lock";
const REPLICA_PREFIX: &str = "shard-";

type Result<T> = std::result::Result<T, MachineError>;

/// See the module's documentation.
pub(super) struct Folder {
    dir: PathBuf,
    record: MachineRecord,
    topology: Option<Arc<Topology>>,
    lock: File,
}

impl Folder {
    /// Locks the folder, and creates it if necessary.
    pub(super) fn open(dir: &Path, identity: &Identity) -> Result<Folder> {
        let dir = std::path::absolute(dir).map_err(MachineError::file("find", dir))?;
        fs::create_dir_all(&dir).map_err(MachineError::file("create", &dir))?;
        let lock = File::create(dir.join(LOCK)).map_err(MachineError::file("write into", &dir))?;
        let refused = |what: &str| {
            Err(MachineError::Usage(format!("{} {what}: use another --data-dir", dir.display())))
        };
        if lock.try_lock().is_err() {
            return refused("is in use by another `ringfort start`");
        }
        let known = record::read(&dir)?;
        let is_new = known.is_none();
        let (mut record, topology) = known
            .unwrap_or_else(|| (MachineRecord { id: random_id(), ..Default::default() }, None));
        let address = identity.address.to_string();
        if topology.is_none() && record.address != address {
            // The folder may be in the image from which several machines are made.
            (record.id, record.address) = (random_id(), address);
        }
        let tls_dir = identity.tls_dir.as_ref().filter(|_| identity.cluster_id.is_some());
        record.tls_dir = tls_dir.map(|dir| dir.display().to_string()).unwrap_or_default();
        let mut folder =
            Folder { dir: dir.clone(), record, topology: topology.map(Arc::new), lock };
        let is_of_node =
            |root: NodeRecord| root.get().topology.is_some() || root.get().assignment.is_some();
        if is_new && is_of_node(NodeRecord::open(&dir).map_err(crate::serve::ServeError::from)?) {
            return refused("has the data of a cluster's node, which `ringfort serve` runs");
        } else if is_new && folder.shards()?.iter().any(|shard| folder.replica(*shard) != dir) {
            return refused(&format!("has replicas, but has lost its file `{}`", record::FILE));
        }
        folder.read_first_topology()?;
        Ok(folder)
    }

    /// Fails if its path leads to another folder by now, in which nothing of this machine may be written.
    pub(super) fn expect_in_place(&self) -> Result<()> {
        #[cfg(unix)]
        let identity = |found: fs::Metadata| {
            use std::os::unix::fs::MetadataExt as _;
            (found.dev(), found.ino())
        };
        #[cfg(not(unix))]
        let identity = |found: fs::Metadata| found.created().ok();
        let named = fs::metadata(self.dir.join(LOCK)).map(identity);
        let is_replaced = match (named, self.lock.metadata().map(identity)) {
            (Ok(named), Ok(locked)) => named != locked,
            (named, _) => named.is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound),
        };
        if is_replaced { Err(MachineError::FolderReplaced(self.dir.clone())) } else { Ok(()) }
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(super) fn id(&self) -> &str {
        &self.record.id
    }

    /// The newest topology that the machine knows; `None`: it belongs to no cluster yet.
    pub(super) fn topology(&self) -> Option<&Topology> {
        self.topology.as_deref()
    }

    /// The same, to keep.
    pub(super) fn shared_topology(&self) -> Option<Arc<Topology>> {
        self.topology.clone()
    }

    /// This machine in that topology.
    pub(super) fn own_entry(&self) -> Option<&cluster::fleet::Machine> {
        self.topology()?.fleet()?.machine(self.id())
    }

    /// Stores a topology if it is newer, and of the same fleet.
    pub(super) fn learn(&mut self, topology: impl Into<Arc<Topology>>) -> Result<()> {
        let topology = topology.into();
        let fleet_id = |topology: &Topology| topology.fleet().map(|fleet| fleet.id.clone());
        let is_news = |known: &Topology| {
            topology.epoch() > known.epoch() && fleet_id(known) == fleet_id(&topology)
        };
        if topology.fleet().is_none() || !self.topology().is_none_or(is_news) {
            return Ok(());
        }
        self.record.topology = topology.encode();
        self.save()?;
        self.topology = Some(topology);
        Ok(())
    }

    /// Learns the topology with which this machine has begun a cluster, if it has.
    pub(super) fn read_first_topology(&mut self) -> Result<()> {
        if self.topology.is_some() {
            return Ok(());
        }
        let first = assignment::stored(&self.replica(META_SHARD))?;
        let first = first.and_then(|first| Topology::decode(&first.origin.topology).ok());
        first.map_or(Ok(()), |first| self.learn(first))
    }

    pub(super) fn save(&self) -> Result<()> {
        self.expect_in_place()?;
        record::write(&self.dir, &self.record)
    }

    pub(super) fn record(&self) -> &MachineRecord {
        &self.record
    }

    /// Changes the record, and saves it if it differs.
    pub(super) fn update(&mut self, change: impl FnOnce(&mut MachineRecord)) -> Result<()> {
        let mut next = self.record.clone();
        change(&mut next);
        if next != self.record {
            self.expect_in_place()?;
            record::write(&self.dir, &next)?;
            self.record = next;
        }
        Ok(())
    }

    /// Whether the folder is that of a standalone node, which has not grown yet.
    pub(super) fn has_standalone_data(&self) -> bool {
        self.topology.is_none() && self.has_replica_at_root()
    }

    pub(super) fn has_replica_at_root(&self) -> bool {
        !self.record.is_root_retired && Storage::exists(&self.dir)
    }

    /// The data folder of its replica of a shard.
    pub(super) fn replica(&self, shard: u32) -> PathBuf {
        match shard == META_SHARD && self.has_replica_at_root() {
            true => self.dir.clone(),
            false => self.dir.join(name_of(shard)),
        }
    }

    /// That node's configuration file.
    pub(super) fn configuration(&self, shard: u32) -> PathBuf {
        self.dir.join(name_of(shard)).with_extension("toml")
    }

    /// The shards of which it has data.
    pub(super) fn shards(&self) -> Result<BTreeSet<u32>> {
        let entries = fs::read_dir(&self.dir).map_err(MachineError::file("read", &self.dir))?;
        let shards = entries.flatten().filter_map(|entry| {
            entry.file_name().to_str()?.strip_prefix(REPLICA_PREFIX)?.parse().ok()
        });
        Ok(shards.chain(self.has_replica_at_root().then_some(META_SHARD)).collect())
    }

    /// Deletes what a gateway has left.
    pub(super) fn clear_gateway(&self) -> Result<()> {
        let (dir, file) = (self.replica(GATEWAY_SHARD), self.configuration(GATEWAY_SHARD));
        if dir.exists() {
            fs::remove_dir_all(&dir).map_err(MachineError::file("delete", &dir))?;
        }
        if file.exists() {
            fs::remove_file(&file).map_err(MachineError::file("delete", &file))?;
        }
        Ok(())
    }

    /// Moves the data of a replica that has left to a folder of this name, and returns that.
    pub(super) fn set_aside(&mut self, shard: u32, name: &str) -> Result<PathBuf> {
        let (from, mut to) = (self.replica(shard), self.dir.join(name));
        if to.exists() {
            to.set_file_name(format!("{name}-{}", random_id()));
        }
        if from == self.dir {
            // The user may have other files here.
            self.record.is_root_retired = true;
            self.save()?;
            fs::create_dir_all(&to).map_err(MachineError::file("create", &to))?;
            for part in Storage::parts(&from).iter().filter(|part| part.exists()) {
                fs::rename(part, to.join(part.file_name().unwrap_or_default()))
                    .map_err(MachineError::file("move", part))?;
            }
        } else {
            fs::rename(&from, &to).map_err(MachineError::file("move", &from))?;
        }
        // It is written again at the next start.
        let _ = fs::remove_file(self.configuration(shard));
        Ok(to)
    }
}

fn name_of(shard: u32) -> String {
    if shard == GATEWAY_SHARD { "no-shard".into() } else { format!("{REPLICA_PREFIX}{shard}") }
}

//! A machine's data folder.
//!
//! ```text
//! DIR/machine            its id, and the newest topology that it knows
//! DIR/machine.lock       locked while `ringfort start` runs
//! DIR/shard-0/           the data of its replica of shard 0
//! DIR/shard-0.toml       that node's configuration, written at each of its starts
//! DIR/given-up-7/        the data of node 7, which a recovery has given up
//! ```
//!
//! If the folder was that of a standalone node, that node's data stay where they are, in place of `shard-0`.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use base::atomic_file::{self, Readers};
use base::random::random_id;
use cluster::admin::proto::MachineRecord;
use cluster::topology::Topology;
use prost::Message as _;
use raft::Storage;
use routing::META_SHARD;

use super::error::MachineError;
use super::identity::Identity;
use crate::serve::assignment;

const RECORD: &str = "machine";
const LOCK: &str = "machine.lock";
const REPLICA_PREFIX: &str = "shard-";
/// A folder gets this name before it is deleted, so that no node starts on a part of it.
const DELETED: &str = "deleted";

type Result<T> = std::result::Result<T, MachineError>;

/// See the module's documentation.
pub(super) struct Folder {
    dir: PathBuf,
    record: MachineRecord,
    topology: Option<Topology>,
    _lock: File,
}

/// Reads the record of a folder, if it is a machine's.
pub(super) fn read_record(dir: &Path) -> Result<Option<(MachineRecord, Option<Topology>)>> {
    let file = dir.join(RECORD);
    let bytes = match fs::read(&file) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        bytes => bytes.map_err(MachineError::file("read", &file))?,
    };
    let damaged = |why: String| {
        MachineError::Usage(format!(
            "{}: {why}; start this machine on an empty folder",
            file.display()
        ))
    };
    let record = MachineRecord::decode(&*bytes).map_err(|why| damaged(why.to_string()))?;
    let topology =
        (!record.topology.is_empty()).then(|| Topology::decode(&record.topology)).transpose();
    Ok(Some((record, topology.map_err(|why| damaged(why.to_string()))?)))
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
        let known = read_record(&dir)?;
        let is_new = known.is_none();
        let (mut record, topology) = known
            .unwrap_or_else(|| (MachineRecord { id: random_id(), ..Default::default() }, None));
        record.address = identity.address.to_string();
        let tls_dir = identity.tls_dir.as_ref().filter(|_| identity.cluster_id.is_some());
        record.tls_dir = tls_dir.map(|dir| dir.display().to_string()).unwrap_or_default();
        let mut folder = Folder { dir: dir.clone(), record, topology, _lock: lock };
        if is_new && (dir.join("topology").exists() || assignment::stored(&dir)?.is_some()) {
            return refused("has the data of a cluster's node, which `ringfort serve` runs");
        } else if is_new && folder.shards()?.iter().any(|shard| folder.replica(*shard) != dir) {
            return refused(&format!("has replicas, but has lost its file `{RECORD}`"));
        }
        folder.read_first_topology()?;
        Ok(folder)
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(super) fn id(&self) -> &str {
        &self.record.id
    }

    /// The newest topology that the machine knows; `None`: it belongs to no cluster yet.
    pub(super) fn topology(&self) -> Option<&Topology> {
        self.topology.as_ref()
    }

    /// Stores a topology if it is newer, and of the same fleet.
    pub(super) fn learn(&mut self, topology: Topology) -> Result<()> {
        let fleet_id = |topology: &Topology| topology.fleet().map(|fleet| fleet.id.clone());
        let is_news = |known: &Topology| {
            topology.epoch() > known.epoch() && fleet_id(known) == fleet_id(&topology)
        };
        if topology.fleet().is_none() || !self.topology.as_ref().is_none_or(is_news) {
            return Ok(());
        }
        self.record.topology = topology.encode();
        self.save()?;
        self.topology = Some(topology);
        Ok(())
    }

    /// Learns the topology with which this machine has begun a cluster, if it has.
    pub(super) fn read_first_topology(&mut self) -> Result<()> {
        let first = assignment::stored(&self.replica(META_SHARD))?;
        let first = first.and_then(|first| Topology::decode(&first.origin.topology).ok());
        first.map_or(Ok(()), |first| self.learn(first))
    }

    pub(super) fn save(&self) -> Result<()> {
        let file = self.dir.join(RECORD);
        atomic_file::write(&file, &self.record.encode_to_vec(), Readers::Owner)
            .map_err(MachineError::file("write", &file))
    }

    /// Whether the folder is that of a standalone node, which has not grown yet.
    pub(super) fn has_standalone_data(&self) -> bool {
        self.topology.is_none() && self.has_replica_at_root()
    }

    fn has_replica_at_root(&self) -> bool {
        !self.record.is_root_retired && Storage::exists(&self.dir)
    }

    /// The data folder of its replica of a shard.
    pub(super) fn replica(&self, shard: u32) -> PathBuf {
        match shard == META_SHARD && self.has_replica_at_root() {
            true => self.dir.clone(),
            false => self.dir.join(format!("{REPLICA_PREFIX}{shard}")),
        }
    }

    /// That node's configuration file.
    pub(super) fn configuration(&self, shard: u32) -> PathBuf {
        self.dir.join(format!("{REPLICA_PREFIX}{shard}.toml"))
    }

    /// The shards of which it has data.
    pub(super) fn shards(&self) -> Result<BTreeSet<u32>> {
        let entries = fs::read_dir(&self.dir).map_err(MachineError::file("read", &self.dir))?;
        let shards = entries.flatten().filter_map(|entry| {
            entry.file_name().to_str()?.strip_prefix(REPLICA_PREFIX)?.parse().ok()
        });
        Ok(shards.chain(self.has_replica_at_root().then_some(META_SHARD)).collect())
    }

    /// Takes away the data of a replica that has left. Those of a node that was `given_up` may have writes that no
    /// other has, and are kept. Returns the folder that the caller has to delete.
    pub(super) fn retire(&mut self, shard: u32, given_up: Option<u64>) -> Result<Option<PathBuf>> {
        let from = self.replica(shard);
        let to = self.dir.join(given_up.map_or_else(
            || format!("{DELETED}-{}", random_id()),
            |node| format!("given-up-{node}"),
        ));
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
        Ok(given_up.is_none().then_some(to))
    }

    /// The folders that were being deleted when the machine stopped.
    pub(super) fn leftovers(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let is_leftover = |entry: &fs::DirEntry| {
            entry.file_name().to_string_lossy().starts_with(&format!("{DELETED}-"))
        };
        entries.filter(is_leftover).map(|entry| entry.path()).collect()
    }
}

//! Data folders as a source of a restore: copies of nodes and machines, and data that were given up. Like an archive,
//! a folder is a checkpoint and a log. Only keys, users and settings leave it, so the target has nothing of its
//! cluster's identity. Decision 0043.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster::STANDALONE_CLUSTER_ID;
use cluster::admin::proto::{Configuration, NodeSetting};
use cluster::topology::Topology;
use keyspace::DATABASES_MAX;
use keyspace::slot::SLOTS;
use prost::Message as _;
use raft::{NodeRecord, NodeState, Storage, StorageError, StoredReplica, Unreadable};
use shard::Replay;

use super::replayed::{Replayed, Spool, owners, remove_unfinished};
use crate::args::{AdminArgs, RestoreArgs};
use crate::configuration;
use crate::error::{Error, Result};
use crate::restore::{self as files, Part, RestoreOptions};

/// The keys of some data folders, in temporary RDB files.
pub(crate) struct DataFolders {
    parts: Vec<Part>,
    /// The folders of all replicas that were named.
    pub(crate) replicas: Vec<PathBuf>,
    /// Slots that none of the folders has.
    pub(crate) missing_slots: usize,
    /// The newest that they know.
    pub(crate) topology: Option<Topology>,
    /// Those that a standalone node has saved.
    users: Option<Vec<u8>>,
    _spool: Spool,
}

/// The replica of a shard that has the most.
struct Source {
    dir: PathBuf,
    replica: StoredReplica,
    state: Arc<NodeState>,
}

impl DataFolders {
    /// Whether a path is the folder of a node or of a machine with replicas.
    pub(crate) fn is_one(path: &Path) -> bool {
        !replica_dirs(path).is_empty()
    }

    /// Replays each shard to the end of its log, into a folder within `spool`. `partial` accepts a log that is cut
    /// short.
    pub(crate) async fn read(
        named: &[PathBuf],
        spool: &Path,
        partial: bool,
    ) -> Result<DataFolders> {
        let spool = Spool::create(spool)?;
        let sources = choose(named, &spool.0)?;
        if let Some(cut) = sources.values().find(|source| source.replica.is_cut_short && !partial) {
            return Err(Error::Damaged(format!(
                "the log in {} is cut short, and nothing was changed: copy the folder again, or take what is there \
                 with `ringfort admin restore --partial`",
                cut.dir.display()
            )));
        }
        let (mut replayed, mut committed) = (BTreeMap::new(), Vec::new());
        for is_first_pass in [true, false] {
            for (shard, source) in &sources {
                if replayed.contains_key(shard) {
                    continue;
                }
                let replay =
                    replay(&source.replica).await.map_err(|why| unreadable(&source.dir, why))?;
                eprintln!(
                    "shard {shard}: read {} up to entry {}",
                    source.dir.display(),
                    replay.at().index
                );
                let path = spool.0.join(format!("shard-{shard}.rdb"));
                replayed.insert(*shard, Replayed::write(replay, &committed, path).await?);
            }
            if is_first_pass {
                committed = remove_unfinished(&mut replayed);
            }
        }
        let owners = owners(replayed.iter().map(|(shard, one)| (*shard, one)));
        let part = |(shard, one): (u32, Replayed)| Part {
            path: one.path,
            slots: owners.iter().map(|owner| *owner == Some(shard)).collect(),
        };
        let states = || sources.values().map(|source| &source.state);
        let topologies =
            states().filter_map(|state| Topology::decode(&state.topology.as_ref()?.0).ok());
        Ok(DataFolders {
            parts: replayed.into_iter().map(part).collect(),
            replicas: named.iter().flat_map(|path| replica_dirs(path)).collect(),
            missing_slots: owners.iter().filter(|owner| owner.is_none()).count(),
            topology: topologies.max_by_key(Topology::epoch),
            users: states().find_map(|state| Some(state.users.as_ref()?.0.to_vec())),
            _spool: spool,
        })
    }

    /// The encoded users, unless they were only in a standalone node's configuration.
    fn users(&self) -> Option<Vec<u8>> {
        match &self.topology {
            None => self.users.clone(),
            Some(known) if known.users().version > 0 => {
                Some(known.users().to_message().encode_to_vec())
            }
            Some(known) => {
                known.settings().values.get("users").map(|configured| configured.to_vec())
            }
        }
    }

    /// Restores the keys and, if the options say so, the users and settings.
    pub(crate) async fn restore(&self, args: &AdminArgs, options: &RestoreArgs) -> Result<()> {
        let no_users = || Error::Refused("these folders have no users: leave out --users".into());
        let users = if options.users { self.users().ok_or_else(no_users)? } else { Vec::new() };
        let values = self.topology.iter().flat_map(|known| &known.settings().values);
        let settings =
            values.filter(|(name, _)| settings::shared::is_shared(name)).map(|(name, value)| {
                NodeSetting {
                    name: name.clone(),
                    value: String::from_utf8_lossy(value).into(),
                    is_default: false,
                }
            });
        let stored = Configuration { users: users.into(), settings: settings.collect() };
        let configure = configuration::restore(
            args,
            (options.users || options.settings).then_some(stored),
            options,
        );
        let how = RestoreOptions { replace: options.replace, partial: false };
        files::restore(args, &self.parts, how, None, configure).await?;
        if self.missing_slots > 0 {
            eprintln!(
                "these folders are a part of a cluster: {} of {SLOTS} slots are in others",
                self.missing_slots
            );
        }
        Ok(())
    }
}

fn replica_dirs(path: &Path) -> Vec<PathBuf> {
    let inside = std::fs::read_dir(path).into_iter().flatten().flatten();
    let inside = inside.filter(|entry| entry.file_name().to_string_lossy().starts_with("shard-"));
    let has_data =
        |dir: &PathBuf| Storage::parts(dir).iter().filter(|part| part.is_dir()).count() > 1;
    inside.map(|entry| entry.path()).chain([path.to_owned()]).filter(has_data).collect()
}

/// For each shard, the replica whose log is the most recent by Raft's order.
fn choose(named: &[PathBuf], spool: &Path) -> Result<BTreeMap<u32, Source>> {
    if let Some(other) = named.iter().find(|path| !DataFolders::is_one(path)) {
        return Err(Error::Usage(format!(
            "{} is no data folder with a replica: leave it out",
            other.display()
        )));
    }
    let mut sources: BTreeMap<u32, Source> = BTreeMap::new();
    for (number, dir) in named.iter().flat_map(|path| replica_dirs(path)).enumerate() {
        // The keys do not depend on it, and its damage may be why they are read here.
        let state = NodeRecord::open(&dir).unwrap_or_default().get();
        let opened = StoredReplica::open(&dir, &state, &spool.join(number.to_string()));
        let Some(replica) = opened.map_err(|why| unreadable(&dir, why))? else { continue };
        if let Some(other) = sources.get(&replica.group) {
            if other
                .replica
                .founding(&other.state)
                .zip(replica.founding(&state))
                .is_some_and(|(a, b)| a != b)
            {
                let (one, other) = (dir.display(), other.dir.display());
                return Err(Error::Usage(format!(
                    "{one} and {other} are of different clusters: name only one's folders"
                )));
            }
            let (own, best) = (replica.last(), other.replica.last());
            if (own.term, own.index) <= (best.term, best.index) {
                continue;
            }
        }
        sources.insert(replica.group, Source { dir, replica, state });
    }
    Ok(sources)
}

async fn replay(replica: &StoredReplica) -> Result<Replay, StorageError> {
    let is_clustered = replica.cluster != STANDALONE_CLUSTER_ID || replica.has_meta_group;
    let checkpoint = replica.checkpoint();
    let from = checkpoint.as_ref().map(|it| (it.at, it.level)).unwrap_or_default();
    let units = checkpoint.iter().flat_map(|it| it.units());
    let mut units = units.map(|unit| unit.map_err(|why| Unreadable::from(why.to_string())));
    let mut replay = Replay::begin(is_clustered, DATABASES_MAX, from, &mut units)?;
    while replay.at().index < replica.last().index {
        let entries = replica.entries(replay.at().index + 1).await?;
        if entries.is_empty() {
            return Err(StorageError::Refused(format!(
                "its log has a gap after entry {}",
                replay.at().index
            )));
        }
        entries.iter().try_for_each(|entry| replay.apply(entry))?;
    }
    Ok(replay)
}

fn unreadable(dir: &Path, why: StorageError) -> Error {
    let why = if let StorageError::Corrupt(what) = why { what } else { why.to_string() };
    Error::Damaged(format!("cannot read {}: {why}", dir.display()))
}

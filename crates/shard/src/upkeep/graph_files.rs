//! The files in which a replica keeps the graphs of its indexes, in the folder `graphs`.
//!
//! They only save the time to build a graph. So they are not synced, and one that is missing, damaged or of another
//! version is built anew. A file is its version, the last applied entry, a digest of the rest, and the graphs.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use keyspace::{LiveIndex, digest_of};

const VERSION: u64 = 1;

const HEAD_BYTES: usize = 24;

/// A file without an index stays this long: a snapshot or the log may be about to bring its definition back.
const UNUSED_MAX: Duration = Duration::from_secs(600);

/// See the module's documentation.
pub(super) struct GraphFiles {
    dir: PathBuf,
    /// The files that exist, each with when its index was last seen.
    known: BTreeMap<PathBuf, Instant>,
}

impl GraphFiles {
    pub(super) fn new(data_dir: &Path) -> GraphFiles {
        let dir = data_dir.join("graphs");
        let entries = fs::read_dir(&dir).into_iter().flatten().flatten();
        GraphFiles { known: entries.map(|entry| (entry.path(), Instant::now())).collect(), dir }
    }

    pub(super) fn has_any(&self) -> bool {
        !self.known.is_empty()
    }

    fn path(&self, index: &LiveIndex) -> PathBuf {
        self.dir.join(format!("{}-{:016x}", index.stored(), digest_of(index.name())))
    }

    /// The last entry that was applied when an index's graphs were saved; `None`: it has no file.
    pub(super) fn applied(&self, index: &LiveIndex) -> Option<u64> {
        let (path, mut head) = (self.path(index), [0; HEAD_BYTES]);
        self.known.get(&path)?;
        File::open(path).and_then(|mut file| file.read_exact(&mut head)).ok()?;
        let [version, applied, _] = numbers(&head);
        (version == VERSION).then_some(applied)
    }

    pub(super) fn load(&self, index: &LiveIndex) {
        let (path, name) = (self.path(index), index.name().escape_ascii());
        let bytes = fs::read(&path).unwrap_or_default();
        match bytes
            .split_first_chunk()
            .filter(|(head, graphs)| numbers(head)[2] == digest_of(graphs))
        {
            Some((_, graphs)) => {
                let linked = index.adopt_graphs(graphs);
                tracing::info!(
                    "index {name}: {linked} vectors have their links from {}",
                    path.display()
                );
            }
            None => tracing::info!(
                "index {name}: its graph is built anew, since {} is damaged",
                path.display()
            ),
        }
    }

    pub(super) fn save(&mut self, index: &LiveIndex, applied: u64) {
        let (path, graphs) = (self.path(index), index.save_graphs());
        let temporary = path.with_extension("new");
        let write = || -> io::Result<()> {
            // Not its parents: the data folder may have just been deleted.
            fs::create_dir(&self.dir)
                .or_else(|error| if self.dir.is_dir() { Ok(()) } else { Err(error) })?;
            let mut file = File::create(&temporary)?;
            file.write_all(
                [VERSION, applied, digest_of(&graphs)].map(u64::to_le_bytes).as_flattened(),
            )?;
            file.write_all(&graphs)?;
            fs::rename(&temporary, &path)
        };
        match write() {
            Ok(()) => drop(self.known.insert(path, Instant::now())),
            Err(error) => {
                // It may not have been created.
                let _ = fs::remove_file(&temporary);
                tracing::warn!(
                    "cannot write {}: {error}; a restart will build that graph anew",
                    path.display()
                );
            }
        }
    }

    pub(super) fn delete_unused(&mut self, indexes: &[Arc<LiveIndex>]) {
        for index in indexes.iter().filter(|index| index.has_graph()) {
            let path = self.path(index);
            self.known.entry(path).and_modify(|seen| *seen = Instant::now());
        }
        for (path, _) in self.known.extract_if(.., |_, seen| seen.elapsed() >= UNUSED_MAX) {
            // What cannot be deleted is tried again after the next start.
            let _ = fs::remove_file(path);
        }
    }
}

fn numbers(head: &[u8; HEAD_BYTES]) -> [u64; 3] {
    std::array::from_fn(|at| u64::from_le_bytes(head.as_chunks().0[at]))
}

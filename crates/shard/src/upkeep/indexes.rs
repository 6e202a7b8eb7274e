//! The background task of search, on every replica: indexes what writes have noted, links vectors into their graphs,
//! and saves these. So a follower's indexes are current when it begins to lead.
//!
//! Nothing depends on this task but speed and memory: a search brings its index up to date itself.

use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use keyspace::{Keyspace, LiveIndex};
use memory::Memory;
use raft::Group;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::graph_files::GraphFiles;

/// How long writes gather before they are indexed. A key that is written often is then indexed once.
const GATHERING: Duration = Duration::from_millis(5);

/// The work on one index before the others have their turn, and before a stopping node ends the task.
const TURN: Duration = Duration::from_millis(20);

/// How often the task looks for what time alone causes: idle cursors, and files to save or to delete.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// A saved graph waits for the entries that the replica had applied, unless none is applied for this long.
const REPLAY_SILENCE_MAX: Duration = Duration::from_secs(10);

/// A graph is saved when one in so many of its vectors has changed since, and at least so many. Fewer are linked again
/// within moments.
const UNSAVED_ONE_IN: u64 = 25;
const UNSAVED_MIN: u64 = 500;

/// A save writes the whole graph.
const SAVE_INTERVAL_MIN: Duration = Duration::from_secs(2);

/// Runs for as long as the node lives. `work` is notified by the keyspace.
pub(crate) async fn run(
    keyspace: Arc<Keyspace>,
    (group, memory): (Group, Arc<Memory>),
    data_dir: PathBuf,
    work: Arc<Notify>,
) {
    let files = GraphFiles::new(&data_dir);
    let mut upkeep = Upkeep {
        keyspace,
        files,
        graphs: Vec::new(),
        failed: Vec::new(),
        applied: (0, Instant::now()),
    };
    loop {
        match upkeep.is_needed() {
            true => drop(timeout(CHECK_INTERVAL, work.notified()).await),
            false => work.notified().await,
        }
        sleep(GATHERING).await;
        let mut has_more = true;
        while has_more {
            let applied = group.applied();
            let turn = move || (upkeep.turn(applied), upkeep);
            // The runtime is ending.
            let Ok(turned) = tokio::task::spawn_blocking(turn).await else { return };
            (has_more, upkeep) = turned;
            if has_more {
                // The other replicas of the process build their indexes too, and all take more than they count.
                memory.plan();
            }
        }
    }
}

struct Upkeep {
    keyspace: Arc<Keyspace>,
    files: GraphFiles,
    /// The indexes whose graphs have begun, from a file or from nothing.
    graphs: Vec<Graph>,
    /// The indexes that did not fit.
    failed: Vec<Weak<LiveIndex>>,
    /// The last applied entry, and since when.
    applied: (u64, Instant),
}

struct Graph {
    index: Weak<LiveIndex>,
    /// How many changes it had when it was last saved, and when that was.
    saved: (u64, Instant),
}

impl Upkeep {
    /// Whether anything may become due without a notification.
    fn is_needed(&self) -> bool {
        self.keyspace.holds_search_memory() || self.files.has_any()
    }

    /// Works on each index for a moment. Returns whether work is left.
    fn turn(&mut self, applied: u64) -> bool {
        if applied != self.applied.0 {
            self.applied = (applied, Instant::now());
        }
        self.keyspace.free_search_memory(base::unix_ms());
        self.graphs.retain(|graph| graph.index.strong_count() > 0);
        self.failed.retain(|index| index.strong_count() > 0);
        let (indexes, mut has_more) = (self.keyspace.live_indexes(), false);
        for index in &indexes {
            has_more |=
                index.catch_up(&self.keyspace) || (index.is_built() && self.work_on_graph(index));
            self.note_failure(index);
        }
        self.files.delete_unused(&indexes);
        has_more
    }

    /// Logs once that an index did not fit.
    fn note_failure(&mut self, index: &Arc<LiveIndex>) {
        let is_it = |other: &Weak<LiveIndex>| other.as_ptr() == Arc::as_ptr(index);
        if index.is_built() {
            self.failed.retain(|other| !is_it(other));
        } else if index.statistics().is_too_large() && !self.failed.iter().any(is_it) {
            self.failed.push(Arc::downgrade(index));
            self.graphs.retain(|graph| !is_it(&graph.index));
            tracing::warn!(
                index = %index.name().escape_ascii(),
                "an index does not fit into maxmemory or the memory of this process, so its searches fail: raise the \
                 limit, or delete keys or another index"
            );
        }
    }

    /// For an index that has all keys. Returns whether work is left.
    fn work_on_graph(&mut self, index: &Arc<LiveIndex>) -> bool {
        if !index.has_graph() {
            return false;
        }
        let known = self.graphs.iter().position(|graph| graph.index.as_ptr() == Arc::as_ptr(index));
        let Some(position) = known.or_else(|| self.begin_graph(index)) else { return false };
        let (until, mut has_more) = (Instant::now() + TURN, true);
        while has_more && Instant::now() < until {
            has_more = index.link();
        }
        let ((linked, changes), graph) = (index.graph_progress(), &mut self.graphs[position]);
        // During a long load, saving less often loses no more than a third of the work.
        let one_in = if has_more { 3 } else { UNSAVED_ONE_IN };
        let is_due = changes - graph.saved.0 >= UNSAVED_MIN.max(linked / one_in)
            && graph.saved.1.elapsed() >= SAVE_INTERVAL_MIN;
        if is_due && !self.keyspace.is_disk_full() {
            self.files.save(index, self.applied.0);
            graph.saved = (changes, Instant::now());
        }
        has_more
    }

    /// Adopts the saved graphs, if there are any. `None`: the replica has yet to replay the writes of their vectors.
    fn begin_graph(&mut self, index: &Arc<LiveIndex>) -> Option<usize> {
        if let Some(saved_at) = self.files.applied(index) {
            if self.applied.0 < saved_at && self.applied.1.elapsed() < REPLAY_SILENCE_MAX {
                return None;
            }
            self.files.load(index);
        }
        self.graphs.push(Graph { index: Arc::downgrade(index), saved: (0, Instant::now()) });
        Some(self.graphs.len() - 1)
    }
}

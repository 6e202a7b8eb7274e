//! What a leader observes while it executes the commands of another node's client, for that node.
//!
//! A node of a single Redis shows the statistics of its own clients, wherever their commands run. So while a
//! forwarded segment runs, this thread's counts go into the segment's report instead of the leader's tables.

use std::cell::RefCell;
use std::collections::BTreeMap;

use keyspace::command::CommandId;
use keyspace::{Args, Lookups};

use super::Metrics;

/// Bytes of the scripts' commands in one report. Further ones are left out.
const CALLS_BYTES_MAX: usize = 1024 * 1024;

/// What an argument counts for besides its bytes.
const ARGUMENT_BYTES: usize = 32;

thread_local! {
    static OPEN: RefCell<Option<Box<Report>>> = const { RefCell::new(None) };
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub struct Report {
    /// The client's node has clients that monitor.
    pub is_monitored: bool,
    /// Each command once.
    pub commands: Vec<(CommandId, Count)>,
    /// Errors by their codes.
    pub errors: BTreeMap<String, u64>,
    /// The longest time above the threshold of LATENCY of other commands, and of fast ones; 0: none.
    pub slowest_ns: [u64; 2],
    /// Keyspace hits and misses.
    pub lookups: Lookups,
    /// The commands of scripts with their databases, if it is monitored.
    pub script_calls: Vec<(u8, Vec<Vec<u8>>)>,
    /// The commands of scripts that their user may not run.
    pub denied_calls: Vec<Vec<Vec<u8>>>,
    calls_bytes: usize,
}

/// The calls of one command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Count {
    /// How many.
    pub calls: u32,
    /// Those that replied with an error.
    pub failed: u32,
    /// Their execution time.
    pub ns: u64,
}

/// Runs `work` with this thread's counts going into `report`, or into the tables without one. Meters have to be
/// paused before and at its end. It may collect another report meanwhile.
#[inline]
pub fn collect<R>(report: &mut Option<Box<Report>>, work: impl FnOnce() -> R) -> R {
    let outer = OPEN.replace(report.take());
    let result = work();
    *report = OPEN.replace(outer);
    result
}

/// Changes the report that this thread collects; returns whether there is one.
#[inline]
pub fn divert(change: impl FnOnce(&mut Report)) -> bool {
    OPEN.with_borrow_mut(|open| open.as_deref_mut().map(change).is_some())
}

impl Report {
    /// An empty report.
    pub fn new(is_monitored: bool) -> Box<Report> {
        Box::new(Report { is_monitored, ..Report::default() })
    }

    /// The count of a command.
    pub(super) fn of(&mut self, id: CommandId) -> &mut Count {
        let known = self.commands.iter().position(|(other, _)| *other == id);
        let index = known.unwrap_or_else(|| {
            self.commands.push((id, Count::default()));
            self.commands.len() - 1
        });
        &mut self.commands[index].1
    }

    /// Notes a command of a script.
    pub fn note_script_call(&mut self, db: u8, args: Args<'_>) {
        if self.is_monitored
            && let Some(args) = self.copy(args)
        {
            self.script_calls.push((db, args));
        }
    }

    /// Notes a command of a script that its user may not run.
    pub fn note_denied_call(&mut self, args: Args<'_>) {
        let copy = self.copy(args);
        self.denied_calls.extend(copy);
    }

    fn copy(&mut self, args: Args<'_>) -> Option<Vec<Vec<u8>>> {
        self.calls_bytes += args.iter().map(|arg| arg.len() + ARGUMENT_BYTES).sum::<usize>();
        (self.calls_bytes <= CALLS_BYTES_MAX).then(|| args.iter().map(|arg| arg.to_vec()).collect())
    }

    /// Adds its numbers to a node's statistics.
    pub fn add_to(&self, metrics: &Metrics) {
        self.commands.iter().for_each(|(id, count)| metrics.commands.add_count(*id, *count));
        self.errors.iter().for_each(|(code, times)| metrics.errors.count_times(code, *times));
        metrics.commands.add_lookups(self.lookups);
        for (is_fast, ns) in [false, true].into_iter().zip(self.slowest_ns) {
            if ns > 0 {
                metrics.latency.record(is_fast, ns);
            }
        }
    }
}

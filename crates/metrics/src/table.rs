//! Counters per command, in one table per thread.
//!
//! Only its thread writes a table, so incrementing a counter is a load and a store. Readers add up
//! all tables and subtract the sums of the last reset.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use keyspace::command::{CommandId, Flags};
use keyspace::{Lookups, Spec};
use parking_lot::Mutex;
use thread_local::ThreadLocal;

use super::histogram::{Histogram, Times};
use super::report::{self, Count, Report};

/// Commands have lower numbers than this. There are some 400.
pub const COMMANDS_MAX: usize = 1024;

/// What a meter needs to know about a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CommandTraits {
    /// Its number, which is its index in the tables.
    id: CommandId,
    /// Its cost depends on little more than the number of its arguments.
    pub(super) is_short: bool,
    /// It has Redis' flag `fast`.
    pub(super) is_fast: bool,
    pub(super) skips_slowlog: bool,
}

/// The traits of a command. The cost of an internal command is not known.
pub(super) fn traits_of(spec: &Spec) -> CommandTraits {
    if spec.flags.has(Flags::INTERNAL) {
        return CommandTraits { id: spec.id, ..CommandTraits::default() };
    }
    let is_fast = spec.flags.has(Flags::FAST);
    CommandTraits {
        id: spec.id,
        is_short: spec.is_short(),
        is_fast,
        skips_slowlog: spec.flags.has(Flags::SKIP_SLOWLOG),
    }
}

/// One command's counters on one thread.
#[derive(Default)]
struct Counts {
    calls: AtomicU64,
    ns: AtomicU64,
    failed: AtomicU64,
    rejected: AtomicU64,
    /// Allocated when the command first runs on this thread.
    times: OnceLock<Box<Histogram>>,
}

type Table = Box<[Counts]>;

/// The counters of all commands.
#[derive(Default)]
pub struct CommandTable {
    /// A thread that ends leaves its table to a later one.
    by_thread: ThreadLocal<Table>,
    /// The sums at the last reset.
    reset_at: Mutex<Vec<Total>>,
    /// Keyspace hits and misses.
    lookups: [AtomicU64; 2],
    /// Whether times are left out of the histograms.
    skips_histograms: AtomicBool,
}

/// Adds to a counter that only this thread writes.
fn add(count: &AtomicU64, by: u64) {
    count.store(count.load(Ordering::Relaxed).wrapping_add(by), Ordering::Relaxed);
}

impl CommandTable {
    /// Counts calls of a command that took `ns` each.
    pub(super) fn add_calls(&self, traits: CommandTraits, calls: u32, ns: u64) {
        self.add_count(traits.id, Count { calls, failed: 0, ns: ns * u64::from(calls) });
    }

    /// Adds to the counters of a command, or to the report that this thread collects.
    #[inline]
    pub(super) fn add_count(&self, id: CommandId, Count { calls, failed, ns }: Count) {
        let is_reported = report::divert(|report| {
            let sum = report.of(id);
            *sum = Count { calls: sum.calls + calls, failed: sum.failed + failed, ns: sum.ns + ns };
        });
        if is_reported {
            return;
        }
        let calls = u64::from(calls);
        let counts = self.of_this_thread(id);
        add(&counts.calls, calls);
        add(&counts.failed, failed.into());
        add(&counts.ns, ns);
        if !self.skips_histograms.load(Ordering::Relaxed) && calls > 0 {
            counts.times.get_or_init(Box::default).add(ns / calls, calls);
        }
    }

    /// Adds execution time to a command whose call was counted before.
    pub(super) fn add_time(&self, traits: CommandTraits, ns: u64) {
        self.add_count(traits.id, Count { ns, ..Count::default() });
    }

    /// Collects the keyspace hits and misses of this thread.
    pub(super) fn collect_lookups(&self) {
        self.add_lookups(keyspace::take_lookups());
    }

    pub(super) fn add_lookups(&self, Lookups { hits, misses }: Lookups) {
        let add_to = |report: &mut Report| {
            report.lookups.hits += hits;
            report.lookups.misses += misses;
        };
        if hits + misses > 0 && !report::divert(add_to) {
            self.lookups[0].fetch_add(hits, Ordering::Relaxed);
            self.lookups[1].fetch_add(misses, Ordering::Relaxed);
        }
    }

    /// Keyspace hits and misses since the last reset.
    pub fn lookups(&self) -> Lookups {
        let [hits, misses] = self.lookups.each_ref().map(|count| count.load(Ordering::Relaxed));
        Lookups { hits, misses }
    }

    /// Counts a command that replied with an error.
    pub(super) fn failed(&self, traits: CommandTraits) {
        self.add_count(traits.id, Count { failed: 1, ..Count::default() });
    }

    /// Counts a command that was refused before it ran.
    pub fn rejected(&self, spec: &'static Spec) {
        add(&self.of_this_thread(spec.id).rejected, 1);
    }

    /// The counters of those of the named commands that were called since the last reset.
    pub fn totals(&self, commands: impl Iterator<Item = (&'static str, CommandId)>) -> Vec<Total> {
        let reset_at = self.reset_at.lock();
        let since = |(name, CommandId(id)): (&'static str, CommandId)| {
            let id = usize::from(id);
            Total { name, ..self.sum(id).since(reset_at.get(id)) }
        };
        let is_used = |total: &Total| total.calls + total.failed + total.rejected > 0;
        commands.map(since).filter(is_used).collect()
    }

    /// The calls of one command since the last reset.
    #[cfg(test)]
    pub fn calls(&self, spec: &Spec) -> u64 {
        self.totals(std::iter::once(("", spec.id))).first().map_or(0, |total| total.calls)
    }

    /// One command's counters of all threads.
    fn sum(&self, id: usize) -> Total {
        let mut total = Total::default();
        for table in &self.by_thread {
            let counts = &table[id];
            let read = |count: &AtomicU64| count.load(Ordering::Relaxed);
            total.calls += read(&counts.calls);
            total.ns += read(&counts.ns);
            total.failed += read(&counts.failed);
            total.rejected += read(&counts.rejected);
            if let Some(times) = counts.times.get() {
                total.times.add(times);
            }
        }
        total
    }

    /// The calls of all commands since the start.
    pub(super) fn all_calls(&self) -> u64 {
        let counts = self.by_thread.iter().flat_map(|table| table.iter());
        counts.map(|counts| counts.calls.load(Ordering::Relaxed)).sum()
    }

    pub(super) fn set_histograms(&self, are_kept: bool) {
        self.skips_histograms.store(!are_kept, Ordering::Relaxed);
    }

    fn of_this_thread(&self, id: CommandId) -> &Counts {
        let empty = || (0..COMMANDS_MAX).map(|_| Counts::default()).collect();
        &self.by_thread.get_or(empty)[usize::from(id.0)]
    }

    /// Resets all counters.
    pub(super) fn reset(&self) {
        *self.reset_at.lock() = (0..COMMANDS_MAX).map(|id| self.sum(id)).collect();
        self.lookups.iter().for_each(|count| count.store(0, Ordering::Relaxed));
    }
}

/// A command's counters, summed over all threads.
#[derive(Clone, Debug, Default)]
pub struct Total {
    /// The full name, `config|get`.
    pub name: &'static str,
    /// Calls.
    pub calls: u64,
    /// Total execution time in nanoseconds.
    pub ns: u64,
    /// Calls that replied with an error.
    pub failed: u64,
    /// Calls that were refused before they ran.
    pub rejected: u64,
    /// The distribution of execution times.
    pub times: Times,
}

impl Total {
    fn since(mut self, reset_at: Option<&Total>) -> Total {
        if let Some(before) = reset_at {
            self.calls -= before.calls;
            self.ns -= before.ns;
            self.failed -= before.failed;
            self.rejected -= before.rejected;
            self.times.subtract(&before.times);
        }
        self
    }
}

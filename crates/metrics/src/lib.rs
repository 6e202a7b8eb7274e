//! What a node counts and times: calls, errors, slow commands, hot keys. All of it is one value, [`Metrics`].
//!
//! Reading the clock costs as much as a tenth of a GET in a long pipeline. Therefore commands that
//! are always short are only counted: a [`Meter`] reads the clock once for a run of them and
//! divides the time equally. Any other command is timed individually. So is every command while a
//! threshold (SLOWLOG, LATENCY) is below [`EXACT_BELOW`].
//!
//! Each thread counts in a table of its own ([`table`]), with plain loads and stores. Times are
//! execution times, without replication and network, except in [`client_latency`].

pub mod client_latency;
pub mod command_log;
pub mod errors;
pub mod heat;
pub mod histogram;
pub mod latency;
mod meter;
pub mod recent;
pub mod report;
pub mod stats;
pub mod table;
pub mod transactions;

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use settings::Settings;

use self::client_latency::ClientLatency;
use self::command_log::{CommandLog, Reason};
use self::errors::ErrorCounts;
use self::heat::Heat;
use self::latency::LatencyEvents;
pub use self::meter::{Meter, Timed};
use self::recent::{Recent, RecentSeconds, Totals};
use self::stats::Stats;
use self::table::CommandTable;

/// With a threshold below this, every command is timed individually. It is far above what a command
/// of constant cost takes.
const EXACT_BELOW: Duration = Duration::from_millis(1);

/// The measurements of one node.
#[derive(Default)]
pub struct Metrics {
    /// Plain counters.
    pub stats: Stats,
    /// Calls and times of each command.
    pub commands: CommandTable,
    /// How long clients wait for replies.
    pub client_latency: ClientLatency,
    /// Error replies.
    pub errors: ErrorCounts,
    /// Latency spikes.
    pub latency: LatencyEvents,
    /// Hot slots and keys.
    pub heat: Heat,
    /// Transactions across shards.
    pub transactions: transactions::TransactionStats,
    /// By [`Reason`].
    logs: [CommandLog; 3],
    recent: RecentSeconds,
    thresholds: Thresholds,
}

/// The settings that concern measuring, as atomics: every thread reads them for every command.
struct Thresholds {
    /// Threshold of SLOWLOG; `u64::MAX`: nothing is logged.
    slowlog_threshold_ns: AtomicU64,
    /// Bytes from which COMMANDLOG has a request, and a reply.
    large_request_bytes: AtomicUsize,
    large_reply_bytes: AtomicUsize,
    /// Threshold of LATENCY; `u64::MAX`: nothing is recorded.
    latency_threshold_ns: AtomicU64,
    /// Whether every command is timed individually.
    exact: AtomicBool,
}

impl Default for Thresholds {
    fn default() -> Thresholds {
        Thresholds {
            slowlog_threshold_ns: AtomicU64::new(u64::MAX),
            large_request_bytes: AtomicUsize::new(usize::MAX),
            large_reply_bytes: AtomicUsize::new(usize::MAX),
            latency_threshold_ns: AtomicU64::new(u64::MAX),
            exact: AtomicBool::new(false),
        }
    }
}

impl Thresholds {
    fn slowlog_threshold_ns(&self) -> u64 {
        self.slowlog_threshold_ns.load(Ordering::Relaxed)
    }

    fn large_request_bytes(&self) -> usize {
        self.large_request_bytes.load(Ordering::Relaxed)
    }

    fn large_reply_bytes(&self) -> usize {
        self.large_reply_bytes.load(Ordering::Relaxed)
    }

    fn latency_threshold_ns(&self) -> u64 {
        self.latency_threshold_ns.load(Ordering::Relaxed)
    }

    fn is_exact(&self) -> bool {
        self.exact.load(Ordering::Relaxed)
    }
}

impl Metrics {
    /// Applies changed settings.
    pub fn settings_changed(&self, settings: &Settings) {
        let ns = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        let slow = settings.slowlog_threshold();
        let latency = Some(settings.latency_threshold()).filter(|threshold| !threshold.is_zero());
        let exact = [slow, latency].into_iter().flatten().any(|from| from < EXACT_BELOW);
        let thresholds = &self.thresholds;
        thresholds.slowlog_threshold_ns.store(slow.map_or(u64::MAX, ns), Ordering::Relaxed);
        thresholds.latency_threshold_ns.store(latency.map_or(u64::MAX, ns), Ordering::Relaxed);
        thresholds.exact.store(exact, Ordering::Relaxed);
        thresholds.large_request_bytes.store(settings.large_request_bytes(), Ordering::Relaxed);
        thresholds.large_reply_bytes.store(settings.large_reply_bytes(), Ordering::Relaxed);
        self.commands.set_histograms(settings.tracks_latency());
        self.log(Reason::Slow).set_len_max(settings.slowlog_len_max());
        self.log(Reason::LargeRequest).set_len_max(settings.large_requests_len_max());
        self.log(Reason::LargeReply).set_len_max(settings.large_replies_len_max());
    }

    /// Called once a second.
    pub fn tick(&self) {
        self.recent.tick(Totals {
            calls: self.commands.all_calls(),
            latencies: self.client_latency.times(),
            client_commands: self.stats.commands.load(Ordering::Relaxed),
            transactions: self.transactions.executed.load(Ordering::Relaxed),
            transaction_latencies: self.transactions.latency.times(),
            lock_waits: self.transactions.lock_waits.times(),
        });
        self.heat.tick();
    }

    /// The commands of the last ten seconds, or since the start.
    pub fn recent(&self) -> Recent {
        self.recent.sum()
    }

    /// CONFIG RESETSTAT.
    pub fn reset(&self) {
        self.commands.reset();
        self.errors.reset();
        self.heat.reset();
        self.transactions.reset();
    }
}

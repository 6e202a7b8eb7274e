//! Statistics of commands: calls, time, errors, and which were slow.
//!
//! Reading the clock costs as much as a tenth of a GET in a long pipeline. Therefore commands that
//! are always short are only counted: a [`Meter`] reads the clock once for a run of them and
//! divides the time equally. Any other command is timed individually. So is every command while a
//! threshold (SLOWLOG, LATENCY) is below [`EXACT_BELOW`].
//!
//! Each thread counts in a table of its own ([`table`]), with plain loads and stores. Times are
//! execution times, without replication and network.

pub mod command_log;
pub mod errors;
pub mod heat;
pub mod histogram;
pub mod latency;
mod meter;
pub mod recent;
pub mod report;
pub mod table;

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use self::command_log::Reason;
pub use self::meter::{Meter, Timed, record_unblocked};
use crate::base::settings::Settings;

/// With a threshold below this, every command is timed individually. It is far above what a command
/// of constant cost takes.
const EXACT_BELOW: Duration = Duration::from_millis(1);

/// The settings that concern measuring, as atomics: every thread reads them for every command.
pub(super) struct MeasureSettings {
    /// Threshold of SLOWLOG; `u64::MAX`: nothing is logged.
    slowlog_threshold_ns: AtomicU64,
    /// Bytes from which COMMANDLOG has a request, and a reply.
    large_request_bytes: AtomicUsize,
    large_reply_bytes: AtomicUsize,
    /// Threshold of LATENCY; `u64::MAX`: nothing is recorded.
    latency_threshold_ns: AtomicU64,
    /// Whether every command is timed individually.
    exact: AtomicBool,
    /// Whether the times of each command are counted in histograms.
    histograms: AtomicBool,
}

pub(super) static SETTINGS: MeasureSettings = MeasureSettings {
    slowlog_threshold_ns: AtomicU64::new(u64::MAX),
    large_request_bytes: AtomicUsize::new(usize::MAX),
    large_reply_bytes: AtomicUsize::new(usize::MAX),
    latency_threshold_ns: AtomicU64::new(u64::MAX),
    exact: AtomicBool::new(false),
    histograms: AtomicBool::new(true),
};

impl MeasureSettings {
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

    fn histograms(&self) -> bool {
        self.histograms.load(Ordering::Relaxed)
    }
}

/// Applies changed settings.
pub fn settings_changed(settings: &Settings) {
    let ns = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
    let slow = settings.slowlog_threshold();
    let latency = Some(settings.latency_threshold()).filter(|threshold| !threshold.is_zero());
    let exact = [slow, latency].into_iter().flatten().any(|from| from < EXACT_BELOW);
    SETTINGS.slowlog_threshold_ns.store(slow.map_or(u64::MAX, ns), Ordering::Relaxed);
    SETTINGS.latency_threshold_ns.store(latency.map_or(u64::MAX, ns), Ordering::Relaxed);
    SETTINGS.exact.store(exact, Ordering::Relaxed);
    SETTINGS.histograms.store(settings.tracks_latency(), Ordering::Relaxed);
    SETTINGS.large_request_bytes.store(settings.large_request_bytes(), Ordering::Relaxed);
    SETTINGS.large_reply_bytes.store(settings.large_reply_bytes(), Ordering::Relaxed);
    Reason::Slow.log().set_len_max(settings.slowlog_len_max());
    Reason::LargeRequest.log().set_len_max(settings.large_requests_len_max());
    Reason::LargeReply.log().set_len_max(settings.large_replies_len_max());
}

/// CONFIG RESETSTAT.
pub fn reset() {
    table::reset();
    errors::reset();
    heat::reset();
}

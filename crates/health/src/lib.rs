//! The failure detector of a process: a state machine without a clock or I/O. Decision 0050.
//!
//! ```text
//! round trips of probes, the peers' reports,          timeouts of elections, forwarding and Pub/Sub
//! own pauses and syncs, gaps between heartbeats  -->  which links are relayed, and through whom
//!                                                     who may lead; status and metrics
//! ```
//!
//! Three rules keep it from false alarms:
//!
//! - **A process is compared with its partners**, the processes with which it shares a shard, and not with a threshold.
//!   If all are slow, nobody is degraded (`vitals`).
//! - **A figure counts only if it recurs** in several periods of about a second. One pause degrades nobody (`window`,
//!   `silences`).
//! - **Time is counted in ticks**, which stop while this process does. Its own pause is not its peers' silence.
//!
//! A peer that keeps failing is kept from leading for longer each time (`damping`). `link` has what is known of one
//! peer, `relay` chooses the way around a broken link, and `timeouts` derives how long to wait.
//!
//! Safety never depends on the detector: a wrong verdict costs an election, a detour or a longer wait.

mod damping;
mod detector;
mod link;
mod relay;
mod silences;
#[cfg(test)]
mod tests;
mod timeouts;
mod vitals;
mod window;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

pub use self::detector::{DOUBTED_MAX, Detector, OwnSample};
pub use self::link::{LinkState, PeerStatus, Report, Sighting};
pub use self::vitals::{Finding, Symptom, Vitals};

/// The interval of [`Detector::tick`], and of the probes between partners. It is two default heartbeat intervals, so
/// that a probe wakes no process that a heartbeat would not.
pub const TICK: Duration = Duration::from_millis(150);

/// Samples are averaged over a period of this many ticks. Peers that are no partners get one probe in each.
pub const PERIOD_TICKS: u32 = 6;

/// The name of a process of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Process {
    /// A machine, by its id.
    Machine(Arc<str>),
    /// A node that has a process of its own.
    Node(u64),
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Process::Machine(id) => write!(f, "machine {id}"),
            Process::Node(id) => write!(f, "node {id}"),
        }
    }
}

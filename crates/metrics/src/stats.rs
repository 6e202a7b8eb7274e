//! Plain counters of a node.

use std::sync::atomic::{AtomicU64, Ordering};

/// Counters since the start; relaxed, read by INFO and /metrics.
#[derive(Default)]
pub struct Stats {
    /// Connections accepted.
    pub connections: AtomicU64,
    /// Connections refused at `maxclients`.
    pub connections_refused: AtomicU64,
    /// Clients closed at `client-query-buffer-limit`.
    pub closed_at_input_limit: AtomicU64,
    /// Clients closed at `client-output-buffer-limit`.
    pub closed_at_output_limit: AtomicU64,
    /// Clients closed at `maxmemory-clients`, or since the process needed their memory.
    pub evicted_clients: AtomicU64,
    /// Commands run for clients of this node.
    pub commands: AtomicU64,
    /// Reads from client sockets.
    pub reads: AtomicU64,
    /// Writes to client sockets.
    pub replies: AtomicU64,
    /// Bytes read from clients.
    pub input_bytes: AtomicU64,
    /// Bytes written to clients.
    pub output_bytes: AtomicU64,
    /// Requests forwarded to a leader.
    pub forwarded: AtomicU64,
    /// Parts of the last checkpoint that was loaded, and how many of them are loaded.
    pub units: AtomicU64,
    /// See `units`.
    pub units_loaded: AtomicU64,
    /// Entries applied.
    pub entries: AtomicU64,
    /// Commands applied from entries.
    pub writes: AtomicU64,
    /// Keys changed by these commands, counted once per command.
    pub changes: AtomicU64,
    /// The value of `changes` in the last checkpoint.
    pub changes_pinned: AtomicU64,
    /// Keys deleted by this node's expiry cycle.
    pub expired: AtomicU64,
    /// Fields of hashes deleted by it.
    pub expired_fields: AtomicU64,
    /// Keys evicted.
    pub evicted: AtomicU64,
    /// Deleted keys whose memory waits to be freed by another thread.
    pub discarded: AtomicU64,
    /// Deleted keys whose memory was freed that way.
    pub freed: AtomicU64,
}

/// Adds to a statistics counter.
pub fn count(counter: &AtomicU64, by: u64) {
    counter.fetch_add(by, Ordering::Relaxed);
}

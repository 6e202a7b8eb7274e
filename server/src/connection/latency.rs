//! Measures how long a client waits, once for each turn: from the read until the replies are written.
//!
//! Leaves out waits that a client or an operator has asked for: a blocked command, WAIT, and CLIENT PAUSE.

use std::time::Duration;

use metrics::Metrics;
use tokio::time::Instant;

/// The latency of a connection's current turn.
pub(super) struct TurnLatency {
    /// When the input was read, moved forward by the waits that do not count.
    read_at: Instant,
    commands: u64,
}

impl TurnLatency {
    /// Called when input was read.
    pub(super) fn start() -> TurnLatency {
        TurnLatency { read_at: Instant::now(), commands: 0 }
    }

    /// Adds commands to the turn.
    pub(super) fn count(&mut self, commands: u64) {
        self.commands += commands;
    }

    /// Leaves out a wait within the turn.
    pub(super) fn exclude(&mut self, waited: Duration) {
        self.read_at += waited;
    }

    /// How long the turn has taken so far.
    pub(super) fn elapsed(&self) -> Duration {
        self.read_at.elapsed()
    }

    /// Called when the replies were written.
    pub(super) fn finish(&self, metrics: &Metrics) {
        metrics.client_latency.record(self.elapsed(), self.commands);
    }
}

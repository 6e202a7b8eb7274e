//! How far the node is with its shutdown. `serve::drain` takes it through these steps.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use keyspace::Spec;
use keyspace::command::Group as Family;
use tokio::sync::SetOnce;
use tokio::time::Instant;

/// Whether the node is draining.
#[derive(Default)]
pub struct Drain {
    is_leaving: SetOnce<()>,
    begun: OnceLock<Instant>,
    refuses_clients: SetOnce<()>,
    refuses_commands: AtomicBool,
}

impl Drain {
    /// Whether the node is to stop. Before it drains, it may hand its clients to another node of its machine.
    pub fn is_leaving(&self) -> bool {
        self.is_leaving.initialized()
    }

    /// Waits for that.
    pub async fn wait_until_leaving(&self) {
        self.is_leaving.wait().await;
    }

    /// The node is to stop.
    pub fn leave(&self) {
        // An error means that this is known.
        let _ = self.is_leaving.set(());
    }

    /// Whether draining has begun.
    pub fn has_begun(&self) -> bool {
        self.begun.get().is_some()
    }

    /// Whether draining began less than `age` ago.
    pub fn is_younger_than(&self, age: Duration) -> bool {
        self.begun.get().is_some_and(|begun| begun.elapsed() < age)
    }

    /// Waits until the node accepts no more clients.
    pub async fn wait_until_refusing(&self) {
        self.refuses_clients.wait().await;
    }

    /// Starts draining.
    pub fn begin(&self) {
        // An error means that it has already begun.
        let _ = self.begun.set(Instant::now());
    }

    /// Whether a connection closes instead of running what it has read. Ask after it is marked as in its turn.
    #[inline]
    pub fn refuses_commands(&self) -> bool {
        self.refuses_commands.load(Ordering::Relaxed)
    }

    /// Lets no connection begin another turn.
    pub fn refuse_commands(&self) {
        self.refuses_commands.store(true, Ordering::SeqCst);
    }

    /// Closes the listeners for clients.
    pub fn refuse_clients(&self) {
        // An error means that it does already.
        let _ = self.refuses_clients.set(());
    }
}

/// Whether a client that sends this command still needs the node. Health checks and requests for
/// the cluster's slots do not count.
pub fn uses_data(spec: &'static Spec) -> bool {
    !matches!(spec.group, Family::Connection | Family::Cluster | Family::Sentinel | Family::Server)
}

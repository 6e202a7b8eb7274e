//! A client in WAIT or WAITAOF, which counts as blocked.

use std::sync::Arc;

use shard::Ending;

use super::Client;

/// Whether a client waits for replicas.
#[derive(Clone, Copy, Default)]
pub(super) enum State {
    #[default]
    Idle,
    Waiting,
    /// By CLIENT UNBLOCK.
    Ended(Ending),
}

/// The client waits until this is dropped.
pub struct ReplicaWait(Arc<Client>);

impl ReplicaWait {
    /// Begins the wait.
    pub fn of(client: Arc<Client>) -> ReplicaWait {
        *client.replica_wait.lock() = State::Waiting;
        client.note_paused(true);
        ReplicaWait(client)
    }

    /// Why it is to end early, if it is.
    pub fn ending(&self) -> Option<Ending> {
        match *self.0.replica_wait.lock() {
            State::Ended(ending) => Some(ending),
            State::Idle | State::Waiting => self.0.has_left().then_some(Ending::Gone),
        }
    }
}

impl Drop for ReplicaWait {
    fn drop(&mut self) {
        *self.0.replica_wait.lock() = State::Idle;
        self.0.note_paused(false);
    }
}

impl Client {
    /// Returns whether it was waiting.
    pub fn end_wait_for_replicas(&self, ending: Ending) -> bool {
        let mut state = self.replica_wait.lock();
        let was_waiting = matches!(*state, State::Waiting);
        if was_waiting {
            *state = State::Ended(ending);
        }
        was_waiting
    }
}

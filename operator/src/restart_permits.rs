//! A semaphore that limits how many stores restart their pods at once after an upgrade of the operator.
//!
//! A new operator may change the server image or pod template of every store at once. If all restarted together, a bad
//! image would cost each store a replica. So a store needs a permit, which it holds until all its pods are ready, or
//! until it has made no progress for a while.
//!
//! Permits are kept in memory only: a new operator grants them anew.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

/// A permit without progress for this long can be taken over. A large replica needs minutes to load its data, but a
/// broken store must not block the others for ever.
const STALLED_AFTER: Duration = Duration::from_secs(15 * 60);

/// The stores that may restart their pods.
#[derive(Debug)]
pub struct RestartPermits {
    max: usize,
    held: Mutex<Vec<Permit>>,
}

#[derive(Debug)]
struct Permit {
    /// The store's uid.
    store: String,
    unfinished: usize,
    /// When `unfinished` last changed.
    since: Instant,
}

impl RestartPermits {
    /// At most `max` stores at a time.
    pub fn new(max: usize) -> RestartPermits {
        RestartPermits { max, held: Mutex::default() }
    }

    /// Whether the store may restart its pods now. `outdated`: how many have to restart;
    /// `unfinished`: how many have to, or are not ready.
    pub fn try_acquire(
        &self,
        store: &str,
        outdated: usize,
        unfinished: usize,
        now: Instant,
    ) -> bool {
        let mut held = self.held.lock().expect("no thread panics while holding the lock");
        if let Some(position) = held.iter().position(|permit| permit.store == store) {
            let permit = &mut held[position];
            if unfinished == 0 {
                held.remove(position);
            } else if permit.unfinished != unfinished {
                (permit.unfinished, permit.since) = (unfinished, now);
            }
            return true;
        }
        if outdated == 0 {
            return true;
        }
        let stalled = held.iter().position(|permit| now - permit.since > STALLED_AFTER);
        if held.len() >= self.max {
            let Some(stalled) = stalled else { return false };
            held.remove(stalled);
        }
        held.push(Permit { store: store.to_owned(), unfinished, since: now });
        true
    }

    /// Releases the permit of a store that was deleted, or that no longer needs one.
    pub fn release(&self, store: &str) {
        let mut held = self.held.lock().expect("no thread panics while holding the lock");
        held.retain(|permit| permit.store != store);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upgraded_operator_restarts_one_store_after_the_other() {
        let (permits, now) = (RestartPermits::new(1), Instant::now());
        assert!(permits.try_acquire("a", 9, 9, now));
        assert!(!permits.try_acquire("b", 9, 9, now));
        assert!(permits.try_acquire("c", 0, 1, now), "a store that needs no restart need not wait");
        assert!(permits.try_acquire("a", 0, 1, now), "the last pod is not ready yet");
        assert!(!permits.try_acquire("b", 9, 9, now));
        assert!(permits.try_acquire("a", 0, 0, now));
        assert!(permits.try_acquire("b", 9, 9, now));
        assert!(!permits.try_acquire("a", 9, 9, now));
        permits.release("b");
        assert!(permits.try_acquire("a", 9, 9, now));
    }

    #[test]
    fn a_store_with_a_broken_pod_does_not_hold_up_the_others_for_ever() {
        let (permits, now) = (RestartPermits::new(1), Instant::now());
        assert!(permits.try_acquire("a", 9, 9, now));
        let later = now + STALLED_AFTER;
        assert!(!permits.try_acquire("b", 9, 9, later));
        assert!(permits.try_acquire("a", 8, 9, later));
        assert!(permits.try_acquire("a", 8, 8, later), "it makes progress");
        let late = later + Duration::from_secs(1);
        assert!(!permits.try_acquire("b", 9, 9, late));
        assert!(permits.try_acquire("b", 9, 9, later + STALLED_AFTER + Duration::from_secs(1)));
    }
}

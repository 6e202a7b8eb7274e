//! Digests all units of this replica's data as of a log entry. Only units that changed since the
//! last time are digested again.
//!
//! The work is done in pieces on blocking threads. After each piece comes a pause of the same
//! length, so that it takes at most half a CPU from the threads that serve clients and Raft. A
//! longer pause would cost memory: a write ahead of the digest saves the old value of its key.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use keyspace::slot::SLOTS;
use keyspace::{DigestPin, Keyspace, UnitId, digest_of};
use raft::Group;
use tokio::sync::{Mutex, OwnedMutexGuard, oneshot};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::pin_point::{PinError, PinPoint};
use crate::slots::Slots;

/// The unit after those of the keyspace: the slots that the shard owns, and those that are moving.
pub(super) const OWNERS_UNIT: UnitId = SLOTS as UnitId + 1;

/// Number of units that are compared. A slot is one unit, with all its databases: so replicas of versions that have a
/// single database send as many.
pub(super) const UNITS: usize = OWNERS_UNIT as usize + 1;

/// Units in one piece: some milliseconds of work with ten million keys.
const PIECE_UNITS: usize = 256;

/// By unit; `None`: it was not digested in time.
pub(super) type Digests = Vec<Option<u64>>;

/// See the module's documentation.
pub(super) struct Digester {
    keyspace: Arc<Keyspace>,
    slots: Arc<Slots>,
    pub(super) pin_point: Arc<PinPoint<Pinned>>,
    previous: Arc<Mutex<PreviousDigests>>,
    /// Number of units digested since the process started.
    pub(super) digested: Arc<AtomicU64>,
}

/// The digests of an earlier pin.
struct PreviousDigests {
    /// `None`: there was no earlier pin.
    epoch: Option<u64>,
    digests: Digests,
    /// Of the slots of all databases but the first, by their units in the keyspace.
    others: BTreeMap<UnitId, Option<u64>>,
}

impl PreviousDigests {
    fn set(&mut self, unit: UnitId, digest: Option<u64>) {
        match self.digests.get_mut(unit as usize) {
            Some(place) if unit < OWNERS_UNIT => *place = digest,
            _ if digest == Some(0) => drop(self.others.remove(&unit)),
            _ => drop(self.others.insert(unit, digest)),
        }
    }

    /// The digests of all units, each slot with all its databases.
    fn combined(&self, owners: u64) -> Digests {
        let mut all = self.digests.clone();
        for (unit, digest) in &self.others {
            let slot = &mut all[((unit - 1) % UnitId::from(SLOTS) + 1) as usize];
            let both = slot.zip(*digest);
            *slot = both.map(|(before, digest)| {
                let parts = [before, digest, u64::from(*unit)].map(u64::to_le_bytes);
                digest_of(parts.as_flattened())
            });
        }
        all[OWNERS_UNIT as usize] = Some(owners);
        all
    }
}

/// The state after an entry.
pub(super) struct Pinned {
    units: DigestPin,
    owners: u64,
}

impl Digester {
    pub(super) fn new(keyspace: Arc<Keyspace>, slots: Arc<Slots>) -> Digester {
        Digester {
            keyspace,
            slots,
            pin_point: Arc::default(),
            previous: Arc::new(Mutex::new(PreviousDigests {
                epoch: None,
                digests: vec![Some(0); UNITS],
                others: BTreeMap::new(),
            })),
            digested: Arc::default(),
        }
    }

    /// The digests of the state after the entry at `index`, once it is applied. Dropping the future
    /// cancels the work.
    pub(super) async fn digest(&self, group: &Group, index: u64) -> Result<Digests, PinError> {
        // One at a time, since each continues from the digests of the last one.
        let previous = self.previous.clone().lock_owned().await;
        let (keyspace, slots, since) = (self.keyspace.clone(), self.slots.clone(), previous.epoch);
        let mut pinned = self.pin_point.request_pin(index, move || Pinned {
            units: keyspace.pin_digests(since),
            owners: slots.look(|group| digest_of(&group.encode())),
        })?;
        let pinned = tokio::select! {
            biased;
            pinned = &mut pinned => pinned,
            applied = group.wait_applied(index) => {
                // An error means that the group has stopped, because this process is exiting.
                applied.map_err(|_| PinError::Replaced)?;
                self.pin_point.reached(index);
                pinned.await
            }
        };
        let pinned = pinned.map_err(|_| PinError::Replaced)?;
        let (to, answer) = oneshot::channel();
        // In a task of its own, since a pin must not be dropped on a thread that others wait for.
        base::spawn(digest_units(pinned, previous, self.digested.clone(), to));
        answer.await.map_err(|_| PinError::Replaced)
    }
}

/// Digests all units of a pin. Stops when the caller has given up.
async fn digest_units(
    mut pinned: Pinned,
    mut previous: OwnedMutexGuard<PreviousDigests>,
    digested: Arc<AtomicU64>,
    to: oneshot::Sender<Digests>,
) {
    let mut changed = Vec::new();
    loop {
        let begun = Instant::now();
        let piece = spawn_blocking(move || {
            let before = changed.len();
            changed.extend(std::iter::from_fn(|| pinned.units.next_unit()).take(PIECE_UNITS));
            let is_over = changed.len() - before < PIECE_UNITS;
            (pinned, changed, is_over)
        });
        // An error means that the runtime is shutting down.
        let Ok(done) = piece.await else { return };
        let is_over;
        (pinned, changed, is_over) = done;
        if is_over || to.is_closed() {
            let (epoch, owners) = (pinned.units.epoch(), pinned.owners);
            if spawn_blocking(move || drop(pinned)).await.is_err() || !is_over {
                return;
            }
            digested.fetch_add(changed.len() as u64, Ordering::Relaxed);
            for (unit, digest) in changed {
                previous.set(unit, Some(digest));
            }
            previous.epoch = Some(epoch);
            // An error means that the caller has given up.
            drop(to.send(previous.combined(owners)));
            return;
        }
        sleep(begun.elapsed()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_is_one_unit_with_all_its_databases() {
        let digests = |units: &[(UnitId, Option<u64>)]| {
            let digests = vec![Some(0); UNITS];
            let mut all = PreviousDigests { epoch: None, digests, others: BTreeMap::new() };
            units.iter().for_each(|(unit, digest)| all.set(*unit, *digest));
            all.combined(9)
        };
        let in_second = UnitId::from(SLOTS) + 1;
        let first = digests(&[(1, Some(7))]);
        assert_eq!((first[0], first[1], first[OWNERS_UNIT as usize]), (Some(0), Some(7), Some(9)));
        assert_eq!(digests(&[(1, Some(7)), (in_second, Some(5)), (in_second, Some(0))]), first);
        let both = digests(&[(1, Some(7)), (in_second, Some(5))]);
        assert_ne!(both[1], first[1]);
        assert_eq!(both[2..], first[2..]);
        assert_eq!(digests(&[(1, Some(7)), (in_second, None)])[1], None);
    }
}

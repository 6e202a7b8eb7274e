//! The scans of a collection that are in progress on this replica, so that they return no element
//! twice.
//!
//! A scan goes from the last position down. Removing an element moves the last one to its position:
//! a visited element can get to a position that the scan has still to visit. Each scan's record
//! lists these positions, and the scan skips them.
//!
//! Records are hints, neither replicated nor stored. If a scan's record is missing, because another
//! node answered before or too many scans are in progress, it may return elements again.
//!
//! Invariant: every element at or above `left`, or at a position in `visited`, was returned to each
//! client with this scan's cursor, or was added after its scan began. So no element is missed.

use std::collections::BTreeSet;

use parking_lot::Mutex;

/// Scans in progress of one collection. More are rare, and each makes removals slower.
const SCANS_MAX: usize = 16;

/// A scan that does not continue within this many removals was probably abandoned.
const IDLE_REMOVALS_MAX: u32 = 100_000;

/// The bits of a cursor that hold a position, and those above that tell scans apart. Together 53,
/// since some clients read cursors as doubles.
const POSITION_BITS: u32 = 32;
const ID_BITS: u32 = 21;

/// A step of SSCAN, HSCAN or ZSCAN.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScanStep {
    /// Where to continue; 0 to start.
    pub(crate) cursor: u64,
    /// About how many elements to visit.
    pub(crate) count: usize,
    /// The time, which tells this scan from others in its cursor.
    pub(crate) now_ms: u64,
}

/// The number of positions that a cursor says are left; 0 at the start.
pub(super) fn left(cursor: u64) -> usize {
    cursor as u32 as usize
}

#[derive(Clone, Debug)]
struct Scan {
    cursor: u64,
    /// Positions below this one are still to be visited.
    left: u32,
    /// Those of them with elements that were visited elsewhere.
    visited: BTreeSet<u32>,
    /// How many clients have this cursor: they may scan in step with each other.
    clients: u32,
    /// Removals since the cursor was returned.
    removals: u32,
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub(super) struct Scans(Mutex<Vec<Scan>>);

impl Clone for Scans {
    fn clone(&self) -> Scans {
        Scans(Mutex::new(self.0.lock().clone()))
    }
}

impl Scans {
    /// The visited positions below a cursor, which is about to be replaced by the next one.
    pub(super) fn take(&self, cursor: u64) -> BTreeSet<u32> {
        let mut scans = self.0.lock();
        let Some(index) = scans.iter().position(|scan| scan.cursor == cursor) else {
            return BTreeSet::new();
        };
        scans[index].clients -= 1;
        if scans[index].clients > 0 {
            return scans[index].visited.clone();
        }
        let scan = scans.remove(index);
        if scans.is_empty() {
            *scans = Vec::new();
        }
        scan.visited
    }

    /// Records a scan with `left` positions left, and returns its cursor.
    pub(super) fn put(&self, left: usize, mut visited: BTreeSet<u32>, now_ms: u64) -> u64 {
        let left = u32::try_from(left).expect("positions have 32 bits");
        visited.split_off(&left);
        // Not 0, so that no cursor looks like one of the first release, which is only a position.
        let id = (now_ms & ((1 << ID_BITS) - 1)).max(1);
        let cursor = id << POSITION_BITS | u64::from(left);
        let mut scans = self.0.lock();
        if let Some(scan) = scans.iter_mut().find(|scan| scan.cursor == cursor) {
            scan.visited.retain(|position| visited.contains(position));
            scan.clients += 1;
            return cursor;
        }
        if scans.len() == SCANS_MAX {
            scans.remove(0);
        }
        scans.push(Scan { cursor, left, visited, clients: 1, removals: 0 });
        cursor
    }

    /// Notes that an element was removed, and that the last one was moved to its position.
    pub(super) fn removed(&mut self, position: usize, last: usize) {
        let scans = self.0.get_mut();
        if scans.is_empty() {
            return;
        }
        let (position, last) = (position as u32, last as u32);
        for scan in &mut *scans {
            let was_visited = scan.visited.remove(&last) || last >= scan.left;
            scan.visited.remove(&position);
            if was_visited && position < last && position < scan.left {
                scan.visited.insert(position);
            }
            scan.removals += 1;
        }
        scans.retain(|scan| scan.removals <= IDLE_REMOVALS_MAX);
    }
}

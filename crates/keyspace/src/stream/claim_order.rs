//! The order in which XREADGROUP ... CLAIM takes over a group's pending entries: those that were released, in that
//! order, and then the others, those first whose last delivery was longest ago.
//!
//! It takes as much memory as the pending entries themselves, so a group has it only after a client needed it.

use super::group::Pending;
use super::id::Id;
use crate::pages::OrderedMap;

/// See the module's documentation.
#[derive(Clone, Debug, Default)]
pub(super) struct ClaimOrder(OrderedMap<Place, ()>);

/// The place of an entry. The order of the fields matters: places are compared by them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    has_consumer: bool,
    /// The time of the last delivery, or the place among the released entries.
    at: u64,
    id: Id,
}

impl Place {
    fn of(id: Id, pending: &Pending) -> Place {
        Place { has_consumer: pending.consumer.is_some(), at: pending.delivery.at_ms, id }
    }
}

impl ClaimOrder {
    pub(super) fn of<'p>(pending: impl Iterator<Item = (Id, &'p Pending)>) -> ClaimOrder {
        let mut places: Vec<Place> = pending.map(|(id, pending)| Place::of(id, pending)).collect();
        // In ascending order they fill the map's leaves.
        places.sort_unstable();
        let mut order = ClaimOrder::default();
        for place in places {
            order.0.insert(place, ());
        }
        order
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.0.heap_bytes()
    }

    /// The ids of all entries, in order.
    pub(super) fn ids(&self) -> impl Iterator<Item = Id> {
        self.0.iter().map(|(place, ())| place.id)
    }

    /// The ids of the released entries, in order.
    pub(super) fn released(&self) -> impl Iterator<Item = Id> {
        self.0.iter().take_while(|(place, ())| !place.has_consumer).map(|(place, ())| place.id)
    }

    /// The place of the next entry to release.
    pub(super) fn next_release(&self) -> u64 {
        self.0.last_of(|place| !place.has_consumer).map_or(0, |(last, ())| last.at + 1)
    }

    /// Notes how a pending entry was before, and how it is now.
    pub(super) fn replace(&mut self, id: Id, before: Option<&Pending>, now: Option<&Pending>) {
        if let Some(before) = before {
            self.0.remove(&Place::of(id, before));
        }
        if let Some(now) = now {
            self.0.insert(Place::of(id, now), ());
        }
    }
}

//! How far away the other replicas are: the shortest recent round trip of a heartbeat to each.
//!
//! Heartbeats wait for no disk, and the shortest of many has waited for no processor. So this is the network's delay.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

use crate::NodeId;

/// A round trip counts for one to two periods: long enough to include an idle moment of a busy machine.
const PERIOD: Duration = Duration::from_secs(30);

/// See the module's documentation.
#[derive(Debug, Default)]
pub(crate) struct Distances(Mutex<BTreeMap<NodeId, Shortest>>);

#[derive(Clone, Copy, Debug)]
struct Shortest {
    /// When this period began.
    since: Duration,
    now: Duration,
    before: Duration,
}

impl Distances {
    /// Records a heartbeat that was sent and answered at these uptimes.
    pub(crate) fn record(&self, node: NodeId, asked_at: Duration, answered_at: Duration) {
        let trip = answered_at.saturating_sub(asked_at);
        let mut nodes = self.0.lock();
        // Nodes that are down, or have left.
        nodes.retain(|_, shortest| answered_at < shortest.since + 2 * PERIOD);
        let first = Shortest { since: answered_at, now: trip, before: trip };
        let shortest = nodes.entry(node).or_insert(first);
        if answered_at >= shortest.since + PERIOD {
            *shortest = Shortest { before: shortest.now, ..first };
        }
        shortest.now = shortest.now.min(trip);
    }

    /// The round trip to the nearest majority of these voters, of which this node is one. Zero if it is not known.
    pub(crate) fn of_quorum(&self, voters: impl Iterator<Item = NodeId>) -> Duration {
        let nodes = self.0.lock();
        let (mut count, mut trips) = (0_usize, Vec::new());
        for voter in voters {
            count += 1;
            trips.extend(nodes.get(&voter).map(|shortest| shortest.now.min(shortest.before)));
        }
        trips.sort_unstable();
        (count / 2).checked_sub(1).and_then(|last| trips.get(last).copied()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quorum_is_as_far_as_its_farthest_member_was_recently_at_best() {
        let (distances, ms) = (Distances::default(), Duration::from_millis);
        for (node, trip) in [(2, 9), (2, 4), (3, 30), (2, 7)] {
            distances.record(node, ms(0), ms(trip));
        }
        assert_eq!(distances.of_quorum([1].into_iter()), ms(0));
        assert_eq!(distances.of_quorum(1..=3), ms(4));
        assert_eq!(distances.of_quorum(1..=5), ms(30));
        for period in 1..=2 {
            let at = (PERIOD + ms(100)) * period;
            distances.record(2, at, at + ms(20));
        }
        assert_eq!(distances.of_quorum(1..=3), ms(20));
    }
}

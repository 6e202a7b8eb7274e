//! Sends what apply reports to this node's clients.

use std::sync::Arc;

use cluster::migration::SlotSet;
use keyspace::slot::slot_of;
use shard::{AppliedEntry, ClientEvents, ClientNotifier};

use crate::pubsub::{Notifications, Post};
use crate::tracking::Tracking;

/// See the module's documentation.
pub struct NodeNotifier {
    /// Which clients may have cached which keys.
    pub tracking: Arc<Tracking>,
    /// What subscribers get.
    pub notifications: Arc<Notifications>,
    /// Knows whether there are any.
    pub post: Arc<Post>,
}

impl ClientNotifier for NodeNotifier {
    fn notify(&self, events: ClientEvents, entry: AppliedEntry) {
        if events.emptied {
            self.tracking.flush_for_shard();
        }
        self.tracking.invalidate(&events.changed);
        self.tracking.subscribers.report(&events, entry.is_ours);
        self.notifications.publish(events.notices, entry);
    }

    fn is_delivering(&self) -> bool {
        self.notifications.outbox.is_delivering()
    }

    fn after_delivery(&self, then: Box<dyn FnOnce() + Send>) {
        self.notifications.outbox.after_delivery(then);
    }

    fn has_subscribers(&self) -> bool {
        self.post.has_subscribers()
    }

    fn state_replaced(&self, last: u64) {
        self.tracking.subscribers.end();
        self.tracking.flush();
        self.notifications.entries_missed(last);
    }

    fn slots_frozen(&self, slots: &SlotSet) {
        self.tracking.subscribers.report_all();
        self.tracking.flush_matching(|key| slots.contains(slot_of(key)));
    }

    fn slots_gone(&self, slots: &SlotSet) {
        self.notifications.channels_moved(|channel| slots.contains(slot_of(channel)));
    }
}

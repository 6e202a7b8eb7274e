//! Sends what apply reports to this node's clients.

use std::sync::Arc;

use cluster::migration::SlotSet;
use keyspace::slot::slot_of;
use shard::{ClientEvents, ClientNotifier};

use crate::pubsub::KeyspaceNotifications;
use crate::tracking::Tracking;

/// See the module's documentation.
pub struct NodeNotifier {
    /// Which clients may have cached which keys.
    pub tracking: Arc<Tracking>,
    /// Keyspace notifications.
    pub notifications: Arc<KeyspaceNotifications>,
}

impl ClientNotifier for NodeNotifier {
    fn notify(&self, events: &ClientEvents, is_ours: bool) {
        if events.emptied {
            self.tracking.flush_for_shard();
        }
        self.tracking.invalidate(&events.changed);
        self.tracking.subscribers.report(events, is_ours);
        self.notifications.publish_events(&events.notices, is_ours);
    }

    fn state_replaced(&self) {
        self.tracking.subscribers.end();
        self.tracking.flush();
    }

    fn slots_frozen(&self, slots: &SlotSet) {
        self.tracking.subscribers.report_all();
        self.tracking.flush_matching(|key| slots.contains(slot_of(key)));
    }

    fn slots_gone(&self, slots: &SlotSet) {
        self.notifications.channels_moved(|channel| slots.contains(slot_of(channel)));
    }
}

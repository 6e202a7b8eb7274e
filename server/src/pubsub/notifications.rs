//! Takes what apply reports to the subscribers: keyspace notifications, and the messages of scripts and transactions.
//!
//! Every replica applies every write, so each can notify its own clients. All else goes through the [`Outbox`]: the
//! messages, the notifications for the nodes of other shards (`notify-keyspace-events-from cluster`), and at a single
//! Redis all notifications, so that they keep their order with its messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use base::level;
use keyspace::events::{Class, Classes, Event};
use settings::Settings;
use shard::{AppliedEntry, KeyspaceEvent, Notice};

use super::outbox::{Entry, Outbox};
use super::{Kind, PubSub, Publication};
use crate::clients::Client;

/// See the module's documentation.
pub struct Notifications {
    pubsub: Arc<PubSub>,
    settings: Arc<Settings>,
    /// The shard's feature level, as of the last entry with notices.
    level: AtomicU32,
    /// What other nodes have yet to get.
    pub outbox: Arc<Outbox>,
}

impl Notifications {
    /// For the replica of the node that has `pubsub`.
    pub fn new(pubsub: Arc<PubSub>, settings: Arc<Settings>) -> Notifications {
        Notifications {
            pubsub,
            settings,
            level: AtomicU32::new(level::MAX),
            outbox: Arc::default(),
        }
    }

    /// Publishes an entry's notices, in order.
    pub fn publish(&self, mut notices: Vec<Notice>, entry: AppliedEntry) {
        if notices.is_empty() {
            return;
        }
        self.level.store(entry.level, Ordering::Relaxed);
        let (classes, is_alone) = (self.settings.events(), !self.settings.mode().is_clustered());
        let notifies_itself = !self.are_the_clusters(entry.level);
        for notice in &notices {
            if is_alone || (notifies_itself && matches!(notice, Notice::Event(_))) {
                each_publication(notice, classes, |_, it| _ = self.pubsub.deliver_here(&it));
            }
        }
        // A leader of 0.3.0 sends its notifications in a way that its successor cannot go on with.
        let sends_events = self.settings.events_of_cluster()
            && (entry.is_ours || entry.level >= level::INCARNATIONS);
        notices.retain(|notice| sends_events || matches!(notice, Notice::Message(_)));
        if !is_alone && !notices.is_empty() {
            self.outbox.push(Entry::new(entry, notices, classes, notifies_itself));
        }
    }

    /// Publishes a miss: one of this node's reads did not find a key.
    pub fn publish_miss(&self, event: Event<'_>) {
        let level = self.level.load(Ordering::Relaxed);
        let notice = Notice::Event(KeyspaceEvent::of(event));
        each_publication(&notice, self.settings.events(), |_, publication| {
            match self.are_the_clusters(level) {
                true => _ = self.pubsub.publish(&publication, None),
                false => _ = self.pubsub.deliver_here(&publication),
            }
        });
    }

    /// Whether this node's clients get the notifications of its own shard like those of any other.
    fn are_the_clusters(&self, level: level::Level) -> bool {
        self.pubsub.is_shared() && self.settings.events_of_cluster() && level >= level::INCARNATIONS
    }

    /// Whether a subscriber of this name may get notifications that only this node's replica sends to it.
    pub fn is_from_replica(&self, kind: Kind, name: &[u8], level: level::Level) -> bool {
        const START: &[u8] = b"__key";
        let plain = name
            .iter()
            .take_while(|byte| kind != Kind::Pattern || !b"*?[\\".contains(byte))
            .count();
        let may_match =
            name.starts_with(START) || (plain < name.len() && START.starts_with(&name[..plain]));
        may_match && self.settings.events().0 != 0 && !self.are_the_clusters(level)
    }

    /// A snapshot has taken the place of the entries up to `last`.
    pub fn entries_missed(&self, last: u64) {
        self.outbox.lose_through(last);
        let level = self.level.load(Ordering::Relaxed);
        let has_missed = |_: &Client, kind, name: &[u8]| self.is_from_replica(kind, name, level);
        self.pubsub.clients_that(has_missed, Client::close_after_replies);
    }

    /// Disconnects the subscribers of shard channels that have moved to another shard. When they
    /// reconnect, they are redirected there.
    pub fn channels_moved(&self, is_gone: impl Fn(&[u8]) -> bool) {
        // With forwarding, every node receives the messages of every shard.
        if !self.settings.mode().forwards() {
            let is_gone = |_: &Client, kind, name: &[u8]| kind == Kind::Shard && is_gone(name);
            self.pubsub.clients_that(is_gone, Client::close_after_replies);
        }
    }
}

/// A notice has at most so many publications.
pub(super) const PUBLICATIONS_MAX: u32 = 2;

/// Calls `publish` with each publication of a notice, after its number.
pub(super) fn each_publication(
    notice: &Notice,
    classes: Classes,
    mut publish: impl FnMut(u32, Publication<'_>),
) {
    match notice {
        Notice::Message(it) => {
            let kind = if it.to_shard { Kind::Shard } else { Kind::Channel };
            publish(0, Publication::new(kind, &it.channel, &it.message));
        }
        Notice::Event(KeyspaceEvent { name, db, key }) => {
            if classes.has(Class::Keyspace) {
                let channel = [format!("__keyspace@{db}__:").as_bytes(), key].concat();
                publish(0, Publication::new(Kind::Channel, &channel, name.as_bytes()));
            }
            if classes.has(Class::Keyevent) {
                let channel = format!("__keyevent@{db}__:{name}");
                publish(1, Publication::new(Kind::Channel, channel.as_bytes(), key));
            }
        }
    }
}

//! Keyspace notifications: from apply to the subscribers.
//!
//! Every replica applies every write, so each notifies its own clients, once. With
//! `notify-keyspace-events-from cluster`, the replica that proposed an entry also notifies the
//! nodes of the other shards, so that one connection receives the events of the whole cluster. An
//! entry has one proposer, so each event arrives once while nothing fails, and never more than
//! once.

use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use keyspace::events::{Class, Classes, Event};
use routing::Router;
use settings::Settings;
use shard::KeyspaceEvent;

use super::{Audience, ClusterBroadcast, Kind, PubSub};
use crate::clients::Client;

/// See the module's documentation.
pub struct KeyspaceNotifications {
    pubsub: Arc<PubSub>,
    broadcast: Arc<ClusterBroadcast>,
    settings: Arc<Settings>,
    classes: AtomicU16,
    everywhere: AtomicBool,
    /// The router and the id of this node's shard, once the node has started. Weak, since the router owns the shard,
    /// which owns this.
    router: OnceLock<(Weak<Router>, u32)>,
}

impl KeyspaceNotifications {
    /// Publishes to the subscribers of `pubsub`, and through `broadcast` to those of other shards.
    pub fn new(
        pubsub: Arc<PubSub>,
        broadcast: Arc<ClusterBroadcast>,
        settings: Arc<Settings>,
    ) -> KeyspaceNotifications {
        let (classes, everywhere, router) = Default::default();
        KeyspaceNotifications { pubsub, broadcast, settings, classes, everywhere, router }
    }

    /// Called when the node has started. There are no subscribers before.
    pub fn attach(&self, router: &Arc<Router>, shard: u32) {
        self.router.get_or_init(|| (Arc::downgrade(router), shard));
    }

    /// Sets the event classes to publish, and whether to notify the other shards' nodes.
    pub fn choose(&self, classes: Classes, everywhere: bool) {
        self.classes.store(classes.0, Ordering::Relaxed);
        self.everywhere.store(everywhere, Ordering::Relaxed);
    }

    /// Publishes an entry's events, in order; `is_ours`: this node proposed the entry.
    pub fn publish_events(&self, events: &[KeyspaceEvent], is_ours: bool) {
        if events.is_empty() {
            return;
        }
        let notifies_others = is_ours && self.everywhere.load(Ordering::Relaxed);
        let sender = self.router.get().filter(|_| notifies_others);
        let sender = sender.and_then(|(router, shard)| Some((router.upgrade()?, *shard)));
        let sender = sender.filter(|(router, _)| router.mode().is_clustered());
        for KeyspaceEvent { name, db, key } in events {
            self.publish(name, *db, key, &mut |channel, message| {
                if let Some((router, shard)) = &sender {
                    let (audience, message) = (Audience::OtherShards, (channel, message));
                    self.broadcast.publish((router, *shard), audience, Kind::Channel, message);
                }
            });
        }
    }

    /// Whether a subscriber of this name may get events.
    pub fn may_reach(&self, kind: Kind, name: &[u8]) -> bool {
        const START: &[u8] = b"__key";
        let plain = name
            .iter()
            .take_while(|byte| kind != Kind::Pattern || !b"*?[\\".contains(byte))
            .count();
        let may_match =
            name.starts_with(START) || (plain < name.len() && START.starts_with(&name[..plain]));
        may_match && self.classes.load(Ordering::Relaxed) != 0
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

    /// Publishes a miss: one of this node's reads did not find a key.
    pub fn publish_miss(&self, event: Event<'_>) {
        self.publish(event.name, event.db, event.key, &mut |_, _| {});
    }

    fn publish(&self, name: &str, db: u8, key: &[u8], also: &mut dyn FnMut(&[u8], &[u8])) {
        let classes = Classes(self.classes.load(Ordering::Relaxed));
        let mut publish = |channel: &[u8], message: &[u8]| {
            self.pubsub.publish(Kind::Channel, channel, message);
            also(channel, message);
        };
        if classes.has(Class::Keyspace) {
            let mut channel = format!("__keyspace@{db}__:").into_bytes();
            channel.extend_from_slice(key);
            publish(&channel, name.as_bytes());
        }
        if classes.has(Class::Keyevent) {
            publish(format!("__keyevent@{db}__:{name}").as_bytes(), key);
        }
    }
}

//! The subscriptions of one client.

use std::collections::BTreeSet;
use std::sync::Arc;

use shard::copying;

use super::{Kind, NAMED, PubSub, Ticket};
use crate::clients::{Client, name_bytes};

/// Channels and patterns of one client. Dropping this removes all subscriptions.
pub struct Subscriptions {
    pubsub: Arc<PubSub>,
    client: Arc<Client>,
    /// By [`Kind`].
    names: [BTreeSet<Vec<u8>>; NAMED.len()],
    bytes: usize,
}

impl Subscriptions {
    /// No subscriptions yet.
    pub fn new(pubsub: Arc<PubSub>, client: Arc<Client>) -> Subscriptions {
        Subscriptions { pubsub, client, names: Default::default(), bytes: 0 }
    }

    /// Subscribes to a name, unless it is subscribed already.
    pub fn add(&mut self, kind: Kind, name: &[u8], ticket: &mut Ticket) {
        if self.names[kind as usize].insert(name.to_vec()) {
            self.bytes += name_bytes(name);
            self.pubsub.add(kind, name, &self.client, ticket);
            self.note(kind);
        }
    }

    /// Unsubscribes from a name.
    pub fn remove(&mut self, kind: Kind, name: &[u8], ticket: Option<&mut Ticket>) {
        if self.names[kind as usize].remove(name) {
            self.bytes -= name_bytes(name);
            self.pubsub.remove(kind, name, self.client.id, ticket);
            self.note(kind);
        }
    }

    /// Gives them to the client that takes this one's place at another node of the process, between two messages.
    pub fn move_to(&mut self, pubsub: Arc<PubSub>, client: Arc<Client>) {
        client.mailbox(&pubsub.settings);
        let mut listeners = pubsub.post.listeners.write();
        if self.client.is_closed() {
            client.close_after_replies();
        }
        for (kind, name) in self.all() {
            let all = listeners.of_mut(kind).get_mut(name);
            if let Some(listener) = all.and_then(|all| all.get_mut(&client.id)) {
                (listener.client, listener.home) = (client.clone(), pubsub.home);
            }
        }
        drop(listeners);
        (self.pubsub, self.client) = (pubsub, client);
        NAMED.into_iter().for_each(|kind| self.note(kind));
    }

    /// All names, with their kinds.
    pub fn all(&self) -> impl Iterator<Item = (Kind, &[u8])> {
        let of_kind =
            |kind: Kind| self.names[kind as usize].iter().map(move |name| (kind, &name[..]));
        NAMED.into_iter().flat_map(of_kind)
    }

    /// The names of one kind, in order.
    pub fn names(&self, kind: Kind) -> Vec<Vec<u8>> {
        self.names[kind as usize].iter().cloned().collect()
    }

    /// The count in the replies to SUBSCRIBE and similar commands: channels and patterns, or shard
    /// channels.
    pub fn count(&self, kind: Kind) -> usize {
        let len = |kind: Kind| self.names[kind as usize].len();
        match kind {
            Kind::Shard => len(Kind::Shard),
            _ => len(Kind::Channel) + len(Kind::Pattern),
        }
    }

    /// The memory of all.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether there are no subscriptions.
    pub fn is_empty(&self) -> bool {
        self.names.iter().all(BTreeSet::is_empty)
    }

    fn note(&self, kind: Kind) {
        self.client.note_subscriptions(kind as usize, self.names[kind as usize].len());
    }
}

impl Drop for Subscriptions {
    fn drop(&mut self) {
        copying(self.bytes, || {
            for kind in NAMED {
                for name in std::mem::take(&mut self.names[kind as usize]) {
                    self.pubsub.remove(kind, &name, self.client.id, None);
                }
                self.note(kind);
            }
        });
    }
}

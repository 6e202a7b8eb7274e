//! The subscriptions of one client.

use std::collections::BTreeSet;
use std::sync::Arc;

use settings::Settings;

use super::{Kind, PubSub};
use crate::clients::{Client, Mailbox};

/// Channels and patterns of one client. Dropping this removes all subscriptions.
pub struct Subscriptions {
    pubsub: Arc<PubSub>,
    client: Arc<Client>,
    mailbox: Arc<Mailbox>,
    /// By [`Kind`].
    names: [BTreeSet<Vec<u8>>; 3],
}

impl Subscriptions {
    /// No subscriptions yet.
    pub fn new(
        pubsub: Arc<PubSub>,
        client: Arc<Client>,
        settings: &Arc<Settings>,
    ) -> Subscriptions {
        let mailbox = client.mailbox(settings).clone();
        Subscriptions { pubsub, client, mailbox, names: Default::default() }
    }

    /// Subscribes to a name, unless it is subscribed already.
    pub fn add(&mut self, kind: Kind, name: &[u8]) {
        if self.names[kind as usize].insert(name.to_vec()) {
            self.pubsub.add(kind, name, &self.mailbox);
            self.note(kind);
        }
    }

    /// Unsubscribes from a name.
    pub fn remove(&mut self, kind: Kind, name: &[u8]) {
        if self.names[kind as usize].remove(name) {
            self.pubsub.remove(kind, name, self.client.id);
            self.note(kind);
        }
    }

    /// The same subscriptions for the client that has taken this one's place at another node.
    pub fn moved_to(
        self,
        pubsub: Arc<PubSub>,
        client: Arc<Client>,
        settings: &Arc<Settings>,
    ) -> Subscriptions {
        let mut moved = Subscriptions::new(pubsub, client, settings);
        self.all().for_each(|(kind, name)| moved.add(kind, name));
        moved
    }

    /// All names, with their kinds.
    pub fn all(&self) -> impl Iterator<Item = (Kind, &[u8])> {
        let of_kind =
            |kind: Kind| self.names[kind as usize].iter().map(move |name| (kind, &name[..]));
        Kind::ALL.into_iter().flat_map(of_kind)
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
            Kind::Channel | Kind::Pattern => len(Kind::Channel) + len(Kind::Pattern),
            Kind::Shard => len(Kind::Shard),
        }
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
        for kind in Kind::ALL {
            for name in self.names(kind) {
                self.remove(kind, &name);
            }
        }
    }
}

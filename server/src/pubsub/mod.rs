//! Pub/Sub: the subscriptions, and the messages on their way to subscribers.
//!
//! A message is delivered at most once, to the clients that are subscribed when it is published, as
//! in Redis. In a cluster, every node sends it to the other nodes (`broadcast`). Messages to shard
//! channels (SPUBLISH) are sent only to the nodes of the channel's shard.
//!
//! Invariant: a client is registered for a channel exactly while its [`Subscriptions`] contain the
//! channel. Only the connection writes to its socket: messages wait in the client's [`Mailbox`].

mod broadcast;
mod notifications;
mod post;
mod queue;
mod subscriptions;

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::topology::Side;
use keyspace::glob;
use parking_lot::RwLock;

pub use broadcast::{Audience, ClusterBroadcast};
pub use notifications::KeyspaceNotifications;
pub use post::Post;
pub use subscriptions::Subscriptions;

use crate::clients::{Client, Mailbox, Message};

/// The kinds of subscriptions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A channel by its name.
    Channel,
    /// All channels whose names match a glob pattern.
    Pattern,
    /// A channel that belongs to a shard.
    Shard,
}

impl Kind {
    /// All kinds, in the order in which a disconnecting client's subscriptions are removed.
    pub const ALL: [Kind; 3] = [Kind::Channel, Kind::Pattern, Kind::Shard];
}

/// The subscribers of one name by client id, which is the order in which they connected.
type Listeners = BTreeMap<u64, Arc<Mailbox>>;

/// The subscriptions of this node's clients.
#[derive(Default)]
pub struct PubSub {
    /// By [`Kind`], then by name.
    lists: RwLock<[BTreeMap<Vec<u8>, Listeners>; 3]>,
}

impl PubSub {
    /// Subscribes a client. Returns whether it was not subscribed yet.
    pub fn add(&self, kind: Kind, name: &[u8], mailbox: &Arc<Mailbox>) -> bool {
        let mut lists = self.lists.write();
        let listeners = lists[kind as usize].entry(name.to_vec()).or_default();
        listeners.insert(mailbox.client_id(), Arc::clone(mailbox)).is_none()
    }

    /// Removes a client's subscription.
    pub fn remove(&self, kind: Kind, name: &[u8], client: u64) {
        let mut lists = self.lists.write();
        let list = &mut lists[kind as usize];
        if let Some(listeners) = list.get_mut(name) {
            listeners.remove(&client);
            if listeners.is_empty() {
                list.remove(name);
            }
        }
    }

    /// Sends a message to this node's subscribers. Returns the number of deliveries. A client with
    /// several matching subscriptions receives it several times.
    pub fn publish(&self, kind: Kind, channel: &[u8], message: &[u8]) -> usize {
        self.publish_where(kind, channel, message, |_| true)
    }

    /// Sends a message to this node's subscribers that connect from that side.
    pub fn publish_to_side(&self, side: Side, channel: &[u8], message: &[u8]) {
        let is_there =
            |one: &Mailbox| one.client().is_some_and(|client| client.listener.side == side);
        self.publish_where(Kind::Channel, channel, message, is_there);
    }

    fn publish_where(
        &self,
        kind: Kind,
        channel: &[u8],
        message: &[u8],
        is_receiver: impl Fn(&Mailbox) -> bool,
    ) -> usize {
        let send = |listeners: &Listeners, message: Message| {
            let receivers = listeners.values().filter(|mailbox| is_receiver(mailbox));
            receivers.filter(|mailbox| mailbox.put(&message)).count()
        };
        let lists = self.lists.read();
        let mut receivers = 0;
        if let Some(listeners) = lists[kind as usize].get(channel) {
            receivers +=
                send(listeners, Message::to_channel(kind == Kind::Shard, channel, message));
        }
        if kind == Kind::Channel {
            for (pattern, listeners) in &lists[Kind::Pattern as usize] {
                if glob::matches(pattern, channel) {
                    receivers += send(listeners, Message::to_pattern(pattern, channel, message));
                }
            }
        }
        receivers
    }

    /// Calls `found` for each client with a subscription that matches.
    pub fn clients_that(
        &self,
        matches: impl Fn(&Client, Kind, &[u8]) -> bool,
        mut found: impl FnMut(&Client),
    ) {
        let lists = self.lists.read();
        for kind in Kind::ALL {
            for (name, listeners) in &lists[kind as usize] {
                for client in listeners.values().filter_map(|mailbox| mailbox.client()) {
                    if matches(&client, kind, name) {
                        found(&client);
                    }
                }
            }
        }
    }

    /// Names with subscribers that match the pattern.
    pub fn names(&self, kind: Kind, pattern: Option<&[u8]>) -> Vec<Vec<u8>> {
        let lists = self.lists.read();
        let names = lists[kind as usize].keys();
        names
            .filter(|name| pattern.is_none_or(|pattern| glob::matches(pattern, name)))
            .cloned()
            .collect()
    }

    /// Number of subscribers of a name.
    pub fn listeners(&self, kind: Kind, name: &[u8]) -> usize {
        self.lists.read()[kind as usize].get(name).map_or(0, BTreeMap::len)
    }

    /// Number of names with subscribers.
    pub fn count(&self, kind: Kind) -> usize {
        self.lists.read()[kind as usize].len()
    }
}

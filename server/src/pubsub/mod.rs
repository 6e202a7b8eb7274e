//! Pub/Sub: the subscriptions, and the messages on their way to subscribers. Decision 0047.
//!
//! A subscriber gets every message whose publisher was answered, once and in order, or is closed.
//!
//! | module | job |
//! |---|---|
//! | this one | what a node's commands use |
//! | `subscriptions`, `listeners` | those of one client, and those of the process |
//! | `notifications`, `outbox` | the messages that come from a shard's log |
//! | `post` | the way to other processes |
//! | `matching` | how long channels may be compared with patterns |
//! | `turn` | when a long delivery lets other tasks run |
//! | `monitors` | MONITOR, whose lines take the same way |
//!
//! Invariant: a client is registered for a channel exactly while its [`Subscriptions`] contain the
//! channel. Only the connection writes to its socket: messages wait in the client's mailbox.

mod letter;
mod listeners;
mod matching;
mod monitors;
mod names;
mod notifications;
mod outbox;
mod post;
mod subscriptions;
mod turn;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::topology::Side;
pub use proto::post::Kind;
use raft::NodeId;
use settings::Settings;

pub use self::letter::Publication;
use self::listeners::{Home, Listener};
pub use self::matching::Name;
pub use self::monitors::Monitors;
use self::names::Match;
pub use self::notifications::Notifications;
pub use self::post::{Need, Patience, Peer, Post, Ticket, Unanswered};
pub use self::subscriptions::Subscriptions;
use crate::clients::Client;

/// The kinds that clients subscribe to by name.
const NAMED: [Kind; 3] = [Kind::Channel, Kind::Pattern, Kind::Shard];

/// One node's part of the process' [`Post`]. Counts are the node's, or at a single Redis the cluster's.
pub struct PubSub {
    /// The process'.
    pub post: Arc<Post>,
    home: Home,
    settings: Arc<Settings>,
}

impl PubSub {
    /// For a node of this shard.
    pub fn new(post: Arc<Post>, node: NodeId, shard: u32, settings: Arc<Settings>) -> PubSub {
        PubSub { post, home: Home { node, shard }, settings }
    }

    /// Whether the node is one of several that are a single Redis.
    #[inline]
    pub fn is_shared(&self) -> bool {
        self.settings.mode() == settings::Mode::SingleRedis { has_peers: true }
    }

    /// Subscribes a client.
    pub fn add(&self, kind: Kind, name: &[u8], client: &Arc<Client>, ticket: &mut Ticket) {
        client.mailbox(&self.settings);
        let since = ticket.answered();
        self.post.change((kind, name), Some(ticket), |listeners| {
            listeners.add(kind, name, Listener { client: client.clone(), home: self.home, since });
            true
        });
    }

    /// Removes a client's subscription, if it has it.
    pub fn remove(&self, kind: Kind, name: &[u8], client: u64, ticket: Option<&mut Ticket>) {
        self.post.change((kind, name), ticket, |listeners| listeners.remove(kind, name, client));
    }

    /// Sends a message to the subscribers of all nodes, and returns the reply of PUBLISH. A client with several
    /// matching subscriptions receives it several times.
    pub fn publish(&self, publication: &Publication<'_>, ticket: Option<&mut Ticket>) -> u64 {
        if !self.settings.mode().is_clustered() {
            return self.deliver_here(publication);
        }
        let receivers = self.post.publish(publication, ticket, Some(self.home.node));
        if self.is_shared() { receivers.here + receivers.elsewhere } else { receivers.at_node }
    }

    /// Sends a message to this node's subscribers, and counts them.
    pub fn deliver_here(&self, publication: &Publication<'_>) -> u64 {
        let (mut receivers, is_here) = (0, |it: &Listener| it.home == self.home);
        self.post.matching.run(publication.channel, |effort| {
            self.post.decide_ahead_here(publication.kind, publication.channel, effort);
            self.post.listeners.read().deliver(publication, effort, is_here, |_| receivers += 1);
        });
        receivers
    }

    /// Sends a message to this node's subscribers that connect from that side.
    pub fn publish_to_side(&self, side: Side, channel: &[u8], message: &[u8]) {
        let is_there = |it: &Listener| it.home == self.home && it.client.listener.side == side;
        let publication = Publication::new(Kind::Channel, channel, message);
        self.post.matching.run(publication.channel, |effort| {
            self.post.decide_ahead_here(Kind::Channel, channel, effort);
            self.post.listeners.read().deliver(&publication, effort, is_there, |_| {});
        });
    }

    /// Calls `found` for each of this node's clients with a subscription that matches.
    pub fn clients_that(
        &self,
        matches: impl Fn(&Client, Kind, &[u8]) -> bool,
        mut found: impl FnMut(&Client),
    ) {
        let listeners = self.post.listeners.read();
        for (kind, name, listeners) in listeners.iter().filter(|(kind, ..)| NAMED.contains(kind)) {
            for Listener { client, home, .. } in listeners.values() {
                if *home == self.home && matches(client, kind, name) {
                    found(client);
                }
            }
        }
    }

    /// What PUBLISH would reply now.
    pub fn receivers(&self, kind: Kind, channel: &[u8]) -> u64 {
        self.post.matching.run_in_turn(channel, |effort| {
            self.post.decide_ahead(kind, channel, effort);
            let here = |listeners: &listeners::Listeners| {
                let reached = listeners.reached_by(kind, channel, effort);
                reached
                    .filter(|(how, _)| *how != Match::Unknown)
                    .map(|(_, all)| self.count(all))
                    .sum()
            };
            let mut receivers: u64 = here(&self.post.listeners.read());
            self.each_other(|names| {
                let reached = names.reached_by(kind, channel, effort);
                receivers +=
                    reached.filter(|(how, _)| *how != Match::Unknown).map(|(_, it)| it).sum::<u64>()
            });
            receivers
        })
    }

    /// Number of subscribers of a name.
    pub fn listeners(&self, kind: Kind, name: &[u8]) -> u64 {
        let mut count =
            self.post.listeners.read().of(kind).get(name).map_or(0, |all| self.count(all));
        self.each_other(|names| count += names.of(kind).get(name).unwrap_or(&0));
        count
    }

    /// All names with subscribers.
    pub fn names(&self, kind: Kind) -> BTreeSet<Name> {
        let mut found = BTreeSet::new();
        self.each_other(|it| found.extend(it.of(kind).keys().cloned()));
        let listeners = self.post.listeners.read();
        let here = listeners.of(kind).iter().filter(|(_, all)| self.count(all) > 0);
        found.extend(here.map(|(name, _)| name.clone()));
        found
    }

    /// Those that match a pattern; `None`: it takes too long to find them.
    pub fn matching_names(&self, kind: Kind, pattern: &[u8]) -> Option<BTreeSet<Name>> {
        self.post.matching.run_in_turn(pattern, |effort| {
            let (mut matches, mut found) = (effort.matcher(), BTreeSet::new());
            for name in self.names(kind) {
                if matches(pattern, &name)? {
                    found.insert(name);
                }
            }
            Some(found)
        })
    }

    /// Number of names with subscribers: of the cluster, or else of this node. Where that would take long, it adds up
    /// those of whole processes.
    pub fn count_names(&self, kind: Kind, of_cluster: bool) -> usize {
        /// They take a few milliseconds.
        const EXACT_NAMES_MAX: usize = 20_000;
        let mut at_most = self.post.listeners.read().of(kind).len();
        if of_cluster {
            self.each_other(|names| at_most += names.of(kind).len());
        }
        let is_own = |all: &&BTreeMap<u64, Listener>| all.values().any(|it| it.home == self.home);
        match of_cluster {
            _ if at_most > EXACT_NAMES_MAX => at_most,
            true => self.names(kind).len(),
            false => self.post.listeners.read().of(kind).values().filter(is_own).count(),
        }
    }

    fn count(&self, listeners: &BTreeMap<u64, Listener>) -> u64 {
        let counts =
            |it: &&Listener| !it.client.is_closed() && (it.home == self.home || self.is_shared());
        listeners.values().filter(counts).count() as u64
    }

    fn each_other(&self, look: impl FnMut(&names::Names<u64>)) {
        if self.is_shared() {
            self.post.each_other(look);
        }
    }
}

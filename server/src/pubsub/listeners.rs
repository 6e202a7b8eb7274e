//! The subscribers of one process, whichever of its nodes has them.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use proto::post::Kind;
use raft::NodeId;

use super::letter::Publication;
use super::matching::Effort;
use super::names::{Match, Names, Subscribers};
use crate::clients::{Client, Message};

/// A node, and its shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Home {
    pub(super) node: NodeId,
    pub(super) shard: u32,
}

/// A client with a mailbox.
pub(super) struct Listener {
    pub(super) client: Arc<Client>,
    pub(super) home: Home,
    pub(super) since: Answered,
}

/// The [`raft::uptime`] at which a SUBSCRIBE was answered, once it was.
pub(super) type Answered = Arc<OnceLock<Duration>>;

/// For each name, by client id.
pub(super) type Listeners = Names<BTreeMap<u64, Listener>>;

/// Each client gets the same share, and divides it among its patterns.
impl Subscribers for BTreeMap<u64, Listener> {
    fn shares(patterns: &[&Self]) -> Vec<f64> {
        let mut counts = BTreeMap::<u64, f64>::new();
        for client in patterns.iter().flat_map(|listeners| listeners.keys()) {
            *counts.entry(*client).or_default() += 1.0;
        }
        let share = |client: &u64| 1.0 / counts[client] / counts.len() as f64;
        patterns.iter().map(|listeners| listeners.keys().map(share).sum()).collect()
    }
}

impl Listeners {
    pub(super) fn add(&mut self, kind: Kind, name: &[u8], listener: Listener) {
        self.of_mut(kind).entry(name.into()).or_default().insert(listener.client.id, listener);
    }

    /// Returns whether the client was subscribed.
    pub(super) fn remove(&mut self, kind: Kind, name: &[u8], client: u64) -> bool {
        let Some(listeners) = self.of_mut(kind).get_mut(name) else { return false };
        let was_there = listeners.remove(&client).is_some();
        if listeners.is_empty() {
            self.of_mut(kind).remove(name);
        }
        was_there
    }

    /// Puts a message into the mailboxes of those who are `chosen`, and calls `got` for each of their subscriptions.
    /// Closes those of whom it cannot tell in time whether they have to get it.
    pub(super) fn deliver(
        &self,
        &Publication { kind, channel, message, except_shard, .. }: &Publication<'_>,
        effort: &Effort,
        chosen: impl Fn(&Listener) -> bool,
        mut got: impl FnMut(Home),
    ) {
        let tail = std::cell::OnceCell::new();
        for (how, listeners) in self.reached_by(kind, channel, effort) {
            let message = match (kind, how) {
                (_, Match::Unknown) => {
                    let why = "it takes too long to match their pattern with a channel";
                    close(listeners.values().filter(|it| chosen(it)), why);
                    continue;
                }
                (_, Match::Pattern(pattern)) => {
                    Message::to_pattern(pattern, (channel, message), &tail)
                }
                (Kind::Monitor, _) => Message::line(String::from_utf8_lossy(message)),
                (Kind::Redirect, _) => Message::of_encoded_keys(message),
                _ => Message::to_channel(kind == Kind::Shard, channel, message),
            };
            for listener @ Listener { client, home, .. } in listeners.values() {
                let is_meant = except_shard != Some(home.shard)
                    && (kind != Kind::Redirect || client.takes_redirected());
                if is_meant && chosen(listener) && client.send(&message) {
                    got(*home);
                }
            }
        }
    }

    /// Closes all of them, since they may have missed something. They still get what has arrived.
    pub(super) fn close_all(&self, why: &str) {
        if shard::Flaw::GapsIgnored.is_planted() {
            return;
        }
        close(self.iter().flat_map(|(_, _, listeners)| listeners.values()), why);
    }
}

fn close<'l>(listeners: impl Iterator<Item = &'l Listener>, why: &str) {
    let mut closed = 0_usize;
    for Listener { client, .. } in listeners {
        if !client.is_closed() {
            client.close_after_replies();
            closed += 1;
        }
    }
    if closed > 0 {
        tracing::warn!("closed {closed} subscribers, who may have missed messages: {why}");
    }
}

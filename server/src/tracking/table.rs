//! Which client may cache which key, and the invalidations sent to them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use settings::Settings;
use shard::Change;

use crate::clients::{Client, Message, TrackingFlag};
use crate::pubsub::{Kind, Need, PubSub, Publication};

/// What a key takes in the table beside its name, and each of its holders.
const KEY_BYTES: usize = 224;
const ITEM_BYTES: usize = 16;

/// A client's tracking mode.
#[derive(Clone, Default)]
pub struct Mode {
    /// It is notified of every key with one of its prefixes, whether it read the key or not.
    pub bcast: bool,
    /// It is not notified of its own changes.
    pub noloop: bool,
    /// The client that receives its invalidations; `None`: itself.
    pub target: Option<Target>,
}

/// A client that receives another one's invalidations.
#[derive(Clone)]
pub enum Target {
    /// One of this node.
    Here(Arc<Client>),
    /// One of another node of a single Redis, by its id, and the way there.
    Elsewhere(u64, Arc<PubSub>),
}

impl Target {
    /// Its id.
    pub fn id(&self) -> u64 {
        match self {
            Target::Here(client) => client.id,
            Target::Elsewhere(id, _) => *id,
        }
    }

    /// Whether it is a client of another node that has disconnected.
    pub(super) fn has_left_other_node(&self) -> bool {
        let Target::Elsewhere(id, pubsub) = self else { return false };
        pubsub.post.is_ready(Need::Counts)
            && pubsub.listeners(Kind::Redirect, &id.to_be_bytes()) == 0
    }
}

/// Counts for INFO.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Clients that track.
    pub clients: usize,
    /// Keys that clients may cache.
    pub keys: usize,
    /// Pairs of a client and a key.
    pub items: usize,
    /// Different prefixes.
    pub prefixes: usize,
}

struct Tracker {
    client: Arc<Client>,
    mode: Mode,
    /// It has read nothing since all its keys were invalidated.
    is_emptied: bool,
}

/// The clients that may cache a key.
struct Holders {
    /// The key's index in `Table::order`.
    index: usize,
    clients: BTreeSet<u64>,
}

/// See the module's documentation. The holders of a key may contain clients that stopped tracking.
/// They are skipped when the key changes.
#[derive(Default)]
pub(super) struct Table {
    trackers: BTreeMap<u64, Tracker>,
    keys: HashMap<Arc<[u8]>, Holders>,
    /// All keys in `keys`, for choosing one at random.
    order: Vec<Arc<[u8]>>,
    items: usize,
    /// The length of all keys.
    names_len: usize,
    by_prefix: BTreeMap<Vec<u8>, BTreeSet<u64>>,
    random: u64,
}

impl Table {
    pub(super) fn clients(&self) -> usize {
        self.trackers.len()
    }

    pub(super) fn start(
        &mut self,
        client: &Arc<Client>,
        mode: Mode,
        prefixes: &[&[u8]],
        settings: &Arc<Settings>,
    ) {
        client.mailbox(settings);
        if let Some(Target::Here(target)) = &mode.target {
            target.mailbox(settings);
        }
        for prefix in prefixes {
            self.by_prefix.entry(prefix.to_vec()).or_default().insert(client.id);
        }
        self.trackers
            .insert(client.id, Tracker { client: client.clone(), mode, is_emptied: false });
    }

    pub(super) fn stop(&mut self, client: &Client) {
        if self.trackers.remove(&client.id).is_some_and(|tracker| tracker.mode.bcast) {
            self.by_prefix.retain(|_, clients| {
                clients.remove(&client.id);
                !clients.is_empty()
            });
        }
    }

    /// Notifies the clients whose invalidations were redirected to a client that `is_gone` that nobody receives
    /// them any more. Redis does so with the next invalidation. But earlier ones may already be
    /// lost.
    pub(super) fn redirect_targets_gone(&mut self, is_gone: impl Fn(&Target) -> bool) {
        for tracker in self.trackers.values() {
            tracker.check_target(&is_gone);
        }
    }

    pub(super) fn remember(&mut self, client: u64, key: &[u8]) {
        self.trackers.entry(client).and_modify(|tracker| tracker.is_emptied = false);
        let holders = match self.keys.get_mut(key) {
            Some(holders) => holders,
            None => {
                let key: Arc<[u8]> = key.into();
                self.names_len += key.len();
                self.order.push(key.clone());
                let index = self.order.len() - 1;
                self.keys.entry(key).or_insert(Holders { index, clients: BTreeSet::new() })
            }
        };
        self.items += usize::from(holders.clients.insert(client));
    }

    pub(super) fn invalidate(&mut self, changes: &[Change]) {
        for (key, writer) in changes {
            self.invalidate_key(key, *writer);
        }
        let mut matching: BTreeMap<&[u8], Vec<&Change>> = BTreeMap::new();
        for change in changes {
            self.each_prefix_of(&change.0, |it| matching.entry(it).or_default().push(change));
        }
        for (prefix, changes) in matching {
            let having = |writer_to_skip: Option<u64>| {
                let wanted = changes.iter().filter(|(_, writer)| Some(*writer) != writer_to_skip);
                let keys: BTreeSet<&[u8]> = wanted.map(|(key, _)| &key[..]).collect();
                (!keys.is_empty()).then(|| Message::invalid(keys.into_iter()))
            };
            let Some(everything) = having(None) else { continue };
            for client in &self.by_prefix[prefix] {
                let Some(tracker) = self.trackers.get(client) else { continue };
                match tracker.mode.noloop {
                    false => tracker.send(&everything),
                    true => {
                        having(Some(*client)).iter().for_each(|message| tracker.send(message));
                    }
                }
            }
        }
    }

    /// Finds the tracked prefixes of a key without looking at all others: writes wait for that.
    fn each_prefix_of<'t>(&'t self, mut key: &[u8], mut found: impl FnMut(&'t [u8])) {
        let last_until = |key| {
            self.by_prefix.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back()
        };
        while let Some((prefix, _)) = last_until(key) {
            let common = prefix.iter().zip(key).take_while(|(left, right)| left == right).count();
            let is_prefix = common == prefix.len();
            if is_prefix {
                found(prefix);
            }
            let Some(len) = common.checked_sub(usize::from(is_prefix)) else { return };
            key = &key[..len];
        }
    }

    /// Invalidates a key for its holders, and removes their records.
    fn invalidate_key(&mut self, key: &[u8], writer: u64) {
        let Some(holders) = self.forget(key) else { return };
        let mut message = None;
        for client in holders.clients {
            let Some(tracker) = self.trackers.get(&client) else { continue };
            // If it changed to BCAST since, its earlier keys were invalidated then.
            if tracker.mode.bcast {
                continue;
            } else if tracker.mode.noloop && client == writer {
                // Its record may be that of a read which follows the write, in the same pipeline or transaction.
                self.remember(client, key);
                continue;
            }
            tracker.send(message.get_or_insert_with(|| Message::invalid([key].into_iter())));
        }
    }

    fn forget(&mut self, key: &[u8]) -> Option<Holders> {
        let holders = self.keys.remove(key)?;
        self.items -= holders.clients.len();
        self.names_len -= key.len();
        self.order.swap_remove(holders.index);
        if let Some(moved) = self.order.get(holders.index) {
            self.keys.get_mut(moved).expect("`order` and `keys` hold the same keys").index =
                holders.index;
        }
        Some(holders)
    }

    pub(super) fn invalidate_for<'k>(&mut self, client: u64, keys: impl Iterator<Item = &'k [u8]>) {
        if let Some(tracker) = self.trackers.get(&client) {
            tracker.send(&Message::invalid(keys));
        }
    }

    /// With `is_once`, it spares the clients that cannot cache anything since the last time.
    pub(super) fn flush(&mut self, is_once: bool) {
        (self.keys, self.order, self.items, self.names_len) = Default::default();
        let everything = Message::all_invalid();
        for tracker in self.trackers.values_mut() {
            let was_emptied = std::mem::replace(&mut tracker.is_emptied, true);
            if !(is_once && was_emptied) || tracker.mode.bcast {
                tracker.send(&everything);
            }
        }
    }

    pub(super) fn flush_matching(&mut self, is_affected: impl Fn(&[u8]) -> bool) {
        let gone: Vec<Arc<[u8]>> =
            self.order.iter().filter(|key| is_affected(key)).cloned().collect();
        gone.iter().for_each(|key| self.invalidate_key(key, 0));
        // The keys that BCAST clients cache are not known.
        let everything = Message::all_invalid();
        let all = self.trackers.values().filter(|tracker| tracker.mode.bcast);
        all.for_each(|tracker| tracker.send(&everything));
    }

    /// Evicts random keys while there are more than `keys_max` (0: no limit), or they take more than `bytes_max`.
    pub(super) fn shrink(&mut self, keys_max: usize, bytes_max: usize) {
        while (keys_max > 0 && self.order.len() > keys_max) || self.bytes() > bytes_max {
            self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let index = (self.random >> 33) as usize % self.order.len();
            let key = self.order[index].clone();
            self.invalidate_key(&key, 0);
        }
    }

    fn bytes(&self) -> usize {
        self.names_len + KEY_BYTES * self.order.len() + ITEM_BYTES * self.items
    }

    pub(super) fn counts(&self) -> Counts {
        Counts {
            clients: self.trackers.len(),
            keys: self.order.len(),
            items: self.items,
            prefixes: self.by_prefix.len(),
        }
    }

    pub(super) fn mode(&self, client: u64) -> Option<Mode> {
        self.trackers.get(&client).map(|tracker| tracker.mode.clone())
    }

    pub(super) fn prefixes(&self, client: u64) -> Vec<Vec<u8>> {
        let own = self.by_prefix.iter().filter(|(_, clients)| clients.contains(&client));
        own.map(|(prefix, _)| prefix.clone()).collect()
    }
}

impl Tracker {
    /// Tells the client, once, if its invalidations are redirected to one that is gone.
    fn check_target(&self, is_gone: impl Fn(&Target) -> bool) {
        let Tracker { client, mode, .. } = self;
        let is_news = !client.tracking(TrackingFlag::BrokenRedirect);
        if let Some(gone) = mode.target.as_ref().filter(|target| is_news && is_gone(target)) {
            client.set_tracking(TrackingFlag::BrokenRedirect, true);
            if client.speaks_resp3() {
                client.send(&Message::redirect_broken(gone.id()));
            }
        }
    }

    /// Only RESP3 allows messages between replies. A RESP2 client has its invalidations redirected
    /// to another connection, which is subscribed to their channel.
    fn send(&self, message: &Message<'_>) {
        match &self.mode.target {
            None if self.client.speaks_resp3() => _ = self.client.send(message),
            Some(Target::Here(to)) if to.takes_redirected() => _ = to.send(message),
            Some(Target::Elsewhere(id, pubsub)) => {
                let (name, keys) = (id.to_be_bytes(), message.encoded_keys());
                if pubsub.publish(&Publication::new(Kind::Redirect, &name, &keys), None) == 0 {
                    self.check_target(Target::has_left_other_node);
                }
            }
            None | Some(Target::Here(_)) => {}
        }
    }
}

//! Users: authentication and permissions.
//!
//! In a cluster the meta group replicates the users with the topology; a standalone node keeps them
//! in its record. Until they are changed for the first time, every node uses its own configuration
//! (`configured`). `shared_config` changes them, and `authorize` checks what a connection may do.
//!
//! Invariants: [`Acl::generation`] is raised after the users were replaced, so a reader that sees a
//! generation and then reads the users gets at least that version. Nothing here stores a password,
//! only digests.

mod absent;
mod blocked;
mod configured;
mod draft;
mod freshness;
mod log;
mod selector;
mod sha256;
mod user;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cluster::meta::proto;
use cluster::topology::{UserList, UserRecord};
use parking_lot::{Mutex, RwLock};
use prost::Message as _;
use settings::Settings;
use shard::{DEFAULT_USER, UserName};
use tokio::sync::watch;

pub use self::configured::{Configured, check_configured_user, load, save};
pub use self::draft::{UsersDraft, is_in_force};
pub use self::freshness::Freshness;
pub use self::log::{Context, Entry, Event, Log, Reason};
pub use self::selector::{Denied, Selector};
pub use self::user::{User, has_spaces};
use crate::catalog::Catalog;
use crate::clients::{Client, Clients};
use crate::pubsub::{Kind, PubSub};

/// Why a node cannot start with its users.
#[derive(Debug, thiserror::Error)]
pub enum AclError {
    /// Correct the configuration.
    #[error("cannot load the configured users: {0}")]
    Configured(#[from] configured::LoadError),
    /// Repair the data folder. Without them, users that were deleted or restricted would get access again.
    #[error("cannot read the users in the data folder: {0}")]
    Saved(prost::DecodeError),
}

/// The users in force.
pub struct Users {
    /// The list as it is replicated or stored.
    pub list: UserList,
    by_name: BTreeMap<Vec<u8>, Arc<User>>,
    /// The user of new connections.
    pub default: Arc<User>,
}

impl Users {
    /// Parses a list. Users that are unchanged since `before` are reused instead of parsed again.
    fn of(catalog: &'static Catalog, list: UserList, before: Option<&Users>) -> Users {
        let unchanged = |record: &UserRecord| {
            let before = before?;
            let index = before.list.users.binary_search_by(|other| other.name.cmp(&record.name));
            let same = before.list.users[index.ok()?] == *record;
            same.then(|| before.by_name.get(&record.name).cloned()).flatten()
        };
        let user = |record| {
            unchanged(record).unwrap_or_else(|| Arc::new(User::of_record(catalog, record)))
        };
        let by_name: BTreeMap<_, _> =
            list.users.iter().map(|record| (record.name.clone(), user(record))).collect();
        let default = by_name.get(DEFAULT_USER).cloned();
        // Every list has a default user; if it were missing, no one could use a connection without
        // AUTH.
        let default =
            default.unwrap_or_else(|| Arc::new(User::new(catalog, DEFAULT_USER, 0, false)));
        Users { list, by_name, default }
    }

    /// Only the default user, with this password.
    #[cfg(test)]
    pub fn with_password(catalog: &'static Catalog, password: &str) -> Users {
        let users = Arc::new(vec![User::default_user(catalog, password).to_record()]);
        Users::of(catalog, UserList { users, ..UserList::default() }, None)
    }

    /// The user of that name.
    pub fn get(&self, name: &[u8]) -> Option<&Arc<User>> {
        self.by_name.get(name)
    }

    /// The names of those who need no password, other than the default user.
    pub fn others_without_password(&self) -> Vec<String> {
        let open = self.all().filter(|user| user.is_open() && user.name != DEFAULT_USER);
        open.map(|user| String::from_utf8_lossy(&user.name).into_owned()).collect()
    }

    /// All of them, in the order of their names.
    pub fn all(&self) -> impl Iterator<Item = &Arc<User>> {
        self.by_name.values()
    }

    /// The current version of a user, unless it was deleted since, and perhaps created again.
    pub fn get_by_id(&self, name: &[u8], id: u64) -> Option<&Arc<User>> {
        self.get(name).filter(|user| user.id == id)
    }
}

/// A node's users.
pub struct Acl {
    generation: AtomicU64,
    users: RwLock<Arc<Users>>,
    /// The users in this node's configuration.
    pub configured: Configured,
    /// The epoch of the topology whose users were applied last.
    pub applied_epoch: watch::Sender<u64>,
    /// Commands wait while the users may have changed unnoticed.
    pub freshness: Freshness,
    /// Serializes the changes that are requested on this node.
    pub changing: tokio::sync::Mutex<()>,
    /// The clients that have to notice a change while they wait.
    pub blocked: blocked::BlockedClients,
    /// ACL LOG.
    pub log: Mutex<Log>,
    /// The commands that rules may name.
    pub catalog: &'static Catalog,
    /// The permissions of clients that have not logged in, if `sentinel-auth-required` is off.
    pub sentinel_guest: User,
}

impl Acl {
    /// Starts with the configured users, or with the saved ones if users were ever changed: in a cluster these are
    /// `replicated`, and a standalone node reads them from its data folder.
    pub fn open(
        catalog: &'static Catalog,
        settings: &Settings,
        replicated: Option<UserList>,
        record: &raft::NodeRecord,
    ) -> Result<Acl, AclError> {
        let configured = Configured::of(catalog, settings)?;
        let saved = replicated.map_or_else(|| read(record), Ok)?;
        let list = if saved.version == 0 { configured.list.clone() } else { saved };
        Ok(Acl {
            // New connections start with generation 0, so the first check always loads the user.
            generation: AtomicU64::new(1),
            users: RwLock::new(Arc::new(Users::of(catalog, list, None))),
            configured,
            applied_epoch: watch::Sender::new(0),
            freshness: Freshness::default(),
            changing: tokio::sync::Mutex::default(),
            blocked: blocked::BlockedClients::default(),
            log: Mutex::default(),
            catalog,
            sentinel_guest: User::sentinel_guest(catalog),
        })
    }

    /// Waits until this node has applied the users of this epoch or a later one.
    pub async fn wait_until_applied(&self, epoch: u64) {
        // The sender lives as long as this.
        let _ = self.applied_epoch.subscribe().wait_for(|applied| *applied >= epoch).await;
    }

    /// Raised with every change of the users.
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// The users in force.
    pub fn users(&self) -> Arc<Users> {
        self.users.read().clone()
    }

    /// Applies a list, and closes the connections of users who were deleted, or who monitor or subscribed to
    /// what they may no longer see. Until users are changed, those that were `configured` in the cluster are in force,
    /// or else this node's.
    pub fn apply(
        &self,
        list: &UserList,
        configured: Option<&UserList>,
        clients: &Clients,
        pubsub: &PubSub,
    ) {
        let list =
            if list.version == 0 { configured.unwrap_or(&self.configured.list) } else { list };
        let before = self.users();
        if before.list == *list {
            return;
        }
        let now = base::long_work::run(|| Users::of(self.catalog, list.clone(), Some(&before)));
        *self.users.write() = Arc::new(now);
        self.generation.fetch_add(1, Ordering::AcqRel);
        self.close_forbidden(clients, pubsub);
    }

    /// Call after a client began to subscribe or monitor, with the generation that allowed it: a change of the users
    /// since then may have looked for such clients too early.
    pub fn recheck_listener(&self, allowed_in: u64, clients: &Clients, pubsub: &PubSub) {
        // Adds 0 instead of loading, to synchronise with `apply`: either this sees its new generation, or its search
        // for forbidden clients sees this one.
        if self.generation.fetch_add(0, Ordering::AcqRel) != allowed_in {
            self.close_forbidden(clients, pubsub);
        }
    }

    /// Closes the clients whose user is gone, or may not read what they listen to.
    fn close_forbidden(&self, clients: &Clients, pubsub: &PubSub) {
        let now = self.users();
        let close = |client: &Client| {
            match self.freshness.is_stale() {
                // What waits for it may have been published after it had lost the permission.
                true => client.kill(),
                false => client.close_after_replies(),
            }
            clients.remove(client.id);
        };
        for client in clients.all() {
            let UserName { name, id } = client.user();
            let monitors = client.monitors.load(Ordering::Relaxed);
            if now.get_by_id(&name, id).is_none_or(|user| monitors && !user.may_run("monitor")) {
                close(&client);
            }
        }
        let may_subscribe = |client: &Client, kind: Kind, channel: &[u8]| {
            let UserName { name, id } = client.user();
            let user = now.get_by_id(&name, id);
            let allows =
                |selector: &Selector| selector.allows_channel(channel, kind == Kind::Pattern);
            user.is_some_and(|user| user.selectors().iter().any(allows))
        };
        pubsub.clients_that(|client, kind, name| !may_subscribe(client, kind, name), close);
    }
}

/// The users that a standalone node has saved, if any.
fn read(record: &raft::NodeRecord) -> Result<UserList, AclError> {
    let bytes = record.get().users.clone().map(|users| users.0).unwrap_or_default();
    let saved = proto::Users::decode(bytes).map_err(AclError::Saved)?;
    Ok(UserList::of_message(&saved))
}

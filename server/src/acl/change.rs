//! Changes the users, and makes sure that every node applies the change.
//!
//! A change is acknowledged once every reachable node applies it (decision 0013). A node that was
//! away fetches the newest users before it accepts clients ([`heard`]).

use std::sync::{Arc, Weak};
use std::time::Duration;

use base::atomic_file::{self, Readers};
use cluster::meta::proto::meta_client::MetaClient;
use cluster::meta::proto::{self, ObeyRequest};
use cluster::topology::{Change, USERS_BYTES_MAX, UserList, UserRecord};
use prost::Message as _;
use raft::NodeId;
use routing::{ChangeError, TopologyCache};
use shard::DEFAULT_USER;

use super::configured::digest_of_password;
use super::{Acl, Configured, User};
use crate::config::Config;
use crate::node::Node;
use crate::shared_settings;

/// The file with a standalone node's users, in its data folder.
const FILE: &str = "users";

/// How often a change is retried because a concurrent change came first.
const ATTEMPTS_MAX: usize = 20;

/// How long to wait for the concurrent change to arrive before the retry.
const CONFLICT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long another node may take to apply the users. Far longer than it needs, because a node that
/// does not answer is assumed to be unreachable for clients as well.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// How often a node is asked: the first attempt may fail only because an old connection broke.
const APPLY_ATTEMPTS: usize = 2;

/// Pause before a request is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How long a starting node waits for the newest users before it uses the ones it has saved. It
/// takes this long only if the meta group has no quorum.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// A copy of the users that is being edited.
pub struct UsersDraft {
    list: UserList,
    /// Whether new users may use all channels (`acl-pubsub-default`).
    pub all_channels: bool,
}

impl UsersDraft {
    /// The user of that name.
    pub fn user(&self, name: &[u8]) -> Option<User> {
        let index = self.index_of(name).ok()?;
        Some(User::of_record(&self.list.users[index]))
    }

    /// A new user, not added yet.
    pub fn new_user(&self, name: &[u8]) -> User {
        User::new(name, self.list.version + 1, self.all_channels)
    }

    /// Adds a user, or replaces the one with that name.
    pub fn put(&mut self, user: &User) {
        let index = self.index_of(&user.name);
        let users = Arc::make_mut(&mut self.list.users);
        match index {
            Ok(index) => users[index] = user.to_record(),
            Err(index) => users.insert(index, user.to_record()),
        }
    }

    /// Deletes a user; returns whether it existed.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        let index = self.index_of(name);
        index.is_ok_and(|index| {
            Arc::make_mut(&mut self.list.users).remove(index);
            true
        })
    }

    /// Replaces all users by those of a configuration. Users that exist in both keep their connections.
    pub fn replace(&mut self, configured: &UserList) {
        let id_of = |user: &UserRecord| {
            let known = self.index_of(&user.name);
            known.map_or(self.list.version + 1, |index| self.list.users[index].id)
        };
        let users =
            configured.users.iter().map(|user| UserRecord { id: id_of(user), ..user.clone() });
        self.list.users = Arc::new(users.collect());
        configured.taken_in.iter().for_each(|digest| self.list.take_in(*digest));
    }

    /// Applies a node's configuration.
    fn apply_configuration(&mut self, configured: &Configured) {
        match &configured.password {
            Some(password) => set_password(self, password),
            None => self.replace(&configured.list),
        }
    }

    /// Records the digest of a configuration that is imported already.
    pub fn mark_imported(&mut self, digest: u64) {
        self.list.take_in(digest);
    }

    /// All users.
    pub fn records(&self) -> &[UserRecord] {
        &self.list.users
    }

    fn index_of(&self, name: &[u8]) -> Result<usize, usize> {
        self.list.users.binary_search_by(|known| known.name[..].cmp(name))
    }
}

/// Changes the users of the whole cluster, or of a standalone node. `edit` may be called again with
/// newer users, after a concurrent change. The error is the text of an error reply.
pub async fn change<T: Send + 'static>(
    node: &Arc<Node>,
    edit: impl Fn(&mut UsersDraft) -> Result<T, String> + Send + Sync + 'static,
) -> Result<T, String> {
    let made = node.acl.runtime.spawn(make_change(node.clone(), edit));
    made.await.unwrap_or_else(|_| Err("ERR the node is stopping".into()))
}

async fn make_change<T>(
    node: Arc<Node>,
    edit: impl Fn(&mut UsersDraft) -> Result<T, String> + Send + Sync,
) -> Result<T, String> {
    let _one = node.acl.changing.lock().await;
    for _ in 0..ATTEMPTS_MAX {
        let seen = node.acl.users().list.clone();
        let all_channels = node.config.settings.all_channels_by_default();
        let mut draft = UsersDraft { list: seen.clone(), all_channels };
        let answer = edit(&mut draft)?;
        if !node.router.is_clustered() {
            save_and_apply(&node, seen.version, draft.list).await?;
            return Ok(answer);
        }
        let wanted = Change::SetUsers { version: seen.version, users: draft.list };
        match node.router.meta().change(&wanted).await {
            Ok(epoch) => {
                wait_for_all_nodes(&node, epoch).await;
                return Ok(answer);
            }
            Err(ChangeError::Unavailable) => {
                return Err(format!("UNKNOWN {}", ChangeError::Unavailable));
            }
            Err(ChangeError::Refused(why)) => {
                // Either another change came first: then it arrives here, and the loop retries. Or
                // the change itself was refused: then nothing arrives, and the client gets the
                // reason.
                let mut changes = node.router.meta().topology.changes();
                let newer = changes.wait_for(|now| now.users().version > seen.version);
                let newer = tokio::time::timeout(CONFLICT_TIMEOUT, newer).await;
                let epoch =
                    newer.ok().and_then(|newer| newer.ok().map(|topology| topology.epoch()));
                node.acl.wait_until_applied(epoch.ok_or(format!("ERR {why}"))?).await;
            }
        }
    }
    Err("ERR the users were not changed: too many concurrent changes, try again".into())
}

/// Saves a standalone node's users to its file, then applies them.
async fn save_and_apply(node: &Node, seen: u64, users: UserList) -> Result<(), String> {
    if users.bytes() > USERS_BYTES_MAX {
        return Err(format!("ERR the users take more than {USERS_BYTES_MAX} bytes"));
    }
    let list = UserList { version: seen + 1, ..users };
    let bytes = list.to_message().encode_to_vec();
    if let Some(path) = node.acl.file.clone() {
        let write = move || atomic_file::write(&path, &bytes, Readers::Owner);
        let written = tokio::task::spawn_blocking(write).await;
        let written = written.map_err(|error| error.to_string())?;
        written.map_err(|error| format!("ERR cannot save the users: {error}"))?;
    }
    node.acl.apply(&list, None, &node.clients, &node.pubsub);
    Ok(())
}

/// Loads the users with which a node starts; the error is a message for the operator.
pub fn start(config: &Config, known: &TopologyCache) -> Result<Acl, String> {
    let configured = Configured::of(&config.settings)
        .map_err(|why| format!("cannot load the configured users: {why}"))?;
    if config.cluster.is_some() {
        return Ok(Acl::new(configured, known.now().users().clone(), None));
    }
    let file = config.data_dir.join(FILE);
    let saved = match std::fs::read(&file) {
        Ok(bytes) => proto::Users::decode(&*bytes).map_err(|error| error.to_string()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(proto::Users::default()),
        Err(error) => Err(error.to_string()),
    };
    // The node must not start without them: users that were deleted or restricted would get access
    // again.
    let saved =
        saved.map_err(|why| format!("cannot read the users from {}: {why}", file.display()))?;
    Ok(Acl::new(configured, UserList::of_message(&saved), Some(file)))
}

/// Waits until every node has applied the users and settings of this epoch, or is found to be unreachable.
pub async fn wait_for_all_nodes(node: &Node, epoch: u64) {
    node.acl.wait_until_applied(epoch).await;
    let topology = node.router.topology();
    let others = topology.replicas().map(|(_, replica)| replica.node_id);
    let others = others.filter(|id| *id != node.router.node_id());
    let asked = others.map(|id| async move {
        if let Err(why) = request_apply(node, id, epoch).await {
            tracing::warn!(
                node = id,
                "a node has not applied a change of users or settings yet: {why}"
            );
        }
    });
    futures::future::join_all(asked).await;
}

async fn request_apply(node: &Node, id: NodeId, epoch: u64) -> Result<(), String> {
    let mut why = String::new();
    for _ in 0..APPLY_ATTEMPTS {
        let mut client =
            MetaClient::new(node.router.peers().channel(id).ok_or("no address is known")?);
        let asked = client.obey(node.router.peers().identity().request(id, ObeyRequest { epoch }));
        match tokio::time::timeout(APPLY_TIMEOUT, asked).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(status)) => why = status.message().to_owned(),
            Err(_) => return Err("no answer in time".into()),
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Err(why)
}

impl Acl {
    /// Waits until this node has applied the users of this epoch or a later one.
    pub async fn wait_until_applied(&self, epoch: u64) {
        // The sender lives as long as this.
        let _ = self.applied_epoch.subscribe().wait_for(|applied| *applied >= epoch).await;
    }
}

/// Applies the users and settings that the meta group sends, as long as the node lives.
pub async fn follow(node: Weak<Node>) {
    let Some(mut changes) = node.upgrade().map(|node| node.router.meta().topology.changes()) else {
        return;
    };
    loop {
        let Some(node) = node.upgrade() else { return };
        let topology = changes.borrow_and_update().clone();
        if node.router.meta().topology.is_confirmed() {
            shared_settings::apply(&node, &topology);
            node.acl.applied_epoch.send_replace(topology.epoch());
        }
        drop(node);
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Called before a node accepts clients: fetches the newest users, and imports this node's
/// configuration if it was not imported before.
pub async fn sync_before_serving(node: &Arc<Node>) {
    if node.router.is_clustered() && !fetch_before_serving(node).await {
        return;
    }
    let configured = node.acl.configured.clone();
    let now = &node.acl.users().list;
    let Some(digest) = configured.list.taken_in.last().copied() else { return };
    if now.version == 0 {
        return;
    }
    if now.taken_in.contains(&digest) {
        if !is_in_force(&configured, now) {
            tracing::warn!("{}", not_in_force(&configured));
        }
        return;
    }
    let imported = change(node, move |draft| {
        if !draft.list.taken_in.contains(&digest) {
            draft.apply_configuration(&configured);
        }
        Ok(())
    });
    match imported.await {
        Ok(()) => tracing::info!("imported the users of this node's configuration"),
        Err(why) => tracing::error!("cannot import the users of this node's configuration: {why}"),
    }
}

/// Fetches the cluster's users and settings; returns whether the meta group has answered.
async fn fetch_before_serving(node: &Node) -> bool {
    let joins = node.config.cluster.as_ref().is_some_and(|cluster| !cluster.join.is_empty());
    while tokio::time::timeout(START_TIMEOUT, fetch_newest(node)).await.is_err() {
        // The file of a node that joins need not have the password.
        if !joins || node.router.meta().topology.is_from_cluster() {
            tracing::warn!(
                "the meta group does not answer: using the users that this node saved last"
            );
            return false;
        }
        tracing::warn!(
            "this node accepts no clients until it has the cluster's users and settings"
        );
    }
    if joins && node.shard.group().began_empty() {
        shared_settings::wait_for_password(node).await;
    }
    true
}

/// Whether the current users match this configuration.
fn is_in_force(configured: &Configured, now: &UserList) -> bool {
    let mut draft = UsersDraft { list: now.clone(), all_channels: false };
    draft.apply_configuration(configured);
    // Other versions may have written the same rules in other words.
    let users = |list: &UserList| -> Vec<User> { list.users.iter().map(User::of_record).collect() };
    users(&draft.list) == users(now)
}

/// The warning for a configuration that was imported before, but no longer matches because users
/// were changed since.
fn not_in_force(configured: &Configured) -> &'static str {
    match configured.password {
        Some(_) => {
            "the configured requirepass is not in force, since the default user's password was \
             changed later: CONFIG SET requirepass changes it"
        }
        None => {
            "the configured users are not in force, since users were changed later: ACL SETUSER changes them; if \
             they are in an aclfile, ACL LOAD applies it, and ACL SAVE writes the current users to it"
        }
    }
}

/// Fetches the newest users from the meta group. A node's saved copy may be outdated.
async fn fetch_newest(node: &Node) {
    let mut changes = node.router.meta().topology.changes();
    // The sender lives as long as the node.
    let _ = changes.wait_for(|_| node.router.meta().topology.is_confirmed()).await;
    loop {
        // Proposing the known users changes nothing, and is refused if they are outdated.
        let users = node.router.topology().users().clone();
        let no_change = Change::SetUsers { version: users.version, users };
        if let Ok(epoch) = node.router.meta().change(&no_change).await {
            return node.acl.wait_until_applied(epoch).await;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Sets the default user's only password, as `requirepass` does; empty: no password is needed.
pub fn set_password(draft: &mut UsersDraft, password: &str) {
    let mut user = draft.user(DEFAULT_USER).unwrap_or_else(|| User::default_user(""));
    user.set_only_password(password);
    draft.put(&user);
    draft.mark_imported(digest_of_password(password));
}

#[cfg(test)]
mod tests {
    use settings::Settings;

    use super::*;

    #[test]
    fn configured_users_are_in_force_until_they_are_changed() {
        let settings = Settings::default();
        settings.configure("requirepass", "one").unwrap();
        let configured = Configured::of(&settings).unwrap();
        let mut draft = UsersDraft { list: configured.list.clone(), all_channels: false };
        let other = draft.new_user(b"bo");
        draft.put(&other);
        assert!(
            is_in_force(&configured, &draft.list),
            "requirepass concerns only the default user"
        );
        let of_file = Configured { password: None, ..configured.clone() };
        assert!(!is_in_force(&of_file, &draft.list));
        set_password(&mut draft, "two");
        assert!(!is_in_force(&configured, &draft.list));
    }
}

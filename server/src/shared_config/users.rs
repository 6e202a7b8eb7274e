//! Changes the users. A node that was down fetches the newest users before it accepts clients.

use std::sync::Arc;
use std::time::Duration;

use base::long_work;
use cluster::topology::{Change, USERS_BYTES_MAX, UserList};
use futures::future::join_all;
use prost::Message as _;
use routing::ChangeError;
use routing::upgrade::recent_status;

use super::UpdateError;
use super::acknowledge::wait_for_all_nodes;
use crate::acl::{Configured, Freshness, UsersDraft, is_in_force};
use crate::node::Node;

/// How often a change is retried because a concurrent change came first.
const ATTEMPTS_MAX: usize = 20;

/// How long to wait for the concurrent change to arrive before the retry.
const CONFLICT_TIMEOUT: Duration = Duration::from_secs(2);

/// Pause before a request is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How long a starting node waits for the newest users before it uses the ones it has saved. It
/// takes this long only if the meta group has no quorum.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// Changes the users of the whole cluster, or of a standalone node. `edit` may be called again with
/// newer users, after a concurrent change.
pub async fn change_users<T: Send + 'static>(
    node: &Arc<Node>,
    edit: impl Fn(&mut UsersDraft) -> Result<T, UpdateError> + Send + Sync + 'static,
) -> Result<T, UpdateError> {
    let made = node.tasks.spawn_with_result(make_change(node.clone(), edit));
    made.await.unwrap_or_else(|_| Err(UpdateError::refused("the node is stopping")))
}

async fn make_change<T>(
    node: Arc<Node>,
    edit: impl Fn(&mut UsersDraft) -> Result<T, UpdateError> + Send + Sync,
) -> Result<T, UpdateError> {
    let _one = node.acl.changing.lock().await;
    for _ in 0..ATTEMPTS_MAX {
        let seen = node.acl.users().list.clone();
        let all_channels = node.config.settings.all_channels_by_default();
        let mut draft = UsersDraft { catalog: node.acl.catalog, list: seen.clone(), all_channels };
        let answer = long_work::run(|| edit(&mut draft))?;
        let bytes = draft.list.bytes();
        if bytes > USERS_BYTES_MAX {
            return Err(UpdateError::Refused(format!(
                "the users take {bytes} bytes, and {USERS_BYTES_MAX} is the limit"
            )));
        }
        if !node.mode().is_clustered() {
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
                return Err(UpdateError::Unknown(ChangeError::Unavailable.to_string()));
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
                node.acl.wait_until_applied(epoch.ok_or(UpdateError::Refused(why))?).await;
            }
        }
    }
    Err(UpdateError::refused("the users were not changed: too many concurrent changes, try again"))
}

/// Saves a standalone node's users in its record, then applies them.
async fn save_and_apply(node: &Node, seen: u64, users: UserList) -> Result<(), UpdateError> {
    let list = UserList { version: seen + 1, ..users };
    let bytes = list.to_message().encode_to_vec();
    let saved = node.record().save(|state| state.users = Some(bytes.into())).await;
    saved.map_err(|error| UpdateError::Refused(format!("cannot save the users: {error}")))?;
    node.acl.apply(&list, None, &node.clients, &node.pubsub);
    node.acl.blocked.recheck(node.acl.generation()).await;
    Ok(())
}

/// Called before a node accepts clients: fetches the newest users, and imports this node's
/// configuration if it was not imported before.
pub async fn sync_before_serving(node: &Arc<Node>) {
    if node.mode().is_clustered() && !fetch_before_serving(node).await {
        return;
    }
    let (configured, settings) = (&node.acl.configured, &node.config.settings);
    import(node, configured.clone()).await;
    let password = settings.password();
    if !password.is_empty() && !configured.keeps_password(node.acl.catalog, &password) {
        tracing::warn!(
            "requirepass is not in force, since the configured users include `default`: set its password there"
        );
    } else if settings.aclfile().is_some() && !configured.names_default {
        // It may have changed while the file has not.
        import(node, Configured::of_password(node.acl.catalog, password)).await;
    }
}

/// Imports a configuration, unless that was done before.
async fn import(node: &Arc<Node>, configured: Configured) {
    let is_clustered = node.mode().is_clustered();
    let now = &node.acl.users().list;
    let Some(digest) = configured.list.taken_in.last().copied() else { return };
    if now.version == 0 {
        return;
    }
    if now.taken_in.contains(&digest) {
        if !is_in_force(node.acl.catalog, &configured, now) {
            tracing::warn!("{}", not_in_force(&configured));
        }
        return;
    }
    let imported = change_users(node, move |draft| {
        if !draft.list.taken_in.contains(&digest) {
            draft.apply_configuration(&configured, is_clustered);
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
        wait_for_password(node).await;
    }
    true
}

/// Waits while this node needs no login, and another one does. A cluster with data from before 0.3.0 replicates its
/// password only after its feature level has risen.
async fn wait_for_password(node: &Node) {
    const CHECK_INTERVAL: Duration = Duration::from_secs(1);
    let mut has_said_why = false;
    while node.acl.users().default.is_open() {
        let others =
            node.router.close_nodes().into_iter().filter(|id| *id != node.router.node_id());
        let answers = join_all(others.map(|id| recent_status(&node.router, id))).await;
        let Some(other) = answers.into_iter().flatten().find(|status| status.needs_login) else {
            return;
        };
        if !std::mem::replace(&mut has_said_why, true) {
            tracing::error!(
                "node {} has a password, and this node accepts no clients without: add requirepass or the users to \
                 its file, or run `ringfort admin upgrade --finish`",
                other.node_id
            );
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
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

/// Fetches the users again whenever the process was stopped for a while. Its clients wait meanwhile.
pub async fn keep_fresh(node: Arc<Node>) {
    /// An election fits in. Without shard 0, the users cannot change.
    const FETCH_TIMEOUT: Duration = Duration::from_secs(1);
    let freshness = &node.acl.freshness;
    loop {
        // Taken first: the process may be stopped again at any moment, and then what it has fetched is old too.
        let mut fresh_at = raft::uptime();
        if freshness.note_lapse()
            && tokio::time::timeout(FETCH_TIMEOUT, fetch_newest(&node)).await.is_err()
        {
            fresh_at += FETCH_TIMEOUT;
            if raft::uptime() > fresh_at + Freshness::INTERVAL {
                continue;
            }
            tracing::warn!(
                "shard 0 does not answer after a pause of this node: it goes on with the users that it has"
            );
        }
        freshness.renew(fresh_at);
        base::tick(Freshness::INTERVAL).await;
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

//! Keeps the settings that belong to the cluster equal on this node: reports what its file says, applies what the meta
//! group has, and changes that for CONFIG SET. Decision 0036.
//!
//! The configured users are one of them, until users are changed for the first time (`acl`).

use std::sync::{Arc, Weak};
use std::time::Duration;

use cluster::meta::proto;
use cluster::topology::{Change, SharedSettings, Topology, UserList, Values};
use futures::future::join_all;
use parking_lot::Mutex;
use prost::Message as _;
use raft::Level;
use routing::upgrade::ask_status;
use routing::{ChangeError, UPGRADE_UNFINISHED};
use settings::shared::SHARED;
use settings::{Id, Settings};

use crate::acl;
use crate::node::Node;

/// The feature level from which the topology has settings.
const LEVEL: Level = 3;

/// The name of the configured users among the settings.
const USERS: &str = "users";

/// How often a change is tried when others come first, as they do when all nodes start at once.
const ATTEMPTS_MAX: usize = 50;

/// How long to wait for such a change to arrive, or for the meta group to reach its level.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Between attempts to report the file, and between checks whether the other nodes need a login.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// This node's side of the cluster's settings.
pub struct SharedSettingsState {
    /// What its file says.
    file: Mutex<Values>,
    /// The values that were last applied.
    applied: Mutex<Values>,
}

impl SharedSettingsState {
    /// Call it before any setting is changed. `users` are those of the configuration.
    pub fn new(settings: &Settings, users: &UserList) -> SharedSettingsState {
        let named = SHARED.into_iter().filter(|id| settings.is_configured(*id));
        let mut file: Values = named.map(|id| entry(settings, id)).collect();
        if !users.taken_in.is_empty() {
            file.insert(USERS.into(), users.to_message().encode_to_vec().into());
        }
        SharedSettingsState { applied: Mutex::new(file.clone()), file: Mutex::new(file) }
    }
}

fn entry(settings: &Settings, id: Id) -> (String, Arc<[u8]>) {
    (id.row().name.into(), settings.value(id).as_bytes().into())
}

/// The cluster's settings once it knows this node's file.
fn with_own_file(node: &Node, topology: &Topology) -> SharedSettings {
    // A node with data has run with its value, and is being upgraded. It must not get a limit that its data exceed.
    let has_run = !node.shard.group().began_empty();
    let bytes = |text: &[u8]| {
        str::from_utf8(text).ok()?.parse::<u64>().ok().map(|bytes| bytes.wrapping_sub(1))
    };
    let prevails = |name: &str, own: &[u8], in_force: &[u8]| {
        has_run && name == Id::Maxmemory.row().name && bytes(own) > bytes(in_force)
    };
    topology.settings().with_file(
        node.router.node_id(),
        &node.shared_settings.file.lock(),
        prevails,
    )
}

/// Applies the users and settings of a topology.
pub fn apply(node: &Node, topology: &Topology) {
    let (state, settings) = (&node.shared_settings, &node.config.settings);
    let mut applied = state.applied.lock();
    let mut values = state.file.lock().clone();
    values.extend(with_own_file(node, topology).values);
    for id in
        SHARED.into_iter().filter(|id| values.get(id.row().name) != applied.get(id.row().name))
    {
        let name = id.row().name;
        let value = values.get(name).map(|value| String::from_utf8_lossy(value).into_owned());
        let value = value.unwrap_or_else(|| settings.default_value(id));
        match settings.set(name, &value) {
            Ok(()) => tracing::info!("{name} is {value}, as in the whole cluster"),
            Err(why) => tracing::error!("cannot take the cluster's {name}: {why}"),
        }
        node.settings_changed();
    }
    let configured = values.get(USERS).and_then(|users| proto::Users::decode(&users[..]).ok());
    let configured = configured.map(|users| UserList::of_message(&users));
    node.acl.apply(topology.users(), configured.as_ref(), &node.clients, &node.pubsub);
    *applied = values;
}

/// Whether the meta group is known to take settings.
pub fn is_possible(node: &Node) -> bool {
    node.router.is_clustered()
        && (node.shard.group().level() >= LEVEL || node.router.topology().settings().version > 0)
}

/// Changes the cluster's settings, and returns the epoch after that.
async fn change(
    node: &Node,
    edit: impl Fn(&Topology) -> SharedSettings,
) -> Result<u64, ChangeError> {
    let mut refusal = ChangeError::Unavailable;
    for _ in 0..ATTEMPTS_MAX {
        let mut changes = node.router.meta().topology.changes();
        let topology = changes.borrow_and_update().clone();
        match node.router.meta().change(&Change::SetSettings(edit(&topology))).await {
            Ok(epoch) => return Ok(epoch),
            Err(ChangeError::Unavailable) => return Err(ChangeError::Unavailable),
            Err(refused) => refusal = refused,
        }
        // It is tried again in either case.
        let _ = tokio::time::timeout(RETRY_PAUSE, changes.changed()).await;
    }
    Err(refusal)
}

/// CONFIG SET has changed these settings here: changes them in the whole cluster. The error is the text of a reply.
pub async fn set(node: Arc<Node>, values: Values) -> Result<(), String> {
    let edit = |topology: &Topology| {
        let mut settings = with_own_file(&node, topology);
        settings.values.extend(values.clone());
        settings
    };
    match change(&node, edit).await {
        Ok(epoch) => acl::wait_for_all_nodes(&node, epoch).await,
        // As in earlier versions.
        Err(ChangeError::Refused(why)) if why == UPGRADE_UNFINISHED => {}
        Err(why) => {
            // This node returns to the cluster's values. If the change was made all the same, it arrives as any other.
            node.shared_settings.applied.lock().extend(values);
            apply(&node, &node.router.topology());
            return Err(format!("UNKNOWN the cluster's settings may not have been changed: {why}"));
        }
    }
    Ok(())
}

/// The present values of those of these settings that belong to the cluster.
pub fn present_values(settings: &Settings, names: &[String]) -> Values {
    let is_named = |id: &Id| names.iter().any(|name| name.eq_ignore_ascii_case(id.row().name));
    SHARED.into_iter().filter(is_named).map(|id| entry(settings, id)).collect()
}

/// CONFIG REWRITE has written the values in force to the file. They must not count as a change at the next start, when the
/// cluster may have others.
pub fn file_was_rewritten(node: &Arc<Node>) {
    if !node.router.is_clustered() {
        return;
    }
    let (settings, mut file) = (&node.config.settings, node.shared_settings.file.lock());
    for id in SHARED {
        if file.contains_key(id.row().name) || settings.value(id) != settings.default_value(id) {
            file.extend([entry(settings, id)]);
        }
    }
    node.acl.runtime.spawn(keep_reporting_file(Arc::downgrade(node)));
}

/// Tells the cluster what this node's file says, if that is news and possible. Returns whether the cluster knows it.
pub async fn report_file(node: &Node) -> bool {
    let topology = node.router.topology();
    if !node.router.meta().topology.is_confirmed() {
        return false;
    }
    if with_own_file(node, &topology).says(topology.settings()) {
        return true;
    }
    if !is_possible(node) {
        return false;
    }
    let reported = change(node, |topology| with_own_file(node, topology)).await;
    reported.inspect_err(|why| tracing::debug!("the file is not reported yet: {why}")).is_ok()
}

/// The same until the cluster knows it. Then names the values in the file that are not in force.
pub async fn keep_reporting_file(node: Weak<Node>) {
    loop {
        let Some(node) = node.upgrade() else { return };
        if report_file(&node).await {
            let in_force = with_own_file(&node, &node.router.topology()).values;
            let file = node.shared_settings.file.lock().clone();
            for (name, _) in
                file.iter().filter(|(name, own)| in_force.get(*name).is_some_and(|now| now != *own))
            {
                let what = if name == USERS { "password or users" } else { name };
                tracing::warn!("the cluster's {what} is in force, not that of this node's file");
            }
            return;
        }
        drop(node);
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Waits while this node would let everybody in, and another one does not. That lasts only in a cluster whose upgrade is
/// not finished, which cannot pass its password on.
pub async fn wait_for_password(node: &Node) {
    let mut has_said_why = false;
    while node.acl.users().default.is_open() {
        let topology = node.router.topology();
        let others = topology.replicas().map(|(_, replica)| replica.node_id);
        let others = others.filter(|id| *id != node.router.node_id());
        let answers = join_all(others.map(|id| ask_status(&node.router, id))).await;
        let Some(other) = answers.into_iter().flatten().find(|status| status.needs_login) else {
            return;
        };
        if !std::mem::replace(&mut has_said_why, true) {
            tracing::error!(
                "node {} has a password, and this node accepts no clients without: add requirepass or the users to its \
                 file, or run `ringfort admin upgrade --finish`",
                other.node_id
            );
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

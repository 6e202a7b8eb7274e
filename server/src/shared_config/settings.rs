//! Keeps the cluster's settings equal on this node: reports the values in its file, applies those of the meta group,
//! and changes them for CONFIG SET. Decision 0036.
//!
//! The configured users count as one of these settings until users are changed for the first time.

use std::sync::Arc;
use std::time::Duration;

use cluster::meta::proto;
use cluster::topology::{Change, SharedSettings, Topology, UserList, Values};
use prost::Message as _;
use routing::{ChangeError, UPGRADE_UNFINISHED};
use settings::shared::SHARED;
use settings::{Id, Settings};

use super::UpdateError;
use super::acknowledge::wait_for_all_nodes;
use crate::legacy;
use crate::node::Node;
use crate::node::shared_settings::{USERS, entry};

/// How often a change is tried after conflicts, which are common when all nodes start at once.
const ATTEMPTS_MAX: usize = 50;

/// How long to wait for the conflicting change to arrive, or for the meta group to reach its level.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Between attempts to report the file.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The cluster's settings once it knows this node's file.
fn with_own_file(node: &Node, topology: &Topology) -> SharedSettings {
    let prevails = |name: &str, own: &[u8], in_force: &[u8]| {
        legacy::own_setting_prevails(node, name, own, in_force)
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

/// CONFIG SET has changed these settings here: changes them in the whole cluster.
pub async fn set(node: Arc<Node>, values: Values) -> Result<(), UpdateError> {
    let edit = |topology: &Topology| {
        let mut settings = with_own_file(&node, topology);
        settings.values.extend(values.clone());
        settings
    };
    match change(&node, edit).await {
        Ok(epoch) => wait_for_all_nodes(&node, epoch).await,
        // Until the upgrade is finished, the setting changes on this node only.
        Err(ChangeError::Refused(why)) if why == UPGRADE_UNFINISHED => {}
        Err(why) => {
            // This node returns to the cluster's values. If the change was made after all, it arrives like any other.
            node.shared_settings.applied.lock().extend(values);
            apply(&node, &node.router.topology());
            return Err(UpdateError::Unknown(format!(
                "the cluster's settings may not have been changed: {why}"
            )));
        }
    }
    Ok(())
}

/// The current values of the named settings, as far as they belong to the cluster.
pub fn current_values(settings: &Settings, names: &[String]) -> Values {
    let is_named = |id: &Id| names.iter().any(|name| name.eq_ignore_ascii_case(id.row().name));
    SHARED.into_iter().filter(is_named).map(|id| entry(settings, id)).collect()
}

/// CONFIG REWRITE has written the values in force to the file. They must not count as a change at the next start,
/// when the cluster may have others.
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
    node.tasks.spawn(keep_reporting_file(node.clone()));
}

/// Tells the cluster what this node's file says, unless it knows that already. Returns whether the cluster knows it.
pub async fn report_file(node: &Node) -> bool {
    let topology = node.router.topology();
    if !node.router.meta().topology.is_confirmed() {
        return false;
    }
    if with_own_file(node, &topology).says(topology.settings()) {
        return true;
    }
    if !legacy::can_share_settings(node) {
        return false;
    }
    let reported = change(node, |topology| with_own_file(node, topology)).await;
    reported.inspect_err(|why| tracing::debug!("the file is not reported yet: {why}")).is_ok()
}

/// Reports the file until the cluster knows it. Then warns about the values in the file that are not in force.
pub async fn keep_reporting_file(node: Arc<Node>) {
    while !report_file(&node).await {
        tokio::time::sleep(REPORT_INTERVAL).await;
    }
    let in_force = with_own_file(&node, &node.router.topology()).values;
    let file = node.shared_settings.file.lock().clone();
    for (name, _) in
        file.iter().filter(|(name, own)| in_force.get(*name).is_some_and(|now| now != *own))
    {
        let what = if name == USERS { "password or users" } else { name };
        tracing::warn!("the cluster's {what} is in force, not that of this node's file");
    }
}

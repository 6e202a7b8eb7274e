//! Keeps the cluster's settings equal on this node: reports the values in its file, applies those of the meta group,
//! and changes them for CONFIG SET. Decision 0036.
//!
//! The configured users count as one of these settings until users are changed for the first time.

use std::sync::Arc;
use std::time::Duration;

use base::level;
use cluster::admin::proto::NodeSetting;
use cluster::fleet::Fleet;
use cluster::meta::proto;
use cluster::topology::{Change, SharedSettings, Topology, UserList, Values};
use futures::future::join_all;
use prost::Message as _;
use routing::upgrade::ask_status;
use routing::{ChangeError, UPGRADE_UNFINISHED};
use settings::shared::{Texts, shared};
use settings::{CheckedValues, Id, Scope, Settings};

use super::acknowledge::wait_for_all_nodes;
use super::{UpdateError, saved};
use crate::node::Node;
use crate::node::shared_settings::{USERS, entry, own_values};
use crate::process::log;

/// How often a change is tried after conflicts, which are common when all nodes start at once.
const ATTEMPTS_MAX: usize = 50;

/// How long to wait for the conflicting change to arrive, or for the meta group to reach its level.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Between attempts to report the file.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Bytes of a value that machines save. Every node receives them with each change of the topology.
const SAVED_BYTES_MAX: usize = 4_096;

/// Whether a value in this node's file replaces the cluster's. A node with data from before 0.3.0 has run with its own
/// `maxmemory`, and must not get a limit that its data exceed.
fn own_setting_prevails(node: &Node, name: &str, own: &[u8], in_force: &[u8]) -> bool {
    // 0 means no limit, and wraps to the highest one.
    let limit = |text: &[u8]| {
        str::from_utf8(text).ok()?.parse::<u64>().ok().map(|bytes| bytes.wrapping_sub(1))
    };
    !node.shard.group().began_empty()
        && name == settings::Id::Maxmemory.row().name
        && limit(own) > limit(in_force)
}

/// The cluster's settings once it knows this node's file.
fn with_own_file(node: &Node, topology: &Topology) -> SharedSettings {
    let prevails =
        |name: &str, own: &[u8], in_force: &[u8]| own_setting_prevails(node, name, own, in_force);
    let (own, before) = (node.router.node_id(), topology.settings());
    if node.router.is_gateway() {
        // The cluster would never forget its file.
        return before.clone();
    }
    let mut next = before.with_file(own, &node.shared_settings.file.lock(), prevails);
    let Some(fleet) = topology.fleet() else {
        if node.mode().is_single_redis() {
            saved::note_file(&mut next.values, own, &node.shared_settings.configured.lock());
            saved::forget(&mut next.values, |id| topology.has_removed(id));
        }
        return next;
    };
    let flags = machine_flags(node, fleet);
    // Nobody edits a machine's files. One differs from the last only by a flag, or since 0.3.0 has rewritten that.
    for name in shared().map(|id| id.row().name) {
        let counts = flags.contains_key(name) || saved::had_flag(&before.values, own, name);
        if let Some(in_force) = before.values.get(name).filter(|_| !counts) {
            next.values.insert(name.into(), in_force.clone());
        }
    }
    saved::note_flags(&mut next.values, own, &flags);
    saved::forget(&mut next.values, |id| topology.has_removed(id));
    next
}

/// The live settings in a machine's file that are not those of `ringfort admin init`.
fn machine_flags(node: &Node, fleet: &Fleet) -> Texts {
    let of_init = Settings::default();
    for (name, value) in &fleet.settings {
        // Only `rename-command` fails, which is no setting.
        let _ = of_init.configure(name, value);
    }
    let (of_init, mut flags) =
        (of_init.live_configured(), node.shared_settings.configured.lock().clone());
    flags.retain(|name, value| of_init.get(name) != Some(value));
    flags
}

/// Applies the users and settings of a topology.
pub fn apply(node: &Node, topology: &Topology) {
    let (state, settings) = (&node.shared_settings, &node.config.settings);
    let mut applied = state.applied.lock();
    let mut values = state.file.lock().clone();
    values.extend(with_own_file(node, topology).values);
    for id in shared().filter(|id| values.get(id.row().name) != applied.get(id.row().name)) {
        take(node, id.row().name, values.get(id.row().name), &settings.default_value(id));
    }
    if topology.fleet().is_some() || node.mode().is_single_redis() {
        for (name, at_start) in state.at_start.lock().iter() {
            let [before, now] =
                [&*applied, &values].map(|all| saved::value(all, node.router.node_id(), name));
            if before != now {
                take(node, name, now, at_start);
            }
        }
    }
    if node.router.is_gateway() {
        settings.forward_anyway(topology.shards().len() == 1);
        node.notifications.channels_moved(|_| true);
    }
    let configured = values.get(USERS).and_then(|users| proto::Users::decode(&users[..]).ok());
    let configured = configured.map(|users| UserList::of_message(&users));
    node.acl.apply(topology.users(), configured.as_ref(), &node.clients, &node.pubsub);
    *applied = values;
}

/// Sets one setting to the cluster's value, or to `otherwise`.
fn take(node: &Node, name: &str, value: Option<&Arc<[u8]>>, otherwise: &str) {
    let value = value.map_or(otherwise.into(), |value| String::from_utf8_lossy(value));
    match node.config.settings.check(&[(name, &value)]) {
        Ok(checked) => {
            tracing::info!("{name} is {value}, as the cluster has it");
            apply_here(node, checked);
        }
        Err(why) => tracing::error!("cannot take the cluster's {name}: {why}"),
    }
}

/// Puts values in force on this node.
pub fn apply_here(node: &Node, values: CheckedValues) {
    if let Some(level) = values.text("loglevel") {
        log::set_level(level);
    }
    node.config.settings.apply(values);
    node.settings_changed();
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
    shared().filter(is_named).map(|id| entry(settings, id)).collect()
}

/// CONFIG SET at a single Redis has changed these settings of all nodes that answer: saves them for the others, and for
/// new ones.
pub async fn keep(node: Arc<Node>, names: Vec<String>) -> Result<(), UpdateError> {
    let (own, mut changed) = (node.router.node_id(), own_values(&node.config.settings));
    let is_named = |name: &str| names.iter().any(|named| named.eq_ignore_ascii_case(name));
    changed.retain(|name, _| saved::is_common(name) && Settings::names_of(name).any(is_named));
    if let Some((name, _)) = changed.iter().find(|(_, value)| value.len() > SAVED_BYTES_MAX) {
        let why = format!(
            "'{name}' has more than {SAVED_BYTES_MAX} bytes, so a restart forgets it: shorten it"
        );
        return Err(UpdateError::Refused(why));
    }
    let edit = |topology: &Topology| {
        let nodes: Vec<_> = topology.replicas().map(|(_, replica)| replica.node_id).collect();
        let mut next = with_own_file(&node, topology);
        saved::save(&mut next.values, own, &changed, &nodes, true);
        next
    };
    // A node of 0.3.0 ignores what is saved.
    if changed.is_empty() || node.shard.group().level() < level::INCARNATIONS {
        return Ok(());
    }
    let unknown = |why| {
        UpdateError::Unknown(format!("nodes that are down or new may lack the settings: {why}"))
    };
    let epoch = change(&node, edit).await.map_err(unknown)?;
    // Those who answer have the values already.
    let silence_max = node.pubsub.post.silence_max();
    let _ = tokio::time::timeout(silence_max, wait_for_all_nodes(&node, epoch)).await;
    Ok(())
}

/// CONFIG REWRITE on a machine: saves the values that a restart would change.
pub async fn save(node: Arc<Node>) -> Result<(), UpdateError> {
    let (own, settings) = (node.router.node_id(), &node.config.settings);
    let applied = node.shared_settings.applied.lock().clone();
    let at_start = node.shared_settings.at_start.lock().clone();
    let mut changed = own_values(settings);
    changed.retain(|name, now| match saved::value(&applied, own, name) {
        Some(saved) => **saved != *now.as_bytes(),
        None => at_start.get(name) != Some(now),
    });
    if settings.mode().is_single_redis() {
        add_unsaved_of_others(&node, &mut changed).await?;
    }
    if changed.is_empty() {
        return Ok(());
    } else if let Some((name, _)) = changed.iter().find(|(_, value)| value.len() > SAVED_BYTES_MAX)
    {
        return Err(UpdateError::Refused(format!(
            "Rewriting config file: '{name}' has more than {SAVED_BYTES_MAX} bytes: shorten it"
        )));
    }
    let edit = |topology: &Topology| {
        let nodes: Vec<_> = topology.replicas().map(|(_, replica)| replica.node_id).collect();
        let mut next = with_own_file(&node, topology);
        saved::save(&mut next.values, own, &changed, &nodes, settings.mode().is_single_redis());
        next
    };
    let unknown =
        |why| UpdateError::Unknown(format!("the settings may not have been saved: {why}"));
    wait_for_all_nodes(&node, change(&node, edit).await.map_err(unknown)?).await;
    Ok(())
}

/// Adds the values that only another node would lose at a restart. Fails if this node lacks one of them: it has
/// restarted since CONFIG SET, or was down.
async fn add_unsaved_of_others(node: &Node, changed: &mut Texts) -> Result<(), UpdateError> {
    let (own, topology) = (node.router.node_id(), node.router.topology());
    let (values, at_start) =
        (&topology.settings().values, node.shared_settings.at_start.lock().clone());
    let others = topology.replicas().map(|(_, replica)| replica.node_id).filter(|id| *id != own);
    let asked =
        others.map(|id| tokio::time::timeout(REPORT_INTERVAL, ask_status(&node.router, id)));
    let answers = join_all(asked).await.into_iter().flatten().flatten();
    let here = own_values(&node.config.settings);
    // An older version ignores what is saved.
    for other in answers.filter(|other| other.ready && other.level_max >= level::INCARNATIONS) {
        for NodeSetting { name, value, .. } in &other.settings {
            // Each machine's limit of open files lowers `maxclients`.
            let is_common =
                !saved::had_flag(values, own, name) && name != Id::Maxclients.row().name;
            let Some(usual) = at_start.get(&**name).filter(|_| is_common) else { continue };
            let after_restart =
                saved::value(values, other.node_id, name).map_or(usual.as_bytes(), |saved| saved);
            if after_restart != value.as_bytes() && here.get(&**name) == Some(value) {
                changed.extend(
                    here.get_key_value(&**name).map(|(name, value)| (*name, value.clone())),
                );
            } else if after_restart != value.as_bytes() && !changed.contains_key(&**name) {
                return Err(UpdateError::Refused(format!(
                    "Rewriting config file: node {} has another '{name}' than this one: repeat its CONFIG SET first",
                    other.node_id
                )));
            }
        }
    }
    Ok(())
}

/// CONFIG REWRITE has written the values in force to the file. They must not count as a change at the next start,
/// when the cluster may have others. Nor must those of the command line, which will override the file again.
pub async fn file_was_rewritten(node: &Arc<Node>) {
    if !node.mode().is_clustered() {
        return;
    }
    let (settings, overridden) = (&node.config.settings, &node.config.startup.overridden);
    for id in shared().filter(|id| !overridden.contains(id.row().name)) {
        let mut file = node.shared_settings.file.lock();
        if file.contains_key(id.row().name) || settings.value(id) != settings.default_value(id) {
            file.extend([entry(settings, id)]);
        }
    }
    let changed = [Scope::Replicas, Scope::Access].map(|scope| settings.changed(scope));
    let mut written = own_values(settings);
    written.retain(|name, _| {
        !overridden.contains(*name) && changed.iter().any(|it| it.contains_key(name))
    });
    node.shared_settings.configured.lock().extend(written);
    let reported = node.tasks.spawn_with_result(keep_reporting_file(node.clone()));
    // Without a quorum of shard 0 the report follows later.
    let _ = tokio::time::timeout(REPORT_INTERVAL, reported).await;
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

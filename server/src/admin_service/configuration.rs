//! The users and the cluster's settings, as a backup has them.

use std::sync::Arc;

use cluster::admin::proto::{Configuration, NodeSetting};
use cluster::meta::proto::Users;
use cluster::topology::UserList;
use prost::Message;
use settings::shared::{SHARED, is_shared};

use crate::node::Node;
use crate::{acl, shared_settings};

/// What is in force.
pub(super) fn get(node: &Node) -> Configuration {
    let settings = &node.config.settings;
    let settings = SHARED.map(|id| {
        let value = settings.value(id);
        let is_default = value == settings.default_value(id);
        NodeSetting { name: id.row().name.into(), value, is_default }
    });
    let users = node.acl.users().list.to_message().encode_to_vec().into();
    Configuration { users, settings: settings.into() }
}

/// Puts it in force, except for settings that had their defaults. The error is a sentence.
pub(super) async fn set(node: &Arc<Node>, wanted: Configuration) -> Result<(), String> {
    if !wanted.users.is_empty() {
        let users = Users::decode(wanted.users)
            .map_err(|error| format!("the users are damaged: {error}"))?;
        let users = UserList::of_message(&users);
        acl::change(node, move |draft| {
            draft.replace(&users);
            Ok(())
        })
        .await?;
    }
    let mut names = Vec::new();
    for NodeSetting { name, value, is_default } in wanted.settings {
        if is_shared(&name) && !is_default {
            node.config.settings.set(&name, &value).map_err(|why| format!("{name}: {why}"))?;
            names.push(name);
        }
    }
    node.settings_changed();
    if names.is_empty() || !node.router.is_clustered() {
        return Ok(());
    }
    if !shared_settings::is_possible(node) {
        return Err("only one node has the settings, since the upgrade is not finished".into());
    }
    shared_settings::set(
        node.clone(),
        shared_settings::present_values(&node.config.settings, &names),
    )
    .await
}

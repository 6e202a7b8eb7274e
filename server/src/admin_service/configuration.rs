//! The users and the cluster's settings, as a backup has them.

use std::sync::Arc;

use cluster::admin::proto::{Configuration, NodeSetting};
use cluster::meta::proto::Users;
use cluster::topology::UserList;
use prost::Message;
use settings::shared::{is_shared, shared};
use tonic::Status;

use crate::node::Node;
use crate::shared_config::{self, settings as shared_settings};

/// The users and settings in force.
pub(super) fn get(node: &Node) -> Configuration {
    let settings = &node.config.settings;
    let settings = shared().map(|id| {
        let value = settings.value(id);
        let is_default = value == settings.default_value(id);
        NodeSetting { name: id.row().name.into(), value, is_default }
    });
    let users = node.acl.users().list.to_message().encode_to_vec().into();
    Configuration { users, settings: settings.collect() }
}

/// Applies them, except for settings that had their defaults.
pub(super) async fn set(node: &Arc<Node>, wanted: Configuration) -> Result<(), Status> {
    if !wanted.users.is_empty() {
        let users = Users::decode(wanted.users)
            .map_err(|error| refused(format!("the users are damaged: {error}")))?;
        let users = UserList::of_message(&users);
        shared_config::change_users(node, move |draft| {
            draft.replace(&users);
            Ok(())
        })
        .await
        .map_err(refused)?;
    }
    let mut names = Vec::new();
    for NodeSetting { name, value, is_default } in wanted.settings {
        if is_shared(&name) && !is_default {
            node.config
                .settings
                .set(&name, &value)
                .map_err(|why| refused(format!("{name}: {why}")))?;
            names.push(name);
        }
    }
    node.settings_changed();
    if names.is_empty() || !node.mode().is_clustered() {
        return Ok(());
    }
    shared_settings::set(
        node.clone(),
        shared_settings::current_values(&node.config.settings, &names),
    )
    .await
    .map_err(refused)
}

fn refused(why: impl ToString) -> Status {
    Status::failed_precondition(why.to_string())
}

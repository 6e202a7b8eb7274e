//! What this node knows of the settings that belong to the cluster. `shared_config` keeps them equal on all nodes.

use std::sync::Arc;

use cluster::topology::{UserList, Values};
use parking_lot::Mutex;
use prost::Message as _;
use settings::shared::SHARED;
use settings::{Id, Settings};

/// The name of the configured users among the settings.
pub const USERS: &str = "users";

/// This node's side of the cluster's settings.
pub struct SharedSettingsState {
    /// What its file says.
    pub file: Mutex<Values>,
    /// The values that were last applied.
    pub applied: Mutex<Values>,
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

/// The name and the current value of a setting.
pub fn entry(settings: &Settings, id: Id) -> (String, Arc<[u8]>) {
    (id.row().name.into(), settings.value(id).as_bytes().into())
}

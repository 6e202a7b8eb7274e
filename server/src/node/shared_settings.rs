//! What this node knows of the settings that belong to the cluster. `shared_config` keeps them equal on all nodes.

use std::sync::Arc;

use cluster::topology::{UserList, Values};
use parking_lot::Mutex;
use prost::Message as _;
use settings::shared::{Texts, is_shared, shared};
use settings::{Id, Settings};

/// The name of the configured users among the settings.
pub const USERS: &str = "users";

/// This node's side of the cluster's settings.
pub struct SharedSettingsState {
    /// What its file says.
    pub file: Mutex<Values>,
    /// The values that were last applied.
    pub applied: Mutex<Values>,
    /// The values that a restart gives to the node's own live settings, unless others were saved.
    pub at_start: Mutex<Texts>,
    /// The live settings that its configuration names.
    pub configured: Mutex<Texts>,
}

impl SharedSettingsState {
    /// Call it before any setting is changed. `users` are those of the configuration.
    pub fn new(settings: &Settings, users: &UserList) -> SharedSettingsState {
        let named = shared().filter(|id| settings.is_configured(*id));
        let mut file: Values = named.map(|id| entry(settings, id)).collect();
        if !users.taken_in.is_empty() {
            file.insert(USERS.into(), users.to_message().encode_to_vec().into());
        }
        SharedSettingsState {
            applied: Mutex::new(file.clone()),
            file: Mutex::new(file),
            at_start: Mutex::new(own_values(settings)),
            configured: Mutex::new(settings.live_configured()),
        }
    }

    /// A standalone node has grown: the cluster has its settings, and its file no longer counts.
    pub fn forget_configuration(&self, settings: &Settings) {
        self.file.lock().clear();
        self.configured.lock().clear();
        *self.at_start.lock() = own_values(settings);
    }
}

/// The name and the current value of a setting.
pub fn entry(settings: &Settings, id: Id) -> (String, Arc<[u8]>) {
    (id.row().name.into(), settings.value(id).as_bytes().into())
}

/// The current values of the live settings that do not belong to the cluster.
pub fn own_values(settings: &Settings) -> Texts {
    settings.live().into_iter().filter(|(name, _)| !is_shared(name)).collect()
}

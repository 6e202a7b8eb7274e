//! The users and the settings that belong to the whole cluster: changes them through the meta group, and applies what
//! the meta group sends. A standalone node keeps its users in a file.

mod acknowledge;
mod saved;
pub mod settings;
mod users;

use std::sync::Arc;

use cluster::topology::Topology;
use resp::Reply;

pub use self::acknowledge::configure_all;
pub use self::saved::is_common;
pub use self::users::{change_users, keep_fresh, sync_before_serving};
use crate::node::Node;

/// Why users or settings were not changed. Its text is that of the error reply.
#[derive(Debug, thiserror::Error)]
pub enum UpdateError {
    /// Nothing has changed.
    #[error("ERR {0}")]
    Refused(String),
    /// The change may have been made: the client has to check, or to repeat it.
    #[error("UNKNOWN {0}")]
    Unknown(String),
}

impl UpdateError {
    /// A refusal for this reason.
    pub fn refused(why: impl ToString) -> UpdateError {
        UpdateError::Refused(why.to_string())
    }
}

impl From<UpdateError> for Reply<'static> {
    fn from(error: UpdateError) -> Reply<'static> {
        Reply::Error(error.to_string().into())
    }
}

/// Applies the users and settings that the meta group sends.
pub async fn follow(node: Arc<Node>) {
    let mut changes = node.router.meta().topology.changes();
    let mut applied: Option<Arc<Topology>> = None;
    loop {
        let topology = changes.borrow_and_update().clone();
        if node.router.meta().topology.is_confirmed() {
            // Most changes only move slots.
            if applied
                .replace(topology.clone())
                .is_none_or(|it| !it.differs_only_in_slots(&topology))
            {
                settings::apply(&node, &topology);
            }
            node.acl.blocked.recheck(node.acl.generation()).await;
            node.acl.applied_epoch.send_replace(topology.epoch());
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

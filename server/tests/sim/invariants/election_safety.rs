//! At most one leader is elected in a term.

use std::collections::BTreeMap;

use raft::GroupId;

use super::Host;

/// Every leader that was ever observed.
#[derive(Default)]
pub(super) struct Leaders(BTreeMap<(GroupId, u64), Host>);

impl Leaders {
    pub(super) fn check(&mut self, group: GroupId, term: u64, host: Host) -> Result<(), String> {
        let leader = *self.0.entry((group, term)).or_insert(host);
        if leader == host {
            return Ok(());
        }
        let (one, other) = (leader + 1, host + 1);
        Err(format!(
            "election safety: nodes {one} and {other} both lead group {group} in term {term}"
        ))
    }

    pub(super) fn count(&self) -> u64 {
        self.0.len() as u64
    }
}

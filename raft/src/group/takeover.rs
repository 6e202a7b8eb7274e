//! Makes the survivor of a group that has lost its majority the only member. Decision 0042.
//!
//! This breaks Raft's rules on purpose: what only the lost replicas had committed is gone. They must never be heard
//! again, which [`Identity::give_up`](crate::Identity::give_up) sees to.

use std::io;

use openraft::EntryPayload;

use super::GroupOptions;
use super::standalone::{commit_alone, last_entry, membership};
use crate::log::GroupLog;
use crate::state_machine::StateMachine;

/// The lost replicas may have had terms that the survivor never saw. Its own entries must be later than all of theirs.
const TERMS_SKIPPED: u64 = 1 << 16;

/// Commits everything in the log, and then a membership of this node alone. Called before Raft starts.
pub(super) async fn take_over(
    options: &GroupOptions,
    log: &mut GroupLog,
    machine: &mut StateMachine,
) -> io::Result<()> {
    let mut alone = options.clone();
    alone.members.retain(|(node, _)| *node == options.node);
    // A replica of shard 0 may have data before it has anything of the meta group, which it then forms.
    let Some(last) = last_entry(log, machine)? else { return Ok(()) };
    let members = EntryPayload::Membership(membership(&alone));
    commit_alone(options.node, log, (last, TERMS_SKIPPED), members).await?;
    tracing::warn!(
        group = options.group,
        after = last.index,
        "this replica continues its group alone"
    );
    machine.catch_up(log).await
}

//! The guarantees that a run has to keep, some at every moment and some as a whole. One file for each.

mod acknowledged_writes;
mod comparisons;
mod convergence;
mod election_safety;
pub mod expiry;
mod leader_completeness;
mod linearizability;
mod log_matching;
mod one_owner;
mod reasons;
mod reply_order;
mod state_machine_safety;

use std::collections::BTreeMap;
use std::sync::Arc;

use raft::sim::LogEntry;
use raft::{Group, GroupId, Storage};

use super::history::History;
use super::net::Host;
use ringfort::node::Node;

pub use convergence::differences;
pub use reasons::is_refusal;

/// A replica of a group as it is now.
pub struct ReplicaView<'a> {
    /// Its machine.
    pub host: Host,
    /// The group.
    pub group: GroupId,
    /// Its term.
    pub term: u64,
    /// The last entry that it knows to be committed.
    pub committed: u64,
    /// Its log, or the part that may have changed since the last check.
    pub entries: &'a [LogEntry],
}

/// What was observed so far, for the checks.
#[derive(Default)]
pub struct Invariants {
    elections: election_safety::Leaders,
    logs: log_matching::Entries,
    committed: state_machine_safety::Committed,
    completeness: leader_completeness::Checked,
    comparisons: comparisons::Comparisons,
    /// How far each replica's log was checked, and the number of its process at that time.
    checked: BTreeMap<(Host, GroupId), (u64, u64)>,
    /// Counts that show how much there was to check.
    pub seen: Seen,
}

/// How much was checked.
#[derive(Clone, Copy, Debug, Default)]
pub struct Seen {
    /// Checks of a replica.
    pub looks: u64,
    /// Leaders elected.
    pub leaders: u64,
    /// Entries committed.
    pub entries: u64,
    /// Replicas whose data were compared with the others'.
    pub compared: u64,
}

impl Invariants {
    /// Checks only who leads, which is cheap enough for every step of a node.
    pub fn look_at_leader(&mut self, host: Host, node: &Node) -> Result<(), String> {
        groups(node).try_for_each(|group| {
            if !group.leads() {
                return Ok(());
            }
            self.elections.check(group.id(), group.term(), host)
        })
    }

    /// Checks a node's groups and logs.
    pub fn look(
        &mut self,
        host: Host,
        life: u64,
        node: &Arc<Node>,
        storage: &Storage,
    ) -> Result<(), String> {
        for group in groups(node) {
            let status = group.status();
            let leads = group.leads() && group.term() == status.term;
            let is_new = leads && self.completeness.is_new(group.id(), status.term);
            let checked = self.checked.entry((host, group.id())).or_default();
            // The whole log is checked for a new leader and for a new process.
            let from = if is_new || checked.0 != life { 0 } else { checked.1 };
            let entries = storage
                .log_entries(group.id(), from)
                .map_err(|error| format!("the log of node {} cannot be read: {error}", host + 1))?;
            *checked = (life, status.committed);
            let view = ReplicaView {
                host,
                group: group.id(),
                term: status.term,
                committed: status.committed,
                entries: &entries,
            };
            self.logs.check(&view)?;
            self.committed.check(&view)?;
            if is_new {
                self.completeness.check(&view, &self.committed)?;
            }
            self.seen.looks += 1;
        }
        self.comparisons.record(host, life, node);
        self.seen.compared = self.comparisons.count();
        self.seen.leaders = self.elections.count();
        self.seen.entries = self.committed.count();
        Ok(())
    }

    /// Checks why a server ended by itself.
    pub fn look_at_end(&mut self, host: Host, why: &str) -> Result<(), String> {
        self.comparisons.record_end(why);
        reasons::check(host, why)
    }

    /// Checks the results of the replicas' own comparisons.
    pub fn judge_comparisons(&self) -> Result<(), String> {
        self.comparisons.check()
    }

    /// Checks that no two shards serve the same slot.
    pub fn look_at_slots(&self, nodes: &[Arc<Node>]) -> Result<(), String> {
        one_owner::check(nodes)
    }
}

/// Checks all operations of the clients.
pub fn judge(history: &History) -> Result<(), String> {
    reply_order::check(history)?;
    acknowledged_writes::check(history)?;
    linearizability::check(history)
}

fn groups(node: &Node) -> impl Iterator<Item = &Group> {
    node.router.meta().host().into_iter().map(|host| &host.group).chain([node.shard.group()])
}

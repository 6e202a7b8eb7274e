//! Keys of any slots in one command, transaction or script. That works while nodes forward: directly if one shard owns
//! all slots (decision 0031), and otherwise as a transaction across shards (decision 0040).
//!
//! The topology only chooses the way. Whether the shard still has all slots when a request runs is checked by the
//! shard's own gate ([`shard::Request::needs_all_slots`]).

use std::sync::Arc;

use keyspace::command::{Coverage, DatabaseCommand, Flags};
use keyspace::{Args, Call, Command, Keyspace, Spec};
use resp::Reply;

use crate::meta::TopologyCache;
use settings::Settings;
use shard::ClusterRules;

/// Reply to a command that was admitted just before the shard began to give slots away.
pub const SLOTS_SPREAD: Reply<'static> = Reply::error(
    "TRYAGAIN slots have begun to move to a second shard: the command was not executed",
);

/// See the module's documentation.
pub struct AnySlots {
    settings: Arc<Settings>,
    keyspace: Arc<Keyspace>,
    topology: Arc<TopologyCache>,
}

impl AnySlots {
    /// For a node with these settings, data and topology.
    pub fn new(
        settings: Arc<Settings>,
        keyspace: Arc<Keyspace>,
        topology: Arc<TopologyCache>,
    ) -> AnySlots {
        AnySlots { settings, keyspace, topology }
    }

    /// The shard that executes commands on keys of any slots; `None`: Redis Cluster's rules apply.
    pub fn shard(&self) -> Option<u32> {
        self.settings.mode().forwards().then(|| self.topology.now().sole_owner()).flatten()
    }

    /// Applies a cluster's rules to the arguments of a command. Returns whether it reaches keys that it does not name,
    /// and fails with the reply if it is refused.
    pub fn check(&self, spec: &'static Spec, args: Args<'_>) -> Result<bool, &'static str> {
        let reach = spec.reaches_any_slot.and_then(|reaches| reaches(args));
        // SWAPDB belongs to a single Redis, not to every cluster that forwards.
        let is_offered =
            || !spec.flags.has(Flags::KEYLESS_DATA) || self.settings.mode().is_single_redis();
        if let Some(refusal) = reach.filter(|_| !(self.settings.mode().forwards() && is_offered()))
        {
            return Err(refusal);
        }
        let databases = self.topology.now().databases();
        // With all databases the handler refuses the same, and a transaction queues the command, as in Redis.
        let refuses = spec.refused_in_cluster.filter(|_| databases < self.keyspace.databases());
        let refusal = refuses.and_then(|refuses| refuses(args, databases));
        refusal.map_or(Ok(reach.is_some()), Err)
    }
}

impl ClusterRules for AnySlots {
    fn are_in_force(&self) -> bool {
        self.settings.mode().is_clustered()
    }

    fn needs_all_slots(&self, call: &Call<'_>) -> Result<bool, &'static str> {
        Ok(self.check(&call.command.spec, call.args)?
            || (covers_all_shards(call.command) && self.settings.mode().forwards()))
    }

    fn admits_any_slot(&self) -> bool {
        self.settings.mode().forwards()
    }

    fn databases(&self) -> u8 {
        self.topology.now().databases()
    }
}

/// Whether a command that names no key is sent to every shard.
pub fn covers_all_shards(command: &Command) -> bool {
    match command.spec.coverage {
        Coverage::Keys | Coverage::Split(_) | Coverage::SplitIf(..) => false,
        // A cluster refuses SWAPDB.
        Coverage::Database(which) => which != DatabaseCommand::Swap,
        Coverage::Scripts => true,
    }
}

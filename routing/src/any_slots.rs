//! Keys of any slots in one command, transaction or script. That works while nodes forward and one shard owns all
//! slots (decision 0031).
//!
//! A second shard would break the clients that rely on it. So the first such command is recorded in the topology,
//! which then gives slots away only by force.
//!
//! The topology only admits a command. Whether the shard still has all slots when it runs is checked by the shard's
//! own gate ([`shard::Request::needs_all_slots`]).

use std::sync::Arc;
use std::time::Duration;

use cluster::topology::Change;
use keyspace::command::{Coverage, DatabaseCommand, Flags};
use keyspace::{Args, Call, Command, Keyspace, Spec};
use resp::Reply;
use tokio::sync::watch;

use crate::levels;
use crate::meta::{Meta, TopologyCache};
use settings::{Redirect, Settings};
use shard::ClusterRules;

/// Reply to a command that was admitted just before the shard began to give slots away.
pub const SLOTS_SPREAD: Reply<'static> = Reply::error(
    "TRYAGAIN slots have begun to move to a second shard: the command was not executed",
);

/// Delay before the meta group is asked again to record a command.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// See the module's documentation.
pub struct AnySlots {
    settings: Arc<Settings>,
    keyspace: Arc<Keyspace>,
    topology: Arc<TopologyCache>,
    /// A command that was admitted, and that the topology does not have yet.
    unrecorded: watch::Sender<Option<&'static str>>,
}

impl AnySlots {
    /// For a node with these settings, data and topology.
    pub fn new(
        settings: Arc<Settings>,
        keyspace: Arc<Keyspace>,
        topology: Arc<TopologyCache>,
    ) -> AnySlots {
        AnySlots { settings, keyspace, topology, unrecorded: watch::Sender::default() }
    }

    /// The shard that executes commands on keys of any slots; `None`: Redis Cluster's rules apply.
    pub fn shard(&self) -> Option<u32> {
        self.is_enabled().then(|| self.topology.now().sole_owner()).flatten()
    }

    /// The same for a command that a second shard would break. Records its name, if it is the first.
    pub fn admit(&self, command: &'static str) -> Option<u32> {
        let topology = self.is_enabled().then(|| self.topology.now())?;
        let shard = topology.sole_owner()?;
        if topology.cross_slot_command().is_none() {
            self.unrecorded
                .send_if_modified(|first| first.is_none() && first.replace(command).is_none());
        }
        Some(shard)
    }

    /// Applies a cluster's rules to the arguments of a command. Returns the shard to execute it if it reaches keys
    /// that it does not name, and fails with the reply if it is refused.
    pub fn check(&self, spec: &'static Spec, args: Args<'_>) -> Result<Option<u32>, &'static str> {
        let shard = spec.reaches_any_slot.and_then(|reaches| reaches(args)).map(|refusal| {
            // SWAPDB belongs to a single Redis, not to every cluster of one shard.
            let is_offered =
                !spec.flags.has(Flags::KEYLESS_DATA) || self.settings.is_single_redis();
            is_offered.then(|| self.admit(spec.name)).flatten().ok_or(refusal)
        });
        let shard = shard.transpose()?;
        let databases = self.topology.now().databases();
        // With all databases the handler refuses the same, and a transaction queues the command, as in Redis.
        let refuses = spec.refused_in_cluster.filter(|_| databases < self.keyspace.databases());
        let refusal = refuses.and_then(|refuses| refuses(args, databases));
        refusal.map_or(Ok(shard), Err)
    }

    /// Whether only an unfinished upgrade keeps a single Redis from admitting keys of any slots.
    pub fn awaits_upgrade(&self) -> bool {
        self.settings.is_single_redis() && self.keyspace.level() < levels::ANY_SLOTS
    }

    fn is_enabled(&self) -> bool {
        self.settings.redirect() == Redirect::Forward && self.keyspace.level() >= levels::ANY_SLOTS
    }

    /// Records admitted commands in the topology, for as long as the node lives.
    pub(crate) async fn record(self: Arc<AnySlots>, meta: Arc<Meta>) {
        let mut unrecorded = self.unrecorded.subscribe();
        while let Ok(Some(command)) = unrecorded.wait_for(Option::is_some).await.map(|first| *first)
        {
            match meta.change(&Change::NoteCrossSlot(command.to_ascii_uppercase())).await {
                Ok(_) => drop(self.unrecorded.send_replace(None)),
                Err(why) => tracing::debug!("the use of several slots is not recorded yet: {why}"),
            }
            // Also after a success, until this node has received the new topology.
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

impl ClusterRules for AnySlots {
    fn needs_all_slots(&self, call: &Call<'_>) -> Result<bool, &'static str> {
        if covers_all_shards(call.command) {
            // With a second shard, KEYS and its like would silently cover only a part.
            self.admit("eval");
        }
        Ok(self.check(&call.command.spec, call.args)?.is_some())
    }

    fn admits_any_slot(&self) -> bool {
        self.admit("eval").is_some()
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

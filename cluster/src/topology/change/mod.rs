//! The changes of a topology. They are applied one at a time, with the same result on every replica
//! of the meta group.
//!
//! Invariants: a change is applied completely or refused without effect. Every effective change
//! increments the epoch. A slot's owner changes only after the shards' own groups have moved it, so
//! the topology is never ahead of them.

use super::plan::{Migration, MoveState};
use super::{
    BadTopology, Recovery, Replica, Shard, SharedSettings, Topology, USERS_BYTES_MAX, UserList,
    ring,
};
use crate::Address;
use crate::fleet::Fleet;
use crate::ring::WEIGHT_MAX;

/// Maximum number of shards. With more, every client would have to read tens of thousands of
/// ranges.
pub const SHARDS_MAX: u32 = 256;

/// A requested change.
#[derive(Clone, Debug)]
pub enum Change {
    /// The first topology, from the nodes' configuration.
    Found(Box<Topology>),
    /// Adds a shard whose nodes have started. It owns no slots yet.
    AddShard(Shard),
    /// Starts a migration after which the first `shards` shards own all slots, as the ring assigns
    /// them; the others are then removed.
    Scale {
        /// The epoch that the caller saw; 0: any.
        epoch: u64,
        /// The number of shards that keep slots.
        shards: u32,
        /// Their new weights, in order; none: they keep theirs. Older versions would ignore them, so they need
        /// feature level 2.
        weights: Vec<u32>,
        /// Unix time in milliseconds, by the caller's clock.
        now_ms: u64,
    },
    /// Records the outcome of a move.
    Resolve {
        /// The migration's number.
        migration: u64,
        /// The move's number.
        number: u32,
        /// Whether the slots have moved to their new owner; otherwise they stayed.
        moved: bool,
    },
    /// Cancels a migration: slots that have not moved yet stay.
    Cancel(u64),
    /// Replaces the list of a shard's replicas.
    SetReplicas {
        /// The epoch that the caller saw; 0: any.
        epoch: u64,
        /// The shard.
        shard: u32,
        /// All its replicas.
        replicas: Vec<Replica>,
    },
    /// Sets the address at which clients outside reach a node; `None` removes it.
    Announce {
        /// The node.
        node_id: u64,
        /// The address.
        address: Option<Address>,
    },
    /// Sets the number of databases. Older versions stop at it, so it needs feature level 2.
    SetDatabases {
        /// The epoch that the caller saw; 0: any.
        epoch: u64,
        /// The new number.
        databases: u8,
    },
    /// Replaces the settings; their `version` is the one that the caller saw. Older versions stop at it, so it needs
    /// feature level 3.
    SetSettings(SharedSettings),
    /// Replaces the fleet; its `version` is the one that the caller saw. The replica of a seat whose address changes
    /// gets the new one.
    SetFleet(Fleet),
    /// Continues a shard that has lost its majority.
    Recover(Recovery),
    /// Replaces the users.
    SetUsers {
        /// The version of the list that the caller saw.
        version: u64,
        /// The complete list; its `version` is ignored.
        users: UserList,
    },
}

/// Why a change was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// There is no topology yet.
    #[error("the cluster has not been formed yet")]
    Unfounded,
    /// The topology belongs to another cluster.
    #[error("this is cluster {0:?}")]
    OtherCluster(String),
    /// The topology has changed since the caller read it.
    #[error("the topology has changed meanwhile: its epoch is {now}, not {seen}")]
    Epoch {
        /// What the caller saw.
        seen: u64,
        /// What it is.
        now: u64,
    },
    /// Another migration is in progress.
    #[error(
        "slots are moving already (migration {migration}, to {shards} shards): wait, or cancel it"
    )]
    Moving {
        /// The migration in progress.
        migration: u64,
        /// The number of shards that it leads to.
        shards: u32,
    },
    /// There is no such migration to cancel.
    #[error("no migration {0} is in progress")]
    NoMigration(u64),
    /// The move does not exist, or cannot have this outcome.
    #[error("move {number} of migration {migration} cannot end so")]
    NoMove {
        /// The migration.
        migration: u64,
        /// The move.
        number: u32,
    },
    /// At least one shard is required.
    #[error("a cluster has at least one shard")]
    NoShards,
    /// More shards were requested than exist.
    #[error("there are {known} shards, not {wanted}: start the nodes of the others first")]
    Unknown {
        /// The number of existing shards.
        known: u32,
        /// The requested number.
        wanted: u32,
    },
    /// There are more or fewer weights than shards, or one is out of range.
    #[error("{0} shards need as many weights, each from 1 to {WEIGHT_MAX}")]
    Weights(u32),
    /// The cluster has the maximum number of shards.
    #[error("a cluster has at most {SHARDS_MAX} shards")]
    TooMany,
    /// The new shard does not have the next number.
    #[error("the next shard's number is {next}, not {given}")]
    ShardNumber {
        /// The next number.
        next: u32,
        /// The requested number.
        given: u32,
    },
    /// The shard does not exist.
    #[error("there is no shard {0}")]
    NoShard(u32),
    /// The node does not exist.
    #[error("there is no node {0}")]
    NoNode(u64),
    /// The node id was used before and may belong to a lost disk.
    #[error("node id {given} was used before: the next free one is {next}")]
    NodeId {
        /// The next free id.
        next: u64,
        /// The requested id.
        given: u64,
    },
    /// The users have changed since the caller read them.
    #[error("the users have changed meanwhile: their version is {now}, not {seen}")]
    Users {
        /// What the caller saw.
        seen: u64,
        /// What it is.
        now: u64,
    },
    /// The settings have changed since the caller read them.
    #[error("the settings have changed meanwhile")]
    Settings,
    /// The fleet has changed since the caller read it.
    #[error("the machines have changed meanwhile")]
    Fleet,
    /// The cluster has no fleet, or another one.
    #[error("`ringfort start` does not run this cluster for these machines")]
    OtherFleet,
    /// An empty node was to replace a shard that keeps replicas.
    #[error("shard {0} has replicas that were not given up")]
    HasReplicas(u32),
    /// The users exceed [`USERS_BYTES_MAX`].
    #[error("the users take {0} bytes, and {USERS_BYTES_MAX} is the limit")]
    UsersTooLarge(usize),
    /// The result would not be a valid topology.
    #[error(transparent)]
    Bad(#[from] BadTopology),
}

impl Topology {
    /// Applies a change to the current topology, if there is one. A change without effect, such as
    /// a repeated one, returns the same topology with the same epoch.
    pub fn after(before: Option<&Topology>, change: &Change) -> Result<Topology, Refused> {
        let Some(now) = before else {
            let Change::Found(first) = change else { return Err(Refused::Unfounded) };
            return Ok(first.as_ref().clone());
        };
        let mut next = now.clone();
        let changed = match change {
            Change::Found(first) => {
                if first.cluster_id != now.cluster_id {
                    return Err(Refused::OtherCluster(now.cluster_id.clone()));
                }
                false
            }
            Change::AddShard(shard) => next.add_shard(shard)?,
            Change::Scale { epoch, shards, weights, now_ms } => {
                next.scale(*epoch, *shards, weights, *now_ms)?
            }
            Change::Resolve { migration, number, moved } => {
                next.resolve(*migration, *number, *moved)?
            }
            Change::Cancel(migration) => next.cancel(*migration)?,
            Change::SetReplicas { epoch, shard, replicas } => {
                next.set_replicas(*epoch, *shard, replicas)?
            }
            Change::Announce { node_id, address } => next.announce(*node_id, address.as_ref())?,
            Change::SetDatabases { epoch, databases } => next.set_databases(*epoch, *databases)?,
            Change::SetSettings(settings) => next.set_settings(settings)?,
            Change::SetFleet(fleet) => next.set_fleet(fleet)?,
            Change::Recover(recovery) => next.recover(recovery)?,
            Change::SetUsers { version, users } => next.set_users(*version, users)?,
        };
        if !changed {
            return Ok(next);
        }
        next.epoch += 1;
        Ok(next.checked()?)
    }

    fn expect_epoch(&self, seen: u64) -> Result<(), Refused> {
        let as_seen = seen == 0 || seen == self.epoch;
        as_seen.then_some(()).ok_or(Refused::Epoch { seen, now: self.epoch })
    }

    fn expect_no_migration(&self) -> Result<(), Refused> {
        match &self.migration {
            None => Ok(()),
            Some(Migration { id, shards, .. }) => {
                Err(Refused::Moving { migration: *id, shards: *shards })
            }
        }
    }

    fn add_shard(&mut self, shard: &Shard) -> Result<bool, Refused> {
        if self.shard(shard.id) == Some(shard) {
            return Ok(false);
        }
        // A migration removes every shard at its end that it was not planned with.
        self.expect_no_migration()?;
        let next = self.shards.last().map_or(0, |last| last.id + 1);
        if shard.id != next {
            return Err(Refused::ShardNumber { next, given: shard.id });
        }
        if next >= SHARDS_MAX {
            return Err(Refused::TooMany);
        }
        self.claim_node_ids(&shard.replicas)?;
        self.shards.push(shard.clone());
        Ok(true)
    }

    /// Checks that the node ids are new, and raises `next_node_id` above them.
    pub(super) fn claim_node_ids(&mut self, replicas: &[Replica]) -> Result<(), Refused> {
        let free = self.next_node_id;
        if let Some(replica) = replicas.iter().find(|replica| replica.node_id < free) {
            return Err(Refused::NodeId { next: free, given: replica.node_id });
        }
        let highest = replicas.iter().map(|replica| replica.node_id).max();
        self.next_node_id = highest.map_or(free, |highest| highest.saturating_add(1));
        Ok(())
    }

    fn scale(
        &mut self,
        epoch: u64,
        shards: u32,
        weights: &[u32],
        now_ms: u64,
    ) -> Result<bool, Refused> {
        let has_weights = |kept: &[Shard]| {
            weights.is_empty() || kept.iter().map(|shard| &shard.weight).eq(weights)
        };
        let has_all = self.shards.get(..shards as usize).is_some_and(has_weights);
        if let Some(migration) = &self.migration
            && migration.shards == shards
            && !migration.cancelled
            && has_all
        {
            return Ok(false);
        }
        self.expect_no_migration()?;
        let known = self.shards.len() as u32;
        match shards {
            0 => return Err(Refused::NoShards),
            wanted if wanted > known => return Err(Refused::Unknown { known, wanted }),
            _ => {}
        }
        if !has_all {
            self.expect_epoch(epoch)?;
            if weights.len() != shards as usize
                || !weights.iter().all(|weight| (1..=WEIGHT_MAX).contains(weight))
            {
                return Err(Refused::Weights(shards));
            }
            self.shards.iter_mut().zip(weights).for_each(|(shard, weight)| shard.weight = *weight);
        }
        let after = ring(&self.shards[..shards as usize]);
        let moves = Migration::plan(&self.slots, &after);
        // Before the check of the epoch: a caller that missed the answer may repeat the request
        // after all slots have moved.
        if moves.is_empty() && shards == known {
            return Ok(!has_all);
        }
        self.expect_epoch(epoch)?;
        let id = self.next_migration;
        self.next_migration += 1;
        self.migration =
            Some(Migration { id, shards, started_ms: now_ms, cancelled: false, moves });
        self.finish_resolved_migration();
        Ok(true)
    }

    fn cancel(&mut self, id: u64) -> Result<bool, Refused> {
        let migration = self.migration.as_mut().filter(|migration| migration.id == id);
        let migration = migration.ok_or(Refused::NoMigration(id))?;
        let before = std::mem::replace(&mut migration.cancelled, true);
        Ok(!before)
    }

    fn resolve(&mut self, id: u64, number: u32, moved: bool) -> Result<bool, Refused> {
        let refused = Refused::NoMove { migration: id, number };
        let Some(migration) = self.migration.as_mut().filter(|migration| migration.id == id) else {
            // The migration has ended, and with it this move: the caller missed the answer and
            // repeats the report.
            return if id < self.next_migration { Ok(false) } else { Err(refused) };
        };
        let cancelled = migration.cancelled;
        let planned = migration.moves.get_mut(number as usize).ok_or(refused.clone())?;
        let state = if moved { MoveState::Moved } else { MoveState::Stayed };
        match planned.state {
            MoveState::Pending if moved || cancelled => {}
            before if before == state => return Ok(false),
            _ => return Err(refused),
        }
        planned.state = state;
        if moved {
            planned.slots.iter().for_each(|slot| self.slots.give(slot, planned.to));
        }
        self.finish_resolved_migration();
        Ok(true)
    }

    /// Ends the migration once all its moves are resolved. Unless it was cancelled, the surplus
    /// shards own no slots by then and are removed.
    fn finish_resolved_migration(&mut self) {
        let Some(migration) = &self.migration else { return };
        if migration.pending().next().is_some() {
            return;
        }
        if !migration.cancelled {
            self.shards.truncate(migration.shards as usize);
        }
        self.migration = None;
    }

    fn set_replicas(
        &mut self,
        epoch: u64,
        shard: u32,
        replicas: &[Replica],
    ) -> Result<bool, Refused> {
        let index = self.index(shard).ok_or(Refused::NoShard(shard))?;
        let before = self.shards[index].replicas.clone();
        if before == replicas {
            return Ok(false);
        }
        self.expect_epoch(epoch)?;
        let known = |replica: &Replica| before.iter().any(|old| old.node_id == replica.node_id);
        let fresh: Vec<Replica> =
            replicas.iter().filter(|replica| !known(replica)).cloned().collect();
        self.claim_node_ids(&fresh)?;
        self.shards[index].replicas = replicas.to_vec();
        Ok(true)
    }

    fn announce(&mut self, node_id: u64, address: Option<&Address>) -> Result<bool, Refused> {
        self.replica(node_id).ok_or(Refused::NoNode(node_id))?;
        let before = match address {
            Some(address) => self.announced.insert(node_id, address.clone()),
            None => self.announced.remove(&node_id),
        };
        Ok(before.as_ref() != address)
    }

    fn set_databases(&mut self, epoch: u64, databases: u8) -> Result<bool, Refused> {
        if self.databases == databases {
            return Ok(false);
        }
        self.expect_epoch(epoch)?;
        self.databases = databases;
        Ok(true)
    }

    fn set_settings(&mut self, settings: &SharedSettings) -> Result<bool, Refused> {
        if self.settings.says(settings) {
            return Ok(false);
        }
        if settings.version != self.settings.version {
            return Err(Refused::Settings);
        }
        self.settings = SharedSettings { version: settings.version + 1, ..settings.clone() };
        Ok(true)
    }

    fn set_fleet(&mut self, fleet: &Fleet) -> Result<bool, Refused> {
        let before = self.fleet.as_ref().filter(|before| before.id == fleet.id);
        let before = before.ok_or(Refused::OtherFleet)?;
        if *before == (Fleet { version: before.version, ..fleet.clone() }) {
            return Ok(false);
        }
        if fleet.version != before.version {
            return Err(Refused::Fleet);
        }
        let moved = before.addresses_moved_by(fleet);
        for shard in &mut self.shards {
            for replica in &mut shard.replicas {
                if let Some(client) = moved.get(&(shard.id, replica.client.clone())) {
                    *replica = Replica::with_usual_ports(replica.node_id, client.clone());
                }
            }
        }
        self.fleet = Some(Fleet { version: fleet.version + 1, ..fleet.clone() });
        Ok(true)
    }

    fn set_users(&mut self, seen: u64, users: &UserList) -> Result<bool, Refused> {
        if self.users.says(users) {
            return Ok(false);
        }
        let now = self.users.version;
        if seen != now {
            return Err(Refused::Users { seen, now });
        }
        if users.bytes() > USERS_BYTES_MAX {
            return Err(Refused::UsersTooLarge(users.bytes()));
        }
        self.users = UserList { version: now + 1, ..users.clone() };
        Ok(true)
    }
}

#[cfg(test)]
mod tests;

//! A replica as a tenant of its process' memory: it tells the budget its size, and follows what that allows.

use std::sync::{Arc, OnceLock};

use keyspace::{IndexLimit, Keyspace};
use memory::{Demand, Plan, Tenant};
use parking_lot::Mutex;
use raft::Group;
use settings::Settings;

use crate::catch_up::{Allowance, CatchUp, Sample};
use crate::witness::Witness;

/// An index that exists fails when it takes the data beyond `maxmemory` by this share and this much. Indexes grow
/// after their writes, so a full shard is always a little beyond it.
const INDEX_EXCESS_ONE_IN: usize = 16;
const INDEX_EXCESS_BYTES_MIN: usize = 8 << 20;

/// A new index leaves this share of the process' memory to writes.
const KEPT_FOR_WRITES_ONE_IN: usize = 32;

/// No index fails while its shard is smaller. The log may create it again after `maxmemory` was lowered.
const UNLIMITED_BYTES_MAX: usize = 8 << 20;

/// See the module's documentation.
pub(crate) struct ReplicaMemory {
    pub(crate) keyspace: Arc<Keyspace>,
    pub(crate) settings: Arc<Settings>,
    pub(crate) witness: Arc<Witness>,
    pub(crate) started_ms: u64,
    /// Set when the data are loaded.
    pub(crate) group: OnceLock<Group>,
    pub(crate) catch_up: Mutex<CatchUp>,
}

impl Tenant for ReplicaMemory {
    fn demand(&self) -> Demand {
        let (bytes, bytes_max) = (self.keyspace.memory_bytes(), self.data_bytes_max());
        let (kept_bytes, awaits_room) = (self.witness.bytes(), self.keyspace.has_failed_index());
        let own = Demand { bytes, bytes_max, kept_bytes, awaits_room, ..Demand::default() };
        let Some(group) = self.group.get() else { return own };
        let mut catch_up = self.catch_up.lock();
        catch_up.note(Sample::of(group, self.keyspace.last_now_ms()));
        Demand { shrunk_bytes: group.shrunk_bytes() as usize, backlog: catch_up.backlog(), ..own }
    }

    fn follow(&self, plan: &Plan, others: &mut dyn Iterator<Item = &Demand>) {
        self.keyspace.set_reserve(plan.reserve_bytes());
        self.keyspace.set_own_memory(plan.spare_bytes, plan.is_full());
        self.keyspace.set_share_of_memory(plan.growth_bytes, plan.replicas);
        self.keyspace.set_index_limit(self.index_limit(plan));
        let others = Vec::from_iter(others);
        let kept_bytes_max = plan.kept_bytes_max(others.iter().copied());
        self.witness.set_limits(self.keyspace.draft_bytes_max(), kept_bytes_max);
        let Some(group) = self.group.get() else { return };
        group.report_memory(plan.reported_bytes());
        let backlogs = others.iter().filter_map(|other| other.backlog);
        let orders = self.catch_up.lock().follow(backlogs, Allowance::of(plan));
        group.limit_intake(orders.bytes_max);
        let is_in_the_way = group.shrunk_bytes() as usize > plan.shrunk_bytes_max;
        if orders.needs_checkpoint || (is_in_the_way && !group.disk_room().is_full) {
            group.hurry_checkpoint();
        }
    }
}

impl ReplicaMemory {
    fn data_bytes_max(&self) -> usize {
        usize::try_from(self.settings.maxmemory_bytes()).unwrap_or(usize::MAX)
    }

    fn index_limit(&self, plan: &Plan) -> IndexLimit {
        let with_excess = |bytes: usize| {
            bytes.saturating_add(bytes / INDEX_EXCESS_ONE_IN + INDEX_EXCESS_BYTES_MIN)
        };
        // An index that exists survives the moment in which writes begin to be refused.
        let excess_bytes = (plan.usage.free_bytes / 4).min(INDEX_EXCESS_BYTES_MIN);
        let (fitting, maxmemory) = (
            self.keyspace.data_bytes() + plan.growth_bytes,
            Some(self.data_bytes_max()).filter(|bytes| *bytes > 0),
        );
        let (of_machine, of_setting) = (fitting + excess_bytes, maxmemory.map(with_excess));
        // An empty shard may get keys and an index before the next measurement.
        let is_empty = || (0..self.keyspace.databases()).all(|db| self.keyspace.is_empty(db));
        let evicts =
            self.settings.eviction().is_some_and(|it| self.keyspace.can_evict(it) || is_empty());
        let fitting =
            fitting.saturating_sub(plan.usage.limit_bytes / KEPT_FOR_WRITES_ONE_IN / plan.replicas);
        IndexLimit {
            data_bytes: of_setting.map_or(of_machine, |bytes| bytes.min(of_machine)),
            new_bytes: maxmemory
                .map_or(fitting, |bytes| bytes.min(fitting))
                .max(UNLIMITED_BYTES_MAX),
            started_ms: self.started_ms,
            machine_bytes: of_machine,
            is_full: plan.is_full(),
            evicts: evicts && of_setting.is_some_and(|bytes| bytes <= of_machine),
            cursors_bytes: plan.work_bytes.max(plan.clients_bytes_max),
            copies_bytes: plan.table_bytes(),
        }
    }
}

//! What the driver needs from the rest of the node and from the meta group.

use cluster::migration::SlotSet;
use futures::future::BoxFuture;
use raft::NodeId;

/// The moves that this node's topology plans for one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The migration's number.
    pub migration: u64,
    /// Its unfinished moves from that shard, in the order of their numbers.
    pub moves: Vec<PlannedMove>,
    /// How many shards have slots to give away.
    pub sources: usize,
}

/// An unfinished move.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedMove {
    /// Its number in the migration.
    pub number: u32,
    /// The shard that gets the slots.
    pub to: u32,
    /// The slots.
    pub slots: SlotSet,
}

/// Why a report was not committed. Whatever it is, the driver repeats the report.
pub type ReportError = Box<dyn std::error::Error + Send + Sync>;

/// Holds writes to some slots back until it is dropped.
pub type WriteHold = Box<dyn Send>;

/// See the module's documentation.
pub trait MigrationHost: Send + Sync {
    /// The unfinished moves from a shard; none without a migration.
    fn plan(&self, from: u32) -> Plan;

    /// Whether that migration is under way and was not cancelled.
    fn is_active(&self, migration: u64) -> bool;

    /// All moves of migrations up to this number are finished.
    fn finished_upto(&self) -> u64;

    /// Resolves at the next change of the plan.
    fn changed(&self) -> BoxFuture<'_, ()>;

    /// The last known leader of a shard.
    fn leader(&self, shard: u32) -> Option<NodeId>;

    /// The nodes of a shard.
    fn replicas(&self, shard: u32) -> Vec<NodeId>;

    /// Reports to the meta group how a move ended: the slots have `moved`, or stay. Resolves when the report is
    /// committed. It may be repeated.
    fn report(
        &self,
        migration: u64,
        number: u32,
        moved: bool,
    ) -> BoxFuture<'_, Result<(), ReportError>>;

    /// Holds back writes that touch these slots; resolves when none can be proposed any more.
    fn hold_writes(&self, slots: &SlotSet) -> BoxFuture<'_, WriteHold>;
}

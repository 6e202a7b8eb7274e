//! Code that exists only for nodes and archives of earlier releases.

use archive::{Archive, Catalog};
use base::level;
use cluster::STANDALONE_CLUSTER_ID;
use cluster::admin::proto::{StatusResponse, Topology};

/// The number of databases. Version 0.1.0 does not report it: a cluster then has one, and for a standalone node it is
/// unknown (`None`).
pub(crate) fn databases(topology: &Topology) -> Option<u32> {
    match topology.databases {
        0 => (topology.cluster_id != STANDALONE_CLUSTER_ID).then_some(1),
        databases => Some(databases),
    }
}

/// Whether a node answers and knows feature levels, which 0.1.0 does not.
pub(crate) fn has_levels<E>(answer: &Result<StatusResponse, E>) -> bool {
    answer.as_ref().is_ok_and(|status| status.level_max > 0)
}

/// Whether a new node of this shard gets the shared settings from the cluster, instead of from its file.
pub(crate) fn has_shared_settings(leader: &StatusResponse) -> bool {
    leader.level >= level::TRANSACTIONS
}

/// Lets version 0.2.0 restore the latest moments of an archive. Best effort: later versions read the ledger.
pub(crate) async fn write_progress(archive: &Archive, catalog: &Catalog) {
    if let Err(error) = archive.write_progress(catalog).await {
        tracing::debug!("version 0.2.0 cannot restore the latest moments: {error}");
    }
}

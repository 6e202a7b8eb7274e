//! Keeps the number of the cluster's databases, which the topology has: the highest `cluster-databases` of all nodes,
//! and enough for every database with keys.
//!
//! Every replica has room for all databases ([`keyspace::DATABASES_MAX`]), so a node with another setting applies
//! every entry and keeps every key. Nodes can restart one by one with a new setting: a higher number is in force once
//! the first of them has started, a lower one once the last has, unless keys would be out of reach.

use std::sync::Arc;
use std::time::Duration;

use cluster::topology::{Change, Topology};
use futures::future::join_all;
use raft::NodeId;

use crate::router::Router;
use crate::upgrade;

/// Pause between checks, also while the topology changes often.
const PAUSE: Duration = Duration::from_millis(100);
/// Longest time without a check. A check without a difference costs nothing; otherwise it asks every node.
const INTERVAL: Duration = Duration::from_secs(10);

/// How long a starting node refuses clients until the cluster has as many databases as its setting says.
const START_TIMEOUT: Duration = Duration::from_secs(1);
const START_POLL: Duration = Duration::from_millis(10);

/// How many databases a node needs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DatabaseNeed {
    /// Its setting `cluster-databases`; 0: its version does not have it.
    pub setting: u8,
    /// The number of databases up to the last one with keys.
    pub in_use: u8,
}

impl DatabaseNeed {
    /// What this node needs.
    pub fn of(router: &Router) -> DatabaseNeed {
        let (setting, in_use) =
            (router.settings.cluster_databases(), router.shard.keyspace().databases_in_use());
        DatabaseNeed { setting, in_use }
    }

    fn databases(self) -> u8 {
        self.setting.max(self.in_use).max(1)
    }
}

/// Checks the number regularly and after each change of the topology. Warns if this node's setting is not in force.
pub(crate) async fn run(router: Arc<Router>) {
    let mut warned = None::<String>;
    loop {
        let mut changes = router.meta.topology.changes();
        let warning = check(&router).await;
        if let Some(warning) = warning.as_ref().filter(|warning| warned.as_ref() != Some(warning)) {
            tracing::warn!("{warning}");
        }
        warned = warning;
        tokio::time::sleep(PAUSE).await;
        // Check again in either case.
        let _ = tokio::time::timeout(INTERVAL, changes.changed()).await;
    }
}

/// Waits until clients can use as many databases as this node's setting says, unless that takes long.
pub(crate) async fn wait_at_start(router: &Router) {
    let enough = async {
        while router.databases() < router.settings.cluster_databases() {
            check(router).await;
            tokio::time::sleep(START_POLL).await;
        }
    };
    if router.mode().is_clustered() {
        // In a cluster with older nodes, clients have to do with one.
        let _ = tokio::time::timeout(START_TIMEOUT, enough).await;
    }
}

/// Changes the cluster's number if this node needs more, or no node needs as many. Returns why this node's setting is
/// not in force, and what to do.
async fn check(router: &Router) -> Option<String> {
    let topology = router.topology();
    let is_known = router.meta.topology.is_confirmed() && router.is_in_cluster();
    if !is_known {
        return None;
    }
    let (own, has) = (DatabaseNeed::of(router), topology.databases());
    let needed = match own.databases() < has {
        true => match needs(router, &topology).await {
            Ok(needs) => needs,
            Err(why) => {
                let wanted = own.setting;
                return Some(format!("cluster-databases={wanted} is not in force yet: {why}"));
            }
        },
        false => vec![(router.node_id, own)],
    };
    let databases = needed.iter().map(|(_, need)| need.databases()).max().unwrap_or(1);
    if databases != has {
        let change = Change::SetDatabases { epoch: topology.epoch(), databases };
        match router.meta.change(&change).await {
            Ok(_) => tracing::info!("the cluster has {databases} databases now, instead of {has}"),
            // The topology has changed, or there is no leader: the next check tries again.
            Err(why) => tracing::debug!("cannot set the number of databases yet: {why}"),
        }
        return None;
    }
    difference(own.setting, has, &needed)
}

/// What every node of the cluster needs.
async fn needs(
    router: &Router,
    topology: &Topology,
) -> Result<Vec<(NodeId, DatabaseNeed)>, upgrade::StatusError> {
    let asked = topology.replicas().map(async |(_, replica)| {
        let id = replica.node_id;
        if id == router.node_id {
            return Ok((id, DatabaseNeed::of(router)));
        }
        let status = upgrade::ask_status(router, id).await?;
        let number = |number: u32| u8::try_from(number).unwrap_or(u8::MAX);
        let (setting, in_use) = (number(status.databases), number(status.databases_in_use));
        Ok((id, DatabaseNeed { setting, in_use }))
    });
    join_all(asked).await.into_iter().collect()
}

/// Why a cluster has more databases than this node's setting says, and what to do.
fn difference(setting: u8, has: u8, needs: &[(NodeId, DatabaseNeed)]) -> Option<String> {
    if setting >= has {
        return None;
    }
    let begin =
        format!("this node has cluster-databases={setting}, but the cluster has {has} databases");
    let higher = needs.iter().find(|(_, need)| need.setting == has);
    Some(match higher {
        Some((node, _)) => format!(
            "{begin}, as node {node} is configured: set the same number on every node and restart it"
        ),
        None => {
            let last = has - 1;
            format!(
                "{begin}, since there are keys in database {last}: set cluster-databases={has}, or delete these \
                 keys"
            )
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lower_setting_is_explained_by_another_nodes_setting_or_by_keys() {
        let needs = |setting, in_use| [(1, DatabaseNeed { setting, in_use })];
        assert_eq!(difference(4, 4, &needs(4, 1)), None);
        let text = difference(2, 4, &needs(4, 4)).unwrap();
        assert!(text.contains("as node 1 is configured: set the same number"), "{text}");
        let text = difference(2, 4, &needs(2, 4)).unwrap();
        assert!(text.contains("keys in database 3: set cluster-databases=4, or delete"), "{text}");
    }
}

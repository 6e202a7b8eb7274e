//! The `[cluster]` section of a TOML file, and its validation.

use std::collections::BTreeSet;

use cluster::Address;
use serde::Deserialize;

use super::{
    ClusterConfig, Mistake, Origin, REPLICAS_MAX, ReplicaConfig, SHARDS_MAX, SeedNode, ShardConfig,
};

/// Longest cluster id, in bytes.
const CLUSTER_ID_BYTES_MAX: usize = 64;

/// The `[cluster]` section before validation; assignments over the peer port have the same content.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct FileCluster {
    pub(crate) cluster_id: String,
    pub(crate) node_id: u64,
    #[serde(default)]
    pub(crate) bootstrap: bool,
    #[serde(default)]
    pub(crate) join: Vec<FileSeedNode>,
    pub(crate) shards: Vec<FileShard>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct FileSeedNode {
    pub(crate) node_id: u64,
    pub(crate) peer: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct FileShard {
    pub(crate) id: u32,
    #[serde(default = "weight_of_one")]
    pub(crate) weight: u32,
    pub(crate) replicas: Vec<FileReplica>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct FileReplica {
    pub(crate) node_id: u64,
    pub(crate) client: String,
    pub(crate) peer: String,
    pub(crate) http: String,
}

fn weight_of_one() -> u32 {
    1
}

/// Validates the node's assignment to a cluster.
pub(crate) fn validate_cluster(file: FileCluster) -> Result<ClusterConfig, Mistake> {
    let FileCluster { cluster_id, node_id, bootstrap, join, shards } = file;
    let plain = cluster_id.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_');
    if cluster_id.is_empty() || cluster_id.len() > CLUSTER_ID_BYTES_MAX || !plain {
        return Err(Mistake(format!(
            "cluster.cluster-id must be 1 to {CLUSTER_ID_BYTES_MAX} letters, digits, '-' or '_'"
        )));
    }
    if shards.is_empty() || shards.len() > SHARDS_MAX {
        return Err(Mistake(format!("cluster.shards must list 1 to {SHARDS_MAX} shards")));
    }
    let mut shards = shards.into_iter().map(checked_shard).collect::<Result<Vec<_>, _>>()?;
    shards.sort_by_key(|shard| shard.id);
    if let Some(pair) = shards.windows(2).find(|pair| pair[0].id == pair[1].id) {
        return Err(Mistake(format!("shard {} is listed twice", pair[0].id)));
    }
    let mut nodes = BTreeSet::new();
    let mut addresses = BTreeSet::new();
    for replica in shards.iter().flat_map(|shard| &shard.replicas) {
        if !nodes.insert(replica.node_id) {
            return Err(Mistake(format!("node {} is listed twice", replica.node_id)));
        }
        for address in [&replica.client, &replica.peer, &replica.http] {
            if !addresses.insert(address) {
                return Err(Mistake(format!("the address {address} is listed twice")));
            }
        }
    }
    if !nodes.contains(&node_id) {
        return Err(Mistake(format!("cluster.node-id {node_id} is not listed in any shard")));
    }
    if !join.is_empty() && shards.len() > 1 {
        return Err("with cluster.join, cluster.shards must list only this node's own shard".into());
    }
    let mut seed_nodes = Vec::with_capacity(join.len());
    for FileSeedNode { node_id, peer } in join {
        if !nodes.insert(node_id) {
            return Err(Mistake(format!(
                "cluster.join: node {node_id} is listed twice, or belongs to the joining shard"
            )));
        }
        let peer =
            peer.parse().map_err(|bad| Mistake(format!("cluster.join, node {node_id}: {bad}")))?;
        seed_nodes.push(SeedNode { node_id, peer });
    }
    Ok(ClusterConfig {
        cluster_id,
        node_id,
        bootstrap,
        shards,
        join: seed_nodes,
        origin: Origin::default(),
    })
}

fn checked_shard(file: FileShard) -> Result<ShardConfig, Mistake> {
    let FileShard { id, weight, replicas } = file;
    if !(1..=cluster::ring::WEIGHT_MAX).contains(&weight) {
        let max = cluster::ring::WEIGHT_MAX;
        return Err(Mistake(format!("shard {id}: weight must be 1 to {max}")));
    }
    if replicas.is_empty() || replicas.len() > REPLICAS_MAX {
        return Err(Mistake(format!("shard {id}: replicas must list 1 to {REPLICAS_MAX} nodes")));
    }
    let address = |node_id: u64, key: &str, text: &str| -> Result<Address, Mistake> {
        text.parse().map_err(|bad| Mistake(format!("shard {id}, node {node_id}: {key}: {bad}")))
    };
    let checked = |file: FileReplica| {
        Ok(ReplicaConfig {
            node_id: file.node_id,
            client: address(file.node_id, "client", &file.client)?,
            peer: address(file.node_id, "peer", &file.peer)?,
            http: address(file.node_id, "http", &file.http)?,
        })
    };
    let replicas = replicas.into_iter().map(checked).collect::<Result<Vec<_>, Mistake>>()?;
    Ok(ShardConfig { id, weight, replicas })
}

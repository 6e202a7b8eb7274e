//! What a node says about itself, its groups and the topology.

use cluster::admin::proto;
use cluster::fleet::Fleet;
use cluster::migration::SlotSet;
use cluster::topology::{Migration, MoveState, Replica};
use keyspace::slot::SLOTS;
use raft::Group;
use routing::DatabaseNeed;
use routing::upgrade::UpgradeStatus;
use shard::SlotState;

use super::{SUPERVISOR, in_doubt};
use crate::node::{Node, health_status};
use crate::{protection, readiness};

/// The node's own answer to a request for its status, with the topology unless the caller knows it.
pub(crate) async fn status(node: &Node, known_epoch: u64) -> proto::StatusResponse {
    let not_ready = readiness::check(node).await.err();
    // A leader may be ready without a lease: then a quorum has just confirmed it.
    let is_led = not_ready.is_none() || readiness::has_working_leader(node.shard.group());
    let (upgrade, need) = (UpgradeStatus::of(&node.router), DatabaseNeed::of(&node.router));
    let meta_group = node.router.meta().host().map(|host| &host.group);
    let disk = node.shard.group().disk_room();
    proto::StatusResponse {
        version: env!("CARGO_PKG_VERSION").into(),
        node_id: node.router.node_id(),
        shard: node.shard.id(),
        topology: (known_epoch == 0 || node.router.topology().epoch() > known_epoch)
            .then(|| topology(node)),
        group: Some(group(node.shard.group(), is_led)),
        meta_group: meta_group.map(|meta| group(meta, readiness::has_working_leader(meta))),
        lacks_data: !node.router.groups().all(Group::is_filled),
        last_entry_ms: node.shard.keyspace().last_now_ms(),
        awaits_restore: node.router.awaits_restore(),
        held_slots: if is_led || known_epoch > 0 {
            Vec::new()
        } else {
            held_slots(node).to_ranges()
        },
        keys: keys(node),
        memory_bytes: node.shard.keyspace().memory_bytes() as u64,
        clients: node.clients.len() as u64,
        uptime_ms: node.router.uptime_ms(),
        founding: Some(node.shard.group().founding()),
        now_ms: node.shard.now_ms(),
        evicted_keys: node.metrics.stats.evicted.load(std::sync::atomic::Ordering::Relaxed),
        ready: not_ready.is_none(),
        not_ready: not_ready.map(|why| why.to_string()).unwrap_or_default(),
        supervisor: std::env::var(SUPERVISOR).unwrap_or_default(),
        difference: node.shard.status().difference,
        level_max: upgrade.level_max,
        level: upgrade.level,
        stays: upgrade.stays,
        databases: need.setting.into(),
        databases_in_use: need.in_use.into(),
        archives: node.archives().into_iter().map(archive).collect(),
        single_redis: node.mode().is_single_redis(),
        problem: node.problem().unwrap_or_default(),
        settings: settings(node),
        needs_login: !node.acl.users().default.is_open(),
        protection: Some(protection::of(node)),
        settings_left_behind: protection::settings_left_behind(node),
        certificate_warning: certificate_warning(node).unwrap_or_default(),
        disk_warning: disk.warning().unwrap_or_default(),
        memory_warning: node.host.memory.plan().warning().unwrap_or_default(),
        is_disk_full: disk.is_full,
        health: node.mode().is_clustered().then(|| health_status::of(&node.router)),
        is_degraded: node.shard.group().is_degraded(),
        held_voters: node.shard.group().held_voters(),
        pinned_from: node.shard.group().pinned_from(),
        in_doubt: in_doubt::by_home(&node.shard.batches_in_doubt()),
    }
}

fn certificate_warning(node: &Node) -> Option<String> {
    tls::expiry_warning(node.config.tls.as_ref()?.ends_at_s()?, base::unix_ms() / 1_000)
}

fn held_slots(node: &Node) -> SlotSet {
    (0..SLOTS).filter(|slot| node.shard.gate().state(*slot) != SlotState::Foreign).collect()
}

fn settings(node: &Node) -> Vec<proto::NodeSetting> {
    let comparable = node.config.settings.comparable().into_iter();
    // A standalone node that has grown uses TLS as its machine does, whatever it was started with.
    let has_grown_with_tls = node.config.cluster.is_none()
        && node.mode().is_clustered()
        && matches!(node.router.peers().wire(), tls::Wire::Tls(_));
    let in_force = |(name, value, is_default)| match name == settings::Id::TlsCluster.row().name
        && has_grown_with_tls
    {
        true => (name, "yes".into(), true),
        false => (name, value, is_default),
    };
    comparable
        .map(in_force)
        .map(|(name, value, is_default)| proto::NodeSetting {
            name: name.into(),
            value,
            is_default,
        })
        .collect()
}

fn archive((address, until_ms): (String, u64)) -> proto::ArchiveProgress {
    proto::ArchiveProgress { address, until_ms }
}

fn migration(migration: &Migration) -> proto::Migration {
    let (slots, slots_done) = migration.progress();
    let done = migration.moves.iter().filter(|planned| planned.state != MoveState::Pending);
    let count = |number: usize| u32::try_from(number).expect("there are 16,384 slots");
    proto::Migration {
        id: migration.id,
        shards: migration.shards,
        cancelled: migration.cancelled,
        started_ms: migration.started_ms,
        moves: count(migration.moves.len()),
        moves_done: count(done.count()),
        slots: count(slots),
        slots_done: count(slots_done),
    }
}

pub(crate) fn topology(node: &Node) -> proto::Topology {
    let topology = node.router.topology();
    let shards = topology.shards().iter().map(|shard| proto::Shard {
        id: shard.id,
        weight: shard.weight,
        replicas: shard.replicas.iter().map(Replica::to_status).collect(),
        slots: topology
            .ranges(shard.id)
            .iter()
            .map(|range| proto::SlotRange { first: range.first.into(), last: range.last.into() })
            .collect(),
    });
    proto::Topology {
        cluster_id: topology.cluster_id().into(),
        epoch: topology.epoch(),
        shards: shards.collect(),
        slots_checksum: topology.slots().checksum(),
        migration: topology.migration().map(migration),
        next_node_id: topology.next_node_id(),
        confirmed: node.router.meta().topology.is_confirmed(),
        announced: topology
            .announced()
            .map(|(node_id, at)| proto::Announced { node_id, address: at.to_string() })
            .collect(),
        migrations_over: topology.migrations_over(),
        databases: node.router.databases().into(),
        fleet: topology.fleet().map(Fleet::to_message),
    }
}

fn group(group: &Group, is_led: bool) -> proto::Group {
    let status = group.status();
    proto::Group {
        term: status.term,
        leader: status.leader.filter(|_| is_led),
        last_log: status.last_log,
        committed: status.committed,
        applied: status.applied,
        checkpoint: status.checkpoint,
        purged: status.purged,
        matched: status
            .matched
            .into_iter()
            .map(|(node_id, index)| proto::Matched { node_id, index })
            .collect(),
        voters: status.voters,
        fewer_voters: status.fewer_voters,
        last_log_term: group.last_log_term(),
    }
}

/// Keys in all databases.
pub(super) fn keys(node: &Node) -> u64 {
    (0..node.shard.keyspace().databases()).map(|db| node.shard.keyspace().len(db) as u64).sum()
}

//! What the node has measured lately, for the dashboard and for balancing shards by load.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::unix_ms;
use bytes::Bytes;
use cluster::admin::proto;
use keyspace::{BigKey, LiveIndex, TypeSize};
use metrics::command_log::Reason;
use metrics::heat::HotKey;
use metrics::recent::RecentTransactions;

use super::keys;
use crate::node::Node;

/// Slots that are added up for the ring of the dashboard.
pub(crate) const CELL_SLOTS: usize = 64;

/// Enough for a page. The names of more keys would only make the answers larger.
const HOT_KEYS_MAX: usize = 32;
const PREFIXES_MAX: usize = 32;
const BIG_KEYS_MAX: usize = 32;
const SLOW_COMMANDS_MAX: usize = 32;

/// The node's own answer to `Admin.Measurements`.
pub(crate) fn measurements(node: &Node, per_slot: bool) -> proto::MeasurementsResponse {
    let recent = node.metrics.recent();
    let us = |percent| recent.times.percentile(percent) as f64 / 1_000.0;
    let rates = node.metrics.heat.slots.rates(false);
    proto::MeasurementsResponse {
        commands_per_second: recent.rate,
        p50_us: us(50.0),
        p99_us: us(99.0),
        cells: rates.chunks(CELL_SLOTS).map(|cell| cell.iter().sum()).collect(),
        slots: if per_slot { node.metrics.heat.slots.rates(true) } else { Vec::new() },
        hot_keys: node.metrics.heat.hot_keys(HOT_KEYS_MAX).into_iter().map(hot_key).collect(),
        big_keys: node.shard.keyspace().big_keys(BIG_KEYS_MAX).into_iter().map(big_key).collect(),
        types: node.shard.keyspace().type_sizes().into_iter().map(type_size).collect(),
        slow_commands: slow_commands(node),
        backup: backup(node),
        transactions: Some(transactions(node, &recent.transactions)),
        indexes: indexes(node),
    }
}

/// The node's own answer to `Admin.History`.
pub(crate) fn history(node: &Node, request: &proto::HistoryRequest) -> Vec<proto::HistoryStep> {
    node.history.steps(request, unix_ms())
}

fn transactions(node: &Node, recent: &RecentTransactions) -> proto::TransactionRates {
    let us = |ns: u64| ns as f64 / 1_000.0;
    let prefixes = node.metrics.heat.spread_prefixes(PREFIXES_MAX).into_iter();
    let prefix = |(prefix, per_second): (Vec<u8>, f64)| proto::SpreadPrefix {
        prefix: prefix.into(),
        per_second,
    };
    proto::TransactionRates {
        prefixes: prefixes.map(prefix).collect(),
        per_second: recent.rate,
        client_commands_per_second: recent.client_commands_rate,
        p50_us: us(recent.times.percentile(50.0)),
        p99_us: us(recent.times.percentile(99.0)),
        lock_waits_per_second: recent.lock_waits_rate,
        lock_wait_p99_us: us(recent.lock_waits.percentile(99.0)),
    }
}

fn indexes(node: &Node) -> Vec<proto::IndexSize> {
    let size = |(db, index): (u8, Arc<LiveIndex>)| {
        let statistics = index.statistics();
        proto::IndexSize {
            database: db.into(),
            name: index.name().to_vec().into(),
            documents: statistics.documents,
            failures: statistics.failures,
            bytes: statistics.bytes,
            unlinked_vectors: statistics.unlinked_vectors,
            unscanned_slots: statistics.unscanned_slots,
        }
    };
    node.shard.keyspace().indexes_by_database().map(size).collect()
}

fn hot_key((HotKey { db, slot, key }, rate): (HotKey, f64)) -> proto::HotKey {
    proto::HotKey {
        database: db.into(),
        slot: slot.into(),
        key: key.into(),
        commands_per_second: rate,
    }
}

fn big_key(big: BigKey) -> proto::BigKey {
    proto::BigKey {
        database: big.db.into(),
        slot: big.slot.into(),
        key: big.key.into(),
        r#type: big.kind.name().into(),
        bytes: big.bytes,
    }
}

fn type_size(size: TypeSize) -> proto::TypeSize {
    proto::TypeSize { r#type: size.kind.name().into(), keys: size.keys, bytes: size.bytes }
}

fn backup(node: &Node) -> Option<proto::BackupProgress> {
    let running = node.backup.lock().upgrade()?;
    Some(proto::BackupProgress { keys_sent: running.load(Ordering::Relaxed), keys: keys(node) })
}

fn slow_commands(node: &Node) -> Vec<proto::SlowCommand> {
    let latest = node.metrics.log(Reason::Slow).latest(SLOW_COMMANDS_MAX);
    let slow = latest.into_iter().map(|entry| proto::SlowCommand {
        at_ms: entry.at_us / 1_000,
        us: entry.amount,
        arguments: entry.args.into_iter().map(Bytes::from).collect(),
    });
    slow.collect()
}

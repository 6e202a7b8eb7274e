//! INFO: the node's state in Redis' sections and fields, plus some of our own.
//!
//! A field of Redis is included only if its value is correct here; fields about features that this
//! server does not have are left out. Data and secrets never appear.

use std::fmt::{Display, Write as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use base::unix_ms;
use keyspace::Args;
use resp::Reply;
use shard::MoveProgress;

use super::figures::Totals;
use super::{info_commands, info_keys, replication};
use crate::node::Node;
use crate::process::systemd;
use crate::process::usage::{Process, os};
use crate::pubsub::Kind;

/// A section: its title, when it is shown, and the function that writes its lines. The order is
/// Redis'.
type Section = (&'static str, Shown, fn(&Node, &View, &mut String));

/// Whether a section is shown if it was not named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shown {
    /// By INFO alone.
    Always,
    /// By INFO ALL and INFO EVERYTHING.
    WithAll,
}

const SECTIONS: &[Section] = &[
    ("Server", Shown::Always, server_section),
    ("Clients", Shown::Always, clients),
    ("Memory", Shown::Always, memory),
    ("Persistence", Shown::Always, persistence),
    ("Stats", Shown::Always, stats),
    ("Replication", Shown::Always, |node, _, lines| replication::info(node, lines)),
    ("CPU", Shown::Always, cpu),
    ("Modules", Shown::Always, modules),
    ("Commandstats", Shown::WithAll, |_, view, lines| info_commands::counts(&view.totals, lines)),
    ("Errorstats", Shown::Always, |_, view, lines| info_commands::errors(&view.totals, lines)),
    ("Latencystats", Shown::WithAll, |node, _, lines| info_commands::times(node, lines)),
    ("Cluster", Shown::Always, cluster),
    ("Keyspace", Shown::Always, info_keys::keyspace),
    ("Search", Shown::WithAll, search),
];

/// As an argument of INFO: only this node's figures, also at a single Redis.
const OWN_NODE: &str = "node";

/// The sections with figures that a single Redis adds up, besides `Commandstats`.
const ADDED_UP: [&str; 5] = ["Clients", "Memory", "Stats", "CPU", "Errorstats"];

/// What the sections show besides the node's own state.
pub(super) struct View {
    now_ms: u64,
    pub(super) totals: Totals,
    /// The totals are the cluster's.
    is_shared: bool,
    /// The argument [`OWN_NODE`] was given.
    pub(super) is_own: bool,
}

impl View {
    fn show(&self, lines: &mut String, names: &str) {
        names.split_whitespace().for_each(|name| field(lines, name, self.totals.get(name)));
    }
}

/// INFO [section ...]
pub(super) fn info(node: &Arc<Node>, args: Args<'_>) -> Reply<'static> {
    let shared = adds_figures(node, args);
    let totals = match shared {
        Some(with_commands) => Totals::of_cluster(node, with_commands),
        None => Totals::of_node(node, shows_commands(args)),
    };
    let view =
        View { now_ms: unix_ms(), totals, is_shared: shared.is_some(), is_own: is_own(args) };
    let mut text = String::new();
    let chosen = |(title, shown, _): &&Section| is_selected(title, *shown, &args[1..]);
    for (title, _, write_lines) in SECTIONS.iter().filter(chosen) {
        if !text.is_empty() {
            text.push_str("\r\n");
        }
        text.push_str("# ");
        text.push_str(title);
        text.push_str("\r\n");
        write_lines(node, &view, &mut text);
    }
    Reply::Verbatim("txt", text.into())
}

/// Whether INFO with these arguments needs the other shards' numbers of keys.
pub(super) fn counts_keys(node: &Node, args: Args<'_>) -> bool {
    is_selected("Keyspace", Shown::Always, &args[1..])
        && !is_own(args)
        && node.router.counts_all_shards()
}

/// Whether it needs the other nodes' figures, and if so, whether also those of each command.
pub(super) fn adds_figures(node: &Node, args: Args<'_>) -> Option<bool> {
    let is_shown = |title: &&str| is_selected(title, Shown::Always, &args[1..]);
    let has_figures = shows_commands(args) || ADDED_UP.iter().any(is_shown);
    (has_figures && node.pubsub.is_shared() && !is_own(args)).then(|| shows_commands(args))
}

fn shows_commands(args: Args<'_>) -> bool {
    is_selected("Commandstats", Shown::WithAll, &args[1..])
}

fn is_own(args: Args<'_>) -> bool {
    args[1..].iter().any(|name| name.eq_ignore_ascii_case(OWN_NODE.as_bytes()))
}

/// Whether the arguments select a section; unknown names are ignored.
fn is_selected(title: &str, shown: Shown, names: Args<'_>) -> bool {
    let named = |word: &str| names.iter().any(|name| name.eq_ignore_ascii_case(word.as_bytes()));
    let default_sections = (names.len() == usize::from(named(OWN_NODE))) || named("default");
    (default_sections && shown == Shown::Always)
        || named("all")
        || named("everything")
        || named(title)
}

fn modules(node: &Node, _: &View, lines: &mut String) {
    for (name, version) in node.shard.keyspace().redis_modules() {
        let described =
            format!("name={name},ver={version},api=1,filters=0,usedby=[],using=[],options=[]");
        field(lines, "module", described);
    }
}

/// The memory is this replica's.
fn search(node: &Node, _: &View, lines: &mut String) {
    let keyspace = node.shard.keyspace();
    field(lines, "search_number_of_indexes", keyspace.live_indexes().len());
    field(lines, "search_used_memory_indexes", keyspace.index_bytes());
}

fn server_section(node: &Node, _: &View, lines: &mut String) {
    let uptime_seconds = node.router.uptime_ms() / 1000;
    // A clock before 1970 is wrong; it is reported as 1970.
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    field(lines, "redis_version", node.shard.keyspace().redis_version());
    field(lines, "ringfort_version", env!("CARGO_PKG_VERSION"));
    field(lines, "redis_git_sha1", commit());
    field(lines, "redis_git_dirty", 0);
    field(lines, "redis_build_id", env!("CARGO_PKG_VERSION"));
    let mode = if node.config.settings.cluster_enabled() { "cluster" } else { "standalone" };
    field(lines, "redis_mode", mode);
    field(lines, "os", os());
    field(lines, "arch_bits", usize::BITS);
    field(lines, "process_id", std::process::id());
    field(lines, "process_supervised", if systemd::is_present() { "systemd" } else { "no" });
    field(lines, "run_id", &node.run_id);
    field(lines, "tcp_port", node.bound.client.port());
    field(lines, "server_time_usec", now.as_micros());
    field(lines, "uptime_in_seconds", uptime_seconds);
    field(lines, "uptime_in_days", uptime_seconds / (24 * 3600));
    // How often per second the node looks for expired keys.
    field(lines, "hz", 10);
    field(lines, "configured_hz", setting(node, "hz"));
    let path = |path: Option<PathBuf>| path.unwrap_or_default().display().to_string();
    field(lines, "executable", path(std::env::current_exe().ok()));
    field(lines, "config_file", path(node.config.file.clone()));
    field(lines, "io_threads_active", u8::from(node.config.settings.io_threads() != 1));
    field(lines, "availability_zone", setting(node, "availability-zone"));
    let (ip, port) = (node.bound.client.ip(), node.bound.client.port());
    field(lines, "listener0", format_args!("name=tcp,bind={ip},port={port}"));
}

/// The first digits of the commit; zeros if the build does not know it, as in Redis.
fn commit() -> &'static str {
    let commit = version::WITH_COMMIT.split_once('(').and_then(|(_, commit)| commit.get(..8));
    commit.unwrap_or("00000000")
}

fn clients(node: &Node, view: &View, lines: &mut String) {
    view.show(lines, "connected_clients");
    field(lines, "maxclients", node.config.settings.maxclients());
    view.show(lines, "blocked_clients tracking_clients pubsub_clients watching_clients");
    if view.is_shared {
        view.show(lines, "silent_peers");
    }
}

fn memory(node: &Node, view: &View, lines: &mut String) {
    let process = Process::now();
    let (used, limit) = (view.totals.get("used_memory"), view.totals.get("maxmemory"));
    // What the process' memory is compared with.
    let held = match view.is_shared && node.host.is_machine() {
        true => {
            node.host.running().iter().map(|it| it.shard.keyspace().memory_bytes() as u64).sum()
        }
        false => node.shard.keyspace().memory_bytes() as u64,
    };
    memory_field(lines, "used_memory", used);
    memory_field(lines, "used_memory_rss", process.resident_bytes);
    let peak = process.resident_bytes_peak.max(used);
    memory_field(lines, "used_memory_peak", peak);
    let percent = |part: u64, of: u64| format!("{:.2}%", part as f64 * 100.0 / of.max(1) as f64);
    field(lines, "used_memory_peak_perc", percent(used, peak));
    // `used_memory` counts only keys and values: it starts at 0 and includes no overhead.
    field(lines, "used_memory_overhead", 0);
    field(lines, "used_memory_startup", 0);
    field(lines, "used_memory_dataset", used);
    field(lines, "used_memory_dataset_perc", percent(held, process.resident_bytes));
    memory_field(lines, "total_system_memory", process.machine_bytes);
    let [of_scripts, of_functions] = node.shard.status().script_memory_bytes;
    memory_field(lines, "used_memory_lua", of_scripts);
    field(lines, "used_memory_vm_eval", of_scripts);
    field(lines, "used_memory_vm_functions", of_functions);
    memory_field(lines, "used_memory_vm_total", of_scripts + of_functions);
    memory_field(lines, "maxmemory", limit);
    field(lines, "maxmemory_policy", setting(node, "maxmemory-policy"));
    let [scripts, libraries, functions] = node.shard.keyspace().known_scripts();
    field(lines, "number_of_cached_scripts", scripts);
    field(lines, "number_of_functions", functions);
    field(lines, "number_of_libraries", libraries);
    let ratio = process.resident_bytes as f64 / held.max(1) as f64;
    field(lines, "mem_fragmentation_ratio", format_args!("{ratio:.2}"));
    field(lines, "mem_fragmentation_bytes", process.resident_bytes.saturating_sub(held));
    view.show(lines, "mem_not_counted_for_evict");
    view.show(lines, "mem_clients_normal");
    field(lines, "mem_allocator", "mimalloc");
    view.show(lines, "lazyfree_pending_objects lazyfreed_objects");
}

fn persistence(node: &Node, _: &View, lines: &mut String) {
    let saved = node.saved();
    let changes = node.metrics.stats.changes.load(Ordering::Relaxed);
    field(lines, "loading", 0);
    field(lines, "async_loading", 0);
    field(lines, "rdb_changes_since_last_save", changes.saturating_sub(saved.changes));
    field(lines, "rdb_bgsave_in_progress", u8::from(node.is_saving.load(Ordering::Acquire)));
    field(lines, "rdb_last_save_time", saved.at_ms / 1000);
    field(lines, "rdb_last_bgsave_status", "ok");
    // The value for "none": checkpoints are not timed.
    field(lines, "rdb_last_bgsave_time_sec", -1);
    field(lines, "rdb_current_bgsave_time_sec", -1);
    // The log is the counterpart of Redis' append-only file; it never needs rewriting.
    field(lines, "aof_enabled", 1);
    field(lines, "aof_rewrite_in_progress", 0);
    field(lines, "aof_rewrite_scheduled", 0);
    field(lines, "aof_last_rewrite_time_sec", -1);
    field(lines, "aof_current_rewrite_time_sec", -1);
    field(lines, "aof_last_bgrewrite_status", "ok");
    field(lines, "aof_last_write_status", "ok");
}

fn stats(node: &Node, view: &View, lines: &mut String) {
    let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    view.show(
        lines,
        "total_connections_received total_commands_processed instantaneous_ops_per_sec",
    );
    view.show(lines, "total_net_input_bytes total_net_output_bytes");
    for name in ["instantaneous_input", "instantaneous_output"] {
        let kilobytes = view.totals.get(name) as f64 / 1024.0;
        field(lines, &format!("{name}_kbps"), format_args!("{kilobytes:.2}"));
    }
    view.show(lines, "rejected_connections");
    // Replicas follow the log; there is no SYNC or PSYNC to count.
    field(lines, "sync_full", 0);
    field(lines, "sync_partial_ok", 0);
    field(lines, "sync_partial_err", 0);
    view.show(lines, "expired_subkeys expired_keys evicted_keys evicted_clients");
    view.show(lines, "keyspace_hits keyspace_misses total_error_replies");
    view.show(lines, "total_reads_processed total_writes_processed");
    view.show(lines, "client_query_buffer_limit_disconnections");
    view.show(lines, "client_output_buffer_limit_disconnections");
    field(lines, "total_forwarded_requests", read(&node.metrics.stats.forwarded));
    field(lines, "total_entries_applied", read(&node.metrics.stats.entries));
    field(lines, "total_writes_applied", read(&node.metrics.stats.writes));
    for (name, kind) in [
        ("pubsub_channels", Kind::Channel),
        ("pubsub_patterns", Kind::Pattern),
        ("pubsubshard_channels", Kind::Shard),
    ] {
        field(lines, name, node.pubsub.count_names(kind, view.is_shared));
    }
    // Checkpoints are written without forking.
    field(lines, "latest_fork_usec", 0);
    field(lines, "total_forks", 0);
    view.show(lines, "tracking_total_keys tracking_total_items tracking_total_prefixes");
    view.show(lines, "acl_access_denied_auth acl_access_denied_cmd");
    view.show(lines, "acl_access_denied_key acl_access_denied_channel");
}

fn cpu(_: &Node, view: &View, lines: &mut String) {
    let own = (!view.is_shared).then(Totals::of_processor);
    let totals = own.as_ref().unwrap_or(&view.totals);
    for whose in ["", "_children", "_main_thread"] {
        for name in ["sys", "user"].map(|mode| format!("used_cpu_{mode}{whose}")) {
            field(lines, &name, format_args!("{:.6}", totals.get(&name) as f64 / 1e6));
        }
    }
}

/// First the progress of the whole migration, as every node knows it. Then the slots that this node
/// moves to other shards: all zero unless it leads a shard that does so.
fn cluster(node: &Node, &View { now_ms, .. }: &View, lines: &mut String) {
    field(lines, "cluster_enabled", u8::from(node.config.settings.cluster_enabled()));
    if !node.mode().is_clustered() {
        return;
    }
    let topology = node.router.topology();
    field(lines, "cluster_epoch", topology.epoch());
    field(lines, "cluster_shards", topology.shards().len());
    field(lines, "cluster_databases", topology.databases());
    info_keys::of_shards(node, lines);
    if let Some(leader) = node.router.meta().host().and_then(|host| host.group.leader()) {
        field(lines, "cluster_meta_leader", leader);
    }
    let migration = topology.migration();
    field(lines, "migration_in_progress", migration.map_or(0, |migration| migration.id));
    if let Some(migration) = migration {
        let (slots, resolved) = migration.progress();
        let left_ms = migration.left_ms(now_ms);
        field(lines, "migration_shards", migration.shards);
        field(lines, "migration_cancelled", u8::from(migration.cancelled));
        field(lines, "migration_slots", slots);
        field(lines, "migration_slots_done", resolved);
        // Redis' value for "unknown".
        let seconds_left = left_ms.map_or("-1".into(), |ms| ms.div_ceil(1000).to_string());
        field(lines, "migration_seconds_left", seconds_left);
    }
    let progress = node.shard.status().moves;
    let MoveProgress { slots_total, done, totals, flights, .. } = &progress;
    field(lines, "slots_to_give", slots_total.saturating_sub(done.slots));
    field(lines, "slots_to_give_seconds", progress.left_ms().map_or(0, |ms| ms.div_ceil(1000)));
    field(lines, "slots_given_moves_in_flight", flights.len());
    field(lines, "slots_given_keys_per_sec", progress.keys_per_s());
    field(lines, "slots_given", totals.slots);
    field(lines, "slots_given_keys", totals.keys);
    field(lines, "slots_given_bytes", totals.bytes);
    field(lines, "slots_given_attempts_failed", totals.failed_attempts);
    field(lines, "slot_freezes", totals.freezes);
    field(lines, "slot_freeze_usec_max", totals.frozen_us_max);
    field(lines, "slots_coming_bytes", node.shard.status().incoming_bytes);
    field(lines, "slots_foreign_writes", node.shard.status().foreign_writes);
    transactions(node, lines);
}

fn transactions(node: &Node, lines: &mut String) {
    let (stats, read) = (&node.metrics.transactions, |of: &AtomicU64| of.load(Ordering::Relaxed));
    field(lines, "cross_shard_transactions", read(&stats.executed));
    field(lines, "cross_shard_transactions_failed", read(&stats.failed));
    field(lines, "cross_shard_batches", read(&stats.batches));
    field(lines, "cross_shard_batches_aborted", read(&stats.aborted_batches));
    field(lines, "cross_shard_batches_mispredicted", read(&stats.mispredicted_batches));
    field(lines, "cross_shard_batches_resolved", read(&stats.resolved));
    field(lines, "cross_shard_steps", read(&stats.steps));
}

/// A setting's value, as CONFIG GET shows it.
fn setting(node: &Node, name: &str) -> String {
    let mut found = node.config.settings.get(name.as_bytes());
    found.pop().map_or_else(String::new, |(_, value)| value)
}

pub(super) fn field(lines: &mut String, name: &str, value: impl Display) {
    // Writing to a String cannot fail.
    let _ = write!(lines, "{name}:{value}\r\n");
}

/// Writes a number of bytes, and the same in human-readable form.
fn memory_field(lines: &mut String, name: &str, bytes: u64) {
    field(lines, name, bytes);
    field(lines, &format!("{name}_human"), human_readable(bytes));
}

fn human_readable(bytes: u64) -> String {
    const UNITS: [&str; 4] = ["K", "M", "G", "T"];
    if bytes < 1024 {
        return format!("{bytes}B");
    }
    let mut amount = bytes as f64 / 1024.0;
    let mut unit = 0;
    while amount >= 1024.0 && unit + 1 < UNITS.len() {
        amount /= 1024.0;
        unit += 1;
    }
    format!("{amount:.2}{}", UNITS[unit])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sections_are_chosen_as_in_redis() {
        let chosen = |names: &[&str]| {
            let names: Vec<&[u8]> = names.iter().map(|name| name.as_bytes()).collect();
            let chosen =
                SECTIONS.iter().filter(|(title, shown, _)| is_selected(title, *shown, &names));
            chosen.map(|(title, _, _)| *title).collect::<Vec<_>>()
        };
        assert_eq!(chosen(&["server", "CLIENTS", "server"]), ["Server", "Clients"]);
        assert_eq!(chosen(&["nosuch"]), [""; 0]);
        assert_eq!(chosen(&[]).len(), SECTIONS.len() - 3);
        assert_eq!(chosen(&["default"]), chosen(&[]));
        assert_eq!(chosen(&["all"]).len(), SECTIONS.len());
        assert_eq!(chosen(&["everything"]), chosen(&["all"]));
        assert_eq!(chosen(&["default", "commandstats"]).len(), SECTIONS.len() - 2);
    }

    #[test]
    fn human_readable_bytes_match_redis() {
        assert_eq!(human_readable(200), "200B");
        assert_eq!(human_readable(1_173_576), "1.12M");
        assert_eq!(human_readable(25_276_510_208), "23.54G");
        assert_eq!(human_readable(u64::MAX), "16777216.00T");
    }
}

//! The figures of INFO that a single Redis adds up over its nodes.
//!
//! A process that does not answer counts with the counters of its last answer, so that the sums do not fall, and
//! without clients. The data of a shard count once, as its leader has them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster::fleet::GATEWAY_SHARD;
use keyspace::Lookups;
use proto::post::question::About;
use proto::post::{Figure, Figures};

use super::registry;
use crate::acl::Reason;
use crate::node::Node;
use crate::process::usage::{main_thread_seconds, process_seconds};
use crate::pubsub::{Patience, Unanswered};

/// Below the second that health checks allow.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(350);

/// Of each command, after `cmdstat_` and its name.
pub(super) const OF_COMMAND: [&str; 4] = [" calls", " ns", " rejected", " failed"];

/// The figures of a process with these nodes.
pub fn of_process(nodes: &[Arc<Node>], with_commands: bool) -> Vec<Figures> {
    let own = Figures { shard: GATEWAY_SHARD, counters: processor_times(), ..Figures::default() };
    nodes.iter().map(|node| of(node, with_commands)).chain([own]).collect()
}

/// In microseconds.
fn processor_times() -> Vec<Figure> {
    let ([user, sys], [main_user, main_sys]) = (process_seconds(), main_thread_seconds());
    let seconds = [
        ("used_cpu_sys", sys),
        ("used_cpu_user", user),
        ("used_cpu_sys_main_thread", main_sys),
        ("used_cpu_user_main_thread", main_user),
    ];
    named(seconds.map(|(name, seconds)| (name, (seconds * 1e6).round() as u64)))
}

fn of(node: &Node, with_commands: bool) -> Figures {
    let (stats, keyspace) = (&node.metrics.stats, node.shard.keyspace());
    let of_shard = named([
        ("used_memory", keyspace.memory_bytes() as u64),
        ("maxmemory", node.config.settings.maxmemory_bytes()),
        ("mem_not_counted_for_evict", keyspace.kept_replies_bytes() as u64),
        ("lazyfree_pending_objects", stats.discarded.load(Ordering::Acquire)),
        ("lazyfreed_objects", read(&stats.freed)),
    ]);
    let (clients, tracking) = (node.clients.totals(), node.tracking.counts());
    let gauges = named([
        ("connected_clients", node.clients.len() as u64),
        ("mem_clients_normal", node.clients.buffered_bytes() as u64),
        ("blocked_clients", clients.blocked()),
        ("pubsub_clients", clients.listening()),
        ("watching_clients", clients.watching()),
        ("tracking_clients", tracking.clients as u64),
        ("tracking_total_keys", tracking.keys as u64),
        ("tracking_total_items", tracking.items as u64),
        ("tracking_total_prefixes", tracking.prefixes as u64),
        ("instantaneous_ops_per_sec", read(&node.throughput.commands)),
        ("instantaneous_input", read(&node.throughput.input_bytes)),
        ("instantaneous_output", read(&node.throughput.output_bytes)),
    ]);
    let mut counters = counters(node);
    for total in with_commands.then(|| registry::totals(node)).into_iter().flatten() {
        let names = OF_COMMAND.map(|part| format!("cmdstat_{}{part}", total.name));
        counters.extend(named(names.into_iter().zip([
            total.calls,
            total.ns,
            total.rejected,
            total.failed,
        ])));
    }
    let (shard, leads) = (node.shard.id(), node.shard.group().leads());
    Figures { node: node.router.node_id(), shard, leads, counters, gauges, of_shard }
}

fn counters(node: &Node) -> Vec<Figure> {
    let (stats, Lookups { hits, misses }) = (&node.metrics.stats, node.metrics.commands.lookups());
    let denied = |reason| node.acl.log.lock().total(reason);
    let mut counters = named([
        ("total_connections_received", read(&stats.connections)),
        ("total_commands_processed", read(&stats.commands)),
        ("total_net_input_bytes", read(&stats.input_bytes)),
        ("total_net_output_bytes", read(&stats.output_bytes)),
        ("rejected_connections", read(&stats.connections_refused)),
        ("expired_subkeys", read(&stats.expired_fields)),
        ("expired_keys", read(&stats.expired)),
        ("evicted_keys", read(&stats.evicted)),
        ("evicted_clients", read(&stats.evicted_clients)),
        ("keyspace_hits", hits),
        ("keyspace_misses", misses),
        ("total_error_replies", node.metrics.errors.total()),
        ("total_reads_processed", read(&stats.reads)),
        ("total_writes_processed", read(&stats.replies)),
        ("client_query_buffer_limit_disconnections", read(&stats.closed_at_input_limit)),
        ("client_output_buffer_limit_disconnections", read(&stats.closed_at_output_limit)),
        ("acl_access_denied_auth", denied(Reason::Auth)),
        ("acl_access_denied_cmd", denied(Reason::Command)),
        ("acl_access_denied_key", denied(Reason::Key)),
        ("acl_access_denied_channel", denied(Reason::Channel)),
    ]);
    let errors = node.metrics.errors.by_code().into_iter();
    counters.extend(named(errors.map(|(code, count)| (format!("errorstat_{code}"), count))));
    counters
}

fn read(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}

fn named<N: Into<String>>(values: impl IntoIterator<Item = (N, u64)>) -> Vec<Figure> {
    values.into_iter().map(|(name, value)| Figure { name: name.into(), value }).collect()
}

/// Asks the other processes, for the next [`Totals::of_cluster`].
pub(super) async fn fetch(node: &Node, with_commands: bool) {
    let asked = node.pubsub.post.ask(About::Figures(with_commands), Patience::UpTo(ANSWER_TIMEOUT));
    let answers = asked.await;
    let mut known = node.host.figures.lock();
    let mut before = std::mem::take(&mut *known);
    for (peer, answer) in answers {
        let (mut last, _) = before.remove(&peer).unwrap_or_default();
        last.iter_mut().for_each(|it| (it.gauges, it.leads) = (Vec::new(), false));
        let is_silent = answer == Err(Unanswered::Silent);
        known.insert(peer, (answer.map_or(last, |answer| answer.figures), is_silent));
    }
}

/// Figures by name.
#[derive(Default)]
pub(super) struct Totals(pub(super) BTreeMap<String, u64>);

impl Totals {
    pub(super) fn of_node(node: &Node, with_commands: bool) -> Totals {
        let (own, mut totals) = (of(node, with_commands), Totals::default());
        [&own.counters, &own.gauges, &own.of_shard].into_iter().for_each(|it| totals.add(it));
        totals
    }

    pub(super) fn of_processor() -> Totals {
        let mut totals = Totals::default();
        totals.add(&processor_times());
        totals
    }

    /// Those of this process now, and the last ones of the others.
    pub(super) fn of_cluster(node: &Arc<Node>, with_commands: bool) -> Totals {
        let here = of_process(&node.with_siblings(), with_commands);
        let (elsewhere, topology) = (node.host.figures.lock(), node.router.topology());
        let (mut totals, mut shards) = (Totals::default(), BTreeMap::<u32, &Figures>::new());
        for figures in here.iter().chain(elsewhere.values().flat_map(|(all, _)| all)) {
            totals.add(&figures.counters);
            totals.add(&figures.gauges);
            if figures.shard != GATEWAY_SHARD && topology.shard(figures.shard).is_some() {
                let best = shards.entry(figures.shard).or_insert(figures);
                *best = if figures.leads { figures } else { *best };
            }
        }
        shards.values().for_each(|figures| totals.add(&figures.of_shard));
        let silent = elsewhere.values().filter(|(_, is_silent)| *is_silent).count();
        totals.add(&named([("silent_peers", silent as u64)]));
        totals
    }

    fn add(&mut self, figures: &[Figure]) {
        for Figure { name, value } in figures {
            let total = self.0.entry(name.clone()).or_default();
            *total = total.saturating_add(*value);
        }
    }

    pub(super) fn get(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }
}

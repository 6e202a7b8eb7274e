//! The metrics of the memory budget. They describe the process, so a machine's page has them once.

use std::sync::Weak;

use memory::Account;

use super::health_metrics::gauge;
use crate::node::Host;

/// Renders them.
pub(super) fn page(host: &Host) -> String {
    let (memory, plan) = (&host.memory, host.memory.plan());
    let held = Account::ALL
        .map(|(account, name)| (format!("account=\"{name}\""), memory.held_bytes(account) as f64));
    let nodes: Vec<_> = host.serving.lock().iter().filter_map(Weak::upgrade).collect();
    let single = |name: &str, help: &str, value: usize| {
        format!("# HELP {name} {help}\n# TYPE {name} gauge\n{name} {value}\n")
    };
    [
        gauge(
            "ringfort_memory_held_bytes",
            "Memory that is held for clients, by account: requests, replies, work or names. Shared replies count once.",
            held.to_vec(),
        ),
        single(
            "ringfort_memory_limit_bytes",
            "The memory of the process: memory-limit, or that of its control group or its machine.",
            plan.usage.limit_bytes,
        ),
        single(
            "ringfort_memory_full",
            "Whether commands that add data are refused, since the process has too little memory.",
            plan.is_full().into(),
        ),
        single("ringfort_memory_waiters", "Requests that wait for memory, or for a thread for long work.", memory.waiters()),
        single(
            "ringfort_client_buffers_bytes",
            "The sum of the clients' buffers, which maxmemory-clients limits.",
            nodes.iter().map(|node| node.clients.buffered_bytes()).sum(),
        ),
    ]
    .concat()
}

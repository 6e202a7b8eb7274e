//! Measures the process' memory, warns of too little, and closes clients if slowing them is not enough (decision 0051).

use std::cmp::Reverse;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::{tick, unix_ms};
use memory::{Account, Memory, Plan};
use metrics::stats::count;
use tokio::time::{Instant, sleep};

use crate::clients::{Buffer, Client};
use crate::node::Node;

/// Interval of the measurements, and the shortest one under pressure.
const INTERVAL: Duration = Duration::from_secs(1);
const INTERVAL_MIN: Duration = Duration::from_millis(20);

/// A client has stalled if it has neither read its replies nor gone on with its request for this long: while others
/// wait for memory, and when the process is about to run out of it.
const STALLED_MS_MIN: u64 = 30_000;
const STALLED_WHEN_SHORT_MS_MIN: u64 = 1_000;

/// Closing a client with less would not help.
const STALLED_BYTES_MIN: usize = 4 << 10;

/// Stalled clients with less than this are closed only if together they hold the following share of the clients' pool.
const LARGE_BYTES_MIN: usize = 1 << 20;
const STALLED_ONE_IN: usize = 16;

/// The longest read ends within this time.
const RELEASE_MAX: Duration = Duration::from_secs(20);

/// Watches over the clients of all nodes of the process, unless another node does.
pub(super) async fn run(node: Arc<Node>) {
    let (host, mut was_warned) = (&node.host, false);
    host.serving.lock().push(Arc::downgrade(&node));
    let (_watches, mut released_at) = (host.memory_watch.lock().await, Instant::now());
    loop {
        let plan = host.memory.measure();
        let warning = plan.warning();
        if let Some(warning) = warning.as_ref().filter(|_| !was_warned) {
            tracing::warn!("this machine {warning}");
        }
        was_warned = warning.is_some();
        host.serving.lock().retain(|node| node.strong_count() > 0);
        if cfg!(debug_assertions) {
            expect_release(&node, &mut released_at);
        }
        let clients_max = node.config.settings.maxmemory_clients_bytes();
        if clients_max > 0 || plan.is_short || host.memory.is_starved() {
            let nodes: Vec<Arc<Node>> =
                host.serving.lock().iter().filter_map(Weak::upgrade).collect();
            evict(&nodes, usize::try_from(clients_max).unwrap_or(usize::MAX), &host.memory, &plan);
        }
        tokio::select! {
            biased;
            () = tick(INTERVAL) => {}
            () = host.memory.pressure() => sleep(INTERVAL_MIN).await,
        }
    }
}

/// Asserts that the accounts return to zero when all clients have left.
fn expect_release(node: &Node, released_at: &mut Instant) {
    let held = Account::ALL.map(|(account, _)| node.host.memory.held_bytes(account));
    let has_clients =
        || node.host.serving.lock().iter().filter_map(Weak::upgrade).any(|it| it.clients.len() > 0);
    if held == [0; Account::ALL.len()] || has_clients() {
        *released_at = Instant::now();
    }
    // Other nodes may have clients, and a frozen one keeps their replies here until its stream breaks.
    let limit = if node.mode().is_clustered() { 6 * RELEASE_MAX } else { RELEASE_MAX };
    assert!(released_at.elapsed() < limit, "without clients, the accounts hold {held:?}");
}

/// Closes the largest clients: beyond `maxmemory-clients` any, and for the process' sake those that have stalled.
fn evict(nodes: &[Arc<Node>], clients_max: usize, memory: &Memory, plan: &Plan) {
    let of_node = |node| {
        Node::evictable_clients(node).map(move |client| (client.buffered_bytes(), client, node))
    };
    let mut clients: Vec<(usize, Arc<Client>, &Node)> =
        nodes.iter().map(|node| &**node).flat_map(of_node).collect();
    clients.sort_by_key(|(bytes, ..)| Reverse(*bytes));
    let sum: usize = clients.iter().map(|(bytes, ..)| bytes).sum();
    let mut excess = if clients_max > 0 { sum.saturating_sub(clients_max) } else { 0 };
    let is_needed = plan.is_short || memory.is_starved();
    let (mut wanted, now_ms) = (if is_needed { plan.work_bytes } else { 0 }, unix_ms());
    let has_stalled = |bytes: usize, client: &Client| {
        // A subscriber cannot be slowed.
        let is_urgent = plan.is_critical() || client.listens();
        let stalled_ms_min = if is_urgent { STALLED_WHEN_SHORT_MS_MIN } else { STALLED_MS_MIN };
        // The buffers of a proxy can hide for minutes that a client reads, so it is closed only if nothing else helps.
        let is_spared =
            !is_urgent && !plan.is_short && is_reader(client) && !memory.waits_for_readers();
        bytes >= STALLED_BYTES_MIN
            && !is_spared
            && client.buffers.stalled_ms(now_ms) >= stalled_ms_min
    };
    let stalled = clients.iter().filter(|(bytes, client, _)| has_stalled(*bytes, client));
    let small_bytes: usize =
        stalled.map(|(bytes, ..)| *bytes).filter(|bytes| *bytes < LARGE_BYTES_MIN).sum();
    let are_small_many = small_bytes >= plan.clients_bytes / STALLED_ONE_IN;
    for (bytes, client, node) in clients {
        let why = if excess > 0 {
            "the clients' buffers exceed maxmemory-clients"
        } else if wanted > 0
            && has_stalled(bytes, &client)
            && (bytes >= LARGE_BYTES_MIN || are_small_many || client.buffers.overdraws())
        {
            "it has stalled, and others need its memory"
        } else {
            continue;
        };
        tracing::warn!(client = client.id, bytes, "closed a client: {why}");
        count(&node.metrics.stats.evicted_clients, 1);
        client.kill();
        (excess, wanted) = (excess.saturating_sub(bytes), wanted.saturating_sub(bytes));
    }
}

/// Whether all it holds of note is replies.
fn is_reader(client: &Client) -> bool {
    client.buffers.bytes(Buffer::Output) > 0
        && client.input_bytes() + client.buffers.bytes(Buffer::Queued) < LARGE_BYTES_MIN
        && !client.buffers.overdraws()
}

impl Node {
    /// As in Redis, the buffers of the others do not count either.
    fn evictable_clients(&self) -> impl Iterator<Item = Arc<Client>> + use<> {
        self.clients
            .all()
            .into_iter()
            .filter(|it| !it.no_evict.load(Ordering::Relaxed) && !it.is_closed())
    }
}

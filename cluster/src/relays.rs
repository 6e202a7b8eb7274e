//! Chooses the nodes through which an admin client reaches one that does not answer it directly.

use std::collections::BTreeSet;

use tls::Wire;

use crate::admin::proto::{ProcessHealth, StatusResponse};
use crate::{Address, Connections};

/// The processes that are asked for a tunnel to a node that does not answer: all others of a shard of five.
const RELAYS_MAX: usize = 4;
/// Its nodes are the first to relay the calls to machines and empty seats behind a broken link. Every cluster has it.
pub(crate) const RELAY_SHARD: u32 = 0;

/// Connects to a peer port through the nodes that have `answered`, each with its peer address. Those that relay for
/// others already come first, and then those of `shard`, whose failure detectors watch its replicas. Returns whether
/// `connections` reach that port now.
pub(crate) async fn bypass(
    (address, shard): (&Address, u32),
    mut answered: Vec<(Address, &StatusResponse)>,
    connections: &Connections,
    wire: &Wire,
) -> bool {
    let reports = answered.iter().filter_map(|(_, status)| status.health.as_ref());
    let links = reports.flat_map(|health| &health.links).filter(|link| link.is_reachable);
    let in_use: BTreeSet<_> = links.map(|link| Some(link.relay.as_str())).collect();
    answered.sort_by_key(|(_, it)| (!in_use.contains(&process(it)), it.shard != shard));
    // The nodes of one process have the same links.
    let mut processes = BTreeSet::new();
    answered.retain(|(_, status)| process(status).is_some_and(|name| processes.insert(name)));
    let relays: Vec<_> = answered.iter().map(|(peer, _)| peer).take(RELAYS_MAX).collect();
    connections.bypass(address, wire, &relays).await
}

/// Whether one of these nodes reaches a process of which no node is among them.
pub(crate) fn reach_another<'a>(answers: impl Iterator<Item = &'a StatusResponse>) -> bool {
    let views: Vec<&ProcessHealth> = answers.filter_map(|it| it.health.as_ref()).collect();
    let names: BTreeSet<&str> = views.iter().map(|it| &*it.name).collect();
    views.iter().flat_map(|it| &it.links).any(|it| it.is_reachable && !names.contains(&*it.to))
}

/// The name of a node's process, if its version relays.
fn process(status: &StatusResponse) -> Option<&str> {
    Some(&status.health.as_ref()?.name)
}

//! The verdicts of the process' failure detector, with the names by which people know the processes.

use health::{Finding, LinkState, PeerStatus, Process};
use proto::admin::{LinkHealth, ProcessHealth};
use routing::Router;

/// The health of a router's process, and of its links.
pub(crate) fn of(router: &Router) -> ProcessHealth {
    let (topology, hub) = (router.topology(), router.peers().hub());
    let name = |process: &Process| {
        let machine = match process {
            Process::Machine(id) => topology.fleet().and_then(|fleet| fleet.machine(id)),
            Process::Node(_) => None,
        };
        machine.map_or_else(|| process.to_string(), |machine| machine.address.to_string())
    };
    let text = |finding: Option<Finding>| finding.map(|it| it.to_string()).unwrap_or_default();
    let link = |(to, status): (&Process, PeerStatus)| LinkHealth {
        to: name(to),
        state: status.link.name().into(),
        reason: if status.link == LinkState::Healthy {
            String::new()
        } else {
            status.link.to_string()
        },
        round_trip_us: u32::try_from(status.round_trip.as_micros()).unwrap_or(u32::MAX),
        relay: status.relay.as_ref().map(name).unwrap_or_default(),
        is_reachable: status.is_reachable,
        peer_finding: text(status.finding),
        hold_s: status.hold.as_secs_f64().ceil() as u32,
    };
    let own =
        hub.own_id().map_or(Process::Node(router.node_id()), |id| Process::Machine(id.into()));
    let detector = hub.health().detector();
    ProcessHealth {
        name: name(&own),
        finding: text(detector.finding()),
        links: detector.statuses().map(link).collect(),
    }
}

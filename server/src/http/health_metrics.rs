//! The metrics of the failure detector. They describe the process, so a machine's page has them once.

use health::Symptom;
use proto::admin::LinkHealth;

use crate::node::{Node, health_status};

/// Renders them; nothing for a standalone node.
pub(super) fn page(node: &Node) -> String {
    if !node.mode().is_clustered() {
        return String::new();
    }
    of_process(node) + &of_links(&health_status::of(&node.router).links)
}

fn of_process(node: &Node) -> String {
    let (vitals, finding) = {
        let detector = node.router.peers().health().detector();
        (detector.vitals(), detector.finding().map(|it| it.symptom))
    };
    let by_reason = |value: &dyn Fn(Symptom) -> f64| {
        Symptom::ALL.map(|it| (format!("reason=\"{}\"", it.name()), value(it))).to_vec()
    };
    gauge(
        "ringfort_health_degraded",
        "Whether this process is degraded, by reason: scheduling, disk, jitter or distance.",
        by_reason(&|it| f64::from(finding == Some(it))),
    ) + &gauge(
        "ringfort_health_delay_seconds",
        "The measurement for each reason, which is compared with those of the other replicas.",
        by_reason(&|it| it.of(&vitals).as_secs_f64()),
    )
}

fn of_links(links: &[LinkHealth]) -> String {
    let peer = |link: &LinkHealth| format!("peer={:?}", link.to);
    let by_peer =
        |value: fn(&LinkHealth) -> f64| links.iter().map(|it| (peer(it), value(it))).collect();
    let states = links.iter().flat_map(|link| {
        ["healthy", "degraded", "unreachable"].map(|state| {
            (format!("{},state=\"{state}\"", peer(link)), f64::from(link.state == state))
        })
    });
    [
        gauge(
            "ringfort_link_state",
            "Whether the direct link to a peer is in this state: healthy, degraded or unreachable.",
            states.collect(),
        ),
        gauge(
            "ringfort_link_round_trip_seconds",
            "The round trip of probes on the direct link to a peer.",
            by_peer(|it| f64::from(it.round_trip_us) / 1e6),
        ),
        gauge(
            "ringfort_link_relayed",
            "Whether the connections to a peer go through a third process.",
            by_peer(|it| f64::from(!it.relay.is_empty())),
        ),
        gauge(
            "ringfort_peer_hold_seconds",
            "For how long a peer that has failed has to be healthy before it is given leaders again.",
            by_peer(|it| it.hold_s.into()),
        ),
    ]
    .concat()
}

pub(super) fn gauge(name: &str, help: &str, series: Vec<(String, f64)>) -> String {
    let lines = series.iter().map(|(labels, value)| format!("{name}{{{labels}}} {value}\n"));
    [format!("# HELP {name} {help}\n# TYPE {name} gauge\n")].into_iter().chain(lines).collect()
}

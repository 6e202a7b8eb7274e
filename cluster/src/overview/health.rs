//! The health of all processes and links, joined from what each process' failure detector says.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::admin::proto::{LinkHealth, ProcessHealth, StatusResponse};

/// The state of a process or link that has no fault.
pub const HEALTHY: &str = "healthy";
const DEGRADED: &str = "degraded";
/// The state of one that does not answer.
pub const UNREACHABLE: &str = "unreachable";

/// All that the answering nodes know of. Empty for a standalone node, and for versions before 0.5.0.
#[derive(Debug, Default, Serialize)]
pub struct ClusterHealth {
    /// The machines, or the nodes if each has a process of its own.
    pub processes: Vec<Process>,
    /// Each direction of a link has its own entry.
    pub links: Vec<Link>,
}

/// The health of one machine, or of one node with a process of its own.
#[derive(Debug, Serialize)]
pub struct Process {
    /// A machine's first address for clients, or `node ID`.
    pub name: String,
    /// `healthy`, `degraded`, or `unreachable` if no process reaches it.
    pub state: &'static str,
    /// Why it is not healthy, with the measurement.
    pub reason: Option<String>,
    /// For how long it has to be healthy before it is given leaders again.
    pub hold_s: u32,
}

/// The health of the direct link from one process to another.
#[derive(Debug, Serialize)]
pub struct Link {
    /// The process that has measured it.
    pub from: String,
    /// The other end.
    pub to: String,
    /// `healthy`, `degraded` or `unreachable`.
    pub state: String,
    /// Why it is not healthy, with the measurement.
    pub reason: Option<String>,
    /// The round trip, when it last answered.
    pub round_trip_us: u32,
    /// The process that carries its connections instead.
    pub relay: Option<String>,
}

impl ClusterHealth {
    /// Joins the nodes' answers.
    pub fn of<'a>(answers: impl Iterator<Item = &'a StatusResponse>) -> ClusterHealth {
        let views: BTreeMap<&str, &ProcessHealth> =
            answers.filter_map(|it| it.health.as_ref()).map(|it| (&*it.name, it)).collect();
        let links = || views.values().flat_map(|view| view.links.iter().map(|it| (&view.name, it)));
        let names: BTreeSet<&str> =
            views.keys().copied().chain(links().map(|(_, it)| &*it.to)).collect();
        let process = |name: &str| {
            let seen: Vec<_> = links().map(|(_, it)| it).filter(|it| it.to == name).collect();
            Process::of(name, views.get(name).copied(), &seen)
        };
        let link = |(from, it): (&String, &LinkHealth)| Link {
            from: from.clone(),
            to: it.to.clone(),
            state: it.state.clone(),
            reason: filled(&it.reason),
            round_trip_us: it.round_trip_us,
            relay: filled(&it.relay),
        };
        ClusterHealth {
            processes: names.into_iter().map(process).collect(),
            links: links().map(link).collect(),
        }
    }
}

impl Process {
    /// By its `own` view if it has answered, and as it is `seen` by the others.
    fn of(name: &str, own: Option<&ProcessHealth>, seen: &[&LinkHealth]) -> Process {
        let reported = || seen.iter().find_map(|it| filled(&it.peer_finding));
        // A link with a relay was silent before the process was.
        let direct = seen.iter().min_by_key(|it| !it.relay.is_empty());
        let (state, reason) = match (direct, own.map_or_else(reported, |it| filled(&it.finding))) {
            (Some(link), _) if !seen.iter().any(|it| it.is_reachable) => {
                (UNREACHABLE, filled(&link.reason))
            }
            (_, Some(finding)) => (DEGRADED, Some(finding)),
            (_, None) => (HEALTHY, None),
        };
        let hold_s = seen.iter().map(|it| it.hold_s).max().unwrap_or(0);
        Process { name: name.to_owned(), state, reason, hold_s }
    }
}

fn filled(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dead_process_is_not_described_by_a_link_that_was_cut_before() {
        let link = |reason: &str, relay: &str| LinkHealth {
            reason: reason.into(),
            relay: relay.into(),
            ..LinkHealth::default()
        };
        let process = Process::of("a", None, &[&link("for 61 s", "c"), &link("for 17 s", "")]);
        assert_eq!((process.state, process.reason.as_deref()), (UNREACHABLE, Some("for 17 s")));
    }
}

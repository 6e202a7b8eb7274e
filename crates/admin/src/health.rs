//! The lines of `ringfort admin status` about the health of processes and links.

use cluster::overview::health::{ClusterHealth, HEALTHY, Link, Process, UNREACHABLE};

/// A summary, and a line for each process and link that is not healthy.
pub(super) fn render(ClusterHealth { processes, links }: &ClusterHealth) -> String {
    if links.is_empty() {
        return String::new();
    }
    let trips = || links.iter().filter(|it| it.state == HEALTHY).map(|it| it.round_trip_us);
    let ms = |us: u32| f64::from(us) / 1e3;
    let range = trips().min().zip(trips().max());
    let range = range
        .map(|(min, max)| format!(", with round trips of {:.1} to {:.1} ms", ms(min), ms(max)));
    let summary = format!(
        "{} of {} processes and {} of {} links are healthy{}\n",
        processes.iter().filter(|it| it.state == HEALTHY).count(),
        processes.len(),
        trips().count(),
        links.len(),
        range.unwrap_or_default()
    );
    // The line of an unreachable process stands for all its links.
    let is_gone =
        |name: &str| processes.iter().any(|it| it.name == name && it.state == UNREACHABLE);
    let links = links.iter().filter(|it| !is_gone(&it.from) && !is_gone(&it.to));
    let lines = processes.iter().filter_map(of_process).chain(links.filter_map(of_link));
    [summary].into_iter().chain(lines).collect()
}

fn of_process(Process { name, state, reason, hold_s }: &Process) -> Option<String> {
    match reason {
        Some(reason) => Some(format!("{name} is {state} ({reason})\n")),
        None => (*hold_s > 0)
            .then(|| format!("{name} has failed recently, and gets no leaders for {hold_s} s\n")),
    }
}

fn of_link(Link { from, to, state, reason, relay, .. }: &Link) -> Option<String> {
    let reason = reason.as_deref().or(relay.as_ref().map(|_| "it has failed recently"))?;
    let detour =
        relay.as_ref().map(|it| format!("; its traffic goes through {it}")).unwrap_or_default();
    Some(format!("the link from {from} to {to} is {state} ({reason}){detour}\n"))
}

#[cfg(test)]
mod tests {
    use cluster::admin::proto::{LinkHealth, ProcessHealth, StatusResponse};

    use super::*;

    #[test]
    fn a_broken_link_is_told_from_a_dead_and_from_a_degraded_machine() {
        let link = |to: &str, state: &str, is_reachable| LinkHealth {
            to: to.into(),
            state: state.into(),
            reason: if state == HEALTHY { "" } else { "no answer" }.into(),
            round_trip_us: 1_500,
            is_reachable,
            ..LinkHealth::default()
        };
        let links = vec![
            LinkHealth { relay: "c".into(), ..link("b", UNREACHABLE, true) },
            LinkHealth { peer_finding: "a slow disk".into(), ..link("c", HEALTHY, true) },
            link("d", UNREACHABLE, false),
        ];
        let health = Some(ProcessHealth { name: "a".into(), finding: String::new(), links });
        let answer = StatusResponse { health, ..StatusResponse::default() };
        let expected = "2 of 4 processes and 1 of 3 links are healthy, with round trips of 1.5 to 1.5 ms\n\
                        c is degraded (a slow disk)\n\
                        d is unreachable (no answer)\n\
                        the link from a to b is unreachable (no answer); its traffic goes through c\n";
        assert_eq!(render(&ClusterHealth::of([&answer, &answer].into_iter())), expected);
    }
}

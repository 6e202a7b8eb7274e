//! `/history.json`: what the cluster's nodes have measured over hours or days.

use std::collections::BTreeMap;

use cluster::Connections;
use cluster::admin::proto::{HistoryRequest, HistoryStep};
use cluster::overview::ClusterView;
use futures::StreamExt;
use serde::Serialize;

use crate::admin_service;
use crate::node::Node;

/// Steps of a history: enough for the width of a page.
const STEPS: u32 = 288;
const HOURS_DEFAULT: u32 = 24;
/// Two weeks, as long as nodes keep their measurements.
const HOURS_MAX: u32 = 336;
/// Nodes asked at the same time.
const ASKED_MAX: usize = 64;

#[derive(Serialize)]
struct History {
    step_ms: u64,
    from_ms: u64,
    commands_per_second: Vec<Option<f64>>,
    p99_us: Vec<Option<f64>>,
    memory_bytes: Vec<Option<u64>>,
    clients: Vec<Option<u64>>,
}

/// The sum over all nodes in one step.
#[derive(Clone, Copy, Default)]
struct Sum {
    commands_per_second: f64,
    p99_us: f64,
    clients: u64,
}

/// Parses the query, `hours=24`.
pub(super) fn hours(query: &str) -> Result<u32, &'static str> {
    let mut hours = HOURS_DEFAULT;
    for (name, value) in query.split('&').filter_map(|pair| pair.split_once('=')) {
        if name == "hours" {
            let given = value.parse().ok().filter(|hours| (1..=HOURS_MAX).contains(hours));
            hours = given.ok_or("hours has to be a number from 1 to 336\n")?;
        }
    }
    Ok(hours)
}

pub(super) async fn json(
    node: &Node,
    connections: &Connections,
    view: &ClusterView,
    hours: u32,
) -> String {
    let step_ms = u64::from(hours) * 3_600_000 / u64::from(STEPS);
    // Steps begin at multiples of their length, so that a value does not change from one request to the next.
    let from_ms = (view.at_ms / step_ms + 1).saturating_sub(STEPS.into()) * step_ms;
    let request = HistoryRequest { from_ms, step_ms, steps: STEPS };
    let wire = node.router.peers().wire();
    // A node that has just not answered would only delay the others; the page shows that it is down.
    let answering = view.nodes.iter().filter(|seen| seen.status.is_ok());
    let nodes: Vec<(u32, u64, cluster::Address)> = answering
        .filter_map(|seen| Some((seen.shard, seen.node_id, seen.peer.parse().ok()?)))
        .collect();
    let asked = futures::stream::iter(nodes).map(|(shard, node_id, peer)| {
        let wire = &wire;
        async move {
            if node_id == node.router.node_id() {
                return (shard, admin_service::history(node, &request));
            }
            // Version 0.1.0 has no history.
            let steps = async { connections.node(&peer, wire).await?.history(request).await };
            (shard, steps.await.unwrap_or_default())
        }
    });
    let answers: Vec<(u32, Vec<HistoryStep>)> = asked.buffered(ASKED_MAX).collect().await;
    let history = sum(&answers, step_ms, from_ms);
    serde_json::to_string(&history).expect("it has only text keys")
}

/// Adds up the nodes' histories. A shard's data are counted once, as its largest replica has them.
fn sum(answers: &[(u32, Vec<HistoryStep>)], step_ms: u64, from_ms: u64) -> History {
    let mut sums = vec![None::<Sum>; STEPS as usize];
    let mut memory: Vec<BTreeMap<u32, u64>> = vec![BTreeMap::new(); STEPS as usize];
    for (shard, step) in answers.iter().flat_map(|(shard, steps)| steps.iter().map(|s| (*shard, s)))
    {
        let index = step.index as usize;
        let Some(sum) = sums.get_mut(index) else { continue };
        let sum = sum.get_or_insert_default();
        sum.commands_per_second += step.commands_per_second;
        sum.p99_us = sum.p99_us.max(step.p99_us);
        sum.clients += step.clients;
        let bytes = memory[index].entry(shard).or_default();
        *bytes = (*bytes).max(step.memory_bytes);
    }
    let measured = |index: usize| sums[index].is_some();
    let bytes = memory.iter().enumerate();
    let bytes = bytes.map(|(index, of)| measured(index).then(|| of.values().sum()));
    History {
        step_ms,
        from_ms,
        commands_per_second: sums.iter().map(|sum| sum.map(|s| s.commands_per_second)).collect(),
        p99_us: sums.iter().map(|sum| sum.map(|s| s.p99_us)).collect(),
        memory_bytes: bytes.collect(),
        clients: sums.iter().map(|sum| sum.map(|s| s.clients)).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_query_has_a_number_of_hours_or_nothing() {
        assert_eq!(hours(""), Ok(24));
        assert_eq!(hours("x=1&hours=336"), Ok(336));
        for wrong in ["hours=0", "hours=337", "hours=", "hours=-1", "hours=x"] {
            assert!(hours(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn commands_add_up_and_the_data_of_a_shard_count_once() {
        let step = |index, memory_bytes| HistoryStep {
            index,
            commands_per_second: 10.0,
            p99_us: memory_bytes as f64,
            memory_bytes,
            clients: 1,
            leads: false,
        };
        let answers =
            [(0, vec![step(0, 5), step(2, 7)]), (0, vec![step(0, 4)]), (1, vec![step(0, 1)])];
        let history = sum(&answers, 1, 0);
        assert_eq!(history.commands_per_second[..3], [Some(30.0), None, Some(10.0)]);
        assert_eq!(history.memory_bytes[..3], [Some(6), None, Some(7)]);
        assert_eq!(history.p99_us[0], Some(5.0));
    }
}

//! A machine's page of metrics, which has those of all its nodes.

use std::collections::HashMap;
use std::sync::Arc;

use super::{health_metrics, memory_metrics, metrics};
use crate::node::host::{Hosted, Phase};
use crate::node::{Host, Node};
use crate::readiness;

/// The node that shows the dashboard, or why there is none.
pub(super) fn any_node(host: &Host) -> Result<Arc<Node>, String> {
    let node = host.replicas().values().find_map(Hosted::node);
    node.ok_or_else(|| "this machine runs no replica now: the others show the dashboard".into())
}

/// `tables` renders the rest of a node's metrics.
pub(super) async fn metrics(host: &Host, tables: fn(&Node) -> String) -> String {
    let (nodes, is_ready) = (host.replicas(), readiness::of_machine(host).await.is_empty());
    let stopped = nodes.values().filter(|hosted| matches!(hosted.phase, Phase::Stopped(_))).count();
    let own = metrics::sample_machine(is_ready, nodes.len(), stopped).with_process();
    let mut pages = vec![metrics::page(&own)];
    pages.extend(host.running().first().map(|node| health_metrics::page(node)));
    pages.push(memory_metrics::page(host));
    for hosted in nodes.values() {
        match (&hosted.phase, hosted.node()) {
            (_, Some(node)) => pages.push(metrics::page(&metrics::sample(&node)) + &tables(&node)),
            (Phase::Starting(starting), _) if starting.is_loading() => {
                pages.push(metrics::page(&metrics::sample_starting(starting.assignment())));
            }
            _ => {}
        }
        // Probes share this thread.
        tokio::task::yield_now().await;
    }
    merged(&pages)
}

/// Prometheus wants all series of a metric together, after one description.
fn merged(pages: &[String]) -> String {
    let (mut metrics, mut places) = (Vec::<String>::new(), HashMap::new());
    for text in pages.iter().flat_map(|page| page.split("# HELP ").skip(1)) {
        let name = text.split(' ').next().unwrap_or_default();
        match places.get(name) {
            Some(&place) => {
                let known: &mut String = &mut metrics[place];
                known.push_str(text.splitn(3, '\n').nth(2).unwrap_or_default());
            }
            None => {
                places.insert(name, metrics.len());
                metrics.push(format!("# HELP {text}"));
            }
        }
    }
    metrics.concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_of_one_metric_stand_together() {
        let page = |shard| {
            format!(
                "# HELP a A.\n# TYPE a gauge\na{{s=\"{shard}\"}} 1\n# HELP b B.\n# TYPE b gauge\n"
            )
        };
        let expected = "# HELP a A.\n# TYPE a gauge\na{s=\"0\"} 1\na{s=\"1\"} 1\n# HELP b B.\n# TYPE b gauge\n";
        assert_eq!(merged(&[page(0), page(1)]), expected);
    }
}

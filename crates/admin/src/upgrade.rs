//! `ringfort admin upgrade`: shows the progress of an upgrade, and finishes it.

use std::time::Duration;

use cluster::admin::proto::StatusResponse;
use cluster::survey::Survey;
use serde::Serialize;
use tokio::time::Instant;

use super::print_json;
use super::survey;
use super::table::aligned;
use crate::args::AdminArgs;
use crate::error::{Error, Result};

/// Time for every shard's leader to raise the level, elections included.
const FINISH_TIMEOUT: Duration = Duration::from_secs(30);
/// Delay between attempts.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The output, as text or as JSON.
#[derive(Debug, Serialize)]
struct Report {
    /// The lowest feature level of all groups.
    level: u32,
    /// Whether every node runs the same version, and the level is the highest that it understands.
    finished: bool,
    nodes: Vec<NodeReport>,
}

impl Report {
    /// Whether all groups are at the highest level that every node understands.
    fn is_raised(&self) -> bool {
        let understood = self.nodes.iter().map(|node| node.level_max).min().unwrap_or(0);
        understood > 0 && self.level >= understood
    }
}

#[derive(Debug, Serialize)]
struct NodeReport {
    node: u64,
    /// Empty if the node does not answer.
    version: String,
    level: u32,
    level_max: u32,
}

/// Shows versions and levels; with `finish` raises the level first.
pub(super) async fn run(args: &AdminArgs, finish: bool) -> Result<()> {
    let mut survey_result = survey(args).await?;
    if finish {
        let deadline = Instant::now() + FINISH_TIMEOUT;
        loop {
            let refused = finish_once(&survey_result).await;
            survey_result = survey(args).await?;
            if report(&survey_result).is_raised() {
                break;
            }
            if Instant::now() >= deadline
                || survey_result.nodes.iter().any(|node| node.answer.is_err())
            {
                return Err(refused
                    .err()
                    .unwrap_or_else(|| Error::Unavailable("not every shard has a leader".into())));
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
    let report = report(&survey_result);
    if args.json {
        print_json(&report);
    } else {
        print!("{}", render(&report));
    }
    if finish && !report.finished {
        return Err(Error::NotUpgraded(older_nodes(&report)));
    }
    Ok(())
}

/// Names the nodes that do not run the newest version among them.
fn older_nodes(report: &Report) -> String {
    let age = |node: &&NodeReport| {
        let numbers = node.version.split(['.', '-', '+']).map_while(|part| part.parse().ok());
        (node.level_max, numbers.collect::<Vec<u64>>())
    };
    let newest = report.nodes.iter().max_by_key(age).map(|node| &node.version);
    let older = report.nodes.iter().filter(|node| Some(&node.version) != newest);
    let older = older.map(|node| format!("node {} runs {}", node.node, node.version));
    older.collect::<Vec<_>>().join(" and ")
}

/// Asks every node to raise the groups that it leads. The error is that of the first node that cannot.
async fn finish_once(survey: &Survey) -> Result<()> {
    for node in &survey.nodes {
        if let Err(error) = &node.answer {
            return Err(Error::context(format!("node {}", node.node_id), error.clone()));
        }
    }
    for node in &survey.nodes {
        let finished = async { survey.connect(node).await?.finish_upgrade().await }.await;
        finished?;
    }
    Ok(())
}

fn report(survey: &Survey) -> Report {
    let nodes = survey.nodes.iter().map(|node| {
        let StatusResponse { version, level, level_max, .. } =
            node.answer.clone().unwrap_or_default();
        NodeReport { node: node.node_id, version, level, level_max }
    });
    let nodes: Vec<NodeReport> = nodes.collect();
    let level = nodes.iter().map(|node| node.level).min().unwrap_or(0);
    let mut report = Report { level, finished: false, nodes };
    let is_same = report.nodes.windows(2).all(|pair| pair[0].version == pair[1].version);
    report.finished = is_same && report.is_raised();
    report
}

fn render(report: &Report) -> String {
    let mut rows = vec![["node", "version", "feature level"].map(String::from).to_vec()];
    for node in &report.nodes {
        let (version, level) = match node.version.as_str() {
            "" => ("does not answer".to_owned(), "-".to_owned()),
            version => (version.to_owned(), node.level.to_string()),
        };
        rows.push(vec![node.node.to_string(), version, level]);
    }
    let next = if report.finished {
        "The upgrade is finished."
    } else if report.nodes.iter().all(|node| node.level_max > report.level) {
        "Every node can still be downgraded to the previous version. The upgrade finishes when all nodes have run \
         for\na day, or now with: ringfort admin upgrade --finish"
    } else {
        "Upgrade the other nodes, one after the other."
    };
    format!("{}\n{next}\n", aligned(&rows))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reported(nodes: &[(&str, u32, u32)]) -> String {
        let nodes = (1..).zip(nodes).map(|(node, (version, level, level_max))| NodeReport {
            node,
            version: (*version).into(),
            level: *level,
            level_max: *level_max,
        });
        let nodes: Vec<NodeReport> = nodes.collect();
        let finished = nodes.iter().all(|node| node.level == 1);
        render(&Report { level: 0, finished, nodes })
    }

    #[test]
    fn each_stage_says_what_comes_next() {
        let in_progress = reported(&[("0.2.0", 0, 1), ("0.1.0", 0, 0), ("", 0, 0)]);
        assert!(in_progress.ends_with("Upgrade the other nodes, one after the other.\n"));
        assert!(in_progress.contains("does not answer"), "{in_progress}");
        let upgraded = reported(&[("0.2.0", 0, 1), ("0.2.0", 0, 1)]);
        assert!(upgraded.ends_with("ringfort admin upgrade --finish\n"), "{upgraded}");
        assert!(reported(&[("0.2.0", 1, 1)]).ends_with("The upgrade is finished.\n"));
    }

    #[test]
    fn the_nodes_that_hold_up_an_upgrade_are_named() {
        let node = |(node, version): (u64, &str)| NodeReport {
            node,
            version: version.into(),
            level: 2,
            level_max: 2,
        };
        let nodes = (1..).zip(["0.9.0", "0.10.0", "0.9.0"]).map(node).collect();
        let report = Report { level: 2, finished: false, nodes };
        assert_eq!(older_nodes(&report), "node 1 runs 0.9.0 and node 3 runs 0.9.0");
    }
}

//! The cluster changes while unmodified client libraries work. No command may fail, and no write may be lost.

mod leaders;
mod replicas;
mod restarts;
mod shards;
mod steady;

use std::collections::BTreeSet;

use compat_tests::cluster_client::ClusterClient;
use compat_tests::timing;

use steady::ClientReport;

/// With fewer writes the test means little. An idle machine with two cores reaches ten thousand.
const WRITES_PER_SECOND_MIN: f64 = 500.0;

/// Fails if a command failed, a write was lost or executed twice, or there were too few writes.
fn expect_no_disruption(report: &ClientReport, client: &mut ClusterClient) {
    println!("{}", report.summary());
    let mut wrong = report.violations(client);
    wrong.extend(misplaced(report.keys(), &BTreeSet::new(), client));
    let shown = &wrong[..wrong.len().min(20)];
    assert!(wrong.is_empty(), "{} violations:\n{}", wrong.len(), shown.join("\n"));
    assert_eq!(report.failed, 0, "no command may fail");
    timing::expect(report.writes_per_second() > WRITES_PER_SECOND_MIN, "too little was written");
}

/// Finds keys that are on two shards or on none, and keys that nobody wrote. Those in `possible` may exist.
fn misplaced(
    mut wanted: BTreeSet<String>,
    possible: &BTreeSet<String>,
    client: &mut ClusterClient,
) -> Vec<String> {
    let mut found = BTreeSet::new();
    let mut wrong = Vec::new();
    for port in client.leaders() {
        for key in client.call_node(port, &["KEYS", "*"]).items() {
            let key = key.text();
            if found.contains(&key) {
                wrong.push(format!("{key} is on two shards"));
            } else if !wanted.remove(&key) && !possible.contains(&key) {
                wrong.push(format!("{key} was never written"));
            }
            found.insert(key);
        }
    }
    wrong.extend(wanted.into_iter().map(|key| format!("{key} is on no shard")));
    wrong
}

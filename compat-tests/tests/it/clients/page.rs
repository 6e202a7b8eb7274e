//! Prints the tables of results and compares them with docs/reference/clients.md.

use std::collections::{BTreeMap, BTreeSet};

use compat_tests::clients::programs::{CLIENTS, Client};
use compat_tests::section::{Section, is_blessing};

use super::failover::FailoverResult;
use super::{CHECKS, Run};

const BEGIN: &str =
    "<!-- made by the test of clients: RINGFORT_BLESS=1 cargo xtask test clients_of_six -->";

/// The columns, each with the checks that it summarizes.
const COLUMNS: [(&str, &[&str]); 8] = [
    ("connect", &["connect", "discovery"]),
    ("types", &CHECKS_OF_TYPES),
    ("SCAN", &["scan"]),
    ("pipelines", &["pipeline"]),
    ("MULTI", &["transaction"]),
    ("scripts", &["script"]),
    ("Pub/Sub", &["pubsub"]),
    ("blocking", &["blocking"]),
];
const CHECKS_OF_TYPES: [&str; 7] =
    ["strings", "lists", "sets", "hashes", "sorted sets", "streams", "others"];

/// The results of all clients that ran.
#[derive(Default)]
pub(super) struct Page {
    /// Each client's row, without the last column.
    clients: BTreeMap<&'static str, String>,
    /// Checks that failed unexpectedly, and known failures that succeeded.
    unexpected: Vec<String>,
    failovers: BTreeMap<&'static str, bool>,
}

impl Page {
    pub(super) fn add_client(&mut self, client: &Client, runs: Vec<Run>) {
        assert_eq!(COLUMNS.iter().map(|(_, checks)| checks.len()).sum::<usize>(), CHECKS.len());
        if runs.is_empty() {
            return;
        }
        let protocols: Vec<String> =
            client.protocols.iter().filter(|&&p| p > 0).map(u8::to_string).collect();
        let protocols = if protocols.is_empty() { "its own".into() } else { protocols.join(", ") };
        let mut line =
            format!("| {} {} | {} | {protocols} |", client.name, client.version(), client.language);
        for (_, checks) in COLUMNS {
            let wrong = |run: &&Run| {
                checks
                    .iter()
                    .any(|check| run.outcomes.get(*check).is_some_and(|outcome| outcome != "ok"))
            };
            let deployments: BTreeSet<&str> =
                runs.iter().filter(wrong).map(|run| run.deployment.name()).collect();
            let deployments: Vec<&str> = deployments.into_iter().collect();
            line.push_str(&match &deployments[..] {
                [] => " ok |".to_owned(),
                deployments => format!(" not {} |", deployments.join(", ")),
            });
        }
        for run in &runs {
            self.collect_unexpected(client.name, run);
        }
        self.clients.insert(client.name, line);
    }

    /// Frameworks have no rows here: `tests/it/programs.rs` makes their table.
    pub(super) fn add_frameworks(&mut self, runs: &[Run]) {
        for run in runs {
            self.collect_unexpected("", run);
        }
    }

    pub(super) fn add_failover(&mut self, all: Vec<FailoverResult>) {
        for result in all {
            if result.lost > 0 || result.recovered_after.is_none() {
                self.unexpected.push(result.to_string());
            }
            self.failovers
                .insert(result.client, result.lost == 0 && result.recovered_after.is_some());
        }
    }

    fn collect_unexpected(&mut self, client: &str, run: &Run) {
        for (check, outcome) in &run.outcomes {
            if outcome != "ok" {
                let (deployment, protocol) = (run.deployment.name(), run.protocol);
                self.unexpected
                    .push(format!("{client}, {deployment}, RESP {protocol}, {check}: {outcome}"));
            }
        }
    }

    /// Prints the tables. Fails if the page differs for a client that ran.
    pub(super) fn check(&self) {
        let mut text = String::new();
        let names = COLUMNS.map(|(name, _)| name).join(" | ");
        text.push_str(&format!("| client | language | RESP | {names} | leader killed |\n"));
        text.push_str(&format!("|{}\n", "---|".repeat(COLUMNS.len() + 4)));
        let outcome = |client| if self.failovers.get(client) == Some(&true) { "ok" } else { "no" };
        let lines = CLIENTS.iter().filter_map(|client| {
            let line = self.clients.get(client.name)?;
            Some(format!("{line} {} |\n", outcome(client.name)))
        });
        text.extend(lines);
        println!("{text}");
        assert!(self.unexpected.is_empty(), "unexpected results:\n{}", self.unexpected.join("\n"));
        compare(BEGIN, &text, self.clients.len() == CLIENTS.len());
    }
}

/// Compares a table with the page's section after the line `begin`, or writes it. If the table is not
/// complete, only its lines are compared.
pub(super) fn compare(begin: &str, table: &str, is_complete: bool) {
    let section = Section::after("reference/clients.md", begin);
    if is_blessing() {
        assert!(is_complete, "not every client is installed");
        return section.write(table);
    }
    let stale = "docs/reference/clients.md is out of date: RINGFORT_BLESS=1 updates it";
    for line in table.lines().filter(|line| line.starts_with('|')) {
        assert!(section.text().lines().any(|kept| kept == line), "{line}\n{stale}");
    }
    assert!(!is_complete || section.text() == table.trim(), "{stale}");
}

//! The protection that the nodes say is in force, for `ringfort admin init` and `status`.

use std::collections::{BTreeMap, BTreeSet};

use cluster::admin::proto::StatusResponse;
use cluster::survey::Survey;
use serde::Serialize;

/// The nodes that answer, grouped by what they ask for.
#[derive(Debug, Default, Serialize)]
pub(crate) struct ProtectionReport {
    clients: BTreeMap<&'static str, Vec<u64>>,
    peers: BTreeMap<&'static str, Vec<u64>>,
    /// Exceptions from the password that `clients` names.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    users_without_password: BTreeSet<String>,
    /// The settings of a grown node that end with its process.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    settings_left_behind: Vec<String>,
}

impl ProtectionReport {
    /// `None`: no node's version reports it.
    pub(crate) fn of(survey: &Survey) -> Option<ProtectionReport> {
        let answers = || survey.nodes.iter().filter_map(|node| node.answer.as_ref().ok());
        let mut report = ProtectionReport::default();
        for answer in answers() {
            let (clients, peers) = needs(answer).unwrap_or((UNKNOWN, UNKNOWN));
            report.clients.entry(clients).or_default().push(answer.node_id);
            report.peers.entry(peers).or_default().push(answer.node_id);
            let open = answer.protection.iter().flat_map(|has| &has.users_without_password);
            report.users_without_password.extend(open.cloned());
            report.settings_left_behind.extend_from_slice(&answer.settings_left_behind);
        }
        answers().any(|answer| answer.protection.is_some()).then_some(report)
    }

    /// As lines of text.
    pub(crate) fn render(&self) -> String {
        let mut text = line("clients", &self.clients);
        if !self.users_without_password.is_empty() {
            let names: Vec<&str> = self.users_without_password.iter().map(String::as_str).collect();
            text += &format!("clients need no password to log in as: {}\n", names.join(", "));
        }
        text += &line("peers and `ringfort admin`", &self.peers);
        if !self.settings_left_behind.is_empty() {
            let names = self.settings_left_behind.join(", ");
            text += &format!(
                "only the former standalone process has these settings, which end with it: {names}\n"
            );
        }
        text
    }
}

const UNKNOWN: &str = "what an older version does not report";
const LOCAL: &str = "only to be on the node's machine";
const NOTHING: &str = "nothing: everyone who reaches the port has full access";

/// What a node asks of clients, and of peers.
fn needs(answer: &StatusResponse) -> Option<(&'static str, &'static str)> {
    let has = answer.protection.as_ref()?;
    let clients = match (answer.needs_login, has.needs_client_certificate, has.needs_tls) {
        (true, true, _) => "a password, and TLS with a certificate",
        (true, false, true) => "a password and TLS",
        (true, false, false) => "a password, but no TLS",
        (false, true, _) => "TLS with a certificate, but no password",
        (false, false, true) => "TLS, but no password or certificate",
        (false, false, false) if has.has_only_local_clients => LOCAL,
        (false, false, false) => "no password and no TLS",
    };
    let peers = match has.needs_peer_certificate {
        true => "a certificate of the cluster",
        false if has.has_only_local_peers => LOCAL,
        false => NOTHING,
    };
    Some((clients, peers))
}

fn line(who: &str, needs: &BTreeMap<&str, Vec<u64>>) -> String {
    let part = |(need, nodes): (&&str, &Vec<u64>)| {
        let ids: Vec<String> = nodes.iter().map(u64::to_string).collect();
        match &ids[..] {
            _ if needs.len() == 1 => (*need).to_owned(),
            [id] => format!("{need} (node {id})"),
            _ => format!("{need} (nodes {})", ids.join(", ")),
        }
    };
    format!("{who} need {}\n", needs.iter().map(part).collect::<Vec<_>>().join("; "))
}

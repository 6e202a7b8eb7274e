//! What `ringfort admin status` shows, from the nodes' answers.

use std::collections::{BTreeMap, BTreeSet};

use base::unix_ms;
use cluster::STANDALONE_CLUSTER_ID;
use cluster::admin::{AdminError, proto};
use cluster::overview::health::ClusterHealth;
use cluster::overview::in_doubt::{InDoubt, LockedKeys, locked_keys};
use cluster::overview::progress::Progress;
use cluster::survey::{Survey, Surveyed};
use serde::Serialize;

use super::machines::report::FleetReport;
use super::protection::ProtectionReport;
use super::table::aligned;

/// The cluster, as printed and as JSON.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    pub(super) cluster_id: String,
    pub(super) epoch: u64,
    /// The lowest feature level of all groups that answered.
    pub(super) feature_level: u32,
    /// The versions that the nodes run.
    pub(super) versions: BTreeSet<String>,
    /// The migration of slots that is under way.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) migration: Option<Progress>,
    pub(super) shards: Vec<ShardReport>,
    /// The settings that are not the same on all nodes.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) differing_settings: DifferingSettings,
    /// The keys that transactions across shards keep locked while they wait for another shard.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) in_doubt: Vec<LockedKeys>,
    /// What the failure detectors say of processes and links.
    pub(super) health: ClusterHealth,
    /// What clients and peers need to connect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) protection: Option<ProtectionReport>,
    /// The machines, if `ringfort start` runs the nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) fleet: Option<FleetReport>,
}

/// By name and by value: the nodes that have it.
type DifferingSettings = BTreeMap<String, BTreeMap<String, Vec<u64>>>;

#[derive(Debug, Serialize)]
pub(super) struct ShardReport {
    pub(super) id: u32,
    pub(super) weight: u32,
    /// How many.
    pub(super) slots: u32,
    /// First and last.
    pub(super) ranges: Vec<(u32, u32)>,
    pub(super) leader: Option<u64>,
    /// How many more voters may fail before the shard stops; `None` while it has no leader.
    pub(super) failures_tolerated: Option<usize>,
    /// Voters that do not answer.
    #[serde(skip)]
    voters_down: usize,
    pub(super) replicas: Vec<ReplicaReport>,
}

#[derive(Debug, Serialize)]
pub(super) struct ReplicaReport {
    pub(super) node: u64,
    pub(super) client: String,
    pub(super) peer: String,
    pub(super) http: String,
    /// `ok`, or what is wrong.
    pub(super) health: String,
    /// `None`: it did not answer.
    #[serde(flatten)]
    pub(super) state: Option<ReplicaState>,
}

#[derive(Debug, Serialize)]
pub(super) struct ReplicaState {
    pub(super) role: &'static str,
    pub(super) version: String,
    pub(super) term: u64,
    pub(super) last_log: u64,
    pub(super) committed: u64,
    pub(super) applied: u64,
    pub(super) checkpoint: u64,
    pub(super) purged: u64,
    /// Entries that the leader has committed and this replica has not applied; `None` while
    /// nobody leads.
    pub(super) lag: Option<u64>,
    pub(super) keys: u64,
    pub(super) memory_bytes: u64,
    pub(super) clients: u64,
    pub(super) uptime_ms: u64,
    pub(super) ready: bool,
}

fn answers(survey: &Survey) -> impl Iterator<Item = &proto::StatusResponse> {
    survey.nodes.iter().filter_map(|node| node.answer.as_ref().ok())
}

/// Builds the report from the answers.
pub(super) fn report(survey: &Survey) -> Report {
    let topology = &survey.topology;
    let shards = topology.shards.iter().map(|shard| {
        let leader = survey.leader(shard.id);
        let nodes = survey.nodes.iter().filter(|node| node.shard == shard.id);
        let replicas = shard
            .replicas
            .iter()
            .zip(nodes)
            .map(|(replica, node)| replica_report(replica, node, leader, survey));
        let voters = leader.map(|leader| voters(survey, leader)).unwrap_or_default();
        let voters_down = voters.iter().filter(|voter| voter.answer.is_err()).count();
        let minority = voters.len().saturating_sub(1) / 2;
        ShardReport {
            failures_tolerated: leader.map(|_| minority.saturating_sub(voters_down)),
            voters_down,
            id: shard.id,
            weight: shard.weight,
            slots: shard.slots.iter().map(|range| range.last - range.first + 1).sum(),
            ranges: shard.slots.iter().map(|range| (range.first, range.last)).collect(),
            leader: leader.map(|leader| leader.node_id),
            replicas: replicas.collect(),
        }
    });
    Report {
        cluster_id: topology.cluster_id.clone(),
        epoch: topology.epoch,
        feature_level: answers(survey).map(|answer| answer.level).min().unwrap_or(0),
        versions: answers(survey).map(|answer| answer.version.clone()).collect(),
        migration: topology.migration.as_ref().map(|moving| Progress::of(moving, unix_ms())),
        shards: shards.collect(),
        differing_settings: differing_settings(survey),
        in_doubt: locked_keys(answers(survey)),
        health: ClusterHealth::of(answers(survey)),
        protection: ProtectionReport::of(survey),
        fleet: None,
    }
}

/// The voters of a leader's shard. A replica that is still joining does not count for the majority.
fn voters<'a>(survey: &'a Survey, leader: &Surveyed) -> Vec<&'a Surveyed> {
    let ids = survey.voters(leader.shard);
    let votes = |node: &&Surveyed| ids.is_empty() || ids.contains(&node.node_id);
    survey.nodes.iter().filter(|node| node.shard == leader.shard).filter(votes).collect()
}

/// Lines about the shards that work now, but would stop at the next failure.
fn quorum_warnings(report: &Report) -> String {
    if report.cluster_id == STANDALONE_CLUSTER_ID {
        return String::new();
    }
    let at_risk = report.shards.iter().filter(|shard| shard.failures_tolerated == Some(0));
    let (degraded, small): (Vec<_>, Vec<_>) = at_risk.partition(|shard| shard.voters_down > 0);
    let line = |shards: Vec<&ShardReport>, rest: &str| {
        let ids: Vec<String> = shards.iter().map(|shard| shard.id.to_string()).collect();
        match &ids[..] {
            [] => String::new(),
            [id] => format!("shard {id} stops {rest}\n"),
            _ => format!("shards {} stop {rest}\n", ids.join(", ")),
        }
    };
    line(degraded, "if another replica fails: restart or replace the nodes that are down")
        + &line(small, "if a replica fails: it takes three replicas to survive that")
}

/// Lines about locked keys: which, why, and what frees them.
fn locks(report: &Report) -> String {
    let lines = |LockedKeys { in_doubt, keys }: &LockedKeys| {
        let InDoubt { shard, home, age_ms, key_count, locks_all, .. } = *in_doubt;
        let locked = match key_count {
            _ if locks_all => "all its keys".into(),
            1 => "1 key".into(),
            _ => format!("{key_count} keys"),
        };
        let lacks_leader =
            |id| report.shards.iter().any(|one| one.id == id && one.leader.is_none());
        let remedy = match [home, shard].into_iter().find(|id| lacks_leader(*id)) {
            Some(id) => format!("shard {id} has no leader: restart its nodes that are down"),
            None => "if this lasts, check the network between the two shards".into(),
        };
        // The names are escaped, except for quotes.
        let names = keys.iter().map(|key| format!("\"{}\"", key.replace('"', "\\\"")));
        let mut names: Vec<String> = names.collect();
        let more = key_count.saturating_sub(keys.len() as u64);
        names.extend((more > 0).then(|| format!("and {more} more")));
        let names = match keys.is_empty() || locks_all {
            true => String::new(),
            false => format!("  locked: {}\n", names.join(" ")),
        };
        format!(
            "shard {shard} has kept {locked} locked for {:.1} s, for transactions that shard {home} decides; \
             {remedy}\n{names}",
            age_ms as f64 / 1e3
        )
    };
    report.in_doubt.iter().map(lines).collect()
}

fn differing_settings(survey: &Survey) -> DifferingSettings {
    let mut all = DifferingSettings::new();
    for answer in answers(survey) {
        for setting in &answer.settings {
            let values = all.entry(setting.name.clone()).or_default();
            values.entry(setting.value.clone()).or_default().push(answer.node_id);
        }
    }
    // Two releases may have different defaults.
    let is_mixed = answers(survey).map(|answer| &answer.version).collect::<BTreeSet<_>>().len() > 1;
    let is_set = |name: &str| {
        let mut settings = answers(survey).flat_map(|answer| &answer.settings);
        settings.any(|setting| setting.name == name && !setting.is_default)
    };
    all.retain(|name, values| values.len() > 1 && (!is_mixed || is_set(name)));
    all
}

/// One line for each setting, with the rarest value first.
fn differences(settings: &DifferingSettings) -> String {
    let line = |(name, values): (&String, &BTreeMap<String, Vec<u64>>)| {
        let mut values: Vec<_> = values.iter().collect();
        values.sort_by_key(|(_, nodes)| nodes.len());
        let parts = values.into_iter().map(|(value, nodes)| {
            let ids: Vec<String> = nodes.iter().map(u64::to_string).collect();
            let plural = if nodes.len() > 1 { "s" } else { "" };
            format!("{value:?} on node{plural} {}", ids.join(", "))
        });
        format!("the setting {name} differs: {}\n", parts.collect::<Vec<_>>().join("; "))
    };
    settings.iter().map(line).collect()
}

fn replica_report(
    replica: &proto::Replica,
    node: &Surveyed,
    leader: Option<&Surveyed>,
    survey: &Survey,
) -> ReplicaReport {
    let committed = leader.and_then(Surveyed::group).map(|group| group.committed);
    let state = node.answer.as_ref().ok().map(|answer| {
        let group = answer.group.clone().unwrap_or_default();
        let leads = leader.is_some_and(|leader| leader.node_id == node.node_id);
        ReplicaState {
            role: if leads { "leader" } else { "follower" },
            version: answer.version.clone(),
            term: group.term,
            last_log: group.last_log,
            committed: group.committed,
            applied: group.applied,
            checkpoint: group.checkpoint,
            purged: group.purged,
            lag: committed.map(|committed| committed.saturating_sub(group.applied)),
            keys: answer.keys,
            memory_bytes: answer.memory_bytes,
            clients: answer.clients,
            uptime_ms: answer.uptime_ms,
            ready: answer.ready,
        }
    });
    ReplicaReport {
        node: replica.node_id,
        client: replica.client.clone(),
        peer: replica.peer.clone(),
        http: replica.http.clone(),
        health: health(node, survey),
        state,
    }
}

fn health(node: &Surveyed, survey: &Survey) -> String {
    let topology = &survey.topology;
    let answer = match &node.answer {
        Ok(answer) => answer,
        // The line has the node's address already.
        Err(AdminError::Unreachable { why, .. }) => return format!("unreachable: {why}"),
        Err(AdminError::Refused { why, .. }) => return why.clone(),
    };
    if !answer.problem.is_empty() {
        return answer.problem.clone();
    }
    let same_map = |other: &proto::Topology| {
        other.cluster_id == topology.cluster_id && other.slots_checksum == topology.slots_checksum
    };
    if !answer.topology.as_ref().is_some_and(same_map) {
        return "has a different slot map".into();
    }
    if !answer.difference.is_empty() {
        return answer.difference.clone();
    }
    if !answer.ready {
        return answer.not_ready.clone();
    }
    if !answer.disk_warning.is_empty() {
        return answer.disk_warning.clone();
    }
    if !answer.memory_warning.is_empty() {
        return answer.memory_warning.clone();
    }
    if !answer.certificate_warning.is_empty() {
        return format!("its certificate {}", answer.certificate_warning);
    }
    if !answer.needs_login
        && !answer.settings.is_empty()
        && answers(survey).any(|other| other.needs_login)
    {
        return "lets clients in without the password that other nodes ask for".into();
    }
    if !answer.single_redis && answers(survey).any(|other| other.single_redis) {
        return "lacks the setting single-redis, which other nodes have".into();
    }
    // 0.1.0 has neither number, and a standalone node has another setting.
    let (setting, has) = (answer.databases, topology.databases.max(1));
    if setting != 0 && setting != has && topology.cluster_id != STANDALONE_CLUSTER_ID {
        return format!("has cluster-databases={setting}, and the cluster has {has} databases");
    }
    "ok".into()
}

/// The report as text.
pub(super) fn render(report: &Report) -> String {
    let headings =
        ["shard", "slots", "ranges", "node", "clients at", "role", "term", "applied", "lag"];
    let mut headings: Vec<String> = headings.map(String::from).to_vec();
    headings.extend(["keys", "health"].map(String::from));
    let mut rows = vec![headings];
    for shard in &report.shards {
        for (index, replica) in shard.replicas.iter().enumerate() {
            rows.push(row(shard, replica, index == 0));
        }
    }
    let shards = report.shards.len();
    let versions: Vec<&str> = report.versions.iter().map(String::as_str).collect();
    let led = report.shards.iter().filter(|shard| shard.leader.is_some()).count();
    let moving = report.migration.as_ref().map_or_else(String::new, |moving| format!("{moving}\n"));
    let differences = differences(&report.differing_settings);
    let protection = report.protection.as_ref().map(ProtectionReport::render).unwrap_or_default();
    let warnings =
        quorum_warnings(report) + &locks(report) + &super::health::render(&report.health);
    format!(
        "cluster {}, epoch {}, {led} of {shards} shards have a leader\n\
         Ringfort {}, feature level {}\n{warnings}{moving}{differences}{protection}\n{}{}",
        report.cluster_id,
        report.epoch,
        versions.join(" and "),
        report.feature_level,
        aligned(&rows),
        report.fleet.as_ref().map(FleetReport::render).unwrap_or_default()
    )
}

/// One replica's row. Only the `first` one of a shard has the shard's own columns.
fn row(shard: &ShardReport, replica: &ReplicaReport, first: bool) -> Vec<String> {
    let mut row = match first {
        true => [u64::from(shard.id), u64::from(shard.slots), shard.ranges.len() as u64]
            .map(|number| number.to_string())
            .to_vec(),
        false => vec![String::new(); 3],
    };
    row.extend([replica.node.to_string(), replica.client.clone()]);
    match &replica.state {
        Some(state) => {
            row.push(state.role.into());
            row.extend([state.term, state.applied].map(|number| number.to_string()));
            row.push(state.lag.map_or("-".into(), |lag| lag.to_string()));
            row.push(state.keys.to_string());
        }
        None => row.extend(vec!["-".to_owned(); 5]),
    }
    row.push(replica.health.clone());
    row
}

#[cfg(test)]
mod tests {
    use cluster::admin::proto::{Group, StatusResponse};

    use super::*;

    fn topology() -> proto::Topology {
        let replica = |node_id: u64| proto::Replica {
            node_id,
            client: format!("127.0.0.1:{}", 6999 + node_id),
            peer: format!("127.0.0.1:{}", 16_999 + node_id),
            http: format!("127.0.0.1:{}", 26_999 + node_id),
        };
        let shard = |id: u32, first, last, nodes: [u64; 3]| proto::Shard {
            id,
            weight: 1,
            replicas: nodes.map(replica).to_vec(),
            slots: vec![proto::SlotRange { first, last }],
        };
        proto::Topology {
            cluster_id: "c1".into(),
            fleet: None,
            epoch: 1,
            shards: vec![shard(0, 0, 8191, [1, 2, 3]), shard(1, 8192, 16_383, [4, 5, 6])],
            slots_checksum: 77,
            migration: None,
            next_node_id: 7,
            confirmed: true,
            announced: vec![],
            migrations_over: 0,
            databases: 1,
        }
    }

    fn node(shard: u32, node_id: u64, leader: Option<u64>, applied: u64) -> Surveyed {
        let group = Group { term: 3, leader, committed: 1000, applied, ..Group::default() };
        let answer = StatusResponse {
            version: "0.1.0".into(),
            node_id,
            shard,
            topology: Some(topology()),
            group: Some(group),
            keys: 40,
            ready: leader.is_some(),
            not_ready: leader.map_or("knows no leader".into(), |_| String::new()),
            ..StatusResponse::default()
        };
        let peer = format!("127.0.0.1:{}", 16_999 + node_id).parse().unwrap();
        Surveyed { shard, node_id, peer, answer: Ok(answer) }
    }

    /// Shard 0 has a leader, a lagging follower with different data, and a dead one. Shard 1 has lost its
    /// majority, and its last node was started with another configuration.
    fn troubled() -> Survey {
        let dead = |shard, node_id| {
            let mut dead = node(shard, node_id, None, 0);
            let why = "connection refused".into();
            dead.answer = Err(AdminError::Unreachable { address: dead.peer.clone(), why });
            dead
        };
        let mut other = node(1, 6, None, 7);
        let map = other.answer.as_mut().unwrap().topology.as_mut().unwrap();
        map.slots_checksum = 78;
        let mut differing = node(0, 1, Some(2), 880);
        differing.answer.as_mut().unwrap().difference =
            "differs from the majority in 1 slot (77) as of log entry 870".into();
        let nodes = vec![
            differing,
            node(0, 2, Some(2), 1000),
            dead(0, 3),
            dead(1, 4),
            node(1, 5, None, 7),
            other,
        ];
        Survey {
            topology: topology(),
            nodes,
            wire: tls::Wire::Plain,
            connections: Default::default(),
        }
    }

    #[test]
    fn the_status_output_matches_its_snapshot() {
        insta::assert_snapshot!("status_text", render(&report(&troubled())));
    }

    #[test]
    fn the_status_json_matches_its_snapshot() {
        let json = serde_json::to_string_pretty(&report(&troubled()).shards[0]).unwrap();
        insta::assert_snapshot!("status_json", json);
    }

    #[test]
    fn of_two_nodes_that_claim_to_lead_the_one_with_the_higher_term_wins() {
        let mut survey = troubled();
        survey.nodes[0] = node(0, 1, Some(1), 880);
        survey.nodes[0].answer.as_mut().unwrap().group.as_mut().unwrap().term = 2;
        assert_eq!(survey.leader(0).unwrap().node_id, 2);
        assert!(survey.leader(1).is_none());
    }

    #[test]
    fn the_keys_that_a_shard_without_a_quorum_holds_up_are_named() {
        let with = |mut survey: Survey, in_doubt: &proto::InDoubt| {
            survey.nodes[1].answer.as_mut().unwrap().in_doubt = vec![in_doubt.clone()];
            report(&survey)
        };
        let mut in_doubt = proto::InDoubt {
            home: 1,
            batches: 2,
            age_ms: 12_340,
            key_count: 5,
            keys: vec!["queue".into(), b"\x1b[2J \"\xff"[..].into()],
            locks_all: false,
        };
        let stuck = with(troubled(), &in_doubt);
        let expected =
            "shard 0 has kept 5 keys locked for 12.3 s, for transactions that shard 1 decides; "
                .to_owned()
                + "shard 1 has no leader: restart its nodes that are down\n"
                + r#"  locked: "queue" "\u{1b}[2J \"\xff" and 3 more"#;
        assert!(render(&stuck).contains(&expected), "{}", render(&stuck));
        let json = &serde_json::to_value(&stuck).unwrap()["in_doubt"][0];
        assert_eq!((&json["home"], &json["keys"][0]), (&1.into(), &"queue".into()));

        let mut led = troubled();
        led.nodes[4] = node(1, 5, Some(5), 7);
        in_doubt.locks_all = true;
        let line = locks(&with(led, &in_doubt));
        assert!(
            line.contains("all its keys") && line.ends_with("between the two shards\n"),
            "{line}"
        );
    }

    #[test]
    fn a_shard_that_would_stop_at_the_next_failure_is_named() {
        let mut survey = troubled();
        let warnings = |survey: &Survey| quorum_warnings(&report(survey));
        assert!(warnings(&survey).starts_with("shard 0 stops if another replica fails"));

        // The dead node is only joining, so two voters remain.
        survey.nodes[1].answer.as_mut().unwrap().group.as_mut().unwrap().voters = vec![1, 2];
        assert!(warnings(&survey).starts_with("shard 0 stops if a replica fails"));

        survey.nodes[1] = node(0, 2, Some(2), 1000);
        survey.nodes[2] = node(0, 3, Some(2), 1000);
        assert_eq!(warnings(&survey), "");
        let tolerated = report(&survey).shards.into_iter().map(|shard| shard.failures_tolerated);
        assert_eq!(tolerated.collect::<Vec<_>>(), [Some(1), None]);

        // The meta group lacks one of the shard's voters.
        let group = |leader, voters| Some(Group { leader, voters, ..Group::default() });
        survey.nodes[1].answer.as_mut().unwrap().group = group(Some(2), vec![1, 2, 3]);
        survey.nodes[2].answer.as_mut().unwrap().meta_group = group(Some(3), vec![2, 3]);
        assert!(warnings(&survey).starts_with("shard 0 stops if a replica fails"));
    }
}

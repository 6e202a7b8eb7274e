//! The machines in `ringfort admin status`.

use cluster::fleet::{Machine, Observation};
use cluster::survey::Survey;
use serde::Serialize;

use super::{counted, trouble};
use crate::table::aligned;

/// The fleet, as printed and as JSON.
#[derive(Debug, Serialize)]
pub(crate) struct FleetReport {
    wanted_shards: u32,
    wanted_replicas: u32,
    rebuild_after_ms: u128,
    /// What the cluster lacks to be as wanted.
    unfinished: Option<String>,
    /// What keeps it from getting there, with the remedy.
    trouble: Option<String>,
    machines: Vec<MachineReport>,
}

#[derive(Debug, Serialize)]
struct MachineReport {
    address: String,
    name: String,
    zone: String,
    /// `up`, `down`, `draining` or `replaced`.
    state: &'static str,
    shards: Vec<u32>,
    leads: Vec<u32>,
}

/// `None`: `ringfort start` does not run the cluster.
pub(crate) async fn of(survey: &Survey) -> Option<FleetReport> {
    let seen = Observation::of(survey).await?;
    let report = |machine: &Machine| {
        let leads = |shard: &u32| {
            let known = seen.situation.cluster.shards.get(*shard as usize);
            let leader = known
                .and_then(|known| known.replicas.iter().find(|one| Some(one.id) == known.leader));
            leader.is_some_and(|leader| leader.seat == machine.seat_id(*shard))
        };
        MachineReport {
            address: machine.address.to_string(),
            name: machine.name.clone(),
            zone: machine.zone.clone(),
            state: machine.state_in_words(seen.alive.contains(&machine.id)),
            shards: machine.seats.keys().copied().collect(),
            leads: machine.seats.keys().copied().filter(leads).collect(),
        }
    };
    Some(FleetReport {
        wanted_shards: seen.fleet.shards,
        wanted_replicas: seen.fleet.replicas,
        rebuild_after_ms: seen.fleet.rebuild_after.as_millis(),
        unfinished: seen.situation.unfinished(),
        trouble: trouble(&seen),
        machines: seen.fleet.machines.iter().map(report).collect(),
    })
}

impl FleetReport {
    pub(crate) fn render(&self) -> String {
        let listed =
            |shards: &[u32]| shards.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
        let mut rows = vec![
            ["machine", "name", "zone", "shards", "leads", "state"].map(String::from).to_vec(),
        ];
        rows.extend(self.machines.iter().map(|one| {
            vec![
                one.address.clone(),
                one.name.clone(),
                one.zone.clone(),
                listed(&one.shards),
                listed(&one.leads),
                one.state.into(),
            ]
        }));
        let (shards, replicas) =
            (counted(self.wanted_shards, "shard"), counted(self.wanted_replicas, "replica"));
        let after = humantime::format_duration(std::time::Duration::from_millis(
            self.rebuild_after_ms as u64,
        ));
        let lines: String =
            self.unfinished.iter().chain(&self.trouble).map(|line| format!("{line}\n")).collect();
        format!(
            "\n{}\nwanted: {shards} of {replicas}; those of a dead machine are rebuilt after {after}\n{lines}",
            aligned(&rows)
        )
    }
}

//! Faults that are aimed at a step of a transaction across shards. A leader freezes itself when it has taken the step,
//! before it answers.

use std::time::Duration;

use rustix::process::Signal;

use super::{Fault, FaultTest, REPLICAS};
use crate::client::Client;
use crate::load::Load;
use crate::resp::Value;
use crate::wait;

/// Successive rounds take these in turn: the word for DEBUG, and the name of its count.
const STEPS: [(&str, &str); 6] = [
    ("prepare", "at Prepare"),
    ("commit", "at Commit"),
    ("finish", "at Finish"),
    ("forget", "at Forget"),
    ("run", "at Run"),
    ("release", "at Release"),
];
/// Longer than a node waits for the step.
const ARMED: Duration = Duration::from_secs(2);
const STEP_LIMIT: Duration = Duration::from_secs(60);

/// The faults that need a cluster with transactions.
pub(super) const FAULTS_AT_STEPS: [Fault; 3] = [
    Fault {
        name: "cut-at-step",
        about: "a leader loses power between a step of a transaction and its answer",
        inject: cut_leader,
    },
    Fault {
        name: "pause-at-step",
        about: "it stops there until another one leads, and then answers",
        inject: pause_leader,
    },
    Fault {
        name: "kill-beside-step",
        about: "all replicas of another shard are killed then, with their coordinators",
        inject: kill_other_shard,
    },
];

fn cut_leader(test: &mut FaultTest, load: &Load) {
    let leader = freeze_leader(test);
    test.disks[leader].cut_power();
    test.cluster.kill_node(leader);
    test.wait_for_new_leader(leader, load);
    test.disks[leader].restore_power();
    test.cluster.start_node(leader);
}

fn pause_leader(test: &mut FaultTest, load: &Load) {
    let leader = freeze_leader(test);
    test.wait_for_new_leader(leader, load);
    test.cluster.signal(leader, Signal::CONT);
}

fn kill_other_shard(test: &mut FaultTest, _: &Load) {
    let shards = test.cluster.shards;
    let other = (test.shard() + 1 + test.random.index(shards - 1)) % shards;
    let (leader, victims) = (freeze_leader(test), other * REPLICAS..(other + 1) * REPLICAS);
    victims.clone().for_each(|index| test.cluster.kill_node(index));
    test.cluster.signal(leader, Signal::CONT);
    victims.for_each(|index| test.cluster.start_node(index));
}

/// Returns the node that has stopped at this round's step.
fn freeze_leader(test: &mut FaultTest) -> usize {
    let (step, count) = STEPS[test.rounds as usize % STEPS.len()];
    *test.outcomes.entry(count).or_default() += 1;
    wait::until(&format!("a leader to take the step {step}"), STEP_LIMIT, || {
        let leader = test.leader();
        let node = &test.cluster.nodes[leader];
        let mut client = Client::connect(node.port).expect("the leader runs");
        // It may freeze before it has written the reply, so that is not awaited.
        let mut request = Vec::new();
        crate::resp::request(&["DEBUG", "FREEZE-AT", step], &mut request);
        client.send(&request).expect("the leader runs");
        let process = node.process.as_ref().expect("the leader runs");
        let is_frozen = || process.is_stopped().then_some(leader);
        wait::within(ARMED, is_frozen).or_else(|| {
            let reply = client.reply().ok();
            assert!(!matches!(reply, Some(Value::Error(_))), "{reply:?}");
            wait::within(ARMED, is_frozen)
        })
    })
}

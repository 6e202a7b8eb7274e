//! `plan` against a simulated Kubernetes and Ringfort cluster with faults: operators that crash
//! between steps, lost pods and volumes, templates that do not start, and specs that change before
//! they are reached.

use fastrand::Rng;
use operator::plan::{ObservedNode, Step, plan};
use proptest::prelude::*;

use crate::simulation::Simulation;

/// An event in a store's life.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// The numbers of shards and replicas change.
    Size { shards: u32, replicas: u32 },
    /// Per-replica external addresses are switched on or off.
    Announce(bool),
    /// The pod template changes; pods of the new one may not start.
    Image { works: bool },
    /// All pods are stopped, or may run again.
    Hibernate(bool),
    /// A pod is lost.
    Kill,
    /// A pod is lost together with its volume.
    Lose,
    /// Reconcile rounds with faults.
    Pass { rounds: u8 },
}

fn event() -> impl Strategy<Value = Event> {
    let size = (1..6_u32, 1..6_u32).prop_map(|(shards, replicas)| Event::Size { shards, replicas });
    let image = prop::bool::weighted(0.7).prop_map(|works| Event::Image { works });
    let pass = (1..30_u8).prop_map(|rounds| Event::Pass { rounds });
    let announce = any::<bool>().prop_map(Event::Announce);
    let hibernate = any::<bool>().prop_map(Event::Hibernate);
    prop_oneof![2 => size, 1 => announce, 1 => hibernate, 1 => image,
        1 => Just(Event::Kill), 2 => Just(Event::Lose), 5 => pass]
}

/// Rounds without faults after which the store must match its spec. The longest way is to five
/// shards of five replicas, with a few rounds for each replica.
const ROUNDS_MAX: usize = 400;

/// One round of an operator that may crash after any step, cannot reach some nodes, and executes
/// its steps in any order.
fn faulty_round(sim: &mut Simulation, random: &mut Rng) {
    let observed = sim.observe(random, 8);
    let mut steps = plan(&sim.desired, &observed);
    random.shuffle(&mut steps);
    let done = if random.usize(..3) == 0 { random.usize(..=steps.len()) } else { steps.len() };
    for step in steps.into_iter().take(done) {
        sim.execute(&step, random.usize(..10) == 0);
    }
    if random.usize(..4) != 0 {
        sim.tick();
    }
}

/// Reconciles without faults until no steps are left.
fn settle(sim: &mut Simulation) {
    let mut idle = 0;
    for _ in 0..ROUNDS_MAX {
        let steps = plan(&sim.desired, &sim.observe_all());
        idle = if steps.is_empty() { idle + 1 } else { 0 };
        // Rounds without steps are normal while something is in progress.
        if idle > 20 || steps == [Step::RemoveFinalizer] {
            return;
        }
        steps.iter().for_each(|step| sim.execute(step, false));
        sim.tick();
    }
    panic!("the store does not settle: {:#?}", plan(&sim.desired, &sim.observe_all()));
}

proptest! {
    #[test]
    fn after_any_faults_the_store_matches_its_spec_and_keeps_its_data(
        (shards, replicas) in (1..5_u32, 1..6_u32),
        events in prop::collection::vec(event(), 0..12),
        seed in any::<u64>(),
        delete in prop::option::weighted(0.2, any::<bool>()),
    ) {
        let mut random = Rng::with_seed(seed);
        let mut sim = Simulation::new(shards, replicas);
        for event in events {
            match event {
                Event::Size { shards, replicas } => {
                    (sim.desired.shards, sim.desired.replicas) = (shards, replicas);
                }
                Event::Announce(desired) => sim.desired.exposes_replicas = desired,
                Event::Hibernate(desired) => sim.desired.hibernated = desired,
                Event::Image { works } => sim.new_template(works),
                Event::Kill => sim.kill(&mut random),
                Event::Lose => sim.lose_volume(&mut random),
                Event::Pass { rounds } => {
                    (0..rounds).for_each(|_| faulty_round(&mut sim, &mut random));
                }
            }
        }
        sim.new_template(true);
        sim.desired.hibernated = false;
        if let Some(retains_claims) = delete {
            (sim.desired.deleted, sim.desired.retains_claims) = (true, retains_claims);
        }
        settle(&mut sim);
        sim.assert_matches_spec();
    }
}

#[test]
fn a_new_store_needs_three_rounds_of_steps() {
    let mut sim = Simulation::new(3, 3);
    let mut steps_per_round = Vec::new();
    for _ in 0..8 {
        let steps = plan(&sim.desired, &sim.observe_all());
        steps_per_round.push(steps.len());
        steps.iter().for_each(|step| sim.execute(step, false));
        sim.tick();
    }
    sim.assert_matches_spec();
    // Three StatefulSets, the record of initial members, nine assignments, and nothing more.
    assert_eq!(
        steps_per_round.iter().filter(|count| **count > 0).copied().collect::<Vec<_>>(),
        [3, 1, 9]
    );
}

#[test]
fn a_store_recreated_on_retained_volumes_keeps_its_node_ids() {
    let mut sim = Simulation::new(2, 3);
    settle(&mut sim);
    (sim.desired.deleted, sim.desired.retains_claims) = (true, true);
    settle(&mut sim);
    let ids = sim.ids();
    sim.recreate(1, 3);
    settle(&mut sim);
    sim.assert_matches_spec();
    assert_eq!(sim.ids(), ids, "no node was assigned again");
}

#[test]
fn a_broken_image_takes_down_one_replica_until_it_is_taken_back() {
    let mut sim = Simulation::new(3, 3);
    settle(&mut sim);
    sim.new_template(false);
    for _ in 0..30 {
        let steps = plan(&sim.desired, &sim.observe_all());
        steps.iter().for_each(|step| sim.execute(step, false));
        assert!(sim.running() >= 8, "{steps:?}");
        sim.tick();
    }
    assert_eq!(sim.running(), 9, "all pods have the old image again");
    assert_eq!(plan(&sim.desired, &sim.observe_all()), [], "it is not tried again");

    sim.desired.shards = 4;
    assert_eq!(plan(&sim.desired, &sim.observe_all()), [], "a new shard could not start");
    sim.desired.replicas = 5;
    settle(&mut sim);
    assert_eq!(sim.running(), 15, "new replicas have the old image");
    sim.new_template(true);
    settle(&mut sim);
    sim.assert_matches_spec();
}

#[test]
fn a_shard_with_one_replica_serves_again_after_a_broken_image() {
    let mut sim = Simulation::new(2, 1);
    settle(&mut sim);
    sim.new_template(false);
    settle(&mut sim);
    assert_eq!(sim.running(), 2);
}

#[test]
fn a_pod_stuck_terminating_does_not_block_a_rolling_restart() {
    let mut sim = Simulation::new(2, 3);
    settle(&mut sim);
    sim.new_template(true);
    plan(&sim.desired, &sim.observe_all()).iter().for_each(|step| sim.execute(step, false));
    let restarts = |overdue: bool| {
        let mut observed = sim.observe_all();
        let pod = observed.pods.values_mut().next().expect("there are pods");
        (pod.terminating, pod.overdue) = (true, overdue);
        let steps = plan(&sim.desired, &observed);
        steps.iter().filter(|step| matches!(step, Step::RestartPod(_))).count()
    };
    assert_eq!(restarts(false), 0, "the terminating pod may return with the new image");
    assert_eq!(restarts(true), 1);
}

#[test]
fn a_rolling_restart_waits_until_kubernetes_counts_a_pod_as_ready() {
    let mut sim = Simulation::new(2, 3);
    settle(&mut sim);
    sim.new_template(true);
    for _ in 0..4 {
        plan(&sim.desired, &sim.observe_all()).iter().for_each(|step| sim.execute(step, false));
        sim.tick();
    }
    let restarts = |is_ready: bool| {
        let mut observed = sim.observe_all();
        let newest = observed.pods.values_mut().filter(|pod| !pod.outdated);
        newest.for_each(|pod| pod.is_ready = is_ready);
        let steps = plan(&sim.desired, &observed);
        steps.iter().filter(|step| matches!(step, Step::RestartPod(_))).count()
    };
    assert_eq!(restarts(false), 0, "a readiness gate is not fulfilled yet");
    assert!(restarts(true) > 0);
}

#[test]
fn a_store_that_waits_for_a_permit_restarts_only_pods_that_are_down() {
    let mut sim = Simulation::new(2, 3);
    settle(&mut sim);
    sim.new_template(true);
    plan(&sim.desired, &sim.observe_all()).iter().for_each(|step| sim.execute(step, false));
    let mut observed = sim.observe_all();
    assert_eq!(plan(&sim.desired, &observed).len(), 1, "a pod restarts");
    observed.restarts_postponed = true;
    assert_eq!(plan(&sim.desired, &observed), []);
    let (pod_id, pod) = observed.pods.iter_mut().next().expect("there are pods");
    (pod.is_ready, pod.node) = (false, ObservedNode::Unreachable { pod_ready: false });
    let steps = [Step::RestartPod(*pod_id)];
    assert_eq!(plan(&sim.desired, &observed), steps);
}

#[test]
fn a_hibernated_store_runs_no_pods_and_returns_with_its_data() {
    let mut sim = Simulation::new(2, 5);
    settle(&mut sim);
    let ids = sim.ids();
    // Of the five replicas, the higher ones may have the newest data.
    (sim.desired.hibernated, sim.desired.replicas) = (true, 3);
    settle(&mut sim);
    assert_eq!((sim.pods_exist(), sim.ids()), (false, ids.clone()));
    sim.desired.hibernated = false;
    settle(&mut sim);
    sim.assert_matches_spec();
    assert_eq!(sim.ids(), ids, "no node was assigned again");
}

#[test]
fn a_template_that_kubernetes_rejects_restarts_no_pods() {
    let mut sim = Simulation::new(3, 3);
    settle(&mut sim);
    sim.new_template(true);
    sim.rejects_stateful_sets = true;
    for _ in 0..10 {
        let steps = plan(&sim.desired, &sim.observe_all());
        steps.iter().for_each(|step| sim.execute(step, false));
        assert_eq!(sim.running(), 9, "{steps:?}");
        sim.tick();
    }
}

#[test]
fn scaling_down_does_not_wait_for_joining_replicas() {
    let mut sim = Simulation::new(2, 3);
    settle(&mut sim);
    (sim.desired.replicas, sim.joining_is_stuck) = (5, true);
    for _ in 0..10 {
        let steps = plan(&sim.desired, &sim.observe_all());
        steps.iter().for_each(|step| sim.execute(step, false));
        sim.tick();
    }
    assert!(sim.ids().len() > 6, "some replicas have started to join");
    sim.desired.replicas = 3;
    settle(&mut sim);
    sim.assert_matches_spec();
}

#[test]
fn a_paused_store_gets_no_steps() {
    let mut sim = Simulation::new(2, 3);
    sim.desired.paused = true;
    assert_eq!(plan(&sim.desired, &sim.observe_all()), []);
}

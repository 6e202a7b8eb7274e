//! The same entries give the same state and the same replies, whatever a replica's history.

use keyspace::limits::Limit;
use proptest::prelude::*;
use resp::Reply;

use crate::world::{Step, World, step};

/// A replica that held other keys before it was cleared for loading a snapshot.
fn used() -> World {
    let mut world = World::new(2);
    for n in 0..40 {
        world.words(&format!("set {{a}}{n} {n}"));
        world.words(&format!("setex k{n} 10 {n}"));
    }
    world.keyspace.clear();
    World::over(world.keyspace)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn replicas_with_different_histories_stay_equal(
        steps in prop::collection::vec(step(), 1..120),
        restart: prop::sample::Index,
    ) {
        let mut replicas = [World::new(2), used(), World::new(2)];
        let restart = restart.index(steps.len());
        for (index, step) in steps.iter().enumerate() {
            if index == restart {
                replicas[2] = replicas[0].restored();
            }
            let answers: Vec<_> = replicas.iter_mut().map(|replica| replica.step(step)).collect();
            prop_assert_eq!(&answers[0], &answers[1]);
            prop_assert_eq!(&answers[0], &answers[2]);
            let touched = &replicas[0].touched;
            // A flush reports its keys in an unspecified order, which clients cannot see.
            if !matches!(step, Step::Run(_, words) if words.starts_with("flush")) {
                prop_assert_eq!(touched, &replicas[1].touched);
            }
        }
        prop_assert_eq!(replicas[0].digests(), replicas[1].digests());
        prop_assert_eq!(replicas[0].digests(), replicas[2].digests());
        // In a log entry, even random and unordered replies must be equal.
        let lines = ["randomkey", "randomkey", "keys *", "scan 0 count 2", "randomkey"];
        let answers: Vec<_> = replicas.iter_mut().map(|replica| replica.block(&lines)).collect();
        prop_assert_eq!(&answers[0], &answers[1]);
        prop_assert_eq!(&answers[0], &answers[2]);
    }
}

#[test]
fn an_unchanged_configuration_file_does_not_undo_config_set() {
    let mut world = World::new(1);
    for (words, then) in [
        ("ringfort.configure set-max-intset-entries 64", 64),
        // CONFIG SET, then a node restarts with the same file.
        ("ringfort.limits set-max-intset-entries 32", 32),
        ("ringfort.configure set-max-intset-entries 64", 32),
        ("ringfort.configure set-max-intset-entries 64 set-max-listpack-value 7", 32),
        // A changed file, and then the first one again.
        ("ringfort.configure set-max-intset-entries 16", 16),
        ("ringfort.configure set-max-intset-entries 64", 64),
    ] {
        assert_eq!(world.words(words), Reply::OK);
        world = world.restored();
        assert_eq!(world.keyspace.limits().get(Limit::IntsetEntries), then, "{words}");
    }
    assert_eq!(world.keyspace.limits().get(Limit::SetValue), 7);
}

//! Complete moves between two shards' groups in one process, while clients write and leaders change.

mod world;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cluster::migration::{MoveId, SlotSet, Step};
use futures::FutureExt;
use keyspace::slot::slot_of;
use tokio::sync::mpsc;

use self::world::{World, eventually, slots};
use super::attempt::{commit, freeze};
use super::progress::Stage;
use crate::slots::{SlotState, Slots};

/// Hash tags in as many slots, of which the first [`MOVED`] move.
const TAGS: usize = 24;
const MOVED: usize = 16;

fn tags() -> Vec<String> {
    (0..TAGS).map(|number| format!("tag{number}")).collect()
}

/// The moves of a migration of the first tags, four to a move.
fn moves() -> Vec<SlotSet> {
    tags()[..MOVED].chunks(4).map(slots).collect()
}

/// Writes to all tags until `stop` is set.
struct Writers {
    stop: Arc<AtomicBool>,
    tasks: Vec<tokio::task::JoinHandle<BTreeMap<String, Vec<Written>>>>,
}

/// An element, and whether its push was acknowledged.
type Written = (String, bool);

impl Writers {
    fn start(world: &Arc<World>) -> Writers {
        let stop = Arc::new(AtomicBool::new(false));
        let write = |writer: usize| {
            let (world, stop) = (world.clone(), stop.clone());
            tokio::spawn(async move {
                let mut written: BTreeMap<String, Vec<Written>> = BTreeMap::new();
                let all = tags();
                let mut number = writer;
                while !stop.load(Ordering::Relaxed) {
                    let tag = &all[number % TAGS];
                    let element = format!("{writer}-{number}-{}", "x".repeat(number % 300));
                    let key = format!("{{{tag}}}list");
                    let answer = world.command(tag, &["rpush", &key, &element]).await;
                    written.entry(key).or_default().push((element, answer.is_some()));
                    number += 1;
                }
                written
            })
        };
        Writers { tasks: (0..4).map(write).collect(), stop }
    }

    /// Checks that every acknowledged element exists once, in its writer's order, and that nothing else exists.
    /// Returns how many were acknowledged.
    async fn check(self, world: &World) -> usize {
        self.stop.store(true, Ordering::Relaxed);
        let mut acked = 0;
        for task in self.tasks {
            for (key, written) in task.await.unwrap() {
                let of_writer = |element: &String| writer(element) == writer(&written[0].0);
                let there = world.list(&key).await;
                let mut there = there.iter().filter(|element| of_writer(element)).peekable();
                for (element, is_acked) in &written {
                    if there.peek() == Some(&element) {
                        there.next();
                    } else {
                        assert!(!is_acked, "{element} of {key} is lost, twice, or out of order");
                    }
                    acked += usize::from(*is_acked);
                }
                assert_eq!(there.next(), None, "something is in {key} that was not written");
            }
        }
        acked
    }
}

fn writer(element: &str) -> &str {
    element.split('-').next().unwrap()
}

/// The result if all moves end this way.
fn all(moved: bool) -> BTreeMap<u32, bool> {
    (0..moves().len() as u32).map(|number| (number, moved)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_migration_moves_all_planned_slots_and_no_others() {
    let world = World::start([1, 1]).await;
    for tag in tags() {
        for key in 0..30 {
            let key = format!("{{{tag}}}{key}");
            world.command(&tag, &["set", &key, &"v".repeat(key.len() * 10)]).await;
        }
        let large = "x".repeat(200_000);
        world.command(&tag, &["rpush", &format!("{{{tag}}}l"), &large, &large]).await;
    }
    let (moved, kept) = (slots(&tags()[..MOVED]), slots(&tags()[MOVED..]));
    let before = (world.digests(0, &moved).await, world.digests(0, &kept).await);
    world.plan(1, 0, moves());
    assert_eq!(world.finish().await, all(true));
    assert_eq!((world.digests(1, &moved).await, world.digests(0, &kept).await), before);
    assert!(world.digests(0, &moved).await.iter().all(|digest| *digest == 0));
    let totals = world.shards[0][0].moving.progress().totals;
    assert_eq!((totals.moves, totals.slots, totals.keys), (4, 16, 31 * 16));
    assert_eq!((totals.failed_attempts, totals.freezes), (0, 4));
    assert!(totals.bytes > 16 * 400_000 && totals.frozen_us_max > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_lost_while_slots_move_and_leaders_change() {
    let world = Arc::new(World::start([3, 3]).await);
    let writers = Writers::start(&world);
    // There, back, and there again.
    for migration in 1..=3 {
        let from = ((migration - 1) % 2) as usize;
        world.plan(migration, from as u32, moves());
        for (stage, shard) in [
            (Stage::Opening, from),
            (Stage::Copying, 1 - from),
            (Stage::Freezing, from),
            (Stage::Activating, 1 - from),
            (Stage::Releasing, from),
            (Stage::Settling, 1 - from),
        ] {
            world.at(stage).await;
            world.change_leader(shard).await;
        }
        assert_eq!(world.finish().await, all(true));
    }
    let acked = writers.check(&world).await;
    println!("{acked} writes were acknowledged");
    assert!(acked > 50, "only {acked} writes");
}

#[tokio::test]
async fn writes_are_held_until_freeze_is_applied_although_its_attempt_has_ended() {
    /// Reports the state in which its end finds the slot.
    struct Hold(Arc<Slots>, mpsc::UnboundedSender<SlotState>);
    impl Drop for Hold {
        fn drop(&mut self) {
            self.1.send(self.0.gate().state(slot_of(b"tag0"))).unwrap();
        }
    }
    let world = World::start([3, 1]).await;
    let (local, id) =
        (&world.leader(0).await.local, MoveId { migration: 1, number: 0, attempt: 1 });
    commit(local, "Export", &Step::Export { id, slots: slots(&tags()[..1]), to: 1 }).await.unwrap();
    let (sender, mut states) = mpsc::unbounded_channel();
    assert!(freeze(local, id, Hold(local.slots.clone(), sender)).now_or_never().is_none());
    assert_eq!(states.recv().await, Some(SlotState::Frozen));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_cancellation_each_move_is_either_complete_or_undone() {
    let world = Arc::new(World::start([1, 1]).await);
    for (migration, stage) in (1..).zip([Stage::Opening, Stage::Copying, Stage::Activating]) {
        let writers = Writers::start(&world);
        let mut left = Vec::new();
        for slots in moves() {
            if world.has(0, &slots).await {
                left.push(slots);
            }
        }
        let count = left.len();
        world.plan(migration, 0, left.clone());
        world.at(stage).await;
        world.cancel();
        let ends = world.finish().await;
        assert_eq!(ends.len(), count);
        for (slots, moved) in left.iter().zip(ends.into_values()) {
            assert!(world.has(usize::from(moved), slots).await);
        }
        writers.check(&world).await;
        for tag in tags() {
            world.command(&tag, &["del", &format!("{{{tag}}}list")]).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_that_the_target_refuses_is_retried() {
    let world = World::start_unclaimed([1, 1]).await;
    world.claim(0, SlotSet::all()).await;
    world.command("tag0", &["set", "{tag0}key", "value"]).await;
    world.plan(1, 0, moves());
    world.at(Stage::Settling).await;
    // The shard was formed only now.
    world.claim(1, SlotSet::new()).await;
    assert_eq!(world.finish().await, all(true));
    assert!(world.shards[0][0].moving.progress().totals.failed_attempts > 0);
    assert_eq!(world.list("{tag0}list").await, [""; 0]);
    assert_ne!(world.digests(1, &slots(&tags()[..1])).await, [0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_shard_gets_slots_once_it_has_memory() {
    let world = World::start_unclaimed([1, 1]).await;
    let (kept, mut rest) = (slots(&tags()[MOVED..]), SlotSet::all());
    rest.remove(&kept);
    world.claim(0, rest).await;
    world.claim(1, kept.clone()).await;
    let last = &tags()[MOVED];
    world.command(last, &["set", &format!("{{{last}}}key"), "value"]).await;
    let settings = &world.shards[1][0].local.settings;
    settings.configure("maxmemory", "1").unwrap();
    world.plan(1, 0, moves());
    let failed_attempts = || world.shards[0][0].moving.progress().totals.failed_attempts;
    eventually("a refusal", || (failed_attempts() > 0).then_some(())).await;
    assert_eq!(world.shards[1][0].local.slots.look(|group| group.owned().clone()), kept);
    settings.configure("maxmemory", "0").unwrap();
    assert_eq!(world.finish().await, all(true));
}

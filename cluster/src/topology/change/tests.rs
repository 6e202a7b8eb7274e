use proptest::prelude::*;

use super::*;
use crate::ring::{SLOTS, SlotMap};
use crate::topology::{MOVE_SLOTS_MAX, Side, UserRecord};

fn replica(node_id: u64) -> Replica {
    let address = |port: u64| format!("10.0.0.1:{port}").parse().unwrap();
    Replica { node_id, client: address(7000), peer: address(17000), http: address(27000) }
}

/// Shard `id` with three nodes, whose ids start at `first`.
fn shard(id: u32, first: u64) -> Shard {
    Shard { id, weight: 1, replicas: (first..first + 3).map(replica).collect() }
}

fn formed(shards: u32) -> Topology {
    let shards = (0..shards).map(|id| shard(id, 1 + 3 * u64::from(id))).collect();
    Topology::new("c", 1, shards).unwrap()
}

fn after(now: &Topology, change: Change) -> Topology {
    Topology::after(Some(now), &change).unwrap()
}

fn refused(now: &Topology, change: Change) -> String {
    Topology::after(Some(now), &change).unwrap_err().to_string()
}

fn resolve(migration: u64, number: u32, moved: bool) -> Change {
    Change::Resolve { migration, number, moved }
}

/// Resolves all pending moves as moved.
fn moved(mut now: Topology) -> Topology {
    while let Some(migration) = now.migration().cloned() {
        let number =
            migration.pending().next().expect("a migration in progress has a pending move").number;
        now = after(&now, resolve(migration.id, number, true));
    }
    now
}

#[test]
fn a_shard_is_the_sole_owner_until_slots_begin_to_move() {
    let scale = |shards| Change::Scale { epoch: 0, shards, weights: vec![], now_ms: 5 };
    let two = after(&formed(1), Change::AddShard(shard(1, 4)));
    assert_eq!(two.sole_owner(), Some(0), "the new shard has no slots yet");

    let moving = after(&two, scale(2));
    assert_eq!(moving.sole_owner(), None);
    let spread = moved(moving);
    assert_eq!(spread.sole_owner(), None);
    assert_eq!(moved(after(&spread, scale(1))).sole_owner(), Some(0));
}

#[test]
fn a_new_shard_is_empty_until_slots_move_to_it() {
    let three = formed(3);
    let four = after(&three, Change::AddShard(shard(3, 10)));
    assert_eq!((four.epoch(), four.ranges(3).len(), four.next_node_id()), (2, 0, 13));
    assert_eq!(
        after(&four, Change::AddShard(shard(3, 10))).epoch(),
        2,
        "a repeated request adds one shard"
    );

    let moving = after(&four, Change::Scale { epoch: 2, shards: 4, weights: vec![], now_ms: 5 });
    let migration = moving.migration().unwrap();
    let wanted: u32 =
        SlotMap::even(3).moves(&SlotMap::even(4)).iter().map(crate::ring::SlotMove::slots).sum();
    assert_eq!((migration.progress(), migration.left_ms(99)), ((wanted as usize, 0), None));
    let begun = after(&moving, resolve(1, 0, true));
    let left = begun.migration().unwrap().left_ms(5 + 1000).unwrap();
    assert_eq!(left, 1000 * (u64::from(wanted) - 64) / 64);
    assert!(migration.moves.iter().all(|planned| planned.slots.len() <= MOVE_SLOTS_MAX));
    assert_eq!(moving.slots(), &SlotMap::even(3), "no slot has another owner yet");

    let fifth = Change::AddShard(shard(4, 13));
    assert!(refused(&moving, fifth.clone()).starts_with("slots are moving already (migration 1,"));
    let done = moved(moving.clone());
    assert_eq!(after(&done, fifth).shards().len(), 5);
    assert_eq!(done.slots(), &SlotMap::even(4));
    assert_eq!(done.epoch(), moving.epoch() + migration.moves.len() as u64);
    assert_eq!(
        after(&done, Change::Scale { epoch: 0, shards: 4, weights: vec![], now_ms: 5 }).epoch(),
        done.epoch()
    );
}

#[test]
fn empty_shards_are_removed_after_scaling_down() {
    let moving =
        after(&formed(4), Change::Scale { epoch: 0, shards: 2, weights: vec![], now_ms: 5 });
    assert_eq!(moving.shards().len(), 4, "they serve until everything has moved");
    let two = moved(moving);
    assert_eq!((two.shards().len(), two.slots()), (2, &SlotMap::even(2)));
    assert_eq!(two.next_node_id(), 13, "node ids are not reused");
    let again = Change::AddShard(shard(2, 7));
    assert_eq!(refused(&two, again), "node id 7 was used before: the next free one is 13");
}

#[test]
fn the_next_migration_moves_slots_that_a_cancelled_one_left() {
    let four = after(&formed(3), Change::AddShard(shard(3, 10)));
    let mut now = after(&four, Change::Scale { epoch: 0, shards: 4, weights: vec![], now_ms: 5 });
    now = after(&now, resolve(1, 0, true));
    assert!(refused(&now, resolve(1, 1, false)).contains("cannot end so"), "not cancelled");
    now = after(&now, Change::Cancel(1));
    assert_eq!(refused(&now, Change::Cancel(2)), "no migration 2 is in progress");
    now = after(&now, resolve(1, 1, true));
    let left: Vec<u32> = now.migration().unwrap().pending().map(|planned| planned.number).collect();
    for number in left {
        now = after(&now, resolve(1, number, false));
    }
    assert!(now.migration().is_none());
    assert_eq!((now.shards().len(), now.slots().count(3)), (4, 2 * MOVE_SLOTS_MAX as u32));
    assert_eq!(
        after(&now, resolve(1, 1, true)).epoch(),
        now.epoch(),
        "a late repetition has no effect"
    );
    let back =
        moved(after(&now, Change::Scale { epoch: 0, shards: 3, weights: vec![], now_ms: 5 }));
    assert_eq!((back.shards().len(), back.slots()), (3, &SlotMap::even(3)));
}

#[test]
fn invalid_changes_are_refused_with_a_reason() {
    let three = formed(3);
    let scale = |epoch, shards| Change::Scale { epoch, shards, weights: vec![], now_ms: 5 };
    assert_eq!(refused(&three, scale(0, 0)), "a cluster has at least one shard");
    assert_eq!(
        refused(&three, scale(0, 4)),
        "there are 3 shards, not 4: start the nodes of the others first"
    );
    assert_eq!(
        refused(&three, scale(7, 2)),
        "the topology has changed meanwhile: its epoch is 1, not 7"
    );
    let moving = after(&three, scale(1, 2));
    assert_eq!(after(&moving, scale(1, 2)).epoch(), 2, "repeated after a lost answer");
    assert_eq!(
        refused(&moving, scale(0, 1)),
        "slots are moving already (migration 1, to 2 shards): wait, or cancel it"
    );
    assert_eq!(
        refused(&three, Change::AddShard(shard(5, 20))),
        "the next shard's number is 3, not 5"
    );
    let cancelled = after(&moving, Change::Cancel(1));
    assert!(refused(&cancelled, scale(0, 2)).starts_with("slots are moving already"));
    let two = moved(moving);
    assert_eq!(
        after(&two, scale(1, 2)).epoch(),
        two.epoch(),
        "repeated after all slots have moved"
    );
    let none = Topology::after(None, &scale(0, 1)).unwrap_err();
    assert_eq!(none, Refused::Unfounded);
    let other = Topology::new("d", 1, vec![shard(0, 1)]).unwrap();
    assert_eq!(refused(&three, Change::Found(Box::new(other))), "this is cluster \"c\"");
    assert_eq!(after(&three, Change::Found(Box::new(formed(2)))).shards().len(), 3);
}

#[test]
fn new_replicas_need_unused_node_ids() {
    let three = formed(3);
    let set = |ids: &[u64]| Change::SetReplicas {
        epoch: 0,
        shard: 1,
        replicas: ids.iter().map(|id| replica(*id)).collect(),
    };
    let five = after(&three, set(&[4, 5, 6, 10, 11]));
    assert_eq!((five.shard(1).unwrap().replicas.len(), five.next_node_id()), (5, 12));
    let fewer = after(&five, set(&[4, 11]));
    assert!(refused(&fewer, set(&[4, 10])).starts_with("node id 10 was used before"));
    assert!(refused(&fewer, set(&[4, 1])).starts_with("node id 1 was used before"));
    assert_eq!(refused(&fewer, set(&[])), "shard 1 has no replica");
    assert_eq!(refused(&fewer, set(&[20, 20])), "node 20 is there twice");
}

#[test]
fn new_weights_move_slots_and_a_repeated_request_moves_none() {
    let three = formed(3);
    let scale = |weights: &[u32]| Change::Scale {
        epoch: 0,
        shards: 3,
        weights: weights.to_vec(),
        now_ms: 5,
    };
    let moving = after(&three, scale(&[1, 2, 1]));
    assert_eq!(after(&moving, scale(&[1, 2, 1])).epoch(), moving.epoch());
    assert!(refused(&moving, scale(&[1, 1, 1])).starts_with("slots are moving already"));
    let done = moved(moving);
    assert!((7_700..8_700).contains(&done.slots().count(1)), "{}", done.slots().count(1));
    assert_eq!(after(&done, scale(&[1, 2, 1])).epoch(), done.epoch());
    assert_eq!(after(&done, scale(&[])).epoch(), done.epoch(), "the weights stay");
    for wrong in [&[1, 2][..], &[1, 2, 0], &[1, 2, 1_000_001]] {
        assert_eq!(
            refused(&done, scale(wrong)),
            "3 shards need as many weights, each from 1 to 1000000"
        );
    }
}

fn any_change() -> impl Strategy<Value = Change> {
    prop_oneof![
        3 => (0u64..4, 0u32..7, prop::collection::vec(1u32..4, 0..4)).prop_map(
            |(epoch, shards, weights)| Change::Scale { epoch, shards, weights, now_ms: 5 }
        ),
        2 => (0u32..6, 1u64..40).prop_map(|(id, first)| Change::AddShard(shard(id, first))),
        1 => (0u64..6).prop_map(Change::Cancel),
        12 => (0u64..6, 0u32..400, any::<bool>()).prop_map(|(m, n, moved)| resolve(m, n, moved)),
        1 => (0u32..6, 1u64..60).prop_map(|(shard, node)| Change::SetReplicas {
            epoch: 0,
            shard,
            replicas: vec![replica(node)],
        }),
        1 => (1u8..17).prop_map(|databases| Change::SetDatabases { epoch: 0, databases }),
    ]
}

proptest! {
    // Each case applies hundreds of changes to 16,384 slots.
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn every_slot_always_has_an_owner_and_only_moves_change_it(
        changes in prop::collection::vec(any_change(), 1..40),
    ) {
        let mut now = formed(2);
        for change in changes {
            let Ok(next) = Topology::after(Some(&now), &change) else { continue };
            prop_assert!(next.epoch() - now.epoch() <= 1);
            let message = next.to_message();
            prop_assert_eq!(&Topology::of_message(&message).unwrap().to_message(), &message);
            let told = Change::of_message(&change.to_message()).unwrap();
            prop_assert_eq!(told.to_message(), change.to_message());
            for slot in 0..SLOTS {
                prop_assert!(next.shard(next.owner(slot)).is_some());
            }
            if !matches!(change, Change::Resolve { moved: true, .. }) {
                prop_assert_eq!(next.slots(), now.slots());
            }
            if let (None, Some(before)) = (next.migration(), now.migration())
                && !before.cancelled
            {
                prop_assert_eq!(next.slots(), &ring(next.shards()));
            }
            now = next;
        }
    }

    #[test]
    fn a_cluster_scales_from_any_number_of_shards_to_any_other(counts in prop::collection::vec(1u32..9, 1..4)) {
        let mut now = formed(1);
        for count in counts {
            while (now.shards().len() as u32) < count {
                let id = now.shards().len() as u32;
                now = after(&now, Change::AddShard(shard(id, now.next_node_id())));
            }
            now = moved(after(&now, Change::Scale { epoch: 0, shards: count, weights: vec![], now_ms: 5 }));
            prop_assert_eq!(now.slots(), &SlotMap::even(count));
        }
    }
}

fn users(names: &[&str]) -> UserList {
    let user =
        |name: &&str| UserRecord { name: name.as_bytes().into(), id: 1, rules: b"on".into() };
    let users = std::sync::Arc::new(names.iter().map(user).collect());
    UserList { version: 0, users, taken_in: vec![7] }
}

#[test]
fn users_change_only_if_the_caller_saw_the_current_version() {
    let set = |version, names| Change::SetUsers { version, users: users(names) };
    let now = formed(1);
    assert_eq!((now.users().version, now.to_message().format), (0, 0));
    let first = after(&now, set(0, &["a", "b"]));
    assert_eq!((first.epoch(), first.users().version), (2, 1));
    assert_eq!(after(&first, set(0, &["a", "b"])).epoch(), 2, "a repeated request has no effect");
    let why = "the users have changed meanwhile: their version is 1, not 0";
    assert_eq!(refused(&first, set(0, &["a"])), why);
    assert_eq!(after(&first, set(1, &["a"])).users().users.len(), 1);
    let long = "x".repeat(crate::topology::USERS_BYTES_MAX);
    assert!(refused(&first, set(1, &[&long])).contains("is the limit"));
}

#[test]
fn users_are_encoded_and_a_newer_format_is_refused() {
    let set = Change::SetUsers { version: 0, users: users(&["a", "b"]) };
    let set = Change::of_message(&set.to_message()).unwrap();
    let with_users = after(&formed(2), set);
    let mut message = with_users.to_message();
    assert_eq!(Topology::of_message(&message).unwrap().users(), with_users.users());
    message.format = u32::MAX;
    let why = Topology::of_message(&message).unwrap_err().to_string();
    assert!(why.contains("upgrade this node"), "{why}");
}

#[test]
fn only_a_topology_with_several_databases_needs_a_new_format() {
    let set = |epoch, databases| Change::SetDatabases { epoch, databases };
    let now = formed(1);
    assert_eq!((now.databases(), now.to_message().format), (1, 0));
    let several = after(&now, set(1, 4));
    assert_eq!((several.databases(), several.epoch(), several.to_message().format), (4, 2, 4));
    assert_eq!(after(&several, set(1, 4)).epoch(), 2, "a repeated request has no effect");
    assert!(refused(&several, set(1, 2)).contains("its epoch is 2, not 1"));
    assert_eq!(after(&several, set(2, 1)).to_message().format, 0);
}

#[test]
fn an_announced_address_is_removed_with_its_node() {
    let at = |text: &str| Some(text.parse().unwrap());
    let told = |now: &Topology, node_id, address| after(now, Change::Announce { node_id, address });
    let now = told(&told(&formed(1), 2, at("kv-2.example.com:443")), 3, at("203.0.113.7:6379"));
    assert_eq!(now.epoch(), 3);
    assert_eq!(
        told(&now, 3, at("203.0.113.7:6379")).epoch(),
        3,
        "a repeated request has no effect"
    );
    let read = Topology::of_message(&now.to_message()).unwrap();
    let address = |now: &Topology, node| {
        let address = now.client_address(0, Some(node), Side::Outside);
        address.map_or("none".into(), ToString::to_string)
    };
    assert_eq!(["none", "kv-2.example.com:443"], [address(&read, 1), address(&read, 2)]);
    let replicas = vec![replica(1), replica(2)];
    let fewer = after(&now, Change::SetReplicas { epoch: 0, shard: 0, replicas });
    assert_eq!(fewer.announced().map(|(node, _)| node).collect::<Vec<_>>(), [2]);
    assert_eq!(told(&fewer, 2, None).announced().count(), 0);
    let unknown = Change::Announce { node_id: 9, address: None };
    assert_eq!(refused(&now, unknown), "there is no node 9");
}

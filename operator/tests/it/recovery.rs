//! Lost volumes: what the status says, and what the operator does with and without the user's consent.

use cluster::admin::{Greeting, proto};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use operator::crd::{KVStore, KVStoreStatus};
use operator::observe::ClusterSnapshot;
use operator::plan::{PodId, Step, plan};
use operator::recovery::ANNOTATION;
use operator::{observed_state, status};
use serde_json::{Value, json};

use crate::objects::{self, defaults};

/// A store of one shard that has had a cluster.
fn store(mut spec: Value, consent: Option<&str>) -> KVStore {
    spec["shards"] = json!(1);
    let mut store = objects::store(spec);
    store.annotations_mut().extend(consent.map(|value| (ANNOTATION.to_owned(), value.to_owned())));
    store.status = Some(KVStoreStatus { shards: 1, ..KVStoreStatus::default() });
    store
}

/// A character for each pod: `e` has an empty volume, `-` is silent, `L` leads, and a digit is the length of its log.
fn snapshot(pods: &str) -> ClusterSnapshot {
    let replica = |ordinal: u64| proto::Replica {
        node_id: ordinal + 1,
        peer: format!("shop-shard-0-{ordinal}:16379"),
        ..Default::default()
    };
    let slots = vec![proto::SlotRange { first: 0, last: 16_383 }];
    let shard = proto::Shard { id: 0, weight: 1, replicas: (0..3).map(replica).collect(), slots };
    let topology = proto::Topology {
        confirmed: pods.contains('L'),
        next_node_id: 4,
        shards: vec![shard],
        ..Default::default()
    };
    let mut snapshot = ClusterSnapshot::default();
    for (ordinal, state) in (0..).zip(pods.chars()) {
        let (pod_id, node_id) = (PodId { shard: 0, ordinal }, u64::from(ordinal) + 1);
        let (leader, last_log) =
            ((state == 'L').then_some(node_id), state.to_digit(10).unwrap_or(9).into());
        let group =
            Some(proto::Group { leader, last_log, voters: vec![1, 2, 3], ..Default::default() });
        let status = proto::StatusResponse {
            node_id,
            group,
            topology: Some(topology.clone()),
            ..Default::default()
        };
        snapshot.pods.insert(pod_id, Pod::default());
        snapshot.nodes.extend(match state {
            '-' => None,
            'e' => Some((
                pod_id,
                Greeting::Unplaced(proto::VolumeResponse {
                    volume: "new".into(),
                    ..Default::default()
                }),
            )),
            _ => Some((pod_id, Greeting::Placed(Box::new(status)))),
        });
    }
    snapshot
}

/// One round: the steps beside those for Kubernetes' objects, and the message of `Stalled` if that holds.
fn round(store: &mut KVStore, pods: &str) -> (Vec<Step>, String) {
    let (snapshot, now) = (snapshot(pods), Time(Timestamp::UNIX_EPOCH));
    let observed = observed_state::observed(store, &defaults(), &snapshot, &now);
    let mut steps = plan(&observed_state::desired(store), &observed);
    steps.retain(|step| !matches!(step, Step::ApplyStatefulSet { .. }));
    let status = status::status(store, &snapshot, &observed, &steps, &[], &now);
    let stalled =
        status.conditions.iter().find(|one| one.type_ == "Stalled" && one.status == "True");
    let message = stalled.map(|one| one.message.clone()).unwrap_or_default();
    store.status = Some(status);
    (steps, message)
}

#[test]
fn a_store_stays_stalled_while_it_loses_all_volumes_and_never_begins_empty_by_itself() {
    let mut store = store(json!({}), None);
    assert_eq!(
        round(&mut store, "e55"),
        (vec![], String::new()),
        "two of three can elect a leader"
    );
    let told = [
        ("ee5", "shop-shard-0-2 has the most"),
        ("ee-", "has the most"),
        ("eee", "no copy is left"),
    ];
    for (pods, text) in told {
        let (steps, message) = round(&mut store, pods);
        assert!(
            steps.is_empty() && message.contains(text) && message.contains(ANNOTATION),
            "{pods}: {steps:?} {message}"
        );
    }
    assert_eq!(round(&mut store, "L55").1, "");
}

#[test]
fn consent_gives_up_only_replicas_whose_volumes_are_gone_and_counts_once() {
    let steps = |pods| round(&mut store(json!({}), Some("lose-writes")), pods).0;
    assert_eq!(
        steps("e5e"),
        [Step::RecoverFrom { pod_id: PodId { shard: 0, ordinal: 1 }, given_up: vec![1, 3] }]
    );
    assert_eq!([steps("e5-"), steps("-5-"), steps("ee-")], [vec![], vec![], vec![]]);
    assert_eq!(steps("L55"), [Step::EndRecovery]);
    let (steps, message) = round(&mut store(json!({}), Some("yes")), "e5e");
    assert!(
        steps.is_empty() && message.contains("set it to lose-writes or start-empty"),
        "{message}"
    );
}

#[test]
fn a_shard_without_survivors_needs_a_backup_or_the_consent_to_begin_empty() {
    let backup = json!({ "backup": { "url": "s3://backups/shop" } });
    let steps = |spec: &Value, consent| round(&mut store(spec.clone(), Some(consent)), "eee").0;
    let form = |awaits_restore| {
        [Step::FormLostShard {
            pod_id: PodId { shard: 0, ordinal: 0 },
            volume: "new".into(),
            awaits_restore,
        }]
    };
    assert_eq!(steps(&json!({}), "lose-writes"), []);
    assert_eq!(steps(&backup, "lose-writes"), form(true));
    assert_eq!(steps(&backup, "start-empty"), form(false));
}

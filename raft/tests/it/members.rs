//! Replicas come and go while entries are proposed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use raft::{Group, MemberError, ProposeError};

use crate::harness::{Settings, TestCluster, eventually, within};

fn of(founders: usize) -> Settings {
    Settings { founders, ..Settings::default() }
}

/// Proposes all the time to the current leader; remembers what was acknowledged.
struct Writer {
    stop: Arc<AtomicBool>,
    groups: Arc<Mutex<Vec<Group>>>,
    task: tokio::task::JoinHandle<BTreeSet<String>>,
}

impl Writer {
    fn start(cluster: &TestCluster, name: &str) -> Writer {
        let stop = Arc::new(AtomicBool::new(false));
        let groups = Arc::new(Mutex::new(Vec::new()));
        let task = tokio::spawn(write(stop.clone(), groups.clone(), name.to_owned()));
        let writer = Writer { stop, groups, task };
        writer.refresh(cluster);
        writer
    }

    /// Updates the list of running nodes.
    fn refresh(&self, cluster: &TestCluster) {
        *self.groups.lock() = cluster.running().map(|(_, node)| node.group.clone()).collect();
    }

    async fn stop(self) -> BTreeSet<String> {
        self.stop.store(true, Ordering::Relaxed);
        within(self.task).await.unwrap()
    }
}

async fn write(
    stop: Arc<AtomicBool>,
    groups: Arc<Mutex<Vec<Group>>>,
    name: String,
) -> BTreeSet<String> {
    let mut acknowledged = BTreeSet::new();
    for number in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let leader =
            eventually("a leader", || groups.lock().iter().find(|group| group.leads()).cloned());
        let leader = leader.await;
        let key = format!("{name}-{number}");
        let proposed = leader.propose(Bytes::from(format!("{key}=v")));
        // A killed node's group answers nothing any more.
        let limit = std::time::Duration::from_secs(2);
        match tokio::time::timeout(limit, proposed).await {
            Ok(Ok(())) => drop(acknowledged.insert(key)),
            Ok(Err(ProposeError::NotLeader { .. })) => tokio::task::yield_now().await,
            Ok(Err(_)) | Err(_) => {}
        }
    }
    acknowledged
}

async fn expect_kept(cluster: &TestCluster, acknowledged: &BTreeSet<String>) {
    let state = cluster.converged().await;
    let lost: Vec<_> = acknowledged.iter().filter(|key| !state.contains_key(*key)).collect();
    assert!(lost.is_empty(), "{} of {} lost: {lost:?}", lost.len(), acknowledged.len());
}

fn voters(cluster: &TestCluster, at: usize) -> Vec<usize> {
    let members = cluster.group(at).members();
    let voters = members.iter().filter(|member| member.votes);
    voters.map(|member| usize::try_from(member.node).unwrap() - 1).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn three_become_five_three_one_and_three_again_under_proposals() {
    let mut cluster = TestCluster::with(7, of(3)).await;
    let writer = Writer::start(&cluster, "w");
    // Enough that new members need a checkpoint.
    for n in 0..150 {
        cluster.put(&format!("before-{n}"), "v").await;
    }
    for index in [3, 4] {
        assert!(!cluster.group(index).votes());
        cluster.join(index).await.unwrap();
    }
    let leader = cluster.leader().await;
    assert_eq!(voters(&cluster, leader), [0, 1, 2, 3, 4]);
    // The founders leave, whoever leads; then another.
    for index in [0, 1, 2, 3] {
        cluster.leave(index).await.unwrap();
        cluster.kill(index).await;
        writer.refresh(&cluster);
    }
    assert_eq!(cluster.leader().await, 4);
    assert_eq!(voters(&cluster, 4), [4]);
    assert_eq!(cluster.leave(4).await, Err(MemberError::LastVoter(5)));
    for index in [5, 6] {
        cluster.join(index).await.unwrap();
    }
    writer.refresh(&cluster);
    let acknowledged = writer.stop().await;
    println!("{} proposals were acknowledged", acknowledged.len());
    assert!(acknowledged.len() > 100);
    expect_kept(&cluster, &acknowledged).await;
    let leader = cluster.leader().await;
    assert_eq!(voters(&cluster, leader), [4, 5, 6]);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_step_can_be_repeated_and_invalid_ones_are_refused() {
    let cluster = TestCluster::with(4, of(3)).await;
    let leader = cluster.leader().await;
    let group = cluster.group(leader).clone();
    let address = cluster.address(3).to_string();
    assert_eq!(group.promote(4).await, Err(MemberError::NotMember(4)));
    assert_eq!(group.remove(4, 0).await, Ok(()), "who is not in has left");
    assert!(matches!(group.add_learner(4, "no address").await, Err(MemberError::BadAddress(_))));
    for _ in 0..2 {
        cluster
            .change(|group| {
                let address = address.clone();
                async move { group.add_learner(4, &address).await }
            })
            .await
            .unwrap();
    }
    let other = group.add_learner(4, "127.0.0.1:1").await;
    assert_eq!(other, Err(MemberError::OtherAddress { node: 4, address }));
    assert_eq!(group.status().learners, [4]);
    for _ in 0..2 {
        cluster.join(3).await.unwrap();
    }
    let follower = (leader + 1) % 3;
    let refused = cluster.group(follower).remove(4, 0).await;
    assert!(matches!(refused, Err(MemberError::NotLeader { .. })), "{refused:?}");
    for _ in 0..2 {
        cluster.leave(3).await.unwrap();
    }
    assert_eq!(group.add_learner(4, "127.0.0.1:1").await, Err(MemberError::Leaving(4)));
    eventually("the removed to hear of it", || (!cluster.group(3).votes()).then_some(())).await;
    cluster.converged().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_removals_at_once_the_one_that_leaves_too_few_voters_is_refused() {
    let cluster = TestCluster::start(3).await;
    let leader = cluster.leader().await;
    let remove = |step| {
        cluster.change(move |group| async move {
            group.remove(TestCluster::id((leader + step) % 3), 2).await
        })
    };
    let both = tokio::join!(remove(1), remove(2));
    let refused = both.0.clone().err().xor(both.1.clone().err());
    assert!(matches!(refused, Some(MemberError::TooFewVoters(_))), "{both:?}");
    assert_eq!(voters(&cluster, cluster.leader().await).len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_that_is_needed_for_a_majority_stays() {
    let mut cluster = TestCluster::start(3).await;
    cluster.put("k", "v").await;
    let leader = cluster.leader().await;
    let (dead, other) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.kill(dead).await;
    let refused = within(cluster.group(leader).remove(TestCluster::id(other), 0)).await;
    assert!(
        matches!(refused, Err(MemberError::NoMajority { heard: 1, voters: 2, .. })),
        "{refused:?}"
    );
    // The dead one may go.
    cluster.leave(dead).await.unwrap();
    cluster.leave(other).await.unwrap();
    cluster.put("k", "w").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_that_is_away_is_not_promoted_and_joins_when_it_is_back() {
    let mut cluster = TestCluster::with(4, of(3)).await;
    cluster.kill(3).await;
    for n in 0..400 {
        cluster.put(&format!("k{n}"), "v").await;
    }
    let address = cluster.address(3).to_string();
    let add = |group: Group| {
        let address = address.clone();
        async move { group.add_learner(4, &address).await }
    };
    cluster.change(add).await.unwrap();
    let promoted = {
        let leader = cluster.leader().await;
        let group = cluster.group(leader).clone();
        tokio::spawn(async move { group.promote(4).await })
    };
    cluster.restart(3).await;
    // It waits for the learner. If leadership is lost, only the request has to be repeated elsewhere.
    let promoted = within(promoted).await.unwrap();
    assert!(matches!(promoted, Ok(()) | Err(MemberError::NotLeader { .. })), "{promoted:?}");
    cluster.join(3).await.unwrap();
    cluster.converged().await;
    assert!(cluster.node(3).machine.all().contains_key("k399"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_that_never_answered_does_not_vote_though_the_log_is_short() {
    let mut cluster = TestCluster::with(2, of(1)).await;
    cluster.kill(1).await;
    let address = cluster.address(1).to_string();
    let group = cluster.group(cluster.leader().await).clone();
    group.add_learner(2, &address).await.unwrap();
    let promoting = group.clone();
    let promoted = tokio::spawn(async move { promoting.promote(2).await });
    // With its vote nothing could be committed.
    for n in 0..50 {
        within(cluster.put(&format!("k{n}"), "v")).await;
    }
    assert_eq!(voters(&cluster, 0), [0]);
    cluster.restart(1).await;
    within(promoted).await.unwrap().unwrap();
    assert_eq!(voters(&cluster, 0), [0, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn members_change_while_a_learner_catches_up() {
    let mut cluster = TestCluster::with(5, of(3)).await;
    cluster.kill(3).await;
    for n in 0..400 {
        cluster.put(&format!("k{n}"), "v").await;
    }
    let address = cluster.address(3).to_string();
    let add = |group: Group| {
        let address = address.clone();
        async move { group.add_learner(4, &address).await }
    };
    cluster.change(add).await.unwrap();
    let group = cluster.group(cluster.leader().await).clone();
    let waiting = tokio::spawn(async move { group.promote(4).await });
    cluster.join(4).await.unwrap();
    cluster.leave(4).await.unwrap();
    if waiting.is_finished() {
        let ended = waiting.await.unwrap();
        assert!(matches!(ended, Err(MemberError::NotLeader { .. })), "they waited: {ended:?}");
    }
}

/// The leader is killed in the middle of a change, again and again; repeating the request completes the
/// change.
#[tokio::test(flavor = "multi_thread")]
async fn leaders_that_die_between_the_steps_leave_nothing_half_done() {
    let mut cluster = TestCluster::with(5, of(3)).await;
    let writer = Writer::start(&cluster, "w");
    for round in 0..6_u64 {
        let leader = cluster.leader().await;
        let group = cluster.group(leader).clone();
        let (joining, address) = (round % 2 == 0, cluster.address(3).to_string());
        let mut change = tokio::spawn(async move {
            if joining {
                group.add_learner(4, &address).await?;
                group.promote(4).await
            } else {
                group.remove(4, 0).await
            }
        });
        // Some rounds before the first step, some within, some after the last.
        let a_while = std::time::Duration::from_millis(round * 7);
        let _ = tokio::time::timeout(a_while, &mut change).await;
        cluster.kill(leader).await;
        writer.refresh(&cluster);
        change.abort();
        if joining {
            cluster.join(3).await.unwrap();
        } else if leader != 3 {
            cluster.leave(3).await.unwrap();
        }
        cluster.restart(leader).await;
        if !joining {
            cluster.leave(3).await.unwrap();
        }
        writer.refresh(&cluster);
        let leader = cluster.leader().await;
        let wanted: &[usize] = if joining { &[0, 1, 2, 3] } else { &[0, 1, 2] };
        assert_eq!(voters(&cluster, leader), wanted, "round {round}");
    }
    let acknowledged = writer.stop().await;
    println!("{} proposals were acknowledged", acknowledged.len());
    expect_kept(&cluster, &acknowledged).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_nobody_asks_for_again_does_not_leave_two_sets_of_voters() {
    let mut cluster = TestCluster::with(3, of(3)).await;
    let is_half_done = |group: &Group| !group.status().fewer_voters.is_empty();
    // The leader has to die before it completes the change itself, which may take another attempt.
    for _ in 0..10 {
        cluster.put("leader", "has committed").await;
        let leader = cluster.leader().await;
        let (stays, leaves) = ((leader + 1) % 3, (leader + 2) % 3);
        cluster.group(leader).begin_joint_removal(TestCluster::id(leaves)).await.unwrap();
        cluster.kill(leader).await;
        let was_in_time = is_half_done(cluster.group(stays));
        cluster.restart(leader).await;
        if was_in_time {
            let is_done = || (!is_half_done(cluster.group(stays))).then_some(());
            return eventually("one set of voters", is_done).await;
        }
        cluster.join(leaves).await.unwrap();
    }
    panic!("the leader never died between the steps");
}

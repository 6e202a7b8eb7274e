//! The graph finds nearly all of the nearest vectors: with filters, after deletions, and after it was saved.

use fastrand::Rng;

use crate::cluster::{Cluster, Fields, blob, text};

const SCHEMA: &str = "SCHEMA class TAG v VECTOR HNSW 10 TYPE FLOAT32 DIM 12 DISTANCE_METRIC L2 M 8 EF_CONSTRUCTION 40";
const VECTORS: usize = 6000;
const CLASSES: usize = 3;

/// Each class has its own region, so that a filter leads away from most queries.
fn vector(class: usize, random: &mut Rng) -> Vec<u8> {
    blob(
        &[0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11]
            .map(|at| random.f32() + if at == class { 1.0 } else { 0.0 }),
    )
}

fn write(cluster: &mut Cluster, number: usize, random: &mut Rng) {
    let class = number % CLASSES;
    let fields =
        Fields::of([("class", text(class.to_string())), ("v", text(vector(class, random)))]);
    cluster.put(&number.to_string(), Some(fields));
}

fn filled(random: &mut Rng) -> Cluster {
    let mut cluster = Cluster::new(1, SCHEMA);
    (0..VECTORS).for_each(|number| write(&mut cluster, number, random));
    cluster.link(usize::MAX);
    cluster
}

/// The part of the ten nearest that is found.
fn recall(cluster: &Cluster, filter: &str, ef: usize, random: &mut Rng) -> f64 {
    let found_of_one = |_| {
        let target = vector(random.usize(..CLASSES), random);
        let run = |option: &str| {
            let query = format!("{filter}=>[KNN 10 @v $v {option}]");
            cluster.run("FT.SEARCH", &query, "NOCONTENT DIALECT 2", &target).split_off(1)
        };
        let (exact, found) = (run("HYBRID_POLICY ADHOC_BF"), run(&format!("EF_RUNTIME {ef}")));
        assert_eq!((exact.len(), found.len()), (10, 10));
        found.iter().filter(|key| exact.contains(key)).count()
    };
    (0..100).map(found_of_one).sum::<usize>() as f64 / 1000.0
}

fn expect_recall(cluster: &Cluster, when: &str, random: &mut Rng) {
    for filter in ["*", "@class:{1}", "(-@class:{1})"] {
        let recall = recall(cluster, filter, 50, random);
        assert!(recall >= 0.95, "{when}, {filter} has a recall of {recall}");
    }
}

#[test]
fn recall_stays_high_with_filters_and_while_all_vectors_are_replaced() {
    let mut random = crate::random();
    let mut cluster = filled(&mut random);
    assert!(recall(&cluster, "*", 10, &mut random) < 1.0, "the graph is not used");
    expect_recall(&cluster, "at first", &mut random);
    for number in 0..VECTORS {
        write(&mut cluster, number, &mut random);
        cluster.link(3);
        if number % 2000 == 1999 {
            expect_recall(&cluster, "among writes", &mut random);
        }
    }
    cluster.link(usize::MAX);
    expect_recall(&cluster, "after the writes", &mut random);
    (0..VECTORS)
        .filter(|number| number % 5 < 3)
        .for_each(|number| cluster.put(&number.to_string(), None));
    expect_recall(&cluster, "with dead vectors", &mut random);
    cluster.link(usize::MAX);
    expect_recall(&cluster, "after the deletions", &mut random);
}

#[test]
fn a_vector_is_found_before_it_is_linked() {
    let mut random = crate::random();
    let (mut cluster, target) = (filled(&mut random), vector(0, &mut random));
    cluster.put("new", Some(Fields::of([("v", text(target.clone()))])));
    assert_eq!(cluster.shards[0].statistics().unlinked_vectors, 1);
    for query in ["*=>[KNN 1 @v $v]", "@v:[VECTOR_RANGE 0 $v]"] {
        assert_eq!(cluster.run("FT.SEARCH", query, "NOCONTENT DIALECT 2", &target), ["1", "new"]);
    }
}

#[test]
fn many_copies_of_one_vector_do_not_hide_the_others() {
    let mut random = crate::random();
    let (mut cluster, copy) = (Cluster::new(1, SCHEMA), blob(&[0.6; 12]));
    for number in 0..VECTORS {
        write(&mut cluster, number, &mut random);
        if number % 3 == 0 {
            cluster.put(&format!("copy {number}"), Some(Fields::of([("v", text(copy.clone()))])));
        }
        cluster.link(2);
    }
    let recall = recall(&cluster, "@class:{0|1|2}", 50, &mut random);
    assert!(recall >= 0.95, "the recall is {recall}");
}

#[test]
fn a_saved_graph_serves_the_vectors_that_it_still_has() {
    let mut random = crate::random();
    let old = filled(&mut random);
    let saved = old.shards[0].save_graphs();
    let restarted = |random: &mut Rng| {
        let mut new = Cluster::new(1, SCHEMA);
        old.records.iter().rev().for_each(|(key, record)| new.put(key, Some(record.clone())));
        (0..300).for_each(|number| write(&mut new, number, random));
        new
    };
    let mut new = restarted(&mut random);
    assert_eq!(new.shards[0].adopt_graphs(&saved), VECTORS as u64 - 300);
    expect_recall(&new, "after the start", &mut random);
    for _ in 0..10 {
        let (mut new, mut damaged) = (restarted(&mut random), saved.clone());
        (0..20).for_each(|_| damaged[random.usize(saved.len() / 2..saved.len())] = random.u8(..));
        new.shards[0].adopt_graphs(&damaged);
        new.link(400);
        recall(&new, "*", 10, &mut random);
    }
}

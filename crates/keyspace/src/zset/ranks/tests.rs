//! The tree against a sorted vector.

use proptest::prelude::*;

use super::*;
use crate::hashing::next_random;

/// A tree with the names of its members by position, and the model.
#[derive(Default)]
struct World {
    tree: Ranks,
    names: Vec<Vec<u8>>,
    model: Vec<(f64, Vec<u8>, u32)>,
}

impl World {
    fn find(&self, score: f64, name: &[u8]) -> Result<usize, usize> {
        self.model.binary_search_by(|(other, other_name, _)| {
            other.partial_cmp(&score).unwrap().then_with(|| other_name.as_slice().cmp(name))
        })
    }

    fn insert(&mut self, score: f64, name: Vec<u8>) {
        if let Err(rank) = self.find(score, &name) {
            let position = self.names.len() as u32;
            self.names.push(name.clone());
            self.tree.insert(Entry { score, position }, &name, |position| {
                &self.names[position as usize]
            });
            self.model.insert(rank, (score, name, position));
        }
    }

    /// Removes `count` ranks, starting at the rank that (score, name) has or would have.
    fn remove(&mut self, score: f64, name: &[u8], count: usize) {
        let rank = self.tree.rank(score, name, |position| &self.names[position as usize]);
        let mut positions = Vec::new();
        self.tree.remove_range(rank..rank + count, |entry| positions.push(entry.position));
        let start = self.find(score, name).unwrap_or_else(|rank| rank);
        assert_eq!(rank, start);
        let end = (start + count).min(self.model.len());
        assert!(self.model.drain(start..end).map(|(_, _, position)| position).eq(positions));
    }

    fn relocate(&mut self, rank: usize) {
        let (_, name, position) = &mut self.model[rank];
        *position = self.names.len() as u32;
        self.names.push(name.clone());
        self.tree.set_position(rank, *position);
    }

    fn check(&self) {
        check(&self.tree);
        let entries = self.model.iter().map(|&(score, _, position)| Entry { score, position });
        assert!(self.tree.range(0..usize::MAX).eq(entries.clone()));
        assert!(self.tree.range(0..usize::MAX).rev().eq(entries.rev()));
    }
}

/// Checks every invariant but the order.
fn check(tree: &Ranks) {
    fn walk(node: &Node, edges: (bool, bool), counts: &mut (usize, usize)) -> (usize, usize) {
        match node {
            Node::Leaf(leaf) => {
                counts.0 += 1;
                (1, leaf.len())
            }
            Node::Inner(children) => {
                counts.1 += 1;
                assert!(children.len() >= 2);
                let mut depths = Vec::new();
                let mut count = 0;
                for (index, child) in children.iter().enumerate() {
                    let at_edge = (edges.0 && index == 0, edges.1 && index + 1 == children.len());
                    assert!(!child.node.is_underfull() || at_edge != (false, false));
                    let (depth, below) = walk(&child.node, at_edge, counts);
                    assert!(below > 0);
                    assert_eq!(below, child.count());
                    assert_eq!(first(&child.node), child.first());
                    depths.push(depth);
                    count += below;
                }
                depths.dedup();
                assert_eq!(depths.len(), 1, "all leaves are at one depth");
                (depths[0] + 1, count)
            }
        }
    }
    fn first(node: &Node) -> Entry {
        match node {
            Node::Leaf(leaf) => leaf.entry(0),
            Node::Inner(children) => first(&children[0].node),
        }
    }
    let mut counts = (0, 0);
    let (_, len) = walk(&tree.root, (true, true), &mut counts);
    assert_eq!(len, tree.len());
    assert_eq!(counts, (tree.leaves, tree.inners));
}

#[derive(Clone, Debug)]
enum Step {
    Insert(f64, u8),
    /// Inserts ascending scores, like timestamps.
    Append(u16),
    Prepend(u16),
    Remove(f64, u8, u16),
    Relocate(prop::sample::Index),
}

fn score() -> impl Strategy<Value = f64> {
    prop_oneof![
        4 => (-9i32..9).prop_map(|score| f64::from(score) / 2.0),
        1 => Just(-0.0),
        1 => Just(f64::INFINITY),
        1 => Just(f64::NEG_INFINITY),
        4 => -1e3..1e3,
    ]
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (score(), any::<u8>()).prop_map(|(score, name)| Step::Insert(score, name)),
        2 => (1..700_u16).prop_map(Step::Append),
        2 => (1..700_u16).prop_map(Step::Prepend),
        1 => (score(), any::<u8>(), 1..2_000_u16)
            .prop_map(|(score, name, count)| Step::Remove(score, name, count)),
        4 => (score(), any::<u8>(), 1..9_u16)
            .prop_map(|(score, name, count)| Step::Remove(score, name, count)),
        1 => any::<prop::sample::Index>().prop_map(Step::Relocate),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_tree_behaves_like_a_sorted_vector(
        steps in prop::collection::vec(step(), 1..120),
        bounds in prop::collection::vec((score(), any::<u8>()), 4),
        ranks: (usize, usize),
    ) {
        let mut world = World::default();
        for (index, step) in steps.into_iter().enumerate() {
            match step {
                Step::Insert(score, name) => world.insert(score, vec![name]),
                Step::Append(count) | Step::Prepend(count) => {
                    let sign = if matches!(step, Step::Append(_)) { 1.0 } else { -1.0 };
                    for n in 0..count {
                        let score = (index * 1000 + usize::from(n)) as f64;
                        world.insert(sign * score, b"clock".to_vec());
                    }
                }
                Step::Remove(score, name, count) => world.remove(score, &[name], count.into()),
                Step::Relocate(rank) if !world.model.is_empty() => {
                    world.relocate(rank.index(world.model.len()));
                }
                Step::Relocate(_) => {}
            }
            check(&world.tree);
        }
        world.check();
        for (score, name) in bounds {
            let rank = world.tree.rank(score, &[name], |position| &world.names[position as usize]);
            let expected = world.find(score, &[name]).unwrap_or_else(|rank| rank);
            prop_assert_eq!(rank, expected);
            prop_assert_eq!(
                world.tree.partition_point(|other, _| other <= score),
                world.model.partition_point(|(other, _, _)| *other <= score)
            );
            let found = world.tree.select(rank).map(|entry| entry.position);
            prop_assert_eq!(found, world.model.get(rank).map(|(_, _, position)| *position));
        }
        let start = ranks.0 % (world.model.len() + 1);
        let range = start..start + ranks.1 % (world.model.len() + 1 - start);
        let mut positions: Vec<u32> = Vec::new();
        let mut both = world.tree.range(range.clone());
        // Alternately from both ends, until they meet.
        let mut behind = Vec::new();
        while let Some(entry) = both.next() {
            positions.push(entry.position);
            behind.extend(both.next_back().map(|entry| entry.position));
        }
        positions.extend(behind.iter().rev());
        prop_assert!(world.model[range].iter().map(|(_, _, position)| *position).eq(positions));
    }

    #[test]
    fn a_tree_built_from_sorted_entries_is_valid(
        len in prop_oneof![0..300_usize, 0..20_000_usize],
        removed: prop::sample::Index,
    ) {
        let entry = |position| Entry { score: position as f64, position: position as u32 };
        let entries = (0..len).map(entry);
        let mut tree = Ranks::from_sorted(entries.clone());
        check(&tree);
        prop_assert!(tree.range(0..len).eq(entries));
        if len > 0 {
            let rank = removed.index(len);
            prop_assert_eq!(tree.remove(rank).position as usize, rank);
            check(&tree);
        }
    }
}

const MANY: u32 = 200_000;

#[test]
fn the_tree_takes_at_most_17_bytes_per_entry() {
    let per_entry = |tree: &Ranks| tree.heap_bytes() as f64 / tree.len() as f64;
    let none = |_: u32| -> &'static [u8] { b"" };
    let mut random = Ranks::default();
    let mut state = 1;
    for position in 0..MANY {
        let score = next_random(&mut state) as f64;
        random.insert(Entry { score, position }, b"", none);
    }
    let (mut up, mut down) = (Ranks::default(), Ranks::default());
    for position in 0..MANY {
        up.insert(Entry { score: f64::from(position), position }, b"", none);
        down.insert(Entry { score: -f64::from(position), position }, b"", none);
    }
    for (tree, bytes_max) in [(&random, 17.0), (&up, 15.0), (&down, 15.0)] {
        check(tree);
        assert!(per_entry(tree) < bytes_max, "{}", per_entry(tree));
    }
    let rebuilt = Ranks::from_sorted(random.range(0..random.len()));
    assert!(per_entry(&rebuilt) < 15.0, "{}", per_entry(&rebuilt));
    // Nodes are merged when most entries are removed.
    for rank in (0..MANY as usize).rev().filter(|rank| rank % 10 != 0) {
        random.remove(rank);
    }
    check(&random);
    assert!(per_entry(&random) < 32.0, "{}", per_entry(&random));
}

#[test]
fn a_search_compares_at_most_24_entries() {
    let entries = (0..MANY).map(|position| Entry { score: f64::from(position), position });
    let tree = Ranks::from_sorted(entries.collect::<Vec<_>>().into_iter());
    let looks = std::cell::Cell::new(0);
    tree.partition_point(|score, _| {
        looks.set(looks.get() + 1);
        score < 77_777.0
    });
    assert!(looks.get() <= 24, "{}", looks.get());
}

//! Finds the records whose vectors are nearest to a query's, or within a radius of it.
//!
//! The filter comes first. A walk over the graph pays only if it visits fewer vectors than the filter leaves, so it
//! gives up at a part of those, and they are all compared. That also happens if it finds too few records.

use std::collections::{BTreeMap, BinaryHeap};

use roaring::RoaringBitmap;

use super::Vectors;
use super::distance::Probe;
use super::graph::{Candidate, Graph, Walk};
use crate::budget::Budget;
use crate::error::Result;
use crate::evaluate::listed;
use crate::index::Index;
use crate::value::Value;

/// A visit reads memory at random, and costs as much as comparing this many vectors in a row.
const COMPARISONS_PER_VISIT: u64 = 3;

/// Records whose memory is asked for together.
const FETCHED_AT_ONCE: usize = 32;

/// Fewer vectors are always compared, which is exact and takes no longer.
const WALKED_MIN: u64 = 256;

/// What it costs to rank one of the records that have a vector.
const OWNER_STEPS: u64 = 100;

/// The candidates with which a query for a range begins. It takes more until they reach beyond the radius.
const RANGE_EF: usize = 32;

/// What a query asks of a vector field.
#[derive(Clone, Debug)]
pub(crate) struct VectorQuery {
    /// The field's position in the schema.
    pub(crate) field: usize,
    pub(crate) blob: Vec<u8>,
    pub(crate) reach: Reach,
    pub(crate) ef: Option<usize>,
    pub(crate) epsilon: Option<f64>,
    pub(crate) policy: Policy,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Reach {
    Nearest(usize),
    Within(f64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Policy {
    Cheapest,
    /// HYBRID_POLICY ADHOC_BF: compare all that the filter leaves.
    Exact,
}

/// A record at the distance of its nearest vector.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Neighbor {
    pub(crate) id: u32,
    pub(crate) distance: f64,
}

impl VectorQuery {
    /// The records among `allowed` that it finds, or among all, in no order.
    pub(crate) fn run(
        &self,
        index: &Index,
        allowed: Option<&RoaringBitmap>,
        budget: &Budget,
    ) -> Result<Vec<Neighbor>> {
        let vectors = index.columns[self.field].vectors().expect("the parser has checked the type");
        let filtered = allowed.map(|allowed| allowed & &vectors.owners);
        let search = Search {
            query: self,
            index,
            vectors,
            target: &vectors.field.probe(&self.blob),
            filter: filtered.as_ref(),
            budget,
            steps: 20 + self.blob.len() as u64 / 16,
        };
        let graph = vectors.graph.as_ref().filter(|_| self.policy == Policy::Cheapest);
        match graph.map(|graph| search.walk(graph)).transpose()?.flatten() {
            Some(found) => Ok(found),
            None => search.compare(search.candidates(), Vec::new()),
        }
    }
}

struct Search<'s> {
    query: &'s VectorQuery,
    index: &'s Index,
    vectors: &'s Vectors,
    target: &'s Probe,
    filter: Option<&'s RoaringBitmap>,
    budget: &'s Budget,
    /// The cost of one distance.
    steps: u64,
}

impl Search<'_> {
    fn candidates(&self) -> &RoaringBitmap {
        self.filter.unwrap_or(&self.vectors.owners)
    }

    /// The records of a vector that the filter leaves.
    fn owners(&self, node: u32) -> impl Iterator<Item = u32> {
        let is_allowed = |owner: &u32| self.filter.is_none_or(|filter| filter.contains(*owner));
        self.vectors.node(node).owners.iter().filter(is_allowed)
    }

    /// `None`: all candidates have to be compared.
    fn walk(&self, graph: &Graph) -> Result<Option<Vec<Neighbor>>> {
        let matches = self.candidates().len();
        let visits_max = matches.saturating_sub(graph.unlinked.len()) / COMPARISONS_PER_VISIT;
        let (mut ef, wanted, beyond) = match self.query.reach {
            Reach::Nearest(k) => {
                (k.max(self.query.ef.unwrap_or(graph.options.ef_runtime)), k, f64::MIN)
            }
            Reach::Within(radius) => {
                let epsilon = self.query.epsilon.unwrap_or(graph.options.epsilon);
                (RANGE_EF, 0, radius + radius.abs() * epsilon)
            }
        };
        let mut walk =
            Walk { vectors: self.vectors, graph, target: self.target, visits_left: visits_max };
        let start = (matches >= WALKED_MIN).then(|| walk.descend(0)).flatten();
        let Some(start) = start else { return Ok(None) };
        let nodes = loop {
            // Each result takes a few visits, and so does each vector that the filter rejects.
            let expected = (ef as u64).saturating_mul(4 * graph.linked.len()) / matches;
            let before = walk.visits_left.min(self.budget.left() / self.steps + 1);
            walk.visits_left = before;
            let found = (expected < before).then(|| {
                walk.search(start, (0, ef), |it| self.vectors.node(it).owners.has_any(self.filter))
            });
            self.budget.spend((before - walk.visits_left) * self.steps)?;
            match found.flatten().filter(|nodes| nodes.len() == ef) {
                Some(nodes) if nodes[ef - 1].distance > beyond => break nodes,
                Some(_) => ef *= 4,
                None => return Ok(None),
            }
        };
        let mut found: BTreeMap<u32, f64> = BTreeMap::new();
        for Candidate { distance, node } in nodes {
            for id in self.owners(node) {
                self.budget.spend(OWNER_STEPS)?;
                found.entry(id).or_insert(distance);
            }
        }
        if found.len() < wanted {
            return Ok(None);
        }
        let waiting: RoaringBitmap =
            graph.unlinked.iter().flat_map(|node| self.owners(node)).collect();
        let linked = found.into_iter().filter(|(id, _)| !waiting.contains(*id));
        self.compare(&waiting, linked.map(|(id, distance)| Neighbor { id, distance }).collect())
            .map(Some)
    }

    /// The best among these records and those that are `known`.
    fn compare(&self, ids: &RoaringBitmap, known: Vec<Neighbor>) -> Result<Vec<Neighbor>> {
        // Too many are refused at once, and not after the budget's time.
        self.budget.spend(ids.len() * self.steps)?;
        let (count_max, radius) = match self.query.reach {
            Reach::Nearest(k) => (k, f64::INFINITY),
            Reach::Within(radius) => (usize::MAX, radius),
        };
        let mut best: BinaryHeap<(Value, &[u8], u32)> = BinaryHeap::new();
        let mut offer = |Neighbor { id, distance }, bound: &mut f64| {
            if distance <= *bound {
                best.push((Value::Number(distance), self.index.entry(id).key(), id));
                if best.len() > count_max {
                    best.pop();
                }
                let worst = best.peek().filter(|_| best.len() == count_max);
                *bound = worst.and_then(|(distance, ..)| distance.as_number()).unwrap_or(*bound);
            }
        };
        let mut bound = radius;
        known.into_iter().for_each(|neighbor| offer(neighbor, &mut bound));
        let nodes = |id: &u32| self.index.entry(*id).cells.get(self.query.field);
        for ids in listed(ids).chunks(FETCHED_AT_ONCE) {
            self.index.fetch_cells(ids.iter().copied());
            self.vectors.fetch(ids.iter().flat_map(nodes).copied());
            for id in ids {
                self.budget.spend((nodes(id).len() as u64 - 1) * self.steps)?;
                let distance = |node: &u32| {
                    self.vectors.field.distance(self.target, &self.vectors.node(*node).probe, bound)
                };
                let distance = nodes(id).iter().map(distance).fold(f64::INFINITY, f64::min);
                offer(Neighbor { id: *id, distance }, &mut bound);
            }
        }
        let neighbor = |(distance, _, id): (Value, _, u32)| {
            Some(Neighbor { id, distance: distance.as_number()? })
        };
        Ok(best.into_iter().filter_map(neighbor).collect())
    }
}

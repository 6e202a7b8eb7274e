//! Finds the records of one index that a query matches.
//!
//! Each node of the query becomes a set. The operands of an intersection are evaluated cheapest first, each only within
//! what the earlier ones have left. So a range beside a rare tag checks a few records, and does not collect all of its
//! own. `closeness` checks the places of words, and `score` ranks the matches.

mod closeness;
mod score;

use std::borrow::Cow;

use roaring::{MultiOps, RoaringBitmap};

pub(crate) use self::score::{Counts, Scorer, Scoring};
use crate::budget::Budget;
use crate::error::Result;
use crate::index::{self, Index};
use crate::query::{Closeness, Node, Query, Term};
use crate::record::Store;
use crate::slots::SlotSet;
use crate::vector::{Neighbor, VectorQuery};

/// The steps to take one record from a column of numbers, and to look at the cells of one.
const COLLECT_STEPS: u64 = 10;
const CHECK_STEPS: u64 = 60;

/// An index, without the records that a query must not see in it. A shard's records may be in several views: those
/// that a draft has changed are hidden in the shard's index, and are in a small one of their own.
pub struct View<'v> {
    pub(crate) index: &'v Index,
    pub(crate) store: &'v dyn Store,
    hidden: RoaringBitmap,
}

impl<'v> View<'v> {
    /// All records of an index.
    pub fn new(index: &'v Index, store: &'v dyn Store) -> View<'v> {
        View { index, store, hidden: RoaringBitmap::new() }
    }

    /// Hides a key.
    pub fn hide(&mut self, key: &[u8]) {
        self.hidden.extend(self.index.id(key).filter(|id| self.index.live.contains(*id)));
    }

    /// Hides the keys of all other slots.
    pub fn keep_slots(&mut self, slots: &SlotSet) {
        self.hidden |= self.index.outside(slots) & &self.index.live;
    }

    /// How many records it shows.
    pub(crate) fn len(&self) -> u64 {
        self.index.live.len() - self.hidden.len()
    }
}

/// A query in one view.
pub(crate) struct Evaluation<'e> {
    pub(crate) view: &'e View<'e>,
    pub(crate) query: &'e Query,
    /// For each of the query's terms.
    terms: Vec<Words>,
    budget: &'e Budget,
}

/// The words that a term stands for.
struct Words {
    /// The fields that have any, with their numbers there in ascending order.
    by_field: Vec<(usize, Vec<u32>)>,
    records: RoaringBitmap,
}

/// The records that a node matches, and the same for its children. Beyond the set within which the node was evaluated,
/// some may be missing.
pub(crate) struct Matches<'e> {
    ids: Cow<'e, RoaringBitmap>,
    children: Vec<Matches<'e>>,
}

/// The result of a query in one view.
pub(crate) struct Found<'e> {
    /// The records.
    pub(crate) ids: Cow<'e, RoaringBitmap>,
    tree: Matches<'e>,
    /// For each vector query the records that it has found, by their numbers.
    distances: Vec<Vec<Neighbor>>,
}

impl Found<'_> {
    pub(crate) fn distance(&self, number: usize, id: u32) -> Option<f64> {
        let neighbors = &self.distances[number];
        Some(neighbors[neighbors.binary_search_by_key(&id, |it| it.id).ok()?].distance)
    }
}

impl<'e> Evaluation<'e> {
    /// Looks the query's words up.
    pub(crate) fn new(
        view: &'e View<'e>,
        query: &'e Query,
        budget: &'e Budget,
    ) -> Result<Evaluation<'e>> {
        let words = |Term { fields, pattern }: &Term| {
            let mut words = Words { by_field: Vec::new(), records: RoaringBitmap::new() };
            for field in fields.iter().copied() {
                let dictionary = view.index.columns[field].dictionary().expect("it is a text");
                let numbers = pattern.expand(dictionary, budget)?;
                if !numbers.is_empty() {
                    words.records |= dictionary.records(&numbers);
                    budget.keep(words.records.serialized_size() + 4 * numbers.len())?;
                    budget.spend(numbers.len() as u64 * CHECK_STEPS)?;
                    words.by_field.push((field, numbers));
                }
            }
            Ok(words)
        };
        Ok(Evaluation {
            view,
            query,
            terms: query.terms.iter().map(words).collect::<Result<_>>()?,
            budget,
        })
    }

    pub(crate) fn run(&self) -> Result<Found<'_>> {
        let View { index, hidden, .. } = self.view;
        let mut distances = vec![Vec::new(); self.query.distances.len()];
        let visible = (!hidden.is_empty()).then(|| &index.live - hidden);
        let tree = self.matches(&self.query.root, visible.as_ref(), &mut distances)?;
        let mut ids = match (&tree.ids, hidden.is_empty()) {
            (Cow::Borrowed(ids), true) => Cow::Borrowed(*ids),
            (ids, _) => Cow::Owned(&**ids - hidden),
        };
        if let Some((query, number)) = &self.query.nearest {
            let allowed = (ids.len() < index.live.len()).then_some(&*ids);
            ids = Cow::Owned(self.neighbors(query, allowed, &mut distances[*number])?);
        }
        Ok(Found { ids, tree, distances })
    }

    fn neighbors(
        &self,
        query: &VectorQuery,
        within: Option<&RoaringBitmap>,
        found: &mut Vec<Neighbor>,
    ) -> Result<RoaringBitmap> {
        *found = query.run(self.view.index, within, self.budget)?;
        self.budget.keep(size_of_val(&found[..]))?;
        found.sort_unstable_by_key(|neighbor| neighbor.id);
        Ok(ascending(found.iter().map(|neighbor| neighbor.id).collect()))
    }

    fn matches(
        &self,
        node: &Node,
        within: Option<&RoaringBitmap>,
        distances: &mut [Vec<Neighbor>],
    ) -> Result<Matches<'_>> {
        let index = self.view.index;
        let mut children = Vec::new();
        if !matches!(node, Node::And(..)) {
            for child in node.children() {
                children.push(self.matches(child, within, distances)?);
            }
        }
        let ids: Cow<'_, RoaringBitmap> = match node {
            Node::Everything | Node::Optional(_) => Cow::Borrowed(&index.live),
            Node::Term(term) => Cow::Borrowed(&self.terms[*term].records),
            Node::Weighted(..) => children[0].ids.clone(),
            Node::Or(_) => Cow::Owned(children.iter().map(|child| &*child.ids).union()),
            Node::Not(_) => Cow::Owned(within.unwrap_or(&index.live) - &*children[0].ids),
            Node::And(operands, closeness) => {
                return self.intersection((operands, *closeness), within, distances);
            }
            Node::Near(query, number) => {
                Cow::Owned(self.neighbors(query, within, &mut distances[*number])?)
            }
            leaf => Cow::Owned(self.leaf(leaf, within)?),
        };
        if let Cow::Owned(ids) = &ids {
            self.budget.keep(ids.serialized_size())?;
        }
        Ok(Matches { ids, children })
    }

    fn intersection(
        &self,
        (operands, closeness): (&[Node], Closeness),
        within: Option<&RoaringBitmap>,
        distances: &mut [Vec<Neighbor>],
    ) -> Result<Matches<'_>> {
        let mut order: Vec<usize> = (0..operands.len()).collect();
        order.sort_by_cached_key(|operand| cost(&operands[*operand]));
        let (mut left, mut children): (Option<RoaringBitmap>, _) = (None, Vec::new());
        for operand in order {
            let so_far = left.as_ref().or(within);
            let child = self.matches(&operands[operand], so_far, distances)?;
            let narrowed =
                so_far.map_or_else(|| (*child.ids).clone(), |so_far| so_far & &*child.ids);
            self.budget.spend(narrowed.serialized_size() as u64 / 4)?;
            left = Some(narrowed);
            children.push((operand, child));
        }
        children.sort_unstable_by_key(|(operand, _)| *operand);
        let mut ids = left.unwrap_or_default();
        if closeness != Closeness::default() {
            ids = self.close(operands, closeness, &ids)?;
        }
        self.budget.keep(ids.serialized_size())?;
        Ok(Matches {
            ids: Cow::Owned(ids),
            children: children.into_iter().map(|(_, it)| it).collect(),
        })
    }

    fn leaf(&self, node: &Node, within: Option<&RoaringBitmap>) -> Result<RoaringBitmap> {
        let index = self.view.index;
        Ok(match node {
            Node::Tags(field, patterns) => {
                let dictionary = index.columns[*field].dictionary().expect("it is a tag");
                let mut numbers = Vec::new();
                for pattern in patterns {
                    let more = pattern.expand(dictionary, self.budget)?;
                    self.budget.keep(more.len() * CHECK_STEPS as usize)?;
                    numbers.extend(more);
                }
                numbers.sort_unstable();
                numbers.dedup();
                dictionary.records(&numbers)
            }
            Node::Range { field, min, max } => {
                let is_within =
                    |cell: &[u32]| index::numbers(cell).any(|it| (*min..=*max).contains(&it));
                match self.between(*field, (*min, *max), within)? {
                    Some(ids) => ids,
                    None => self.checked(within.unwrap_or(&index.live), *field, is_within)?,
                }
            }
            Node::Circle(field, circle) => {
                let band = self.between(*field, circle.latitudes(), within)?;
                let near =
                    band.map(|band| within.map_or_else(|| band.clone(), |within| &band & within));
                let is_within =
                    |cell: &[u32]| index::points(cell).any(|point| circle.contains(point));
                self.checked(near.as_ref().or(within).unwrap_or(&index.live), *field, is_within)?
            }
            Node::Missing(field) => within.unwrap_or(&index.live) - &index.columns[*field].present,
            Node::Keys(keys) => keys
                .iter()
                .filter_map(|key| index.id(key))
                .filter(|id| index.live.contains(*id))
                .collect(),
            _ => RoaringBitmap::new(),
        })
    }

    /// The records with a number in a range. `None`: it takes less work to check all of `within`.
    fn between(
        &self,
        field: usize,
        (min, max): (f64, f64),
        within: Option<&RoaringBitmap>,
    ) -> Result<Option<RoaringBitmap>> {
        /// Up to this many are sorted. For more, a bit for each record of the index costs less.
        const SORTED_MAX: usize = 2048;
        let count_max =
            within.map_or(u64::MAX, |within| within.len() * CHECK_STEPS / COLLECT_STEPS / 2);
        let mut ids = self.view.index.columns[field].between(min, max);
        let mut first: Vec<u32> = ids.by_ref().take(SORTED_MAX.min(count_max as usize)).collect();
        let mut count = first.len() as u64;
        self.budget.spend(count * COLLECT_STEPS)?;
        if count == count_max {
            return Ok(None);
        } else if first.len() < SORTED_MAX {
            first.sort_unstable();
            return Ok(Some(first.into_iter().collect()));
        }
        let mut bits = vec![0; self.view.index.capacity().div_ceil(8)];
        self.budget.spend(bits.len() as u64)?;
        let mut insert = |id: u32| bits[id as usize / 8] |= 1 << (id % 8);
        first.into_iter().for_each(&mut insert);
        for id in ids.take(count_max.min(self.budget.left() / COLLECT_STEPS + 1) as usize) {
            insert(id);
            count += 1;
        }
        self.budget.spend(count * COLLECT_STEPS)?;
        Ok((count < count_max).then(|| RoaringBitmap::from_lsb0_bytes(0, &bits)))
    }

    /// Those of some records whose cell passes a test.
    fn checked(
        &self,
        ids: &RoaringBitmap,
        field: usize,
        passes: impl Fn(&[u32]) -> bool,
    ) -> Result<RoaringBitmap> {
        let mut passed = Vec::new();
        for id in ids {
            let cell = self.view.index.entry(id).cells.get(field);
            self.budget.spend(CHECK_STEPS + cell.len() as u64 * COLLECT_STEPS)?;
            passed.extend(passes(cell).then_some(id));
        }
        Ok(ascending(passed))
    }
}

/// The steps to look for a word among these.
fn steps_among(numbers: &[u32]) -> u64 {
    2 + 2 * u64::from(numbers.len().max(1).ilog2())
}

/// The members of a set, in ascending order.
pub(crate) fn listed(ids: &RoaringBitmap) -> Vec<u32> {
    let mut list = Vec::with_capacity(ids.len() as usize);
    ids.iter().for_each(|id| list.push(id));
    list
}

fn ascending(ids: Vec<u32>) -> RoaringBitmap {
    RoaringBitmap::from_sorted_iter(ids).expect("they were collected in order")
}

/// The order in which the operands of an intersection are evaluated.
fn cost(node: &Node) -> u8 {
    let own = match node {
        Node::Range { .. } => 1,
        Node::Circle(..) => 2,
        Node::Not(_) | Node::Missing(_) | Node::Everything => 3,
        Node::Near(..) => 4,
        Node::Optional(_) => 5,
        _ => 0,
    };
    node.children().iter().map(cost).fold(own, u8::max)
}

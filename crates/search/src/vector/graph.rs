//! A hierarchical navigable small world (Malkov and Yashunin, 2018): its links, and the walk over them.
//!
//! Every linked vector is on layer 0, and each higher layer has a small part of the one below. A walk descends
//! greedily, and then keeps the best candidates on its last layer until none of their neighbors is better.

use std::cell::RefCell;
use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;

use roaring::RoaringBitmap;

use super::Vectors;
use super::distance::Probe;
use super::field::GraphOptions;

/// The vectors in one block of links. A single array would be in memory twice while it grows.
const BLOCK_NODES: usize = 1024;

/// See the module's documentation.
pub(super) struct Graph {
    pub(super) options: GraphOptions,
    /// For each vector a count and room for its links on layer 0, side by side, since walks are bound by cache misses.
    base: Vec<Vec<u32>>,
    /// For each vector its links on the layers from 1 up.
    upper: Vec<Box<[Vec<u32>]>>,
    /// A vector of the highest layer.
    pub(super) entry: Option<u32>,
    /// Each vector is in one of these: waiting, in the graph, removed but still in the graph, removed while it waited.
    pub(super) unlinked: RoaringBitmap,
    pub(super) linked: RoaringBitmap,
    pub(super) dead: RoaringBitmap,
    pub(super) dropped: RoaringBitmap,
    /// Linked vectors that need new links, since they have lost most of theirs.
    pub(super) weak: RoaringBitmap,
    /// The dead vectors that are being unlinked, and the next vector whose links are checked for them.
    pub(super) sweep: Option<(RoaringBitmap, u32)>,
    /// How many vectors were linked or removed.
    pub(super) changes: u64,
}

/// A vector at a distance.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Candidate {
    pub(super) distance: f64,
    pub(super) node: u32,
}

impl Eq for Candidate {}

impl Ord for Candidate {
    fn cmp(&self, other: &Candidate) -> Ordering {
        self.distance.total_cmp(&other.distance).then(self.node.cmp(&other.node))
    }
}

impl PartialOrd for Candidate {
    fn partial_cmp(&self, other: &Candidate) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Graph {
    pub(super) fn new(options: GraphOptions) -> Graph {
        let (base, upper, unlinked, linked, dead, dropped, weak) = Default::default();
        let (entry, sweep, changes) = (None, None, 0);
        Graph { options, base, upper, entry, unlinked, linked, dead, dropped, weak, sweep, changes }
    }

    pub(super) fn add(&mut self, node: u32) {
        while self.upper.len() <= node as usize {
            let ((block, start), stride) = (self.place(self.upper.len() as u32), self.stride());
            self.base.resize_with(block + 1, Vec::new);
            self.base[block].resize(start + stride, 0);
            self.upper.push(Box::default());
        }
        self.unlinked.insert(node);
    }

    pub(super) fn remove(&mut self, node: u32) {
        if self.linked.remove(node) {
            self.dead.insert(node);
            self.weak.remove(node);
            self.changes += 1;
        } else {
            self.unlinked.remove(node);
            self.dropped.insert(node);
        }
    }

    pub(super) fn links_max(&self, layer: usize) -> usize {
        if layer == 0 { 2 * self.options.links } else { self.options.links }
    }

    fn stride(&self) -> usize {
        1 + self.links_max(0)
    }

    /// The block with a vector's links on layer 0, and where they begin in it.
    #[inline]
    fn place(&self, node: u32) -> (usize, usize) {
        (node as usize / BLOCK_NODES, node as usize % BLOCK_NODES * self.stride())
    }

    pub(super) fn node_bytes(&self) -> usize {
        self.stride() * size_of::<u32>() + size_of::<Box<[Vec<u32>]>>()
    }

    /// The highest layer of a vector.
    pub(super) fn top(&self, node: u32) -> usize {
        self.upper[node as usize].len()
    }

    #[inline]
    pub(super) fn links(&self, node: u32, layer: usize) -> &[u32] {
        match layer.checked_sub(1) {
            None => {
                let (block, start) = self.place(node);
                let room = &self.base[block][start..];
                &room[1..=room[0] as usize]
            }
            Some(above) => self.upper[node as usize].get(above).map_or(&[], Vec::as_slice),
        }
    }

    /// Gives a vector its layers, without any links.
    pub(super) fn set_top(&mut self, node: u32, top: usize) {
        self.upper[node as usize] = vec![Vec::new(); top].into();
        self.set_links(node, 0, &[]);
    }

    pub(super) fn set_links(&mut self, node: u32, layer: usize, links: &[u32]) {
        assert!(links.len() <= self.links_max(layer), "the caller has chosen among them");
        match layer.checked_sub(1) {
            None => {
                let (block, start) = self.place(node);
                let room = &mut self.base[block][start..];
                room[0] = links.len() as u32;
                room[1..][..links.len()].copy_from_slice(links);
            }
            Some(above) => self.upper[node as usize][above] = links.to_vec(),
        }
    }
}

thread_local! {
    /// A bit for each vector that the walk of this thread has seen, and the words that have any.
    static SEEN: RefCell<(Vec<u64>, Vec<u32>)> = RefCell::default();
}

/// A search for the vectors near one.
pub(super) struct Walk<'v> {
    pub(super) vectors: &'v Vectors,
    pub(super) graph: &'v Graph,
    pub(super) target: &'v Probe,
    /// The distances that it may still compute.
    pub(super) visits_left: u64,
}

impl Walk<'_> {
    #[inline]
    fn measure(&self, node: u32, bound: f64) -> Candidate {
        let distance =
            self.vectors.field.distance(self.target, &self.vectors.node(node).probe, bound);
        Candidate { distance, node }
    }

    /// Where the walk on this layer begins; `None`: the graph is empty.
    pub(super) fn descend(&mut self, layer: usize) -> Option<Candidate> {
        let mut best = self.measure(self.graph.entry?, f64::INFINITY);
        for above in (layer + 1..=self.graph.top(best.node)).rev() {
            loop {
                let (from, links) = (best, self.graph.links(best.node, above));
                self.vectors.fetch(links.iter().copied());
                for node in links {
                    best = best.min(self.measure(*node, best.distance));
                }
                if best == from {
                    break;
                }
            }
        }
        Some(best)
    }

    /// Up to `ef` of the nearest vectors on a layer that are `wanted`, the nearest first. It also leads through the
    /// others. `None`: it has run out of visits.
    pub(super) fn search(
        &mut self,
        start: Candidate,
        (layer, ef): (usize, usize),
        wanted: impl Fn(u32) -> bool,
    ) -> Option<Vec<Candidate>> {
        SEEN.with_borrow_mut(|(bits, words)| {
            words.drain(..).for_each(|word| bits[word as usize] = 0);
            bits.resize(bits.len().max(self.vectors.nodes.len().div_ceil(64)), 0);
            let mut is_new = |node: &u32| {
                let (word, bit) = (&mut bits[*node as usize / 64], 1 << (node % 64));
                words.extend((*word == 0).then_some(node / 64));
                std::mem::replace(word, *word | bit) & bit == 0
            };
            is_new(&start.node);
            let mut open = BinaryHeap::from([Reverse(start)]);
            let mut found: BinaryHeap<Candidate> =
                wanted(start.node).then_some(start).into_iter().collect();
            let bound = |found: &BinaryHeap<Candidate>| {
                found
                    .peek()
                    .filter(|_| found.len() >= ef)
                    .map_or(f64::INFINITY, |worst| worst.distance)
            };
            let mut fresh = Vec::with_capacity(self.graph.links_max(0));
            while let Some(Reverse(next)) =
                open.pop().filter(|next| next.0.distance <= bound(&found))
            {
                fresh.clear();
                fresh
                    .extend(self.graph.links(next.node, layer).iter().copied().filter(&mut is_new));
                self.visits_left = self.visits_left.checked_sub(fresh.len() as u64)?;
                self.vectors.fetch(fresh.iter().copied());
                for node in &fresh {
                    let candidate = self.measure(*node, bound(&found));
                    if found.len() < ef || candidate.distance < bound(&found) {
                        open.push(Reverse(candidate));
                        found.extend(wanted(*node).then_some(candidate));
                        if found.len() > ef {
                            found.pop();
                        }
                    }
                }
            }
            Some(found.into_sorted_vec())
        })
    }
}

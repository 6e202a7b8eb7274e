//! The vectors of one field, and the search for the nearest.
//!
//! A vector can be found from the moment it is stored, by comparing it with the query. A field with HNSW also has a
//! `graph`, into which its vectors are linked later, one by one (`upkeep`). A query walks over the graph, and compares
//! the vectors that are not linked yet. So the graph decides on speed and recall, but never on whether a write is seen.
//!
//! `field` has the options, `distance` the arithmetic, `nearest` the queries, and `saved` the graph's form on disk.

mod distance;
mod field;
mod graph;
mod nearest;
mod saved;
mod upkeep;

use std::borrow::Cow;

use hashbrown::HashTable;
use roaring::RoaringBitmap;
use xxhash_rust::xxh3::xxh3_64;

use self::distance::Probe;
pub(crate) use self::field::{Metric, VectorField};
use self::graph::Graph;
pub(crate) use self::nearest::{Neighbor, Policy, Reach, VectorQuery};
pub use self::upkeep::GraphChange;
use crate::ids::Ids;
use crate::index::Growth;

/// What a vector takes beside [`Vectors::vector_bytes`] while tables grow: they are in memory twice then.
const GROWING_BYTES: usize = 2 * size_of::<Node>();

/// Each vector of a record has a number in its cell and in copies of that, and the record among its owners.
const OWNED_BYTES: usize = 64;

/// See the module's documentation.
pub(crate) struct Vectors {
    field: VectorField,
    nodes: Vec<Node>,
    unused: Vec<u32>,
    /// The records that have a vector.
    owners: RoaringBitmap,
    /// Their vectors. Copies of one share a node: in a graph they would take each other's links, and cut it apart.
    by_content: HashTable<u32>,
    owner_bytes: usize,
    graph: Option<Graph>,
}

/// One vector.
#[derive(Default)]
struct Node {
    probe: Probe,
    /// A hash of its numbers, by which a saved graph names it.
    digest: u64,
    /// Without any, it was removed, but the graph may still lead through it.
    owners: Ids,
}

impl Node {
    fn is_live(&self) -> bool {
        !self.owners.is_empty()
    }
}

impl Vectors {
    pub(crate) fn new(field: VectorField) -> Vectors {
        let (nodes, unused, owners, by_content) = Default::default();
        Vectors {
            field,
            nodes,
            unused,
            owners,
            by_content,
            owner_bytes: 0,
            graph: field.graph.map(Graph::new),
        }
    }

    /// Replaces the vectors of a record. Returns the numbers of the new ones, in order. It stops halfway if `growth`
    /// refuses.
    pub(crate) fn replace(
        &mut self,
        (owner, old): (u32, &[u32]),
        blobs: &[Cow<'_, [u8]>],
        growth: &mut Growth<'_>,
    ) -> Option<Vec<u32>> {
        growth.take(blobs.len() * OWNED_BYTES)?;
        let mut new: Vec<u32> =
            blobs.iter().map(|blob| self.intern(blob, growth)).collect::<Option<_>>()?;
        new.sort_unstable();
        new.dedup();
        for number in new.iter().filter(|number| old.binary_search(number).is_err()) {
            self.owner_bytes += self.nodes[*number as usize].owners.insert(owner);
        }
        for number in old.iter().filter(|number| new.binary_search(number).is_err()) {
            self.remove(*number, owner);
        }
        match new.is_empty() {
            true => self.owners.remove(owner),
            false => self.owners.insert(owner),
        };
        Some(new)
    }

    /// The number of a vector, which the caller has to give to a record.
    fn intern(&mut self, blob: &[u8], growth: &mut Growth<'_>) -> Option<u32> {
        let (digest, probe) = (xxh3_64(blob), self.field.probe(blob));
        if let Some(known) =
            self.by_content.find(digest, |it| self.node(*it).probe.bytes == probe.bytes)
        {
            return Some(*known);
        }
        growth.take(self.vector_bytes() + GROWING_BYTES)?;
        let number = self.unused.pop().unwrap_or_else(|| {
            self.nodes.push(Node::default());
            self.nodes.len() as u32 - 1
        });
        self.nodes[number as usize] = Node { probe, digest, owners: Ids::None };
        self.by_content.insert_unique(digest, number, |it| self.nodes[*it as usize].digest);
        self.graph.iter_mut().for_each(|graph| graph.add(number));
        Some(number)
    }

    fn remove(&mut self, number: u32, owner: u32) {
        let node = &mut self.nodes[number as usize];
        self.owner_bytes -= node.owners.remove(owner);
        if node.is_live() {
            return;
        }
        if let Ok(entry) = self.by_content.find_entry(node.digest, |it| *it == number) {
            entry.remove();
        }
        match &mut self.graph {
            Some(graph) => graph.remove(number),
            None => self.free(number),
        }
    }

    fn free(&mut self, number: u32) {
        self.nodes[number as usize] = Node::default();
        self.unused.push(number);
    }

    #[inline]
    fn node(&self, number: u32) -> &Node {
        &self.nodes[number as usize]
    }

    /// Reads the start of several vectors at once, so that their cache misses overlap.
    #[inline]
    fn fetch(&self, numbers: impl Iterator<Item = u32>) {
        const FETCHED_BYTES: usize = 256;
        let mut sum = 0;
        for number in numbers {
            let lines = self.node(number).probe.bytes.as_chunks::<64>().0;
            sum = lines.iter().take(FETCHED_BYTES / 64).fold(sum, |sum, line| sum ^ line[0]);
        }
        std::hint::black_box(sum);
    }

    /// Without the removed vectors that the graph still has, so that eviction sees its effect at once.
    pub(crate) fn bytes(&self) -> usize {
        self.by_content.len() * self.vector_bytes() + self.owner_bytes
    }

    /// The removed vectors that the graph still has.
    pub(crate) fn removed_bytes(&self) -> usize {
        (self.nodes.len() - self.unused.len() - self.by_content.len()) * self.vector_bytes()
    }

    /// What each different vector takes, with its links.
    fn vector_bytes(&self) -> usize {
        let links = self.graph.as_ref().map_or(0, Graph::node_bytes);
        self.field.blob_bytes() + size_of::<Node>() + links
    }

    /// How many vectors wait for the graph.
    pub(crate) fn unlinked(&self) -> usize {
        self.graph.as_ref().map_or(0, |graph| graph.unlinked.len() as usize)
    }

    /// The vectors in the graph, and how many were ever linked or removed.
    pub(crate) fn progress(&self) -> (u64, u64) {
        let linked = (self.by_content.len() - self.unlinked()) as u64;
        self.graph.as_ref().map_or((0, 0), |graph| (linked, graph.changes))
    }
}

//! The graph's form on disk: its links, and a hash in place of each vector.
//!
//! Vectors are recognized by their content. So any saved graph is safe to adopt: an older one only leaves more to link.

use std::collections::HashMap;

use super::Vectors;
use super::upkeep::TOP_MAX;
use crate::wire::{Bytes, Wire, wire_struct};

/// See the module's documentation.
pub(crate) struct Saved {
    /// The field's type, metric, dimensions and M.
    kind: Vec<u64>,
    /// For each vector its number, its hash and its layers with their links.
    nodes: Bytes,
}

wire_struct!(Saved { kind, nodes });

type SavedNode = ((u32, u64), Vec<Vec<u32>>);

impl Vectors {
    fn kind(&self) -> Option<Vec<u64>> {
        let field = self.field;
        let kind =
            [field.element as usize, field.metric as usize, field.dimensions, field.graph?.links];
        Some(kind.iter().map(|number| *number as u64).collect())
    }

    /// `None`: the field has no graph.
    pub(crate) fn save(&self) -> Option<Saved> {
        let (graph, mut nodes) = (self.graph.as_ref()?, Vec::new());
        for node in &graph.linked {
            let layers = (0..=graph.top(node)).map(|layer| graph.links(node, layer).to_vec());
            let saved: SavedNode = ((node, self.node(node).digest), layers.collect());
            saved.put(&mut nodes);
        }
        Some(Saved { kind: self.kind()?, nodes: nodes.into() })
    }

    /// Takes the links between the vectors that both have, if the graph is empty. Returns how many these are.
    pub(crate) fn adopt(&mut self, saved: Saved) -> u64 {
        let is_of_kind = self.kind() == Some(saved.kind);
        let Some(graph) = self.graph.as_mut().filter(|it| is_of_kind && it.entry.is_none()) else {
            return 0;
        };
        let saved_nodes = || {
            let mut rest = &saved.nodes[..];
            std::iter::from_fn(move || SavedNode::take(&mut rest))
        };
        let mut waiting: HashMap<u64, u32> =
            graph.unlinked.iter().map(|node| (self.nodes[node as usize].digest, node)).collect();
        let mut numbers: HashMap<u32, u32> = HashMap::new();
        for ((number, digest), layers) in saved_nodes() {
            let is_valid =
                (1..=TOP_MAX + 1).contains(&layers.len()) && !numbers.contains_key(&number);
            if let Some(node) = is_valid.then(|| waiting.remove(&digest)).flatten() {
                graph.set_top(node, layers.len() - 1);
                numbers.insert(number, node);
            }
        }
        // With few of its vectors, a graph is worth less than a new one.
        if numbers.len() < saved_nodes().count() / 2 {
            return 0;
        }
        for ((number, _), layers) in saved_nodes() {
            let Some(&node) = numbers.get(&number) else { continue };
            for (layer, old) in layers.iter().enumerate().take(graph.top(node) + 1) {
                let known = old.iter().filter_map(|link| numbers.get(link).copied());
                let usable = known.filter(|link| graph.top(*link) >= layer);
                let links: Vec<u32> = usable.take(graph.links_max(layer)).collect();
                graph.set_links(node, layer, &links);
                graph.weak.extend((layer == 0 && 4 * links.len() < 3 * old.len()).then_some(node));
            }
            graph.unlinked.remove(node);
            graph.linked.insert(node);
        }
        graph.entry = graph.linked.iter().max_by_key(|node| graph.top(*node));
        graph.linked.len()
    }
}

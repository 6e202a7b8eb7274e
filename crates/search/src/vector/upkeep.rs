//! Links new vectors into the graph, and unlinks removed ones, in short steps.
//!
//! A step is planned while queries go on, which takes nearly all of its time, and is then made at once. A removed
//! vector stays as a stepping stone until a tenth of the graph is dead. A sweep then replaces all links to the dead.
//!
//! Invariants: only these steps change links or free a vector's number, so a plan stays valid while records change. No
//! new link leads to a dead vector, so one pass of a sweep leaves none.

use roaring::RoaringBitmap;
use xxhash_rust::xxh3::xxh3_64;

use super::Vectors;
use super::graph::{Candidate, Graph, Walk};

/// A sweep begins when there is one dead vector for so many others. It reads all links, so it must be worth that.
const LINKED_PER_DEAD: u64 = 10;

/// Vectors that one step of a sweep checks, and that it mends: about as much work as linking one.
const CHECKED_MAX: usize = 4096;
const MENDED_MAX: usize = 8;

/// Vectors that one step frees.
const FREED_MAX: usize = 1024;

/// No graph that fits into memory has more layers.
pub(super) const TOP_MAX: usize = 16;

/// A step towards a graph with exactly the stored vectors.
pub struct GraphChange(Step);

enum Step {
    /// Frees vectors to which no link leads.
    Free,
    /// Forgets all links, when most of them lead to dead vectors.
    Restart,
    BeginSweep,
    /// `next`: the vector with which the sweep goes on; `None`: it has ended.
    Sweep {
        links: Vec<Links>,
        weak: Vec<u32>,
        next: Option<u32>,
    },
    Link {
        node: u32,
        top: usize,
        links: Vec<Links>,
    },
}

/// A vector, a layer, and its new links there.
type Links = (u32, usize, Vec<u32>);

impl Vectors {
    /// The next step; `None`: there is nothing to do.
    pub(crate) fn plan(&self) -> Option<GraphChange> {
        let graph = self.graph.as_ref()?;
        let (dead, linked) = (graph.dead.len(), graph.linked.len());
        Some(GraphChange(match &graph.sweep {
            _ if !graph.dropped.is_empty() => Step::Free,
            _ if dead > 2 * linked => Step::Restart,
            // Weak vectors come first, while the walks can still use the dead.
            _ if !graph.weak.is_empty() => self.plan_link(graph, graph.weak.min()?),
            Some((doomed, next)) => self.plan_sweep(graph, doomed, *next),
            None if dead * LINKED_PER_DEAD > linked => Step::BeginSweep,
            None => self.plan_link(graph, graph.unlinked.min()?),
        }))
    }

    /// Makes a planned step.
    pub(crate) fn change(&mut self, GraphChange(step): GraphChange) {
        let graph = self.graph.as_mut().expect("only a graph has steps");
        match step {
            Step::Free => {
                let freed: Vec<u32> = graph.dropped.iter().take(FREED_MAX).collect();
                graph.dropped.remove_smallest(freed.len() as u64);
                freed.iter().for_each(|node| graph.set_top(*node, 0));
                freed.into_iter().for_each(|node| self.free(node));
            }
            Step::Restart => {
                graph.dropped |= std::mem::take(&mut graph.dead);
                graph.unlinked |= std::mem::take(&mut graph.linked);
                (graph.entry, graph.sweep, graph.weak) = Default::default();
            }
            Step::BeginSweep => graph.sweep = Some((graph.dead.clone(), 0)),
            Step::Sweep { links, weak, next } => {
                links.iter().for_each(|(node, layer, links)| graph.set_links(*node, *layer, links));
                graph.weak |= weak.into_iter().collect::<RoaringBitmap>() & &graph.linked;
                let (doomed, _) = graph.sweep.take().expect("it was planned for that sweep");
                match next {
                    Some(next) => graph.sweep = Some((doomed, next)),
                    None => end_sweep(graph, doomed),
                }
            }
            // It was removed meanwhile.
            Step::Link { node, .. } if !self.nodes[node as usize].is_live() => {}
            Step::Link { node, top, links } => {
                if graph.unlinked.remove(node) {
                    graph.set_top(node, top);
                    graph.linked.insert(node);
                    graph.changes += 1;
                }
                graph.weak.remove(node);
                links.iter().for_each(|(node, layer, links)| graph.set_links(*node, *layer, links));
                if graph.entry.is_none_or(|entry| graph.top(entry) < top) {
                    graph.entry = Some(node);
                }
            }
        }
    }

    /// Links a new vector, or a weak one anew.
    fn plan_link(&self, graph: &Graph, node: u32) -> Step {
        let top = if graph.linked.contains(node) { graph.top(node) } else { draw_top(graph) };
        let target = &self.node(node).probe;
        let mut walk = Walk { vectors: self, graph, target, visits_left: u64::MAX };
        let mut links = Vec::new();
        let Some(mut start) = walk.descend(top) else { return Step::Link { node, top, links } };
        let ef = graph.options.ef_construction.max(graph.options.links);
        let is_wanted = |other: u32| other != node && self.node(other).is_live();
        for layer in (0..=top.min(graph.top(start.node))).rev() {
            let found = walk.search(start, (layer, ef), is_wanted).unwrap_or_default();
            start = found.first().copied().unwrap_or(start);
            let chosen = self.choose(Vec::new(), &found, graph.options.links);
            for other in chosen.iter().filter(|other| !graph.links(**other, layer).contains(&node))
            {
                links.push((*other, layer, self.with_link(graph, (*other, layer), node)));
            }
            links.push((node, layer, chosen));
        }
        Step::Link { node, top, links }
    }

    /// The links of a vector with one more. If that is too many, it keeps those that lead in different directions.
    fn with_link(&self, graph: &Graph, (node, layer): (u32, usize), new: u32) -> Vec<u32> {
        let mut links = [graph.links(node, layer), &[new]].concat();
        if links.len() <= graph.links_max(layer) {
            return links;
        }
        links.retain(|link| self.node(*link).is_live());
        self.choose(Vec::new(), &self.measured(node, &links), graph.links_max(layer))
    }

    /// Adds candidates, the nearest first, unless one that is chosen already is nearer to them: the paper's heuristic.
    fn choose(&self, mut chosen: Vec<u32>, candidates: &[Candidate], max: usize) -> Vec<u32> {
        for Candidate { distance, node } in candidates {
            if chosen.len() >= max {
                break;
            }
            let target = &self.node(*node).probe;
            let is_nearer = |other: &u32| {
                let between = self.field.distance(target, &self.node(*other).probe, *distance);
                // Multiples of one vector have no distance by cosine, and must not take all links.
                between < *distance || (chosen.len() >= max / 2 && between <= *distance)
            };
            if !chosen.iter().any(is_nearer) {
                chosen.push(*node);
            }
        }
        chosen
    }

    /// Some vectors by their distances from another one.
    fn measured(&self, from: u32, nodes: &[u32]) -> Vec<Candidate> {
        let target = &self.node(from).probe;
        let distance =
            |node: u32| self.field.distance(target, &self.node(node).probe, f64::INFINITY);
        let mut candidates: Vec<_> =
            nodes.iter().map(|&node| Candidate { distance: distance(node), node }).collect();
        candidates.sort_unstable();
        candidates
    }

    fn plan_sweep(&self, graph: &Graph, doomed: &RoaringBitmap, from: u32) -> Step {
        let (mut links, mut weak, mut node) = (Vec::new(), Vec::new(), from);
        while (node as usize) < self.nodes.len() {
            if links.len() >= MENDED_MAX || (node - from) as usize >= CHECKED_MAX {
                return Step::Sweep { links, weak, next: Some(node) };
            }
            let stays = graph.linked.contains(node)
                || (graph.dead.contains(node) && !doomed.contains(node));
            for layer in (0..=graph.top(node)).filter(|_| stays) {
                let old = graph.links(node, layer);
                let (lost, kept): (Vec<u32>, Vec<u32>) =
                    old.iter().partition(|it| doomed.contains(**it));
                if !lost.is_empty() {
                    weak.extend((layer == 0 && lost.len() > kept.len()).then_some(node));
                    links.push((node, layer, self.mended(graph, (node, layer), kept, &lost)));
                }
            }
            node += 1;
        }
        // The weak are linked before the sweep ends.
        let next = (!links.is_empty()).then_some(node);
        Step::Sweep { links, weak, next }
    }

    /// Replaces lost links by links to where these led.
    fn mended(
        &self,
        graph: &Graph,
        (node, layer): (u32, usize),
        kept: Vec<u32>,
        lost: &[u32],
    ) -> Vec<u32> {
        let mut beyond: Vec<u32> =
            lost.iter().flat_map(|lost| graph.links(*lost, layer)).copied().collect();
        beyond.sort_unstable();
        beyond.dedup();
        beyond.retain(|it| *it != node && self.node(*it).is_live() && !kept.contains(it));
        let (candidates, before) = (self.measured(node, &beyond), kept.len() + lost.len());
        let mut links = self.choose(kept, &candidates, graph.links_max(layer));
        // With fewer links after each sweep, some vectors would lose the last one that leads to them.
        let others = candidates.iter().map(|it| it.node).filter(|it| !links.contains(it));
        let filling: Vec<u32> = others.take(before.saturating_sub(links.len())).collect();
        links.extend(filling);
        links
    }
}

fn end_sweep(graph: &mut Graph, doomed: RoaringBitmap) {
    graph.dead -= &doomed;
    if graph.entry.is_some_and(|entry| doomed.contains(entry)) {
        graph.entry = graph.linked.iter().chain(&graph.dead).max_by_key(|node| graph.top(*node));
    }
    graph.dropped |= doomed;
}

/// The highest layer of the next vector: each layer has one in M of the vectors below it.
fn draw_top(graph: &Graph) -> usize {
    let (drawn, links) = (xxh3_64(&graph.changes.to_le_bytes()), graph.options.links as u64);
    let digits = std::iter::successors(Some(drawn), |rest| Some(rest / links));
    digits.take(TOP_MAX).take_while(|rest| rest % links == 0).count()
}

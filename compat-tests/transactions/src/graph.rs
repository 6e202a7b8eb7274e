//! A directed graph with labelled edges, in which a cycle is found in linear time and without recursion.

use std::collections::VecDeque;

/// Its nodes are numbered from 0.
pub(crate) struct Graph<Label> {
    edges: Vec<Vec<(usize, Label)>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Visit {
    NotYet,
    OnPath,
    Finished,
}

impl<Label: Copy> Graph<Label> {
    pub(crate) fn new(nodes: usize) -> Graph<Label> {
        Graph { edges: vec![Vec::new(); nodes] }
    }

    pub(crate) fn add_node(&mut self) -> usize {
        self.edges.push(Vec::new());
        self.edges.len() - 1
    }

    /// Adds an edge, unless it leads from a node to itself.
    pub(crate) fn add_edge(&mut self, from: usize, to: usize, label: Label) {
        if from != to {
            self.edges[from].push((to, label));
        }
    }

    /// The shortest cycle through some node: its nodes in order, each with the label of the edge to the next.
    pub(crate) fn cycle(&self) -> Option<Vec<(usize, Label)>> {
        let first = self.node_on_cycle()?;
        let mut reached_from = vec![None; self.edges.len()];
        let mut queue = VecDeque::from([first]);
        while reached_from[first].is_none() {
            let node = queue.pop_front().expect("the search returns to a node on a cycle");
            for &(next, label) in &self.edges[node] {
                if reached_from[next].is_none() {
                    reached_from[next] = Some((node, label));
                    queue.push_back(next);
                }
            }
        }
        let before = |&(node, _): &(usize, Label)| reached_from[node].filter(|_| node != first);
        let mut cycle: Vec<_> = std::iter::successors(reached_from[first], before).collect();
        cycle.reverse();
        Some(cycle)
    }

    fn node_on_cycle(&self) -> Option<usize> {
        let mut visits = vec![Visit::NotYet; self.edges.len()];
        for root in 0..self.edges.len() {
            if visits[root] != Visit::NotYet {
                continue;
            }
            visits[root] = Visit::OnPath;
            let mut path = vec![(root, self.edges[root].iter())];
            while let Some((node, edges)) = path.last_mut() {
                let Some(&(next, _)) = edges.next() else {
                    visits[*node] = Visit::Finished;
                    path.pop();
                    continue;
                };
                match visits[next] {
                    Visit::OnPath => return Some(next),
                    Visit::Finished => {}
                    Visit::NotYet => {
                        visits[next] = Visit::OnPath;
                        path.push((next, self.edges[next].iter()));
                    }
                }
            }
        }
        None
    }
}

//! The nodes of the tree, and how they are split, merged and balanced.

use super::leaf::{ENTRIES_MAX, Entry, Leaf};
use crate::pages::Shared;

/// Children of an inner node. A search sums half of their counts at each level, and a copy clones all of them. Three
/// levels above the leaves hold two million entries.
const CHILDREN_MAX: usize = 32;

/// A leaf, or children in order: at least two, except during a change.
#[derive(Clone, Debug)]
pub(super) enum Node {
    Leaf(Shared<Leaf>),
    Inner(Shared<Vec<Child>>),
}

/// A node with its parent's data about it. Invariant: `first` and `count` are exact, so that a
/// search reads one node per level, and no name of a removed member is ever needed.
#[derive(Clone, Debug)]
pub(super) struct Child {
    pub(super) node: Node,
    first_score: f64,
    first_position: u32,
    count: u32,
}

/// The allocated bytes of a leaf and of an inner node.
pub(super) const LEAF_BYTES: usize = size_of::<Leaf>();
pub(super) const INNER_BYTES: usize = size_of::<Child>() * CHILDREN_MAX;

impl Node {
    /// An empty node of the same level.
    fn empty_like(&self) -> Node {
        match self {
            Node::Leaf(_) => Node::Leaf(Leaf::new()),
            Node::Inner(_) => Node::Inner(Shared::new(Vec::with_capacity(CHILDREN_MAX))),
        }
    }

    /// A parent of `nodes`.
    pub(super) fn parent_of(nodes: impl IntoIterator<Item = Node>) -> Node {
        let mut children = Vec::with_capacity(CHILDREN_MAX);
        children.extend(nodes.into_iter().map(Child::new));
        debug_assert!(children.len() <= CHILDREN_MAX);
        Node::Inner(Shared::new(children))
    }

    /// The number of entries or children directly in it.
    fn len(&self) -> usize {
        match self {
            Node::Leaf(leaf) => leaf.len(),
            Node::Inner(children) => children.len(),
        }
    }

    fn len_max(&self) -> usize {
        match self {
            Node::Leaf(_) => ENTRIES_MAX,
            Node::Inner(_) => CHILDREN_MAX,
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.len() == self.len_max()
    }

    /// Whether it must be merged or balanced. The limits, two fifths here and seven eighths for a
    /// merged node, are far enough apart that alternating insertions and removals do not split and
    /// merge repeatedly.
    pub(super) fn is_underfull(&self) -> bool {
        self.len() < self.len_max() * 2 / 5
    }

    /// The number of entries below it.
    pub(super) fn count(&self) -> usize {
        match self {
            Node::Leaf(leaf) => leaf.len(),
            Node::Inner(children) => children.iter().map(Child::count).sum(),
        }
    }

    fn balance(left: &mut Node, right: &mut Node, left_len: usize) {
        match (left, right) {
            (Node::Leaf(left), Node::Leaf(right)) => {
                Leaf::balance(Shared::make_mut(left), Shared::make_mut(right), left_len);
            }
            (Node::Inner(left), Node::Inner(right)) => {
                let (left, right) = (Shared::make_mut(left), Shared::make_mut(right));
                if left_len < left.len() {
                    right.splice(0..0, left.drain(left_len..));
                } else {
                    let moved = left_len - left.len();
                    left.extend(right.drain(..moved));
                }
            }
            _ => unreachable!("adjacent nodes are on the same level"),
        }
    }
}

impl Child {
    fn new(node: Node) -> Child {
        let mut child = Child { node, first_score: 0.0, first_position: 0, count: 0 };
        child.update_from_node();
        child
    }

    /// Its first entry.
    pub(super) fn first(&self) -> Entry {
        Entry { score: self.first_score, position: self.first_position }
    }

    /// The number of entries below it.
    pub(super) fn count(&self) -> usize {
        self.count as usize
    }

    pub(super) fn set_first(&mut self, entry: Entry) {
        (self.first_score, self.first_position) = (entry.score, entry.position);
    }

    /// Increments the count, for an entry that is inserted below it.
    pub(super) fn increment_count(&mut self) {
        self.count += 1;
    }

    /// Recomputes first entry and count from the node.
    pub(super) fn update_from_node(&mut self) {
        self.count = u32::try_from(self.node.count()).expect("no more entries than places");
        let first = match &self.node {
            Node::Leaf(leaf) => (leaf.len() > 0).then(|| leaf.entry(0)),
            Node::Inner(children) => children.first().map(Child::first),
        };
        // It is empty only until its parent merges it.
        if let Some(first) = first {
            self.set_first(first);
        }
    }
}

/// The position of a full node in its level: at an edge, the next entries will probably be inserted
/// there too.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Edge {
    Left,
    Right,
    Neither,
}

/// Makes space in the full child at `index`: moves entries to an adjacent node that has space, or
/// splits the child. Returns whether there is a new child.
pub(super) fn make_room(children: &mut Vec<Child>, index: usize, edge: Edge) -> bool {
    let roomy = |child: &Child| child.node.len() <= child.node.len_max() * 3 / 4;
    if index + 1 < children.len() && roomy(&children[index + 1]) {
        balance_children(children, index);
        return false;
    }
    if index > 0 && roomy(&children[index - 1]) {
        balance_children(children, index - 1);
        return false;
    }
    let left = &mut children[index];
    let right = split(&mut left.node, edge);
    left.update_from_node();
    children.insert(index + 1, Child::new(right));
    true
}

/// Splits a full node and returns its right part. At an edge, the part away from the edge gets most
/// entries, so that inserting in order, as with timestamps, leaves nearly full nodes behind.
pub(super) fn split(node: &mut Node, edge: Edge) -> Node {
    let len = node.len();
    let left_len = match edge {
        Edge::Left => len / 8,
        Edge::Right => len - len / 8,
        Edge::Neither => len / 2,
    };
    let mut right = node.empty_like();
    Node::balance(node, &mut right, left_len);
    right
}

/// Restores the invariants of the child at `index` after removals: merges it with an adjacent node,
/// or balances the two. Returns the node that was merged into the other.
pub(super) fn rebalance(children: &mut Vec<Child>, index: usize) -> Option<Node> {
    if !children[index].node.is_underfull() || children.len() < 2 {
        return None;
    }
    let left = index.saturating_sub(1);
    let len = children[left].node.len() + children[left + 1].node.len();
    if len > children[left].node.len_max() * 7 / 8 {
        balance_children(children, left);
        return None;
    }
    let mut right = children.remove(left + 1).node;
    Node::balance(&mut children[left].node, &mut right, len);
    children[left].update_from_node();
    Some(right)
}

/// Divides the entries of the child at `left` and the next one equally.
fn balance_children(children: &mut [Child], left: usize) {
    let [left, right] = &mut children[left..left + 2] else {
        unreachable!("the caller checked that there is a next child")
    };
    let left_len = (left.node.len() + right.node.len()) / 2;
    Node::balance(&mut left.node, &mut right.node, left_len);
    left.update_from_node();
    right.update_from_node();
}

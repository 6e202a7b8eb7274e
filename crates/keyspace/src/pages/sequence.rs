//! A sequence in a B-tree of shared nodes, with insertion and removal at any index.
//!
//! Invariants: all leaves are at the same depth; no node but the root is empty; each child's count is exact.

use super::Shared;

/// Items of a leaf, and children of an inner node. Copying a node clones each of them, which may miss the cache.
const NODE_LEN_MAX: usize = 32;

/// Two neighbours with at most this many together become one.
const MERGED_LEN_MAX: usize = NODE_LEN_MAX * 3 / 4;

/// See the module's documentation. Up to [`NODE_LEN_MAX`] items are an ordinary vector.
#[derive(Clone, Debug)]
pub(crate) struct Sequence<T>(Node<T>);

#[derive(Clone, Debug)]
enum Node<T> {
    Leaf(Vec<T>),
    Inner(Vec<Child<T>>),
}

#[derive(Clone, Debug)]
struct Child<T> {
    /// Items below this child and those before it.
    end: usize,
    node: Shared<Node<T>>,
}

impl<T> Default for Sequence<T> {
    fn default() -> Sequence<T> {
        Sequence(Node::Leaf(Vec::new()))
    }
}

impl<T> Sequence<T> {
    /// The number of items.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.0.count()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The item at an index.
    #[inline]
    pub(crate) fn get(&self, index: usize) -> Option<&T> {
        (index < self.len()).then(|| {
            let (leaf, within) = self.leaf_at(index);
            &leaf[within]
        })
    }

    /// The number of items at the start for which `before` is `true`. It must be `false` for all after those.
    pub(crate) fn partition_point(&self, mut before: impl FnMut(&T) -> bool) -> usize {
        let (mut node, mut start) = (&self.0, 0);
        loop {
            match node {
                Node::Leaf(items) => return start + items.partition_point(before),
                Node::Inner(children) => {
                    let index = children[1..].partition_point(|child| before(child.node.first()));
                    start += start_of(children, index);
                    node = &children[index].node;
                }
            }
        }
    }

    /// All items in order.
    pub(crate) fn iter(&self) -> Items<'_, T> {
        self.range(0..self.len())
    }

    /// The items at these indexes, as far as they exist.
    pub(crate) fn range(&self, indexes: std::ops::Range<usize>) -> Items<'_, T> {
        let back = indexes.end.min(self.len());
        Items { sequence: self, front: indexes.start.min(back), back, ahead: &[], behind: &[] }
    }

    /// Allocated bytes, without those that the items own. Estimated for a tree, whose leaves are two thirds full.
    pub(crate) fn heap_bytes(&self) -> usize {
        match &self.0 {
            Node::Leaf(items) => items.capacity() * size_of::<T>(),
            Node::Inner(_) => self.len() * (size_of::<T>() * 3 / 2 + 4),
        }
    }

    /// The leaf with an index, which must exist, and the index within it.
    #[inline]
    fn leaf_at(&self, mut index: usize) -> (&[T], usize) {
        let mut node = &self.0;
        loop {
            match node {
                Node::Leaf(items) => return (items, index),
                Node::Inner(children) => node = &children[enter(children, &mut index)].node,
            }
        }
    }
}

impl<T: Clone> Sequence<T> {
    /// The item at an index, for changes.
    #[inline]
    pub(crate) fn get_mut(&mut self, mut index: usize) -> Option<&mut T> {
        let mut node = &mut self.0;
        loop {
            match node {
                Node::Leaf(items) => return items.get_mut(index),
                Node::Inner(children) => {
                    let child = enter(children, &mut index);
                    node = Shared::make_mut(&mut children[child].node);
                }
            }
        }
    }

    /// Appends an item.
    pub(crate) fn push(&mut self, item: T) {
        self.insert(self.len(), item);
    }

    /// Inserts an item at an index of at most `len`.
    pub(crate) fn insert(&mut self, index: usize, item: T) {
        if let Some(right) = self.0.insert(index, item) {
            let left = std::mem::replace(&mut self.0, Node::Leaf(Vec::new()));
            let mut children = vec![Child::new(left), Child::new(right)];
            recount(&mut children);
            self.0 = Node::Inner(children);
        }
    }

    /// Removes the item at an index, which must exist.
    pub(crate) fn remove(&mut self, index: usize) -> T {
        let item = self.0.remove(index);
        while let Node::Inner(children) = &mut self.0
            && children.len() <= 1
        {
            let only = children.pop().map(|only| Shared::unwrap_or_clone(only.node));
            self.0 = only.unwrap_or(Node::Leaf(Vec::new()));
        }
        item
    }
}

impl<T> Node<T> {
    /// The items below it.
    #[inline]
    fn count(&self) -> usize {
        match self {
            Node::Leaf(items) => items.len(),
            Node::Inner(children) => children.last().map_or(0, |last| last.end),
        }
    }

    /// The items or children directly in it.
    fn len(&self) -> usize {
        match self {
            Node::Leaf(items) => items.len(),
            Node::Inner(children) => children.len(),
        }
    }

    fn first(&self) -> &T {
        match self {
            Node::Leaf(items) => &items[0],
            Node::Inner(children) => children[0].node.first(),
        }
    }
}

impl<T: Clone> Node<T> {
    /// Inserts an item. Returns the right part of the node if it was split.
    fn insert(&mut self, mut index: usize, item: T) -> Option<Node<T>> {
        match self {
            Node::Leaf(items) => insert_or_split(items, index, item).map(Node::Leaf),
            Node::Inner(children) => {
                let child = enter(children, &mut index);
                let Some(right) = Shared::make_mut(&mut children[child].node).insert(index, item)
                else {
                    children[child..].iter_mut().for_each(|child| child.end += 1);
                    return None;
                };
                let right = insert_or_split(children, child + 1, Child::new(right));
                recount(children);
                let mut right = right?;
                recount(&mut right);
                Some(Node::Inner(right))
            }
        }
    }

    fn remove(&mut self, mut index: usize) -> T {
        let children = match self {
            Node::Inner(children) => children,
            Node::Leaf(items) => {
                if items.len() < items.capacity() / 4 {
                    items.shrink_to(items.capacity() / 2);
                }
                return items.remove(index);
            }
        };
        let child = enter(children, &mut index);
        let item = Shared::make_mut(&mut children[child].node).remove(index);
        children[child..].iter_mut().for_each(|child| child.end -= 1);
        let len = children[child].node.len();
        if len == 0 {
            children.remove(child);
        } else if len < NODE_LEN_MAX / 2 {
            merge_with_next(children, child);
            merge_with_next(children, child.saturating_sub(1));
        }
        item
    }
}

impl<T> Child<T> {
    /// A child that its parent has yet to count.
    fn new(node: Node<T>) -> Child<T> {
        Child { end: 0, node: Shared::new(node) }
    }
}

/// The child with an index, or the last one. Changes the index to that within the child.
#[inline]
fn enter<T>(children: &[Child<T>], index: &mut usize) -> usize {
    let child = children[..children.len() - 1].partition_point(|child| child.end <= *index);
    *index -= start_of(children, child);
    child
}

#[inline]
fn start_of<T>(children: &[Child<T>], child: usize) -> usize {
    child.checked_sub(1).map_or(0, |before| children[before].end)
}

fn recount<T>(children: &mut [Child<T>]) {
    let mut end = 0;
    for child in children {
        end += child.node.count();
        child.end = end;
    }
}

/// Inserts into a node, and returns its right part if it was full. An insertion at an end leaves a full node behind,
/// since the next ones will probably be there too.
fn insert_or_split<E>(entries: &mut Vec<E>, index: usize, entry: E) -> Option<Vec<E>> {
    if entries.len() < NODE_LEN_MAX {
        entries.insert(index, entry);
        return None;
    }
    let border = if index == 0 || index == NODE_LEN_MAX { index } else { NODE_LEN_MAX / 2 };
    let mut right = entries.split_off(border);
    match index.checked_sub(border).filter(|_| index > 0) {
        Some(within) => right.insert(within, entry),
        None => entries.insert(index, entry),
    }
    Some(right)
}

/// Merges a child with the next one, if there is one and they are small.
fn merge_with_next<T: Clone>(children: &mut Vec<Child<T>>, child: usize) {
    let Some([left, right]) = children.get(child..child + 2) else { return };
    if left.node.len() + right.node.len() > MERGED_LEN_MAX {
        return;
    }
    let right = children.remove(child + 1);
    children[child].end = right.end;
    match (Shared::make_mut(&mut children[child].node), Shared::unwrap_or_clone(right.node)) {
        (Node::Leaf(items), Node::Leaf(more)) => items.extend(more),
        (Node::Inner(children), Node::Inner(more)) => {
            children.extend(more);
            recount(children);
        }
        _ => unreachable!("neighbours are at the same depth"),
    }
}

impl<T: Clone> FromIterator<T> for Sequence<T> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Sequence<T> {
        let mut sequence = Sequence::default();
        items.into_iter().for_each(|item| sequence.push(item));
        sequence
    }
}

impl<T: PartialEq> PartialEq for Sequence<T> {
    fn eq(&self, other: &Sequence<T>) -> bool {
        self.len() == other.len() && self.iter().eq(other.iter())
    }
}

impl<T: Eq> Eq for Sequence<T> {}

/// A double-ended iterator over the items of a [`Sequence`].
pub(crate) struct Items<'s, T> {
    sequence: &'s Sequence<T>,
    front: usize,
    back: usize,
    /// The items from `front` to the end of their leaf; none if they are still to be looked up.
    ahead: &'s [T],
    /// The same before `back`.
    behind: &'s [T],
}

impl<T> Clone for Items<'_, T> {
    fn clone(&self) -> Self {
        Items { ..*self }
    }
}

impl<'s, T> Iterator for Items<'s, T> {
    type Item = &'s T;

    fn next(&mut self) -> Option<&'s T> {
        if self.front == self.back {
            return None;
        }
        if self.ahead.is_empty() {
            let (leaf, within) = self.sequence.leaf_at(self.front);
            self.ahead = &leaf[within..];
        }
        self.front += 1;
        self.ahead.split_off_first()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.back - self.front, Some(self.back - self.front))
    }
}

impl<'s, T> DoubleEndedIterator for Items<'s, T> {
    fn next_back(&mut self) -> Option<&'s T> {
        if self.front == self.back {
            return None;
        }
        self.back -= 1;
        if self.behind.is_empty() {
            let (leaf, within) = self.sequence.leaf_at(self.back);
            self.behind = &leaf[..=within];
        }
        self.behind.split_off_last()
    }
}

impl<T> ExactSizeIterator for Items<'_, T> {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_behaves_as_a_vector_and_leaves_its_clones_alone() {
        for seed in 0..6 {
            let mut random = fastrand::Rng::with_seed(seed);
            let (mut sequence, mut model, mut clones) = (Sequence::default(), vec![], vec![]);
            for step in 0..8_000 {
                let inserts = model.is_empty() || random.u8(..8) < if step < 3_000 { 7 } else { 2 };
                let last = model.len() - usize::from(!inserts);
                let index = [0, last, random.usize(..=last)][random.usize(..=seed as usize % 3)];
                if inserts {
                    sequence.insert(index, step);
                    model.insert(index, step);
                    *sequence.get_mut(index / 2).unwrap() += 1;
                    model[index / 2] += 1;
                } else {
                    assert_eq!(sequence.remove(index), model.remove(index), "seed {seed}");
                }
                if step % 200 == 0 {
                    clones.push((sequence.clone(), model.clone()));
                }
            }
            for (sequence, model) in clones {
                assert!(sequence.iter().eq(&model), "seed {seed}");
                assert!(sequence.iter().rev().eq(model.iter().rev()), "seed {seed}");
                assert_eq!(sequence.get(model.len()), None);
            }
        }
    }

    #[test]
    fn a_sorted_sequence_can_be_searched() {
        let sequence: Sequence<usize> = (0..2_000).collect();
        assert!((0..=2_000).all(|bound| sequence.partition_point(|item| *item < bound) == bound));
    }
}

//! The items of an array. Its clone takes constant time, and a change copies at most a few KiB.

use std::ops::Range;

use super::node::Node;
use crate::pages::{Sequence, Shared, unshared};

/// Up to this many items are in one allocation, which is replaced when their number changes. A leaf of a [`Sequence`]
/// has as many.
const FEW_MAX: usize = 32;

/// See the module's documentation.
#[derive(Clone, Debug)]
pub(crate) enum Items {
    Few(Shared<[Node]>),
    /// Keeps this form when it shrinks.
    Many(Shared<Sequence<Node>>),
}

impl Items {
    pub(super) fn len(&self) -> usize {
        match self {
            Items::Few(items) => items.len(),
            Items::Many(items) => items.len(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn get(&self, index: usize) -> Option<&Node> {
        match self {
            Items::Few(items) => items.get(index),
            Items::Many(items) => items.get(index),
        }
    }

    /// All items in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Node> {
        self.range(0..self.len())
    }

    /// The items at these indexes, which end at the length or before.
    pub(super) fn range(&self, indexes: Range<usize>) -> impl Iterator<Item = &Node> {
        let (few, many) = match self {
            Items::Few(items) => (items.get(indexes).unwrap_or_default(), None),
            Items::Many(items) => (&[][..], Some(items.range(indexes))),
        };
        let (mut few, mut many) = (few.iter(), many);
        std::iter::from_fn(move || few.next().or_else(|| many.as_mut()?.next()))
    }

    /// An item, to be changed.
    pub(super) fn get_mut(&mut self, index: usize) -> Option<&mut Node> {
        match self {
            Items::Few(items) => unshared(items).get_mut(index),
            Items::Many(items) => Shared::make_mut(items).get_mut(index),
        }
    }

    /// Inserts items at an index of at most the length.
    pub(super) fn insert(&mut self, index: usize, new: &[Node]) {
        match self {
            Items::Few(items) => {
                let (before, after) = unshared(items).split_at_mut(index);
                let (before, after) = (before.iter_mut(), after.iter_mut());
                let items = before.map(std::mem::take).chain(new.iter().cloned());
                *self = items.chain(after.map(std::mem::take)).collect();
            }
            Items::Many(items) => {
                let items = Shared::make_mut(items);
                (index..).zip(new).for_each(|(index, item)| items.insert(index, item.clone()));
            }
        }
    }

    /// Removes the item at an index, which must exist.
    pub(super) fn remove(&mut self, index: usize) -> Node {
        match self {
            Items::Few(items) => {
                let items = unshared(items);
                items[index..].rotate_left(1);
                let (removed, others) = items.split_last_mut().expect("the item exists");
                let removed = std::mem::take(removed);
                *self = others.iter_mut().map(std::mem::take).collect();
                removed
            }
            Items::Many(items) => Shared::make_mut(items).remove(index),
        }
    }

    /// Keeps only the items at these indexes, which must exist. The time depends on how many are removed.
    pub(super) fn keep(&mut self, indexes: Range<usize>) {
        if let Items::Many(items) = self
            && indexes.len() > items.len() / 2
        {
            let items = Shared::make_mut(items);
            for index in (0..indexes.start).chain(indexes.end..items.len()).rev() {
                items.remove(index);
            }
        } else if indexes.len() < self.len() {
            *self = self.range(indexes).cloned().collect();
        }
    }
}

impl Default for Items {
    fn default() -> Items {
        Items::Few(Vec::new().into())
    }
}

impl FromIterator<Node> for Items {
    fn from_iter<I: IntoIterator<Item = Node>>(items: I) -> Items {
        let mut items = items.into_iter();
        let first: Vec<Node> = items.by_ref().take(FEW_MAX + 1).collect();
        if first.len() <= FEW_MAX {
            return Items::Few(first.into());
        }
        Items::Many(Shared::new(first.into_iter().chain(items).collect()))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn numbers(items: &Items) -> Vec<i64> {
        items.iter().map(|item| item.as_double().unwrap() as i64).collect()
    }

    proptest! {
        #[test]
        fn they_behave_as_a_vector_and_leave_clones_alone(
            steps in prop::collection::vec((0..5, 0..1_000_usize, 0..40_usize), 0..30),
        ) {
            let (mut items, mut model, mut next) = (Items::default(), Vec::new(), 0..);
            for (kind, at, count) in steps {
                let (clone, before, at) = (items.clone(), model.clone(), at % (model.len() + 1));
                match kind {
                    0 if at < model.len() => {
                        let removed = items.remove(at).as_double();
                        prop_assert_eq!(removed, Some(model.remove(at) as f64));
                    }
                    1 if at < model.len() => {
                        (*items.get_mut(at).unwrap(), model[at]) = (Node::Integer(-1), -1);
                    }
                    2 => {
                        let kept = count.min(at)..at;
                        items.keep(kept.clone());
                        model = model[kept].to_vec();
                    }
                    _ => {
                        let new: Vec<i64> = next.by_ref().take(count).collect();
                        items.insert(at, &new.iter().copied().map(Node::Integer).collect::<Vec<_>>());
                        model.splice(at..at, new);
                    }
                }
                prop_assert_eq!(&numbers(&items), &model);
                prop_assert_eq!(numbers(&clone), before);
            }
        }
    }
}

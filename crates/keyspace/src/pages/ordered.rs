//! An ordered map in a B-tree of shared nodes.
//!
//! Keys that are added in ascending order leave full leaves behind, so an entry takes little more than its own bytes.
//! A map that fits into one leaf is an ordinary vector.
//!
//! Invariants: all leaves are at the same depth; no node but the root is empty; a child's key is the smallest one below
//! it; the capacity of a node below the root never changes, also not in a copy.

use std::borrow::Borrow;

use super::{COUNT_BYTES, Shared};

/// The entries of a leaf take at most this much, which an insertion or a removal may have to move.
const LEAF_BYTES_MAX: usize = 2048;

/// Children of an inner node, and entries of a leaf if they own memory: copying each of them may miss the cache.
const OWNERS_MAX: usize = 32;

/// Entries of other leaves. More would save little, and make the last leaf of a short map wasteful.
const ENTRIES_MAX: usize = 64;

/// See the module's documentation. Keys and values must be cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct OrderedMap<K, V> {
    root: Node<K, V>,
    len: usize,
    /// Allocated bytes of the nodes below the root.
    child_bytes: usize,
}

#[derive(Debug)]
enum Node<K, V> {
    Leaf(Vec<(K, V)>),
    Inner(Vec<Child<K, V>>),
}

type Child<K, V> = (K, Shared<Node<K, V>>);

/// What became of an insertion below a node.
enum Insertion<K, V> {
    Replaced(V),
    Added,
    /// The node was full; this is its right part.
    Split(Node<K, V>),
}

impl<K, V> Default for OrderedMap<K, V> {
    fn default() -> OrderedMap<K, V> {
        OrderedMap { root: Node::Leaf(Vec::new()), len: 0, child_bytes: 0 }
    }
}

/// Reading.
impl<K: Ord, V> OrderedMap<K, V> {
    /// The number of entries.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Allocated bytes, without those that keys and values own. Shared nodes count in full.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.root.vector_bytes() + self.child_bytes
    }

    /// The value of a key.
    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (found, value) = self.last_of(|other| other.borrow() <= key)?;
        (found.borrow() == key).then_some(value)
    }

    /// The entry with the smallest key.
    pub(crate) fn first(&self) -> Option<&(K, V)> {
        self.root.first_leaf().first()
    }

    /// The entry with the greatest key.
    pub(crate) fn last(&self) -> Option<&(K, V)> {
        let mut node = &self.root;
        loop {
            match node {
                Node::Leaf(entries) => return entries.last(),
                Node::Inner(children) => node = &children.last()?.1,
            }
        }
    }

    /// The last entry for whose key `is_before` is `true`. It must be so for all smaller keys too.
    pub(crate) fn last_of(&self, is_before: impl Fn(&K) -> bool) -> Option<&(K, V)> {
        let mut node = &self.root;
        loop {
            match node {
                Node::Leaf(entries) => return entries[..border(entries, &is_before)].last(),
                Node::Inner(children) => node = &children[child_at(children, &is_before)].1,
            }
        }
    }

    /// All entries in order.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &(K, V)> {
        let mut entries = Entries { map: self, ahead: self.root.first_leaf(), last: None };
        (0..self.len).map(move |_| entries.next().expect("the length is exact"))
    }

    /// The entries behind the one that [`OrderedMap::last_of`] returns.
    pub(crate) fn iter_after(&self, is_before: impl Fn(&K) -> bool) -> Entries<'_, K, V> {
        Entries { map: self, ahead: self.run_after(is_before), last: None }
    }

    /// The first of those entries, to the end of their leaf.
    fn run_after(&self, is_before: impl Fn(&K) -> bool) -> &[(K, V)] {
        let (mut node, mut next) = (&self.root, None::<&Child<K, V>>);
        loop {
            match node {
                Node::Leaf(entries) => {
                    return match (&entries[border(entries, &is_before)..], next) {
                        ([], Some((_, next))) => next.first_leaf(),
                        (run, _) => run,
                    };
                }
                Node::Inner(children) => {
                    let at = child_at(children, &is_before);
                    (node, next) = (&children[at].1, children.get(at + 1).or(next));
                }
            }
        }
    }
}

/// Changing. The path to the key is no longer shared afterwards, even if the key is missing.
impl<K: Ord + Clone, V: Clone> OrderedMap<K, V> {
    /// The value of a key, for changes.
    pub(crate) fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let mut node = &mut self.root;
        loop {
            match node {
                Node::Leaf(entries) => {
                    let at = find(entries, key).ok()?;
                    return Some(&mut entries[at].1);
                }
                Node::Inner(children) => {
                    let at = child_at(children, |other| other.borrow() <= key);
                    node = Shared::make_mut(&mut children[at].1);
                }
            }
        }
    }

    /// The entry with the greatest key, for changes of its value.
    pub(crate) fn last_mut(&mut self) -> Option<(&K, &mut V)> {
        let mut node = &mut self.root;
        loop {
            match node {
                Node::Leaf(entries) => {
                    return entries.last_mut().map(|(key, value)| (&*key, value));
                }
                Node::Inner(children) => node = Shared::make_mut(&mut children.last_mut()?.1),
            }
        }
    }

    /// Adds an entry, or replaces the value of its key. Returns the previous value.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let is_last = self.last().is_none_or(|(last, _)| *last < key);
        match self.root.insert((key, value), is_last, &mut self.child_bytes) {
            Insertion::Replaced(before) => return Some(before),
            Insertion::Added => {}
            Insertion::Split(right) => {
                let left = std::mem::replace(&mut self.root, Node::Leaf(Vec::new()));
                let children = [left, right].map(|node| node.into_child(&mut self.child_bytes));
                self.root = Node::Inner(children.into());
            }
        }
        self.len += 1;
        None
    }

    /// Removes a key. Returns its value.
    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let value = self.root.remove(key, &mut self.child_bytes)?;
        self.len -= 1;
        while let Node::Inner(children) = &mut self.root
            && children.len() == 1
        {
            self.root = Shared::unwrap_or_clone(remove_child(children, 0, &mut self.child_bytes));
        }
        if let Node::Leaf(entries) = &mut self.root
            && entries.len() <= entries.capacity() / 4
        {
            entries.shrink_to(2 * entries.len());
        }
        Some(value)
    }
}

impl<K, V> Node<K, V> {
    const LEAF_LEN_MAX: usize = {
        let max = if std::mem::needs_drop::<(K, V)>() { OWNERS_MAX } else { ENTRIES_MAX };
        let fitting = LEAF_BYTES_MAX / size_of::<(K, V)>();
        if fitting < max { fitting } else { max }
    };

    /// The entries or children directly in it, and how many it may have.
    fn len_and_max(&self) -> (usize, usize) {
        match self {
            Node::Leaf(entries) => (entries.len(), Self::LEAF_LEN_MAX),
            Node::Inner(children) => (children.len(), OWNERS_MAX),
        }
    }

    fn vector_bytes(&self) -> usize {
        match self {
            Node::Leaf(entries) => entries.capacity() * size_of::<(K, V)>(),
            Node::Inner(children) => children.capacity() * size_of::<Child<K, V>>(),
        }
    }

    /// What it takes below the root.
    fn child_bytes(&self) -> usize {
        COUNT_BYTES + size_of::<Self>() + self.vector_bytes()
    }

    fn first_leaf(&self) -> &[(K, V)] {
        match self {
            Node::Leaf(entries) => entries,
            Node::Inner(children) => children[0].1.first_leaf(),
        }
    }

    fn first_key(&self) -> &K {
        match self {
            Node::Leaf(entries) => &entries[0].0,
            Node::Inner(children) => &children[0].0,
        }
    }
}

/// `bytes` is the map's `child_bytes`.
impl<K: Ord + Clone, V: Clone> Node<K, V> {
    /// `is_last`: the key is greater than all others of the map.
    fn insert(&mut self, entry: (K, V), is_last: bool, bytes: &mut usize) -> Insertion<K, V> {
        let right = match self {
            Node::Leaf(entries) => {
                let at = match if is_last { Err(entries.len()) } else { find(entries, &entry.0) } {
                    Ok(at) => {
                        return Insertion::Replaced(std::mem::replace(&mut entries[at].1, entry.1));
                    }
                    Err(at) => at,
                };
                insert_or_split(entries, (at, entry), Self::LEAF_LEN_MAX, is_last).map(Node::Leaf)
            }
            Node::Inner(children) => {
                let at = match is_last {
                    true => children.len() - 1,
                    false => child_at(children, |other| *other <= entry.0),
                };
                let (smallest, child) = &mut children[at];
                if entry.0 < *smallest {
                    *smallest = entry.0.clone();
                }
                let right = match Shared::make_mut(child).insert(entry, is_last, bytes) {
                    Insertion::Split(right) => right.into_child(bytes),
                    done => return done,
                };
                insert_or_split(children, (at + 1, right), OWNERS_MAX, is_last).map(Node::Inner)
            }
        };
        right.map_or(Insertion::Added, Insertion::Split)
    }

    fn remove<Q: Ord + ?Sized>(&mut self, key: &Q, bytes: &mut usize) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let children = match self {
            Node::Leaf(entries) => return find(entries, key).ok().map(|at| entries.remove(at).1),
            Node::Inner(children) => children,
        };
        let at = child_at(children, |other| other.borrow() <= key);
        let (smallest, child) = &mut children[at];
        let value = Shared::make_mut(child).remove(key, bytes)?;
        let (len, len_max) = child.len_and_max();
        if len == 0 {
            remove_child(children, at, bytes);
            return Some(value);
        }
        if (*smallest).borrow() == key {
            *smallest = child.first_key().clone();
        }
        if len < len_max / 2 {
            merge_with_next(children, at, bytes);
            merge_with_next(children, at.saturating_sub(1), bytes);
        }
        Some(value)
    }

    fn into_child(self, bytes: &mut usize) -> Child<K, V> {
        *bytes += self.child_bytes();
        (self.first_key().clone(), Shared::new(self))
    }
}

impl<K: Clone, V: Clone> Clone for Node<K, V> {
    fn clone(&self) -> Node<K, V> {
        fn with_same_capacity<E: Clone>(all: &Vec<E>) -> Vec<E> {
            let mut copy = Vec::with_capacity(all.capacity());
            copy.extend_from_slice(all);
            copy
        }
        match self {
            Node::Leaf(entries) => Node::Leaf(with_same_capacity(entries)),
            Node::Inner(children) => Node::Inner(with_same_capacity(children)),
        }
    }
}

fn find<K: Borrow<Q>, V, Q: Ord + ?Sized>(entries: &[(K, V)], key: &Q) -> Result<usize, usize> {
    entries.binary_search_by(|(other, _)| other.borrow().cmp(key))
}

fn border<K, E>(entries: &[(K, E)], is_before: impl Fn(&K) -> bool) -> usize {
    entries.partition_point(|(key, _)| is_before(key))
}

/// The last child for whose key `is_before` is `true`, or else the first.
fn child_at<K, V>(children: &[Child<K, V>], is_before: impl Fn(&K) -> bool) -> usize {
    border(&children[1..], is_before)
}

/// Inserts into a node, and returns its right part if it was full. Only the end of the whole map leaves a full node
/// behind: elsewhere, descending keys would get a node each.
fn insert_or_split<E>(
    entries: &mut Vec<E>,
    (at, entry): (usize, E),
    len_max: usize,
    is_last: bool,
) -> Option<Vec<E>> {
    let len = entries.len();
    if len < len_max {
        if len == entries.capacity() {
            // Only the root grows. It starts at one, since most maps stay short.
            entries.reserve_exact(len.clamp(1, len_max - len));
        }
        entries.insert(at, entry);
        return None;
    }
    let border = if is_last { len } else { len / 2 };
    let mut right = Vec::with_capacity(len_max);
    right.extend(entries.drain(border..));
    match at.checked_sub(border) {
        Some(within) => right.insert(within, entry),
        None => entries.insert(at, entry),
    }
    Some(right)
}

fn remove_child<K, V>(
    children: &mut Vec<Child<K, V>>,
    at: usize,
    bytes: &mut usize,
) -> Shared<Node<K, V>> {
    let (_, child) = children.remove(at);
    *bytes -= child.child_bytes();
    child
}

/// Merges a child with the next one, if there is one and they fill at most three quarters of a node.
fn merge_with_next<K: Clone, V: Clone>(
    children: &mut Vec<Child<K, V>>,
    at: usize,
    bytes: &mut usize,
) {
    let Some([(_, left), (_, right)]) = children.get(at..at + 2) else { return };
    let (len, len_max) = left.len_and_max();
    if len + right.len_and_max().0 > len_max * 3 / 4 {
        return;
    }
    let right = Shared::unwrap_or_clone(remove_child(children, at + 1, bytes));
    match (Shared::make_mut(&mut children[at].1), right) {
        (Node::Leaf(entries), Node::Leaf(more)) => entries.extend(more),
        (Node::Inner(children), Node::Inner(more)) => children.extend(more),
        _ => unreachable!("neighbours are at the same depth"),
    }
}

/// An iterator over the entries of an [`OrderedMap`].
pub(crate) struct Entries<'m, K, V> {
    map: &'m OrderedMap<K, V>,
    /// The rest of a leaf.
    ahead: &'m [(K, V)],
    /// The key that was returned last.
    last: Option<&'m K>,
}

impl<'m, K: Ord, V> Iterator for Entries<'m, K, V> {
    type Item = &'m (K, V);

    fn next(&mut self) -> Option<&'m (K, V)> {
        if self.ahead.is_empty() {
            let last = self.last?;
            self.ahead = self.map.run_after(|key| key <= last);
        }
        let entry = self.ahead.split_off_first()?;
        self.last = Some(&entry.0);
        Some(entry)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    /// So large that a leaf has four, and a few hundred make three levels.
    type Wide = [u32; 127];

    /// Asserts the invariants, and returns the bytes of the nodes below.
    fn check_node<V>(node: &Node<u32, V>) -> usize {
        let Node::Inner(children) = node else { return 0 };
        let bytes = |(key, child): &Child<u32, V>| {
            assert_eq!(*key, child.first_leaf()[0].0);
            child.child_bytes() + check_node(child)
        };
        children.iter().map(bytes).sum()
    }

    fn check(map: &OrderedMap<u32, Wide>, model: &BTreeMap<u32, u32>) {
        let listed = map.iter().map(|(key, value)| (key, &value[0]));
        assert!(listed.eq(model));
        assert_eq!(map.first().map(|(key, _)| key), model.keys().next());
        assert_eq!(map.last().map(|(key, _)| key), model.keys().next_back());
        assert_eq!(map.child_bytes, check_node(&map.root));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        #[test]
        fn an_ordered_map_and_its_clones_behave_like_btree_maps(
            steps in prop::collection::vec((0..11_u32, 0..400_u32, 1..200_u32), 0..30),
        ) {
            let (mut map, mut model) = (OrderedMap::<u32, Wide>::default(), BTreeMap::new());
            let mut kept = (map.clone(), model.clone());
            for (kind, from, count) in steps {
                if count % 3 == 0 {
                    kept = (map.clone(), model.clone());
                }
                for step in 0..count {
                    let key = from + if kind % 2 == 0 { step } else { count - step };
                    match kind {
                        0..5 => {
                            let before = map.insert(key, [count; 127]).map(|value| value[0]);
                            assert_eq!(before, model.insert(key, count));
                        }
                        5..9 => assert_eq!(map.remove(&key).map(|v| v[0]), model.remove(&key)),
                        9 => {
                            map.get_mut(&key).into_iter().for_each(|value| value[0] += 1);
                            model.entry(key).and_modify(|value| *value += 1);
                        }
                        _ => {
                            assert_eq!(map.get(&key).map(|value| &value[0]), model.get(&key));
                            let listed = map.iter_after(|other| *other < key).map(|(key, _)| key);
                            assert!(listed.take(6).eq(model.range(key..).map(|e| e.0).take(6)));
                            let before = map.last_of(|other| *other < key).map(|(key, _)| key);
                            assert_eq!(before, model.range(..key).next_back().map(|e| e.0));
                        }
                    }
                }
                check(&map, &model);
                check(&kept.0, &kept.1);
            }
        }
    }

    #[test]
    fn entries_take_little_more_than_their_own_bytes() {
        let own_bytes = 10_000 * size_of::<u128>();
        let mut map = OrderedMap::default();
        (0..10_000_u128).for_each(|key| assert!(map.insert(key, ()).is_none()));
        assert!(map.heap_bytes() < own_bytes * 11 / 10, "{} bytes", map.heap_bytes());
        (10_000..20_000).rev().for_each(|key| assert!(map.insert(key, ()).is_none()));
        assert!(map.heap_bytes() < own_bytes * 7 / 2, "{} bytes", map.heap_bytes());
        (1..20_000).for_each(|key| assert!(map.remove(&key).is_some()));
        assert!(map.heap_bytes() < 100, "{} bytes for one", map.heap_bytes());
    }

    #[test]
    fn a_change_after_a_clone_copies_one_path() {
        fn unshared(node: &Node<u32, ()>) -> usize {
            let Node::Inner(children) = node else { return 0 };
            let own = children.iter().filter(|(_, child)| child.is_unique());
            own.map(|(_, child)| 1 + unshared(child)).sum()
        }
        let mut map = OrderedMap::default();
        (0..10_000).for_each(|key| assert!(map.insert(key, ()).is_none()));
        let mut clone = map.clone();
        assert_eq!(unshared(&clone.root), 0);
        clone.remove(&5_000);
        assert_eq!(unshared(&clone.root), 2);
    }
}

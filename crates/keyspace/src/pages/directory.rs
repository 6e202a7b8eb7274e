//! Pages by number, in a radix tree whose nodes are shared with clones.
//!
//! Invariants: all pages are at the same depth; every inner node is full, except those on the path to the last page;
//! the root has at least two children.

use super::{COUNT_BYTES, Shared, unshared};

/// Bits of a page's number that one level decides: 32 children, so that three levels hold two million members.
const LEVEL_BITS: u32 = 5;
const FANOUT: usize = 1 << LEVEL_BITS;

/// See the module's documentation.
#[derive(Clone, Debug)]
pub(crate) struct Directory<T> {
    root: Option<Node<T>>,
    len: u32,
    /// Bits of a page's number that the inner nodes decide.
    bits: u32,
}

#[derive(Clone, Debug)]
enum Node<T> {
    Page(Shared<[T]>),
    Inner(Shared<[Node<T>]>),
}

impl<T> Default for Directory<T> {
    fn default() -> Directory<T> {
        Directory { root: None, len: 0, bits: 0 }
    }
}

impl<T> Directory<T> {
    /// The number of pages.
    pub(crate) fn len(&self) -> usize {
        self.len as usize
    }

    /// A page, which must exist.
    #[inline]
    pub(crate) fn page(&self, number: usize) -> &[T] {
        debug_assert!(number < self.len());
        let (mut node, mut bits) = (self.root.as_ref().expect("it has pages"), self.bits);
        loop {
            match node {
                Node::Page(page) => return page,
                Node::Inner(children) => {
                    bits -= LEVEL_BITS;
                    node = &children[(number >> bits) % FANOUT];
                }
            }
        }
    }

    /// Bytes of the inner nodes, without the pages.
    pub(crate) fn heap_bytes(&self) -> usize {
        let inner = self.len().saturating_sub(1).div_ceil(FANOUT - 1);
        inner * COUNT_BYTES + (inner + self.len()).saturating_sub(1) * size_of::<Node<T>>()
    }
}

impl<T: Clone> Directory<T> {
    /// The same page so many times, at least once. Equal nodes are shared too, so any number takes little time.
    pub(crate) fn filled(len: usize, page: &Shared<[T]>) -> Directory<T> {
        let bits = len.next_power_of_two().ilog2().next_multiple_of(LEVEL_BITS);
        let root = Some(Node::filled(bits, len, page));
        Directory { root, len: u32::try_from(len).expect("values are limited"), bits }
    }

    /// A page for changes or for its replacement. The path to it is no longer shared, but the page itself may be.
    #[inline]
    pub(crate) fn page_mut(&mut self, number: usize) -> &mut Shared<[T]> {
        debug_assert!(number < self.len());
        let (mut node, mut bits) = (self.root.as_mut().expect("it has pages"), self.bits);
        loop {
            match node {
                Node::Page(page) => return page,
                Node::Inner(children) => {
                    bits -= LEVEL_BITS;
                    node = &mut unshared(children)[(number >> bits) % FANOUT];
                }
            }
        }
    }

    /// Appends a page.
    pub(crate) fn push(&mut self, page: Shared<[T]>) {
        let number = self.len();
        self.len = self.len.checked_add(1).expect("memory runs out before 2^32 pages");
        let Some(mut root) = self.root.take() else {
            self.root = Some(Node::Page(page));
            return;
        };
        if number == 1 << self.bits {
            root = Node::Inner(vec![root].into());
            self.bits += LEVEL_BITS;
        }
        root.push(self.bits, number, page);
        self.root = Some(root);
    }

    /// Removes the last page.
    pub(crate) fn pop(&mut self) -> Option<Shared<[T]>> {
        let number = self.len().checked_sub(1)?;
        let page = self.page_mut(number).clone();
        self.len -= 1;
        if !self.root.as_mut()?.pop() {
            self.root = None;
        }
        if let Some(Node::Inner(children)) = &self.root
            && let [only] = &children[..]
        {
            self.root = Some(only.clone());
            self.bits -= LEVEL_BITS;
        }
        Some(page)
    }
}

impl<T: Clone> Node<T> {
    /// A node that decides `bits`, with the same page `len` times below it.
    fn filled(bits: u32, len: usize, page: &Shared<[T]>) -> Node<T> {
        let Some(below) = bits.checked_sub(LEVEL_BITS) else { return Node::Page(page.clone()) };
        let mut children = vec![Node::filled(below, 1 << below, page); len >> below];
        let rest = len % (1 << below);
        children.extend((rest > 0).then(|| Node::filled(below, rest, page)));
        Node::Inner(children.into())
    }

    /// Adds the next page below an inner node that decides the lowest `bits` of its number.
    fn push(&mut self, bits: u32, number: usize, page: Shared<[T]>) {
        let Node::Inner(children) = self else { unreachable!("the tree has room for the page") };
        let below = bits - LEVEL_BITS;
        let index = (number >> below) % FANOUT;
        if index < children.len() {
            return unshared(children)[index].push(below, number, page);
        }
        let parent = |child, _| Node::Inner(vec![child].into());
        let path = (0..below / LEVEL_BITS).fold(Node::Page(page), parent);
        *children = children.iter().cloned().chain([path]).collect();
    }

    /// Removes the last page. Returns whether the node has others; if not, its parent drops it.
    fn pop(&mut self) -> bool {
        let Node::Inner(children) = self else { return false };
        let (last, others) = unshared(children).split_last_mut().expect("no node is empty");
        if !last.pop() {
            *children = others.iter().cloned().collect();
        }
        !children.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_keep_their_numbers_while_levels_are_added_and_removed() {
        let count = FANOUT * FANOUT + 2;
        let (mut directory, mut clones) = (Directory::default(), Vec::new());
        for number in 0..count {
            directory.push(vec![number].into());
            clones.push(directory.clone());
        }
        for number in (0..count).rev() {
            unshared(directory.page_mut(number))[0] += 1;
            assert_eq!(directory.pop().as_deref(), Some(&[number + 1][..]));
        }
        assert!(directory.pop().is_none());
        for (last, clone) in clones.iter().enumerate() {
            assert_eq!(clone.len(), last + 1);
            assert!([0, last / 2, last].iter().all(|number| clone.page(*number) == [*number]));
        }
    }
}

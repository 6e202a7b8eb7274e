//! An array in shared pages.
//!
//! The last items are in a vector of their own, the tail, so that a short array is an ordinary vector and most pushes
//! touch no page. It holds up to two pages, so that pushes and pops in turn do not move items back and forth.

use std::borrow::Cow;
use std::ops::{Index, IndexMut, Range};

use super::{COUNT_BYTES, Directory, Shared, unshared};

/// The allocation of a page, a size class. Copying it takes a fraction of a microsecond.
const PAGE_BYTES: usize = 2048;

/// See the module's documentation.
#[derive(Clone, Debug)]
pub(crate) struct Paged<T> {
    /// Each with [`Paged::PAGE_LEN`] items.
    pages: Directory<T>,
    tail: Vec<T>,
}

impl<T> Default for Paged<T> {
    fn default() -> Paged<T> {
        Paged { pages: Directory::default(), tail: Vec::new() }
    }
}

impl<T> Paged<T> {
    const PAGE_LEN: usize = (PAGE_BYTES - COUNT_BYTES) / size_of::<T>();

    /// The number of items.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.tail_start() + self.tail.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The items from a position, at most `len`, to the end of its page.
    #[inline]
    pub(crate) fn run_at(&self, position: usize) -> &[T] {
        match position.checked_sub(self.tail_start()) {
            Some(within) => &self.tail[within..],
            None => &self.pages.page(position / Self::PAGE_LEN)[position % Self::PAGE_LEN..],
        }
    }

    /// All items, page by page.
    pub(crate) fn runs(&self) -> impl DoubleEndedIterator<Item = &[T]> + Clone {
        (0..self.pages.len()).map(|number| self.pages.page(number)).chain([&self.tail[..]])
    }

    /// All items in order.
    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &T> + Clone {
        self.runs().flatten()
    }

    /// Allocated bytes, without those that the items own. Shared pages count in full.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.pages.len() * PAGE_BYTES
            + self.pages.heap_bytes()
            + self.tail.capacity() * size_of::<T>()
    }

    #[inline]
    fn tail_start(&self) -> usize {
        self.pages.len() * Self::PAGE_LEN
    }
}

impl<T: Clone> Paged<T> {
    /// So many copies of an item. All pages are the same allocation until they are changed.
    pub(crate) fn filled(len: usize, item: T) -> Paged<T> {
        let tail = vec![item.clone(); len % Self::PAGE_LEN];
        let pages = match len / Self::PAGE_LEN {
            0 => Directory::default(),
            count => Directory::filled(count, &vec![item; Self::PAGE_LEN].into()),
        };
        Paged { pages, tail }
    }

    /// Frees spare capacity.
    pub(crate) fn shrink_to_fit(&mut self) {
        self.tail.shrink_to_fit();
    }

    /// [`Paged::run_at`] for changes.
    #[inline]
    pub(crate) fn run_at_mut(&mut self, position: usize) -> &mut [T] {
        match position.checked_sub(self.tail_start()) {
            Some(within) => &mut self.tail[within..],
            None => {
                let page = self.pages.page_mut(position / Self::PAGE_LEN);
                &mut unshared(page)[position % Self::PAGE_LEN..]
            }
        }
    }

    /// Appends an item.
    #[inline]
    pub(crate) fn push(&mut self, item: T) {
        if self.tail.len() == self.tail.capacity() || self.tail.len() >= 2 * Self::PAGE_LEN {
            self.make_room(1);
        }
        self.tail.push(item);
    }

    /// Appends items.
    pub(crate) fn extend_from_slice(&mut self, mut items: &[T]) {
        while !items.is_empty() {
            let now;
            (now, items) = items.split_at(self.make_room(items.len()));
            self.tail.extend_from_slice(now);
        }
    }

    /// Appends copies of an item until there are at least `len`.
    pub(crate) fn pad(&mut self, len: usize, item: T) {
        while self.len() < len {
            let count = self.make_room(len - self.len());
            self.tail.resize(self.tail.len() + count, item.clone());
        }
    }

    /// Removes the last item.
    pub(crate) fn pop(&mut self) -> Option<T> {
        if self.tail.is_empty() {
            self.tail.reserve_exact(if self.pages.len() > 0 { Self::PAGE_LEN } else { 0 });
            self.tail.extend_from_slice(&self.pages.pop()?);
        }
        if self.pages.len() == 0 && self.tail.len() <= self.tail.capacity() / 4 {
            self.tail.shrink_to(self.tail.capacity() / 2);
        }
        self.tail.pop()
    }

    /// The items of a range, which must exist; copied only if they are in several pages.
    pub(crate) fn range(&self, range: Range<usize>) -> Cow<'_, [T]> {
        if let Some(items) = self.run_at(range.start).get(..range.len()) {
            return Cow::Borrowed(items);
        }
        assert!(range.end <= self.len(), "the caller checked the range");
        let mut items = Vec::with_capacity(range.len());
        while items.len() < range.len() {
            let run = self.run_at(range.start + items.len());
            items.extend_from_slice(&run[..run.len().min(range.len() - items.len())]);
        }
        Cow::Owned(items)
    }

    /// Overwrites items from a position on. They must exist.
    pub(crate) fn write(&mut self, mut position: usize, mut items: &[T]) {
        assert!(position + items.len() <= self.len(), "the caller checked the range");
        while !items.is_empty() {
            let run = self.run_at_mut(position);
            let now;
            (now, items) = items.split_at(run.len().min(items.len()));
            run[..now.len()].clone_from_slice(now);
            position += now.len();
        }
    }

    /// Gives the tail capacity for up to `wanted` more items, and returns for how many.
    fn make_room(&mut self, wanted: usize) -> usize {
        let tail_len_max = 2 * Self::PAGE_LEN;
        if self.tail.len() >= tail_len_max {
            let rest = self.tail.split_off(Self::PAGE_LEN);
            self.pages.push(Shared::from(std::mem::replace(&mut self.tail, rest)));
        }
        let len = (self.tail.len() + wanted).min(tail_len_max);
        if len > self.tail.capacity() {
            let capacity = (2 * self.tail.len()).clamp(len, tail_len_max);
            self.tail.reserve_exact(capacity - self.tail.len());
        }
        len - self.tail.len()
    }
}

impl<T> Index<usize> for Paged<T> {
    type Output = T;

    #[inline]
    fn index(&self, position: usize) -> &T {
        &self.run_at(position)[0]
    }
}

impl<T: Clone> IndexMut<usize> for Paged<T> {
    #[inline]
    fn index_mut(&mut self, position: usize) -> &mut T {
        &mut self.run_at_mut(position)[0]
    }
}

impl<T: Clone> From<&[T]> for Paged<T> {
    fn from(items: &[T]) -> Paged<T> {
        let mut paged = Paged::default();
        paged.extend_from_slice(items);
        paged
    }
}

impl<T: Clone> FromIterator<T> for Paged<T> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Paged<T> {
        let mut paged = Paged::default();
        items.into_iter().for_each(|item| paged.push(item));
        paged
    }
}

impl<T: PartialEq> PartialEq for Paged<T> {
    fn eq(&self, other: &Paged<T>) -> bool {
        self.len() == other.len() && self.iter().eq(other.iter())
    }
}

impl<T: Eq> Eq for Paged<T> {}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        #[test]
        fn it_behaves_as_a_vector_and_leaves_its_clones_alone(
            steps in prop::collection::vec((0..6, 0..900_usize, any::<prop::sample::Index>()), 1..40),
        ) {
            let (mut paged, mut model, mut clones) = (Paged::default(), Vec::new(), Vec::new());
            for (mark, (step, count, at)) in (0_u64..).zip(steps) {
                let items: Vec<u64> = (0..count as u64).map(|item| mark << 32 | item).collect();
                let start = at.index(model.len() + 1);
                let range = start..model.len().min(start + count);
                match step {
                    0 => items.iter().for_each(|item| (paged.push(*item), model.push(*item)).0),
                    1 => (paged.extend_from_slice(&items), model.extend_from_slice(&items)).0,
                    2 => (paged.pad(start + count, mark), model.resize(model.len().max(start + count), mark)).0,
                    3 => (0..count).for_each(|_| assert_eq!(paged.pop(), model.pop())),
                    4 => {
                        paged.write(start, &items[..range.len()]);
                        model[range.clone()].copy_from_slice(&items[..range.len()]);
                    }
                    _ => prop_assert_eq!(&*paged.range(range.clone()), &model[range]),
                }
                clones.push((paged.clone(), model.clone()));
            }
            for (paged, model) in clones {
                prop_assert!(paged.iter().eq(&model) && paged.len() == model.len());
            }
        }
    }
}

//! Keeps the first items of many, in some order.

use std::cmp::Ordering;

/// See the module's documentation. It holds at most about twice as many as it keeps.
pub(crate) struct Top<T, C> {
    items: Vec<T>,
    count: usize,
    compare: C,
    /// Whether the item before `count` is the last one that is kept so far.
    has_bound: bool,
}

impl<T, C: Fn(&T, &T) -> Ordering> Top<T, C> {
    pub(crate) fn new(count: usize, compare: C) -> Top<T, C> {
        Top { items: Vec::new(), count, compare, has_bound: false }
    }

    /// Offers an item. Those that turn out not to be among the first go to `dropped`.
    #[inline]
    pub(crate) fn push(&mut self, item: T, mut dropped: impl FnMut(T)) {
        let Some(last) = self.count.checked_sub(1) else { return dropped(item) };
        if self.has_bound && (self.compare)(&item, &self.items[last]).is_ge() {
            return dropped(item);
        }
        self.items.push(item);
        if self.items.len() / 2 > self.count {
            self.items.select_nth_unstable_by(last, &self.compare);
            self.items.drain(self.count..).for_each(dropped);
            self.has_bound = true;
        }
    }

    /// The first items, in order.
    pub(crate) fn finish(mut self) -> Vec<T> {
        self.items.sort_unstable_by(&self.compare);
        self.items.truncate(self.count);
        self.items
    }
}

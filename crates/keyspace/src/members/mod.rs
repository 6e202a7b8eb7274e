//! The elements of a large set, hash or sorted set: a dense array, from which random elements can
//! be picked by position, with a hash index to find them by name.
//!
//! Elements are in the order of insertion, but removing one moves the last one into its position.
//! So the order depends only on the operations and is the same on every replica, as is everything
//! that clients can see. The index may use another hash seed in each process, since nothing
//! iterates over it.
//!
//! Elements and index are in shared pages, so no operation takes long, and neither does a clone.
//!
//! Invariants: names are unique; the index has exactly the hash of each name with its position; `own_bytes` is the sum
//! of the elements' heap bytes.
//!
//! Leaves out: any order by content.

mod element;
mod index;
mod scans;
#[cfg(test)]
mod tests;

pub(crate) use element::{Name, Named, Pair};
use index::Index;
pub(crate) use scans::ScanStep;
use scans::Scans;

use crate::pages::Paged;

/// Elements by position and by name.
#[derive(Clone, Debug)]
pub(crate) struct Members<T> {
    elements: Paged<T>,
    index: Index,
    /// Heap bytes of the elements.
    own_bytes: usize,
    scans: Scans,
}

impl<T> Default for Members<T> {
    fn default() -> Members<T> {
        Members::new()
    }
}

impl<T> Members<T> {
    /// An empty collection.
    pub(crate) fn new() -> Members<T> {
        let (elements, index, scans) = (Paged::default(), Index::default(), Scans::default());
        Members { elements, index, own_bytes: 0, scans }
    }

    /// Number of elements.
    pub(crate) fn len(&self) -> usize {
        self.elements.len()
    }

    /// Whether there is no element.
    pub(crate) fn is_empty(&self) -> bool {
        self.elements.is_empty()
    }

    /// The element at a position, which must be below `len`.
    pub(crate) fn get(&self, position: usize) -> &T {
        &self.elements[position]
    }

    /// All elements in the order of their positions.
    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &T> + Clone {
        self.elements.iter()
    }

    /// One step of SSCAN and its like: visits `count` elements, at least one, and returns the
    /// cursor to continue with. Cursor 0 starts the iteration; a returned 0 ends it.
    ///
    /// It goes from the last position down: a cursor contains the number of positions not yet
    /// visited. Every element that exists during the whole iteration is visited, because at any
    /// time it was either visited or is below the cursor. That holds at the start, where the cursor
    /// is `len`. A step visits everything between the old cursor and the new one. An insertion
    /// moves no element, and a removal moves one to a lower position, so if it was below the
    /// cursor, it still is. (Otherwise `scans` knows that it was visited.) So at cursor 0 all were
    /// visited. The cursor may exceed `len` by then; there are no elements there.
    pub(crate) fn scan<'m>(&'m self, step: ScanStep, mut visit: impl FnMut(&'m T)) -> u64 {
        let stop = match scans::left(step.cursor) {
            0 => self.len(),
            unvisited => unvisited.min(self.len()),
        };
        let start = stop.saturating_sub(step.count.max(1));
        let visited = self.scans.take(step.cursor);
        for position in (start..stop).rev() {
            if visited.is_empty() || !visited.contains(&(position as u32)) {
                visit(self.get(position));
            }
        }
        if start == 0 { 0 } else { self.scans.put(start, visited, step.now_ms) }
    }

    /// Heap bytes of the pages, the index and the elements. Replicas may differ in spare capacity,
    /// of which a copy has less, but not in the index, which is estimated.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.elements.heap_bytes() + Index::heap_bytes(self.len()) + self.own_bytes
    }
}

impl<T: Named + Clone> Members<T> {
    /// The element at a position, which must be below `len`. Its name and its heap bytes must stay the same.
    pub(crate) fn get_mut(&mut self, position: usize) -> &mut T {
        &mut self.elements[position]
    }

    /// A collection of only the first element.
    pub(crate) fn first_alone(&self) -> Members<T> {
        let mut first = Members::new();
        first.insert(self.get(0).clone());
        first
    }

    /// The position of the element with this name.
    pub(crate) fn find(&self, name: &[u8]) -> Option<usize> {
        self.index.find(index::hash(name), |position| self.get(position).name() == name)
    }

    /// Appends an element and returns its position. No other element may have its name.
    pub(crate) fn insert(&mut self, element: T) -> usize {
        debug_assert!(
            self.find(element.name()).is_none(),
            "the caller must check that the name is new"
        );
        let position = self.len();
        self.index.insert(index::hash(element.name()), position);
        self.own_bytes += element.heap_bytes();
        self.elements.push(element);
        position
    }

    /// Changes the element at a position, which must be below `len`. Its name must stay the same.
    pub(crate) fn edit<R>(&mut self, position: usize, change: impl FnOnce(&mut T) -> R) -> R {
        let element = self.get_mut(position);
        let (before, hash) = (element.heap_bytes(), debug_hash(element));
        let result = change(element);
        debug_assert_eq!(debug_hash(element), hash, "a name must not change");
        let after = element.heap_bytes();
        self.own_bytes = self.own_bytes - before + after;
        result
    }

    /// Removes the element at a position, which must be below `len`. The last element moves there.
    pub(crate) fn remove(&mut self, position: usize) -> T {
        let last_position = self.len() - 1;
        self.scans.removed(position, last_position);
        self.index.remove(index::hash(self.get(position).name()), position);
        let last = self.elements.pop().expect("the position is below len");
        let removed = if position == last_position {
            last
        } else {
            self.index.move_to(index::hash(last.name()), last_position, position);
            std::mem::replace(self.get_mut(position), last)
        };
        self.own_bytes -= removed.heap_bytes();
        removed
    }
}

/// The hash of a name, if assertions are enabled.
fn debug_hash<T: Named>(element: &T) -> u32 {
    if cfg!(debug_assertions) { index::hash(element.name()) } else { 0 }
}

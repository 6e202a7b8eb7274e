//! Collections whose clones share their pages (decision 0038).
//!
//! Drafts and pins clone the keys that are about to change. So the clone of a large value must take constant time, and
//! the first change after it may copy only a few KiB: the page that changes, and the path to it. A value that nobody
//! shares is changed in place.
//!
//! | type | replaces | for |
//! |---|---|---|
//! | [`Paged`] | `Vec` | access by position; growth at the end |
//! | [`Sequence`] | `VecDeque` | insertions and removals anywhere |
//! | [`OrderedMap`] | `BTreeMap` | access by key, and ranges of keys |
//! | [`Directory`] | `Vec<Box<[T]>>` | pages of any length, by number |
//! | [`SharedBytes`] | `Box<[u8]>` | the elements of a page, since copying it clones each of them |
//!
//! Invariant: the borders of pages never show in replies, checkpoints or digests.

mod bytes;
mod directory;
mod ordered;
mod paged;
mod sequence;

use std::cell::Cell;

pub(crate) use triomphe::Arc as Shared;

pub(crate) use self::bytes::SharedBytes;
pub(crate) use self::directory::Directory;
pub(crate) use self::ordered::OrderedMap;
pub(crate) use self::paged::Paged;
pub(crate) use self::sequence::{Items, Sequence};

/// What a [`Shared`] allocates before its content.
pub(crate) const COUNT_BYTES: usize = size_of::<usize>();

/// The items of a slice for changes. They are copied first if they are shared.
#[inline]
pub(crate) fn unshared<T: Clone>(items: &mut Shared<[T]>) -> &mut [T] {
    if !items.is_unique() {
        *items = copied(items);
    }
    Shared::get_mut(items).expect("nobody else has them")
}

#[cold]
fn copied<T: Clone>(items: &[T]) -> Shared<[T]> {
    COPIED_BYTES.set(COPIED_BYTES.get().saturating_add(size_of_val(items)));
    items.to_vec().into()
}

thread_local! {
    static COPIED_BYTES: Cell<usize> = const { Cell::new(0) };
}

/// The bytes of arrays' pages that this thread has copied since the last call, because a clone shared them.
pub fn take_copied_bytes() -> usize {
    COPIED_BYTES.take()
}

//! The records that have one word, tag or vector.

use roaring::RoaringBitmap;

/// What a set of several records takes beside two bytes for each.
const SET_BYTES: usize = 96;

/// Most words, most vectors, and all tags that identify something, are in one record.
#[derive(Default)]
pub(crate) enum Ids {
    #[default]
    None,
    One(u32),
    Many(Box<RoaringBitmap>),
}

impl Ids {
    /// Adds a record that it does not have. Returns the bytes that it takes more.
    pub(crate) fn insert(&mut self, id: u32) -> usize {
        match self {
            Ids::None => *self = Ids::One(id),
            Ids::One(first) => {
                *self = Ids::Many(Box::new([*first, id].into()));
                return SET_BYTES + size_of::<u16>();
            }
            Ids::Many(ids) => drop(ids.insert(id)),
        }
        size_of::<u16>()
    }

    /// Removes a record that it has. Returns the bytes that it takes less.
    pub(crate) fn remove(&mut self, id: u32) -> usize {
        if let Ids::Many(ids) = self {
            ids.remove(id);
            if let Some(last) = ids.min().filter(|first| ids.max() == Some(*first)) {
                *self = Ids::One(last);
                return SET_BYTES + size_of::<u16>();
            }
        } else {
            *self = Ids::None;
        }
        size_of::<u16>()
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, Ids::None)
    }

    /// Whether it has any of these; `None`: of all.
    #[inline]
    pub(crate) fn has_any(&self, among: Option<&RoaringBitmap>) -> bool {
        match self {
            Ids::None => false,
            Ids::One(id) => among.is_none_or(|among| among.contains(*id)),
            Ids::Many(ids) => among.is_none_or(|among| !ids.is_disjoint(among)),
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = u32> {
        let (one, many) = match self {
            Ids::None => (None, None),
            Ids::One(id) => (Some(*id), None),
            Ids::Many(ids) => (None, Some(&**ids)),
        };
        one.into_iter().chain(many.into_iter().flatten())
    }
}

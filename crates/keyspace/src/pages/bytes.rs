//! A string of bytes whose clone takes constant time.

use std::cmp::Ordering;
use std::ops::Deref;

use super::{COUNT_BYTES, Shared, unshared};
use crate::size_class::size_class;

/// The longest string without an allocation: what fits beside a tag and a length into three words.
const INLINE_BYTES_MAX: usize = 22;

/// See the module's documentation.
#[derive(Clone, Debug)]
pub(crate) struct SharedBytes(Form);

#[derive(Clone, Debug)]
enum Form {
    Inline { len: u8, bytes: [u8; INLINE_BYTES_MAX] },
    Heap(Shared<[u8]>),
}

impl SharedBytes {
    /// Copies the parts, one after the other.
    #[inline]
    pub(crate) fn concat<const N: usize>(parts: [&[u8]; N]) -> SharedBytes {
        let len: usize = parts.iter().map(|part| part.len()).sum();
        let fill = |mut rest: &mut [u8]| {
            for part in parts {
                let place;
                (place, rest) = rest.split_at_mut(part.len());
                place.copy_from_slice(part);
            }
        };
        if len <= INLINE_BYTES_MAX {
            let mut bytes = [0; INLINE_BYTES_MAX];
            fill(&mut bytes);
            return SharedBytes(Form::Inline { len: len as u8, bytes });
        }
        let mut bytes: Shared<[u8]> = std::iter::repeat_n(0, len).collect();
        fill(unshared(&mut bytes));
        SharedBytes(Form::Heap(bytes))
    }

    /// The bytes for changes in place; `None` if a clone shares them.
    pub(crate) fn get_mut(&mut self) -> Option<&mut [u8]> {
        match &mut self.0 {
            Form::Inline { len, bytes } => Some(&mut bytes[..usize::from(*len)]),
            Form::Heap(bytes) => Shared::get_mut(bytes),
        }
    }

    /// Bytes of its allocation, if it has one.
    pub(crate) fn heap_bytes(&self) -> usize {
        match &self.0 {
            Form::Inline { .. } => 0,
            Form::Heap(bytes) => size_class(COUNT_BYTES + bytes.len()),
        }
    }
}

impl From<&[u8]> for SharedBytes {
    #[inline]
    fn from(bytes: &[u8]) -> SharedBytes {
        match bytes.len() {
            0..=INLINE_BYTES_MAX => SharedBytes::concat([bytes]),
            _ => SharedBytes(Form::Heap(bytes.into())),
        }
    }
}

impl Deref for SharedBytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Form::Inline { len, bytes } => &bytes[..usize::from(*len)],
            Form::Heap(bytes) => bytes,
        }
    }
}

impl std::borrow::Borrow<[u8]> for SharedBytes {
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl PartialEq for SharedBytes {
    fn eq(&self, other: &SharedBytes) -> bool {
        **self == **other
    }
}

impl Eq for SharedBytes {}

impl PartialOrd for SharedBytes {
    fn partial_cmp(&self, other: &SharedBytes) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for SharedBytes {
    fn cmp(&self, other: &SharedBytes) -> Ordering {
        (**self).cmp(other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_never_reaches_a_clone() {
        for len in [1, INLINE_BYTES_MAX - 1, INLINE_BYTES_MAX, 100] {
            let mut bytes = SharedBytes::concat([b"a", &vec![7; len]]);
            let clone = bytes.clone();
            bytes.get_mut().into_iter().for_each(|bytes| bytes.fill(0));
            assert_eq!(*clone, [b"a", &vec![7; len][..]].concat());
            drop(clone);
            assert!(bytes.get_mut().is_some());
        }
        assert_eq!(size_of::<SharedBytes>(), 24);
    }
}

//! The encoding of definitions, and of what nodes send to each other: numbers of variable length, and strings.

use std::sync::Arc;

use crate::error::{Error, Result};

/// What has an encoding.
pub(crate) trait Wire: Sized {
    fn put(&self, out: &mut Vec<u8>);

    /// Reads it from the start of `bytes`, and advances them.
    fn take(bytes: &mut &[u8]) -> Option<Self>;

    /// Skips it. Returns about what it would allocate beside its texts, which for short values is far more than those.
    fn weigh(bytes: &mut &[u8]) -> Option<usize> {
        Self::take(bytes).map(|_| 0)
    }
}

/// What an allocation takes beside its content.
pub(crate) const ALLOCATION_BYTES: usize = 24;

/// Values take this many times their [weight](Wire::weigh) while a reply is made of them.
pub(crate) const WEIGHTS_WITH_REPLY: usize = 3;

/// [`Wire::weigh`] for a whole encoding. Nothing if it is malformed, which its decoding will say.
pub(crate) fn weight<T: Wire>(mut bytes: &[u8]) -> usize {
    T::weigh(&mut bytes).unwrap_or(0)
}

/// [`Wire::weigh`] for the field that a function selects.
pub(crate) fn weigh_field<S, T: Wire>(_: fn(&S) -> &T, bytes: &mut &[u8]) -> Option<usize> {
    T::weigh(bytes)
}

pub(crate) fn encode(value: &impl Wire) -> Vec<u8> {
    let mut out = Vec::new();
    value.put(&mut out);
    out
}

pub(crate) fn decode<T: Wire>(mut bytes: &[u8]) -> Result<T> {
    T::take(&mut bytes).filter(|_| bytes.is_empty()).ok_or_else(Error::malformed)
}

/// Encodes the fields of a struct in the order in which they are named. A macro, so that writing and reading cannot
/// differ.
macro_rules! wire_struct {
    ($name:ident { $($field:ident),* }) => {
        impl $crate::wire::Wire for $name {
            fn put(&self, out: &mut Vec<u8>) {
                $($crate::wire::Wire::put(&self.$field, out);)*
            }

            fn take(bytes: &mut &[u8]) -> Option<$name> {
                Some($name { $($field: $crate::wire::Wire::take(bytes)?),* })
            }

            fn weigh(bytes: &mut &[u8]) -> Option<usize> {
                Some(0 $(+ $crate::wire::weigh_field(|it: &$name| &it.$field, bytes)?)*)
            }
        }
    };
}
pub(crate) use wire_struct;

impl Wire for u64 {
    fn put(&self, out: &mut Vec<u8>) {
        let mut rest = *self;
        while rest >= 0x80 {
            out.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        out.push(rest as u8);
    }

    fn take(bytes: &mut &[u8]) -> Option<u64> {
        let mut number = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let byte = *bytes.split_off_first()?;
            number |= u64::from(byte & 0x7F) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }
}

impl Wire for u32 {
    fn put(&self, out: &mut Vec<u8>) {
        u64::from(*self).put(out);
    }

    fn take(bytes: &mut &[u8]) -> Option<u32> {
        u64::take(bytes)?.try_into().ok()
    }
}

impl Wire for bool {
    fn put(&self, out: &mut Vec<u8>) {
        out.push((*self).into());
    }

    fn take(bytes: &mut &[u8]) -> Option<bool> {
        Some(*bytes.split_off_first()? != 0)
    }
}

impl Wire for f64 {
    fn put(&self, out: &mut Vec<u8>) {
        out.extend(self.to_le_bytes());
    }

    fn take(bytes: &mut &[u8]) -> Option<f64> {
        Some(f64::from_le_bytes(bytes.split_off(..8)?.try_into().ok()?))
    }
}

/// A string.
pub(crate) type Bytes = Arc<[u8]>;

impl Wire for Bytes {
    fn put(&self, out: &mut Vec<u8>) {
        (self.len() as u64).put(out);
        out.extend_from_slice(self);
    }

    fn take(bytes: &mut &[u8]) -> Option<Bytes> {
        let len = usize::try_from(u64::take(bytes)?).ok()?;
        Some(bytes.split_off(..len)?.into())
    }

    fn weigh(bytes: &mut &[u8]) -> Option<usize> {
        let len = usize::try_from(u64::take(bytes)?).ok()?;
        bytes.split_off(..len).map(|_| ALLOCATION_BYTES)
    }
}

impl<T: Wire> Wire for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.is_some().put(out);
        self.iter().for_each(|value| value.put(out));
    }

    fn take(bytes: &mut &[u8]) -> Option<Option<T>> {
        if bool::take(bytes)? { T::take(bytes).map(Some) } else { Some(None) }
    }

    fn weigh(bytes: &mut &[u8]) -> Option<usize> {
        if bool::take(bytes)? { T::weigh(bytes) } else { Some(0) }
    }
}

const RESERVED_ITEMS_MAX: usize = 1024;

impl<T: Wire> Wire for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        (self.len() as u64).put(out);
        self.iter().for_each(|item| item.put(out));
    }

    fn take(bytes: &mut &[u8]) -> Option<Vec<T>> {
        let len = usize::try_from(u64::take(bytes)?).ok()?;
        // A malformed length must not allocate much.
        let mut items = Vec::with_capacity(len.min(RESERVED_ITEMS_MAX));
        for _ in 0..len {
            items.push(T::take(bytes)?);
        }
        Some(items)
    }

    fn weigh(bytes: &mut &[u8]) -> Option<usize> {
        (0..u64::take(bytes)?).map(|_| Some(size_of::<T>() + T::weigh(bytes)?)).sum()
    }
}

impl<A: Wire, B: Wire> Wire for (A, B) {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
        self.1.put(out);
    }

    fn take(bytes: &mut &[u8]) -> Option<(A, B)> {
        Some((A::take(bytes)?, B::take(bytes)?))
    }

    fn weigh(bytes: &mut &[u8]) -> Option<usize> {
        Some(A::weigh(bytes)? + B::weigh(bytes)?)
    }
}

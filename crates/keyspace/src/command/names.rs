//! Finds commands by name: a hash table with linear probing, which ignores case and does not allocate.

/// The longest name of a command. Longer names are unknown without a lookup.
pub(super) const NAME_BYTES_MAX: usize = 32;

/// Buckets per name: three of four stay empty, so that a lookup rarely probes twice.
const BUCKETS_PER_NAME: usize = 4;

/// Positions in a list, by name. The list itself stays with the caller.
#[derive(Debug)]
pub struct NameIndex {
    /// The fingerprint and the position of a name. The number of buckets is a power of two.
    buckets: Vec<Option<(u64, u16)>>,
}

impl NameIndex {
    /// Builds the index of a list with these names, which must be unique and printable.
    pub fn new(names: &[&str]) -> NameIndex {
        let buckets = (names.len() * BUCKETS_PER_NAME).next_power_of_two();
        let mut index = NameIndex { buckets: vec![None; buckets] };
        for (position, name) in names.iter().enumerate() {
            assert!(name.len() <= NAME_BYTES_MAX, "the name {name} is too long for lookups");
            assert!(name.bytes().all(|byte| byte.is_ascii_graphic()), "{name:?} is not printable");
            let found = index.find(name.as_bytes(), |position| names[position]);
            assert!(found.is_none(), "two commands are named {name}");
            let fingerprint = fingerprint(name.as_bytes());
            let mut bucket = index.first_bucket(fingerprint);
            while index.buckets[bucket].is_some() {
                bucket = (bucket + 1) % index.buckets.len();
            }
            let position = u16::try_from(position).expect("there are a few hundred commands");
            index.buckets[bucket] = Some((fingerprint, position));
        }
        index
    }

    /// The position of a name. `name_at` returns the name at a position.
    #[inline]
    pub fn find<'a>(&self, name: &[u8], name_at: impl Fn(usize) -> &'a str) -> Option<usize> {
        if name.len() > NAME_BYTES_MAX {
            return None;
        }
        let (wanted, is_exact) = (fingerprint(name), name.len() < size_of::<u64>());
        let mut bucket = self.first_bucket(wanted);
        loop {
            let (found, position) = self.buckets[bucket]?;
            let position = usize::from(position);
            if found == wanted
                && (is_exact || name_at(position).as_bytes().eq_ignore_ascii_case(name))
            {
                return Some(position);
            }
            bucket = (bucket + 1) % self.buckets.len();
        }
    }

    /// The first bucket to probe, by Fibonacci hashing.
    #[inline]
    fn first_bucket(&self, fingerprint: u64) -> usize {
        let hash = fingerprint.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 48;
        hash as usize & (self.buckets.len() - 1)
    }
}

/// The last eight bytes of a name in lower case. A shorter name is preceded by the byte 1, which no command's name
/// contains. So a shorter name needs no further comparison.
#[inline]
fn fingerprint(name: &[u8]) -> u64 {
    name.iter().fold(1, |bytes, byte| bytes << 8 | u64::from(byte.to_ascii_lowercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_with_the_same_ending_are_told_apart() {
        let names = ["get", "rangebyscore", "zrangebyscore", "byscore", "ebyscore"];
        let index = NameIndex::new(&names);
        let find = |name: &[u8]| index.find(name, |position| names[position]);
        for (position, name) in names.iter().enumerate() {
            assert_eq!(find(name.to_uppercase().as_bytes()), Some(position));
        }
        for unknown in [&b""[..], b"\0get", b"\x01get", b"\0\0\0\0\x01get", b"xrangebyscore"] {
            assert_eq!(find(unknown), None, "{unknown:?}");
        }
    }
}

//! Prefetches the memory that the next commands will read.
//!
//! A key lookup reads memory three times, and each read depends on the previous one: the slot, a
//! line of its table, the entry. Among many keys none of them is in the CPU's cache, so a command
//! that does little else waits three times. A batch knows its keys before it runs, and so does a
//! connection that has read a pipeline; their reads are issued together, so that the waits overlap.
//! That saves a third of the time of INCR among 100,000 keys.
//!
//! Only a hint: changes nothing, and the keys need not be used.

use crate::access::KeyRef;
use crate::keyspace::Keyspace;
use crate::slot::slot_of;

/// Keys to prefetch together. The CPU has a limited number of reads in flight, so more would gain
/// nothing.
pub const PREFETCH_KEYS_MAX: usize = 16;

/// A database with fewer keys fits into the CPU's cache; prefetching would cost more than it saves.
const KEYS_MIN: usize = 8_192;

impl Keyspace {
    /// Whether prefetching pays off in this database.
    pub fn should_prefetch(&self, db: u8) -> bool {
        self.len(db) >= KEYS_MIN
    }

    /// Prefetches the memory that commands on these keys will read; only for the first
    /// [`PREFETCH_KEYS_MAX`] keys.
    pub fn prefetch(&self, keys: &[KeyRef<'_>]) {
        let mut found = [None; PREFETCH_KEYS_MAX];
        for (key_ref, found) in keys.iter().zip(&mut found) {
            if let Some(slots) = self.database(key_ref.db).slots() {
                let slot = &slots[usize::from(slot_of(key_ref.key))];
                fetch(slot);
                *found = Some((slot, self.hashed(key_ref.key).hash));
            }
        }
        for (slot, hash) in found.iter().flatten() {
            if let Some(data) = slot.data.try_lock()
                && let Some(line) = data.table().first_line(*hash)
            {
                fetch(line);
            }
        }
        for (slot, hash) in found.iter().flatten() {
            if let Some(data) = slot.data.try_lock()
                && let Some(packed) = data.table().find_in_first_line(*hash)
            {
                packed.fetch();
            }
        }
    }
}

/// Bytes of a cache line.
pub(crate) const LINE_BYTES: usize = 64;

/// Prefetches the cache line of an address without waiting for it.
#[allow(unsafe_code)]
pub(crate) fn fetch<T>(at: *const T) {
    #[cfg(target_arch = "x86_64")]
    {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        // SAFETY: a prefetch has no visible effect, and any address is valid.
        unsafe { _mm_prefetch::<_MM_HINT_T0>(at.cast()) };
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = at;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Call, Clock, NoObserver, lookup};

    #[test]
    fn prefetching_changes_nothing_and_accepts_missing_keys() {
        let keyspace = Keyspace::new(2);
        let names: Vec<String> = (0..KEYS_MIN).map(|number| format!("key:{number}")).collect();
        let clock = Clock { now_ms: 1, seed: 1 };
        for name in &names {
            let args: [&[u8]; 3] = [b"set", name.as_bytes(), b"v"];
            let calls = [Call { command: lookup(&args).unwrap(), args: &args, db: 0 }];
            keyspace.write(&calls, clock, &mut NoObserver, &mut |_| {});
        }
        assert_eq!([0, 1].map(|db| keyspace.should_prefetch(db)), [true, false]);
        let digests =
            || (0..crate::slot::SLOTS).fold(0, |all, slot| all ^ keyspace.digest(0, slot));
        let before = digests();
        let existing = names.iter().map(|name| KeyRef { db: 0, key: name.as_bytes() });
        let missing = [KeyRef { db: 1, key: b"a" }, KeyRef { db: 0, key: b"missing" }];
        let keys: Vec<KeyRef<'_>> = existing.chain(missing).collect();
        keys.chunks(PREFETCH_KEYS_MAX).for_each(|keys| keyspace.prefetch(keys));
        keyspace.prefetch(&keys);
        assert_eq!(digests(), before);
    }
}

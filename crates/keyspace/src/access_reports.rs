//! Tells the other replicas which keys are read here, so that a new leader does not evict the hot keys first.
//!
//! Reads are in no log. A read that changes a key's access data, which happens about once a second for a hot key, notes
//! the key in a table of fixed size. A note may replace another one: hot keys come again, and cold ones do not matter.
//! Keys are named by their hashes, which are the same on all replicas.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use crate::access::KeyRef;
use crate::access_data;
use crate::hashing::next_random;
use crate::keyspace::Keyspace;
use crate::slot::{SLOTS, slot_of};

/// Keys in one report: some milliseconds to collect, and half a megabyte.
const NOTES_MAX: usize = 1 << 15;

/// Marks a note, since all of its other bits may be 0.
const PRESENT: u64 = 1 << 63;

/// The access data of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AccessReport {
    /// The key's database, slot and hash.
    pub key: u64,
    /// When and how often it was accessed.
    pub access: u32,
}

/// The keys that were read since the last report.
#[derive(Default)]
pub(crate) struct AccessNotes {
    is_on: AtomicBool,
    has_notes: AtomicBool,
    notes: OnceLock<Box<[AtomicU64]>>,
}

impl Keyspace {
    /// Sets whether reads are noted for [`Keyspace::take_access_reports`].
    pub fn set_notes_access(&self, is_on: bool) {
        self.access_notes.is_on.store(is_on, Ordering::Relaxed);
    }

    #[inline]
    pub(crate) fn note_access(&self, key_ref: KeyRef<'_>, now_ms: u64) {
        if self.access_notes.is_on.load(Ordering::Relaxed) {
            self.add_note(key_ref, now_ms);
        }
    }

    fn add_note(&self, KeyRef { db, key }: KeyRef<'_>, now_ms: u64) {
        let place = u64::from(db) << 16 | u64::from(slot_of(key));
        let note = PRESENT | place << 32 | u64::from(self.hashed(key).hash);
        // With the time, so that two hot keys do not keep replacing each other.
        let index = next_random(&mut (note ^ (now_ms / 1000))) as usize % NOTES_MAX;
        let empty = || std::iter::repeat_with(AtomicU64::default).take(NOTES_MAX).collect();
        self.access_notes.notes.get_or_init(empty)[index].store(note, Ordering::Relaxed);
        self.access_notes.has_notes.store(true, Ordering::Relaxed);
    }

    /// The access data of keys that were read since the last call.
    pub fn take_access_reports(&self) -> Vec<AccessReport> {
        let has_notes = self.access_notes.has_notes.swap(false, Ordering::Relaxed);
        let Some(notes) = self.access_notes.notes.get().filter(|_| has_notes) else {
            return Vec::new();
        };
        let keys = notes.iter().map(|note| note.swap(0, Ordering::Relaxed)).filter(|key| *key != 0);
        let report = |key| {
            let access = self.with_access(key, |access| access.load(Ordering::Relaxed))?;
            Some(AccessReport { key, access })
        };
        keys.filter_map(report).collect()
    }

    /// Adds another replica's reports to the access data here.
    pub fn add_access_reports(&self, reports: impl Iterator<Item = AccessReport>, now_ms: u64) {
        for report in reports.take(NOTES_MAX) {
            self.with_access(report.key, |access| {
                access_data::merge(access, report.access, now_ms)
            });
        }
    }

    /// Uses the access data of a noted key, if there is such a key.
    fn with_access<R>(&self, note: u64, work: impl FnOnce(&AtomicU32) -> R) -> Option<R> {
        let (db, slot, hash) = ((note >> 48) as u8, (note >> 32) as u16, note as u32);
        if db >= self.databases() || slot >= SLOTS {
            return None;
        }
        let data = self.lock_slot(db, slot)?;
        let (_, packed) =
            data.table().iter_from(hash).next().filter(|(found, _)| *found == hash)?;
        Some(work(packed.access()))
    }
}

#[cfg(test)]
mod tests {
    use resp::Reply;

    use super::*;
    use crate::{Call, Clock, NoObserver, lookup};

    const NOW_MS: u64 = 1_800_000_000_000;

    fn run(keyspace: &Keyspace, now_ms: u64, words: &str) -> Reply<'static> {
        let args: Vec<&[u8]> = words.split(' ').map(str::as_bytes).collect();
        let calls = [Call { command: lookup(&args).unwrap(), args: &args, db: 0 }];
        let mut answer = Reply::Null;
        let mut reply = |reply: Reply<'_>| answer = reply.into_owned();
        match calls[0].command.run.writes() {
            true => keyspace.write(&calls, Clock { now_ms, seed: 1 }, &mut NoObserver, &mut reply),
            false => _ = keyspace.read(&calls, now_ms, &mut reply),
        }
        answer
    }

    #[test]
    fn a_follower_learns_which_keys_its_leader_reads() {
        let [leader, follower] = [1, 2].map(|_| {
            let keyspace = Keyspace::new(1);
            keyspace.set_lfu(true);
            run(&keyspace, NOW_MS, "mset hot 1 cold 1");
            keyspace
        });
        leader.set_notes_access(true);
        (0..1_000).for_each(|_| drop(run(&leader, NOW_MS + 5_000, "get hot")));
        follower.add_access_reports(leader.take_access_reports().into_iter(), NOW_MS + 6_000);
        let frequency =
            |keyspace, key| run(keyspace, NOW_MS + 6_000, &format!("object freq {key}"));
        assert_eq!(frequency(&follower, "hot"), frequency(&leader, "hot"));
        assert_ne!(frequency(&follower, "hot"), frequency(&follower, "cold"));
        assert_eq!(leader.take_access_reports(), []);
    }
}

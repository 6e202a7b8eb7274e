//! Moving slots: importing them from another keyspace, and dropping them, between two entries.

use base::level;

use crate::keyspace::{Clock, Keyspace, NoObserver, Writer};
use crate::locks::{Held, Unit};
use crate::once::KEPT_REPLIES;
use crate::slot::SLOTS;
use crate::slot_data::SlotData;

impl Keyspace {
    /// Moves the keys in these slots here from `from`, replacing those that are here. They keep
    /// their encodings, and are rehashed if the seeds differ. `from` must have as many databases, and nobody else may
    /// use it.
    pub fn import_slots(&self, slots: &[u16], from: &Keyspace) {
        assert_eq!(self.databases(), from.databases(), "both keyspaces belong to the same cluster");
        let (mut writer, mut from_writer) = (self.writer(), from.writer());
        if self.level() >= level::TRANSACTIONS {
            // The keys bring their shard's time along, which may be that of a wrong clock.
            writer.time_jumps.pass(self.last_now_ms(), from.last_now_ms());
        }
        if self.hash_seed() == 0 && from.hash_seed() != 0 {
            self.init_hash_seed(&mut writer, from);
        }
        let mut tables = Vec::new();
        for db in (0..self.databases()).chain([KEPT_REPLIES]) {
            let (stored, from_stored) = (self.stored_at(db), from.stored_at(db));
            let Some(from_slots) = from.stored(from_stored).slots() else {
                continue;
            };
            for slot in slots.iter().copied().filter(|slot| *slot < SLOTS) {
                let data = from_slots[usize::from(slot)].data.lock();
                if data.table().len() == 0 {
                    continue;
                }
                let mut held = Held { unit: Unit::new(from_stored, slot), data };
                let counts = held.data.counts();
                let table = from.replace(&mut from_writer, &mut held, SlotData::default());
                drop(held);
                let taken = match self.hash_seed() == from.hash_seed() {
                    true => SlotData::with_table(table, counts),
                    false => SlotData::rehashed(table, self.hash_seed()),
                };
                let target = &self.stored(stored).slots_or_make()[usize::from(slot)];
                let mut held = Held { unit: Unit::new(stored, slot), data: target.data.lock() };
                tables.push(self.replace(&mut writer, &mut held, taken));
            }
        }
        self.advance(from.last_now_ms());
        writer.time_jumps.lose_tokens(from_writer.time_jumps.tokens_lost_ms);
        self.discards().slots(tables);
    }

    /// Sets the hash seed as the first write does. Otherwise the first write would rehash the
    /// imported keys, and running SCANs would lose their position. The seed is derived from that of
    /// `from`: equal on every replica, and unknown to clients.
    fn init_hash_seed(&self, writer: &mut Writer, from: &Keyspace) {
        let clock = Clock { now_ms: from.last_now_ms(), seed: from.hash_seed() };
        self.run(writer, &[], clock, &mut NoObserver, &mut |_| {}, &mut |_, _| {});
    }

    /// Takes over the scripts of a shard whose slots arrive, and its functions and definitions if they are the `first`
    /// slots here. Later ones need not, since every shard with slots takes part in a change of those.
    pub fn adopt_catalog(&self, from: &Keyspace, first: bool) {
        self.edit_catalog(|catalog| catalog.adopt(&from.catalog(), first));
        self.follow_definitions(&mut self.writer(), false);
    }

    /// Forgets scripts, functions and definitions when the last slot has left, since this shard will miss changes.
    pub fn clear_catalog(&self) {
        self.edit_catalog(|catalog| *catalog = Default::default());
        self.follow_definitions(&mut self.writer(), false);
    }

    /// Deletes all keys in these slots. Large values are freed by another thread.
    pub fn drop_slots(&self, slots: &[u16]) {
        let mut writer = self.writer();
        let mut tables = Vec::new();
        for db in (0..self.databases()).chain([KEPT_REPLIES]) {
            let stored = self.stored_at(db);
            let Some(all_slots) = self.stored(stored).slots() else { continue };
            for slot in slots.iter().copied().filter(|slot| *slot < SLOTS) {
                let data = all_slots[usize::from(slot)].data.lock();
                if data.table().len() > 0 {
                    let mut held = Held { unit: Unit::new(stored, slot), data };
                    tables.push(self.replace(&mut writer, &mut held, SlotData::default()));
                }
            }
        }
        drop(writer);
        self.discards().slots(tables);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::slot::slot_of;
    use crate::{Call, lookup};

    fn set(keyspace: &Keyspace, key: &[u8], seed: u64) {
        let args: [&[u8]; 3] = [b"set", key, b"v"];
        let calls = [Call { command: lookup(&args).unwrap(), args: &args, db: 0 }];
        keyspace.write(&calls, Clock { now_ms: 1, seed }, &mut NoObserver, &mut |_| {});
    }

    #[test]
    fn the_first_write_does_not_rehash_imported_slots() {
        let imported = || {
            let (source, target) = (Keyspace::new(1), Keyspace::new(1));
            set(&source, b"a", 7);
            target.import_slots(&[slot_of(b"a")], &source);
            target
        };
        let (target, replica) = (imported(), imported());
        let seed = target.hash_seed();
        assert_ne!(seed, 0);
        assert_eq!(replica.hash_seed(), seed);
        set(&target, b"b", 8);
        assert_eq!(target.hash_seed(), seed);
        assert_eq!(target.len(0), 2);
    }
}

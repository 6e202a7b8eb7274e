//! Evicts keys at `maxmemory`. The leader starts a batch with the deletion of the keys that the
//! policy chooses, so that every replica deletes the same keys at the same place in the log.
//!
//! The size of a batch's changes is known only after it has run. So memory may exceed the limit by the requests of the
//! batches in flight, a few megabytes. Commands that store more than their requests are counted by apply, which refuses
//! them once the room is used up ([`growth_limits`]). Search indexes grow after their writes, so the leader also checks
//! the limit while no client writes ([`must_evict`]).

use base::level;
use keyspace::entry::{EntryWriter, GrowthLimits};
use keyspace::{Keyspace, Shortage};

use base::long_work;
use settings::Settings;

/// Evicts another thousandth of the limit, so that not every batch has to evict.
const EXTRA_ONE_IN: u64 = 1_000;

/// Keys that an entry may evict even if the batch adds little, as after a cut of `maxmemory`: some
/// ten milliseconds of work.
const KEYS_MIN: usize = 5_000;

/// Upper limit of keys that an entry evicts: some hundred milliseconds of work, like a command that
/// needs that much memory.
const KEYS_MAX: usize = 100_000;

/// One key may be evicted for each so many bytes that a batch adds. Hardly any key is written with
/// fewer bytes, so a batch can evict as many keys as it adds, and memory does not grow.
const BYTES_PER_KEY: usize = 10;

/// Keys deleted by one command, which locks all of their slots. Takes well under a millisecond.
const KEYS_PER_COMMAND: usize = 1_000;

/// With more room than this on every machine, only `maxmemory` limits what one entry may add.
const AMPLE_BYTES: usize = 1 << 30;

/// The input of the decision.
pub(crate) struct Evictor<'a> {
    /// The data.
    pub keyspace: &'a Keyspace,
    /// The limit and the policy.
    pub settings: &'a Settings,
    /// The leader's clock.
    pub now_ms: u64,
    /// The seed for random choices.
    pub seed: u64,
    /// The sum of [`Evictions::excess_bytes`] of the entries in flight. The data still contain these bytes, and each
    /// further entry would evict for them again.
    pub excess_in_flight_bytes: usize,
}

/// The evictions of one entry.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Evictions {
    /// The number of their records.
    pub records: usize,
    /// What they are meant to free beyond the room for the entry's own writes.
    pub excess_bytes: usize,
}

impl Evictor<'_> {
    /// Writes the deletion of enough keys to `writer` for `coming` more bytes to fit. `may_evict`: whether a slot's
    /// keys can be evicted.
    pub(crate) fn make_room(
        &self,
        coming: usize,
        may_evict: &dyn Fn(u16) -> bool,
        is_locked: &dyn Fn(&[u8]) -> bool,
        writer: &mut EntryWriter,
    ) -> Evictions {
        let limit = self.settings.maxmemory_bytes();
        if limit == 0 {
            return Evictions::default();
        }
        let Some(eviction) = self.settings.eviction() else { return Evictions::default() };
        let staying = self.keyspace.data_bytes().saturating_sub(self.excess_in_flight_bytes);
        let wanted = (staying + coming) as u64;
        if wanted <= limit {
            return Evictions::default();
        }
        let bytes = usize::try_from(wanted - limit + limit / EXTRA_ONE_IN).unwrap_or(usize::MAX);
        let most = (coming / BYTES_PER_KEY).clamp(KEYS_MIN, KEYS_MAX);
        let victims = long_work::run(|| {
            self.keyspace.victims(eviction, bytes, most, self.now_ms, self.seed, may_evict)
        });
        let victims: Vec<&(u8, Vec<u8>)> =
            victims.iter().filter(|(_, key)| !is_locked(key)).collect();
        // A write in flight may remove a key's expiry. A volatile policy then has to keep the key.
        let name: &[u8] = match eviction.volatile_only {
            true => b"ringfort.evict-volatile",
            false => b"ringfort.evict",
        };
        let mut records = 0;
        let by_db = victims.chunk_by(|(a, _), (b, _)| a == b);
        for keys in by_db.flat_map(|of_one_db| of_one_db.chunks(KEYS_PER_COMMAND)) {
            let mut args = vec![name];
            args.extend(keys.iter().map(|(_, key)| &key[..]));
            writer.command(keys[0].0, &args);
            records += 1;
        }
        let excess_bytes = if records > 0 { bytes.saturating_sub(coming) } else { 0 };
        Evictions { records, excess_bytes }
    }
}

/// Whether a shard's data exceed `maxmemory`, and keys may be evicted.
pub(crate) fn must_evict(settings: &Settings, keyspace: &Keyspace) -> bool {
    let limit = settings.maxmemory_bytes();
    limit > 0
        && keyspace.data_bytes() as u64 > limit
        && settings.eviction().is_some_and(|eviction| keyspace.can_evict(eviction))
}

/// Why a shard refuses the writes that add data, if it does.
#[inline]
pub(crate) fn shortage(settings: &Settings, keyspace: &Keyspace) -> Option<Shortage> {
    if keyspace.reserve_bytes() == Some(0) {
        Some(Shortage::Reserve)
    } else if keyspace.is_disk_full() {
        Some(Shortage::Disk)
    } else {
        is_full(settings, keyspace, 0).then_some(Shortage::Memory)
    }
}

/// Whether a shard's data and another `extra_bytes` exceed `maxmemory`, and nothing may be evicted. Or one of its
/// machines is full.
pub(crate) fn is_full(settings: &Settings, keyspace: &Keyspace, extra_bytes: usize) -> bool {
    let limit = settings.maxmemory_bytes();
    let is_beyond_limit = limit > 0
        && (keyspace.lasting_bytes() + extra_bytes) as u64 > limit
        && !settings.eviction().is_some_and(|eviction| keyspace.can_evict(eviction));
    is_beyond_limit || keyspace.is_memory_full()
}

/// How many bytes may be added until the next chance to evict; negative if the data are too large, `None` without a
/// limit.
pub(crate) fn room_bytes(settings: &Settings, keyspace: &Keyspace) -> Option<i64> {
    let of_setting = |limit| match settings.eviction().is_some_and(|it| keyspace.can_evict(it)) {
        true => limit,
        false => limit - keyspace.lasting_bytes() as i64,
    };
    let limit = i64::try_from(settings.maxmemory_bytes()).ok().filter(|limit| *limit > 0);
    let of_machines = Some(keyspace.draft_bytes_max()).filter(|bytes| *bytes < AMPLE_BYTES);
    limit.map(of_setting).into_iter().chain(of_machines.map(|bytes| bytes as i64)).min()
}

/// The limits of [`Keyspace::growth`] for the next entry.
pub(crate) fn growth_limits(settings: &Settings, keyspace: &Keyspace) -> GrowthLimits {
    let (growth, level) = (keyspace.growth(), keyspace.level());
    let room = room_bytes(settings, keyspace).filter(|_| level >= level::TRANSACTIONS);
    GrowthLimits {
        max: room.map(|room| growth.saturating_add(room)),
        ceiling: (level >= level::HEALTH).then(|| growth.saturating_add(keyspace.ceiling_bytes())),
    }
}

#[cfg(test)]
mod tests {
    use keyspace::entry::Record;
    use keyspace::{Call, Clock, NoObserver};

    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    /// A keyspace with this many keys that have an expiry.
    fn volatile_keys(count: usize) -> Keyspace {
        let keyspace = Keyspace::new(1);
        for number in 0..count {
            let key = format!("key:{number}");
            let args: [&[u8]; 5] = [b"set", key.as_bytes(), b"v", b"ex", b"1000"];
            let calls = [Call { command: keyspace::lookup(&args).unwrap(), args: &args, db: 0 }];
            keyspace.write(&calls, Clock { now_ms: NOW_MS, seed: 1 }, &mut NoObserver, &mut |_| {});
        }
        keyspace
    }

    /// The commands that make room for `coming` bytes when memory is full, each with its number of
    /// keys.
    fn evictions(keyspace: &Keyspace, policy: &str, coming: usize) -> Vec<(String, usize)> {
        let settings = Settings::default();
        settings.set("maxmemory", &keyspace.memory_bytes().to_string()).unwrap();
        settings.set("maxmemory-policy", policy).unwrap();
        let settings = &settings;
        let evictor =
            Evictor { keyspace, settings, now_ms: NOW_MS, seed: 1, excess_in_flight_bytes: 0 };
        let mut writer = EntryWriter::default();
        let evictions = evictor.make_room(coming, &|_| true, &|_| false, &mut writer);
        assert_eq!(evictions.records, writer.records());
        let (mut records, mut commands) = (writer.reader(), Vec::new());
        while let Some(Record::Command { args, .. }) = records.next_record().unwrap() {
            commands.push((String::from_utf8_lossy(args[0]).into(), args.len() - 1));
        }
        commands
    }

    #[test]
    fn a_batch_makes_room_for_all_that_it_brings() {
        let keyspace = volatile_keys(20_000);
        for (policy, name) in
            [("allkeys-lru", "ringfort.evict"), ("volatile-lru", "ringfort.evict-volatile")]
        {
            let commands = evictions(&keyspace, policy, 640_000);
            assert!(commands.iter().all(|(by, keys)| by == name && *keys <= KEYS_PER_COMMAND));
            let keys: usize = commands.iter().map(|(_, keys)| keys).sum();
            assert!((8_000..13_000).contains(&keys), "{keys} keys of some 64 bytes go");
        }
    }
}

//! The data that commands access, as far as their arguments tell: what has to be locked for them.

use crate::command::{Args, Coverage, Flags, Group, Keys, Run, lookup};
use crate::entry::{Record, RecordReader};
use crate::generic::has_key_patterns;
use crate::hashing::hash;
use crate::importing::position_record;
use crate::keyspace::Call;
use crate::once::{inner_command, kept_reply_name};
use crate::slot::slot_of;
use crate::unit::DIGEST_SEED;

/// Stands for a key's name in all databases: its slot, and 48 bits of a hash. Keys with the same id share a lock, which
/// only makes one wait for the other. Nodes send ids to each other, so this is a format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyId(pub u64);

impl KeyId {
    const HASH_BITS: u32 = 48;

    /// The id of a key.
    pub fn of(key: &[u8]) -> KeyId {
        let hashed = hash(DIGEST_SEED, key) >> (u64::BITS - KeyId::HASH_BITS);
        KeyId(u64::from(slot_of(key)) << KeyId::HASH_BITS | hashed)
    }

    /// A shorter hash of a key in one database, which stays within a process.
    pub fn fingerprint(db: u8, key: &[u8]) -> u32 {
        hash(DIGEST_SEED ^ u64::from(db), key) as u32
    }

    /// The key's slot.
    pub fn slot(self) -> u16 {
        (self.0 >> KeyId::HASH_BITS) as u16
    }
}

/// See the module's documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reach {
    /// The keys that the commands name. Ascending and distinct after [`Reach::sorted`].
    pub keys: Vec<KeyId>,
    /// A command covers whole databases, or the scripts and functions.
    pub is_all: bool,
    /// A command reads keys that only the data name (SORT ... BY).
    pub has_patterns: bool,
}

impl Reach {
    /// What some records reach, their watched keys included.
    pub fn of_records(records: RecordReader<'_>) -> Reach {
        let mut reach = Reach::default();
        reach.add_records(records);
        reach.sorted()
    }

    /// Adds records.
    pub fn add_records(&mut self, mut records: RecordReader<'_>) {
        while let Ok(Some(record)) = records.next_record() {
            if let Record::Transaction { watched, .. } = &record {
                self.keys.extend(watched.iter().map(|(_, key)| KeyId::of(key)));
            }
            record.each_command(&mut |_, args| self.add_command(args));
        }
    }

    /// Adds a command.
    pub fn add_command(&mut self, args: Args<'_>) {
        let Some(command) = lookup(args).filter(|command| command.spec.accepts(args.len())) else {
            return;
        };
        let spec = &command.spec;
        // Malformed key arguments name no key, and the reply will be an error.
        let _ = spec.key_indexes(args, &mut |index| self.keys.push(KeyId::of(args[index])));
        self.has_patterns |= has_key_patterns(&Call { command, args, db: 0 });
        self.keys.extend(position_record(spec, args).map(|name| KeyId::of(&name)));
        if let Some(inner) = inner_command(spec, args) {
            self.keys.push(KeyId::of(&kept_reply_name(args[1], args[2])));
            if lookup(inner).is_some_and(|inner| !inner.spec.flags.has(Flags::RUNS_COMMAND)) {
                self.add_command(inner);
            }
        }
        // A shard may cache a script at any time, since the others ask for one that they lack.
        let changes_catalog = match (spec.coverage, command.run) {
            (Coverage::Scripts, Run::Draft(_)) => {
                spec.flags.has(Flags::WRITE) || spec.flags.has(Flags::FORGETS_SCRIPTS)
            }
            _ => false,
        };
        let changes_shard = command.run.writes()
            && matches!(spec.keys, Keys::None)
            && !spec.flags.has(Flags::CHANGES_NO_DATA)
            && !spec.flags.has(Flags::CACHES_SCRIPT);
        let is_search = spec.group == Group::Search && matches!(command.run, Run::Draft(_));
        self.is_all |=
            spec.flags.has(Flags::KEYLESS_DATA) || is_search || changes_catalog || changes_shard;
    }

    /// Adds what another one reaches.
    pub fn add(&mut self, other: &Reach) {
        self.keys.extend(&other.keys);
        self.is_all |= other.is_all;
        self.has_patterns |= other.has_patterns;
    }

    /// The same with its keys in order.
    #[must_use]
    pub fn sorted(mut self) -> Reach {
        self.keys.sort_unstable();
        self.keys.dedup();
        self
    }

    /// Whether its keys are in several slots.
    pub fn has_several_slots(&self) -> bool {
        self.keys.windows(2).any(|pair| pair[0].slot() != pair[1].slot())
    }
}

//! The commands that give a key the value that it has here.

use super::repeat::{Commands, command};
use crate::access::Found;
use crate::hash::{self, Hash, HashRef};
use crate::rdb::{self, RdbTarget};

/// What a Redis has to know to follow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Needs {
    /// Hashes with fields that expire: Redis 7.4 or Valkey 9.0.
    pub field_expiries: bool,
    /// The types that Redis has in modules.
    pub modules: bool,
}

impl Needs {
    /// What these commands need, going by their names.
    pub(super) fn of(commands: &Commands) -> Needs {
        let mut names = commands.iter().filter_map(|args| args.first());
        Needs {
            field_expiries: names.clone().any(|name| name == b"HPEXPIREAT" || name == b"HPERSIST"),
            modules: names.any(|name| name.contains(&b'.')),
        }
    }

    pub(super) fn add(&mut self, other: Needs) {
        self.field_expiries |= other.field_expiries;
        self.modules |= other.modules;
    }

    /// Whether they have something in common.
    pub fn overlaps(self, other: Needs) -> bool {
        (self.field_expiries && other.field_expiries) || (self.modules && other.modules)
    }

    /// Everything else.
    pub fn complement(self) -> Needs {
        Needs { field_expiries: !self.field_expiries, modules: !self.modules }
    }
}

/// What a follower has to know for a value, as far as that shows without reading all of it.
pub(super) fn needs(found: &Found<'_>) -> Needs {
    Needs {
        field_expiries: found.data::<Hash>().is_ok_and(|hash| hash.next_expiry_ms().is_some()),
        modules: found.kind().is_of_module(),
    }
}

/// The commands that give `key` its value, or delete it.
pub(super) fn commands(found: Option<Found<'_>>, key: &[u8], now_ms: u64) -> Commands {
    let Some(found) = found else { return vec![command(&[b"DEL", key])] };
    let expires_at_ms = found.expires_at_ms();
    let time = expires_at_ms.unwrap_or(0).to_string();
    if let Ok(value) = found.string() {
        let value = value.to_bytes();
        return vec![match expires_at_ms {
            Some(_) => command(&[b"SET", key, &value, b"PXAT", time.as_bytes()]),
            None => command(&[b"SET", key, &value]),
        }];
    }
    // Redis and Valkey store fields that expire in different forms, but have the same commands.
    if let Ok(timed @ HashRef::Timed(_)) = found.data::<Hash>() {
        let mut commands = vec![command(&[b"DEL", key])];
        if timed.len(now_ms) > 0 {
            let names = timed.iter(now_ms).map(|(name, _)| name.to_bytes());
            commands.extend(hash::repeat::fields_of(Some(timed), key, names, now_ms));
            commands.extend(expires_at_ms.map(|_| command(&[b"PEXPIREAT", key, time.as_bytes()])));
        }
        return commands;
    }
    let payload = rdb::dump_for(&found, RdbTarget::default());
    let payload = payload.expect("only hashes with expiring fields need more than this target has");
    vec![command(&[b"RESTORE", key, time.as_bytes(), &payload, b"REPLACE", b"ABSTTL"])]
}

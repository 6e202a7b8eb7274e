//! Dirty keys: those whose copy differs from the source. They are part of the import's state, so they survive a
//! restart.
//!
//! This is the only definition of "the cluster has everything". A command that the cluster cannot repeat exactly makes
//! its keys dirty, and so does any later command that combines them with others. Dirty keys are copied from the source
//! again.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// Limits of the recorded key names, since the state is written to the cluster's log every second. Beyond them, only a
/// comparison of all keys finds the differences.
const NAMES_MAX: usize = 2_000;
const NAMES_BYTES_MAX: usize = 64 << 10;
/// Length at which a reason is cut.
const WHY_CHARS_MAX: usize = 100;

/// A key with its database.
pub(super) type Key = (u8, Vec<u8>);

/// The dirty keys of one master, and anything else that was not imported.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DirtySet {
    /// With the reason why the cluster has refused a copy; `None`: it is still to be copied.
    #[serde(with = "pairs")]
    keys: BTreeMap<Key, Option<String>>,
    /// Messages about skipped data other than keys.
    others: BTreeSet<String>,
    /// More keys may differ than are named.
    pub(super) has_unnamed: bool,
    name_bytes: usize,
}

impl DirtySet {
    /// Marks a key for copying. A refused key stays refused.
    pub(super) fn mark(&mut self, key: Key) {
        self.entry(key);
    }

    /// Records that the cluster refuses a key.
    pub(super) fn refuse(&mut self, key: Key, why: &str) {
        let why: String = why.chars().take(WHY_CHARS_MAX).collect();
        match self.entry(key) {
            Some(refusal) => *refusal = Some(why),
            None => self.leave_out(format!("more keys than can be named: {why}")),
        }
    }

    /// Clears a dirty key's refusal, so that it is copied again.
    pub(super) fn retry(&mut self, key: &Key) {
        self.keys.get_mut(key).map(Option::take);
    }

    /// Records that a key equals the source's again.
    pub(super) fn mark_clean(&mut self, key: &Key) {
        self.name_bytes -= self.keys.remove(key).map_or(0, |_| key.1.len());
    }

    /// Records skipped data other than a key.
    pub(super) fn leave_out(&mut self, what: String) {
        if self.others.len() < NAMES_MAX {
            self.others.insert(what);
        }
    }

    /// A new snapshot brings everything again. `is_emptied`: and the keys before it are deleted.
    pub(super) fn begin_snapshot(&mut self, is_emptied: bool) {
        self.others.clear();
        self.keys.values_mut().for_each(|refusal| *refusal = None);
        if is_emptied {
            *self = DirtySet::default();
        }
    }

    pub(super) fn has(&self, key: &Key) -> bool {
        self.keys.contains_key(key)
    }

    pub(super) fn has_keys(&self) -> bool {
        !self.keys.is_empty()
    }

    /// The keys that are still to be copied, or all.
    pub(super) fn keys(&self, also_refused: bool) -> impl Iterator<Item = &Key> {
        self.keys
            .iter()
            .filter(move |(_, refusal)| also_refused || refusal.is_none())
            .map(|(key, _)| key)
    }

    /// A sentence for everything that cannot be copied.
    pub(super) fn missing(&self) -> impl Iterator<Item = String> {
        let refused = self.keys.iter().filter_map(|((database, key), why)| {
            Some(format!(
                "key \"{}\" of database {database}: {}",
                key.escape_ascii(),
                why.as_ref()?
            ))
        });
        refused.chain(self.others.iter().cloned())
    }

    fn entry(&mut self, key: Key) -> Option<&mut Option<String>> {
        if !self.has(&key) {
            if self.keys.len() >= NAMES_MAX || self.name_bytes + key.1.len() > NAMES_BYTES_MAX {
                self.has_unnamed = true;
                return None;
            }
            self.name_bytes += key.1.len();
        }
        Some(self.keys.entry(key).or_default())
    }
}

/// The keys as a list, with a character for each byte of a name.
mod pairs {
    use serde::{Deserialize, Deserializer, Serializer};

    type Keys = std::collections::BTreeMap<super::Key, Option<String>>;

    pub(super) fn serialize<S: Serializer>(keys: &Keys, out: S) -> Result<S::Ok, S::Error> {
        let text = |name: &[u8]| name.iter().copied().map(char::from).collect::<String>();
        out.collect_seq(keys.iter().map(|((database, name), why)| (database, text(name), why)))
    }

    pub(super) fn deserialize<'d, D: Deserializer<'d>>(input: D) -> Result<Keys, D::Error> {
        let stored = Vec::<(u8, String, Option<String>)>::deserialize(input)?.into_iter();
        Ok(stored
            .map(|(database, name, why)| {
                ((database, name.chars().map(|one| one as u8).collect()), why)
            })
            .collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_name_is_kept_and_too_many_are_not_forgotten() {
        let mut dirty = DirtySet::default();
        dirty.refuse((3, vec![0, 0xff]), "no such type");
        (0..NAMES_MAX).for_each(|number| dirty.mark((0, number.to_string().into_bytes())));
        let read: DirtySet = serde_json::from_slice(&serde_json::to_vec(&dirty).unwrap()).unwrap();
        assert!(read == dirty && read.has_unnamed);
        assert_eq!(
            Vec::from_iter(read.missing()),
            [r#"key "\x00\xff" of database 3: no such type"#]
        );
    }
}

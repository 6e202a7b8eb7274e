//! What the cluster does not have as the source has it. Part of the notes, so that no run forgets it.
//!
//! This is the only definition of "the cluster has everything". A command that the cluster cannot repeat exactly makes its
//! keys unsettled, and so does any later command that combines them with others. They are then copied from the source.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// Names that are recorded, and their bytes. The notes go through the cluster's log every second. With more, a comparison
/// of all keys has to find them.
const NAMES_MAX: usize = 2_000;
const NAMES_BYTES_MAX: usize = 64 << 10;
/// Length at which a reason is cut.
const WHY_CHARS_MAX: usize = 100;

/// A key with its database.
pub(super) type Key = (u8, Vec<u8>);

/// See the module's documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Unsettled {
    /// With the reason why the cluster has refused a copy; `None`: it is still to be copied.
    #[serde(with = "pairs")]
    keys: BTreeMap<Key, Option<String>>,
    /// Sentences about what is no key, and was left out.
    others: BTreeSet<String>,
    /// More keys may differ than are named.
    pub(super) has_unnamed: bool,
    name_bytes: usize,
}

impl Unsettled {
    /// Notes that a key has to be copied. One that was refused stays so.
    pub(super) fn mark(&mut self, key: Key) {
        self.entry(key);
    }

    /// Notes that the cluster cannot have a key.
    pub(super) fn refuse(&mut self, key: Key, why: &str) {
        let why: String = why.chars().take(WHY_CHARS_MAX).collect();
        match self.entry(key) {
            Some(refusal) => *refusal = Some(why),
            None => self.leave_out(format!("more keys than can be named: {why}")),
        }
    }

    /// Notes that a key is worth another attempt, if it is unsettled.
    pub(super) fn retry(&mut self, key: &Key) {
        self.keys.get_mut(key).map(Option::take);
    }

    /// Notes that the cluster has the source's key.
    pub(super) fn settle(&mut self, key: &Key) {
        self.name_bytes -= self.keys.remove(key).map_or(0, |_| key.1.len());
    }

    /// Notes something else that was left out.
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
            *self = Unsettled::default();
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
        let mut unsettled = Unsettled::default();
        unsettled.refuse((3, vec![0, 0xff]), "no such type");
        (0..NAMES_MAX).for_each(|number| unsettled.mark((0, number.to_string().into_bytes())));
        let read: Unsettled =
            serde_json::from_slice(&serde_json::to_vec(&unsettled).unwrap()).unwrap();
        assert!(read == unsettled && read.has_unnamed);
        assert_eq!(
            Vec::from_iter(read.missing()),
            [r#"key "\x00\xff" of database 3: no such type"#]
        );
    }
}

//! The settings that belong to the cluster, as the meta group stores them: names with values that are opaque here.
//! Decision 0036.
//!
//! They come from CONFIG SET, and from the nodes' files. A file counts when it *changes*: so a rolling restart with new
//! files changes the cluster, and a node that returns with its old file, or joins without the setting, changes nothing.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// Values by name.
pub type Values = BTreeMap<String, Arc<[u8]>>;

/// See the module's documentation.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SharedSettings {
    /// Increases with every change.
    pub version: u64,
    /// The values in force. Without one, each node has its own.
    pub values: Values,
    /// By node: the digests of the values in its file when it last started. A file that never had one is absent.
    pub files: BTreeMap<u64, BTreeMap<String, u64>>,
}

impl fmt::Debug for SharedSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Never the values: one of them has digests of passwords.
        write!(f, "settings {} ({:?})", self.version, self.values.keys())
    }
}

impl SharedSettings {
    /// Whether both have the same content, whatever their versions.
    pub fn says(&self, other: &SharedSettings) -> bool {
        self.values == other.values && self.files == other.files
    }

    /// The settings after a node has started with a file. The first time that it names a value which the cluster has
    /// already, `prevails` decides by the name, the node's value and the cluster's.
    pub fn with_file(
        &self,
        node: u64,
        file: &Values,
        prevails: impl Fn(&str, &[u8], &[u8]) -> bool,
    ) -> SharedSettings {
        let mut next = self.clone();
        let before = next.files.remove(&node);
        for (name, value) in file {
            let counts = match (&before, next.values.get(name)) {
                (Some(before), _) => before.get(name) != Some(&digest(value)),
                (None, Some(in_force)) => prevails(name, value, in_force),
                (None, None) => true,
            };
            if counts {
                next.values.insert(name.clone(), value.clone());
            }
        }
        // One file that has lost a line does not open the cluster, or lift its limit. Nor does it undo CONFIG SET.
        for (name, had) in before.iter().flatten().filter(|(name, _)| !file.contains_key(*name)) {
            let is_in_force = next.values.get(name).is_some_and(|value| digest(value) == *had);
            if is_in_force && !next.files.values().any(|other| other.contains_key(name)) {
                next.values.remove(name);
            }
        }
        if before.is_some() || !file.is_empty() {
            next.files.insert(
                node,
                file.iter().map(|(name, value)| (name.clone(), digest(value))).collect(),
            );
        }
        next
    }
}

/// FNV-1a, which is short to write and the same in every version.
fn digest(value: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01B3);
    value.iter().fold(0xCBF2_9CE4_8422_2325, step)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn started(settings: &SharedSettings, node: u64, limit: Option<&str>) -> SharedSettings {
        let file = limit.map(|limit| ("limit".to_owned(), limit.as_bytes().into()));
        settings.with_file(node, &file.into_iter().collect(), |_, _, _| false)
    }

    fn limit(settings: &SharedSettings) -> Option<&[u8]> {
        settings.values.get("limit").map(|value| &value[..])
    }

    #[test]
    fn only_a_changed_file_changes_the_cluster() {
        let formed = started(&started(&SharedSettings::default(), 1, Some("1")), 2, Some("1"));
        assert!(started(&formed, 3, None).says(&formed), "a node joins without the setting");
        assert_eq!(
            limit(&started(&formed, 3, Some("9"))),
            Some(&b"1"[..]),
            "or with another value"
        );
        let changed = started(&formed, 1, Some("2"));
        assert_eq!(limit(&started(&changed, 2, Some("1"))), Some(&b"2"[..]), "an old file returns");
    }

    #[test]
    fn a_value_goes_with_the_last_file_that_names_it() {
        let formed = started(&started(&SharedSettings::default(), 1, Some("1")), 2, Some("1"));
        let one_left = started(&formed, 1, None);
        assert_eq!(
            (limit(&one_left), limit(&started(&one_left, 2, None))),
            (Some(&b"1"[..]), None)
        );
    }
}

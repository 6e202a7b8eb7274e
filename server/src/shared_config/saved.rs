//! What CONFIG REWRITE saves on machines, and CONFIG SET at a single Redis. `ringfort start` writes a node's file anew
//! at each start, and nodes are replaced, so the values are kept among the cluster's settings. Decision 0036.
//!
//! | name | value |
//! |---|---|
//! | `all/timeout` | saved for all nodes, also for later ones |
//! | `7/timeout` | that of node 7, which overrides it |
//! | `7/flag/timeout` | what `ringfort start --set`, or else its file, said at the last start of node 7 |
//! | `7/file` | empty: the file of node 7 has been recorded |
//!
//! Like a file, a flag counts when it changes. Nodes of 0.3.0 keep these names, and ignore them.

use std::sync::Arc;

use cluster::topology::Values;
use raft::NodeId;
use settings::Scope;
use settings::shared::{Texts, is_shared, scope_of};

/// The saved value with which a node starts.
pub(super) fn value<'a>(values: &'a Values, node: NodeId, name: &str) -> Option<&'a Arc<[u8]>> {
    values.get(&of_node(node, name)).or_else(|| values.get(&of_all(name)))
}

/// Whether a flag named the setting at the node's last start.
pub(super) fn had_flag(values: &Values, node: NodeId, name: &str) -> bool {
    values.contains_key(&of_flag(node, name))
}

/// Records the flags with which a node has started.
pub(super) fn note_flags(values: &mut Values, node: NodeId, flags: &Texts) {
    let prefix = of_flag(node, "");
    let is_dropped =
        |key: &str| key.strip_prefix(&prefix).is_some_and(|name| !flags.contains_key(name));
    let dropped: Values = values.extract_if(.., |key, _| is_dropped(key)).collect();
    for (key, flag) in dropped {
        let own = of_node(node, &key[prefix.len()..]);
        if values.get(&own) == Some(&flag) {
            values.remove(&own);
        }
    }
    for (name, text) in flags {
        let flag = Arc::<[u8]>::from(text.as_bytes());
        let before = values.insert(of_flag(node, name), flag.clone());
        if before.as_ref() != Some(&flag) && !is_shared(name) {
            values.insert(of_node(node, name), flag);
        }
    }
}

/// Records what the file of a node without a machine says. A new node's does not count against a saved value.
pub(super) fn note_file(values: &mut Values, node: NodeId, file: &Texts) {
    let (is_new, mut flags) = (!values.contains_key(&of_file(node)), file.clone());
    flags.retain(|name, _| is_common(name));
    if is_new {
        values.insert(of_file(node), Arc::default());
        values
            .extend(flags.iter().map(|(name, text)| (of_flag(node, name), text.as_bytes().into())));
    }
    note_flags(values, node, &flags);
}

/// Whether all nodes of a single Redis have the same value of a setting that the cluster does not have anyway.
pub fn is_common(name: &str) -> bool {
    matches!(scope_of(name), Some(Scope::Replicas | Scope::Access))
}

/// Saves values of one of these `nodes`. They count for all if every node has saved the same, or `is_single_redis`,
/// where CONFIG SET has changed all.
pub(super) fn save(
    values: &mut Values,
    node: NodeId,
    changed: &Texts,
    nodes: &[NodeId],
    is_single_redis: bool,
) {
    for (name, text) in changed {
        let new = Arc::<[u8]>::from(text.as_bytes());
        values.insert(of_node(node, name), new.clone());
        let is_common =
            is_single_redis || nodes.iter().all(|other| value(values, *other, name) == Some(&new));
        if is_common && scope_of(name) != Some(Scope::Node) {
            nodes.iter().for_each(|other| drop(values.remove(&of_node(*other, name))));
            values.insert(of_all(name), new);
        }
    }
}

/// Drops the values of nodes that have left.
pub(super) fn forget(values: &mut Values, has_left: impl Fn(NodeId) -> bool) {
    let node_of = |key: &str| key.split_once('/')?.0.parse().ok();
    values.retain(|key, _| !node_of(key).is_some_and(&has_left));
}

fn of_all(name: &str) -> String {
    format!("all/{name}")
}

fn of_node(node: NodeId, name: &str) -> String {
    format!("{node}/{name}")
}

fn of_file(node: NodeId) -> String {
    format!("{node}/file")
}

fn of_flag(node: NodeId, name: &str) -> String {
    format!("{node}/flag/{name}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timeout(text: &str) -> Texts {
        Texts::from([("timeout", text.to_owned())])
    }

    fn timeouts(values: &Values) -> [&str; 3] {
        [1, 2, 3].map(|node| {
            value(values, node, "timeout").map_or("", |text| str::from_utf8(text).unwrap())
        })
    }

    #[test]
    fn a_new_node_gets_what_all_others_have_saved() {
        let mut values = Values::new();
        save(&mut values, 1, &timeout("5"), &[1, 2], false);
        assert_eq!(timeouts(&values), ["5", "", ""]);
        save(&mut values, 2, &timeout("5"), &[1, 2], false);
        assert_eq!(timeouts(&values), ["5", "5", "5"]);
    }

    #[test]
    fn a_file_overrides_a_saved_value_only_when_it_changes() {
        let mut values = Values::new();
        note_file(&mut values, 1, &Texts::new());
        save(&mut values, 1, &timeout("5"), &[1], true);
        note_file(&mut values, 2, &timeout("1"));
        assert_eq!(timeouts(&values), ["5", "5", "5"]);
        note_file(&mut values, 1, &timeout("2"));
        assert_eq!(timeouts(&values), ["2", "5", "5"]);
    }

    #[test]
    fn only_a_changed_flag_overrides_a_saved_value() {
        let mut values = Values::new();
        note_flags(&mut values, 1, &timeout("1"));
        save(&mut values, 2, &timeout("5"), &[1, 2], true);
        note_flags(&mut values, 1, &timeout("1"));
        assert_eq!(timeouts(&values), ["5", "5", "5"]);
        note_flags(&mut values, 1, &timeout("2"));
        note_flags(&mut values, 2, &timeout("3"));
        assert_eq!(timeouts(&values), ["2", "3", "5"]);
        note_flags(&mut values, 1, &Texts::new());
        forget(&mut values, |node| node == 2);
        assert_eq!((timeouts(&values), values.len()), (["5", "5", "5"], 1));
    }
}

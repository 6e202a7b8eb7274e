//! Decides how the arguments resize an existing cluster.
//!
//! A cluster never shrinks without consent: users repeat the command that created it, long after it has grown.

use admin::control::ClusterChange;

use super::args::UpArgs;

/// What to do about the cluster's size.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Resize {
    /// Carry out these changes, in order. There may be none.
    Changes(Vec<ClusterChange>),
    /// The user was asked, and wants to keep the size. Has the sentence that says so.
    Declined(String),
    /// The arguments would shrink it, and nobody can be asked. Has the sentence that says so.
    Unconfirmed(String),
}

/// `size` is the recorded number of shards and replicas, and `node_counts` has the nodes of each shard: a change that
/// failed half way leaves nodes that the size does not include. `confirm` asks a question; `None`: it cannot.
pub(super) fn decide(
    size: (u32, u32),
    node_counts: &[u32],
    args: &UpArgs,
    confirm: impl FnOnce(&str) -> Option<bool>,
) -> Resize {
    let (shards, replicas) = size;
    let started = node_counts.len() as u32;
    let most = (shards.max(started), node_counts.iter().copied().fold(replicas, u32::max));
    let wanted = (args.shards.unwrap_or(most.0), args.replicas.unwrap_or(most.1));
    if !args.shrink && (wanted.0 < most.0 || wanted.1 < most.1) {
        let (now, then) = (in_words(most), in_words(wanted));
        match confirm(&format!("The cluster has {now}. Shrink it to {then}?")) {
            Some(true) => {}
            Some(false) => return Resize::Declined(format!("the cluster keeps its {now}")),
            None => {
                return Resize::Unconfirmed(format!(
                    "the cluster keeps its {now}: to shrink it to {then}, add --shrink"
                ));
            }
        }
    }
    let mut changes = Vec::new();
    let differs = |count: &u32| *count != replicas || node_counts.iter().any(|has| has != count);
    changes.extend(args.replicas.filter(differs).map(ClusterChange::Replicas));
    changes.extend(
        args.shards
            .filter(|count| *count != shards || *count != started)
            .map(ClusterChange::Shards),
    );
    Resize::Changes(changes)
}

fn in_words((shards, replicas): (u32, u32)) -> String {
    let plural = |count| if count == 1 { "" } else { "s" };
    format!("{shards} shard{} of {replicas} replica{}", plural(shards), plural(replicas))
}

#[cfg(test)]
mod tests {
    use admin::control::ClusterChange::{Replicas, Shards};

    use super::*;

    fn args(shards: Option<u32>, replicas: Option<u32>) -> UpArgs {
        UpArgs { shards, replicas, ..UpArgs::default() }
    }

    fn kept(size: &str) -> Resize {
        Resize::Declined(format!("the cluster keeps its {size}"))
    }

    #[test]
    fn the_nodes_of_a_failed_growth_can_be_removed() {
        let decided =
            |counts: &[u32], args, answer| decide((1, 3), counts, &args, |_| Some(answer));
        assert_eq!(decided(&[3, 3], args(Some(1), None), true), Resize::Changes(vec![Shards(1)]));
        assert_eq!(decided(&[3, 3], args(Some(1), None), false), kept("2 shards of 3 replicas"));
        assert_eq!(decided(&[3, 3], args(Some(2), None), false), Resize::Changes(vec![Shards(2)]));
        assert_eq!(decided(&[3, 3], args(None, None), false), Resize::Changes(vec![]));
        assert_eq!(decided(&[4], args(None, Some(3)), true), Resize::Changes(vec![Replicas(3)]));
    }

    #[test]
    fn the_first_command_again_shrinks_a_grown_cluster_only_with_consent() {
        let first = args(Some(3), Some(3));
        let shrunk = Resize::Changes(vec![Replicas(3), Shards(3)]);
        assert_eq!(decide((4, 5), &[5; 4], &first, |_| Some(true)), shrunk);
        assert_eq!(
            decide((4, 5), &[5; 4], &first, |_| Some(false)),
            kept("4 shards of 5 replicas")
        );
        let notice = "the cluster keeps its 4 shards of 5 replicas: to shrink it to 3 shards of 3 \
                      replicas, add --shrink";
        assert_eq!(decide((4, 5), &[5; 4], &first, |_| None), Resize::Unconfirmed(notice.into()));
        let declined = decide((1, 5), &[5], &first, |_| Some(false));
        assert_eq!(declined, kept("1 shard of 5 replicas"), "nor does it grow");
        let flagged = UpArgs { shrink: true, ..first };
        assert_eq!(decide((4, 5), &[5; 4], &flagged, |_| panic!("asked")), shrunk);
    }

    #[test]
    fn growing_or_keeping_the_size_asks_nothing() {
        let decided = |args| decide((3, 3), &[3; 3], &args, |_| panic!("asked"));
        assert_eq!(decided(args(None, None)), Resize::Changes(vec![]));
        assert_eq!(decided(args(Some(4), Some(3))), Resize::Changes(vec![Shards(4)]));
    }
}

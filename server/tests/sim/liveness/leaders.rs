//! Who leads which group.

use std::collections::BTreeMap;
use std::fmt;

use crate::deployment::Deployment;
use crate::net::Host;

/// For each group by its name: the term and the host of its newest leader, if it has one.
#[derive(Default, PartialEq, Eq)]
pub struct Leaders(BTreeMap<String, Option<(u64, Host)>>);

impl Leaders {
    pub fn of(cluster: &impl Deployment) -> Leaders {
        let mut leaders = Leaders::default();
        for (host, node) in cluster.replicas() {
            for group in node.router.groups() {
                let is_meta = group.id() != node.shard.group().id();
                let name =
                    if is_meta { "meta".into() } else { format!("shard {}", node.shard.id()) };
                let newest = leaders.0.entry(name).or_default();
                *newest = group.leads().then(|| (group.term(), host)).max(*newest);
            }
        }
        leaders
    }

    pub fn are_complete(&self) -> bool {
        self.0.values().all(Option::is_some)
    }

    pub fn hosts(&self) -> impl Iterator<Item = Host> {
        self.0.values().flatten().map(|(_, host)| *host)
    }
}

impl fmt::Display for Leaders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let each = self.0.iter().map(|(name, leader)| match leader {
            Some((term, host)) => format!("{name} at {} in term {term}", host + 1),
            None => format!("{name} nowhere"),
        });
        write!(f, "leaders: {}", each.collect::<Vec<_>>().join(", "))
    }
}

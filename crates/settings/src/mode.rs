//! What a node is to its clients. Code asks this value, and never the settings from which it follows.

use std::sync::atomic::Ordering;

use super::{Id, Redirect, Settings};

/// What a node is to its clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// A node without peers.
    Standalone,
    /// A node of a Redis Cluster: keys of other shards get `MOVED`, and a command has keys of one slot.
    Redirecting,
    /// A node of a cluster with `redirect forward`: it serves keys of any shards, also together.
    Forwarding,
    /// The same with `single-redis`: clients see no cluster.
    SingleRedis {
        /// A standalone node may have the setting too, and gets it just before it grows.
        has_peers: bool,
    },
}

impl Mode {
    /// Whether the node belongs to a cluster.
    #[inline]
    pub fn is_clustered(self) -> bool {
        !matches!(self, Mode::Standalone | Mode::SingleRedis { has_peers: false })
    }

    /// Whether it serves the keys of other shards, and so takes keys of any slots together.
    #[inline]
    pub fn forwards(self) -> bool {
        matches!(self, Mode::Forwarding | Mode::SingleRedis { .. })
    }

    /// Whether it hides elections and other nodes from its clients.
    #[inline]
    pub fn is_single_redis(self) -> bool {
        matches!(self, Mode::SingleRedis { .. })
    }
}

impl Settings {
    /// The node's mode. It changes with `redirect`, and when a standalone node grows.
    #[inline]
    pub fn mode(&self) -> Mode {
        let has_peers = self.has_peers.load(Ordering::Acquire);
        if self.number(Id::SingleRedis) == 1 {
            Mode::SingleRedis { has_peers }
        } else if !has_peers {
            Mode::Standalone
        } else if self.redirect() == Redirect::Forward
            || self.forwards_anyway.load(Ordering::Relaxed)
        {
            Mode::Forwarding
        } else {
            Mode::Redirecting
        }
    }

    /// Whether the node forwards whatever `redirect` says: a gateway does so for a single shard, as followers do.
    pub fn forward_anyway(&self, forwards: bool) {
        self.forwards_anyway.store(forwards, Ordering::Relaxed);
    }

    /// From now on the node belongs to a cluster.
    pub fn join_cluster(&self) {
        self.has_peers.store(true, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mode_follows_peers_and_settings() {
        let settings = Settings::default();
        assert_eq!(settings.mode(), Mode::Standalone);
        settings.join_cluster();
        assert_eq!(settings.mode(), Mode::Redirecting);
        settings.set("redirect", "forward").unwrap();
        assert_eq!(settings.mode(), Mode::Forwarding);

        let growing = Settings::default();
        growing.become_single_redis();
        assert!(growing.mode().forwards() && !growing.mode().is_clustered());
        growing.join_cluster();
        assert_eq!(growing.mode(), Mode::SingleRedis { has_peers: true });
    }
}

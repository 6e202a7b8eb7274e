//! The flags of `ringfort up`.

use std::path::PathBuf;

use clap::Args;

/// `ringfort up`.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct UpArgs {
    /// Create a cluster whose nodes answer as a single Redis does, for programs that know no cluster.
    #[arg(long)]
    pub(crate) single_redis: bool,
    /// Number of shards [default: as in the folder, or 3; 1 with --single-redis].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub(crate) shards: Option<u32>,
    /// Replicas per shard, of which a majority must be running [default: as in the folder, or 3].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=9))]
    pub(crate) replicas: Option<u32>,
    /// Client port of the first node [default: as in the folder, or 7000].
    #[arg(long)]
    pub(crate) port: Option<u16>,
    /// Folder for the nodes' configuration, data and logs.
    #[arg(long, value_name = "DIR", default_value = UP_DIR)]
    pub(crate) dir: PathBuf,
    /// Configuration file whose [settings] every node gets when the cluster is created.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Encrypt connections; takes effect when the cluster is created. DIR/tls has what clients and
    /// `ringfort admin --tls-dir` need.
    #[arg(long)]
    pub(crate) tls: bool,
    /// Remove shards or replicas without asking. Without a terminal, a cluster shrinks only with this flag.
    #[arg(long)]
    pub(crate) shrink: bool,
}

/// Default folder of a local cluster.
pub(crate) const UP_DIR: &str = "ringfort-up";

/// Default client port of a new cluster's first node.
pub(super) const UP_PORT: u16 = 7000;

//! The arguments of `ringfort admin`; what each command does is in the module of its name.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use crate::error::{Error, Result};

/// `ringfort admin`.
#[derive(Clone, Debug, Args)]
pub struct AdminArgs {
    /// Peer or client address of any node, or of several, separated by commas: the first that
    /// answers is asked. A port alone is on this machine [default: $RINGFORT_NODE, or this machine's
    /// `ringfort start`, or a running node of `ringfort up`, or 127.0.0.1:16379 for read-only commands].
    #[arg(long, value_name = "ADDR", value_delimiter = ',', global = true, value_parser = node_address)]
    pub(crate) node: Vec<cluster::Address>,
    /// Folder with tls.crt, tls.key and ca.crt, if the cluster's nodes use TLS between each other
    /// [default: $RINGFORT_TLS_DIR].
    #[arg(long, value_name = "DIR", global = true)]
    pub(crate) tls_dir: Option<PathBuf>,
    /// Take the addresses and the certificates from a node's configuration file.
    #[arg(long, value_name = "FILE", global = true)]
    pub config: Option<PathBuf>,
    /// Take them from the data folder of a `ringfort start`, or the folder of a `ringfort up`.
    #[arg(long, value_name = "DIR", global = true)]
    pub dir: Option<PathBuf>,
    /// How to connect without `tls_dir`, according to a file.
    #[arg(skip)]
    pub(crate) wire: Option<tls::Wire>,
    /// The only cluster that the command may use, according to a file.
    #[arg(skip)]
    pub(crate) expected: Option<crate::Identity>,
    /// The first client address of the `ringfort start` whose folder was read.
    #[arg(skip)]
    pub(crate) machine: Option<cluster::Address>,
    /// Print JSON.
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// What to do.
    #[command(subcommand)]
    pub(crate) command: AdminCommand,
}

/// What `ringfort admin` can do.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum AdminCommand {
    /// Show shards, slots, leaders and the lag of each replica, and which shards would stop at the
    /// next failure; exits with 1 if a shard has no leader.
    Status,
    /// Create a cluster of the machines on which `ringfort start` waits; run it once, on any of them.
    ///
    /// If one of them has the data folder of a running standalone node, that node grows into the cluster while it
    /// serves, with its data, users and settings.
    Init(InitArgs),
    /// Move all replicas off a machine, also a dead one, and remove it from the cluster.
    Drain {
        /// Its host, HOST:PORT or name, as `status` shows them.
        #[arg(value_name = "MACHINE")]
        which: String,
    },
    /// Bring back shards that have lost their majority for good, each from its best surviving replica.
    ///
    /// Shows what survives and what may be lost, and asks. Replicas that do not answer are given up, and can never
    /// return. First try to start them again with their data: that loses nothing.
    Recover {
        /// The shard's number [default: every shard without a majority].
        shard: Option<u32>,
        /// Do not ask: accept the loss of acknowledged writes that only the other replicas had.
        #[arg(long)]
        lose_writes: bool,
    },
    /// Show commands a second, latency, hot keys, big keys and slow commands, live until q or Ctrl-C; once if the
    /// output is not a terminal.
    Top {
        /// Seconds between two views.
        #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..=3600))]
        seconds: u64,
    },
    /// Transfer the leadership of a shard to another replica.
    TransferLeader {
        /// The shard's number.
        shard: u32,
        /// The new leader [default: the replica with the least lag].
        // Not named `node`: clap would confuse it with the global flag of that name.
        #[arg(value_name = "NODE")]
        to: Option<u64>,
    },
    /// Scale to a number of shards, or balance them: moves slots online until these shards own all of them.
    #[command(group(clap::ArgGroup::new("what").required(true).args(["shards", "by_load", "cancel"])))]
    Scale {
        /// Shards that will own the slots. Without `ringfort start`, the nodes of new shards must be running already.
        #[arg(long)]
        shards: Option<u32>,
        /// Move slots until every shard gets about the same number of commands, as measured over the last minutes.
        #[arg(long)]
        by_load: bool,
        /// Cancel: slots that have not moved yet stay where they are.
        #[arg(long)]
        cancel: bool,
        /// Only show what would move.
        #[arg(long, conflicts_with = "cancel")]
        dry_run: bool,
        /// Wait until all slots have moved, and print the progress.
        #[arg(long, conflicts_with = "dry_run")]
        wait: bool,
    },
    /// Spread the shards' leaders evenly over the hosts, as needed after restarts; one shard at a
    /// time.
    ///
    /// On a single machine, the first replicas of all shards count as one host, the second replicas
    /// as another, and so on.
    BalanceLeaders,
    /// Change the number of replicas of every shard online.
    ///
    /// In a cluster of `ringfort start` or `ringfort up` this starts and stops the processes, and removes replicas
    /// without asking. Elsewhere it prints which replicas to add with add-replica, or to remove with remove-replica.
    Replicas {
        /// Replicas per shard.
        #[arg(value_parser = clap::value_parser!(u32).range(1..=9))]
        count: u32,
    },
    /// Replace a node, even a lost one, by a new node online (with `ringfort start` or `ringfort up`).
    Replace {
        /// The node's id.
        #[arg(value_name = "NODE")]
        old: u64,
    },
    /// Add a replica to a shard: prints the configuration to start its node with, waits for the
    /// node, and returns once it is a voter. Safe to repeat.
    AddReplica {
        /// The shard's number.
        shard: u32,
        /// Its address for clients, host:port.
        client: cluster::Address,
        /// Its address for peers [default: the client port + 10000].
        #[arg(long)]
        peer: Option<cluster::Address>,
        /// Its address for HTTP [default: the client port + 20000].
        #[arg(long)]
        http: Option<cluster::Address>,
    },
    /// Remove a replica from its shard. Then stop its process, and never use its id or data again.
    RemoveReplica {
        /// The node's id.
        #[arg(value_name = "NODE")]
        old: u64,
    },
    /// Set the address by which clients of --outside-listen reach a node.
    Announce {
        /// The node's id.
        #[arg(value_name = "NODE")]
        which: u64,
        /// Its address there, host:port [default: none, such clients no longer use the node].
        address: Option<cluster::Address>,
    },
    /// Print which shard owns which slots, and what would move when scaling; contacts no node.
    Ring {
        /// Number of shards, all of the same weight.
        #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1000))]
        shards: u32,
        /// Also print what would move when scaling to this number of shards.
        #[arg(long, value_name = "SHARDS",
              value_parser = clap::value_parser!(u32).range(1..=1000))]
        to: Option<u32>,
    },
    /// Back up all data online: into files for `restore` and Redis, or into object storage.
    ///
    /// A folder gets one RDB file for each shard, each a consistent snapshot, verified after it was
    /// written. An address such as s3://bucket/folder gets checkpoints and logs, from which `restore
    /// --at` restores any moment; with --follow, every later write too. Both also have the users and
    /// the cluster's settings.
    Backup(BackupArgs),
    /// List the moments that a backup in object storage can restore.
    Backups(BackupsArgs),
    /// Restore keys online, from RDB files of a backup, Redis or Valkey, or from object storage.
    ///
    /// The cluster may have other shards than the one that the backup is from. Safe to repeat with
    /// --replace.
    Restore(RestoreArgs),
    /// Copy a running Redis or Valkey, and follow its writes until your application switches.
    ///
    /// The source keeps serving, and stays as it is. First all keys are copied, then every write follows. Stop it at
    /// any time; the same command continues, from any machine. With --switch it finishes: it pauses writes at the
    /// source, copies the last of them, compares keys, and says when to switch.
    Import(ImportArgs),
    /// Create certificates for a cluster, and the authority that signs them; contacts no node.
    ///
    /// Writes FOLDER/ca.crt and ca.key, or uses the existing ones, and folders for --tls-dir:
    /// FOLDER/HOST for a machine, FOLDER/node-ID for each node, and FOLDER/admin for `ringfort admin`. With ca.key
    /// anyone can get access to the cluster: store it elsewhere.
    Certs {
        /// Folder to write to.
        folder: PathBuf,
        /// The cluster's id, as in the nodes' configuration [default with --machine or --client: main].
        #[arg(long, value_name = "ID", required_unless_present_any = ["machine", "client"])]
        cluster: Option<String>,
        /// Create the certificate for `ringfort start` on the machine with this name or address.
        #[arg(long, value_name = "HOST", conflicts_with = "nodes")]
        machine: Option<String>,
        /// Create only FOLDER/client-NAME, for a client of `tls-auth-clients`; it opens no peer port.
        #[arg(long, value_name = "NAME", conflicts_with_all = ["nodes", "machine"])]
        client: Option<String>,
        /// Ids of the nodes [default: one certificate for any node, in FOLDER/nodes].
        #[arg(long = "nodes", value_name = "ID,...", value_delimiter = ',', value_parser = item::<u64>)]
        nodes: Vec<u64>,
        /// Names and addresses by which clients reach the nodes.
        #[arg(long, value_name = "HOST,...", value_delimiter = ',', value_parser = item::<String>,
              default_values = ["localhost", "127.0.0.1", "::1"])]
        hosts: Vec<String>,
        /// Days for which the certificates are valid.
        #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3650))]
        days: u32,
    },
    /// Compare the data of every shard's replicas; exits with 1 if replicas differ.
    Digest,
    /// Write a checkpoint on every node now.
    Checkpoint,
    /// Show the version of every node, and whether the previous version can still be started.
    ///
    /// After an upgrade, the formats on disk and between nodes stay those of the previous version
    /// until every node has run for a day. Then the new formats take effect, and the previous
    /// version refuses the data.
    Upgrade {
        /// Switch to the new formats now instead of after a day; exits with 1 if a node is not upgraded.
        #[arg(long)]
        finish: bool,
    },
    /// Let a node run with an old or empty data folder although other nodes remember a newer one.
    AcceptData {
        /// The node's id.
        #[arg(value_name = "NODE")]
        id: u64,
        /// Accept the loss of acknowledged writes that only the newer folder had.
        #[arg(long)]
        lose_writes: bool,
    },
}

impl AdminArgs {
    /// Whether a flag or the environment names a node.
    pub fn names_node(&self) -> bool {
        !self.node.is_empty()
            || std::env::var_os(crate::discovery::NODE_VARIABLE)
                .is_some_and(|list| !list.is_empty())
    }
}

/// `ringfort admin init`.
#[derive(Clone, Debug, Args)]
pub(crate) struct InitArgs {
    /// Number of shards.
    #[arg(long, default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(cluster::topology::SHARDS_MAX)))]
    pub(crate) shards: u32,
    /// Replicas of each shard, each on another machine.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=9))]
    pub(crate) replicas: u32,
    /// File with the password for clients.
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
    /// Answer as a single Redis does, for programs that know no cluster. A standalone node that grows always does.
    #[arg(long)]
    pub(crate) single_redis: bool,
    /// How long a machine may be dead before its replicas are rebuilt on others.
    #[arg(long, value_name = "TIME", default_value = "5min", value_parser = humantime::parse_duration)]
    pub(crate) rebuild_after: Duration,
    /// Change a setting of all nodes; may be repeated. `ringfort serve --help` lists the settings.
    #[arg(long, value_name = "NAME=VALUE")]
    pub(crate) set: Vec<String>,
    /// Succeed without a change if the machine belongs to a cluster already.
    #[arg(long)]
    pub(crate) if_needed: bool,
    /// Begin with the keys and settings in these copies of another cluster's data folders, and without --password-file
    /// with its users. That cluster is not contacted.
    #[arg(long, value_name = "COPY", num_args = 1.., conflicts_with = "if_needed")]
    pub(crate) from: Vec<PathBuf>,
}

/// `ringfort admin import`.
#[derive(Clone, Debug, Args)]
pub(crate) struct ImportArgs {
    /// redis://user:password@host:6379 for a server or any node of a cluster, rediss:// with TLS, or
    /// redis-sentinel://host:26379/mymaster. Without a password in it, REDISCLI_AUTH is used.
    #[arg(required_unless_present = "cancel")]
    pub(crate) source: Option<String>,
    /// Finish: pause writes at the source, copy the last of them, and stop following.
    #[arg(long, conflicts_with_all = ["cancel", "once"])]
    pub(crate) switch: bool,
    /// Seconds for which writes at the source stay paused after the switch.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u32).range(30..=3600))]
    pub(crate) pause: u32,
    /// What to compare at the switch. Keys that differ are copied again.
    #[arg(long, value_enum, default_value_t = Compared::Sample)]
    pub(crate) compare: Compared,
    /// Switch although the cluster cannot have some keys or commands of the source.
    #[arg(long, requires = "switch")]
    pub(crate) accept_missing: bool,
    /// Replace the copy also if the source has restarted with fewer keys.
    #[arg(long, conflicts_with = "cancel")]
    pub(crate) recopy: bool,
    /// Copy the keys as they are now, without following later writes.
    #[arg(long, conflicts_with = "cancel")]
    pub(crate) once: bool,
    /// What to do with keys that the cluster has already. Without this, it must be empty.
    #[arg(long, value_enum)]
    pub(crate) existing: Option<Existing>,
    /// Read the source key by key, for services that do not let replicas connect.
    #[arg(long)]
    pub(crate) scan: bool,
    /// Folder with ca.crt, and perhaps tls.crt and tls.key, for a source with rediss:// whose certificate the operating
    /// system does not know.
    #[arg(long, value_name = "DIR")]
    pub(crate) source_tls_dir: Option<PathBuf>,
    /// Folder for what the cluster has not taken yet; it needs room for a copy of the source's data.
    #[arg(long, value_name = "DIR", default_value = "ringfort-import")]
    pub(crate) spool: PathBuf,
    /// Stop following, and keep what was copied.
    #[arg(long)]
    pub(crate) cancel: bool,
}

/// The arguments of `ringfort admin backup`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct BackupArgs {
    /// A folder without a backup, or s3://bucket/folder, gs://..., az://..., file:///folder.
    #[arg(value_name = "DIR|URL")]
    pub(crate) to: PathBuf,
    /// If a shard has lost its majority, use its most advanced remaining replica: the last
    /// writes may be missing.
    #[arg(long)]
    pub(crate) without_leader: bool,
    /// Write files that this version of Redis can load, and name the keys that it cannot have.
    #[arg(long, value_name = "VERSION", conflicts_with = "valkey")]
    pub(crate) redis: Option<String>,
    /// The same for Valkey.
    #[arg(long, value_name = "VERSION")]
    pub(crate) valkey: Option<String>,
    #[command(flatten)]
    pub(crate) archive: ArchiveArgs,
}

/// How a backup in object storage is made.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "With a URL")]
pub(crate) struct ArchiveArgs {
    /// Keep running, and store every later write.
    #[arg(long)]
    pub(crate) follow: bool,
    /// With --follow: how often writes are stored. The last ones are lost with the cluster.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = interval)]
    pub(crate) interval: Duration,
    /// With --follow: end with an error once writes could not be stored for this long [default: try for
    /// ever].
    #[arg(long, value_name = "TIME", value_parser = interval, requires = "follow")]
    pub(crate) fail_after: Option<Duration>,
    /// How old the last checkpoint may be before another one is stored: a restore replays what was
    /// written after one.
    #[arg(long, value_name = "TIME", default_value = "1d", value_parser = interval)]
    pub(crate) checkpoint_every: Duration,
    /// Delete what only moments longer ago need, such as 30d.
    #[arg(long, value_name = "TIME", value_parser = interval)]
    pub(crate) keep: Option<Duration>,
    /// Continue the backup of another store, or of this one before it lost its data. The earlier moments
    /// stay until --keep gives them up.
    #[arg(long)]
    pub(crate) take_over: bool,
    /// A file with a secret of at least 32 characters, with which the backup is encrypted.
    #[arg(long, value_name = "FILE")]
    pub(crate) key_file: Option<PathBuf>,
    /// When everything is stored, write the backup's end and size to this file, as a JSON object.
    #[arg(long, value_name = "FILE", conflicts_with = "follow")]
    pub(crate) report: Option<PathBuf>,
}

/// The arguments of `ringfort admin backups`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct BackupsArgs {
    /// The address that `backup` got.
    #[arg(value_name = "URL")]
    pub(crate) address: String,
    /// Read and replay everything; exits with 1 if anything is damaged or missing. Needs memory for the largest shard.
    #[arg(long)]
    pub(crate) verify: bool,
    /// The file with the backup's key.
    #[arg(long, value_name = "FILE")]
    pub(crate) key_file: Option<PathBuf>,
}

/// The arguments of `ringfort admin restore`.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct RestoreArgs {
    /// RDB files, folders with such files, the address of a backup in object storage, or data folders of nodes and
    /// machines that do not run.
    #[arg(required = true, value_name = "FILE|URL")]
    pub(crate) from: Vec<PathBuf>,
    /// Replace existing keys; otherwise they stay as they are.
    #[arg(long)]
    pub(crate) replace: bool,
    /// Leave out what cannot be restored: data of modules, damaged values, what follows where a
    /// file is damaged, and shards whose file is missing. Otherwise nothing is changed then.
    #[arg(long)]
    pub(crate) partial: bool,
    /// With a URL: the moment to restore, such as 2026-12-22T04:00:00+01:00 or "10min ago"; without a zone
    /// it is UTC [default: the last one in the backup].
    #[arg(long, value_name = "TIME", value_parser = crate::moment::parse)]
    pub(crate) at: Option<crate::moment::Moment>,
    /// Also replace all users, and the password, by those of the backup.
    #[arg(long)]
    pub(crate) users: bool,
    /// Also restore the settings that belong to the cluster, such as maxmemory.
    #[arg(long)]
    pub(crate) settings: bool,
    /// With a URL: restore only the shards that the operator has formed again after all their volumes were lost, and
    /// let them serve.
    #[arg(long, conflicts_with_all = ["users", "settings"])]
    pub(crate) lost_shards: bool,
    /// With a URL: the file with the backup's key.
    #[arg(long, value_name = "FILE")]
    pub(crate) key_file: Option<PathBuf>,
    /// With a URL or data folders: a folder with room for the data, which are put together there.
    #[arg(long, value_name = "DIR", default_value = ".")]
    pub(crate) spool: PathBuf,
    /// With a URL: how many shards are put together at the same time. Each takes a processor, and memory for its keys.
    #[arg(long, value_name = "NUMBER", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) parallel: u16,
}

/// `host:port`, or a port of this machine.
pub(crate) fn node_address(text: &str) -> Result<cluster::Address> {
    if let Ok(port @ 1..) = text.trim().parse::<u16>() {
        return Ok(crate::discovery::local(port));
    }
    cluster::machine::address(text).map_err(|_| {
        let text = text.escape_debug();
        Error::Usage(format!("'{text}' is not an address: write host:port, such as 10.0.0.1:6379"))
    })
}

/// An item of a list, which may have spaces beside its commas.
fn item<T: std::str::FromStr>(text: &str) -> std::result::Result<T, T::Err> {
    text.trim().parse()
}

/// A time between two repetitions: 10s, 5min, 1d.
fn interval(text: &str) -> Result<Duration> {
    let interval =
        humantime::parse_duration(text).map_err(|error| Error::Usage(error.to_string()))?;
    let is_short = interval < Duration::from_secs(1);
    if is_short { Err(Error::Usage("at least 1s".into())) } else { Ok(interval) }
}

/// Which keys an import compares.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Compared {
    /// All; takes about as long as copying them.
    All,
    /// 10,000 random keys and the number of keys; all if that finds a difference.
    Sample,
    /// None.
    None,
}

/// What happens to existing keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Existing {
    /// They stay; only with --once.
    Keep,
    /// Keys of the source replace them.
    Replace,
}

#[cfg(test)]
impl AdminArgs {
    /// The arguments of a command line that begins with `ringfort admin`.
    pub(crate) fn typed(line: &str) -> AdminArgs {
        use clap::FromArgMatches as _;
        let words = line.trim().strip_prefix("ringfort ").unwrap().split_whitespace();
        let command = AdminArgs::augment_args(clap::Command::new("admin"));
        AdminArgs::from_arg_matches(&command.try_get_matches_from(words).unwrap()).unwrap()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_accepted_before_or_after_the_subcommand() {
        for words in ["--node h:1 --json status", "status --json --node h:1"] {
            let args = AdminArgs::typed(&format!("ringfort admin {words}"));
            assert!(args.json && args.node[0].to_string() == "h:1");
        }
        let args = AdminArgs::typed("ringfort admin --node h:1 transfer-leader 2 5");
        assert_eq!(args.node[0].port, 1);
        assert!(matches!(args.command, AdminCommand::TransferLeader { shard: 2, to: Some(5) }));
    }
}

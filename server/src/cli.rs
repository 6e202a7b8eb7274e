//! The command line; what each command does is in the module of its name.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use admin::AdminArgs;
use clap::{Args, CommandFactory as _, Parser, Subcommand};

use crate::config::ServeArgs;

/// Ringfort: a datastore for Redis Cluster clients that does not lose acknowledged writes.
///
/// Without a command, runs `ringfort serve`: a standalone node on 127.0.0.1:6379 with its data in
/// ./ringfort-data.
///
/// Takes the arguments of redis-server, too: `ringfort redis.conf --port 6380 --requirepass secret`. A file `-` is
/// standard input.
#[derive(Debug, Parser)]
#[command(name = "ringfort", version = env!("RINGFORT_VERSION"))]
pub(crate) struct Cli {
    /// What to do.
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run one node.
    ///
    /// Without a [cluster] section in the configuration file the node is standalone: 16 databases,
    /// and commands may combine any keys. With one, it is a replica of one shard of a cluster.
    Serve(ServeArgs),
    /// Run a local cluster, with one process for each node.
    ///
    /// Replica r of shard s listens on port + s * replicas + r for clients, 10000 higher for peers
    /// and `ringfort admin`, and 20000 higher for HTTP. Prints one line `ready: redis-cli -c -p
    /// PORT` when every shard has a leader. Ctrl-C stops all nodes. Started again with the same
    /// folder, the cluster continues with its data. With a different number of shards or replicas
    /// it is resized online, whether it is running already or not; an added node listens on port +
    /// its id - 1.
    Up(UpArgs),
    /// Inspect and change a cluster.
    Admin(AdminArgs),
}

/// The command that the arguments ask for. Prints help and errors, and ends the process after them.
pub(crate) fn command() -> Command {
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    if is_for_redis_server(&arguments) {
        return Command::Serve(ServeArgs::of_redis_server(&arguments));
    }
    // redis-server's flag for the version is clap's in lower case.
    let parsed = match arguments == ["-v"] {
        true => Cli::parse_from(["ringfort", "-V"]),
        false => Cli::parse(),
    };
    parsed.command.unwrap_or_default()
}

/// Whether these are arguments of redis-server: a configuration file, `-`, or `--name value`.
fn is_for_redis_server(arguments: &[OsString]) -> bool {
    let Some(first) = arguments.first() else { return false };
    let word = first.to_string_lossy();
    // Clap helps with a misspelt command.
    let is_file = || word.contains(['.', '/']) || Path::new(first).exists();
    let is_command = || Cli::command().find_subcommand(&*word).is_some() || word == "help";
    match &*word {
        "-" => true,
        "--help" | "--version" => false,
        name if name.starts_with("--") => true,
        flag if flag.starts_with('-') => false,
        _ => !is_command() && is_file(),
    }
}

impl Default for Command {
    fn default() -> Command {
        Command::Serve(ServeArgs::default())
    }
}

/// `ringfort up`.
#[derive(Clone, Debug, Args)]
pub(crate) struct UpArgs {
    /// Create one shard whose nodes answer as a single Redis does, for programs that know no cluster.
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
    #[arg(long, value_name = "DIR", default_value = "ringfort-up")]
    pub(crate) dir: PathBuf,
    /// Configuration file whose [settings] every node gets when the cluster is created.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Encrypt connections; takes effect when the cluster is created. DIR/tls has what clients and
    /// `ringfort admin --tls-dir` need.
    #[arg(long)]
    pub(crate) tls: bool,
    /// Add a second shard although clients use several slots in one command. Such commands then fail with CROSSSLOT.
    #[arg(long, requires = "shards")]
    pub(crate) force: bool,
}

/// Default client port of a new cluster's first node.
pub(crate) const UP_PORT: u16 = 7000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_matches_the_reviewed_snapshot() {
        let mut root = Cli::command();
        root.build();
        let mut all = String::new();
        let mut show = |command: &mut clap::Command| {
            let name = command.get_bin_name().unwrap_or("ringfort").to_owned();
            all.push_str(&format!("$ {name} --help\n{}\n", command.render_long_help()));
        };
        show(&mut root);
        for name in ["serve", "up", "admin"] {
            show(root.find_subcommand_mut(name).unwrap());
        }
        let admin = root.find_subcommand_mut("admin").unwrap();
        for name in [
            "status",
            "transfer-leader",
            "scale",
            "balance-leaders",
            "replicas",
            "replace",
            "add-replica",
            "remove-replica",
            "announce",
            "ring",
            "import",
            "digest",
            "checkpoint",
            "upgrade",
        ] {
            show(admin.find_subcommand_mut(name).unwrap());
        }
        insta::assert_snapshot!("help", all);
    }

    #[test]
    fn no_command_is_serve() {
        assert!(Cli::parse_from(["ringfort"]).command.is_none());
    }

    #[test]
    fn arguments_of_redis_server_are_told_from_commands() {
        let is_redis = |line: &str| {
            let arguments: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            is_for_redis_server(&arguments)
        };
        for line in ["redis.conf", "/etc/redis/6379", "--port 1", "- --port 1", "./serve"] {
            assert!(is_redis(line), "{line}");
        }
        for line in ["serve --config a", "up", "admin status", "help", "--help", "-V", "sevre"] {
            assert!(!is_redis(line), "{line}");
        }
    }

    #[test]
    fn repeated_set_flags_are_kept_in_order() {
        let words = ["ringfort", "serve", "--set", "a=1", "--set", "a=2"];
        let Some(Command::Serve(serve)) = Cli::parse_from(words).command else {
            panic!("not serve");
        };
        assert_eq!(serve.set, ["a=1", "a=2"]);
    }
}

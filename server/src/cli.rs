//! The command line: its definition, hints for mistakes, completions and manual pages. What the other commands do
//! is in the modules of their names.

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use admin::{AdminArgs, Contacts, Identity, Location};
use clap::error::ErrorKind;
use clap::{CommandFactory as _, Parser, Subcommand};
use tls::Wire;

use crate::config::{Config, ConfigError, DEFAULT_DATA_DIR, ServeArgs};
use crate::machine::{self, MachineError, StartArgs};
use crate::up::{self, UP_DIR, UpArgs, UpError};

/// Ringfort: a datastore for Redis Cluster clients that does not lose acknowledged writes.
///
/// Without a command, runs `ringfort serve`: a standalone node on 127.0.0.1:6379 with its data in
/// ./ringfort-data.
///
/// Takes the arguments of redis-server, too: `ringfort redis.conf --port 6380 --requirepass secret`. A file `-` is
/// standard input.
#[derive(Debug, Parser)]
#[command(name = "ringfort", version = version::WITH_COMMIT)]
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
    /// Without a [cluster] section in the configuration file the node is standalone, with 16
    /// databases. With one, it is a replica of one shard of a cluster.
    Serve(ServeArgs),
    /// Run this machine's share of a cluster; the same command on every machine.
    ///
    /// The machines wait until `ringfort admin init` has run once. Each then runs its replicas in one process, and
    /// restarts those that fail. A machine that is started later joins by itself, and gets its share. Clients connect
    /// to --port on any machine. Other machines need the ports from --port + 9999 upwards: one for the machine, and
    /// one for each replica.
    Start(StartArgs),
    /// Run a local cluster, with one process for each node.
    ///
    /// Replica r of shard s listens on port + s * replicas + r for clients, 10000 higher for peers
    /// and `ringfort admin`, and 20000 higher for HTTP. Prints one line `ready: redis-cli -c -p
    /// PORT` when every shard has a leader. Ctrl-C stops all nodes. Started again with the same
    /// folder, the cluster continues with its data. With a different number of shards or replicas
    /// it is resized online, whether it is running already or not; an added node listens on port +
    /// its id - 1. It asks before it shrinks a cluster.
    ///
    /// A node that dies stays down, and the others keep running. Run `ringfort up` again, in another
    /// terminal, to restart dead nodes.
    Up(UpArgs),
    /// Inspect and change a cluster.
    Admin(AdminArgs),
    /// Print the completion script for a shell.
    ///
    /// For bash, add this line to ~/.bashrc: source <(ringfort completions bash)
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Write the manual pages of all commands into a folder.
    Manpages {
        /// The folder, such as ~/.local/share/man/man1; it is created if necessary.
        dir: PathBuf,
    },
}

/// The command that the arguments ask for. Prints help and errors, and ends the process after them.
pub(crate) fn command() -> Command {
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    if let Some(hint) = hint(&arguments) {
        clap::Error::raw(ErrorKind::UnknownArgument, format!("{hint}\n")).exit();
    }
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

/// The remedy for a command or flag that exists, but elsewhere. Clap suggests only similar names on one level.
fn hint(arguments: &[OsString]) -> Option<String> {
    let first = arguments.first()?.to_str()?;
    if first == "serve" {
        let error = Cli::try_parse_from([&["ringfort".into()], arguments].concat()).err()?;
        let flag = error.get(clap::error::ContextKind::InvalidArg)?.to_string();
        let is_unknown = error.kind() == ErrorKind::UnknownArgument;
        return setting_hint(flag.strip_prefix("--").filter(|_| is_unknown)?);
    }
    if is_for_redis_server(arguments)
        && let Some(hint) = arguments.iter().find_map(|word| mistyped_flag_hint(word.to_str()?))
    {
        return Some(hint);
    }
    if !first.starts_with("--") && is_for_redis_server(arguments) {
        return None;
    }
    let is_admin = |root: clap::Command| {
        root.find_subcommand("admin").is_some_and(|admin| admin.find_subcommand(first).is_some())
    };
    let remedy = match first.split('=').next()? {
        "version" => "run `ringfort --version`".to_owned(),
        "run" => {
            "run `ringfort serve` for one node, or `ringfort start` on each machine of a cluster"
                .into()
        }
        "stop" | "down" => "stop `ringfort serve` or `ringfort up` with Ctrl-C or SIGTERM".into(),
        flag @ ("--config" | "--set" | "--await-place") => {
            return Some(format!("{flag} needs a command: run `ringfort serve {flag}`"));
        }
        "--join" => return Some("--join needs a command: run `ringfort start --join`".into()),
        flag @ ("--shards" | "--replicas") => {
            return Some(format!("{flag} needs a command: run `ringfort up {flag}`"));
        }
        _ if is_admin(Cli::command()) => format!("run `ringfort admin {first}`"),
        _ => return None,
    };
    Some(format!("there is no command '{first}': {remedy}"))
}

/// The remedy for a flag of redis-server after `serve`. It is not simply accepted, since the arguments of
/// redis-server also bring its defaults, such as listening on all addresses.
fn setting_hint(name: &str) -> Option<String> {
    let name = settings::Settings::names_of(name).last()?;
    let own = match name {
        "port" | "bind" => "--listen IP:PORT".to_owned(),
        "dir" => "--data-dir DIR".to_owned(),
        _ => format!("--set {name}=VALUE"),
    };
    Some(format!(
        "`ringfort serve` has no --{name}: use {own}, or leave out `serve` to pass the arguments of \
         redis-server"
    ))
}

/// The remedy for a mistyped flag of `serve` among arguments of redis-server. Settings get theirs when they are read.
fn mistyped_flag_hint(word: &str) -> Option<String> {
    let flag = word.split('=').next().filter(|flag| flag.starts_with("--"))?;
    let error = Cli::try_parse_from(["ringfort", "serve", flag]).err()?;
    let meant = error.get(clap::error::ContextKind::SuggestedArg)?.to_string();
    // Clap also finds valid directives similar, such as --databases and --data-dir.
    let is_typo = flag.len().abs_diff(meant.len()) <= 1
        && flag.chars().all(|letter| meant.contains(letter))
        && settings::Settings::names_of(&flag[2..]).next().is_none();
    is_typo.then(|| format!("there is no {flag}: did you mean `ringfort serve {meant}`?"))
}

/// Whether these are arguments of redis-server: a configuration file, `-`, or `--name value`.
fn is_for_redis_server(arguments: &[OsString]) -> bool {
    let Some(first) = arguments.first() else { return false };
    let (word, path) = (first.to_string_lossy(), Path::new(first));
    // Clap helps with a misspelt command.
    let is_file = || word.contains(['.', '/']) || (path.exists() && !path.is_dir());
    let is_command = || Cli::command().find_subcommand(&*word).is_some() || word == "help";
    match &*word {
        "-" => true,
        "--help" | "--version" => false,
        name if name.starts_with("--") => true,
        flag if flag.starts_with('-') => false,
        _ => !is_command() && is_file(),
    }
}

/// Prints a shell's completion script.
pub(crate) fn print_completions(shell: clap_complete::Shell) -> Result<(), CliError> {
    // clap_complete panics if it cannot write, so it gets a buffer.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "ringfort", &mut script);
    match io::stdout().write_all(&script) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(CliError::Print(error)),
        _ => Ok(()),
    }
}

/// Writes a manual page for each command.
pub(crate) fn write_manpages(dir: &Path) -> Result<(), CliError> {
    let mut root = Cli::command().disable_help_subcommand(true);
    root.build();
    std::fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(with_usage_of_help(root), dir))
        .map_err(|source| CliError::Write { dir: dir.to_owned(), source })
}

/// Makes the usage line of `--help` the synopsis. That of clap_mangen lists options without their values.
fn with_usage_of_help(mut command: clap::Command) -> clap::Command {
    for subcommand in command.get_subcommands_mut() {
        *subcommand = with_usage_of_help(std::mem::take(subcommand));
    }
    let usage = command.render_usage().to_string();
    command.override_usage(usage.trim_start_matches("Usage: ").to_owned())
}

/// Runs `ringfort admin`, after reading the files that say where its cluster is.
pub(crate) fn run_admin(args: &AdminArgs) -> Result<(), CliError> {
    let location = match (&args.config, &args.dir) {
        (Some(_), Some(_)) => return Err(CliError::TwoLocations),
        (Some(file), None) => Location::Named(node_contacts(file)?),
        (None, Some(dir)) => {
            Location::Named(machine::contacts(dir)?.map_or_else(|| up::contacts(dir), Ok)?)
        }
        (None, None) => match if args.names_node() { None } else { this_machine()? } {
            Some(contacts) => Location::Named(contacts),
            None => up::contacts(Path::new(UP_DIR)).map_or(Location::Unknown, Location::Nearby),
        },
    };
    Ok(admin::run(args, location)?)
}

/// The machine in the default data folder, here or in the working folder of the package's unit.
fn this_machine() -> Result<Option<Contacts>, CliError> {
    let dirs = [".", "/var/lib/ringfort/machine", "/var/lib/ringfort"]
        .map(|dir| Path::new(dir).join(DEFAULT_DATA_DIR));
    // The package's folder is private also where no machine runs.
    let machine_runs = || {
        let port = cluster::machine::DEFAULT_PORT + cluster::machine::MACHINE_PORT_OFFSET;
        std::net::TcpStream::connect((std::net::Ipv4Addr::LOCALHOST, port)).is_ok()
    };
    let found = dirs.map(|dir| machine::contacts(&dir));
    let is_private = |found: &Result<_, machine::MachineError>| matches!(found, Err(machine::MachineError::System(_, error)) if error.kind() == io::ErrorKind::PermissionDenied);
    let is_any_private = found.iter().any(is_private);
    match found.into_iter().find_map(|found| found.ok()?) {
        None if is_any_private && machine_runs() => Err(CliError::PrivateMachine),
        found => Ok(found),
    }
}

/// The node of a configuration file, followed by the other nodes that the file lists.
fn node_contacts(file: &Path) -> Result<Contacts, CliError> {
    let config = Config::load(
        &ServeArgs { config: Some(file.to_owned()), ..ServeArgs::default() },
        crate::commands::catalog(),
    )?;
    let listen = config.peer_listen.ok_or_else(|| CliError::NoPeerPort(file.to_owned()))?;
    let mut nodes = Vec::new();
    if let Some(cluster) = &config.cluster {
        // Not the listen address: with a file from another machine, that could be an unrelated local node.
        let mut replicas: Vec<_> =
            cluster.shards.iter().flat_map(|shard| &shard.replicas).collect();
        replicas.sort_by_key(|replica| replica.node_id != cluster.node_id);
        nodes.extend(replicas.iter().map(|replica| replica.peer.clone()));
        nodes.extend(cluster.join.iter().map(|seed| seed.peer.clone()));
    } else {
        let ip = if listen.ip().is_unspecified() { [127, 0, 0, 1].into() } else { listen.ip() };
        nodes.push(cluster::Address { host: ip.to_string(), port: listen.port() });
    }
    let identity = Identity { cluster_id: cluster_id(&config), path: file.to_owned() };
    let credentials = config.tls.filter(|_| config.settings.tls_cluster());
    Ok(Contacts {
        nodes,
        wire: credentials.map_or(Wire::Plain, Wire::Tls),
        identity,
        machine: None,
    })
}

/// The id of the cluster that a node with this configuration belongs to.
fn cluster_id(config: &Config) -> String {
    let named = config.cluster.as_ref().map(|cluster| cluster.cluster_id.clone());
    named
        .or_else(|| Some(crate::serve::assignment::stored(&config.data_dir).ok()??.cluster_id))
        .unwrap_or_else(|| cluster::STANDALONE_CLUSTER_ID.to_owned())
}

/// Why one of this module's commands failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CliError {
    #[error(
        "this user may not read the data folder of the machine that runs here: use sudo, or name a node with --node \
         and --tls-dir"
    )]
    PrivateMachine,
    #[error("--config and --dir both name a cluster: leave out one of them")]
    TwoLocations,
    #[error("the node of {} has no peer port, which `ringfort admin` needs: set peer-listen", .0.display())]
    NoPeerPort(PathBuf),
    #[error("cannot write into {}: {source}", dir.display())]
    Write { dir: PathBuf, source: io::Error },
    #[error("cannot print: {0}")]
    Print(io::Error),
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Machine(#[from] MachineError),
    #[error(transparent)]
    Up(#[from] UpError),
    #[error(transparent)]
    Admin(#[from] admin::Error),
}

impl Default for Command {
    fn default() -> Command {
        Command::Serve(ServeArgs::default())
    }
}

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
        for name in ["serve", "start", "up", "admin"] {
            show(root.find_subcommand_mut(name).unwrap());
        }
        let admin = root.find_subcommand_mut("admin").unwrap();
        for name in [
            "status",
            "init",
            "drain",
            "recover",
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

    #[test]
    fn a_command_or_flag_in_the_wrong_position_gets_its_remedy() {
        let hint = |line: &str| hint(&line.split(' ').map(OsString::from).collect::<Vec<_>>());
        for (line, remedy) in [
            ("status", "run `ringfort admin status`"),
            ("backup folder", "run `ringfort admin backup`"),
            ("version", "run `ringfort --version`"),
            ("--shards 3", "run `ringfort up --shards`"),
            ("--config=a.toml", "run `ringfort serve --config`"),
            ("--data-dri x", "did you mean `ringfort serve --data-dir`?"),
            ("serve --port 6380", "use --listen IP:PORT"),
            ("serve --requirepass=hunter2", "use --set requirepass=VALUE"),
        ] {
            let hint = hint(line).unwrap_or_default();
            assert!(hint.contains(remedy) && !hint.contains("hunter2"), "{line}: {hint}");
        }
        for line in [
            "serve",
            "serve --lisen x",
            "serve --help",
            "up",
            "help",
            "--port 1",
            "./status",
            "--databases 4",
            "--data-dir x",
        ] {
            assert_eq!(hint(line), None, "{line}");
        }
    }

    #[test]
    fn a_mistyped_command_gets_a_suggestion() {
        for (line, meant) in [("ringfort sevre", "'serve'"), ("ringfort admin stauts", "'status'")]
        {
            let error = Cli::try_parse_from(line.split(' ')).unwrap_err().to_string();
            assert!(error.contains(meant), "{error}");
        }
    }

    #[test]
    fn a_standalone_node_that_listens_everywhere_is_asked_on_this_machine() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("node.toml");
        std::fs::write(&file, "peer-listen = \"0.0.0.0:4321\"\n").unwrap();
        let Contacts { nodes, wire, .. } = node_contacts(&file).unwrap();
        assert_eq!(nodes, ["127.0.0.1:4321".parse().unwrap()]);
        assert!(matches!(wire, Wire::Plain));
    }
}

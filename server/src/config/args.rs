//! The flags of `ringfort serve`.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;

use crate::redis_conf::of_arguments;

/// `ringfort serve`.
#[derive(Clone, Debug, Default, Args)]
#[command(after_long_help = settings_help())]
pub(crate) struct ServeArgs {
    /// Configuration file, TOML or in the format of redis.conf; flags override it.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Address for clients [default: 127.0.0.1:6379].
    #[arg(long, value_name = "ADDR")]
    pub(crate) listen: Option<SocketAddr>,
    /// Second address for clients that reach the nodes only by other addresses, as through NAT:
    /// they are given the addresses set by `ringfort admin announce` [default: none].
    #[arg(long, value_name = "ADDR")]
    pub(crate) outside_listen: Option<SocketAddr>,
    /// Address for peers and `ringfort admin` [default: the client port + 10000; on a standalone
    /// node without `--tls-dir`, reachable from this machine only].
    #[arg(long, value_name = "ADDR")]
    pub(crate) peer_listen: Option<SocketAddr>,
    /// Address for /metrics, /healthz and /readyz [default: the client port + 20000].
    #[arg(long, value_name = "ADDR")]
    pub(crate) http_listen: Option<SocketAddr>,
    /// Folder for the data [default: ringfort-data].
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Folder with tls.crt, tls.key and ca.crt, as `ringfort admin certs` creates it: encrypts
    /// connections with peers, and with clients that use TLS.
    #[arg(long, value_name = "DIR")]
    pub(crate) tls_dir: Option<PathBuf>,
    /// Wait until the node is assigned to a cluster over the peer port, and keep the assignment in
    /// the data folder; `ringfort-operator` starts nodes this way.
    #[arg(long)]
    pub(crate) await_place: bool,
    /// Change a setting; may be repeated. `--help` lists the settings.
    #[arg(long, value_name = "NAME=VALUE")]
    pub(crate) set: Vec<String>,
    /// The command line of redis-server, if that was used instead of the flags.
    #[arg(skip)]
    pub(crate) redis: Option<RedisArgs>,
}

/// What a command line of redis-server says beside its configuration file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RedisArgs {
    /// Whether standard input has directives too.
    pub(crate) reads_input: bool,
    /// The directives, which override the others: for each its name and values.
    pub(crate) directives: Vec<Vec<Vec<u8>>>,
}

impl ServeArgs {
    /// The names of the settings among these arguments, in lower case.
    pub(super) fn setting_names(&self) -> BTreeSet<String> {
        let flags = self.set.iter().filter_map(|pair| Some(pair.split_once('=')?.0.as_bytes()));
        let directives = self.redis.iter().flat_map(|redis| &redis.directives);
        let names = flags.chain(directives.filter_map(|words| Some(&words.first()?[..])));
        names.map(|name| String::from_utf8_lossy(name).to_ascii_lowercase()).collect()
    }

    /// Parses the arguments of redis-server: a file, `-` for standard input, and `--name value ...`.
    pub(crate) fn of_redis_server(arguments: &[OsString]) -> ServeArgs {
        let is_input = |argument: &&OsString| *argument == "-";
        let is_file = |argument: &&OsString| !argument.as_encoded_bytes().starts_with(b"-");
        let config = arguments.first().filter(is_file).map(PathBuf::from);
        let mut rest = &arguments[usize::from(config.is_some())..];
        let mut reads_input = false;
        if rest.first().filter(is_input).is_some() {
            (rest, reads_input) = (&rest[1..], true);
        } else if rest.last().filter(is_input).is_some() {
            (rest, reads_input) = (&rest[..rest.len() - 1], true);
        }
        let bytes: Vec<Vec<u8>> =
            rest.iter().map(|argument| argument.as_encoded_bytes().to_vec()).collect();
        let directives = of_arguments(&bytes);
        ServeArgs {
            config,
            redis: Some(RedisArgs { reads_input, directives }),
            ..ServeArgs::default()
        }
    }
}

/// The table of settings at the end of `serve --help`.
fn settings_help() -> String {
    let mut text = String::from("Settings, for --set and for [settings] in the file:\n");
    for row in settings::ROWS.iter().filter(|row| row.change != settings::Change::Never) {
        let default = if row.default.is_empty() { "" } else { " = " };
        let name = row.name;
        text.push_str(&format!("\n  {name}{default}{}\n", row.default));
        for line in wrapped(row.about, SETTINGS_HELP_COLUMNS) {
            text.push_str(&format!("      {line}\n"));
        }
    }
    text
}

/// Width of a setting's description: with its indent it fits a terminal of 80 columns.
const SETTINGS_HELP_COLUMNS: usize = 72;

fn wrapped(text: &str, columns: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in text.split_ascii_whitespace() {
        let line = lines.last_mut().expect("never empty");
        if line.is_empty() {
            line.push_str(word);
        } else if line.len() + 1 + word.len() <= columns {
            line.push(' ');
            line.push_str(word);
        } else {
            lines.push(word.to_owned());
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redis_server_takes_a_file_and_standard_input() {
        let parsed = |line: &str| {
            let arguments: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            let args = ServeArgs::of_redis_server(&arguments);
            let RedisArgs { reads_input, directives } = args.redis.unwrap();
            let file = args.config.map(|path| path.display().to_string()).unwrap_or_default();
            (file, reads_input, directives.len())
        };
        assert_eq!(parsed("a.conf --port 1 --bind ::1"), ("a.conf".into(), false, 2));
        assert_eq!(parsed("a.conf --port 1 -"), ("a.conf".into(), true, 1));
        assert_eq!(parsed("- --port 1"), (String::new(), true, 1));
        assert_eq!(parsed("--port 1"), (String::new(), false, 1));
    }
}

//! Settings that say where a node listens, which files it uses, and how its process runs. They have Redis'
//! names, and take effect in a configuration file of Redis' format and as `--name value`.
//!
//! A TOML file has its own keys for addresses and folders. It accepts the others without effect, as version
//! 0.1.0 did.

use std::path::PathBuf;

use super::text_row::{TextRow, flag, number, row, text, word};
use super::{Kind, Scope, Settings};

/// The words of `loglevel`, from the most lines to none.
pub const LOG_LEVELS: &[&str] = &["debug", "verbose", "notice", "warning", "nothing"];

/// Each with its description.
pub const ROWS: &[(TextRow, &str)] = &[
    (
        text("bind", "* -::*").at_start().of(Scope::Access),
        "Addresses for clients. `*` and `::*` are all of the machine; one after a minus may be missing.",
    ),
    (
        number("port", 0, 65535, "6379").at_start().of(Scope::Access),
        "Port for clients, with and without TLS; 0: none, only `tls-port` or `unixsocket`.",
    ),
    (
        number("tls-port", 0, 65535, "0").at_start().of(Scope::Access),
        "Port for clients that use TLS; 0: none.",
    ),
    (
        flag("protected-mode", "yes").of(Scope::Access),
        "Whether clients from other machines are refused while the default user needs no password. Only if the node is configured as Redis is: not with a TOML file, and not on machines.",
    ),
    (text("unixsocket", "").at_start().of(Scope::Node), "Unix socket for clients; empty: none."),
    (
        row("unixsocketperm", Kind::Permissions, "0").at_start().of(Scope::Node),
        "Permissions of the Unix socket, such as 770; 0: as the umask leaves them.",
    ),
    (
        text("unixsocketgroup", "").at_start().of(Scope::Node),
        "Group that owns the Unix socket, by name or number.",
    ),
    (
        text("dir", "").at_start().of(Scope::Node),
        "The working folder, from which relative paths start. The data are in `ringfort-data` in it.",
    ),
    (
        flag("daemonize", "no").at_start().of(Scope::Node),
        "Whether the node runs in the background.",
    ),
    (
        text("pidfile", "").at_start().of(Scope::Node),
        "File with the id of the running process; with `daemonize yes` always, by default `/var/run/redis.pid`.",
    ),
    (
        text("logfile", "").at_start().of(Scope::Node),
        "File for the log; empty: standard error. It can be moved away at any time, as logrotate does.",
    ),
    (
        word("loglevel", LOG_LEVELS, "notice").of(Scope::Replicas),
        "The least important lines to log. The environment variable `RUST_LOG` overrides it.",
    ),
    (
        text("tls-cert-file", "").at_start().of(Scope::Access),
        "Certificate for clients that use TLS, followed by intermediate certificates.",
    ),
    (text("tls-key-file", "").at_start().of(Scope::Access), "The certificate's private key."),
    (
        row("tls-key-file-pass", Kind::Secret, "").at_start().of(Scope::Node),
        "Must be empty: a key with a passphrase cannot be read.",
    ),
    (
        text("tls-ca-cert-file", "").at_start().of(Scope::Access),
        "Authorities that sign the certificates of clients, see `tls-auth-clients`.",
    ),
    (text("tls-ca-cert-dir", "").at_start().of(Scope::Access), "The same, as a folder of files."),
    (
        text("tls-protocols", "").at_start().of(Scope::Access),
        "`TLSv1.3` refuses clients with TLS 1.2. Older versions are always refused.",
    ),
];

/// Settings that a TOML file and `--set` accept, without effect.
const IN_TOML: [&str; 7] = [
    "protected-mode",
    "unixsocket",
    "unixsocketperm",
    "daemonize",
    "pidfile",
    "logfile",
    "loglevel",
];

/// Whether the setting is an error in a TOML file and in `--set`.
pub fn is_only_for_redis_format(name: &str) -> bool {
    let is_it = |row: &TextRow| row.name.eq_ignore_ascii_case(name);
    ROWS.iter().any(|(row, _)| is_it(row) && !IN_TOML.contains(&row.name))
}

/// What a node that is configured as Redis has by default where Ringfort's own default differs: name and
/// value.
pub const REDIS_DEFAULTS: [(&str, &str); 2] = [
    // The certificates of `tls-cert-file` name no cluster, which the peer port would require.
    ("tls-cluster", "no"),
    ("tls-auth-clients", "yes"),
];

/// Values from a file of Redis' format.
impl Settings {
    /// The value that a [`TextRow`] was given.
    pub fn given(&self, name: &str) -> Option<String> {
        self.texts.read().get(name).cloned()
    }

    /// The folder from which relative paths start; empty: the process' own.
    pub fn folder(&self) -> PathBuf {
        self.given("dir").unwrap_or_default().into()
    }

    /// A file or folder that a setting names.
    pub fn path(&self, name: &str) -> Option<PathBuf> {
        let path = self.given(name).filter(|path| !path.is_empty())?;
        Some(self.folder().join(path))
    }

    /// The setting `protected-mode`.
    pub fn is_protected(&self) -> bool {
        self.given("protected-mode").is_none_or(|word| word == "yes")
    }

    /// Adds a user: its name and its rules.
    pub fn add_user(&self, words: Vec<Vec<u8>>) {
        self.users.write().push(words);
    }

    /// The users that were added.
    pub fn users(&self) -> Vec<Vec<Vec<u8>>> {
        self.users.read().clone()
    }
}

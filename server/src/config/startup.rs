//! What the settings of [`settings::startup`] mean: where a node listens, which files it uses,
//! and how its process runs.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _};
use std::path::{Path, PathBuf};

use settings::Settings;
use tls::CredentialFiles;

use super::{ConfigError, Renamed, defaults};

/// The default file with the process id of a node in the background, as in Redis.
const PIDFILE: &str = "/var/run/redis.pid";

/// See the module's documentation. By default nothing of it applies, as for a node with a TOML file.
#[derive(Clone, Debug, Default)]
pub struct Startup {
    /// Client addresses in addition to the first one.
    pub more_clients: Vec<ClientAddress>,
    /// Whether no client can connect by TCP: the first address is not used.
    pub is_without_tcp: bool,
    /// The Unix socket for clients.
    pub unix_socket: Option<UnixSocket>,
    /// Whether the setting `protected-mode` applies.
    pub may_protect: bool,
    /// Whether the node is configured as Redis is: its file has Redis' format, or it has none but directives.
    pub is_redis: bool,
    /// Whether clients must use TLS at the first address.
    pub is_encrypted: bool,
    /// Whether to run in the background.
    pub daemonize: bool,
    /// The file with the process id.
    pub pidfile: Option<PathBuf>,
    /// The file for the log.
    pub logfile: Option<PathBuf>,
    /// The least important lines that are logged.
    pub loglevel: Option<String>,
    /// The commands that have other names.
    pub renamed: Renamed,
    /// What was given but has no effect, other than single settings.
    pub ignored: Vec<&'static str>,
    /// The settings that the command line names, in lower case.
    pub overridden: BTreeSet<String>,
}

/// An address for clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientAddress {
    /// The address.
    pub address: SocketAddr,
    /// Whether clients must use TLS there.
    pub encrypted: bool,
    /// Whether the node also starts if the machine does not have it.
    pub optional: bool,
}

/// A Unix socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnixSocket {
    /// Its path.
    pub path: PathBuf,
    /// Its permissions; `None`: those of a new file.
    pub mode: Option<u32>,
    /// The group that owns it, by name or number.
    pub group: Option<String>,
}

/// The client addresses that `bind`, `port` and `tls-port` name. `listen` has the values for those that
/// were not given.
pub(super) fn client_addresses(
    settings: &Settings,
    listen: Option<SocketAddr>,
) -> Result<Vec<ClientAddress>, ConfigError> {
    let number = |name: &str| settings.given(name).and_then(|text| text.parse::<u16>().ok());
    let port = number("port").or(listen.map(|listen| listen.port())).unwrap_or(6379);
    let tls_port = number("tls-port").unwrap_or_default();
    let own = listen.map(|listen| listen.ip().to_string());
    let bind = settings.given("bind").or(own).unwrap_or_else(|| "* -::*".into());
    let mut hosts = Vec::new();
    for word in bind.split_ascii_whitespace() {
        let (optional, host) = word.strip_prefix('-').map_or((false, word), |host| (true, host));
        hosts.push((optional, ip_address(host)?));
    }
    // Port 0 in `listen` means any free port. As a directive it means none.
    let is_open = port != 0 || number("port").is_none();
    let mut addresses = Vec::new();
    let mut add = |port: u16, encrypted: bool| {
        let at = |&(optional, host)| ClientAddress {
            address: SocketAddr::new(host, port),
            encrypted,
            optional,
        };
        addresses.extend(hosts.iter().map(at));
    };
    if is_open {
        add(port, false);
    }
    if tls_port != 0 && tls_port != port {
        add(tls_port, true);
    }
    Ok(addresses)
}

fn ip_address(host: &str) -> Result<IpAddr, ConfigError> {
    match host {
        "*" => Ok(Ipv4Addr::UNSPECIFIED.into()),
        "::*" => Ok(Ipv6Addr::UNSPECIFIED.into()),
        _ => host.parse().or_else(|_| resolved(host)),
    }
}

/// A name's IPv4 address, as Redis uses it.
fn resolved(host: &str) -> Result<IpAddr, ConfigError> {
    let found = (host, 0).to_socket_addrs();
    let found = found.map_err(|error| {
        ConfigError::Combination(format!("bind: no address is known for '{host}': {error}"))
    })?;
    let found = found.map(|address| address.ip()).find(IpAddr::is_ipv4);
    found.ok_or_else(|| ConfigError::Combination(format!("bind: '{host}' has no IPv4 address")))
}

/// The certificates for clients, if any are configured.
pub(super) fn certificates(settings: &Settings) -> Result<Option<CredentialFiles>, ConfigError> {
    let (certificate, key) = match ["tls-cert-file", "tls-key-file"].map(|name| settings.path(name))
    {
        [Some(certificate), Some(key)] => (certificate, key),
        [None, None] if settings.given("tls-port").is_none_or(|port| port == "0") => {
            return Ok(None);
        }
        _ => {
            return Err(ConfigError::Combination(
                "TLS needs both tls-cert-file and tls-key-file".into(),
            ));
        }
    };
    if settings.given("tls-key-file-pass").is_some_and(|pass| !pass.is_empty()) {
        let why = "tls-key-file-pass: a key with a passphrase cannot be read; `openssl pkey -in KEY -out NEW` \
                   writes one without";
        return Err(ConfigError::Combination(why.into()));
    }
    let authorities = ["tls-ca-cert-file", "tls-ca-cert-dir"].into_iter();
    let authorities: Vec<PathBuf> = authorities.filter_map(|name| settings.path(name)).collect();
    if authorities.is_empty() && settings.tls_auth_clients() != tls::ClientAuth::No {
        let why = "clients that use TLS need certificates, so tls-ca-cert-file or tls-ca-cert-dir must name who \
                   signs them; with `tls-auth-clients no` they need none";
        return Err(ConfigError::Combination(why.into()));
    }
    let protocols = settings.given("tls-protocols").unwrap_or_default();
    let allows_tls12 = protocols.is_empty()
        || protocols.split_ascii_whitespace().any(|known| known.eq_ignore_ascii_case("TLSv1.2"));
    Ok(Some(CredentialFiles { certificate, key, authorities, refuses_tls12: !allows_tls12 }))
}

impl Startup {
    /// The files that programs of other users may need.
    pub(crate) fn public_files(&self) -> Vec<&Path> {
        let socket = self.unix_socket.as_ref().map(|socket| socket.path.as_path());
        [socket, self.pidfile.as_deref(), self.logfile.as_deref()].into_iter().flatten().collect()
    }

    /// Reads the settings of those names; `is_redis`: whether the others have Redis' defaults.
    pub(super) fn of(settings: &Settings, given: &BTreeSet<&str>, is_redis: bool) -> Startup {
        let path = |name: &str| settings.path(name).filter(|_| given.contains(name));
        let text = |name: &str| settings.given(name).filter(|_| given.contains(name));
        let daemonize = text("daemonize").is_some_and(|word| word == "yes");
        let mode = text("unixsocketperm").and_then(|mode| u32::from_str_radix(&mode, 8).ok());
        let group = text("unixsocketgroup").filter(|group| !group.is_empty());
        let unix_socket = path("unixsocket").map(|path| UnixSocket {
            path,
            mode: mode.filter(|mode| *mode != 0),
            group,
        });
        // Older versions of Redis wrote the log to standard output by this name.
        let logfile = path("logfile").filter(|path| !path.ends_with("stdout"));
        Startup {
            unix_socket,
            may_protect: (is_redis && !defaults::is_preset()) || given.contains("protected-mode"),
            is_redis,
            daemonize,
            pidfile: path("pidfile").or(daemonize.then(|| PIDFILE.into())),
            logfile,
            loglevel: text("loglevel"),
            ..Startup::default()
        }
    }
}

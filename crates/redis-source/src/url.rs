//! Where a source is: `redis://user:password@host:6379`.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use percent_encoding::percent_decode_str;
use tls::{OutsideTrust, TlsError};

use crate::SourceError;

const PORT: u16 = 6379;
const SENTINEL_PORT: u16 = 26379;

/// Where the data come from:
///
/// ```text
/// redis://user:password@host:6379          a server, or any node of a cluster
/// redis://host,host2:7000                  the same with alternatives
/// redis-sentinel://host:26379,host2/name   the master that Sentinels know by this name
/// unix:///run/redis.sock                   a socket on this machine
/// ```
///
/// With `rediss` for `redis`, connections are encrypted. Sentinels get the password only if they
/// ask for one. Prints without the password.
#[derive(Clone)]
pub struct SourceUrl {
    pub(crate) hosts: Vec<Address>,
    /// The name of the master, if the hosts are Sentinels.
    pub(crate) master: Option<String>,
    pub(crate) encrypted: bool,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
    certificates: Option<PathBuf>,
}

/// Where a server listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    /// A host or IP address, and a port.
    Tcp(String, u16),
    /// A socket on this machine.
    Unix(PathBuf),
}

impl SourceUrl {
    /// Names a folder for encrypted connections: `ca.crt` has the authorities to trust instead of
    /// the operating system's, `tls.crt` and `tls.key` are shown to the source.
    pub fn with_certificates(self, dir: PathBuf) -> SourceUrl {
        SourceUrl { certificates: Some(dir), ..self }
    }

    /// Uses this password if the address has none.
    pub fn or_password(self, password: Option<String>) -> SourceUrl {
        SourceUrl { password: self.password.or(password), ..self }
    }

    /// What encrypts connections; `None`: they are not encrypted.
    pub(crate) fn trust(&self) -> Result<Option<OutsideTrust>, TlsError> {
        self.encrypted.then(|| OutsideTrust::load(self.certificates.as_deref())).transpose()
    }
}

impl FromStr for SourceUrl {
    type Err = SourceError;

    fn from_str(text: &str) -> Result<SourceUrl, SourceError> {
        let (scheme, rest) = text.split_once("://").ok_or_else(|| {
            invalid("has no scheme: write redis://host:6379, or rediss:// for encryption")
        })?;
        let (encrypted, port) = match scheme {
            "redis" | "valkey" | "unix" => (false, PORT),
            "rediss" | "valkeys" => (true, PORT),
            "redis-sentinel" => (false, SENTINEL_PORT),
            "rediss-sentinel" => (true, SENTINEL_PORT),
            _ => return Err(invalid("starts with an unknown scheme: use redis:// or rediss://")),
        };
        // The last @, since people forget to encode those in passwords.
        let (login, location) = rest.rsplit_once('@').map_or((None, rest), |(l, p)| (Some(l), p));
        let (user, password) = match login.map(|login| login.split_once(':').unwrap_or((login, "")))
        {
            None => (None, None),
            Some((user, password)) => (decoded(user)?, decoded(password)?),
        };
        if user.is_some() && password.is_none() {
            return Err(invalid("has a user but no password: write redis://user:password@host"));
        }
        let url = SourceUrl {
            hosts: Vec::new(),
            master: None,
            encrypted,
            user,
            password,
            certificates: None,
        };
        if scheme == "unix" {
            return Ok(SourceUrl { hosts: vec![Address::Unix(location.into())], ..url });
        }
        let (hosts, path) = location.split_once('/').unwrap_or((location, ""));
        let hosts =
            hosts.split(',').map(|host| address(host.trim(), port)).collect::<Result<_, _>>()?;
        let master = match (port, path) {
            (SENTINEL_PORT, "") => {
                return Err(invalid("lacks the master's name: write redis-sentinel://host/NAME"));
            }
            (SENTINEL_PORT, name) => decoded(name)?,
            (_, "" | "0") => None,
            _ => return Err(invalid("names a database, but all are read: leave it out")),
        };
        Ok(SourceUrl { hosts, master, ..url })
    }
}

fn invalid(what: &str) -> SourceError {
    SourceError::Url(what.into())
}

/// A part of the address without its percent signs; `None` if it is empty.
fn decoded(text: &str) -> Result<Option<String>, SourceError> {
    let text = percent_decode_str(text).decode_utf8();
    let text = text.map_err(|_| invalid("contains bytes that are not UTF-8"))?;
    Ok((!text.is_empty()).then(|| text.into_owned()))
}

/// `host`, `host:port`, `[::1]` or `[::1]:port`.
fn address(text: &str, default_port: u16) -> Result<Address, SourceError> {
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => {
            let port = port.parse().ok().filter(|port| *port > 0);
            (host, port.ok_or_else(|| invalid("has a port that is not a number up to 65535"))?)
        }
        _ => (text, default_port),
    };
    match host.trim_matches(['[', ']']) {
        "" => Err(invalid("lacks a host")),
        host => Ok(Address::Tcp(host.into(), port)),
    }
}

impl fmt::Display for SourceUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_unix = matches!(self.hosts[..], [Address::Unix(_)]);
        f.write_str(if is_unix { "unix" } else { "redis" })?;
        f.write_str(if self.encrypted { "s" } else { "" })?;
        f.write_str(if self.master.is_some() { "-sentinel://" } else { "://" })?;
        if let Some(user) = &self.user {
            write!(f, "{user}@")?;
        }
        for (at, host) in self.hosts.iter().enumerate() {
            write!(f, "{}{host}", if at > 0 { "," } else { "" })?;
        }
        self.master.iter().try_for_each(|name| write!(f, "/{name}"))
    }
}

impl fmt::Debug for SourceUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SourceUrl({self})")
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Address::Tcp(host, port) if host.contains(':') => write!(f, "[{host}]:{port}"),
            Address::Tcp(host, port) => write!(f, "{host}:{port}"),
            Address::Unix(path) => write!(f, "{}", path.display()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_print_without_their_password() {
        for (text, printed) in [
            ("redis://old", "redis://old:6379"),
            ("rediss://:pa%40ss@old:7000/0", "rediss://old:7000"),
            ("redis://me:p@:/ss@a,[::1]:7001", "redis://me@a:6379,[::1]:7001"),
            ("redis-sentinel://x:y@a,b:1/main", "redis-sentinel://x@a:26379,b:1/main"),
            ("unix:///run/redis.sock", "unix:///run/redis.sock"),
        ] {
            assert_eq!(text.parse::<SourceUrl>().unwrap().to_string(), printed);
        }
        let url: SourceUrl = "rediss://:pa%40ss@old".parse().unwrap();
        assert_eq!((url.user, url.password.as_deref()), (None, Some("pa@ss")));
    }

    #[test]
    fn a_wrong_address_is_explained_without_its_password() {
        for (text, reported) in [
            ("old:6379", "no scheme"),
            ("http://old", "unknown scheme"),
            ("redis://", "lacks a host"),
            ("redis://u:secret@old:99999", "a port"),
            ("redis://old/3", "names a database"),
            ("redis://user@old", "no password"),
            ("redis-sentinel://old", "the master's name"),
        ] {
            let error = text.parse::<SourceUrl>().unwrap_err().to_string();
            assert!(error.contains(reported) && !error.contains("secret"), "{text}: {error}");
        }
    }
}

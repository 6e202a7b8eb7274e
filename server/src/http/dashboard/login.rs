//! Who may see the names of keys: users of the store who may read the slow log and all keys.

use std::sync::atomic::Ordering;

use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, HOST};
use keyspace::Args;

use crate::acl::{Selector, User};
use crate::node::Node;
use crate::{authorize, commands};

const NO_LOGIN: &str = "log in as a user of the store\n";
const WRONG: &str = "wrong user or password, or the user is disabled\n";
const NO_PERMISSION: &str = "the user needs +slowlog and ~*\n";
const UNTRUSTED_HOST: &str =
    "without a password, names are shown only at an IP address or localhost: set a password\n";

/// What the page shows is what this command and reading any key would show.
const SHOWN: Args<'static> = &[b"slowlog", b"get"];

/// Whether the request may see names. An error is the reason for the user.
pub(super) fn check(node: &Node, headers: &HeaderMap) -> Result<(), &'static str> {
    if !node.is_open.load(Ordering::Relaxed) {
        // It may not have the cluster's users yet.
        return Err("the node is starting\n");
    }
    let users = node.acl.users();
    let header = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let user = match header(AUTHORIZATION).and_then(credentials) {
        None if users.default.is_open() => users.default.clone(),
        None => return Err(NO_LOGIN),
        Some((name, password)) => {
            let user = users.get(&name).filter(|user| user.accepts_password(&password));
            let Some(user) = user else {
                authorize::log_failed_dashboard_login(node, &name);
                return Err(WRONG);
            };
            user.clone()
        }
    };
    if user.is_open() && !is_own_host(header(HOST).unwrap_or_default()) {
        return Err(UNTRUSTED_HOST);
    }
    if may_see_names(&user) { Ok(()) } else { Err(NO_PERMISSION) }
}

/// Guards against DNS rebinding: a page on the internet can point its own name at this node, and would then read what
/// this user sees.
fn is_own_host(host: &str) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    let name = name.trim_start_matches('[').trim_end_matches(']');
    name.eq_ignore_ascii_case("localhost") || name.parse::<std::net::IpAddr>().is_ok()
}

fn may_see_names(user: &User) -> bool {
    let row = commands::lookup(SHOWN).expect("it is a command");
    user.check(row.spec(), SHOWN).is_ok() && user.selectors().iter().any(Selector::reads_all_keys)
}

/// The name and password of HTTP's Basic authentication.
fn credentials(authorization: &str) -> Option<(Vec<u8>, Vec<u8>)> {
    use base64::Engine as _;
    let (scheme, encoded) = authorization.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let decoded = base64::engine::general_purpose::STANDARD.decode(encoded.trim()).ok()?;
    let colon = decoded.iter().position(|byte| *byte == b':')?;
    Some((decoded[..colon].to_vec(), decoded[colon + 1..].to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_and_localhost_are_trusted_without_a_password() {
        for own in ["127.0.0.1:26379", "[::1]:26379", "10.0.0.7", "localhost:1", "LOCALHOST"] {
            assert!(is_own_host(own), "{own}");
        }
        for other in ["example.com:26379", "127.0.0.1.example.com", "", "localhost.example.com"] {
            assert!(!is_own_host(other), "{other}");
        }
    }

    #[test]
    fn basic_credentials_are_decoded() {
        assert_eq!(credentials("Basic YW5uOmE6Yg=="), Some((b"ann".to_vec(), b"a:b".to_vec())));
        for wrong in ["Basic", "Basic ?", "Bearer YW5uOmE6Yg==", "Basic YW5u"] {
            assert_eq!(credentials(wrong), None, "{wrong}");
        }
    }
}

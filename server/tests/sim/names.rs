//! The name servers. Nodes know each other's peer ports by name.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use tls::Resolved;

use super::net::{Host, address};
use super::os;

/// How the name servers answer.
#[derive(Default)]
pub struct Names {
    /// After this time.
    pub delay: Duration,
    /// With an error.
    pub fail: bool,
    /// By the machine that asks and the one that it asks for: where the name leads instead.
    pub redirected: BTreeMap<(Host, Host), Host>,
}

/// A machine's name.
pub fn name(host: Host) -> String {
    format!("host-{host}")
}

/// Begins a lookup on the machine that is running.
pub fn look_up(name: String, resolved: Resolved) {
    let named = name.trim_start_matches("host-").parse().expect("the name of a machine");
    let asked = (os::host(), named);
    let (delay, found) = os::net(|net| {
        let host = net.names.redirected.get(&asked).copied().unwrap_or(named);
        (net.names.delay, (!net.names.fail).then(|| vec![(*address(host, 0).ip()).into()]))
    });
    tokio::spawn(async move {
        tokio::time::sleep(delay).await;
        resolved(found.ok_or_else(|| io::Error::other("the name server has failed")));
    });
}

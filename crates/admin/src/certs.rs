//! `ringfort admin certs`: certificates for users who have no certificate authority.

use std::path::Path;
use std::time::Duration;

use tls::{Authority, names};

use crate::args::{AdminArgs, AdminCommand};
use crate::error::{Error, Result};

const DAY: Duration = Duration::from_secs(24 * 3_600);

/// The id of a cluster of machines, unless it gets another.
pub(super) const MACHINES_CLUSTER_ID: &str = "main";

impl AdminArgs {
    /// Whether the command is `certs`.
    pub fn issues_certificates(&self) -> bool {
        matches!(self.command, AdminCommand::Certs { .. })
    }
}

/// Whose certificates are made.
#[derive(Clone, Copy)]
pub(super) enum Holders<'a> {
    /// These nodes'; none: one for any node.
    Nodes(&'a [u64]),
    /// That of the machine with this host.
    Machine(&'a str),
    /// That of the client with this name.
    Client(&'a str),
}

/// Writes a folder with a certificate for each holder, and one for administrators.
pub(super) fn make(
    folder: &Path,
    cluster: &str,
    holders: Holders<'_>,
    hosts: &[String],
    days: u32,
) -> Result<()> {
    if let Holders::Machine(host) = holders
        && (!cluster::machine::address(host).is_ok_and(|address| address.host == host)
            || host.starts_with('.')
            || host == "admin")
    {
        return Err(Error::Usage("--machine takes one name or IP address, without a port".into()));
    }
    if let Holders::Client(name) = holders
        && (name.is_empty()
            || !name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '-'))
    {
        return Err(Error::Usage("--client takes a name of letters, digits and hyphens".into()));
    }
    let authority = Authority::of_folder(folder, cluster)?;
    let write = |name: &str, mut known_as: Vec<String>, hosts: &[String]| {
        known_as.push(names::member(cluster));
        known_as.extend_from_slice(hosts);
        let dir = folder.join(name);
        authority.issue_to_folder(&dir, name, &known_as, DAY * days)?;
        println!("{}", dir.display());
        Ok::<_, Error>(())
    };
    match holders {
        Holders::Client(name) => {
            // Without the cluster's name, which opens the peer port.
            let name = format!("client-{name}");
            let dir = folder.join(&name);
            authority.issue_to_folder(&dir, &name, &[], DAY * days)?;
            println!("{}", dir.display());
            return Ok(());
        }
        Holders::Machine(host) => {
            write(host, vec![names::any_node(cluster), host.to_owned()], hosts)?
        }
        Holders::Nodes([]) => write("nodes", vec![names::any_node(cluster)], hosts)?,
        Holders::Nodes(nodes) => nodes.iter().try_for_each(|node| {
            write(&format!("node-{node}"), vec![names::node(cluster, *node)], hosts)
        })?,
    }
    write("admin", vec![], &[])
}

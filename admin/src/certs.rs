//! `ringfort admin certs`: certificates for users who have no certificate authority.

use std::path::Path;
use std::time::Duration;

use tls::{Authority, names};

use crate::error::{Error, Result};

const DAY: Duration = Duration::from_secs(24 * 3_600);

/// Writes a folder with a certificate for each node, and one for administrators.
pub(super) fn make(
    folder: &Path,
    cluster: &str,
    nodes: &[u64],
    hosts: &[String],
    days: u32,
) -> Result<()> {
    let authority = Authority::of_folder(folder, cluster)?;
    let write = |name: &str, mut known_as: Vec<String>, hosts: &[String]| {
        known_as.push(names::member(cluster));
        known_as.extend_from_slice(hosts);
        let dir = folder.join(name);
        authority.issue_to_folder(&dir, name, &known_as, DAY * days)?;
        println!("{}", dir.display());
        Ok::<_, Error>(())
    };
    if nodes.is_empty() {
        write("nodes", vec![names::any_node(cluster)], hosts)?;
    }
    for node in nodes {
        write(&format!("node-{node}"), vec![names::node(cluster, *node)], hosts)?;
    }
    write("admin", vec![], &[])
}

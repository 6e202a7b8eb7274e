//! The names in a node's certificate, among its alternative DNS names, and what they permit:
//!
//! ```text
//! kv.ringfort      connect to the peer ports of cluster kv: nodes, the operator, `ringfort admin`
//! 3.kv.ringfort    act as node 3 of cluster kv
//! *.kv.ringfort    act as any node of cluster kv, for nodes that share one certificate
//! ```
//!
//! These names are never resolved.

use std::sync::Arc;

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;

/// The name that permits connections to a cluster's peer ports.
pub fn member(cluster: &str) -> String {
    format!("{cluster}.ringfort")
}

/// The name of one node of a cluster.
pub fn node(cluster: &str, node: u64) -> String {
    format!("{node}.{cluster}.ringfort")
}

/// The wildcard name of all nodes of a cluster.
pub fn any_node(cluster: &str) -> String {
    format!("*.{cluster}.ringfort")
}

/// The cluster for whose nodes a certificate is, if it is for all of them.
pub(crate) fn cluster_of_any_node(certificate: &CertificateDer<'_>) -> Option<String> {
    let parsed = webpki::EndEntityCert::try_from(certificate).ok()?;
    let mut names = parsed.valid_dns_names();
    names.find_map(|name| name.strip_prefix("*.")?.strip_suffix(".ringfort")).map(str::to_owned)
}

/// The certificate of a connection's peer, which has proved that it has the private key.
#[derive(Clone, Debug)]
pub struct Certificate(Arc<CertificateDer<'static>>);

impl Certificate {
    pub(crate) fn new(first: &CertificateDer<'_>) -> Certificate {
        Certificate(Arc::new(first.clone().into_owned()))
    }

    /// Whether it permits connections to the cluster's peer ports.
    pub fn is_member(&self, cluster: &str) -> bool {
        self.is_for(member(cluster))
    }

    /// Whether it permits acting as this node of the cluster.
    pub fn is_node(&self, cluster: &str, id: u64) -> bool {
        self.is_for(node(cluster, id))
    }

    fn is_for(&self, name: String) -> bool {
        let Ok(name) = ServerName::try_from(name) else { return false };
        ParsedCertificate::try_from(&*self.0)
            .is_ok_and(|this| verify_server_name(&this, &name).is_ok())
    }
}

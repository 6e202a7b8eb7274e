//! What a node asks of those who connect to it, and whether a cluster that it grows into would ask the same.
//!
//! All of it is read from the listeners, users and settings in force.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use cluster::admin::proto::Protection;
use futures::future::join_all;
use routing::META_SHARD;
use routing::upgrade::ask_status;
use settings::{Id, Scope};
use tls::{ClientAuth, Credentials, Wire};

use crate::config::RENAME_COMMAND;
use crate::node::Node;

/// The name of that setting.
pub const PROTECTED_MODE: &str = "protected-mode";

/// Why a standalone node does not grow: a sentence that begins with "the standalone node".
#[derive(Debug, thiserror::Error)]
pub enum Weaker {
    #[error(
        "has no password and accepts only local clients, but its replicas would accept all: first send it CONFIG SET \
         requirepass"
    )]
    NotLocal,
    #[error(
        "has no password and listens only on some addresses, but its replicas would listen on others: first send it \
         CONFIG SET requirepass, or give its address as --listen to its `ringfort start`, and private ones to the others"
    )]
    OtherAddresses,
    #[error(
        "lets user {0} in without a password, and its replicas would accept clients from more addresses: first give \
         that user a password with ACL SETUSER"
    )]
    OpenUser(String),
    #[error(
        "requires TLS, but its machine has no certificates: give --tls-dir to every `ringfort start`"
    )]
    NoCertificates,
    #[error(
        "requires TLS, and its machine has another ca.crt, so its clients could not connect to the replicas: let its \
         authority issue the machines' certificates, or first restart it with its machine's tls-dir"
    )]
    OtherAuthority,
    #[error(
        "refuses TLS 1.2, but its replicas would accept it: first restart it without tls-protocols"
    )]
    OlderTls,
}

/// The protection in force.
pub fn of(node: &Node) -> Protection {
    let (config, listeners) = (&node.config, listeners(node));
    let needs_tls = config.settings.tls_required()
        || (!listeners.is_empty() && listeners.iter().all(|(_, is_encrypted)| *is_encrypted));
    let is_protected = config.startup.may_protect
        && config.settings.is_protected()
        && node.acl.users().default.is_open();
    let has_only_local_peers =
        match has_grown(node) {
            // It has closed the port that it bound at its start, and listens where its machine does.
            true => node.router.topology().replicas().all(|(_, replica)| {
                replica.peer.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
            }),
            false => node.bound.peer.is_none_or(|peer| peer.ip().is_loopback()),
        };
    Protection {
        needs_tls,
        needs_client_certificate: needs_tls
            && config.settings.tls_auth_clients() == ClientAuth::Required,
        needs_peer_certificate: matches!(node.router.peers().wire(), Wire::Tls(_)),
        has_only_local_clients: is_protected || listeners.iter().all(|(ip, _)| ip.is_loopback()),
        has_only_local_peers,
        users_without_password: node.acl.users().others_without_password(),
    }
}

/// Whether other machines could use this node without a password even with `protected-mode yes`.
pub fn stays_open_if_protected(node: &Node) -> bool {
    !node.config.startup.may_protect
        && node.acl.users().default.is_open()
        && !of(node).has_only_local_clients
}

/// Says so if this node asks less of its clients than a node of shard 0 does. That may be meant, so it still serves.
pub async fn compare_with_cluster(node: Arc<Node>) {
    let (router, topology, own) = (&node.router, node.router.topology(), of(&node));
    let replicas = topology.shard(META_SHARD).into_iter().flat_map(|shard| &shard.replicas);
    let others = replicas.map(|replica| replica.node_id).filter(|id| *id != router.node_id());
    for other in join_all(others.map(|id| ask_status(router, id))).await.into_iter().flatten() {
        let (id, theirs) = (other.node_id, other.protection.unwrap_or_default());
        let (what, settings) = if theirs.needs_client_certificate && !own.needs_client_certificate {
            ("a certificate", "tls-required and tls-auth-clients")
        } else if theirs.needs_tls && !own.needs_tls {
            ("TLS", "tls-required")
        } else {
            continue;
        };
        return tracing::error!(
            "this node lets clients in without {what}, which node {id} requires: unless that is meant, set \
             {settings} here too"
        );
    }
}

/// Checks the settings of [`Scope::Access`] against a machine with this address and these certificates.
pub fn check_growth(
    node: &Node,
    listen: IpAddr,
    machine: Option<&Credentials>,
) -> Result<(), Weaker> {
    let now = of(node);
    if let Some(own) = node.config.tls.as_ref().filter(|_| now.needs_tls) {
        if !own.trusts_the_same(machine.ok_or(Weaker::NoCertificates)?) {
            return Err(Weaker::OtherAuthority);
        } else if own.refuses_tls12() {
            return Err(Weaker::OlderTls);
        }
    }
    let listens_there = !now.has_only_local_clients
        && listeners(node).iter().any(|(ip, _)| ip.is_unspecified() || *ip == listen);
    if listens_there || now.needs_client_certificate || listen.is_loopback() {
        Ok(())
    } else if !node.acl.users().default.is_open() {
        now.users_without_password
            .first()
            .map_or(Ok(()), |name| Err(Weaker::OpenUser(name.clone())))
    } else if now.has_only_local_clients {
        Err(Weaker::NotLocal)
    } else {
        Err(Weaker::OtherAddresses)
    }
}

/// The settings that a standalone node gives to all replicas when it grows.
pub fn settings_for_replicas(node: &Node) -> BTreeMap<&'static str, String> {
    let (mut all, renamed) =
        (node.config.settings.changed(Scope::Replicas), &node.config.startup.renamed);
    all.extend(of(node).needs_tls.then(|| (Id::TlsRequired.row().name, "yes".into())));
    all.extend((!renamed.is_empty()).then(|| (RENAME_COMMAND, renamed.to_text())));
    all
}

/// If this process has grown: the names of its settings that end with it.
pub fn settings_left_behind(node: &Node) -> Vec<String> {
    if !has_grown(node) {
        return Vec::new();
    }
    let (config, port) = (&node.config, node.bound.client.port().to_string());
    let own =
        [Scope::Access, Scope::Node].into_iter().flat_map(|scope| config.settings.changed(scope));
    // Its machine has the same port.
    let own =
        own.filter(|(name, value)| !(name.ends_with("port") && [&port, "0"].contains(&&**value)));
    let others = [
        config.settings.aclfile().map(|_| Id::Aclfile.row().name),
        config.outside_listen.map(|_| "outside-listen"),
        // These two protect by default.
        (config.startup.may_protect && config.settings.is_protected()).then_some(PROTECTED_MODE),
        node.bound.http.filter(|at| at.ip().is_loopback()).map(|_| "http-listen"),
    ];
    let names: BTreeSet<&str> =
        own.map(|(name, _)| name).chain(others.into_iter().flatten()).collect();
    names.into_iter().map(str::to_owned).collect()
}

fn has_grown(node: &Node) -> bool {
    node.config.cluster.is_none() && node.mode().is_clustered()
}

/// The addresses of the TCP listeners for clients, and whether each always requires TLS.
fn listeners(node: &Node) -> Vec<(IpAddr, bool)> {
    let startup = &node.config.startup;
    let first = (!startup.is_without_tcp).then(|| (node.bound.client.ip(), startup.is_encrypted));
    let more = startup.more_clients.iter().map(|more| (more.address.ip(), more.encrypted));
    more.chain(first).chain(node.config.outside_listen.map(|at| (at.ip(), false))).collect()
}

//! Decides which nodes a command asks, and with which certificates.
//!
//! `--node` and `--tls-dir` come first, then `--config` or `--dir`, then the environment. If nothing names a node,
//! the defaults of this machine are tried. A folder or file also has the cluster's id, and the nodes of another
//! cluster at its addresses are not used. Leaves out reading the files, whose formats belong to the server.

use std::ffi::OsString;
use std::path::PathBuf;

use cluster::admin::Admin;
use cluster::admin::proto::{StatusResponse, Topology};
use cluster::{Address, HTTP_PORT_OFFSET, PEER_PORT_OFFSET};
use tls::Wire;

use crate::args::{AdminArgs, node_address};
use crate::error::{Error, Result};
use crate::{Effect, tls_hint, wire};

/// The environment's defaults for `--node` and `--tls-dir`.
pub(crate) const NODE_VARIABLE: &str = "RINGFORT_NODE";
const TLS_DIR_VARIABLE: &str = "RINGFORT_TLS_DIR";

/// The default peer ports of the first node of `ringfort up`, and of a standalone node.
const UP_PEER_PORT: u16 = 17_000;
const STANDALONE_PEER_PORT: u16 = 16_379;
/// How many nodes of `ringfort up` are tried without its folder: those of the default cluster.
const UP_NODES_MAX: u16 = 9;

/// How to reach a cluster, according to a node's file or the folder of `ringfort up`.
#[derive(Clone, Debug)]
pub struct Contacts {
    /// Peer addresses.
    pub nodes: Vec<Address>,
    /// With TLS or without.
    pub wire: Wire,
    /// Which cluster has to answer there.
    pub identity: Identity,
    /// If the folder is that of a `ringfort start`: its first client address.
    pub machine: Option<Address>,
}

/// The cluster that a folder or file names. Addresses do not identify it: local clusters take turns on the same ports.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The cluster's id.
    pub cluster_id: String,
    /// The folder or file.
    pub path: PathBuf,
}

impl Identity {
    /// Fails if `node`, which has answered with this topology, belongs to another cluster.
    pub fn check(&self, node: &Address, topology: Option<&Topology>) -> Result<()> {
        match topology.filter(|topology| topology.cluster_id != self.cluster_id) {
            None => Ok(()),
            Some(other) => Err(Error::OtherCluster {
                node: node.to_string(),
                found: other.cluster_id.clone(),
                expected: self.cluster_id.clone(),
                path: self.path.clone(),
            }),
        }
    }
}

/// What the files say about where the cluster is.
#[derive(Clone, Debug)]
pub enum Location {
    /// `--config` or `--dir` names it.
    Named(Contacts),
    /// The default folder of `ringfort up` has a cluster, which is the last resort.
    Nearby(Contacts),
    /// Nothing.
    Unknown,
}

/// Returns the arguments with the peer addresses and the certificates to use.
pub(crate) async fn resolve(
    args: &AdminArgs,
    location: Location,
    effect: Effect,
) -> Result<AdminArgs> {
    let is_named = !args.node.is_empty();
    let mut args = without_asking(args, &location)?;
    if args.node.is_empty() && args.machine.is_some() {
        return Err(Error::Unavailable(
            "this machine belongs to no cluster yet: run `ringfort admin init`, or name a standalone node with \
             --node".into(),
        ));
    } else if args.node.is_empty() {
        return find_local(args, location, effect).await;
    }
    let wire = wire(&args)?;
    let peers = args.node.iter().map(|node| peer_address(node, &wire));
    args.node = match args.machine.is_some() && !is_named {
        // These are peer addresses already, and some may be those of dead machines.
        true => args.node.clone(),
        false => futures::future::join_all(peers).await,
    };
    Ok(args)
}

/// Returns the arguments with what the files and the environment add.
pub(crate) fn without_asking(args: &AdminArgs, location: &Location) -> Result<AdminArgs> {
    with_defaults(args.clone(), location, |name| std::env::var_os(name))
}

/// Fills in what the flags leave open.
fn with_defaults(
    mut args: AdminArgs,
    location: &Location,
    variable: impl Fn(&str) -> Option<OsString>,
) -> Result<AdminArgs> {
    if let Location::Named(contacts) = location {
        if args.node.is_empty() {
            args.node = contacts.nodes.clone();
        }
        args.wire = Some(contacts.wire.clone());
        args.machine = contacts.machine.clone();
        args.expected = Some(contacts.identity.clone());
        return Ok(args);
    }
    let variable = |name| variable(name).filter(|value| !value.is_empty());
    args.tls_dir = args.tls_dir.or_else(|| variable(TLS_DIR_VARIABLE).map(Into::into));
    if let Some(list) = variable(NODE_VARIABLE).filter(|_| args.node.is_empty()) {
        let nodes: Result<_> = list.to_string_lossy().split(',').map(node_address).collect();
        args.node = nodes.map_err(|error| Error::context(NODE_VARIABLE, error))?;
    }
    Ok(args)
}

/// The peer address of the node whose client or HTTP address is `given`; otherwise `given` itself. A node that is
/// down is no error here, since some commands wait for it.
async fn peer_address(given: &Address, wire: &Wire) -> Address {
    let begun = std::time::Instant::now();
    // A process that takes a connection and never answers is frozen, on its other ports too.
    if status(given, wire).await.is_ok() || begun.elapsed() >= cluster::admin::STATUS_TIMEOUT {
        return given.clone();
    }
    let of_client = given.port.checked_add(PEER_PORT_OFFSET);
    let of_http = given.port.checked_sub(HTTP_PORT_OFFSET).map(|port| port + PEER_PORT_OFFSET);
    for port in of_client.into_iter().chain(of_http) {
        let peer = Address { host: given.host.clone(), port };
        // The check keeps a command away from an unrelated node that happens to listen there.
        if status(&peer, wire).await.is_ok_and(|node| has_port(&node, given.port)) {
            return peer;
        }
    }
    // It may also be one of the two ports of a machine itself.
    let firsts = [0, PEER_PORT_OFFSET - 1, HTTP_PORT_OFFSET - 1]
        .map(|offset| given.port.checked_sub(offset));
    for port in firsts.into_iter().flatten() {
        if let Some(peer) = node_known_to_machine(&Address { port, ..given.clone() }, wire).await {
            return peer;
        }
    }
    given.clone()
}

/// A node that answers, in the cluster of a machine that has no replica on its first port.
async fn node_known_to_machine(machine: &Address, wire: &Wire) -> Option<Address> {
    machine.port.checked_add(HTTP_PORT_OFFSET)?;
    let described = cluster::machine::MachineClient::describe(machine, wire, 0).await.ok()?;
    let is_it = |own: &str| own.parse::<Address>().is_ok_and(|own| own.port == machine.port);
    is_it(&described.machine?.address).then_some(())?;
    let topology = cluster::topology::Topology::decode(&described.topology).ok()?;
    for (_, replica) in topology.replicas() {
        if status(&replica.peer, wire).await.is_ok() {
            return Some(replica.peer.clone());
        }
    }
    None
}

/// Whether this is the node's port for clients or for HTTP.
fn has_port(status: &StatusResponse, port: u16) -> bool {
    let shards = status.topology.iter().flat_map(|known| &known.shards);
    let own = shards.flat_map(|shard| &shard.replicas).filter(|one| one.node_id == status.node_id);
    let suffix = format!(":{port}");
    own.flat_map(|own| [&own.client, &own.http]).any(|address| address.ends_with(&suffix))
}

/// Tries `ringfort up` on its default ports, a standalone node, and the default folder of `ringfort up`.
async fn find_local(args: AdminArgs, location: Location, effect: Effect) -> Result<AdminArgs> {
    let (wire, first) = (wire(&args)?, local(UP_PEER_PORT));
    let first_error = match status(&first, &wire).await {
        Ok(status) => return Ok(with_all_nodes(args, first, &status, &location)),
        Err(error) => error,
    };
    for offset in 1..UP_NODES_MAX {
        let node = local(UP_PEER_PORT + offset);
        if let Ok(status) = status(&node, &wire).await
            && is_default_up_node(&status, offset)
        {
            return Ok(with_all_nodes(args, node, &status, &location));
        }
    }
    let standalone = local(STANDALONE_PEER_PORT);
    let Err(second_error) = status(&standalone, &wire).await else {
        eprintln!("{}", fallback_notice(&standalone, effect)?);
        return Ok(AdminArgs { node: vec![standalone], ..args });
    };
    if let Location::Nearby(Contacts { nodes, wire, identity, .. }) = location {
        let mut other_cluster = None;
        for node in &nodes {
            let Ok(status) = status(node, &wire).await else { continue };
            if let Err(error) = identity.check(node, status.topology.as_ref()) {
                other_cluster.get_or_insert(error);
            } else if !status.supervisor.is_empty() {
                eprintln!("asking the cluster in ./ringfort-up, at {node}");
                let (wire, expected) = (Some(wire), Some(identity));
                return Ok(AdminArgs { node: nodes.clone(), wire, expected, ..args });
            }
        }
        other_cluster.map_or(Ok(()), Err)?;
    }
    Err(Error::Unavailable(format!(
        "{first_error}, {second_error}; name a node with --node, its file with --config, or the \
         folder of `ringfort up` with --dir{}",
        tls_hint(&args)
    )))
}

/// Lists `first`, then the other nodes of its cluster: `top` and `backup --follow` may outlive a node.
fn with_all_nodes(
    args: AdminArgs,
    first: Address,
    status: &StatusResponse,
    location: &Location,
) -> AdminArgs {
    // No refusal: the command names no folder, and the default ports have always come first.
    if let Location::Nearby(nearby) = location
        && nearby.identity.check(&first, status.topology.as_ref()).is_err()
    {
        eprintln!("asking the cluster at {first}, which is not the one in ./ringfort-up");
    }
    let replicas =
        status.topology.iter().flat_map(|known| &known.shards).flat_map(|one| &one.replicas);
    let others = replicas.filter_map(|replica| replica.peer.parse().ok());
    let node = std::iter::once(first.clone()).chain(others.filter(|other| *other != first));
    AdminArgs { node: node.collect(), ..args }
}

/// Whether the node `offset` ports above the first belongs to a `ringfort up` with the default `--port`.
fn is_default_up_node(status: &StatusResponse, offset: u16) -> bool {
    !status.supervisor.is_empty() && status.node_id == u64::from(offset) + 1
}

/// The notice that the standalone node is asked. The user may have meant a cluster that is down, so a command
/// that changes something is refused.
fn fallback_notice(node: &Address, effect: Effect) -> Result<String> {
    let first = local(UP_PEER_PORT);
    match effect {
        Effect::Reads => Ok(format!("no node answers at {first}: asking {node}")),
        Effect::Changes => Err(Error::Usage(format!(
            "no node answers at {first}: to use the one at {node}, add --node {node}"
        ))),
    }
}

pub(crate) fn local(port: u16) -> Address {
    Address { host: "127.0.0.1".into(), port }
}

async fn status(node: &Address, wire: &Wire) -> Result<StatusResponse> {
    Ok(Admin::connect(node, wire).await?.status().await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(flags: &str, location: &Location, nodes: &str) -> Result<(String, String)> {
        let args = AdminArgs::typed(&format!("ringfort admin {flags} status"));
        let variable = |name: &str| Some(if name == NODE_VARIABLE { nodes } else { "env" }.into());
        let args = with_defaults(args, location, variable)?;
        let nodes: Vec<String> = args.node.iter().map(Address::to_string).collect();
        Ok((nodes.join(","), args.tls_dir.unwrap_or_default().display().to_string()))
    }

    #[test]
    fn flags_override_files_and_files_override_the_environment() {
        let identity = Identity { cluster_id: "c1".into(), path: "node.toml".into() };
        let file = Location::Named(Contacts {
            nodes: vec![local(5)],
            wire: Wire::Plain,
            identity,
            machine: None,
        });
        for (flags, location, nodes, tls_dir) in [
            ("", &Location::Unknown, "a:1,127.0.0.1:2", "env"),
            ("--node b:3 --tls-dir flag", &Location::Unknown, "b:3", "flag"),
            ("", &file, "127.0.0.1:5", ""),
            ("--node b:3", &file, "b:3", ""),
        ] {
            assert_eq!(chosen(flags, location, "a:1,2").unwrap(), (nodes.into(), tls_dir.into()));
        }
    }

    #[test]
    fn an_empty_variable_is_unset_and_an_invalid_one_is_named() {
        assert_eq!(chosen("", &Location::Unknown, "").unwrap().0, "");
        let error = chosen("", &Location::Unknown, "kv-1:x").unwrap_err().to_string();
        assert!(error.starts_with("RINGFORT_NODE: 'kv-1:x' is not an address"), "{error}");
    }

    #[test]
    fn a_neighbouring_port_counts_only_for_the_default_cluster_of_up() {
        let node = |node_id, supervisor: &str| StatusResponse {
            node_id,
            supervisor: supervisor.into(),
            ..StatusResponse::default()
        };
        assert!(is_default_up_node(&node(3, "control"), 2));
        assert!(!is_default_up_node(&node(1, "control"), 2), "it has another --port");
        assert!(!is_default_up_node(&node(3, ""), 2), "it does not run under `up`");
    }

    #[test]
    fn another_cluster_is_changed_only_with_an_explicit_node() {
        let node = local(STANDALONE_PEER_PORT);
        let notice = fallback_notice(&node, Effect::Reads).unwrap();
        assert_eq!(notice, "no node answers at 127.0.0.1:17000: asking 127.0.0.1:16379");
        let refused = fallback_notice(&node, Effect::Changes).unwrap_err().to_string();
        assert!(refused.ends_with("add --node 127.0.0.1:16379"), "{refused}");
        let command = crate::args::AdminCommand::BalanceLeaders;
        assert_eq!(crate::effect(&command), Some(Effect::Changes));
    }
}

//! `ringfort admin replicas`, `replace`, `add-replica`, `remove-replica` and `announce`.

use std::path::Path;
use std::time::Duration;

use cluster::Address;
use cluster::admin::{Admin, proto};
use cluster::survey::{Survey, Surveyed};
use cluster::{HTTP_PORT_OFFSET, PEER_PORT_OFFSET};
use settings::shared::is_shared;
use tls::Wire;

use super::survey;
use crate::args::AdminArgs;
use crate::control::{self, ClusterChange};
use crate::error::{Error, Result};
use crate::machines;
use crate::progress::Bar;

/// Interval at which to check whether a node was started.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Passes a change to the `ringfort up` that runs the cluster. Without one, prints the commands to run instead.
pub(super) async fn change(args: &AdminArgs, wanted: ClusterChange) -> Result<()> {
    let survey = survey(args).await?;
    match (wanted, &survey.topology.fleet) {
        (ClusterChange::Replicas(count), Some(_)) => {
            return machines::set_replicas(args, survey, count).await;
        }
        (ClusterChange::Replaced(old), Some(_)) => {
            return machines::replace(args, survey, old).await;
        }
        (ClusterChange::Replicas(2..), _)
            if survey.topology.cluster_id == cluster::STANDALONE_CLUSTER_ID =>
        {
            return Err(Error::Refused(
                "this is a standalone node: run `ringfort start` on its data folder and on the other machines, and \
                 then `ringfort admin init`, which gives it replicas while it serves".into(),
            ));
        }
        _ => {}
    }
    let answers = survey.nodes.iter().filter_map(|node| node.answer.as_ref().ok());
    let mut supervisors = answers.map(|answer| &answer.supervisor).filter(|path| !path.is_empty());
    if let Some(supervisor) = supervisors.next()
        && let Some(outcome) =
            control::request_change(Path::new(supervisor), wanted, args.json).await
    {
        return outcome;
    }
    match wanted {
        ClusterChange::Replicas(count) => print_manual_steps(&survey, count as usize),
        ClusterChange::Replaced(old) => Err(Error::Refused(format!(
            "these nodes do not run under `ringfort up`: run `ringfort admin add-replica`, then \
             `ringfort admin remove-replica {old}`"
        ))),
        ClusterChange::Shards(_) => {
            Err(Error::Usage("`ringfort admin scale` changes shards".into()))
        }
        ClusterChange::Restart => Err(Error::Usage("`ringfort up` restarts its nodes".into())),
    }
}

/// Prints the commands that change the number of replicas without a supervisor.
fn print_manual_steps(survey: &Survey, count: usize) -> Result<()> {
    let mut steps = Vec::new();
    for shard in &survey.topology.shards {
        let have = shard.replicas.len();
        for _ in have..count {
            steps.push(format!("ringfort admin add-replica {} HOST:PORT", shard.id));
        }
        let mut ids: Vec<u64> = shard.replicas.iter().map(|replica| replica.node_id).collect();
        ids.sort_unstable();
        for id in ids.iter().rev().take(have.saturating_sub(count)) {
            steps.push(format!("ringfort admin remove-replica {id}"));
        }
    }
    if steps.is_empty() {
        println!("every shard has {count} replicas");
        return Ok(());
    }
    let steps = steps.join("\n  ");
    Err(Error::Refused(format!(
        "these nodes do not run under `ringfort up`: run these commands in order:\n  {steps}"
    )))
}

/// Reserves a replica, prints how to start its node, waits for the node, and adds it to its shard.
pub(super) async fn add(
    args: &AdminArgs,
    shard: u32,
    client: &Address,
    peer: Option<&Address>,
    http: Option<&Address>,
) -> Result<()> {
    let survey = survey(args).await?;
    if survey.topology.fleet.is_some() {
        return Err(Error::Refused(
            "the machines place this cluster's replicas: use `ringfort admin replicas`, or \
            start another machine"
                .into(),
        ));
    }
    let peer = or_derived(peer, client, PEER_PORT_OFFSET)?;
    let http = or_derived(http, client, HTTP_PORT_OFFSET)?;
    let mut admin = connect_any(&survey).await?;
    let mut replica = proto::Replica {
        node_id: 0,
        client: client.to_string(),
        peer: peer.to_string(),
        http: http.to_string(),
    };

    replica.node_id = admin.reserve_replica(shard, replica.clone()).await?;
    let id = replica.node_id;
    let is_running = answers_as(&peer, &survey.wire, id).await;
    let groups = survey.nodes.iter().filter_map(Surveyed::group);
    if !is_running && groups.flat_map(|group| &group.voters).any(|voter| *voter == id) {
        return Err(Error::Refused(format!(
            "node {id} is already a voter, but does not answer at {peer}: start it with its \
             old data; if they are lost, first run `ringfort admin remove-replica {id}`, since an \
             empty node must not vote in its place"
        )));
    }
    println!("{}", configuration(&survey, shard, &replica));
    if !is_running {
        if let Wire::Tls(_) = survey.wire {
            let hint = certificate_hint(&survey.topology.cluster_id, id, &client.host);
            eprintln!("{hint}");
        }
        eprintln!("start node {id} with this file and an empty data folder: waiting for it");
        while !answers_as(&peer, &survey.wire, id).await {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    let bar = Bar::new(args.json, format!("node {id} receives the data of shard {shard}"));
    admin.add_replica(id).await?;
    drop(bar);
    println!("# node {id} has joined shard {shard} as a voter");
    Ok(())
}

pub(super) async fn remove(args: &AdminArgs, old: u64) -> Result<()> {
    let survey = survey(args).await?;
    if survey.topology.fleet.is_some() {
        return Err(Error::Refused(
            "the machines place this cluster's replicas: use `ringfort admin replicas`, \
            `replace` or `drain`"
                .into(),
        ));
    }
    let mut others = survey.nodes.iter().filter(|node| node.node_id != old && node.answer.is_ok());
    let other =
        others.next_back().ok_or_else(|| Error::Unavailable("no other node answers".into()))?;
    let mut admin = survey.connect(other).await?;
    admin.remove_replica(old, 0).await?;
    println!("node {old} has left: stop its process, and never use its id and data again");
    Ok(())
}

pub(super) async fn announce(
    args: &AdminArgs,
    node_id: u64,
    address: Option<&Address>,
) -> Result<()> {
    let mut admin = connect_any(&survey(args).await?).await?;
    admin.announce(node_id, address).await?;
    match address {
        Some(address) => println!("clients outside reach node {node_id} at {address}"),
        None => println!("clients outside do not reach node {node_id}: the others serve for it"),
    }
    Ok(())
}

/// Connects to any node that answers.
pub(super) async fn connect_any(survey: &Survey) -> Result<Admin> {
    let node = survey
        .nodes
        .iter()
        .find(|node| node.answer.is_ok())
        .ok_or_else(|| Error::Unavailable("no node answers".into()))?;
    Ok(survey.connect(node).await?)
}

async fn answers_as(peer: &Address, wire: &Wire, id: u64) -> bool {
    let answer = async { Admin::connect(peer, wire).await?.status().await }.await;
    answer.is_ok_and(|answer| answer.node_id == id)
}

fn or_derived(given: Option<&Address>, client: &Address, offset: u16) -> Result<Address> {
    if let Some(given) = given {
        return Ok(given.clone());
    }
    let port = client.port.checked_add(offset);
    let port = port.ok_or_else(|| {
        Error::Usage(format!(
            "there are no ports for peers and HTTP above that of {client}: add --peer and --http"
        ))
    })?;
    Ok(Address { host: client.host.clone(), port })
}

/// The address on which a node listens that others reach at `address`. A host name becomes `[::]`, all addresses,
/// since only the node itself can resolve it.
fn to_listen(address: &str) -> String {
    let named = || Some(format!("[::]:{}", address.rsplit_once(':')?.1));
    let is_number = address.parse::<std::net::SocketAddr>().is_ok();
    (!is_number).then(named).flatten().unwrap_or_else(|| address.to_owned())
}

/// How a node gets the certificate that its file refers to.
fn certificate_hint(cluster: &str, node_id: u64, host: &str) -> String {
    format!(
        "node {node_id} needs its own certificate: run this command where the others were \
         made, and copy FOLDER/node-{node_id} to the node as its folder tls:\n  \
         ringfort admin certs FOLDER --cluster {cluster} --nodes {node_id} --hosts {host}"
    )
}

/// The file to start the node with.
fn configuration(survey: &Survey, shard: u32, replica: &proto::Replica) -> String {
    let topology = &survey.topology;
    let proto::Replica { node_id, client, peer, http } = replica;
    let (certificates, mut settings) = match survey.wire {
        Wire::Plain => ("", String::from("tls-cluster = false\n")),
        Wire::Tls(_) => ("tls-dir = \"tls\"\n", String::new()),
    };
    if survey.nodes.iter().any(|node| node.answer.as_ref().is_ok_and(|status| status.single_redis))
    {
        settings.push_str("single-redis = true\n");
    }
    // Those of the shard's leader. The cluster's own settings and its password need no file.
    let leader = survey.leader(shard).and_then(|leader| leader.answer.as_ref().ok());
    for setting in leader.iter().flat_map(|status| &status.settings) {
        let is_known = setting.name == "tls-cluster" || is_shared(&setting.name);
        if !setting.is_default && !is_known {
            settings.push_str(&format!("{} = {:?}\n", setting.name, setting.value));
        }
    }
    let heading = if settings.is_empty() { "" } else { "\n[settings]\n" };
    let mut text = format!(
        "listen = \"{}\"\npeer-listen = \"{}\"\nhttp-listen = \"{}\"\n\
         data-dir = \"data-{node_id}\"\n{certificates}{heading}{settings}\n\
         [cluster]\ncluster-id = \"{}\"\nnode-id = {node_id}\njoin = [\n",
        to_listen(client),
        to_listen(peer),
        to_listen(http),
        topology.cluster_id
    );
    let others = topology.shards.iter().flat_map(|shard| &shard.replicas);
    for other in others.filter(|other| other.node_id != *node_id) {
        text.push_str(&format!(
            "  {{ node-id = {}, peer = \"{}\" }},\n",
            other.node_id, other.peer
        ));
    }
    text.push_str(&format!(
        "]\n\n[[cluster.shards]]\nid = {shard}\nreplicas = [\n  {{ node-id = {node_id}, \
         client = \"{client}\", peer = \"{peer}\", http = \"{http}\" }},\n]\n"
    ));
    text
}

#[cfg(test)]
mod tests {
    use super::{certificate_hint, to_listen};
    use crate::args::{AdminArgs, AdminCommand};

    #[test]
    fn a_node_with_a_name_listens_on_all_addresses() {
        assert_eq!(to_listen("kv-4.example.com:6379"), "[::]:6379");
        assert_eq!(to_listen("10.0.0.4:6379"), "10.0.0.4:6379");
        assert_eq!(to_listen("[fd00::4]:6379"), "[fd00::4]:6379");
    }

    #[test]
    fn the_certificate_command_in_the_hint_is_valid() {
        let hint = certificate_hint("shop", 11, "10.0.0.4");
        let admin = AdminArgs::typed(hint.lines().nth(1).unwrap());
        let AdminCommand::Certs { cluster, nodes, hosts, .. } = admin.command else {
            panic!("not certs")
        };
        assert_eq!(
            (cluster, nodes, hosts),
            (Some("shop".into()), vec![11], vec!["10.0.0.4".into()])
        );
    }
}

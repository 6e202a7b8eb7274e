//! `ringfort admin`: the command itself; the nodes' side of it is the server's `admin_service`.
//!
//! The command queries nodes and prints the result. The nodes check every request themselves. Pure functions
//! compute the output from the answers, so that it can be tested without a cluster.
//!
//! | topic | where |
//! |---|---|
//! | RDB files | `backup`, with `backup::joined` for one file of all shards; `restore`, and `large_key` |
//! | any moment of the past | `archive` stores and replays checkpoints and logs, also of data folders (decision 0028) |
//! | a running Redis | `import` sends its commands to their slots (decision 0026) |
//! | machines | `machines` (decision 0041) and `recover` (decision 0042) |

mod archive;
mod args;
mod backup;
mod balance;
mod certs;
mod configuration;
pub mod control;
mod digest;
mod discovery;
mod error;
mod evictions;
mod health;
mod import;
mod large_key;
mod machines;
mod moment;
mod names;
mod progress;
mod protection;
pub mod question;
mod rdb_file;
mod recover;
mod replicas;
mod restore;
mod ring;
mod scale;
mod screen;
mod status;
mod table;
mod top;
mod transfer;
mod upgrade;

use cluster::Address;
use cluster::admin::AdminError;
use cluster::admin::proto::Topology;
use cluster::survey::Survey;
use tls::{Credentials, Wire};

pub use crate::args::AdminArgs;
use crate::args::AdminCommand;
pub use crate::backup::copy_all_shards;
use crate::control::ClusterChange;
pub use crate::discovery::{Contacts, Identity, Location};
pub use crate::error::Error;
use crate::error::Result;
use crate::progress::Bar;

/// Why a surveyed node counts as absent although its address answers.
const OTHER_CLUSTER: &str = "a node of another cluster answers at this address";

/// Runs one admin command.
pub fn run(args: &AdminArgs, location: Location) -> Result<()> {
    exit_on_closed_pipe();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Error::context("cannot start", error))?;
    runtime.block_on(perform(args, location))
}

/// The same on the caller's runtime.
pub async fn perform(args: &AdminArgs, location: Location) -> Result<()> {
    match effect(&args.command) {
        // There is no node to look for yet.
        _ if matches!(args.command, AdminCommand::Init(_)) => {
            execute(&discovery::without_asking(args, &location)?).await
        }
        Some(effect) => execute(&discovery::resolve(args, location, effect).await?).await,
        None => execute(args).await,
    }
}

/// Exits quietly when the reader of the output closes the pipe, as `head` does. Otherwise `println!` would
/// panic.
fn exit_on_closed_pipe() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        let what = info.payload_as_str().unwrap_or_default();
        if what.starts_with("failed printing to stdout") && what.contains("Broken pipe") {
            std::process::exit(0);
        }
        print(info);
    }));
}

async fn execute(args: &AdminArgs) -> Result<()> {
    match args.command {
        AdminCommand::Ring { shards, to } => ring::print(shards, to, args.json),
        AdminCommand::Status => status(args).await,
        AdminCommand::Init(ref init) => machines::init::run(args, init).await,
        AdminCommand::Drain { ref which } => machines::drain::run(args, which).await,
        AdminCommand::Recover { shard, lose_writes } => {
            recover::run(args, shard, lose_writes).await
        }
        AdminCommand::Top { seconds } => top::run(args, seconds).await,
        AdminCommand::TransferLeader { shard, to } => transfer::run(args, shard, to).await,
        AdminCommand::Scale { shards, by_load: _, cancel, dry_run, wait } => {
            let action = match shards {
                _ if cancel => scale::Action::Cancel,
                Some(shards) => scale::Action::Shards(shards),
                // One of the three was given.
                None => scale::Action::ByLoad,
            };
            scale::run(args, action, scale::Options { dry_run, wait }).await
        }
        AdminCommand::BalanceLeaders => balance::run(args).await,
        AdminCommand::Replicas { count } => {
            replicas::change(args, ClusterChange::Replicas(count)).await
        }
        AdminCommand::Replace { old } => replicas::change(args, ClusterChange::Replaced(old)).await,
        AdminCommand::AddReplica { shard, ref client, ref peer, ref http } => {
            replicas::add(args, shard, client, peer.as_ref(), http.as_ref()).await
        }
        AdminCommand::RemoveReplica { old } => replicas::remove(args, old).await,
        AdminCommand::Announce { which, ref address } => {
            replicas::announce(args, which, address.as_ref()).await
        }
        AdminCommand::Certs {
            ref folder,
            ref cluster,
            ref machine,
            ref client,
            ref nodes,
            ref hosts,
            days,
        } => {
            let holders =
                machine.as_deref().map_or(certs::Holders::Nodes(nodes), certs::Holders::Machine);
            let holders = client.as_deref().map_or(holders, certs::Holders::Client);
            certs::make(
                folder,
                cluster.as_deref().unwrap_or(certs::MACHINES_CLUSTER_ID),
                holders,
                hosts,
                days,
            )
        }
        AdminCommand::Backup(ref options) => backup::run(args, options).await,
        AdminCommand::Backups(ref options) => archive::list(args, options).await,
        AdminCommand::Restore(ref options) => restore::run(args, options).await,
        AdminCommand::Import(ref import) => import::run(args, import).await,
        AdminCommand::Digest => digest::run(args).await,
        AdminCommand::Checkpoint => checkpoint(args).await,
        AdminCommand::Upgrade { finish } => upgrade::run(args, finish).await,
        AdminCommand::AcceptData { id, lose_writes } => accept_data(args, id, lose_writes).await,
    }
}

/// What a command does to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    /// It changes neither data nor members.
    Reads,
    /// It changes data, or the nodes that have them.
    Changes,
}

/// `None`: the command needs no node.
fn effect(command: &AdminCommand) -> Option<Effect> {
    match command {
        AdminCommand::Ring { .. } | AdminCommand::Certs { .. } | AdminCommand::Backups(_) => None,
        AdminCommand::Status
        | AdminCommand::Top { .. }
        | AdminCommand::Scale { dry_run: true, .. }
        | AdminCommand::Backup(_)
        | AdminCommand::Digest
        | AdminCommand::Checkpoint
        | AdminCommand::Upgrade { finish: false } => Some(Effect::Reads),
        AdminCommand::Init(_)
        | AdminCommand::Drain { .. }
        | AdminCommand::Recover { .. }
        | AdminCommand::TransferLeader { .. }
        | AdminCommand::Scale { .. }
        | AdminCommand::BalanceLeaders
        | AdminCommand::Replicas { .. }
        | AdminCommand::Replace { .. }
        | AdminCommand::AddReplica { .. }
        | AdminCommand::RemoveReplica { .. }
        | AdminCommand::Announce { .. }
        | AdminCommand::AcceptData { .. }
        | AdminCommand::Upgrade { .. }
        | AdminCommand::Restore(_)
        | AdminCommand::Import(_) => Some(Effect::Changes),
    }
}

async fn status(args: &AdminArgs) -> Result<()> {
    let survey = survey(args).await?;
    let report =
        status::Report { fleet: machines::report::of(&survey).await, ..status::report(&survey) };
    if args.json {
        print_json(&report);
    } else {
        print!("{}", status::render(&report));
    }
    match report.shards.iter().find(|shard| shard.leader.is_none()) {
        Some(shard) => Err(Error::Unavailable(format!(
            "shard {} has no leader that answers here: start its nodes that are down, and check their network and \
             mounts. Only if their data are lost, run `ringfort admin recover`",
            shard.id
        ))),
        None => Ok(()),
    }
}

async fn accept_data(args: &AdminArgs, id: u64, lose_writes: bool) -> Result<()> {
    if !lose_writes {
        return Err(Error::Usage(format!(
            "this can lose acknowledged writes that only the original data folder of node {id} \
             has: restore that folder, or wait until a leader has filled this one; if neither is \
             possible, add --lose-writes"
        )));
    }
    let survey = survey(args).await?;
    let replica = survey.replicas().iter().find(|replica| replica.node_id == id);
    let replica = replica.ok_or_else(|| Error::no_node(id))?;
    if let Err(error @ AdminError::Refused { why, .. }) = &replica.answer
        && why == OTHER_CLUSTER
    {
        return Err(Error::context(format!("node {id}"), error.clone()));
    }
    let accepted = async { survey.connect(replica).await?.accept_data().await }.await;
    let accepted = accepted.map_err(|error| Error::context(format!("node {id}"), error))?;
    if args.json {
        print_json(&serde_json::json!({ "node": id, "accepted": accepted }));
    } else if accepted {
        println!("node {id} continues with the data that it has");
    } else {
        println!(
            "node {id} has all data that the other nodes know of, so there was nothing to accept"
        );
    }
    Ok(())
}

async fn checkpoint(args: &AdminArgs) -> Result<()> {
    let survey = survey(args).await?;
    let mut rows = Vec::new();
    let mut failed = None;
    let bar = Bar::new(args.json, "writing checkpoints");
    for replica in survey.replicas() {
        bar.set(rows.len() as u64, survey.replicas().len() as u64);
        let made = async { survey.connect(replica).await?.checkpoint().await }.await;
        match &made {
            Ok(index) => rows.push((replica.node_id, Some(*index))),
            Err(error) => {
                rows.push((replica.node_id, None));
                failed = Some(Error::context(format!("node {}", replica.node_id), error.clone()));
            }
        }
    }
    drop(bar);
    if args.json {
        let nodes = rows
            .iter()
            .map(|(node, index)| serde_json::json!({ "node": node, "checkpoint": index }));
        print_json(&nodes.collect::<Vec<_>>());
    } else {
        for (node, index) in rows.iter().filter_map(|(node, index)| Some((node, (*index)?))) {
            println!("node {node}: checkpoint at {index}");
        }
    }
    failed.map_or(Ok(()), Err)
}

/// Asks the given node, and then every node in its topology.
async fn survey(args: &AdminArgs) -> Result<Survey> {
    let wire = wire(args)?;
    let ask = async |node: &Address| Survey::from(node, &wire).await;
    let mut survey = first_answer(args, ask, |survey| Some(&survey.topology)).await?;
    // Another cluster may have taken the address of a node that is down.
    for node in &mut survey.nodes {
        if let (Some(expected), Ok(status)) = (&args.expected, &node.answer)
            && expected.check(&node.peer, status.topology.as_ref()).is_err()
        {
            let why = OTHER_CLUSTER.to_owned();
            node.answer = Err(AdminError::Refused { address: node.peer.clone(), why });
        }
    }
    Ok(survey)
}

/// Asks the given nodes in turn, until one of the expected cluster answers.
async fn first_answer<T>(
    args: &AdminArgs,
    ask: impl AsyncFn(&Address) -> Result<T, AdminError>,
    topology: impl Fn(&T) -> Option<&Topology>,
) -> Result<T> {
    let (mut errors, mut other_cluster) = (Vec::new(), None);
    for node in &args.node {
        match ask(node).await {
            Ok(answer) => {
                match args.expected.as_ref().map(|it| it.check(node, topology(&answer))) {
                    Some(Err(error)) => other_cluster = other_cluster.or(Some(error)),
                    _ => return Ok(answer),
                }
            }
            Err(error) => errors.push(error.to_string()),
        }
    }
    other_cluster.map_or(Ok(()), Err)?;
    let hint = match args.machine {
        _ if errors.iter().any(|error| error.to_lowercase().contains("expired")) => {
            "; renew the certificates with `ringfort admin certs`"
        }
        Some(_) => {
            "; start a machine that has a replica or, if all their data are lost, restore a backup"
        }
        None => tls_hint(args),
    };
    Err(Error::Unavailable(format!("{}{hint}", errors.join(", "))))
}

/// How to connect to the nodes: with TLS or without.
fn wire(args: &AdminArgs) -> Result<Wire> {
    match &args.tls_dir {
        Some(dir) => Ok(Wire::Tls(Credentials::load(dir)?)),
        None => Ok(args.wire.clone().unwrap_or(Wire::Plain)),
    }
}

/// The end of an error about nodes that do not answer.
fn tls_hint(args: &AdminArgs) -> &'static str {
    match (&args.tls_dir, &args.wire) {
        (None, None) => "; if the cluster's nodes use TLS, add --tls-dir",
        _ => "",
    }
}

fn print_json(value: &impl serde::Serialize) {
    let text = serde_json::to_string_pretty(value).expect("our own types have string keys");
    println!("{text}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_cluster_is_found_while_the_first_node_named_is_down() {
        let args = AdminArgs::typed("ringfort admin --node a:1,b:2 status");
        let why = "down".to_owned();
        let ask = async |node: &Address| match node.host.as_str() {
            "b" => Ok(node.port),
            _ => Err(AdminError::Unreachable { address: node.clone(), why: why.clone() }),
        };
        assert_eq!(first_answer(&args, ask, |_| None).await.unwrap(), 2);
        let args = AdminArgs { node: args.node[..1].to_vec(), ..args };
        let error = first_answer(&args, ask, |_| None).await.unwrap_err().to_string();
        assert!(error.starts_with("a:1 is unreachable: down; "), "{error}");
    }
}

//! `ringfort admin init`: creates a cluster of machines.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use base::random::random_id;
use cluster::admin::proto::{ClaimRequest, DescribeResponse, FoundRequest};
use cluster::fleet::{Fleet, Machine};
use cluster::machine::{DEFAULT_PORT, MachineClient};
use cluster::survey::Survey;
use cluster::{Address, PEER_PORT_OFFSET};
use futures::future::join_all;
use settings::{Id, Settings};
use tls::Wire;

use super::{
    POLL_INTERVAL, TROUBLE_MAX, copies, counted, done, is_as_wanted, too_few_machines, wait,
};
use crate::args::{AdminArgs, InitArgs};
use crate::error::{Error, Result};
use crate::protection::ProtectionReport;

/// How long machines that have just been started may take to answer.
const START_TIMEOUT: Duration = Duration::from_secs(5);

/// A shorter time would rebuild a machine's replicas at each of its restarts.
const REBUILD_AFTER_MIN: Duration = Duration::from_secs(5);

/// Settings that describe one machine, or that the cluster has in another way.
const NOT_FOR_ALL: [Id; 4] = [Id::Requirepass, Id::Aclfile, Id::TlsCluster, Id::AvailabilityZone];

pub(crate) async fn run(args: &AdminArgs, init: &InitArgs) -> Result<()> {
    if init.rebuild_after < REBUILD_AFTER_MIN {
        return Err(Error::Usage(format!(
            "--rebuild-after is at least {} s",
            REBUILD_AFTER_MIN.as_secs()
        )));
    }
    let (mut settings, wire) = (settings(init)?, crate::wire(args)?);
    let password =
        init.password_file.as_deref().map(read_password).transpose()?.unwrap_or_default();
    let first = args.machine.clone().or(args.node.first().cloned());
    let first = first.unwrap_or_else(|| crate::discovery::local(DEFAULT_PORT));
    let found_machines = find_machines(args, &first, &wire, init.replicas).await;
    let has_cluster = async || {
        MachineClient::describe(&first, &wire, u64::MAX)
            .await
            .is_ok_and(|own| !own.fleet_id.is_empty())
    };
    if found_machines.is_err() && init.if_needed && has_cluster().await {
        done(args, "the cluster exists already, and stays as it is");
        return Ok(());
    }
    if found_machines.is_err() && !init.from.is_empty() && has_cluster().await {
        let why = "this machine belongs to a cluster already: `ringfort admin restore --users COPY` fills it";
        return Err(Error::Refused(why.into()));
    }
    let Found { machines, standalone, can_be_born } = found_machines?;
    if standalone.is_some() && !init.from.is_empty() {
        return Err(Error::Refused(
            "a machine has a standalone node's data: --from needs empty folders".into(),
        ));
    }
    let copies = copies::read(init, &mut settings).await?;
    let founder = machines[standalone.unwrap_or(0)].address.clone();
    let fleet = Fleet {
        version: 1,
        id: random_id(),
        shards: init.shards,
        replicas: init.replicas,
        rebuild_after: init.rebuild_after,
        settings,
        machines,
        drained: Vec::new(),
    };
    // A client that got in before the users of the copies are there would stay logged in.
    let first_password =
        if copies.is_some() && password.is_empty() { random_id() } else { password.clone() };
    found(&fleet, &founder, &first_password, can_be_born && standalone.is_none(), &wire).await?;
    wait(args, first_survey(&founder, &wire).await?, is_as_wanted).await?;
    if let Some(copies) = &copies {
        copies::restore(args, init, copies, &founder).await?;
    }
    let survey = first_survey(&founder, &wire).await?;
    report_memory(&survey);
    report_protection(&survey, !password.is_empty())?;
    let (shards, replicas) = (counted(init.shards, "shard"), counted(init.replicas, "replica"));
    let redirects =
        if standalone.is_some() || fleet.settings.contains_key(Id::SingleRedis.row().name) {
            ""
        } else {
            "-c "
        };
    let Address { host, port } = founder;
    done(
        args,
        &format!("ready, with {shards} of {replicas}: redis-cli {redirects}-h {host} -p {port}"),
    );
    Ok(())
}

fn settings(init: &InitArgs) -> Result<BTreeMap<String, String>> {
    let (mut named, checked) = (BTreeMap::new(), Settings::default());
    for assignment in &init.set {
        let usage = || Error::Usage("--set takes name=value, as in --set maxmemory=1gb".into());
        let (name, value) = assignment.split_once('=').ok_or_else(usage)?;
        checked.configure(name, value).map_err(|why| Error::Usage(why.to_string()))?;
        named.insert(name.to_ascii_lowercase(), value.to_owned());
    }
    if let Some(id) = NOT_FOR_ALL.into_iter().find(|id| checked.is_configured(*id)) {
        let name = id.row().name;
        return Err(Error::Usage(format!(
            "{name} is not set here: use --password-file for the password, and `ringfort start` for the others"
        )));
    }
    named.remove(Id::SingleRedis.row().name);
    if init.single_redis || checked.mode().is_single_redis() {
        named.insert(Id::SingleRedis.row().name.into(), "yes".into());
    }
    Ok(named)
}

/// Warns of each machine whose memory does not fit its `maxmemory`.
fn report_memory(survey: &Survey) {
    let warnings = survey
        .nodes
        .iter()
        .filter_map(|node| Some((&node.peer.host, &node.answer.as_ref().ok()?.memory_warning)));
    for (host, warning) in
        std::collections::BTreeSet::from_iter(warnings.filter(|(_, it)| !it.is_empty()))
    {
        eprintln!("warning: the machine at {host} {warning}");
    }
}

/// Says what the nodes ask of those who connect. Fails if one lacks the password that was given.
fn report_protection(survey: &Survey, has_password: bool) -> Result<()> {
    eprint!("{}", ProtectionReport::of(survey).map(|report| report.render()).unwrap_or_default());
    let answers = survey.nodes.iter().filter_map(|node| node.answer.as_ref().ok());
    for answer in answers.filter(|answer| answer.ready && !answer.needs_login) {
        if has_password {
            return Err(Error::Refused(format!(
                "the cluster was created, but node {} lets clients in without the password: check each machine's \
                 aclfile, and send CONFIG SET requirepass",
                answer.node_id
            )));
        } else if !answer.protection.as_ref().is_some_and(|has| has.needs_client_certificate) {
            eprintln!(
                "the cluster has no password, so everyone who reaches it can use it: CONFIG SET requirepass sets one"
            );
            break;
        }
    }
    Ok(())
}

fn read_password(file: &Path) -> Result<String> {
    let bytes = std::fs::read(file).map_err(|error| Error::file("read", file, error))?;
    let refused = |why: &str| Error::Usage(format!("{} {why}", file.display()));
    let text = str::from_utf8(&bytes).map_err(|_| refused("is not UTF-8 text: save it as that"))?;
    // Editors add both the byte order mark and the end of the line.
    let password = text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
    if password.is_empty() || password.contains('\n') {
        Err(refused("has to have the password, as its only line"))
    } else if password.trim() != password {
        Err(refused("has white space before or after the password: remove it"))
    } else if let Some(hidden) = password.chars().find(|letter| is_invisible(*letter)) {
        Err(refused(&format!("has the invisible character U+{:04X}: remove it", u32::from(hidden))))
    } else {
        Ok(password.to_owned())
    }
}

/// Control characters, unusual spaces, and the marks that come with text from a web page.
fn is_invisible(letter: char) -> bool {
    letter.is_control()
        || (letter.is_whitespace() && letter != ' ')
        || matches!(letter, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}')
        || matches!(letter, '\u{2060}'..='\u{206f}' | '\u{feff}')
}

/// The machines of a new cluster.
struct Found {
    machines: Vec<Machine>,
    /// The index of the one with a standalone node.
    standalone: Option<usize>,
    /// None of them runs 0.3.0.
    can_be_born: bool,
}

/// The machines that `first` joins, with itself.
async fn find_machines(
    args: &AdminArgs,
    first: &Address,
    wire: &Wire,
    replicas: u32,
) -> Result<Found> {
    let begun = Instant::now();
    loop {
        let is_last = begun.elapsed() > START_TIMEOUT;
        match MachineClient::describe(first, wire, u64::MAX).await {
            Ok(own) => {
                let listed: Vec<Address> =
                    own.join.iter().filter_map(|address| address.parse().ok()).collect();
                let answers = join_all(
                    listed.iter().map(|other| MachineClient::describe(other, wire, u64::MAX)),
                )
                .await;
                let silent: Vec<String> = answers
                    .iter()
                    .filter_map(|answer| Some(answer.as_ref().err()?.to_string()))
                    .collect();
                let described: Vec<DescribeResponse> =
                    std::iter::once(own).chain(answers.into_iter().flatten()).collect();
                let found = distinct(&described)?;
                if silent.is_empty() || is_last {
                    return expect_enough(found.machines.len(), &silent, listed.len(), replicas)
                        .map(|()| found);
                }
            }
            Err(error) if is_last => {
                return Err(Error::Unavailable(format!(
                    "{error}: run this where `ringfort start` runs, or name its data folder with --dir, or its host \
                     and --port with --node{}",
                    crate::tls_hint(args)
                )));
            }
            Err(_) => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Each machine once. Refuses machines that cannot begin a cluster together.
fn distinct(described: &[DescribeResponse]) -> Result<Found> {
    let (mut machines, mut standalone) = (Vec::<Machine>::new(), None);
    for answer in described {
        let machine = Machine::of_message(&answer.machine.clone().unwrap_or_default());
        let machine = machine.map_err(|why| Error::Protocol(why.to_string()))?;
        let address = &machine.address;
        if !answer.fleet_id.is_empty() {
            return Err(Error::Refused(format!(
                "{address} belongs to a cluster already: other machines join it by themselves, and `ringfort admin \
                 scale` and `replicas` change its size"
            )));
        } else if machines.iter().any(|known| known.id == machine.id && known.address == *address) {
            continue;
        } else if machines.iter().any(|known| known.id == machine.id || known.address == *address) {
            return Err(Error::Refused(format!(
                "{address} has the data folder or the --host of another machine: give it its own"
            )));
        } else if answer.has_standalone_data && standalone.replace(machines.len()).is_some() {
            return Err(Error::Refused(format!(
                "{address} and another machine both have a standalone node's data: start one of them on an empty \
                 --data-dir"
            )));
        }
        machines.push(machine);
    }
    Ok(Found { machines, standalone, can_be_born: described.iter().all(|it| it.can_be_born) })
}

/// Without a majority of the listed machines, the others could begin a second cluster.
fn expect_enough(found: usize, silent: &[String], listed: usize, replicas: u32) -> Result<()> {
    let lacks_majority = !silent.is_empty() && silent.len() * 2 >= listed;
    match (found < replicas as usize, &silent.join("; ")) {
        (true, why) if why.is_empty() => Err(too_few_machines(replicas, found)),
        (true, why) => {
            Err(Error::Refused(format!("{} ({why})", too_few_machines(replicas, found))))
        }
        (false, why) if lacks_majority => Err(Error::Refused(format!(
            "most machines of --join have to answer, or they could begin a second cluster: start them ({why})"
        ))),
        (false, _) => Ok(()),
    }
}

/// Claims all machines, and lets one begin the cluster. If that is refused, they are free again.
async fn found(
    fleet: &Fleet,
    founder: &Address,
    password: &str,
    is_whole: bool,
    wire: &Wire,
) -> Result<()> {
    let claim = async |machine: &Machine, releases| {
        let request =
            ClaimRequest { fleet_id: fleet.id.clone(), releases, password: password.into() };
        MachineClient::connect(&machine.address, wire).await?.claim(request).await
    };
    // In one order for all callers, so that one of two succeeds.
    let mut machines: Vec<&Machine> = fleet.machines.iter().collect();
    machines.sort_by_key(|machine| &machine.id);
    let founded = async {
        for machine in &machines {
            claim(machine, false).await?;
        }
        MachineClient::connect(founder, wire)
            .await?
            .found(FoundRequest {
                fleet: Some(fleet.to_message()),
                password: password.into(),
                is_whole,
            })
            .await
    };
    let founded = founded.await;
    // Without an answer the cluster may exist, and the claims have to last until the machines find it.
    if let Err(cluster::admin::AdminError::Refused { .. }) = founded {
        join_all(machines.iter().map(|machine| claim(machine, true))).await;
    }
    Ok(founded?)
}

/// Waits until the first node answers.
async fn first_survey(founder: &Address, wire: &Wire) -> Result<Survey> {
    let begun = Instant::now();
    loop {
        match Survey::from(&founder.higher(PEER_PORT_OFFSET), wire).await {
            Ok(survey) if survey.topology.fleet.is_some() => return Ok(survey),
            _ if begun.elapsed() > TROUBLE_MAX => {
                return Err(Error::Unavailable(format!(
                    "the cluster was created, but its first node does not answer: see the log of {founder}"
                )));
            }
            _ => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

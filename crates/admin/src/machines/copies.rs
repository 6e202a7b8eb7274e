//! `ringfort admin init --from`: a separate cluster with the content of another one's copied data folders.

use std::collections::BTreeMap;
use std::path::Path;

use cluster::topology::Topology;
use cluster::{Address, PEER_PORT_OFFSET};
use settings::Scope;
use settings::shared::{is_shared, scope_of};

use crate::archive::DataFolders;
use crate::args::{AdminArgs, InitArgs, RestoreArgs};
use crate::error::{Error, Result};

/// Reads the copies, if any are named, and adds their settings to those that were given.
pub(super) async fn read(
    init: &InitArgs,
    settings: &mut BTreeMap<String, String>,
) -> Result<Option<DataFolders>> {
    if init.from.is_empty() {
        return Ok(None);
    }
    let copies = DataFolders::read(&init.from, Path::new("."), false).await?;
    if copies.missing_slots > 0 {
        return Err(Error::Refused(format!(
            "these copies lack {} slots, and nothing was created: name a replica of every shard in --from",
            copies.missing_slots
        )));
    } else if copies.topology.as_ref().and_then(Topology::fleet).is_none() {
        return Err(Error::Refused(
            "these copies are not of machines, so they lack settings such as tls-required: run `init` with those, and \
             then `ringfort admin restore --users COPY`".into()));
    }
    let saved = copies.topology.iter().flat_map(saved_settings);
    let started: Vec<_> =
        copies.replicas.iter().map(|dir| started_with(dir)).collect::<Result<_>>()?;
    let of_init =
        copies.topology.iter().filter_map(Topology::fleet).flat_map(|fleet| fleet.settings.clone());
    for (name, value) in saved.chain(started.into_iter().flatten()).chain(of_init) {
        settings.entry(name).or_insert(value);
    }
    Ok(Some(copies))
}

/// A cluster's settings, the one that counts first: the shared ones, those of its nodes' flags and of CONFIG REWRITE
/// (`NODE/NAME`, then `all/NAME`).
fn saved_settings(known: &Topology) -> impl Iterator<Item = (String, String)> {
    known.settings().values.iter().filter_map(|(key, value)| {
        let saved = key
            .split_once('/')
            .map(|(_, name)| name)
            .filter(|name| scope_of(name) == Some(Scope::Replicas));
        let name = saved.or(is_shared(key).then_some(key))?;
        Some((name.to_owned(), String::from_utf8_lossy(value).into()))
    })
}

/// The settings in the file with which a machine last started a replica. Release 0.3.0 keeps `start --set` only there.
fn started_with(replica: &Path) -> Result<BTreeMap<String, String>> {
    #[derive(serde::Deserialize)]
    struct NodeFile {
        settings: BTreeMap<String, String>,
    }
    // A standalone node that has grown keeps its data in the machine's folder itself.
    let within = replica.join("shard-0.toml");
    let path = if within.exists() { within } else { replica.with_extension("toml") };
    let file = std::fs::read_to_string(&path).ok().and_then(|text| toml::from_str(&text).ok());
    let Some(NodeFile { mut settings }) = file else {
        return Err(Error::Refused(format!(
            "{} is missing or damaged, and may have had settings such as tls-required: copy the machine's whole folder",
            path.display()
        )));
    };
    settings.retain(|name, _| matches!(scope_of(name), Some(Scope::Cluster | Scope::Replicas)));
    Ok(settings)
}

/// Gives the cluster that was just created on `founder` their users and keys.
pub(super) async fn restore(
    args: &AdminArgs,
    init: &InitArgs,
    copies: &DataFolders,
    founder: &Address,
) -> Result<()> {
    let args =
        AdminArgs { node: vec![founder.higher(PEER_PORT_OFFSET)], expected: None, ..args.clone() };
    let options = RestoreArgs { users: init.password_file.is_none(), ..RestoreArgs::default() };
    copies.restore(&args, &options).await.map_err(|error| {
        Error::context(
            "the cluster was created, but lacks keys until `ringfort admin restore --users COPY` succeeds",
            error,
        )
    })
}

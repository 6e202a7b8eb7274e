//! `ringfort admin init --from`: a separate cluster with the content of another one's copied data folders.

use std::collections::BTreeMap;
use std::path::Path;

use cluster::{Address, PEER_PORT_OFFSET};
use settings::shared::is_shared;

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
    let copies = DataFolders::read(&init.from, Path::new(".")).await?;
    if copies.missing_slots > 0 {
        return Err(Error::Refused(format!(
            "these copies lack {} slots, and nothing was created: name a replica of every shard in --from",
            copies.missing_slots
        )));
    } else if init.password_file.is_none() && copies.users().is_none() {
        return Err(Error::Refused("these copies have no users: add --password-file".into()));
    }
    if let Some(known) = &copies.topology {
        let shared = known.settings().values.iter().filter(|(name, _)| is_shared(name));
        let shared =
            shared.map(|(name, value)| (name.clone(), String::from_utf8_lossy(value).into()));
        for (name, value) in
            shared.chain(known.fleet().into_iter().flat_map(|fleet| fleet.settings.clone()))
        {
            settings.entry(name).or_insert(value);
        }
    }
    Ok(Some(copies))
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
            "the cluster was created, but lacks keys until `ringfort admin restore COPY` succeeds",
            error,
        )
    })
}

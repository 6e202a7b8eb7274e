//! The users and the cluster's settings in a backup.

use std::path::Path;

use base::atomic_file::{self, Readers};
use cluster::admin::proto::Configuration;
use cluster::survey::Survey;
use prost::Message;

use crate::args::{AdminArgs, RestoreArgs};
use crate::error::{Error, Result};

/// Beside the RDB files of a backup.
pub(crate) const FILE: &str = "configuration";

/// The error for a backup without users and settings.
pub(crate) fn missing() -> Error {
    Error::Usage(
        "this backup has no users and settings, and nothing was restored: leave out --users and \
        --settings"
            .into(),
    )
}

/// Reads the users and settings from a node. `None`: no node's version can report them.
pub(crate) async fn read(survey: &Survey) -> Result<Option<Configuration>> {
    let tells = |node: &&cluster::survey::Surveyed| {
        node.answer.as_ref().is_ok_and(|status| status.founding.is_some())
    };
    let Some(node) = survey
        .nodes
        .iter()
        .filter(tells)
        .max_by_key(|node| (node.is_ready(), node.shard == 0, node.leads()))
    else {
        return Ok(None);
    };
    let read = async { survey.connect(node).await?.configuration().await }.await;
    read.map(Some).map_err(|error| Error::context("the users and settings are not stored", error))
}

/// Writes them into the folder of a backup. Only its owner may read the file, which has digests of passwords.
pub(crate) async fn save(survey: &Survey, dir: &Path) -> Result<()> {
    let (Some(configuration), path) = (read(survey).await?, dir.join(FILE)) else { return Ok(()) };
    atomic_file::write(&path, &configuration.encode_to_vec(), Readers::Owner)
        .map_err(|error| Error::file("write", &path, error))
}

/// Loads the users and settings from the folder of the first RDB file, if `--users` or `--settings` is given.
pub(crate) fn load(options: &RestoreArgs) -> Result<Option<Configuration>> {
    let Some(first) = options.from.first().filter(|_| options.users || options.settings) else {
        return Ok(None);
    };
    let path = first.with_file_name(FILE);
    match std::fs::read(&path) {
        Ok(bytes) => Configuration::decode(&bytes[..])
            .map(Some)
            .map_err(|error| Error::Damaged(format!("{} is damaged: {error}", path.display()))),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Err(missing()),
        Err(error) => Err(Error::file("read", &path, error)),
    }
}

/// Restores the users, the settings or both, as the options ask.
pub(crate) async fn restore(
    args: &AdminArgs,
    stored: Option<Configuration>,
    options: &RestoreArgs,
) -> Result<()> {
    let Some(Configuration { users, mut settings }) = stored else { return Ok(()) };
    settings.retain(|setting| options.settings && !setting.is_default);
    let shown: Vec<String> =
        settings.iter().map(|one| format!("{} = {}", one.name, one.value)).collect();
    let wanted =
        Configuration { users: if options.users { users } else { Default::default() }, settings };
    let survey = crate::survey(args).await?;
    let node = survey
        .nodes
        .iter()
        .find(|node| node.is_ready())
        .ok_or_else(|| Error::Unavailable("no node is ready".into()))?;
    let set = async { survey.connect(node).await?.configure(wanted).await }.await;
    set.map_err(|error| {
        Error::context("the users and settings, and so the keys, were not restored", error)
    })?;
    if options.users && !args.json {
        println!("the users were replaced by those of the backup");
    }
    if !shown.is_empty() && !args.json {
        let is_alone = survey.topology.cluster_id == cluster::STANDALONE_CLUSTER_ID;
        let lasting =
            if is_alone { "; until the next start, unless you send CONFIG REWRITE" } else { "" };
        println!("settings restored: {}{lasting}", shown.join(", "));
    }
    Ok(())
}

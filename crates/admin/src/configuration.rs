//! The users and the cluster's settings in a backup, and the list of its files.

use std::collections::BTreeMap;
use std::path::Path;

use base::atomic_file::{self, Readers};
use cluster::admin::proto::{BackupFiles, BackupSeal, Configuration};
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

/// What the file has.
pub(crate) struct Stored {
    configuration: Configuration,
    /// As in [`BackupFiles`]. Empty in a backup of 0.3.0.
    pub(crate) checksums: BTreeMap<u32, u64>,
}

impl Stored {
    fn encode(self) -> Vec<u8> {
        let files = BackupFiles { checksums: self.checksums.into_iter().collect() };
        let rest = [files.encode_to_vec(), self.configuration.encode_to_vec()].concat();
        [seal(&rest), rest].concat()
    }

    /// `None`: it is damaged.
    fn decode(bytes: &[u8]) -> Option<Stored> {
        let configuration = Configuration::decode(bytes).ok()?;
        let is_intact = match bytes.split_at_checked(seal(&[]).len())? {
            (first, rest) if first == seal(rest) => true,
            // As 0.3.0 writes it.
            _ => configuration.encoded_len() == bytes.len() && !configuration.settings.is_empty(),
        };
        let checksums = BackupFiles::decode(bytes).ok()?.checksums.into_iter().collect();
        is_intact.then_some(Stored { configuration, checksums })
    }

    /// `None`: the folder has no such file.
    pub(crate) fn read(dir: &Path) -> Result<Option<Stored>> {
        let path = dir.join(FILE);
        match std::fs::read(&path) {
            Ok(bytes) => Stored::decode(&bytes).map(Some).ok_or_else(|| {
                Error::Damaged(format!(
                    "{} is damaged, so nothing was restored: copy it again, or restore only the keys, with --partial",
                    path.display()
                ))
            }),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Error::file("read", &path, error)),
        }
    }
}

fn seal(rest: &[u8]) -> Vec<u8> {
    BackupSeal { checksum: Some(raft::crc32c(rest)) }.encode_to_vec()
}

/// Writes the file into the folder of a backup. Only its owner may read it, since it has digests of passwords.
pub(crate) async fn save(survey: &Survey, dir: &Path, checksums: BTreeMap<u32, u64>) -> Result<()> {
    let (Some(configuration), path) = (read(survey).await?, dir.join(FILE)) else { return Ok(()) };
    atomic_file::write(&path, &Stored { configuration, checksums }.encode(), Readers::Owner)
        .map_err(|error| Error::file("write", &path, error))
}

/// Loads the users and settings from the folder of the first RDB file, if `--users` or `--settings` is given.
pub(crate) fn load(options: &RestoreArgs) -> Result<Option<Configuration>> {
    let Some(first) = options.from.first().filter(|_| options.users || options.settings) else {
        return Ok(None);
    };
    let stored = Stored::read(&first.with_file_name(""))?.ok_or_else(missing)?;
    Ok(Some(stored.configuration))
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

#[cfg(test)]
mod tests {
    use cluster::admin::proto::NodeSetting;

    use super::*;

    #[test]
    fn every_cut_and_flipped_bit_is_noticed_and_the_previous_release_reads_the_file() {
        let settings = vec![NodeSetting { name: "maxmemory".into(), ..NodeSetting::default() }];
        let configuration = Configuration { users: b"users".to_vec().into(), settings };
        let older = configuration.encode_to_vec();
        assert!(Stored::decode(&older).unwrap().checksums.is_empty());

        let checksums = BTreeMap::from([(0, 7), (1, 9)]);
        let bytes =
            Stored { configuration: configuration.clone(), checksums: checksums.clone() }.encode();
        assert_eq!(Stored::decode(&bytes).unwrap().checksums, checksums);
        assert_eq!(Configuration::decode(&bytes[..]).unwrap(), configuration);
        for bit in 0..8 * bytes.len() {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(Stored::decode(&flipped).is_none(), "bit {bit}");
            assert!(Stored::decode(&bytes[..bit / 8]).is_none(), "{} bytes", bit / 8);
        }
    }
}

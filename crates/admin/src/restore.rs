//! `ringfort admin restore`: loads the keys of RDB files while the cluster serves.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use base::unix_ms;
use cluster::STANDALONE_CLUSTER_ID;
use cluster::admin::{Admin, proto};
use cluster::survey::{Survey, Surveyed};
use futures::StreamExt;
use keyspace::Record;
use keyspace::slot::{SLOTS, slot_of};
use raft::PAYLOAD_BYTES_MAX;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

use super::archive;
use super::names::NameList;
use super::rdb_file::{Content, Records, check};
use super::survey;
use crate::args::{AdminArgs, RestoreArgs};
use crate::error::{Error, Result};
use crate::large_key::{self, WHOLE_BYTES_MAX};
use crate::progress::Bar;

/// Bytes of keys that are restored by one call, unless a single one has more. Clients' writes wait behind it.
const BATCH_BYTES: usize = 128 * 1024;
/// Limit of a key and its value in a cluster that cannot take it in parts. Leaves room for what its log entry may also
/// have: evictions and the rest of the key's batch, which takes five times its bytes if the keys are small.
const KEY_BYTES_MAX: usize = PAYLOAD_BYTES_MAX - 128 * BATCH_BYTES;
/// Calls in flight: while one is being replicated, the next is read and sent.
const BATCHES_MAX: usize = 4;
/// Files that are restored at once, if the cluster has so many shards. Each has a thread and its calls.
const FILES_AT_ONCE_MAX: usize = 32;

/// Fails if the target does not have the databases of some keys.
fn expect_databases(path: &Path, content: &Content, target: &proto::Topology) -> Result<()> {
    let (path, database) = (path.display(), content.database_max);
    let has = target.databases;
    if database < u64::from(has) {
        return Ok(());
    }
    let is_cluster = target.cluster_id != STANDALONE_CLUSTER_ID;
    let setting = if is_cluster { "cluster-databases" } else { "databases" };
    let needed = database + 1;
    Err(Error::Refused(format!(
        "{path} has keys in database {database}, and the number of databases is {has}: nothing was restored. \
         Start the target with {setting}={needed}"
    )))
}

/// How files are restored.
#[derive(Clone, Copy, Debug)]
pub(super) struct RestoreOptions {
    /// Whether existing keys are replaced.
    pub(super) replace: bool,
    /// Whether to leave out what cannot be restored. Otherwise nothing is changed then.
    pub(super) partial: bool,
}

/// A file to restore.
pub(super) struct Part {
    pub(super) path: PathBuf,
    /// The slots whose keys are restored from it.
    pub(super) slots: Box<[bool]>,
}

impl Part {
    /// The slots of the keys that are restored.
    fn slots_of(&self, content: &Content) -> impl Iterator<Item = u16> {
        content.slots.iter().copied().filter(|slot| self.slots[usize::from(*slot)])
    }
}

/// Runs the command: from files, or from an archive.
pub(super) async fn run(args: &AdminArgs, options: &RestoreArgs) -> Result<()> {
    if let Some(address) = options.from.iter().find_map(|from| archive::address(from)) {
        if options.from.len() > 1 || options.partial {
            return Err(Error::Usage(format!(
                "{address} is restored alone, and without --partial"
            )));
        }
        return archive::restore(args, address, options).await;
    }
    if options.at.is_some() || options.key_file.is_some() || options.lost_shards {
        return Err(Error::Usage(
            "--at, --key-file and --lost-shards need an address such as s3://bucket/folder".into(),
        ));
    }
    // A standalone node's folder may also have RDB files, which have always been what it stands for.
    let is_data_folder =
        |path| archive::DataFolders::is_one(path) && rdb_files(&[path.to_owned()]).is_err();
    if options.from.iter().map(PathBuf::as_path).any(is_data_folder) {
        return archive::DataFolders::read(&options.from, &options.spool, options.partial)
            .await?
            .restore(args, options)
            .await;
    }
    let options = &RestoreArgs { from: rdb_files(&options.from)?, ..options.clone() };
    let part = |path: &PathBuf| Part { path: path.clone(), slots: [true; SLOTS as usize].into() };
    let files: Vec<Part> = options.from.iter().map(part).collect();
    let stored = crate::configuration::load(options)?;
    let configure = async {
        crate::backup::expect_whole(&options.from, options.partial)?;
        crate::configuration::restore(args, stored, options).await
    };
    restore(
        args,
        &files,
        RestoreOptions { replace: options.replace, partial: options.partial },
        None,
        configure,
    )
    .await
}

/// The files that the arguments mean. A backup's folder, and `folder/*` too, stands for its RDB files.
fn rdb_files(named: &[PathBuf]) -> Result<Vec<PathBuf>> {
    let is_rdb = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "rdb");
    let mut files = Vec::new();
    for path in named {
        let is_beside = |other: &PathBuf| is_rdb(other) && other.parent() == path.parent();
        if path.is_dir() {
            let listed: std::io::Result<Vec<PathBuf>> = std::fs::read_dir(path)
                .and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
            let mut inside = listed.map_err(|error| Error::file("read", path, error))?;
            inside.retain(is_rdb);
            if inside.is_empty() {
                return Err(Error::NoRdbFiles(path.clone()));
            }
            inside.sort();
            files.append(&mut inside);
        } else if !(path.ends_with(crate::configuration::FILE) && named.iter().any(is_beside)) {
            files.push(path.clone());
        }
    }
    Ok(files)
}

/// Restores the keys of all files, on the shards that own them now. `configure` runs once the files are found to be
/// good, and before the keys, which may need its `maxmemory`. They are sent to the node `through`, or to their leaders.
pub(super) async fn restore(
    args: &AdminArgs,
    files: &[Part],
    options: RestoreOptions,
    through: Option<u64>,
    configure: impl Future<Output = Result<()>>,
) -> Result<()> {
    // All files are checked before anything is changed.
    let contents = files.iter().map(|file| {
        let _bar = Bar::new(args.json, format!("checking {}", file.path.display()));
        check(&file.path)
    });
    let contents: Vec<Content> = contents.collect::<Result<_, _>>()?;
    for (Part { path, .. }, content) in files.iter().zip(&contents) {
        expect_readable(path, content, options)?;
    }
    let survey = survey(args).await?;
    for (Part { path, .. }, content) in files.iter().zip(&contents) {
        expect_databases(path, content, &survey.topology)?;
    }
    let files: Vec<(&Part, &Content)> = files.iter().zip(&contents).collect();
    let mut admins = Vec::new();
    for (file, content) in &files {
        admins.push(
            survey.connect(receiver(&survey, file.slots_of(content).next(), through)?).await?,
        );
    }
    configure.await?;
    let mut leaders = survey.nodes.iter().filter(|node| node.leads()).flat_map(|node| &node.answer);
    let has_parts = leaders.all(|status| status.level >= base::level::INCARNATIONS);
    restore_indexes(&admins, &contents, options.replace, has_parts).await?;
    let (how, mut too_large) = (Sending { replace: options.replace, has_parts }, 0);
    let (mut rest, mut admins) = (&files[..], admins.into_iter());
    while !rest.is_empty() {
        let count = independent(rest).min(survey.topology.shards.len().clamp(1, FILES_AT_ONCE_MAX));
        let files = rest.split_off(..count).expect("they are among them");
        for ((file, content), tally) in
            files.iter().zip(restore_files(args, files, &mut admins, how).await?)
        {
            too_large += tally.too_large.count();
            report(args, &file.path, content, &tally);
        }
    }
    if !options.replace
        && !args.json
        && contents.iter().any(|content| !content.libraries.is_empty())
    {
        println!("any existing function libraries were kept: --replace overwrites them");
    }
    crate::evictions::expect_none_since(&survey).await?;
    match too_large {
        0 => Ok(()),
        _ => Err(Error::Incomplete(format!(
            "{too_large} keys are too large for a cluster whose upgrade is not finished; the others were restored: \
             run `ringfort admin upgrade --finish`, and restore again"
        ))),
    }
}

/// Restores the definitions of indexes before the keys. Each file of a backup has all of them.
async fn restore_indexes(
    admins: &[Admin],
    contents: &[Content],
    replace: bool,
    has_search: bool,
) -> Result<()> {
    let mut seen = BTreeSet::new();
    let mut changes = contents
        .iter()
        .flat_map(|content| &content.indexes)
        .filter(|it| seen.insert(*it))
        .peekable();
    if changes.peek().is_some() && !has_search {
        return Err(Error::Refused(
            "the backup has search indexes, which need a finished upgrade: run `ringfort admin upgrade --finish`".into(),
        ));
    }
    for (database, args) in changes {
        let change = proto::ImportCommand {
            database: (*database).into(),
            args: args.iter().cloned().map(Into::into).collect(),
        };
        let request = proto::RestoreRequest {
            indexes: vec![change],
            replace,
            ..proto::RestoreRequest::default()
        };
        admins[0].clone().restore(request).await?;
    }
    Ok(())
}

/// The node that gets a file with this slot: `through`, or the slot's leader, or any that is ready.
fn receiver(survey: &Survey, slot: Option<u16>, through: Option<u64>) -> Result<&Surveyed> {
    let has_slot = |range: &proto::SlotRange| {
        slot.is_some_and(|slot| (range.first..=range.last).contains(&slot.into()))
    };
    let owner = survey.topology.shards.iter().find(|shard| shard.slots.iter().any(has_slot));
    let allowed =
        survey.nodes.iter().filter(|node| through.map_or(node.is_ready(), |id| id == node.node_id));
    let best = allowed
        .min_by_key(|node| !(node.leads() && owner.is_some_and(|shard| shard.id == node.shard)));
    best.ok_or_else(|| Error::Unavailable("no node is ready".into()))
}

/// How many of the first files can be restored in any order: they share no slot, and have the same libraries.
fn independent(files: &[(&Part, &Content)]) -> usize {
    let mut taken = BTreeSet::new();
    let is_independent = |(file, content): &&(&Part, &Content)| {
        content.libraries == files[0].1.libraries
            && file.slots_of(content).all(|slot| taken.insert(slot))
    };
    files.iter().take_while(is_independent).count()
}

/// Restores files at once, each through the next of `admins`.
async fn restore_files(
    args: &AdminArgs,
    files: &[(&Part, &Content)],
    admins: &mut impl Iterator<Item = Admin>,
    how: Sending,
) -> Result<Vec<Tally>> {
    let more =
        if files.len() > 1 { format!(" and {} more", files.len() - 1) } else { String::new() };
    let bar = Bar::new(args.json, format!("restoring {}{more}", files[0].0.path.display()));
    let (done, total) = (AtomicU64::new(0), files.iter().map(|(_, content)| content.keys).sum());
    let show = &|keys| bar.set(done.fetch_add(keys, Ordering::Relaxed) + keys, total);
    let all = files
        .iter()
        .zip(admins)
        .map(|((file, _), admin)| async move { restore_file(&admin, file, how, show).await });
    futures::future::try_join_all(all).await
}

fn report(args: &AdminArgs, path: &Path, content: &Content, tally: &Tally) {
    if args.json {
        return super::print_json(&serde_json::json!({
            "file": path, "restored": tally.restored, "existing": tally.existing,
            "expired": tally.expired, "too_large": tally.too_large.first(),
            "unreadable": content.unreadable.first(),
            "unreadable_count": content.unreadable.count(), "damage": content.damage,
        }));
    }
    tally.print(path);
    content.unreadable.print("left out: ");
    if let Some(damage) = &content.damage {
        println!("  {damage}. What follows was not restored: get it from another copy");
    }
}

/// Fails if something in a file cannot be restored, unless that is to be left out.
fn expect_readable(path: &Path, content: &Content, options: RestoreOptions) -> Result<()> {
    let (path, keys) = (path.display(), content.keys);
    if let Some(version) = content.newer_version {
        eprintln!(
            "{path} has version {version} of the format, which is newer than this program. \
             What could be read of it is known."
        );
    }
    if options.partial {
        return Ok(());
    }
    if let Some(damage) = &content.damage {
        return Err(Error::Damaged(format!(
            "{path} is {damage}. Nothing was restored: copy or save the file again, or add --partial \
             to restore the {keys} keys that can be read"
        )));
    }
    if content.unreadable.count() == 0 {
        return Ok(());
    }
    println!("{path} has what cannot be restored:");
    content.unreadable.print("");
    Err(Error::Damaged(format!(
        "nothing was restored: add --partial to leave this out, and restore {keys} keys"
    )))
}

/// What happened to a file's keys.
#[derive(Debug, Default, PartialEq, Eq)]
struct Tally {
    restored: u64,
    /// They already existed, and were kept.
    existing: u64,
    /// They had expired.
    expired: u64,
    too_large: NameList,
}

impl Tally {
    /// Whether to send a key. Otherwise counts the reason.
    fn admit(&mut self, key: &[u8], expires_at_ms: Option<u64>, is_too_large: bool) -> bool {
        if expires_at_ms.is_some_and(|at| at <= unix_ms()) {
            // Restoring it over a newer key would delete that one.
            self.expired += 1;
        } else if is_too_large {
            self.too_large.push(key.escape_ascii().to_string());
        } else {
            self.restored += 1;
            return true;
        }
        false
    }

    fn add(&mut self, other: Tally) {
        self.restored += other.restored;
        self.existing += other.existing;
        self.expired += other.expired;
        self.too_large.add(other.too_large);
    }

    fn print(&self, path: &Path) {
        println!("{}: {} keys restored", path.display(), self.restored);
        if self.existing > 0 {
            println!(
                "  {} keys already existed and were kept: --replace overwrites them",
                self.existing
            );
        }
        if self.expired > 0 {
            println!("  {} keys skipped, since they have expired", self.expired);
        }
        self.too_large.print("skipped, since it is too large for the log: ");
    }
}

/// How keys are sent.
#[derive(Clone, Copy, Default)]
struct Sending {
    replace: bool,
    /// Whether the cluster takes a key in parts.
    has_parts: bool,
}

/// `show` gets the number of keys in each batch that is done.
async fn restore_file(
    admin: &Admin,
    file: &Part,
    how: Sending,
    show: impl Fn(u64),
) -> Result<Tally> {
    let source = (Records::open(&file.path)?, file.slots.clone());
    // Held while a large key is read or sent, so that no second one is in memory.
    let large = Mutex::new(());
    let batches = futures::stream::try_unfold(source, async |(mut records, slots)| {
        let turn = large.lock().await;
        // A large key takes so long that the node would close a connection which this thread does not serve.
        let read = spawn_blocking(move || (batch(&mut records, &slots, how), (records, slots)));
        let (batch, source) = read.await.expect("reading does not panic");
        Ok::<_, Error>(batch?.map(|(mut request, tally)| {
            // It has filled its batch, so it is the last key.
            let key =
                request.keys.pop_if(|key| how.has_parts && key.payload.len() > WHOLE_BYTES_MAX);
            ((request, key.map(|key| (key, turn)), tally), source)
        }))
    });
    let sent = batches.map(async |batch| {
        let (request, large, mut tally) = batch?;
        let answer = send(admin, request, large.as_ref().map(|(key, _)| key)).await;
        tally.existing = answer.map_err(|error| {
            Error::Incomplete(format!("{error}; the keys that were already restored stay"))
        })?;
        tally.restored = tally.restored.saturating_sub(tally.existing);
        Ok::<_, Error>(tally)
    });
    let mut answers = std::pin::pin!(sent.buffer_unordered(BATCHES_MAX));
    let mut all = Tally::default();
    while let Some(tally) = answers.next().await {
        let tally = tally?;
        show(tally.restored + tally.existing + tally.expired);
        all.add(tally);
    }
    Ok(all)
}

/// Restores a batch, and returns how many of its keys existed and were kept.
async fn send(
    admin: &Admin,
    request: proto::RestoreRequest,
    large: Option<&proto::RestoredKey>,
) -> Result<u64> {
    let replace = request.replace;
    let existing = admin.clone().restore(request).await?;
    let Some(key) = large else { return Ok(existing) };
    Ok(existing + u64::from(!large_key::restore(admin, key, replace).await?))
}

/// The next keys to send, with their counts for the case that none exists yet. `None`: there are no more.
fn batch(
    records: &mut Records,
    slots: &[bool],
    Sending { replace, has_parts }: Sending,
) -> Result<Option<(proto::RestoreRequest, Tally)>> {
    let mut batch = proto::RestoreRequest { replace, ..proto::RestoreRequest::default() };
    let (mut tally, mut bytes) = (Tally::default(), 0);
    while bytes < BATCH_BYTES {
        match records.next()? {
            Some(Record::Library(text)) => {
                bytes += text.len();
                batch.libraries.push(text.into_owned().into());
            }
            Some(Record::Key { database, key, expires_at_ms, payload }) => {
                let is_wanted = slots[usize::from(slot_of(&key))];
                let is_too_large = !has_parts && key.len() + payload.len() > KEY_BYTES_MAX;
                if !is_wanted || !tally.admit(&key, expires_at_ms, is_too_large) {
                    continue;
                }
                bytes += key.len() + payload.len();
                batch.keys.push(proto::RestoredKey {
                    database: u32::try_from(database).unwrap_or(u32::MAX),
                    key: key.into_owned().into(),
                    expires_at_ms,
                    payload: payload.into(),
                });
            }
            // These were dealt with when the file was checked.
            Some(Record::Skipped { .. } | Record::Indexes(_)) => {}
            Some(Record::End) | None => break,
        }
    }
    let is_empty = batch.libraries.is_empty() && tally == Tally::default();
    Ok((!is_empty).then_some((batch, tally)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_with_more_databases_is_refused_before_any_key_is_restored() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("dump.rdb");
        // `a` in database 0 and `b` in database 3, both "1"; no checksum.
        let file = b"REDIS0010\xfe\x00\x00\x01a\x011\xfe\x03\x00\x01b\x011\xff\0\0\0\0\0\0\0\0";
        std::fs::write(&path, file).unwrap();
        let content = check(&path).unwrap();
        assert_eq!((content.keys, content.database_max), (2, 3));
        let target = |cluster_id: &str, databases| proto::Topology {
            cluster_id: cluster_id.into(),
            databases,
            ..proto::Topology::default()
        };
        for (cluster, databases) in [(STANDALONE_CLUSTER_ID, 16), ("shop", 4)] {
            expect_databases(&path, &content, &target(cluster, databases)).unwrap();
        }
        for databases in [1, 3] {
            let refused = expect_databases(&path, &content, &target("shop", databases))
                .unwrap_err()
                .to_string();
            assert!(refused.ends_with("Start the target with cluster-databases=4"), "{refused}");
        }
    }

    #[test]
    fn a_damaged_key_in_an_old_file_is_named_and_the_others_are_sent_on_request() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("dump.rdb");
        // Version 3 has no checksum. The hash `h` has a ziplist that is too short.
        std::fs::write(&path, b"REDIS0003\xfe\x00\x0d\x01h\x03abc\x00\x01a\x011\xff").unwrap();
        let content = check(&path).unwrap();
        assert_eq!(content.unreadable.first(), ["key \"h\" of database 0: cut short"]);
        let refused =
            expect_readable(&path, &content, RestoreOptions { replace: true, partial: false });
        assert!(refused.unwrap_err().to_string().contains("add --partial"));
        let allowed =
            expect_readable(&path, &content, RestoreOptions { replace: false, partial: true });
        allowed.unwrap();
        let (request, _) =
            batch(&mut Records::open(&path).unwrap(), &[true; SLOTS as usize], Sending::default())
                .unwrap()
                .unwrap();
        assert_eq!(request.keys.len(), 1);
    }

    #[test]
    fn files_are_restored_at_once_unless_their_order_matters() {
        let part = Part { path: PathBuf::new(), slots: (0..SLOTS).map(|slot| slot != 9).collect() };
        let count = |files: &[(&[u16], &[u64])]| {
            let content = |(slots, libraries): &(&[u16], &[u64])| {
                let mut content = Content::default();
                content.slots.extend(*slots);
                content.libraries.extend(*libraries);
                content
            };
            let contents: Vec<Content> = files.iter().map(content).collect();
            independent(&contents.iter().map(|content| (&part, content)).collect::<Vec<_>>())
        };
        assert_eq!(count(&[(&[1, 9], &[7]), (&[2, 9], &[7]), (&[], &[7])]), 3);
        assert_eq!(count(&[(&[1], &[]), (&[2], &[]), (&[1, 3], &[]), (&[4], &[])]), 2);
        assert_eq!(count(&[(&[1], &[7]), (&[2], &[8])]), 1);
    }

    #[test]
    fn expired_and_too_large_keys_are_not_sent() {
        let mut tally = Tally::default();
        assert!(tally.admit(b"a", None, false));
        assert!(tally.admit(b"a", Some(u64::MAX), false));
        assert!(!tally.admit(b"a", Some(1), false));
        assert!(!tally.admit(b"a\n", None, true));
        assert_eq!(tally.too_large.first(), ["a\\n"]);
        assert_eq!((tally.restored, tally.expired), (2, 1));
    }

    #[test]
    fn a_backups_folder_and_all_its_files_mean_its_rdb_files() {
        let dir = tempfile::tempdir().unwrap();
        let folder = [dir.path().to_owned()];
        assert!(matches!(rdb_files(&folder), Err(Error::NoRdbFiles(_))));
        let all = ["configuration", "shard-0.rdb", "shard-1.rdb"].map(|name| dir.path().join(name));
        for path in &all {
            std::fs::write(path, "").unwrap();
        }
        assert_eq!(rdb_files(&folder).unwrap(), all[1..]);
        assert_eq!(rdb_files(&all).unwrap(), all[1..]);
    }
}

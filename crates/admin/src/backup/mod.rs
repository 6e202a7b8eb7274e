//! `ringfort admin backup`: one RDB file for each shard. Any cluster can restore the files of another. Backups in
//! object storage are in `archive`.

mod folder;
mod joined;
mod sources;

use std::cell::Cell;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use base::atomic_file;
use cluster::admin::proto;
use futures::future::try_join_all;
use keyspace::RdbTarget;

pub(crate) use self::folder::expect_whole;
pub use self::joined::copy_all_shards;
use self::sources::Source;
use super::archive;
use super::names::NameList;
use super::rdb_file::check;
use super::survey;
use crate::args::{AdminArgs, BackupArgs};
use crate::error::{Error, Result};
use crate::progress::Bar;

/// Longest wait for the next piece of a backup.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// How much of a file is written between syncs: a larger one would delay those of a node with the same disk.
const UNSYNCED_BYTES_MAX: u64 = 8 << 20;

const SLOTS_MOVING: &str = "slots are moving: wait until they have moved";

/// Runs the command: into files, or into an archive.
pub(super) async fn run(args: &AdminArgs, options: &BackupArgs) -> Result<()> {
    let target = target(options.redis.as_deref(), options.valkey.as_deref())?;
    match archive::address(&options.to) {
        None if options.archive.follow
            || options.archive.keep.is_some()
            || options.archive.key_file.is_some()
            || options.archive.report.is_some() =>
        {
            Err(Error::Usage(
                "--follow, --keep, --key-file and --report need an address such as \
                s3://bucket/folder"
                    .into(),
            ))
        }
        None => backup(args, &options.to, options.without_leader, &target).await,
        Some(_) if options.without_leader || !target.is_empty() => {
            Err(Error::Usage("--without-leader, --redis and --valkey need a folder".into()))
        }
        Some(address) => archive::backup(args, address, &options.archive).await,
    }
}

/// The target program as it is sent to nodes, such as `redis-7.0`. Empty: Ringfort itself.
fn target(redis: Option<&str>, valkey: Option<&str>) -> Result<String> {
    let (name, version) = match (redis, valkey) {
        (Some(version), _) => ("redis", version),
        (_, Some(version)) => ("valkey", version),
        _ => return Ok(String::new()),
    };
    let target = format!("{name}-{version}");
    target
        .parse::<RdbTarget>()
        .map_err(|why| Error::Usage(format!("--{name} {version}: {why}")))?;
    Ok(target)
}

/// Writes a file for each shard into `dir`, and reads it back to check it.
async fn backup(args: &AdminArgs, dir: &Path, without_leader: bool, target: &str) -> Result<()> {
    let before = survey(args).await?;
    if before.topology.migration.is_some() && !without_leader {
        return Err(Error::Unavailable(SLOTS_MOVING.into()));
    }
    std::fs::create_dir_all(dir).map_err(|error| Error::file("create", dir, error))?;
    let path = |shard: u32| folder::file(dir, shard);
    // One shard's file alone is no backup, so the files get their final names only when all are complete.
    let temporary = |shard: u32| folder::unfinished_file(dir, shard);
    let shards: Vec<u32> = before.topology.shards.iter().map(|shard| shard.id).collect();
    if let Some(there) = shards.iter().map(|shard| path(*shard)).find(|path| path.exists()) {
        return Err(Error::Usage(format!(
            "{} already exists: choose another folder",
            there.display()
        )));
    }
    let sources = sources::begin(&before, without_leader, target).await?;
    let bar = Bar::new(args.json, "backing up");
    let (total, done) = (sources.iter().map(Source::keys).sum(), Cell::new(0));
    let progress = |keys| bar.set(done.replace(done.get() + keys) + keys, total);
    // All at once, since each node keeps the old values of what changes until its file is complete.
    let files = sources.into_iter().zip(&shards);
    let written = try_join_all(
        files.map(async |(source, shard)| receive(source, &temporary(*shard), &progress).await),
    )
    .await?;
    bar.set(0, 0);
    for (&shard, written) in shards.iter().zip(&written) {
        bar.set_message(format!("verifying {}", path(shard).display()));
        verify(&temporary(shard), written, target)?;
    }
    drop(bar);
    for (&shard, Written { node, keys, bytes, left_out }) in shards.iter().zip(written) {
        if args.json {
            super::print_json(&serde_json::json!({
                "shard": shard, "node": node, "keys": keys, "bytes": bytes,
                "file": path(shard), "left_out": left_out.first(), "left_out_count": left_out.count(),
            }));
        } else {
            println!("{}: {keys} keys, {bytes} bytes, from node {node}", path(shard).display());
            left_out.print("left out: ");
        }
    }
    let after = survey(args).await?;
    if placement(&after.topology) != placement(&before.topology) {
        // A key may have moved from a shard that was not backed up yet to one that already was.
        return Err(Error::Unavailable(
            "slots moved during the backup, so that keys may be missing: start it again".into(),
        ));
    }
    let checksums = shards.iter().map(|shard| Ok((*shard, folder::checksum(&temporary(*shard))?)));
    crate::configuration::save(&after, dir, checksums.collect::<Result<_>>()?).await?;
    for shard in shards {
        let path = path(shard);
        atomic_file::put(&temporary(shard), &path)
            .map_err(|error| Error::file("write", &path, error))?;
    }
    Ok(())
}

/// Changes whenever slots move to another shard, and at no other change of the topology.
fn placement(topology: &proto::Topology) -> (u64, u64, Option<&proto::Migration>) {
    (topology.slots_checksum, topology.migrations_over, topology.migration.as_ref())
}

/// A shard's file.
struct Written {
    /// The node that sent it.
    node: u64,
    keys: u64,
    bytes: u64,
    /// Keys that the target program cannot load.
    left_out: NameList,
}

/// Writes a shard's file. `progress` gets the number of keys that have been added.
async fn receive(source: Source<'_>, path: &Path, progress: &dyn Fn(u64)) -> Result<Written> {
    let write = |error: io::Error| Error::file("write", path, error);
    let mut file = File::create(path).map_err(write)?;
    let written = receive_into(source, &mut file, path, progress).await?;
    file.sync_all().map_err(write)?;
    Ok(written)
}

async fn receive_into(
    Source { node, mut pieces }: Source<'_>,
    file: &mut File,
    path: &Path,
    progress: &dyn Fn(u64),
) -> Result<Written> {
    let write = |error: io::Error| Error::file("write", path, error);
    let (mut keys, mut bytes, mut left_out) = (0, 0, NameList::default());
    loop {
        let piece = tokio::time::timeout(SILENCE_MAX, pieces.message()).await;
        let piece = piece.map_err(|_| {
            Error::Unavailable(format!("node {} stopped sending data", node.node_id))
        })?;
        match piece.map_err(|status| {
            Error::Unavailable(format!("node {}: {}", node.node_id, status.message()))
        })? {
            Some(piece) => {
                file.write_all(&piece.data).map_err(write)?;
                progress(piece.keys.saturating_sub(keys));
                keys = piece.keys;
                if bytes % UNSYNCED_BYTES_MAX + piece.data.len() as u64 >= UNSYNCED_BYTES_MAX {
                    file.sync_data().map_err(write)?;
                }
                bytes += piece.data.len() as u64;
                piece.left_out.into_iter().for_each(|what| left_out.push(what));
            }
            None => break,
        }
    }
    Ok(Written { node: node.node_id, keys, bytes, left_out })
}

/// Reads a file back.
fn verify(path: &Path, &Written { node, keys, .. }: &Written, target: &str) -> Result<()> {
    let content = check(path)?;
    if let Some(damage) = content.damage {
        return Err(Error::Damaged(format!("{}: {damage}", path.display())));
    }
    if content.keys != keys {
        return Err(Error::Damaged(format!(
            "{} has {} keys instead of {keys}",
            path.display(),
            content.keys
        )));
    }
    // A node of an older version does not know of targets, and writes its own format.
    if !target.is_empty() && !content.is_for(target) {
        return Err(Error::Refused(format!(
            "node {node} cannot write files for {target}: upgrade it"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_one_program() {
        assert_eq!(target(None, None).unwrap(), "");
        assert_eq!(target(Some("7.0"), None).unwrap(), "redis-7.0");
        assert_eq!(target(None, Some("9")).unwrap(), "valkey-9");
        let refused = target(Some("3.2"), None).unwrap_err().to_string();
        assert_eq!(refused, "--redis 3.2: Redis 5.0 is the oldest that is supported");
    }

    #[test]
    fn a_topology_change_that_moves_no_slots_does_not_fail_a_backup() {
        let before = proto::Topology { epoch: 1, slots_checksum: 7, ..proto::Topology::default() };
        let announced = vec![proto::Announced::default()];
        let after = proto::Topology { epoch: 2, announced, ..before.clone() };
        assert_eq!(placement(&after), placement(&before));
        // The slots have moved away and back again.
        let after = proto::Topology { migrations_over: 2, ..after };
        assert_ne!(placement(&after), placement(&before));
    }
}

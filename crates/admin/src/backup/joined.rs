//! One RDB file of all shards at one moment, which a node of a single Redis sends to `redis-cli --rdb`.

use std::fs::File;
use std::io::{self, Cursor, Read, Seek as _, SeekFrom, Take};
use std::path::Path;

use cluster::admin::proto::Topology;
use cluster::survey::Survey;
use futures::future::try_join_all;
use keyspace::{RdbChecksum, RdbJoin};
use tls::Wire;

use super::{SLOTS_MOVING, placement, receive_into, sources};
use crate::error::{Error, Result};

/// Read from a file at once.
const READ_BYTES: usize = 1 << 20;

/// Copies all shards for a target such as `redis-8.0`, and returns the file with its length. `create` makes a
/// temporary file at `path` for each shard. Blocks on the disk.
pub async fn copy_all_shards(
    topology: Topology,
    wire: &Wire,
    target: &str,
    path: &Path,
    create: fn(&Path) -> io::Result<File>,
) -> Result<(Box<dyn Read + Send>, u64)> {
    let mut survey = survey_at_rest(topology.clone(), wire).await?;
    // A shard without slots has no keys, and may lack the libraries.
    survey.topology.shards.retain(|shard| !shard.slots.is_empty());
    let sources = sources::begin(&survey, false, target).await?;
    let copy = async |source| {
        let mut file = create(path).map_err(|error| Error::file("create", path, error))?;
        let written = receive_into(source, &mut file, path, &|_| {}).await?;
        match written.left_out.first().first() {
            Some(what) => Err(Error::Refused(format!("a file for {target} cannot have {what}"))),
            None => Ok(file),
        }
    };
    let files = try_join_all(sources.into_iter().map(copy)).await?;
    survey_at_rest(topology, wire).await?;
    join(files).map_err(|error| Error::file("read", path, error))
}

/// Fails if slots move, or a node knows that they have moved since this topology.
async fn survey_at_rest(topology: Topology, wire: &Wire) -> Result<Survey> {
    let survey = Survey::of(topology, wire).await;
    let survey = survey.ok_or_else(|| Error::Protocol("the topology has no addresses".into()))?;
    let known = &survey.topology;
    let mut others =
        survey.nodes.iter().filter_map(|node| node.answer.as_ref().ok()?.topology.as_ref());
    let have_moved =
        others.any(|other| other.epoch > known.epoch && placement(other) != placement(known));
    if have_moved || known.migration.is_some() {
        return Err(Error::Unavailable(SLOTS_MOVING.into()));
    }
    Ok(survey)
}

fn join(files: Vec<File>) -> io::Result<(Box<dyn Read + Send>, u64)> {
    let (heads, keys): (Vec<_>, Vec<_>) =
        files.into_iter().map(split).collect::<io::Result<_>>()?;
    let head = RdbJoin::head(heads).ok_or_else(incomplete)?;
    let bytes = head.len() as u64 + keys.iter().map(Take::limit).sum::<u64>() + RdbJoin::END_BYTES;
    let mut rest: Box<dyn Read + Send> = Box::new(Cursor::new(head));
    for keys in keys {
        rest = Box::new(rest.chain(keys));
    }
    Ok((Box::new(Joined { rest, join: Some(RdbJoin::default()) }), bytes))
}

/// The head and the keys of a shard's file. Verifies its checksum, since the joined file gets a new one.
fn split(mut file: File) -> io::Result<(Vec<u8>, Take<File>)> {
    let (mut head, mut head_bytes) = (Vec::new(), None);
    let (mut checksum, mut piece) = (RdbChecksum::default(), vec![0; READ_BYTES]);
    file.rewind()?;
    while let read @ 1.. = file.read(&mut piece)? {
        checksum.add(&piece[..read]);
        if head_bytes.is_none() {
            head.extend_from_slice(&piece[..read]);
            head_bytes = RdbJoin::head_bytes(&head);
        }
    }
    head.truncate(head_bytes.filter(|_| checksum.is_whole()).ok_or_else(incomplete)?);
    let keys_bytes = file.stream_position()?.checked_sub(head.len() as u64 + RdbJoin::END_BYTES);
    file.seek(SeekFrom::Start(head.len() as u64))?;
    Ok((head, file.take(keys_bytes.ok_or_else(incomplete)?)))
}

fn incomplete() -> io::Error {
    io::Error::other("the copy of a shard is incomplete: try again")
}

/// The head and the keys, and then the end that belongs to them.
struct Joined {
    rest: Box<dyn Read + Send>,
    /// `None` once `rest` is the end.
    join: Option<RdbJoin>,
}

impl Read for Joined {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.rest.read(buffer)?;
        if let Some(join) = self.join.take_if(|_| read == 0 && !buffer.is_empty()) {
            self.rest = Box::new(Cursor::new(join.end()));
            return self.rest.read(buffer);
        }
        self.join.iter_mut().for_each(|join| join.add(&buffer[..read]));
        Ok(read)
    }
}

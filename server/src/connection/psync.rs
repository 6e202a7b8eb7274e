//! A server that follows this node by PSYNC: a Redis, a Valkey, or a tool that reads their replication.
//!
//! It gets a full copy as an RDB file, and then the commands that repeat every write (`shard::psync`).
//! After a lost connection it continues where it was, if the node still has what follows.
//!
//! The stream is that of one replica. A program that wants no stream makes a backup, so a single Redis sends it every
//! acknowledged write of all shards. With several shards it lets others follow only with `psync-one-shard`.
//!
//! The copy is first written to an unlinked file in the data folder. So the pinned data are released
//! soon, however slow the other side is, and data that it could not load are detected before anything is sent.

use std::fs::File;
use std::io::{Read, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base::random::random_u64;
use bytes::{Buf, BytesMut};
use keyspace::slot::SLOTS;
use keyspace::{Needs, RdbTarget, RdbWriter};
use resp::{ArgVec, Limits, Parser};
use shard::{BACKLOG_KEPT, PING_INTERVAL, PsyncLost, PsyncPosition};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;

use super::stream::{ClientStream, End};
use crate::admin_service;
use crate::data_copy::{Copying, NO_REPLICA};
use crate::dispatch::Dispatch;
use crate::node::Node;
use crate::session::SyncRequest;

/// Read from the copy and sent at once.
const PIECE_BYTES: usize = 1024 * 1024;
/// Interval of the newlines that keep the connection alive until the copy is ready, as in Redis.
const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// Limit of what a follower may send at once: acknowledgements have some 50 bytes.
const INPUT_BYTES_MAX: usize = 64 * 1024;

/// Serves a follower until it disconnects.
pub async fn serve(
    stream: &mut ClientStream,
    dispatch: &Dispatch,
    request: SyncRequest,
) -> Result<(), End> {
    let (node, session) = (&dispatch.node, &dispatch.session);
    let (client, feed) = (session.client.id, node.shard.psync());
    let target = session.replica.target();
    let mut follower = Follower { stream, node, client, can: target.has(), acks: Acks::default() };
    // `redis-cli --rdb` goes on if it may not say what it wants.
    let is_backup =
        session.replica.wants_only_copy || (!request.is_psync && !session.user.may_run("replconf"));
    let result = match request.position {
        // Also with one shard: this replica may lag or be cut off, and still calls itself the master.
        _ if is_backup && is_clustered_single_redis(node) => {
            let copying = copy_all_shards(node.clone(), client, session.replica.target_name());
            return follower.send_only(copying, request.is_psync).await;
        }
        _ if session.replica.wants_only_copy => {
            follower.send_only(copy(node.clone(), client, target), request.is_psync).await
        }
        _ if node.router.is_gateway() => {
            return Err(follower.refuse(&CopyError::Unavailable(NO_REPLICA)).await);
        }
        _ if is_clustered_single_redis(node) && lacks_slots(node) && !admit_to_one_shard(node) => {
            return Err(follower.refuse(&CopyError::OneShard).await);
        }
        Some(position) if request.is_psync && feed.resume(client, &position, target.has()) => {
            let reply = format!("+CONTINUE {}\r\n", position.id);
            match follower.write(reply.as_bytes(), Some(&position)).await {
                Ok(()) => follower.follow(position).await,
                Err(end) => Err(end),
            }
        }
        _ => follower.copy_and_follow(target, request.is_psync).await,
    };
    if feed.leave(client) {
        let shard = node.shard.clone();
        node.tasks.spawn(async move {
            tokio::time::sleep(BACKLOG_KEPT).await;
            shard.psync().end_unused();
        });
    }
    result
}

/// Whether this node is in a cluster, and calls itself a standalone Redis.
fn is_clustered_single_redis(node: &Node) -> bool {
    node.mode() == settings::Mode::SingleRedis { has_peers: true }
}

fn lacks_slots(node: &Node) -> bool {
    !(0..SLOTS).all(|slot| node.shard.gate().serves(slot))
}

/// Whether a server may follow one shard of a single Redis. Warns if nobody has chosen that.
fn admit_to_one_shard(node: &Node) -> bool {
    if node.config.settings.psync_one_shard() {
        return true;
    }
    let is_older = !node.router.topology().has_noted_founder();
    if is_older {
        tracing::warn!(
            "a server follows by PSYNC, and gets only the keys of shard {}: follow one node of each shard, and set \
             psync-one-shard to yes",
            node.shard.id()
        );
    }
    is_older
}

/// An RDB file that is ready to be sent.
struct FullCopy {
    file: Box<dyn Read + Send>,
    bytes: u64,
    /// Where the stream continues.
    position: PsyncPosition,
}

struct Follower<'a> {
    stream: &'a mut ClientStream,
    node: &'a Arc<Node>,
    client: u64,
    can: Needs,
    acks: Acks,
}

impl Follower<'_> {
    /// Sends a full copy, and then the stream.
    async fn copy_and_follow(&mut self, target: RdbTarget, is_psync: bool) -> Result<(), End> {
        let copy = self.wait_for(copy(self.node.clone(), self.client, target)).await?;
        let (bytes, position) = (copy.bytes, copy.position.clone());
        self.send(copy, is_psync, Some(&position)).await?;
        tracing::info!("a server follows by PSYNC: sent it {bytes} bytes");
        self.follow(position).await
    }

    /// Sends a full copy, and closes the connection.
    async fn send_only(
        &mut self,
        copying: impl Future<Output = Result<FullCopy, CopyError>>,
        is_psync: bool,
    ) -> Result<(), End> {
        let copy = self.wait_for(copying).await?;
        self.send(copy, is_psync, None).await?;
        Err(End::Closed)
    }

    async fn wait_for(
        &mut self,
        copying: impl Future<Output = Result<FullCopy, CopyError>>,
    ) -> Result<FullCopy, End> {
        let mut copying = std::pin::pin!(copying);
        loop {
            tokio::select! {
                copied = &mut copying => match copied {
                    Ok(copied) => return Ok(copied),
                    Err(why) => return Err(self.refuse(&why).await),
                },
                () = tokio::time::sleep(KEEP_ALIVE) => {
                    self.stream.write_some(&mut BytesMut::from(&b"\n"[..]), self.node).await?;
                }
            }
        }
    }

    async fn refuse(&mut self, why: &CopyError) -> End {
        tracing::warn!("a server cannot follow by PSYNC: {why}");
        self.write(format!("-ERR {why}\r\n").as_bytes(), None).await.err().unwrap_or(End::Closed)
    }

    /// `position`: where the stream has to continue afterwards.
    async fn send(
        &mut self,
        FullCopy { mut file, bytes, position: start }: FullCopy,
        is_psync: bool,
        position: Option<&PsyncPosition>,
    ) -> Result<(), End> {
        if is_psync {
            let reply = format!("+FULLRESYNC {} {}\r\n", start.id, start.offset);
            self.write(reply.as_bytes(), position).await?;
        }
        self.write(format!("${bytes}\r\n").as_bytes(), position).await?;
        loop {
            let read = spawn_blocking(move || {
                let mut piece = Vec::with_capacity(PIECE_BYTES);
                let read = (&mut file).take(PIECE_BYTES as u64).read_to_end(&mut piece);
                read.map(|_| (file, piece))
            });
            let (rest, piece) = read.await.expect("reading does not panic")?;
            if piece.is_empty() {
                return Ok(());
            }
            file = rest;
            self.write(&piece, position).await?;
        }
    }

    /// Sends the stream from a position on.
    async fn follow(&mut self, mut position: PsyncPosition) -> Result<(), End> {
        let feed = self.node.shard.psync();
        loop {
            match feed.next(self.client, &mut position, self.can) {
                Ok(part) if part.is_empty() => {}
                Ok(part) => {
                    self.write(&part, Some(&position)).await?;
                    continue;
                }
                Err(lost) => return Err(ended(lost)),
            }
            tokio::select! {
                () = feed.grown(&position) => {}
                () = tokio::time::sleep(PING_INTERVAL) => feed.ping(),
                readable = self.stream.readable() => {
                    readable?;
                    if let Some(offset) = self.acks.read(self.stream)? {
                        feed.executed(self.client, offset);
                    }
                }
            }
        }
    }

    /// Writes all bytes, unless the follower falls out of the backlog meanwhile.
    async fn write(&mut self, bytes: &[u8], position: Option<&PsyncPosition>) -> Result<(), End> {
        let mut out = BytesMut::from(bytes);
        while !self.stream.write_some(&mut out, self.node).await? {
            if let Some(lost) = position.and_then(|at| self.node.shard.psync().lost(at, self.can)) {
                return Err(ended(lost));
            }
        }
        Ok(())
    }
}

fn ended(lost: PsyncLost) -> End {
    let why = match lost {
        PsyncLost::Ended => "slots have moved, or this replica's data were replaced",
        PsyncLost::TooSlow => {
            "it is further behind than client-output-buffer-limit allows for replicas"
        }
        PsyncLost::TooOld => "it does not know a type of data that is in use now",
    };
    tracing::warn!("disconnected a server that followed by PSYNC: {why}");
    End::Closed
}

/// Why a follower gets no copy.
#[derive(Debug, thiserror::Error)]
enum CopyError {
    #[error("{0}")]
    Unavailable(&'static str),
    #[error("cannot write {path}: {1}", path = .0.display())]
    Write(PathBuf, std::io::Error),
    #[error("the server that wants to follow is too old for {0}")]
    TooOld(String),
    #[error(
        "this node has only one of several shards, so a replica would lack keys: copy all with `redis-cli --rdb` or \
         `ringfort admin backup`, or set psync-one-shard to yes and follow one node of each shard"
    )]
    OneShard,
    #[error(transparent)]
    Shards(#[from] admin::Error),
}

fn new_stream_id(client: u64) -> String {
    format!("{:016x}{:016x}{:08x}", random_u64(), random_u64(), client as u32)
}

/// Copies all shards at one moment. No stream continues there.
async fn copy_all_shards(
    node: Arc<Node>,
    client: u64,
    target: String,
) -> Result<FullCopy, CopyError> {
    // Dropped if the client leaves, which ends the thread.
    let (mut sender, copied) = oneshot::channel();
    spawn_blocking(move || {
        let (topology, wire) = (admin_service::topology(&node), node.router.peers().wire());
        let path = node.config.data_dir.join(format!("psync-{client}.rdb"));
        let copied = Handle::current().block_on(async {
            let copying = admin::copy_all_shards(topology, &wire, &target, &path, unlinked_file);
            tokio::select! {
                copied = copying => Some(copied),
                () = sender.closed() => None,
            }
        });
        // An error means that the client has left.
        let _ = copied.map(|copied| sender.send(copied));
    });
    let (file, bytes) =
        copied.await.map_err(|_| CopyError::Unavailable("the node is stopping"))??;
    Ok(FullCopy { file, bytes, position: PsyncPosition { id: new_stream_id(client), offset: 0 } })
}

/// Writes a copy of the shard's data to a file.
async fn copy(node: Arc<Node>, client: u64, target: RdbTarget) -> Result<FullCopy, CopyError> {
    let copying = Copying::begin(&node);
    let shard = &node.shard;
    let (pin, position) = shard.psync_snapshot(client, target.has(), new_stream_id(client)).await;
    let slots = copying.slots(&node).map_err(CopyError::Unavailable)?;
    let writer = RdbWriter::new(pin, shard.keyspace().databases(), slots, target);
    let written = spawn_blocking(move || {
        let folder = &node.config.data_dir;
        write_file(writer, &folder.join(format!("psync-{client}.rdb")))
    });
    let (file, bytes) = written.await.expect("writing does not panic")?;
    Ok(FullCopy { file: Box::new(file), bytes, position })
}

fn write_file(mut writer: RdbWriter, path: &Path) -> Result<(File, u64), CopyError> {
    let describe = |error: std::io::Error| CopyError::Write(path.to_owned(), error);
    let mut file = unlinked_file(path).map_err(describe)?;
    let (mut part, mut bytes, mut has_more) = (Vec::new(), 0, true);
    while has_more {
        has_more = writer.write(&mut part).map_err(CopyError::Unavailable)?;
        if let Some(what) = writer.take_left_out().first() {
            return Err(CopyError::TooOld(what.to_string()));
        }
        if part.len() >= PIECE_BYTES || !has_more {
            file.write_all(&part).map_err(describe)?;
            bytes += part.len() as u64;
            part.clear();
        }
    }
    file.rewind().map_err(describe)?;
    Ok((file, bytes))
}

/// A file that is deleted when it is closed, even if this process is killed.
fn unlinked_file(path: &Path) -> std::io::Result<File> {
    let file = File::options().read(true).write(true).create(true).truncate(true).open(path)?;
    std::fs::remove_file(path).map(|()| file)
}

/// The acknowledgements that a follower sends.
#[derive(Default)]
struct Acks {
    input: BytesMut,
    parser: Parser,
}

impl Acks {
    /// Reads what has arrived; returns the last position that was executed.
    fn read(&mut self, stream: &mut ClientStream) -> Result<Option<u64>, End> {
        self.input.reserve(INPUT_BYTES_MAX / 16);
        match stream.try_read_buf(&mut self.input) {
            Ok(0) => return Err(End::Closed),
            Ok(_) if self.input.len() > INPUT_BYTES_MAX => return Err(End::Closed),
            Ok(_) => {}
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => return Ok(None),
            Err(error) => return Err(error.into()),
        }
        let mut executed = None;
        loop {
            let mut args = ArgVec::new();
            let next = self.parser.next_into(&self.input, &Limits::unauthenticated(), &mut args);
            match next {
                Ok(true) => {
                    if let [_, option, offset] = args[..]
                        && option.eq_ignore_ascii_case(b"ack")
                    {
                        executed = str::from_utf8(offset).ok().and_then(|text| text.parse().ok());
                    }
                }
                Ok(false) => break,
                Err(_) => return Err(End::Closed),
            }
        }
        let consumed = self.parser.consume();
        self.input.advance(consumed);
        Ok(executed)
    }
}

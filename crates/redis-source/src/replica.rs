//! Receives the source's data as a replica does, and writes them to the spool.
//!
//! What the source sees is a replica that lives, but has no port and acknowledges nothing:
//! - Its Sentinels and its clients do not take this one for a replica that could lead or serve.
//! - Its clients' WAIT does not count it, since it is no copy that the source could return to.
//! - FAILOVER without an address does not choose it, as it chooses replicas that have everything.
//!
//! `min-replicas-to-write` does count it, and SHUTDOWN waits for it, by default 10 seconds.
//!
//! `transfer` receives snapshots. Leaves out: their content, and the stream's.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use base::Backoff;
use tokio::sync::Notify;
use tokio::time::{Instant, interval, sleep};

use crate::connection::{Connection, REPLY_TIMEOUT};
use crate::endpoint::{self, Endpoint};
use crate::spool::{Snapshot, Spool, SpoolWriter};
use crate::transfer::{self, Channel, SnapshotStart};
use crate::{Address, Position, SourceError, info};

/// Interval between heartbeats to the source, as for a Redis replica.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// How soon reading continues when the spool has room again.
const TICK: Duration = Duration::from_millis(100);
/// Bounds of the backoff between attempts to reconnect.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// How long reconnecting is tried before the error is reported. Longer than a restart that loads a large dataset.
const OUTAGE_MAX: Duration = Duration::from_secs(1800);
/// How often the source may close the connection during a snapshot, before that is an error.
const BROKEN_SNAPSHOTS_MAX: u32 = 3;
/// Interval for polling the source's offset and the master's address.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) struct Replica {
    endpoint: Endpoint,
    spool: Arc<Spool>,
    writer: SpoolWriter,
    /// A separate connection for the snapshot, if the source uses one.
    channel: Option<Channel>,
    /// How many snapshots began since the last that was complete.
    snapshots: u32,
}

impl Replica {
    pub(crate) fn new(endpoint: Endpoint, spool: Arc<Spool>, from: Option<&Position>) -> Replica {
        let mut writer = SpoolWriter::new(spool.clone());
        if let Some(position) = from {
            writer.begin_at(position);
        }
        Replica { endpoint, spool, writer, channel: None, snapshots: 0 }
    }

    /// Receives until a permanent error occurs. `moved` is notified when another server becomes the master.
    pub(crate) async fn run(&mut self, mut source: Connection, moved: &Notify) -> SourceError {
        loop {
            let lost = match self.receive(&mut source, moved).await {
                Ok(never) => match never {},
                Err(error) => error,
            };
            drop(source);
            self.channel = None;
            source = match self.reconnect(lost).await {
                Ok(source) => source,
                Err(error) => return error,
            };
        }
    }

    async fn reconnect(&mut self, lost: SourceError) -> Result<Connection, SourceError> {
        let (since, mut last) = (Instant::now(), lost);
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        while !self.endpoint.is_permanent(&last) && since.elapsed() < OUTAGE_MAX {
            self.spool.set_status(format!("connecting again: {last}"));
            sleep(backoff.next_delay()).await;
            let attempt = async {
                self.endpoint.address = self.endpoint.locate().await?;
                self.connect().await
            };
            match attempt.await {
                Ok(source) => {
                    self.spool.state().reconnects += 1;
                    return Ok(source);
                }
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Connects, and requests a partial resync if possible, otherwise a snapshot.
    pub(crate) async fn connect(&mut self) -> Result<Connection, SourceError> {
        let address = &self.endpoint.address;
        let (mut source, info) = endpoint::connect(address, &self.endpoint.url).await?;
        endpoint::check(address, &info)?;
        self.spool.state().master = Some(address.clone());
        let resume_point = self.spool.state().resume_point();
        if resume_point.is_some() {
            self.snapshots = 0;
        } else if self.snapshots >= BROKEN_SNAPSHOTS_MAX {
            return Err(self.no_snapshot(&info));
        }
        transfer::send_capabilities(&mut source).await?;
        let (name, next) = match resume_point {
            Some((name, offset)) => (name, (offset + 1).to_string()),
            None => ("?".into(), "-1".into()),
        };
        source.send(&[&["PSYNC", &name, &next]]).await?;
        let reply = source.line().await?;
        let words: Vec<&str> = reply.split(' ').collect();
        let start = match words[..] {
            ["+CONTINUE"] => return Ok(source),
            ["+CONTINUE", name] => {
                self.writer.rename(name);
                return Ok(source);
            }
            ["+FULLRESYNC", name, offset] => SnapshotStart::new(&source, name, offset, "0")?,
            ["+RDBCHANNELSYNC", id] => {
                let mut channel = Connection::open(address, &self.endpoint.url).await?;
                let start = transfer::request_redis_snapshot(&mut channel, id).await?;
                self.channel = Some(Channel::new(channel, self.spool.clone()));
                start
            }
            ["+DUALCHANNELSYNC"] => {
                let mut channel = Connection::open(address, &self.endpoint.url).await?;
                let start = transfer::request_valkey_snapshot(&mut channel, &mut source).await?;
                self.channel = Some(Channel::new(channel, self.spool.clone()));
                start
            }
            _ => return Err(transfer::refusal(&source, reply)),
        };
        self.snapshots += 1;
        self.spool.set_status("waiting for the snapshot".into());
        let snapshot = Snapshot {
            keys: Some(info::databases(&info).map(|(_, keys)| keys).sum()),
            offset: start.offset,
            ..Snapshot::default()
        };
        // What was received before is outdated, and so is the file that was written last.
        self.writer = SpoolWriter::new(self.spool.clone());
        let writer = self.channel.as_mut().map_or(&mut self.writer, |channel| &mut channel.writer);
        writer.begin_snapshot(start.name, start.database, snapshot)?;
        Ok(source)
    }

    /// The error for snapshots that fail repeatedly.
    fn no_snapshot(&self, info: &str) -> SourceError {
        let address = self.endpoint.address.to_string();
        match info::field(info, "rdb_last_bgsave_status") {
            Some("err") => {
                SourceError::NoSnapshot { address, reply: "rdb_last_bgsave_status:err".into() }
            }
            _ => SourceError::TooManyWrites { address, times: self.snapshots },
        }
    }

    async fn receive(
        &mut self,
        source: &mut Connection,
        moved: &Notify,
    ) -> Result<Infallible, SourceError> {
        let spool = self.spool.clone();
        if let Some(mut channel) = self.channel.take() {
            let snapshot = async move {
                transfer::receive(&mut channel.connection, &mut channel.writer, &spool).await?;
                drop(channel);
                std::future::pending::<Result<Infallible, SourceError>>().await
            };
            return tokio::select! {
                ended = snapshot => ended,
                ended = self.receive_stream(source, moved) => ended,
            };
        }
        if self.spool.state().resume_point().is_none() {
            transfer::receive(source, &mut self.writer, &spool).await?;
        } else {
            spool.set_status("following".into());
        }
        self.receive_stream(source, moved).await
    }

    async fn receive_stream(
        &mut self,
        source: &mut Connection,
        moved: &Notify,
    ) -> Result<Infallible, SourceError> {
        let (mut tick, mut heard) = (interval(TICK), Instant::now());
        let mut heartbeat_at: Option<Instant> = None;
        loop {
            let is_full = self.spool.is_full();
            tokio::select! {
                bytes = source.read_raw(usize::MAX), if !is_full => {
                    self.writer.add_to_stream(&bytes?)?;
                    heard = Instant::now();
                }
                () = moved.notified() => return Err(source.unreachable("another server is the master")),
                _ = tick.tick() => {
                    if is_full {
                        heard = Instant::now();
                    } else if heard.elapsed() > REPLY_TIMEOUT {
                        return Err(source.unreachable("it is silent"));
                    }
                    self.spool.sample();
                    if heartbeat_at.is_none_or(|at| at.elapsed() >= HEARTBEAT_INTERVAL) {
                        heartbeat_at = Some(Instant::now());
                        self.send_heartbeat(source).await?;
                    }
                }
            }
        }
    }

    /// Keeps the source from timing out this replica.
    async fn send_heartbeat(&mut self, source: &mut Connection) -> Result<(), SourceError> {
        let has_snapshot = self.spool.state().resume_point().is_some();
        match has_snapshot {
            // A source that sent a snapshot without knowing its size waits for this.
            true => source.send(&[&["REPLCONF", "ACK", "0"]]).await,
            // The snapshot is still arriving on the other connection.
            false => source.send_raw(b"\n").await,
        }
    }
}

/// Polls the source's offset on a separate connection, and checks for a failover, which the old master may not have
/// noticed.
pub(crate) async fn watch(endpoint: &Endpoint, spool: &Spool, moved: &Notify) -> SourceError {
    let mut open: Option<(Address, Connection)> = None;
    loop {
        sleep(WATCH_INTERVAL).await;
        let Some(master) = spool.state().master.clone() else { continue };
        match endpoint.locate().await {
            Ok(address) if address != master => moved.notify_one(),
            Err(error @ SourceError::SlotsMoved { .. }) => return error,
            // The receiver notices if the source is away.
            _ => {}
        }
        if open.as_ref().is_none_or(|(address, _)| *address != master) {
            let connection = Connection::open(&master, &endpoint.url).await;
            open = connection.ok().map(|connection| (master, connection));
        }
        let Some((_, connection)) = &mut open else { continue };
        match connection.text(&["INFO", "replication"]).await {
            Ok(info) => {
                spool.state().source_offset =
                    info::number(&info, "master_repl_offset").unwrap_or_default();
            }
            Err(_) => open = None,
        }
    }
}

//! Reads one master of the source with two threads: one receives into the spool, one parses the spool into events.

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use resp::Value;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep};

use crate::connection::Connection;
use crate::replica::{self, Replica};
use crate::scan::Scan;
use crate::spool::Spool;
use crate::spool_reader::{self, Batches, SpoolReader};
use crate::{Endpoint, Event, Position, SourceError, info};

/// Interval for polling whether the source's last writes have arrived.
const ARRIVAL_INTERVAL: Duration = Duration::from_millis(5);

const LATE: &str = "its last writes did not arrive before the pause ended";

/// How a source is read.
#[derive(Clone, Debug)]
pub struct Options {
    /// Reads keys one by one instead of as a replica, for services that do not serve replicas.
    pub by_scan: bool,
    /// Limit of the replication stream in the spool. If the target lags by more, receiving stops, and the source may
    /// close the connection.
    pub spool_bytes_max: u64,
}

impl Default for Options {
    /// As a replica, with a spool for an hour of writes at 20 MB per second.
    fn default() -> Options {
        Options { by_scan: false, spool_bytes_max: 64 << 30 }
    }
}

/// A reader's progress, for display.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The current activity or problem, as a lower-case phrase without a full stop.
    pub state: String,
    /// Whether a snapshot is being received, or is not yet completely stored in the target.
    pub has_snapshot: bool,
    /// The size of the snapshot; `None`: there is none, or the source does not say.
    pub snapshot_bytes: Option<u64>,
    /// How much of the snapshot was received.
    pub snapshot_received_bytes: u64,
    /// How much of the snapshot was read from the spool.
    pub snapshot_read_bytes: u64,
    /// The source's own offset, a few seconds ago.
    pub source_offset: u64,
    /// The offset up to which the source's writes were received.
    pub received_offset: u64,
    /// The offset up to which the target has stored everything.
    pub stored_offset: u64,
    /// Bytes of the source's writes that the target has not stored.
    pub lag_bytes: u64,
    /// How old the oldest write is that was received, but not stored.
    pub lag_seconds: u64,
    /// How often the connection was lost and restored.
    pub reconnects: u64,
    /// Whether changes may go unnoticed: the source is read by its keys, and has not reported any.
    pub is_in_doubt: bool,
}

/// Reads one master of the source, and reconnects by itself. Dropping it closes the connection and deletes the spool's
/// files.
pub struct SourceReader {
    endpoint: Endpoint,
    by_scan: bool,
    spool: Arc<Spool>,
    batches: Batches,
    ready: VecDeque<(Event, Position)>,
    /// Dropping it stops the receiver.
    _receiving: oneshot::Sender<()>,
}

impl SourceReader {
    /// Starts reading at a position, or with a snapshot. `spool` is a folder for this reader alone. Fails if the first
    /// attempt to connect fails.
    pub async fn start(
        endpoint: Endpoint,
        from: Option<Position>,
        spool: &Path,
        options: Options,
    ) -> Result<SourceReader, SourceError> {
        let spool = Arc::new(Spool::create(spool, options.spool_bytes_max)?);
        let (events, batches) = spool_reader::channel();
        let reader = |events| SpoolReader::new(spool.clone(), endpoint.address.to_string(), events);
        let (reader, source) = if options.by_scan {
            let (changed, changes) = spool_reader::channel();
            let scan = Scan::new(endpoint.clone(), spool.clone(), changes, events);
            (reader(changed), Source::Scan(scan))
        } else {
            let replica = Replica::new(endpoint.clone(), spool.clone(), from.as_ref());
            (reader(events), Source::Replica(replica))
        };
        let (receiving, stopped) = oneshot::channel();
        let (started, is_started) = oneshot::channel();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(SourceError::System)?;
        let receive = receive(source, endpoint.clone(), spool.clone(), started);
        spawn("follow-receive", move || {
            runtime.block_on(async {
                tokio::select! {
                    () = receive => {}
                    _ = stopped => {}
                }
            });
        })?;
        is_started.await.expect("the receiver tells how it started")?;
        spawn("follow-read", move || reader.run())?;
        let by_scan = options.by_scan;
        let ready = VecDeque::new();
        Ok(SourceReader { endpoint, by_scan, spool, batches, ready, _receiving: receiving })
    }

    /// Waits for the next event, and returns it with the position after it. Records carry the snapshot's position,
    /// which is valid for resuming only once the target has the whole snapshot. Cancel safe. No event follows an error.
    pub async fn next(&mut self) -> Result<(Event, Position), SourceError> {
        loop {
            if let Some(next) = self.ready.pop_front() {
                return Ok(next);
            }
            match self.batches.recv().await {
                Some(batch) => self.ready = batch?.into(),
                None => return Err(SourceError::Ended),
            }
        }
    }

    /// Reports that the target has stored everything up to this position, so that the spool may delete it.
    pub fn stored(&mut self, position: &Position) {
        self.spool.stored(position);
    }

    /// The current progress.
    pub fn progress(&self) -> Progress {
        let is_full = self.spool.is_full();
        let state = self.spool.state();
        let snapshot = state.snapshot.clone().unwrap_or_default();
        let source_offset = state.source_offset.max(state.end);
        let oldest = state.samples.front();
        Progress {
            state: match is_full {
                true => "waiting for the target: the spool is full".into(),
                false => state.status.clone(),
            },
            has_snapshot: state.snapshot.is_some(),
            snapshot_bytes: snapshot.bytes,
            snapshot_received_bytes: snapshot.received_bytes,
            snapshot_read_bytes: snapshot.read_bytes,
            source_offset,
            received_offset: state.end,
            stored_offset: state.stored,
            lag_bytes: source_offset - state.stored.max(snapshot.offset).min(source_offset),
            lag_seconds: oldest.map_or(0, |(at, _)| at.elapsed().as_secs()),
            reconnects: state.reconnects,
            is_in_doubt: state.is_in_doubt,
        }
    }

    /// Stops writes at the source for some time, and waits until all earlier ones have been
    /// received. Returns the offset that [`SourceReader::next`] reaches with the last of them. Redis
    /// before 6.2 stops reads too.
    pub async fn pause_writes(&mut self, for_ms: u64) -> Result<u64, SourceError> {
        let until = Instant::now() + Duration::from_millis(for_ms);
        let mut source = self.connect_to_master().await?;
        source.check_sole_master().await?;
        let duration = for_ms.to_string();
        let pause: &[&str] = match self.endpoint.version >= (6, 2) {
            true => &["CLIENT", "PAUSE", &duration, "WRITE"],
            false => &["CLIENT", "PAUSE", &duration],
        };
        // One transaction, since servers before 6.2 also pause this connection's reads.
        source.send(&[&["MULTI"], pause, &["INFO", "replication"], &["EXEC"]]).await?;
        let mut replies = Vec::new();
        for _ in 0..4 {
            replies.push(source.reply().await?);
        }
        if let Some(Value::Array(executed)) = replies.last_mut() {
            replies = std::mem::take(executed);
        }
        let mut offset = None;
        for reply in replies {
            match reply {
                Value::Error(reply) => return Err(source.refused("CLIENT PAUSE", reply)),
                Value::Bulk(info) => {
                    offset = info::number(&String::from_utf8_lossy(&info), "master_repl_offset");
                }
                _ => {}
            }
        }
        let offset = offset.ok_or_else(|| source.protocol_error("no offset in INFO"))?;
        self.last_writes(offset, until).await?.ok_or_else(|| source.unreachable(LATE))
    }

    /// For a source that is read by its keys and cannot be paused: waits until the changes so far have been received.
    /// Returns the offset that [`SourceReader::next`] reaches with the last of them.
    pub async fn catch_up(&mut self, for_ms: u64) -> Result<u64, SourceError> {
        let source = self.connect_to_master().await?;
        self.last_writes(0, Instant::now() + Duration::from_millis(for_ms))
            .await?
            .ok_or_else(|| source.unreachable(LATE))
    }

    /// `None`: they have not arrived in time.
    async fn last_writes(&self, offset: u64, until: Instant) -> Result<Option<u64>, SourceError> {
        let paused = Instant::now();
        loop {
            let (end, heard_at) = {
                let state = self.spool.state();
                (state.end, state.heard_at)
            };
            if self.by_scan && heard_at > Some(paused) || !self.by_scan && end >= offset {
                // Fails if slots have moved, since their keys would be missing.
                self.endpoint.locate().await?;
                return Ok(Some(end));
            }
            if Instant::now() > until {
                return Ok(None);
            }
            sleep(ARRIVAL_INTERVAL).await;
        }
    }

    /// Ends the pause of writes. Before Redis 6.2, a pause only ends by its timeout.
    pub async fn resume_writes(&mut self) -> Result<(), SourceError> {
        if self.endpoint.version < (6, 2) {
            return Ok(());
        }
        let mut source = self.connect_to_master().await?;
        match source.call(&["CLIENT", "UNPAUSE"]).await? {
            Value::Error(reply) => Err(source.refused("CLIENT UNPAUSE", reply)),
            _ => Ok(()),
        }
    }

    async fn connect_to_master(&self) -> Result<Connection, SourceError> {
        let master = self.spool.state().master.clone();
        let master = master.unwrap_or_else(|| self.endpoint.address.clone());
        Connection::open(&master, &self.endpoint.url).await
    }
}

impl Drop for SourceReader {
    fn drop(&mut self) {
        self.spool.close();
    }
}

fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> Result<(), SourceError> {
    let spawned: io::Result<_> = std::thread::Builder::new().name(name.into()).spawn(run);
    spawned.map(drop).map_err(SourceError::System)
}

enum Source {
    Replica(Replica),
    Scan(Scan),
}

/// The receiver's thread. It also writes the spool's files, so that no other task waits for the disk. `started` gets
/// the result of the first attempt to connect.
async fn receive(
    source: Source,
    endpoint: Endpoint,
    spool: Arc<Spool>,
    started: oneshot::Sender<Result<(), SourceError>>,
) {
    let problem = match source {
        Source::Replica(mut replica) => {
            let Some(source) = report_start(started, replica.connect().await) else { return };
            let moved = Notify::new();
            tokio::select! {
                problem = replica.run(source, &moved) => problem,
                problem = replica::watch(&endpoint, &spool, &moved) => problem,
            }
        }
        Source::Scan(mut scan) => {
            let Some(connected) = report_start(started, scan.connect().await) else { return };
            return scan.run(connected).await;
        }
    };
    spool.fail(problem);
}

fn report_start<T>(
    started: oneshot::Sender<Result<(), SourceError>>,
    connected: Result<T, SourceError>,
) -> Option<T> {
    let (connected, outcome) = match connected {
        Ok(connected) => (Some(connected), Ok(())),
        Err(error) => (None, Err(error)),
    };
    // If nobody waits for it, the thread ends anyway.
    let _ = started.send(outcome);
    connected
}

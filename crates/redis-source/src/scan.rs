//! Scan mode, for sources that refuse replicas: reads all keys with SCAN and DUMP, and then rereads those that keyspace
//! notifications report as changed.
//!
//! A changed key comes as it is when it is read: as RESTORE with REPLACE and ABSTTL, or as DEL. The
//! target therefore has every key right once writes pause, but this way cannot promise what a
//! replica has:
//! - Keys that the source wrote at once arrive one after the other, and a key that changes fast
//!   skips values.
//! - FLUSHALL, FLUSHDB and SWAPDB are not reported: the keys that they remove stay in the target.
//! - Functions are copied with the keys, and later changes of them are not reported.
//! - Nobody stores what was reported while the connection was lost, so everything is read again.
//!
//! `notify-keyspace-events` stays set at the source. A service that hides this setting has to have it
//! set to KA; until a notification has arrived, that is in doubt.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::{Bytes, BytesMut};
use keyspace::Record;
use resp::{Value, encode_request};
use tokio::sync::mpsc;
use tokio::time::{Instant, interval, sleep};

use crate::connection::{Connection, REPLY_TIMEOUT};
use crate::keys::{Entry, Keys};
use crate::spool::{Spool, SpoolWriter};
use crate::spool_reader::{Batch, Batches};
use crate::{Address, Command, Endpoint, Event, Position, SourceError, endpoint};

/// Notifications by key, of all classes: what every write causes.
const CLASSES: &str = "KA";
const SETTING: &str = "notify-keyspace-events";
/// Interval between PINGs. A PONG proves that all earlier notifications have arrived.
const PING_INTERVAL: Duration = Duration::from_millis(100);
/// The pause before everything is read again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long reconnecting is tried before the error is reported.
const OUTAGE_MAX: Duration = Duration::from_secs(1800);

/// Reads a source by its keys.
pub(crate) struct Scan {
    endpoint: Endpoint,
    spool: Arc<Spool>,
    writer: SpoolWriter,
    copier: Copier,
}

/// Reads values, and makes events of them.
struct Copier {
    /// The keys that the source reported, from the spool.
    changes: Batches,
    events: mpsc::Sender<Result<Batch, SourceError>>,
    position: Position,
}

/// A connection for values, and one for notifications if the source allows them.
pub(crate) type Connected = (Keys, Result<Subscriber, SourceError>);

impl Scan {
    pub(crate) fn new(
        endpoint: Endpoint,
        spool: Arc<Spool>,
        changes: Batches,
        events: mpsc::Sender<Result<Batch, SourceError>>,
    ) -> Scan {
        let writer = SpoolWriter::new(spool.clone());
        let started = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        // Differs from any real replication id, so that PSYNC never resumes from a scan's position.
        let replication_id = format!("scan-{}", started.as_millis());
        let position = Position { replication_id, ..Position::default() };
        Scan { endpoint, spool, writer, copier: Copier { changes, events, position } }
    }

    pub(crate) async fn connect(&mut self) -> Result<Connected, SourceError> {
        let master = self.endpoint.locate().await?;
        let (_, info) = endpoint::connect(&master, &self.endpoint.url).await?;
        endpoint::check(&master, &info)?;
        let keys = Keys::connect(&master, &self.endpoint).await?;
        let subscriber = match Subscriber::connect(&master, &self.endpoint).await {
            Err(error @ SourceError::Unreachable { .. }) => return Err(error),
            subscriber => subscriber,
        };
        self.spool.state().master = Some(master);
        Ok((keys, subscriber))
    }

    /// Copies and follows until a permanent error occurs.
    pub(crate) async fn run(&mut self, connected: Connected) {
        let problem = self.rounds(connected).await;
        // Fails only if the consumer is gone.
        let _ = self.copier.events.send(Err(problem)).await;
    }

    async fn rounds(&mut self, mut connected: Connected) -> SourceError {
        loop {
            let mut last = match self.round(connected).await {
                Ok(never) => match never {},
                Err(error) => error,
            };
            let since = Instant::now();
            connected = loop {
                if self.endpoint.is_permanent(&last) || since.elapsed() > OUTAGE_MAX {
                    return last;
                }
                self.spool.set_status(format!("connecting again: {last}"));
                sleep(RETRY_PAUSE).await;
                match self.connect().await {
                    Ok(connected) => break connected,
                    Err(error) => last = error,
                }
            };
            self.spool.state().reconnects += 1;
        }
    }

    async fn round(
        &mut self,
        (mut keys, subscriber): Connected,
    ) -> Result<Infallible, SourceError> {
        self.writer.begin_changes();
        self.spool.set_status("copying keys".into());
        let (copier, spool) = (&mut self.copier, &self.spool);
        let mut subscriber = match subscriber {
            Ok(subscriber) => subscriber,
            Err(problem) => {
                copier.copy(&mut keys).await?;
                return Err(problem);
            }
        };
        spool.state().is_in_doubt = subscriber.is_in_doubt;
        let copy_and_follow = async {
            copier.copy(&mut keys).await?;
            spool.set_status("following".into());
            copier.follow(&mut keys).await
        };
        tokio::select! {
            ended = copy_and_follow => ended,
            ended = subscriber.run(&mut self.writer, spool) => ended,
        }
    }
}

impl Copier {
    async fn copy(&mut self, keys: &mut Keys) -> Result<(), SourceError> {
        let databases = keys.databases().await?;
        let count = databases.iter().map(|(_, keys)| keys).sum();
        self.send(vec![Event::SnapshotStarted { keys: Some(count) }]).await?;
        let libraries = keys.libraries().await?.into_iter();
        self.send(
            libraries.map(|code| Event::Record(Record::Library(code.to_vec().into()))).collect(),
        )
        .await?;
        self.send(keys.indexes().await?.into_iter().map(Event::Record).collect()).await?;
        for (database, _) in databases {
            let mut cursor = "0".to_owned();
            loop {
                let mut names;
                (cursor, names) = keys.scan(database, &cursor).await?;
                while !names.is_empty() {
                    let values = keys.values(database, &mut names).await?;
                    let records = values.into_iter().filter_map(|(_, entry)| entry).map(|entry| {
                        let Entry { database, key, expires_at_ms, payload } = entry;
                        let (key, payload) = (key.to_vec().into(), payload.into());
                        let database = database.into();
                        Event::Record(Record::Key { database, key, expires_at_ms, payload })
                    });
                    self.send(records.collect()).await?;
                }
                if cursor == "0" {
                    break;
                }
            }
        }
        self.send(vec![Event::SnapshotEnded]).await
    }

    async fn follow(&mut self, keys: &mut Keys) -> Result<Infallible, SourceError> {
        loop {
            let batch = self.changes.recv().await.ok_or(SourceError::Ended)??;
            let end = batch.last().map_or(0, |(_, position)| position.offset);
            let mut changed: BTreeMap<u32, BTreeSet<Bytes>> = BTreeMap::new();
            for (event, _) in batch {
                let Event::Commands(commands) = event else { continue };
                for Command { database, mut args } in commands {
                    changed.entry(database).or_default().extend(args.pop());
                }
            }
            for (database, names) in changed {
                let mut names: Vec<Bytes> = names.into_iter().collect();
                while !names.is_empty() {
                    let values = keys.values(database, &mut names).await?;
                    let commands = values.into_iter().map(|(key, entry)| {
                        Event::Commands(vec![Command { database, args: change(key, entry) }])
                    });
                    self.send(commands.collect()).await?;
                }
            }
            // Only now does the target have everything up to here.
            self.position.offset = end;
            self.send(vec![Event::Commands(Vec::new())]).await?;
        }
    }

    async fn send(&mut self, events: Vec<Event>) -> Result<(), SourceError> {
        let batch = events.into_iter().map(|event| (event, self.position.clone())).collect();
        self.events.send(Ok(batch)).await.map_err(|_| SourceError::Ended)
    }
}

/// The command that gives a key its present value.
fn change(key: Bytes, entry: Option<Entry>) -> Vec<Bytes> {
    let Some(Entry { expires_at_ms, payload, .. }) = entry else {
        return vec!["DEL".into(), key];
    };
    let expires_at_ms = expires_at_ms.unwrap_or(0).to_string();
    let (name, options) = ("RESTORE".into(), ["REPLACE".into(), "ABSTTL".into()]);
    [name, key, expires_at_ms.into(), payload].into_iter().chain(options).collect()
}

/// Subscribes to keyspace notifications.
pub(crate) struct Subscriber {
    connection: Connection,
    /// Whether the source may not send notifications: it hides that setting, or refuses to change it.
    is_in_doubt: bool,
}

impl Subscriber {
    async fn connect(master: &Address, endpoint: &Endpoint) -> Result<Subscriber, SourceError> {
        let mut connection = Connection::open(master, &endpoint.url).await?;
        let is_in_doubt = match connection.call(&["CONFIG", "GET", SETTING]).await? {
            Value::Array(setting) => {
                let classes = match setting.get(1) {
                    Some(Value::Bulk(classes)) => String::from_utf8_lossy(classes).into_owned(),
                    _ => String::new(),
                };
                let set = ["CONFIG", "SET", SETTING, &format!("{classes}{CLASSES}")];
                !CLASSES.chars().all(|class| classes.contains(class))
                    && matches!(connection.call(&set).await?, Value::Error(_))
            }
            Value::Error(_) => true,
            _ => return Err(connection.protocol_error("no setting")),
        };
        match connection.call(&["PSUBSCRIBE", "__keyspace@*__:*"]).await? {
            Value::Error(reply) => Err(connection.refused("PSUBSCRIBE", reply)),
            _ => Ok(Subscriber { connection, is_in_doubt }),
        }
    }

    /// Writes the names of changed keys to the spool.
    async fn run(
        &mut self,
        writer: &mut SpoolWriter,
        spool: &Spool,
    ) -> Result<Infallible, SourceError> {
        let (mut tick, mut asked) = (interval(PING_INTERVAL), None::<Instant>);
        let (mut changes, mut received) = (BytesMut::new(), None);
        loop {
            let mut answered = None;
            // Everything that one read has returned is written to the spool at once.
            while let Some(message) = received.take() {
                match changed_key(&message) {
                    Some((database, key)) => {
                        encode_request(&[b"SELECT", database], &mut changes);
                        encode_request(&[b"CHANGED", key], &mut changes);
                    }
                    None => answered = asked.take(),
                }
                received = self.connection.buffered_reply()?;
            }
            if !changes.is_empty() {
                spool.state().is_in_doubt = false;
                writer.add_to_stream(&changes)?;
                changes.clear();
            }
            if answered.is_some() {
                spool.state().heard_at = answered;
            }
            let is_full = spool.is_full();
            tokio::select! {
                message = self.connection.reply(), if !is_full => received = Some(message?),
                _ = tick.tick(), if !is_full => match asked {
                    None => {
                        asked = Some(Instant::now());
                        self.connection.send(&[&["PING"]]).await?;
                    }
                    Some(at) if at.elapsed() > REPLY_TIMEOUT => {
                        return Err(self.connection.unreachable("it is silent"));
                    }
                    Some(_) => {}
                },
                () = sleep(PING_INTERVAL), if is_full => {}
            }
        }
    }
}

/// The database and the key of a notification; `None` for the answer to a PING.
fn changed_key(message: &Value) -> Option<(&[u8], &[u8])> {
    let Value::Array(parts) = message else { return None };
    let [Value::Bulk(_), Value::Bulk(_), Value::Bulk(channel), Value::Bulk(_)] = &parts[..] else {
        return None;
    };
    let rest = channel.strip_prefix(b"__keyspace@")?;
    let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
    Some((&rest[..digits], rest[digits..].strip_prefix(b"__:")?))
}

//! The way for sources that serve no replicas: reads all keys with SCAN and DUMP, and then those
//! that change, which the source reports in its keyspace notifications.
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
use crate::reader::{Batch, Batches};
use crate::spool::{Intake, Spool};
use crate::{Address, Command, Endpoint, Event, FollowError, Position, endpoint};

/// Notifications by key, of all classes: what every write causes.
const CLASSES: &str = "KA";
const SETTING: &str = "notify-keyspace-events";
/// How often the source is asked for a sign that all earlier notifications have arrived.
const ECHO_INTERVAL: Duration = Duration::from_millis(100);
/// The pause before everything is read again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long the source may be away.
const AWAY_MAX: Duration = Duration::from_secs(1800);

/// Reads a source by its keys.
pub(crate) struct Scan {
    endpoint: Endpoint,
    spool: Arc<Spool>,
    intake: Intake,
    copier: Copier,
}

/// Reads values, and makes events of them.
struct Copier {
    /// The keys that the source reported, from the spool.
    changes: Batches,
    events: mpsc::Sender<Result<Batch, FollowError>>,
    position: Position,
}

/// What a round needs: a connection for values, and one for notifications if there are any.
pub(crate) type Connected = (Keys, Result<Listener, FollowError>);

impl Scan {
    pub(crate) fn new(
        endpoint: Endpoint,
        spool: Arc<Spool>,
        changes: Batches,
        events: mpsc::Sender<Result<Batch, FollowError>>,
    ) -> Scan {
        let intake = Intake::new(spool.clone());
        let started = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        // Unlike every history of a source, which cannot be continued from here.
        let replication_id = format!("scan-{}", started.as_millis());
        let position = Position { replication_id, ..Position::default() };
        Scan { endpoint, spool, intake, copier: Copier { changes, events, position } }
    }

    pub(crate) async fn connect(&mut self) -> Result<Connected, FollowError> {
        let master = self.endpoint.locate().await?;
        let (_, info) = endpoint::connect(&master, &self.endpoint.url).await?;
        endpoint::check(&master, &info)?;
        let keys = Keys::connect(&master, &self.endpoint).await?;
        let listener = match Listener::connect(&master, &self.endpoint).await {
            Err(error @ FollowError::Unreachable { .. }) => return Err(error),
            listener => listener,
        };
        self.spool.state().master = Some(master);
        Ok((keys, listener))
    }

    /// Copies and follows until something is wrong that another attempt would not solve.
    pub(crate) async fn run(&mut self, connected: Connected) {
        let problem = self.rounds(connected).await;
        // Nobody wants it if this fails.
        let _ = self.copier.events.send(Err(problem)).await;
    }

    async fn rounds(&mut self, mut connected: Connected) -> FollowError {
        loop {
            let mut last = match self.round(connected).await {
                Ok(never) => match never {},
                Err(error) => error,
            };
            let since = Instant::now();
            connected = loop {
                if self.endpoint.is_final(&last) || since.elapsed() > AWAY_MAX {
                    return last;
                }
                self.spool.say(format!("connecting again: {last}"));
                sleep(RETRY_PAUSE).await;
                match self.connect().await {
                    Ok(connected) => break connected,
                    Err(error) => last = error,
                }
            };
            self.spool.state().reconnects += 1;
        }
    }

    async fn round(&mut self, (mut keys, listener): Connected) -> Result<Infallible, FollowError> {
        self.intake.begin_changes();
        self.spool.say("copying keys".into());
        let (copier, spool) = (&mut self.copier, &self.spool);
        let mut listener = match listener {
            Ok(listener) => listener,
            Err(problem) => {
                copier.copy(&mut keys).await?;
                return Err(problem);
            }
        };
        spool.state().is_in_doubt = listener.is_in_doubt;
        let copy_and_follow = async {
            copier.copy(&mut keys).await?;
            spool.say("following".into());
            copier.follow(&mut keys).await
        };
        tokio::select! {
            ended = copy_and_follow => ended,
            ended = listener.run(&mut self.intake, spool) => ended,
        }
    }
}

impl Copier {
    async fn copy(&mut self, keys: &mut Keys) -> Result<(), FollowError> {
        let databases = keys.databases().await?;
        let count = databases.iter().map(|(_, keys)| keys).sum();
        self.send(vec![Event::SnapshotStarted { keys: Some(count) }]).await?;
        let libraries = keys.libraries().await?.into_iter();
        self.send(
            libraries.map(|code| Event::Record(Record::Library(code.to_vec().into()))).collect(),
        )
        .await?;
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

    async fn follow(&mut self, keys: &mut Keys) -> Result<Infallible, FollowError> {
        loop {
            let batch = self.changes.recv().await.ok_or(FollowError::Ended)??;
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

    async fn send(&mut self, events: Vec<Event>) -> Result<(), FollowError> {
        let batch = events.into_iter().map(|event| (event, self.position.clone())).collect();
        self.events.send(Ok(batch)).await.map_err(|_| FollowError::Ended)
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

/// Hears which keys change.
pub(crate) struct Listener {
    connection: Connection,
    /// Whether the source may not send notifications: it hides that setting, or refuses to change it.
    is_in_doubt: bool,
}

impl Listener {
    async fn connect(master: &Address, endpoint: &Endpoint) -> Result<Listener, FollowError> {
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
            _ => return Err(connection.broken("no setting")),
        };
        match connection.call(&["PSUBSCRIBE", "__keyspace@*__:*"]).await? {
            Value::Error(reply) => Err(connection.refused("PSUBSCRIBE", reply)),
            _ => Ok(Listener { connection, is_in_doubt }),
        }
    }

    /// Writes the names of changed keys to the spool.
    async fn run(&mut self, intake: &mut Intake, spool: &Spool) -> Result<Infallible, FollowError> {
        let (mut tick, mut asked) = (interval(ECHO_INTERVAL), None::<Instant>);
        let mut changes = BytesMut::new();
        loop {
            let mut answered = None;
            while let Some(message) = self.connection.decode()? {
                match changed_key(&message) {
                    Some((database, key)) => {
                        encode_request(&[b"SELECT", database], &mut changes);
                        encode_request(&[b"CHANGED", key], &mut changes);
                    }
                    None => answered = asked.take(),
                }
            }
            if !changes.is_empty() {
                spool.state().is_in_doubt = false;
                intake.add_to_stream(&changes)?;
                changes.clear();
            }
            if answered.is_some() {
                spool.state().heard_at = answered;
            }
            let is_full = spool.is_full();
            tokio::select! {
                received = self.connection.receive(), if !is_full => received?,
                _ = tick.tick(), if !is_full => match asked {
                    None => {
                        asked = Some(Instant::now());
                        self.connection.send(&[&["PING"]]).await?;
                    }
                    Some(at) if at.elapsed() > REPLY_TIMEOUT => {
                        return Err(self.connection.lost("it is silent"));
                    }
                    Some(_) => {}
                },
                () = sleep(ECHO_INTERVAL), if is_full => {}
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

//! Reads keys one by one, with SCAN, DUMP and their expiry.

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use resp::Value;

use crate::connection::Connection;
use crate::{Address, Endpoint, Position, SourceError, info};

/// How many keys a step of SCAN looks at. A source is blocked for less than a millisecond.
const SCAN_COUNT: &str = "500";

/// For a source that does not say how many it has.
const DEFAULT_DATABASES: usize = 16;
/// Values in flight. Each may be large, but each batch costs a round trip.
const VALUES_MAX: usize = 32;
/// Commands in flight if their replies are short.
const NAMES_MAX: usize = 1_000;

/// A key as the source has it now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its database.
    pub database: u32,
    /// Its name.
    pub key: Bytes,
    /// When it expires, in Unix milliseconds.
    pub expires_at_ms: Option<u64>,
    /// Its value, as DUMP returns it.
    pub payload: Bytes,
}

/// A connection for reading the source's keys.
pub struct Keys {
    connection: Connection,
    /// Redis 7.0 has PEXPIRETIME; earlier versions only have PTTL.
    has_pexpiretime: bool,
    selected: u32,
}

impl Keys {
    /// Connects to an endpoint's present master.
    pub async fn open(endpoint: &Endpoint) -> Result<Keys, SourceError> {
        Keys::connect(&endpoint.locate().await?, endpoint).await
    }

    /// The source's current replication position.
    pub async fn position(&mut self) -> Result<Position, SourceError> {
        let info = self.connection.text(&["INFO", "replication"]).await?;
        let replication_id = info::field(&info, "master_replid").unwrap_or_default().to_owned();
        let offset = info::number(&info, "master_repl_offset")
            .ok_or_else(|| self.connection.protocol_error("no offset in INFO"))?;
        Ok(Position { replication_id, offset, database: 0 })
    }

    /// Changes with each start of the source; empty: it does not say.
    pub async fn run_id(&mut self) -> Result<String, SourceError> {
        let info = self.connection.text(&["INFO", "server"]).await?;
        Ok(info::field(&info, "run_id").unwrap_or_default().to_owned())
    }

    /// The keys of a command, as the source finds them.
    pub async fn keys_of(&mut self, command: &[Bytes]) -> Result<Vec<Bytes>, SourceError> {
        let request = [&["COMMAND".into(), "GETKEYS".into()], command].concat();
        match self.connection.call(&request).await? {
            Value::Array(keys) => Ok(keys.into_iter().filter_map(bulk).collect()),
            Value::Error(reply) if reply.contains("no key arguments") => Ok(Vec::new()),
            Value::Error(reply) => Err(self.connection.refused("COMMAND GETKEYS", reply)),
            _ => Err(self.connection.protocol_error("no list of keys")),
        }
    }

    /// The texts of its libraries of functions. A source that refuses FUNCTION has none.
    pub(crate) async fn libraries(&mut self) -> Result<Vec<Bytes>, SourceError> {
        let Value::Array(libraries) =
            self.connection.call(&["FUNCTION", "LIST", "WITHCODE"]).await?
        else {
            return Ok(Vec::new());
        };
        let code = |library| {
            let Value::Array(fields) = library else { return None };
            let mut fields = fields.into_iter().map(bulk);
            fields.find(|field| field.as_deref() == Some(b"library_code")).and(fields.next()?)
        };
        Ok(libraries.into_iter().filter_map(code).collect())
    }

    /// The definitions of its search indexes. Redis has them only in database 0, and lists them in every other one.
    pub(crate) async fn indexes(&mut self) -> Result<Vec<keyspace::Record<'static>>, SourceError> {
        let mut databases = 1;
        if self.connection.text(&["INFO", "server"]).await?.contains("ringfort_version:") {
            let reply = self.connection.call(&["CONFIG", "GET", "databases"]).await?;
            let count =
                if let Value::Array(mut pair) = reply { pair.pop().and_then(bulk) } else { None };
            databases = count
                .and_then(|it| str::from_utf8(&it).ok()?.parse().ok())
                .unwrap_or(DEFAULT_DATABASES);
        }
        let mut records = Vec::new();
        for database in (0..=u8::MAX).take(databases) {
            self.select(database.into()).await?;
            records.extend(crate::indexes::definitions(&mut self.connection, database).await?);
        }
        Ok(records)
    }

    pub(crate) async fn connect(
        master: &Address,
        endpoint: &Endpoint,
    ) -> Result<Keys, SourceError> {
        let connection = Connection::open(master, &endpoint.url).await?;
        Ok(Keys { connection, has_pexpiretime: endpoint.version >= (7, 0), selected: 0 })
    }

    /// The databases that have keys, and how many.
    pub async fn databases(&mut self) -> Result<Vec<(u32, u64)>, SourceError> {
        let info = self.connection.text(&["INFO", "keyspace"]).await?;
        Ok(info::databases(&info).collect())
    }

    /// The names at a cursor of SCAN, and the next cursor; "0" is the first, and comes after the
    /// last.
    pub(crate) async fn scan(
        &mut self,
        database: u32,
        cursor: &str,
    ) -> Result<(String, Vec<Bytes>), SourceError> {
        self.select(database).await?;
        let reply = self.ask(&["SCAN", cursor, "COUNT", SCAN_COUNT]).await?;
        if let Value::Array(parts) = reply
            && let Ok([Value::Bulk(cursor), Value::Array(names)]) = <[Value; 2]>::try_from(parts)
        {
            let names = names.into_iter().filter_map(bulk).collect();
            return Ok((String::from_utf8_lossy(&cursor).into_owned(), names));
        }
        Err(self.connection.protocol_error("no page of keys"))
    }

    /// Names of random keys; fewer if the database has none.
    pub(crate) async fn random(
        &mut self,
        database: u32,
        count: usize,
    ) -> Result<Vec<Bytes>, SourceError> {
        self.select(database).await?;
        let requests = vec![&["RANDOMKEY"][..]; count];
        self.connection.send(&requests).await?;
        let mut names = Vec::new();
        for _ in 0..count {
            names.extend(bulk(self.reply("RANDOMKEY").await?));
        }
        Ok(names)
    }

    /// The values of the first of these keys, which are removed from `names`. `None`: the key is
    /// gone.
    pub async fn values(
        &mut self,
        database: u32,
        names: &mut Vec<Bytes>,
    ) -> Result<Vec<(Bytes, Option<Entry>)>, SourceError> {
        self.select(database).await?;
        let names: Vec<Bytes> = names.drain(..names.len().min(VALUES_MAX)).collect();
        let (dump, expiry) =
            (Bytes::from("DUMP"), if self.has_pexpiretime { "PEXPIRETIME" } else { "PTTL" });
        let requests: Vec<[Bytes; 2]> = names
            .iter()
            .flat_map(|name| [[dump.clone(), name.clone()], [expiry.into(), name.clone()]])
            .collect();
        let requests: Vec<&[Bytes]> = requests.iter().map(|request| &request[..]).collect();
        self.connection.send(&requests).await?;
        let mut entries = Vec::new();
        for key in names {
            let payload = bulk(self.reply("DUMP").await?);
            let expires = self.reply(expiry).await?;
            let expires_at_ms = match expires {
                Value::Integer(time) if time >= 0 && self.has_pexpiretime => Some(time as u64),
                Value::Integer(left) if left >= 0 => Some(now_ms() + left as u64),
                _ => None,
            };
            let is_gone = expires == Value::Integer(-2);
            let payload = payload.filter(|_| !is_gone);
            let entry =
                payload.map(|payload| Entry { database, key: key.clone(), expires_at_ms, payload });
            entries.push((key, entry));
        }
        Ok(entries)
    }

    /// Those of these keys that the source does not have.
    pub async fn lacking(
        &mut self,
        database: u32,
        names: Vec<Bytes>,
    ) -> Result<Vec<Bytes>, SourceError> {
        self.select(database).await?;
        let (expiry, mut lacking) =
            (if self.has_pexpiretime { "PEXPIRETIME" } else { "PTTL" }, Vec::new());
        for names in names.chunks(NAMES_MAX) {
            let requests: Vec<[&[u8]; 2]> =
                names.iter().map(|name| [expiry.as_bytes(), name]).collect();
            self.connection
                .send(&requests.iter().map(|request| &request[..]).collect::<Vec<_>>())
                .await?;
            for name in names {
                lacking.extend(
                    (self.reply(expiry).await? == Value::Integer(-2)).then(|| name.clone()),
                );
            }
        }
        Ok(lacking)
    }

    async fn select(&mut self, database: u32) -> Result<(), SourceError> {
        if self.selected != database {
            self.ask(&["SELECT", &database.to_string()]).await?;
            self.selected = database;
        }
        Ok(())
    }

    async fn ask(&mut self, args: &[&str]) -> Result<Value, SourceError> {
        self.connection.send(&[args]).await?;
        self.reply(args[0]).await
    }

    async fn reply(&mut self, command: &str) -> Result<Value, SourceError> {
        match self.connection.reply().await? {
            Value::Error(reply) => Err(self.connection.refused(command, reply)),
            reply => Ok(reply),
        }
    }
}

fn bulk(value: Value) -> Option<Bytes> {
    if let Value::Bulk(bytes) = value { Some(bytes) } else { None }
}

/// The clock of this machine: only sources before 7.0 need it, for which it has to be right.
fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_millis() as u64)
}

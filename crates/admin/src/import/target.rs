//! Sends the source's commands to the cluster until each has run.
//!
//! A command may reach its shard several times: after a lost answer it is sent again. The slot's position makes
//! it run once.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use cluster::Address;
use cluster::admin::proto::{ImportCommand, ImportRequest};
use cluster::admin::{Admin, AdminError};
use keyspace::slot::SLOTS;
use keyspace::{COUNT_KEYS, ImportedCommands, LIST_KEYS, end_import_args, import_notes_args};
use resp::{ReplyDecoder, Value};
use shard::MESSAGE_BYTES_MAX;
use tls::Wire;

use crate::error::{Error, Result};

/// Delay between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Commands without data in one request.
const SMALL_COMMANDS_MAX: usize = 2_048;
/// Errors after which a command is sent again: no leader, no quorum, an unknown outcome, a moving slot.
const TEMPORARY: [&str; 5] = ["CLUSTERDOWN", "UNKNOWN", "TRYAGAIN", "MOVED", "LOADING"];
const OUT_OF_MEMORY: &str = "OOM";
const DISK_FULL: &str = "MISCONF";

/// The cluster that gets the data.
pub(super) struct Target {
    nodes: Vec<Address>,
    wire: Wire,
    /// The connection in use, and the index of its node.
    connection: RefCell<Option<Admin>>,
    next_node: Cell<usize>,
    /// Why the cluster does not take commands now; empty: it does.
    retry_reason: RefCell<String>,
}

impl Target {
    /// The nodes are tried in turn.
    pub(super) fn new(nodes: Vec<Address>, wire: Wire) -> Target {
        let (connection, next_node, retry_reason) = Default::default();
        Target { nodes, wire, connection, next_node, retry_reason }
    }

    /// Why the cluster does not take commands now; `None`: it does.
    pub(super) fn retry_reason(&self) -> Option<String> {
        Some(self.retry_reason.borrow().clone()).filter(|retry_reason| !retry_reason.is_empty())
    }

    /// Runs commands and returns their replies. Waits for as long as the cluster cannot run them.
    pub(super) async fn run(&self, commands: Vec<ImportCommand>) -> Result<Vec<Value>> {
        let mut replies = vec![Value::Null; commands.len()];
        let mut left: Vec<(usize, ImportCommand)> = commands.into_iter().enumerate().collect();
        while !left.is_empty() {
            let commands = left.iter().map(|(_, command)| command.clone()).collect();
            let request = ImportRequest { commands, for_all_shards: Vec::new() };
            let answers = self.request(request).await?;
            let mut retry_reason = None;
            left = left
                .into_iter()
                .zip(answers)
                .filter_map(|((index, command), answer)| match temporary(&answer) {
                    Some(why) => {
                        retry_reason = Some(why);
                        Some((index, command))
                    }
                    None => {
                        replies[index] = answer;
                        None
                    }
                })
                .collect();
            self.wait_before_retry(retry_reason).await;
        }
        Ok(replies)
    }

    /// Runs a command about functions on every shard. It may run twice.
    pub(super) async fn run_on_all_shards(&self, database: u8, args: Vec<Bytes>) -> Result<Value> {
        loop {
            let for_all_shards =
                vec![ImportCommand { database: database.into(), args: args.clone() }];
            let request = ImportRequest { commands: Vec::new(), for_all_shards };
            let reply = self.request(request).await?.pop().unwrap_or(Value::Null);
            let retry_reason = temporary(&reply);
            if retry_reason.is_none() {
                return Ok(reply);
            }
            self.wait_before_retry(retry_reason).await;
        }
    }

    /// Runs reads in a slot, which also find keys that have expired here but not at the source.
    pub(super) async fn read(
        &self,
        requests: Vec<(u16, u8, ImportedCommands)>,
    ) -> Result<Vec<Vec<Value>>> {
        let commands = requests
            .into_iter()
            .map(|(slot, database, commands)| command(database, commands.into_args(slot, &[])));
        let replies = self.run(commands.collect()).await?;
        let lists = replies.into_iter().map(|reply| match reply {
            Value::Array(replies) => Ok(replies),
            other => Err(Error::Refused(format!("the cluster refuses to read keys: {other:?}"))),
        });
        lists.collect()
    }

    /// How many keys these slots have in these databases; `None`: its nodes are too old to tell.
    pub(super) async fn count_keys(&self, slots: &[u16], databases: &[u8]) -> Result<Option<u64>> {
        let mut keys = 0;
        for (database, slots) in databases.iter().flat_map(|database| {
            slots.chunks(SMALL_COMMANDS_MAX).map(move |slots| (*database, slots))
        }) {
            let reads = slots.iter().map(|slot| (*slot, database, read_only(&[COUNT_KEYS])));
            for replies in self.read(reads.collect()).await? {
                let [Value::Integer(count)] = replies[..] else { return Ok(None) };
                keys += count as u64;
            }
        }
        Ok(Some(keys))
    }

    /// Names of keys at these cursors of slots, which are replaced by those that have more.
    pub(super) async fn list_keys(
        &self,
        database: u8,
        cursors: &mut Vec<(u16, i64)>,
    ) -> Result<Vec<Bytes>> {
        let reads = cursors.iter().map(|(slot, at)| {
            (*slot, database, read_only(&[LIST_KEYS, at.to_string().as_bytes()]))
        });
        let (answers, mut names) = (self.read(reads.collect()).await?, Vec::new());
        for ((slot, _), replies) in std::mem::take(cursors).into_iter().zip(answers) {
            let [Value::Array(items)] = &replies[..] else {
                return Err(Error::Refused(
                    "the cluster cannot list its keys for the comparison: upgrade its nodes, \
                    or add --compare none"
                        .into(),
                ));
            };
            for item in items {
                match item {
                    Value::Bulk(name) => names.push(name.clone()),
                    Value::Integer(next @ 1..) => cursors.push((slot, *next)),
                    _ => {}
                }
            }
        }
        Ok(names)
    }

    /// Replaces the import's state in a slot, or only reads it. Returns the previous state.
    pub(super) async fn state(&self, slot: u16, state: Option<&[u8]>) -> Result<Option<Bytes>> {
        let replies = self.run(vec![command(0, import_notes_args(slot, state))]).await?;
        match replies.into_iter().next() {
            Some(Value::Bulk(state)) => Ok(Some(state)),
            Some(Value::Error(error)) => {
                Err(Error::Refused(format!("the cluster refuses the import: {error}")))
            }
            _ => Ok(None),
        }
    }

    /// Ends the import into every slot: from now on keys expire as usual.
    pub(super) async fn end(&self) -> Result<()> {
        let all: Vec<u16> = (0..SLOTS).collect();
        for slots in all.chunks(SMALL_COMMANDS_MAX) {
            let commands = slots.iter().map(|slot| command(0, end_import_args(*slot)));
            self.run(commands.collect()).await?;
        }
        Ok(())
    }

    /// Sends a request until a node answers. An error is final.
    async fn request(&self, request: ImportRequest) -> Result<Vec<Value>> {
        loop {
            match self.attempt(request.clone()).await {
                Ok(replies) => return replies.into_iter().map(decode).collect(),
                Err(AdminError::Refused { why, .. }) => return Err(Error::Refused(why)),
                Err(error @ AdminError::Unreachable { .. }) => {
                    *self.connection.borrow_mut() = None;
                    self.next_node.set(self.next_node.get() + 1);
                    self.wait_before_retry(Some(error.to_string())).await;
                }
            }
        }
    }

    async fn attempt(&self, request: ImportRequest) -> Result<Vec<Bytes>, AdminError> {
        let known = self.connection.borrow().clone();
        let mut admin = match known {
            Some(admin) => admin,
            None => {
                let node = &self.nodes[self.next_node.get() % self.nodes.len()];
                let admin = Admin::connect(node, &self.wire).await?;
                *self.connection.borrow_mut() = Some(admin.clone());
                admin
            }
        };
        admin.import(request).await
    }

    /// Records the reason for a retry, for display, and waits before it. `None` clears the reason.
    async fn wait_before_retry(&self, retry_reason: Option<String>) {
        let wait = retry_reason.is_some();
        *self.retry_reason.borrow_mut() = retry_reason.unwrap_or_default();
        if wait {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// A command that only reads.
fn read_only(args: &[&[u8]]) -> ImportedCommands {
    let mut commands = ImportedCommands::new(0, u64::MAX);
    commands.push(0, args);
    commands
}

/// The request for an internal command.
pub(super) fn command(database: u8, args: Vec<Vec<u8>>) -> ImportCommand {
    let args = args.into_iter().map(Bytes::from).collect();
    ImportCommand { database: database.into(), args }
}

/// Why a command has to be sent again, if it has.
fn temporary(reply: &Value) -> Option<String> {
    let Value::Error(text) = reply else { return None };
    if text.starts_with(OUT_OF_MEMORY) {
        return Some("it is out of memory: raise maxmemory or add shards".into());
    }
    if text.starts_with(DISK_FULL) {
        return Some("its disks are nearly full: enlarge them".into());
    }
    TEMPORARY.iter().any(|code| text.starts_with(code)).then(|| text.clone())
}

fn decode(reply: Bytes) -> Result<Value> {
    let decoded = ReplyDecoder::new(MESSAGE_BYTES_MAX).decode(&mut BytesMut::from(reply));
    decoded
        .ok()
        .flatten()
        .ok_or_else(|| Error::Protocol("the cluster has sent a malformed reply".into()))
}

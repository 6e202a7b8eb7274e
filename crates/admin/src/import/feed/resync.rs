//! Tracks dirty keys, and copies them again while the source is still taking writes.
//!
//! A copy is newer than the feed's position. It is applied once the feed passes the position at which it was read,
//! unless a command in between has touched its key. A key that is never idle is copied at the switch.

use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use bytes::Bytes;
use keyspace::slot::slot_of;
use redis_source::{Endpoint, Entry, Keys, Position, SourceError};

use super::Feed;
use crate::error::Result;
use crate::import::dirty::Key;
use crate::import::dumps;
use crate::import::lanes::Failed;
use crate::import::plan::{SlotCommand, keys};

/// A key is copied when no command has named it for about this long.
const IDLE_TIME: Duration = Duration::from_secs(1);
/// Copies that are in memory at once, unless one is larger.
const COPIES_BYTES_MAX: usize = 32 << 20;

/// A key as the source has it; `None`: it has none.
pub(in crate::import) type KeyCopy = (Key, Option<Entry>);

/// The state of copying dirty keys again.
pub(super) struct Resync {
    endpoint: Endpoint,
    source: Option<Keys>,
    /// Commands with several keys that may not have run yet, by their numbers. No more than the lanes hold.
    combining: VecDeque<(u64, Vec<Key>)>,
    /// Dirty keys that commands have touched since `tried_at`.
    named: BTreeSet<Key>,
    tried_at: Instant,
    /// Copies that wait to be applied, and a stream position no earlier than their read.
    waiting: Option<(Position, Vec<KeyCopy>)>,
}

impl Resync {
    pub(super) fn new(endpoint: Endpoint) -> Resync {
        let (source, combining, named, waiting) = Default::default();
        Resync { endpoint, source, combining, named, tried_at: Instant::now(), waiting }
    }

    /// Forgets the commands up to this number, which have run and whose failures are tracked.
    pub(super) fn forget_upto(&mut self, number: u64) {
        self.combining.drain(..self.combining.partition_point(|(known, _)| *known <= number));
    }

    pub(super) fn begin_epoch(&mut self) {
        self.combining.clear();
        self.waiting = None;
    }

    pub(super) async fn run_id(&mut self) -> Result<String> {
        self.ask(async |source| source.run_id().await).await
    }

    /// Asks the source, over a new connection if the last one has failed or was closed.
    async fn ask<T>(
        &mut self,
        ask: impl AsyncFn(&mut Keys) -> Result<T, SourceError>,
    ) -> Result<T> {
        if let Some(source) = &mut self.source
            && let Ok(answer) = ask(source).await
        {
            return Ok(answer);
        }
        self.source = None;
        let mut source = Keys::open(&self.endpoint).await?;
        let answer = ask(&mut source).await?;
        self.source = Some(source);
        Ok(answer)
    }

    /// Reads the first of these keys, as many as fit.
    async fn read(&mut self, keys: &[Key]) -> Result<Vec<KeyCopy>> {
        self.ask(async |source| {
            let (mut copies, mut bytes) = (Vec::new(), 0);
            for of_one in keys.chunk_by(|one, other| one.0 == other.0) {
                let database = of_one[0].0;
                let mut names: Vec<Bytes> =
                    of_one.iter().map(|(_, name)| name.clone().into()).collect();
                while !names.is_empty() && bytes < COPIES_BYTES_MAX {
                    for (name, entry) in source.values(database.into(), &mut names).await? {
                        bytes += entry.as_ref().map_or(0, |entry| entry.payload.len());
                        copies.push(((database, name.to_vec()), entry));
                    }
                }
            }
            Ok(copies)
        })
        .await
    }
}

impl Feed {
    /// Tracks the keys of a command. `is_left_out`: the command is not run in the cluster.
    pub(super) fn track_command(
        &mut self,
        number: u64,
        keys: Vec<Key>,
        removes: bool,
        is_left_out: bool,
    ) {
        if removes {
            keys.iter().for_each(|key| self.dirty().retry(key));
        }
        if is_left_out || keys.iter().any(|key| self.dirty().has(key)) {
            self.mark(keys);
        } else if keys.len() > 1 && !removes {
            self.resync.combining.push_back((number, keys));
        }
    }

    /// Whether a key belongs to a slot of another master, which happens during resharding. All keys then have to be
    /// compared at the switch.
    pub(super) fn is_of_another_master(&mut self, keys: &[Key]) -> bool {
        let is_foreign =
            keys.iter().any(|(_, key)| self.slots.binary_search(&slot_of(key)).is_err());
        if is_foreign {
            self.state
                .borrow_mut()
                .masters
                .iter_mut()
                .for_each(|master| master.dirty.has_unnamed = true);
        }
        is_foreign
    }

    /// Tracks a command that the cluster does not know.
    pub(super) async fn track_unknown(&mut self, number: u64, database: u8, args: &[Bytes]) {
        match self.resync.ask(async |source| source.keys_of(args).await).await {
            Ok(keys) if keys.is_empty() => {
                let name = String::from_utf8_lossy(&args[0]).to_uppercase();
                self.dirty().leave_out(format!("the command {name}: the cluster does not have it"));
            }
            Ok(keys) => {
                let keys: Vec<Key> = keys.iter().map(|key| (database, key.to_vec())).collect();
                if !self.is_of_another_master(&keys) {
                    self.track_command(number, keys, false, true);
                }
            }
            Err(_) => self.dirty().has_unnamed = true,
        }
    }

    /// Tracks a flush of these databases.
    pub(super) fn track_flush(&mut self, databases: &[u8]) {
        let keys: Vec<Key> =
            self.dirty().keys(true).filter(|key| databases.contains(&key.0)).cloned().collect();
        self.track_command(0, keys, true, true);
    }

    /// Marks the keys of commands that have failed, and those that later commands have combined with them.
    pub(super) fn track_failures(&mut self) {
        let failed = self.lanes.take_failed();
        let Some(first) = failed.iter().map(|failed| failed.number).min() else { return };
        for Failed { command, .. } in failed {
            let (keys, _) = keys(command.database, &command.args);
            self.dirty().has_unnamed |= keys.is_empty();
            self.mark(keys);
        }
        for (number, keys) in std::mem::take(&mut self.resync.combining) {
            if number >= first && keys.iter().any(|key| self.dirty().has(key)) {
                self.mark(keys);
            } else {
                self.resync.combining.push_back((number, keys));
            }
        }
    }

    /// Copies the dirty keys that are idle. `position`: how far the feed is.
    pub(in crate::import) async fn resync_idle_keys(&mut self, position: &Position) -> Result<()> {
        if self
            .resync
            .waiting
            .as_ref()
            .is_some_and(|(read_at, _)| position.offset >= read_at.offset)
        {
            self.drain().await?;
            let (read_at, mut copies) = self.resync.waiting.take().expect("it was just there");
            copies.retain(|(key, _)| {
                !self.resync.named.contains(key)
                    && read_at.replication_id == position.replication_id
            });
            return self.repair(copies, Some(position)).await;
        }
        if self.resync.waiting.is_some()
            || !self.dirty().has_keys()
            || self.resync.tried_at.elapsed() < IDLE_TIME
        {
            return Ok(());
        }
        let named = std::mem::take(&mut self.resync.named);
        let idle: Vec<Key> =
            self.dirty().keys(false).filter(|key| !named.contains(key)).cloned().collect();
        // After an error the keys stay dirty, and the switch reports the error.
        if !idle.is_empty()
            && let Ok(copies) = self.resync.read(&idle).await
            && let Ok(read_at) = self.resync.ask(async |source| source.position().await).await
        {
            // In scan mode, every change is read again anyway, so the copies need not wait.
            self.resync.waiting =
                Some((if self.by_scan { position.clone() } else { read_at }, copies));
        }
        self.resync.tried_at = Instant::now();
        Ok(())
    }

    /// Copies the first of these keys, and removes them from the list. The source must be paused at `position`.
    pub(in crate::import) async fn resync_keys(
        &mut self,
        keys: &mut Vec<Key>,
        position: Option<&Position>,
    ) -> Result<()> {
        let copies = self.resync.read(keys).await?;
        keys.drain(..copies.len());
        self.repair(copies, position).await
    }

    /// Writes copies that were read at `position`, or records why the cluster refuses them.
    pub(in crate::import) async fn repair(
        &mut self,
        copies: Vec<KeyCopy>,
        position: Option<&Position>,
    ) -> Result<()> {
        if copies.is_empty() {
            return Ok(());
        }
        // A new epoch orders the copies after all earlier commands, and before all later ones.
        self.begin_epoch(position.cloned(), self.now_ms()).await?;
        for (key, entry) in &copies {
            self.put(key, entry.as_ref()).await?;
        }
        self.lanes.drain().await;
        copies.iter().for_each(|(key, _)| self.dirty().mark_clean(key));
        for Failed { command, error, .. } in self.lanes.take_failed() {
            let key = (command.database as u8, command.args[1].to_vec());
            // An earlier value would look like the source's.
            self.put(&key, None).await?;
            self.dirty().refuse(key, &error);
        }
        self.drain().await
    }

    async fn put(&mut self, (database, key): &Key, entry: Option<&Entry>) -> Result<()> {
        let args = match entry {
            Some(entry) => dumps::restore(key, entry.expires_at_ms.unwrap_or(0), &entry.payload),
            None => vec![b"DEL".to_vec(), key.clone()],
        };
        let args = args.into_iter().map(Bytes::from).collect();
        self.remember_database(*database).await?;
        self.records += 1;
        let command =
            SlotCommand { slot: slot_of(key), database: *database, databases: Vec::new(), args };
        self.lanes.push(self.records, command).await;
        Ok(())
    }

    fn mark(&mut self, keys: Vec<Key>) {
        for key in keys {
            self.dirty().mark(key.clone());
            if self.dirty().has(&key) {
                self.resync.named.insert(key);
            }
        }
    }
}

//! Finds the keys that differ from the source's, and copies them while the source is written to.
//!
//! A copy is newer than the commands that the feed has come to. It counts once the feed has passed the place at which it was
//! read, unless a command on the way has named its key. A key that never rests is copied at the switch.

use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use bytes::Bytes;
use follow::{Endpoint, Entry, FollowError, Keys, Position};
use keyspace::slot::slot_of;

use super::Feed;
use crate::import::across;
use crate::import::lanes::Failed;
use crate::import::plan::{SlotCommand, keys};
use crate::import::unsettled::Key;

/// A key is copied when no command has named it for about this long.
const REST: Duration = Duration::from_secs(1);
/// Copies that are in memory at once, unless one is larger.
const COPIES_BYTES_MAX: usize = 32 << 20;

/// A key as the source has it; `None`: it has none.
pub(in crate::import) type Copy = (Key, Option<Entry>);

/// The state of that.
pub(super) struct Settling {
    endpoint: Endpoint,
    source: Option<Keys>,
    /// Commands with several keys that may not have run yet, by their numbers. No more than the lanes hold.
    combining: VecDeque<(u64, Vec<Key>)>,
    /// Unsettled keys that commands have named since `tried_at`.
    named: BTreeSet<Key>,
    tried_at: Instant,
    /// Copies, and a place at or after which they were read.
    waiting: Option<(Position, Vec<Copy>)>,
}

impl Settling {
    pub(super) fn new(endpoint: Endpoint) -> Settling {
        let (source, combining, named, waiting) = Default::default();
        Settling { endpoint, source, combining, named, tried_at: Instant::now(), waiting }
    }

    /// The commands up to this number have run, and their failures are noted.
    pub(super) fn forget_upto(&mut self, number: u64) {
        self.combining.drain(..self.combining.partition_point(|(known, _)| *known <= number));
    }

    pub(super) fn begin_epoch(&mut self) {
        self.combining.clear();
        self.waiting = None;
    }

    pub(super) async fn run_id(&mut self) -> Result<String, String> {
        self.ask(async |source| source.run_id().await).await
    }

    /// Asks the source, over a new connection if the last one has failed or was closed.
    async fn ask<T>(
        &mut self,
        ask: impl AsyncFn(&mut Keys) -> Result<T, FollowError>,
    ) -> Result<T, String> {
        if let Some(source) = &mut self.source
            && let Ok(answer) = ask(source).await
        {
            return Ok(answer);
        }
        self.source = None;
        let mut source = Keys::open(&self.endpoint).await.map_err(|error| error.to_string())?;
        let answer = ask(&mut source).await.map_err(|error| error.to_string())?;
        self.source = Some(source);
        Ok(answer)
    }

    /// Reads the first of these keys, as many as fit.
    async fn read(&mut self, keys: &[Key]) -> Result<Vec<Copy>, String> {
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
    /// Notes the keys of a command. `is_left_out`: it does not run here.
    pub(super) fn note_command(
        &mut self,
        number: u64,
        keys: Vec<Key>,
        removes: bool,
        is_left_out: bool,
    ) {
        if removes {
            keys.iter().for_each(|key| self.unsettled().retry(key));
        }
        if is_left_out || keys.iter().any(|key| self.unsettled().has(key)) {
            self.mark(keys);
        } else if keys.len() > 1 && !removes {
            self.settling.combining.push_back((number, keys));
        }
    }

    /// Whether a key's slot was only passing through this master. Then its owner's keys have to be compared.
    pub(super) fn is_of_another_master(&mut self, keys: &[Key]) -> bool {
        let is_foreign =
            keys.iter().any(|(_, key)| self.slots.binary_search(&slot_of(key)).is_err());
        if is_foreign {
            self.notes
                .borrow_mut()
                .masters
                .iter_mut()
                .for_each(|master| master.unsettled.has_unnamed = true);
        }
        is_foreign
    }

    /// Notes a command that the cluster does not know.
    pub(super) async fn note_unknown(&mut self, number: u64, database: u8, args: &[Bytes]) {
        match self.settling.ask(async |source| source.keys_of(args).await).await {
            Ok(keys) if keys.is_empty() => {
                let name = String::from_utf8_lossy(&args[0]).to_uppercase();
                self.unsettled()
                    .leave_out(format!("the command {name}: the cluster does not have it"));
            }
            Ok(keys) => {
                let keys: Vec<Key> = keys.iter().map(|key| (database, key.to_vec())).collect();
                if !self.is_of_another_master(&keys) {
                    self.note_command(number, keys, false, true);
                }
            }
            Err(_) => self.unsettled().has_unnamed = true,
        }
    }

    /// Notes that databases are emptied.
    pub(super) fn note_flush(&mut self, databases: &[u8]) {
        let keys: Vec<Key> =
            self.unsettled().keys(true).filter(|key| databases.contains(&key.0)).cloned().collect();
        self.note_command(0, keys, true, true);
    }

    /// Marks the keys of commands that have failed, and those that later commands have combined with them.
    pub(super) fn note_failures(&mut self) {
        let failed = self.lanes.take_failed();
        let Some(first) = failed.iter().map(|failed| failed.number).min() else { return };
        for Failed { command, .. } in failed {
            let (keys, _) = keys(command.database, &command.args);
            self.unsettled().has_unnamed |= keys.is_empty();
            self.mark(keys);
        }
        for (number, keys) in std::mem::take(&mut self.settling.combining) {
            if number >= first && keys.iter().any(|key| self.unsettled().has(key)) {
                self.mark(keys);
            } else {
                self.settling.combining.push_back((number, keys));
            }
        }
    }

    /// Copies the keys that rest. The feed has come to `place`.
    pub(in crate::import) async fn settle_resting(
        &mut self,
        place: &Position,
    ) -> Result<(), String> {
        if self.settling.waiting.as_ref().is_some_and(|(read_at, _)| place.offset >= read_at.offset)
        {
            self.drain().await?;
            let (read_at, mut copies) = self.settling.waiting.take().expect("it was just there");
            copies.retain(|(key, _)| {
                !self.settling.named.contains(key) && read_at.replication_id == place.replication_id
            });
            return self.repair(copies, Some(place)).await;
        }
        if self.settling.waiting.is_some()
            || !self.unsettled().has_keys()
            || self.settling.tried_at.elapsed() < REST
        {
            return Ok(());
        }
        let named = std::mem::take(&mut self.settling.named);
        let resting: Vec<Key> =
            self.unsettled().keys(false).filter(|key| !named.contains(key)).cloned().collect();
        // After an error they stay unsettled, and the switch reports it.
        if !resting.is_empty()
            && let Ok(copies) = self.settling.read(&resting).await
            && let Ok(read_at) = self.settling.ask(async |source| source.position().await).await
        {
            // A key that is read by its name again after each change needs no place.
            self.settling.waiting =
                Some((if self.by_scan { place.clone() } else { read_at }, copies));
        }
        self.settling.tried_at = Instant::now();
        Ok(())
    }

    /// Copies the first of these keys, and removes them from the list. The source must be paused at `place`.
    pub(in crate::import) async fn settle_some(
        &mut self,
        keys: &mut Vec<Key>,
        place: Option<&Position>,
    ) -> Result<(), String> {
        let copies = self.settling.read(keys).await?;
        keys.drain(..copies.len());
        self.repair(copies, place).await
    }

    /// Makes keys equal to the source's, or notes why the cluster refuses them. They are as of `place`.
    pub(in crate::import) async fn repair(
        &mut self,
        copies: Vec<Copy>,
        place: Option<&Position>,
    ) -> Result<(), String> {
        if copies.is_empty() {
            return Ok(());
        }
        // In an epoch of their own they come after the stream so far, and before what may follow.
        self.begin_epoch(place.cloned(), self.now_ms()).await?;
        for (key, entry) in &copies {
            self.put(key, entry.as_ref()).await?;
        }
        self.lanes.drain().await;
        copies.iter().for_each(|(key, _)| self.unsettled().settle(key));
        for Failed { command, error, .. } in self.lanes.take_failed() {
            let key = (command.database as u8, command.args[1].to_vec());
            // An earlier value would look like the source's.
            self.put(&key, None).await?;
            self.unsettled().refuse(key, &error);
        }
        self.drain().await
    }

    async fn put(&mut self, (database, key): &Key, entry: Option<&Entry>) -> Result<(), String> {
        let args = match entry {
            Some(entry) => across::restore(key, entry.expires_at_ms.unwrap_or(0), &entry.payload),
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
            self.unsettled().mark(key.clone());
            if self.unsettled().has(&key) {
                self.settling.named.insert(key);
            }
        }
    }
}

//! Feeds one master's events to the cluster's slots, and tracks which position is stored.

mod resync;

use std::cell::{RefCell, RefMut};
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use base::unix_ms;
use bytes::Bytes;
use keyspace::Record;
use keyspace::slot::{SLOTS, slot_of};
use redis_source::{Command, Endpoint, Event, Position};
use resp::Value;

pub(super) use self::resync::KeyCopy;
use self::resync::Resync;
use super::dirty::DirtySet;
use super::dumps;
use super::lanes::{Lanes, Outcome};
use super::master::Import;
use super::plan::{INDEX, Plan, SlotCommand, describe, keys, plan};
use super::state::{ImportState, Master};
use super::target::Target;
use crate::error::{Error, Result};

/// Numbers of the stream's commands begin here, above those of the snapshot's records.
const STREAM: u64 = 1 << 62;
/// Limit of the stream positions that wait to be confirmed as stored. Beyond it, the newest is replaced.
const POSITIONS_MAX: usize = 1_000;
/// Commands run as if the epoch had begun this much earlier, so that differences between clocks do no harm.
const CLOCKS_DIFFER_MS: u64 = 60_000;

/// After a restart or failover, the source may lack up to one in this many keys, which may have expired meanwhile. A
/// larger loss suggests a restart without persistence, and must not empty the copy.
const LOST_ONE_IN_MAX: u64 = 10;

/// The import's state, shared by all masters.
pub(super) type SharedState = Rc<RefCell<ImportState>>;

/// What the caller does after an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    Continue,
    /// The snapshot was passed on completely.
    SnapshotEnded,
    /// Start with a new snapshot.
    FullResync,
}

/// The import of one master.
pub(super) struct Feed {
    target: Rc<Target>,
    outcome: Rc<Outcome>,
    state: SharedState,
    /// This master's index in [`ImportState::masters`].
    index: usize,
    pub(super) slots: Vec<u16>,
    replaces: bool,
    /// `--recopy`, and whether the source is read by its keys.
    may_shrink: bool,
    by_scan: bool,
    resync: Resync,
    lanes: Lanes,
    /// Records of the snapshot so far.
    records: u64,
    /// Command numbers with the stream position after them, in order.
    positions: VecDeque<(u64, Position)>,
}

impl Feed {
    /// Resumes from the stored state.
    pub(super) fn new(import: &Import, index: usize, endpoint: &Endpoint) -> Feed {
        let Import { target, outcome, state, .. } = import;
        let mut slots: Vec<u16> = match &endpoint.slots {
            Some(ranges) => ranges.iter().flat_map(|(first, last)| *first..=*last).collect(),
            None => (0..SLOTS).collect(),
        };
        slots.sort_unstable();
        let Master { epoch, began_ms, .. } = state.borrow().masters[index];
        Feed {
            lanes: Lanes::start(target, outcome, epoch, began_ms),
            target: target.clone(),
            outcome: outcome.clone(),
            state: state.clone(),
            index,
            slots,
            replaces: import.replaces,
            may_shrink: import.may_shrink,
            by_scan: import.options.by_scan,
            resync: Resync::new(endpoint.clone()),
            records: 0,
            positions: VecDeque::new(),
        }
    }

    /// Applies an event. `position` is the stream position after it.
    pub(super) async fn take(&mut self, event: Event, position: Position) -> Result<Next> {
        self.track_failures();
        match event {
            Event::SnapshotStarted { keys } => {
                let history = self.check_source(keys, position).await?;
                self.begin_snapshot(history).await?;
            }
            Event::Record(record) => self.restore(record).await?,
            Event::SnapshotEnded => {
                self.reach(STREAM + position.offset, position);
                return Ok(Next::SnapshotEnded);
            }
            Event::Commands(commands) => {
                let end = STREAM + position.offset;
                // Each command gets a range of numbers that depends on the commands alone.
                let mut behind: u64 = commands.iter().map(width).sum();
                for command in commands {
                    behind -= width(&command);
                    if self.run(command, end - behind).await? == Next::FullResync {
                        return Ok(Next::FullResync);
                    }
                }
                self.reach(end, position);
            }
        }
        Ok(Next::Continue)
    }

    /// The position up to which the cluster has stored everything; `None`: the snapshot is not complete.
    pub(super) fn stored(&mut self) -> Option<Position> {
        let stored = self.lanes.stored();
        self.track_failures();
        self.resync.forget_upto(stored);
        while self.positions.len() > 1 && self.positions[1].0 <= stored {
            self.positions.pop_front();
        }
        let (number, position) = self.positions.front()?;
        if *number <= stored {
            self.state.borrow_mut().masters[self.index].position = Some(position.clone());
        }
        self.state.borrow().masters[self.index].position.clone()
    }

    /// Waits until the cluster has everything that was passed on.
    pub(super) async fn drain(&mut self) -> Result<()> {
        self.lanes.drain().await;
        self.track_failures();
        self.outcome.fatal.borrow().clone().map_or(Ok(()), Err)
    }

    /// The epoch's time.
    pub(super) fn now_ms(&self) -> u64 {
        self.state.borrow().masters[self.index].began_ms
    }

    /// The keys that differ from the source.
    pub(super) fn dirty(&self) -> RefMut<'_, DirtySet> {
        RefMut::map(self.state.borrow_mut(), |state| &mut state.masters[self.index].dirty)
    }

    /// The databases in which keys were written, if the cluster has no others than the source's.
    pub(super) fn own_databases(&self) -> Vec<u8> {
        let state = self.state.borrow();
        if state.owns_all { state.databases.clone() } else { Vec::new() }
    }

    /// Fails if a snapshot with so many keys would replace a larger copy of an earlier run of the source. Returns the
    /// name of the present run.
    async fn check_source(&mut self, keys: Option<u64>, position: Position) -> Result<String> {
        let history =
            if self.by_scan { self.resync.run_id().await? } else { position.replication_id };
        let Master { history: known, position: stored, .. } =
            self.state.borrow().masters[self.index].clone();
        let is_same = !history.is_empty()
            && (history == known
                || stored.as_ref().is_some_and(|stored| stored.replication_id == history));
        let Some(keys) = keys.filter(|_| !is_same && !self.may_shrink) else { return Ok(history) };
        self.drain().await?;
        let copied = self.target.count_keys(&self.slots, &self.own_databases()).await?;
        // Nodes of 0.2.0 do not count.
        let copied = copied.unwrap_or(u64::from(stored.is_some()));
        if keys >= copied - copied / LOST_ONE_IN_MAX {
            return Ok(history);
        }
        Err(Error::Refused(format!(
            "the source has lost keys, perhaps by a restart without persistence: it has {keys}, and the cluster \
             keeps its \
             {copied}. End the import with --cancel, or replace the copy with --recopy"
        )))
    }

    fn reach(&mut self, number: u64, position: Position) {
        self.lanes.skip_to(number);
        if self.positions.len() == POSITIONS_MAX {
            self.positions.pop_back();
        }
        self.positions.push_back((number, position));
    }

    /// Starts a snapshot, and deletes the keys of the previous one if the import owns all keys.
    async fn begin_snapshot(&mut self, history: String) -> Result<()> {
        self.drain().await?;
        let owns_all = self.state.borrow().owns_all;
        let is_again = self.state.borrow().masters[self.index].epoch > 0;
        self.dirty().begin_snapshot(owns_all);
        self.state.borrow_mut().masters[self.index].history = history;
        self.begin_epoch(None, unix_ms() - CLOCKS_DIFFER_MS).await?;
        if !owns_all {
            return Ok(());
        }
        if is_again {
            self.run_on_all_shards(0, vec!["FUNCTION".into(), "FLUSH".into()]).await?;
            self.drop_indexes(None).await;
        }
        let databases = self.state.borrow().databases.clone();
        self.records += 1;
        self.flush(&databases, self.records).await;
        Ok(())
    }

    /// Begins an epoch, whose commands run after all earlier ones. `position`: the cluster has everything before it.
    async fn begin_epoch(&mut self, position: Option<Position>, began_ms: u64) -> Result<()> {
        self.drain().await?;
        self.resync.begin_epoch();
        let (epoch, text) = {
            let mut state = self.state.borrow_mut();
            state.epoch += 1;
            let epoch = state.epoch;
            let master = &mut state.masters[self.index];
            (master.epoch, master.began_ms, master.position) = (epoch, began_ms, position);
            (epoch, state.next())
        };
        ImportState::store(&self.target, &text).await?;
        self.lanes = Lanes::start(&self.target, &self.outcome, epoch, began_ms);
        self.positions.clear();
        self.records = 0;
        Ok(())
    }

    async fn restore(&mut self, record: Record<'static>) -> Result<()> {
        self.records += 1;
        match record {
            Record::Key { database, key, expires_at_ms, payload } => {
                let Ok(database) = u8::try_from(database) else {
                    return Err(Error::Refused(format!("the cluster has no database {database}")));
                };
                self.remember_database(database).await?;
                let mut args = dumps::restore(&key, expires_at_ms.unwrap_or(0), &payload);
                if !self.replaces {
                    args.retain(|arg| arg != b"REPLACE");
                }
                let args = args.into_iter().map(Bytes::from).collect();
                let (slot, databases) = (slot_of(&key), Vec::new());
                let command = SlotCommand { slot, database, databases, args };
                self.lanes.push(self.records, command).await;
            }
            Record::Library(text) => {
                let words: [&[u8]; 4] = [b"FUNCTION", b"LOAD", b"REPLACE", &text];
                self.run_on_all_shards(0, words.map(Bytes::copy_from_slice).into()).await?;
            }
            Record::Indexes(definitions) => {
                let head: &[&str] = if self.replaces { &[INDEX] } else { &[INDEX, "new"] };
                for (database, change) in definitions.changes() {
                    let args = head
                        .iter()
                        .map(|word| Bytes::from(*word))
                        .chain(change.into_iter().map(Bytes::from));
                    self.run_on_all_shards(database, args.collect()).await?;
                }
            }
            Record::Skipped { why, key: Some((database, key)), .. }
                if database <= u8::MAX.into() =>
            {
                self.remember_database(database as u8).await?;
                self.dirty().refuse((database as u8, key), &why);
            }
            Record::Skipped { what, why, .. } => self.dirty().leave_out(format!("{what}: {why}")),
            Record::End => {}
        }
        Ok(())
    }

    /// Runs a command whose last write gets the number `top`.
    async fn run(&mut self, command: Command, top: u64) -> Result<Next> {
        let (keys, removes) = keys(command.database, &command.args);
        if self.is_of_another_master(&keys) {
            return Ok(Next::Continue);
        }
        let plan = plan(command, unix_ms());
        self.track_command(top, keys, removes, plan == Plan::Copy);
        match plan {
            Plan::Copy => {}
            Plan::Unknown(database, args) => self.track_unknown(top, database, &args).await,
            Plan::InSlots(commands) => {
                let first = top + 1 - commands.len() as u64;
                for (number, command) in (first..).zip(commands) {
                    self.remember_database(command.database).await?;
                    for database in command.databases.clone() {
                        self.remember_database(database).await?;
                    }
                    self.lanes.push(number, command).await;
                }
            }
            Plan::CrossSlot(slots, command) => {
                let first = top + 1 - width(&command);
                self.lanes.combine(&slots, command, first, top).await;
            }
            Plan::Flush(_) if !self.state.borrow().owns_all => {
                let what =
                    "FLUSHDB or FLUSHALL: its keys cannot be told from the cluster's own, and stay";
                self.dirty().leave_out(what.into());
                self.dirty().has_unnamed = true;
            }
            Plan::Flush(which) => {
                self.drop_indexes(which).await;
                let databases =
                    which.map_or_else(|| self.state.borrow().databases.clone(), |it| vec![it]);
                self.flush(&databases, top).await;
            }
            Plan::OnAllShards(database, args) => {
                self.drain().await?;
                self.run_on_all_shards(database, args).await?;
            }
            Plan::FullResync => return Ok(Next::FullResync),
            Plan::Refused(why) => self.dirty().leave_out(why),
        }
        Ok(Next::Continue)
    }

    /// Empties databases in this master's slots.
    async fn flush(&mut self, databases: &[u8], number: u64) {
        self.track_flush(databases);
        let Some((&database, others)) = databases.split_first() else { return };
        for &slot in &self.slots {
            // In a slot, FLUSHALL empties the databases that are named beside it.
            let name = if others.is_empty() { "FLUSHDB" } else { "FLUSHALL" };
            let (databases, args) = (others.to_vec(), vec![name.into()]);
            self.lanes.push(number, SlotCommand { slot, database, databases, args }).await;
        }
    }

    /// Drops the indexes of one database, or of all, as a flush does. One master of several flushes only its own keys.
    async fn drop_indexes(&mut self, database: Option<u8>) {
        if self.state.borrow().masters.len() == 1 {
            let args = [INDEX, "flush", if database.is_some() { "one" } else { "all" }];
            // A cluster refuses this if it has no search yet or lacks the database, and so has no index there.
            let _ =
                self.run_on_all_shards(database.unwrap_or(0), args.map(Bytes::from).into()).await;
        }
    }

    async fn run_on_all_shards(&mut self, database: u8, args: Vec<Bytes>) -> Result<()> {
        let what = describe(&args);
        // A source repeats FT.ALTER for fields that exist, and so does an import that resumes.
        let is_harmless = |error: &str| error.starts_with("Duplicate field");
        if let Value::Error(error) = self.target.run_on_all_shards(database, args).await?
            && !is_harmless(&error)
        {
            self.dirty().leave_out(format!("{what}: {error}"));
        }
        Ok(())
    }

    /// Records a database before its first key is written, so that a later snapshot can empty it.
    async fn remember_database(&mut self, database: u8) -> Result<()> {
        if self.state.borrow().databases.contains(&database) {
            return Ok(());
        }
        let text = {
            let mut state = self.state.borrow_mut();
            let all: BTreeSet<u8> = state.databases.iter().copied().chain([database]).collect();
            state.databases = all.into_iter().collect();
            state.next()
        };
        ImportState::store(&self.target, &text).await
    }
}

/// How many numbers a command may need: it writes fewer keys than it has arguments.
fn width(command: &Command) -> u64 {
    command.args.len() as u64
}

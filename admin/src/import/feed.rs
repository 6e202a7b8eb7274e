//! Feeds the events of one master to the cluster's slots, and knows how far the cluster is.

mod settling;

use std::cell::{RefCell, RefMut};
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use bytes::Bytes;
use follow::{Command, Endpoint, Event, Position};
use keyspace::Record;
use keyspace::slot::{SLOTS, slot_of};
use resp::Value;
use shard::base::clock::unix_ms;

pub(super) use self::settling::Copy;
use self::settling::Settling;
use super::across;
use super::lanes::{Lanes, Outcome};
use super::master::Import;
use super::notes::{Master, Notes};
use super::plan::{Plan, SlotCommand, keys, plan};
use super::target::Target;
use super::unsettled::Unsettled;

/// Numbers of the stream's commands begin here, above those of the snapshot's records.
const STREAM: u64 = 1 << 62;
/// Places of the stream that wait until everything before them is stored. With more, the last one is replaced.
const PLACES_MAX: usize = 1_000;
/// Commands run as if the epoch had begun this much earlier, so that differences between clocks do no harm.
const CLOCKS_DIFFER_MS: u64 = 60_000;

/// After a restart or a failover, a source may lack this part of the keys: they may have expired while the importer was
/// away. A server without persistence lacks all but the newest, and its replicas would delete theirs, too.
const LOST_ONE_IN_MAX: u64 = 10;

/// The notes of all masters.
pub(super) type SharedNotes = Rc<RefCell<Notes>>;

/// What follows from an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    Continue,
    /// The snapshot was passed on completely.
    SnapshotEnded,
    /// Start with a new snapshot.
    StartAnew,
}

/// The import of one master.
pub(super) struct Feed {
    target: Rc<Target>,
    outcome: Rc<Outcome>,
    notes: SharedNotes,
    /// Its index in the notes.
    index: usize,
    pub(super) slots: Vec<u16>,
    replaces: bool,
    /// `--recopy`, and whether the source is read by its keys.
    may_shrink: bool,
    by_scan: bool,
    settling: Settling,
    lanes: Lanes,
    /// Records of the snapshot so far.
    records: u64,
    /// Numbers with the place after them, in order.
    places: VecDeque<(u64, Position)>,
}

impl Feed {
    /// Continues where the notes say.
    pub(super) fn new(import: &Import, index: usize, endpoint: &Endpoint) -> Feed {
        let Import { target, outcome, notes, .. } = import;
        let mut slots: Vec<u16> = match &endpoint.slots {
            Some(ranges) => ranges.iter().flat_map(|(first, last)| *first..=*last).collect(),
            None => (0..SLOTS).collect(),
        };
        slots.sort_unstable();
        let Master { epoch, began_ms, .. } = notes.borrow().masters[index];
        Feed {
            lanes: Lanes::start(target, outcome, epoch, began_ms),
            target: target.clone(),
            outcome: outcome.clone(),
            notes: notes.clone(),
            index,
            slots,
            replaces: import.replaces,
            may_shrink: import.may_shrink,
            by_scan: import.options.by_scan,
            settling: Settling::new(endpoint.clone()),
            records: 0,
            places: VecDeque::new(),
        }
    }

    /// Passes an event on; `position` is the place after it.
    pub(super) async fn take(&mut self, event: Event, position: Position) -> Result<Next, String> {
        self.note_failures();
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
                    if self.run(command, end - behind).await? == Next::StartAnew {
                        return Ok(Next::StartAnew);
                    }
                }
                self.reach(end, position);
            }
        }
        Ok(Next::Continue)
    }

    /// Up to where the cluster has everything; `None`: the snapshot is not complete.
    pub(super) fn stored(&mut self) -> Option<Position> {
        let stored = self.lanes.stored();
        self.note_failures();
        self.settling.forget_upto(stored);
        while self.places.len() > 1 && self.places[1].0 <= stored {
            self.places.pop_front();
        }
        let (number, place) = self.places.front()?;
        if *number <= stored {
            self.notes.borrow_mut().masters[self.index].place = Some(place.clone());
        }
        self.notes.borrow().masters[self.index].place.clone()
    }

    /// Waits until the cluster has everything that was passed on.
    pub(super) async fn drain(&mut self) -> Result<(), String> {
        self.lanes.drain().await;
        self.note_failures();
        self.outcome.fatal.borrow().clone().map_or(Ok(()), Err)
    }

    /// The epoch's time.
    pub(super) fn now_ms(&self) -> u64 {
        self.notes.borrow().masters[self.index].began_ms
    }

    /// What differs from the source.
    pub(super) fn unsettled(&self) -> RefMut<'_, Unsettled> {
        RefMut::map(self.notes.borrow_mut(), |notes| &mut notes.masters[self.index].unsettled)
    }

    /// The databases in which keys were written, if the cluster has no others than the source's.
    pub(super) fn own_databases(&self) -> Vec<u8> {
        let notes = self.notes.borrow();
        if notes.owns_all { notes.databases.clone() } else { Vec::new() }
    }

    /// Fails if a snapshot with so many keys would replace a larger copy of an earlier run of the source. Returns the name
    /// of the present run.
    async fn check_source(
        &mut self,
        keys: Option<u64>,
        position: Position,
    ) -> Result<String, String> {
        let history =
            if self.by_scan { self.settling.run_id().await? } else { position.replication_id };
        let Master { history: known, place, .. } = self.notes.borrow().masters[self.index].clone();
        let is_same = !history.is_empty()
            && (history == known
                || place.as_ref().is_some_and(|place| place.replication_id == history));
        let Some(keys) = keys.filter(|_| !is_same && !self.may_shrink) else { return Ok(history) };
        self.drain().await?;
        let copied = self.target.count_keys(&self.slots, &self.own_databases()).await?;
        // Nodes of 0.2.0 do not count.
        let copied = copied.unwrap_or(u64::from(place.is_some()));
        if keys >= copied - copied / LOST_ONE_IN_MAX {
            return Ok(history);
        }
        Err(format!(
            "the source has lost keys, perhaps by a restart without persistence: it has {keys}, and the cluster keeps its \
             {copied}. End the import with --cancel, or replace the copy with --recopy"
        ))
    }

    fn reach(&mut self, number: u64, place: Position) {
        self.lanes.skip_to(number);
        if self.places.len() == PLACES_MAX {
            self.places.pop_back();
        }
        self.places.push_back((number, place));
    }

    /// Begins a snapshot, without the keys of the last one.
    async fn begin_snapshot(&mut self, history: String) -> Result<(), String> {
        self.drain().await?;
        let owns_all = self.notes.borrow().owns_all;
        let is_again = self.notes.borrow().masters[self.index].epoch > 0;
        self.unsettled().begin_snapshot(owns_all);
        self.notes.borrow_mut().masters[self.index].history = history;
        self.begin_epoch(None, unix_ms() - CLOCKS_DIFFER_MS).await?;
        if !owns_all {
            return Ok(());
        }
        if is_again {
            self.run_on_all_shards(vec!["FUNCTION".into(), "FLUSH".into()]).await?;
        }
        let databases = self.notes.borrow().databases.clone();
        self.records += 1;
        self.flush(&databases, self.records).await;
        Ok(())
    }

    /// Begins an epoch, whose commands run after all earlier ones. `place`: the cluster has everything before it.
    async fn begin_epoch(&mut self, place: Option<Position>, began_ms: u64) -> Result<(), String> {
        self.drain().await?;
        self.settling.begin_epoch();
        let (epoch, text) = {
            let mut notes = self.notes.borrow_mut();
            notes.epoch += 1;
            let epoch = notes.epoch;
            let master = &mut notes.masters[self.index];
            (master.epoch, master.began_ms, master.place) = (epoch, began_ms, place);
            (epoch, notes.next())
        };
        Notes::store(&self.target, &text).await?;
        self.lanes = Lanes::start(&self.target, &self.outcome, epoch, began_ms);
        self.places.clear();
        self.records = 0;
        Ok(())
    }

    async fn restore(&mut self, record: Record<'static>) -> Result<(), String> {
        self.records += 1;
        match record {
            Record::Key { database, key, expires_at_ms, payload } => {
                let Ok(database) = u8::try_from(database) else {
                    return Err(format!("the cluster has no database {database}"));
                };
                self.remember_database(database).await?;
                let mut args = across::restore(&key, expires_at_ms.unwrap_or(0), &payload);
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
                self.run_on_all_shards(words.map(Bytes::copy_from_slice).into()).await?;
            }
            Record::Skipped { why, key: Some((database, key)), .. }
                if database <= u8::MAX.into() =>
            {
                self.remember_database(database as u8).await?;
                self.unsettled().refuse((database as u8, key), &why);
            }
            Record::Skipped { what, why, .. } => {
                self.unsettled().leave_out(format!("{what}: {why}"))
            }
            Record::End => {}
        }
        Ok(())
    }

    /// Runs a command whose last write gets the number `top`.
    async fn run(&mut self, command: Command, top: u64) -> Result<Next, String> {
        let (keys, removes) = keys(command.database, &command.args);
        if self.is_of_another_master(&keys) {
            return Ok(Next::Continue);
        }
        let plan = plan(command, unix_ms());
        self.note_command(top, keys, removes, plan == Plan::Copy);
        match plan {
            Plan::Copy => {}
            Plan::Unknown(database, args) => self.note_unknown(top, database, &args).await,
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
            Plan::Across(slots, command) => {
                let first = top + 1 - width(&command);
                self.lanes.combine(&slots, command, first, top).await;
            }
            Plan::Flush(_) if !self.notes.borrow().owns_all => {
                let what =
                    "FLUSHDB or FLUSHALL: its keys cannot be told from the cluster's own, and stay";
                self.unsettled().leave_out(what.into());
                self.unsettled().has_unnamed = true;
            }
            Plan::Flush(Some(database)) => self.flush(&[database], top).await,
            Plan::Flush(None) => {
                let databases = self.notes.borrow().databases.clone();
                self.flush(&databases, top).await;
            }
            Plan::OnAllShards(args) => {
                self.drain().await?;
                self.run_on_all_shards(args).await?;
            }
            Plan::StartAnew => return Ok(Next::StartAnew),
            Plan::Refused(why) => self.unsettled().leave_out(why),
        }
        Ok(Next::Continue)
    }

    /// Empties databases in this master's slots.
    async fn flush(&mut self, databases: &[u8], number: u64) {
        self.note_flush(databases);
        let Some((&database, others)) = databases.split_first() else { return };
        for &slot in &self.slots {
            // In a slot, FLUSHALL empties the databases that are named beside it.
            let name = if others.is_empty() { "FLUSHDB" } else { "FLUSHALL" };
            let (databases, args) = (others.to_vec(), vec![name.into()]);
            self.lanes.push(number, SlotCommand { slot, database, databases, args }).await;
        }
    }

    async fn run_on_all_shards(&mut self, args: Vec<Bytes>) -> Result<(), String> {
        let what = args.iter().take(2).map(|arg| String::from_utf8_lossy(arg).into_owned());
        let what = what.collect::<Vec<_>>().join(" ");
        if let Value::Error(error) = self.target.run_on_all_shards(args).await? {
            self.unsettled().leave_out(format!("{what}: {error}"));
        }
        Ok(())
    }

    /// Notes the databases that a new snapshot has to empty, before the first key is written there.
    async fn remember_database(&mut self, database: u8) -> Result<(), String> {
        if self.notes.borrow().databases.contains(&database) {
            return Ok(());
        }
        let text = {
            let mut notes = self.notes.borrow_mut();
            let all: BTreeSet<u8> = notes.databases.iter().copied().chain([database]).collect();
            notes.databases = all.into_iter().collect();
            notes.next()
        };
        Notes::store(&self.target, &text).await
    }
}

/// How many numbers a command may need: it writes fewer keys than it has arguments.
fn width(command: &Command) -> u64 {
    command.args.len() as u64
}

//! Feeds the events of one master to the cluster's slots, and knows how far the cluster is.

use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use bytes::Bytes;
use follow::{Command, Event, Position};
use keyspace::Record;
use keyspace::slot::{SLOTS, slot_of};
use resp::Value;
use shard::base::clock::unix_ms;

use super::across;
use super::lanes::{Lanes, Outcome};
use super::notes::{Master, Notes};
use super::plan::{Plan, SlotCommand, plan};
use super::target::Target;

/// Numbers of the stream's commands begin here, above those of the snapshot's records.
const STREAM: u64 = 1 << 62;
/// Places of the stream that wait until everything before them is stored. With more, the last one is replaced.
const PLACES_MAX: usize = 1_000;
/// Commands run as if the epoch had begun this much earlier, so that differences between clocks do no harm.
const CLOCKS_DIFFER_MS: u64 = 60_000;

/// A server without persistence has no keys after a restart. Its replicas would delete theirs, too.
const SOURCE_IS_EMPTY: &str = "the source has lost all of its keys, perhaps by a restart without persistence: the \
    cluster keeps what was copied. End the import with --cancel";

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
    slots: Vec<u16>,
    replaces: bool,
    lanes: Lanes,
    /// Records of the snapshot so far.
    records: u64,
    /// Numbers with the place after them, in order.
    places: VecDeque<(u64, Position)>,
}

impl Feed {
    /// Continues where the notes say. `replaces`: whether keys of the snapshot replace existing ones.
    pub(super) fn new(
        target: &Rc<Target>,
        outcome: &Rc<Outcome>,
        notes: &SharedNotes,
        index: usize,
        slots: &Option<Vec<(u16, u16)>>,
        replaces: bool,
    ) -> Feed {
        let ranges = slots.iter().flatten();
        let slots = match slots {
            Some(_) => ranges.flat_map(|(first, last)| *first..=*last).collect(),
            None => (0..SLOTS).collect(),
        };
        let Master { epoch, began_ms, .. } = notes.borrow().masters[index];
        Feed {
            lanes: Lanes::start(target, outcome, epoch, began_ms),
            target: target.clone(),
            outcome: outcome.clone(),
            notes: notes.clone(),
            index,
            slots,
            replaces,
            records: 0,
            places: VecDeque::new(),
        }
    }

    /// Passes an event on; `position` is the place after it.
    pub(super) async fn take(&mut self, event: Event, position: Position) -> Result<Next, String> {
        match event {
            Event::SnapshotStarted { keys } => {
                if keys == Some(0) && !self.notes.borrow().databases.is_empty() {
                    return Err(SOURCE_IS_EMPTY.into());
                }
                self.begin_snapshot().await?;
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
    pub(super) async fn drain(&self) -> Result<(), String> {
        self.lanes.drain().await;
        self.outcome.fatal.borrow().clone().map_or(Ok(()), Err)
    }

    /// Runs commands that make keys equal to the source's. The source must be paused, and its last event was at
    /// `place`.
    pub(super) async fn repair(
        &mut self,
        repairs: Vec<SlotCommand>,
        place: Option<&Position>,
    ) -> Result<(), String> {
        if repairs.is_empty() {
            return Ok(());
        }
        // In an epoch of their own they come after the stream so far, and before what may follow.
        self.begin_epoch(place.cloned()).await?;
        for command in repairs {
            self.remember_database(command.database).await?;
            self.records += 1;
            self.lanes.push(self.records, command).await;
        }
        self.drain().await
    }

    /// The epoch's time.
    pub(super) fn now_ms(&self) -> u64 {
        self.notes.borrow().masters[self.index].began_ms
    }

    fn reach(&mut self, number: u64, place: Position) {
        self.lanes.skip_to(number);
        if self.places.len() == PLACES_MAX {
            self.places.pop_back();
        }
        self.places.push_back((number, place));
    }

    /// Begins a snapshot, without the keys of the last one.
    async fn begin_snapshot(&mut self) -> Result<(), String> {
        self.begin_epoch(None).await?;
        if !self.notes.borrow().owns_all {
            return Ok(());
        }
        let databases = self.notes.borrow().databases.clone();
        self.records += 1;
        self.flush(&databases, self.records).await;
        Ok(())
    }

    /// Begins an epoch, whose commands run after all earlier ones. `place`: the cluster has everything before it.
    async fn begin_epoch(&mut self, place: Option<Position>) -> Result<(), String> {
        self.drain().await?;
        let (epoch, began_ms, text) = {
            let mut notes = self.notes.borrow_mut();
            notes.epoch += 1;
            let (epoch, began_ms) = (notes.epoch, unix_ms() - CLOCKS_DIFFER_MS);
            let master = &mut notes.masters[self.index];
            (master.epoch, master.began_ms, master.place) = (epoch, began_ms, place);
            (epoch, began_ms, notes.next())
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
            Record::Skipped { what, why } => self.outcome.fail(format!("{what}: {why}")),
            Record::End => {}
        }
        Ok(())
    }

    /// Runs a command whose last write gets the number `top`.
    async fn run(&mut self, command: Command, top: u64) -> Result<Next, String> {
        match plan(command, unix_ms()) {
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
            Plan::Refused(why) => self.outcome.fail(why),
        }
        Ok(Next::Continue)
    }

    /// Empties databases in this master's slots.
    async fn flush(&self, databases: &[u8], number: u64) {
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
            self.outcome.fail(format!("{what}: {error}"));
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

//! Preserves the source's order within each slot: a slot belongs to one lane, and a lane has one request in flight.
//! Commands that arrive meanwhile are batched into the next request.
//!
//! A cross-slot command blocks the lanes of its slots while it runs. The other lanes continue.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;

use bytes::Bytes;
use keyspace::{ImportedCommands, import_transaction_args};
use redis_source::Command;
use resp::Value;
use tokio::sync::{Notify, mpsc, oneshot};

use super::plan::SlotCommand;
use super::target::{Target, command};
use crate::error::{Error, Result};

/// Requests in flight. More of them make fuller entries in the cluster's log, up to some ten.
const LANES: usize = 16;
/// Commands that wait for their lane. With values of 1 KiB, all lanes together hold some 64 MiB.
const WAITING_MAX: usize = 4_096;
/// A request ends after this many commands or bytes. A larger value goes alone.
const REQUEST_COMMANDS_MAX: usize = 1_024;
const REQUEST_BYTES_MAX: usize = 1 << 20;

/// Fails in every version.
const UNKNOWN_COMMAND: &str = "failed";

/// What waits in a lane.
enum Item {
    Command(SlotCommand),
    /// A barrier: the lane signals its arrival, and waits until the other end is dropped.
    Hold(oneshot::Sender<()>, oneshot::Receiver<()>),
}

/// An item with its number in the epoch.
struct Numbered {
    number: u64,
    item: Item,
}

/// Results that all lanes share.
#[derive(Default)]
pub(super) struct Outcome {
    /// Keys that existed and were kept.
    pub(super) kept: Cell<u64>,
    /// Why the import has to stop.
    pub(super) fatal: RefCell<Option<Error>>,
}

/// A command that returned an error.
pub(super) struct Failed {
    pub(super) number: u64,
    pub(super) command: Command,
    pub(super) error: String,
}

struct Lane {
    items: mpsc::Sender<Numbered>,
    progress: Rc<Progress>,
}

#[derive(Default)]
struct Progress {
    /// Items that are not done yet.
    missing: Cell<usize>,
    /// No item before this number is missing.
    first: Cell<u64>,
    changed: Notify,
}

/// All lanes of one source.
pub(super) struct Lanes {
    lanes: Vec<Lane>,
    sender: Sender,
    /// The last number that was given to a lane.
    last: Cell<u64>,
}

impl Lanes {
    /// Starts the lanes of an epoch, whose commands run at `now_ms`. Call it within a
    /// [`tokio::task::LocalSet`].
    pub(super) fn start(
        target: &Rc<Target>,
        outcome: &Rc<Outcome>,
        epoch: u64,
        now_ms: u64,
    ) -> Lanes {
        let sender = Sender {
            target: target.clone(),
            outcome: outcome.clone(),
            failed: Rc::default(),
            epoch,
            now_ms,
        };
        let lanes = (0..LANES).map(|_| {
            let (items, waiting) = mpsc::channel(WAITING_MAX);
            let progress = Rc::<Progress>::default();
            tokio::task::spawn_local(run(sender.clone(), progress.clone(), waiting));
            Lane { items, progress }
        });
        Lanes { lanes: lanes.collect(), sender, last: Cell::default() }
    }

    /// Adds a command. Numbers ascend. Waits while its lane is full.
    pub(super) async fn push(&self, number: u64, command: SlotCommand) {
        self.add(usize::from(command.slot) % LANES, number, Item::Command(command)).await;
    }

    /// Runs a command that combines these slots. It may use the numbers from `first` to `top`.
    pub(super) async fn combine(&self, slots: &[u16], command: Command, first: u64, top: u64) {
        let lanes: BTreeSet<usize> = slots.iter().map(|slot| usize::from(*slot) % LANES).collect();
        let (mut arrivals, mut holds) = (Vec::new(), Vec::new());
        for lane in lanes {
            let (arrived, arrival) = oneshot::channel();
            let (hold, released) = oneshot::channel();
            self.add(lane, first, Item::Hold(arrived, released)).await;
            arrivals.push(arrival);
            holds.push(hold);
        }
        let (sender, slots) = (self.sender.clone(), slots.iter().copied().collect());
        tokio::task::spawn_local(async move {
            for arrival in arrivals {
                if arrival.await.is_err() {
                    // Its lane has ended with a fatal error.
                    return;
                }
            }
            if let Err(why) = sender.combine(slots, command, (first, top)).await {
                *sender.outcome.fatal.borrow_mut() = Some(why);
            }
            drop(holds);
        });
    }

    async fn add(&self, lane: usize, number: u64, item: Item) {
        self.last.set(number);
        let Lane { items, progress } = &self.lanes[lane];
        if progress.missing.get() == 0 {
            progress.first.set(number);
        }
        progress.missing.set(progress.missing.get() + 1);
        // A lane ends only after it has recorded a fatal error.
        let _ = items.send(Numbered { number, item }).await;
    }

    /// Declares that all commands up to this number have been added.
    pub(super) fn skip_to(&self, number: u64) {
        self.last.set(number);
    }

    /// The number up to which all commands are stored.
    pub(super) fn stored(&self) -> u64 {
        let busy = self.lanes.iter().filter(|lane| lane.progress.missing.get() > 0);
        busy.map(|lane| lane.progress.first.get() - 1).min().unwrap_or(self.last.get())
    }

    /// The commands that have failed since the last call. Call it after [`Lanes::stored`], which counts them as stored.
    pub(super) fn take_failed(&self) -> Vec<Failed> {
        self.sender.failed.take()
    }

    /// Waits until all commands are stored, or a lane has failed for good.
    pub(super) async fn drain(&self) {
        for lane in &self.lanes {
            while lane.progress.missing.get() > 0 && self.sender.outcome.fatal.borrow().is_none() {
                lane.progress.changed.notified().await;
            }
        }
    }
}

/// Sends the commands of an epoch.
#[derive(Clone)]
struct Sender {
    target: Rc<Target>,
    outcome: Rc<Outcome>,
    /// No more than the lanes hold: the feed takes them before it adds others.
    failed: Rc<RefCell<Vec<Failed>>>,
    epoch: u64,
    now_ms: u64,
}

/// Commands of one slot and database, in order.
struct Group {
    slot: u16,
    database: u8,
    databases: Vec<u8>,
    commands: ImportedCommands,
    /// Their numbers and arguments, in case that they fail.
    labels: Vec<(u64, Command)>,
}

/// The task of one lane.
async fn run(sender: Sender, progress: Rc<Progress>, mut waiting: mpsc::Receiver<Numbered>) {
    let (mut received, mut batch) = (Vec::new(), Vec::new());
    while waiting.recv_many(&mut received, REQUEST_COMMANDS_MAX).await > 0 {
        let (last, count) = (received.last().map_or(0, |last| last.number), received.len());
        for Numbered { number, item } in received.drain(..) {
            let hold = match item {
                Item::Command(command) => {
                    batch.push((number, command));
                    continue;
                }
                Item::Hold(arrived, released) => (arrived, released),
            };
            sender.send_or_fail(&mut batch).await;
            let (arrived, released) = hold;
            let _ = arrived.send(());
            // An error says that the other end was dropped.
            let _ = released.await;
        }
        sender.send_or_fail(&mut batch).await;
        progress.changed.notify_one();
        if sender.outcome.fatal.borrow().is_some() {
            return;
        }
        progress.first.set(last + 1);
        progress.missing.set(progress.missing.get() - count);
    }
}

impl Sender {
    /// Sends commands, and records a fatal error.
    async fn send_or_fail(&self, batch: &mut Vec<(u64, SlotCommand)>) {
        if !batch.is_empty()
            && self.outcome.fatal.borrow().is_none()
            && let Err(why) = self.send(std::mem::take(batch)).await
        {
            *self.outcome.fatal.borrow_mut() = Some(why);
        }
    }

    /// Runs a command as a transaction. If the cluster cannot, because it is too large or the nodes are too old, it has
    /// failed, and its keys are copied.
    async fn combine(
        &self,
        slots: BTreeSet<u16>,
        source: Command,
        numbers: (u64, u64),
    ) -> Result<()> {
        let database = u8::try_from(source.database).expect("the plan has checked it");
        let words: Vec<&[u8]> = source.args.iter().map(|arg| &arg[..]).collect();
        let args = import_transaction_args((self.epoch, self.now_ms), numbers, &words);
        let error = match self.target.run(vec![command(database, args)]).await.as_deref() {
            Ok([Value::Error(error)]) | Err(Error::Refused(error)) => error.clone(),
            Ok(_) => return Ok(()),
            Err(other) => other.to_string(),
        };
        // The slots remember it for an importer that continues before this one has stored its notes.
        let mut failure = ImportedCommands::new(self.epoch, self.now_ms);
        failure.push(numbers.1, &[UNKNOWN_COMMAND]);
        let in_slot = |slot| command(database, failure.clone().into_args(slot, &[]));
        self.target.run(slots.into_iter().map(in_slot).collect()).await?;
        self.failed.borrow_mut().push(Failed { number: numbers.1, command: source, error });
        Ok(())
    }

    async fn send(&self, batch: Vec<(u64, SlotCommand)>) -> Result<()> {
        let (mut groups, mut bytes) = (Vec::new(), 0);
        // The last group of each slot. A slot's groups have ascending positions.
        let mut last_of_slot: HashMap<u16, usize> = HashMap::new();
        for (number, command) in batch {
            let size: usize = command.args.iter().map(Bytes::len).sum();
            if bytes > 0 && bytes + size > REQUEST_BYTES_MAX {
                self.request(std::mem::take(&mut groups)).await?;
                last_of_slot.clear();
                bytes = 0;
            }
            bytes += size;
            let SlotCommand { slot, database, databases, args } = command;
            let known = last_of_slot.get(&slot).copied();
            let index = known.filter(|index| groups[*index].database == database);
            let index = index.unwrap_or_else(|| {
                let commands = ImportedCommands::new(self.epoch, self.now_ms);
                let (databases, labels) = (Vec::new(), Vec::new());
                groups.push(Group { slot, database, databases, commands, labels });
                last_of_slot.insert(slot, groups.len() - 1);
                groups.len() - 1
            });
            let group = &mut groups[index];
            group.commands.push(number, &args);
            group.databases.extend(databases);
            group.labels.push((number, Command { database: database.into(), args }));
        }
        self.request(groups).await
    }

    async fn request(&self, groups: Vec<Group>) -> Result<()> {
        let mut labels = Vec::new();
        let commands = groups.into_iter().map(|group| {
            labels.push(group.labels);
            command(group.database, group.commands.into_args(group.slot, &group.databases))
        });
        let commands = commands.collect();
        for (reply, labels) in self.target.run(commands).await?.into_iter().zip(labels) {
            match reply {
                Value::Array(replies) => {
                    for (reply, label) in replies.into_iter().zip(labels) {
                        self.record(reply, label);
                    }
                }
                other => {
                    return Err(Error::Refused(format!("the cluster refuses commands: {other:?}")));
                }
            }
        }
        Ok(())
    }

    fn record(&self, reply: Value, (number, command): (u64, Command)) {
        match reply {
            Value::Error(text) if text.starts_with("BUSYKEY") => {
                self.outcome.kept.set(self.outcome.kept.get() + 1);
            }
            Value::Error(error) => self.failed.borrow_mut().push(Failed { number, command, error }),
            _ => {}
        }
    }
}

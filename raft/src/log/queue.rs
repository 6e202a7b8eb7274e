//! The queue in front of the writer, and what a thread does in the log's turn (`threads`).
//!
//! With [`Fsync::Always`] one thread takes everything that is queued, writes it, syncs once, and fires the
//! callbacks; what arrives meanwhile is the next batch. When nothing has to be synced, handing a batch to a
//! thread costs several times the write itself. So the caller writes a short append that fits into the
//! current file. Anything else (a vote, an entry that is long or must be synced anyway, a new file, a
//! growing file) goes to the thread, and so does everything after it until the thread has caught up.
//!
//! Lock order: queue, writer, group. Callbacks fire outside all of them.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::EntryPayload;
use openraft::storage::IOFlushed;
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::Notify;

use super::disk_wait::DiskWait;
use super::journal::Round;
use super::threads::{LogThreads, ending_turn};
use super::writer::{Item, LARGE_SYNC_BYTES, Op, Writer};
use super::{Files, Fsync, Groups, LogOptions, record, state};
use crate::disk::Disk;
use crate::level::NodeLevel;
use crate::types::TypeConfig;

/// An idle log keeps this fraction of a tail in memory.
const IDLE_TAIL_DIVISOR: usize = 16;
/// Back-pressure: senders of appends wait while more than this is queued, since a disk slower than the
/// network must not fill the memory. Sixteen batches of the largest size that a message normally has.
const QUEUE_BYTES_MAX: usize = 16 << 20;

/// The caller never writes more than this itself, which takes less than a millisecond: it may be openraft's
/// main task, which sends and answers heartbeats.
const INLINE_BYTES_MAX: usize = 1 << 20;

/// What a log's handles and its thread share.
pub(super) struct Shared {
    pub(super) options: LogOptions,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) files: Files,
    pub(super) groups: Groups,
    pub(super) disk_wait: Arc<DiskWait>,
    pub(super) durable_end: Arc<Mutex<super::LogEnd>>,
    queue: Mutex<Queue>,
    /// `None`: callers write, or a simulation's task.
    pub(super) threads: Option<LogThreads>,
    /// The journal needs a feature level.
    pub(super) level: OnceLock<Arc<NodeLevel>>,
    /// The id of the journal to which it is linked, or 0. A copy of the writer's, which may be locked for long.
    linked: AtomicU64,
    /// Notified when a closed log's last turn has ended.
    unscheduled: Condvar,
    /// Wakes the task that replaces the thread in simulations.
    #[cfg(feature = "sim")]
    task_wake: Notify,
    /// Wakes the senders that wait for room.
    room: Notify,
    writer: Mutex<Writer>,
    poison: OnceLock<Poison>,
}

#[derive(Default)]
struct Queue {
    items: VecDeque<Item>,
    bytes: usize,
    /// Something is queued that must not wait for a tick.
    urgent: bool,
    /// The thread is writing; new requests must queue up behind it.
    busy: bool,
    /// The thread is syncing while callers write. If it were woken now, appends would have to wait for it.
    syncing: bool,
    /// It needs no ticks, because there was nothing left to do at the last one.
    dormant: bool,
    is_tick_due: bool,
    /// It has a turn, or waits for one.
    is_scheduled: bool,
    closed: bool,
}

/// The first failure; nothing is written after it.
#[derive(Clone, Debug)]
struct Poison {
    kind: io::ErrorKind,
    text: String,
}

impl Poison {
    fn error(&self) -> io::Error {
        io::Error::new(self.kind, self.text.clone())
    }
}

impl Shared {
    pub(super) fn new(
        writer: Writer,
        disk: Arc<dyn Disk>,
        disk_wait: Arc<DiskWait>,
        files: Files,
        groups: Groups,
        options: LogOptions,
        threads: Option<LogThreads>,
    ) -> Self {
        Self {
            options,
            disk,
            files,
            groups,
            disk_wait,
            queue: Mutex::default(),
            threads,
            level: OnceLock::new(),
            linked: AtomicU64::new(0),
            unscheduled: Condvar::new(),
            #[cfg(feature = "sim")]
            task_wake: Notify::new(),
            room: Notify::new(),
            durable_end: Arc::clone(&writer.durable_end),
            writer: Mutex::new(writer),
            poison: OnceLock::new(),
        }
    }

    /// The failure that ended the log, if there was one.
    pub(super) fn failure(&self) -> Option<io::Error> {
        self.poison.get().map(Poison::error)
    }

    /// Waits until more may be queued, or the log has failed, which the next append reports.
    pub(super) async fn wait_for_room(&self) {
        while !self.has_room() {
            let mut notified = std::pin::pin!(self.room.notified());
            // Registered before looking again, so that a wake-up in between is not lost.
            notified.as_mut().enable();
            if self.has_room() {
                break;
            }
            notified.await;
        }
    }

    fn has_room(&self) -> bool {
        self.is_poisoned() || self.queue.lock().bytes <= QUEUE_BYTES_MAX
    }

    /// Queues a request, and makes sure that it is written. After an error the request was not accepted,
    /// and its callback is dropped.
    pub(super) fn submit(self: &Arc<Self>, item: Item) -> io::Result<()> {
        let mut queue = self.queue.lock();
        if queue.closed {
            return Err(io::Error::other("the log was closed"));
        }
        if let Some(error) = self.failure() {
            return Err(error);
        }
        let bytes = item_bytes(&item);
        queue.bytes += bytes;
        // The commit index is not worth a write of its own.
        let can_wait = matches!(item.op, Op::Committed(_));
        let is_only_written = matches!(item.op, Op::Append(_)) && !self.must_sync(&item);
        let is_short = queue.bytes <= INLINE_BYTES_MAX;
        queue.items.push_back(item);
        if can_wait {
            queue.dormant = false;
        } else if !self.options.thread {
            let items = take(&mut queue);
            drop(queue);
            self.work(items);
        } else if is_only_written && is_short && !queue.busy && !queue.urgent {
            queue.dormant = false;
            let mut writer = self.writer.lock();
            if writer.fits(queue.bytes as u64) {
                let items = take(&mut queue);
                let finish = self.write(&mut writer, items, false);
                let is_sync_due = !queue.syncing && writer.is_sync_due();
                drop(writer);
                match is_sync_due {
                    true => self.request_thread(queue),
                    false => drop(queue),
                }
                finish.fire();
            } else {
                drop(writer);
                self.request_thread(queue);
            }
        } else {
            self.request_thread(queue);
        }
        Ok(())
    }

    /// Writes postponed records, and syncs if [`Fsync`] asks for it; called every second.
    pub(super) fn tick(&self) {
        let mut queue = self.queue.lock();
        queue.busy = true;
        let items = take(&mut queue);
        drop(queue);
        self.work(items);
        // From here on appends may be written by their callers again, during the sync too.
        self.queue.lock().busy = false;
        if self.options.fsync == Fsync::EverySec {
            self.sync_unlocked();
        }
        self.unless_poisoned(Writer::mark);
    }

    /// Accepts nothing more, and writes and syncs what is queued.
    pub(super) fn close(&self) {
        let mut queue = self.queue.lock();
        if std::mem::replace(&mut queue.closed, true) {
            return;
        }
        #[cfg(feature = "sim")]
        {
            self.task_wake.notify_one();
            match self.threads.as_ref().and_then(LogThreads::simulated_disk) {
                Some(disk) if disk.has_stopped() => return,
                // No task runs while this thread waits. They skip the turns of a closed log.
                Some(_) => queue.is_scheduled = false,
                None => {}
            }
        }
        self.unscheduled.wait_while(&mut queue, |queue| queue.is_scheduled);
        drop(queue);
        if self.options.thread && self.threads.is_none() {
            // A simulated process dies.
            return;
        }
        self.tick();
        self.unless_poisoned(Writer::finish);
        self.threads.as_ref().inspect(|threads| threads.remove(self));
    }

    fn unless_poisoned(&self, work: impl FnOnce(&mut Writer) -> io::Result<()>) {
        if !self.is_poisoned() {
            let done = work(&mut self.writer.lock());
            done.unwrap_or_else(|error| self.fail(error));
        }
    }

    fn request_thread(self: &Arc<Self>, mut queue: MutexGuard<'_, Queue>) {
        let was_urgent = std::mem::replace(&mut queue.urgent, true);
        queue.dormant = false;
        #[cfg(feature = "sim")]
        if !was_urgent && !queue.busy {
            self.task_wake.notify_one();
        }
        if !was_urgent {
            self.schedule(queue);
        }
    }

    /// Has a thread look for files to reclaim. Blocks while the log is written.
    pub(super) fn request_reclaim(self: &Arc<Self>) {
        self.writer.lock().reclaim_due = true;
        self.request_thread(self.queue.lock());
    }

    /// Called every second.
    pub(super) fn request_tick(self: &Arc<Self>) {
        let mut queue = self.queue.lock();
        if !queue.dormant {
            queue.is_tick_due = true;
            self.schedule(queue);
        }
    }

    fn schedule(self: &Arc<Self>, mut queue: MutexGuard<'_, Queue>) {
        let Some(threads) = self.threads.as_ref().filter(|_| !queue.closed) else { return };
        if !std::mem::replace(&mut queue.is_scheduled, true) {
            drop(queue);
            threads.schedule(Arc::clone(self), self.linked());
        }
    }

    fn linked(&self) -> Option<u64> {
        Some(self.linked.load(Ordering::SeqCst)).filter(|id| *id != 0)
    }

    /// A turn with a thread to itself.
    pub(super) fn turn(self: &Arc<Self>) {
        let mut queue = self.queue.lock();
        let is_tick_due = std::mem::take(&mut queue.is_tick_due);
        self.disk_wait.allow_for(queue.bytes as u64);
        if queue.urgent {
            queue.busy = true;
            let items = take(&mut queue);
            drop(queue);
            self.work(items);
            if self.writer.lock().is_sync_due() {
                // Appends may be written by their callers meanwhile.
                let set_syncing = |yes: bool| {
                    let mut queue = self.queue.lock();
                    (queue.busy, queue.syncing) = (!yes, yes);
                };
                set_syncing(true);
                self.sync_unlocked();
                set_syncing(false);
            }
        } else {
            drop(queue);
        }
        if is_tick_due {
            self.tick();
        }
        self.link_to_journal();
        self.end_turn(is_tick_due);
    }

    fn link_to_journal(&self) {
        let may_link = self.options.fsync == Fsync::Always
            && self.level.get().is_some_and(|level| level.get() >= base::level::INCARNATIONS);
        let threads = self.threads.as_ref().filter(|_| may_link);
        let journal = threads.and_then(LogThreads::shared_journal);
        if let Some(id) = journal.filter(|id| Some(*id) != self.linked()) {
            self.unless_poisoned(|writer| {
                writer.link(id).inspect(|()| self.linked.store(id, Ordering::SeqCst))
            });
        }
    }

    fn end_turn(self: &Arc<Self>, has_ticked: bool) {
        self.disk_wait.end();
        let mut queue = self.queue.lock();
        (queue.busy, queue.is_scheduled) = (false, false);
        if queue.closed {
            self.unscheduled.notify_all();
        } else if queue.urgent || queue.is_tick_due {
            ending_turn(|| self.schedule(queue));
        } else if has_ticked {
            queue.dormant = self.is_idle(&queue) || self.is_poisoned();
            if queue.dormant {
                drop(queue);
                self.trim_tails();
            }
        }
    }

    /// Frees most of the entries in memory, when nothing is written any more.
    fn trim_tails(&self) {
        let mut evicted = Vec::new();
        for group in self.groups.lock().values() {
            group.inner.lock().evict(self.options.tail_bytes_max / IDLE_TAIL_DIVISOR, &mut evicted);
        }
    }

    /// Begins a turn within a round: writes what is queued, and adds it to the journal. `None`: that may take long, so
    /// the log needs a thread to itself.
    pub(super) fn stage<'a>(self: &'a Arc<Self>, round: &mut Round<'_>) -> Option<StagedTurn<'a>> {
        let mut queue = self.queue.lock();
        let (bytes, mut writer) = (queue.bytes as u64, self.writer.lock());
        if bytes >= LARGE_SYNC_BYTES || !writer.is_ready_for_patch(bytes) || self.is_poisoned() {
            return None;
        }
        queue.busy = true;
        let (is_tick_due, mut items) = (std::mem::take(&mut queue.is_tick_due), take(&mut queue));
        drop(queue);
        let must_sync = items.iter().any(|item| self.must_sync(item));
        let written = writer.put_all(&mut items);
        let is_patched = written.is_ok() && must_sync && writer.add_patch(round);
        let log = self;
        Some(StagedTurn { log, writer, items, written, must_sync, is_patched, is_tick_due })
    }

    /// Syncs the file in which the journal's patches belong, while later ones are added.
    pub(super) fn sync_if_linked(&self) {
        if self.linked().is_some() {
            let file = self.writer.lock().file();
            file.sync_data().unwrap_or_else(|error| self.fail(error));
        }
    }

    /// Writes requests, syncs if one of them asks for it, and answers.
    fn work(&self, items: VecDeque<Item>) {
        let sync = items.iter().any(|item| self.must_sync(item));
        let mut writer = self.writer.lock();
        let finish = self.write(&mut writer, items, sync);
        drop(writer);
        // Before files are reclaimed, for which no caller waits.
        finish.fire();
        self.room.notify_waiters();
        self.unless_poisoned(Writer::reclaim_files);
    }

    /// Whether a request is answered only when it is on the disk.
    fn must_sync(&self, item: &Item) -> bool {
        let fsync = self.options.fsync;
        match &item.op {
            // A snapshot may replace what was truncated. If that reappeared after a power cut, it would
            // follow the snapshot.
            Op::Vote(_) | Op::Truncate(_) | Op::Probe => true,
            Op::Append(_) if fsync == Fsync::Always => true,
            Op::Append(entries) => entries.iter().any(|entry| match &entry.payload {
                EntryPayload::Normal(payload) => fsync.covers(item.group.id, &payload.0),
                // A replica that forgot that others joined could elect itself without them.
                EntryPayload::Membership(_) => true,
                EntryPayload::Blank => fsync.covers(item.group.id, b""),
            }),
            Op::Committed(_) | Op::Purge(_) => false,
        }
    }

    fn write(&self, writer: &mut Writer, mut items: VecDeque<Item>, sync: bool) -> Finish {
        let result = match self.failure() {
            Some(error) => Err(error),
            None => writer.process(&mut items, sync),
        };
        self.callbacks(writer, items, result)
    }

    /// `items` are those that an error has left unwritten.
    fn callbacks(
        &self,
        writer: &mut Writer,
        items: VecDeque<Item>,
        result: io::Result<()>,
    ) -> Finish {
        let done = writer.take_done();
        let mut failed = Vec::new();
        if let Err(error) = result {
            failed = writer.take_failed();
            failed.extend(items.into_iter().filter_map(|item| item.done));
            self.fail(error);
        }
        Finish { done, failed, failure: self.poison.get().cloned() }
    }

    /// Syncs without the writer's lock, so that appends are written meanwhile.
    fn sync_unlocked(&self) {
        let point = self.writer.lock().sync_point().filter(|_| !self.is_poisoned());
        let Some(point) = point else { return };
        match point.file.sync_data() {
            Ok(()) => self.writer.lock().synced(&point),
            Err(error) => self.fail(error),
        }
    }

    fn fail(&self, error: io::Error) {
        let poison = Poison { kind: error.kind(), text: error.to_string() };
        if self.poison.set(poison).is_ok() {
            tracing::error!(%error, "the log failed and accepts nothing until a restart");
        }
        if let Some((journal, id)) =
            self.threads.as_ref().and_then(LogThreads::journal).zip(self.linked())
        {
            // Only the journal may have what this log has acknowledged.
            journal.abandon(id, &error);
        }
        self.room.notify_waiters();
    }

    fn is_poisoned(&self) -> bool {
        self.poison.get().is_some()
    }

    /// Whether a tick would have nothing to do.
    fn is_idle(&self, queue: &Queue) -> bool {
        let sync = self.options.fsync == Fsync::EverySec;
        queue.items.is_empty() && !self.writer.lock().has_leftovers(sync)
    }
}

/// Callbacks to be fired outside of all locks.
struct Finish {
    done: Vec<IOFlushed<TypeConfig>>,
    failed: Vec<IOFlushed<TypeConfig>>,
    failure: Option<Poison>,
}

impl Finish {
    fn fire(self) {
        for callback in self.done {
            callback.io_completed(Ok(()));
        }
        for callback in self.failed {
            let poison = self.failure.as_ref().expect("callbacks fail for a reason");
            callback.io_completed(Err(poison.error()));
        }
    }
}

/// A log's turn within a round, between its write and the journal's sync.
pub(super) struct StagedTurn<'a> {
    log: &'a Arc<Shared>,
    writer: MutexGuard<'a, Writer>,
    items: VecDeque<Item>,
    written: io::Result<()>,
    must_sync: bool,
    is_patched: bool,
    is_tick_due: bool,
}

impl StagedTurn<'_> {
    /// Answers the requests. `is_durable`: the journal has the round's patches, which `took` so long.
    pub(super) fn finish(self, is_durable: bool, took: Duration) {
        let StagedTurn { log, mut writer, items, mut written, is_tick_due, .. } = self;
        if self.is_patched && is_durable {
            writer.patched();
            log.disk_wait.add_sample(took);
        } else if self.must_sync {
            log.disk_wait.begin_turn();
            written = written.and_then(|()| writer.sync());
        }
        if written.is_ok() {
            writer.complete();
        }
        let finish = log.callbacks(&mut writer, items, written);
        drop(writer);
        finish.fire();
        log.room.notify_waiters();
        if is_tick_due {
            log.unless_poisoned(Writer::mark);
        }
        log.end_turn(is_tick_due);
    }
}

/// A simulated turn waits first, and then writes in an instant. It must leave out what was queued while it waited.
#[cfg(feature = "sim")]
impl Shared {
    /// The number of queued requests, and whether any needs a sync.
    pub(super) fn queued(&self) -> (usize, bool) {
        let queue = self.queue.lock();
        (queue.items.len(), queue.items.iter().any(|item| self.must_sync(item)))
    }

    /// Removes all but the first requests, to be submitted again. `None`: the log was closed.
    pub(super) fn take_after(&self, count: usize) -> Option<VecDeque<Item>> {
        let mut queue = Some(self.queue.lock()).filter(|queue| !queue.closed)?;
        let count = count.min(queue.items.len());
        let later = queue.items.split_off(count);
        queue.bytes -= later.iter().map(item_bytes).sum::<usize>();
        Some(later)
    }
}

/// Does what the thread does, in the time that the simulated disk takes for it.
#[cfg(feature = "sim")]
pub(super) async fn run_as_task(shared: Arc<Shared>, disk: crate::SimDisk) {
    let mut ticks = tokio::time::interval(super::TICK);
    loop {
        tokio::select! {
            biased;
            () = shared.task_wake.notified() => {}
            _ = ticks.tick() => {
                shared.disk_wait.begin_turn();
                disk.wait_while(crate::Hang::Timed).await;
                shared.tick();
                shared.disk_wait.end();
                continue;
            }
        }
        loop {
            let items = {
                let mut queue = shared.queue.lock();
                if queue.closed {
                    return;
                }
                queue.busy = queue.urgent;
                if !queue.urgent {
                    break;
                }
                take(&mut queue)
            };
            disk.wait_while(crate::Hang::Untimed).await;
            shared.disk_wait.begin_turn();
            tokio::time::sleep(disk.sync_time()).await;
            disk.wait_while(crate::Hang::Timed).await;
            shared.work(items);
            shared.disk_wait.end();
        }
    }
}

fn take(queue: &mut Queue) -> VecDeque<Item> {
    queue.urgent = false;
    queue.bytes = 0;
    std::mem::take(&mut queue.items)
}

/// About what a request takes in memory and on the disk.
fn item_bytes(item: &Item) -> usize {
    match &item.op {
        Op::Append(entries) => entries.iter().map(state::memory_bytes).sum(),
        Op::Vote(_) | Op::Committed(_) | Op::Truncate(_) | Op::Purge(_) | Op::Probe => {
            record::HEADER_BYTES
        }
    }
}

//! The queue in front of the writer, and the thread that writes.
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
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use openraft::EntryPayload;
use openraft::storage::IOFlushed;
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::Notify;

use super::disk_wait::DiskWait;
use super::writer::{Item, Op, Writer};
use super::{Files, Fsync, Groups, LogOptions, TICK, record, state};
use crate::disk::Disk;
use crate::types::TypeConfig;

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
    pub(super) disk_wait: DiskWait,
    pub(super) durable_end: Arc<Mutex<super::LogEnd>>,
    queue: Mutex<Queue>,
    /// Wakes the thread.
    wake: Condvar,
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
    /// The thread sleeps without a timeout, because there was nothing left to do at a tick.
    dormant: bool,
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
        files: Files,
        groups: Groups,
        options: LogOptions,
    ) -> Self {
        Self {
            options,
            disk,
            files,
            groups,
            disk_wait: DiskWait::default(),
            queue: Mutex::default(),
            wake: Condvar::new(),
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
    pub(super) fn submit(&self, item: Item) -> io::Result<()> {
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
            self.wake_if_dormant(&mut queue);
        } else if !self.options.thread {
            let items = take(&mut queue);
            drop(queue);
            self.work(items);
        } else if is_only_written && is_short && !queue.busy && !queue.urgent {
            self.wake_if_dormant(&mut queue);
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
        if !self.is_poisoned() {
            let marked = self.writer.lock().mark();
            if let Err(error) = marked {
                self.fail(error);
            }
        }
    }

    /// Accepts nothing more, and writes and syncs what is queued.
    pub(super) fn close(&self) {
        let mut queue = self.queue.lock();
        queue.closed = true;
        self.wake_writer();
        drop(queue);
        if !self.options.thread {
            self.finish();
        }
    }

    fn finish(&self) {
        self.tick();
        if !self.is_poisoned() {
            let synced = self.writer.lock().sync();
            if let Err(error) = synced {
                self.fail(error);
            }
        }
    }

    fn request_thread(&self, mut queue: MutexGuard<'_, Queue>) {
        let was_urgent = std::mem::replace(&mut queue.urgent, true);
        if !was_urgent && !queue.busy {
            queue.dormant = false;
            // Unlock first. Otherwise parking_lot hands the mutex to the sleeping thread, and the next request spins
            // until that thread runs.
            drop(queue);
            self.wake_writer();
        }
    }

    /// Makes sure that there will be a tick.
    fn wake_if_dormant(&self, queue: &mut Queue) {
        if std::mem::take(&mut queue.dormant) {
            self.wake_writer();
        }
    }

    fn wake_writer(&self) {
        self.wake.notify_one();
        #[cfg(feature = "sim")]
        self.task_wake.notify_one();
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
        if !self.is_poisoned() {
            let reclaimed = self.writer.lock().reclaim_files();
            if let Err(error) = reclaimed {
                self.fail(error);
            }
        }
    }

    /// Whether a request is answered only when it is on the disk.
    fn must_sync(&self, item: &Item) -> bool {
        let fsync = self.options.fsync;
        match &item.op {
            // A snapshot may replace what was truncated. If that reappeared after a power cut, it would
            // follow the snapshot.
            Op::Vote(_) | Op::Truncate(_) => true,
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

/// Starts the thread that writes.
pub(super) fn spawn(shared: &Arc<Shared>) -> io::Result<std::thread::JoinHandle<()>> {
    let shared = Arc::clone(shared);
    std::thread::Builder::new().name("log".to_owned()).spawn(move || run(&shared))
}

fn run(shared: &Shared) {
    let mut next_tick = Instant::now() + TICK;
    loop {
        let mut queue = shared.queue.lock();
        queue.busy = false;
        while !queue.urgent && !queue.closed {
            if queue.dormant {
                shared.wake.wait(&mut queue);
                next_tick = Instant::now() + TICK;
            } else if shared.wake.wait_until(&mut queue, next_tick).timed_out() {
                break;
            }
        }
        if queue.closed {
            drop(queue);
            return shared.finish();
        }
        if queue.urgent {
            queue.busy = true;
            let _waiting = shared.disk_wait.begin(queue.bytes);
            let items = take(&mut queue);
            drop(queue);
            shared.work(items);
            if shared.writer.lock().is_sync_due() {
                // Appends may be written by their callers meanwhile.
                let set_syncing = |yes: bool| {
                    let mut queue = shared.queue.lock();
                    (queue.busy, queue.syncing) = (!yes, yes);
                };
                set_syncing(true);
                shared.sync_unlocked();
                set_syncing(false);
            }
        } else {
            drop(queue);
        }
        let now = Instant::now();
        if now >= next_tick {
            next_tick = now + TICK;
            let waiting = shared.disk_wait.begin(0);
            shared.tick();
            drop(waiting);
            let mut queue = shared.queue.lock();
            queue.dormant = !queue.urgent && (shared.is_idle(&queue) || shared.is_poisoned());
        }
    }
}

/// Does what the thread does, in the time that the simulated disk takes for it.
#[cfg(feature = "sim")]
pub(super) async fn run_as_task(shared: Arc<Shared>, disk: crate::SimDisk) {
    let mut ticks = tokio::time::interval(TICK);
    loop {
        tokio::select! {
            biased;
            () = shared.task_wake.notified() => {}
            _ = ticks.tick() => {
                let _waiting = shared.disk_wait.begin(0);
                disk.wait_while(crate::Hang::Timed).await;
                shared.tick();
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
            let _waiting = shared.disk_wait.begin(0);
            tokio::time::sleep(disk.sync_time()).await;
            disk.wait_while(crate::Hang::Timed).await;
            shared.work(items);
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
        Op::Vote(_) | Op::Committed(_) | Op::Truncate(_) | Op::Purge(_) => record::HEADER_BYTES,
    }
}

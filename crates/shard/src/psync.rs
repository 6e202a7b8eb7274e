//! The command stream for servers that follow this replica by PSYNC: a Redis, a Valkey, or a tool.
//!
//! While there are such servers, apply appends what repeats each entry elsewhere. Positions in the
//! stream are counted in bytes, as Redis' offsets are. The backlog has its last part, from which a
//! server continues after a lost connection, or gets what was written during its full copy.
//!
//! Invariants: without followers, apply checks one flag for an entry. It never waits for a follower:
//! one that is too far behind loses its place, and starts again with a full copy. A stream ends when
//! its data change in another way than by entries, or when a large value would have to be written that no connected
//! follower can take. The next stream has another id.
//!
//! Leaves out: sockets, and writing the full copy.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use keyspace::{CommandStream, Keyspace, Needs, Pin};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::client_events::TrackingProgress;

/// What is kept for servers that connect again, as Redis' `repl-backlog-size` would be: some seconds
/// of a busy shard.
const BACKLOG_BYTES: u64 = 16 * 1024 * 1024;
/// How long the stream continues after its last follower has left, so that it can come back.
pub const BACKLOG_KEPT: Duration = Duration::from_secs(60);
/// After this silence followers get a PING, so that they know that the connection works.
pub const PING_INTERVAL: Duration = Duration::from_secs(10);
/// Interval at which the start of a stream checks whether apply has finished an entry.
const APPLY_POLL: Duration = Duration::from_millis(1);

/// See the module's documentation.
#[derive(Default)]
pub struct PsyncFeed {
    /// Whether apply appends.
    is_on: AtomicBool,
    /// Locked by apply during each entry, and by a snapshot, which therefore has a position.
    entry: Mutex<CommandStream>,
    backlog: Mutex<Backlog>,
    /// How many bytes are kept for slow followers (`client-output-buffer-limit replica`); 0: all.
    bytes_max: AtomicU64,
    /// Notified when the backlog has grown or ended.
    changed: Notify,
}

#[derive(Default)]
struct Backlog {
    /// The stream's id; empty if there is none.
    id: String,
    /// The positions of its first byte that is kept, and after its last.
    start: u64,
    end: u64,
    /// Each with the position of its first byte.
    parts: VecDeque<(u64, Bytes)>,
    /// By the ids of their clients.
    followers: BTreeMap<u64, Follower>,
    last_append: Option<Instant>,
    /// The positions after the last commands that need more than Redis 7.0.
    field_expiries: u64,
    modules: u64,
    /// How many streams have ended.
    ends: u64,
    /// What the entry needed at which the last one ended.
    ended_by: Needs,
}

/// How far a server has followed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Follower {
    /// The position up to which it has got the stream.
    pub sent: u64,
    /// The position up to which it says that it has executed the stream (REPLCONF ACK).
    pub executed: u64,
    /// What its program knows.
    pub can: Needs,
}

/// Where a server is in a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PsyncPosition {
    /// The stream's id.
    pub id: String,
    /// Bytes of it that the server has.
    pub offset: u64,
}

/// Why a server cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PsyncLost {
    /// The stream has ended.
    Ended,
    /// It was too slow, and the next bytes are no longer kept.
    TooSlow,
    /// The next commands need a newer program.
    TooOld,
}

impl PsyncFeed {
    /// Called by apply before an entry's commands; `None` if nobody follows.
    #[inline]
    pub fn begin_entry(&self) -> Option<MutexGuard<'_, CommandStream>> {
        // Sequentially consistent with the progress that `snapshot` waits for.
        self.is_on.load(Ordering::SeqCst).then(|| self.lock_entry())
    }

    fn lock_entry(&self) -> MutexGuard<'_, CommandStream> {
        let mut entry = self.entry.lock();
        let followers = &self.backlog.lock().followers;
        entry.is_unattended = followers.is_empty();
        entry.unknown = Needs {
            field_expiries: !followers.values().any(|follower| follower.can.field_expiries),
            modules: !followers.values().any(|follower| follower.can.modules),
        };
        entry
    }

    /// Called before the data change in another way than by commands: ends the stream. No snapshot is taken
    /// before the result is dropped.
    pub fn begin_replacing(&self) -> MutexGuard<'_, CommandStream> {
        let entry = self.entry.lock();
        self.end(Needs::default());
        entry
    }

    /// Sets how many bytes are kept for slow followers; 0: all.
    pub fn set_bytes_max(&self, bytes_max: u64) {
        self.bytes_max.store(bytes_max, Ordering::Relaxed);
    }

    /// Appends an entry's commands.
    pub fn end_entry(&self, mut entry: MutexGuard<'_, CommandStream>) {
        let needs = std::mem::take(&mut entry.needs);
        if std::mem::take(&mut entry.is_broken) {
            entry.bytes = BytesMut::new();
            self.end(needs);
            return;
        }
        let bytes = std::mem::take(&mut entry.bytes);
        // Still under the entry's lock, which gives snapshots their positions.
        self.append(bytes, needs);
    }

    fn append(&self, bytes: BytesMut, needs: Needs) {
        let mut backlog = self.backlog.lock();
        if bytes.is_empty() || backlog.id.is_empty() {
            return;
        }
        let start = backlog.end;
        backlog.end += bytes.len() as u64;
        backlog.last_append = Some(Instant::now());
        backlog.parts.push_back((start, bytes.freeze()));
        if needs.field_expiries {
            backlog.field_expiries = backlog.end;
        }
        if needs.modules {
            backlog.modules = backlog.end;
        }
        let bytes_max = self.bytes_max.load(Ordering::Relaxed);
        backlog.trim(if bytes_max == 0 { u64::MAX } else { bytes_max });
        drop(backlog);
        self.changed.notify_waiters();
    }

    fn end(&self, ended_by: Needs) {
        let mut backlog = self.backlog.lock();
        self.is_on.store(false, Ordering::SeqCst);
        let (followers, ends) = (std::mem::take(&mut backlog.followers), backlog.ends + 1);
        *backlog = Backlog { followers, ends, ended_by, ..Backlog::default() };
        drop(backlog);
        self.changed.notify_waiters();
    }

    /// Takes a snapshot and its position in the stream. If there is no stream, one with `new_id` begins.
    /// The client with this id gets a place.
    pub async fn snapshot(
        &self,
        keyspace: &Arc<Keyspace>,
        progress: &TrackingProgress,
        (client, can, new_id): (u64, Needs, String),
    ) -> (Pin, PsyncPosition) {
        loop {
            let ends = self.turn_on(client, can);
            // An entry that is being applied may not have seen that.
            let begun = progress.reached_index();
            while progress.applied() < begun {
                tokio::time::sleep(APPLY_POLL).await;
            }
            let mut entry = loop {
                // Apply may hold it for long, and this thread has other clients.
                if let Some(entry) = self.entry.try_lock() {
                    break entry;
                }
                tokio::time::sleep(APPLY_POLL).await;
            };
            entry.forget_database();
            let pin = keyspace.pin(None);
            let mut backlog = self.backlog.lock();
            // Otherwise the stream has ended meanwhile, and apply no longer appends.
            if backlog.ends == ends {
                if backlog.id.is_empty() {
                    backlog.id = new_id;
                }
                let position = PsyncPosition { id: backlog.id.clone(), offset: backlog.end };
                backlog.place(client, position.offset, can);
                return (pin, position);
            }
        }
    }

    /// Makes apply append for a follower. Returns how many streams have ended.
    fn turn_on(&self, client: u64, can: Needs) -> u64 {
        let mut backlog = self.backlog.lock();
        let end = backlog.end;
        backlog.place(client, end, can);
        self.is_on.store(true, Ordering::SeqCst);
        backlog.ends
    }

    /// Gives a server that can do this much its place back, if the stream still has what follows.
    pub fn resume(&self, client: u64, position: &PsyncPosition, can: Needs) -> bool {
        let mut backlog = self.backlog.lock();
        let is_kept = !backlog.id.is_empty()
            && position.offset <= backlog.end
            && backlog.lost(position, can).is_none();
        if is_kept {
            backlog.place(client, position.offset, can);
        }
        is_kept
    }

    /// The next part of the stream for a follower that can do this much; empty if there is none yet.
    pub fn next(
        &self,
        client: u64,
        position: &mut PsyncPosition,
        can: Needs,
    ) -> Result<Bytes, PsyncLost> {
        let mut backlog = self.backlog.lock();
        if let Some(lost) = backlog.lost(position, can) {
            return Err(lost);
        }
        let part = backlog.part_at(position.offset);
        position.offset += part.len() as u64;
        backlog.place(client, position.offset, can);
        Ok(part)
    }

    /// Resolves when the backlog may have more than `position`.
    pub async fn grown(&self, position: &PsyncPosition) {
        let mut changed = std::pin::pin!(self.changed.notified());
        changed.as_mut().enable();
        let has_changed = {
            let backlog = self.backlog.lock();
            backlog.id != position.id || backlog.end > position.offset
        };
        if !has_changed {
            changed.await;
        }
    }

    /// Sends all followers a PING if the stream was silent.
    pub fn ping(&self) {
        let is_silent = |at: Instant| at.elapsed() >= PING_INTERVAL;
        // Apply holds the lock: there will be something else to send.
        let Some(_entry) = self.entry.try_lock() else { return };
        let last_append = self.backlog.lock().last_append;
        if last_append.is_none_or(is_silent) {
            self.append(BytesMut::from(&b"*1\r\n$4\r\nPING\r\n"[..]), Needs::default());
        }
    }

    /// A follower has executed the stream up to this position.
    pub fn executed(&self, client: u64, offset: u64) {
        if let Some(follower) = self.backlog.lock().followers.get_mut(&client) {
            follower.executed = offset;
        }
    }

    /// Why a follower at this position cannot continue, if so.
    pub fn lost(&self, position: &PsyncPosition, can: Needs) -> Option<PsyncLost> {
        self.backlog.lock().lost(position, can)
    }

    /// Ends a follower's place. Returns whether it was the last one.
    pub fn leave(&self, client: u64) -> bool {
        let mut backlog = self.backlog.lock();
        backlog.followers.remove(&client);
        backlog.followers.is_empty()
    }

    /// Ends the stream unless somebody follows.
    pub fn end_unused(&self) {
        if self.backlog.lock().followers.is_empty() {
            self.end(Needs::default());
        }
    }

    /// The end of the stream, and the followers' clients with their positions.
    pub fn followers(&self) -> (u64, BTreeMap<u64, Follower>) {
        let backlog = self.backlog.lock();
        (backlog.end, backlog.followers.clone())
    }
}

impl Backlog {
    fn lost(&self, position: &PsyncPosition, can: Needs) -> Option<PsyncLost> {
        let is_needed = |end: u64| position.offset < end;
        let needs_more = (is_needed(self.field_expiries) && !can.field_expiries)
            || (is_needed(self.modules) && !can.modules);
        match () {
            () if self.id != position.id && self.ended_by.overlaps(can.complement()) => {
                Some(PsyncLost::TooOld)
            }
            () if self.id != position.id => Some(PsyncLost::Ended),
            () if is_needed(self.start) => Some(PsyncLost::TooSlow),
            () => needs_more.then_some(PsyncLost::TooOld),
        }
    }

    fn place(&mut self, client: u64, sent: u64, can: Needs) {
        let follower = self.followers.entry(client).or_default();
        (follower.sent, follower.can) = (sent, can);
    }

    /// Frees what neither a follower nor one that may come back needs.
    fn trim(&mut self, limit: u64) {
        let slowest = self.followers.values().map(|one| one.sent).min().unwrap_or(self.end);
        let needed = slowest.min(self.end.saturating_sub(BACKLOG_BYTES));
        let kept_from = needed.max(self.end.saturating_sub(limit));
        while let Some((_, first)) = self.parts.front()
            && self.start + first.len() as u64 <= kept_from
        {
            self.start += first.len() as u64;
            self.parts.pop_front();
        }
    }

    /// The part that contains `offset`, from there on; empty at the end.
    fn part_at(&self, offset: u64) -> Bytes {
        let behind = self.parts.partition_point(|(start, _)| *start <= offset);
        let found = behind.checked_sub(1).and_then(|index| self.parts.get(index));
        let (start, part) = found.cloned().unwrap_or_default();
        part.slice(part.len().min((offset - start) as usize)..)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn feed() -> PsyncFeed {
        let feed = PsyncFeed::default();
        feed.backlog.lock().id = "one".into();
        feed
    }

    fn at(offset: u64) -> PsyncPosition {
        PsyncPosition { id: "one".into(), offset }
    }

    const ALL: Needs = Needs { field_expiries: true, modules: true };

    #[test]
    fn a_follower_continues_where_it_was_or_starts_again() {
        let feed = feed();
        feed.append(b"first"[..].into(), Needs::default());
        assert!(feed.resume(1, &at(2), ALL) && !feed.resume(1, &at(6), ALL));
        assert!(!feed.resume(1, &PsyncPosition { id: "other".into(), offset: 2 }, ALL));
        let mut position = at(2);
        assert_eq!(feed.next(1, &mut position, ALL), Ok(Bytes::from_static(b"rst")));
        assert_eq!(feed.next(1, &mut position, ALL), Ok(Bytes::new()));
        feed.append(b"x"[..].into(), Needs { modules: true, ..Needs::default() });
        assert_eq!(feed.next(1, &mut position, Needs::default()), Err(PsyncLost::TooOld));
        assert!(!feed.resume(1, &position, Needs::default()));
        assert_eq!(feed.next(1, &mut position, ALL), Ok(Bytes::from_static(b"x")));
        feed.end(Needs::default());
        assert_eq!(feed.next(1, &mut position, ALL), Err(PsyncLost::Ended));
        assert!(!feed.resume(1, &position, ALL));
    }

    #[test]
    fn apply_learns_what_no_connected_follower_can_take() {
        let (feed, old) = (feed(), Needs::default());
        let seen = || feed.begin_entry().map(|entry| (entry.is_unattended, entry.unknown));
        feed.turn_on(1, old);
        feed.turn_on(2, ALL);
        assert_eq!(seen(), Some((false, old)));
        feed.leave(2);
        assert_eq!(seen(), Some((false, ALL)));
        feed.leave(1);
        assert_eq!(seen(), Some((true, ALL)));
        let mut entry = feed.begin_entry().unwrap();
        (entry.is_broken, entry.needs.modules) = (true, true);
        feed.end_entry(entry);
        assert_eq!(seen(), None);
        assert_eq!(feed.lost(&at(0), old), Some(PsyncLost::TooOld));
        assert_eq!(feed.lost(&at(0), ALL), Some(PsyncLost::Ended));
    }

    #[test]
    fn a_slow_follower_loses_its_place_at_the_limit() {
        let feed = feed();
        assert!(feed.resume(1, &at(0), ALL));
        let part = BACKLOG_BYTES / 4;
        for _ in 0..8 {
            feed.append(vec![b'x'; part as usize][..].into(), Needs::default());
        }
        assert_eq!(feed.next(1, &mut at(0), ALL).unwrap().len() as u64, part);
        // It has one part, and needs the next seven.
        feed.set_bytes_max(6 * part);
        feed.append(b"y"[..].into(), Needs::default());
        assert_eq!(feed.next(1, &mut at(part), ALL), Err(PsyncLost::TooSlow));
        assert!(feed.resume(2, &at(8 * part), ALL));
    }
}

//! Runs a segment's reads on this replica, within the room that their sender has for the replies.
//!
//! Each first gets a moment on its caller's thread, which is enough for nearly all. One that needs more waits for a
//! thread and for memory, in the lane of its kind: a leader whose heartbeats wait for a read is deposed, and small
//! reads must not queue behind long ones.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use keyspace::{Call, Keyspace, Lack, QUICK_BYTES, Room};
use memory::{Account, FREE_ROOM_BYTES, Held, Lane, Memory, NoRoom};
use metrics::{Meter, Metrics};
use raft::Unreadable;

use crate::interpreter::{self, OnReply, ReadStore};
use crate::request::{Outcome, Request, Segment};
use crate::slots::{SlotState, Slots};

/// A request with more bytes, or more reads whose time depends on the data, takes too long for its caller's thread.
const QUICK_REQUEST_BYTES_MAX: usize = 64 << 10;
const QUICK_READS_MAX: usize = 32;

/// What the replies of a request may copy on that thread.
const QUICK_COPIES_BYTES_MAX: usize = 1 << 20;

/// The memory of the first attempt on another thread, and of that of a search.
const WORK_BYTES_MIN: usize = 2 << 20;
const SEARCH_BYTES_MIN: usize = memory::SMALL_BYTES_MAX;

/// Of the memory beside the data, a search cannot count on this share even while it is alone.
const UNATTAINABLE_ONE_IN: usize = 4;

/// How often a long read asks whether its client has left.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Runs the reads of one replica.
pub(crate) struct Reader {
    keyspace: Arc<Keyspace>,
    slots: Arc<Slots>,
    metrics: Arc<Metrics>,
    memory: Arc<Memory>,
}

/// What became of a request's reads. Only the first leaves replies.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ReadResult {
    /// The request has this outcome: they are answered, or some of them are.
    Ended(Outcome),
    /// The shard did not own all their slots from the first read to the last.
    Moved,
    /// They found a key that has expired since the last entry (see [`Keyspace::read`]).
    Unsettled,
    /// Another node sent records that are no reads.
    Malformed(Unreadable),
    /// The process does not have the memory.
    NoRoom,
    /// A search has failed with about all the memory that the process could give it, so waiting would not help.
    TooLarge,
}

impl Reader {
    pub(crate) fn new(
        (keyspace, slots): (Arc<Keyspace>, Arc<Slots>),
        metrics: Arc<Metrics>,
        memory: Arc<Memory>,
    ) -> Reader {
        Reader { keyspace, slots, metrics, memory }
    }

    /// Runs a segment's reads, on another thread if they take long. They end early once `has_left` says so.
    pub(crate) async fn read<F: Future<Output = bool>>(
        self: &Arc<Reader>,
        mut segment: Box<Segment>,
        now_ms: u64,
        has_left: impl Fn() -> F,
    ) -> (Box<Segment>, ReadResult) {
        let kind = Kind::of(&segment.request);
        let lack = match kind {
            Kind::Few => match self.attempt(&mut segment, now_ms, &Room::QUICK) {
                Ok(result) => return (segment, result),
                Err(lack) => lack,
            },
            Kind::Many | Kind::Search => Lack::Time(segment.request.reads.bytes()),
        };
        // Boxed, or every connection's future would have room for it.
        Box::pin(self.read_long(segment, (now_ms, kind, lack), has_left)).await
    }

    async fn read_long<F: Future<Output = bool>>(
        self: &Arc<Reader>,
        mut segment: Box<Segment>,
        (now_ms, kind, mut lack): (u64, Kind, Lack),
        has_left: impl Fn() -> F,
    ) -> (Box<Segment>, ReadResult) {
        let abandonment = Abandonment::default();
        let mut left = std::pin::pin!(async {
            while !has_left().await {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
            abandonment.0.store(true, Ordering::Relaxed);
        });
        // A search first gets a few milliseconds in the lane for brief work.
        let mut room = Room {
            bytes: if kind == Kind::Search { SEARCH_BYTES_MIN } else { WORK_BYTES_MIN },
            is_quick: kind == Kind::Search,
            steps: None,
            is_abandoned: Some(abandonment.0.clone()),
        };
        let (request_bytes, mut is_first) = (segment.request.reads.bytes(), true);
        loop {
            let had_bytes = if is_first { 0 } else { room.bytes };
            if lack.bytes() > room.bytes {
                let next =
                    self.memory.next_work_bytes(had_bytes, lack.bytes(), segment.request.room);
                let Ok(bytes) = next.await else { return (segment, self.refusal(kind, had_bytes)) };
                room.bytes = bytes;
            }
            room.is_quick &= std::mem::take(&mut is_first);
            let lane = match lack {
                _ if kind == Kind::Search && !room.is_quick => Lane::Search,
                Lack::Lock => Lane::Locked,
                Lack::Time(bytes) | Lack::Work(bytes) | Lack::Reply(bytes) => {
                    Lane::for_bytes(bytes)
                }
            };
            room.steps =
                matches!(lane, Lane::Brief | Lane::Locked).then_some(Lane::BRIEF_BYTES_MAX as u64);
            // A search cannot tell how much more it needs. A long request may itself hold what its guess lacks.
            let is_guess = matches!(lack, Lack::Work(_))
                && (kind == Kind::Search || request_bytes > QUICK_REQUEST_BYTES_MAX);
            let wanted = (room.bytes, is_guess.then_some(had_bytes));
            let (turn, held) = tokio::select! {
                biased;
                found = self.turn_and_room(lane, wanted, request_bytes) => found,
                () = &mut left => return (segment, ReadResult::Ended(Outcome::NotLeader)),
            };
            let Ok(mut held) = held else { return (segment, self.refusal(kind, had_bytes)) };
            room.bytes = held.bytes();
            let (reader, its_room) = (self.clone(), room.clone());
            let mut running = std::pin::pin!(turn.run(move || {
                let result = reader.attempt(&mut segment, now_ms, &its_room);
                held.resize(held.bytes().min(segment.response.out.len()));
                segment.response.held = Some(held);
                (segment, result)
            }));
            let result;
            (segment, result) = tokio::select! {
                biased;
                ran = &mut running => ran,
                () = &mut left => {
                    let (mut segment, _) = running.await;
                    segment.response.clear_replies();
                    return (segment, ReadResult::Ended(Outcome::NotLeader));
                }
            };
            match result {
                Ok(result) => return (segment, result),
                Err(next) => (lack, segment.response.held) = (next, None),
            }
        }
    }

    /// Why reads that `had_bytes` in vain get no more.
    fn refusal(&self, kind: Kind, had_bytes: usize) -> ReadResult {
        let most = self.memory.plan().beside_data_bytes;
        // A process can serve more data than its plan expects, and small searches beside them.
        match had_bytes > (most - most / UNATTAINABLE_ONE_IN).max(SEARCH_BYTES_MIN) {
            true if kind == Kind::Search => ReadResult::TooLarge,
            _ => ReadResult::NoRoom,
        }
    }

    /// The thread first: those who wait for one hold no memory, which other lanes could use. The bytes may be a guess,
    /// after an attempt with so many has failed.
    async fn turn_and_room(
        &self,
        lane: Lane,
        (bytes, guessed_after): (usize, Option<usize>),
        request_bytes: usize,
    ) -> (memory::Turn, Result<Held, NoRoom>) {
        let _waits = self.memory.note_waiting_request(request_bytes);
        let turn = self.memory.turn(lane).await;
        let bytes = guessed_after.map_or(bytes, |had| self.memory.affordable_bytes(had, bytes));
        let held = match lane {
            Lane::Search => self.memory.reserve_or_give_way(bytes).await,
            _ => self.memory.reserve(Account::Work, bytes).await,
        };
        (turn, held)
    }

    /// Runs a segment's reads on this thread. Fails without any reply if they need more of this node.
    pub(crate) fn attempt(
        &self,
        segment: &mut Segment,
        now_ms: u64,
        room: &Room,
    ) -> Result<ReadResult, Lack> {
        debug_assert!(!segment.request.has_writes(), "only an entry changes data");
        let (Segment { request, response, .. }, gate) = (segment, self.slots.gate());
        let admission = gate.admission();
        if gate.for_reads(request) != SlotState::Served {
            return Ok(ReadResult::Moved);
        }
        let copies_max = match room.bytes {
            QUICK_BYTES if self.memory.is_tight() => FREE_ROOM_BYTES,
            bytes => bytes.max(QUICK_COPIES_BYTES_MAX),
        };
        let mut store = AtOneTime {
            keyspace: &self.keyspace,
            now_ms,
            room,
            is_untouched: request.is_untouched,
            bytes_max: request.room_bytes(),
            copies_max,
            bytes: 0,
            copies: 0,
            records: 0,
            is_settled: true,
        };
        let mut meter = Meter::new(self.metrics.clone());
        let ran =
            interpreter::run_reads(&mut store, (request, response), (&mut meter, &self.memory));
        meter.pause();
        let outcome = match ran {
            Ok(()) => Ok(Outcome::Done),
            Err(Stop::Lack(lack)) => store.outcome(lack, request, &mut response.wanted_bytes),
            Err(Stop::Malformed(why)) => {
                response.clear_replies();
                return Ok(ReadResult::Malformed(why));
            }
        };
        let result = match outcome {
            Err(lack) => Err(lack),
            Ok(Outcome::Partial(0)) => Ok(ReadResult::Ended(Outcome::Partial(0))),
            // The reads may have missed keys.
            Ok(_) if !gate.has_served_reads(request, admission) => Ok(ReadResult::Moved),
            Ok(_) if !store.is_settled => Ok(ReadResult::Unsettled),
            Ok(outcome) => return Ok(ReadResult::Ended(outcome)),
        };
        response.clear_replies();
        result
    }
}

/// Tells a search that its caller has given up, also when that is dropped.
#[derive(Default)]
struct Abandonment(Arc<AtomicBool>);

impl Drop for Abandonment {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The keyspace, with keys expired as of one time.
struct AtOneTime<'a> {
    keyspace: &'a Keyspace,
    now_ms: u64,
    room: &'a Room,
    is_untouched: bool,
    /// What the sender has room for, and what may be copied here.
    bytes_max: usize,
    copies_max: usize,
    /// The same of the replies so far, and their records.
    bytes: usize,
    copies: usize,
    records: u32,
    is_settled: bool,
}

enum Stop {
    Lack(Lack),
    Malformed(Unreadable),
}

impl From<Unreadable> for Stop {
    fn from(why: Unreadable) -> Stop {
        Stop::Malformed(why)
    }
}

impl AtOneTime<'_> {
    /// What the sender is told of a lack, unless this node can try again with more.
    fn outcome(
        &self,
        lack: Lack,
        request: &Request,
        wanted_bytes: &mut usize,
    ) -> Result<Outcome, Lack> {
        // Each attempt at a transaction repeats its earlier commands, so there should be few.
        let with_earlier = |bytes: usize| bytes.saturating_add(2 * self.bytes);
        match lack {
            _ if request.may_divide && self.records > 0 => {
                *wanted_bytes = if let Lack::Reply(bytes) = lack { bytes } else { 0 };
                Ok(Outcome::Partial(self.records))
            }
            Lack::Reply(bytes) if self.bytes.saturating_add(bytes) > self.bytes_max => {
                *wanted_bytes = with_earlier(bytes);
                Ok(Outcome::Partial(0))
            }
            lack => Err(lack),
        }
    }
}

impl ReadStore for AtOneTime<'_> {
    type Error = Stop;

    fn read(&mut self, calls: &[Call<'_>], reply: OnReply<'_>) -> Result<(), Stop> {
        let (keyspace, now_ms, room, mut lack) = (self.keyspace, self.now_ms, self.room, None);
        let is_untouched = self.is_untouched;
        let mut put = |answer: resp::Reply<'_>| {
            let size = answer.size();
            if lack.is_some() {
            } else if self.bytes + size.bytes() > self.bytes_max {
                lack = Some(Lack::Reply(size.bytes()));
            } else if self.copies + size.copied_bytes > self.copies_max {
                lack = Some(Lack::Work(2 * self.copies + size.copied_bytes));
            } else {
                (self.bytes, self.copies) =
                    (self.bytes + size.bytes(), self.copies + size.copied_bytes);
                return reply(answer);
            }
            keyspace::take_back_hit();
        };
        let mut read = || keyspace.read_within(calls, now_ms, room, &mut put);
        let result = match calls {
            [call] if is_untouched => keyspace.without_touching(call, (now_ms, room), read),
            _ => read(),
        };
        self.is_settled &= lack.map_or(result, Err).map_err(Stop::Lack)?;
        self.records += 1;
        Ok(())
    }
}

/// What is known of a request's time before it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Few,
    Many,
    /// A part of a search, which may take seconds and wait for other threads.
    Search,
}

impl Kind {
    fn of(request: &Request) -> Kind {
        let (mut is_search, mut reads) = (false, 0);
        request.each_command(&mut |args| {
            is_search |= args[0] == b"ringfort.search";
            let is_counted =
                request.reads.records() > QUICK_READS_MAX || request.reads.bytes() > 1024;
            reads += usize::from(
                is_counted && !keyspace::lookup(args).is_some_and(|it| it.spec.is_short()),
            );
        });
        match request.reads.bytes() > QUICK_REQUEST_BYTES_MAX || reads > QUICK_READS_MAX {
            _ if is_search => Kind::Search,
            true => Kind::Many,
            false => Kind::Few,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use keyspace::{Clock, NoObserver};

    use super::*;

    fn reads(lines: &[&str]) -> Request {
        let mut request = Request::default();
        for line in lines {
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            request.read(0, &args, false);
        }
        request
    }

    /// It has a string of 1 MB, and a list of 2 MB.
    fn reader() -> Arc<Reader> {
        let (keyspace, value) = (Keyspace::new(1), vec![b'x'; 1_000_000]);
        let mut push: Vec<&[u8]> = vec![b"rpush", b"list"];
        push.extend([&value[..100]; 20_000]);
        for args in [&[b"set", &b"string"[..], &value][..], &push] {
            let calls = [Call { command: keyspace::lookup(args).expect("a command"), args, db: 0 }];
            keyspace.write(&calls, Clock { now_ms: 1, seed: 1 }, &mut NoObserver, &mut |_| {});
        }
        let data = (Arc::new(keyspace), Arc::new(Slots::standalone()));
        Arc::new(Reader::new(data, Arc::default(), Arc::default()))
    }

    #[test]
    fn only_what_the_reply_needs_makes_a_read_long() {
        let attempt = |line| reader().attempt(&mut Segment::of(reads(&[line])), 1, &Room::QUICK);
        for line in ["get string", "lrange list 0 9", "lindex list 5", "scan 0"] {
            assert_eq!(attempt(line), Ok(ReadResult::Ended(Outcome::Done)), "{line}");
        }
        for line in ["lrange list 0 -1", "sort_ro list alpha limit 0 1", "bitcount string"] {
            assert!(attempt(line).is_err(), "{line}");
        }
        assert_eq!(Kind::of(&reads(&["get k"; 10_000])), Kind::Many);
    }

    #[tokio::test]
    async fn a_pipeline_is_answered_as_far_as_its_sender_has_room() {
        let reader = reader();
        for (room, outcome, replies) in [
            (100_000, Outcome::Partial(1), 10),
            (1_500_000, Outcome::Partial(2), 1_000_022),
            (9_000_000, Outcome::Partial(2), 1_000_022),
        ] {
            let mut request = reads(&["strlen string", "get string", "lrange list 0 -1"]);
            (request.room, request.may_divide) = (room, true);
            let (segment, result) = reader.read(Segment::of(request), 1, || ready(false)).await;
            assert_eq!((result, segment.response.out.len()), (ReadResult::Ended(outcome), replies));
        }
    }

    #[tokio::test]
    async fn a_read_says_how_much_room_it_needs() {
        let (reader, mut segment) = (reader(), Segment::of(reads(&["lrange list 0 -1"])));
        segment.request.room = FREE_ROOM_BYTES;
        for outcome in [Outcome::Partial(0), Outcome::Done] {
            let result;
            (segment, result) = reader.read(segment, 1, || ready(false)).await;
            assert_eq!(result, ReadResult::Ended(outcome));
            segment.request.room = segment.response.wanted_bytes;
        }
        assert!(segment.response.out.len() > 2_000_000);
    }

    #[tokio::test]
    async fn a_read_that_waits_for_a_thread_ends_with_its_client() {
        let reader = reader();
        let _taken = reader.memory.turn(Lane::Long).await;
        let long = Segment::of(reads(&["sort_ro list alpha"]));
        let (_, result) = reader.read(long, 1, || ready(true)).await;
        assert_eq!(result, ReadResult::Ended(Outcome::NotLeader));
    }
}

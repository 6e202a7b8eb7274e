//! Runs a segment's reads on the leader, after a read barrier.
//!
//! Reads for other nodes' clients arrive on Raft's thread. Those that may take long get threads of
//! their own: a leader whose heartbeats wait for a read is deposed, and the next leader gets the
//! same read. `base::long_work` is not enough, since one task serves all requests of another node.
//! On a separate I/O thread, and in a simulation, all reads but searches run in place.

use std::sync::Arc;

use keyspace::command::Flags;
use keyspace::{Call, Keyspace};
use metrics::{Meter, Metrics};
use raft::Unreadable;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;

use crate::interpreter::{self, OnReply, ReadStore};
use crate::request::{Request, Segment};
use crate::slots::{SlotState, Slots};

/// Long reads at once. More would take the CPUs from Raft all the same.
const LONG_READS_MAX: usize = 4;

/// A segment with longer requests counts as long, whatever the commands are. This is about a
/// thousand GETs, which take less than a millisecond.
const SHORT_BYTES_MAX: usize = 16 << 10;

/// Runs the reads of one replica.
pub(crate) struct Reader {
    keyspace: Arc<Keyspace>,
    slots: Arc<Slots>,
    metrics: Arc<Metrics>,
    long_reads: Arc<Semaphore>,
}

/// What became of a request's reads. Only the first leaves replies.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ReadResult {
    /// They are answered.
    Done,
    /// The shard did not own all their slots from the first read to the last.
    Moved,
    /// They found a key that has expired since the last entry (see [`Keyspace::read`]).
    Unsettled,
    /// Another node sent records that are no reads.
    Malformed(Unreadable),
}

impl Reader {
    pub(crate) fn new(keyspace: Arc<Keyspace>, slots: Arc<Slots>, metrics: Arc<Metrics>) -> Reader {
        Reader { keyspace, slots, metrics, long_reads: Arc::new(Semaphore::new(LONG_READS_MAX)) }
    }

    /// Runs a segment's reads, on another thread if they may take long.
    pub(crate) async fn read(
        self: &Arc<Reader>,
        mut segment: Box<Segment>,
        now_ms: u64,
    ) -> (Box<Segment>, ReadResult) {
        let is_shared = Handle::current().runtime_flavor() != RuntimeFlavor::CurrentThread;
        if !(is_shared && may_take_long(&segment.request) || is_search(&segment.request)) {
            let result = self.read_here(&mut segment, now_ms);
            return (segment, result);
        }
        let reader = self.clone();
        let permit = self.long_reads.clone().acquire_owned().await.expect("it is never closed");
        let mut reading = LongRead(tokio::task::spawn_blocking(move || {
            let result = reader.read_here(&mut segment, now_ms);
            drop(permit);
            (segment, result)
        }));
        (&mut reading.0).await.expect("the threads never end, and a panic stops the node")
    }

    /// Runs a segment's reads on this thread.
    pub(crate) fn read_here(&self, segment: &mut Segment, now_ms: u64) -> ReadResult {
        debug_assert!(!segment.request.has_writes(), "only an entry changes data");
        let (Segment { request, response, .. }, gate) = (segment, self.slots.gate());
        let admission = gate.admission();
        if gate.for_reads(request) != SlotState::Served {
            return ReadResult::Moved;
        }
        let mut store = AtOneTime { keyspace: &self.keyspace, now_ms, is_settled: true };
        let mut meter = Meter::new(self.metrics.clone());
        let ran = interpreter::run_reads(&mut store, (request, response), &mut meter);
        meter.pause();
        let result = match ran {
            Err(why) => ReadResult::Malformed(why),
            // The reads may have missed keys.
            Ok(()) if !gate.has_served_reads(request, admission) => ReadResult::Moved,
            Ok(()) if !store.is_settled => ReadResult::Unsettled,
            Ok(()) => return ReadResult::Done,
        };
        response.clear_replies();
        result
    }
}

/// The keyspace, with keys expired as of one time.
struct AtOneTime<'a> {
    keyspace: &'a Keyspace,
    now_ms: u64,
    is_settled: bool,
}

impl ReadStore for AtOneTime<'_> {
    type Error = Unreadable;

    fn read(&mut self, calls: &[Call<'_>], reply: OnReply<'_>) -> Result<(), Unreadable> {
        self.is_settled &= self.keyspace.read(calls, self.now_ms, reply);
        Ok(())
    }
}

/// A long read. If its caller gives up before it starts, it does not run.
struct LongRead<T>(JoinHandle<T>);

impl<T> Drop for LongRead<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Whether a request is a part of a search, which may take seconds and wait for other threads.
fn is_search(request: &Request) -> bool {
    let mut is_search = false;
    request.each_command(&mut |args| is_search |= args[0] == b"ringfort.search");
    is_search
}

/// Whether a request has many reads, or reads whose duration depends on the data.
fn may_take_long(request: &Request) -> bool {
    if request.reads.bytes() > SHORT_BYTES_MAX {
        return true;
    }
    let mut may_take_long = false;
    request.each_command(&mut |args| {
        let is_fast = |command: &keyspace::Command| command.spec.flags.has(Flags::FAST);
        may_take_long |= !keyspace::lookup(args).is_some_and(is_fast);
    });
    may_take_long
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::Transaction;

    fn reads(lines: &[&str]) -> Request {
        let mut request = Request::default();
        for line in lines {
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            request.read(0, &args, false);
        }
        request
    }

    #[test]
    fn long_reads_are_recognized_before_they_run() {
        assert!(!may_take_long(&reads(&["get k", "hget h f", "dbsize"])));
        assert!(may_take_long(&reads(&["get k", "smembers s"])));
        assert!(may_take_long(&reads(&["get k"; 10_000])));
        let (mut transaction, commands) = (Request::default(), &[(0, vec![&b"keys"[..], b"*"])]);
        transaction.transaction(
            Transaction { commands, writes: false, scripts: None, watch: None },
            false,
        );
        assert!(may_take_long(&transaction));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn long_reads_run_on_threads_of_their_own() {
        let (keyspace, slots) = (Arc::new(Keyspace::new(1)), Arc::new(Slots::standalone()));
        let reader = Arc::new(Reader::new(keyspace, slots, Arc::default()));
        for line in ["get k", "smembers s"] {
            let (segment, outcome) = reader.read(Segment::of(reads(&[line])), 1).await;
            assert_eq!(outcome, ReadResult::Done);
            assert!(!segment.response.out.is_empty(), "{line}");
        }
    }
}

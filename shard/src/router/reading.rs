//! Runs a segment's reads on the leader, after a read barrier.
//!
//! Reads for other nodes' clients arrive on Raft's thread. Those that may take long get threads of
//! their own: a leader whose heartbeats wait for a read is deposed, and the next leader gets the
//! same read. `base::long_work` is not enough, since one task serves all requests of another node.
//! On a separate I/O thread, and in a simulation, all reads run in place.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use keyspace::Keyspace;
use keyspace::command::Flags;
use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};
use tokio::task::JoinHandle;

use crate::base::measure::report;
use crate::machine::run_reads;
use crate::migration::{SlotGate, SlotState, Slots};
use crate::segment::{Outcome, Segment, each_command};

/// Long reads at once. More would take the CPUs from Raft all the same.
const LONG_READS_MAX: usize = 4;

/// A segment with longer requests counts as long, whatever the commands are. This is about a
/// thousand GETs, which take less than a millisecond.
const SHORT_BYTES_MAX: usize = 16 << 10;

/// The threads for long reads; nothing else runs on this runtime. They never end, since a thread's
/// command counters (`measure`) stay allocated after it.
static THREADS: LazyLock<Runtime> = LazyLock::new(|| {
    Builder::new_current_thread()
        .max_blocking_threads(LONG_READS_MAX)
        .thread_keep_alive(Duration::MAX)
        .thread_name("reads")
        .build()
        .expect("without sockets and timers there is nothing to fail")
});

/// Runs a segment's reads, if the shard owns its slots from the first read to the last.
/// [`Outcome::Pending`]: the answers are not settled (see [`Keyspace::read`]).
pub(super) async fn read(
    keyspace: &Arc<Keyspace>,
    slots: &Arc<Slots>,
    mut segment: Box<Segment>,
    now_ms: u64,
) -> (Box<Segment>, Result<Outcome, String>) {
    let is_shared = Handle::current().runtime_flavor() != RuntimeFlavor::CurrentThread;
    if !(is_shared && may_take_long(&segment)) {
        let outcome = run(keyspace, slots.gate(), &mut segment, now_ms);
        return (segment, outcome);
    }
    let (keyspace, slots) = (keyspace.clone(), slots.clone());
    let mut reading = LongRead(THREADS.spawn_blocking(move || {
        let outcome = run(&keyspace, slots.gate(), &mut segment, now_ms);
        (segment, outcome)
    }));
    (&mut reading.0).await.expect("the threads never end, and a panic stops the node")
}

/// A long read. If its caller gives up before it starts, it does not run.
struct LongRead<T>(JoinHandle<T>);

impl<T> Drop for LongRead<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Whether the segment has many reads, or reads whose duration depends on the data.
fn may_take_long(segment: &Segment) -> bool {
    if segment.reads.bytes() > SHORT_BYTES_MAX {
        return true;
    }
    let mut may_take_long = false;
    each_command(&segment.reads, &mut |args| {
        let is_fast = |command: &keyspace::Command| command.spec.flags.has(Flags::FAST);
        may_take_long |= !keyspace::lookup(args).is_some_and(is_fast);
    });
    may_take_long
}

fn run(
    keyspace: &Keyspace,
    gate: &SlotGate,
    segment: &mut Segment,
    now_ms: u64,
) -> Result<Outcome, String> {
    let admission = gate.admission();
    if gate.for_reads(segment) != SlotState::Served {
        return Ok(Outcome::Moved);
    }
    let mut report = segment.report.take();
    let is_settled = report::collect(&mut report, || run_reads(keyspace, segment, now_ms));
    segment.report = report;
    let is_settled = is_settled.map_err(|bad| bad.to_string())?;
    let has_kept_slots = gate.has_served_reads(segment, admission);
    if is_settled && has_kept_slots {
        return Ok(Outcome::Done);
    }
    segment.out.clear();
    segment.ends.clear();
    // Slots moved meanwhile, so the reads may have missed keys.
    Ok(if has_kept_slots { Outcome::Pending } else { Outcome::Moved })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reads(lines: &[&str]) -> Box<Segment> {
        let mut segment = Box::<Segment>::default();
        for line in lines {
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            segment.read(0, &args, false);
        }
        segment
    }

    #[test]
    fn long_reads_are_recognized_before_they_run() {
        assert!(!may_take_long(&reads(&["get k", "hget h f", "dbsize"])));
        assert!(may_take_long(&reads(&["get k", "smembers s"])));
        assert!(may_take_long(&reads(&["get k"; 10_000])));
        let mut transaction = Segment::default();
        transaction.transaction(false, None, &[(0, vec![b"keys", b"*"])], false);
        assert!(may_take_long(&transaction));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn long_reads_run_on_threads_of_their_own() {
        let (keyspace, slots) = (Arc::new(Keyspace::new(1)), Arc::new(Slots::standalone()));
        for line in ["get k", "smembers s"] {
            let (segment, outcome) = read(&keyspace, &slots, reads(&[line]), 1).await;
            assert_eq!(outcome, Ok(Outcome::Done));
            assert!(!segment.out.is_empty(), "{line}");
        }
    }
}

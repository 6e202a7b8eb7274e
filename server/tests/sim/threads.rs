//! Threads for blocking work, which run only while the simulation waits for them.
//!
//! tokio starts one for each `spawn_blocking` of a simulated node. The thread is held at its start until all
//! tasks are idle. Then it runs to its end, before simulated time continues. So its effects, and the tasks that
//! it wakes, do not depend on the scheduler. Such work must not wait for a task, which could not run meanwhile.

use std::cell::Cell;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::runtime::{Builder, Runtime};

use super::os;
use test_support::Random;

static GATE: Mutex<Gate> =
    Mutex::new(Gate { created: 0, admitted: 0, entered: 0, ended: 0, monotonic_ns: None });
static CHANGED: Condvar = Condvar::new();

thread_local! {
    static MONOTONIC_NS: Cell<Option<u64>> = const { Cell::new(None) };
    static NEXT_SEED: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Counts threads.
struct Gate {
    created: u64,
    admitted: u64,
    entered: u64,
    ended: u64,
    /// The clock of the machine whose threads are admitted.
    monotonic_ns: Option<u64>,
}

/// On a held thread: its machine's clock. Tasks compare it with theirs, as for the age of a transaction that was
/// loaded from a checkpoint.
pub fn monotonic_ns() -> Option<u64> {
    MONOTONIC_NS.get()
}

/// On a held thread: numbers that repeat in every run of a seed.
pub fn random() -> Option<Random> {
    let seed = NEXT_SEED.get()?;
    NEXT_SEED.set(Some(seed + 1));
    Some(Random::new(seed))
}

/// A runtime for a simulated node.
pub fn runtime() -> Runtime {
    let created = || {
        GATE.lock().created += 1;
        "blocking".to_owned()
    };
    let started = || {
        let mut gate = GATE.lock();
        while gate.entered >= gate.admitted {
            CHANGED.wait(&mut gate);
        }
        gate.entered += 1;
        NEXT_SEED.set(Some(gate.entered << u32::BITS));
        MONOTONIC_NS.set(gate.monotonic_ns);
    };
    let ended = || {
        GATE.lock().ended += 1;
        CHANGED.notify_all();
    };
    Builder::new_current_thread()
        .enable_all()
        .thread_keep_alive(Duration::ZERO)
        .thread_name_fn(created)
        .on_thread_start(started)
        .on_thread_stop(ended)
        .build()
        .expect("a runtime needs only a few descriptors")
}

/// Runs the held threads, one after the other. Returns whether there were any.
pub fn run_held() -> bool {
    let mut gate = GATE.lock();
    if gate.ended == gate.created {
        return false;
    }
    gate.monotonic_ns = Some(os::clocks().monotonic_ns);
    while gate.ended < gate.created {
        gate.admitted = gate.ended + 1;
        CHANGED.notify_all();
        while gate.ended < gate.admitted {
            CHANGED.wait(&mut gate);
        }
    }
    gate.monotonic_ns = None;
    true
}

/// Lets all threads run at once during `end`: for the end of a runtime, which waits for them.
pub fn run_all_during<R>(end: impl FnOnce() -> R) -> R {
    GATE.lock().admitted = u64::MAX;
    CHANGED.notify_all();
    let done = end();
    let mut gate = GATE.lock();
    while gate.ended < gate.created {
        CHANGED.wait(&mut gate);
    }
    gate.admitted = gate.ended;
    done
}

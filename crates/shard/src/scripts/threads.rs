//! The threads that run the scripts of all shards of a process.
//!
//! A shard stays with one thread, which has its Lua states. Short scripts of many shards then cost one wake-up. A shard
//! that waits behind another one's long script moves to a free thread, and compiles its scripts again there.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use keyspace::script::{Engine, STACK_BYTES};
use parking_lot::{Condvar, Mutex, MutexGuard};

/// A script that has run for this long is taken for a long one.
const LONG: Duration = Duration::from_millis(10);

/// A thread that has had no work for so long returns the memory of large Lua states.
pub(super) const IDLE: Duration = Duration::from_secs(2);

static THREADS: Mutex<Vec<Weak<Handle>>> = Mutex::new(Vec::new());
static NEXT_TENANT: AtomicU64 = AtomicU64::new(0);

/// Gets the shard's engine on this thread, if it has one yet.
type Work = Box<dyn FnOnce(&mut Option<Engine>) + Send>;

/// One shard's use of the threads.
pub(super) struct Tenant {
    id: u64,
    thread: Mutex<Arc<Handle>>,
}

/// The thread ends when its last tenant drops this.
struct Handle(Arc<Thread>);

#[derive(Default)]
struct Thread {
    state: Mutex<State>,
    wake: Condvar,
}

#[derive(Default)]
struct State {
    /// By tenant, each of which has one job at a time. `None` drops its engine.
    queue: VecDeque<(u64, Option<Work>)>,
    running_since: Option<Instant>,
    is_closed: bool,
}

impl Tenant {
    /// Starts a thread if there are fewer than half as many as processors.
    pub(super) fn new() -> io::Result<Tenant> {
        let threads_min =
            std::thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(2));
        let thread = Mutex::new(free_thread(threads_min)?);
        Ok(Tenant { id: NEXT_TENANT.fetch_add(1, Ordering::Relaxed), thread })
    }

    pub(super) fn run(&self, work: Work) {
        self.thread.lock().0.push(self.id, Some(work));
    }

    /// Moves to another thread if its work waits behind a long script.
    pub(super) fn overtake(&self) {
        let mut own = self.thread.lock();
        let before = own.clone();
        let is_own = |(tenant, work): &(u64, Option<Work>)| *tenant == self.id && work.is_some();
        let state = before.0.state.lock();
        if !(state.is_stuck() && state.queue.iter().any(is_own)) {
            return;
        }
        drop(state);
        // Without another thread it has to wait.
        let Ok(next) = free_thread(1) else { return };
        let mut state = before.0.state.lock();
        let at = state.queue.iter().rposition(is_own);
        let Some((_, work)) = at.and_then(|at| state.queue.remove(at)) else { return };
        drop(state);
        before.0.push(self.id, None);
        next.0.push(self.id, work);
        *own = next;
    }
}

impl Drop for Tenant {
    fn drop(&mut self) {
        self.thread.lock().0.push(self.id, None);
    }
}

/// The thread with the fewest tenants that runs no long script, or a new one if there are fewer such than `min`.
fn free_thread(min: usize) -> io::Result<Arc<Handle>> {
    let mut threads = THREADS.lock();
    threads.retain(|thread| thread.strong_count() > 0);
    let all = threads.iter().filter_map(Weak::upgrade);
    let free: Vec<_> = all.filter(|thread| !thread.0.state.lock().is_stuck()).collect();
    if free.len() >= min
        && let Some(least_used) = free.into_iter().min_by_key(Arc::strong_count)
    {
        return Ok(least_used);
    }
    let new = Arc::new(Handle(Arc::default()));
    let thread = Arc::clone(&new.0);
    std::thread::Builder::new()
        .name("scripts".into())
        .stack_size(STACK_BYTES)
        .spawn(move || thread.serve())?;
    threads.push(Arc::downgrade(&new));
    Ok(new)
}

impl State {
    fn is_stuck(&self) -> bool {
        self.running_since.is_some_and(|since| since.elapsed() >= LONG)
    }
}

impl Thread {
    fn push(&self, tenant: u64, work: Option<Work>) {
        self.state.lock().queue.push_back((tenant, work));
        self.wake.notify_one();
    }

    fn serve(&self) {
        let mut engines = BTreeMap::<u64, Engine>::new();
        loop {
            let mut state = self.state.lock();
            state.running_since = None;
            let is_idle = |state: &mut State| state.queue.is_empty() && !state.is_closed;
            if self.wake.wait_while_for(&mut state, is_idle, IDLE).timed_out() {
                let rest = || base::trimming(|| engines.values_mut().for_each(Engine::rest));
                MutexGuard::unlocked(&mut state, rest);
            }
            self.wake.wait_while(&mut state, is_idle);
            let Some((tenant, work)) = state.queue.pop_front() else { return };
            state.running_since = Some(Instant::now());
            drop(state);
            let mut engine = engines.remove(&tenant);
            let Some(work) = work else { continue };
            work(&mut engine);
            engines.extend(engine.map(|engine| (tenant, engine)));
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.0.state.lock().is_closed = true;
        self.0.wake.notify_one();
    }
}

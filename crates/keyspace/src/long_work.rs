//! Work that may take long: a command on a large key or with many arguments, or the wait for a slot that another thread
//! reads.
//!
//! The host is told before such work begins, so that the thread's other tasks can continue elsewhere.

use std::sync::OnceLock;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use crate::argument::is;
use crate::command::{Args, Flags};
use crate::keyspace::{Call, Keyspace};
use crate::number::parse_i64;
use crate::room::{QUICK_BYTES, VISIT_BYTES};
use crate::slot::slot_of;

/// How long to wait for a lock before the host is told.
const SHORT_WAIT: Duration = Duration::from_millis(1);

/// How long a thread that serves many clients waits for a lock. Nearly all are held for less.
const QUICK_WAIT: Duration = Duration::from_micros(100);

/// Locks a mutex, unless another thread holds it for more than a moment.
#[inline]
pub(crate) fn lock_quickly<T>(mutex: &Mutex<T>) -> Option<MutexGuard<'_, T>> {
    mutex.try_lock().or_else(|| mutex.try_lock_for(QUICK_WAIT))
}

/// Runs the work that it is given, once and on the same thread.
type Host = Box<dyn Fn(&mut dyn FnMut()) + Send + Sync>;

/// The host's callback. Without one, long work runs like any other.
#[derive(Default)]
pub(crate) struct LongWorkHost(OnceLock<Host>);

impl LongWorkHost {
    /// Runs work on this many bytes.
    #[inline]
    pub(crate) fn run<T>(&self, bytes: usize, work: impl FnOnce() -> T) -> T {
        match self.0.get() {
            Some(host) if bytes >= QUICK_BYTES => {
                let (mut work, mut result) = (Some(work), None);
                host(&mut || result = work.take().map(|work| work()));
                result.expect("the host runs the work")
            }
            _ => work(),
        }
    }

    /// Locks a mutex that another thread may hold for long.
    #[inline]
    pub(crate) fn lock<'a, T>(&self, mutex: &'a Mutex<T>) -> MutexGuard<'a, T> {
        mutex.try_lock().unwrap_or_else(|| self.wait_for(mutex))
    }

    #[cold]
    fn wait_for<'a, T>(&self, mutex: &'a Mutex<T>) -> MutexGuard<'a, T> {
        let soon = self.0.get().and_then(|_| mutex.try_lock_for(SHORT_WAIT));
        soon.unwrap_or_else(|| self.run(usize::MAX, || mutex.lock()))
    }
}

impl Keyspace {
    /// Sets the callback that runs long work. It must run what it is given, once and on the same thread. Only the
    /// first call has an effect.
    pub fn run_long_work_by(&self, host: impl Fn(&mut dyn FnMut()) + Send + Sync + 'static) {
        let _ = self.long_work.0.set(Box::new(host));
    }

    /// The bytes of the data on which the time of these commands depends. Each argument counts as a visit.
    pub(crate) fn bytes_of_long(&self, calls: &[Call<'_>]) -> usize {
        let bytes = |call| self.bytes_of(call).saturating_add(call.args.len() * VISIT_BYTES);
        match self.long_work.0.get() {
            Some(_) => calls.iter().map(bytes).fold(0, usize::saturating_add),
            None => 0,
        }
    }

    fn bytes_of(&self, call: &Call<'_>) -> usize {
        let spec = &call.command.spec;
        if spec.is_short() && !(spec.flags.has(Flags::COUNTS) && has_large_count(call.args)) {
            return 0;
        }
        if spec.flags.has(Flags::KEYLESS_DATA) {
            return self.len(call.db).saturating_mul(VISIT_BYTES);
        }
        if spec.flags.has(Flags::KEPT_REPLIES) && spec.flags.has(Flags::EXPANDS) {
            // It makes a value of the parts that are stored there.
            return self.kept_replies_bytes();
        }
        let mut bytes = 0;
        // Malformed arguments name no keys, and the reply is an error.
        let _ = spec.key_indexes(call.args, &mut |index| {
            let key = call.args[index];
            let slot = self.lock_slot(call.db, slot_of(key));
            let packed = slot.as_ref().and_then(|slot| slot.get(self.hashed(key)));
            bytes += packed.map_or(0, |packed| packed.heap_bytes());
        });
        bytes
    }
}

fn has_large_count(args: Args<'_>) -> bool {
    let count = match args {
        [_, _, count] => Some(*count),
        _ => args.windows(2).rfind(|pair| is(pair[0], "COUNT")).map(|pair| pair[1]),
    };
    count.and_then(parse_i64).is_some_and(|count| count >= (QUICK_BYTES / VISIT_BYTES) as i64)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Instant;

    use parking_lot::Condvar;

    use super::*;
    use crate::{Clock, NoObserver, lookup};

    thread_local! {
        static LONG: Cell<usize> = const { Cell::new(0) };
    }

    fn count_long(work: &mut dyn FnMut()) {
        LONG.set(LONG.get() + 1);
        work();
    }

    /// Runs a command; returns how often the host was told of long work.
    fn write(keyspace: &Keyspace, args: &[&[u8]]) -> usize {
        let before = LONG.get();
        let calls = [Call { command: lookup(args).unwrap(), args, db: 0 }];
        keyspace.write(&calls, Clock { now_ms: 1, seed: 1 }, &mut NoObserver, &mut |_| {});
        LONG.get() - before
    }

    #[test]
    fn the_host_is_told_of_commands_whose_time_depends_on_a_large_key() {
        let keyspace = Keyspace::new(1);
        keyspace.run_long_work_by(count_long);
        let members: Vec<String> = (0..20_000).map(|member| format!("member:{member}")).collect();
        let mut add: Vec<&[u8]> = vec![b"sadd", b"large"];
        add.extend(members.iter().map(String::as_bytes));
        assert_eq!(write(&keyspace, &add), 1, "it has many arguments");
        assert_eq!(write(&keyspace, &[b"sadd", b"small", b"a"]), 0);
        assert_eq!(write(&keyspace, &[b"sunionstore", b"to", b"small"]), 0);
        assert_eq!(write(&keyspace, &[b"sunionstore", b"to", b"small", b"large"]), 1);
        assert_eq!(write(&keyspace, &[b"sadd", b"large", b"another"]), 0);
        assert_eq!(write(&keyspace, &[b"spop", b"large", b"10"]), 0);
        assert_eq!(write(&keyspace, &[b"spop", b"large", b"10000"]), 1);
    }

    #[test]
    fn the_host_is_told_of_commands_with_many_short_arguments() {
        let keyspace = Keyspace::new(1);
        keyspace.run_long_work_by(count_long);
        let mset = |pairs: usize| [&[&b"mset"[..]], &vec![&b"k"[..]; 2 * pairs][..]].concat();
        assert_eq!([1_000, 3_000].map(|pairs| write(&keyspace, &mset(pairs))), [0, 1]);
    }

    #[test]
    fn the_host_is_told_of_writes_that_return_a_long_string() {
        let keyspace = Keyspace::new(1);
        keyspace.run_long_work_by(count_long);
        for line in ["getex k persist", "getset k v", "set k v get", "getdel k"] {
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let told = [100, QUICK_BYTES].map(|len| {
                write(&keyspace, &[b"set", b"k", &vec![b'x'; len]]);
                write(&keyspace, &args)
            });
            assert_eq!(told, [0, 1], "{line}");
        }
    }

    #[test]
    fn the_host_is_told_of_long_padding() {
        let keyspace = Keyspace::new(1);
        keyspace.run_long_work_by(count_long);
        assert_eq!(write(&keyspace, &[b"setbit", b"k", b"8", b"1"]), 0);
        assert_eq!(write(&keyspace, &[b"setbit", b"k", b"80000000", b"1"]), 1);
    }

    #[test]
    fn the_host_is_told_of_commands_that_look_at_many_keys() {
        let keyspace = Keyspace::new(1);
        keyspace.run_long_work_by(count_long);
        let keys = || {
            let args: &[&[u8]] = &[b"keys", b"*"];
            let calls = [Call { command: lookup(args).unwrap(), args, db: 0 }];
            let before = LONG.get();
            keyspace.read(&calls, 1, &mut |_| {});
            LONG.get() - before
        };
        // The two arguments count as visits too.
        for key in 0..QUICK_BYTES / VISIT_BYTES - 2 {
            assert_eq!(keys(), 0);
            write(&keyspace, &[b"set", format!("key:{key}").as_bytes(), b"v"]);
        }
        assert_eq!(keys(), 1);
    }

    #[test]
    fn the_next_entry_can_be_closed_during_a_long_write() {
        static TIMES_TOLD: AtomicUsize = AtomicUsize::new(0);
        let keyspace = Keyspace::new(1);
        keyspace.run_long_work_by(|work| {
            TIMES_TOLD.fetch_add(1, Ordering::SeqCst);
            work();
        });
        std::thread::scope(|scope| {
            let _writing = keyspace.writer();
            let closing = scope.spawn(|| (keyspace.growth(), keyspace.last_seed()));
            let limit = Instant::now() + Duration::from_secs(30);
            while TIMES_TOLD.load(Ordering::SeqCst) == 0 && !closing.is_finished() {
                assert!(Instant::now() < limit, "it blocks its thread");
                std::thread::yield_now();
            }
        });
    }

    #[test]
    fn the_host_is_told_of_a_long_wait_for_a_lock() {
        static TIMES_TOLD: Mutex<usize> = Mutex::new(0);
        static TOLD: Condvar = Condvar::new();
        let (long_work, mutex) = (LongWorkHost::default(), Mutex::new(()));
        let _ = long_work.0.set(Box::new(|work| {
            *TIMES_TOLD.lock() += 1;
            TOLD.notify_one();
            work();
        }));
        let held = long_work.lock(&mutex);
        assert_eq!(*TIMES_TOLD.lock(), 0);
        std::thread::scope(|scope| {
            scope.spawn(|| drop(long_work.lock(&mutex)));
            let limit = Duration::from_secs(30);
            let waited = TOLD.wait_while_for(&mut TIMES_TOLD.lock(), |times| *times == 0, limit);
            drop(held);
            assert!(!waited.timed_out());
        });
        assert_eq!(*TIMES_TOLD.lock(), 1);
    }
}

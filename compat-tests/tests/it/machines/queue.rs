//! A job queue as load: a producer and a worker, each with one connection, which notes every command that fails.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime};

use compat_tests::client::Client;
use compat_tests::machines::{LIMIT, log_in};
use compat_tests::resp::Value;
use compat_tests::wait;
use parking_lot::Mutex;

/// Leaves most of the processors to the cluster.
const PAUSE: Duration = Duration::from_millis(5);

#[derive(Default)]
struct Shared {
    is_over: AtomicBool,
    next: AtomicU64,
    /// The jobs, each with the Unix time in milliseconds at which it was acknowledged.
    acknowledged: Mutex<Vec<(u64, u64)>>,
    failures: Mutex<Vec<String>>,
}

pub(super) struct Queue {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Queue {
    pub(super) fn start(port: u16) -> Queue {
        let shared = Arc::<Shared>::default();
        let threads = [produce, work].map(|turn| {
            let shared = shared.clone();
            std::thread::spawn(move || repeat(port, &shared, turn))
        });
        Queue { shared, threads: threads.into() }
    }

    /// Waits for more jobs to be acknowledged. Returns the commands that have failed since the last call.
    pub(super) fn failures(&self) -> Vec<String> {
        let before = self.shared.acknowledged.lock().len();
        wait::until_true("more jobs", LIMIT, || {
            self.shared.acknowledged.lock().len() > before + 10
        });
        std::mem::take(&mut self.shared.failures.lock())
    }

    /// Ends the load, and checks that every job is there once, unless it was acknowledged in this span of time.
    pub(super) fn finish(mut self, client: &mut Client, may_be_lost_ms: std::ops::Range<u64>) {
        self.shared.is_over.store(true, Ordering::Relaxed);
        self.threads.drain(..).for_each(|thread| thread.join().expect("no panic"));
        let mut found = BTreeSet::new();
        let lists = ["queue", "done"].map(|list| client.call(&["LRANGE", list, "0", "-1"]));
        let jobs: Vec<String> = lists.iter().flat_map(Value::items).map(Value::text).collect();
        let twice = jobs.iter().filter(|job| !found.insert(job.as_str())).count();
        // A recovery may keep half of the worker's last move between two shards.
        assert!(twice <= usize::from(!may_be_lost_ms.is_empty()), "{twice} jobs are there twice");
        let acknowledged = self.shared.acknowledged.lock();
        let is_lost = |(job, at_ms): &&(u64, u64)| {
            let has_payload = client.call(&["EXISTS", &format!("job:{job}")]).integer() == 1;
            !(may_be_lost_ms.contains(at_ms)
                || (has_payload && found.contains(job.to_string().as_str())))
        };
        let lost: Vec<_> = acknowledged.iter().filter(is_lost).collect();
        assert!(lost.is_empty(), "of {} jobs, these are lost: {lost:?}", acknowledged.len());
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.shared.is_over.store(true, Ordering::Relaxed);
    }
}

pub(super) fn now_ms() -> u64 {
    let since = SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970");
    u64::try_from(since.as_millis()).expect("it fits")
}

fn repeat(port: u16, shared: &Shared, turn: fn(&mut Client, &Shared) -> Result<(), String>) {
    let mut client = None;
    while !shared.is_over.load(Ordering::Relaxed) {
        client = client.or_else(|| log_in(port));
        let outcome =
            client.as_mut().map_or(Err("no connection".into()), |client| turn(client, shared));
        if let Err(why) = outcome {
            shared.failures.lock().push(why);
            client = None;
        }
        std::thread::sleep(PAUSE);
    }
}

fn produce(client: &mut Client, shared: &Shared) -> Result<(), String> {
    let job = shared.next.fetch_add(1, Ordering::Relaxed);
    for command in
        ["MULTI", &format!("SET job:{job} payload"), &format!("RPUSH queue {job}"), "EXEC"]
    {
        call(client, command)?;
    }
    shared.acknowledged.lock().push((job, now_ms()));
    Ok(())
}

fn work(client: &mut Client, _: &Shared) -> Result<(), String> {
    call(client, "BLMOVE queue done LEFT RIGHT 0.5")
}

fn call(client: &mut Client, command: &str) -> Result<(), String> {
    match client.try_call(&command.split(' ').collect::<Vec<_>>()) {
        Ok(Value::Error(text)) => Err(format!("{command}: {text}")),
        Ok(Value::Array(replies)) if replies.iter().any(Value::is_error) => {
            Err(format!("{command}: {replies:?}"))
        }
        Ok(_) => Ok(()),
        Err(error) => Err(format!("{command}: {error}")),
    }
}

//! Commands that may take long, and must not occupy Raft's thread meanwhile (`base::long_work`).

use base::long_work::{is_raft_thread, run};
use bytes::BytesMut;
use keyspace::LongWork;
use parking_lot::{Condvar, Mutex};
use resp::{Protocol, Reply};

/// Long reads at once. More would take the processors from what cannot wait.
const READS_MAX: usize = 4;

/// To copy a longer value takes up to a quarter of a second.
const LARGE_BYTES: usize = 1 << 20;

/// Runs work that copies so many bytes.
#[inline]
pub fn copying<T>(bytes: usize, work: impl FnOnce() -> T) -> T {
    if bytes >= LARGE_BYTES { run(work) } else { work() }
}

/// Encodes a reply, which may be as long as a value can be.
#[inline]
pub(crate) fn encode_reply(reply: &Reply<'_>, protocol: Protocol, out: &mut BytesMut) {
    match reply {
        Reply::Bulk(bytes) if bytes.len() >= LARGE_BYTES => run(|| reply.encode(protocol, out)),
        _ => reply.encode(protocol, out),
    }
}

/// Runs a keyspace's long work.
#[derive(Default)]
pub(crate) struct LongWorkHost {
    /// Long reads that run now.
    reads: Mutex<usize>,
    read_ended: Condvar,
}

impl LongWorkHost {
    pub(crate) fn install(keyspace: &keyspace::Keyspace) {
        let host = LongWorkHost::default();
        keyspace.run_long_work_by(move |kind, work| host.run(kind, work));
    }

    pub(crate) fn run(&self, kind: LongWork, work: &mut dyn FnMut()) {
        match kind {
            LongWork::Read if is_raft_thread() => run(|| self.read(work)),
            LongWork::Read | LongWork::Write => run(work),
        }
    }

    fn read(&self, work: &mut dyn FnMut()) {
        let mut reads = self.reads.lock();
        self.read_ended.wait_while(&mut reads, |reads| *reads >= READS_MAX);
        *reads += 1;
        drop(reads);
        work();
        *self.reads.lock() -= 1;
        self.read_ended.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use tokio::runtime::Builder;

    use base::long_work::mark_raft_thread;

    use super::*;

    #[test]
    fn other_tasks_continue_during_long_work() {
        let mut builder = Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).on_thread_start(mark_raft_thread).build().unwrap();
        let (answer, answered) = mpsc::channel();
        let long = runtime.spawn(async move {
            tokio::spawn(async move { answer.send(()).unwrap() });
            let mut result = None;
            let mut wait = || result = Some(answered.recv_timeout(Duration::from_secs(10)));
            LongWorkHost::default().run(LongWork::Read, &mut wait);
            result
        });
        assert_eq!(runtime.block_on(long).unwrap(), Some(Ok(())));
    }
}

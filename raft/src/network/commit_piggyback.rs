//! Piggybacks the commit index on the next entries for a follower, if they come soon.
//!
//! openraft makes a request as soon as an entry is committed, and another for the next entry. Most clients
//! send their next command when they have the answer to the last one, so that entry comes within a
//! millisecond; and each message wakes both nodes, which costs more than its content. So openraft is not
//! asked at once for a request that would have no entries.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker, ready};
use std::time::Duration;

use futures::task::AtomicWaker;
use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use tokio::time::{Instant, Sleep, sleep};

use crate::log::GroupReader;
use crate::types::LogId;

/// How long the commit index waits for entries: a follower may apply an entry this much later.
const DELAY_MAX: Duration = Duration::from_millis(5);

/// After a larger request the commit index is sent at once: the follower applies the entries while the next
/// ones are made, and one more message does not matter.
const ENTRIES_BYTES_MAX: usize = 32 * 1024;

/// Delays a message that has only a commit index, so that the next entry can carry it.
pub(super) struct CommitPiggyback {
    log: GroupReader,
    /// The last entry that was sent.
    sent: Option<LogId>,
    /// The last request was large.
    is_urgent: bool,
    /// openraft had nothing to send when it was last asked.
    is_idle: bool,
    /// openraft has woken us since, and the delay has begun.
    is_delaying: bool,
    /// Reset for each delay.
    delay: Pin<Box<Sleep>>,
    wake_flag: Arc<WakeFlag>,
    openraft_waker: Waker,
}

/// Records whether openraft has woken us: the sending task is woken by others too, and may change.
#[derive(Default)]
struct WakeFlag {
    is_set: AtomicBool,
    /// The next request must not wait.
    is_hurried: AtomicBool,
    task: AtomicWaker,
}

/// Those of one group's followers.
#[derive(Default)]
pub(crate) struct Piggybacks(Mutex<Vec<Weak<WakeFlag>>>);

impl Piggybacks {
    /// Ends their delays.
    pub(crate) fn hurry(&self) {
        for flag in self.0.lock().iter().filter_map(Weak::upgrade) {
            if flag.is_set.load(Ordering::Acquire) {
                flag.is_hurried.store(true, Ordering::Release);
                flag.task.wake();
            }
        }
    }
}

impl Wake for WakeFlag {
    fn wake(self: Arc<WakeFlag>) {
        self.is_set.store(true, Ordering::Release);
        self.task.wake();
    }
}

impl CommitPiggyback {
    /// Before the first request.
    pub(super) fn new(log: GroupReader, all: &Piggybacks) -> CommitPiggyback {
        let (wake_flag, mut all) = (Arc::<WakeFlag>::default(), all.0.lock());
        all.retain(|flag| flag.strong_count() > 0);
        all.push(Arc::downgrade(&wake_flag));
        CommitPiggyback {
            log,
            sent: None,
            is_urgent: false,
            is_idle: false,
            is_delaying: false,
            delay: Box::pin(sleep(DELAY_MAX)),
            openraft_waker: Waker::from(Arc::clone(&wake_flag)),
            wake_flag,
        }
    }

    /// openraft's next request, unless it should wait for entries.
    pub(super) fn poll_next<S: Stream + Unpin>(
        &mut self,
        context: &mut Context<'_>,
        requests: &mut S,
    ) -> Poll<Option<S::Item>> {
        self.wake_flag.task.register(context.waker());
        if self.is_idle {
            if !self.wake_flag.is_set.load(Ordering::Acquire) {
                return Poll::Pending;
            }
            let is_hurried = self.wake_flag.is_hurried.swap(false, Ordering::AcqRel);
            if !self.is_urgent && !is_hurried && self.log.last() <= self.sent {
                if !self.is_delaying {
                    self.is_delaying = true;
                    self.delay.as_mut().reset(Instant::now() + DELAY_MAX);
                }
                ready!(self.delay.as_mut().poll(context));
            }
        }
        self.is_delaying = false;
        self.wake_flag.is_set.store(false, Ordering::Release);
        let request = requests.poll_next_unpin(&mut Context::from_waker(&self.openraft_waker));
        self.is_idle = request.is_pending();
        request
    }

    /// A request of this size is sent, whose last entry is `last`.
    pub(super) fn sent(&mut self, last: Option<LogId>, bytes: usize) {
        self.sent = last;
        self.is_urgent = bytes > ENTRIES_BYTES_MAX;
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use futures::FutureExt;
    use openraft::entry::RaftEntry;
    use openraft::storage::{IOFlushed, RaftLogStorage};
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::ReceiverStream;

    use super::*;
    use crate::log::{Log, LogOptions};
    use crate::types::{CommittedLeaderId, Entry};

    #[tokio::test]
    async fn the_commit_index_waits_for_entries_but_not_for_long() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::open_dir(dir.path(), LogOptions::default()).unwrap();
        let mut group = log.group(0);
        let all = Piggybacks::default();
        let mut piggyback = CommitPiggyback::new(group.reader(), &all);
        let (openraft, requests) = mpsc::channel(8);
        let mut requests = ReceiverStream::new(requests);
        let mut next = async |piggyback: &mut CommitPiggyback| {
            poll_fn(|context| piggyback.poll_next(context, &mut requests)).await.unwrap()
        };

        openraft.try_send("first").unwrap();
        assert_eq!(next(&mut piggyback).now_or_never(), Some("first"));
        piggyback.sent(None, 0);
        assert_eq!(next(&mut piggyback).now_or_never(), None);
        openraft.try_send("committed").unwrap();
        assert_eq!(next(&mut piggyback).now_or_never(), None, "there is no entry to send");

        let one = LogId::new(CommittedLeaderId::new(1), 0);
        group.append([Entry::new_blank(one)], IOFlushed::noop()).await.unwrap();
        assert_eq!(next(&mut piggyback).now_or_never(), Some("committed"), "there is one");
        piggyback.sent(Some(one), ENTRIES_BYTES_MAX + 1);
        assert_eq!(next(&mut piggyback).now_or_never(), None);
        openraft.try_send("long").unwrap();
        assert_eq!(next(&mut piggyback).now_or_never(), Some("long"), "what was sent was long");

        piggyback.sent(Some(one), 0);
        assert_eq!(next(&mut piggyback).now_or_never(), None);
        openraft.try_send("wanted").unwrap();
        assert_eq!(next(&mut piggyback).now_or_never(), None);
        all.hurry();
        assert_eq!(next(&mut piggyback).now_or_never(), Some("wanted"));
        assert_eq!(next(&mut piggyback).now_or_never(), None);
        let begun = Instant::now();
        openraft.try_send("late").unwrap();
        assert_eq!(next(&mut piggyback).await, "late");
        assert!(begun.elapsed() >= DELAY_MAX, "there were no entries to go with");
    }
}

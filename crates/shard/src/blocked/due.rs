//! Blocked commands that may find something although none of their keys has changed: XREADGROUP ... CLAIM, once an
//! entry has been pending elsewhere for long enough.
//!
//! Their keys become ready then, so that the next entry lists them.

use std::sync::Arc;
use std::time::Duration;

use keyspace::Call;
use keyspace::entry::{EntryWriter, Record};
use raft::Group;

use super::{Blocked, Keyspace, Registry};
use crate::clock::shard_ms;

/// Interval of the check, and so how late a command may be served: as late as Redis ends the wait of one.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Waiters of one check, which take about a millisecond. If there are more, they take turns.
const CHECKED_MAX: usize = 1000;

impl Blocked {
    /// Looks for commands that are due, for as long as the node lives.
    pub(crate) async fn run_due_checks(
        self: Arc<Blocked>,
        keyspace: Arc<Keyspace>,
        group: Group,
        wake_proposer: impl Fn(),
    ) {
        let mut last_checked = 0;
        loop {
            if self.registry.lock().with_due_time.is_empty() {
                self.due_time_arrived.notified().await;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
            let now_ms = shard_ms(&group, &keyspace);
            last_checked = self.mark_due(&keyspace, last_checked, now_ms);
            if self.has_ready_keys() {
                wake_proposer();
            }
        }
    }

    /// Makes the keys of due commands ready. Continues behind the waiter that was checked last, and returns where to
    /// continue.
    pub(super) fn mark_due(&self, keyspace: &Keyspace, last_checked: u64, now_ms: u64) -> u64 {
        // The commands are copied: apply locks the registry while it has locked the keys.
        let checked = self.registry.lock().with_due_time_after(last_checked);
        let is_due = |writes: &EntryWriter| {
            let Ok(Some(Record::Command { db, args })) = writes.reader().next_record() else {
                return false;
            };
            let command = keyspace::lookup(&args).expect("it has run before");
            let due_ms = keyspace.due_ms(&Call { command, args: &args, db });
            due_ms.is_some_and(|due_ms| due_ms <= now_ms)
        };
        let due = checked.iter().filter(|(_, writes)| is_due(writes)).map(|(waiter, _)| *waiter);
        let due: Vec<u64> = due.collect();
        if !due.is_empty() {
            let mut registry = self.registry.lock();
            registry.make_keys_ready(&due);
            self.note_counts(&registry);
        }
        if checked.len() < CHECKED_MAX { 0 } else { checked.last().map_or(0, |(last, _)| *last) }
    }
}

impl Registry {
    /// The next waiters that may become due, with their commands.
    fn with_due_time_after(&self, last: u64) -> Vec<(u64, EntryWriter)> {
        let waiters = self.with_due_time.range(last + 1..).take(CHECKED_MAX);
        let command = |waiter: &u64| {
            let writes = self.blocked[waiter].segment.request.writes.raw();
            (*waiter, EntryWriter::from_raw(writes).expect("it was encoded here"))
        };
        waiters.map(command).collect()
    }

    fn make_keys_ready(&mut self, waiters: &[u64]) {
        for waiter in waiters {
            // It may have been served meanwhile.
            let Some(blocked) = self.blocked.get(waiter) else { continue };
            for key in &blocked.awaited {
                self.ready_keys.insert((blocked.db, key.clone()), 0);
            }
        }
    }
}

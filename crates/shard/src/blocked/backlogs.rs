//! Blocked readers of a stream that have a *backlog*: much is there for them before their entry, as after XGROUP SETID.
//! Each may have another one, and none has reserved memory. So an entry lists only a few of them.
//!
//! While memory is scarce, they are sent again instead, and then wait for their room like any other request. So are the
//! readers of groups that do not fit into the next entry: every replica would keep their replies, which could be built
//! faster than they are sent.
//!
//! Leaves out: what an entry adds itself. As in Redis, all readers get that before the next command, and share it.

use keyspace::entry::{EntryWriter, Record};
use keyspace::{Call, Keyspace};
use memory::Memory;

use super::listing::WAITERS_MAX;
use super::{Blocked, Registry, Wanted, deliver};

/// A reply up to this size is not counted. The waiters of an entry are limited too.
const SHORT_BYTES_MAX: usize = 16 << 10;

/// An entry lists no further long replies once they have this size, which takes some milliseconds.
pub(super) const ENTRY_BYTES_MAX: usize = 8 << 20;

/// Memory is scarce if a machine of the shard can spare less for one entry. Its reports lag by several entries.
const SPARE_BYTES_MIN: usize = 2 * ENTRY_BYTES_MAX;

/// Measuring a reply takes about a hundredth of the time that building it does.
const MEASURED_BYTES_MAX: usize = 16 * ENTRY_BYTES_MAX;

impl Blocked {
    /// Finds out the backlogs of the readers that the next entry may list for its ready keys.
    pub(crate) fn measure_backlogs(&self, keyspace: &Keyspace, memory: &Memory) {
        if !self.has_ready_keys() {
            return;
        }
        // The commands are copied: keys are locked before the registry, never after it.
        let commands = self.registry.lock().ready_readers();
        let sizes = measure(&commands, keyspace);
        let spare_bytes = if memory.is_tight() { 0 } else { keyspace.result_bytes_max() as usize };
        let mut registry = self.registry.lock();
        let (mut rerouted, mut long_bytes) = (Vec::new(), 0);
        for (waiter, bytes) in sizes {
            let Some(blocked) = registry.blocked.get_mut(&waiter) else { continue };
            blocked.backlog_bytes = if bytes > SHORT_BYTES_MAX { bytes } else { 0 };
            if bytes <= SHORT_BYTES_MAX || blocked.listed_in.is_some() {
                continue;
            }
            let is_scarce = bytes.max(SPARE_BYTES_MIN) > spare_bytes;
            let would_be_kept = long_bytes >= ENTRY_BYTES_MAX && blocked.blocking().writes();
            if is_scarce || would_be_kept {
                rerouted.extend(registry.remove_ended(waiter));
            }
            long_bytes += bytes;
        }
        self.note_counts(&registry);
        drop(registry);
        deliver(rerouted);
    }
}

/// The sizes of the replies of the first waiters.
fn measure(commands: &[(u64, EntryWriter)], keyspace: &Keyspace) -> Vec<(u64, usize)> {
    let (mut sizes, mut all_bytes) = (Vec::new(), 0);
    for (waiter, command) in commands {
        if all_bytes <= MEASURED_BYTES_MAX
            && let Ok(Some(Record::Command { db, args })) = command.reader().next_record()
        {
            let command = keyspace::lookup(&args).expect("it has run before");
            let bytes =
                keyspace.reply_bytes(&Call { command, args: &args, db }).unwrap_or(ENTRY_BYTES_MAX);
            sizes.push((*waiter, bytes));
            all_bytes += bytes;
        }
    }
    sizes
}

impl Registry {
    fn ready_readers(&self) -> Vec<(u64, EntryWriter)> {
        let waiters =
            self.ready_keys.iter().flat_map(|((db, key), last)| self.next_waiters(*db, key, *last));
        let commands = waiters.take(WAITERS_MAX).filter_map(|waiter| {
            let blocked = Some(&self.blocked[&waiter]).filter(|it| it.wanted == Wanted::Stream)?;
            Some((waiter, EntryWriter::from_raw(blocked.segment.request.writes.raw()).ok()?))
        });
        commands.collect()
    }
}

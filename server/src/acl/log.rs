//! ACL LOG: denied commands and failed logins on this node, newest first. Similar events within a
//! minute share one entry.

use std::collections::VecDeque;

use super::selector::Denied;

/// Longest time between two events that share an entry.
const MERGE_WINDOW_MS: u64 = 60_000;

/// How many of the newest entries are searched for a similar one.
const MERGE_SEARCH_MAX: usize = 10;

/// Where a command was denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Context {
    /// A command by itself.
    Toplevel,
    /// Between MULTI and EXEC, or at EXEC.
    Multi,
    /// In a script.
    Lua,
}

/// Why something was denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The command.
    Command,
    /// A key.
    Key,
    /// A channel.
    Channel,
    /// A wrong name or password.
    Auth,
}

impl From<Denied> for Reason {
    fn from(denied: Denied) -> Reason {
        match denied {
            Denied::Command => Reason::Command,
            Denied::Key(_) => Reason::Key,
            Denied::Channel(_) => Reason::Channel,
        }
    }
}

/// A denied command or failed login.
#[derive(Clone, Debug)]
pub struct Event {
    /// Why it was denied.
    pub reason: Reason,
    /// Where it was denied.
    pub context: Context,
    /// The command's name, the key, or the channel.
    pub object: Vec<u8>,
    /// The user.
    pub username: Vec<u8>,
    /// Unix time in milliseconds.
    pub at_ms: u64,
    /// The client, as CLIENT LIST shows it.
    pub client: String,
}

impl Event {
    fn is_similar(&self, other: &Event) -> bool {
        (self.reason, self.context) == (other.reason, other.context)
            && self.at_ms.abs_diff(other.at_ms) <= MERGE_WINDOW_MS
            && (&self.object, &self.username) == (&other.object, &other.username)
    }
}

/// One entry: similar events.
#[derive(Clone, Debug)]
pub struct Entry {
    /// Unique on this node until it restarts.
    pub id: u64,
    /// Number of events.
    pub count: u64,
    /// Unix time in milliseconds of the first event.
    pub first_at_ms: u64,
    /// The latest event.
    pub latest: Event,
}

impl Entry {
    /// Makes one log of the entries of several nodes. Their ids are made of the time at which they began.
    pub fn joined(mut entries: Vec<Entry>) -> Vec<Entry> {
        /// Entries of one millisecond differ by their nodes' ids for them.
        const IDS_PER_MS: u64 = 1000;
        entries.sort_by_key(|entry| std::cmp::Reverse(entry.latest.at_ms));
        let mut joined: Vec<Entry> = Vec::new();
        for mut entry in entries {
            entry.id = entry.first_at_ms.saturating_mul(IDS_PER_MS) + entry.id % IDS_PER_MS;
            let mut recent = joined.iter_mut().rev().take(MERGE_SEARCH_MAX);
            match recent.find(|newer| newer.latest.is_similar(&entry.latest)) {
                Some(newer) => {
                    newer.count += entry.count;
                    (newer.id, newer.first_at_ms) =
                        (newer.id, newer.first_at_ms).min((entry.id, entry.first_at_ms));
                }
                None => joined.push(entry),
            }
        }
        joined
    }
}

/// See the module's documentation.
#[derive(Default)]
pub struct Log {
    entries: VecDeque<Entry>,
    next_id: u64,
    /// Number of events since the start, by [`Reason`].
    totals: [u64; 4],
}

impl Log {
    /// Adds an event, merged with a similar recent entry if there is one; keeps at most `len_max`
    /// entries.
    pub fn add(&mut self, event: Event, len_max: usize) {
        self.totals[event.reason as usize] += 1;
        let is_similar = |entry: &Entry| entry.latest.is_similar(&event);
        let similar = self.entries.iter().take(MERGE_SEARCH_MAX).position(is_similar);
        let entry = match similar.and_then(|index| self.entries.remove(index)) {
            Some(entry) => Entry { count: entry.count + 1, latest: event, ..entry },
            None => {
                let id = self.next_id;
                self.next_id += 1;
                Entry { id, count: 1, first_at_ms: event.at_ms, latest: event }
            }
        };
        self.entries.push_front(entry);
        self.entries.truncate(len_max);
    }

    /// The newest entries.
    pub fn newest(&self, count: usize) -> Vec<Entry> {
        self.entries.iter().take(count).cloned().collect()
    }

    /// Number of events for this reason since the start.
    pub fn total(&self, reason: Reason) -> u64 {
        self.totals[reason as usize]
    }

    /// Removes all entries.
    pub fn reset(&mut self) {
        self.entries.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(object: &str, at_ms: u64) -> Event {
        Event {
            reason: Reason::Key,
            context: Context::Toplevel,
            object: object.into(),
            username: b"u".into(),
            at_ms,
            client: format!("at {at_ms}"),
        }
    }

    #[test]
    fn similar_events_are_merged_and_old_entries_dropped() {
        let mut log = Log::default();
        for (object, at_ms) in [("a", 0), ("b", 1), ("a", 2), ("a", 70_000), ("c", 70_001)] {
            log.add(event(object, at_ms), 3);
        }
        let shown = |entry: &Entry| {
            let object = String::from_utf8_lossy(&entry.latest.object);
            let (first, last) = (entry.first_at_ms, &entry.latest.client);
            format!("{}: {object} {} times from {first}, last {last}", entry.id, entry.count)
        };
        let newest: Vec<_> = log.newest(10).iter().map(shown).collect();
        assert_eq!(
            newest,
            [
                "3: c 1 times from 70001, last at 70001",
                "2: a 1 times from 70000, last at 70000",
                "0: a 2 times from 0, last at 2"
            ]
        );
        assert_eq!(log.newest(1).len(), 1);
        log.reset();
        assert!(log.newest(10).is_empty());
        assert_eq!((log.total(Reason::Key), log.total(Reason::Auth)), (5, 0));
    }
}

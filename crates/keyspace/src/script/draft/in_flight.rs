//! Repeats the entries in flight on a draft, so that scripts need not wait for them (decision 0039).
//!
//! Apply goes on meanwhile. So all keys that these entries name are cloned at one moment between two entries; the other
//! keys of the base do not change.
//!
//! Invariant: a key gets the value that apply will give it, or is [`Origin::Unknown`]. It is unknown after a command
//! whose outcome depends on more than its keys and its entry's time: on a random choice, the budget or the room that
//! other commands have left, a watch, or the serving of blocked clients.

use super::{Draft, Origin};
use crate::budget::Allowance;
use crate::command::{Args, Flags, lookup};
use crate::entry::{EntriesInFlight, EntryReader, Record};
use crate::keyspace::{Call, Clock};
use crate::once::KEPT_REPLIES;

/// What is certain about how apply runs a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Certainty {
    /// It has run on a draft, and runs in the same way.
    Effect,
    /// It runs, unless it is refused for its costs.
    Plain,
    /// It may not run.
    None,
}

impl Draft {
    /// Gives the draft the state after the entries, of which there is at least one. Returns the seed of the last.
    pub(super) fn repeat(&mut self, in_flight: &EntriesInFlight) -> u64 {
        let entries: Vec<EntryReader<'_>> = in_flight.readers().collect();
        let after = entries.last().expect("the caller checked that").clock().seed;
        match self.clone_keys(&entries, after) {
            Some(unapplied) => unapplied.iter().for_each(|entry| self.repeat_entry(entry)),
            None => self.must_wait = true,
        }
        self.changed.keys.clear();
        after
    }

    /// Clones the keys of the entries that are not applied yet, and returns those. `None`: they change more than keys
    /// that they name, or the base is not in a state that the leader expected.
    fn clone_keys<'r, 'e>(
        &mut self,
        entries: &'r [EntryReader<'e>],
        last_seed: u64,
    ) -> Option<&'r [EntryReader<'e>]> {
        let base = self.base.clone();
        let _between_entries = base.lock_entry();
        self.overlay.become_draft_of(&base);
        let seed = base.last_seed();
        let first = entries.iter().position(|entry| entry.follows() == Some(seed));
        let unapplied = &entries[first.or((seed == last_seed).then_some(entries.len()))?..];
        let mut clone = |db, key: &[u8]| {
            if db != KEPT_REPLIES {
                self.copy_up(db, key, Origin::InFlight);
            }
        };
        let is_clear = unapplied.iter().all(|entry| entry.records().each_key(&mut clone));
        is_clear.then_some(unapplied)
    }

    fn repeat_entry(&mut self, entry: &EntryReader<'_>) {
        // Such an entry sets the time back, which changes any key.
        self.must_wait |= self.overlay.is_ahead_of(entry.clock().now_ms);
        let mut records = entry.records();
        while let Ok(Some(record)) = records.next_record() {
            let (commands, certainty) = match record {
                Record::Command { db, args } => (vec![(db, args)], Certainty::Plain),
                Record::Waiter { db, args, .. } => (vec![(db, args)], Certainty::None),
                Record::Effects { commands, .. } => (commands, Certainty::Effect),
                Record::Transaction { watched, commands, .. } if watched.is_empty() => {
                    (commands, Certainty::Plain)
                }
                Record::Transaction { commands, .. } => (commands, Certainty::None),
                Record::Ready { .. } => continue,
            };
            commands.iter().for_each(|(db, args)| self.repeat_command(entry, *db, args, certainty));
        }
    }

    fn repeat_command(
        &mut self,
        entry: &EntryReader<'_>,
        db: u8,
        args: Args<'_>,
        certainty: Certainty,
    ) {
        if db == KEPT_REPLIES {
            // Other commands only delete replies that have expired.
            if let [b"set", name, reply, ..] = args {
                self.new_replies_bytes += name.len() + reply.len();
                self.kept_replies.insert(name.to_vec(), reply.to_vec());
            }
            return;
        }
        let Some(command) = lookup(args).filter(|command| command.run.writes()) else { return };
        let mut keys = Vec::new();
        // Malformed key arguments name no key.
        let _ = command.spec.key_indexes(args, &mut |index| keys.push(args[index]));
        let (flags, limits) = (command.spec.flags, entry.growth_limits());
        let may_lack_room =
            flags.has(Flags::EXPANDS) && (limits.max.is_some() || limits.ceiling.is_some());
        let is_known = match certainty {
            Certainty::Effect => true,
            Certainty::Plain => !may_lack_room,
            Certainty::None => false,
        };
        let is_known = is_known && !keys.iter().any(|key| self.is_unknown(db, key));
        if !(is_known && self.run_as_apply(&Call { command, args, db }, entry.clock(), certainty)) {
            let copied_keys = &mut self.copied_keys[usize::from(db)];
            copied_keys.extend(keys.into_iter().map(|key| (key.into(), Origin::Unknown)));
        }
    }

    /// Runs a command on the overlay. Returns whether apply will have the same result.
    fn run_as_apply(&mut self, call: &Call<'_>, clock: Clock, certainty: Certainty) -> bool {
        let is_effect = certainty == Certainty::Effect;
        let mut writer = self.overlay.writer();
        writer.allowance = if is_effect { Allowance::UNLIMITED } else { Allowance::LEAST };
        let (random, mut has_run) = (writer.random, false);
        let (calls, changed) = (std::slice::from_ref(call), &mut self.changed);
        self.overlay
            .run(&mut writer, calls, clock, changed, &mut |_| {}, &mut |_, _| has_run = true);
        // Effects set the state of the random numbers before they use them.
        is_effect || (has_run && writer.random == random)
    }
}

//! Commands that only a leader puts into log entries; the server rejects them from clients.

use resp::Reply;

use crate::access::Txn;
use crate::command::{Arg, ArgKind, Args, Command, Flags, Group, Keys, Run, Spec};
use crate::events::{Class, Event, Events};
use crate::hash;
use crate::limits;
use crate::number::parse_cursor;
use crate::psync::Repeat;
use crate::publish::PUBLISH;

/// Their rows.
pub(crate) static COMMANDS: &[Command] =
    &[EXPIRE, TIME, EVICT, EVICT_VOLATILE, limits::SET_LIMITS, limits::CONFIGURE, DRAW, PUBLISH];

/// The most expired fields that the command deletes of one hash: about a millisecond to apply. It is not a limit for
/// all hashes together: while slots move, the same command runs where some of them are missing.
pub(crate) const FIELDS_MAX: usize = 1_000;

/// Deletes the expired keys that the expiry cycle found, and up to [`FIELDS_MAX`] expired fields of
/// each hash. Each is checked again at the entry's time, since it may have been set again.
const EXPIRE: Command = Command {
    spec: Spec {
        name: "ringfort.expire",
        group: Group::Generic,
        since: "7.0.0",
        complexity: "O(N) for N keys",
        summary: "Deletes the given keys if they have expired, or their fields that have.",
        arity: -2,
        keys: Keys::EVERY,
        flags: Flags::WRITE.and(Flags::INTERNAL),
        args: &[Arg::key("key").multiple()],
        repeat: Repeat::Expired,
        ..Spec::BASE
    },
    run: Run::Write(expire),
};

/// Moves the time of every replica forward, so that a read that hid an expired key may be answered.
/// See [`Keyspace::read`](crate::Keyspace::read).
const TIME: Command = Command {
    spec: Spec {
        name: "ringfort.time",
        group: Group::Generic,
        since: "7.0.0",
        complexity: "O(1)",
        summary: "Moves the time of the log forward.",
        arity: 1,
        keys: Keys::None,
        flags: Flags::WRITE.and(Flags::INTERNAL).and(Flags::CHANGES_NO_DATA),
        args: &[],
        repeat: Repeat::NOTHING,
        ..Spec::BASE
    },
    run: Run::Write(|_, _| Reply::OK),
};

/// Evicts the keys that the leader chose (`eviction`).
const EVICT: Command = Command {
    spec: Spec {
        name: "ringfort.evict",
        group: Group::Generic,
        since: "7.0.0",
        complexity: "O(N) for N keys",
        summary: "Evicts keys.",
        arity: -2,
        keys: Keys::EVERY,
        flags: Flags::WRITE.and(Flags::INTERNAL),
        args: &[Arg::key("key").multiple()],
        events: Events::changed(|notifier, _| notifier.notify_deleted("evicted", Class::Evicted)),
        ..Spec::BASE
    },
    run: Run::Write(evict),
};

fn evict(txn: &mut Txn<'_>, args: Args<'_>) -> Reply<'static> {
    let evicted = args[1..].iter().filter(|key| txn.remove(key)).count();
    Reply::Integer(evicted as i64)
}

/// The same for `volatile-*` policies. Each key is checked again, since it may have lost its expiry
/// after it was chosen.
const EVICT_VOLATILE: Command = Command {
    spec: Spec {
        name: "ringfort.evict-volatile",
        summary: "Evicts the given keys if they have an expiry.",
        events: Events::NONE,
        ..EVICT.spec
    },
    run: Run::Write(evict_volatile),
};

fn evict_volatile(txn: &mut Txn<'_>, args: Args<'_>) -> Reply<'static> {
    let (db, mut evicted) = (txn.db(), 0);
    let is_enabled = txn.keyspace.enabled_events().classes().has(Class::Evicted);
    for &key in &args[1..] {
        let stays = txn.peek(key).is_some_and(|found| found.expires_at_ms().is_none());
        if !stays && txn.remove(key) {
            evicted += 1;
            if is_enabled {
                txn.notify(Event { class: Class::Evicted, name: "evicted", db, key });
            }
        }
    }
    Reply::Integer(evicted)
}

/// Sets the state of the random numbers to what it was in a script's draft before the next command.
const DRAW: Command = Command {
    spec: Spec {
        name: "ringfort.draw",
        group: Group::Scripting,
        since: "7.0.0",
        complexity: "O(1)",
        summary: "Sets the random state for the next command.",
        arity: 2,
        keys: Keys::None,
        flags: Flags::WRITE.and(Flags::INTERNAL).and(Flags::CHANGES_NO_DATA),
        args: &[Arg::new("state", ArgKind::Integer)],
        repeat: Repeat::NOTHING,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| match parse_cursor(args[1]) {
        Some(state) => {
            txn.set_random_state(state);
            Reply::OK
        }
        None => Reply::error("ERR invalid random state"),
    }),
};

fn expire(txn: &mut Txn<'_>, args: Args<'_>) -> Reply<'static> {
    let mut deleted = 0;
    for key in &args[1..] {
        if txn.remove_expired(key) {
            deleted += 1;
        } else {
            hash::remove_expired(txn, key, FIELDS_MAX);
        }
    }
    Reply::Integer(deleted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::Classes;
    use crate::{Call, Clock, Keyspace, Observer, lookup};

    #[derive(Default)]
    struct RecordedEvents(Vec<String>);

    impl Observer for RecordedEvents {
        fn touched(&mut self, _: u8, _: u16, _: &[u8]) {}

        fn notify(&mut self, event: Event<'_>) {
            self.0.push(format!("{} {}", event.name, event.key.escape_ascii()));
        }
    }

    /// Runs a command and returns its keyspace notifications.
    fn run(keyspace: &Keyspace, now_ms: u64, words: &str) -> Vec<String> {
        let args: Vec<&[u8]> = words.split(' ').map(str::as_bytes).collect();
        let calls = [Call { command: lookup(&args).unwrap(), args: &args, db: 0 }];
        let mut events = RecordedEvents::default();
        keyspace.write(&calls, Clock { now_ms, seed: 1 }, &mut events, &mut |_| {});
        events.0
    }

    #[test]
    fn a_volatile_policy_does_not_evict_a_key_that_has_lost_its_expiry() {
        const NOW_MS: u64 = 1_700_000_000_000;
        let keyspace = Keyspace::new(1);
        keyspace.set_notification_classes(Classes::parse("KEA").unwrap());
        for words in ["set kept 1 ex 9", "set used 1 ex 9", "set over 1 px 1", "persist kept"] {
            run(&keyspace, NOW_MS, words);
        }
        let events = run(&keyspace, NOW_MS + 2, "ringfort.evict-volatile kept used over gone");
        assert_eq!(events, ["evicted used", "expired over"]);
        assert!(keyspace.kind(0, b"kept").is_some());
        assert_eq!(run(&keyspace, NOW_MS + 2, "ringfort.evict kept"), ["evicted kept"]);
        assert!(keyspace.is_empty(0));
    }
}

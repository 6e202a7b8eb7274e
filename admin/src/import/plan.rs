//! Decides how a command that ran at the source runs in the cluster: a pure function.

use bytes::Bytes;
use follow::Command;
use keyspace::command::{AccessRule, Coverage, DatabaseCommand, Flags, KeyAccess};
use keyspace::slot::slot_of;

use super::rewrite;

/// What to do for a command of the source.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Plan {
    /// Run these, each in one slot. They are independent of each other.
    InSlots(Vec<SlotCommand>),
    /// Run a command that combines keys of these slots.
    Across(Vec<u16>, Command),
    /// Empty one database, or all.
    Flush(Option<u8>),
    /// Run a command about functions on every shard.
    OnAllShards(Vec<Bytes>),
    /// Load a new snapshot: the cluster has no such command.
    StartAnew,
    /// It cannot run here, for this reason.
    Refused(String),
}

/// A command whose keys are in one slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SlotCommand {
    pub(super) slot: u16,
    pub(super) database: u8,
    /// Other databases that it accesses (MOVE).
    pub(super) databases: Vec<u8>,
    pub(super) args: Vec<Bytes>,
}

/// `now_ms`: the time, for sources that send relative expiries.
pub(super) fn plan(command: Command, now_ms: u64) -> Plan {
    let Command { database, args } = command;
    let Ok(database) = u8::try_from(database) else {
        return Plan::Refused(format!("database {database} does not exist in the cluster"));
    };
    let args = rewrite::to_absolute_times(args, now_ms);
    let words: Vec<&[u8]> = args.iter().map(|arg| &arg[..]).collect();
    let name = || String::from_utf8_lossy(words.first().unwrap_or(&&b""[..])).to_uppercase();
    let Some(row) = keyspace::lookup(&words).filter(|row| row.spec.accepts(words.len())) else {
        return Plan::Refused(format!("the cluster does not know this form of {}", name()));
    };
    match row.spec.coverage {
        Coverage::Scripts => return Plan::OnAllShards(args),
        Coverage::Database(DatabaseCommand::Flush) => return Plan::Flush(Some(database)),
        Coverage::Database(DatabaseCommand::FlushAll) => return Plan::Flush(None),
        Coverage::Database(DatabaseCommand::Swap) => return Plan::StartAnew,
        _ => {}
    }
    let mut keys = Vec::new();
    let found = row.spec.key_indexes(&words, &mut |index| keys.push(index));
    let Some(first) = keys.first().filter(|_| found.is_ok()) else {
        return Plan::Refused(format!("{} names no key", name()));
    };
    let slot = slot_of(words[*first]);
    if keys.iter().all(|index| slot_of(words[*index]) == slot) {
        let databases = match row.spec.flags.has(Flags::OTHER_DB) {
            // Each number behind the keys that could be a database; more of them do no harm.
            true => words[1 + *first..].iter().filter_map(|word| parse_database(word)).collect(),
            false => Vec::new(),
        };
        return Plan::InSlots(vec![SlotCommand { slot, database, databases, args }]);
    }
    if matches!(row.spec.access, AccessRule::All(KeyAccess::Removes)) {
        // Large values are not copied only to be deleted.
        let deleted = keys.iter().map(|index| SlotCommand {
            slot: slot_of(words[*index]),
            database,
            databases: Vec::new(),
            args: vec![args[0].clone(), args[*index].clone()],
        });
        return Plan::InSlots(deleted.collect());
    }
    let slots = keys.iter().map(|index| slot_of(words[*index])).collect();
    let args = rewrite::without_conditions(args);
    Plan::Across(slots, Command { database: database.into(), args })
}

fn parse_database(word: &[u8]) -> Option<u8> {
    str::from_utf8(word).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<Bytes> {
        line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
    }

    fn plan_of(line: &str) -> Plan {
        plan(Command { database: 2, args: words(line) }, 1_000)
    }

    fn in_slots(commands: &[(&str, &str, &[u8])]) -> Plan {
        let commands = commands.iter().map(|(key, line, databases)| SlotCommand {
            slot: slot_of(key.as_bytes()),
            database: 2,
            databases: databases.to_vec(),
            args: words(line),
        });
        Plan::InSlots(commands.collect())
    }

    #[test]
    fn a_command_about_one_slot_runs_there() {
        assert_eq!(plan_of("SET k v"), in_slots(&[("k", "SET k v", &[])]));
        let both = "SUNIONSTORE {k}1 {k}2";
        assert_eq!(plan_of(both), in_slots(&[("k", both, &[])]));
        assert_eq!(plan_of("MOVE k 3"), in_slots(&[("k", "MOVE k 3", &[3])]));
    }

    #[test]
    fn deleted_keys_are_deleted_one_by_one_and_others_are_combined() {
        assert_eq!(plan_of("DEL a b"), in_slots(&[("a", "DEL a", &[]), ("b", "DEL b", &[])]));
        let slots = [b"a", b"b"].map(|key| slot_of(key)).to_vec();
        let across = |line| Plan::Across(slots.clone(), Command { database: 2, args: words(line) });
        assert_eq!(plan_of("SMOVE a b x"), across("SMOVE a b x"));
        assert_eq!(plan_of("RENAMENX a b"), across("RENAME a b"));
    }

    #[test]
    fn commands_without_keys_concern_databases_functions_or_nothing() {
        assert_eq!(plan_of("FLUSHDB ASYNC"), Plan::Flush(Some(2)));
        assert_eq!(plan_of("FLUSHALL"), Plan::Flush(None));
        assert_eq!(plan_of("FUNCTION FLUSH"), Plan::OnAllShards(words("FUNCTION FLUSH")));
        assert_eq!(plan_of("SWAPDB 0 1"), Plan::StartAnew);
        for line in ["FT.CREATE i", "GET", "KEYS *"] {
            assert!(matches!(plan_of(line), Plan::Refused(_)), "{line}");
        }
    }
}

//! Decides how a command that ran at the source runs in the cluster: a pure function.

use bytes::Bytes;
use keyspace::command::{AccessRule, Coverage, DatabaseCommand, Flags, KeyAccess};
use keyspace::slot::slot_of;
use redis_source::Command;

use super::dirty::Key;
use super::rewrite;

mod indexes;

pub(super) use self::indexes::{INDEX, describe};

/// What to do for a command of the source.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Plan {
    /// Run these, each in one slot. They are independent of each other.
    InSlots(Vec<SlotCommand>),
    /// Run a command that combines keys of these slots.
    CrossSlot(Vec<u16>, Command),
    /// Empty one database, or all.
    Flush(Option<u8>),
    /// Run a command about functions or indexes on every shard, in this database.
    OnAllShards(u8, Vec<Bytes>),
    /// Load a new snapshot: the cluster has no such command.
    FullResync,
    /// Copy its keys from the source: here it could have another effect.
    Copy,
    /// The same with the keys that the source finds in it.
    Unknown(u8, Vec<Bytes>),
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
    let args = rewrite::without_limit(rewrite::to_absolute_times(args, now_ms));
    if let Some(plan) = indexes::plan(database, &args) {
        return plan;
    }
    let words: Vec<&[u8]> = args.iter().map(|arg| &arg[..]).collect();
    let Some(row) = keyspace::lookup(&words).filter(|row| row.spec.accepts(words.len())) else {
        return Plan::Unknown(database, args);
    };
    match row.spec.coverage {
        Coverage::Scripts => return Plan::OnAllShards(0, args),
        Coverage::Database(DatabaseCommand::Flush) => return Plan::Flush(Some(database)),
        Coverage::Database(DatabaseCommand::FlushAll) => return Plan::Flush(None),
        Coverage::Database(DatabaseCommand::Swap) => return Plan::FullResync,
        _ => {}
    }
    let mut keys = Vec::new();
    let found = row.spec.key_indexes(&words, &mut |index| keys.push(index));
    let Some(first) = keys.first().filter(|_| found.is_ok()) else {
        return Plan::Unknown(database, args);
    };
    if rewrite::is_inexact(&args) {
        return Plan::Copy;
    }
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
    if row.spec.flags.has(Flags::OTHER_DB) && words.len() > 1 + keys.len() + 1 {
        // It names a database, and the importer's copies are in one.
        return Plan::Copy;
    }
    let slots = keys.iter().map(|index| slot_of(words[*index])).collect();
    let args = rewrite::without_conditions(args);
    Plan::CrossSlot(slots, Command { database: database.into(), args })
}

/// The keys that a command may read or write, and whether it deletes them. None if it is not known.
pub(super) fn keys(database: u32, args: &[Bytes]) -> (Vec<Key>, bool) {
    let words: Vec<&[u8]> = args.iter().map(|arg| &arg[..]).collect();
    let Some((row, database)) = keyspace::lookup(&words).zip(u8::try_from(database).ok()) else {
        return (Vec::new(), false);
    };
    let mut indexes = Vec::new();
    if row.spec.accepts(words.len()) {
        let _ = row.spec.key_indexes(&words, &mut |index| indexes.push(index));
    }
    let options = indexes
        .last()
        .filter(|_| row.spec.flags.has(Flags::OTHER_DB))
        .map_or(&[][..], |last| &words[last + 1..]);
    let databases = options.iter().filter_map(|word| parse_database(word)).chain([database]);
    let keys = databases.flat_map(|database| indexes.iter().map(move |index| (database, *index)));
    let keys = keys.map(|(database, index)| (database, words[index].to_vec())).collect();
    (keys, matches!(row.spec.access, AccessRule::All(KeyAccess::Removes)))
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
        let cross_slot =
            |line| Plan::CrossSlot(slots.clone(), Command { database: 2, args: words(line) });
        assert_eq!(plan_of("SMOVE a b x"), cross_slot("SMOVE a b x"));
        assert_eq!(plan_of("RENAMENX a b"), cross_slot("RENAME a b"));
    }

    #[test]
    fn commands_without_keys_concern_databases_functions_or_nothing() {
        assert_eq!(plan_of("FLUSHDB ASYNC"), Plan::Flush(Some(2)));
        assert_eq!(plan_of("FLUSHALL"), Plan::Flush(None));
        assert_eq!(plan_of("FUNCTION FLUSH"), Plan::OnAllShards(0, words("FUNCTION FLUSH")));
        assert_eq!(plan_of("SWAPDB 0 1"), Plan::FullResync);
        for line in ["TS.QUERYINDEX i", "GET", "KEYS *"] {
            assert_eq!(plan_of(line), Plan::Unknown(2, words(line)));
        }
    }

    #[test]
    fn changes_of_indexes_run_on_all_shards_unless_they_delete_keys() {
        for (line, change) in [
            ("FT._CREATEIFNX i SCHEMA g TAG", "put i SCHEMA g TAG"),
            ("FT._DROPINDEXIFX i", "drop i"),
            ("FT.DROP i KEEPDOCS", "drop i"),
            ("FT.ALIASUPDATE a i", "alias a i"),
        ] {
            assert_eq!(plan_of(line), Plan::OnAllShards(2, words(&format!("{INDEX} {change}"))));
        }
        assert_eq!(plan_of("FT.DROPINDEX i DD"), Plan::FullResync);
    }

    #[test]
    fn what_could_have_another_effect_is_copied() {
        for line in [
            "COPY a b DB 3",
            "SORT {l} BY w* STORE {l}d",
            "XADD s IDMP p i 1-1 f v",
            "TOPK.ADD k a",
            "ZRANGESTORE a b 0 1 BYSCORE LIMIT -2 5",
        ] {
            assert_eq!(plan_of(line), Plan::Copy, "{line}");
        }
        assert_ne!(plan_of("ZRANGESTORE a b 0 1 BYSCORE LIMIT 2 -1"), Plan::Copy);
        assert!(keys(2, &words("COPY a b DB 3")).0.contains(&(3, b"b".to_vec())));
        let trimmed = "XADD s NOMKSTREAM MAXLEN = 9 1-1 LIMIT 5";
        assert_eq!(
            plan_of("XADD s NOMKSTREAM MAXLEN = 9 LIMIT 5 1-1 LIMIT 5"),
            in_slots(&[("s", trimmed, &[])])
        );
    }
}

//! Moves and copies values to other keys or databases: COPY, MOVE, RENAME, RENAMENX.
//!
//! In a cluster, the server checks beforehand whether clients may use the other database: every replica has room for
//! more.

use resp::Reply;

use super::database::database;
use crate::access::{KeyRef, Txn};
use crate::argument::{Answer, NO_SUCH_DB_TEXT, SYNTAX, into_reply, is};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, Flags, Group, KeyAccess, Keys, Misses, Run, Spec,
};
use crate::events::{Events, Notifier};
use crate::number::parse_i64;
use crate::psync::Repeat;

const SAME_OBJECT: Reply<'static> = Reply::error("ERR source and destination objects are the same");
const NO_SUCH_KEY: Reply<'static> = Reply::error("ERR no such key");

pub(super) const COPY: Command = Command {
    spec: Spec {
        name: "copy",
        group: Group::Generic,
        since: "6.2.0",
        complexity: "O(1) for strings, O(N) for collections of N elements",
        summary: "Copies the value and the TTL of a key to another key.",
        arity: -3,
        keys: Keys::FIRST_TWO,
        flags: Flags::WRITE
            .and(Flags::DENYOOM)
            .and(Flags::OTHER_DB)
            .and(Flags::EXPANDS)
            .and(Flags::EXPOSES),
        args: &[
            Arg::key("source"),
            Arg::key("destination"),
            Arg::new("destination-db", ArgKind::Integer).after("DB").optional(),
            Arg::keyword("replace", "REPLACE").optional(),
        ],
        access: AccessRule::Each(&[KeyAccess::Reads, KeyAccess::Overwrites]),
        events: Events::changed(notify_copy),
        misses: Misses::First,
        refused_in_cluster: Some(refused_copy),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(copy(txn, args))),
};

fn copy(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let from = KeyRef { db: txn.db(), key: args[1] };
    let mut to = KeyRef { db: txn.db(), key: args[2] };
    let mut replace = false;
    let mut rest = &args[3..];
    while let [option, tail @ ..] = rest {
        rest = tail;
        if is(option, "REPLACE") {
            replace = true;
        } else if is(option, "DB")
            && let [index, tail @ ..] = rest
        {
            to.db = database(txn, index)?;
            rest = tail;
        } else {
            return Err(SYNTAX);
        }
    }
    if from == to {
        return Err(SAME_OBJECT);
    }
    if !replace && txn.peek_at(to).is_some() {
        return Ok(Reply::Integer(0));
    }
    Ok(Reply::Integer(i64::from(txn.copy(from, to)?)))
}

/// The database that COPY names; its last DB option is effective.
fn database_of_copy(args: Args<'_>) -> Option<u8> {
    let option = args[3..].iter().rposition(|arg| is(arg, "DB"))?;
    parse_database(args.get(option + 4)?)
}

fn parse_database(arg: &[u8]) -> Option<u8> {
    std::str::from_utf8(arg).ok()?.parse().ok()
}

/// Refuses COPY to a database that the cluster does not have. What is no number has an error of its own.
fn refused_copy(args: Args<'_>, databases: u8) -> Option<&'static str> {
    let named = args[3..].windows(2).filter(|pair| is(pair[0], "DB"));
    let is_missing =
        named.filter_map(|pair| parse_i64(pair[1])).any(|db| !(0..databases.into()).contains(&db));
    let why = match databases {
        1 => "ERR Copying to another database is not allowed in cluster mode",
        _ => NO_SUCH_DB_TEXT,
    };
    is_missing.then_some(why)
}

/// Refuses MOVE to a database that the cluster does not have.
fn refused_move(args: Args<'_>, databases: u8) -> Option<&'static str> {
    match databases {
        1 => Some("ERR MOVE is not allowed in cluster mode"),
        _ => parse_i64(args[2])
            .filter(|db| !(0..databases.into()).contains(db))
            .map(|_| NO_SUCH_DB_TEXT),
    }
}

fn notify_copy(notifier: &mut Notifier<'_, '_, '_>, _: &Reply<'_>) {
    let [source, destination] = notifier.keys else { return };
    if source.before.exists() {
        let db = database_of_copy(notifier.args()).unwrap_or(source.key_ref.db);
        let to = KeyRef { db, ..destination.key_ref };
        notifier.notify_created(to, &[("copy_to", to)]);
        // What was there before is known only for the client's database.
        if to.db == destination.key_ref.db {
            notifier.send_overwritten(destination);
        }
    }
}

fn notify_move(notifier: &mut Notifier<'_, '_, '_>, _: &Reply<'_>) {
    let [source] = notifier.keys else { return };
    if source.before.exists() {
        let from = source.key_ref;
        let to = KeyRef { db: parse_database(notifier.args()[2]).unwrap_or(from.db), ..from };
        notifier.notify_created(to, &[("move_from", from), ("move_to", to)]);
    }
}

fn notify_rename(notifier: &mut Notifier<'_, '_, '_>, _: &Reply<'_>) {
    let [source, destination] = notifier.keys else { return };
    if source.before.exists() {
        let (from, to) = (source.key_ref, destination.key_ref);
        notifier.notify_created(to, &[("rename_from", from), ("rename_to", to)]);
        notifier.send_overwritten(destination);
    }
}

pub(super) const MOVE: Command = Command {
    spec: Spec {
        name: "move",
        group: Group::Generic,
        since: "1.0.0",
        complexity: "O(1)",
        summary: "Moves a key to another database.",
        arity: 3,
        keys: Keys::FIRST,
        flags: Flags::WRITE
            .and(Flags::FAST)
            .and(Flags::OTHER_DB)
            .and(Flags::MOVES_KEY)
            .and(Flags::EXPOSES),
        args: &[Arg::key("key"), Arg::new("db", ArgKind::Integer)],
        events: Events::changed(notify_move),
        refused_in_cluster: Some(refused_move),
        repeat: Repeat::Same,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(move_key(txn, args))),
};

fn move_key(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let from = KeyRef { db: txn.db(), key: args[1] };
    let to = KeyRef { db: database(txn, args[2])?, key: args[1] };
    if from == to {
        return Err(SAME_OBJECT);
    }
    if txn.peek_at(to).is_some() {
        return Ok(Reply::Integer(0));
    }
    Ok(Reply::Integer(i64::from(txn.rename(from, to))))
}

const RENAME_ARGS: &[Arg] = &[Arg::key("key"), Arg::key("newkey")];

pub(super) const RENAME: Command = Command {
    spec: Spec {
        name: "rename",
        group: Group::Generic,
        since: "1.0.0",
        complexity: "O(1)",
        summary: "Renames a key, and replaces the one that has the new name.",
        arity: 3,
        keys: Keys::FIRST_TWO,
        flags: Flags::WRITE.and(Flags::GROWS).and(Flags::MOVES_KEY).and(Flags::EXPOSES),
        args: RENAME_ARGS,
        access: AccessRule::Each(&[KeyAccess::Takes, KeyAccess::Overwrites]),
        events: Events::changed(notify_rename),
        repeat: Repeat::Same,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(rename(txn, args))),
};

fn rename(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let db = txn.db();
    match txn.rename(KeyRef { db, key: args[1] }, KeyRef { db, key: args[2] }) {
        true => Ok(Reply::OK),
        false => Err(NO_SUCH_KEY),
    }
}

pub(super) const RENAMENX: Command = Command {
    spec: Spec {
        name: "renamenx",
        group: Group::Generic,
        since: "1.0.0",
        complexity: "O(1)",
        summary: "Renames a key if no key has the new name.",
        arity: 3,
        keys: Keys::FIRST_TWO,
        flags: Flags::WRITE
            .and(Flags::GROWS)
            .and(Flags::FAST)
            .and(Flags::MOVES_KEY)
            .and(Flags::EXPOSES),
        args: RENAME_ARGS,
        access: AccessRule::Each(&[KeyAccess::Takes, KeyAccess::Creates]),
        events: Events::changed(notify_rename),
        repeat: Repeat::Same,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(renamenx(txn, args))),
};

fn renamenx(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    if !txn.contains(args[1]) {
        return Err(NO_SUCH_KEY);
    }
    if txn.contains(args[2]) {
        return Ok(Reply::Integer(0));
    }
    rename(txn, args)?;
    Ok(Reply::Integer(1))
}

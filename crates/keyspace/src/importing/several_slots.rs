//! An imported command with keys of several slots: one transaction, which also advances the position of each slot.
//!
//! It runs on a draft, so it is the same within a shard and across shards. The command, or each of its parts, is
//! wrapped in `ringfort.at`, which gives it the source's time.

use std::collections::BTreeSet;

use resp::Reply;

use super::{BASE, FAILED, MAY_HAVE_FAILED, POSITION, malformed, numbers_as_bytes, two_numbers};
use crate::across::Spread;
use crate::argument::{Answer, SYNTAX, into_reply};
use crate::command::{Arg, ArgKind, Args, Command, Flags, Keys, Run, Spec, lookup};
use crate::keyspace::Call;
use crate::number::parse_cursor;
use crate::once::record_name;
use crate::psync::Repeat;
use crate::script::Engine;
use crate::slot::slot_of;

/// Drafts keep only records that expire. This is the end of the year 9999.
const NEVER_MS: u64 = 253_402_300_799_000;

/// The importer of 0.2.0 wrote one slot after the other, and may have stopped between two.
const HALF_DONE: Reply<'static> = Reply::error("ERR an earlier import has run a part of it");

/// Their rows.
pub(crate) static COMMANDS: &[Command] = &[TRANSACTION, AT];

const TRANSACTION: Command = Command {
    spec: Spec {
        name: "ringfort.import-transaction",
        complexity: "As that of the command",
        summary: "Runs a command of another server on keys of several slots, unless it ran before.",
        arity: -6,
        keys: Keys::Counted { at: 3 },
        flags: Flags::WRITE.and(Flags::INTERNAL).and(Flags::DENYOOM),
        args: &[
            Arg::new("position", ArgKind::String),
            Arg::new("numbers", ArgKind::String),
            Arg::new("numkeys", ArgKind::Integer),
            Arg::key("key").multiple(),
            Arg::new("arg", ArgKind::String).multiple(),
        ],
        ..BASE
    },
    run: Run::Draft(|engine, args| into_reply(transaction(engine, args))),
};

const AT: Command = Command {
    spec: Spec {
        name: "ringfort.at",
        complexity: "As that of the command",
        summary: "Runs a command at an earlier time.",
        arity: -5,
        keys: Keys::Counted { at: 2 },
        flags: Flags::WRITE.and(Flags::INTERNAL),
        args: &[
            Arg::new("time", ArgKind::Integer),
            Arg::new("numkeys", ArgKind::Integer),
            Arg::key("key").multiple(),
            Arg::new("arg", ArgKind::String).multiple(),
        ],
        repeat: Repeat::Values,
        spread: Spread::AtEarlierTime,
        ..BASE
    },
    run: Run::Write(|txn, args| {
        let Some((now_ms, inner)) = unwrap_earlier(args) else { return SYNTAX };
        // The source has executed it.
        txn.budget().lift();
        let (entry_ms, db) = (txn.now_ms(), txn.db());
        txn.set_now_ms(now_ms.min(entry_ms));
        let reply = super::run_row(txn, &Call { db, ..inner });
        txn.set_now_ms(entry_ms);
        reply
    }),
};

/// The arguments of the internal command that runs `args` as a transaction. It takes up the numbers from `first` to
/// `last` of the epoch.
pub fn import_transaction_args(
    (epoch, now_ms): (u64, u64),
    (first, last): (u64, u64),
    args: Args<'_>,
) -> Vec<Vec<u8>> {
    let name = TRANSACTION.spec.name.into();
    with_keys(vec![name, numbers_as_bytes((epoch, now_ms)), numbers_as_bytes((first, last))], args)
}

/// The arguments of the internal command that runs `args` at `now_ms`.
pub(crate) fn wrap_earlier(now_ms: u64, args: Args<'_>) -> Vec<Vec<u8>> {
    with_keys(vec![AT.spec.name.into(), now_ms.to_string().into_bytes()], args)
}

/// The time and the command in such arguments, in database 0. `None`: they are malformed.
pub(crate) fn unwrap_earlier<'a>(args: Args<'a>) -> Option<(u64, Call<'a>)> {
    let (keys, inner) = split_keys(&args[2..])?;
    let command = lookup(inner).filter(|command| command.spec.accepts(inner.len()))?;
    // Only the named keys are locked.
    let is_plain = command.spec.spread != Spread::AtEarlierTime && keys_of(inner) == keys;
    is_plain.then_some((parse_cursor(args[1])?, Call { command, args: inner, db: 0 }))
}

fn with_keys(mut head: Vec<Vec<u8>>, args: Args<'_>) -> Vec<Vec<u8>> {
    let keys = keys_of(args);
    head.push(keys.len().to_string().into_bytes());
    head.extend(keys.iter().chain(args).map(|word| word.to_vec()));
    head
}

/// Counted keys, and the command behind them.
fn split_keys<'a>(counted: Args<'a>) -> Option<(Args<'a>, Args<'a>)> {
    let count = usize::try_from(parse_cursor(counted[0])?).ok()?;
    counted[1..]
        .split_at_checked(count)
        .filter(|(keys, inner)| !keys.is_empty() && !inner.is_empty())
}

fn keys_of<'a>(args: &[&'a [u8]]) -> Vec<&'a [u8]> {
    let mut keys = Vec::new();
    if let Some(command) = lookup(args).filter(|command| command.spec.accepts(args.len())) {
        // Malformed key arguments name no key, and the reply will be an error.
        let _ = command.spec.key_indexes(args, &mut |index| keys.push(args[index]));
    }
    keys
}

/// A command that fails changes no position: the importer then records the failure in each slot.
fn transaction(engine: &mut Engine, args: Args<'_>) -> Answer<'static> {
    let (epoch, now_ms) = two_numbers(args[1]).map_err(malformed)?;
    let (first, last) = two_numbers(args[2]).map_err(malformed)?;
    let (keys, inner) = split_keys(&args[3..]).ok_or(SYNTAX)?;
    let slots: BTreeSet<u16> = keys.iter().map(|key| slot_of(key)).collect();
    let position = latest(engine, &slots, POSITION)?;
    if position >= (epoch, last) {
        let failed = latest(engine, &slots, FAILED)?;
        return if failed.0 == epoch && failed.1 >= first {
            Err(MAY_HAVE_FAILED)
        } else {
            Ok(Reply::Null)
        };
    }
    if position >= (epoch, first) {
        return Err(HALF_DONE);
    }
    if let Some(shortage) = engine.shortage() {
        return Err(shortage.reply());
    }
    let wrapped = wrap_earlier(now_ms, inner);
    let wrapped: Vec<&[u8]> = wrapped.iter().map(Vec::as_slice).collect();
    let command = lookup(&wrapped).expect("it is in the table");
    let (call, mut reply) = (Call { command, args: &wrapped, db: engine.db() }, Reply::Null);
    if engine.call(&call, &mut |answer| reply = answer.into_owned())
        && !matches!(reply, Reply::Error(_))
    {
        for slot in slots {
            engine.keep_reply(
                record_name(slot, POSITION),
                numbers_as_bytes((epoch, last)),
                NEVER_MS,
            );
        }
    }
    Ok(reply)
}

/// The highest position that one of the slots stores under a name.
fn latest(
    engine: &Engine,
    slots: &BTreeSet<u16>,
    name: &[u8],
) -> Result<(u64, u64), Reply<'static>> {
    let mut stored = slots.iter().filter_map(|slot| engine.kept_reply(&record_name(*slot, name)));
    stored.try_fold((0, 0), |latest, one| Ok(two_numbers(&one).map_err(malformed)?.max(latest)))
}

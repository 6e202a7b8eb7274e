//! Reading fields and changing them in one command: HGETEX sets when they expire, HGETDEL deletes them.

use resp::Reply;

use super::field_arguments::{FIELDS, fields, time_ms};
use super::{Hash, cost, repeat};
use crate::access::Txn;
use crate::argument::{Answer, into_reply, is};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, DataCopy, Flags, Group, KeyAccess, Keys, Run, Spec,
    level,
};
use crate::events::{Class, Events, Notifier};
use crate::psync::{Commands, Executed, Repeat};
use crate::string::expiration::{Form, MILLISECONDS, SECONDS, UNIX_MILLISECONDS, UNIX_SECONDS};

pub(super) const HGETEX: Command = Command {
    spec: Spec {
        name: "hgetex",
        group: Group::Hash,
        since: "8.0.0",
        complexity: "O(N) for N fields in the arguments",
        summary: "Returns the values of fields of a hash, and can change when they expire.",
        arity: -5,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::GROWS).and(Flags::FAST),
        args: &[
            Arg::key("key"),
            Arg::new(
                "expiration",
                ArgKind::OneOf(&[
                    SECONDS,
                    MILLISECONDS,
                    UNIX_SECONDS,
                    UNIX_MILLISECONDS,
                    Arg::keyword("persist", "PERSIST"),
                ]),
            )
            .optional(),
            FIELDS,
        ],
        events: Events::changed(notify_hgetex),
        repeat: Repeat::By(repeat_hgetex),
        needs_level: level::NEEDS_REDIS_8,
        copy: Some(DataCopy::of(|view, args| {
            let fields = args.iter().skip(2).position(|arg| is(arg, "FIELDS"));
            let fields = fields.and_then(|at| args.get(at + 4..)).unwrap_or_default();
            view.bytes_like(b"hmget", &args[1..2], fields)
        })),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(hgetex(txn, args))),
};

/// What HGETEX does to fields.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Nothing,
    Persist,
    Expire(u64),
    /// The time has passed.
    Delete,
}

impl Change {
    /// Parses the option, if there is one. Also returns the arguments after it.
    fn read<'a>(args: Args<'a>, now_ms: u64) -> Result<(Change, Args<'a>), Reply<'static>> {
        let [option, rest @ ..] = &args[2..] else { return Err(TOO_FEW) };
        let (change, rest) = match (Form::named(option), rest) {
            (Some(form), [amount, rest @ ..]) => {
                let time_ms = time_ms(amount, form, now_ms, "hgetex")?;
                let change =
                    if time_ms <= now_ms { Change::Delete } else { Change::Expire(time_ms) };
                (change, rest)
            }
            _ if is(option, "PERSIST") => (Change::Persist, rest),
            _ => (Change::Nothing, &args[2..]),
        };
        if rest.len() < 2 { Err(TOO_FEW) } else { Ok((change, rest)) }
    }
}

const TOO_FEW: Reply<'static> = Reply::error("ERR wrong number of arguments for 'hgetex' command");

fn hgetex(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    // As in Redis, the error for another type comes before those for the arguments.
    txn.data::<Hash>(args[1])?;
    let now_ms = txn.now_ms();
    let (change, rest) = Change::read(args, now_ms)?;
    let fields = fields(rest)?;
    cost::spend_expiries(txn, args[1], fields.len())?;
    // A field that is deleted has no value the second time.
    if change != Change::Delete {
        cost::spend_repeated_values(txn, args[1], fields)?;
    }
    each_value(txn, args[1], fields, |hash, field, expires| match change {
        Change::Nothing => false,
        Change::Persist => {
            if expires {
                hash.set_expiry(field, None);
            }
            expires
        }
        Change::Expire(time_ms) => {
            hash.set_expiry(field, Some(time_ms));
            true
        }
        Change::Delete => hash.remove(field, now_ms),
    })
}

fn repeat_hgetex(executed: &Executed<'_>) -> Option<Commands> {
    match Change::read(executed.args, executed.now_ms).ok()?.0 {
        Change::Nothing => Some(Vec::new()),
        // HSET clears an expiry too, and unlike HPERSIST every follower knows it.
        Change::Persist => repeat::fields(executed, repeat::changed_fields(executed)?),
        Change::Expire(_) | Change::Delete => repeat::expiries(executed),
    }
}

fn notify_hgetex(notifier: &mut Notifier<'_, '_, '_>, _: &Reply<'_>) {
    let [key] = notifier.keys else { return };
    let Ok((change, _)) = Change::read(notifier.args(), notifier.now_ms()) else { return };
    let event = match change {
        Change::Nothing => return,
        Change::Persist => "hpersist",
        Change::Expire(_) => "hexpire",
        Change::Delete => "hdel",
    };
    notifier.send(Class::Hash, event, key.key_ref);
    notifier.send_if_deleted(key);
}

pub(super) const HGETDEL: Command = Command {
    spec: Spec {
        name: "hgetdel",
        group: Group::Hash,
        since: "8.0.0",
        complexity: "O(N) for N fields in the arguments",
        summary: "Returns the values of fields of a hash and deletes the fields.",
        arity: -5,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::FAST),
        args: &[Arg::key("key"), FIELDS],
        access: AccessRule::All(KeyAccess::Takes),
        events: Events::change(Class::Hash, |_| "hdel"),
        repeat: Repeat::By(repeat::expiries),
        needs_level: level::NEEDS_REDIS_8,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(hgetdel(txn, args))),
};

fn hgetdel(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    txn.data::<Hash>(args[1])?;
    let now_ms = txn.now_ms();
    let fields = fields(&args[2..])?;
    cost::spend_searches(txn, args[1], 2 * fields.len())?;
    each_value(txn, args[1], fields, |hash, field, _| hash.remove(field, now_ms))
}

/// Replies with the value of each field, and calls `change` for those that exist, with whether they expire. It returns
/// whether it changed anything.
fn each_value(
    txn: &mut Txn<'_>,
    key: &[u8],
    fields: Args<'_>,
    change: impl Fn(&mut Hash, &[u8], bool) -> bool,
) -> Answer<'static> {
    let now_ms = txn.now_ms();
    let values = txn.edit::<Hash, _>(key, |hash| {
        let mut changed = false;
        let value = |field: &&[u8]| {
            let Some(found) = hash.view().field(field, now_ms) else { return Reply::Null };
            let (value, expires) =
                (found.value.reply().into_owned(), found.expires_at_ms.is_some());
            changed |= change(hash, field, expires);
            value
        };
        let values: Vec<Reply<'static>> = fields.iter().map(value).collect();
        if !changed {
            hash.unchanged();
        }
        values
    })?;
    Ok(Reply::Array(values.unwrap_or_else(|| vec![Reply::Null; fields.len()])))
}

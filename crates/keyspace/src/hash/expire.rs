//! Setting and clearing the expiry of fields: HEXPIRE, HPEXPIRE, HEXPIREAT, HPEXPIREAT, HPERSIST. Also the deletion of
//! fields that have expired.

use resp::Reply;

use super::field_arguments::{FIELDS, fields, fields_or, time_ms};
use super::{Hash, cost, repeat};
use crate::access::Txn;
use crate::argument::{Answer, into_reply};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, Flags, Group, KeyAccess, Keys, Run, Spec, level,
};
use crate::events::{Class, Event, Events, Notifier};
use crate::expiry::{CONDITION, Conditions};
use crate::psync::Repeat;
use crate::string::expiration::Form;

const fn spec(name: &'static str, summary: &'static str, arity: i32, args: &'static [Arg]) -> Spec {
    Spec {
        name,
        group: Group::Hash,
        since: "7.4.0",
        complexity: "O(N) for N fields in the arguments",
        summary,
        arity,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::GROWS).and(Flags::FAST),
        args,
        access: AccessRule::All(KeyAccess::Updates),
        events: Events::changed(notify_expire),
        needs_level: level::NEEDS_REDIS_8,
        repeat: Repeat::By(repeat::expiries),
        ..Spec::BASE
    }
}

pub(super) const HEXPIRE: Command = Command {
    spec: spec(
        "hexpire",
        "Sets the time to live of fields of a hash in seconds.",
        -6,
        &[Arg::key("key"), Arg::new("seconds", ArgKind::Integer), CONDITION, FIELDS],
    ),
    run: Run::Write(|txn, args| into_reply(expire(txn, args, "hexpire", Form::Seconds))),
};

pub(super) const HPEXPIRE: Command = Command {
    spec: spec(
        "hpexpire",
        "Sets the time to live of fields of a hash in milliseconds.",
        -6,
        &[Arg::key("key"), Arg::new("milliseconds", ArgKind::Integer), CONDITION, FIELDS],
    ),
    run: Run::Write(|txn, args| into_reply(expire(txn, args, "hpexpire", Form::Milliseconds))),
};

pub(super) const HEXPIREAT: Command = Command {
    spec: spec(
        "hexpireat",
        "Sets the expiry of fields of a hash to a Unix time in seconds.",
        -6,
        &[Arg::key("key"), Arg::new("unix-time-seconds", ArgKind::UnixTime), CONDITION, FIELDS],
    ),
    run: Run::Write(|txn, args| into_reply(expire(txn, args, "hexpireat", Form::UnixSeconds))),
};

pub(super) const HPEXPIREAT: Command = Command {
    spec: spec(
        "hpexpireat",
        "Sets the expiry of fields of a hash to a Unix time in milliseconds.",
        -6,
        &[
            Arg::key("key"),
            Arg::new("unix-time-milliseconds", ArgKind::UnixTime),
            CONDITION,
            FIELDS,
        ],
    ),
    run: Run::Write(|txn, args| {
        into_reply(expire(txn, args, "hpexpireat", Form::UnixMilliseconds))
    }),
};

/// The replies for a field.
const NO_FIELD: i64 = -2;
const NO_EXPIRY: i64 = -1;
const REFUSED: i64 = 0;
const DONE: i64 = 1;
const DELETED: i64 = 2;

fn expire(txn: &mut Txn<'_>, args: Args<'_>, command: &str, form: Form) -> Answer<'static> {
    // As in Redis, the error for another type comes before those for the arguments.
    txn.data::<Hash>(args[1])?;
    let now_ms = txn.now_ms();
    let time_ms = time_ms(args[2], form, now_ms, command)?;
    let mut conditions = Conditions::default();
    let list = if conditions.add(args[3]) { &args[4..] } else { &args[3..] };
    let fields = fields_or(list, "ERR Parameter `numFields` should be greater than 0")?;
    each_field(txn, args[1], fields, |hash, field| {
        let Some(before) = hash.view().field(field, now_ms) else { return NO_FIELD };
        if !conditions.allow(before.expires_at_ms, time_ms as i64) {
            return REFUSED;
        }
        if time_ms <= now_ms {
            hash.remove(field, now_ms);
            return DELETED;
        }
        hash.set_expiry(field, Some(time_ms));
        DONE
    })
}

/// Replies with the result of `change` for each field.
fn each_field(
    txn: &mut Txn<'_>,
    key: &[u8],
    fields: Args<'_>,
    change: impl Fn(&mut Hash, &[u8]) -> i64,
) -> Answer<'static> {
    cost::spend_expiries(txn, key, fields.len())?;
    let replies = txn.edit::<Hash, _>(key, |hash| {
        let replies: Vec<i64> = fields.iter().map(|field| change(hash, field)).collect();
        if !replies.iter().any(|reply| [DONE, DELETED].contains(reply)) {
            hash.unchanged();
        }
        replies
    })?;
    let replies = replies.unwrap_or_else(|| vec![NO_FIELD; fields.len()]);
    Ok(Reply::Array(replies.into_iter().map(Reply::Integer).collect()))
}

fn notify_expire(notifier: &mut Notifier<'_, '_, '_>, reply: &Reply<'_>) {
    let ([key], Reply::Array(replies)) = (notifier.keys, reply) else { return };
    // A time that has passed deletes the fields, and it is the same for all of them.
    let deletes = replies.contains(&Reply::Integer(DELETED));
    notifier.send(Class::Hash, if deletes { "hdel" } else { "hexpire" }, key.key_ref);
    notifier.send_if_deleted(key);
}

pub(super) const HPERSIST: Command = Command {
    spec: spec(
        "hpersist",
        "Removes the expiry of fields of a hash.",
        -5,
        &[Arg::key("key"), FIELDS],
    )
    .with_events(Events::change(Class::Hash, |_| "hpersist")),
    run: Run::Write(|txn, args| into_reply(hpersist(txn, args))),
};

fn hpersist(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    txn.data::<Hash>(args[1])?;
    let now_ms = txn.now_ms();
    each_field(txn, args[1], fields(&args[2..])?, |hash, field| {
        match hash.view().field(field, now_ms).map(|found| found.expires_at_ms) {
            None => NO_FIELD,
            Some(None) => NO_EXPIRY,
            Some(Some(_)) => {
                hash.set_expiry(field, None);
                DONE
            }
        }
    })
}

/// Deletes up to `count_max` expired fields of a hash, and the hash with its last field. For the leader's expiry
/// command.
pub(crate) fn remove_expired(txn: &mut Txn<'_>, key: &[u8], count_max: usize) {
    let (now_ms, db) = (txn.now_ms(), txn.db());
    let hash = txn.peek(key).and_then(|found| found.data::<Hash>().ok());
    if hash.is_none_or(|hash| hash.expired_len(now_ms) == 0) {
        return;
    }
    txn.edit::<Hash, _>(key, |hash| hash.remove_expired(now_ms, count_max))
        .expect("the hash was found above");
    let classes = txn.keyspace.enabled_events().classes();
    if classes.has(Class::Hash) {
        txn.notify(Event { class: Class::Hash, name: "hexpired", db, key });
    }
    if classes.has(Class::Generic) && !txn.contains(key) {
        txn.notify(Event { class: Class::Generic, name: "del", db, key });
    }
}

//! Setting fields together with their expiry: HSETEX.

use std::borrow::Cow;

use resp::Reply;

use super::field_arguments::time_ms;
use super::{Hash, cost, repeat};
use crate::access::Txn;
use crate::argument::{Answer, into_reply, is};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, Flags, Group, KeyAccess, Keys, Run, Spec, level,
};
use crate::events::{Class, Events, Notifier};
use crate::number::parse_i64;
use crate::psync::{Commands, Executed, Repeat};
use crate::quote::quoted;
use crate::string::expiration::{Form, MILLISECONDS, SECONDS, UNIX_MILLISECONDS, UNIX_SECONDS};
use crate::value::{StringValue, Ttl};

pub(super) const HSETEX: Command = Command {
    spec: Spec {
        name: "hsetex",
        group: Group::Hash,
        since: "8.0.0",
        complexity: "O(N) for N fields",
        summary: "Sets fields of a hash together with their expiry, also only if all or none of them exist.",
        arity: -6,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::FAST).and(Flags::BULK),
        args: &[
            Arg::key("key"),
            Arg::new(
                "condition",
                ArgKind::OneOf(&[Arg::keyword("fnx", "FNX"), Arg::keyword("fxx", "FXX")]),
            )
            .optional(),
            Arg::new(
                "expiration",
                ArgKind::OneOf(&[
                    SECONDS,
                    MILLISECONDS,
                    UNIX_SECONDS,
                    UNIX_MILLISECONDS,
                    Arg::keyword("keepttl", "KEEPTTL"),
                ]),
            )
            .optional(),
            Arg::new(
                "fields",
                ArgKind::Block(&[
                    Arg::new("numfields", ArgKind::Integer),
                    Arg::new(
                        "data",
                        ArgKind::Block(&[
                            Arg::new("field", ArgKind::String),
                            Arg::new("value", ArgKind::String),
                        ]),
                    )
                    .multiple(),
                ]),
            )
            .after("FIELDS"),
        ],
        access: AccessRule::All(KeyAccess::Updates),
        events: Events::changed(notify_hsetex),
        repeat: Repeat::By(repeat_hsetex),
        needs_level: level::NEEDS_REDIS_8,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(hsetex(txn, args))),
};

fn hsetex(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let (now_ms, limits) = (txn.now_ms(), txn.limits());
    let Options { wanted, ttl, pairs } = Options::read(args, now_ms)?;
    let ttl = ttl.unwrap_or(Ttl::Clear);
    if wanted.is_some() {
        cost::spend_searches(txn, args[1], pairs.len())?;
    }
    match has_passed(ttl, now_ms) {
        true => cost::spend_searches(txn, args[1], pairs.len())?,
        false => cost::spend_additions(txn, args[1], pairs, matches!(ttl, Ttl::At(_)))?,
    }
    let is_set = txn.edit_or_create::<Hash, _>(args[1], |hash| {
        let is_wanted = |[field, _]: &[&[u8]; 2]| match wanted {
            Some(exists) => hash.view().get(field, now_ms).is_some() == exists,
            None => true,
        };
        if !pairs.iter().all(is_wanted) {
            hash.unchanged();
            return false;
        }
        if has_passed(ttl, now_ms) {
            for [field, _] in pairs {
                hash.remove(field, now_ms);
            }
            return true;
        }
        hash.convert_for(pairs, &limits);
        for [field, value] in pairs {
            hash.set(field, StringValue::Bytes(value), ttl, now_ms, &limits);
        }
        true
    })?;
    Ok(Reply::Integer(is_set.into()))
}

fn has_passed(ttl: Ttl, now_ms: u64) -> bool {
    matches!(ttl, Ttl::At(time_ms) if time_ms <= now_ms)
}

/// The arguments after the key.
#[derive(Default)]
struct Options<'a> {
    /// Whether all fields must exist (FXX) or none (FNX).
    wanted: Option<bool>,
    ttl: Option<Ttl>,
    pairs: &'a [[&'a [u8]; 2]],
}

impl<'a> Options<'a> {
    /// Options may come in any order, but before the fields. All errors are found from left to right.
    fn read(args: Args<'a>, now_ms: u64) -> Result<Options<'a>, Reply<'static>> {
        let mut options = Options::default();
        let mut rest = &args[2..];
        while let [option, tail @ ..] = rest {
            rest = tail;
            if is(option, "FIELDS") {
                options.pairs = pairs(rest)?;
                return Ok(options);
            }
            if is(option, "FNX") || is(option, "FXX") {
                if options.wanted.replace(is(option, "FXX")).is_some() {
                    return Err(TWO_CONDITIONS);
                }
                continue;
            }
            let form = Form::named(option);
            if form.is_none() && !is(option, "KEEPTTL") {
                let option = quoted(option);
                return Err(Reply::Error(Cow::Owned(format!("ERR unknown argument: {option}"))));
            }
            if options.ttl.is_some() {
                return Err(TWO_EXPIRIES);
            }
            options.ttl = Some(Ttl::Keep);
            if let Some(form) = form {
                let [amount, tail @ ..] = rest else { return Err(WRONG_ARITY) };
                rest = tail;
                options.ttl = Some(Ttl::At(time_ms(amount, form, now_ms, "hsetex")?));
            }
        }
        Err(WRONG_ARITY)
    }
}

const TWO_CONDITIONS: Reply<'static> =
    Reply::error("ERR Only one of FXX or FNX arguments can be specified");
const TWO_EXPIRIES: Reply<'static> =
    Reply::error("ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified");
const WRONG_ARITY: Reply<'static> =
    Reply::error("ERR wrong number of arguments for 'hsetex' command");

/// The fields with their values, after their number.
fn pairs<'a>(arguments: Args<'a>) -> Result<&'a [[&'a [u8]; 2]], Reply<'static>> {
    let [count, strings @ ..] = arguments else { return Err(WRONG_ARITY) };
    let count = parse_i64(count).and_then(|count| i32::try_from(count).ok());
    let count = count.and_then(|count| usize::try_from(count).ok()).filter(|count| *count > 0);
    let count = count.ok_or(Reply::error("ERR invalid number of fields"))?;
    match strings.as_chunks() {
        (pairs, []) if pairs.len() == count => Ok(pairs),
        _ => Err(WRONG_ARITY),
    }
}

fn repeat_hsetex(executed: &Executed<'_>) -> Option<Commands> {
    if matches!(executed.reply, Reply::Integer(0)) {
        return Some(Vec::new());
    }
    let Options { pairs, .. } = Options::read(executed.args, executed.now_ms).ok()?;
    repeat::fields(executed, pairs.iter().map(|[field, _]| *field))
}

fn notify_hsetex(notifier: &mut Notifier<'_, '_, '_>, _: &Reply<'_>) {
    let [key] = notifier.keys else { return };
    let now_ms = notifier.now_ms();
    let Ok(Options { ttl, .. }) = Options::read(notifier.args(), now_ms) else { return };
    notifier.send_change(key, Class::Hash, "hset");
    match ttl {
        Some(ttl) if has_passed(ttl, now_ms) => notifier.send(Class::Hash, "hdel", key.key_ref),
        Some(Ttl::At(_)) => notifier.send(Class::Hash, "hexpire", key.key_ref),
        _ => {}
    }
    // Redis sets the fields before it deletes them, so even a key that did not exist is deleted.
    if !notifier.exists(key.key_ref) {
        notifier.send(Class::Generic, "del", key.key_ref);
    }
}

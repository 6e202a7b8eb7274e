//! Writing whole strings: SET and its older variants.

use resp::Reply;

use super::comparison::{Comparison, IFDEQ, IFDNE, IFEQ, IFNE};
use super::expiration::{
    Expiration, Form, MILLISECONDS, SECONDS, TtlOption, UNIX_MILLISECONDS, UNIX_SECONDS,
};
use super::repeat;
use crate::access::Txn;
use crate::argument::{Answer, into_reply, is, option_value};
use crate::command::level::redis_8_if;
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, DataCopy, Flags, Group, KeyAccess, Keys, Misses, Run,
    Spec,
};
use crate::events::{Class, Events, Notifier};
use crate::long_string::StoredString;
use crate::psync::{Commands, Executed, Repeat, text};
use crate::value::{StringValue, Ttl};

/// The options that MSETEX has too, for the rows.
pub(super) const NX: Arg = Arg::keyword("nx", "NX");
pub(super) const XX: Arg = Arg::keyword("xx", "XX");
pub(super) const EXPIRATION: Arg = Arg::new(
    "expiration",
    ArgKind::OneOf(&[
        SECONDS,
        MILLISECONDS,
        UNIX_SECONDS,
        UNIX_MILLISECONDS,
        Arg::keyword("keepttl", "KEEPTTL"),
    ]),
)
.optional();

pub(super) const SET: Command = Command {
    spec: Spec {
        name: "set",
        group: Group::String,
        since: "1.0.0",
        complexity: "O(1)",
        summary: "Sets a key to a string, and replaces any value that it had.",
        arity: -3,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::DENYOOM),
        args: &[
            Arg::key("key"),
            Arg::new("value", ArgKind::String),
            Arg::new("condition", ArgKind::OneOf(&[NX, XX, IFEQ, IFNE, IFDEQ, IFDNE])).optional(),
            Arg::keyword("get", "GET").optional(),
            EXPIRATION,
        ],
        access: AccessRule::ByOptions(access_of_set, KeyAccess::Exchanges),
        events: Events::changed(|notifier, _| {
            notify_set(notifier, set_expiry(&notifier.args()[3..]));
        }),
        misses: Misses::If(|args, _| returns_old_value(args)),
        needs_level: Some(|args| redis_8_if(keywords(&args[3..]).any(Comparison::is_named))),
        repeat: Repeat::By(repeat_set),
        copy: Some(DataCopy {
            applies: returns_old_value,
            bytes: |view, args| view.bytes_like(b"get", &args[1..2], &[]),
        }),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(set(txn, args))),
};

fn set(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let (key, value) = (args[1], StringValue::encode(args[2]));
    if args.len() == 3 {
        txn.set(key, value, Ttl::Clear);
        return Ok(Reply::OK);
    }
    let options = Options::read(&args[3..])?;
    let ttl = options.ttl(txn.now_ms(), "set")?;
    let before = match options.get {
        true => txn.copied_string(key)?,
        false => Reply::OK,
    };
    let allowed = match options.condition {
        Condition::Always => true,
        Condition::Missing => !txn.contains(key),
        Condition::Present => txn.contains(key),
        Condition::Compared(comparison) => comparison.is_met_by(txn.string(key)?),
    };
    if allowed {
        txn.set(key, value, ttl);
    } else if !options.get {
        return Ok(Reply::Null);
    }
    Ok(before)
}

/// The reply tells whether the condition was met: with GET it is the string that was there.
fn repeat_set(executed: &Executed<'_>) -> Option<Commands> {
    let Executed { args, reply, now_ms, .. } = *executed;
    let options = Options::read(&args[3..]).ok()?;
    let is_met = match options.condition {
        Condition::Always => true,
        Condition::Missing if options.get => reply.is_null(),
        Condition::Compared(comparison) if options.get => {
            comparison.is_met_by(text(reply).as_deref().map(StoredString::Bytes))
        }
        Condition::Missing | Condition::Present | Condition::Compared(_) => !reply.is_null(),
    };
    let ttl = options.ttl(now_ms, "set").ok()?;
    Some(is_met.then(|| repeat::set(args[1], args[2], ttl)).into_iter().collect())
}

/// The options of SET and MSETEX.
pub(super) struct Options<'a> {
    pub(super) condition: Condition<'a>,
    pub(super) get: bool,
    ttl: TtlOption<'a>,
}

/// When to set the string.
#[derive(Clone, Copy)]
pub(super) enum Condition<'a> {
    Always,
    Missing,
    Present,
    /// The string that is there meets this condition.
    Compared(Comparison<'a>),
}

impl<'a> Options<'a> {
    /// Options may be repeated, and the last one counts; contradictions are syntax errors.
    pub(super) fn read(mut rest: &[&'a [u8]]) -> Result<Options<'a>, Reply<'static>> {
        let mut options =
            Options { condition: Condition::Always, get: false, ttl: TtlOption::None };
        while let [option, tail @ ..] = rest {
            rest = tail;
            options.condition = match options.condition {
                Condition::Always | Condition::Missing if is(option, "NX") => Condition::Missing,
                Condition::Always | Condition::Present if is(option, "XX") => Condition::Present,
                Condition::Always if Comparison::is_named(option) => {
                    Condition::Compared(Comparison::read(option, option_value(&mut rest)?)?)
                }
                condition => {
                    if is(option, "GET") {
                        options.get = true;
                    } else {
                        options.ttl = options.ttl.with(option, "KEEPTTL", &mut rest)?;
                    }
                    condition
                }
            };
        }
        Ok(options)
    }

    /// The TTL of the new string. The error names the command.
    pub(super) fn ttl(&self, now_ms: u64, command: &str) -> Result<Ttl, Reply<'static>> {
        Ok(match self.ttl {
            TtlOption::None => Ttl::Clear,
            TtlOption::Keyword => Ttl::Keep,
            TtlOption::Time(expiration) => Ttl::At(expiration.unix_ms(now_ms, command)?),
        })
    }
}

/// The keywords among options, without their values.
fn keywords<'a>(options: &'a [&'a [u8]]) -> impl Iterator<Item = &'a [u8]> {
    let mut rest = options.iter();
    std::iter::from_fn(move || {
        let keyword = *rest.next()?;
        if Form::named(keyword).is_some() || Comparison::is_named(keyword) {
            rest.next();
        }
        Some(keyword)
    })
}

/// Whether SET returns the value that it replaces.
fn returns_old_value(args: Args<'_>) -> bool {
    keywords(&args[3..]).any(|option| is(option, "GET"))
}

fn access_of_set(args: Args<'_>) -> KeyAccess {
    if args.len() > 3 && returns_old_value(args) {
        KeyAccess::Exchanges
    } else {
        KeyAccess::Overwrites
    }
}

/// Whether the options set a time at which the key expires.
pub(super) fn set_expiry(options: &[&[u8]]) -> bool {
    keywords(options).any(|option| Form::named(option).is_some())
}

/// Notifies of a string that was set, and of its expiry if it got one.
fn notify_set(notifier: &mut Notifier<'_, '_, '_>, has_expiry: bool) {
    let [key, ..] = notifier.keys else { return };
    notifier.send_replacement(key, Class::String, "set");
    if has_expiry {
        notifier.send(Class::Generic, "expire", key.key_ref);
    }
}

pub(super) const SETEX: Command = Command {
    spec: Spec {
        name: "setex",
        group: Group::String,
        since: "2.0.0",
        complexity: "O(1)",
        summary: "Sets a key to a string that expires after some seconds.",
        arity: 4,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::DENYOOM),
        args: &[
            Arg::key("key"),
            Arg::new("seconds", ArgKind::Integer),
            Arg::new("value", ArgKind::String),
        ],
        access: AccessRule::All(KeyAccess::Overwrites),
        events: Events::changed(|notifier, _| notify_set(notifier, true)),
        repeat: Repeat::By(|executed| repeat_set_for(executed, Form::Seconds)),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(set_for(txn, args, Form::Seconds, "setex"))),
};

pub(super) const PSETEX: Command = Command {
    spec: Spec {
        name: "psetex",
        group: Group::String,
        since: "2.6.0",
        complexity: "O(1)",
        summary: "Sets a key to a string that expires after some milliseconds.",
        arity: 4,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::DENYOOM),
        args: &[
            Arg::key("key"),
            Arg::new("milliseconds", ArgKind::Integer),
            Arg::new("value", ArgKind::String),
        ],
        access: AccessRule::All(KeyAccess::Overwrites),
        events: Events::changed(|notifier, _| notify_set(notifier, true)),
        repeat: Repeat::By(|executed| repeat_set_for(executed, Form::Milliseconds)),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(set_for(txn, args, Form::Milliseconds, "psetex"))),
};

fn set_for(txn: &mut Txn<'_>, args: Args<'_>, form: Form, command: &str) -> Answer<'static> {
    let time_ms = Expiration { form, amount: args[2] }.unix_ms(txn.now_ms(), command)?;
    txn.set(args[1], StringValue::encode(args[3]), Ttl::At(time_ms));
    Ok(Reply::OK)
}

fn repeat_set_for(executed: &Executed<'_>, form: Form) -> Option<Commands> {
    let [_, key, amount, value] = executed.args else { return None };
    let time_ms = Expiration { form, amount }.unix_ms(executed.now_ms, "setex").ok()?;
    Some(vec![repeat::set(key, value, Ttl::At(time_ms))])
}

pub(super) const SETNX: Command = Command {
    spec: Spec {
        name: "setnx",
        group: Group::String,
        since: "1.0.0",
        complexity: "O(1)",
        summary: "Sets a key to a string if the key does not exist.",
        arity: 3,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::FAST),
        args: &[Arg::key("key"), Arg::new("value", ArgKind::String)],
        access: AccessRule::All(KeyAccess::Creates),
        events: Events::change(Class::String, |_| "set"),
        repeat: Repeat::Same,
        ..Spec::BASE
    },
    run: Run::Write(setnx),
};

fn setnx(txn: &mut Txn<'_>, args: Args<'_>) -> Reply<'static> {
    if txn.contains(args[1]) {
        return Reply::Integer(0);
    }
    txn.set(args[1], StringValue::encode(args[2]), Ttl::Clear);
    Reply::Integer(1)
}

pub(super) const GETSET: Command = Command {
    spec: Spec {
        name: "getset",
        group: Group::String,
        since: "1.0.0",
        complexity: "O(1)",
        summary: "Sets a key to a string and returns the string it held before.",
        arity: 3,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::FAST),
        args: &[Arg::key("key"), Arg::new("value", ArgKind::String)],
        events: Events::changed(|notifier, _| notify_set(notifier, false)),
        misses: Misses::First,
        repeat: Repeat::Same,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(getset(txn, args))),
};

fn getset(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let before = txn.copied_string(args[1])?;
    txn.set(args[1], StringValue::encode(args[2]), Ttl::Clear);
    Ok(before)
}

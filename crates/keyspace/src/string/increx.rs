//! INCREX: a counter with bounds and a TTL, as rate limiters need it.

use resp::Reply;

use super::counter::{FLAGS, NOT_FINITE, OVERFLOW, float, float_at, integer_at};
use super::expiration::{
    MILLISECONDS, PERSIST, SECONDS, TtlOption, UNIX_MILLISECONDS, UNIX_SECONDS,
};
use crate::access::Txn;
use crate::argument::{Answer, SYNTAX, integer, into_reply, is, option_value};
use crate::command::level::{NEEDS_REDIS_8, TRANSACTIONS};
use crate::command::{Arg, ArgKind, Args, Command, Group, Keys, Run, Spec};
use crate::events::{Class, Events, Notifier};
use crate::number::Extended;
use crate::value::{StringValue, Ttl};

pub(super) const INCREX: Command = Command {
    spec: Spec {
        name: "increx",
        group: Group::String,
        since: "8.8.0",
        complexity: "O(1)",
        summary: "Adds to the number at a key within bounds, and can change when the key expires.",
        arity: -2,
        keys: Keys::FIRST,
        flags: FLAGS,
        args: &[
            Arg::key("key"),
            Arg::new(
                "increment",
                ArgKind::OneOf(&[
                    Arg::new("float", ArgKind::Double).after("BYFLOAT"),
                    Arg::new("integer", ArgKind::Integer).after("BYINT"),
                ]),
            )
            .optional(),
            Arg::keyword("saturate", "SATURATE").optional(),
            Arg::new("lowerbound", ArgKind::String).after("LBOUND").optional(),
            Arg::new("upperbound", ArgKind::String).after("UBOUND").optional(),
            Arg::new(
                "expiration",
                ArgKind::OneOf(&[SECONDS, MILLISECONDS, UNIX_SECONDS, UNIX_MILLISECONDS, PERSIST]),
            )
            .optional(),
            Arg::keyword("enx", "ENX").optional(),
        ],
        events: Events::changed(|notifier, _| notify(notifier)),
        needs_level: NEEDS_REDIS_8,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(increx(txn, args))),
};

fn increx(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let options = Options::read(&args[2..])?;
    match options.by_float {
        Some(increment) => add_float(txn, args[1], float(increment)?, &options),
        None => add_integer(txn, args[1], options.by_int.map_or(Ok(1), integer)?, &options),
    }
}

/// Returns the new number, and by how much it has changed.
fn add_integer(
    txn: &mut Txn<'_>,
    key: &[u8],
    increment: i64,
    options: &Options<'_>,
) -> Answer<'static> {
    let (lower, upper) = options.bounds(integer, i64::MIN, i64::MAX)?;
    let ttl = options.ttl(txn, key)?;
    let reply = |number, change| Reply::Array(vec![Reply::Integer(number), Reply::Integer(change)]);
    let before = integer_at(txn, key)?;
    let sum = i128::from(before) + i128::from(increment);
    let (after, change) = match i64::try_from(sum) {
        Ok(after) if (lower..=upper).contains(&after) => (after, increment),
        _ if !options.saturates => return Ok(reply(before, 0)),
        _ => {
            let bound = if sum > i128::from(upper) { upper } else { lower };
            (bound, bound.checked_sub(before).ok_or(OVERFLOW)?)
        }
    };
    txn.set(key, StringValue::Int(after), ttl);
    Ok(reply(after, change))
}

/// The same with floating point numbers.
fn add_float(
    txn: &mut Txn<'_>,
    key: &[u8],
    increment: Extended,
    options: &Options<'_>,
) -> Answer<'static> {
    let (lower, upper) = options.bounds(float, Extended::MAX.negated(), Extended::MAX)?;
    let ttl = options.ttl(txn, key)?;
    let reply = |number: String, change: Extended| {
        let change = Reply::LongDouble(change.to_text().into());
        Ok(Reply::Array(vec![Reply::LongDouble(number.into()), change]))
    };
    let before = float_at(txn, key)?;
    if before.is_infinite() || increment.is_infinite() {
        return Err(NOT_FINITE);
    }
    let (after, change) = match before.add(increment) {
        Some(sum) if (lower..=upper).contains(&sum) => {
            let rounded =
                sum.add(before.negated()).filter(|_| txn.keyspace.level() >= TRANSACTIONS);
            (sum, rounded.unwrap_or(increment))
        }
        _ if !options.saturates => return reply(before.to_text(), Extended::ZERO),
        sum => {
            // Without a sum, the numbers have the same sign, and are too large for the format.
            let is_above = sum.map_or(increment > Extended::ZERO, |sum| sum > upper);
            let bound = if is_above { upper } else { lower };
            (bound, bound.add(before.negated()).ok_or(NOT_FINITE)?)
        }
    };
    let text = after.to_text();
    txn.set(key, StringValue::Bytes(text.as_bytes()), ttl);
    reply(text, change)
}

struct Options<'a> {
    by_int: Option<&'a [u8]>,
    by_float: Option<&'a [u8]>,
    lower: Option<&'a [u8]>,
    upper: Option<&'a [u8]>,
    /// Whether a result beyond a bound becomes the bound. Otherwise nothing changes.
    saturates: bool,
    ttl: TtlOption<'a>,
    /// Whether a key that expires already keeps its TTL.
    keeps_ttl: bool,
}

impl<'a> Options<'a> {
    fn read(mut rest: &[&'a [u8]]) -> Result<Options<'a>, Reply<'static>> {
        let mut options = Options {
            by_int: None,
            by_float: None,
            lower: None,
            upper: None,
            saturates: false,
            ttl: TtlOption::None,
            keeps_ttl: false,
        };
        while let [option, tail @ ..] = rest {
            rest = tail;
            match option {
                option if is(option, "BYINT") => options.by_int = Some(option_value(&mut rest)?),
                option if is(option, "BYFLOAT") => {
                    options.by_float = Some(option_value(&mut rest)?);
                }
                option if is(option, "LBOUND") => options.lower = Some(option_value(&mut rest)?),
                option if is(option, "UBOUND") => options.upper = Some(option_value(&mut rest)?),
                option if is(option, "SATURATE") => options.saturates = true,
                option if is(option, "ENX") => options.keeps_ttl = true,
                option => options.ttl = options.ttl.with(option, "PERSIST", &mut rest)?,
            }
        }
        if options.by_int.is_some() && options.by_float.is_some() {
            return Err(SYNTAX);
        }
        if options.keeps_ttl && !matches!(options.ttl, TtlOption::Time(_)) {
            return Err(Reply::error("ERR syntax error, ENX needs EX, PX, EXAT or PXAT"));
        }
        Ok(options)
    }

    /// The lower and the upper bound; `lowest` and `highest` if none are given.
    fn bounds<N: PartialOrd>(
        &self,
        parse: fn(&[u8]) -> Result<N, Reply<'static>>,
        lowest: N,
        highest: N,
    ) -> Result<(N, N), Reply<'static>> {
        let lower = self.lower.map_or(Ok(lowest), parse)?;
        let upper = self.upper.map_or(Ok(highest), parse)?;
        if lower > upper {
            return Err(Reply::error("ERR LBOUND is greater than UBOUND"));
        }
        Ok((lower, upper))
    }

    fn ttl(&self, txn: &Txn<'_>, key: &[u8]) -> Result<Ttl, Reply<'static>> {
        let expires = || txn.peek(key).is_some_and(|found| found.expires_at_ms().is_some());
        Ok(match self.ttl {
            TtlOption::None => Ttl::Keep,
            TtlOption::Keyword => Ttl::Clear,
            TtlOption::Time(expiration) => {
                let time_ms = expiration.unix_ms(txn.now_ms(), "increx")?;
                if self.keeps_ttl && expires() { Ttl::Keep } else { Ttl::At(time_ms) }
            }
        })
    }
}

/// Notifies as the older commands do that INCREX combines.
fn notify(notifier: &mut Notifier<'_, '_, '_>) {
    let ([key], Ok(options)) = (notifier.keys, Options::read(&notifier.args()[2..])) else {
        return;
    };
    let event = if options.by_float.is_some() { "incrbyfloat" } else { "incrby" };
    notifier.send_change(key, Class::String, event);
    match options.ttl {
        TtlOption::Time(_) if !(options.keeps_ttl && key.before.expires) => {
            notifier.send(Class::Generic, "expire", key.key_ref);
        }
        TtlOption::Keyword if key.before.expires => {
            notifier.send(Class::Generic, "persist", key.key_ref);
        }
        _ => {}
    }
}

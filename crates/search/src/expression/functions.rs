//! The functions of expressions. One whose argument has the wrong type gives null. Times are Unix seconds, in UTC.

use std::ops::RangeInclusive;

use jiff::fmt::strtime;
use jiff::tz::TimeZone;
use jiff::{Timestamp, Zoned};

use crate::arguments::is;
use crate::budget::Budget;
use crate::error::{Result, shown};
use crate::geo::Point;
use crate::text::lower;
use crate::value::Value;

/// The longest text that a function takes or makes. `format` could double one with each step.
const TEXT_BYTES_MAX: usize = 16 << 20;

/// A format of a time, whose fields may be padded to a hundred times their length.
const TIME_FORMAT_BYTES_MAX: usize = 256;

#[derive(Debug)]
pub(crate) struct Function {
    pub(super) name: &'static str,
    arguments: RangeInclusive<usize>,
    run: fn(&[Value]) -> Option<Value>,
}

const fn function(
    name: &'static str,
    arguments: RangeInclusive<usize>,
    run: fn(&[Value]) -> Option<Value>,
) -> Function {
    Function { name, arguments, run }
}

static FUNCTIONS: &[Function] = &[
    function("exists", 1..=1, |values| Some(Value::of_bool(!values[0].is_null()))),
    // Only the chosen argument is evaluated, so its caller runs it.
    function("case", 3..=3, |_| None),
    function("abs", 1..=1, |values| numeric(values, f64::abs)),
    function("ceil", 1..=1, |values| numeric(values, f64::ceil)),
    function("floor", 1..=1, |values| numeric(values, f64::floor)),
    function("sqrt", 1..=1, |values| numeric(values, f64::sqrt)),
    function("exp", 1..=1, |values| numeric(values, libm::exp)),
    function("log", 1..=1, |values| numeric(values, libm::log)),
    function("log2", 1..=1, |values| numeric(values, libm::log2)),
    function("to_number", 1..=1, |values| numeric(values, |number| number)),
    function("to_str", 1..=1, |values| values[0].as_text().map(Value::text)),
    function("lower", 1..=1, |values| Some(Value::text(lower(&values[0].as_text()?)))),
    function("upper", 1..=1, |values| {
        Some(Value::text(str::from_utf8(&values[0].as_text()?).ok()?.to_uppercase()))
    }),
    function("strlen", 1..=1, |values| Some(Value::Number(values[0].as_text()?.len() as f64))),
    function("startswith", 2..=2, |values| {
        Some(Value::of_bool(values[0].as_text()?.starts_with(&values[1].as_text()?)))
    }),
    function("contains", 2..=2, contains),
    function("substr", 3..=3, substring),
    function("format", 1..=usize::MAX, format),
    function("split", 1..=3, split),
    function("timefmt", 1..=2, format_time),
    function("parsetime", 2..=2, parse_time),
    function("minute", 1..=1, |values| rounded(values, 60)),
    function("hour", 1..=1, |values| rounded(values, 3600)),
    function("day", 1..=1, |values| rounded(values, 86_400)),
    function("month", 1..=1, |values| {
        Some(seconds(time(values)?.first_of_month().ok()?.start_of_day().ok()?.timestamp()))
    }),
    function("year", 1..=1, |values| of_time(values, Zoned::year)),
    function("monthofyear", 1..=1, |values| of_time(values, |time| i16::from(time.month()) - 1)),
    function("dayofmonth", 1..=1, |values| of_time(values, |time| time.day().into())),
    function("dayofyear", 1..=1, |values| of_time(values, |time| time.day_of_year() - 1)),
    function("dayofweek", 1..=1, |values| {
        of_time(values, |time| time.weekday().to_sunday_zero_offset().into())
    }),
    function("geodistance", 2..=4, distance),
];

impl Function {
    pub(super) fn find(name: &[u8], arguments: usize) -> Result<&'static Function> {
        let found = FUNCTIONS.iter().find(|function| is(name, function.name));
        let function = found.ok_or_else(|| format!("Unknown function name '{}'", shown(name)))?;
        match function.arguments.contains(&arguments) {
            true => Ok(function),
            false => Err(format!("Invalid arguments for function '{}'", function.name).into()),
        }
    }

    /// Fails if its arguments, or the first of them, have too many bytes.
    pub(super) fn check_size(&self, bytes: usize) -> Result<()> {
        if bytes > TEXT_BYTES_MAX {
            return Err(format!(
                "ERR the arguments of '{}' are longer than 16 MB: shorten them",
                self.name
            )
            .into());
        }
        Ok(())
    }

    pub(super) fn call(&self, values: &[Value], budget: &Budget) -> Result<Value> {
        let bytes: usize = values.iter().map(Value::bytes).sum();
        // A text may be compared with the second argument at each of its bytes.
        let per_byte = if matches!(self.name, "contains" | "split") {
            1 + values[1..].iter().map(Value::bytes).sum::<usize>() / 16
        } else {
            1
        };
        budget.spend(bytes as u64 * per_byte as u64)?;
        Ok((self.run)(values).unwrap_or_default())
    }
}

fn numeric(values: &[Value], function: fn(f64) -> f64) -> Option<Value> {
    values[0].as_number().map(function).map(Value::Number)
}

/// How often the first text has the second.
fn contains(values: &[Value]) -> Option<Value> {
    let (text, part) = (values[0].as_text()?, values[1].as_text()?);
    let count = if part.is_empty() {
        text.len() + 1
    } else {
        text.windows(part.len()).filter(|it| **it == *part).count()
    };
    Some(Value::Number(count as f64))
}

/// A negative offset counts from the end. A length of -1 is all the rest.
fn substring(values: &[Value]) -> Option<Value> {
    let (text, offset, len) =
        (values[0].as_text()?, values[1].as_number()?, values[2].as_number()?);
    let rest = text
        .get((if offset < 0.0 { text.len() as f64 + offset } else { offset }) as usize..)
        .unwrap_or_default();
    let len = if len < 0.0 { rest.len() as f64 + len + 1.0 } else { len };
    Some(Value::text(&rest[..rest.len().min(len as usize)]))
}

fn format(values: &[Value]) -> Option<Value> {
    let (pattern, mut arguments, mut out) = (values[0].as_text()?, values[1..].iter(), Vec::new());
    let mut bytes = pattern.iter().copied();
    while let Some(byte) = bytes.next() {
        match (byte == b'%').then(|| bytes.next()) {
            None | Some(Some(b'%')) => out.push(byte),
            Some(Some(b's')) => {
                out.extend_from_slice(&arguments.next()?.as_text().unwrap_or(b"(null)".into()))
            }
            Some(_) => return None,
        }
    }
    Some(Value::text(out))
}

/// Splits at any of the second argument's bytes, and strips those of the third.
fn split(values: &[Value]) -> Option<Value> {
    /// The limit of Redis.
    const PIECES_MAX: usize = 1024;
    let bytes = |at: usize, default: &'static [u8]| {
        values.get(at).map_or(Some(default.into()), Value::as_text)
    };
    let (text, separators, stripped) = (values[0].as_text()?, bytes(1, b",")?, bytes(2, b" ")?);
    let strip = |piece: &[u8]| {
        let is_kept = |byte: &u8| !stripped.contains(byte);
        Some(Value::text(
            &piece[piece.iter().position(is_kept)?..=piece.iter().rposition(is_kept)?],
        ))
    };
    Some(Value::List(
        text.splitn(PIECES_MAX, |byte| separators.contains(byte)).filter_map(strip).collect(),
    ))
}

fn time(values: &[Value]) -> Option<Zoned> {
    let seconds = values[0].as_number().filter(|seconds| seconds.is_finite())?;
    Some(Timestamp::from_second(seconds.floor() as i64).ok()?.to_zoned(TimeZone::UTC))
}

fn seconds(time: Timestamp) -> Value {
    Value::Number(time.as_second() as f64)
}

fn of_time(values: &[Value], part: fn(&Zoned) -> i16) -> Option<Value> {
    Some(Value::Number(part(&time(values)?).into()))
}

fn rounded(values: &[Value], seconds: u32) -> Option<Value> {
    Some(Value::Number((values[0].as_number()? / f64::from(seconds)).floor() * f64::from(seconds)))
}

fn format_time(values: &[Value]) -> Option<Value> {
    let format = values.get(1).map_or(Some(b"%FT%TZ".into()), Value::as_text)?;
    (format.len() <= TIME_FORMAT_BYTES_MAX).then_some(())?;
    strtime::format(&*format, &time(values)?).ok().map(Value::text)
}

fn parse_time(values: &[Value]) -> Option<Value> {
    let parts = strtime::parse(&*values[1].as_text()?, &*values[0].as_text()?).ok()?;
    let in_utc =
        || parts.to_datetime().ok()?.to_zoned(TimeZone::UTC).ok().map(|time| time.timestamp());
    parts.to_timestamp().ok().or_else(in_utc).map(seconds)
}

/// Meters, to a hundredth. Each place is a text, or two numbers.
fn distance(values: &[Value]) -> Option<Value> {
    let mut rest = values.iter();
    let mut point = || {
        let first = rest.next()?;
        match first.as_number() {
            Some(longitude) => Point::new(longitude, rest.next()?.as_number()?),
            None => Point::parse(&first.as_text()?),
        }
    };
    Some(Value::Number((point()?.meters_to(point()?) * 100.0).round() / 100.0))
}

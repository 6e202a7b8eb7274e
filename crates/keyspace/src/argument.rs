//! Parsing arguments: numbers and keywords, with Redis' errors.

use std::borrow::Cow;
use std::ops::Range;

use resp::Reply;

use crate::number::{parse_double, parse_i64};

/// The result of a handler that uses `?` to return an error reply.
pub(crate) type Answer<'v> = Result<Reply<'v>, Reply<'static>>;

/// The reply, be it a result or an error.
pub(crate) fn into_reply<'v>(answer: Answer<'v>) -> Reply<'v> {
    answer.unwrap_or_else(|error| error)
}

pub(crate) const SYNTAX: Reply<'static> = Reply::error("ERR syntax error");
pub(crate) const NOT_AN_INTEGER: Reply<'static> =
    Reply::error("ERR value is not an integer or out of range");
pub(crate) const NO_SUCH_DB_TEXT: &str = "ERR DB index is out of range";
pub(crate) const NO_SUCH_DB: Reply<'static> = Reply::error(NO_SUCH_DB_TEXT);

/// A 64-bit integer.
pub(crate) fn integer(argument: &[u8]) -> Result<i64, Reply<'static>> {
    parse_i64(argument).ok_or(NOT_AN_INTEGER)
}

/// A number that Redis parses as a C `int`; beyond 32 bits it has another error.
pub(crate) fn small_integer(argument: &[u8]) -> Result<i32, Reply<'static>> {
    i32::try_from(integer(argument)?).map_err(|_| {
        let (min, max) = (i32::MIN, i32::MAX);
        let text = format!("ERR value is out of range, value must between {min} and {max}");
        Reply::Error(Cow::Owned(text))
    })
}

/// A double: a score, an increment.
pub(crate) fn double(argument: &[u8]) -> Result<f64, Reply<'static>> {
    parse_double(argument).ok_or(Reply::error("ERR value is not a valid float"))
}

/// The value of an option, which is next in `rest`.
pub(crate) fn option_value<'a>(rest: &mut &[&'a [u8]]) -> Result<&'a [u8], Reply<'static>> {
    let (value, tail) = rest.split_first().ok_or(SYNTAX)?;
    *rest = tail;
    Ok(value)
}

/// Whether the argument is this keyword, ignoring case.
pub(crate) fn is(argument: &[u8], keyword: &str) -> bool {
    argument.eq_ignore_ascii_case(keyword.as_bytes())
}

/// The indexes that Redis' inclusive `start` and `stop` select in a sequence of `len` elements.
/// Negative ones count from the end; the range is empty if they cross.
pub(crate) fn index_range(start: i64, stop: i64, len: usize) -> Range<usize> {
    let len = i64::try_from(len).expect("no sequence is longer");
    let from_end = |index: i64| if index < 0 { index.saturating_add(len) } else { index };
    let (start, stop) = (from_end(start).max(0), from_end(stop).min(len - 1));
    if start > stop { 0..0 } else { start as usize..stop as usize + 1 }
}

/// The error for a number of arguments that the arity in the command's row does not exclude.
pub(crate) fn wrong_count(command: &str) -> Reply<'static> {
    Reply::Error(Cow::Owned(format!("ERR wrong number of arguments for '{command}' command")))
}

/// The error for a time that is out of range; it names the command.
pub(crate) fn invalid_expire_time(command: &str) -> Reply<'static> {
    Reply::Error(Cow::Owned(format!("ERR invalid expire time in '{command}' command")))
}

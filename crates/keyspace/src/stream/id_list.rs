//! The ids after the keyword IDS: their number, then the ids.

use resp::Reply;

use super::id::{self, Id};
use crate::argument::SYNTAX;
use crate::command::{Arg, ArgKind, Args};
use crate::number::parse_i64;

pub(super) const IDS: Arg = Arg::new(
    "ids",
    ArgKind::Block(&[
        Arg::new("numids", ArgKind::Integer),
        Arg::new("id", ArgKind::String).multiple(),
    ]),
)
.after("IDS");

/// Takes the ids from the front of `rest`, which begins after the keyword. As in Redis, they are parsed only once it is
/// known that the stream exists.
pub(super) fn take<'a>(rest: &mut Args<'a>) -> Result<Args<'a>, Reply<'static>> {
    let [count, tail @ ..] = *rest else { return Err(SYNTAX) };
    let count = parse_i64(count).and_then(|count| usize::try_from(count).ok());
    let count = count
        .filter(|count| *count > 0)
        .ok_or(Reply::error("ERR Number of IDs must be a positive integer"))?;
    let (ids, tail) = tail
        .split_at_checked(count)
        .ok_or(Reply::error("ERR The `numids` parameter must match the number of arguments"))?;
    *rest = tail;
    Ok(ids)
}

/// Parses all ids, so that a bad one is noticed before anything changes.
pub(super) fn parse(ids: Args<'_>) -> Result<Vec<Id>, Reply<'static>> {
    ids.iter().map(|id| id::parse(id)).collect()
}

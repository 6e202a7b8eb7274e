//! Parts of strings: APPEND, GETRANGE and SUBSTR, SETRANGE.

use std::ops::Range;

use resp::Reply;

use super::check_length;
use crate::access::{Txn, View};
use crate::argument::{Answer, integer, into_reply};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, Flags, Group, KeyAccess, Keys, Run, Spec,
};
use crate::events::{Class, Events};
use crate::long_string::StoredString;
use crate::psync::Repeat;

pub(super) const APPEND: Command = Command {
    spec: Spec {
        name: "append",
        group: Group::String,
        since: "2.0.0",
        complexity: "O(1) amortised",
        summary: "Appends to the string at a key, which is created if missing.",
        arity: 3,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::FAST),
        args: &[Arg::key("key"), Arg::new("value", ArgKind::String)],
        access: AccessRule::All(KeyAccess::Inserts),
        events: Events::change(Class::String, |_| "append"),
        repeat: Repeat::Same,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(append(txn, args))),
};

fn append(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    if let Some(value) = txn.string(args[1])? {
        check_length(value.len() as u64, args[2].len())?;
    }
    let length = txn.append(args[1], args[2])?;
    Ok(Reply::Integer(length as i64))
}

const RANGE: &[Arg] =
    &[Arg::key("key"), Arg::new("start", ArgKind::Integer), Arg::new("end", ArgKind::Integer)];

pub(super) const GETRANGE: Command = Command {
    spec: Spec {
        name: "getrange",
        group: Group::String,
        since: "2.4.0",
        complexity: "O(N) for N bytes returned",
        summary: "Returns a part of the string at a key.",
        arity: 4,
        keys: Keys::FIRST,
        flags: Flags::READONLY.and(Flags::GATHERS),
        args: RANGE,
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(getrange(view, args))),
};

pub(super) const SUBSTR: Command = Command {
    spec: Spec {
        name: "substr",
        group: Group::String,
        since: "1.0.0",
        complexity: "O(N) for N bytes returned",
        summary: "Returns a part of the string at a key: the old name of GETRANGE.",
        arity: 4,
        keys: Keys::FIRST,
        flags: Flags::READONLY.and(Flags::GATHERS),
        args: RANGE,
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(getrange(view, args))),
};

fn getrange<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let (start, end) = (integer(args[2])?, integer(args[3])?);
    let string = view.string(args[1])?.unwrap_or(StoredString::EMPTY);
    let range = byte_range(start, end, string.len());
    Ok(if view.may_copy(range.len()) { Reply::Bulk(string.range(range)) } else { Reply::Null })
}

/// The bytes from `start` to `end`, both inclusive; negative positions count from the end. As in
/// Redis, an end before the first byte means the first byte, unless both are negative and `start`
/// is the larger one.
fn byte_range(start: i64, end: i64, length: usize) -> Range<usize> {
    let length = length as i64;
    if length == 0 || (start < 0 && end < 0 && start > end) {
        return 0..0;
    }
    let from_start = |at: i64| if at < 0 { (length + at).max(0) } else { at };
    let (start, end) = (from_start(start), from_start(end).min(length - 1));
    if start > end { 0..0 } else { start as usize..end as usize + 1 }
}

pub(super) const SETRANGE: Command = Command {
    spec: Spec {
        name: "setrange",
        group: Group::String,
        since: "2.2.0",
        complexity: "O(N) for N bytes written or padded",
        summary: "Overwrites a part of the string at a key, padded with zero bytes up to there.",
        arity: 4,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::EXPANDS),
        args: &[
            Arg::key("key"),
            Arg::new("offset", ArgKind::Integer),
            Arg::new("value", ArgKind::String),
        ],
        access: AccessRule::All(KeyAccess::Updates),
        events: Events::change(Class::String, |_| "setrange"),
        repeat: Repeat::Same,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(setrange(txn, args))),
};

fn setrange(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let (key, value) = (args[1], args[3]);
    let Ok(offset) = u64::try_from(integer(args[2])?) else {
        return Err(Reply::error("ERR offset is out of range"));
    };
    let length = txn.string(key)?.map_or(0, |value| value.len());
    if value.is_empty() {
        // Changes nothing, not even a missing key into an empty string.
        return Ok(Reply::Integer(length as i64));
    }
    check_length(offset, value.len())?;
    let offset = usize::try_from(offset).expect("the length limit is far below 32 bits");
    txn.spend_padding(key, offset + value.len())?;
    Ok(Reply::Integer(txn.write_string(key, offset, value)? as i64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_equal_those_of_redis() {
        let table = [
            (0, -1, "hello"),
            (1, 3, "ell"),
            (-3, -2, "ll"),
            (-100, 100, "hello"),
            (3, 1, ""),
            (-1, -3, ""),
            (5, 9, ""),
            (0, -100, "h"),
            (-100, -50, "h"),
            (i64::MIN, i64::MIN, "h"),
            (i64::MAX, i64::MAX, ""),
            (i64::MIN, i64::MAX, "hello"),
        ];
        for (start, end, expected) in table {
            assert_eq!(&"hello"[byte_range(start, end, 5)], expected, "{start} {end}");
        }
        assert_eq!(byte_range(0, -1, 0), 0..0);
    }
}

//! Reading entries by id: XLEN, XRANGE, XREVRANGE.

use resp::Reply;

use super::Stream;
use super::cost::{self, Reading};
use super::id::parse_range;
use super::log::Log;
use super::node::Entry;
use crate::access::View;
use crate::argument::{Answer, SYNTAX, integer, into_reply, is};
use crate::budget::BudgetExceeded;
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, Flags, Group, KeyAccess, Keys, Run, Spec,
};

pub(super) const XLEN: Command = Command {
    spec: Spec {
        name: "xlen",
        group: Group::Stream,
        since: "5.0.0",
        complexity: "O(1)",
        summary: "Returns the number of entries in a stream.",
        arity: 2,
        keys: Keys::FIRST,
        flags: Flags::READONLY.and(Flags::FAST),
        args: &[Arg::key("key")],
        access: AccessRule::All(KeyAccess::ReadsMetadata),
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(xlen(view, args))),
};

fn xlen<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let stream = view.data::<Stream>(args[1])?;
    Ok(Reply::Integer(stream.map_or(0, |stream| stream.log.len() as i64)))
}

const COUNT: Arg = Arg::new("count", ArgKind::Integer).after("COUNT").optional();

pub(super) const XRANGE: Command = Command {
    spec: Spec {
        name: "xrange",
        group: Group::Stream,
        since: "5.0.0",
        complexity: "O(log(N)+M) for M entries returned of N",
        summary: "Returns the entries of a stream within a range of ids.",
        arity: -4,
        keys: Keys::FIRST,
        flags: Flags::READONLY.and(Flags::GATHERS),
        args: &[
            Arg::key("key"),
            Arg::new("start", ArgKind::String),
            Arg::new("end", ArgKind::String),
            COUNT,
        ],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(range(view, args, |ids| ids, Order::Forwards))),
};

pub(super) const XREVRANGE: Command = Command {
    spec: Spec {
        name: "xrevrange",
        group: Group::Stream,
        since: "5.0.0",
        complexity: "O(log(N)+M) for M entries returned of N",
        summary: "Returns the entries of a stream within a range of ids, in descending order.",
        arity: -4,
        keys: Keys::FIRST,
        flags: Flags::READONLY.and(Flags::GATHERS),
        args: &[
            Arg::key("key"),
            Arg::new("end", ArgKind::String),
            Arg::new("start", ArgKind::String),
            COUNT,
        ],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| {
        into_reply(range(view, args, |[end, start]| [start, end], Order::Back))
    }),
};

#[derive(Clone, Copy)]
enum Order {
    Forwards,
    Back,
}

fn range<'v>(
    view: &'v View<'_>,
    args: Args<'_>,
    ordered: fn([&[u8]; 2]) -> [&[u8]; 2],
    order: Order,
) -> Answer<'v> {
    let [start, end] = ordered([args[2], args[3]]);
    let ids = parse_range(start, end)?;
    let mut count = None;
    let mut rest = &args[4..];
    while let [option, tail @ ..] = rest {
        let (true, [value, tail @ ..]) = (is(option, "COUNT"), tail) else { return Err(SYNTAX) };
        count = Some(usize::try_from(integer(value)?).unwrap_or(0));
        rest = tail;
    }
    let Some(stream) = view.data::<Stream>(args[1])? else { return Ok(Reply::Array(Vec::new())) };
    Ok(match (count, order) {
        (Some(0), _) => Reply::NullArray,
        (_, Order::Forwards) => entries(view, &stream.log, stream.log.range(ids), count)?,
        (_, Order::Back) => entries(view, &stream.log, stream.log.range_back(ids), count)?,
    })
}

/// Up to `count` entries, as a reply.
pub(super) fn entries<'v>(
    view: &View<'_>,
    log: &Log,
    found: impl Iterator<Item = Entry<'v>>,
    count: Option<usize>,
) -> Result<Reply<'v>, BudgetExceeded> {
    let mut replies = Vec::new();
    for entry in found.take(count.unwrap_or(usize::MAX)) {
        cost::spend_on_entry(view.budget(), log, &entry, Reading::First)?;
        if !view.taken.push(&mut replies, reply(&entry)) {
            break;
        }
    }
    Ok(Reply::Array(replies))
}

/// An entry as a reply: its id, and a flat array of its fields and values.
pub(super) fn reply<'v>(entry: &Entry<'v>) -> Reply<'v> {
    let mut fields = Vec::with_capacity(2 * entry.len());
    for (name, value) in entry.fields() {
        fields.extend([name.reply(), value.reply()]);
    }
    Reply::Array(vec![entry.id.reply(), Reply::Array(fields)])
}

/// The bytes of such a reply in RESP.
pub(super) fn reply_bytes(reply: &Reply<'_>) -> usize {
    // A mark, and the end of a line.
    const LINE_BYTES: usize = 3;
    let digits = |number: i64| itoa::Buffer::new().format(number).len();
    let header_bytes = |len: usize| LINE_BYTES + digits(len as i64);
    match reply {
        Reply::Array(items) => {
            header_bytes(items.len()) + items.iter().map(reply_bytes).sum::<usize>()
        }
        Reply::Bulk(bytes) => header_bytes(bytes.len()) + bytes.len() + 2,
        Reply::BulkInteger(number) => header_bytes(digits(*number)) + digits(*number) + 2,
        Reply::Integer(number) => LINE_BYTES + digits(*number),
        // An entry that was deleted: `*-1` in RESP2.
        _ => LINE_BYTES + 2,
    }
}

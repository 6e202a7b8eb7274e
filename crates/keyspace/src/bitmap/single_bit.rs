//! Single bits: GETBIT, SETBIT.

use resp::Reply;

use super::{bit_offset, bits, byte_of};
use crate::access::{Txn, View};
use crate::argument::{Answer, into_reply};
use crate::command::{Arg, ArgKind, Args, Command, Flags, Group, Keys, Run, Spec};
use crate::events::{Class, Events};
use crate::number::parse_i64;
use crate::psync::Repeat;

pub(super) const GETBIT: Command = Command {
    spec: Spec {
        name: "getbit",
        group: Group::Bitmap,
        since: "2.2.0",
        complexity: "O(1)",
        summary: "Returns a bit of the string at a key.",
        arity: 3,
        keys: Keys::FIRST,
        flags: Flags::READONLY.and(Flags::FAST),
        args: &[Arg::key("key"), Arg::new("bit-offset", ArgKind::Integer)],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(getbit(view, args))),
};

fn getbit<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let offset = bit_offset(args[2])?;
    let Some(value) = view.string(args[1])? else { return Ok(Reply::Integer(0)) };
    Ok(Reply::Integer(bits::field(value, offset, 1) as i64))
}

pub(super) const SETBIT: Command = Command {
    spec: Spec {
        name: "setbit",
        group: Group::Bitmap,
        since: "2.2.0",
        complexity: "O(1), and O(N) for N bytes of padding",
        summary: "Sets or clears a bit of the string at a key, padded with zero bytes up to there.",
        arity: 4,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::EXPANDS),
        args: &[
            Arg::key("key"),
            Arg::new("bit-offset", ArgKind::Integer),
            Arg::new("value", ArgKind::Integer),
        ],
        events: Events::change(Class::String, |_| "setbit"),
        repeat: Repeat::Same,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(setbit(txn, args))),
};

fn setbit(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let offset = bit_offset(args[2])?;
    let value = parse_i64(args[3]).and_then(|value| u64::try_from(value).ok());
    let value = value.filter(|value| *value <= 1);
    let value = value.ok_or(Reply::error("ERR bit is not an integer or out of range"))?;
    txn.spend_padding(args[1], byte_of(offset) + 1)?;
    let before = txn.edit_string(args[1], byte_of(offset) + 1, |string, len_before| {
        let before = bits::field(string.view(), offset, 1);
        bits::set_field(string, offset, 1, value);
        (before, string.len() > len_before || before != value)
    })?;
    Ok(Reply::Integer(before as i64))
}

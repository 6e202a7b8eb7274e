//! MEMORY: the memory of a key.
//!
//! Leaves out: the memory of the process, which the server knows.

use resp::Reply;

use crate::access::View;
use crate::argument::{Answer, SYNTAX, integer, into_reply, is};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, Flags, Group, KeyAccess, Keys, Misses, Run, Spec,
};

pub(super) const MEMORY: Command = Command {
    spec: Spec {
        name: "memory",
        group: Group::Server,
        since: "4.0.0",
        complexity: "Depends on the subcommand",
        summary: "A container for commands about memory.",
        arity: -2,
        keys: Keys::None,
        flags: Flags::NONE,
        args: &[],
        ..Spec::BASE
    },
    run: Run::Container(&[USAGE]),
};

const USAGE: Command = Command {
    spec: Spec {
        name: "usage",
        group: Group::Server,
        since: "4.0.0",
        complexity: "O(1)",
        summary: "Returns the memory that a key and its value use, in bytes.",
        arity: -3,
        keys: Keys::AFTER_SUBCOMMAND,
        flags: Flags::READONLY,
        args: &[Arg::key("key"), Arg::new("count", ArgKind::Integer).after("SAMPLES").optional()],
        access: AccessRule::All(KeyAccess::ReadsMetadata),
        misses: Misses::None,
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(usage(view, args))),
};

/// Redis estimates the size from samples of a collection. Here every collection knows its size, so
/// the number of samples is only checked.
fn usage<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let mut rest = &args[3..];
    while let [option, count, tail @ ..] = rest {
        if !is(option, "SAMPLES") || integer(count)? < 0 {
            return Err(SYNTAX);
        }
        rest = tail;
    }
    if !rest.is_empty() {
        return Err(SYNTAX);
    }
    let found = view.peek(args[2]);
    Ok(found.map_or(Reply::Null, |found| Reply::Integer(found.memory_bytes() as i64)))
}

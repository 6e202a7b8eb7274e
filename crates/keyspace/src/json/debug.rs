//! JSON.DEBUG: the memory of values.

use std::borrow::Cow;

use resp::Reply;

use super::matches::read_each;
use super::node::ITEM_BYTES;
use super::path::{self, Path};
use super::{JSON, KEY, PATH, find};
use crate::access::View;
use crate::argument::{Answer, into_reply};
use crate::command::{AccessRule, Args, Command, Flags, KeyAccess, Keys, Run, Spec};

pub(super) const DEBUG: Command = Command {
    spec: Spec {
        name: "json.debug",
        since: "1.0.0",
        complexity: "Depends on the subcommand",
        summary: "A container for commands that describe how JSON values are stored.",
        arity: -2,
        keys: Keys::None,
        ..JSON
    },
    run: Run::Container(&[HELP, MEMORY]),
};

const HELP: Command = Command {
    spec: Spec {
        name: "help",
        since: "1.0.0",
        complexity: "O(1)",
        summary: "Lists the subcommands of JSON.DEBUG.",
        arity: 2,
        keys: Keys::None,
        ..JSON
    },
    run: Run::Read(|_, _| {
        const LINES: [&str; 5] = [
            "JSON.DEBUG <subcommand> [<key>]. The subcommands:",
            "MEMORY <key> [<path>]",
            "    The bytes that values use.",
            "HELP",
            "    This text.",
        ];
        Reply::Array(LINES.iter().map(|&line| Reply::Status(Cow::Borrowed(line))).collect())
    }),
};

const MEMORY: Command = Command {
    spec: Spec {
        name: "memory",
        since: "1.0.0",
        complexity: "O(N) for N values selected, or in the document if the path searches it",
        summary: "Returns the memory that the values at a path use, in bytes.",
        arity: -3,
        keys: Keys::AFTER_SUBCOMMAND,
        flags: Flags::READONLY,
        args: &[KEY, PATH.optional()],
        access: AccessRule::All(KeyAccess::ReadsMetadata),
        ..JSON
    },
    run: Run::Read(|view, args| into_reply(memory(view, args))),
};

fn memory<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let path = args.get(3);
    let Some(document) = find(view, args[2])? else {
        let is_jsonpath = path.is_some_and(|path| path::is_jsonpath(path));
        return Ok(if is_jsonpath { Reply::Array(Vec::new()) } else { Reply::Integer(0) });
    };
    let path = Path::optional(path, view.budget())?;
    let missing = path.missing("");
    read_each(
        view,
        &path,
        document,
        missing,
        |_| Reply::Null,
        |node, effort| {
            let bytes = node.bytes_as_item();
            // Each value was visited for it, and takes at least this.
            effort.visit(bytes / ITEM_BYTES)?;
            Ok(Some(Reply::Integer(bytes as i64)))
        },
    )
}

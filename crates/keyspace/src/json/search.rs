//! Reading arrays: JSON.ARRINDEX, JSON.ARRLEN.

use resp::Reply;

use super::array::{clamped, index};
use super::document_budget::{DocumentBudget, LimitExceeded};
use super::items::Items;
use super::matches::{no_key, read_each, wrong_type};
use super::node::{Equality, Node};
use super::path::{self, Path};
use super::{JSON, KEY, PATH, VALUE, find, parse};
use crate::access::View;
use crate::argument::{Answer, into_reply};
use crate::command::{Arg, ArgKind, Args, Command, Flags, Run, Spec};
use crate::quote::quoted;

pub(super) const ARRINDEX: Command = Command {
    spec: Spec {
        name: "json.arrindex",
        since: "1.0.0",
        complexity: "O(N) for N items compared, or values in the document if the path searches it",
        summary: "Returns the index of the first item that equals a value, for the arrays at a path.",
        arity: -4,
        flags: Flags::READONLY,
        args: &[
            KEY,
            PATH,
            VALUE,
            Arg::new(
                "range",
                ArgKind::Block(&[
                    Arg::new("start", ArgKind::Integer),
                    Arg::new("stop", ArgKind::Integer).optional(),
                ]),
            )
            .optional(),
        ],
        ..JSON
    },
    run: Run::Read(|view, args| into_reply(arrindex(view, args))),
};

fn arrindex<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    if args.len() > 6 {
        return Err(Reply::error("ERR wrong number of arguments for 'json.arrindex' command"));
    }
    let bound = |argument: Option<&&[u8]>| argument.map_or(Ok(0), |argument| index(argument));
    let (start, stop) = (bound(args.get(4))?, bound(args.get(5))?);
    parse::spend_temporary(view.budget(), args[3])?;
    let value = parse::whole_value(args[3])?;
    let missing = || path::missing(&quoted(args[2]), "");
    let document = find(view, args[1])?.ok_or_else(missing)?;
    let path = Path::optional(Some(&args[2]), view.budget())?;
    let other = |node: &Node| wrong_type("array", node.type_name());
    read_each(view, &path, document, path.missing(""), other, |node, effort| {
        let Node::Array(items) = node else { return Ok(None) };
        let found = position(items, &value, (start, stop), effort)?;
        Ok(Some(Reply::Integer(found.map_or(-1, |index| index as i64))))
    })
}

/// The index of the first equal item. A start behind the end means the last item, and a stop of 0 the end.
fn position(
    items: &Items,
    value: &Node,
    (start, stop): (i64, i64),
    effort: &DocumentBudget<'_>,
) -> Result<Option<usize>, LimitExceeded> {
    let start = clamped(start, items.len()).min(items.len().saturating_sub(1));
    let end = if stop == 0 { items.len() } else { clamped(stop, items.len()) };
    for (index, item) in (start..).zip(items.range(start..end)) {
        if item.equals(value, Equality::Exact, effort)? {
            return Ok(Some(index));
        }
    }
    Ok(None)
}

pub(super) const ARRLEN: Command = Command {
    spec: Spec {
        name: "json.arrlen",
        since: "1.0.0",
        complexity: "O(1), or O(N) for N values in the document if the path searches it",
        summary: "Returns the lengths of the arrays at a path.",
        arity: -2,
        flags: Flags::READONLY,
        args: &[KEY, PATH.optional()],
        ..JSON
    },
    run: Run::Read(|view, args| into_reply(arrlen(view, args))),
};

fn arrlen<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let Some(document) = find(view, args[1])? else { return Ok(no_key(args.get(2))) };
    let path = Path::optional(args.get(2), view.budget())?;
    let missing = path::missing(&path.written, "");
    let other = |_: &Node| path::missing(&path.written, " or not an array");
    read_each(view, &path, document, missing, other, |node, _| {
        let Node::Array(items) = node else { return Ok(None) };
        Ok(Some(Reply::Integer(items.len() as i64)))
    })
}

//! Reading documents as text: JSON.GET, JSON.MGET.

use std::collections::BTreeSet;

use resp::Reply;

use super::document_budget::DocumentBudget;
use super::node::Node;
use super::parse::NOT_UTF8;
use super::path::{self, Path};
use super::print::{Layout, Printer};
use super::{JSON, KEY, PATH, find};
use crate::access::View;
use crate::argument::{Answer, into_reply, is};
use crate::budget::Budget;
use crate::command::{Arg, ArgKind, Args, Command, Coverage, Flags, Keys, Merge, Run, Spec};

pub(super) const GET: Command = Command {
    spec: Spec {
        name: "json.get",
        since: "1.0.0",
        complexity: "O(N) for N values returned, or in the document if the path searches it",
        summary: "Returns the values at one or more paths as JSON text.",
        arity: -2,
        flags: Flags::READONLY.and(Flags::COPIES),
        args: &[
            KEY,
            Arg::new("indent", ArgKind::String).after("INDENT").optional(),
            Arg::new("newline", ArgKind::String).after("NEWLINE").optional(),
            Arg::new("space", ArgKind::String).after("SPACE").optional(),
            PATH.optional().multiple(),
        ],
        ..JSON
    },
    run: Run::Read(|view, args| into_reply(get(view, args))),
};

fn get<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let (layout, paths) = read_options(&args[2..])?;
    let Some(document) = find(view, args[1])? else { return Ok(Reply::Null) };
    let effort = &document.effort(view.budget());
    let (root, mut printer) = (document.root(), Printer::new(layout, effort));
    if let [] | [_] = paths[..] {
        let path = Path::optional(paths.first(), view.budget())?;
        put(&mut printer, root, &path, effort)?.ok_or_else(|| path.missing(""))?;
    } else {
        put_many(&mut printer, root, &paths, effort, view.budget())?;
    }
    Ok(Reply::Bulk(printer.finish().into()))
}

/// Options can be anywhere among the paths.
fn read_options<'a>(mut rest: &[&'a [u8]]) -> Result<(Layout<'a>, Vec<&'a [u8]>), Reply<'static>> {
    let (mut layout, mut paths) = (Layout::default(), Vec::new());
    while let [word, tail @ ..] = rest {
        rest = tail;
        let part = match () {
            () if is(word, "INDENT") => &mut layout.indent,
            () if is(word, "NEWLINE") => &mut layout.newline,
            () if is(word, "SPACE") => &mut layout.space,
            // Some clients still send it; it has no effect since RedisJSON 2.
            () if is(word, "NOESCAPE") => continue,
            () => {
                paths.push(*word);
                continue;
            }
        };
        let [value, tail @ ..] = tail else {
            return Err(Reply::error("ERR wrong number of arguments for 'json.get' command"));
        };
        *part = value;
        rest = tail;
    }
    Ok((layout, paths))
}

/// Writes what a path selects: an array, or for a legacy path its first value. `None`: there is no value.
fn put(
    printer: &mut Printer<'_>,
    root: &Node,
    path: &Path,
    effort: &DocumentBudget<'_>,
) -> Result<Option<()>, Reply<'static>> {
    let found = path.select(root, effort)?;
    match (path.is_legacy, found.first()) {
        (false, _) => printer.array(found)?,
        (true, Some(first)) => printer.value(first)?,
        (true, None) => return Ok(None),
    }
    Ok(Some(()))
}

/// Writes an object with a field for each path. If one is a JSONPath, all values are arrays. As in Redis, paths with a
/// wrong syntax are left out.
fn put_many(
    printer: &mut Printer<'_>,
    root: &Node,
    paths: &[&[u8]],
    effort: &DocumentBudget<'_>,
    budget: &Budget,
) -> Result<(), Reply<'static>> {
    let are_legacy = !paths.iter().any(|path| path::is_jsonpath(path));
    let mut found: Vec<(String, Vec<&Node>)> = Vec::new();
    let mut named = BTreeSet::new();
    for argument in paths.iter().filter(|argument| named.insert(**argument)) {
        let Some(path) = valid_path(argument, budget)? else { continue };
        let nodes = path.select(root, effort)?;
        if are_legacy && nodes.is_empty() {
            return Err(path::missing(&path.written, ""));
        }
        found.push((path.written, nodes));
    }
    let fields = found.iter().map(|(path, nodes)| (&path[..], nodes));
    printer.object(fields, |printer, nodes| match are_legacy {
        true => printer.value(nodes[0]),
        false => printer.array(nodes.iter().copied()),
    })?;
    Ok(())
}

/// `None`: its syntax is wrong.
fn valid_path(argument: &[u8], budget: &Budget) -> Result<Option<Path>, Reply<'static>> {
    match Path::parse(argument, budget) {
        Err(error) if budget.is_exceeded() => Err(error),
        path => Ok(path.ok()),
    }
}

pub(super) const MGET: Command = Command {
    spec: Spec {
        name: "json.mget",
        since: "1.0.0",
        complexity: "O(K*N) for K keys and N values returned, or in the document if the path searches it",
        summary: "Returns the values at the same path of several documents as JSON text.",
        arity: -3,
        keys: Keys::Range { first: 1, last: -2, step: 1 },
        flags: Flags::READONLY.and(Flags::COPIES),
        args: &[KEY.multiple(), PATH],
        coverage: Coverage::Split(Merge::Values),
        ..JSON
    },
    run: Run::Read(|view, args| into_reply(mget(view, args))),
};

/// Returns null for a key of another type and for a path with a wrong syntax, as for a missing key.
fn mget<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let [keys @ .., path] = &args[1..] else { unreachable!("the arity is at least 3") };
    str::from_utf8(path).map_err(|_| NOT_UTF8)?;
    let path = valid_path(path, view.budget())?;
    let mut named = BTreeSet::new();
    let text = |key| {
        let Some((path, Ok(Some(document)))) = path.as_ref().zip(Some(find(view, key))) else {
            return Ok(Reply::Null);
        };
        let effort = &document.effort_if(named.insert(key), view.budget());
        let mut printer = Printer::new(Layout::default(), effort);
        let found = put(&mut printer, document.root(), path, effort)?;
        Ok(found.map_or(Reply::Null, |()| Reply::Bulk(printer.finish().into())))
    };
    keys.iter().copied().map(text).collect::<Result<_, Reply<'static>>>().map(Reply::Array)
}

//! Reading objects: JSON.OBJKEYS, JSON.OBJLEN.

use resp::Reply;

use super::document_budget::REPLY_BYTES;
use super::matches::{no_key, read_each, wrong_type};
use super::node::Node;
use super::path::{self, Path};
use super::{JSON, KEY, PATH, find};
use crate::access::View;
use crate::argument::{Answer, into_reply};
use crate::command::{Args, Command, Flags, Run, Spec};
use crate::quote::quoted;

const NOT_AN_OBJECT: &str = " or not an object";

pub(super) const OBJKEYS: Command = Command {
    spec: Spec {
        name: "json.objkeys",
        since: "1.0.0",
        complexity: "O(N) for N names returned, or values in the document if the path searches it",
        summary: "Returns the names of the fields of the objects at a path.",
        arity: -2,
        flags: Flags::READONLY,
        args: &[KEY, PATH.optional()],
        ..JSON
    },
    run: Run::Read(|view, args| into_reply(objkeys(view, args))),
};

fn objkeys<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let Some(document) = find(view, args[1])? else { return Ok(no_key(args.get(2))) };
    let Some(path) = lenient_path(view, args)? else { return Ok(Reply::Null) };
    let other = |_: &Node| path.missing(NOT_AN_OBJECT);
    read_each(view, &path, document, Reply::Null, other, |node, effort| {
        let Node::Object(fields) = node else { return Ok(None) };
        effort.visit(fields.len())?;
        effort.spend_elements(fields.len())?;
        effort.spend_bytes(fields.iter().map(|field| REPLY_BYTES + field.name.len()).sum())?;
        let names = fields.iter().map(|field| Reply::Bulk(field.name[..].into()));
        Ok(Some(Reply::Array(names.collect())))
    })
}

pub(super) const OBJLEN: Command = Command {
    spec: Spec {
        name: "json.objlen",
        since: "1.0.0",
        complexity: "O(1), or O(N) for N values in the document if the path searches it",
        summary: "Returns the numbers of fields of the objects at a path.",
        arity: -2,
        flags: Flags::READONLY,
        args: &[KEY, PATH.optional()],
        ..JSON
    },
    run: Run::Read(|view, args| into_reply(objlen(view, args))),
};

fn objlen<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let Some(document) = find(view, args[1])? else {
        let jsonpath = args.get(2).filter(|path| path::is_jsonpath(path));
        return Ok(jsonpath.map_or(Reply::Null, |path| path::missing(&quoted(path), NOT_AN_OBJECT)));
    };
    let Some(path) = lenient_path(view, args)? else { return Ok(Reply::Null) };
    let other = |node: &Node| wrong_type("object", node.type_name());
    read_each(view, &path, document, Reply::Null, other, |node, _| {
        let Node::Object(fields) = node else { return Ok(None) };
        Ok(Some(Reply::Integer(fields.len() as i64)))
    })
}

/// The path; `None` for a legacy one with a wrong syntax, which here only selects nothing.
pub(super) fn lenient_path(
    view: &View<'_>,
    args: Args<'_>,
) -> Result<Option<Path>, Reply<'static>> {
    match Path::optional(args.get(2), view.budget()) {
        Err(_) if !path::is_jsonpath(args[2]) && !view.budget().is_exceeded() => Ok(None),
        path => path.map(Some),
    }
}

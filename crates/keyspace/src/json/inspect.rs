//! JSON.TYPE and JSON.RESP.

use std::borrow::Cow;

use resp::Reply;

use super::document_budget::{DocumentBudget, LimitExceeded, REPLY_BYTES};
use super::matches::read_each;
use super::node::Node;
use super::object::lenient_path;
use super::path::Path;
use super::{JSON, KEY, PATH, find};
use crate::access::View;
use crate::argument::{Answer, into_reply};
use crate::command::{Args, Command, Flags, Run, Spec};

pub(super) const TYPE: Command = Command {
    spec: Spec {
        name: "json.type",
        since: "1.0.0",
        complexity: "O(1), or O(N) for N values in the document if the path searches it",
        summary: "Returns the types of the values at a path.",
        arity: -2,
        flags: Flags::READONLY,
        args: &[KEY, PATH.optional()],
        ..JSON
    },
    run: Run::Read(|view, args| into_reply(type_of(view, args))),
};

/// In RESP3, the reply is in another array.
fn type_of<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let types = match find(view, args[1])? {
        None => Reply::Null,
        Some(document) => match lenient_path(view, args)? {
            None => Reply::Null,
            Some(path) => {
                let name = |node: &Node| Reply::Bulk(node.type_name().as_bytes().into());
                read_each(view, &path, document, Reply::Null, name, |node, effort| {
                    // There is a reply for each protocol.
                    effort.spend_bytes(REPLY_BYTES)?;
                    effort.spend_elements(1)?;
                    Ok(Some(name(node)))
                })?
            }
        },
    };
    Ok(Reply::by_protocol(types.clone(), Reply::Array(vec![types])))
}

pub(super) const RESP: Command = Command {
    spec: Spec {
        name: "json.resp",
        since: "1.0.0",
        complexity: "O(N) for N values returned, or in the document if the path searches it",
        summary: "Returns the values at a path as replies of the client protocol instead of text.",
        arity: -2,
        flags: Flags::READONLY.and(Flags::COPIES),
        args: &[KEY, PATH.optional()],
        ..JSON
    },
    run: Run::Read(|view, args| into_reply(resp(view, args))),
};

fn resp<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let Some(document) = find(view, args[1])? else { return Ok(Reply::Null) };
    let path = Path::optional(args.get(2), view.budget())?;
    let missing = path.missing("");
    read_each(
        view,
        &path,
        document,
        missing,
        |_| Reply::Null,
        |node, effort| Ok(Some(as_reply(node, effort)?)),
    )
}

/// The first element of an array or an object says which of them it is.
fn as_reply<'d>(node: &'d Node, effort: &DocumentBudget<'_>) -> Result<Reply<'d>, LimitExceeded> {
    effort.visit(1)?;
    let status = |text: &'static str| Reply::Status(Cow::Borrowed(text));
    Ok(match node {
        Node::Null => Reply::Null,
        Node::Bool(true) => status("true"),
        Node::Bool(false) => status("false"),
        Node::Integer(number) => Reply::Integer(*number),
        Node::Unsigned(number) => Reply::Double(*number as f64),
        Node::Double(number) => Reply::Double(*number),
        Node::Text(text) => {
            effort.spend_bytes(text.len())?;
            Reply::Bulk(text.to_bytes())
        }
        Node::Array(items) => {
            let mut replies = begin(status("["), items.len(), effort)?;
            for item in items.iter() {
                replies.push(as_reply(item, effort)?);
            }
            Reply::Array(replies)
        }
        Node::Object(fields) => {
            let mut replies = begin(status("{"), 2 * fields.len(), effort)?;
            for field in fields.iter() {
                effort.spend_bytes(field.name.len())?;
                replies.push(Reply::Bulk(field.name[..].into()));
                replies.push(as_reply(&field.value, effort)?);
            }
            Reply::Array(replies)
        }
    })
}

/// An array with its first element, and room for so many more.
fn begin<'d>(
    first: Reply<'d>,
    more: usize,
    effort: &DocumentBudget<'_>,
) -> Result<Vec<Reply<'d>>, LimitExceeded> {
    effort.spend_bytes((1 + more) * REPLY_BYTES)?;
    let mut replies = Vec::with_capacity(1 + more);
    replies.push(first);
    Ok(replies)
}

//! Strings: JSON.STRAPPEND, JSON.STRLEN.

use resp::Reply;

use super::matches::{
    Effect, change_each, no_key, path_of_existing, read_each, reply_each, wrong_type,
};
use super::node::Node;
use super::path::Path;
use super::{JSON, KEY, PATH, VALUE, find, parse, print};
use crate::access::{Txn, View};
use crate::argument::{Answer, into_reply};
use crate::command::{AccessRule, Args, Command, Flags, KeyAccess, Run, Spec};
use crate::events::{Class, Events};
use crate::quote::quoted;

pub(super) const STRAPPEND: Command = Command {
    spec: Spec {
        name: "json.strappend",
        since: "1.0.0",
        complexity: "O(N) for N bytes, or values in the document if the path searches it",
        summary: "Appends a string to the strings at a path.",
        arity: -3,
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::EXPANDS),
        args: &[KEY, PATH.optional(), VALUE],
        access: AccessRule::All(KeyAccess::Modifies),
        events: Events::change(Class::Module, |_| "json.strappend"),
        ..JSON
    },
    run: Run::Write(|txn, args| into_reply(strappend(txn, args))),
};

fn strappend(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let (path, value) = match args {
        [_, _, value] => (None, value),
        _ => (Some(&args[2]), &args[3]),
    };
    let path = path_of_existing(txn, args[1], path)?;
    parse::spend_temporary(txn.budget(), value)?;
    // Redis reads the value only once it has found a string.
    let mut more = None;
    let lengths = change_each(txn, args[1], &path, Effect::Resizes(value.len()), |mut place| {
        if !matches!(place.node(), Node::Text(_)) {
            return Ok(None);
        }
        let more = match &more {
            Some(more) => more,
            None => more.insert(read_string(value)?),
        };
        Ok(place.append_text(more))
    })?;
    let missing = || path.missing(" or not a string");
    Ok(reply_each(&path, lengths, missing, |length| Reply::Integer(length as i64)))
}

fn read_string(argument: &[u8]) -> Result<String, Reply<'static>> {
    match parse::whole_value(argument)? {
        Node::Text(text) => Ok(text.to_str().into_owned()),
        other => Err(wrong_type("string", &quoted(&print::text(&other)?))),
    }
}

pub(super) const STRLEN: Command = Command {
    spec: Spec {
        name: "json.strlen",
        since: "1.0.0",
        complexity: "O(1), or O(N) for N values in the document if the path searches it",
        summary: "Returns the lengths in bytes of the strings at a path.",
        arity: -2,
        flags: Flags::READONLY,
        args: &[KEY, PATH.optional()],
        ..JSON
    },
    run: Run::Read(|view, args| into_reply(strlen(view, args))),
};

fn strlen<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let Some(document) = find(view, args[1])? else { return Ok(no_key(args.get(2))) };
    let path = Path::optional(args.get(2), view.budget())?;
    let other = |node: &Node| wrong_type("string", node.type_name());
    read_each(view, &path, document, path.missing(""), other, |node, _| {
        let Node::Text(text) = node else { return Ok(None) };
        Ok(Some(Reply::Integer(text.len() as i64)))
    })
}

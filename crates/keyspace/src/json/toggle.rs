//! JSON.TOGGLE.

use resp::Reply;

use super::matches::{Effect, change_each, path_of_existing, reply_each};
use super::node::Node;
use super::{JSON, KEY, PATH};
use crate::access::Txn;
use crate::argument::{Answer, into_reply};
use crate::command::{AccessRule, Args, Command, Flags, KeyAccess, Run, Spec};
use crate::events::{Class, Events};

pub(super) const TOGGLE: Command = Command {
    spec: Spec {
        name: "json.toggle",
        since: "2.0.0",
        complexity: "O(N) for N values selected, or in the document if the path searches it",
        summary: "Inverts the booleans at a path.",
        arity: 3,
        flags: Flags::WRITE.and(Flags::DENYOOM),
        args: &[KEY, PATH],
        access: AccessRule::All(KeyAccess::Modifies),
        events: Events::change(Class::Module, |_| "json.toggle"),
        ..JSON
    },
    run: Run::Write(|txn, args| into_reply(toggle(txn, args))),
};

fn toggle(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let path = path_of_existing(txn, args[1], Some(&args[2]))?;
    let toggled = change_each(txn, args[1], &path, Effect::Replaces, |mut place| {
        let Node::Bool(value) = *place.node() else { return Ok(None) };
        place.replace(Node::Bool(!value));
        Ok(Some(!value))
    })?;
    Ok(reply_each(
        &path,
        toggled,
        || path.missing(" or not a bool"),
        |value| match path.is_legacy {
            true => Reply::Bulk(value.to_string().into_bytes().into()),
            false => Reply::Integer(value.into()),
        },
    ))
}

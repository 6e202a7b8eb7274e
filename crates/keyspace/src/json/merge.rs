//! JSON.MERGE.

use resp::Reply;

use super::set::{Change, Condition, Update};
use super::{JSON, KEY, PATH, VALUE};
use crate::access::Txn;
use crate::argument::{Answer, into_reply};
use crate::command::{AccessRule, Args, Command, Flags, KeyAccess, Run, Spec};
use crate::events::{Class, Events};

pub(super) const MERGE: Command = Command {
    spec: Spec {
        name: "json.merge",
        since: "2.6.0",
        complexity: "O(M+N) for a path that selects M values, and N bytes",
        summary: "Merges a JSON value into those at a path, as RFC 7396 defines it: null removes a field.",
        arity: 4,
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::EXPANDS),
        args: &[KEY, PATH, VALUE],
        access: AccessRule::All(KeyAccess::Updates),
        events: Events::change(Class::Module, |_| "json.merge"),
        ..JSON
    },
    run: Run::Write(|txn, args| into_reply(merge(txn, args))),
};

fn merge(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let change = Change::plan(txn, args[1], args[2], args[3], Condition::None, true)?;
    Ok(if change.apply(txn, Update::Merge) { Reply::OK } else { Reply::Null })
}

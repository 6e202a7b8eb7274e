//! How a Redis that follows by PSYNC repeats the writes: as they are, unless its result could differ.

use resp::{Protocol, Reply};

use super::node::Node;
use super::path::Path;
use super::{Document, print};
use crate::budget::Budget;
use crate::psync::{Commands, Executed, command};

/// The same command, whose path is its second argument.
pub(super) fn same(executed: &Executed<'_>) -> Option<Commands> {
    let is_portable = executed.args.get(2).is_none_or(|path| selects_alike(path));
    is_portable.then(|| vec![command(executed.args)])
}

/// JSON.MSET has a path for each key.
pub(super) fn mset(executed: &Executed<'_>) -> Option<Commands> {
    let mut paths = executed.args[2..].iter().step_by(3);
    paths.all(|path| selects_alike(path)).then(|| vec![command(executed.args)])
}

/// Versions of the module may differ in whether an emptied document keeps its key, so that is sent as a value.
pub(super) fn del(executed: &Executed<'_>) -> Option<Commands> {
    if matches!(executed.reply, Reply::Integer(0)) {
        return Some(Vec::new());
    }
    let is_emptied =
        executed.look::<Document, _>(executed.args[1], |document| match document.root() {
            Node::Array(items) => items.is_empty(),
            Node::Object(fields) => fields.len() == 0,
            _ => false,
        });
    if is_emptied == Some(true) { None } else { same(executed) }
}

/// JSON.SET with the result of JSON.NUMPOWBY, since programs round powers differently. Its path must select one value.
pub(super) fn power(executed: &Executed<'_>) -> Option<Commands> {
    let [_, key, path, _] = executed.args else { return None };
    let Reply::Array(results) = executed.reply.of_protocol(Protocol::Resp3) else { return None };
    let result = match results[..] {
        [] | [Reply::Null] => return Some(Vec::new()),
        [Reply::Integer(number)] => Node::Integer(number),
        [Reply::Double(number)] => Node::Double(number),
        _ => return None,
    };
    let text = print::text(&result).ok()?;
    selects_alike(path).then(|| vec![command(&[b"JSON.SET", key, path, &text])])
}

/// Only a path of at most one value. With several, Redis' module skips some in long arrays, or crashes if one is inside
/// another.
fn selects_alike(path: &[u8]) -> bool {
    Path::parse(path, &Budget::new()).is_ok_and(|path| path.is_root() || path.ending().is_some())
}

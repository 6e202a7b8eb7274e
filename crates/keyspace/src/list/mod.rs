//! Commands on lists: at both ends, by index, and by value. Some can block until there is an
//! element.
//!
//! `collection` is the value type: a listpack, or a `quicklist` of `node`s. LEFT is the head.

mod change;
mod collection;
mod element;
mod listpack_ops;
mod node;
mod pop;
mod pop_many;
mod push;
mod quicklist;
mod read;
#[cfg(test)]
mod tests;
mod transfer;
mod transfer_many;

use resp::Reply;

use crate::access::Txn;
use crate::argument::integer;
use crate::command::{Arg, ArgKind, Command};

pub(crate) use collection::{List, ListBuilder};
pub(crate) use node::NodeLimit;

/// The family's rows; each is defined next to its handler.
pub(crate) static COMMANDS: &[Command] = &[
    transfer::BLMOVE,
    transfer_many::BLMOVEM,
    pop_many::BLMPOP,
    pop::BLPOP,
    pop::BRPOP,
    transfer::BRPOPLPUSH,
    read::LINDEX,
    change::LINSERT,
    read::LLEN,
    transfer::LMOVE,
    transfer_many::LMOVEM,
    pop_many::LMPOP,
    pop::LPOP,
    read::LPOS,
    push::LPUSH,
    push::LPUSHX,
    read::LRANGE,
    change::LREM,
    change::LSET,
    change::LTRIM,
    pop::RPOP,
    transfer::RPOPLPUSH,
    push::RPUSH,
    push::RPUSHX,
];

const KEY: Arg = Arg::key("key");
const ELEMENT: Arg = Arg::new("element", ArgKind::String);
const TIMEOUT: Arg = Arg::new("timeout", ArgKind::Double);

/// The argument that selects an end.
const fn end(name: &'static str) -> Arg {
    const ENDS: &[Arg] = &[Arg::keyword("left", "LEFT"), Arg::keyword("right", "RIGHT")];
    Arg::new(name, ArgKind::OneOf(ENDS))
}

/// The current limit on the size of a listpack.
fn node_limit(txn: &Txn<'_>) -> NodeLimit {
    NodeLimit::of(&txn.limits())
}

/// Parses a number whose sign selects an end of the list. Redis refuses the smallest integer, which cannot be negated.
fn signed_count(argument: &[u8]) -> Result<i64, Reply<'static>> {
    match integer(argument)? {
        i64::MIN => Err(Reply::error(
            "ERR value is out of range, \
             value must between -9223372036854775807 and 9223372036854775807",
        )),
        count => Ok(count),
    }
}

//! JSON documents: the commands of Redis' JSON module.
//!
//! A document is a tree of `node`s, in which objects have `fields`, arrays `items` and strings `text`. Clones share
//! all three. `path` finds values in it, and a `place` changes one of them. `parse` and `print` convert from and to
//! text, `codec` is the form in checkpoints, and `document_budget` limits what one command may do.
//!
//! Invariant: documents are nested at most `node::DEPTH_MAX` deep, so functions may recurse into them.

mod array;
mod codec;
mod debug;
mod delete;
mod document;
mod document_budget;
mod fields;
mod get;
mod indexed;
mod inspect;
mod items;
mod matches;
mod merge;
mod node;
mod number;
mod object;
mod parse;
mod parts;
mod path;
mod place;
mod print;
mod repeat;
mod search;
mod set;
mod string;
mod text;
mod toggle;

use resp::Reply;

pub(crate) use self::parse::spend_memory;
use crate::access::View;
use crate::command::{Arg, ArgKind, Command, Group, Keys, Spec, level};
use crate::psync::Repeat;
pub(crate) use document::Document;
pub(crate) use indexed::{check_path, count, first, print_selected, select};

/// The family's rows; each is defined next to its handler.
pub(crate) static COMMANDS: &[Command] = &[
    array::ARRAPPEND,
    search::ARRINDEX,
    array::ARRINSERT,
    search::ARRLEN,
    array::ARRPOP,
    array::ARRTRIM,
    delete::CLEAR,
    debug::DEBUG,
    delete::DEL,
    delete::FORGET,
    get::GET,
    merge::MERGE,
    get::MGET,
    set::MSET,
    number::NUMINCRBY,
    number::NUMMULTBY,
    number::NUMPOWBY,
    object::OBJKEYS,
    object::OBJLEN,
    inspect::RESP,
    set::SET,
    string::STRAPPEND,
    string::STRLEN,
    toggle::TOGGLE,
    inspect::TYPE,
];

const KEY: Arg = Arg::key("key");
const PATH: Arg = Arg::new("path", ArgKind::String);
const VALUE: Arg = Arg::new("value", ArgKind::String);

/// What the family's rows have in common.
const JSON: Spec = Spec {
    group: Group::Json,
    keys: Keys::FIRST,
    needs_level: level::NEEDS_REDIS_8,
    repeat: Repeat::By(repeat::same),
    ..Spec::BASE
};

const WRONG_TYPE: Reply<'static> = Reply::error("Existing key has wrong Redis type");
const NO_KEY: Reply<'static> =
    Reply::error("ERR could not perform this operation on a key that doesn't exist");

/// The document at a key.
fn find<'v>(view: &'v View<'_>, key: &[u8]) -> Result<Option<&'v Document>, Reply<'static>> {
    view.data::<Document>(key).map_err(|_| WRONG_TYPE)
}

/// The document as text for DUMP. It can be longer than a reply.
pub(crate) fn dump(document: &Document) -> Vec<u8> {
    print::unlimited_text(document.root())
}

/// The document with this text, from a payload of DUMP.
pub(crate) fn load(text: &[u8]) -> Option<Document> {
    parse::whole_value(text).ok().map(Document::new)
}

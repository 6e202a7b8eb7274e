//! Storing values: JSON.SET, JSON.MSET.

use std::collections::BTreeSet;

use resp::Reply;

use super::document_budget::DocumentBudget;
use super::matches;
use super::node::Node;
use super::path::{self, Ending, Locations, Path};
use super::place::{Place, check_depth};
use super::{Document, JSON, KEY, PATH, VALUE, find, parse};
use crate::access::Txn;
use crate::argument::{Answer, SYNTAX, into_reply, is};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, Coverage, Flags, KeyAccess, Keys, Merge, Run, Spec,
};
use crate::events::{Class, Events};
use crate::psync::Repeat;
use crate::value::Ttl;

pub(super) const SET: Command = Command {
    spec: Spec {
        name: "json.set",
        since: "1.0.0",
        complexity: "O(M+N) for a path that selects M values, and N bytes",
        summary: "Stores a JSON value, as a whole document or at a path inside of one.",
        arity: -4,
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::EXPANDS),
        args: &[
            KEY,
            PATH,
            VALUE,
            Arg::new(
                "condition",
                ArgKind::OneOf(&[Arg::keyword("nx", "NX"), Arg::keyword("xx", "XX")]),
            )
            .optional(),
        ],
        access: AccessRule::All(KeyAccess::Updates),
        events: Events::change(Class::Module, |_| "json.set"),
        ..JSON
    },
    run: Run::Write(|txn, args| into_reply(set(txn, args))),
};

fn set(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let condition = match args[4..] {
        [] => Condition::None,
        [word] if is(word, "NX") => Condition::New,
        [word] if is(word, "XX") => Condition::Existing,
        _ => return Err(SYNTAX),
    };
    let change = Change::plan(txn, args[1], args[2], args[3], condition, true)?;
    Ok(if change.apply(txn, Update::Replace) { Reply::OK } else { Reply::Null })
}

pub(super) const MSET: Command = Command {
    spec: Spec {
        name: "json.mset",
        since: "2.6.0",
        complexity: "O(K*(M+N)) for K keys, each with a path that selects M values, and N bytes",
        summary: "Stores JSON values at paths in several keys, atomically.",
        arity: -4,
        keys: Keys::Range { first: 1, last: -1, step: 3 },
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::EXPANDS),
        args: &[Arg::new("triplet", ArgKind::Block(&[KEY, PATH, VALUE])).multiple()],
        access: AccessRule::All(KeyAccess::Updates),
        events: Events::changed(|notifier, _| {
            for key in notifier.keys {
                notifier.send_change(key, Class::Module, "json.mset");
            }
        }),
        coverage: Coverage::Split(Merge::Ok),
        repeat: Repeat::By(super::repeat::mset),
        ..JSON
    },
    run: Run::Write(|txn, args| into_reply(mset(txn, args))),
};

fn mset(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let (triplets, []) = args[1..].as_chunks() else {
        return Err(Reply::error("ERR wrong number of arguments for 'json.mset' command"));
    };
    // All paths refer to the state before the command, and an error changes nothing.
    let (mut changes, mut named) = (Vec::new(), BTreeSet::new());
    for [key, path, value] in triplets {
        changes.push(Change::plan(txn, key, path, value, Condition::None, named.insert(key))?);
    }
    for change in changes {
        change.apply(txn, Update::Replace);
    }
    Ok(Reply::OK)
}

/// Which values a command may set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    None,
    /// `NX`
    New,
    /// `XX`
    Existing,
}

/// What to do with values that exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Update {
    Replace,
    Merge,
}

/// A change that was checked and cannot fail any more.
pub(super) struct Change<'k> {
    key: &'k [u8],
    value: Node,
    target: Target,
}

enum Target {
    /// The path selects nothing, or the condition does not hold.
    Nothing,
    /// The key, which does not exist.
    Key,
    Values(Locations),
    /// A new field of the object at the only location.
    Field(Locations, Box<[u8]>),
}

impl<'k> Change<'k> {
    /// Reads the arguments, and finds what they change. `is_first`: the command has not named the key before.
    pub(super) fn plan(
        txn: &Txn<'_>,
        key: &'k [u8],
        path: &[u8],
        value: &[u8],
        condition: Condition,
        is_first: bool,
    ) -> Result<Change<'k>, Reply<'static>> {
        let document = find(txn, key)?;
        parse::spend_memory(txn.budget(), value)?;
        let value = parse::value(value)?;
        let target = match document {
            None if condition == Condition::Existing => Target::Nothing,
            None if path::is_root(path) => Target::Key,
            None => return Err(Reply::error("ERR new objects must be created at the root")),
            Some(document) => {
                let path = Path::parse(path, txn.budget())?;
                let effort = &document.effort_if(is_first, txn.budget());
                let target = Target::find(document.root(), &path, condition, effort)?;
                target.check(&value, effort)?;
                target
            }
        };
        Ok(Change { key, value, target })
    }

    /// Carries it out. Returns whether there was anything to change.
    pub(super) fn apply(self, txn: &mut Txn<'_>, update: Update) -> bool {
        let Change { key, value, target } = self;
        match target {
            Target::Nothing => return false,
            Target::Key => txn.put(key, Document::new(value), Ttl::Keep),
            // Another thread frees the old document.
            Target::Values(locations) if locations.are_root() && update == Update::Replace => {
                txn.put(key, Document::new(value), Ttl::Keep);
            }
            Target::Values(locations) => {
                edit_each(txn, key, &locations, value, |mut place, value| match update {
                    Update::Replace => place.replace(value),
                    Update::Merge => place.merge(&value),
                });
            }
            Target::Field(locations, name) => {
                edit_each(txn, key, &locations, value, |mut place, value| {
                    place.add_field(&name, value);
                });
            }
        }
        true
    }
}

/// Calls `edit` for each location, with a copy of the value.
fn edit_each(
    txn: &mut Txn<'_>,
    key: &[u8],
    locations: &Locations,
    value: Node,
    mut edit: impl FnMut(Place<'_>, Node),
) {
    matches::edit(txn, key, |document| {
        let copies = std::iter::repeat_n(value, locations.len());
        for (location, value) in locations.iter().zip(copies) {
            // An earlier change may have removed the place.
            if let Some(place) = document.place(location) {
                edit(place, value);
            }
        }
    });
}

impl Target {
    fn find(
        root: &Node,
        path: &Path,
        condition: Condition,
        effort: &DocumentBudget<'_>,
    ) -> Result<Target, Reply<'static>> {
        let locations = path.locate(root, effort)?;
        if !locations.is_empty() && condition != Condition::New {
            return Ok(Target::Values(locations));
        }
        if path.is_root() || condition == Condition::Existing {
            return Ok(Target::Nothing);
        }
        match path.ending() {
            None => Err(Reply::error("Err wrong static path")),
            _ if !locations.is_empty() => Ok(Target::Nothing),
            Some(Ending::Index) => Err(Reply::error("ERR array index out of range")),
            Some(Ending::Name(name)) => {
                let parents = path.locate_parents(root, effort)?;
                Ok(match parents.is_empty() {
                    true => Target::Nothing,
                    false => Target::Field(parents, name.as_bytes().into()),
                })
            }
        }
    }

    /// Checks the limits of the document and of the command.
    fn check(&self, value: &Node, effort: &DocumentBudget<'_>) -> Result<(), Reply<'static>> {
        let (locations, more) = match self {
            Target::Nothing | Target::Key => return Ok(()),
            Target::Values(locations) => (locations, 0),
            Target::Field(locations, _) => (locations, 1),
        };
        effort.copy(value.bytes_as_item(), locations.len())?;
        let outer = locations.iter().map(<[_]>::len).max().unwrap_or(0) + more;
        check_depth(outer, value)
    }
}

//! Removing values: JSON.DEL, JSON.FORGET, JSON.CLEAR.

use std::cmp::{Ordering, Reverse};

use resp::Reply;

use super::fields::Fields;
use super::items::Items;
use super::matches::{Effect, change_each, path_of_existing};
use super::node::Node;
use super::path::{Location, Locations, Path, Step};
use super::{Document, JSON, KEY, PATH, WRONG_TYPE, find};
use crate::access::Txn;
use crate::argument::{Answer, into_reply};
use crate::command::{AccessRule, Args, Command, Flags, KeyAccess, Run, Spec};
use crate::events::{Class, Events};
use crate::psync::Repeat;

pub(super) const DEL: Command = Command {
    spec: Spec {
        name: "json.del",
        since: "1.0.0",
        complexity: "O(N) for N values in the document, O(M) for M removed ones if the path names them",
        summary: "Removes the values at a path, or the whole document with its key.",
        arity: -2,
        flags: Flags::WRITE,
        args: &[KEY, PATH.optional()],
        access: AccessRule::All(KeyAccess::Deletes),
        events: Events::changed(|notifier, _| {
            if let [key] = notifier.keys {
                notifier.send(Class::Module, "json.del", key.key_ref);
            }
        }),
        repeat: Repeat::By(super::repeat::del),
        ..JSON
    },
    run: Run::Write(|txn, args| into_reply(del(txn, args))),
};

pub(super) const FORGET: Command = Command {
    spec: Spec { name: "json.forget", summary: "Does the same as JSON.DEL.", ..DEL.spec },
    ..DEL
};

fn del(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let key = args[1];
    let Some(document) = find(txn, key)? else { return Ok(Reply::Integer(0)) };
    let path = Path::optional(args.get(2), txn.budget())?;
    if path.is_root() {
        txn.remove(key);
        return Ok(Reply::Integer(1));
    }
    let locations = path.locate(document.root(), &document.effort(txn.budget()))?;
    let removed = txn.edit::<Document, _>(key, |document| {
        let removed = remove(document, &locations) as i64;
        if removed == 0 {
            document.unchanged();
        }
        removed
    });
    Ok(Reply::Integer(removed.map_err(|_| WRONG_TYPE)?.unwrap_or(0)))
}

/// Removes values, and returns how many. The items of an array go together, and after everything deeper, whose
/// locations that would change.
fn remove(document: &mut Document, locations: &Locations) -> usize {
    let (mut removed, mut items) = (0, Vec::new());
    for location in in_removal_order(locations) {
        match location.split_last() {
            Some((Step::Name(name), parent)) => {
                let place = document.place(parent);
                removed += usize::from(place.is_some_and(|mut parent| parent.remove_field(name)));
            }
            Some((Step::Index(index), parent)) => items.push((parent, *index)),
            None => {}
        }
    }
    items.sort_by_key(|(parent, _)| Reverse(parent.len()));
    for of_array in items.chunk_by(|left, right| left.0 == right.0) {
        let indexes = of_array.iter().map(|(_, index)| *index);
        let place = document.place(of_array[0].0);
        removed += place.map_or(0, |mut array| array.remove_items(indexes));
    }
    removed
}

/// The locations to remove: sorted, which decides the order of the fields that stay; later items first;
/// without locations inside of others. As in Redis, what was selected twice stays.
fn in_removal_order(locations: &Locations) -> Vec<Location<'_>> {
    let mut sorted: Vec<Location<'_>> = locations.iter().collect();
    sorted.sort_unstable_by(|left, right| compare(left, right));
    let (mut outer, mut removed) = (None, Vec::new());
    for same in sorted.chunk_by(|left, right| left == right) {
        let location = same[0];
        if outer.is_some_and(|outer| location.starts_with(outer)) {
            continue;
        }
        outer = Some(location);
        removed.extend((same.len() == 1).then_some(location));
    }
    removed
}

fn compare(left: Location<'_>, right: Location<'_>) -> Ordering {
    let steps = left.iter().zip(right).map(|steps| match steps {
        (Step::Index(left), Step::Index(right)) => right.cmp(left),
        (left, right) => left.cmp(right),
    });
    steps.fold(Ordering::Equal, Ordering::then).then(left.len().cmp(&right.len()))
}

pub(super) const CLEAR: Command = Command {
    spec: Spec {
        name: "json.clear",
        since: "2.0.0",
        complexity: "O(N) for N values in the document, O(M) for M removed ones if the path names them",
        summary: "Empties the arrays and objects at a path, and sets numbers to 0.",
        arity: -2,
        flags: Flags::WRITE,
        args: &[KEY, PATH.optional()],
        access: AccessRule::All(KeyAccess::Updates),
        events: Events::change(Class::Module, |_| "json.clear"),
        ..JSON
    },
    run: Run::Write(|txn, args| into_reply(clear(txn, args))),
};

fn clear(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let path = path_of_existing(txn, args[1], args.get(2))?;
    let cleared = change_each(txn, args[1], &path, Effect::Replaces, |mut place| {
        let empty = match place.node() {
            Node::Array(items) if !items.is_empty() => Node::Array(Items::default()),
            Node::Object(fields) if fields.len() > 0 => Node::Object(Fields::default()),
            number if number.as_double().is_some_and(|number| number != 0.0) => Node::Integer(0),
            _ => return Ok(None),
        };
        place.replace(empty);
        Ok(Some(()))
    })?;
    Ok(Reply::Integer(cleared.into_iter().flatten().count() as i64))
}

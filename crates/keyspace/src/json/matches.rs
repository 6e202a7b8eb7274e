//! What the commands have in common that act on every value that a path selects.

use resp::Reply;

use super::document_budget::{DocumentBudget, LimitExceeded, REPLY_BYTES};
use super::node::Node;
use super::path::{self, Locations, Path};
use super::place::Place;
use super::{Document, NO_KEY, WRONG_TYPE, find};
use crate::access::{Txn, View};
use crate::budget::Budget;
use crate::object::Data;
use crate::txn::Edit;

/// Bytes that are moved in a step.
const MOVED_BYTES_PER_STEP: usize = 32;

/// What a change does to each value, as far as that decides its cost.
#[derive(Clone, Copy)]
pub(super) enum Effect {
    Replaces,
    /// Adds at most so many bytes to a string or an array, or removes some, and may move all the others.
    Resizes(usize),
}

/// Reads the path of a command whose key must exist. Redis checks the key first.
pub(super) fn path_of_existing(
    txn: &Txn<'_>,
    key: &[u8],
    argument: Option<&&[u8]>,
) -> Result<Path, Reply<'static>> {
    find(txn, key)?.ok_or(NO_KEY)?;
    Path::optional(argument, txn.budget())
}

/// Calls `change` for each selected value, and returns its results in order. It returns `None` for a value of the wrong
/// type. After an error, earlier changes stay, as in Redis.
pub(super) fn change_each<R>(
    txn: &mut Txn<'_>,
    key: &[u8],
    path: &Path,
    effect: Effect,
    mut change: impl FnMut(Place<'_>) -> Result<Option<R>, Reply<'static>>,
) -> Result<Vec<Option<R>>, Reply<'static>> {
    let document = txn.peek(key).ok_or(NO_KEY)?.data::<Document>().map_err(|_| WRONG_TYPE)?;
    let locations = locate(document, path, effect, txn.budget())?;
    edit(txn, key, |document| {
        let mut results = Vec::new();
        let outcome = locations.iter().try_for_each(|location| {
            // An earlier change may have removed it.
            let result = document.place(location).map(&mut change).transpose()?;
            results.push(result.flatten());
            Ok(())
        });
        if results.iter().all(Option::is_none) {
            document.unchanged();
        }
        outcome.map(|()| results)
    })
}

/// Finds the values to change, and spends what that will cost.
fn locate(
    document: &Document,
    path: &Path,
    effect: Effect,
    budget: &Budget,
) -> Result<Locations, LimitExceeded> {
    let effort = document.effort(budget);
    let locations = path.locate(document.root(), &effort)?;
    if let Effect::Resizes(added_bytes) = effect {
        effort.copy(added_bytes, locations.len())?;
        let repeats = if path.may_repeat() { locations.repeats() } else { 0 };
        if repeats > 0 {
            // Earlier changes shift items, so a location may lead to any value by then.
            let steps = |longest_bytes: usize| {
                repeats
                    .saturating_mul((longest_bytes + repeats * added_bytes) / MOVED_BYTES_PER_STEP)
            };
            // Finding the longest value visits all, so it is left out if the result cannot matter.
            if !effort.are_free(steps(document.content_bytes())) {
                effort.spend_work(steps(document.root().longest_bytes()))?;
            }
        }
    }
    // Each has a result, and then a reply.
    effort.spend_bytes(locations.len() * 2 * REPLY_BYTES)?;
    effort.spend_elements(locations.len() * 2)?;
    Ok(locations)
}

/// Changes a document, which must exist, and counts its growth.
pub(super) fn edit<R>(
    txn: &mut Txn<'_>,
    key: &[u8],
    change: impl FnOnce(&mut Edit<'_, Document>) -> R,
) -> R {
    let edited = txn.edit::<Document, _>(key, |document| {
        let before = document.content_bytes();
        let result = change(document);
        (result, document.content_bytes() as i64 - before as i64)
    });
    let (result, growth) = edited.ok().flatten().expect("the change was planned for a document");
    txn.grow(|| growth);
    result
}

/// The reply for results of [`change_each`]: all of them, with null for the wrong type. For a legacy path the last one,
/// or the error if there is none.
pub(super) fn reply_each<R>(
    path: &Path,
    results: Vec<Option<R>>,
    missing: impl FnOnce() -> Reply<'static>,
    reply: impl Fn(R) -> Reply<'static>,
) -> Reply<'static> {
    if path.is_legacy {
        return results.into_iter().flatten().next_back().map_or_else(missing, reply);
    }
    let replies = results.into_iter().map(|result| result.map_or(Reply::Null, &reply));
    Reply::Array(replies.collect())
}

/// The reply of a command that reads: that of `each` for every selected value, with null if it returns `None`. For a
/// legacy path only that for the first value, or one of the errors.
pub(super) fn read_each<'d>(
    view: &View<'_>,
    path: &Path,
    document: &'d Document,
    missing: Reply<'d>,
    wrong_type: impl FnOnce(&Node) -> Reply<'static>,
    mut each: impl FnMut(&'d Node, &DocumentBudget<'_>) -> Result<Option<Reply<'d>>, Reply<'static>>,
) -> Result<Reply<'d>, Reply<'static>> {
    let effort = document.effort(view.budget());
    let found = path.select(document.root(), &effort)?;
    if path.is_legacy {
        let Some(first) = found.first() else { return Ok(missing) };
        return Ok(each(first, &effort)?.unwrap_or_else(|| wrong_type(first)));
    }
    effort.spend_bytes(found.len() * REPLY_BYTES)?;
    let replies = found.into_iter().map(|node| {
        let reply = each(node, &effort)?;
        Ok(reply.unwrap_or(Reply::Null))
    });
    replies.collect::<Result<_, _>>().map(Reply::Array)
}

/// The reply of a command that reads a missing key: null for a legacy path, else an error.
pub(super) fn no_key(path: Option<&&[u8]>) -> Reply<'static> {
    if path.is_some_and(|path| path::is_jsonpath(path)) { NO_KEY } else { Reply::Null }
}

/// The error of a legacy path that selects a value of the wrong type.
pub(super) fn wrong_type(expected: &str, found: &str) -> Reply<'static> {
    let text =
        format!("WRONGTYPE wrong type of path value - expected {expected} but found {found}");
    Reply::Error(text.into())
}

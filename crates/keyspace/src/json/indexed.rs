//! What an index reads of a document. A path that is malformed selects nothing. So does one that costs too much, except
//! in a query, which then fails.

use resp::Reply;
use search::{Datum, Error};

use super::document::Document;
use super::node::Node;
use super::path::Path;
use super::print;
use super::text::Text;
use crate::budget::Budget;

/// The steps of one path beyond those that its document's size allows. Indexing has no client to refuse.
const STEPS_MAX: u64 = 1 << 20;

fn budget() -> Budget {
    let budget = Budget::new();
    budget.begin(STEPS_MAX);
    budget
}

/// Fails with the reply if a schema's path is malformed.
pub(crate) fn check_path(path: &[u8]) -> Result<(), Reply<'static>> {
    Path::parse(path, &budget()).map(drop)
}

fn nodes<'d>(
    document: &'d Document,
    path: &[u8],
    budget: &Budget,
) -> search::Result<Vec<&'d Node>> {
    let Ok(path) = Path::parse(path, budget) else { return Ok(Vec::new()) };
    path.select(&document.root, &document.effort(budget)).map_err(|_| Error::TooLong)
}

/// The values at a path.
pub(crate) fn select<'d>(document: &'d Document, path: &[u8]) -> Vec<Datum<'d>> {
    let budget = budget();
    let (nodes, effort) =
        (nodes(document, path, &budget).unwrap_or_default(), document.effort(&budget));
    let datum = |node: &'d Node| match node {
        Node::Array(items) => {
            effort.visit(items.len())?;
            effort.spend_work(items.iter().map(copied_bytes).sum())?;
            Ok(Datum::Array(items.iter().map(item).collect()))
        }
        // A path may select one text many times, and each would be split into words.
        Node::Text(text) => effort.spend_work(text.len()).map(|()| item(node)),
        other => Ok(item(other)),
    };
    nodes.into_iter().map(datum).collect::<Result<_, _>>().unwrap_or_default()
}

/// How many values a path has, with the items of arrays, and the bytes of text that [`select`] copies for them.
pub(crate) fn count(document: &Document, path: &[u8]) -> (usize, usize) {
    let budget = budget();
    let (nodes, effort) =
        (nodes(document, path, &budget).unwrap_or_default(), document.effort(&budget));
    let count = |node: &Node| match node {
        Node::Array(items) => effort
            .visit(items.len())
            .ok()
            .map(|()| (Datum::ARRAY_VALUES + items.len(), items.iter().map(copied_bytes).sum())),
        other => Some((1, copied_bytes(other))),
    };
    nodes.into_iter().map_while(count).fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1))
}

fn copied_bytes(node: &Node) -> usize {
    if let Node::Text(text @ Text::Long(_)) = node { text.len() } else { 0 }
}

fn item(node: &Node) -> Datum<'_> {
    match node {
        Node::Null => Datum::Null,
        Node::Bool(is_true) => Datum::Bool(*is_true),
        Node::Integer(number) => Datum::Integer(*number),
        Node::Unsigned(number) => Datum::Double(*number as f64),
        Node::Double(number) => Datum::Double(*number),
        Node::Text(text) => Datum::Text(text.to_bytes()),
        Node::Array(_) | Node::Object(_) => Datum::Nested,
    }
}

/// The first value at a path, for a query. An array has only its first item.
pub(crate) fn first<'d>(document: &'d Document, path: &[u8]) -> search::Result<Option<Datum<'d>>> {
    let datum = |node: &&'d Node| match node {
        Node::Array(items) => Datum::Array(items.iter().take(1).map(item).collect()),
        other => item(other),
    };
    Ok(nodes(document, path, &budget())?.first().map(datum))
}

/// The same as JSON text, or an array of all values. `keep` is told the length of each.
pub(crate) fn print_selected(
    document: &Document,
    (path, all): (&[u8], bool),
    keep: &mut dyn FnMut(usize) -> search::Result<()>,
) -> search::Result<Option<Vec<u8>>> {
    let (nodes, mut text) = (nodes(document, path, &budget())?, Vec::new());
    for node in &nodes {
        let printed = print::text(node).map_err(|_| Error::TooLong)?;
        keep(printed.len())?;
        if !all {
            return Ok(Some(printed));
        }
        text.push(if text.is_empty() { b'[' } else { b',' });
        text.extend(printed);
    }
    text.push(b']');
    Ok((!nodes.is_empty()).then_some(text))
}

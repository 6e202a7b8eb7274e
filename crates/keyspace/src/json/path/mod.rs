//! Paths into documents. There are two syntaxes: JSONPath (`$.a[0]`), which selects any number of values, and the older
//! one (`.a[0]`, `a`), for which commands reply with a single value.
//!
//! The older syntax is read as JSONPath after `$.`, as Redis does. Our own implementation, since those of crates follow
//! RFC 9535, from which Redis differs in filters, negative indexes, quotes and errors.
//!
//! `parse` reads paths, `select` finds what they select, and `filter` evaluates conditions.

mod filter;
mod parse;
mod select;
#[cfg(test)]
mod tests;

use resp::Reply;

use self::filter::Condition;
pub(super) use self::select::Locations;
use super::document_budget::{DocumentBudget, LimitExceeded};
use super::node::Node;
use super::parse::NOT_UTF8;
use crate::budget::{Budget, BudgetExceeded};

/// Reading a shorter path takes a few megabytes at most, and only until the next path is read.
const SHORT_BYTES_MAX: usize = 1_024;

/// A path is held as it was written, as JSONPath, in its names, and twice in the text of a syntax error.
const TEXT_COPIES: usize = 6;

/// What a name or an index of a list takes beside its text, while the list grows.
const LISTED_BYTES: usize = 64;

/// A path.
pub(super) struct Path {
    /// As the client wrote it.
    pub(super) written: String,
    /// As JSONPath; errors show it.
    pub(super) text: String,
    /// Whether it was in the older syntax.
    pub(super) is_legacy: bool,
    selectors: Vec<Selector>,
}

/// One part of a path. It selects some of the values inside of another one.
enum Selector {
    /// `.a`, `['a','b']`: the fields with these names.
    Names(Vec<Box<str>>),
    /// `[0]`, `[0,-1]`: the items at these indexes.
    Indexes(Vec<i64>),
    /// `[1:8:2]`: a range of items.
    Slice { start: i64, end: Option<i64>, step: usize },
    /// `.*`, `[*]`: everything directly inside.
    Every,
    /// `..`: the value itself, and everything inside at any depth.
    Descendants,
    /// `[?(@.a==1)]`: everything directly inside for which a condition holds, or a scalar itself.
    Filter(Condition),
}

/// A field's name or an item's index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step<N> {
    Name(N),
    Index(usize),
}

/// The way from a document's root to one of its values.
pub(super) type Location<'l> = &'l [Step<Box<[u8]>>];

/// What a path that can select at most one value ends with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending<'p> {
    Name(&'p str),
    Index,
}

/// Whether an argument is a JSONPath.
pub(super) fn is_jsonpath(argument: &[u8]) -> bool {
    argument == b"$" || argument.starts_with(b"$.") || argument.starts_with(b"$[")
}

/// Whether an argument stands for the whole document.
pub(super) fn is_root(argument: &[u8]) -> bool {
    argument == b"$" || argument == b"."
}

/// Spends what reading a path takes, except for its filters.
fn spend_on_lists(argument: &[u8], budget: &Budget) -> Result<(), BudgetExceeded> {
    if argument.len() <= SHORT_BYTES_MAX {
        return Ok(());
    }
    let commas = argument.iter().filter(|byte| **byte == b',').count();
    budget.spend_temporary(TEXT_COPIES * argument.len() + LISTED_BYTES * commas)
}

impl Path {
    /// Reads an argument.
    pub(super) fn parse(argument: &[u8], budget: &Budget) -> Result<Path, Reply<'static>> {
        spend_on_lists(argument, budget)?;
        let written = str::from_utf8(argument).map_err(|_| NOT_UTF8)?.to_owned();
        let is_legacy = !is_jsonpath(argument);
        let text = match &written[..] {
            "." => "$".to_owned(),
            _ if !is_legacy => written.clone(),
            path if path.starts_with('.') => format!("${path}"),
            path => format!("$.{path}"),
        };
        filter::spend_on_reading(&text, budget)?;
        let selectors = parse::selectors(&text)?;
        Ok(Path { written, text, is_legacy, selectors })
    }

    /// The path among a command's arguments, by default the root. As in Redis, one that is not UTF-8 is ignored.
    pub(super) fn optional(
        argument: Option<&&[u8]>,
        budget: &Budget,
    ) -> Result<Path, Reply<'static>> {
        let argument = argument.filter(|argument| str::from_utf8(argument).is_ok());
        Path::parse(argument.map_or(b".", |argument| argument), budget)
    }

    /// The values that it selects in a document.
    pub(super) fn select<'d>(
        &self,
        root: &'d Node,
        effort: &DocumentBudget<'_>,
    ) -> Result<Vec<&'d Node>, LimitExceeded> {
        select::values(root, &self.selectors, effort)
    }

    /// Where the values are that it selects.
    pub(super) fn locate(
        &self,
        root: &Node,
        effort: &DocumentBudget<'_>,
    ) -> Result<Locations, LimitExceeded> {
        select::locations(root, &self.selectors, effort, |_| true)
    }

    /// Where the objects are that the path without its last part selects.
    pub(super) fn locate_parents(
        &self,
        root: &Node,
        effort: &DocumentBudget<'_>,
    ) -> Result<Locations, LimitExceeded> {
        let parts = self.selectors.len().saturating_sub(1);
        let is_object = |node: &Node| matches!(node, Node::Object(_));
        select::locations(root, &self.selectors[..parts], effort, is_object)
    }

    /// Whether it may select a value more than twice.
    pub(super) fn may_repeat(&self) -> bool {
        let mut descents = 0;
        self.selectors.iter().any(|selector| match selector {
            Selector::Names(names) => names.len() > 1,
            Selector::Indexes(indexes) => indexes.len() > 1,
            Selector::Descendants => {
                descents += 1;
                descents > 1
            }
            _ => false,
        })
    }

    /// Whether it is the root.
    pub(super) fn is_root(&self) -> bool {
        self.selectors.is_empty()
    }

    /// Its last part, if it can select at most one value and is not the root.
    pub(super) fn ending(&self) -> Option<Ending<'_>> {
        let endings = self.selectors.iter().map(|selector| match selector {
            Selector::Names(names) if names.len() == 1 => Some(Ending::Name(&names[0])),
            Selector::Indexes(indexes) if indexes.len() == 1 => Some(Ending::Index),
            _ => None,
        });
        endings.collect::<Option<Vec<Ending<'_>>>>()?.pop()
    }

    /// The error for a value that does not exist, or is not what a command needs (` or not an array`).
    pub(super) fn missing(&self, or: &str) -> Reply<'static> {
        missing(&self.text, or)
    }
}

/// The error for a path without a value.
pub(super) fn missing(path: &str, or: &str) -> Reply<'static> {
    Reply::Error(format!("ERR Path '{path}' does not exist{or}").into())
}

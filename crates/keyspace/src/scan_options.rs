//! The options and the reply format that SCAN, HSCAN, SSCAN and ZSCAN share.

use std::borrow::Cow;
use std::cell::Cell;

use resp::Reply;

use crate::access::View;
use crate::argument::{Answer, SYNTAX, integer, is, option_value};
use crate::budget::{Budget, BudgetExceeded};
use crate::command::{Arg, ArgKind};
use crate::glob;
use crate::number::parse_cursor;
use crate::room::VISIT_BYTES;

/// The default of COUNT, as in Redis.
const COUNT_DEFAULT: usize = 10;

/// The arguments of SSCAN, and the first ones of HSCAN and ZSCAN, for their rows.
pub(crate) const OF_ELEMENTS: &[Arg] = &[KEY, CURSOR, MATCH, COUNT];
pub(crate) const KEY: Arg = Arg::key("key");
pub(crate) const CURSOR: Arg = Arg::new("cursor", ArgKind::Integer);
pub(crate) const MATCH: Arg = Arg::new("pattern", ArgKind::Pattern).after("MATCH").optional();
pub(crate) const COUNT: Arg = Arg::new("count", ArgKind::Integer).after("COUNT").optional();

/// MATCH, COUNT and, for SCAN, TYPE.
pub(crate) struct ScanOptions<'a> {
    /// About how many elements to visit, at least 1. Do not allocate by it: clients choose it.
    pub(crate) count: usize,
    /// Only elements that match are returned; `None`: all.
    pattern: Option<&'a [u8]>,
    /// Whether to return only names, without values or scores.
    pub(crate) names_only: bool,
    /// Only keys of this type are returned. An unknown type is not an error; it matches nothing.
    kind: Option<&'a [u8]>,
    /// Matching was given up, so the step fails.
    exceeded: Cell<Option<BudgetExceeded>>,
}

/// Parses a cursor. As in Redis, callers do that before the key lookup, and parse the options after
/// it.
pub(crate) fn cursor(argument: &[u8]) -> Result<u64, Reply<'static>> {
    parse_cursor(argument).ok_or(Reply::error("ERR invalid cursor"))
}

/// The reply of a step: the next cursor, and the elements found (pairs are flattened).
pub(crate) fn reply<'v>(next: u64, found: Vec<Reply<'v>>) -> Reply<'v> {
    let next = Reply::Bulk(Cow::Owned(next.to_string().into_bytes()));
    Reply::Array(vec![next, Reply::Array(found)])
}

/// Whether the options contain this keyword, which has no value. All others have one.
pub(crate) fn has_keyword(options: &[&[u8]], keyword: &str) -> bool {
    let mut rest = options;
    while let [option, tail @ ..] = rest {
        if is(option, keyword) {
            return true;
        }
        rest = tail.get(1..).unwrap_or_default();
    }
    false
}

impl<'a> ScanOptions<'a> {
    /// Parses the options of SCAN, after its cursor.
    pub(crate) fn of_keys(rest: &[&'a [u8]]) -> Result<ScanOptions<'a>, Reply<'static>> {
        ScanOptions::read(rest, true, None)
    }

    /// Parses the options of HSCAN, SSCAN or ZSCAN.
    pub(crate) fn of_elements(rest: &[&'a [u8]]) -> Result<ScanOptions<'a>, Reply<'static>> {
        ScanOptions::read(rest, false, None)
    }

    /// The same for elements that are pairs, with the keyword for only their names.
    pub(crate) fn of_pairs(
        rest: &[&'a [u8]],
        names_only: &str,
    ) -> Result<ScanOptions<'a>, Reply<'static>> {
        ScanOptions::read(rest, false, Some(names_only))
    }

    fn read(
        mut rest: &[&'a [u8]],
        kinds: bool,
        names_only: Option<&str>,
    ) -> Result<ScanOptions<'a>, Reply<'static>> {
        let mut options = ScanOptions {
            count: COUNT_DEFAULT,
            pattern: None,
            names_only: false,
            kind: None,
            exceeded: Cell::new(None),
        };
        while let [option, tail @ ..] = rest {
            rest = tail;
            if names_only.is_some_and(|keyword| is(option, keyword)) {
                options.names_only = true;
                continue;
            }
            if is(option, "NOSCORES") {
                return Err(Reply::error("ERR NOSCORES option can only be used in ZSCAN"));
            }
            if is(option, "NOVALUES") {
                return Err(Reply::error("ERR NOVALUES option can only be used in HSCAN"));
            }
            let value = option_value(&mut rest)?;
            if is(option, "COUNT") {
                let count = usize::try_from(integer(value)?).ok();
                options.count = count.filter(|count| *count > 0).ok_or(SYNTAX)?;
            } else if is(option, "MATCH") {
                options.pattern = Some(value).filter(|pattern| !glob::is_everything(pattern));
            } else if kinds && is(option, "TYPE") {
                options.kind = Some(value);
            } else {
                return Err(SYNTAX);
            }
        }
        Ok(options)
    }

    /// COUNT, unless the read has no time for so many, and ends without a reply.
    pub(crate) fn count_within(&self, view: &View<'_>) -> usize {
        if view.taken.has_time(self.count.saturating_mul(VISIT_BYTES)) { self.count } else { 1 }
    }

    /// Whether to return a key, field or member, according to MATCH.
    pub(crate) fn admits(&self, name: &[u8], budget: &Budget) -> bool {
        let Some(pattern) = self.pattern else { return true };
        if self.exceeded.get().is_some() {
            return false;
        }
        let matched = glob::matches_within(pattern, name, budget);
        self.exceeded.set(matched.err());
        matched == Ok(true)
    }

    /// The [`reply`] of a step, unless its pattern has exceeded the budget.
    pub(crate) fn answer<'v>(&self, next: u64, found: Vec<Reply<'v>>) -> Answer<'v> {
        self.exceeded.get().map_or_else(|| Ok(reply(next, found)), |exceeded| Err(exceeded.into()))
    }

    /// Whether to return keys of this type.
    pub(crate) fn admits_kind(&self, kind: &str) -> bool {
        self.kind.is_none_or(|wanted| is(wanted, kind))
    }
}

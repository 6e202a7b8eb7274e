//! Reading lists: LINDEX, LLEN, LPOS, LRANGE.

use resp::Reply;

use super::element::ElementMatcher;
use super::{ELEMENT, KEY, List, signed_count};
use crate::access::View;
use crate::argument::{Answer, SYNTAX, index_range, integer, into_reply, is};
use crate::budget::{Budget, BudgetExceeded};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, Flags, Group, KeyAccess, Keys, Run, Spec,
};
use crate::number::parse_i64;

pub(super) const LLEN: Command = Command {
    spec: Spec {
        name: "llen",
        group: Group::List,
        since: "1.0.0",
        complexity: "O(1)",
        summary: "Returns the length of a list.",
        arity: 2,
        keys: Keys::FIRST,
        flags: Flags::READONLY.and(Flags::FAST),
        args: &[KEY],
        access: AccessRule::All(KeyAccess::ReadsMetadata),
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(llen(view, args))),
};

fn llen<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let len = view.data::<List>(args[1])?.map_or(0, List::len);
    Ok(Reply::Integer(len as i64))
}

pub(super) const LINDEX: Command = Command {
    spec: Spec {
        name: "lindex",
        group: Group::List,
        since: "1.0.0",
        complexity: "O(N) for N elements between the index and the nearer end, \
                     which are skipped many at a time",
        summary: "Returns the element at an index of a list.",
        arity: 3,
        keys: Keys::FIRST,
        flags: Flags::READONLY.and(Flags::GATHERS),
        args: &[KEY, Arg::new("index", ArgKind::Integer)],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(lindex(view, args))),
};

fn lindex<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let Some(list) = view.data::<List>(args[1])? else { return Ok(Reply::Null) };
    let index = resolve_index(integer(args[2])?, list.len());
    let element = index.and_then(|index| list.get(index));
    Ok(element.map_or(Reply::Null, |element| element.reply()))
}

/// Resolves an index, which counts from the end if negative; `None` if it is out of range.
pub(super) fn resolve_index(index: i64, len: usize) -> Option<usize> {
    let index = match index {
        0.. => usize::try_from(index).ok()?,
        _ => len.checked_sub(usize::try_from(index.unsigned_abs()).ok()?)?,
    };
    (index < len).then_some(index)
}

pub(super) const LRANGE: Command = Command {
    spec: Spec {
        name: "lrange",
        group: Group::List,
        since: "1.0.0",
        complexity: "O(S+N) for N elements returned, S between them and the nearer end",
        summary: "Returns the elements of a list in a range of indexes.",
        arity: 4,
        keys: Keys::FIRST,
        flags: Flags::READONLY.and(Flags::GATHERS),
        args: &[KEY, Arg::new("start", ArgKind::Integer), Arg::new("stop", ArgKind::Integer)],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(lrange(view, args))),
};

fn lrange<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let (start, stop) = (integer(args[2])?, integer(args[3])?);
    let Some(list) = view.data::<List>(args[1])? else { return Ok(Reply::Array(Vec::new())) };
    let range = index_range(start, stop, list.len());
    if range.is_empty() {
        return Ok(Reply::Array(Vec::new()));
    }
    let found = list.iter_from(range.start).take(range.len());
    Ok(Reply::Array(view.taken.gather(range.len(), found.map(|element| element.reply()))))
}

pub(super) const LPOS: Command = Command {
    spec: Spec {
        name: "lpos",
        group: Group::List,
        since: "6.0.6",
        complexity: "O(N) for N elements compared",
        summary: "Returns the indexes of elements that equal a given one.",
        arity: -3,
        keys: Keys::FIRST,
        flags: Flags::READONLY,
        args: &[
            KEY,
            ELEMENT,
            Arg::new("rank", ArgKind::Integer).after("RANK").optional(),
            Arg::new("num-matches", ArgKind::Integer).after("COUNT").optional(),
            Arg::new("len", ArgKind::Integer).after("MAXLEN").optional(),
        ],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(lpos(view, args))),
};

fn lpos<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let search = Search::read(&args[3..])?;
    let list = view.data::<List>(args[1])?;
    let matcher = ElementMatcher::new(args[2]);
    let indexes =
        list.map_or(Ok(Vec::new()), |list| search.indexes(list, matcher, view.budget()))?;
    let mut indexes = indexes.into_iter().map(|index| Reply::Integer(index as i64));
    Ok(match search.count {
        Some(_) => Reply::Array(indexes.collect()),
        None => indexes.next().unwrap_or(Reply::Null),
    })
}

/// LPOS' options.
struct Search {
    /// Whether to search from the tail.
    backwards: bool,
    /// How many matches to skip.
    skip: u64,
    /// How many matches to return, 0 for all; `None`: a single one, not as an array.
    count: Option<usize>,
    /// The maximum number of elements to compare.
    compared_max: usize,
}

impl Search {
    fn read(mut rest: &[&[u8]]) -> Result<Search, Reply<'static>> {
        let mut search =
            Search { backwards: false, skip: 0, count: None, compared_max: usize::MAX };
        while let [option, tail @ ..] = rest {
            let [argument, tail @ ..] = tail else { return Err(SYNTAX) };
            rest = tail;
            let size = || parse_i64(argument).and_then(|number| usize::try_from(number).ok());
            if is(option, "RANK") {
                let rank = signed_count(argument)?;
                search.backwards = rank < 0;
                search.skip = rank.unsigned_abs().checked_sub(1).ok_or(RANK_ZERO)?;
            } else if is(option, "COUNT") {
                search.count = Some(size().ok_or(Reply::error("ERR COUNT can't be negative"))?);
            } else if is(option, "MAXLEN") {
                let max = size().ok_or(Reply::error("ERR MAXLEN can't be negative"))?;
                search.compared_max = if max == 0 { usize::MAX } else { max };
            } else {
                return Err(SYNTAX);
            }
        }
        Ok(search)
    }

    fn indexes(
        &self,
        list: &List,
        matcher: ElementMatcher<'_>,
        budget: &Budget,
    ) -> Result<Vec<usize>, BudgetExceeded> {
        let mut passed = 0;
        let count = match self.count {
            None => 1,
            Some(0) => usize::MAX,
            Some(count) => count,
        };
        let mut chosen = |equal: bool| {
            passed += u64::from(equal);
            equal && passed > self.skip
        };
        let (last, spent) = (list.len() - 1, |index| budget.spend_elements(1).map(|()| index));
        if self.backwards {
            let elements = list.iter().rev().enumerate().take(self.compared_max);
            let found = elements.filter(|(_, element)| chosen(matcher.matches(*element)));
            found.map(|(index, _)| last - index).take(count).map(spent).collect()
        } else {
            let elements = list.iter().enumerate().take(self.compared_max);
            let found = elements.filter(|(_, element)| chosen(matcher.matches(*element)));
            found.map(|(index, _)| index).take(count).map(spent).collect()
        }
    }
}

const RANK_ZERO: Reply<'static> = Reply::error(
    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... \
     or use negative to start from the end of the list",
);

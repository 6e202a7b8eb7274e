//! The sizes of set operations' results, without the results: SINTERCARD, SUNIONCARD, SDIFFCARD.

use resp::Reply;

use super::Set;
use super::algebra::{all_present, difference, intersection, sets, union};
use super::cost::distinct;
use crate::access::View;
use crate::argument::{Answer, SYNTAX, integer, into_reply, is, option_value};
use crate::command::level::NEEDS_REDIS_8;
use crate::command::{Arg, ArgKind, Args, Command, Flags, Group, Keys, Run, Spec};
use crate::hyperloglog::estimate_distinct;

const NUMKEYS: Arg = Arg::new("numkeys", ArgKind::Integer);
const KEY: Arg = Arg::key("key").multiple();
const APPROX: Arg = Arg::keyword("approx", "APPROX").optional();
const LIMIT: Arg = Arg::new("limit", ArgKind::Integer).after("LIMIT").optional();

const ROW: Spec = Spec {
    group: Group::Set,
    arity: -3,
    keys: Keys::Counted { at: 1 },
    flags: Flags::READONLY.and(Flags::MOVABLE_KEYS),
    args: &[NUMKEYS, KEY, LIMIT],
    ..Spec::BASE
};

pub(super) const SINTERCARD: Command = Command {
    spec: Spec {
        name: "sintercard",
        since: "7.0.0",
        complexity: "O(N*M) at worst for M sets of which the smallest has N members",
        summary: "Returns the number of members in the intersection of several sets.",
        ..ROW
    },
    run: Run::Read(|view, args| into_reply(sintercard(view, args))),
};

fn sintercard<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let CardArgs { keys, limit, .. } = CardArgs::read(args, false)?;
    let sets = sets(view, keys)?;
    Ok(Reply::Integer(intersection(&all_present(&sets), view.budget())?.take(limit).count() as i64))
}

pub(super) const SUNIONCARD: Command = Command {
    spec: Spec {
        name: "sunioncard",
        since: "8.10.0",
        complexity: "O(N) for N members of all the sets",
        summary: "Returns or estimates the number of members in the union of several sets.",
        args: &[NUMKEYS, KEY, APPROX, LIMIT],
        needs_level: NEEDS_REDIS_8,
        ..ROW
    },
    run: Run::Read(|view, args| into_reply(sunioncard(view, args))),
};

fn sunioncard<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let CardArgs { keys, limit, estimates } = CardArgs::read(args, true)?;
    let sets: Vec<&Set> = sets(view, keys)?.into_iter().flatten().collect();
    let count = match sets[..] {
        [set] => set.len().min(limit),
        _ if estimates => {
            estimate_distinct(distinct(sets).into_iter().flat_map(Set::iter)).min(limit)
        }
        _ => union(&distinct(sets)).take(limit).count(),
    };
    Ok(Reply::Integer(count as i64))
}

pub(super) const SDIFFCARD: Command = Command {
    spec: Spec {
        name: "sdiffcard",
        since: "8.10.0",
        complexity: "O(N) for N members of all the sets",
        summary: "Returns the number of members that only the first of several sets has.",
        needs_level: NEEDS_REDIS_8,
        ..ROW
    },
    run: Run::Read(|view, args| into_reply(sdiffcard(view, args))),
};

fn sdiffcard<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let CardArgs { keys, limit, .. } = CardArgs::read(args, false)?;
    Ok(Reply::Integer(difference(&sets(view, keys)?, view.budget())?.take(limit).count() as i64))
}

/// The arguments of these commands.
struct CardArgs<'a> {
    keys: &'a [&'a [u8]],
    /// The count ends at this number.
    limit: usize,
    /// Whether an estimate is enough.
    estimates: bool,
}

impl<'a> CardArgs<'a> {
    fn read(args: Args<'a>, may_estimate: bool) -> Result<CardArgs<'a>, Reply<'static>> {
        let numkeys = integer(args[1]).ok().and_then(|count| usize::try_from(count).ok());
        let numkeys = numkeys.filter(|count| *count > 0);
        let numkeys = numkeys.ok_or(Reply::error("ERR numkeys should be greater than 0"))?;
        let Some((keys, mut rest)) = args[2..].split_at_checked(numkeys) else {
            return Err(Reply::error("ERR Number of keys can't be greater than number of args"));
        };
        let (mut limit, mut estimates) = (0, false);
        while let [option, tail @ ..] = rest {
            rest = tail;
            if may_estimate && is(option, "APPROX") {
                estimates = true;
            } else if is(option, "LIMIT") {
                let value = integer(option_value(&mut rest)?).ok();
                limit = value
                    .and_then(|limit| usize::try_from(limit).ok())
                    .ok_or(Reply::error("ERR LIMIT can't be negative"))?;
            } else {
                return Err(SYNTAX);
            }
        }
        // 0 means that there is no limit.
        Ok(CardArgs { keys, limit: if limit == 0 { usize::MAX } else { limit }, estimates })
    }
}

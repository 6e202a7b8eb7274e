//! TOPK.QUERY, TOPK.COUNT, TOPK.LIST, TOPK.INFO.

use resp::Reply;

use super::{NO_KEY, TopK};
use crate::access::View;
use crate::argument::{Answer, into_reply, is, wrong_count};
use crate::command::{Arg, ArgKind, Args, Command, Flags, Group, Run, Spec};
use crate::sketch::{ROW, info, number};

const ITEMS: &[Arg] = &[Arg::key("key"), Arg::new("item", ArgKind::String).multiple()];

pub(super) const TOPK_QUERY: Command = Command {
    spec: Spec {
        name: "topk.query",
        group: Group::TopK,
        complexity: "O(N*K) for N items and a list of K",
        summary: "Returns for each of several items whether it is in the list of a top-k.",
        arity: -3,
        flags: Flags::READONLY,
        args: ITEMS,
        ..ROW
    },
    run: Run::Read(|view, args| {
        into_reply(of_each(view, args, TopK::contains_steps, |top, item| {
            Reply::Boolean(top.contains(item))
        }))
    }),
};

pub(super) const TOPK_COUNT: Command = Command {
    spec: Spec {
        name: "topk.count",
        group: Group::TopK,
        complexity: "O(N*K) for N items and a list of K",
        summary: "Returns the estimated counts of items in a top-k, also of those not in its list.",
        arity: -3,
        flags: Flags::READONLY,
        args: ITEMS,
        ..ROW
    },
    run: Run::Read(|view, args| {
        into_reply(of_each(view, args, TopK::estimate_steps, |top, item| {
            Reply::Integer(top.estimate(item).into())
        }))
    }),
};

fn of_each<'v>(
    view: &'v View<'_>,
    args: Args<'_>,
    steps: fn(&TopK, &[u8]) -> u64,
    reply: impl Fn(&TopK, &[u8]) -> Reply<'v>,
) -> Answer<'v> {
    let top = view.data::<TopK>(args[1])?.ok_or(NO_KEY)?;
    args[2..].iter().try_for_each(|item| view.budget().spend_work(steps(top, item)))?;
    Ok(Reply::Array(args[2..].iter().map(|item| reply(top, item)).collect()))
}

pub(super) const TOPK_LIST: Command = Command {
    spec: Spec {
        name: "topk.list",
        group: Group::TopK,
        complexity: "O(K*log(K)) for a list of K",
        summary: "Returns the items in the list of a top-k, the most frequent first.",
        arity: -2,
        flags: Flags::READONLY,
        args: &[Arg::key("key"), Arg::keyword("withcount", "WITHCOUNT").optional()],
        ..ROW
    },
    run: Run::Read(|view, args| into_reply(list(view, args))),
};

fn list<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let with_counts = match args[2..] {
        [] => false,
        [option] if is(option, "WITHCOUNT") => true,
        [_] => return Err(Reply::error("WITHCOUNT keyword expected")),
        _ => return Err(wrong_count("topk.list")),
    };
    let top = view.data::<TopK>(args[1])?.ok_or(NO_KEY)?;
    let mut replies = Vec::new();
    for (item, count) in top.ranking() {
        replies.push(Reply::Bulk(item.into()));
        replies.extend(with_counts.then_some(Reply::Integer(count.into())));
    }
    Ok(Reply::Array(replies))
}

pub(super) const TOPK_INFO: Command = Command {
    spec: Spec {
        name: "topk.info",
        group: Group::TopK,
        complexity: "O(1)",
        summary: "Returns the size and the decay of a top-k.",
        arity: 2,
        flags: Flags::READONLY,
        args: &[Arg::key("key")],
        ..ROW
    },
    run: Run::Read(|view, args| into_reply(describe(view, args))),
};

fn describe<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let shape = view.data::<TopK>(args[1])?.ok_or(NO_KEY)?.shape();
    Ok(info([
        ("k", number(shape.k)),
        ("width", number(shape.width)),
        ("depth", number(shape.depth)),
        ("decay", Reply::Double(shape.decay)),
    ]))
}

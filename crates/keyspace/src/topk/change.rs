//! TOPK.RESERVE, TOPK.ADD, TOPK.INCRBY.
//!
//! Counts decay by chance, so a Redis that follows by PSYNC cannot repeat the counting, and gets the value.

use resp::Reply;

use super::{NO_KEY, Shape, TopK};
use crate::access::Txn;
use crate::argument::{Answer, into_reply, wrong_count};
use crate::command::{Arg, ArgKind, Args, Command, Flags, Group, Run, Spec};
use crate::number::{parse_double, parse_i64};
use crate::psync::Repeat;
use crate::sketch::{self, EXPANDING, ROW, spend_or_copy};

const FLAGS: Flags = Flags::WRITE.and(Flags::DENYOOM);

/// Redis' limit, since each occurrence may be a random decision.
const INCREMENT_MAX: u32 = 100_000;

const TOO_LARGE: Reply<'static> = Reply::error("TopK: Insufficient memory to create the key");
const DECAY: Reply<'static> = Reply::error("TopK: invalid decay value. must be '<= 1' & '> 0'");
/// The spaces are in Redis' text.
const INCREMENT: Reply<'static> = Reply::error(
    "TopK: increment must be an integer greater or equal to 0                            \
     and smaller or equal to 100,000",
);

pub(super) const TOPK_RESERVE: Command = Command {
    spec: Spec {
        name: "topk.reserve",
        group: Group::TopK,
        complexity: "O(N) for N counters",
        summary: "Creates a top-k for a number of items.",
        arity: -3,
        flags: EXPANDING,
        args: &[
            Arg::key("key"),
            Arg::new("topk", ArgKind::Integer),
            Arg::new(
                "params",
                ArgKind::Block(&[
                    Arg::new("width", ArgKind::Integer),
                    Arg::new("depth", ArgKind::Integer),
                    Arg::new("decay", ArgKind::Double),
                ]),
            )
            .optional(),
        ],
        repeat: Repeat::Same,
        ..ROW
    },
    run: Run::Write(|txn, args| into_reply(reserve(txn, args))),
};

fn reserve(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    if ![3, 6].contains(&args.len()) {
        return Err(wrong_count("topk.reserve"));
    }
    if txn.contains(args[1]) {
        return Err(Reply::error("TopK: key already exists"));
    }
    let size = |arg: &[u8], max: i64, error: &'static str| {
        let size = parse_i64(arg).filter(|size| (1..=max).contains(size));
        size.map(i64::unsigned_abs).ok_or(Reply::error(error))
    };
    let k = size(args[2], i64::MAX, "TopK: invalid k")?;
    let mut shape = Shape { k, width: 8, depth: 7, decay: 0.9 };
    if let [width, depth, decay] = args[3..] {
        shape.width = size(width, u32::MAX.into(), "TopK: invalid width")?;
        shape.depth = size(depth, u32::MAX.into(), "TopK: invalid depth")?;
        let decay = parse_double(decay).filter(|decay| *decay > 0.0 && *decay <= 1.0);
        shape.decay = decay.ok_or(DECAY)?;
    }
    txn.put_sketch(args[1], TopK::new(shape).ok_or(TOO_LARGE)?)?;
    Ok(Reply::OK)
}

pub(super) const TOPK_ADD: Command = Command {
    spec: Spec {
        name: "topk.add",
        group: Group::TopK,
        complexity: "O(N*K) for N items and a list of K",
        summary: "Counts items in a top-k; returns for each the item that it replaced in the list.",
        arity: -3,
        flags: FLAGS,
        args: &[Arg::key("key"), Arg::new("item", ArgKind::String).multiple()],
        ..ROW
    },
    run: Run::Write(|txn, args| {
        into_reply(count(txn, args[1], args[2..].iter().map(|item| (*item, Ok(1)))))
    }),
};

pub(super) const TOPK_INCRBY: Command = Command {
    spec: Spec {
        name: "topk.incrby",
        group: Group::TopK,
        complexity: "O(N*(K+I)) for N items, a list of K, and increments up to I",
        summary: "Counts items in a top-k, each as often as its increment says.",
        arity: -4,
        flags: FLAGS,
        args: &[
            Arg::key("key"),
            Arg::new(
                "items",
                ArgKind::Block(&[
                    Arg::new("item", ArgKind::String),
                    Arg::new("increment", ArgKind::Integer),
                ]),
            )
            .multiple(),
        ],
        ..ROW
    },
    run: Run::Write(|txn, args| into_reply(incrby(txn, args))),
};

fn incrby(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let (pairs, rest) = args[2..].as_chunks::<2>();
    if !rest.is_empty() {
        return Err(wrong_count("topk.incrby"));
    }
    let increments = pairs.iter().map(|[item, increment]| {
        let increment = parse_i64(increment).and_then(|number| u32::try_from(number).ok());
        (*item, increment.filter(|number| *number <= INCREMENT_MAX).ok_or(INCREMENT))
    });
    count(txn, args[1], increments)
}

/// Counts items. One with an invalid increment has an error among the replies.
fn count<'a>(
    txn: &mut Txn<'_>,
    key: &[u8],
    items: impl Iterator<Item = (&'a [u8], Result<u32, Reply<'static>>)> + Clone,
) -> Answer<'static> {
    let mut random = txn.random();
    let mut copy = None;
    if let Some(Ok(top)) = txn.peek(key).map(|found| found.data::<TopK>()) {
        let steps =
            items.clone().map(|(item, increment)| top.add_steps_max(item, increment.unwrap_or(0)));
        copy = spend_or_copy(txn.budget(), top, steps.fold(0, u64::saturating_add))?;
    }
    let replies = sketch::edit(txn, key, copy, |top, budget| {
        let count = |(item, increment): (&[u8], _)| match increment {
            Ok(increment) => {
                let replaced = top.add(item, increment, &mut random, budget)?;
                Ok(replaced.map_or(Reply::Null, |item| Reply::Bulk(item.to_vec().into())))
            }
            Err(error) => Ok(error),
        };
        Ok((items.map(count).collect::<Result<_, _>>()?, true))
    })?;
    replies.map(Reply::Array).ok_or(NO_KEY)
}

//! Counting and estimating: CMS.INCRBY, CMS.QUERY, CMS.INFO.

use resp::Reply;

use super::{CountMin, NO_KEY};
use crate::access::{Txn, View};
use crate::argument::{Answer, into_reply, wrong_count};
use crate::command::{Arg, ArgKind, Args, Command, Flags, Group, Run, Spec};
use crate::number::parse_i64;
use crate::psync::Repeat;
use crate::sketch::{ROW, info, number, row_steps};

pub(super) const CMS_INCRBY: Command = Command {
    spec: Spec {
        name: "cms.incrby",
        group: Group::CountMin,
        complexity: "O(N) for N items",
        summary: "Counts items in a count-min sketch, each as often as its increment says.",
        arity: -4,
        flags: Flags::WRITE.and(Flags::DENYOOM),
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
        repeat: Repeat::Same,
        ..ROW
    },
    run: Run::Write(|txn, args| into_reply(incrby(txn, args))),
};

fn incrby(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let (pairs, rest) = args[2..].as_chunks::<2>();
    if !rest.is_empty() {
        return Err(wrong_count("cms.incrby"));
    }
    let depth = txn.data::<CountMin>(args[1])?.ok_or(NO_KEY)?.depth();
    let mut increments = Vec::with_capacity(pairs.len());
    for [item, increment] in pairs {
        let increment = parse_i64(increment).ok_or(Reply::error("CMS: Cannot parse number"))?;
        let increment =
            u64::try_from(increment).map_err(|_| Reply::error("CMS: Number cannot be negative"))?;
        txn.budget().spend_work(row_steps(depth, item))?;
        increments.push((item, increment));
    }
    let estimates = txn.edit::<CountMin, _>(args[1], |sketch| {
        let count = |(item, increment): (&&[u8], u64)| match sketch.add(item, increment) {
            u32::MAX => Reply::error("CMS: INCRBY overflow"),
            estimate => Reply::Integer(estimate.into()),
        };
        increments.into_iter().map(count).collect()
    })?;
    Ok(Reply::Array(estimates.expect("the key exists")))
}

pub(super) const CMS_QUERY: Command = Command {
    spec: Spec {
        name: "cms.query",
        group: Group::CountMin,
        complexity: "O(N) for N items",
        summary: "Returns the estimated counts of items in a count-min sketch.",
        arity: -3,
        flags: Flags::READONLY,
        args: &[Arg::key("key"), Arg::new("item", ArgKind::String).multiple()],
        ..ROW
    },
    run: Run::Read(|view, args| into_reply(query(view, args))),
};

fn query<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let sketch = view.data::<CountMin>(args[1])?.ok_or(NO_KEY)?;
    for item in &args[2..] {
        view.budget().spend_work(row_steps(sketch.depth(), item))?;
    }
    let estimates = args[2..].iter().map(|item| Reply::Integer(sketch.estimate(item).into()));
    Ok(Reply::Array(estimates.collect()))
}

pub(super) const CMS_INFO: Command = Command {
    spec: Spec {
        name: "cms.info",
        group: Group::CountMin,
        complexity: "O(1)",
        summary: "Returns the width, the depth and the total count of a count-min sketch.",
        arity: 2,
        flags: Flags::READONLY,
        args: &[Arg::key("key")],
        ..ROW
    },
    run: Run::Read(|view, args| into_reply(describe(view, args))),
};

fn describe<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let sketch = view.data::<CountMin>(args[1])?.ok_or(NO_KEY)?;
    Ok(info([
        ("width", number(sketch.width())),
        ("depth", number(sketch.depth())),
        ("count", Reply::Integer(sketch.count())),
    ]))
}

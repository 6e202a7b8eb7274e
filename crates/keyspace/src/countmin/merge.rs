//! CMS.MERGE.

use std::collections::BTreeSet;

use resp::Reply;

use super::{CountMin, NO_KEY};
use crate::access::Txn;
use crate::argument::{Answer, into_reply, is};
use crate::command::{Arg, ArgKind, Args, Command, Flags, Group, Keys, Run, Spec};
use crate::number::parse_i64;
use crate::psync::Repeat;
use crate::sketch::ROW;

const OVERFLOW: Reply<'static> = Reply::error("CMS: MERGE overflow");

pub(super) const CMS_MERGE: Command = Command {
    spec: Spec {
        name: "cms.merge",
        group: Group::CountMin,
        complexity: "O(N*K) for N counters of each of K sketches",
        summary: "Sets a count-min sketch to the weighted sum of others.",
        arity: -4,
        keys: Keys::FirstAndCounted { at: 2 },
        flags: Flags::WRITE.and(Flags::DENYOOM),
        args: &[
            Arg::key("destination"),
            Arg::new("numkeys", ArgKind::Integer),
            Arg::key("source").multiple(),
            Arg::new("weight", ArgKind::Integer).after("WEIGHTS").optional().multiple(),
        ],
        repeat: Repeat::Same,
        ..ROW
    },
    run: Run::Write(|txn, args| into_reply(merge(txn, args))),
};

fn merge(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let sources = sources(&args[2..])?;
    let destination = txn.data::<CountMin>(args[1])?.ok_or(NO_KEY)?;
    let (width, depth) = (destination.width(), destination.depth());
    let mut weighted = Vec::with_capacity(sources.len());
    let mut named = BTreeSet::new();
    for (key, weight) in sources {
        let sketch = txn.data::<CountMin>(key)?.ok_or(NO_KEY)?;
        if (sketch.width(), sketch.depth()) != (width, depth) {
            return Err(Reply::error("CMS: width/depth is not equal"));
        }
        if !named.insert(key) {
            txn.budget().spend_work(width * depth)?;
        }
        weighted.push((sketch, weight));
    }
    let mut unread: Vec<_> =
        weighted.iter().map(|(sketch, weight)| (sketch.counters().iter(), *weight)).collect();
    let counters = (0..destination.counters().len()).map(move |_| {
        let sum = weighted_sum(unread.iter_mut().map(|(counters, weight)| {
            (i64::from(*counters.next().expect("all have the same dimensions")), *weight)
        }));
        sum.and_then(|sum| u32::try_from(sum).ok())
    });
    let counters = counters.collect::<Option<_>>().ok_or(OVERFLOW)?;
    let count = weighted_sum(weighted.iter().map(|(sketch, weight)| (sketch.count(), *weight)));
    let merged = CountMin::from_parts(width, depth, count.ok_or(OVERFLOW)?, counters);
    let merged = merged.expect("it has the dimensions of the destination");
    txn.edit::<CountMin, _>(args[1], |sketch| **sketch = merged)?;
    Ok(Reply::OK)
}

fn weighted_sum(mut terms: impl Iterator<Item = (i64, i64)>) -> Option<i64> {
    terms.try_fold(0_i64, |sum, (count, weight)| sum.checked_add(count.checked_mul(weight)?))
}

/// The sources with their weights, from the arguments after the destination.
fn sources<'a>(args: &[&'a [u8]]) -> Result<Vec<(&'a [u8], i64)>, Reply<'static>> {
    let count = parse_i64(args[0]).ok_or(Reply::error("CMS: invalid numkeys"))?;
    let count = usize::try_from(count).ok().filter(|count| *count > 0);
    let count = count.ok_or(Reply::error("CMS: Number of keys must be positive"))?;
    let rest = &args[1..];
    let Some(at) = rest.iter().position(|arg| is(arg, "WEIGHTS")) else {
        return match rest.len() == count {
            true => Ok(rest.iter().map(|key| (*key, 1)).collect()),
            false => Err(Reply::error("CMS: wrong number of keys")),
        };
    };
    let (keys, weights) = (&rest[..at], &rest[at + 1..]);
    if keys.len() != count || weights.len() != count {
        return Err(Reply::error("CMS: wrong number of keys/weights"));
    }
    let weighted = keys.iter().zip(weights).map(|(key, weight)| {
        let weight = parse_i64(weight).ok_or(Reply::error("CMS: invalid weight value"))?;
        Ok((*key, weight))
    });
    weighted.collect()
}

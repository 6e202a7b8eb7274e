//! Random members: ZRANDMEMBER.

use resp::Reply;

use super::Zset;
use crate::access::View;
use crate::argument::{Answer, SYNTAX, into_reply, is};
use crate::command::{Arg, ArgKind, Args, Command, Flags, Group, Keys, Run, Spec};
use crate::random_sample::{self, Count};
use crate::value::StringValue;

pub(super) const ZRANDMEMBER: Command = Command {
    spec: Spec {
        name: "zrandmember",
        group: Group::SortedSet,
        since: "6.2.0",
        complexity: "O(N*log(M)) for N members returned of M",
        summary: "Returns random members of a sorted set.",
        arity: -2,
        keys: Keys::FIRST,
        flags: Flags::READONLY,
        args: &[
            Arg::key("key"),
            Arg::new(
                "options",
                ArgKind::Block(&[
                    Arg::new("count", ArgKind::Integer),
                    Arg::keyword("withscores", "WITHSCORES").optional(),
                ]),
            )
            .optional(),
        ],
        tips: &["nondeterministic_output"],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(zrandmember(view, args))),
};

fn zrandmember<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let (count, with_scores) = match &args[2..] {
        [] => {
            let zset = view.data::<Zset>(args[1])?;
            return Ok(zset.map_or(Reply::Null, |zset| {
                zset.at(random_sample::random_index(view, zset.len())).0.reply()
            }));
        }
        [count] => (Count::read(count)?, false),
        [count, option] => {
            let count = Count::read(count)?;
            if !is(option, "WITHSCORES") {
                return Err(SYNTAX);
            }
            if count.is_too_many_pairs() {
                return Err(random_sample::TOO_MANY);
            }
            (count, true)
        }
        [count, ..] => {
            Count::read(count)?;
            return Err(SYNTAX);
        }
    };
    let Some(zset) = view.data::<Zset>(args[1])? else { return Ok(Reply::Array(Vec::new())) };
    let bytes = |(member, _): &(StringValue<'_>, f64)| (member.len(), member.len());
    let pairs = count.sample(view, zset.len(), |ranks| zset.at_all(ranks), bytes)?;
    Ok(if with_scores {
        Reply::FlatPairs(
            pairs.iter().map(|(member, score)| (member.reply(), Reply::Double(*score))).collect(),
        )
    } else {
        Reply::Array(pairs.iter().map(|(member, _)| member.reply()).collect())
    })
}

//! Random fields: HRANDFIELD.

use resp::Reply;

use super::{Hash, HashRef};
use crate::access::View;
use crate::argument::{Answer, SYNTAX, into_reply, is};
use crate::command::{Arg, ArgKind, Args, Command, Flags, Group, Keys, Run, Spec};
use crate::random_sample::{self, Count};

pub(super) const HRANDFIELD: Command = Command {
    spec: Spec {
        name: "hrandfield",
        group: Group::Hash,
        since: "6.2.0",
        complexity: "O(N) for N fields returned",
        summary: "Returns random fields of a hash; with a negative count, fields may repeat.",
        arity: -2,
        keys: Keys::FIRST,
        flags: Flags::READONLY,
        args: &[
            Arg::key("key"),
            Arg::new(
                "options",
                ArgKind::Block(&[
                    Arg::new("count", ArgKind::Integer),
                    Arg::keyword("withvalues", "WITHVALUES").optional(),
                ]),
            )
            .optional(),
        ],
        tips: &["nondeterministic_output"],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(hrandfield(view, args))),
};

fn hrandfield<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let now_ms = view.now_ms();
    let [count, options @ ..] = &args[2..] else {
        let drawn = live(view, args[1])?
            .map(|hash| hash.at(random_sample::random_index(view, hash.len(now_ms)), now_ms));
        return Ok(drawn.map_or(Reply::Null, |(field, _)| field.reply()));
    };
    let count = Count::read(count)?;
    let with_values = match options {
        [] => false,
        [option] if is(option, "WITHVALUES") => true,
        _ => return Err(SYNTAX),
    };
    if with_values && count.is_too_many_pairs() {
        return Err(random_sample::TOO_MANY);
    }
    let Some(hash) = live(view, args[1])? else { return Ok(Reply::Array(Vec::new())) };
    let drawn = count.sample(
        view,
        hash.len(now_ms),
        |indexes| hash.at_all(indexes, now_ms),
        |(field, value)| {
            let bytes = field.len() + value.len();
            (bytes, if with_values { bytes } else { field.len() })
        },
    )?;
    Ok(if with_values {
        Reply::FlatPairs(
            drawn.iter().map(|(field, value)| (field.reply(), value.reply())).collect(),
        )
    } else {
        Reply::Array(drawn.iter().map(|(field, _)| field.reply()).collect())
    })
}

/// The hash, unless all of its fields have expired.
fn live<'v>(view: &'v View<'_>, key: &[u8]) -> Result<Option<HashRef<'v>>, Reply<'static>> {
    Ok(view.data::<Hash>(key)?.filter(|hash| hash.len(view.now_ms()) > 0))
}

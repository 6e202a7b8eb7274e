//! Reading when fields expire: HTTL, HPTTL, HEXPIRETIME, HPEXPIRETIME.

use resp::Reply;

use super::field_arguments::{FIELDS, fields};
use super::{Hash, cost};
use crate::access::View;
use crate::argument::{Answer, into_reply};
use crate::command::{Arg, Args, Command, Flags, Group, Keys, Run, Spec, level};

const ARGS: &[Arg] = &[Arg::key("key"), FIELDS];
const VARIES: &[&str] = &["nondeterministic_output"];

const fn spec(name: &'static str, summary: &'static str) -> Spec {
    Spec {
        name,
        group: Group::Hash,
        since: "7.4.0",
        complexity: "O(N) for N fields in the arguments",
        summary,
        arity: -5,
        keys: Keys::FIRST,
        flags: Flags::READONLY.and(Flags::FAST),
        args: ARGS,
        needs_level: level::NEEDS_REDIS_8,
        ..Spec::BASE
    }
}

pub(super) const HTTL: Command = Command {
    spec: spec("httl", "Returns the seconds left until fields of a hash expire.").with_tips(VARIES),
    run: Run::Read(|view, args| {
        into_reply(look(view, args, |time_ms| left_ms(view, time_ms).div_ceil(1000)))
    }),
};

pub(super) const HPTTL: Command = Command {
    spec: spec("hpttl", "Returns the milliseconds left until fields of a hash expire.")
        .with_tips(VARIES),
    run: Run::Read(|view, args| into_reply(look(view, args, |time_ms| left_ms(view, time_ms)))),
};

pub(super) const HEXPIRETIME: Command = Command {
    spec: spec(
        "hexpiretime",
        "Returns the Unix times in seconds at which fields of a hash expire.",
    ),
    run: Run::Read(|view, args| into_reply(look(view, args, |time_ms| time_ms.div_ceil(1000)))),
};

pub(super) const HPEXPIRETIME: Command = Command {
    spec: spec(
        "hpexpiretime",
        "Returns the Unix times in milliseconds at which fields of a hash expire.",
    ),
    run: Run::Read(|view, args| into_reply(look(view, args, |time_ms| time_ms))),
};

/// For each field -2: it does not exist. -1: it does not expire.
fn look<'v>(view: &'v View<'_>, args: Args<'_>, answer: impl Fn(u64) -> u64) -> Answer<'v> {
    let hash = view.data::<Hash>(args[1])?;
    let reply = |field: &&[u8]| {
        let found = hash.and_then(|hash| hash.field(field, view.now_ms()));
        Reply::Integer(match found.map(|found| found.expires_at_ms) {
            None => -2,
            Some(None) => -1,
            Some(Some(time_ms)) => answer(time_ms) as i64,
        })
    };
    let fields = fields(&args[2..])?;
    cost::spend_searches(view, args[1], fields.len())?;
    Ok(Reply::Array(fields.iter().map(reply).collect()))
}

fn left_ms(view: &View<'_>, time_ms: u64) -> u64 {
    time_ms.saturating_sub(view.now_ms())
}

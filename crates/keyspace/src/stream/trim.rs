//! Deleting the oldest entries: XTRIM, and the options of XADD.

use resp::Reply;

use super::id;
use super::log::Strategy;
pub(super) use super::log::Trim;
use super::references::{REFERENCES, References};
use super::{Stream, repeat};
use crate::access::Txn;
use crate::argument::{Answer, SYNTAX, integer, into_reply, is};
use crate::budget::BudgetExceeded;
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, Flags, Group, KeyAccess, Keys, Run, Spec, level,
};
use crate::events::{Class, Events};
use crate::limits::{Limit, Limits};
use crate::psync::Repeat;

pub(super) const STRATEGY: Arg = Arg::new(
    "strategy",
    ArgKind::OneOf(&[Arg::keyword("maxlen", "MAXLEN"), Arg::keyword("minid", "MINID")]),
);
pub(super) const OPERATOR: Arg = Arg::new(
    "operator",
    ArgKind::OneOf(&[Arg::keyword("equal", "="), Arg::keyword("approximately", "~")]),
)
.optional();
pub(super) const LIMIT: Arg = Arg::new("count", ArgKind::Integer).after("LIMIT").optional();

pub(super) const XTRIM: Command = Command {
    spec: Spec {
        name: "xtrim",
        group: Group::Stream,
        since: "5.0.0",
        complexity: "O(N) for N entries trimmed, but most are deleted a whole node at a time",
        summary: "Deletes the oldest entries of a stream, down to a length or up to an id.",
        arity: -4,
        keys: Keys::FIRST,
        flags: Flags::WRITE,
        args: &[
            Arg::key("key"),
            Arg::new(
                "trim",
                ArgKind::Block(&[
                    STRATEGY,
                    OPERATOR,
                    Arg::new("threshold", ArgKind::String),
                    LIMIT,
                    REFERENCES,
                ]),
            ),
        ],
        access: AccessRule::All(KeyAccess::Deletes),
        events: Events::change(Class::Stream, |_| "xtrim"),
        needs_level: Some(|args| {
            // No threshold is spelled like one of these options.
            let mut options = args.iter().skip(2);
            level::redis_8_if(options.any(|option| References::parse(option).is_some()))
        }),
        tips: &["nondeterministic_output"],
        repeat: Repeat::By(repeat::trim),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(xtrim(txn, args))),
};

fn xtrim(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let (mut options, mut references) = (Options::default(), None);
    let mut rest = &args[2..];
    while let [option, tail @ ..] = rest {
        if options.read(&mut rest)? {
            continue;
        }
        rest = tail;
        let found = References::parse(option).filter(|_| references.is_none());
        references = Some(found.ok_or(SYNTAX)?);
    }
    let trim = options.trim(txn.limits(), true)?;
    let references = references.unwrap_or_default();
    spend_on_trim(txn, args[1], trim, references)?;
    let trimmed = txn.edit::<Stream, _>(args[1], |stream| {
        let trimmed = trim.map_or(0, |trim| stream.trim(trim, references));
        if trimmed == 0 {
            stream.unchanged();
        }
        trimmed
    })?;
    Ok(Reply::Integer(trimmed.unwrap_or(0) as i64))
}

/// Spends what a trim takes if it deletes single entries, and not only whole nodes.
pub(super) fn spend_on_trim(
    txn: &Txn<'_>,
    key: &[u8],
    trim: Option<Trim>,
    references: References,
) -> Result<(), BudgetExceeded> {
    if trim.is_none_or(|trim| trim.is_approximate && references == References::Keep) {
        return Ok(());
    }
    let stream = txn.peek(key).and_then(|found| found.data::<Stream>().ok());
    txn.budget().spend_work(stream.map_or(0, |stream| stream.log.rewriting_steps()))
}

/// Without LIMIT, an approximate trim deletes at most this many full nodes, which bounds its time.
const NODES_MAX: i64 = 100;

/// The most entries that these nodes may count as, and the number if nodes have no limit, as in
/// Redis.
const ENTRIES_MAX: i64 = 1_000_000;
const ENTRIES_OF_ENDLESS_NODES: i64 = 10_000;

/// The trim options parsed so far.
#[derive(Default)]
pub(super) struct Options {
    strategy: Option<Strategy>,
    is_approximate: bool,
    limit: Option<u64>,
}

impl Options {
    /// Parses an option at the front of `rest`. Returns whether there was one.
    pub(super) fn read(&mut self, rest: &mut &[&[u8]]) -> Result<bool, Reply<'static>> {
        let [option, value, tail @ ..] = *rest else { return Ok(false) };
        if is(option, "LIMIT") {
            let limit = u64::try_from(integer(value)?).ok();
            let negative = Reply::error("ERR The LIMIT argument must be >= 0.");
            self.limit = Some(limit.ok_or(negative)?);
            *rest = tail;
            return Ok(true);
        }
        let is_maxlen = is(option, "MAXLEN");
        if !is_maxlen && !is(option, "MINID") {
            return Ok(false);
        }
        if self.strategy.is_some() {
            return Err(Reply::error(
                "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
            ));
        }
        let (operator, value, tail) = match (*value, tail) {
            (b"~" | b"=", [threshold, tail @ ..]) => (*value, *threshold, tail),
            _ => (b"=".as_slice(), *value, tail),
        };
        self.is_approximate = operator == b"~";
        self.strategy = Some(if is_maxlen {
            let len_max = u64::try_from(integer(value)?).ok();
            let negative = Reply::error("ERR The MAXLEN argument must be >= 0.");
            Strategy::MaxLen(len_max.ok_or(negative)?)
        } else {
            Strategy::MinId(id::parse(value)?)
        });
        *rest = tail;
        Ok(true)
    }

    /// Whether there is something to trim.
    pub(super) fn is_given(&self) -> bool {
        self.strategy.is_some()
    }

    /// Checks the options and returns what to trim; `None`: nothing, which is an error if
    /// `is_required`.
    pub(super) fn trim(
        &self,
        limits: Limits,
        is_required: bool,
    ) -> Result<Option<Trim>, Reply<'static>> {
        if self.strategy.is_none() {
            if self.limit.is_some_and(|limit| limit > 0) {
                return Err(Reply::error(
                    "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy",
                ));
            }
            if is_required {
                return Err(Reply::error(
                    "ERR syntax error, XTRIM must be called with a trimming strategy",
                ));
            }
        }
        if self.limit.is_some() && !self.is_approximate {
            return Err(Reply::error(
                "ERR syntax error, LIMIT cannot be used without the special ~ option",
            ));
        }
        let default_limit = match NODES_MAX * limits.get(Limit::StreamEntries) {
            0 => ENTRIES_OF_ENDLESS_NODES,
            entries => entries.min(ENTRIES_MAX),
        };
        let limit = match (self.is_approximate, self.limit) {
            (true, limit) => limit.unwrap_or(default_limit as u64),
            (false, _) => 0,
        };
        let is_approximate = self.is_approximate;
        Ok(self.strategy.map(|strategy| Trim { strategy, is_approximate, limit }))
    }
}

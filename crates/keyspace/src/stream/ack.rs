//! Pending entries of a group: XACK removes them, XPENDING lists them.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use resp::Reply;

use super::group::{Group as ConsumerGroup, Pending};
use super::id::{self, Id, parse_range};
use super::{Stream, cost, no_key_or_group};
use crate::access::{Txn, View};
use crate::argument::{Answer, SYNTAX, integer, into_reply, is};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, Flags, Group, KeyAccess, Keys, Misses, Run, Spec,
};
use crate::psync::Repeat;

pub(super) const XACK: Command = Command {
    spec: Spec {
        name: "xack",
        group: Group::Stream,
        since: "5.0.0",
        complexity: "O(log(N)) for each entry, of N pending",
        summary: "Acknowledges entries, which removes them from the group's pending entries.",
        arity: -4,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::FAST).and(Flags::BULK),
        args: &[
            Arg::key("key"),
            Arg::new("group", ArgKind::String),
            Arg::new("id", ArgKind::String).multiple(),
        ],
        access: AccessRule::All(KeyAccess::Updates),
        misses: Misses::First,
        repeat: Repeat::Same,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(xack(txn, args))),
};

fn xack(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let stream = txn.data::<Stream>(args[1])?;
    if stream.and_then(|stream| stream.groups.get(args[2])).is_none() {
        return Ok(Reply::Integer(0));
    }
    // Parse all ids before acknowledging the first entry.
    let ids = args[3..].iter().map(|id| id::parse(id)).collect::<Result<Vec<Id>, _>>()?;
    let acknowledged = txn.edit::<Stream, _>(args[1], |stream| {
        stream.unchanged();
        stream.edit_group(args[2], |group, _| {
            ids.into_iter().filter(|id| group.acknowledge(*id)).count()
        })
    })?;
    Ok(Reply::Integer(acknowledged.flatten().unwrap_or(0) as i64))
}

pub(super) const XPENDING: Command = Command {
    spec: Spec {
        name: "xpending",
        group: Group::Stream,
        since: "5.0.0",
        complexity: "O(N) for N entries returned, or checked with IDLE; without a range O(N) for \
                     N consumers",
        summary: "Returns the pending entries of a group, or a summary of them.",
        arity: -3,
        keys: Keys::FIRST,
        flags: Flags::READONLY,
        args: &[
            Arg::key("key"),
            Arg::new("group", ArgKind::String),
            Arg::new(
                "filters",
                ArgKind::Block(&[
                    Arg::new("min-idle-time", ArgKind::Integer).after("IDLE").optional(),
                    Arg::new("start", ArgKind::String),
                    Arg::new("end", ArgKind::String),
                    Arg::new("count", ArgKind::Integer),
                    Arg::new("consumer", ArgKind::String).optional(),
                ]),
            )
            .optional(),
        ],
        tips: &["nondeterministic_output"],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(xpending(view, args))),
};

fn xpending<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let filter = Filter::read(&args[3..])?;
    let stream = view.data::<Stream>(args[1])?;
    let group = stream.and_then(|stream| stream.groups.get(args[2]));
    let group = group.ok_or_else(|| no_key_or_group(args[1], args[2]))?;
    Ok(match filter {
        Some(filter) => filter.list(group, view)?,
        None => {
            view.budget().spend_elements(3 * group.consumers().len())?;
            summary(group)
        }
    })
}

/// The number of pending entries, the first and the last one, and the number of each consumer.
fn summary(group: &ConsumerGroup) -> Reply<'_> {
    let Some((first, last)) = group.ends() else {
        return Reply::Array(vec![Reply::Integer(0), Reply::Null, Reply::Null, Reply::NullArray]);
    };
    let busy = group.consumers().filter(|consumer| consumer.len() > 0);
    let counts = busy.map(|consumer| {
        let count = Reply::BulkInteger(consumer.len() as i64);
        Reply::Array(vec![Reply::Bulk(Cow::Borrowed(consumer.name())), count])
    });
    Reply::Array(vec![
        Reply::Integer(group.len() as i64),
        first.reply(),
        last.reply(),
        Reply::Array(counts.collect()),
    ])
}

/// Which entries to list.
struct Filter<'a> {
    idle_ms_min: i64,
    ids: RangeInclusive<Id>,
    count: usize,
    consumer: Option<&'a [u8]>,
}

impl<'a> Filter<'a> {
    /// Parses the arguments after the group; `None` if there are none.
    fn read(rest: &[&'a [u8]]) -> Result<Option<Filter<'a>>, Reply<'static>> {
        if !matches!(rest.len(), 0 | 3..=6) {
            return Err(SYNTAX);
        }
        let (idle_ms_min, rest) = match rest {
            [] => return Ok(None),
            [option, idle_ms_min, rest @ ..] if is(option, "IDLE") => (integer(idle_ms_min)?, rest),
            rest => (0, rest),
        };
        let [start, end, count, rest @ ..] = rest else { return Err(SYNTAX) };
        let count = usize::try_from(integer(count)?).unwrap_or(0);
        let ids = parse_range(start, end)?;
        // Redis ignores an argument after the consumer.
        Ok(Some(Filter { idle_ms_min, ids, count, consumer: rest.first().copied() }))
    }

    fn list<'v>(&self, group: &'v ConsumerGroup, view: &View<'_>) -> Answer<'v> {
        let start = *self.ids.start();
        let listed = match self.consumer.map(|name| group.number(name)) {
            None => self.matching(group, group.pending_from(start), view)?,
            Some(Some(number)) => {
                self.matching(group, group.pending_of(group.consumer(number), start), view)?
            }
            Some(None) => Vec::new(),
        };
        Ok(Reply::Array(listed))
    }

    fn matching<'v>(
        &self,
        group: &'v ConsumerGroup,
        pending: impl Iterator<Item = (Id, &'v Pending)>,
        view: &View<'_>,
    ) -> Result<Vec<Reply<'v>>, Reply<'static>> {
        let now_ms = view.now_ms();
        let since_ms = |pending: &Pending| now_ms.wrapping_sub(pending.delivery.at_ms) as i64;
        let within = pending.take_while(|(id, _)| id <= self.ids.end());
        let idle = within
            .filter(|(_, pending)| self.idle_ms_min == 0 || since_ms(pending) >= self.idle_ms_min);
        let reply = |(id, pending): (Id, &'v Pending)| {
            view.budget().spend_bytes(cost::name_bytes(group.owner(pending).len()))?;
            view.budget().spend_elements(5)?;
            Ok(Reply::Array(vec![
                id.reply(),
                Reply::Bulk(Cow::Borrowed(group.owner(pending))),
                Reply::Integer(pending.idle_ms(now_ms)),
                Reply::Integer(pending.delivery.count as i64),
            ]))
        };
        idle.take(self.count).map(reply).collect()
    }
}

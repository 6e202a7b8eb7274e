//! XCLAIM and XAUTOCLAIM: a consumer takes over entries that others have had pending for too long.
//!
//! Both also drop pending entries that have been deleted from the stream.

use std::borrow::Cow;
use std::collections::BTreeSet;

use resp::Reply;

use super::cost::{self, Reading};
use super::group::{ConsumerNumber, Delivery, Group as ConsumerGroup};
use super::id::{self, Id};
use super::log::Log;
use super::{Stream, no_key_or_group, range, repeat, reply_size};
use crate::access::{Txn, View};
use crate::argument::{Answer, SYNTAX, integer, into_reply, is};
use crate::budget::{Budget, BudgetExceeded};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, DataCopy, Flags, Group, KeyAccess, Keys, Level,
    Misses, Run, Spec,
};
use crate::events::Events;
use crate::psync::Repeat;
use crate::quote::quoted;

const GROUP: Arg = Arg::new("group", ArgKind::String);
const CONSUMER: Arg = Arg::new("consumer", ArgKind::String);
const MIN_IDLE_TIME: Arg = Arg::new("min-idle-time", ArgKind::String);
const JUSTID: Arg = Arg::keyword("justid", "JUSTID").optional();

pub(super) const XCLAIM: Command = Command {
    spec: Spec {
        name: "xclaim",
        group: Group::Stream,
        since: "5.0.0",
        complexity: "O(log(N)) for each entry, of N pending",
        summary: "Changes the consumer of pending entries, as if they were delivered to it.",
        arity: -6,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::GROWS).and(Flags::FAST),
        args: &[
            Arg::key("key"),
            GROUP,
            CONSUMER,
            MIN_IDLE_TIME,
            Arg::new("id", ArgKind::String).multiple(),
            Arg::new("ms", ArgKind::Integer).after("IDLE").optional(),
            Arg::new("unix-time-milliseconds", ArgKind::UnixTime).after("TIME").optional(),
            Arg::new("count", ArgKind::Integer).after("RETRYCOUNT").optional(),
            Arg::keyword("force", "FORCE").optional(),
            JUSTID,
            Arg::new("id", ArgKind::String).after("LASTID").optional(),
        ],
        access: AccessRule::All(KeyAccess::Updates),
        events: Events::always(|notifier, reply| notifier.notify_consumers(reply)),
        misses: Misses::First,
        tips: &["nondeterministic_output"],
        repeat: Repeat::By(repeat::claim),
        copy: Some(DataCopy { applies: returns_entries, bytes: claimed_bytes }),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(xclaim(txn, args))),
};

/// The conditions and effects of claiming an entry, for both commands.
struct Claim {
    idle_ms_min: i64,
    now_ms: u64,
    /// The new delivery time.
    at_ms: u64,
    /// The new number of deliveries; `None`: one more.
    count: Option<u64>,
    just_id: bool,
    level: Level,
}

impl Claim {
    /// Whether an entry has been idle for long enough.
    fn admits(&self, delivery: Delivery) -> bool {
        let idle_ms = self.now_ms.wrapping_sub(delivery.at_ms) as i64;
        self.idle_ms_min == 0 || idle_ms >= self.idle_ms_min
    }

    /// Spends the entries that XAUTOCLAIM will look at.
    fn spend_on_scan(
        &self,
        budget: &Budget,
        group: &ConsumerGroup,
        log: &Log,
        start: Id,
        count: i64,
    ) -> Result<(), BudgetExceeded> {
        let mut left = count;
        for (id, pending) in group.pending_from(start).take((count * ATTEMPTS) as usize) {
            cost::spend_on_search(budget, log, id, Reading::First)?;
            match log.get(id) {
                Some(_) if !self.admits(pending.delivery) => continue,
                Some(entry) if !self.just_id => {
                    cost::spend_on_entry(budget, log, &entry, Reading::First)?
                }
                _ => budget.spend_elements(1)?,
            }
            left -= 1;
            if left == 0 {
                break;
            }
        }
        Ok(())
    }

    /// Assigns the entry to the consumer, and returns it as a reply.
    fn take(
        &self,
        group: &mut ConsumerGroup,
        log: &Log,
        id: Id,
        consumer: ConsumerNumber,
        before: Delivery,
    ) -> Reply<'static> {
        let count = match self.count {
            Some(count) => count,
            None if self.just_id => before.count,
            None => before.next_count(self.level),
        };
        group.assign(id, consumer, Delivery { at_ms: self.at_ms, count });
        group.mark_active(consumer, self.now_ms);
        match log.get(id) {
            Some(entry) if !self.just_id => range::reply(&entry).into_owned(),
            _ => id.reply(),
        }
    }
}

fn xclaim(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let (_, log) = require_group(txn, args)?;
    let idle_ms_min = idle_time(args[4], "XCLAIM")?;
    let ids: Vec<Id> = args[5..].iter().map_while(|id| id::parse(id).ok()).collect();
    let options = Options::read(&args[5 + ids.len()..], txn.now_ms(), txn.keyspace.level())?;
    let Options { claim, force, last_id } =
        Options { claim: Claim { idle_ms_min, ..options.claim }, ..options };
    spend_on_ids(txn.budget(), log, &ids, claim.just_id)?;
    let claimed = edit_group(txn, args, |group, log| {
        group.progress.last_id = group.progress.last_id.max(last_id);
        let consumer = group.touch_consumer(args[3], claim.now_ms);
        let mut claimed = Vec::new();
        for id in ids {
            if log.get(id).is_none() {
                group.acknowledge(id);
                continue;
            }
            let before = match group.pending(id) {
                Some(pending) if claim.admits(pending.delivery) => pending.delivery,
                // It is not pending, so it has no idle time.
                None if force => Delivery { at_ms: claim.now_ms, count: 1 },
                _ => continue,
            };
            claimed.push(claim.take(group, log, id, consumer, before));
        }
        claimed
    })?;
    Ok(Reply::Array(claimed))
}

/// Spends the entries of XCLAIM, as if it claimed all of them.
fn spend_on_ids(
    budget: &Budget,
    log: &Log,
    ids: &[Id],
    just_id: bool,
) -> Result<(), BudgetExceeded> {
    if cost::are_free(budget, log, ids.len()) && !cost::has_repeats(ids) {
        return Ok(());
    }
    let mut named = BTreeSet::new();
    for id in ids {
        let reading = if named.insert(id) { Reading::First } else { Reading::Again };
        cost::spend_on_search(budget, log, *id, reading)?;
        if let Some(entry) = log.get(*id).filter(|_| !just_id) {
            cost::spend_on_entry(budget, log, &entry, reading)?;
        }
    }
    Ok(())
}

fn require_group<'t>(
    view: &'t View<'_>,
    args: Args<'_>,
) -> Result<(&'t ConsumerGroup, &'t Log), Reply<'static>> {
    let stream = view.data::<Stream>(args[1])?;
    let found = stream.and_then(|stream| Some((stream.groups.get(args[2])?, &stream.log)));
    found.ok_or_else(|| no_key_or_group(args[1], args[2]))
}

/// Changes a group, which must exist, without notifying other clients.
fn edit_group<R>(
    txn: &mut Txn<'_>,
    args: Args<'_>,
    edit: impl FnOnce(&mut ConsumerGroup, &Log) -> R,
) -> Result<R, Reply<'static>> {
    let result = txn.edit::<Stream, _>(args[1], |stream| {
        stream.unchanged();
        stream.edit_group(args[2], edit)
    })?;
    Ok(result.flatten().expect("callers use require_group first"))
}

/// Parses a time in milliseconds; negative ones become 0.
pub(super) fn idle_time(argument: &[u8], command: &str) -> Result<i64, Reply<'static>> {
    let text = || format!("ERR Invalid min-idle-time argument for {command}");
    let idle_ms = integer(argument).map_err(|_| Reply::Error(Cow::Owned(text())))?;
    Ok(idle_ms.max(0))
}

/// XCLAIM's options.
struct Options {
    claim: Claim,
    /// Whether to claim entries that are not pending, too.
    force: bool,
    /// The group's last delivered id becomes at least this.
    last_id: Id,
}

impl Options {
    fn read(mut rest: &[&[u8]], now_ms: u64, level: Level) -> Result<Options, Reply<'static>> {
        let (mut at_ms, mut count) = (None, None);
        let (mut force, mut just_id, mut last_id) = (false, false, Id::MIN);
        while let [option, tail @ ..] = rest {
            rest = tail;
            if is(option, "FORCE") {
                force = true;
                continue;
            } else if is(option, "JUSTID") {
                just_id = true;
                continue;
            }
            let [value, tail @ ..] = tail else { return Err(unrecognized(option)) };
            rest = tail;
            let number = |name: &str| {
                let text = || format!("ERR Invalid {name} option argument for XCLAIM");
                integer(value).map_err(|_| Reply::Error(Cow::Owned(text())))
            };
            if is(option, "IDLE") {
                at_ms = Some((now_ms as i64).wrapping_sub(number("IDLE")?));
            } else if is(option, "TIME") {
                at_ms = Some(number("TIME")?);
            } else if is(option, "RETRYCOUNT") {
                count = u64::try_from(number("RETRYCOUNT")?).ok();
            } else if is(option, "LASTID") {
                last_id = id::parse(value)?;
            } else {
                return Err(unrecognized(option));
            }
        }
        // Clocks differ, so an impossible time is replaced by the current one rather than rejected.
        let at_ms = at_ms.and_then(|at_ms| u64::try_from(at_ms).ok());
        let at_ms = at_ms.map_or(now_ms, |at_ms| at_ms.min(now_ms));
        let claim = Claim { idle_ms_min: 0, now_ms, at_ms, count, just_id, level };
        Ok(Options { claim, force, last_id })
    }
}

fn unrecognized(option: &[u8]) -> Reply<'static> {
    let option = quoted(option);
    Reply::Error(Cow::Owned(format!("ERR Unrecognized XCLAIM option '{option}'")))
}

pub(super) const XAUTOCLAIM: Command = Command {
    spec: Spec {
        name: "xautoclaim",
        group: Group::Stream,
        since: "6.2.0",
        complexity: "O(log(N)) for each entry checked, of N pending; at most ten times COUNT",
        summary: "Changes the consumer of idle pending entries, a limited number at a time.",
        arity: -6,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::GROWS).and(Flags::FAST).and(Flags::COUNTS),
        args: &[
            Arg::key("key"),
            GROUP,
            CONSUMER,
            MIN_IDLE_TIME,
            Arg::new("start", ArgKind::String),
            Arg::new("count", ArgKind::Integer).after("COUNT").optional(),
            JUSTID,
        ],
        access: AccessRule::All(KeyAccess::Deletes),
        events: Events::always(|notifier, reply| notifier.notify_consumers(reply)),
        misses: Misses::First,
        tips: &["nondeterministic_output"],
        repeat: Repeat::By(repeat::auto_claim),
        copy: Some(DataCopy { applies: returns_entries, bytes: autoclaimed_bytes }),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(xautoclaim(txn, args))),
};

/// The default of COUNT.
const AUTOCLAIM_COUNT: i64 = 100;

/// The number of entries to check at most is COUNT times this, as in Redis.
const ATTEMPTS: i64 = 10;

/// The largest COUNT, as in Redis: with 16 bytes for each id, the total size still fits into 63
/// bits.
const AUTOCLAIM_COUNT_MAX: i64 = i64::MAX / 16;

fn xautoclaim(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let now_ms = txn.now_ms();
    let idle_ms_min = idle_time(args[4], "XAUTOCLAIM")?;
    let start = id::parse_start(args[5])?;
    let (count, just_id) = autoclaim_options(args)?;
    let (group, log) = require_group(txn, args)?;
    let level = txn.keyspace.level();
    let claim = Claim { idle_ms_min, now_ms, at_ms: now_ms, count: None, just_id, level };
    if !cost::are_free(txn.budget(), log, count as usize) {
        claim.spend_on_scan(txn.budget(), group, log, start, count)?;
    }
    edit_group(txn, args, |group, log| {
        let consumer = group.touch_consumer(args[3], now_ms);
        let (mut claimed, mut deleted) = (Vec::new(), Vec::new());
        let (mut next, mut attempts) = (Some(start), count * ATTEMPTS);
        loop {
            let from = next.and_then(|from| group.pending_from(from).next());
            let from = from.map(|(id, pending)| (id, pending.delivery));
            let Some((id, delivery)) = from else {
                next = None;
                break;
            };
            next = Some(id);
            // Deleted entries count as well, since they are also part of the reply.
            if attempts == 0 || claimed.len() + deleted.len() == count as usize {
                break;
            }
            attempts -= 1;
            if log.get(id).is_none() {
                group.acknowledge(id);
                deleted.push(id.reply());
            } else if claim.admits(delivery) {
                claimed.push(claim.take(group, log, id, consumer, delivery));
            }
            next = id.next();
        }
        let next = next.unwrap_or(Id::MIN).reply();
        Reply::Array(vec![next, Reply::Array(claimed), Reply::Array(deleted)])
    })
}

/// COUNT and JUSTID.
fn autoclaim_options(args: Args<'_>) -> Result<(i64, bool), Reply<'static>> {
    let (mut count, mut just_id) = (AUTOCLAIM_COUNT, false);
    let mut rest = &args[6..];
    while let [option, tail @ ..] = rest {
        rest = match tail {
            [value, tail @ ..] if is(option, "COUNT") => {
                let bad = Reply::error("ERR COUNT must be > 0");
                let wanted = integer(value).ok().filter(|n| (1..=AUTOCLAIM_COUNT_MAX).contains(n));
                count = wanted.ok_or(bad)?;
                tail
            }
            _ if is(option, "JUSTID") => {
                just_id = true;
                tail
            }
            _ => return Err(SYNTAX),
        };
    }
    Ok((count, just_id))
}

fn returns_entries(args: Args<'_>) -> bool {
    !args[6..].iter().any(|option| is(option, "JUSTID"))
}

fn claimed_bytes(view: &View<'_>, args: Args<'_>) -> Option<usize> {
    let ids = args[5..].iter().map_while(|id| id::parse(id).ok());
    require_group(view, args).map_or(Some(0), |(_, log)| reply_size::of_ids(log, ids))
}

fn autoclaimed_bytes(view: &View<'_>, args: Args<'_>) -> Option<usize> {
    let (Ok(idle_ms_min), Ok(start), Ok((count, _)), Ok((group, log))) = (
        idle_time(args[4], "XAUTOCLAIM"),
        id::parse_start(args[5]),
        autoclaim_options(args),
        require_group(view, args),
    ) else {
        return Some(0);
    };
    let checked = group.pending_from(start).take((count * ATTEMPTS) as usize);
    let idle = checked.filter(|(_, it)| it.has_waited(idle_ms_min, view.now_ms()));
    reply_size::of_ids(log, idle.map(|(id, _)| id).take(count as usize))
}

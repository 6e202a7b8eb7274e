//! XNACK: a consumer gives pending entries back, so that others can claim them at once.

use resp::Reply;

use super::group::{DELIVERIES_MAX, Group as ConsumerGroup};
use super::id::Id;
use super::id_list::{self, IDS};
use super::log::Log;
use super::{Stream, cost, no_key_or_group, repeat};
use crate::access::Txn;
use crate::argument::{Answer, SYNTAX, integer, into_reply, is};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, Flags, Group, KeyAccess, Keys, Misses, Run, Spec,
    level,
};
use crate::psync::Repeat;

pub(super) const XNACK: Command = Command {
    spec: Spec {
        name: "xnack",
        group: Group::Stream,
        since: "8.8.0",
        complexity: "O(log(N)) for each entry, of N pending",
        summary: "Releases pending entries of a group, for other consumers to claim at once.",
        arity: -7,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::GROWS).and(Flags::FAST),
        args: &[
            Arg::key("key"),
            Arg::new("group", ArgKind::String),
            Arg::new(
                "mode",
                ArgKind::OneOf(&[
                    Arg::keyword("silent", "SILENT"),
                    Arg::keyword("fail", "FAIL"),
                    Arg::keyword("fatal", "FATAL"),
                ]),
            ),
            IDS,
            Arg::new("count", ArgKind::Integer).after("RETRYCOUNT").optional(),
            Arg::keyword("force", "FORCE").optional(),
        ],
        access: AccessRule::All(KeyAccess::Updates),
        misses: Misses::First,
        needs_level: level::NEEDS_REDIS_8,
        repeat: Repeat::By(|executed| {
            let ids = Options::read(&executed.args[4..]).ok()?.ids;
            repeat::release(executed, id_list::parse(ids).ok()?)
        }),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(xnack(txn, args))),
};

/// Why a consumer releases an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    /// It could not even try: the delivery does not count.
    Silent,
    /// It could not process the entry; another one may.
    Fail,
    /// Nobody can process the entry.
    Fatal,
}

impl Mode {
    fn parse(mode: &[u8]) -> Result<Mode, Reply<'static>> {
        match mode {
            _ if is(mode, "SILENT") => Ok(Mode::Silent),
            _ if is(mode, "FAIL") => Ok(Mode::Fail),
            _ if is(mode, "FATAL") => Ok(Mode::Fatal),
            _ => Err(SYNTAX),
        }
    }

    /// The number of deliveries from now on.
    fn count_after(self, count: u64) -> u64 {
        match self {
            Mode::Silent => count.saturating_sub(1),
            Mode::Fail => count,
            Mode::Fatal => DELIVERIES_MAX,
        }
    }
}

fn xnack(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let stream = txn.data::<Stream>(args[1])?;
    let stream = stream.filter(|stream| stream.groups.get(args[2]).is_some());
    let (mode, options) = (Mode::parse(args[3])?, Options::read(&args[4..])?);
    let stream = stream.ok_or_else(|| no_key_or_group(args[1], args[2]))?;
    let ids = id_list::parse(options.ids)?;
    if options.force {
        cost::spend_on_searches(txn.budget(), &stream.log, &ids)?;
    }
    let released = txn.edit::<Stream, _>(args[1], |stream| {
        let released = stream.edit_group(args[2], |group, log| {
            ids.into_iter().filter(|id| options.release(group, log, *id, mode)).count()
        });
        // Otherwise this counts as a change of the key, which wakes up readers that are blocked with CLAIM.
        if released == Some(0) {
            stream.unchanged();
        }
        released
    })?;
    Ok(Reply::Integer(released.flatten().unwrap_or(0) as i64))
}

struct Options<'a> {
    ids: Args<'a>,
    /// Replaces the number of deliveries.
    count: Option<u64>,
    /// Whether to release entries that are not pending, too.
    force: bool,
}

impl<'a> Options<'a> {
    fn read(mut rest: Args<'a>) -> Result<Options<'a>, Reply<'static>> {
        let (mut ids, mut count, mut force) = (None, None, false);
        while let [option, tail @ ..] = rest {
            rest = tail;
            if is(option, "IDS") {
                ids = Some(id_list::take(&mut rest)?);
            } else if is(option, "FORCE") {
                force = true;
            } else if is(option, "RETRYCOUNT") {
                let [value, tail @ ..] = tail else { return Err(SYNTAX) };
                let negative = Reply::error("ERR RETRYCOUNT must be >= 0");
                count = Some(u64::try_from(integer(value)?).map_err(|_| negative)?);
                rest = tail;
            } else {
                return Err(SYNTAX);
            }
        }
        Ok(Options { ids: ids.ok_or(SYNTAX)?, count, force })
    }

    /// Releases an entry. Returns whether there was one.
    fn release(&self, group: &mut ConsumerGroup, log: &Log, id: Id, mode: Mode) -> bool {
        let count = match group.pending(id) {
            Some(pending) => pending.delivery.count,
            // It was never delivered.
            None if self.force && log.get(id).is_some() => 0,
            None => return false,
        };
        group.release(id, self.count.unwrap_or(mode.count_after(count)));
        true
    }
}

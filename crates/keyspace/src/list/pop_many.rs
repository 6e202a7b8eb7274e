//! LMPOP and BLMPOP, which pop several elements of the first non-empty list.

use resp::Reply;

use super::element::End;
use super::pop::{key_reply, pop_many};
use super::{KEY, TIMEOUT, end, node_limit};
use crate::access::Txn;
use crate::across::Spread;
use crate::argument::{Answer, SYNTAX, into_reply, is};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Block, Command, Flags, Group, KeyAccess, Keys, Run, Spec,
};
use crate::events::{Class, Events, Notifier};
use crate::number::parse_i64;
use crate::psync::{self, Executed, Repeat};
use crate::put_back::PutBack;
use crate::timeout::timeout_ms;

const NUMKEYS: Arg = Arg::new("numkeys", ArgKind::Integer);
const COUNT: Arg = Arg::new("count", ArgKind::Integer).after("COUNT").optional();

pub(super) const LMPOP: Command = Command {
    spec: Spec {
        name: "lmpop",
        group: Group::List,
        since: "7.0.0",
        complexity: "O(N+M) for N keys and M elements returned",
        summary: "Pops elements of the first non-empty list.",
        arity: -4,
        keys: Keys::Counted { at: 1 },
        flags: Flags::WRITE.and(Flags::MOVABLE_KEYS),
        args: &[NUMKEYS, KEY.multiple(), end("where"), COUNT],
        access: AccessRule::All(KeyAccess::Takes),
        events: Events::changed(notify_pop),
        repeat: Repeat::By(|executed| repeat(executed, 1)),
        spread: Spread::FirstFound,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(lmpop(txn, args))),
};

/// LPOP or RPOP of as many elements.
fn repeat(executed: &Executed<'_>, numkeys_at: usize) -> Option<psync::Commands> {
    let request = PopRequest::read(&executed.args[numkeys_at..]).ok()?;
    psync::pop_many(executed, request.end == End::Left)
}

fn notify_pop(notifier: &mut Notifier<'_, '_, '_>, reply: &Reply<'_>) {
    let event = if notifier.has_option_after_keys(b"left") { "lpop" } else { "rpop" };
    notifier.notify_popped(reply, Class::List, event);
}

pub(super) const BLMPOP: Command = Command {
    spec: Spec {
        name: "blmpop",
        group: Group::List,
        since: "7.0.0",
        complexity: "O(N+M) for N keys and M elements returned",
        summary: "Pops elements of the first non-empty list, or blocks until there are any.",
        arity: -5,
        keys: Keys::Counted { at: 2 },
        flags: Flags::WRITE.and(Flags::BLOCKING).and(Flags::MOVABLE_KEYS),
        args: &[TIMEOUT, NUMKEYS, KEY.multiple(), end("where"), COUNT],
        access: AccessRule::All(KeyAccess::Takes),
        events: Events::changed(notify_pop),
        repeat: Repeat::By(|executed| repeat(executed, 2)),
        spread: Spread::FirstFound,
        ..Spec::BASE
    },
    run: Run::Block(&Block {
        run: Run::Write(|txn, args| into_reply(blmpop(txn, args))),
        timeout_ms: |args| timeout_ms(args.get(1)?, 0).ok(),
        later: |_, _| None,
        waits_on_wrong_type: true,
        put_back: Some(|args| match PopRequest::read(&args[2..]) {
            Ok(PopRequest { end: End::Right, .. }) => PutBack::Right,
            _ => PutBack::Left,
        }),
    }),
};

fn lmpop(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    PopRequest::read(&args[1..])?.attempt(txn)
}

fn blmpop(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let request = PopRequest::read(&args[2..])?;
    timeout_ms(args[1], txn.now_ms())?;
    request.attempt(txn)
}

/// The arguments after the name, or after the timeout.
struct PopRequest<'a> {
    keys: &'a [&'a [u8]],
    end: End,
    count: usize,
}

impl<'a> PopRequest<'a> {
    fn read(args: &'a [&'a [u8]]) -> Result<PopRequest<'a>, Reply<'static>> {
        let numkeys =
            positive(args[0]).ok_or(Reply::error("ERR numkeys should be greater than 0"))?;
        let (keys, rest) = args[1..].split_at_checked(numkeys).ok_or(SYNTAX)?;
        let (end, options) = rest.split_first().ok_or(SYNTAX)?;
        let end = End::named(end)?;
        let count = match options {
            [] => 1,
            [option, count, rest @ ..] if is(option, "COUNT") => {
                let count = positive(count);
                let count = count.ok_or(Reply::error("ERR count should be greater than 0"))?;
                if !rest.is_empty() {
                    return Err(SYNTAX);
                }
                count
            }
            _ => return Err(SYNTAX),
        };
        Ok(PopRequest { keys, end, count })
    }

    fn attempt(&self, txn: &mut Txn<'_>) -> Answer<'static> {
        let limit = node_limit(txn);
        for key in self.keys {
            if let Some(replies) = pop_many(txn, key, self.end, self.count, limit)? {
                return Ok(Reply::Array(vec![key_reply(key), Reply::Array(replies)]));
            }
        }
        Ok(Reply::NullArray)
    }
}

fn positive(argument: &[u8]) -> Option<usize> {
    parse_i64(argument).and_then(|number| usize::try_from(number).ok()).filter(|number| *number > 0)
}

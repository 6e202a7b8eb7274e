//! LMOVE and RPOPLPUSH; BLMOVE and BRPOPLPUSH, which block until there is an element.

use resp::Reply;

use super::element::{End, PoppedElement};
use super::pop::{last_timeout_ms, pop_one};
use super::{List, TIMEOUT, end, node_limit};
use crate::access::{Txn, View};
use crate::across::Spread;
use crate::argument::{Answer, into_reply, is};
use crate::command::{
    AccessRule, Arg, Args, Block, Command, DataCopy, Flags, Group, KeyAccess, Keys, Run, Spec,
};
use crate::events::{Class, Events, Notifier};
use crate::psync::{self, Repeat};
use crate::timeout::timeout_ms;
use crate::txn::Edit;

pub(super) const SOURCE: Arg = Arg::key("source");
pub(super) const DESTINATION: Arg = Arg::key("destination");
pub(super) const FLAGS: Flags = Flags::WRITE.and(Flags::DENYOOM);
pub(super) const BLOCKING_FLAGS: Flags = FLAGS.and(Flags::BLOCKING);

const FROM_RIGHT: DataCopy = DataCopy::of(|view, args| moved_bytes(view, args[1], End::Right, 1));
const FROM_NAMED_END: DataCopy = DataCopy::of(|view, args| {
    End::named(args[3]).map_or(Some(0), |from| moved_bytes(view, args[1], from, 1))
});

/// About the size of the reply with so many elements from one end of a list.
pub(super) fn moved_bytes(
    view: &View<'_>,
    source: &[u8],
    from: End,
    count: usize,
) -> Option<usize> {
    let last = i64::try_from(count).unwrap_or(i64::MAX) - 1;
    let range = if from == End::Left { [0, last] } else { [-1 - last, -1] };
    let [start, stop] = range.map(|index| index.to_string());
    view.bytes_like(b"lrange", &[source], &[start.as_bytes(), stop.as_bytes()])
}

pub(super) const LMOVE: Command = Command {
    spec: Spec {
        name: "lmove",
        group: Group::List,
        since: "6.2.0",
        complexity: "O(1)",
        summary: "Moves an element from one end of a list to one end of another list.",
        arity: 5,
        keys: Keys::FIRST_TWO,
        flags: FLAGS,
        args: &[SOURCE, DESTINATION, end("wherefrom"), end("whereto")],
        access: AccessRule::Each(&[KeyAccess::Takes, KeyAccess::Inserts]),
        events: Events::changed(notify_move_by_args),
        repeat: Repeat::Same,
        spread: Spread::ListMove,
        copy: Some(FROM_NAMED_END),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(lmove(txn, args))),
};

fn lmove(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let (from, to) = (End::named(args[3])?, End::named(args[4])?);
    transfer(txn, (args[1], from), (args[2], to))
}

/// Notifies of elements that were moved from one end of a list to one of another.
fn notify_move(notifier: &mut Notifier<'_, '_, '_>, from: End, to: End) {
    let [source, destination] = notifier.keys else { return };
    let push = if to == End::Left { "lpush" } else { "rpush" };
    let pop = if from == End::Left { "lpop" } else { "rpop" };
    notifier.send_change(destination, Class::List, push);
    notifier.send(Class::List, pop, source.key_ref);
    notifier.send_if_deleted(source);
}

pub(super) fn notify_move_by_args(notifier: &mut Notifier<'_, '_, '_>, _: &Reply<'_>) {
    let end = |arg| if is(arg, "LEFT") { End::Left } else { End::Right };
    let args = notifier.args();
    notify_move(notifier, end(args[3]), end(args[4]));
}

pub(super) const RPOPLPUSH: Command = Command {
    spec: Spec {
        name: "rpoplpush",
        group: Group::List,
        since: "1.2.0",
        complexity: "O(1)",
        summary: "Moves a list's last element to the head of another; an older form of LMOVE.",
        arity: 3,
        keys: Keys::FIRST_TWO,
        flags: FLAGS,
        args: &[SOURCE, DESTINATION],
        access: AccessRule::Each(&[KeyAccess::Takes, KeyAccess::Inserts]),
        events: Events::changed(|notifier, _| notify_move(notifier, End::Right, End::Left)),
        repeat: Repeat::Same,
        spread: Spread::ListMove,
        copy: Some(FROM_RIGHT),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| {
        into_reply(transfer(txn, (args[1], End::Right), (args[2], End::Left)))
    }),
};

pub(super) const BLMOVE: Command = Command {
    spec: Spec {
        name: "blmove",
        group: Group::List,
        since: "6.2.0",
        complexity: "O(1)",
        summary: "Moves an element from one list to another, or blocks until there is one.",
        arity: 6,
        keys: Keys::FIRST_TWO,
        flags: BLOCKING_FLAGS,
        args: &[SOURCE, DESTINATION, end("wherefrom"), end("whereto"), TIMEOUT],
        access: AccessRule::Each(&[KeyAccess::Takes, KeyAccess::Inserts]),
        events: Events::changed(notify_move_by_args),
        repeat: Repeat::By(|executed| psync::transfer(executed, "LMOVE")),
        spread: Spread::ListMove,
        copy: Some(FROM_NAMED_END),
        ..Spec::BASE
    },
    run: Run::Block(&Block {
        run: Run::Write(|txn, args| into_reply(blmove(txn, args))),
        timeout_ms: last_timeout_ms,
        later: |_, _| None,
        waits_on_wrong_type: true,
        put_back: None,
    }),
};

fn blmove(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let (from, to) = (End::named(args[3])?, End::named(args[4])?);
    timeout_ms(args[5], txn.now_ms())?;
    transfer(txn, (args[1], from), (args[2], to))
}

pub(super) const BRPOPLPUSH: Command = Command {
    spec: Spec {
        name: "brpoplpush",
        group: Group::List,
        since: "2.2.0",
        complexity: "O(1)",
        summary: "Moves a list's last element to another's head, or blocks until there is one.",
        arity: 4,
        keys: Keys::FIRST_TWO,
        flags: BLOCKING_FLAGS,
        args: &[SOURCE, DESTINATION, TIMEOUT],
        access: AccessRule::Each(&[KeyAccess::Takes, KeyAccess::Inserts]),
        events: Events::changed(|notifier, _| notify_move(notifier, End::Right, End::Left)),
        repeat: Repeat::By(|executed| psync::transfer(executed, "RPOPLPUSH")),
        spread: Spread::ListMove,
        copy: Some(FROM_RIGHT),
        ..Spec::BASE
    },
    run: Run::Block(&Block {
        run: Run::Write(|txn, args| into_reply(brpoplpush(txn, args))),
        timeout_ms: last_timeout_ms,
        later: |_, _| None,
        waits_on_wrong_type: true,
        put_back: None,
    }),
};

fn brpoplpush(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    timeout_ms(args[3], txn.now_ms())?;
    transfer(txn, (args[1], End::Right), (args[2], End::Left))
}

fn transfer(
    txn: &mut Txn<'_>,
    (source, from): (&[u8], End),
    (destination, to): (&[u8], End),
) -> Answer<'static> {
    if txn.data::<List>(source)?.is_none() {
        return Ok(Reply::Null);
    }
    txn.data::<List>(destination)?;
    let limit = node_limit(txn);
    let push = |list: &mut List, taken: &PoppedElement| {
        let bytes = taken.to_bytes();
        list.make_room(&[&bytes], limit);
        list.push(to, &bytes, limit);
    };
    let taken = if source == destination {
        // As one change: otherwise a list of one element would be deleted in between, and lose its
        // TTL.
        let turned = txn.edit(source, |list: &mut Edit<'_, List>| {
            let taken = list.pop(from)?;
            push(list, &taken);
            list.shrink(limit);
            Some(taken)
        });
        turned?.flatten()
    } else {
        let taken = pop_one(txn, source, from, limit)?;
        if let Some(taken) = &taken {
            txn.edit_or_create(destination, |list| push(list, taken))?;
        }
        taken
    };
    Ok(taken.map_or(Reply::Null, PoppedElement::reply))
}

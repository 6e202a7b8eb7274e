//! LMOVEM, which moves several elements from one list to another; BLMOVEM, which blocks until it can.

use resp::Reply;

use super::element::{End, PoppedElement};
use super::transfer::{
    BLOCKING_FLAGS, DESTINATION, FLAGS, SOURCE, moved_bytes, notify_move_by_args,
};
use super::{List, NodeLimit, TIMEOUT, end, node_limit};
use crate::access::{Txn, View};
use crate::across::Spread;
use crate::argument::{Answer, SYNTAX, integer, into_reply, is};
use crate::command::level::NEEDS_REDIS_8;
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Block, Command, DataCopy, Group, KeyAccess, Keys, Run, Spec,
};
use crate::events::Events;
use crate::psync::{self, Executed, Repeat};
use crate::timeout::timeout_ms;
use crate::txn::Edit;

const COMPLEXITY: &str = "O(N) for N elements moved";

const HOW_MANY: Arg = Arg::new(
    "how-many",
    ArgKind::Block(&[
        Arg::new(
            "selector",
            ArgKind::OneOf(&[
                Arg::new("count", ArgKind::Integer).after("COUNT"),
                Arg::new("exactly", ArgKind::Integer).after("EXACTLY"),
            ]),
        ),
        Arg::new(
            "ordering",
            ArgKind::OneOf(&[Arg::keyword("obo", "OBO"), Arg::keyword("bulk", "BULK")]),
        ),
    ]),
)
.optional();

pub(super) const LMOVEM: Command = Command {
    spec: Spec {
        name: "lmovem",
        group: Group::List,
        since: "8.10.0",
        complexity: COMPLEXITY,
        summary: "Moves elements from one end of a list to one end of another list.",
        arity: -5,
        keys: Keys::FIRST_TWO,
        flags: FLAGS,
        args: &[SOURCE, DESTINATION, end("wherefrom"), end("whereto"), HOW_MANY],
        access: AccessRule::Each(&[KeyAccess::Takes, KeyAccess::Inserts]),
        events: Events::changed(notify_move_by_args),
        needs_level: NEEDS_REDIS_8,
        repeat: Repeat::By(repeat),
        spread: Spread::ListMove,
        copy: Some(DataCopy::of(|view, args| reply_bytes(view, args, &args[5..]))),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(lmovem(txn, args))),
};

fn lmovem(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let request = MoveRequest::read(args, &args[5..])?;
    Ok(request.attempt(txn)?.map_or(Reply::NullArray, Reply::Array))
}

pub(super) const BLMOVEM: Command = Command {
    spec: Spec {
        name: "blmovem",
        group: Group::List,
        since: "8.10.0",
        complexity: COMPLEXITY,
        summary: "Moves elements from one list to another, or blocks until there are enough.",
        arity: -6,
        keys: Keys::FIRST_TWO,
        flags: BLOCKING_FLAGS,
        args: &[SOURCE, DESTINATION, end("wherefrom"), end("whereto"), TIMEOUT, HOW_MANY],
        access: AccessRule::Each(&[KeyAccess::Takes, KeyAccess::Inserts]),
        events: Events::changed(notify_move_by_args),
        needs_level: NEEDS_REDIS_8,
        repeat: Repeat::By(repeat),
        spread: Spread::ListMove,
        copy: Some(DataCopy::of(|view, args| reply_bytes(view, args, &args[6..]))),
        ..Spec::BASE
    },
    run: Run::Block(&Block {
        run: Run::Write(|txn, args| into_reply(blmovem(txn, args))),
        timeout_ms: |args| timeout_ms(args.get(5)?, 0).ok(),
        later: |_, _| None,
        waits_on_wrong_type: true,
        put_back: None,
    }),
};

fn blmovem(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let request = MoveRequest::read(args, &args[6..])?;
    timeout_ms(args[5], txn.now_ms())?;
    Ok(request.attempt(txn)?.map_or(Reply::NullArray, Reply::Array))
}

fn reply_bytes(view: &View<'_>, args: Args<'_>, how_many: Args<'_>) -> Option<usize> {
    MoveRequest::read(args, how_many)
        .map_or(Some(0), |it| moved_bytes(view, it.source, it.from, it.count))
}

/// A push and a pop of the elements that were moved, since older followers lack both commands. The push is first, so
/// that a list that is also the destination never becomes empty and loses its TTL.
fn repeat(executed: &Executed<'_>) -> Option<psync::Commands> {
    let Reply::Array(moved) = executed.reply else { return Some(Vec::new()) };
    let MoveRequest { source, destination, from, to, .. } =
        MoveRequest::read(executed.args, &[]).ok()?;
    let push_at = |end| if end == End::Left { b"LPUSH" } else { b"RPUSH" };
    let pop_at = |end| if end == End::Left { b"LPOP" } else { b"RPOP" };
    let mut push = psync::command(&[push_at(to), destination]);
    push.extend(moved.iter().map(psync::text).collect::<Option<Vec<_>>>()?);
    if to == End::Left {
        push[2..].reverse();
    }
    let pop = psync::command(&[pop_at(from), source, moved.len().to_string().as_bytes()]);
    if source != destination || from != to {
        return Some(vec![push, pop]);
    }
    // At the same end the pop has to be first. An element at the other end keeps the list meanwhile.
    let other = if from == End::Left { End::Right } else { End::Left };
    let keep = psync::command(&[push_at(other), source, b""]);
    Some(vec![keep, pop, push, psync::command(&[pop_at(other), source])])
}

/// What to move.
struct MoveRequest<'a> {
    source: &'a [u8],
    destination: &'a [u8],
    from: End,
    to: End,
    count: usize,
    /// Whether to move nothing if there are fewer elements.
    exactly: bool,
    /// Whether the elements arrive one after the other, instead of all at once in the order of the source.
    one_by_one: bool,
}

impl<'a> MoveRequest<'a> {
    fn read(args: Args<'a>, how_many: &[&[u8]]) -> Result<MoveRequest<'a>, Reply<'static>> {
        let (from, to) = (End::named(args[3])?, End::named(args[4])?);
        let (count, exactly, one_by_one) = match how_many {
            [] => (1, false, false),
            [selector, count, ordering] => {
                let exactly = one_of(selector, "EXACTLY", "COUNT")?;
                let one_by_one = one_of(ordering, "OBO", "BULK")?;
                let count = usize::try_from(integer(count)?).ok().filter(|count| *count > 0);
                let count = count.ok_or(Reply::error("ERR count should be greater than 0"))?;
                (count, exactly, one_by_one)
            }
            _ => return Err(SYNTAX),
        };
        let (source, destination) = (args[1], args[2]);
        Ok(MoveRequest { source, destination, from, to, count, exactly, one_by_one })
    }

    /// Returns the moved elements in the order that they have in the destination; `None`: there are not enough.
    fn attempt(&self, txn: &mut Txn<'_>) -> Result<Option<Vec<Reply<'static>>>, Reply<'static>> {
        let Some(list) = txn.data::<List>(self.source)? else { return Ok(None) };
        let len = list.len();
        txn.data::<List>(self.destination)?;
        if self.exactly && len < self.count {
            return Ok(None);
        }
        // Each is taken, turned into a text, and returned.
        txn.budget().spend_elements(3 * self.count.min(len))?;
        let limit = node_limit(txn);
        let moved = if self.source == self.destination {
            // As one change: otherwise the list could be deleted in between, and lose its TTL.
            txn.edit(self.source, |list: &mut Edit<'_, List>| {
                let taken = self.take(list);
                self.put(list, &taken, limit);
                list.shrink(limit);
                taken
            })?
        } else {
            let taken = txn.edit(self.source, |list: &mut Edit<'_, List>| {
                let taken = self.take(list);
                list.shrink(limit);
                taken
            })?;
            if let Some(taken) = &taken {
                txn.edit_or_create(self.destination, |list| self.put(list, taken, limit))?;
            }
            taken
        };
        Ok(moved.map(|moved| moved.into_iter().map(PoppedElement::reply).collect()))
    }

    /// Removes the elements from the source, and returns them in the order for the destination.
    fn take(&self, list: &mut List) -> Vec<PoppedElement> {
        let count = self.count.min(list.len());
        let first = if self.from == End::Left { 0 } else { list.len() - count };
        let mut taken: Vec<PoppedElement> =
            list.iter_from(first).take(count).map(PoppedElement::from).collect();
        list.remove_at_end(self.from, count);
        // One by one, the outermost element arrives first, and the others are put outside of it.
        if self.one_by_one && self.from == self.to {
            taken.reverse();
        }
        taken
    }

    fn put(&self, list: &mut List, moved: &[PoppedElement], limit: NodeLimit) {
        let texts: Vec<_> = moved.iter().map(PoppedElement::to_bytes).collect();
        let values: Vec<&[u8]> = texts.iter().map(|text| &text[..]).collect();
        list.make_room(&values, limit);
        match self.to {
            End::Left => values.iter().rev().for_each(|value| list.push(End::Left, value, limit)),
            End::Right => values.iter().for_each(|value| list.push(End::Right, value, limit)),
        }
    }
}

/// Whether the argument is the first of two keywords, one of which it must be.
fn one_of(argument: &[u8], first: &str, second: &str) -> Result<bool, Reply<'static>> {
    match is(argument, first) {
        false if !is(argument, second) => Err(SYNTAX),
        is_first => Ok(is_first),
    }
}

//! Deleting entries by id: XDEL; XDELEX, which respects or removes the references of groups; and XACKDEL, which
//! acknowledges them first.

use resp::Reply;

use super::id::Id;
use super::id_list::{self, IDS};
use super::references::{Deletion, REFERENCES, References};
use super::{Stream, cost, repeat};
use crate::access::Txn;
use crate::argument::{Answer, SYNTAX, into_reply, is};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, Flags, Group, KeyAccess, Keys, Misses, Run, Spec,
    level,
};
use crate::events::{Class, Events};
use crate::psync::Repeat;

pub(super) const XDEL: Command = Command {
    spec: Spec {
        name: "xdel",
        group: Group::Stream,
        since: "5.0.0",
        complexity: "O(log(N)) for each entry, of N",
        summary: "Deletes entries of a stream.",
        arity: -3,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::FAST).and(Flags::BULK),
        args: &[Arg::key("key"), Arg::new("id", ArgKind::String).multiple()],
        access: AccessRule::All(KeyAccess::Deletes),
        events: Events::change(Class::Stream, |_| "xdel"),
        repeat: Repeat::Same,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(xdel(txn, args))),
};

fn xdel(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let Some(stream) = txn.data::<Stream>(args[1])? else { return Ok(Reply::Integer(0)) };
    let ids = id_list::parse(&args[2..])?;
    cost::spend_on_searches(txn.budget(), &stream.log, &ids)?;
    let deletions = delete(txn, args[1], References::Keep, |_| ids)?;
    let deleted = deletions.iter().filter(|deletion| **deletion == Deletion::Deleted).count();
    Ok(Reply::Integer(deleted as i64))
}

/// Deletes the entries that `choose` returns. It can change the stream before.
fn delete(
    txn: &mut Txn<'_>,
    key: &[u8],
    references: References,
    choose: impl FnOnce(&mut Stream) -> Vec<Id>,
) -> Result<Vec<Deletion>, Reply<'static>> {
    let deletions = txn.edit::<Stream, _>(key, |stream| {
        let ids = choose(stream);
        let deletions = stream.delete(&ids, references);
        if !deletions.contains(&Deletion::Deleted) {
            stream.unchanged();
        }
        deletions
    })?;
    Ok(deletions.unwrap_or_default())
}

pub(super) const XDELEX: Command = Command {
    spec: Spec {
        name: "xdelex",
        group: Group::Stream,
        since: "8.2.0",
        complexity: "O(log(N)) for each entry, of N, and for each group",
        summary: "Deletes entries of a stream; can spare those that groups still need.",
        arity: -5,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::FAST),
        args: &[Arg::key("key"), REFERENCES, IDS],
        access: AccessRule::All(KeyAccess::Deletes),
        events: Events::change(Class::Stream, |_| "xdel"),
        needs_level: level::NEEDS_REDIS_8,
        repeat: Repeat::By(|executed| {
            let Options { ids, references } = Options::read(&executed.args[2..]).ok()?;
            repeat::delete(executed, None, ids, references)
        }),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(xdelex(txn, args))),
};

fn xdelex(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let stream = txn.data::<Stream>(args[1])?;
    let Options { ids, references } = Options::read(&args[2..])?;
    let Some(stream) = stream else { return Ok(nothing_deleted(ids)) };
    let ids = id_list::parse(ids)?;
    cost::spend_on_searches(txn.budget(), &stream.log, &ids)?;
    let deletions = delete(txn, args[1], references, |_| ids)?;
    Ok(Reply::Array(deletions.into_iter().map(reply).collect()))
}

pub(super) const XACKDEL: Command = Command {
    spec: Spec {
        name: "xackdel",
        group: Group::Stream,
        since: "8.2.0",
        complexity: "O(log(N)) for each entry, of N, and for each group",
        summary: "Acknowledges entries for a group, and deletes them from the stream.",
        arity: -6,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::FAST),
        args: &[Arg::key("key"), Arg::new("group", ArgKind::String), REFERENCES, IDS],
        access: AccessRule::All(KeyAccess::UpdatesAndDeletes),
        events: Events::change(Class::Stream, |_| "xdel"),
        misses: Misses::First,
        needs_level: level::NEEDS_REDIS_8,
        repeat: Repeat::By(|executed| {
            let Options { ids, references } = Options::read(&executed.args[3..]).ok()?;
            repeat::delete(executed, Some(executed.args[2]), ids, references)
        }),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(xackdel(txn, args))),
};

fn xackdel(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let stream = txn.data::<Stream>(args[1])?;
    let stream = stream.filter(|stream| stream.groups.get(args[2]).is_some());
    let Options { ids, references } = Options::read(&args[3..])?;
    let Some(stream) = stream else { return Ok(nothing_deleted(ids)) };
    let ids = id_list::parse(ids)?;
    cost::spend_on_searches(txn.budget(), &stream.log, &ids)?;
    let mut were_pending = Vec::new();
    let deletions = delete(txn, args[1], references, |stream| {
        let acknowledged = stream.edit_group(args[2], |group, _| {
            were_pending = ids.iter().map(|id| group.acknowledge(*id)).collect();
        });
        acknowledged.expect("it was there before");
        ids.iter().zip(&were_pending).filter(|(_, was)| **was).map(|(id, _)| *id).collect()
    })?;
    let mut deletions = deletions.into_iter();
    let outcome = |was_pending: bool| match was_pending.then(|| deletions.next()).flatten() {
        None => reply(Deletion::Missing),
        // Acknowledging was enough if the entry had been deleted before.
        Some(Deletion::Missing) => reply(Deletion::Deleted),
        Some(deletion) => reply(deletion),
    };
    Ok(Reply::Array(were_pending.into_iter().map(outcome).collect()))
}

fn reply(deletion: Deletion) -> Reply<'static> {
    Reply::Integer(match deletion {
        Deletion::Missing => -1,
        Deletion::Deleted => 1,
        Deletion::Referenced => 2,
    })
}

/// The reply if there is no stream, or no group. The ids are not even parsed.
fn nothing_deleted(ids: Args<'_>) -> Reply<'static> {
    Reply::Array(ids.iter().map(|_| reply(Deletion::Missing)).collect())
}

/// The options of XDELEX and XACKDEL.
struct Options<'a> {
    ids: Args<'a>,
    references: References,
}

impl<'a> Options<'a> {
    /// Of repeated lists of ids, the last one counts.
    fn read(mut rest: Args<'a>) -> Result<Options<'a>, Reply<'static>> {
        let (mut ids, mut references) = (None, None);
        while let [option, tail @ ..] = rest {
            rest = tail;
            if is(option, "IDS") {
                ids = Some(id_list::take(&mut rest)?);
                continue;
            }
            let found = References::parse(option).filter(|_| references.is_none());
            references = Some(found.ok_or(SYNTAX)?);
        }
        Ok(Options { ids: ids.ok_or(SYNTAX)?, references: references.unwrap_or_default() })
    }
}

//! Random members: SPOP, SRANDMEMBER.

use resp::Reply;

use super::Set;
use crate::access::{Txn, View};
use crate::argument::{Answer, SYNTAX, integer, into_reply};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, Flags, Group, KeyAccess, Keys, Run, Spec,
};
use crate::events::{Class, Events};
use crate::psync::{self, Executed, Repeat};
use crate::random_sample::{self, Count};
use crate::value::StringValue;

pub(super) const SPOP: Command = Command {
    spec: Spec {
        name: "spop",
        group: Group::Set,
        since: "1.0.0",
        complexity: "O(1) without a count, otherwise O(N) for N members returned",
        summary: "Removes random members from a set and returns them.",
        arity: -2,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::FAST).and(Flags::COUNTS),
        args: &[Arg::key("key"), Arg::new("count", ArgKind::Integer).optional()],
        access: AccessRule::All(KeyAccess::Takes),
        events: Events::change(Class::Set, |_| "spop"),
        tips: &["nondeterministic_output"],
        repeat: Repeat::By(repeat_spop),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(spop(txn, args))),
};

/// SREM of the members that were popped.
fn repeat_spop(executed: &Executed<'_>) -> Option<psync::Commands> {
    match executed.reply {
        Reply::Null => Some(Vec::new()),
        Reply::Array(members) | Reply::Set(members) => {
            psync::remove("SREM", executed.args[1], members)
        }
        member => psync::remove("SREM", executed.args[1], std::slice::from_ref(member)),
    }
}

fn spop(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    match args[2..] {
        [] => spop_one(txn, args[1]),
        [count] => spop_many(txn, args[1], count),
        _ => Err(SYNTAX),
    }
}

fn spop_one(txn: &mut Txn<'_>, key: &[u8]) -> Answer<'static> {
    let Some(set) = txn.data::<Set>(key)? else { return Ok(Reply::Null) };
    let place = random_sample::random_index(txn, set.len());
    let popped = txn.edit::<Set, _>(key, |set| {
        let popped = set.at(place).reply().into_owned();
        set.remove_all_at(&[place]);
        popped
    })?;
    Ok(popped.expect("the set was found above"))
}

fn spop_many(txn: &mut Txn<'_>, key: &[u8], count: &[u8]) -> Answer<'static> {
    // Redis has the same error for arguments that are not numbers.
    let count = integer(count).ok().and_then(|count| usize::try_from(count).ok());
    let count = count.ok_or(Reply::error("ERR value is out of range, must be positive"))?;
    let Some(set) = txn.data::<Set>(key)? else { return Ok(Reply::Set(Vec::new())) };
    if count == 0 {
        return Ok(Reply::Set(Vec::new()));
    }
    // Each also has an index, and is looked up.
    txn.budget().spend_elements(2 * count.min(set.len()))?;
    if count >= set.len() {
        let all = set.iter().map(|member| member.reply().into_owned()).collect();
        txn.remove(key);
        return Ok(Reply::Set(all));
    }
    let positions = random_sample::distinct_indexes(txn, set.len(), count);
    let popped = txn.edit::<Set, _>(key, |set| {
        let popped =
            set.at_all(&positions).iter().map(|member| member.reply().into_owned()).collect();
        set.remove_all_at(&positions);
        popped
    })?;
    Ok(Reply::Set(popped.expect("the set was found above")))
}

pub(super) const SRANDMEMBER: Command = Command {
    spec: Spec {
        name: "srandmember",
        group: Group::Set,
        since: "1.0.0",
        complexity: "O(1) without a count, otherwise O(N) for N members returned",
        summary: "Returns random members of a set; with a negative count, members may repeat.",
        arity: -2,
        keys: Keys::FIRST,
        flags: Flags::READONLY,
        args: &[Arg::key("key"), Arg::new("count", ArgKind::Integer).optional()],
        tips: &["nondeterministic_output"],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(srandmember(view, args))),
};

fn srandmember<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let count = match args[2..] {
        [] => None,
        [count] => Some(Count::read(count)?),
        _ => return Err(SYNTAX),
    };
    let set = view.data::<Set>(args[1])?;
    let Some(count) = count else {
        return Ok(set.map_or(Reply::Null, |set| {
            set.at(random_sample::random_index(view, set.len())).reply()
        }));
    };
    let Some(set) = set else { return Ok(Reply::Array(Vec::new())) };
    let bytes = |member: &StringValue<'_>| (member.len(), member.len());
    let drawn = count.sample(view, set.len(), |positions| set.at_all(positions), bytes)?;
    Ok(Reply::Array(drawn.iter().map(StringValue::reply).collect()))
}

//! Reading sets: SCARD, SISMEMBER, SMISMEMBER, SMEMBERS, SSCAN.

use resp::Reply;

use super::Set;
use crate::access::View;
use crate::argument::{Answer, into_reply};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, Flags, Group, KeyAccess, Keys, Run, Spec,
};
use crate::listpack::PASSES_FREE;
use crate::members::ScanStep;
use crate::scan_options::{self, ScanOptions};
use crate::value::StringValue;

pub(super) const SCARD: Command = Command {
    spec: Spec {
        name: "scard",
        group: Group::Set,
        since: "1.0.0",
        complexity: "O(1)",
        summary: "Returns the number of members in a set.",
        arity: 2,
        keys: Keys::FIRST,
        flags: Flags::READONLY.and(Flags::FAST),
        args: &[Arg::key("key")],
        access: AccessRule::All(KeyAccess::ReadsMetadata),
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(scard(view, args))),
};

fn scard<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let set = view.data::<Set>(args[1])?;
    Ok(Reply::Integer(set.map_or(0, Set::len) as i64))
}

pub(super) const SISMEMBER: Command = Command {
    spec: Spec {
        name: "sismember",
        group: Group::Set,
        since: "1.0.0",
        complexity: "O(1)",
        summary: "Returns whether a string is a member of a set.",
        arity: 3,
        keys: Keys::FIRST,
        flags: Flags::READONLY.and(Flags::FAST),
        args: &[Arg::key("key"), Arg::new("member", ArgKind::String)],
        access: AccessRule::All(KeyAccess::ReadsMetadata),
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(sismember(view, args))),
};

fn sismember<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let set = view.data::<Set>(args[1])?;
    Ok(is_member(set, args[2]))
}

pub(super) const SMISMEMBER: Command = Command {
    spec: Spec {
        name: "smismember",
        group: Group::Set,
        since: "6.2.0",
        complexity: "O(N) for N members checked",
        summary: "Returns for each of several strings whether it is a member of a set.",
        arity: -3,
        keys: Keys::FIRST,
        flags: Flags::READONLY.and(Flags::FAST),
        args: &[Arg::key("key"), Arg::new("member", ArgKind::String).multiple()],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(smismember(view, args))),
};

fn smismember<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let set = view.data::<Set>(args[1])?;
    if let Some(set) = set.filter(|_| args.len() - 2 > PASSES_FREE) {
        set.scan_size().spend_searches(view.budget(), args.len() - 2)?;
    }
    Ok(Reply::Array(args[2..].iter().map(|member| is_member(set, member)).collect()))
}

fn is_member(set: Option<&Set>, member: &[u8]) -> Reply<'static> {
    Reply::Integer(set.is_some_and(|set| set.contains(StringValue::Bytes(member))).into())
}

pub(super) const SMEMBERS: Command = Command {
    spec: Spec {
        name: "smembers",
        group: Group::Set,
        since: "1.0.0",
        complexity: "O(N) for a set of N members",
        summary: "Returns all members of a set.",
        arity: 2,
        keys: Keys::FIRST,
        flags: Flags::READONLY.and(Flags::GATHERS),
        args: &[Arg::key("key")],
        tips: &["nondeterministic_output_order"],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(smembers(view, args))),
};

fn smembers<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let set = view.data::<Set>(args[1])?;
    let members = set.into_iter().flat_map(Set::iter).map(|member| member.reply());
    Ok(Reply::Set(view.taken.gather(set.map_or(0, Set::len), members)))
}

pub(super) const SSCAN: Command = Command {
    spec: Spec {
        name: "sscan",
        group: Group::Set,
        since: "2.8.0",
        complexity: "O(1) for each call, O(N) for a complete iteration over N members",
        summary: "Iterates over the members of a set.",
        arity: -3,
        keys: Keys::FIRST,
        flags: Flags::READONLY.and(Flags::GATHERS),
        args: scan_options::OF_ELEMENTS,
        tips: &["nondeterministic_output"],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(sscan(view, args))),
};

fn sscan<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let cursor = scan_options::cursor(args[2])?;
    let Some(set) = view.data::<Set>(args[1])? else {
        return Ok(scan_options::reply(0, Vec::new()));
    };
    let options = ScanOptions::of_elements(&args[3..])?;
    let mut found = Vec::new();
    let step = ScanStep { cursor, count: options.count_within(view), now_ms: view.now_ms() };
    let next = set.scan(step, &mut |member| {
        if options.admits(member.as_bytes(&mut itoa::Buffer::new()), view.budget()) {
            view.taken.push(&mut found, member.reply());
        }
    });
    options.answer(next, found)
}

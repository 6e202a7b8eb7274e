//! ZSCAN.

use std::borrow::Cow;

use resp::{DoubleText, Reply};

use super::Zset;
use crate::access::View;
use crate::argument::{Answer, into_reply};
use crate::command::level::redis_8_if;
use crate::command::{Arg, Args, Command, Flags, Group, Keys, Run, Spec};
use crate::members::ScanStep;
use crate::scan_options::{self, COUNT, CURSOR, KEY, MATCH, ScanOptions};
use crate::value::StringValue;

/// Valkey's option for members without their scores.
const NOSCORES: &str = "NOSCORES";

pub(super) const ZSCAN: Command = Command {
    spec: Spec {
        name: "zscan",
        group: Group::SortedSet,
        since: "2.8.0",
        complexity: "O(1) for each call, O(N) for a complete iteration over N members",
        summary: "Iterates over the members of a sorted set and their scores.",
        arity: -3,
        keys: Keys::FIRST,
        flags: Flags::READONLY.and(Flags::GATHERS),
        args: &[KEY, CURSOR, MATCH, COUNT, Arg::keyword("noscores", NOSCORES).optional()],
        needs_level: Some(|args| redis_8_if(scan_options::has_keyword(&args[3..], NOSCORES))),
        tips: &["nondeterministic_output"],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(zscan(view, args))),
};

fn zscan<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let cursor = scan_options::cursor(args[2])?;
    let Some(zset) = view.data::<Zset>(args[1])? else {
        return Ok(scan_options::reply(0, Vec::new()));
    };
    let options = ScanOptions::of_pairs(&args[3..], NOSCORES)?;
    let mut found = Vec::new();
    let digits = &mut itoa::Buffer::new();
    let step = ScanStep { cursor, count: options.count_within(view), now_ms: view.now_ms() };
    let next = zset.scan(step, &mut |member: StringValue<'v>, score| {
        if options.admits(member.as_bytes(digits), view.budget()) {
            view.taken.push(&mut found, member.reply());
            if !options.names_only {
                // ZSCAN returns scores as text even in RESP3.
                let text = DoubleText::new(score);
                view.taken.push(&mut found, Reply::Bulk(Cow::Owned(text.as_bytes().to_vec())));
            }
        }
    });
    options.answer(next, found)
}

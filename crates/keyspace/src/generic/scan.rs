//! Finding keys: KEYS, RANDOMKEY, SCAN.

use std::borrow::Cow;

use resp::Reply;

use crate::access::View;
use crate::argument::{Answer, into_reply};
use crate::command::{
    Arg, ArgKind, Args, Command, Coverage, DatabaseCommand, Flags, Group, Keys, Run, Spec,
};
use crate::glob;
use crate::room::VISIT_BYTES;
use crate::scan_options::{self, ScanOptions};
use crate::slot_ranges::{EVERY_SLOT, SlotRange};

pub(super) const KEYS: Command = Command {
    spec: Spec {
        name: "keys",
        group: Group::Generic,
        since: "1.0.0",
        complexity: "O(N) for N keys in the database",
        summary: "Returns every key that matches a pattern.",
        arity: 2,
        keys: Keys::None,
        flags: Flags::READONLY.and(Flags::DANGEROUS).and(Flags::KEYLESS_DATA).and(Flags::GATHERS),
        args: &[Arg::new("pattern", ArgKind::Pattern)],
        coverage: Coverage::Database(DatabaseCommand::Keys),
        tips: &["request_policy:all_shards", "nondeterministic_output_order"],
        ..Spec::BASE
    },
    run: Run::Read(keys),
};

fn keys<'v>(view: &'v View<'_>, args: Args<'_>) -> Reply<'v> {
    matching_keys(view, EVERY_SLOT, args[1])
}

/// The keys of some slots that match a pattern.
pub(super) fn matching_keys<'v>(
    view: &View<'_>,
    within: &[SlotRange],
    pattern: &[u8],
) -> Reply<'v> {
    if !view.taken.has_time(view.len().saturating_mul(VISIT_BYTES)) {
        return Reply::Null;
    }
    let everything = glob::is_everything(pattern);
    let (mut found, mut matched) = (Vec::new(), Ok(true));
    view.scan_within(within, 0, usize::MAX, &mut |key, _| {
        if !everything && matched.is_ok() {
            matched = glob::matches_within(pattern, key, view.budget());
        }
        if matched == Ok(true) {
            view.taken.push(&mut found, Reply::Bulk(Cow::Owned(key.to_vec())));
        }
    });
    if everything {
        view.taken.expect(found.len(), view.len());
    }
    matched.map_or_else(Reply::from, |_| Reply::Array(found))
}

pub(super) const RANDOMKEY: Command = Command {
    spec: Spec {
        name: "randomkey",
        group: Group::Generic,
        since: "1.0.0",
        complexity: "O(1)",
        summary: "Returns a random key of the database.",
        arity: 1,
        keys: Keys::None,
        flags: Flags::READONLY.and(Flags::KEYLESS_DATA).and(Flags::GATHERS),
        args: &[],
        coverage: Coverage::Database(DatabaseCommand::RandomKey),
        tips: &["request_policy:all_shards", "response_policy:special", "nondeterministic_output"],
        ..Spec::BASE
    },
    run: Run::Read(randomkey),
};

fn randomkey<'v>(view: &'v View<'_>, _: Args<'_>) -> Reply<'v> {
    view.random_key().map_or(Reply::Null, |key| Reply::Bulk(Cow::Owned(key)))
}

pub(super) const SCAN: Command = Command {
    spec: Spec {
        name: "scan",
        group: Group::Generic,
        since: "2.8.0",
        complexity: "O(1) for each call, O(N) for an iteration over N keys",
        summary: "Iterates over the keys of the database.",
        arity: -2,
        keys: Keys::None,
        flags: Flags::READONLY.and(Flags::KEYLESS_DATA).and(Flags::GATHERS),
        args: &[
            Arg::new("cursor", ArgKind::Integer),
            Arg::new("pattern", ArgKind::Pattern).after("MATCH").optional(),
            Arg::new("count", ArgKind::Integer).after("COUNT").optional(),
            Arg::new("type", ArgKind::String).after("TYPE").optional(),
        ],
        coverage: Coverage::Database(DatabaseCommand::Scan),
        tips: &["nondeterministic_output", "request_policy:special", "response_policy:special"],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(scan(view, args))),
};

fn scan<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    scan_step(view, EVERY_SLOT, &args[1..])
}

/// One step of SCAN over some slots; `args` starts with the cursor.
pub(super) fn scan_step<'v>(
    view: &'v View<'_>,
    within: &[SlotRange],
    args: Args<'_>,
) -> Answer<'v> {
    let cursor = scan_options::cursor(args[0])?;
    let options = ScanOptions::of_keys(&args[1..])?;
    let mut found = Vec::new();
    let next = view.scan_within(within, cursor, options.count_within(view), &mut |key, value| {
        if options.admits(key, view.budget()) && options.admits_kind(value.kind().name()) {
            view.taken.push(&mut found, Reply::Bulk(Cow::Owned(key.to_vec())));
        }
    });
    options.answer(next, found)
}

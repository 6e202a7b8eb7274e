//! Reading cuckoo filters: CF.EXISTS, CF.MEXISTS, CF.COUNT, CF.INFO.

use resp::Reply;

use super::{Cuckoo, NOT_FOUND};
use crate::access::View;
use crate::argument::{Answer, into_reply};
use crate::command::{Arg, ArgKind, Args, Command, Flags, Group, Run, Spec};
use crate::sketch::{ROW, info, number};

const FLAGS: Flags = Flags::READONLY.and(Flags::FAST);
const ITEM: &[Arg] = &[Arg::key("key"), Arg::new("item", ArgKind::String)];

/// The memory that Redis takes for a filter and for each layer, besides their slots.
const REDIS_FILTER_BYTES: u64 = 40;
const REDIS_LAYER_BYTES: u64 = 16;

pub(super) const CF_EXISTS: Command = Command {
    spec: Spec {
        name: "cf.exists",
        group: Group::Cuckoo,
        complexity: "O(K) for K layers",
        summary: "Returns whether an item was probably added to a cuckoo filter.",
        arity: 3,
        flags: FLAGS,
        args: ITEM,
        ..ROW
    },
    run: Run::Read(|view, args| exists(filter_of(view, args), args[2])),
};

pub(super) const CF_MEXISTS: Command = Command {
    spec: Spec {
        name: "cf.mexists",
        group: Group::Cuckoo,
        complexity: "O(K*N) for K layers and N items",
        summary: "Returns for each of several items whether it was probably added to a cuckoo filter.",
        arity: -3,
        flags: FLAGS,
        args: &[Arg::key("key"), Arg::new("item", ArgKind::String).multiple()],
        ..ROW
    },
    run: Run::Read(|view, args| {
        let filter = filter_of(view, args);
        let steps = filter.map_or(0, Cuckoo::lookup_steps) * args[2..].len() as u64;
        match view.budget().spend_work(steps) {
            Ok(()) => Reply::Array(args[2..].iter().map(|item| exists(filter, item)).collect()),
            Err(exceeded) => exceeded.into(),
        }
    }),
};

pub(super) const CF_COUNT: Command = Command {
    spec: Spec {
        name: "cf.count",
        group: Group::Cuckoo,
        complexity: "O(K) for K layers",
        summary: "Returns how often an item was probably added to a cuckoo filter.",
        arity: 3,
        flags: FLAGS,
        args: ITEM,
        ..ROW
    },
    run: Run::Read(|view, args| {
        number(filter_of(view, args).map_or(0, |filter| filter.count(args[2])))
    }),
};

/// The filter; as in Redis, a value of another type counts as a missing key here.
fn filter_of<'v>(view: &'v View<'_>, args: Args<'_>) -> Option<&'v Cuckoo> {
    view.data::<Cuckoo>(args[1]).ok().flatten()
}

fn exists(filter: Option<&Cuckoo>, item: &[u8]) -> Reply<'static> {
    Reply::Boolean(filter.is_some_and(|filter| filter.contains(item)))
}

pub(super) const CF_INFO: Command = Command {
    spec: Spec {
        name: "cf.info",
        group: Group::Cuckoo,
        complexity: "O(1)",
        summary: "Returns the size, the number of items and the options of a cuckoo filter.",
        arity: 2,
        flags: FLAGS,
        args: &[Arg::key("key")],
        ..ROW
    },
    run: Run::Read(|view, args| into_reply(describe(view, args))),
};

fn describe<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let filter = view.data::<Cuckoo>(args[1])?.ok_or(NOT_FOUND)?;
    let (parts, layers) = (filter.parts(), filter.layers().len() as u64);
    let bytes = REDIS_FILTER_BYTES + REDIS_LAYER_BYTES * layers + filter.bytes();
    Ok(info([
        ("Size", number(bytes)),
        ("Number of buckets", number(parts.buckets)),
        ("Number of filters", number(layers)),
        ("Number of items inserted", number(parts.len)),
        ("Number of items deleted", number(parts.deleted)),
        ("Bucket size", number(parts.bucket_size.into())),
        ("Expansion rate", number(parts.expansion.into())),
        ("Max iterations", number(parts.iterations_max.into())),
    ]))
}

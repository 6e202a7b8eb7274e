//! Reading Bloom filters: BF.EXISTS, BF.MEXISTS, BF.CARD, BF.INFO.

use resp::Reply;

use super::Bloom;
use super::filter::probe_steps;
use crate::access::View;
use crate::argument::{Answer, into_reply, is, wrong_count};
use crate::command::{Arg, ArgKind, Args, Command, Flags, Group, Run, Spec};
use crate::sketch::{ROW, number};

const FLAGS: Flags = Flags::READONLY.and(Flags::FAST);

/// The memory that Redis takes for a filter and for each layer, besides their bits.
const REDIS_FILTER_BYTES: u64 = 32;
const REDIS_LAYER_BYTES: u64 = 64;

pub(super) const BF_EXISTS: Command = Command {
    spec: Spec {
        name: "bf.exists",
        group: Group::Bloom,
        complexity: "O(K) for K hash functions in all layers",
        summary: "Returns whether an item was probably added to a Bloom filter.",
        arity: 3,
        flags: FLAGS,
        args: &[Arg::key("key"), Arg::new("item", ArgKind::String)],
        ..ROW
    },
    run: Run::Read(|view, args| into_reply(exists(view, filter_of(view, args), args[2]))),
};

pub(super) const BF_MEXISTS: Command = Command {
    spec: Spec {
        name: "bf.mexists",
        group: Group::Bloom,
        complexity: "O(K*N) for K hash functions in all layers and N items",
        summary: "Returns for each of several items whether it was probably added to a Bloom filter.",
        arity: -3,
        flags: FLAGS,
        args: &[Arg::key("key"), Arg::new("item", ArgKind::String).multiple()],
        ..ROW
    },
    run: Run::Read(|view, args| {
        let filter = filter_of(view, args);
        let replies = args[2..].iter().map(|item| exists(view, filter, item));
        into_reply(replies.collect::<Result<_, _>>().map(Reply::Array))
    }),
};

/// The filter; as in Redis, a value of another type counts as a missing key here.
fn filter_of<'v>(view: &'v View<'_>, args: Args<'_>) -> Option<&'v Bloom> {
    view.data::<Bloom>(args[1]).ok().flatten()
}

fn exists(view: &View<'_>, filter: Option<&Bloom>, item: &[u8]) -> Answer<'static> {
    let mut probes = 0;
    let exists = filter.is_some_and(|filter| filter.contains(item, &mut probes));
    view.budget().spend_work(probe_steps(probes))?;
    Ok(Reply::Boolean(exists))
}

pub(super) const BF_CARD: Command = Command {
    spec: Spec {
        name: "bf.card",
        group: Group::Bloom,
        complexity: "O(1)",
        summary: "Returns the number of items that were added to a Bloom filter.",
        arity: 2,
        flags: FLAGS,
        args: &[Arg::key("key")],
        ..ROW
    },
    run: Run::Read(|view, args| {
        into_reply(
            view.data::<Bloom>(args[1])
                .map_err(Reply::from)
                .map(|filter| number(filter.map_or(0, Bloom::len))),
        )
    }),
};

pub(super) const BF_INFO: Command = Command {
    spec: Spec {
        name: "bf.info",
        group: Group::Bloom,
        complexity: "O(1)",
        summary: "Returns the capacity, size and number of items of a Bloom filter.",
        arity: -2,
        flags: FLAGS,
        args: &[Arg::key("key"), Arg::new("field", ArgKind::OneOf(FIELDS)).optional()],
        ..ROW
    },
    run: Run::Read(|view, args| into_reply(info(view, args))),
};

const FIELDS: &[Arg] = &[
    Arg::keyword("capacity", "CAPACITY"),
    Arg::keyword("size", "SIZE"),
    Arg::keyword("filters", "FILTERS"),
    Arg::keyword("items", "ITEMS"),
    Arg::keyword("expansion", "EXPANSION"),
];

fn info<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    if args.len() > 3 {
        return Err(wrong_count("bf.info"));
    }
    let filter = view.data::<Bloom>(args[1])?.ok_or(Reply::error("ERR not found"))?;
    let layers = filter.layers();
    let capacity =
        layers.iter().fold(0_u64, |sum, layer| sum.saturating_add(layer.size().capacity));
    let count = layers.len() as u64;
    let bytes = REDIS_FILTER_BYTES + REDIS_LAYER_BYTES * count + filter.bytes();
    let expansion = filter.expansion().map_or(Reply::Null, |expansion| number(expansion.into()));
    let fields = [
        ("CAPACITY", "Capacity", number(capacity)),
        ("SIZE", "Size", number(bytes)),
        ("FILTERS", "Number of filters", number(count)),
        ("ITEMS", "Number of items inserted", number(filter.len())),
        ("EXPANSION", "Expansion rate", expansion),
    ];
    let named = |(_, name, value): (_, &'static str, _)| (Reply::Status(name.into()), value);
    let Some(wanted) = args.get(2) else {
        return Ok(Reply::Map(fields.into_iter().map(named).collect()));
    };
    let field = fields.into_iter().find(|(option, ..)| is(wanted, option));
    let field = field.ok_or(Reply::error("Invalid information value"))?;
    Ok(Reply::ValueMap(vec![named(field)]))
}

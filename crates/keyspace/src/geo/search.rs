//! Searches for members near a point: GEOSEARCH and GEOSEARCHSTORE, and the older GEORADIUS and
//! GEORADIUSBYMEMBER, each with a read-only variant.

use resp::Reply;

use super::argument::{LATITUDE, LONGITUDE, UNIT, distance_reply, point_reply};
use super::cell::Point;
use super::options::{Options, SearchCommand};
use super::partial_sort::partial_sort;
use super::shape::Shape;
use crate::access::{Txn, View};
use crate::argument::{Answer, into_reply};
use crate::budget::{Budget, BudgetExceeded};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, DataCopy, Flags, Group, KeyAccess, Keys, Misses, Run,
    Spec,
};
use crate::events::{Class, Destination, Events};
use crate::value::StringValue;
use crate::zset::{ScoreRange, Zset, build, store};

const COMPLEXITY: &str = "O(N+M*log(M)) for N members in the cells around the shape and M within";

const FROM: Arg = Arg::new(
    "from",
    ArgKind::OneOf(&[
        Arg::new("member", ArgKind::String).after("FROMMEMBER"),
        Arg::new("longitude_latitude", ArgKind::Block(&[LONGITUDE, LATITUDE])).after("FROMLONLAT"),
    ]),
);
const BY: Arg = Arg::new(
    "by",
    ArgKind::OneOf(&[
        Arg::new(
            "circle",
            ArgKind::Block(&[Arg::new("radius", ArgKind::Double).after("BYRADIUS"), UNIT]),
        ),
        Arg::new(
            "box",
            ArgKind::Block(&[
                Arg::new("width", ArgKind::Double).after("BYBOX"),
                Arg::new("height", ArgKind::Double),
                UNIT,
            ]),
        ),
    ]),
);
const ORDER: Arg =
    Arg::new("order", ArgKind::OneOf(&[Arg::keyword("asc", "ASC"), Arg::keyword("desc", "DESC")]))
        .optional();
const COUNT: Arg = Arg::new(
    "count",
    ArgKind::Block(&[
        Arg::new("count", ArgKind::Integer).after("COUNT"),
        Arg::keyword("any", "ANY").optional(),
    ]),
)
.optional();
const RADIUS: Arg = Arg::new("radius", ArgKind::Double);
const MEMBER: Arg = Arg::new("member", ArgKind::String);
const WITHCOORD: Arg = Arg::keyword("withcoord", "WITHCOORD").optional();
const WITHDIST: Arg = Arg::keyword("withdist", "WITHDIST").optional();
const WITHHASH: Arg = Arg::keyword("withhash", "WITHHASH").optional();
const STORE: Arg = Arg::new(
    "store",
    ArgKind::OneOf(&[Arg::key("key").after("STORE"), Arg::key("key").after("STOREDIST")]),
)
.optional();

const STORES: Flags = Flags::WRITE.and(Flags::DENYOOM).and(Flags::EXPANDS);

pub(super) const GEOSEARCH: Command = Command {
    spec: Spec {
        name: "geosearch",
        group: Group::Geo,
        since: "6.2.0",
        complexity: COMPLEXITY,
        summary: "Returns the members within a circle or a box.",
        arity: -7,
        keys: Keys::FIRST,
        flags: Flags::READONLY,
        args: &[Arg::key("key"), FROM, BY, ORDER, COUNT, WITHCOORD, WITHDIST, WITHHASH],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(answer(view, args, SearchCommand::Search))),
};

pub(super) const GEOSEARCHSTORE: Command = Command {
    spec: Spec {
        name: "geosearchstore",
        group: Group::Geo,
        since: "6.2.0",
        complexity: COMPLEXITY,
        summary: "Stores the members within a circle or a box at a key.",
        arity: -8,
        keys: Keys::FIRST_TWO,
        flags: STORES,
        args: &[
            Arg::key("destination"),
            Arg::key("source"),
            FROM,
            BY,
            ORDER,
            COUNT,
            Arg::keyword("storedist", "STOREDIST").optional(),
        ],
        access: AccessRule::Each(&[KeyAccess::Overwrites, KeyAccess::Reads]),
        events: Events::store(Class::SortedSet, "geosearchstore", Destination::FirstKey),
        misses: Misses::AfterFirst,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(answer_or_store(txn, args, SearchCommand::SearchStore))),
};

pub(super) const GEORADIUS: Command = Command {
    spec: Spec {
        name: "georadius",
        group: Group::Geo,
        since: "3.2.0",
        complexity: COMPLEXITY,
        summary: "Returns or stores the members within a circle around a point.",
        arity: -6,
        keys: Keys::FirstAndBehind { keywords: &["STORE", "STOREDIST"], from: 6 },
        flags: STORES.and(Flags::MOVABLE_KEYS),
        args: &[
            Arg::key("key"),
            LONGITUDE,
            LATITUDE,
            RADIUS,
            UNIT,
            WITHCOORD,
            WITHDIST,
            WITHHASH,
            COUNT,
            ORDER,
            STORE,
        ],
        access: AccessRule::Each(&[KeyAccess::Reads, KeyAccess::Overwrites]),
        events: Events::store(Class::SortedSet, "georadiusstore", Destination::LastKey),
        misses: Misses::First,
        copy: Some(DataCopy::of(|view, args| view.bytes_like(b"georadius_ro", &args[1..], &[]))),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(answer_or_store(txn, args, SearchCommand::Radius))),
};

pub(super) const GEORADIUS_RO: Command = Command {
    spec: Spec {
        name: "georadius_ro",
        group: Group::Geo,
        since: "3.2.10",
        complexity: COMPLEXITY,
        summary: "Returns the members within a circle around a point.",
        arity: -6,
        keys: Keys::FIRST,
        flags: Flags::READONLY,
        args: &[
            Arg::key("key"),
            LONGITUDE,
            LATITUDE,
            RADIUS,
            UNIT,
            WITHCOORD,
            WITHDIST,
            WITHHASH,
            COUNT,
            ORDER,
        ],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(answer(view, args, SearchCommand::RadiusRead))),
};

pub(super) const GEORADIUSBYMEMBER: Command = Command {
    spec: Spec {
        name: "georadiusbymember",
        group: Group::Geo,
        since: "3.2.0",
        complexity: COMPLEXITY,
        summary: "Returns or stores the members within a circle around one of them.",
        arity: -5,
        keys: Keys::FirstAndBehind { keywords: &["STORE", "STOREDIST"], from: 5 },
        flags: STORES.and(Flags::MOVABLE_KEYS),
        args: &[
            Arg::key("key"),
            MEMBER,
            RADIUS,
            UNIT,
            WITHCOORD,
            WITHDIST,
            WITHHASH,
            COUNT,
            ORDER,
            STORE,
        ],
        access: AccessRule::Each(&[KeyAccess::Reads, KeyAccess::Overwrites]),
        events: Events::store(Class::SortedSet, "georadiusstore", Destination::LastKey),
        misses: Misses::First,
        copy: Some(DataCopy::of(|view, args| {
            view.bytes_like(b"georadiusbymember_ro", &args[1..], &[])
        })),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| {
        into_reply(answer_or_store(txn, args, SearchCommand::RadiusByMember))
    }),
};

pub(super) const GEORADIUSBYMEMBER_RO: Command = Command {
    spec: Spec {
        name: "georadiusbymember_ro",
        group: Group::Geo,
        since: "3.2.10",
        complexity: COMPLEXITY,
        summary: "Returns the members within a circle around one of them.",
        arity: -5,
        keys: Keys::FIRST,
        flags: Flags::READONLY,
        args: &[Arg::key("key"), MEMBER, RADIUS, UNIT, WITHCOORD, WITHDIST, WITHHASH, COUNT, ORDER],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(answer(view, args, SearchCommand::RadiusByMemberRead))),
};

fn answer_or_store(txn: &mut Txn<'_>, args: Args<'_>, command: SearchCommand) -> Answer<'static> {
    let zset = txn.data::<Zset>(args[command.source()])?;
    let options = Options::read(args, command, zset)?;
    let Some(key) = options.store else {
        return Ok(found_reply(txn.budget(), zset, &options)?.into_owned());
    };
    let unit = options.shape.map_or(1.0, |shape| shape.unit);
    let mut pairs: Vec<(StringValue<'_>, f64)> = find(txn.budget(), zset, &options)?
        .into_iter()
        .map(|found| {
            let score = if options.store_distance { found.distance / unit } else { found.score };
            (found.member, score)
        })
        .collect();
    pairs.sort_by(|(left, left_score), (right, right_score)| {
        // Adding 0 turns -0 into 0, so that both are equal.
        (left_score + 0.0)
            .total_cmp(&(right_score + 0.0))
            .then_with(|| left.to_bytes().cmp(&right.to_bytes()))
    });
    let result = build(txn, &pairs)?;
    Ok(store(txn, key, result))
}

fn answer<'v>(view: &'v View<'_>, args: Args<'_>, command: SearchCommand) -> Answer<'v> {
    let zset = view.data::<Zset>(args[command.source()])?;
    let options = Options::read(args, command, zset)?;
    found_reply(view.budget(), zset, &options)
}

fn found_reply<'v>(budget: &Budget, zset: Option<&'v Zset>, options: &Options<'_>) -> Answer<'v> {
    let found = find(budget, zset, options)?;
    let Options { with_distance, with_hash, with_point, .. } = *options;
    let details = [with_distance, with_hash, with_point].into_iter().filter(|it| *it).count();
    let nested = if details > 0 { 1 + details + 2 * usize::from(with_point) } else { 0 };
    budget.spend_elements(found.len() * (1 + nested))?;
    let unit = options.shape.map_or(1.0, |shape| shape.unit);
    let reply = |found: Found<'v>| {
        let member = found.member.reply();
        if details == 0 {
            return member;
        }
        let mut parts = Vec::with_capacity(1 + details);
        parts.push(member);
        if options.with_distance {
            parts.push(distance_reply(found.distance / unit));
        }
        if options.with_hash {
            parts.push(Reply::Integer(found.score as i64));
        }
        if options.with_point {
            parts.push(point_reply(found.point));
        }
        Reply::Array(parts)
    };
    Ok(Reply::Array(found.into_iter().map(reply).collect()))
}

/// A member within the shape.
struct Found<'v> {
    member: StringValue<'v>,
    score: f64,
    point: Point,
    /// From the shape's center, in meters.
    distance: f64,
}

/// The members that the options select, in order.
fn find<'v>(
    budget: &Budget,
    zset: Option<&'v Zset>,
    options: &Options<'_>,
) -> Result<Vec<Found<'v>>, BudgetExceeded> {
    let (Some(zset), Some(shape)) = (zset, &options.shape) else { return Ok(Vec::new()) };
    let enough = if options.any { options.count } else { usize::MAX };
    let mut found = within(budget, zset, shape, enough)?;
    if let Some(ascending) = options.ascending {
        partial_sort(&mut found, options.count, |left, right| {
            let order = left.distance.total_cmp(&right.distance);
            if ascending { order } else { order.reverse() }
        });
    }
    found.truncate(options.count);
    Ok(found)
}

/// The members within a shape, in the order in which they are found; at most `enough`.
fn within<'v>(
    budget: &Budget,
    zset: &'v Zset,
    shape: &Shape,
    enough: usize,
) -> Result<Vec<Found<'v>>, BudgetExceeded> {
    let mut found = Vec::new();
    for cell in shape.cells() {
        if found.len() >= enough {
            break;
        }
        let (min, max) = cell.scores();
        let ranks = zset.within_scores(&ScoreRange::half_open(min, max));
        let near = zset.pairs(ranks, false).filter_map(|(member, score)| {
            let point = Point::of_score(score);
            let distance = shape.distance_within(point)?;
            Some(Found { member, score, point, distance })
        });
        for member in near.take(enough - found.len()) {
            budget.spend_elements(1)?;
            found.push(member);
        }
    }
    Ok(found)
}

//! Estimates: TDIGEST.QUANTILE, TDIGEST.CDF, TDIGEST.RANK, TDIGEST.BYRANK and so on; TDIGEST.INFO.

use resp::Reply;

use super::{NO_KEY, Tdigest, estimate};
use crate::access::View;
use crate::argument::{Answer, into_reply};
use crate::command::{Arg, ArgKind, Args, Command, Flags, Group, Run, Spec};
use crate::number::{parse_double, parse_i64};
use crate::sketch::{ITEM_STEPS_FREE, ROW, info, number};

/// The bytes that Redis takes for a centroid, and for the digest itself.
const REDIS_CENTROID_BYTES: u64 = 16;
const REDIS_DIGEST_BYTES: u64 = 8;

/// The rank of a value in an empty digest.
const RANK_IN_EMPTY: i64 = -2;

/// The rows of commands that return an estimate for each argument.
const fn estimates(name: &'static str, summary: &'static str, args: &'static [Arg]) -> Spec {
    Spec {
        name,
        group: Group::Tdigest,
        complexity: "O(N*log(N)) for N centroids, and O(N) for each further argument",
        summary,
        arity: -3,
        flags: Flags::READONLY,
        args,
        ..ROW
    }
}

const VALUES: &[Arg] = &[Arg::key("key"), Arg::new("value", ArgKind::Double).multiple()];
const RANKS: &[Arg] = &[Arg::key("key"), Arg::new("rank", ArgKind::Integer).multiple()];

pub(super) const TDIGEST_QUANTILE: Command = Command {
    spec: estimates(
        "tdigest.quantile",
        "Returns for each fraction the value below which that part of the observations is.",
        &[Arg::key("key"), Arg::new("quantile", ArgKind::Double).multiple()],
    ),
    run: Run::Read(|view, args| {
        into_reply(each(view, args, quantile, |digest, share| {
            Reply::Double(estimate::quantile(digest, share))
        }))
    }),
};

fn quantile(arg: &[u8]) -> Result<f64, Reply<'static>> {
    let share = parse_double(arg).ok_or(Reply::error("ERR T-Digest: error parsing quantile"))?;
    let is_valid = (0.0..=1.0).contains(&share);
    is_valid.then_some(share).ok_or(Reply::error("ERR T-Digest: quantile should be in [0,1]"))
}

pub(super) const TDIGEST_CDF: Command = Command {
    spec: estimates(
        "tdigest.cdf",
        "Returns for each value the fraction of the observations that are below it.",
        VALUES,
    ),
    run: Run::Read(|view, args| {
        let parse =
            |arg: &[u8]| parse_double(arg).ok_or(Reply::error("ERR T-Digest: error parsing cdf"));
        into_reply(each(view, args, parse, |digest, value| {
            Reply::Double(estimate::cdf(digest, value))
        }))
    }),
};

pub(super) const TDIGEST_RANK: Command = Command {
    spec: estimates(
        "tdigest.rank",
        "Returns for each value the number of observations that are below it.",
        VALUES,
    ),
    run: Run::Read(|view, args| into_reply(ranks(view, args, false))),
};

pub(super) const TDIGEST_REVRANK: Command = Command {
    spec: estimates(
        "tdigest.revrank",
        "Returns for each value the number of observations that are above it.",
        VALUES,
    ),
    run: Run::Read(|view, args| into_reply(ranks(view, args, true))),
};

fn ranks<'v>(view: &'v View<'_>, args: Args<'_>, reversed: bool) -> Answer<'v> {
    let parse =
        |arg: &[u8]| parse_double(arg).ok_or(Reply::error("ERR T-Digest: error parsing value"));
    each(view, args, parse, |digest, value| Reply::Integer(rank(digest, value, reversed)))
}

/// The number of observations below a value or, if reversed, above it; -1 before the first one. Half of those that
/// equal it are counted.
fn rank(digest: &Tdigest, value: f64, reversed: bool) -> i64 {
    let total = digest.weight();
    if total == 0.0 {
        return RANK_IN_EMPTY;
    }
    let (is_before, is_after) = (value < digest.min(), value > digest.max());
    if is_before || is_after {
        return if is_before == reversed { total as i64 } else { -1 };
    }
    let below = estimate::cdf(digest, value) * total;
    if below.is_nan() {
        // As in Redis, where there is no estimate.
        return i64::MIN;
    }
    // A half is rounded down in both directions.
    let rank = if reversed { total - (below + 0.5).floor() } else { (below - 0.5).ceil() };
    rank as i64
}

pub(super) const TDIGEST_BYRANK: Command = Command {
    spec: estimates(
        "tdigest.byrank",
        "Returns for each rank the value of the observation with that rank, the smallest having 0.",
        RANKS,
    ),
    run: Run::Read(|view, args| into_reply(by_ranks(view, args, false))),
};

pub(super) const TDIGEST_BYREVRANK: Command = Command {
    spec: estimates(
        "tdigest.byrevrank",
        "Returns for each rank the value of the observation with that rank, the largest having 0.",
        RANKS,
    ),
    run: Run::Read(|view, args| into_reply(by_ranks(view, args, true))),
};

fn by_ranks<'v>(view: &'v View<'_>, args: Args<'_>, reversed: bool) -> Answer<'v> {
    let parse = |arg: &[u8]| {
        let rank = parse_i64(arg).ok_or(Reply::error("ERR T-Digest: error parsing rank"))?;
        u64::try_from(rank).map_err(|_| Reply::error("ERR T-Digest: rank needs to be non negative"))
    };
    each(view, args, parse, |digest, rank| Reply::Double(by_rank(digest, rank as f64, reversed)))
}

fn by_rank(digest: &Tdigest, rank: f64, reversed: bool) -> f64 {
    let total = digest.weight();
    if total == 0.0 {
        return f64::NAN;
    }
    let (first, behind) = match reversed {
        false => (digest.min(), f64::INFINITY),
        true => (digest.max(), f64::NEG_INFINITY),
    };
    if rank == 0.0 {
        return first;
    }
    if rank >= total {
        return behind;
    }
    estimate::quantile(digest, if reversed { total - rank - 1.0 } else { rank } / total)
}

/// Replies with an estimate for each argument. All of them are parsed first.
fn each<'v, T>(
    view: &'v View<'_>,
    args: Args<'_>,
    parse: impl Fn(&[u8]) -> Result<T, Reply<'static>>,
    estimate: impl Fn(&Tdigest, T) -> Reply<'static>,
) -> Answer<'v> {
    let digest = view.data::<Tdigest>(args[1])?.ok_or(NO_KEY)?;
    let wanted: Vec<T> = args[2..].iter().map(|arg| parse(arg)).collect::<Result<_, _>>()?;
    let digest = digest.to_merged();
    // Each estimate adds up the centroids before its place.
    let steps = (digest.merged().len() as u64 / 2).saturating_sub(ITEM_STEPS_FREE);
    view.budget().spend_work(steps * (wanted.len() as u64 - 1))?;
    Ok(Reply::Array(wanted.into_iter().map(|wanted| estimate(&digest, wanted)).collect()))
}

pub(super) const TDIGEST_TRIMMED_MEAN: Command = Command {
    spec: Spec {
        arity: 4,
        ..estimates(
            "tdigest.trimmed_mean",
            "Returns the mean of the observations between two quantiles.",
            &[
                Arg::key("key"),
                Arg::new("low_cut_quantile", ArgKind::Double),
                Arg::new("high_cut_quantile", ArgKind::Double),
            ],
        )
    },
    run: Run::Read(|view, args| into_reply(trimmed_mean(view, args))),
};

fn trimmed_mean<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let digest = view.data::<Tdigest>(args[1])?.ok_or(NO_KEY)?;
    let low = parse_double(args[2])
        .ok_or(Reply::error("ERR T-Digest: error parsing low_cut_percentile"))?;
    let high = parse_double(args[3])
        .ok_or(Reply::error("ERR T-Digest: error parsing high_cut_percentile"))?;
    if ![low, high].iter().all(|cut| (0.0..=1.0).contains(cut)) {
        return Err(Reply::error(
            "ERR T-Digest: low_cut_percentile and high_cut_percentile should be in [0,1]",
        ));
    }
    if low >= high {
        return Err(Reply::error(
            "ERR T-Digest: low_cut_percentile should be lower than high_cut_percentile",
        ));
    }
    Ok(Reply::Double(estimate::trimmed_mean(&digest.to_merged(), low, high)))
}

const KEY: &[Arg] = &[Arg::key("key")];

/// The rows of commands without further arguments.
const fn description(name: &'static str, summary: &'static str) -> Spec {
    Spec {
        name,
        group: Group::Tdigest,
        complexity: "O(1)",
        summary,
        arity: 2,
        flags: Flags::READONLY,
        args: KEY,
        ..ROW
    }
}

pub(super) const TDIGEST_MIN: Command = Command {
    spec: description("tdigest.min", "Returns the smallest observation of a t-digest."),
    run: Run::Read(|view, args| into_reply(extreme(view, args, Tdigest::min))),
};

pub(super) const TDIGEST_MAX: Command = Command {
    spec: description("tdigest.max", "Returns the largest observation of a t-digest."),
    run: Run::Read(|view, args| into_reply(extreme(view, args, Tdigest::max))),
};

fn extreme<'v>(view: &'v View<'_>, args: Args<'_>, of: fn(&Tdigest) -> f64) -> Answer<'v> {
    let digest = view.data::<Tdigest>(args[1])?.ok_or(NO_KEY)?;
    Ok(Reply::Double(if digest.weight() > 0.0 { of(digest) } else { f64::NAN }))
}

pub(super) const TDIGEST_INFO: Command = Command {
    spec: description("tdigest.info", "Returns the compression and the contents of a t-digest."),
    run: Run::Read(|view, args| into_reply(describe(view, args))),
};

fn describe<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let digest = view.data::<Tdigest>(args[1])?.ok_or(NO_KEY)?;
    let merged = digest.merged().len();
    let bytes = REDIS_DIGEST_BYTES + REDIS_CENTROID_BYTES * digest.capacity();
    Ok(info([
        ("Compression", number(digest.compression())),
        ("Capacity", number(digest.capacity())),
        ("Merged nodes", number(merged as u64)),
        ("Unmerged nodes", number(digest.unmerged().len() as u64)),
        ("Merged weight", number(digest.merged_weight() as u64)),
        ("Unmerged weight", number(digest.unmerged_weight() as u64)),
        ("Observations", number(digest.weight() as u64)),
        ("Total compressions", number(digest.compressions())),
        ("Memory usage", number(bytes)),
    ]))
}

//! CMS.INITBYDIM, CMS.INITBYPROB.

use resp::Reply;

use super::CountMin;
use crate::access::Txn;
use crate::argument::{Answer, into_reply};
use crate::command::{Arg, ArgKind, Args, Command, Group, Run, Spec};
use crate::number::{ln, parse_double, parse_i64};
use crate::psync::Repeat;
use crate::sketch::{EXPANDING, ROW, SKETCH_BYTES_MAX};

const WIDTH: Reply<'static> = Reply::error("CMS: invalid width");
const DEPTH: Reply<'static> = Reply::error("CMS: invalid depth");
const ERROR: Reply<'static> = Reply::error("CMS: invalid overestimation value");
const PROBABILITY: Reply<'static> = Reply::error("CMS: invalid prob value");

pub(super) const CMS_INITBYDIM: Command = Command {
    spec: Spec {
        name: "cms.initbydim",
        group: Group::CountMin,
        complexity: "O(N) for N counters",
        summary: "Creates a count-min sketch with a number of counters per row and a number of rows.",
        arity: 4,
        flags: EXPANDING,
        args: &[
            Arg::key("key"),
            Arg::new("width", ArgKind::Integer),
            Arg::new("depth", ArgKind::Integer),
        ],
        repeat: Repeat::Same,
        ..ROW
    },
    run: Run::Write(|txn, args| {
        into_reply(create(txn, args, || {
            let dimension =
                |arg: &[u8]| parse_i64(arg).and_then(|number| u64::try_from(number).ok());
            let width = dimension(args[2]).filter(|width| *width > 0).ok_or(WIDTH)?;
            Ok((width, dimension(args[3]).filter(|depth| *depth > 0).ok_or(DEPTH)?))
        }))
    }),
};

pub(super) const CMS_INITBYPROB: Command = Command {
    spec: Spec {
        name: "cms.initbyprob",
        group: Group::CountMin,
        complexity: "O(N) for N counters",
        summary: "Creates a count-min sketch for a maximal error and the probability to exceed it.",
        arity: 4,
        flags: EXPANDING,
        args: &[
            Arg::key("key"),
            Arg::new("error", ArgKind::Double),
            Arg::new("probability", ArgKind::Double),
        ],
        repeat: Repeat::Same,
        ..ROW
    },
    run: Run::Write(|txn, args| {
        into_reply(create(txn, args, || {
            let fraction = |arg: &[u8]| parse_double(arg).filter(|part| *part > 0.0 && *part < 1.0);
            let error = fraction(args[2]).ok_or(ERROR)?;
            Ok(((2.0 / error).ceil() as u64, depth(fraction(args[3]).ok_or(PROBABILITY)?)))
        }))
    }),
};

/// The least number of rows with which all counters of an item are too high with at most this probability. Redis
/// computes it in single precision: just above a power of two, that saves a row.
fn depth(probability: f64) -> u64 {
    let exact = ln(f64::from(probability as f32)) / ln(0.5);
    (exact as f32).ceil() as u64
}

fn create(
    txn: &mut Txn<'_>,
    args: Args<'_>,
    dimensions: impl FnOnce() -> Result<(u64, u64), Reply<'static>>,
) -> Answer<'static> {
    if txn.contains(args[1]) {
        return Err(Reply::error("CMS: key already exists"));
    }
    let (width, depth) = dimensions()?;
    let counters = width.checked_mul(depth).filter(|counters| *counters > 0);
    let counters = counters.ok_or(Reply::error("CMS: invalid init arguments"))?;
    if counters > SKETCH_BYTES_MAX / size_of::<u32>() as u64 {
        return Err(Reply::error("CMS: Insufficient memory to create the key"));
    }
    txn.put_sketch(args[1], CountMin::new(width, depth))?;
    Ok(Reply::OK)
}

//! BF.RESERVE.

use resp::Reply;

use super::Bloom;
use super::filter::{CANNOT_CREATE, EXPANSION_DEFAULT, Options};
use crate::access::Txn;
use crate::argument::{Answer, into_reply, is, wrong_count};
use crate::command::{Arg, ArgKind, Args, Command, Group, Run, Spec};
use crate::number::{parse_double, parse_i64};
use crate::psync::Repeat;
use crate::sketch::{EXPANDING, ROW};

/// Redis ignores unknown options, but not more arguments than it has options.
const ARGS_MAX: usize = 7;

pub(super) const BF_RESERVE: Command = Command {
    spec: Spec {
        name: "bf.reserve",
        group: Group::Bloom,
        complexity: "O(1)",
        summary: "Creates an empty Bloom filter for a number of items and a rate of false positives.",
        arity: -4,
        flags: EXPANDING,
        args: &[
            Arg::key("key"),
            Arg::new("error_rate", ArgKind::Double),
            Arg::new("capacity", ArgKind::Integer),
            Arg::new("expansion", ArgKind::Integer).after("EXPANSION").optional(),
            Arg::keyword("nonscaling", "NONSCALING").optional(),
        ],
        repeat: Repeat::Same,
        ..ROW
    },
    run: Run::Write(|txn, args| into_reply(reserve(txn, args))),
};

fn reserve(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    if args.len() > ARGS_MAX {
        return Err(wrong_count("bf.reserve"));
    }
    let options = options(args)?;
    if txn.data::<Bloom>(args[1])?.is_some() {
        return Err(Reply::error("ERR item exists"));
    }
    txn.put_sketch(args[1], Bloom::new(&options).ok_or(CANNOT_CREATE)?)?;
    Ok(Reply::OK)
}

fn options(args: Args<'_>) -> Result<Options, Reply<'static>> {
    let error_rate = parse_double(args[2]).ok_or(Reply::error("ERR bad error rate"))?;
    if error_rate <= 0.0 || error_rate >= 1.0 {
        return Err(Reply::error("ERR (0 < error rate range < 1) "));
    }
    let capacity = parse_i64(args[3]).ok_or(Reply::error("ERR bad capacity"))?;
    if capacity <= 0 {
        return Err(Reply::error("ERR (capacity should be larger than 0)"));
    }
    let expansion = expansion(&args[4..])?;
    Ok(Options { capacity: capacity as u64, error_rate, expansion })
}

fn expansion(options: &[&[u8]]) -> Result<Option<u32>, Reply<'static>> {
    let scales = !options.iter().any(|option| is(option, "NONSCALING"));
    let Some(at) = options.iter().position(|option| is(option, "EXPANSION")) else {
        return Ok(scales.then_some(EXPANSION_DEFAULT));
    };
    let expansion = options.get(at + 1).ok_or(Reply::error("ERR no expansion"))?;
    if !scales {
        return Err(Reply::error("Nonscaling filters cannot expand"));
    }
    match parse_i64(expansion).ok_or(Reply::error("ERR bad expansion"))? {
        ..=0 => Err(Reply::error("ERR expansion should be greater or equal to 1")),
        expansion => Ok(Some(u32::try_from(expansion).unwrap_or(u32::MAX))),
    }
}

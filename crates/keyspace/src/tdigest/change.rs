//! TDIGEST.CREATE, TDIGEST.ADD, TDIGEST.RESET.

use resp::Reply;

use super::digest::COMPRESSION_DEFAULT;
use super::{Centroid, NO_KEY, Tdigest};
use crate::access::Txn;
use crate::argument::{Answer, into_reply, is, wrong_count};
use crate::command::{Arg, ArgKind, Args, Command, Flags, Group, Run, Spec};
use crate::number::{parse_double, parse_i64};
use crate::psync::Repeat;
use crate::sketch::ROW;
use crate::value::Ttl;

const FLAGS: Flags = Flags::WRITE.and(Flags::DENYOOM);

pub(super) const WRONG_KEYWORD: Reply<'static> = Reply::error("ERR T-Digest: wrong keyword");
pub(super) const TOO_LARGE: Reply<'static> = Reply::error("ERR T-Digest: allocation failed");

pub(super) const TDIGEST_CREATE: Command = Command {
    spec: Spec {
        name: "tdigest.create",
        group: Group::Tdigest,
        complexity: "O(1)",
        summary: "Creates an empty t-digest. The higher its compression, the more exact and larger it is.",
        arity: -2,
        flags: FLAGS,
        args: &[
            Arg::key("key"),
            Arg::new("compression", ArgKind::Integer).after("COMPRESSION").optional(),
        ],
        repeat: Repeat::Same,
        ..ROW
    },
    run: Run::Write(|txn, args| into_reply(create(txn, args))),
};

fn create(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    if ![2, 4].contains(&args.len()) {
        return Err(wrong_count("tdigest.create"));
    }
    if txn.data::<Tdigest>(args[1])?.is_some() {
        return Err(Reply::error("ERR T-Digest: key already exists"));
    }
    let compression = match args[2..] {
        [keyword, value] if is(keyword, "COMPRESSION") => compression(value)?,
        [] => COMPRESSION_DEFAULT,
        _ => return Err(WRONG_KEYWORD),
    };
    txn.put(args[1], Tdigest::new(compression).ok_or(TOO_LARGE)?, Ttl::Clear);
    Ok(Reply::OK)
}

/// The value of the option COMPRESSION.
pub(super) fn compression(value: &[u8]) -> Result<u64, Reply<'static>> {
    let number = parse_i64(value)
        .ok_or(Reply::error("ERR T-Digest: error parsing compression parameter"))?;
    u64::try_from(number)
        .ok()
        .filter(|number| *number > 0)
        .ok_or(Reply::error("ERR T-Digest: compression parameter needs to be a positive integer"))
}

pub(super) const TDIGEST_ADD: Command = Command {
    spec: Spec {
        name: "tdigest.add",
        group: Group::Tdigest,
        complexity: "O(N) for N observations",
        summary: "Adds observations to a t-digest.",
        arity: -3,
        flags: FLAGS.and(Flags::BULK),
        args: &[Arg::key("key"), Arg::new("value", ArgKind::Double).multiple()],
        ..ROW
    },
    run: Run::Write(|txn, args| into_reply(add(txn, args))),
};

fn add(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    if txn.data::<Tdigest>(args[1])?.is_none() {
        return Err(NO_KEY);
    }
    let observation = |arg: &&[u8]| {
        let value =
            parse_double(arg).ok_or(Reply::error("ERR T-Digest: error parsing val parameter"))?;
        value
            .is_finite()
            .then_some(Centroid { mean: value, weight: 1.0 })
            .ok_or(Reply::error("ERR T-Digest: val parameter needs to be a finite number"))
    };
    let observations: Vec<Centroid> =
        args[2..].iter().map(observation).collect::<Result<_, _>>()?;
    txn.edit::<Tdigest, _>(args[1], |digest| {
        for observation in observations {
            digest.add(observation);
        }
    })?;
    Ok(Reply::OK)
}

pub(super) const TDIGEST_RESET: Command = Command {
    spec: Spec {
        name: "tdigest.reset",
        group: Group::Tdigest,
        complexity: "O(1)",
        summary: "Removes all observations from a t-digest.",
        arity: 2,
        flags: FLAGS,
        args: &[Arg::key("key")],
        repeat: Repeat::Same,
        ..ROW
    },
    run: Run::Write(|txn, args| into_reply(reset(txn, args))),
};

fn reset(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let reset = txn.edit::<Tdigest, _>(args[1], |digest| {
        **digest = Tdigest::new(digest.compression()).expect("it was valid before");
    })?;
    reset.map(|()| Reply::OK).ok_or(NO_KEY)
}

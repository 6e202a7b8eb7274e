//! TDIGEST.MERGE.

use std::collections::BTreeSet;

use resp::Reply;

use super::change::{TOO_LARGE, WRONG_KEYWORD, compression};
use super::{NO_KEY, Tdigest};
use crate::access::Txn;
use crate::argument::{Answer, into_reply, is, wrong_count};
use crate::command::{Arg, ArgKind, Args, Command, Group, Keys, Misses, Run, Spec};
use crate::events::Events;
use crate::number::parse_i64;
use crate::sketch::{EXPANDING, ITEM_STEPS_FREE, ROW};
use crate::value::Ttl;

/// What is charged for a centroid of a source that is named again: itself, and room to sort it.
const CENTROID_BYTES: usize = 32;

pub(super) const TDIGEST_MERGE: Command = Command {
    spec: Spec {
        name: "tdigest.merge",
        group: Group::Tdigest,
        complexity: "O(N*K) for N centroids of each of K digests",
        summary: "Merges t-digests into one, with its previous observations unless they are overridden.",
        arity: -4,
        keys: Keys::FirstAndCounted { at: 2 },
        flags: EXPANDING,
        args: &[
            Arg::key("destination-key"),
            Arg::new("numkeys", ArgKind::Integer),
            Arg::key("source-key").multiple(),
            Arg::new("compression", ArgKind::Integer).after("COMPRESSION").optional(),
            Arg::keyword("override", "OVERRIDE").optional(),
        ],
        // Redis replaces the key, even if it exists.
        events: Events::changed(|notifier, _| {
            if let [destination, ..] = notifier.keys {
                notifier.notify_created(destination.key_ref, &[]);
            }
        }),
        misses: Misses::First,
        ..ROW
    },
    run: Run::Write(|txn, args| into_reply(merge(txn, args))),
};

fn merge(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let Request { keys, compression, overrides } = Request::read(&args[2..])?;
    let destination = txn.data::<Tdigest>(args[1])?.filter(|_| !overrides);
    let mut sources: Vec<&Tdigest> = destination.into_iter().collect();
    let mut distinct_centroids = destination.map_or(0, Tdigest::len);
    let mut named = BTreeSet::new();
    for key in keys {
        let source = txn.data::<Tdigest>(key)?.ok_or(NO_KEY)?;
        if named.insert(key) {
            distinct_centroids += source.len();
        } else {
            txn.budget().spend_bytes(CENTROID_BYTES * source.len())?;
        }
        sources.push(source);
    }
    let highest = sources.iter().map(|digest| digest.compression()).max();
    let compression = compression
        .or(destination.map(Tdigest::compression))
        .or(highest)
        .expect("there is at least one source");
    let mut merged = Tdigest::new(compression).ok_or(TOO_LARGE)?;
    let mut free_steps = ITEM_STEPS_FREE * distinct_centroids as u64;
    for source in sources {
        // Each source sorts all that came before it again.
        let mut source = source.clone();
        let mut steps = merged.merge() + source.merge();
        steps += source.centroids().map(|centroid| merged.add(*centroid)).sum::<u64>();
        txn.budget().spend_work(steps.saturating_sub(free_steps))?;
        free_steps = free_steps.saturating_sub(steps);
    }
    txn.put(args[1], merged, Ttl::Clear);
    Ok(Reply::OK)
}

/// The arguments after the destination.
struct Request<'r, 'a> {
    keys: &'r [&'a [u8]],
    compression: Option<u64>,
    overrides: bool,
}

impl<'r, 'a> Request<'r, 'a> {
    fn read(args: &'r [&'a [u8]]) -> Result<Request<'r, 'a>, Reply<'static>> {
        let count =
            parse_i64(args[0]).ok_or(Reply::error("ERR T-Digest: error parsing numkeys"))?;
        let count = usize::try_from(count).ok().filter(|count| *count > 0);
        let count =
            count.ok_or(Reply::error("ERR T-Digest: numkeys needs to be a positive integer"))?;
        let parts = args[1..].split_at_checked(count);
        let (keys, mut rest) = parts.ok_or(wrong_count("tdigest.merge"))?;
        let mut request = Request { keys, compression: None, overrides: false };
        while let [option, tail @ ..] = rest {
            rest = tail;
            if is(option, "OVERRIDE") {
                request.overrides = true;
            } else if is(option, "COMPRESSION") {
                let [value, tail @ ..] = tail else { return Err(wrong_count("tdigest.merge")) };
                request.compression = Some(compression(value)?);
                rest = tail;
            } else {
                return Err(WRONG_KEYWORD);
            }
        }
        Ok(request)
    }
}

//! PFMERGE.

use std::collections::BTreeSet;

use resp::Reply;

use super::sketch::{
    EMPTY_BYTES, REGISTERS, Sketch, build, bytes_of, mark_estimate_stale, new_header,
};
use crate::access::Txn;
use crate::argument::{Answer, into_reply};
use crate::command::{
    AccessRule, Arg, Args, Command, Flags, Group, KeyAccess, Keys, Misses, Run, Spec,
};
use crate::events::{Class, Events};
use crate::limits::Limit;
use crate::value::Ttl;

pub(super) const PFMERGE: Command = Command {
    spec: Spec {
        name: "pfmerge",
        group: Group::HyperLogLog,
        since: "2.8.9",
        complexity: "O(N) for N keys, of some 10 µs each",
        summary: "Merges HyperLogLogs into another one, which is created if it does not exist.",
        arity: -2,
        keys: Keys::EVERY,
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::EXPANDS),
        args: &[Arg::key("destkey"), Arg::key("sourcekey").optional().multiple()],
        access: AccessRule::Each(&[KeyAccess::Merges, KeyAccess::Reads]),
        events: Events::change(Class::String, |_| "pfadd"),
        misses: Misses::All,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(pfmerge(txn, args))),
};

fn pfmerge(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let destination = args[1];
    let mut registers = [0; REGISTERS];
    let mut header = new_header();
    // A dense source makes the destination dense, and a dense destination stays dense.
    let mut sparse_bytes_max = Some(txn.limits().size(Limit::HllSparse).max(EMPTY_BYTES));
    let mut seen = BTreeSet::new();
    for (at, key) in args[1..].iter().enumerate() {
        let Some(value) = txn.string(key)? else { continue };
        if !seen.insert(key) {
            continue;
        }
        let bytes = bytes_of(value)?;
        let sketch = Sketch::of(&bytes).expect("checked just now");
        if let Sketch::Dense(_) = sketch {
            sparse_bytes_max = None;
        }
        sketch.merge_into(&mut registers)?;
        if at == 0 {
            // Only growth converts to dense, even if the limit was lowered since.
            sparse_bytes_max = sparse_bytes_max.map(|max| max.max(bytes.len()));
            header = *bytes.first_chunk().expect("every HyperLogLog has a header");
        }
    }
    let mut merged = build(&header, &registers, sparse_bytes_max);
    mark_estimate_stale(&mut merged);
    txn.set_raw(destination, &merged, Ttl::Keep);
    Ok(Reply::OK)
}

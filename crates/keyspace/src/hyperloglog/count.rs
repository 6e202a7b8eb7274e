//! PFCOUNT, and its estimate for other commands.

use std::collections::BTreeSet;

use resp::Reply;

use super::estimate::Histogram;
use super::hash::register_update;
use super::sketch::{REGISTERS, Registers, Sketch, bytes_of, cached_estimate};
use crate::access::View;
use crate::argument::{Answer, into_reply};
use crate::command::{AccessRule, Arg, Args, Command, Flags, Group, KeyAccess, Keys, Run, Spec};
use crate::value::StringValue;

/// Redis stores a new estimate in the string, which makes this read a write: the key counts as
/// changed, and the change is replicated. Here it is a read, which any replica can answer. It
/// computes the estimate each time, in some 10 µs, unless the string has a valid one.
pub(super) const PFCOUNT: Command = Command {
    spec: Spec {
        name: "pfcount",
        group: Group::HyperLogLog,
        since: "2.8.9",
        complexity: "O(N) for N keys, of some 10 µs each",
        summary: "Estimates how many different elements were added to one or more HyperLogLogs.",
        arity: -2,
        keys: Keys::EVERY,
        flags: Flags::READONLY.and(Flags::MAY_REPLICATE),
        args: &[Arg::key("key").multiple()],
        access: AccessRule::All(KeyAccess::Caches),
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(pfcount(view, args))),
};

fn pfcount<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    if let [_, key] = args {
        let Some(value) = view.string(key)? else { return Ok(Reply::Integer(0)) };
        let bytes = bytes_of(value)?;
        if let Some(estimate) = cached_estimate(&bytes) {
            return Ok(Reply::Integer(estimate));
        }
        let sketch = Sketch::of(&bytes).expect("checked just now");
        return Ok(Reply::Integer(sketch.histogram()?.estimate()));
    }
    let mut registers = [0; REGISTERS];
    let mut merged = BTreeSet::new();
    for key in &args[1..] {
        if let Some(value) = view.string(key)?
            && merged.insert(key)
        {
            let bytes = bytes_of(value)?;
            let sketch = Sketch::of(&bytes).expect("checked just now");
            sketch.merge_into(&mut registers)?;
        }
    }
    Ok(Reply::Integer(estimate(&registers)))
}

fn estimate(registers: &Registers) -> i64 {
    let mut histogram = Histogram::default();
    registers.iter().for_each(|value| histogram.count(*value, 1));
    histogram.estimate()
}

/// Estimates how many of these strings are different, as PFCOUNT does.
pub(crate) fn estimate_distinct<'v>(strings: impl Iterator<Item = StringValue<'v>>) -> usize {
    let mut registers = [0; REGISTERS];
    for string in strings {
        let update = register_update(string.as_bytes(&mut itoa::Buffer::new()));
        let register = &mut registers[update.register];
        *register = update.rank.max(*register);
    }
    usize::try_from(estimate(&registers)).expect("an estimate is not negative")
}

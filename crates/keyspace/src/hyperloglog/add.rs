//! PFADD.

use resp::Reply;

use super::dense;
use super::hash::{RegisterUpdate, register_update};
use super::sketch::{
    Corrupt, REGISTERS, Sketch, build, bytes_of, dense_mut, mark_estimate_stale, new_header, raise,
};
use crate::access::Txn;
use crate::argument::{Answer, into_reply};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, Flags, Group, KeyAccess, Keys, Run, Spec,
};
use crate::events::{Class, Events};
use crate::limits::Limit;
use crate::psync::Repeat;
use crate::value::Ttl;

pub(super) const PFADD: Command = Command {
    spec: Spec {
        name: "pfadd",
        group: Group::HyperLogLog,
        since: "2.8.9",
        complexity: "O(N) for N elements",
        summary: "Adds elements to a HyperLogLog; returns whether its estimate may have changed.",
        arity: -2,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::FAST).and(Flags::BULK),
        args: &[Arg::key("key"), Arg::new("element", ArgKind::String).optional().multiple()],
        access: AccessRule::All(KeyAccess::Inserts),
        events: Events::change(Class::String, |_| "pfadd"),
        repeat: Repeat::Same,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(pfadd(txn, args))),
};

fn pfadd(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let (key, mut elements) = (args[1], &args[2..]);
    let sparse_bytes_max = txn.limits().size(Limit::HllSparse);
    let mut grown = match txn.string(key)? {
        // A new one is always sparse: only growth converts to dense.
        None => build(&new_header(), &[0; REGISTERS], Some(usize::MAX)),
        Some(value) => {
            let bytes = bytes_of(value)?;
            let sketch = Sketch::of(&bytes).expect("checked just now");
            // Usually no register changes. Then the string is neither copied nor marked as changed.
            elements = &elements[count_unchanged(sketch, elements)?..];
            if elements.is_empty() {
                return Ok(Reply::Integer(0));
            }
            if let Sketch::Dense(_) = sketch {
                add_in_place(txn, key, elements)?;
                return Ok(Reply::Integer(1));
            }
            bytes.into_owned()
        }
    };
    for (_, update) in updates(elements) {
        raise(&mut grown, update, sparse_bytes_max)?;
    }
    mark_estimate_stale(&mut grown);
    txn.set_raw(key, &grown, Ttl::Keep);
    Ok(Reply::Integer(1))
}

/// How many elements at the start change no register.
fn count_unchanged(sketch: Sketch<'_>, elements: &[&[u8]]) -> Result<usize, Corrupt> {
    for (count, update) in updates(elements) {
        if sketch.is_raised_by(update)? {
            return Ok(count);
        }
    }
    Ok(elements.len())
}

/// Up to this many elements, clearing a table of registers takes longer than the searches that it saves. Chosen by eye.
const FEW_ELEMENTS_MAX: usize = 64;

/// The updates of the elements, with their indexes. Of many elements it leaves out those that cannot raise their
/// register after an earlier one, since each takes a search in a sparse HyperLogLog.
fn updates(elements: &[&[u8]]) -> impl Iterator<Item = (usize, RegisterUpdate)> {
    let mut ranks = vec![0; if elements.len() > FEW_ELEMENTS_MAX { REGISTERS } else { 0 }];
    let updates = elements.iter().map(|element| register_update(element)).enumerate();
    updates.filter(move |(_, update)| {
        ranks.get_mut(update.register).is_none_or(|rank| {
            let is_higher = update.rank > *rank;
            *rank = update.rank.max(*rank);
            is_higher
        })
    })
}

/// Adds to a dense HyperLogLog, whose length never changes.
fn add_in_place(txn: &mut Txn<'_>, key: &[u8], elements: &[&[u8]]) -> Result<(), Reply<'static>> {
    txn.edit_string(key, 0, |string, _| {
        string.window(0..string.len(), |bytes| {
            let registers = dense_mut(bytes).expect("the caller checked the encoding");
            for element in elements {
                let update = register_update(element);
                dense::raise(registers, update.register, update.rank);
            }
            mark_estimate_stale(bytes);
        });
        ((), true)
    })?;
    Ok(())
}

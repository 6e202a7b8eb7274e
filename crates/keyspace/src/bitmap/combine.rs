//! Bitwise operations on whole strings: BITOP.

use std::collections::HashMap;

use resp::Reply;

use crate::access::Txn;
use crate::argument::{Answer, SYNTAX, into_reply, is};
use crate::command::level::redis_8_if;
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, Flags, Group, KeyAccess, Keys, Misses, Run, Spec,
};
use crate::events::{Class, Destination, Events};
use crate::listpack::PASSES_FREE;
use crate::long_string::StoredString;
use crate::value::Ttl;

pub(super) const BITOP: Command = Command {
    spec: Spec {
        name: "bitop",
        group: Group::Bitmap,
        since: "2.6.0",
        complexity: "O(N) for N bytes in all strings together",
        summary: "Stores the result of a bitwise operation on one or more strings at a key.",
        arity: -4,
        keys: Keys::Range { first: 2, last: -1, step: 1 },
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::EXPANDS),
        args: &[
            Arg::new(
                "operation",
                ArgKind::OneOf(&[
                    Arg::keyword("and", "AND"),
                    Arg::keyword("or", "OR"),
                    Arg::keyword("xor", "XOR"),
                    Arg::keyword("not", "NOT"),
                    Arg::keyword("diff", "DIFF"),
                    Arg::keyword("diff1", "DIFF1"),
                    Arg::keyword("andor", "ANDOR"),
                    Arg::keyword("one", "ONE"),
                ]),
            ),
            Arg::key("destkey"),
            Arg::key("key").multiple(),
        ],
        access: AccessRule::Each(&[KeyAccess::Overwrites, KeyAccess::Reads]),
        events: Events::store(Class::String, "set", Destination::FirstKey),
        misses: Misses::AfterFirst,
        needs_level: Some(|args| {
            redis_8_if(Operation::named(args[1]).is_some_and(Operation::is_of_redis_8))
        }),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(bitop(txn, args))),
};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    And,
    Or,
    Xor,
    Not,
    /// The bits of the first string that none of the others has.
    Diff,
    /// The bits of the others that the first string does not have.
    Diff1,
    /// The bits of the first string that at least one of the others has.
    AndOr,
    /// The bits that exactly one string has.
    One,
}

impl Operation {
    fn named(argument: &[u8]) -> Option<Operation> {
        let names = [
            ("AND", Operation::And),
            ("OR", Operation::Or),
            ("XOR", Operation::Xor),
            ("NOT", Operation::Not),
            ("DIFF", Operation::Diff),
            ("DIFF1", Operation::Diff1),
            ("ANDOR", Operation::AndOr),
            ("ONE", Operation::One),
        ];
        names.into_iter().find(|(name, _)| is(argument, name)).map(|(_, operation)| operation)
    }

    /// Whether Redis has it since 8.2.
    fn is_of_redis_8(self) -> bool {
        matches!(self, Operation::Diff | Operation::Diff1 | Operation::AndOr | Operation::One)
    }

    /// The error if the operation cannot have this many sources.
    fn refuses(self, sources: usize) -> Option<&'static str> {
        match self {
            Operation::Not if sources != 1 => {
                Some("ERR BITOP NOT must be called with a single source key.")
            }
            Operation::Diff if sources < 2 => {
                Some("ERR BITOP DIFF must be called with at least two source keys.")
            }
            Operation::Diff1 if sources < 2 => {
                Some("ERR BITOP DIFF1 must be called with at least two source keys.")
            }
            Operation::AndOr if sources < 2 => {
                Some("ERR BITOP ANDOR must be called with at least two source keys.")
            }
            _ => None,
        }
    }
}

fn bitop(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let operation = Operation::named(args[1]).ok_or(SYNTAX)?;
    let (destination, keys) = (args[2], &args[3..]);
    if let Some(error) = operation.refuses(keys.len()) {
        return Err(Reply::error(error));
    }
    let mut sources = Vec::with_capacity(keys.len());
    for key in keys {
        sources.push(txn.string(key)?.unwrap_or(StoredString::EMPTY));
    }
    if keys.len() > PASSES_FREE {
        sources = without_idle_repeats(keys, &sources);
    }
    // The result, and one copy of it at a time.
    txn.budget().spend_memory(2 * longest(&sources))?;
    let result = combined(operation, &sources);
    let length = result.len();
    if result.is_empty() {
        txn.remove(destination);
    } else {
        txn.set_raw(destination, &result, Ttl::Clear);
    }
    Ok(Reply::Integer(length as i64))
}

/// Leaves out pairs of repeats that change no result. Of the sources after the first, operations depend only on which
/// come an odd number of times (XOR), and which more than once (ONE).
fn without_idle_repeats<'v>(keys: &[&[u8]], sources: &[StoredString<'v>]) -> Vec<StoredString<'v>> {
    let mut counts: HashMap<&[u8], usize> = HashMap::new();
    keys[1..].iter().for_each(|key| *counts.entry(key).or_default() += 1);
    let mut kept = vec![sources[0]];
    for (key, source) in keys.iter().zip(sources).skip(1) {
        let count = counts.remove(key).unwrap_or(0);
        kept.extend(std::iter::repeat_n(*source, count.min(2 + count % 2)));
    }
    kept
}

/// The result is as long as the longest source. There must be at least one.
fn combined(operation: Operation, sources: &[StoredString<'_>]) -> Vec<u8> {
    let others = || fold(&sources[1..], |all, byte| all | byte);
    match operation {
        Operation::And => fold(sources, |all, byte| all & byte),
        Operation::Or => fold(sources, |all, byte| all | byte),
        Operation::Xor => fold(sources, |all, byte| all ^ byte),
        Operation::Not => {
            let mut result = sources[0].to_bytes().into_owned();
            result.iter_mut().for_each(|byte| *byte = !*byte);
            result
        }
        Operation::Diff => fold(sources, |all, byte| all & !byte),
        Operation::Diff1 => {
            fold(&[StoredString::Bytes(&others()), sources[0]], |others, first| others & !first)
        }
        Operation::AndOr => {
            fold(&[sources[0], StoredString::Bytes(&others())], |first, others| first & others)
        }
        Operation::One => in_exactly_one(sources),
    }
}

/// Combines the strings byte by byte, as if zeros followed the shorter ones.
fn fold(sources: &[StoredString<'_>], combine: impl Fn(u8, u8) -> u8) -> Vec<u8> {
    let longest = longest(sources);
    let mut result = Vec::with_capacity(longest);
    sources[0].for_each_piece(0..sources[0].len(), |_, piece| result.extend_from_slice(piece));
    result.resize(longest, 0);
    // Zeros either change nothing or clear the result. It is cleared only once, so that many short strings are cheap.
    let (zeros_clear, mut cleared_from) = (combine(u8::MAX, 0) == 0, longest);
    for source in &sources[1..] {
        source.for_each_piece(0..source.len(), |at, piece| {
            // A simple loop, so that the compiler can vectorize it.
            let pairs = result[at..].iter_mut().zip(piece);
            pairs.for_each(|(byte, other)| *byte = combine(*byte, *other));
        });
        if zeros_clear && source.len() < cleared_from {
            result[source.len()..cleared_from].fill(0);
            cleared_from = source.len();
        }
    }
    result
}

/// The bits that exactly one of the strings has.
fn in_exactly_one(sources: &[StoredString<'_>]) -> Vec<u8> {
    let longest = longest(sources);
    let (mut any, mut several) = (vec![0; longest], vec![0; longest]);
    for source in sources {
        source.for_each_piece(0..source.len(), |at, piece| {
            for ((any, several), byte) in any[at..].iter_mut().zip(&mut several[at..]).zip(piece) {
                *several |= *any & byte;
                *any |= byte;
            }
        });
    }
    any.iter_mut().zip(several).for_each(|(any, several)| *any &= !several);
    any
}

fn longest(sources: &[StoredString<'_>]) -> usize {
    sources.iter().map(|source| source.len()).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Whether the result has a bit that these sources have or not.
    fn has_bit(operation: Operation, sources: &[bool]) -> bool {
        let (first, others) = (sources[0], sources[1..].contains(&true));
        match operation {
            Operation::And => !sources.contains(&false),
            Operation::Or => first || others,
            Operation::Xor => sources.iter().filter(|bit| **bit).count() % 2 == 1,
            Operation::Not => !first,
            Operation::Diff => first && !others,
            Operation::Diff1 => !first && others,
            Operation::AndOr => first && others,
            Operation::One => sources.iter().filter(|bit| **bit).count() == 1,
        }
    }

    proptest! {
        #[test]
        fn shorter_sources_are_padded_with_zeros(
            strings in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 2..6),
        ) {
            let sources: Vec<StoredString<'_>> =
                strings.iter().map(|bytes| StoredString::Bytes(bytes)).collect();
            let bit = |bytes: &[u8], at: usize| {
                bytes.get(at / 8).is_some_and(|byte| byte >> (at % 8) & 1 == 1)
            };
            for name in ["AND", "OR", "XOR", "NOT", "DIFF", "DIFF1", "ANDOR", "ONE"] {
                let operation = Operation::named(name.as_bytes()).unwrap();
                let sources = if name == "NOT" { &sources[..1] } else { &sources[..] };
                let result = combined(operation, sources);
                prop_assert_eq!(result.len(), longest(sources));
                for at in 0..8 * result.len() {
                    let bits: Vec<bool> =
                        strings[..sources.len()].iter().map(|bytes| bit(bytes, at)).collect();
                    prop_assert_eq!(bit(&result, at), has_bit(operation, &bits), "{} {}", name, at);
                }
            }
        }
    }
}

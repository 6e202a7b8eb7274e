//! Where a command's keys are among its arguments.

use std::ops::Range;

use super::Args;
use crate::number;

/// Where a command's keys are among its arguments.
#[derive(Clone, Copy, Debug)]
pub enum Keys {
    /// No keys.
    None,
    /// Every `step`-th argument from `first` to `last`; a negative `last` counts from the end.
    Range {
        /// Index of the first key, in arguments.
        first: usize,
        /// Index of the last key, in arguments; negative from the end.
        last: i32,
        /// Distance between keys, in arguments.
        step: usize,
    },
    /// A count at argument `at`, then that many keys.
    Counted {
        /// Index of the count.
        at: usize,
    },
    /// A count at argument `at`, then that many keys, each with a value.
    CountedPairs {
        /// Index of the count.
        at: usize,
    },
    /// The first argument (the destination), and a count with that many keys.
    FirstAndCounted {
        /// Index of the count.
        at: usize,
    },
    /// The first argument, and the one after the last of these keywords (`GEORADIUS ... STORE k`).
    FirstAndBehind {
        /// The keywords.
        keywords: &'static [&'static str],
        /// Index of the first argument that may be a keyword.
        from: usize,
    },
    /// The first half of the arguments after a keyword (`XREAD ... STREAMS k1 k2 id1 id2`).
    After {
        /// The keyword.
        keyword: &'static str,
        /// Index of the first argument that may be the keyword, as COMMAND INFO reports it.
        from: usize,
        /// Options before it, each with its number of values. A value may equal the keyword.
        options: &'static [(&'static str, usize)],
    },
    /// The first argument, and the one whose index a function returns, if any (`SORT ... STORE k`).
    FirstAndComputed(fn(Args<'_>) -> Option<usize>),
    /// The arguments whose indexes a function returns.
    Computed(fn(Args<'_>) -> Vec<usize>),
}

impl Keys {
    /// The first argument.
    pub const FIRST: Keys = Keys::Range { first: 1, last: 1, step: 1 };
    /// The first two arguments.
    pub const FIRST_TWO: Keys = Keys::Range { first: 1, last: 2, step: 1 };
    /// Every argument.
    pub const EVERY: Keys = Keys::Range { first: 1, last: -1, step: 1 };
    /// Every other argument: key and value, key and value.
    pub const PAIRS: Keys = Keys::Range { first: 1, last: -1, step: 2 };
    /// The argument after a subcommand's name.
    pub const AFTER_SUBCOMMAND: Keys = Keys::Range { first: 2, last: 2, step: 1 };

    /// Calls `found` with the index of each key in `args`, which must have passed the arity check.
    /// Fails if the arguments are malformed (a bad count): then nothing is locked, and the handler
    /// runs only to return Redis' exact error.
    pub(super) fn indexes(
        self,
        args: Args<'_>,
        found: &mut dyn FnMut(usize),
    ) -> Result<(), &'static str> {
        match self {
            Keys::None => {}
            Keys::Range { first, last, step } => {
                let behind = match usize::try_from(last) {
                    Ok(last) => args.len().min(last + 1),
                    Err(_) => (args.len() + 1).saturating_sub(last.unsigned_abs() as usize),
                };
                (first..behind).step_by(step).for_each(found);
            }
            Keys::Counted { at } => counted(args, at, 1)?.for_each(found),
            Keys::CountedPairs { at } => counted(args, at, 2)?.step_by(2).for_each(found),
            Keys::FirstAndCounted { at } => {
                let others = counted(args, at, 1)?;
                found(1);
                others.for_each(found);
            }
            Keys::FirstAndBehind { keywords, from } => {
                found(1);
                let is_keyword = |arg: &[u8]| {
                    keywords.iter().any(|keyword| arg.eq_ignore_ascii_case(keyword.as_bytes()))
                };
                let (mut last, mut index) = (None, from);
                while index + 1 < args.len() {
                    // The argument after a keyword is a key, never another keyword.
                    if is_keyword(args[index]) {
                        last = Some(index + 1);
                        index += 1;
                    }
                    index += 1;
                }
                last.into_iter().for_each(found);
            }
            Keys::After { keyword, options, .. } => {
                let is = |arg: &[u8], name: &str| arg.eq_ignore_ascii_case(name.as_bytes());
                let mut at = 1;
                while !is(args.get(at).ok_or(SYNTAX)?, keyword) {
                    let option = options.iter().find(|(name, _)| is(args[at], name));
                    at += 1 + option.map_or(0, |(_, values)| *values);
                }
                let rest = args.len() - at - 1;
                if rest == 0 || !rest.is_multiple_of(2) {
                    return Err(SYNTAX);
                }
                (at + 1..at + 1 + rest / 2).for_each(found);
            }
            Keys::FirstAndComputed(compute) => {
                found(1);
                compute(args).into_iter().for_each(found);
            }
            Keys::Computed(compute) => compute(args).into_iter().for_each(found),
        }
        Ok(())
    }
}

/// The indexes of the keys after a count at index `at`, and of their values: `width` arguments for each key.
fn counted(args: Args<'_>, at: usize, width: usize) -> Result<Range<usize>, &'static str> {
    let count = args.get(at).and_then(|count| number::parse_i64(count));
    let count = count.ok_or("ERR value is not an integer or out of range")?;
    let rest = args.len() - at - 1;
    match usize::try_from(count) {
        Ok(count @ 1..) if count <= rest / width => Ok(at + 1..at + 1 + count * width),
        Ok(1..) => Err("ERR Number of keys can't be greater than number of args"),
        _ => Err("ERR numkeys should be greater than 0"),
    }
}

const SYNTAX: &str = "ERR syntax error";

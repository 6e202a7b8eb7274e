//! Rewrites commands of the source that would have another effect later, or when they are repeated.

use bytes::Bytes;

/// How a command says when a key expires.
#[derive(Clone, Copy)]
enum Expiry {
    /// Its third argument, in units of this many milliseconds. The name is replaced by the second value.
    After(u64, &'static str),
    /// As `SETEX key time value`.
    BeforeValue(u64),
    /// By the options EX and PX.
    ByOption,
    /// As RESTORE: its third argument, in milliseconds, unless ABSTTL follows.
    ByRestore,
}

/// The commands that Redis before 7.0 sends to its replicas with the time that is left.
const RELATIVE: [(&str, Expiry); 7] = [
    ("expire", Expiry::After(1000, "PEXPIREAT")),
    ("pexpire", Expiry::After(1, "PEXPIREAT")),
    ("setex", Expiry::BeforeValue(1000)),
    ("psetex", Expiry::BeforeValue(1)),
    ("set", Expiry::ByOption),
    ("getex", Expiry::ByOption),
    ("restore", Expiry::ByRestore),
];

/// Replaces a relative expiry by an absolute one, so that it does not depend on when the command runs.
pub(super) fn to_absolute_times(mut args: Vec<Bytes>, now_ms: u64) -> Vec<Bytes> {
    let is_named = |(name, _): &&(&str, Expiry)| is(&args, 0, name);
    let Some((_, expiry)) = RELATIVE.iter().find(is_named) else { return args };
    let at = |time: &Bytes, unit_ms| after(now_ms, time, unit_ms);
    match *expiry {
        Expiry::After(unit_ms, name) => {
            if let Some(at) = args.get(2).and_then(|time| at(time, unit_ms)) {
                (args[0], args[2]) = (name.into(), at);
            }
        }
        Expiry::BeforeValue(unit_ms) => {
            if let [_, key, time, value] = &args[..]
                && let Some(at) = at(time, unit_ms)
            {
                args = vec!["SET".into(), key.clone(), value.clone(), "PXAT".into(), at];
            }
        }
        Expiry::ByOption => {
            // The value of SET may be the word EX, so it is not searched.
            for index in 2..args.len().saturating_sub(1) {
                let unit_ms = match () {
                    () if is(&args, index, "ex") => 1000,
                    () if is(&args, index, "px") => 1,
                    () => continue,
                };
                if let Some(at) = at(&args[index + 1], unit_ms) {
                    (args[index], args[index + 1]) = ("PXAT".into(), at);
                    break;
                }
            }
        }
        Expiry::ByRestore => {
            let is_absolute = (4..args.len()).any(|index| is(&args, index, "absttl"));
            let time = args.get(2).filter(|time| &time[..] != b"0" && !is_absolute);
            if let Some(at) = time.and_then(|time| at(time, 1)) {
                args[2] = at;
                args.push("ABSTTL".into());
            }
        }
    }
    args
}

/// The Unix time in milliseconds after this many units.
fn after(now_ms: u64, time: &[u8], unit_ms: u64) -> Option<Bytes> {
    let time: u64 = str::from_utf8(time).ok()?.parse().ok()?;
    Some(now_ms.saturating_add(time.saturating_mul(unit_ms)).to_string().into())
}

/// Removes the condition of a command that combines keys. It held at the source, and would not hold here when
/// the command is repeated after only some of the keys were written.
pub(super) fn without_conditions(mut args: Vec<Bytes>) -> Vec<Bytes> {
    const UNCONDITIONAL: [(&str, &str); 2] = [("msetnx", "MSET"), ("renamenx", "RENAME")];
    if let Some((_, name)) = UNCONDITIONAL.iter().find(|(name, _)| is(&args, 0, name)) {
        args[0] = (*name).into();
    }
    if is(&args, 0, "msetex") {
        let pairs: usize =
            str::from_utf8(&args[1]).ok().and_then(|count| count.parse().ok()).unwrap_or(0);
        let options = args.split_off((2 + 2 * pairs).min(args.len()));
        let is_condition = |option: &Bytes| {
            option.eq_ignore_ascii_case(b"nx") || option.eq_ignore_ascii_case(b"xx")
        };
        args.extend(options.into_iter().filter(|option| !is_condition(option)));
    }
    args
}

/// Commands whose effect depends on more than their keys and arguments: on other keys, the locale, randomness,
/// floating-point rounding, or the time of the last read.
const INEXACT: [&str; 12] = [
    "sort",
    "topk.add",
    "topk.incrby",
    "cf.add",
    "cf.addnx",
    "cf.insert",
    "cf.insertnx",
    "geosearchstore",
    "georadius",
    "georadiusbymember",
    "tdigest.add",
    "tdigest.merge",
];

/// Whether the cluster could execute a command without an error, and with another effect than the source.
pub(super) fn is_inexact(args: &[Bytes]) -> bool {
    // Whether a message is a duplicate depends on when it arrives.
    let is_idempotent =
        stream_options(args).any(|index| is(args, index, "idmp") || is(args, index, "idmpauto"));
    // Only Redis 8 limits that number to the stream's.
    let sets_count = is(args, 0, "xgroup")
        && is(args, 1, "create")
        && (5..args.len()).any(|index| is(args, index, "entriesread"));
    // With a negative offset the range is empty, except in a large sorted set of Valkey.
    let skips_backwards = is(args, 0, "zrangestore")
        && (6..args.len())
            .any(|index| is(args, index - 1, "limit") && args[index].starts_with(b"-"));
    is_idempotent || sets_count || skips_backwards || INEXACT.iter().any(|name| is(args, 0, name))
}

/// A master sends how far it has trimmed a stream, and leaves the LIMIT beside that, which its replicas ignore.
pub(super) fn without_limit(mut args: Vec<Bytes>) -> Vec<Bytes> {
    loop {
        let Some(index) = stream_options(&args).find(|index| is(&args, *index, "limit")) else {
            return args;
        };
        args.drain(index..args.len().min(index + 2));
    }
}

/// Where the options of XADD or XTRIM begin, each.
fn stream_options(args: &[Bytes]) -> impl Iterator<Item = usize> {
    let width = |index: usize| match () {
        () if ["nomkstream", "keepref", "delref", "acked"]
            .iter()
            .any(|word| is(args, index, word)) =>
        {
            Some(1)
        }
        () if is(args, index, "maxlen") || is(args, index, "minid") => {
            Some(2 + usize::from(is(args, index + 1, "=") || is(args, index + 1, "~")))
        }
        () => is(args, index, "limit").then_some(2),
    };
    let first = (is(args, 0, "xadd") || is(args, 0, "xtrim")).then_some(2);
    std::iter::successors(first, move |index| Some(index + width(*index)?))
}

fn is(args: &[Bytes], index: usize, word: &str) -> bool {
    args.get(index).is_some_and(|arg| arg.eq_ignore_ascii_case(word.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewritten(line: &str, rewrite: impl Fn(Vec<Bytes>) -> Vec<Bytes>) -> String {
        let words = line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
        rewrite(words)
            .iter()
            .map(|word| str::from_utf8(word).unwrap())
            .collect::<Vec<_>>()
            .join(" ")
    }

    #[test]
    fn relative_expiries_become_absolute() {
        for (line, expected) in [
            ("EXPIRE k 2 NX", "PEXPIREAT k 3000 NX"),
            ("pexpire k 2", "PEXPIREAT k 1002"),
            ("SETEX k 2 v", "SET k v PXAT 3000"),
            ("PSETEX k 2 v", "SET k v PXAT 1002"),
            ("SET ex px ex 2 NX", "SET ex px PXAT 3000 NX"),
            ("GETEX k PX 5", "GETEX k PXAT 1005"),
            ("RESTORE k 7 payload REPLACE", "RESTORE k 1007 payload REPLACE ABSTTL"),
        ] {
            assert_eq!(rewritten(line, |args| to_absolute_times(args, 1_000)), expected);
        }
        for line in ["RESTORE k 0 p", "RESTORE k 7 p ABSTTL", "SET k v PXAT 5", "EXPIRE k x", "SET"]
        {
            assert_eq!(rewritten(line, |args| to_absolute_times(args, 1_000)), line);
        }
    }

    #[test]
    fn conditions_that_held_at_the_source_are_removed() {
        for (line, expected) in [
            ("MSETNX a 1 b 2", "MSET a 1 b 2"),
            ("RENAMENX a b", "RENAME a b"),
            ("MSETEX 2 a nx b xx NX PXAT 5", "MSETEX 2 a nx b xx PXAT 5"),
            ("COPY a b", "COPY a b"),
        ] {
            assert_eq!(rewritten(line, without_conditions), expected);
        }
    }
}

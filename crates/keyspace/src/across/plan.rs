//! Splits the commands whose parts do not depend on each other, and joins their replies.

use resp::{ArgVec, Reply};

use super::Spread;
use crate::argument::is;
use crate::command::{Args, Command, Coverage, DatabaseCommand, Group, Keys, Merge, Run};
use crate::entry::EntryWriter;
use crate::generic::has_key_patterns;
use crate::keyspace::Call;
use crate::number::parse_cursor;
use crate::slot::{SLOTS, slot_of};

/// The bits of SCAN's cursor below its slot, and those that a shard understands.
const CURSOR_HASH_BITS: u32 = 32;
const CURSOR_MASK: u64 = (1 << 46) - 1;

/// Each part repeats the arguments that are about all keys. Up to this size, they fit into its key's reservation.
const SHARED_BYTES_MAX: usize = 256;

/// What all parts of a command may repeat beyond that.
const REPEATED_BYTES_MAX: usize = 256 << 10;

/// How to join the replies to a command's parts.
#[derive(Clone, Debug)]
pub struct Plan(Join);

#[derive(Clone, Debug)]
enum Join {
    /// It has no part.
    Known(Reply<'static>),
    /// It is its own only part.
    Whole,
    /// It has a part for each of so many keys, or slots.
    Keys(Merge, usize),
    /// Its part runs on every shard, so that the part's reply is an array of theirs.
    Shards(DatabaseCommand),
}

impl Plan {
    /// Appends a command's parts. `None`, and nothing is appended: it needs an engine.
    pub fn of(call: &Call<'_>, parts: &mut EntryWriter) -> Option<Plan> {
        let Call { command, args, db } = *call;
        if matches!(command.run, Run::Draft(_)) || has_key_patterns(call) {
            return None;
        }
        if let Coverage::Database(which) = command.spec.coverage {
            let cursor = (which == DatabaseCommand::Scan).then(|| parse_cursor(args[1])).flatten();
            let cursor = cursor.map(|cursor| (cursor & CURSOR_MASK).to_string());
            let mut args = ArgVec::from_slice(args);
            cursor.iter().for_each(|cursor| args[1] = cursor.as_bytes());
            parts.command(db, &args);
            return Some(Plan(Join::Shards(which)));
        }
        let keys = key_indexes(command, args);
        if keys.iter().all(|index| slot_of(args[*index]) == slot_of(args[keys[0]])) {
            parts.command(db, args);
            return Some(Plan(Join::Whole));
        }
        let merge = match command.spec.coverage {
            // One path that does not exist fails the whole command.
            _ if command.spec.group == Group::Json && command.run.writes() => return None,
            Coverage::Split(merge) => merge,
            Coverage::SplitIf(is_allowed, merge) if is_allowed(args) => merge,
            _ => return None,
        };
        if matches!(command.spec.keys, Keys::Range { step, last: -1, .. } if !(args.len() - 1).is_multiple_of(step))
        {
            let text = format!("ERR wrong number of arguments for '{}' command", command.spec.name);
            return Some(Plan(Join::Known(Reply::Error(text.into()))));
        }
        if repeats_too_much(command, args, &keys) {
            return None;
        }
        let has_only_keys = keys.len() == args.len() - 1;
        if matches!(merge, Merge::Sum) && has_only_keys && keys.len() > usize::from(SLOTS) {
            return Some(Plan(Join::Keys(merge, part_for_each_slot(call, parts))));
        }
        for ordinal in 0..keys.len() {
            parts.command(db, &with_one_key(command, args, &keys, ordinal));
        }
        Some(Plan(Join::Keys(merge, keys.len())))
    }

    /// The command's reply. Takes those of its parts. `random` chooses the shard of RANDOMKEY.
    pub fn join(
        self,
        replies: &mut dyn Iterator<Item = Reply<'static>>,
        random: u64,
    ) -> Reply<'static> {
        let mut next = || replies.next().expect("each part has a reply");
        let all = match &self.0 {
            Join::Known(reply) => return reply.clone(),
            Join::Whole => return next(),
            Join::Keys(_, count) => (0..*count).map(|_| next()).collect(),
            Join::Shards(_) => items(next()),
        };
        if let Some(error) = all.iter().find(|reply| matches!(reply, Reply::Error(_))) {
            return error.clone();
        }
        match self.0 {
            Join::Keys(Merge::Sum, _) | Join::Shards(DatabaseCommand::Size) => {
                let count =
                    |reply: &Reply<'_>| if let Reply::Integer(count) = reply { *count } else { 0 };
                Reply::Integer(all.iter().map(count).sum())
            }
            Join::Keys(Merge::Values, _) | Join::Shards(DatabaseCommand::Keys) => {
                Reply::Array(all.into_iter().flat_map(items).collect())
            }
            Join::Shards(DatabaseCommand::Scan) => join_scans(all),
            Join::Shards(DatabaseCommand::RandomKey) => {
                let mut found: Vec<_> = all.into_iter().filter(|key| !key.is_null()).collect();
                let chosen = (random as usize).checked_rem(found.len());
                chosen.map_or(Reply::Null, |index| found.swap_remove(index))
            }
            _ => all.into_iter().next().unwrap_or(Reply::Null),
        }
    }
}

/// Splits a command such as DEL with more keys than there are slots, and returns the number of parts. Each one costs
/// every replica some hundred bytes.
fn part_for_each_slot(&Call { args, db, .. }: &Call<'_>, parts: &mut EntryWriter) -> usize {
    let mut keys: Vec<(u16, usize)> = (1..args.len()).map(|at| (slot_of(args[at]), at)).collect();
    keys.sort_unstable();
    let before = parts.records();
    for of_slot in keys.chunk_by(|one, other| one.0 == other.0) {
        let keys = of_slot.iter().map(|(_, at)| args[*at]);
        parts.command(db, &std::iter::once(args[0]).chain(keys).collect::<ArgVec<'_>>());
    }
    parts.records() - before
}

/// Every shard has made a step over its own slots. The whole step ends in the slot where the first one stopped.
fn join_scans(steps: Vec<Reply<'static>>) -> Reply<'static> {
    let (mut end, mut keys) = (u64::MAX, Vec::new());
    for step in steps {
        let mut step = items(step).into_iter();
        let cursor = step.next().as_ref().and_then(text).and_then(|text| parse_cursor(&text));
        end = end.min(cursor.filter(|cursor| *cursor > 0).unwrap_or(u64::MAX));
        keys.extend(step.flat_map(items));
    }
    let is_passed = |key: Vec<u8>| u64::from(slot_of(&key)) <= end >> CURSOR_HASH_BITS;
    keys.retain(|key| text(key).is_some_and(is_passed));
    let cursor = if end == u64::MAX { 0 } else { end };
    Reply::Array(vec![Reply::Bulk(cursor.to_string().into_bytes().into()), Reply::Array(keys)])
}

/// For each key that a blocking command waits for, a command on that key alone which finds something when the whole
/// command may. Workers that differ only in their timeouts or names get the same ones. So do all who pop
/// from a key: they stand in one line for each probe, and of two lines the faster would always win.
pub fn probes<'a>(command: &Command, args: &[&'a [u8]]) -> Vec<ArgVec<'a>> {
    let Run::Block(block) = command.run else { unreachable!("only a blocking command waits") };
    let mut args = ArgVec::from_slice(args);
    let keys = key_indexes(command, &args);
    for index in (1..args.len()).filter(|index| keys.binary_search(index).is_err()) {
        let given = std::mem::replace(&mut args[index], b"0");
        let is_timeout = (block.timeout_ms)(&args) == Some(0) && {
            args[index] = b"1";
            (block.timeout_ms)(&args).is_some_and(|timeout_ms| timeout_ms > 0)
        };
        args[index] = if is_timeout { b"0" } else { given };
    }
    if command.spec.group == Group::Stream && command.run.writes() {
        let group = args.iter().position(|word| is(word, "GROUP"));
        group.and_then(|at| args.get_mut(at + 2)).into_iter().for_each(|consumer| *consumer = b"");
    }
    let is_move = command.spec.spread == Spread::ListMove;
    // BLMOVEM then waits for more than one element.
    if is_move && args.iter().skip(3).any(|word| is(word, "EXACTLY")) {
        args[2] = args[1];
        return vec![args];
    }
    let pop: Option<&[u8]> = match command.spec.group {
        Group::List => Some(b"blpop"),
        Group::SortedSet => Some(b"bzpopmin"),
        _ => None,
    };
    if let Some(pop) = pop {
        let sources = keys.iter().take(if is_move { 1 } else { keys.len() });
        return sources.map(|key| ArgVec::from_slice(&[pop, args[*key], b"0"])).collect();
    }
    (0..keys.len()).map(|ordinal| with_one_key(command, &args, &keys, ordinal)).collect()
}

/// A command that takes from the first key that has something, without the keys from the first one that `is_out`.
/// What it finds, the whole command would find. `None`: there is no such command, or it is the whole.
pub fn with_first_keys(
    command: &Command,
    args: &[&[u8]],
    is_out: impl Fn(&[u8]) -> bool,
) -> Option<Vec<Vec<u8>>> {
    let keys = key_indexes(command, args);
    let count = keys.iter().position(|index| is_out(args[*index]))?;
    (command.spec.spread == Spread::FirstFound && count > 0).then_some(())?;
    let kept = args[..keys[count]].iter().chain(&args[keys[0] + keys.len()..]);
    let mut kept: Vec<Vec<u8>> = kept.map(|arg| arg.to_vec()).collect();
    if let Keys::Counted { at } = command.spec.keys {
        kept[at] = count.to_string().into_bytes();
    }
    Some(kept)
}

/// Gives a blocking read of streams the id that one of its [`probes`] has to use from now on, as when `$` is resolved.
pub fn with_later_ids(args: &mut [Vec<u8>], streams: usize, ordinal: usize, later: Args<'_>) {
    if let Some(id) = later.last() {
        args[args.len() - streams + ordinal] = id.to_vec();
    }
}

/// The indexes of a command's keys; none if its key arguments are malformed.
pub(super) fn key_indexes(command: &Command, args: Args<'_>) -> smallvec::SmallVec<[usize; 4]> {
    let mut keys = smallvec::SmallVec::new();
    if command.spec.key_indexes(args, &mut |index| keys.push(index)).is_err() {
        keys.clear();
    }
    keys
}

/// A command with only one of its keys, and with the arguments that belong to it or to all.
pub(super) fn with_one_key<'a>(
    command: &Command,
    args: &[&'a [u8]],
    keys: &[usize],
    ordinal: usize,
) -> ArgVec<'a> {
    let (first, key) = (keys[0], keys[ordinal]);
    let mut part = ArgVec::from_slice(&args[..first]);
    let width = match command.spec.keys {
        Keys::After { .. } => {
            part.extend([args[key], args[key + keys.len()]]);
            return part;
        }
        Keys::Range { step, .. } => step,
        Keys::CountedPairs { .. } => 2,
        _ => 1,
    };
    if let Keys::Counted { at } | Keys::CountedPairs { at } = command.spec.keys {
        part[at] = b"1";
    }
    part.extend_from_slice(&args[key..key + width]);
    part.extend_from_slice(&args[first + keys.len() * width..]);
    part
}

/// Whether a part for each key would be far larger than the command, as with a long path of JSON.MGET.
pub(super) fn repeats_too_much(command: &Command, args: Args<'_>, keys: &[usize]) -> bool {
    if keys.len() < 2 {
        return false;
    }
    let [one, other] = [0, 1].map(|ordinal| with_one_key(command, args, keys, ordinal));
    let shared = one.iter().zip(&other).filter(|(one, other)| std::ptr::eq(**one, **other));
    let bytes: usize = shared.map(|(arg, _)| size_of::<u32>() + arg.len()).sum();
    bytes.saturating_sub(SHARED_BYTES_MAX) * (keys.len() - 1) > REPEATED_BYTES_MAX
}

/// The items of an array.
pub(super) fn items(reply: Reply<'static>) -> Vec<Reply<'static>> {
    if let Reply::Array(items) = reply { items } else { Vec::new() }
}

/// The bytes of a string.
pub(super) fn text(reply: &Reply<'_>) -> Option<Vec<u8>> {
    match reply {
        Reply::Bulk(bytes) => Some(bytes.to_vec()),
        Reply::BulkInteger(number) => Some(number.to_string().into_bytes()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lookup;

    fn words(line: &str) -> Vec<&[u8]> {
        line.split(' ').map(str::as_bytes).collect()
    }

    #[test]
    fn workers_with_other_timeouts_and_names_have_the_same_probes() {
        for (line, last) in [
            ("brpop a b 2.5", "blpop b 0"),
            ("blmpop 7 2 a b left count 3", "blpop b 0"),
            ("blmove a b left right 0", "blpop a 0"),
            ("bzmpop 1 2 a b max", "bzpopmin b 0"),
            ("xread count 5 block 20 streams a b 4 7", "xread count 5 block 0 streams b 7"),
            (
                "xreadgroup group g me block 9 streams a >",
                "xreadgroup group g  block 0 streams a >",
            ),
        ] {
            let args = words(line);
            assert_eq!(
                probes(lookup(&args).unwrap(), &args).pop().unwrap()[..],
                words(last),
                "{line}"
            );
        }
    }

    #[test]
    fn a_count_of_very_many_keys_has_a_part_for_each_slot() {
        let line = (0..200_000).fold("exists 7".to_owned(), |line, n| line + &format!(" {n}"));
        let (args, mut parts) = (words(&line), EntryWriter::default());
        let call = Call { command: lookup(&args).unwrap(), args: &args, db: 0 };
        let plan = Plan::of(&call, &mut parts).unwrap();
        assert!(parts.records() <= usize::from(SLOTS));
        let (mut records, mut part) = (parts.reader(), ArgVec::new());
        let mut replies = std::iter::from_fn(|| {
            records.next_command(&mut part)?;
            assert!(part[1..].iter().all(|key| slot_of(key) == slot_of(part[1])));
            Some(Reply::Integer(part.len() as i64 - 1))
        });
        assert_eq!(plan.join(&mut replies, 0), Reply::Integer(200_001));
    }

    #[test]
    fn a_pop_can_do_without_its_later_keys_only() {
        let without_x = |line: &str| {
            let args = words(line);
            let kept = with_first_keys(lookup(&args).unwrap(), &args, |key| key == b"x")?;
            String::from_utf8(kept.join(&b' ')).ok()
        };
        assert_eq!(without_x("brpop a b x c 1").unwrap(), "brpop a b 1");
        assert_eq!(without_x("bzmpop 1 3 a x c min").unwrap(), "bzmpop 1 1 a min");
        for line in ["brpop x a 1", "brpop a b 1", "blmove a x left left 0"] {
            assert_eq!(without_x(line), None, "{line}");
        }
    }
}

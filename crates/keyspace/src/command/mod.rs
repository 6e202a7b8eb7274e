//! The command table: collects the rows, each defined next to its handler, numbers them, and finds them by
//! name.

mod arg;
mod effects;
mod flags;
mod keys;
pub(crate) mod level;
mod names;
mod spec;

use std::sync::LazyLock;

use resp::Reply;

pub use self::arg::{Arg, ArgKind};
pub use self::effects::{
    AccessRule, ChannelArgs, Coverage, DatabaseCommand, KeyAccess, Merge, Misses,
};
pub use self::flags::Flags;
pub use self::keys::Keys;
pub use self::level::{Level, NeededLevel};
pub use self::names::NameIndex;
pub use self::spec::{CommandId, Group, Spec};
use crate::access::{Txn, View};
use crate::put_back::PutBack;
use crate::script::Engine;
use crate::{
    across, bitmap, bloom, countmin, cuckoo, expiry, generic, geo, hash, hyperloglog, importing,
    indexes, internal, json, list, once, script, set, stream, string, tdigest, topk, zset,
};

/// A request's arguments, the command's name first.
pub type Args<'a> = &'a [&'a [u8]];

/// A data command: its metadata and its handler.
#[derive(Clone, Copy, Debug)]
pub struct Command {
    /// The metadata.
    pub spec: Spec,
    /// The handler.
    pub run: Run,
}

/// A handler. Its type decides whether it can write.
#[derive(Clone, Copy, Debug)]
pub enum Run {
    /// Only reads.
    Read(for<'v> fn(&'v View<'_>, Args<'_>) -> Reply<'v>),
    /// May change the keyspace.
    Write(fn(&mut Txn<'_>, Args<'_>) -> Reply<'static>),
    /// May block the client until there is a result (`BLPOP`).
    Block(&'static Block),
    /// A container for subcommands (`OBJECT`).
    Container(&'static [Command]),
    /// Runs only on the leader, on a draft of the keyspace; the log gets its writes as other
    /// commands (`EVAL`).
    Draft(fn(&mut Engine, Args<'_>) -> Reply<'static>),
}

/// A blocking command. The keyspace itself never blocks: it attempts the command, and the server
/// retries when one of its keys changes.
#[derive(Debug)]
pub struct Block {
    /// The attempt: a read or a write. To block, it returns [`Reply::Null`] or [`Reply::NullArray`]
    /// and changes nothing. Inside MULTI and in scripts that is the final reply.
    pub run: Run,
    /// The timeout in these arguments, 0 for none. `None`: the command must not block, or the
    /// arguments are malformed, for which the attempt returns the error.
    pub timeout_ms: fn(Args<'_>) -> Option<u64>,
    /// The arguments for retries, if these would mean something else by then (`XREAD ... $`).
    /// Called with the state that the first attempt saw.
    pub later: fn(&View<'_>, Args<'_>) -> Option<Vec<Vec<u8>>>,
    /// Whether the client keeps waiting while a key holds another type, as with pops. Otherwise a
    /// retry returns the WRONGTYPE error.
    pub waits_on_wrong_type: bool,
    /// How to put back what it has popped, if nothing but its reply has that.
    pub put_back: Option<fn(Args<'_>) -> PutBack>,
}

/// When a blocked command may find something although none of its keys has changed.
#[derive(Clone, Copy, Debug)]
pub struct Due {
    /// Whether that can happen with these arguments.
    pub applies: fn(Args<'_>) -> bool,
    /// The Unix time in milliseconds; `None`: not before a key changes.
    pub at_ms: fn(&View<'_>, Args<'_>) -> Option<u64>,
}

/// Says of a command that goes through the log that it returns data and leaves them stored. Any number of clients can
/// ask for those at once, so the reply is measured before its entry exists.
#[derive(Clone, Copy, Debug)]
pub struct DataCopy {
    /// Whether it does so with these arguments.
    pub applies: fn(Args<'_>) -> bool,
    /// About the size of the reply, found in a moment; `None`: it has to run for that.
    pub bytes: fn(&View<'_>, Args<'_>) -> Option<usize>,
}

impl DataCopy {
    /// For a command that always does.
    pub(crate) const fn of(bytes: fn(&View<'_>, Args<'_>) -> Option<usize>) -> DataCopy {
        DataCopy { applies: |_| true, bytes }
    }
}

impl Run {
    /// The handler to run now: the attempt of a blocking command, else the handler itself.
    pub fn attempt(self) -> Run {
        match self {
            Run::Block(block) => block.run,
            run => run,
        }
    }

    /// Whether it may change the keyspace.
    pub fn writes(self) -> bool {
        matches!(self.attempt(), Run::Write(_))
    }
}

/// The families' rows, in the order in which COMMAND lists them. Internal commands come last.
static FAMILIES: &[&[Command]] = &[
    string::COMMANDS,
    bitmap::COMMANDS,
    hyperloglog::COMMANDS,
    list::COMMANDS,
    set::COMMANDS,
    hash::COMMANDS,
    zset::COMMANDS,
    geo::COMMANDS,
    stream::COMMANDS,
    bloom::COMMANDS,
    countmin::COMMANDS,
    topk::COMMANDS,
    tdigest::COMMANDS,
    cuckoo::COMMANDS,
    generic::COMMANDS,
    expiry::COMMANDS,
    script::COMMANDS,
    json::COMMANDS,
    indexes::COMMANDS,
    once::COMMANDS,
    internal::COMMANDS,
    importing::COMMANDS,
    importing::several_slots::COMMANDS,
    generic::SLOT_COMMANDS,
    script::CATALOG_COMMANDS,
    across::COMMANDS,
    generic::PART_COMMANDS,
    indexes::INTERNAL_COMMANDS,
];

/// The rows with their numbers, and their names.
struct Registry {
    commands: &'static [Command],
    names: NameIndex,
    count: u16,
}

static REGISTRY: LazyLock<Registry> = LazyLock::new(|| {
    let mut count = 0;
    let commands = register(FAMILIES.iter().copied().flatten(), &mut count);
    let names: Vec<&str> = commands.iter().map(|command| command.spec.name).collect();
    Registry { commands, names: NameIndex::new(&names), count }
});

/// Copies rows, with the next numbers. They live as long as the process.
fn register<'r>(rows: impl Iterator<Item = &'r Command>, next: &mut u16) -> &'static [Command] {
    let numbered = rows.map(|row| {
        let spec = Spec { id: CommandId(*next), ..row.spec };
        *next += 1;
        let run = match row.run {
            Run::Container(subcommands) => Run::Container(register(subcommands.iter(), next)),
            run => run,
        };
        Command { spec, run }
    });
    numbered.collect::<Vec<_>>().leak()
}

/// The row for a request, ignoring case. For a container, the subcommand's row if the second
/// argument names one, else the container's own. `None`: no such command.
pub fn lookup(args: Args<'_>) -> Option<&'static Command> {
    let Registry { commands, names, .. } = &*REGISTRY;
    let position = names.find(args.first()?, |position| commands[position].spec.name)?;
    let command = &commands[position];
    let (Run::Container(subcommands), Some(wanted)) = (command.run, args.get(1)) else {
        return Some(command);
    };
    let is_wanted = |row: &&Command| row.spec.name.as_bytes().eq_ignore_ascii_case(wanted);
    Some(subcommands.iter().find(is_wanted).unwrap_or(command))
}

/// Every data command, family by family.
pub fn all() -> impl Iterator<Item = &'static Command> {
    REGISTRY.commands.iter()
}

/// How many numbers are given to data commands and their subcommands, from 0.
pub fn count() -> u16 {
    REGISTRY.count
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::names::NAME_BYTES_MAX;
    use super::*;

    fn rows() -> Vec<(Option<&'static Command>, &'static Command)> {
        let mut rows = Vec::new();
        for command in all() {
            rows.push((None, command));
            if let Run::Container(subcommands) = command.run {
                rows.extend(subcommands.iter().map(|row| (Some(command), row)));
            }
        }
        rows
    }

    #[test]
    fn every_row_is_found_by_its_name_in_any_case() {
        for (parent, row) in rows() {
            let path: Vec<String> =
                parent.iter().chain([&row]).map(|row| row.spec.name.to_uppercase()).collect();
            let args: Vec<&[u8]> = path.iter().map(|name| name.as_bytes()).collect();
            assert!(std::ptr::eq(lookup(&args).unwrap(), row), "{path:?}");
        }
    }

    #[test]
    fn lookup_of_an_unknown_name_finds_nothing() {
        assert!(lookup(&[]).is_none());
        assert!(lookup(&[b""]).is_none());
        assert!(lookup(&[b"gett"]).is_none());
        assert!(lookup(&[b"get\0"]).is_none());
        assert!(lookup(&[&[b'g'; 100]]).is_none());
    }

    #[test]
    fn an_unknown_subcommand_finds_its_container() {
        let object = lookup(&[b"object"]).unwrap();
        assert!(matches!(object.run, Run::Container(_)));
        assert!(std::ptr::eq(lookup(&[b"OBJECT", b"nope"]).unwrap(), object));
    }

    #[test]
    fn names_are_short_lower_case_and_unique() {
        let mut seen = BTreeSet::new();
        for (parent, row) in rows() {
            let name = row.spec.name;
            assert!(seen.insert((parent.map(|parent| parent.spec.name), name)), "{name} twice");
            assert!(!name.is_empty() && name.len() <= NAME_BYTES_MAX, "{name}");
            let lower = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-' | b'.');
            assert!(name.bytes().all(lower), "{name}");
        }
    }

    #[test]
    fn flags_arity_keys_and_handler_of_a_row_agree() {
        for (parent, row) in rows() {
            let Spec { name, flags, keys, arity, args, .. } = row.spec;
            // Whether a script writes is known only after it ran; its flags are those of Redis.
            let drafts = matches!(row.run, Run::Draft(_));
            let write = if drafts { flags.has(Flags::WRITE) } else { row.run.writes() };
            let read = matches!(row.run.attempt(), Run::Read(_));
            let blocks = matches!(row.run, Run::Block(_));
            assert_eq!(flags.has(Flags::BLOCKING), blocks, "{name}: the flag and the handler");
            assert_eq!(flags.has(Flags::WRITE), write, "{name}: the flag and the handler");
            let keyless = flags.has(Flags::KEYLESS_DATA);
            let has_keys = !matches!(keys, Keys::None);
            let looks = read && (keyless || has_keys);
            assert!(
                drafts || flags.has(Flags::READONLY) == looks,
                "{name}: the flag and the handler"
            );
            assert!(!flags.has(Flags::DENYOOM) || write, "{name}: only writes take memory");
            assert!(arity != 0, "{name}: the name itself counts");
            let words = if parent.is_some() { 2 } else { 1 };
            let fixed = |arg: &Arg| !arg.optional;
            let least =
                words + args.iter().filter(|arg| fixed(arg)).map(least_words).sum::<usize>();
            let most_is_least = !args.iter().any(|arg| arg.optional || arg.multiple);
            if !matches!(row.run, Run::Container(_)) {
                assert_eq!(arity.unsigned_abs() as usize, least, "{name}: arity and arguments");
                assert!(arity < 0 || most_is_least, "{name}: a fixed arity, but arguments vary");
            }
            assert!(!(keyless && has_keys), "{name}: names keys, so it is not keyless");
            let beside = matches!(row.spec.group, Group::Scripting | Group::Search)
                || flags.has(Flags::INTERNAL);
            assert!(!write || keyless || has_keys || beside, "{name}: a write without keys");
            if let Keys::Range { first, last, step } = keys {
                assert!(first >= words && step > 0, "{name}");
                assert!(last < 0 || last as usize >= first, "{name}");
                assert!(
                    arity.unsigned_abs() as usize > first,
                    "{name}: its first key may be missing"
                );
            }
        }
    }

    fn least_words(arg: &Arg) -> usize {
        let token = usize::from(arg.token.is_some());
        match arg.kind {
            ArgKind::PureToken => 1,
            ArgKind::OneOf(choices) => token + choices.iter().map(least_words).min().unwrap_or(0),
            ArgKind::Block(parts) => {
                token + parts.iter().filter(|arg| !arg.optional).map(least_words).sum::<usize>()
            }
            _ => token + 1,
        }
    }

    fn indexes(keys: Keys, args: &[&str]) -> Result<Vec<usize>, &'static str> {
        let args: Vec<&[u8]> = args.iter().map(|arg| arg.as_bytes()).collect();
        let spec = Spec { keys, ..lookup(&[b"get"]).unwrap().spec };
        let mut found = Vec::new();
        spec.key_indexes(&args, &mut |index| found.push(index)).map(|()| found)
    }

    #[test]
    fn key_indexes_follow_the_row() {
        let range = |first, last, step| Keys::Range { first, last, step };
        assert_eq!(indexes(range(1, 1, 1), &["get", "k"]), Ok(vec![1]));
        assert_eq!(indexes(range(1, -1, 1), &["del", "a", "b", "c"]), Ok(vec![1, 2, 3]));
        assert_eq!(indexes(range(1, -1, 2), &["mset", "a", "1", "b", "2"]), Ok(vec![1, 3]));
        assert_eq!(indexes(range(1, -2, 1), &["blpop", "a", "b", "0"]), Ok(vec![1, 2]));
        assert_eq!(indexes(range(1, -1, 1), &["del"]), Ok(vec![]));
        assert_eq!(indexes(range(2, 2, 1), &["object"]), Ok(vec![]));
        assert_eq!(indexes(Keys::None, &["scan", "0"]), Ok(vec![]));
        let computed = Keys::Computed(|args| vec![args.len() - 1]);
        assert_eq!(indexes(computed, &["x", "y", "z"]), Ok(vec![2]));
    }

    #[test]
    fn a_cluster_refuses_commands_that_access_other_keys_or_databases() {
        let refused = |line: &str, databases| {
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            lookup(&args).unwrap().spec.refused_in_cluster.unwrap()(&args, databases)
        };
        let refused_option = |line: &str| {
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let refusal = lookup(&args).unwrap().spec.reaches_any_slot.unwrap()(&args)?;
            assert!(
                refusal.ends_with("when keys formed by the pattern may be in different slots.")
            );
            refusal.split(' ').nth(1)
        };
        let (by, get) = (Some("BY"), Some("GET"));
        for (line, option) in [
            ("sort k by w_* get #", by),
            ("sort_ro k limit 0 1 BY *", by),
            ("sort k by nosort GET o_*", get),
            ("sort k get nostar", get),
            ("sort k by {k*}", by),
            ("sort k by *{k}", by),
            ("sort k by {}{k}*", by),
            ("sort k by {other}*", by),
            ("sort k get w_*->{k}", get),
            ("sort k by {k}* get {k}*->* get x{k}y* get # get k", None),
            ("sort {{k}l by {{k}*", None),
            ("sort k by {other}", None),
            ("sort k by get store by desc limit get by", None),
            ("sort k*", None),
            ("sort k get", None),
        ] {
            assert_eq!(refused_option(line), option, "{line}");
        }
        let copying = Some("ERR Copying to another database is not allowed in cluster mode");
        assert_eq!(refused("copy a b replace DB 1", 1), copying);
        assert_eq!(refused("copy a b db 0", 1), None);
        assert_eq!(refused("copy a b db x", 1), None);
        assert_eq!(refused("move a 0", 1), Some("ERR MOVE is not allowed in cluster mode"));
        let missing = Some("ERR DB index is out of range");
        for line in
            ["copy a b db 4", "copy a b replace db -1", "move a 4", "move a -1", "swapdb 0 4"]
        {
            assert_eq!(refused(line, 4), missing, "{line}");
        }
        for line in
            ["copy a b db 3", "copy a b db x", "move a 3", "move a x", "swapdb 3 0", "swapdb 4 x"]
        {
            assert_eq!(refused(line, 4), None, "{line}");
        }
    }

    #[test]
    fn a_bad_key_count_is_an_error() {
        let counted = |args: &[&str]| indexes(Keys::Counted { at: 1 }, args);
        assert_eq!(counted(&["sintercard", "2", "a", "b", "limit", "1"]), Ok(vec![2, 3]));
        let pairs = |args: &[&str]| indexes(Keys::CountedPairs { at: 1 }, args);
        assert_eq!(pairs(&["msetex", "2", "a", "1", "b", "2", "nx"]), Ok(vec![2, 4]));
        for count in ["3", "0", "-1", "x", "9223372036854775807", "-9223372036854775808"] {
            assert!(counted(&["sintercard", count, "a", "b"]).is_err(), "{count}");
            assert!(pairs(&["msetex", count, "a", "1", "b", "2", "nx"]).is_err(), "{count}");
        }
        assert!(counted(&["sintercard"]).is_err());
    }

    #[test]
    fn keys_after_a_keyword_are_half_of_what_follows() {
        let options = &[("COUNT", 1), ("GROUP", 2)];
        let keys = Keys::After { keyword: "STREAMS", from: 1, options };
        let after = |args: &[&str]| indexes(keys, args);
        assert_eq!(after(&["xread", "count", "1", "streams", "a", "b", "0", "0"]), Ok(vec![4, 5]));
        assert!(after(&["xread", "streams", "a", "b", "0"]).is_err());
        assert!(after(&["xread", "streams"]).is_err());
        assert!(after(&["xread", "count"]).is_err());
        // A group or consumer may be named like the keyword.
        for line in ["group streams c streams a >", "noack group g streams streams a >"] {
            let args: Vec<&str> = std::iter::once("xreadgroup").chain(line.split(' ')).collect();
            assert_eq!(after(&args), Ok(vec![args.len() - 2]), "{line}");
        }
    }
}

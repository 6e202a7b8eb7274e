//! Converts rows into the replies of COMMAND INFO, COMMAND DOCS and COMMAND GETKEYSANDFLAGS.
//!
//! Everything is derived from the rows.

use std::borrow::Cow;

use keyspace::command::{Arg, ArgKind, Flags, Group, KeyAccess, Keys};
use keyspace::{Args, Spec};
use resp::Reply;

use super::{Row, registry};

/// The entry of COMMAND INFO.
pub(super) fn info(row: Row) -> Reply<'static> {
    let spec = row.spec();
    let subcommands = registry::subcommands(row);
    let (first, last, step) = legacy_keys(spec.keys);
    Reply::Array(vec![
        text(registry::full_name(spec)),
        Reply::Integer(spec.arity.into()),
        statuses(flags(spec.flags).into_iter()),
        Reply::Integer(first),
        Reply::Integer(last),
        Reply::Integer(step),
        statuses(categories(row).into_iter()),
        Reply::Set(spec.tips.iter().copied().map(text).collect()),
        Reply::Set(key_specs(spec)),
        // Redis returns an empty set if there are none, but an array otherwise.
        if subcommands.len() == 0 {
            Reply::Set(Vec::new())
        } else {
            Reply::Array(subcommands.map(info).collect())
        },
    ])
}

/// The key and value of COMMAND DOCS.
pub(super) fn docs(row: Row) -> (Reply<'static>, Reply<'static>) {
    let spec = row.spec();
    let mut pairs = vec![
        (text("summary"), text(spec.summary)),
        (text("since"), text(spec.since)),
        (text("group"), text(group(spec.group))),
    ];
    if !spec.complexity.is_empty() {
        pairs.push((text("complexity"), text(spec.complexity)));
    }
    if !spec.args.is_empty() {
        pairs.push((text("arguments"), arguments(spec.args)));
    }
    let subcommands = registry::subcommands(row);
    if subcommands.len() > 0 {
        let subcommands = subcommands.map(docs).collect();
        pairs.push((text("subcommands"), Reply::Map(subcommands)));
    }
    (text(registry::full_name(spec)), Reply::Map(pairs))
}

/// The entry of COMMAND GETKEYSANDFLAGS for the key at `index`, the `ordinal`-th of its command.
pub(super) fn key_and_flags(
    spec: &Spec,
    args: Args<'_>,
    index: usize,
    ordinal: usize,
) -> Reply<'static> {
    let flags = spec.key_access(args, ordinal).flags();
    let shown = flags.iter().copied().filter(|flag| *flag != "variable_flags");
    Reply::Array(vec![Reply::Bulk(args[index].to_vec().into()), statuses(shown)])
}

/// A group's name.
pub(super) fn group(group: Group) -> &'static str {
    match group {
        Group::Generic => "generic",
        Group::String => "string",
        Group::Bitmap => "bitmap",
        Group::HyperLogLog => "hyperloglog",
        Group::List => "list",
        Group::Set => "set",
        Group::Hash => "hash",
        Group::SortedSet => "sorted-set",
        Group::Geo => "geo",
        Group::Stream => "stream",
        // Redis has them in a module.
        Group::Bloom | Group::CountMin | Group::TopK | Group::Tdigest | Group::Cuckoo => "module",
        Group::Connection => "connection",
        Group::Server => "server",
        Group::Cluster => "cluster",
        Group::Sentinel => "sentinel",
        Group::Transactions => "transactions",
        Group::PubSub => "pubsub",
        Group::Scripting => "scripting",
        Group::Json => "json",
        Group::Search => "search",
    }
}

/// The names of the flags, in Redis' order, without those that only this server has.
pub(super) fn flags(flags: Flags) -> Vec<&'static str> {
    const NAMES: [(Flags, &str); 19] = [
        (Flags::WRITE, "write"),
        (Flags::READONLY, "readonly"),
        (Flags::DENYOOM, "denyoom"),
        (Flags::ADMIN, "admin"),
        (Flags::PUBSUB, "pubsub"),
        (Flags::NOSCRIPT, "noscript"),
        (Flags::BLOCKING, "blocking"),
        (Flags::LOADING, "loading"),
        (Flags::STALE, "stale"),
        (Flags::SKIP_MONITOR, "skip_monitor"),
        (Flags::SKIP_SLOWLOG, "skip_slowlog"),
        (Flags::FAST, "fast"),
        (Flags::NO_AUTH, "no_auth"),
        (Flags::NO_MULTI, "no_multi"),
        (Flags::MOVABLE_KEYS, "movablekeys"),
        (Flags::NO_ASYNC_LOADING, "no_async_loading"),
        (Flags::ALLOW_BUSY, "allow_busy"),
        (Flags::NO_MANDATORY_KEYS, "no_mandatory_keys"),
        (Flags::ASKING, "asking"),
    ];
    NAMES.iter().filter(|(flag, _)| flags.has(*flag)).map(|(_, name)| *name).collect()
}

/// ACL categories in Redis' order.
pub(super) fn categories(row: Row) -> Vec<&'static str> {
    let spec = row.spec();
    if let Some(categories) = spec.categories {
        return categories.to_vec();
    }
    if row.is_container() {
        return vec!["@slow"];
    }
    let flags = spec.flags;
    let admin = flags.has(Flags::ADMIN);
    let keyspace = spec.group == Group::Generic
        || (spec.group == Group::Server && flags.has(Flags::KEYLESS_DATA));
    let dangerous = admin || flags.has(Flags::DANGEROUS);
    let fast = flags.has(Flags::FAST);
    let all = [
        ("@keyspace", keyspace),
        ("@read", flags.has(Flags::READONLY) && spec.group != Group::Scripting),
        ("@write", flags.has(Flags::WRITE)),
        ("@set", spec.group == Group::Set),
        ("@sortedset", spec.group == Group::SortedSet),
        ("@list", spec.group == Group::List),
        ("@hash", spec.group == Group::Hash),
        ("@string", spec.group == Group::String),
        ("@bitmap", spec.group == Group::Bitmap),
        ("@hyperloglog", spec.group == Group::HyperLogLog),
        ("@geo", spec.group == Group::Geo),
        ("@stream", spec.group == Group::Stream),
        ("@pubsub", flags.has(Flags::PUBSUB)),
        ("@admin", admin),
        ("@fast", fast),
        ("@slow", !fast),
        ("@blocking", flags.has(Flags::BLOCKING)),
        ("@dangerous", dangerous),
        ("@connection", spec.group == Group::Connection),
        ("@transaction", spec.group == Group::Transactions),
        ("@scripting", spec.group == Group::Scripting),
        ("@json", spec.group == Group::Json),
        ("@search", spec.group == Group::Search),
    ];
    all.iter().filter(|(_, has)| *has).map(|(category, _)| *category).collect()
}

/// First key, last key and step, for clients that do not use key specs; zeros if the keys are not a
/// plain range.
fn legacy_keys(keys: Keys) -> (i64, i64, i64) {
    match keys {
        Keys::Range { first, last, step } => (number(first), last.into(), number(step)),
        Keys::FirstAndCounted { .. } | Keys::FirstAndBehind { .. } | Keys::FirstAndComputed(_) => {
            (1, 1, 1)
        }
        Keys::None
        | Keys::Counted { .. }
        | Keys::CountedPairs { .. }
        | Keys::After { .. }
        | Keys::Computed(_) => (0, 0, 0),
    }
}

/// How to find further keys: up to the last one, relative to the first, in steps; `limit`: only in this part of the
/// arguments.
fn range(last: i64, step: usize, limit: i64) -> Reply<'static> {
    typed(
        "range",
        vec![
            ("lastkey", Reply::Integer(last)),
            ("keystep", Reply::Integer(number(step))),
            ("limit", Reply::Integer(limit)),
        ],
    )
}

/// The key specs: how to find the first key, and from there the others.
fn key_specs(spec: &Spec) -> Vec<Reply<'static>> {
    let access = |ordinal| spec.access.of_key(spec.flags, ordinal);
    let with_access = |access: KeyAccess, begin, find| {
        Reply::Map(vec![
            (text("flags"), statuses(access.flags().iter().copied())),
            (text("begin_search"), begin),
            (text("find_keys"), find),
        ])
    };
    let one = |ordinal, begin, find| with_access(access(ordinal), begin, find);
    let index = |index: usize| typed("index", vec![("index", Reply::Integer(number(index)))]);
    let counted = |step| {
        typed(
            "keynum",
            vec![
                ("keynumidx", Reply::Integer(0)),
                ("firstkey", Reply::Integer(1)),
                ("keystep", Reply::Integer(step)),
            ],
        )
    };
    let behind = |keyword: &'static str, from: usize| {
        typed(
            "keyword",
            vec![("keyword", text(keyword)), ("startfrom", Reply::Integer(number(from)))],
        )
    };
    let unknown = || typed("unknown", Vec::new());
    // Keys that match a pattern cannot be derived from the arguments.
    let has_patterns = spec.flags.has(Flags::PATTERN_KEYS);
    let patterns = has_patterns.then(|| with_access(KeyAccess::Reads, unknown(), unknown()));
    let specs = match spec.keys {
        Keys::None => Vec::new(),
        // COPY and BITOP access their first key differently: it has its own spec.
        Keys::Range { first, last, step: 1 }
            if i64::from(last) != number(first) && access(0) != access(1) =>
        {
            let last = i64::from(last);
            let rest = if last < 0 { last } else { last - number(first) - 1 };
            vec![one(0, index(first), range(0, 1, 0)), one(1, index(first + 1), range(rest, 1, 0))]
        }
        Keys::Range { first, last, step } => {
            // Relative to the first key, unless counted from the end.
            let last = i64::from(last);
            let last = if last < 0 { last } else { last - number(first) };
            vec![one(0, index(first), range(last, step, 0))]
        }
        Keys::Counted { at } => vec![one(0, index(at), counted(1))],
        Keys::CountedPairs { at } => vec![one(0, index(at), counted(2))],
        Keys::FirstAndCounted { at } => {
            vec![one(0, index(1), range(0, 1, 0)), one(1, index(at), counted(1))]
        }
        Keys::FirstAndBehind { keywords, from } => {
            let others =
                keywords.iter().map(|keyword| one(1, behind(keyword, from), range(0, 1, 0)));
            std::iter::once(one(0, index(1), range(0, 1, 0))).chain(others).collect()
        }
        // A limit of 2 means that the keys are the first half of the remaining arguments.
        Keys::After { keyword, from, .. } => vec![one(0, behind(keyword, from), range(-1, 1, 2))],
        Keys::FirstAndComputed(_) => {
            let stored = one(1, unknown(), unknown());
            let first = one(0, index(1), range(0, 1, 0));
            return std::iter::once(first).chain(patterns).chain([stored]).collect();
        }
        Keys::Computed(_) => vec![one(0, unknown(), unknown())],
    };
    specs.into_iter().chain(patterns).collect()
}

fn arguments(args: &'static [Arg]) -> Reply<'static> {
    Reply::Array(args.iter().map(argument).collect())
}

fn argument(arg: &'static Arg) -> Reply<'static> {
    let mut pairs = vec![(text("name"), text(arg.name)), (text("type"), text(kind(arg.kind)))];
    if matches!(arg.kind, ArgKind::Key) {
        pairs.push((text("key_spec_index"), Reply::Integer(0)));
    }
    if let Some(token) = arg.token {
        pairs.push((text("token"), text(token)));
    }
    if arg.optional || arg.multiple {
        let flags = [
            ("optional", arg.optional),
            ("multiple", arg.multiple),
            ("multiple_token", arg.multiple_token),
        ];
        let set = flags.into_iter().filter(|(_, set)| *set).map(|(name, _)| name);
        pairs.push((text("flags"), statuses(set)));
    }
    if let ArgKind::OneOf(inner) | ArgKind::Block(inner) = arg.kind {
        pairs.push((text("arguments"), arguments(inner)));
    }
    Reply::Map(pairs)
}

fn kind(kind: ArgKind) -> &'static str {
    match kind {
        ArgKind::Key => "key",
        ArgKind::String => "string",
        ArgKind::Integer => "integer",
        ArgKind::Double => "double",
        ArgKind::Pattern => "pattern",
        ArgKind::UnixTime => "unix-time",
        ArgKind::PureToken => "pure-token",
        ArgKind::OneOf(_) => "oneof",
        ArgKind::Block(_) => "block",
    }
}

fn typed(kind: &'static str, fields: Vec<(&'static str, Reply<'static>)>) -> Reply<'static> {
    let fields = fields.into_iter().map(|(name, value)| (text(name), value)).collect();
    Reply::Map(vec![(text("type"), text(kind)), (text("spec"), Reply::Map(fields))])
}

fn statuses<'a>(words: impl Iterator<Item = &'static str>) -> Reply<'a> {
    Reply::Set(words.map(|word| Reply::Status(Cow::Borrowed(word))).collect())
}

fn text(text: &'static str) -> Reply<'static> {
    Reply::Bulk(text.as_bytes().into())
}

fn number(small: usize) -> i64 {
    i64::try_from(small).expect("positions in a row are small")
}

#[cfg(test)]
mod tests {
    use resp::Protocol;

    use super::super::testing::encoded;
    use super::*;

    fn row(name: &str) -> Row {
        registry::by_full_name(name.as_bytes()).unwrap()
    }

    /// A reply as text on one line; maps and sets are marked as in RESP3.
    fn shown(reply: &Reply<'_>) -> String {
        let list = |items: &[Reply<'_>]| items.iter().map(shown).collect::<Vec<_>>().join(" ");
        match reply {
            Reply::Status(text) => text.to_string(),
            Reply::Bulk(bytes) => format!("{:?}", String::from_utf8_lossy(bytes)),
            Reply::Integer(number) => number.to_string(),
            Reply::Array(items) => format!("[{}]", list(items)),
            Reply::Set(items) => format!("~[{}]", list(items)),
            Reply::Map(pairs) => {
                let pair = |(key, value)| format!("{}: {}", shown(key), shown(value));
                let pairs: Vec<_> = pairs.iter().map(|(key, value)| pair((key, value))).collect();
                format!("{{{}}}", pairs.join(", "))
            }
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn info_of_get_is_redis() {
        // Captured from redis-server 7.0.15 after HELLO 3 and HELLO 2.
        let resp3 = "*10\r\n$3\r\nget\r\n:2\r\n~2\r\n+readonly\r\n+fast\r\n:1\r\n:1\r\n:1\r\n~3\r\n+@read\r\n\
                     +@string\r\n+@fast\r\n~0\r\n~1\r\n%3\r\n$5\r\nflags\r\n~2\r\n+RO\r\n+access\r\n\
                     $12\r\nbegin_search\r\n%2\r\n$4\r\ntype\r\n$5\r\nindex\r\n$4\r\nspec\r\n%1\r\n\
                     $5\r\nindex\r\n:1\r\n$9\r\nfind_keys\r\n%2\r\n$4\r\ntype\r\n$5\r\nrange\r\n$4\r\nspec\r\n\
                     %3\r\n$7\r\nlastkey\r\n:0\r\n$7\r\nkeystep\r\n:1\r\n$5\r\nlimit\r\n:0\r\n~0\r\n";
        let info = info(row("get"));
        assert_eq!(encoded(&info, Protocol::Resp3), resp3);
        let resp2 = encoded(&info, Protocol::Resp2);
        assert!(!resp2.contains(['~', '%']), "{resp2}");
        assert!(resp2.ends_with("$5\r\nlimit\r\n:0\r\n*0\r\n"), "{resp2}");
    }

    #[test]
    fn info_of_other_shapes() {
        insta::assert_snapshot!(shown(&info(row("client|list"))), @r#"["client|list" -2 ~[admin noscript loading stale] 0 0 0 ~[@admin @slow @dangerous @connection] ~["nondeterministic_output"] ~[] ~[]]"#);
        insta::assert_snapshot!(shown(&info(row("mset"))), @r#"["mset" -3 ~[write denyoom] 1 -1 2 ~[@write @string @slow] ~["request_policy:multi_shard" "response_policy:all_succeeded"] ~[{"flags": ~[OW update], "begin_search": {"type": "index", "spec": {"index": 1}}, "find_keys": {"type": "range", "spec": {"lastkey": -1, "keystep": 2, "limit": 0}}}] ~[]]"#);
        insta::assert_snapshot!(shown(&info(row("rename"))), @r#"["rename" 3 ~[write] 1 2 1 ~[@keyspace @write @slow] ~[] ~[{"flags": ~[RW access delete], "begin_search": {"type": "index", "spec": {"index": 1}}, "find_keys": {"type": "range", "spec": {"lastkey": 0, "keystep": 1, "limit": 0}}} {"flags": ~[OW update], "begin_search": {"type": "index", "spec": {"index": 2}}, "find_keys": {"type": "range", "spec": {"lastkey": 0, "keystep": 1, "limit": 0}}}] ~[]]"#);
        insta::assert_snapshot!(shown(&info(row("readonly"))), @r#"["readonly" 1 ~[loading stale fast] 0 0 0 ~[@fast @connection] ~[] ~[] ~[]]"#);
    }

    #[test]
    fn docs_follow_the_row() {
        let (name, docs) = docs(row("client|reply"));
        insta::assert_snapshot!(shown(&name), @r#""client|reply""#);
        insta::assert_snapshot!(shown(&docs), @r#"{"summary": "Chooses whether this connection gets replies.", "since": "3.2.0", "group": "connection", "complexity": "O(1)", "arguments": [{"name": "action", "type": "oneof", "arguments": [{"name": "on", "type": "pure-token", "token": "ON"} {"name": "off", "type": "pure-token", "token": "OFF"} {"name": "skip", "type": "pure-token", "token": "SKIP"}]}]}"#);
    }

    #[test]
    fn categories_are_redis() {
        let cases = [
            ("get", "@read @string @fast"),
            ("set", "@write @string @slow"),
            ("del", "@keyspace @write @slow"),
            ("keys", "@keyspace @read @slow @dangerous"),
            ("dbsize", "@keyspace @read @fast"),
            ("flushall", "@keyspace @write @slow @dangerous"),
            ("object|encoding", "@keyspace @read @slow"),
            ("object", "@slow"),
            ("client", "@slow"),
            ("client|kill", "@admin @slow @dangerous @connection"),
            ("command", "@slow @connection"),
            ("command|docs", "@slow @connection"),
            ("config|set", "@admin @slow @dangerous"),
            ("exec", "@slow @transaction"),
            ("watch", "@fast @transaction"),
            ("role", "@admin @fast @dangerous"),
            ("time", "@fast"),
            ("wait", "@slow @blocking @connection"),
            ("info", "@slow @dangerous"),
            ("readonly", "@fast @connection"),
            ("cluster|myid", "@slow"),
            ("json.set", "@write @slow @json"),
            ("json.debug|memory", "@read @slow @json"),
            ("cluster|meet", "@admin @slow @dangerous"),
        ];
        for (name, expected) in cases {
            assert_eq!(categories(row(name)).join(" "), expected, "{name}");
        }
    }
}

//! XREAD, which returns the entries of several streams after given ids. Also parses the arguments
//! of XREADGROUP, which are the same.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use resp::Reply;

use super::claim::idle_time;
use super::cost::{self, Reading};
use super::id::{self, Id};
use super::{Stream, range, reply_size};
use crate::access::View;
use crate::across::Spread;
use crate::argument::{Answer, SYNTAX, integer, into_reply, is};
use crate::command::{
    Arg, ArgKind, Args, Block, Command, DataCopy, Flags, Group, Keys, Level, Run, Spec, level,
};

pub(super) const COUNT: Arg = Arg::new("count", ArgKind::Integer).after("COUNT").optional();
pub(super) const MAXCOUNT: Arg =
    Arg::new("maxcount", ArgKind::Integer).after("MAXCOUNT").optional();
pub(super) const MAXSIZE: Arg = Arg::new("maxsize", ArgKind::Integer).after("MAXSIZE").optional();
pub(super) const BLOCK: Arg = Arg::new("milliseconds", ArgKind::Integer).after("BLOCK").optional();
pub(super) const STREAMS: Arg = Arg::new(
    "streams",
    ArgKind::Block(&[Arg::key("key").multiple(), Arg::new("id", ArgKind::String).multiple()]),
)
.after("STREAMS");

pub(super) const XREAD: Command = Command {
    spec: Spec {
        name: "xread",
        group: Group::Stream,
        since: "5.0.0",
        complexity: "O(log(N)+M) for each stream, for M entries returned of N",
        summary: "Returns the entries of streams after given ids; can block until there are any.",
        arity: -4,
        keys: Keys::After { keyword: "STREAMS", from: 1, options: OPTIONS },
        flags: Flags::READONLY.and(Flags::BLOCKING).and(Flags::MOVABLE_KEYS).and(Flags::GATHERS),
        args: &[COUNT, MAXCOUNT, MAXSIZE, BLOCK, STREAMS],
        needs_level: Some(needed_level),
        spread: Spread::Streams,
        copy: Some(DataCopy::of(reply_size::of_read)),
        ..Spec::BASE
    },
    run: Run::Block(&Block {
        run: Run::Read(|view, args| into_reply(xread(view, args))),
        timeout_ms: |args| Request::read(args, 0).ok()?.block_ms,
        later,
        waits_on_wrong_type: true,
        put_back: None,
    }),
};

fn xread<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let request = Request::read(args, view.now_ms())?;
    let mut streams = Vec::new();
    let (has_repeats, mut named) = (request.repeats_key(), BTreeSet::new());
    for (key, id) in request.streams() {
        let stream = view.data::<Stream>(key)?;
        let is_repeat = has_repeats && !named.insert(key);
        let reading = if is_repeat { Reading::Again } else { Reading::First };
        if let Some(stream) = stream.filter(|_| is_repeat) {
            let start = id::parse(id).unwrap_or(Id::MAX);
            cost::spend_on_search(view.budget(), &stream.log, start, reading)?;
        }
        let last_id = match id {
            b"$" => stream.map(|stream| stream.log.last_id()).unwrap_or_default(),
            b"+" => {
                let last =
                    stream.and_then(|stream| Some((&stream.log, stream.log.last_live_id()?)));
                streams.extend(last.map(|(log, id)| (key, log, id..=id, reading)));
                continue;
            }
            b">" => {
                return Err(Reply::error(
                    "ERR The > ID can be specified only when calling XREADGROUP using the GROUP \
                     <group> <consumer> option.",
                ));
            }
            id => id::parse(id)?,
        };
        streams.extend(stream.map(|stream| (key, &stream.log, ids_after(last_id), reading)));
    }
    let (mut found, mut budget) = (Vec::new(), request.budget);
    for (key, log, ids, reading) in streams {
        let mut entries = Vec::new();
        for entry in log.range(ids).take(request.count) {
            cost::spend_on_entry(view.budget(), log, &entry, reading)?;
            let reply = range::reply(&entry);
            if !(budget.allows(&reply) && view.taken.push(&mut entries, reply)) {
                break;
            }
        }
        if !entries.is_empty() {
            found.push((Reply::Bulk(Cow::Owned(key.to_vec())), Reply::Array(entries)));
        }
    }
    Ok(reply_or_null(found))
}

/// The reply: the entries found, or null if there are none.
pub(super) fn reply_or_null<'v>(found: Vec<(Reply<'v>, Reply<'v>)>) -> Reply<'v> {
    if found.is_empty() { Reply::NullArray } else { Reply::PairedMap(found) }
}

/// The range of ids greater than `id`; empty if there are none.
pub(super) fn ids_after(id: Id) -> RangeInclusive<Id> {
    id.next().map_or(Id::MAX..=Id::MIN, |start| start..=Id::MAX)
}

/// `$` means the last id when the client sent the command, not at a retry, so it is replaced by
/// that id. So is `+`, the last entry, since the client waits only if there was none.
fn later(view: &View<'_>, args: Args<'_>) -> Option<Vec<Vec<u8>>> {
    let request = Request::read(args, view.now_ms()).ok()?;
    let is_last = |id: &[u8]| id == b"$" || id == b"+";
    if !request.ids.iter().any(|id| is_last(id)) {
        return None;
    }
    let mut later: Vec<Vec<u8>> = args.iter().map(|arg| arg.to_vec()).collect();
    let first = args.len() - request.ids.len();
    for (id_arg, (key, id)) in later[first..].iter_mut().zip(request.streams()) {
        if is_last(id) {
            let stream = view.data::<Stream>(key).ok().flatten();
            *id_arg = stream.map(|stream| stream.log.last_id()).unwrap_or_default().to_bytes();
        }
    }
    Some(later)
}

/// The options with values, of both commands.
pub(super) const OPTIONS: &[(&str, usize)] =
    &[("BLOCK", 1), ("COUNT", 1), ("GROUP", 2), ("CLAIM", 1), ("MAXCOUNT", 1), ("MAXSIZE", 1)];

/// The level that the options of both commands need. Malformed arguments need none: every version refuses them.
pub(super) fn needed_level(args: Args<'_>) -> Level {
    let has_new_option = |request: Request<'_>| {
        request.claim_idle_ms.is_some() || request.budget != Budget::default()
    };
    level::redis_8_if(Request::read(args, 0).is_ok_and(has_new_option))
}

/// How much may still be returned, of all streams together (MAXCOUNT, MAXSIZE).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Budget {
    entries: usize,
    /// Bytes of the entries in RESP.
    bytes: usize,
    is_used: bool,
}

impl Default for Budget {
    fn default() -> Budget {
        Budget { entries: usize::MAX, bytes: usize::MAX, is_used: false }
    }
}

impl Budget {
    /// The entries and the bytes that are left.
    pub(super) fn left(&self) -> (usize, usize) {
        (self.entries, self.bytes)
    }

    /// Whether another entry may be returned. That is always so for the first one.
    pub(super) fn allows(&mut self, entry: &Reply<'_>) -> bool {
        if self.bytes != usize::MAX {
            let left = self.bytes.checked_sub(range::reply_bytes(entry));
            if left.is_none() && self.is_used {
                self.entries = 0;
            }
            self.bytes = left.unwrap_or(0);
        }
        self.is_used = true;
        let allows = self.entries > 0;
        self.entries -= usize::from(allows);
        allows
    }
}

/// The parsed arguments.
pub(super) struct Request<'a> {
    /// The maximum number of entries of each stream.
    pub(super) count: usize,
    pub(super) budget: Budget,
    pub(super) block_ms: Option<u64>,
    /// For how long an entry must have been pending elsewhere to be claimed.
    pub(super) claim_idle_ms: Option<i64>,
    /// The group and the consumer.
    pub(super) reader: Option<[&'a [u8]; 2]>,
    pub(super) noack: bool,
    keys: &'a [&'a [u8]],
    ids: &'a [&'a [u8]],
}

impl<'a> Request<'a> {
    /// Parses the arguments of both commands, but not the ids.
    pub(super) fn read(args: &'a [&'a [u8]], now_ms: u64) -> Result<Request<'a>, Reply<'static>> {
        let of_group = is(args[0], "XREADGROUP");
        let mut request = Request {
            count: usize::MAX,
            budget: Budget::default(),
            block_ms: None,
            claim_idle_ms: None,
            reader: None,
            noack: false,
            keys: &[],
            ids: &[],
        };
        let mut rest = &args[1..];
        while let [option, tail @ ..] = rest {
            rest = match tail {
                [value, tail @ ..] if request.read_value(option, value, of_group, now_ms)? => tail,
                [_, ..] if is(option, "STREAMS") => {
                    if !tail.len().is_multiple_of(2) {
                        return Err(Reply::error(if of_group {
                            UNBALANCED_GROUP
                        } else {
                            UNBALANCED
                        }));
                    }
                    (request.keys, request.ids) = tail.split_at(tail.len() / 2);
                    &[]
                }
                [group, consumer, tail @ ..] if is(option, "GROUP") => {
                    if !of_group {
                        return Err(only_of_group("GROUP"));
                    }
                    request.reader = Some([group, consumer]);
                    tail
                }
                _ if is(option, "NOACK") => {
                    if !of_group {
                        return Err(only_of_group("NOACK"));
                    }
                    request.noack = true;
                    tail
                }
                _ => return Err(SYNTAX),
            };
        }
        if request.keys.is_empty() {
            return Err(SYNTAX);
        }
        if request.count != usize::MAX && request.count > request.budget.entries {
            return Err(Reply::error("ERR MAXCOUNT must be greater than or equal to COUNT"));
        }
        if of_group && request.reader.is_none() {
            return Err(Reply::error("ERR Missing GROUP option for XREADGROUP"));
        }
        Ok(request)
    }

    /// Reads an option with one value. Returns whether it is one.
    fn read_value(
        &mut self,
        option: &[u8],
        value: &[u8],
        of_group: bool,
        now_ms: u64,
    ) -> Result<bool, Reply<'static>> {
        match option {
            _ if is(option, "BLOCK") => self.block_ms = Some(timeout_ms(value, now_ms)?),
            _ if is(option, "COUNT") => {
                let count = usize::try_from(integer(value)?).unwrap_or(0);
                self.count = if count == 0 { usize::MAX } else { count };
            }
            _ if is(option, "MAXCOUNT") => self.budget.entries = positive(value, "MAXCOUNT")?,
            _ if is(option, "MAXSIZE") => self.budget.bytes = positive(value, "MAXSIZE")?,
            _ if of_group && is(option, "CLAIM") => {
                self.claim_idle_ms = Some(idle_time(value, "XREADGROUP")?);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Whether it names a stream twice.
    pub(super) fn repeats_key(&self) -> bool {
        cost::has_repeats(self.keys)
    }

    pub(super) fn streams(&self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        self.keys.iter().copied().zip(self.ids.iter().copied())
    }
}

const UNBALANCED: &str = "ERR Unbalanced 'xread' list of streams: for each stream key an ID, '+', or '$' \
                          must be specified.";
const UNBALANCED_GROUP: &str = "ERR Unbalanced 'xreadgroup' list of streams: for each stream key an ID \
                                or '>' must be specified.";

fn positive(argument: &[u8], option: &str) -> Result<usize, Reply<'static>> {
    let number = usize::try_from(integer(argument)?).ok().filter(|number| *number > 0);
    let text = || format!("ERR {option} must be a positive integer");
    number.ok_or_else(|| Reply::Error(Cow::Owned(text())))
}

fn only_of_group(option: &str) -> Reply<'static> {
    Reply::Error(Cow::Owned(format!(
        "ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."
    )))
}

fn timeout_ms(argument: &[u8], now_ms: u64) -> Result<u64, Reply<'static>> {
    let timeout = integer(argument)
        .map_err(|_| Reply::error("ERR timeout is not an integer or out of range"))?;
    let timeout = u64::try_from(timeout).map_err(|_| Reply::error("ERR timeout is negative"))?;
    match timeout.checked_add(now_ms).is_some_and(|end| i64::try_from(end).is_ok()) {
        true => Ok(timeout),
        false => Err(Reply::error("ERR timeout is out of range")),
    }
}

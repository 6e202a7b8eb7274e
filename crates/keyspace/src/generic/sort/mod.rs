//! SORT and SORT_RO: return the elements of a list, a set or a sorted set in order, or the values
//! of other keys that patterns derive from the elements.
//!
//! In a pattern, each element replaces the `*`, which gives the name of a key; after `->` comes a
//! field of the hash at that key. Such keys are known only while the command runs. So a call with a
//! pattern locks all slots, and in a cluster the server refuses it beforehand, unless a hash tag keeps
//! all these keys in the slot of the sorted one.
//!
//! Strings are compared by their bytes, as Redis does in the C locale. Elements that compare equal
//! keep their order in the collection.

mod cost;

use std::cmp::Ordering;
use std::ops::Range;

use resp::Reply;

use self::cost::{KeyPatterns, LongWeights, Place};
use crate::access::{Found, Txn, View};
use crate::argument::{Answer, SYNTAX, integer, into_reply, is};
use crate::budget::{BudgetExceeded, SCRATCH_BYTES};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, DataCopy, Flags, Group, KeyAccess, Keys, Misses, Run,
    Spec,
};
use crate::events::{Class, Destination, Events};
use crate::hash::Hash;
use crate::keyspace::Call;
use crate::list::{List, ListBuilder, NodeLimit};
use crate::long_string::StoredString;
use crate::number::parse_weight;
use crate::set::Set;
use crate::slot::{has_hash_tag, slot_of};
use crate::value::{Kind, StringValue, Ttl, WrongType};
use crate::zset::Zset;

const COMPLEXITY: &str = "O(N*log(N)+M) for N elements in the key and M returned, \
                          O(N) if they are not sorted";

const BY: Arg = Arg::new("by-pattern", ArgKind::Pattern).after("BY").optional();
const LIMIT: Arg = Arg::new(
    "limit",
    ArgKind::Block(&[Arg::new("offset", ArgKind::Integer), Arg::new("count", ArgKind::Integer)]),
)
.after("LIMIT")
.optional();
const GET: Arg = Arg::new("get-pattern", ArgKind::Pattern).after("GET").optional().multiple_token();
const ORDER: Arg =
    Arg::new("order", ArgKind::OneOf(&[Arg::keyword("asc", "ASC"), Arg::keyword("desc", "DESC")]))
        .optional();
const ALPHA: Arg = Arg::keyword("sorting", "ALPHA").optional();

pub(super) const SORT: Command = Command {
    spec: Spec {
        name: "sort",
        group: Group::Generic,
        since: "1.0.0",
        complexity: COMPLEXITY,
        summary: "Sorts the elements of a list, a set or a sorted set, and returns or stores them.",
        arity: -2,
        keys: Keys::FirstAndComputed(store_index),
        flags: Flags::WRITE
            .and(Flags::DENYOOM)
            .and(Flags::MOVABLE_KEYS)
            .and(Flags::DANGEROUS)
            .and(Flags::PATTERN_KEYS)
            .and(Flags::EXPANDS),
        args: &[
            Arg::key("key"),
            BY,
            LIMIT,
            GET,
            ORDER,
            ALPHA,
            Arg::key("destination").after("STORE").optional(),
        ],
        access: AccessRule::Each(&[KeyAccess::Reads, KeyAccess::Overwrites]),
        events: Events::store(Class::List, "sortstore", Destination::LastKey),
        misses: Misses::First,
        reaches_any_slot: Some(reaches_any_slot),
        categories: Some(&["@write", "@set", "@sortedset", "@list", "@slow", "@dangerous"]),
        copy: Some(DataCopy {
            applies: |args| store_index(args).is_none(),
            bytes: |view, args| view.bytes_like(b"sort_ro", &args[1..], &[]),
        }),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(sort(txn, args))),
};

fn sort(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let options = Options::read(args, true)?;
    let Some(destination) = options.destination.map(|index| args[index]) else {
        return answer(txn, args[1], &options).map(Reply::into_owned);
    };
    let mut builder = ListBuilder::new(NodeLimit::of(&txn.limits()));
    let (mut count, mut spent) = (0, Ok(()));
    let mut push = |value: Option<PatternValue<'_>>| {
        let string = value.map_or(StoredString::EMPTY, |value| value.string);
        spent = spent.and_then(|()| txn.budget().spend_memory(string.len()));
        match string {
            _ if spent.is_err() => {}
            StoredString::Int(number) => {
                builder.push(itoa::Buffer::new().format(number).as_bytes())
            }
            string => builder.push(&string.to_bytes()),
        }
        count += 1;
    };
    let sorted = sorted(txn, args[1], &options)?;
    // Values are collected only to be spent before they are copied: that may take more memory than the list.
    match options.get.is_empty() || txn.budget().is_lifted() {
        true => sorted.each_value(txn, &options, push)?,
        false => sorted.values(txn, &options)?.into_iter().for_each(&mut push),
    }
    spent?;
    match builder.finish() {
        Some(list) => txn.put(destination, list, Ttl::Clear),
        None => {
            txn.remove(destination);
        }
    }
    Ok(Reply::Integer(count))
}

pub(super) const SORT_RO: Command = Command {
    spec: Spec {
        name: "sort_ro",
        group: Group::Generic,
        since: "7.0.0",
        complexity: COMPLEXITY,
        summary: "Returns the sorted elements of a list, a set or a sorted set.",
        arity: -2,
        keys: Keys::FIRST,
        flags: Flags::READONLY
            .and(Flags::MOVABLE_KEYS)
            .and(Flags::DANGEROUS)
            .and(Flags::PATTERN_KEYS)
            .and(Flags::COPIES),
        args: &[Arg::key("key"), BY, LIMIT, GET, ORDER, ALPHA],
        reaches_any_slot: Some(reaches_any_slot),
        categories: Some(&["@read", "@set", "@sortedset", "@list", "@slow", "@dangerous"]),
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(sort_ro(view, args))),
};

/// The error for a cluster if a pattern may stand for keys of other slots, since they may be on another shard.
fn reaches_any_slot(args: Args<'_>) -> Option<&'static str> {
    let slot = Some(slot_of(args[1]));
    let refused = patterns(&args[2..]).find(|pattern| match pattern {
        PatternOption::By(by) => by.contains(&b'*') && slot_of_keys(by) != slot,
        PatternOption::Get(get) => *get != b"#" && slot_of_keys(get) != slot,
    });
    Some(match refused? {
        PatternOption::By(_) => {
            "ERR BY option of SORT denied in Cluster mode \
             when keys formed by the pattern may be in different slots."
        }
        PatternOption::Get(_) => {
            "ERR GET option of SORT denied in Cluster mode \
             when keys formed by the pattern may be in different slots."
        }
    })
}

/// The slot of all keys that a pattern may stand for; `None`: it depends on the element.
fn slot_of_keys(pattern: &[u8]) -> Option<u16> {
    match pattern.iter().position(|byte| *byte == b'*') {
        None => Some(slot_of(pattern)),
        Some(star) => has_hash_tag(&pattern[..star]).then(|| slot_of(&pattern[..star])),
    }
}

/// The option by which SORT accesses keys that are not among its arguments. A BY pattern without
/// `*` accesses none.
pub fn option_with_other_keys(options: Args<'_>) -> Option<&'static str> {
    patterns(options).find_map(|pattern| match pattern {
        PatternOption::By(by) => by.contains(&b'*').then_some("BY"),
        PatternOption::Get(_) => Some("GET"),
    })
}

/// An option with a pattern.
enum PatternOption<'a> {
    By(&'a [u8]),
    Get(&'a [u8]),
}

/// The patterns among SORT's options, in order. Skips what is malformed, for which the handler returns an error.
fn patterns<'a>(mut options: Args<'a>) -> impl Iterator<Item = PatternOption<'a>> {
    std::iter::from_fn(move || {
        while let [option, rest @ ..] = options {
            let pattern;
            (pattern, options) = match rest {
                [get, rest @ ..] if is(option, "GET") => (Some(PatternOption::Get(get)), rest),
                [by, rest @ ..] if is(option, "BY") => (Some(PatternOption::By(by)), rest),
                [_, rest @ ..] if is(option, "STORE") => (None, rest),
                [_, _, rest @ ..] if is(option, "LIMIT") => (None, rest),
                rest => (None, rest),
            };
            if pattern.is_some() {
                return pattern;
            }
        }
        None
    })
}

fn sort_ro<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    answer(view, args[1], &Options::read(args, false)?)
}

fn answer<'v>(view: &'v View<'_>, key: &[u8], options: &Options<'_>) -> Answer<'v> {
    let sorted = sorted(view, key, options)?;
    if options.get.is_empty() {
        return Ok(Reply::Array(sorted.0.iter().map(StringValue::reply).collect()));
    }
    let reply =
        |value: Option<PatternValue<'v>>| value.map_or(Reply::Null, |value| value.string.reply());
    Ok(Reply::Array(sorted.values(view, options)?.into_iter().map(reply).collect()))
}

/// The options after the key.
#[derive(Default)]
struct Options<'a> {
    by: Option<Pattern<'a>>,
    /// BY has no `*`, so there is nothing to sort by.
    unsorted: bool,
    limit: Option<(i64, i64)>,
    get: Vec<Pattern<'a>>,
    descending: bool,
    alpha: bool,
    /// The index of the argument after STORE.
    destination: Option<usize>,
}

impl<'a> Options<'a> {
    /// Options may come in any order. Of repeated ones, the last counts, except that all GETs
    /// count, and that a BY without `*` turns sorting off even if another BY follows.
    fn read(args: Args<'a>, may_store: bool) -> Result<Options<'a>, Reply<'static>> {
        let mut options = Options::default();
        let mut rest = &args[2..];
        while let [option, tail @ ..] = rest {
            rest = match tail {
                _ if is(option, "ASC") || is(option, "DESC") => {
                    options.descending = is(option, "DESC");
                    tail
                }
                _ if is(option, "ALPHA") => {
                    options.alpha = true;
                    tail
                }
                [offset, count, tail @ ..] if is(option, "LIMIT") => {
                    options.limit = Some((integer(offset)?, integer(count)?));
                    tail
                }
                [_, tail @ ..] if may_store && is(option, "STORE") => {
                    options.destination = Some(args.len() - tail.len() - 1);
                    tail
                }
                [pattern, tail @ ..] if is(option, "BY") => {
                    let pattern = Pattern::new(pattern);
                    options.unsorted |= matches!(pattern, Pattern::Constant | Pattern::Element);
                    options.by = Some(pattern);
                    tail
                }
                [pattern, tail @ ..] if is(option, "GET") => {
                    options.get.push(Pattern::new(pattern));
                    tail
                }
                _ => return Err(SYNTAX),
            };
        }
        Ok(options)
    }

    /// The range of the sorted elements that LIMIT selects.
    fn range(&self, len: usize) -> Range<usize> {
        let (offset, count) = self.limit.unwrap_or((0, -1));
        let start = usize::try_from(offset.max(0)).unwrap_or(len).min(len);
        // A negative count selects all.
        let count = usize::try_from(count).unwrap_or(len).min(len - start);
        start..start + count
    }
}

/// The index of STORE's key. Parsed exactly as by the handler, which must not write to another key.
fn store_index(args: Args<'_>) -> Option<usize> {
    Options::read(args, true).ok()?.destination
}

/// A pattern of BY or GET.
#[derive(Clone, Copy)]
enum Pattern<'a> {
    /// `#`: the element itself.
    Element,
    /// The same key for every element, which Redis treats as no value.
    Constant,
    /// The parts of the key's name before and after the element, and the field if that key is a
    /// hash.
    Key { before: &'a [u8], after: &'a [u8], field: Option<&'a [u8]> },
}

impl<'a> Pattern<'a> {
    fn new(pattern: &'a [u8]) -> Pattern<'a> {
        let Some(star) = pattern.iter().position(|byte| *byte == b'*') else {
            return if pattern == b"#" { Pattern::Element } else { Pattern::Constant };
        };
        let (before, after) = (&pattern[..star], &pattern[star + 1..]);
        // An arrow at the very end is part of the key's name.
        let arrow = after.windows(2).position(|two| two == b"->");
        match arrow.filter(|arrow| arrow + 2 < after.len()) {
            Some(arrow) => {
                let field = Some(&after[arrow + 2..]);
                Pattern::Key { before, after: &after[..arrow], field }
            }
            None => Pattern::Key { before, after, field: None },
        }
    }

    /// The value for an element, if there is such a string or field.
    fn value<'v>(
        self,
        view: &'v View<'_>,
        element: StringValue<'v>,
    ) -> Result<Option<PatternValue<'v>>, BudgetExceeded> {
        let (before, after, field) = match self {
            Pattern::Element => return Ok(Some(PatternValue::of_part(None, element))),
            Pattern::Constant => return Ok(None),
            Pattern::Key { before, after, field } => (before, after, field),
        };
        let mut digits = itoa::Buffer::new();
        let key = [before, element.as_bytes(&mut digits), after].concat();
        cost::spend_name(view.budget(), key.len() + field.map_or(0, <[u8]>::len))?;
        let Some(field) = field else { return Ok(view.find(&key).and_then(PatternValue::of_key)) };
        let Ok(Some(hash)) = view.data::<Hash>(&key) else { return Ok(None) };
        cost::spend_field(view.budget(), hash.scan_size().steps())?;
        let value = hash.get(field, view.now_ms());
        Ok(value.map(|value| PatternValue::of_part(view.peek(&key), value)))
    }
}

/// What a pattern stands for, borrowed.
#[derive(Clone, Copy)]
struct PatternValue<'v> {
    string: StoredString<'v>,
    place: Place,
}

impl<'v> PatternValue<'v> {
    fn of_key(found: Found<'v>) -> Option<PatternValue<'v>> {
        Some(PatternValue { string: found.string().ok()?, place: Place::of_key(found) })
    }

    fn of_part(key: Option<Found<'_>>, value: StringValue<'v>) -> PatternValue<'v> {
        PatternValue { string: value.into(), place: Place::of_part(key, value) }
    }

    fn is_text(&self) -> bool {
        !matches!(self.string, StoredString::Int(_))
    }
}

/// Whether a call has patterns for the names of keys that it reads.
pub(crate) fn has_key_patterns(call: &Call<'_>) -> bool {
    let describes_keys = |arg: &&[u8]| arg.contains(&b'*');
    call.command.spec.flags.has(Flags::PATTERN_KEYS) && call.args.iter().skip(2).any(describes_keys)
}

/// Whether such keys may be in other slots than the call's own keys.
pub(crate) fn reads_other_slots(call: &Call<'_>) -> bool {
    // The handler uses the same options, and does nothing if they are malformed.
    has_key_patterns(call)
        && Options::read(call.args, true).is_ok_and(|options| {
            let slot = slot_of(call.args[1]);
            let stays = |pattern: &Pattern<'_>| match pattern {
                Pattern::Key { before, .. } => has_hash_tag(before) && slot_of(before) == slot,
                Pattern::Element | Pattern::Constant => true,
            };
            !options.by.iter().chain(&options.get).all(stays)
        })
}

/// The keys that such patterns name; none if they are too many, in which case the command fails on a draft.
pub(crate) fn pattern_keys(view: &View<'_>, args: Args<'_>) -> Vec<Vec<u8>> {
    let Ok(options) = Options::read(args, true) else { return Vec::new() };
    let Ok(Some(source)) = Source::find(view, args[1]) else { return Vec::new() };
    let patterns = KeyPatterns::of(&options);
    if patterns.check_listing(view, &source).is_err() {
        return Vec::new();
    }
    let (mut keys, mut digits) = (Vec::new(), itoa::Buffer::new());
    for element in source.all() {
        let element = element.as_bytes(&mut digits);
        keys.extend(patterns.0.iter().map(|(before, after)| [before, element, after].concat()));
    }
    keys
}

/// The elements that the options select, in order.
struct Sorted<'v>(Vec<StringValue<'v>>);

impl<'v> Sorted<'v> {
    /// The values for GET, which are borrowed, once they are spent.
    fn values(
        &self,
        view: &'v View<'_>,
        options: &Options<'_>,
    ) -> Result<Vec<Option<PatternValue<'v>>>, BudgetExceeded> {
        cost::spend_results(view.budget(), self.0.len(), options.get.len())?;
        let mut values = Vec::with_capacity(self.0.len() * options.get.len());
        self.each_value(view, options, |value| values.push(value))?;
        cost::spend_repeated_values(view.budget(), &values)?;
        Ok(values)
    }

    /// Passes on what the options ask for of each element: itself, or the values for GET.
    fn each_value(
        &self,
        view: &'v View<'_>,
        options: &Options<'_>,
        mut emit: impl FnMut(Option<PatternValue<'v>>),
    ) -> Result<(), BudgetExceeded> {
        for element in &self.0 {
            if options.get.is_empty() {
                emit(Some(PatternValue::of_part(None, *element)));
            }
            for pattern in &options.get {
                emit(pattern.value(view, *element)?);
            }
        }
        Ok(())
    }
}

fn sorted<'v>(
    view: &'v View<'_>,
    key: &[u8],
    options: &Options<'_>,
) -> Result<Sorted<'v>, Reply<'static>> {
    let Some(source) = Source::find(view, key)? else { return Ok(Sorted(Vec::new())) };
    if view.keyspace.is_draft() {
        KeyPatterns::of(options).check_listing(view, &source)?;
    }
    let range = options.range(source.len());
    let kept =
        if options.unsorted && options.destination.is_none() { range.len() } else { source.len() };
    view.budget().spend_memory(kept * SCRATCH_BYTES)?;
    // The order of a set is arbitrary. What is stored, or returned to a script, must not depend on
    // it.
    let for_store = matches!(source, Source::Set(_))
        && (options.destination.is_some() || view.keyspace.is_draft());
    match options.unsorted {
        true if for_store => Ok(Sorted(by_text(source, None, view, options, range)?)),
        true => Ok(Sorted(source.unsorted(options.descending, range))),
        false if options.alpha => Ok(Sorted(by_text(source, options.by, view, options, range)?)),
        false => by_number(source, view, options, range).map(Sorted),
    }
}

/// Sorted as strings: by the values for BY, or by the elements themselves.
fn by_text<'v>(
    source: Source<'v>,
    by: Option<Pattern<'_>>,
    view: &'v View<'_>,
    options: &Options<'_>,
    range: Range<usize>,
) -> Result<Vec<StringValue<'v>>, BudgetExceeded> {
    let mut weighted: Vec<(Option<StoredString<'v>>, StringValue<'v>)> = Vec::new();
    let mut long = LongWeights::default();
    for element in source.all() {
        weighted.push((weight(view, by, element, &mut long)?, element));
    }
    Ok(sort_and_limit(weighted, range, options.descending, |left, right| match (left.0, right.0) {
        (Some(StoredString::Bytes(left)), Some(StoredString::Bytes(right))) => left.cmp(right),
        (Some(left), Some(right)) => left.compare(right),
        // Elements without a value come first.
        (left, right) => left.is_some().cmp(&right.is_some()),
    }))
}

/// Sorted as numbers: by the values for BY, or by the elements themselves. A missing value is 0.
fn by_number<'v>(
    source: Source<'v>,
    view: &'v View<'_>,
    options: &Options<'_>,
    range: Range<usize>,
) -> Result<Vec<StringValue<'v>>, Reply<'static>> {
    let mut weighted: Vec<(f64, StringValue<'v>)> = Vec::with_capacity(source.len());
    let mut long = LongWeights::default();
    for element in source.all() {
        let weight = match weight(view, options.by, element, &mut long)? {
            None => Some(0.0),
            Some(StoredString::Int(number)) => Some(number as f64),
            Some(text) => parse_weight(&text.to_bytes()),
        };
        weighted.push((weight.ok_or(NOT_A_NUMBER)?, element));
    }
    let texts = |left: StringValue<'_>, right: StringValue<'_>| {
        let (mut left_digits, mut right_digits) = (itoa::Buffer::new(), itoa::Buffer::new());
        left.as_bytes(&mut left_digits).cmp(right.as_bytes(&mut right_digits))
    };
    let order = |left: &(f64, StringValue<'v>), right: &(f64, StringValue<'v>)| {
        let order = left.0.partial_cmp(&right.0).expect("no weight is NaN");
        order.then_with(|| texts(left.1, right.1))
    };
    Ok(sort_and_limit(weighted, range, options.descending, order))
}

/// What an element is sorted by: its value for BY, or itself.
fn weight<'v>(
    view: &'v View<'_>,
    by: Option<Pattern<'_>>,
    element: StringValue<'v>,
    long: &mut LongWeights,
) -> Result<Option<StoredString<'v>>, BudgetExceeded> {
    let Some(by) = by else { return Ok(Some(element.into())) };
    let weight = by.value(view, element)?;
    long.spend(view.budget(), weight)?;
    Ok(weight.map(|weight| weight.string))
}

const NOT_A_NUMBER: Reply<'static> =
    Reply::error("ERR One or more scores can't be converted into double");

/// Sorts, and returns the range that is asked for.
fn sort_and_limit<'v, W>(
    mut weighted: Vec<(W, StringValue<'v>)>,
    range: Range<usize>,
    descending: bool,
    order: impl Fn(&(W, StringValue<'v>), &(W, StringValue<'v>)) -> Ordering,
) -> Vec<StringValue<'v>> {
    match descending {
        true => weighted.sort_by(|left, right| order(right, left)),
        false => weighted.sort_by(order),
    }
    weighted.drain(range).map(|(_, element)| element).collect()
}

/// A collection that can be sorted.
enum Source<'v> {
    List(&'v List),
    Set(&'v Set),
    Zset(&'v Zset),
}

impl<'v> Source<'v> {
    fn find(view: &'v View<'_>, key: &[u8]) -> Result<Option<Source<'v>>, WrongType> {
        let Some(found) = view.find(key) else { return Ok(None) };
        match found.kind() {
            Kind::List => found.data::<List>().map(Source::List),
            Kind::Set => found.data::<Set>().map(Source::Set),
            Kind::Zset => found.data::<Zset>().map(Source::Zset),
            _ => Err(WrongType),
        }
        .map(Some)
    }

    fn len(&self) -> usize {
        match self {
            Source::List(list) => list.len(),
            Source::Set(set) => set.len(),
            Source::Zset(zset) => zset.len(),
        }
    }

    /// All elements, in the collection's order.
    fn all(&self) -> Box<dyn Iterator<Item = StringValue<'v>> + 'v> {
        match self {
            Source::List(list) => Box::new(list.iter()),
            Source::Set(set) => Box::new(set.iter()),
            Source::Zset(zset) => Box::new(zset.iter().map(|(member, _)| member)),
        }
    }

    /// A range of the elements in the collection's order, or in reverse; for a set, in any order.
    fn unsorted(&self, reverse: bool, range: Range<usize>) -> Vec<StringValue<'v>> {
        match self {
            Source::List(list) if reverse => {
                list.iter().rev().skip(range.start).take(range.len()).collect()
            }
            Source::List(list) => list.iter_from(range.start).take(range.len()).collect(),
            Source::Set(set) => set.iter().skip(range.start).take(range.len()).collect(),
            Source::Zset(zset) => {
                let len = zset.len();
                let ranks = if reverse { len - range.end..len - range.start } else { range };
                zset.pairs(ranks, reverse).map(|(member, _)| member).collect()
            }
        }
    }
}

//! Unions, intersections and differences of sorted sets and sets, whose members have score 1:
//! ZUNION, ZINTER, ZDIFF, their STORE forms, and ZINTERCARD.
//!
//! Sums of doubles depend on the order of addition, so inputs are processed in Redis' order: for
//! unions and intersections from the smallest to the largest.

use std::cmp::Ordering;
use std::collections::{HashMap, HashSet};

use resp::Reply;

use super::Zset;
use super::range::{build, store};
use crate::access::{Txn, View};
use crate::argument::{Answer, SYNTAX, integer, into_reply, is};
use crate::budget::{Budget, BudgetExceeded, SCRATCH_BYTES};
use crate::command::level::{Level, redis_8_if};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, Flags, Group, KeyAccess, Keys, Misses, Run, Spec,
};
use crate::events::{Class, Destination, Events};
use crate::listpack::{PASSES_FREE, ScanSize};
use crate::number::parse_double;
use crate::object::Object;
use crate::packed::Value;
use crate::set::{Set, long_lookup_steps, lookup_steps};
use crate::value::{StringValue, WrongType};

const NUMKEYS: Arg = Arg::new("numkeys", ArgKind::Integer);
const KEY: Arg = Arg::key("key").multiple();
const WEIGHTS: Arg = Arg::new("weight", ArgKind::Integer).after("WEIGHTS").optional().multiple();
const AGGREGATE: Arg = Arg::new(
    "aggregate",
    ArgKind::OneOf(&[
        Arg::keyword("sum", "SUM"),
        Arg::keyword("min", "MIN"),
        Arg::keyword("max", "MAX"),
        Arg::keyword("count", "COUNT"),
    ]),
)
.after("AGGREGATE")
.optional();
const WITHSCORES: Arg = Arg::keyword("withscores", "WITHSCORES").optional();

const READ: Flags = Flags::READONLY.and(Flags::MOVABLE_KEYS);
const STORE: Flags = Flags::WRITE.and(Flags::DENYOOM).and(Flags::MOVABLE_KEYS).and(Flags::EXPANDS);

const COMPLEXITY_UNION: &str = "O(N)+O(M*log(M)) for N members in all and M in the result";
const COMPLEXITY_INTER: &str =
    "O(N*K)+O(M*log(M)) for K sorted sets, N members in the smallest and M in the result";
const COMPLEXITY_DIFF: &str =
    "O(N*K)+O(M*log(M)) for K sorted sets, N members in the first and M in the result";

pub(super) const ZUNION: Command = Command {
    spec: Spec {
        name: "zunion",
        group: Group::SortedSet,
        since: "6.2.0",
        complexity: COMPLEXITY_UNION,
        summary: "Returns the union of sorted sets.",
        arity: -3,
        keys: Keys::Counted { at: 1 },
        flags: READ.and(Flags::COPIES),
        args: &[NUMKEYS, KEY, WEIGHTS, AGGREGATE, WITHSCORES],
        needs_level: Some(|args| level(&args[1..])),
        ..Spec::BASE
    },
    run: Run::Read(|view, args| {
        into_reply(combine(view, args, Form::new(Operation::Union, "zunion")))
    }),
};

pub(super) const ZINTER: Command = Command {
    spec: Spec {
        name: "zinter",
        group: Group::SortedSet,
        since: "6.2.0",
        complexity: COMPLEXITY_INTER,
        summary: "Returns the intersection of sorted sets.",
        arity: -3,
        keys: Keys::Counted { at: 1 },
        flags: READ,
        args: &[NUMKEYS, KEY, WEIGHTS, AGGREGATE, WITHSCORES],
        needs_level: Some(|args| level(&args[1..])),
        ..Spec::BASE
    },
    run: Run::Read(|view, args| {
        into_reply(combine(view, args, Form::new(Operation::Inter, "zinter")))
    }),
};

pub(super) const ZDIFF: Command = Command {
    spec: Spec {
        name: "zdiff",
        group: Group::SortedSet,
        since: "6.2.0",
        complexity: COMPLEXITY_DIFF,
        summary: "Returns the difference between the first sorted set and all others.",
        arity: -3,
        keys: Keys::Counted { at: 1 },
        flags: READ.and(Flags::COPIES),
        args: &[NUMKEYS, KEY, WITHSCORES],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| {
        into_reply(combine(view, args, Form::new(Operation::Diff, "zdiff")))
    }),
};

fn combine<'v>(view: &'v View<'_>, args: Args<'_>, form: Form) -> Answer<'v> {
    let query = Query::read(view, &args[1..], form)?;
    let pairs = query.run(form.operation, view.budget())?;
    Ok(if query.with_scores {
        Reply::FlatPairs(
            pairs.iter().map(|(member, score)| (member.reply(), Reply::Double(*score))).collect(),
        )
    } else {
        Reply::Array(pairs.iter().map(|(member, _)| member.reply()).collect())
    })
}

pub(super) const ZINTERCARD: Command = Command {
    spec: Spec {
        name: "zintercard",
        group: Group::SortedSet,
        since: "7.0.0",
        complexity: "O(N*K) for K sorted sets and N members in the smallest",
        summary: "Returns the number of members in the intersection of sorted sets.",
        arity: -3,
        keys: Keys::Counted { at: 1 },
        flags: READ,
        args: &[NUMKEYS, KEY, Arg::new("limit", ArgKind::Integer).after("LIMIT").optional()],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(zintercard(view, args))),
};

fn zintercard<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let form = Form { counts: true, ..Form::new(Operation::Inter, "zintercard") };
    let query = Query::read(view, &args[1..], form)?;
    let limit = if query.limit == 0 { usize::MAX } else { query.limit };
    Ok(Reply::Integer(query.intersection().take(limit).count() as i64))
}

pub(super) const ZUNIONSTORE: Command = Command {
    spec: Spec {
        name: "zunionstore",
        group: Group::SortedSet,
        since: "2.0.0",
        complexity: COMPLEXITY_UNION,
        summary: "Stores the union of sorted sets at a key.",
        arity: -4,
        keys: Keys::FirstAndCounted { at: 2 },
        flags: STORE,
        args: &[Arg::key("destination"), NUMKEYS, KEY, WEIGHTS, AGGREGATE],
        access: AccessRule::Each(&[KeyAccess::Overwrites, KeyAccess::Reads]),
        events: Events::store(Class::SortedSet, "zunionstore", Destination::FirstKey),
        misses: Misses::AfterFirst,
        needs_level: Some(|args| level(&args[2..])),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| {
        into_reply(combine_store(txn, args, Form::new(Operation::Union, "zunionstore")))
    }),
};

pub(super) const ZINTERSTORE: Command = Command {
    spec: Spec {
        name: "zinterstore",
        group: Group::SortedSet,
        since: "2.0.0",
        complexity: COMPLEXITY_INTER,
        summary: "Stores the intersection of sorted sets at a key.",
        arity: -4,
        keys: Keys::FirstAndCounted { at: 2 },
        flags: STORE,
        args: &[Arg::key("destination"), NUMKEYS, KEY, WEIGHTS, AGGREGATE],
        access: AccessRule::Each(&[KeyAccess::Overwrites, KeyAccess::Reads]),
        events: Events::store(Class::SortedSet, "zinterstore", Destination::FirstKey),
        misses: Misses::AfterFirst,
        needs_level: Some(|args| level(&args[2..])),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| {
        into_reply(combine_store(txn, args, Form::new(Operation::Inter, "zinterstore")))
    }),
};

pub(super) const ZDIFFSTORE: Command = Command {
    spec: Spec {
        name: "zdiffstore",
        group: Group::SortedSet,
        since: "6.2.0",
        complexity: COMPLEXITY_DIFF,
        summary: "Stores the difference between the first sorted set and all others at a key.",
        arity: -4,
        keys: Keys::FirstAndCounted { at: 2 },
        flags: STORE,
        args: &[Arg::key("destination"), NUMKEYS, KEY],
        access: AccessRule::Each(&[KeyAccess::Overwrites, KeyAccess::Reads]),
        events: Events::store(Class::SortedSet, "zdiffstore", Destination::FirstKey),
        misses: Misses::AfterFirst,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| {
        into_reply(combine_store(txn, args, Form::new(Operation::Diff, "zdiffstore")))
    }),
};

fn combine_store(txn: &mut Txn<'_>, args: Args<'_>, form: Form) -> Answer<'static> {
    let query = Query::read(txn, &args[2..], Form { stores: true, ..form })?;
    txn.budget().spend_memory(query.scratch_len(form.operation) * SCRATCH_BYTES)?;
    let result = build(txn, &query.run(form.operation, txn.budget())?)?;
    Ok(store(txn, args[1], result))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Union,
    Inter,
    Diff,
}

/// How to combine the scores of a member that is in several sets.
#[derive(Clone, Copy)]
enum Aggregate {
    Sum,
    Min,
    Max,
    /// The sum of the weights, whatever the scores are.
    Count,
}

impl Aggregate {
    fn of(self, left: f64, right: f64) -> f64 {
        match self {
            Aggregate::Sum | Aggregate::Count => number_or_zero(left + right),
            Aggregate::Min if right < left => right,
            Aggregate::Max if right > left => right,
            Aggregate::Min | Aggregate::Max => left,
        }
    }
}

/// Opposite infinities add up to zero, and so does an infinity with weight zero.
fn number_or_zero(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

/// Which command it is, and which options it accepts.
#[derive(Clone, Copy)]
struct Form {
    operation: Operation,
    name: &'static str,
    stores: bool,
    counts: bool,
}

impl Form {
    fn new(operation: Operation, name: &'static str) -> Form {
        Form { operation, name, stores: false, counts: false }
    }
}

/// The inputs, and how to combine them.
struct Query<'v> {
    inputs: Vec<Input<'v>>,
    aggregate: Aggregate,
    with_scores: bool,
    limit: usize,
}

impl<'v> Query<'v> {
    /// Parses the arguments from the number of keys on. As in Redis, keys are looked up before
    /// options are parsed, which decides between two errors.
    fn read(view: &'v View<'_>, args: &[&[u8]], form: Form) -> Result<Query<'v>, Reply<'static>> {
        let count = integer(args[0])?;
        if count < 1 {
            let name = form.name;
            let text = format!("ERR at least 1 input key is needed for '{name}' command");
            return Err(Reply::Error(text.into()));
        }
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let (keys, options) = args[1..].split_at_checked(count).ok_or(SYNTAX)?;
        let find = |key: &&[u8]| {
            let input = Input::find(view, key)?;
            // Even the length of a long listpack takes a pass over it.
            if keys.len() > PASSES_FREE {
                view.budget().spend_work(input.scan_size().excess_steps())?;
            }
            Ok(input)
        };
        let inputs = keys.iter().map(find).collect::<Result<_, Reply<'static>>>()?;
        let mut query = Query { inputs, aggregate: Aggregate::Sum, with_scores: false, limit: 0 };
        query.read_options(options, form)?;
        if form.operation != Operation::Diff {
            query.inputs.sort_by_key(|input| input.len);
        }
        match form.operation {
            Operation::Union => query.spend_union(view.budget())?,
            Operation::Inter => query.spend_intersection(view.budget())?,
            Operation::Diff => {
                query.skip_repeated_others();
                query.spend_difference(view.budget())?;
            }
        }
        Ok(query)
    }

    fn read_options(&mut self, mut rest: &[&[u8]], form: Form) -> Result<(), Reply<'static>> {
        let weighs = form.operation != Operation::Diff && !form.counts;
        while let [option, tail @ ..] = rest {
            rest = tail;
            if weighs && is(option, "WEIGHTS") {
                let (weights, tail) = rest.split_at_checked(self.inputs.len()).ok_or(SYNTAX)?;
                rest = tail;
                for (input, weight) in self.inputs.iter_mut().zip(weights) {
                    input.weight = parse_double(weight)
                        .ok_or(Reply::error("ERR weight value is not a float"))?;
                }
            } else if !form.stores && !form.counts && is(option, "WITHSCORES") {
                self.with_scores = true;
            } else if let [value, tail @ ..] = rest {
                rest = tail;
                if weighs && is(option, "AGGREGATE") {
                    self.aggregate = read_aggregate(value)?;
                } else if form.counts && is(option, "LIMIT") {
                    let limit = integer(value).ok().and_then(|limit| usize::try_from(limit).ok());
                    self.limit = limit.ok_or(Reply::error("ERR LIMIT can't be negative"))?;
                } else {
                    return Err(SYNTAX);
                }
            } else {
                return Err(SYNTAX);
            }
        }
        Ok(())
    }

    /// The result, in order.
    fn run(
        &self,
        operation: Operation,
        budget: &Budget,
    ) -> Result<Vec<(StringValue<'v>, f64)>, BudgetExceeded> {
        let mut pairs = match operation {
            Operation::Union => self.union(),
            // Its size is not known before. Each member is here, and in a reply.
            Operation::Inter => {
                let elements = 1 + usize::from(self.with_scores);
                let spent = |pair| budget.spend_elements(elements).map(|()| pair);
                self.intersection().map(spent).collect::<Result<_, _>>()?
            }
            Operation::Diff => self.difference(),
        };
        pairs.sort_unstable_by(|(left, left_score), (right, right_score)| {
            let by_score = left_score.partial_cmp(right_score).expect("NaN was made zero");
            by_score.then_with(|| compare(*left, *right))
        });
        Ok(pairs)
    }

    fn union(&self) -> Vec<(StringValue<'v>, f64)> {
        let mut pairs: Vec<(StringValue<'v>, f64)> = Vec::new();
        let mut indexes: HashMap<StringValue<'v>, usize> = HashMap::new();
        for input in &self.inputs {
            for (member, score) in input.pairs() {
                let score = number_or_zero(self.weighted(input, score));
                let index = *indexes.entry(canonical(member)).or_insert(pairs.len());
                match pairs.get_mut(index) {
                    Some((_, sum)) => *sum = self.aggregate.of(*sum, score),
                    None => pairs.push((member, score)),
                }
            }
        }
        pairs
    }

    /// What an input with this score of a member adds to the result.
    fn weighted(&self, input: &Input<'_>, score: f64) -> f64 {
        match self.aggregate {
            Aggregate::Count => input.weight,
            Aggregate::Sum | Aggregate::Min | Aggregate::Max => input.weight * score,
        }
    }

    fn intersection(&self) -> impl Iterator<Item = (StringValue<'v>, f64)> + use<'_, 'v> {
        let (smallest, others) = self.inputs.split_first().expect("at least one key");
        smallest.pairs().filter_map(move |(member, score)| {
            let mut sum = number_or_zero(self.weighted(smallest, score));
            for other in others {
                sum = self.aggregate.of(sum, self.weighted(other, other.score(member)?));
            }
            Some((member, sum))
        })
    }

    fn difference(&self) -> Vec<(StringValue<'v>, f64)> {
        let (first, others) = self.inputs.split_first().expect("at least one key");
        if self.searches_others() {
            let is_alone = |member| others.iter().all(|other| other.score(member).is_none());
            return first.pairs().filter(|(member, _)| is_alone(*member)).collect();
        }
        // Here it is cheaper to iterate over the others once.
        let members = others.iter().flat_map(Input::pairs).map(|(member, _)| canonical(member));
        let excluded: HashSet<StringValue<'_>> = members.collect();
        first.pairs().filter(|(member, _)| !excluded.contains(&canonical(*member))).collect()
    }

    /// Whether a difference looks up each member of the first input in the others.
    fn searches_others(&self) -> bool {
        let (first, others) = self.inputs.split_first().expect("at least one key");
        first.len.saturating_mul(others.len()) <= others.iter().map(|other| other.len).sum()
    }
}

/// Costs. A union or an intersection cannot skip an input that repeats: it has its own weight, and sums are rounded
/// after each addition.
impl Query<'_> {
    /// How many members [`Query::run`] may keep at once. A union has each in a list and in a table.
    fn scratch_len(&self, operation: Operation) -> usize {
        let mut seen = HashSet::new();
        let distinct = self.inputs.iter().filter(|input| seen.insert(input.address()));
        let all: usize = distinct.map(|input| input.len).sum();
        match operation {
            Operation::Union => 2 * all,
            Operation::Diff if !self.searches_others() => all,
            Operation::Diff | Operation::Inter => self.inputs[0].len,
        }
    }

    fn spend_union(&self, budget: &Budget) -> Result<(), BudgetExceeded> {
        let mut known = HashMap::new();
        self.repeated().try_for_each(|input| {
            budget.spend_work(*known.entry(input.address()).or_insert_with(|| input.lookup_steps()))
        })
    }

    fn spend_intersection(&self, budget: &Budget) -> Result<(), BudgetExceeded> {
        self.spend_long_listpacks(budget)?;
        let smallest = &self.inputs[0];
        let mut lookups = None;
        self.repeated().try_for_each(|input| {
            budget.spend_work(*lookups.get_or_insert_with(|| smallest.lookup_steps()))?;
            budget.spend_work(input.scan_size().steps().saturating_mul(smallest.len as u64))
        })
    }

    fn spend_difference(&self, budget: &Budget) -> Result<(), BudgetExceeded> {
        if !self.searches_others() {
            return Ok(());
        }
        self.spend_long_listpacks(budget)?;
        let members = self.inputs[0].pairs().map(|(member, _)| member);
        budget.spend_work(long_lookup_steps(members, self.inputs.len() - 1))
    }

    /// Spends the searches for the members of the first input in the others, as far as those are long listpacks.
    fn spend_long_listpacks(&self, budget: &Budget) -> Result<(), BudgetExceeded> {
        let (first, others) = self.inputs.split_first().expect("at least one key");
        let steps: u64 = others.iter().map(|other| other.scan_size().excess_steps()).sum();
        budget.spend_work(steps.saturating_mul(first.len as u64))
    }

    /// The inputs that have come before, unless there are only a few inputs.
    fn repeated(&self) -> impl Iterator<Item = &Input<'_>> {
        let inputs = if self.inputs.len() > PASSES_FREE { &self.inputs[..] } else { &[] };
        let mut seen = HashSet::new();
        inputs.iter().filter(move |input| !seen.insert(input.address()))
    }

    /// A difference is the same without them.
    fn skip_repeated_others(&mut self) {
        if self.inputs.len() > PASSES_FREE {
            let (mut seen, mut is_first) = (HashSet::new(), true);
            self.inputs
                .retain(|input| std::mem::take(&mut is_first) || seen.insert(input.address()));
        }
    }
}

/// The level for AGGREGATE COUNT, which is newer than the other options. `args` begin with the number of keys.
fn level(args: &[&[u8]]) -> Level {
    let count = integer(args[0]).ok().and_then(|count| usize::try_from(count).ok());
    let options = count.and_then(|count| args[1..].get(count..)).unwrap_or_default();
    let counts = |pair: &[&[u8]]| is(pair[0], "AGGREGATE") && is(pair[1], "COUNT");
    redis_8_if(options.windows(2).any(counts))
}

fn read_aggregate(argument: &[u8]) -> Result<Aggregate, Reply<'static>> {
    if is(argument, "SUM") {
        Ok(Aggregate::Sum)
    } else if is(argument, "MIN") {
        Ok(Aggregate::Min)
    } else if is(argument, "MAX") {
        Ok(Aggregate::Max)
    } else if is(argument, "COUNT") {
        Ok(Aggregate::Count)
    } else {
        Err(SYNTAX)
    }
}

/// The members at a key, and their weight.
struct Input<'v> {
    members: Members<'v>,
    len: usize,
    weight: f64,
}

enum Members<'v> {
    None,
    Zset(&'v Zset),
    Set(&'v Set),
}

impl<'v> Input<'v> {
    fn find(view: &'v View<'_>, key: &[u8]) -> Result<Input<'v>, WrongType> {
        let members = match view.find(key).map(|found| found.value()) {
            None => Members::None,
            Some(Value::Object(Object::Zset(zset))) => Members::Zset(zset),
            Some(Value::Object(Object::Set(set))) => Members::Set(set),
            Some(_) => return Err(WrongType),
        };
        let len = match members {
            Members::None => 0,
            Members::Zset(zset) => zset.len(),
            Members::Set(set) => set.len(),
        };
        Ok(Input { members, len, weight: 1.0 })
    }

    /// Equal for inputs with the same key, and for missing ones.
    fn address(&self) -> *const () {
        match self.members {
            Members::None => std::ptr::null(),
            Members::Zset(zset) => std::ptr::from_ref(zset).cast(),
            Members::Set(set) => std::ptr::from_ref(set).cast(),
        }
    }

    fn scan_size(&self) -> ScanSize {
        match self.members {
            Members::None => ScanSize::default(),
            Members::Zset(zset) => zset.scan_size(),
            Members::Set(set) => set.scan_size(),
        }
    }

    /// The steps to find each of its members in a hash table.
    fn lookup_steps(&self) -> u64 {
        self.pairs().map(|(member, _)| lookup_steps(member)).sum()
    }

    fn pairs(&self) -> Box<dyn Iterator<Item = (StringValue<'v>, f64)> + 'v> {
        match self.members {
            Members::None => Box::new(std::iter::empty()),
            Members::Zset(zset) => Box::new(zset.iter()),
            Members::Set(set) => Box::new(set.iter().map(|member| (member, 1.0))),
        }
    }

    fn score(&self, member: StringValue<'_>) -> Option<f64> {
        match self.members {
            Members::None => None,
            Members::Zset(zset) => zset.score(member.as_bytes(&mut itoa::Buffer::new())),
            Members::Set(set) => set.contains(member).then_some(1.0),
        }
    }
}

/// One form for equal members, which may be stored as an integer in one set and as text in another.
fn canonical(member: StringValue<'_>) -> StringValue<'_> {
    match member {
        StringValue::Int(_) => member,
        StringValue::Bytes(bytes) => StringValue::encode(bytes),
    }
}

/// Compares two members by name.
fn compare(left: StringValue<'_>, right: StringValue<'_>) -> Ordering {
    let (left_digits, right_digits) = (&mut itoa::Buffer::new(), &mut itoa::Buffer::new());
    left.as_bytes(left_digits).cmp(right.as_bytes(right_digits))
}

//! GROUPBY and its reducers. A reducer's state can be merged with that of another shard, and its result does not depend
//! on the order of the rows.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::arguments::{Args, Arguments, bad, double, is, parsed, property, upper};
use crate::budget::Budget;
use crate::error::{Error, Result, shown};
use crate::value::{Row, Value};
use crate::wire::{self, Bytes, Wire, wire_struct};

/// Properties to group by, and reducers.
const COLUMNS_MAX: usize = 128;

/// The limit of Redis.
const SAMPLE_MAX: usize = 1000;

/// The steps to find a group or a value among many.
const LOOKUP_STEPS: u64 = 100;

#[derive(Debug)]
pub(crate) struct Grouping {
    keys: Vec<Bytes>,
    reducers: Vec<Reducer>,
}

#[derive(Debug)]
struct Reducer {
    function: Function,
    /// The property that it reads; `None` for COUNT.
    input: Option<Bytes>,
    name: Bytes,
}

#[derive(Debug)]
enum Function {
    Count,
    Sum,
    Average,
    Min,
    Max,
    CountDistinct,
    StandardDeviation,
    Quantile(f64),
    ToList,
    Sample(usize),
    /// The value of the first row, by a property and whether that is descending.
    First(Option<(Bytes, bool)>),
}

impl Grouping {
    /// Whether it has a FIRST_VALUE that depends on the order of the rows.
    pub(crate) fn needs_order(&self) -> bool {
        self.reducers.iter().any(|reducer| matches!(reducer.function, Function::First(None)))
    }

    /// Reads what follows GROUPBY.
    pub(super) fn parse(rest: &mut Arguments<'_>) -> Result<Grouping> {
        let key = |word: &&[u8]| {
            let wrong = || {
                bad(
                    "GROUPBY",
                    &format!("Unknown property `{0}`. Did you mean `@{0}`?", shown(word)),
                )
            };
            word.strip_prefix(b"@").map(Bytes::from).ok_or_else(wrong)
        };
        let keys: Vec<Bytes> = rest.counted("GROUPBY")?.iter().map(key).collect::<Result<_>>()?;
        let mut reducers = Vec::new();
        while rest.takes("REDUCE") {
            let (function, arguments) = (rest.value("REDUCE")?, rest.counted("REDUCE")?);
            let generated = || {
                let names: Vec<&[u8]> =
                    arguments.iter().map(|argument| property(argument)).collect();
                [b"__generated_alias", function, &names.join(&b',')].concat().to_ascii_lowercase()
            };
            let name = if rest.takes("AS") { rest.value("AS")?.into() } else { generated().into() };
            let input = arguments.first().map(|argument| property(argument).into());
            reducers.push(Reducer { function: Function::parse(function, arguments)?, input, name });
        }
        match keys.len() + reducers.len() <= COLUMNS_MAX {
            true => Ok(Grouping { keys, reducers }),
            false => Err(format!(
                "ERR GROUPBY has more than {COLUMNS_MAX} properties and reducers: use fewer"
            )
            .into()),
        }
    }

    /// The properties that it reads.
    pub(super) fn properties(&self) -> impl Iterator<Item = &Bytes> {
        let orders = self.reducers.iter().filter_map(|reducer| match &reducer.function {
            Function::First(Some((by, _))) => Some(by),
            _ => None,
        });
        self.keys
            .iter()
            .chain(self.reducers.iter().filter_map(|reducer| reducer.input.as_ref()))
            .chain(orders)
    }

    /// The properties of its rows.
    pub(super) fn outputs(&self) -> impl Iterator<Item = &Bytes> {
        self.keys.iter().chain(self.reducers.iter().map(|reducer| &reducer.name))
    }
}

impl Function {
    fn parse(name: &[u8], arguments: Args<'_>) -> Result<Function> {
        let name_in_upper = upper(name);
        let wrong = |why: &str| bad(&name_in_upper, why);
        Ok(match (&name_in_upper[..], arguments) {
            ("COUNT", []) => Function::Count,
            ("SUM", [_]) => Function::Sum,
            ("AVG", [_]) => Function::Average,
            ("MIN", [_]) => Function::Min,
            ("MAX", [_]) => Function::Max,
            ("COUNT_DISTINCT" | "COUNT_DISTINCTISH", [_]) => Function::CountDistinct,
            ("STDDEV", [_]) => Function::StandardDeviation,
            ("TOLIST", [_]) => Function::ToList,
            ("QUANTILE", [_, part] | [_, part, _]) => {
                let part = double(part).filter(|part| (0.0..=1.0).contains(part));
                Function::Quantile(part.ok_or("Percentage must be between 0.0 and 1.0")?)
            }
            ("RANDOM_SAMPLE", [_, size]) => Function::Sample(
                parsed(size).filter(|size| *size <= SAMPLE_MAX).ok_or("Sample size too large")?,
            ),
            ("FIRST_VALUE", [_]) => Function::First(None),
            ("FIRST_VALUE", [_, by, order, direction @ ..]) if is(by, "BY") => match direction {
                [] => Function::First(Some((property(order).into(), false))),
                [it] if is(it, "ASC") || is(it, "DESC") => {
                    Function::First(Some((property(order).into(), is(it, "DESC"))))
                }
                _ => return Err(wrong("Expected ASC or DESC")),
            },
            _ => {
                let (name, count) = (shown(name), arguments.len());
                return Err(format!("No such reducer: {name} with {count} arguments").into());
            }
        })
    }
}

/// What a reducer knows of some rows.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct State {
    count: u64,
    /// A sum, and what its roundings have lost (Neumaier).
    sum: (f64, f64),
    /// The value that wins so far, after what it is ranked by: a value, and its row's place.
    best: Option<((Value, Bytes), Value)>,
    /// Each different value, with its count.
    values: BTreeMap<Value, u64>,
}

wire_struct!(State { count, sum, best, values });

impl Wire for BTreeMap<Value, u64> {
    fn put(&self, out: &mut Vec<u8>) {
        self.iter().map(|(value, count)| (value.clone(), *count)).collect::<Vec<_>>().put(out);
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        Some(Vec::take(bytes)?.into_iter().collect())
    }

    fn weigh(bytes: &mut &[u8]) -> Option<usize> {
        Vec::<(Value, u64)>::weigh(bytes)
    }
}

impl State {
    fn add_number(&mut self, number: f64) {
        let (sum, lost) = self.sum;
        let next = sum + number;
        let error =
            if sum.abs() >= number.abs() { (sum - next) + number } else { (number - next) + sum };
        self.sum = (next, if next.is_finite() { lost + error } else { 0.0 });
    }

    fn offer(
        &mut self,
        function: &Function,
        (rank, place): (&Value, &[u8]),
        value: &Value,
        budget: &Budget,
    ) -> Result<()> {
        let is_descending = matches!(function, Function::Max | Function::First(Some((_, true))));
        let wins = |((best, its_place), _): &((Value, Bytes), Value)| {
            rank.sorts(best, is_descending).then_with(|| place.cmp(its_place)).is_lt()
        };
        if self.best.as_ref().is_none_or(wins) {
            // The values are shared here, but each reducer's are encoded.
            let bytes = |((rank, place), value): &((Value, Bytes), Value)| {
                rank.bytes() + place.len() + value.bytes()
            };
            let best = ((rank.clone(), place.into()), value.clone());
            budget.release(self.best.as_ref().map_or(0, bytes));
            budget.keep(bytes(self.best.insert(best)))?;
        }
        Ok(())
    }

    fn count_value(&mut self, value: Value, count: u64, budget: &Budget) -> Result<()> {
        let bytes = value.bytes();
        let known = self.values.entry(value).or_insert(0);
        *known += count;
        budget.spend(LOOKUP_STEPS)?;
        budget.keep(if *known == count { bytes } else { 0 })
    }

    fn add(&mut self, reducer: &Reducer, row: &Row, place: &[u8], budget: &Budget) -> Result<()> {
        let value = reducer.input.as_ref().map_or(&Value::Null, |input| row.value(input));
        match (&reducer.function, value) {
            (Function::Count, _) => self.count += 1,
            (Function::First(by), _) => {
                let rank = by.as_ref().map_or(&Value::Null, |(by, _)| row.value(by));
                self.offer(&reducer.function, (rank, place), value, budget)?;
            }
            (_, Value::Null) => {}
            (Function::ToList, Value::List(items)) => {
                items.iter().try_for_each(|item| self.count_value(item.clone(), 1, budget))?;
            }
            (Function::ToList | Function::CountDistinct | Function::Sample(_), _) => {
                self.count_value(value.clone(), 1, budget)?
            }
            (function, _) => {
                let Some(number) = value.as_number() else { return Ok(()) };
                self.count += 1;
                self.add_number(number);
                let number = Value::Number(number);
                match function {
                    Function::Min | Function::Max => {
                        self.offer(function, (&number, b""), &number, budget)?
                    }
                    Function::StandardDeviation | Function::Quantile(_) => {
                        self.count_value(number, 1, budget)?
                    }
                    _ => {}
                }
            }
        }
        Ok(())
    }

    fn merge(&mut self, function: &Function, other: State, budget: &Budget) -> Result<()> {
        self.count += other.count;
        self.add_number(other.sum.0);
        self.add_number(other.sum.1);
        if let Some(((rank, place), value)) = &other.best {
            self.offer(function, (rank, place), value, budget)?;
        }
        other
            .values
            .into_iter()
            .try_for_each(|(value, count)| self.count_value(value, count, budget))
    }

    fn finish(self, function: &Function) -> Value {
        let (sum, count) = (self.sum.0 + self.sum.1, self.count as f64);
        let numbers = self
            .values
            .iter()
            .filter_map(|(value, times)| Some((value.as_number()?, *times as f64)));
        Value::Number(match function {
            Function::Count => count,
            Function::Sum => sum,
            Function::Average => sum / count.max(1.0),
            Function::Min | Function::Max => {
                return self.best.map_or(Value::Number(0.0), |(_, value)| value);
            }
            Function::First(_) => return self.best.map(|(_, value)| value).unwrap_or_default(),
            Function::CountDistinct => self.values.len() as f64,
            Function::ToList => return Value::List(self.values.into_keys().collect()),
            Function::StandardDeviation => {
                let squares: f64 =
                    numbers.map(|(number, times)| (number - sum / count).powi(2) * times).sum();
                (squares / (count - 1.0).max(1.0)).sqrt()
            }
            Function::Quantile(part) => {
                let mut left = (part * count).ceil();
                let mut reached = numbers.skip_while(|(_, times)| {
                    left -= times;
                    left > 0.0
                });
                reached.next().map_or(f64::NAN, |(number, _)| number)
            }
            Function::Sample(size) => return sample(&self.values, *size),
        })
    }
}

/// The values with the lowest hashes, so that the same rows give the same sample.
fn sample(values: &BTreeMap<Value, u64>, size: usize) -> Value {
    let mut first = crate::top::Top::new(size, <(u64, &Value)>::cmp);
    for (value, times) in values {
        let bytes = wire::encode(value);
        (0..*times).for_each(|seed| first.push((xxh3_64_with_seed(&bytes, seed), value), drop));
    }
    Value::List(first.finish().into_iter().map(|(_, value)| value.clone()).collect())
}

/// The values of a group's keys, and the states of its reducers.
pub(crate) type Group = (Vec<Value>, Vec<State>);

/// The groups of some rows.
pub(crate) struct Groups<'g> {
    grouping: &'g Grouping,
    /// The position of each group in `states`.
    groups: BTreeMap<Vec<Value>, usize>,
    states: Vec<Vec<State>>,
    /// The keys of the group that is looked for.
    keys: Vec<Value>,
}

impl<'g> Groups<'g> {
    pub(crate) fn new(grouping: &'g Grouping) -> Groups<'g> {
        Groups { grouping, groups: BTreeMap::new(), states: Vec::new(), keys: Vec::new() }
    }

    /// Adds a row, to a group for each item where a key is a list. `place` orders the rows for FIRST_VALUE.
    pub(crate) fn add(&mut self, row: &Row, place: &[u8], budget: &Budget) -> Result<()> {
        let grouping = self.grouping;
        let choices = |name: &Bytes| match row.value(name) {
            Value::List(items) if items.is_empty() => &[Value::Null],
            Value::List(items) => &items[..],
            value => std::slice::from_ref(value),
        };
        let count = grouping
            .keys
            .iter()
            .fold(1, |count: u64, name| count.saturating_mul(choices(name).len() as u64));
        budget
            .spend(count.saturating_mul(LOOKUP_STEPS * (1 + grouping.outputs().count() as u64)))?;
        for mut combination in 0..count as usize {
            let chosen = |name| {
                let (choices, rest) = (choices(name), combination);
                combination /= choices.len();
                choices[rest % choices.len()].clone()
            };
            self.keys.clear();
            self.keys.extend(grouping.keys.iter().map(chosen));
            let states = self.states(budget)?;
            for (state, reducer) in states.iter_mut().zip(&grouping.reducers) {
                state.add(reducer, row, place, budget)?;
            }
        }
        Ok(())
    }

    /// Adds a group of another shard.
    pub(crate) fn merge(&mut self, (keys, others): Group, budget: &Budget) -> Result<()> {
        let reducers = &self.grouping.reducers;
        if others.len() != reducers.len() {
            return Err(Error::malformed());
        }
        self.keys = keys;
        let mut all = self.states(budget)?.iter_mut().zip(reducers).zip(others);
        all.try_for_each(|((state, reducer), other)| state.merge(&reducer.function, other, budget))
    }

    fn states(&mut self, budget: &Budget) -> Result<&mut Vec<State>> {
        if let Some(position) = self.groups.get(&self.keys) {
            return Ok(&mut self.states[*position]);
        }
        let (count, position) = (self.grouping.reducers.len(), self.states.len());
        budget.keep(
            self.keys.iter().map(Value::bytes).sum::<usize>() + (1 + count) * size_of::<State>(),
        )?;
        self.groups.insert(std::mem::take(&mut self.keys), position);
        self.states.push(vec![State::default(); count]);
        Ok(&mut self.states[position])
    }

    pub(crate) fn into_groups(mut self) -> Vec<Group> {
        self.groups
            .into_iter()
            .map(|(keys, position)| (keys, std::mem::take(&mut self.states[position])))
            .collect()
    }

    /// A row for each group, in the order of their keys.
    pub(crate) fn into_rows(self, budget: &Budget) -> Result<Vec<Row>> {
        let grouping = self.grouping;
        let row = |(keys, states): Group| {
            let finish = |(state, reducer): (State, &Reducer)| {
                let result = state.finish(&reducer.function);
                // It may have one value many times, and the reply and its encoding have each.
                if matches!(reducer.function, Function::Sample(_)) {
                    budget.keep(result.bytes())?;
                    budget.take_room(result.bytes())?;
                }
                Ok(result)
            };
            let results: Vec<Value> =
                states.into_iter().zip(&grouping.reducers).map(finish).collect::<Result<_>>()?;
            let mut row = Row::default();
            grouping
                .outputs()
                .zip(keys.into_iter().chain(results))
                .for_each(|(name, value)| row.set(name, value));
            Ok(row)
        };
        self.into_groups().into_iter().map(row).collect()
    }
}

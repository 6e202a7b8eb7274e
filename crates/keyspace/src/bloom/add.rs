//! Adding items: BF.ADD, BF.MADD, BF.INSERT.

use resp::Reply;

use super::Bloom;
use super::filter::{CANNOT_CREATE, Options, probe_steps};
use crate::access::Txn;
use crate::argument::{Answer, into_reply, wrong_count};
use crate::budget::{Budget, BudgetExceeded};
use crate::command::{Arg, ArgKind, Args, Command, Group, Run, Spec};
use crate::number::{parse_double, parse_i64};
use crate::psync::Repeat;
use crate::sketch::{self, EXPANDING, ROW, charged_growth, spend_or_copy};

pub(super) const BF_ADD: Command = Command {
    spec: Spec {
        name: "bf.add",
        group: Group::Bloom,
        complexity: "O(K) for K hash functions",
        summary: "Adds an item to a Bloom filter, which is created if it does not exist.",
        arity: 3,
        flags: EXPANDING,
        args: &[Arg::key("key"), Arg::new("item", ArgKind::String)],
        repeat: Repeat::Same,
        ..ROW
    },
    run: Run::Write(|txn, args| match add(txn, args[1], &Options::default(), &args[2..]) {
        Ok(mut replies) => replies.pop().expect("there is one item"),
        Err(error) => error,
    }),
};

pub(super) const BF_MADD: Command = Command {
    spec: Spec {
        name: "bf.madd",
        group: Group::Bloom,
        complexity: "O(K*N) for K hash functions and N items",
        summary: "Adds items to a Bloom filter, which is created if it does not exist.",
        arity: -3,
        flags: EXPANDING,
        args: &[Arg::key("key"), Arg::new("item", ArgKind::String).multiple()],
        repeat: Repeat::By(|executed| sketch::repeat_added(executed, executed.args.len() - 2)),
        ..ROW
    },
    run: Run::Write(|txn, args| {
        into_reply(add(txn, args[1], &Options::default(), &args[2..]).map(Reply::Array))
    }),
};

pub(super) const BF_INSERT: Command = Command {
    spec: Spec {
        name: "bf.insert",
        group: Group::Bloom,
        complexity: "O(K*N) for K hash functions and N items",
        summary: "Adds items to a Bloom filter, with options for creating it.",
        arity: -4,
        flags: EXPANDING,
        args: &[
            Arg::key("key"),
            Arg::new("capacity", ArgKind::Integer).after("CAPACITY").optional(),
            Arg::new("error", ArgKind::Double).after("ERROR").optional(),
            Arg::new("expansion", ArgKind::Integer).after("EXPANSION").optional(),
            Arg::keyword("nocreate", "NOCREATE").optional(),
            Arg::keyword("nonscaling", "NONSCALING").optional(),
            Arg::new("item", ArgKind::String).after("ITEMS").multiple(),
        ],
        repeat: Repeat::By(|executed| {
            sketch::repeat_added(executed, Insertion::read(&executed.args[2..]).ok()?.items.len())
        }),
        ..ROW
    },
    run: Run::Write(|txn, args| into_reply(insert(txn, args))),
};

fn insert(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let Insertion { options, creates, items } = Insertion::read(&args[2..])?;
    if !creates && txn.data::<Bloom>(args[1])?.is_none() {
        return Err(Reply::error("ERR not found"));
    }
    add(txn, args[1], &options, items).map(Reply::Array)
}

/// Adds items up to the first that fails, which has the last reply.
fn add(
    txn: &mut Txn<'_>,
    key: &[u8],
    options: &Options,
    items: &[&[u8]],
) -> Result<Vec<Reply<'static>>, Reply<'static>> {
    let Some(filter) = txn.data::<Bloom>(key)? else {
        let mut filter = Bloom::new(options).ok_or(CANNOT_CREATE)?;
        spend_on_growth(txn.budget(), &filter, items.len())?;
        let replies = add_all(&mut filter, items, txn.budget())?;
        txn.put_sketch(key, filter)?;
        return Ok(replies);
    };
    let steps_max = spend_on_growth(txn.budget(), filter, items.len())?;
    let copy = spend_or_copy(txn.budget(), filter, steps_max)?;
    let replies = sketch::edit(txn, key, copy, |filter, budget| {
        let replies = add_all(filter, items, budget)?;
        let is_changed = replies.contains(&Reply::Boolean(true));
        Ok((replies, is_changed))
    })?;
    Ok(replies.expect("the key exists"))
}

/// Spends the layers that so many new items need. Returns the most steps that adding them takes.
fn spend_on_growth(budget: &Budget, filter: &Bloom, items: usize) -> Result<u64, BudgetExceeded> {
    let (bytes, item_steps) = filter.forecast(items as u64);
    let charged = charged_growth(filter.bytes(), bytes);
    budget.spend_bytes(charged)?;
    budget.spend_memory(bytes.saturating_sub(filter.bytes()) as usize - charged)?;
    Ok(item_steps.saturating_mul(items as u64))
}

fn add_all(
    filter: &mut Bloom,
    items: &[&[u8]],
    budget: &Budget,
) -> Result<Vec<Reply<'static>>, BudgetExceeded> {
    let mut replies = Vec::new();
    for item in items {
        let mut probes = 0;
        let added = filter.add(item, &mut probes);
        budget.spend_work(probe_steps(probes))?;
        let has_failed = added.is_err();
        replies.push(added.map_or_else(|error| error, Reply::Boolean));
        if has_failed {
            break;
        }
    }
    Ok(replies)
}

/// The arguments of BF.INSERT after the key.
struct Insertion<'a> {
    options: Options,
    creates: bool,
    items: &'a [&'a [u8]],
}

impl<'a> Insertion<'a> {
    /// Redis distinguishes the options by their first letters, and checks the ranges of all values at the end.
    fn read(mut rest: &'a [&'a [u8]]) -> Result<Insertion<'a>, Reply<'static>> {
        let defaults = Options::default();
        let (mut capacity, mut error_rate) = (defaults.capacity as i64, defaults.error_rate);
        let mut expansion = defaults.expansion.map_or(0, i64::from);
        let (mut creates, mut scales) = (true, true);
        let items = loop {
            let [option, tail @ ..] = rest else { return Err(wrong_count("bf.insert")) };
            let value = || tail.first().ok_or(wrong_count("bf.insert"));
            let letter = |at: usize| option.get(at).map_or(0, u8::to_ascii_lowercase);
            let has_value = match [letter(0), letter(1), letter(2)] {
                [b'i', ..] => break tail,
                [b'c', ..] => {
                    capacity = parse_i64(value()?).ok_or(Reply::error("Bad capacity"))?;
                    true
                }
                [b'e', b'r', _] => {
                    error_rate = parse_double(value()?).ok_or(Reply::error("Bad error rate"))?;
                    true
                }
                [b'e', ..] => {
                    expansion = parse_i64(value()?).ok_or(Reply::error("Bad expansion"))?;
                    true
                }
                [b'n', _, letter] => {
                    *(if letter == b'c' { &mut creates } else { &mut scales }) = false;
                    false
                }
                _ => return Err(Reply::error("Unknown argument received")),
            };
            rest = &tail[usize::from(has_value)..];
        };
        if items.is_empty() {
            return Err(wrong_count("bf.insert"));
        }
        if capacity <= 0 || expansion <= 0 || error_rate <= 0.0 || error_rate >= 1.0 {
            return Err(Reply::error("Bad argument received"));
        }
        let expansion = u32::try_from(expansion).unwrap_or(u32::MAX);
        let expansion = scales.then_some(expansion);
        let options = Options { capacity: capacity as u64, error_rate, expansion };
        Ok(Insertion { options, creates, items })
    }
}

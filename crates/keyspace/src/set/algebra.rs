//! Set operations: SINTER, SUNION, SDIFF and their STORE forms.
//!
//! A missing key counts as an empty set. The order of a reply depends only on the sets: an
//! intersection has the order of its smallest set, a union the order in which its members are first
//! found (ascending if all are integers), a difference the order of its first set.

use std::collections::HashSet;

use resp::Reply;

use super::Set;
use super::cost::{distinct, long_lookup_steps, surplus_lookup_steps};
use super::data::integer;
use crate::access::{Txn, View};
use crate::argument::{Answer, into_reply};
use crate::budget::{Budget, BudgetExceeded};
use crate::command::{
    AccessRule, Arg, Args, Command, Flags, Group, KeyAccess, Keys, Misses, Run, Spec,
};
use crate::events::{Class, Destination, Events};
use crate::limits::Limits;
use crate::listpack::{Listpack, PASSES_FREE};
use crate::object::Data;
use crate::value::{StringValue, Ttl};

const KEYS: &[Arg] = &[Arg::key("key").multiple()];
const DESTINATION_AND_KEYS: &[Arg] = &[Arg::key("destination"), Arg::key("key").multiple()];
const STORES: Flags = Flags::WRITE.and(Flags::DENYOOM).and(Flags::EXPANDS);

pub(super) const SINTER: Command = Command {
    spec: Spec {
        name: "sinter",
        group: Group::Set,
        since: "1.0.0",
        complexity: "O(N*M) at worst for M sets of which the smallest has N members",
        summary: "Returns the intersection of several sets.",
        arity: -2,
        keys: Keys::EVERY,
        flags: Flags::READONLY,
        args: KEYS,
        tips: &["nondeterministic_output_order"],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(sinter(view, args))),
};

fn sinter<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let sets = sets(view, &args[1..])?;
    let (sets, budget) = (all_present(&sets), view.budget());
    let reply = |member: StringValue<'v>| budget.spend_elements(1).map(|()| member.reply());
    Ok(Reply::Set(intersection(&sets, budget)?.map(reply).collect::<Result<_, _>>()?))
}

pub(super) const SINTERSTORE: Command = Command {
    spec: Spec {
        name: "sinterstore",
        group: Group::Set,
        since: "1.0.0",
        complexity: "O(N*M) at worst for M sets of which the smallest has N members",
        summary: "Stores the intersection of several sets at a key.",
        arity: -3,
        keys: Keys::EVERY,
        flags: STORES,
        args: DESTINATION_AND_KEYS,
        access: AccessRule::Each(&[KeyAccess::Overwrites, KeyAccess::Reads]),
        events: Events::store(Class::Set, "sinterstore", Destination::FirstKey),
        misses: Misses::AfterFirst,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(sinterstore(txn, args))),
};

fn sinterstore(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let limits = txn.limits();
    let sets = by_size(&all_present(&sets(txn, &args[2..])?));
    // As in Redis, the result starts as an intset if the smallest set is one, else as a listpack.
    let mut result = match sets.first() {
        Some(Set::Ints(_)) | None => Set::default(),
        Some(Set::Small(_) | Set::Large(_)) => Set::Small(Listpack::new()),
    };
    let mut only_integers = true;
    for member in intersection(&sets, txn.budget())? {
        only_integers &= integer(member).is_some();
        result.add_within(member, &limits, txn.budget())?;
    }
    if only_integers {
        result.convert_to_intset(&limits);
    }
    Ok(store(txn, args[1], result))
}

pub(super) const SUNION: Command = Command {
    spec: Spec {
        name: "sunion",
        group: Group::Set,
        since: "1.0.0",
        complexity: "O(N) for N members of all the sets",
        summary: "Returns the union of several sets.",
        arity: -2,
        keys: Keys::EVERY,
        flags: Flags::READONLY.and(Flags::COPIES),
        args: KEYS,
        tips: &["nondeterministic_output_order"],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(sunion(view, args))),
};

fn sunion<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let sets = distinct(sets(view, &args[1..])?.into_iter().flatten().collect());
    if sets.iter().all(|set| matches!(set, Set::Ints(_))) {
        let mut integers: Vec<i64> =
            sets.iter().flat_map(|set| set.iter()).filter_map(integer).collect();
        integers.sort_unstable();
        integers.dedup();
        return Ok(answer(integers.into_iter().map(StringValue::Int)));
    }
    Ok(answer(union(&sets)))
}

/// The members of these sets, each once.
pub(super) fn union<'v>(sets: &[&'v Set]) -> impl Iterator<Item = StringValue<'v>> {
    let mut seen = HashSet::new();
    let members = sets.iter().flat_map(|set| set.iter());
    members.filter(move |member| seen.insert(canonical(*member)))
}

/// One form for equal members, whatever the encoding of their sets.
fn canonical(member: StringValue<'_>) -> StringValue<'_> {
    integer(member).map_or(member, StringValue::Int)
}

pub(super) const SUNIONSTORE: Command = Command {
    spec: Spec {
        name: "sunionstore",
        group: Group::Set,
        since: "1.0.0",
        complexity: "O(N) for N members of all the sets",
        summary: "Stores the union of several sets at a key.",
        arity: -3,
        keys: Keys::EVERY,
        flags: STORES,
        args: DESTINATION_AND_KEYS,
        access: AccessRule::Each(&[KeyAccess::Overwrites, KeyAccess::Reads]),
        events: Events::store(Class::Set, "sunionstore", Destination::FirstKey),
        misses: Misses::AfterFirst,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(sunionstore(txn, args))),
};

fn sunionstore(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let limits = txn.limits();
    let mut result = Set::default();
    for set in distinct(sets(txn, &args[2..])?.into_iter().flatten().collect()) {
        add_all(&mut result, set, &limits, txn.budget())?;
    }
    Ok(store(txn, args[1], result))
}

pub(super) const SDIFF: Command = Command {
    spec: Spec {
        name: "sdiff",
        group: Group::Set,
        since: "1.0.0",
        complexity: "O(N) for N members of all the sets",
        summary: "Returns the difference between the first set and all others.",
        arity: -2,
        keys: Keys::EVERY,
        flags: Flags::READONLY.and(Flags::COPIES),
        args: KEYS,
        tips: &["nondeterministic_output_order"],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(sdiff(view, args))),
};

fn sdiff<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    Ok(answer(difference(&sets(view, &args[1..])?, view.budget())?))
}

/// The members of the first set that are in none of the others.
pub(super) fn difference<'v>(
    sets: &[Option<&'v Set>],
    budget: &Budget,
) -> Result<Box<dyn Iterator<Item = StringValue<'v>> + 'v>, BudgetExceeded> {
    Ok(match Difference::plan(sets) {
        Difference::Nothing => Box::new(std::iter::empty()),
        Difference::BySearch(first, others) => Box::new(remaining(first, others, budget)?),
        Difference::ByRemoval(first, others) => {
            let excluded = excluded(first, &others, budget)?;
            Box::new(first.iter().filter(move |member| !excluded.contains(&canonical(*member))))
        }
    })
}

pub(super) const SDIFFSTORE: Command = Command {
    spec: Spec {
        name: "sdiffstore",
        group: Group::Set,
        since: "1.0.0",
        complexity: "O(N) for N members of all the sets",
        summary: "Stores the difference between the first set and all others at a key.",
        arity: -3,
        keys: Keys::EVERY,
        flags: STORES,
        args: DESTINATION_AND_KEYS,
        access: AccessRule::Each(&[KeyAccess::Overwrites, KeyAccess::Reads]),
        events: Events::store(Class::Set, "sdiffstore", Destination::FirstKey),
        misses: Misses::AfterFirst,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(sdiffstore(txn, args))),
};

fn sdiffstore(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let limits = txn.limits();
    let mut result = Set::default();
    match Difference::plan(&sets(txn, &args[2..])?) {
        Difference::Nothing => {}
        Difference::BySearch(first, others) => {
            for member in remaining(first, others, txn.budget())? {
                result.add_within(member, &limits, txn.budget())?;
            }
        }
        Difference::ByRemoval(first, others) => {
            // Redis does the same, so the result may have the encoding that the whole first set
            // needs.
            add_all(&mut result, first, &limits, txn.budget())?;
            for member in others.iter().flat_map(|set| set.iter()) {
                txn.budget().spend_work(result.change_size().excess_steps())?;
                result.remove(member);
            }
        }
    }
    Ok(store(txn, args[1], result))
}

/// How to compute a difference.
enum Difference<'v> {
    /// It is empty.
    Nothing,
    /// By looking up each member of the first set in the others.
    BySearch(&'v Set, Vec<&'v Set>),
    /// By removing each member of the others.
    ByRemoval(&'v Set, Vec<&'v Set>),
}

impl<'v> Difference<'v> {
    fn plan(sets: &[Option<&'v Set>]) -> Difference<'v> {
        let Some((Some(first), others)) = sets.split_first() else { return Difference::Nothing };
        let others: Vec<&Set> = others.iter().copied().flatten().collect();
        if others.iter().any(|other| std::ptr::eq(*other, *first)) {
            return Difference::Nothing;
        }
        let search = first.len().saturating_mul(others.len() + 1);
        let removal = others.iter().fold(first.len(), |sum, other| sum + other.len());
        // Repeated sets count for the choice, as in Redis: it decides the encoding of a stored result.
        let mut others = distinct(others);
        // A search ends at the first set with the member; assume that it checks half of the sets.
        if search / 2 > removal {
            return Difference::ByRemoval(first, others);
        }
        // Larger sets are more likely to contain a member.
        others.sort_by_cached_key(|other| std::cmp::Reverse(other.len()));
        Difference::BySearch(first, others)
    }
}

/// Members of the first set that are in none of the others.
fn remaining<'v>(
    first: &'v Set,
    others: Vec<&'v Set>,
    budget: &Budget,
) -> Result<impl Iterator<Item = StringValue<'v>> + use<'v>, BudgetExceeded> {
    let members = others.iter().fold(first.len(), |sum, other| sum + other.len());
    budget.spend_work(surplus_lookup_steps(first.len().saturating_mul(others.len()), members))?;
    budget.spend_work(long_lookup_steps(first.iter(), others.len()))?;
    spend_searches(first.len(), &others, budget)?;
    Ok(first.iter().filter(move |member| !others.iter().any(|other| other.contains(*member))))
}

/// Members of the first set that are in one of the others.
fn excluded<'v>(
    first: &Set,
    others: &[&'v Set],
    budget: &Budget,
) -> Result<HashSet<StringValue<'v>>, BudgetExceeded> {
    spend_searches(others.iter().map(|other| other.len()).sum(), &[first], budget)?;
    let members = others.iter().flat_map(|other| other.iter());
    Ok(members.filter(|member| first.contains(*member)).map(canonical).collect())
}

/// Spends `count` searches in each of these sets, as far as they are long listpacks.
fn spend_searches(count: usize, sets: &[&Set], budget: &Budget) -> Result<(), BudgetExceeded> {
    let steps: u64 = sets.iter().map(|set| set.scan_size().excess_steps()).sum();
    budget.spend_work(steps.saturating_mul(count as u64))
}

/// The sets at these keys; `None` for missing keys. Fails before anything is done if one has
/// another type.
pub(super) fn sets<'v>(
    view: &'v View<'_>,
    keys: &[&[u8]],
) -> Result<Vec<Option<&'v Set>>, Reply<'static>> {
    let find = |key: &&[u8]| {
        let set = view.data::<Set>(key)?;
        // Even the length of a long listpack takes a pass over it.
        if let Some(set) = set.filter(|_| keys.len() > PASSES_FREE) {
            view.budget().spend_work(set.scan_size().excess_steps())?;
        }
        Ok(set)
    };
    keys.iter().map(find).collect()
}

/// The sets, or an empty list if any is missing.
pub(super) fn all_present<'v>(sets: &[Option<&'v Set>]) -> Vec<&'v Set> {
    sets.iter().copied().collect::<Option<Vec<&Set>>>().unwrap_or_default()
}

/// The sets, smallest first.
fn by_size<'v>(sets: &[&'v Set]) -> Vec<&'v Set> {
    let mut sets = distinct(sets.to_vec());
    sets.sort_by_cached_key(|set| set.len());
    sets
}

/// The intersection of these sets, in the order of the smallest.
pub(super) fn intersection<'v>(
    sets: &[&'v Set],
    budget: &Budget,
) -> Result<impl Iterator<Item = StringValue<'v>> + use<'v>, BudgetExceeded> {
    let mut others = by_size(sets).into_iter();
    let first = others.next();
    let others: Vec<&Set> =
        others.filter(|other| first.is_none_or(|first| !std::ptr::eq(first, *other))).collect();
    spend_searches(first.map_or(0, Set::len), &others, budget)?;
    let is_in_all =
        move |member: &StringValue<'_>| others.iter().all(|other| other.contains(*member));
    Ok(first.into_iter().flat_map(Set::iter).filter(is_in_all))
}

fn add_all(
    result: &mut Set,
    set: &Set,
    limits: &Limits,
    budget: &Budget,
) -> Result<(), BudgetExceeded> {
    for member in set.iter() {
        result.add_within(member, limits, budget)?;
    }
    Ok(())
}

/// Stores a result at `key`, or deletes the key if it is empty. Replies with the number of members.
fn store(txn: &mut Txn<'_>, key: &[u8], result: Set) -> Reply<'static> {
    let len = result.len();
    if result.is_empty() {
        txn.remove(key);
    } else {
        txn.put(key, result, Ttl::Clear);
    }
    Reply::Integer(len as i64)
}

fn answer<'v>(members: impl Iterator<Item = StringValue<'v>>) -> Reply<'v> {
    Reply::Set(members.map(|member| member.reply()).collect())
}

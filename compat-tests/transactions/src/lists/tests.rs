//! Each anomaly by an example, and random histories against a search through all orders.

use fastrand::Rng;

use super::*;
use crate::Outcome::{Done, Failed, Unknown};

const X: Key = 0;
const Y: Key = 1;

fn append(key: Key, element: Element) -> Step {
    Step::Append { key, element, length: None }
}

fn read(key: Key, elements: &[Element]) -> Step {
    Step::Read { key, elements: elements.to_vec() }
}

fn at(started: u64, ended: u64, outcome: Outcome, steps: &[Step]) -> Transaction {
    Transaction { span: Span { started, ended, outcome }, steps: steps.to_vec() }
}

/// It overlaps with all others of its kind.
fn done(steps: &[Step]) -> Transaction {
    at(0, 9, Done, steps)
}

#[track_caller]
fn expect(anomaly: &str, history: &[Transaction]) -> String {
    let found = check(history).unwrap_err();
    assert!(found.starts_with(anomaly), "{found}");
    found
}

#[test]
fn concurrent_transactions_may_take_any_order() {
    let history = [
        done(&[read(X, &[1]), append(X, 3), read(X, &[1, 3]), append(X, 4)]),
        done(&[append(X, 1), append(Y, 2)]),
        done(&[read(X, &[]), read(Y, &[])]),
        done(&[append(X, 5)]),
    ];
    assert_eq!(check(&history), Ok(()));
}

#[test]
fn half_of_a_transaction_is_a_cycle() {
    let history = [done(&[append(X, 1), append(Y, 2)]), done(&[read(X, &[1]), read(Y, &[])])];
    let found = expect("cycle", &history);
    assert!(found.contains("wr: ") && found.contains("rw: "), "{found}");
}

#[test]
fn appends_in_opposite_orders_are_a_cycle() {
    let history = [
        done(&[append(X, 1), append(Y, 2)]),
        done(&[append(X, 3), append(Y, 4)]),
        done(&[read(X, &[1, 3]), read(Y, &[4, 2])]),
    ];
    assert_eq!(expect("cycle", &history).matches("ww: ").count(), 2);
}

#[test]
fn write_skew_and_lost_updates_are_cycles_even_if_nobody_reads_the_result() {
    expect("cycle", &[done(&[read(X, &[]), append(Y, 1)]), done(&[read(Y, &[]), append(X, 2)])]);
    expect("cycle", &[done(&[read(X, &[]), append(X, 1)]), done(&[read(X, &[]), append(X, 2)])]);
}

#[test]
fn single_reads_that_see_a_transaction_come_and_go_are_a_cycle_in_real_time() {
    let writer = done(&[append(X, 1), append(Y, 2)]);
    let first = at(1, 3, Done, &[read(X, &[1])]);
    let second = |started| at(started, 5, Done, &[read(Y, &[])]);
    assert_eq!(check(&[writer.clone(), first.clone(), second(2)]), Ok(()));
    assert!(expect("cycle", &[writer, first, second(4)]).contains("real time: "));
}

#[test]
fn elements_that_must_not_be_there_are_named() {
    expect("aborted read", &[at(0, 1, Failed, &[append(X, 1)]), done(&[read(X, &[1])])]);
    expect("duplicate", &[done(&[append(X, 1)]), done(&[read(X, &[1, 1])])]);
    expect("garbage", &[done(&[append(Y, 1)]), done(&[read(X, &[1])])]);
}

#[test]
fn reads_must_be_prefixes_of_each_other() {
    let writers = done(&[append(X, 1), append(X, 2)]);
    expect("incompatible orders", &[writers, done(&[read(X, &[2])]), done(&[read(X, &[1, 2])])]);
}

#[test]
fn an_acknowledged_append_must_be_in_later_reads() {
    expect("lost append", &[at(0, 1, Done, &[append(X, 1)]), at(2, 3, Done, &[read(X, &[])])]);
}

#[test]
fn a_transaction_sees_its_own_appends_and_no_others_in_between() {
    expect("lost or misplaced", &[done(&[append(X, 1), read(X, &[])])]);
    expect("lost or misplaced", &[done(&[read(X, &[1]), append(X, 1)])]);
    expect("lost or misplaced", &[done(&[read(X, &[]), read(X, &[1])]), done(&[append(X, 1)])]);
    let wrong_length = Step::Append { key: X, element: 1, length: Some(2) };
    expect("lost or misplaced", &[done(&[wrong_length]), done(&[read(X, &[1])])]);
}

#[test]
fn an_unknown_outcome_may_take_effect_late_or_never_but_not_early_or_in_part() {
    let unknown = at(2, 3, Unknown, &[append(X, 1), append(Y, 2)]);
    let reader = |started, x: &[Element], y: &[Element]| {
        at(started, started + 1, Done, &[read(X, x), read(Y, y)])
    };
    assert_eq!(check(&[unknown.clone(), reader(4, &[], &[])]), Ok(()));
    assert_eq!(check(&[unknown.clone(), reader(4, &[], &[]), reader(6, &[1], &[2])]), Ok(()));
    expect("cycle", &[unknown.clone(), reader(0, &[1], &[2])]);
    expect("cycle", &[unknown, reader(4, &[1], &[])]);
}

#[test]
fn a_long_history_needs_no_deep_stack_and_no_edge_for_each_pair() {
    const COUNT: u64 = 50_000;
    let one = |number: u64, step| at(2 * number, 2 * number + 1, Done, &[step]);
    let reads = (0..COUNT).map(|number| one(number, read(X, &[])));
    let appends = (COUNT..2 * COUNT).map(|number| one(number, append(X, number)));
    assert_eq!(check(&reads.chain(appends).collect::<Vec<_>>()), Ok(()));
}

#[test]
fn it_agrees_with_a_search_through_all_orders() {
    let mut verdicts = [0, 0];
    for seed in 0..5_000 {
        let history = random_history(&mut Rng::with_seed(seed));
        let left: Vec<_> = history.iter().filter(|one| one.span.outcome != Failed).collect();
        let is_serial = has_order(&left, &Default::default());
        assert_eq!(check(&history).is_ok(), is_serial, "seed {seed}: {history:#?}");
        verdicts[usize::from(is_serial)] += 1;
    }
    assert!(verdicts.iter().all(|count| *count > 1_000), "{verdicts:?}");
}

/// Transactions whose steps are sometimes interleaved, at times and with outcomes that are sometimes wrong.
fn random_history(random: &mut Rng) -> Vec<Transaction> {
    let mut history: Vec<Transaction> = Vec::new();
    let mut lists: [Vec<Element>; 2] = Default::default();
    for element in 1..=8 {
        if history.is_empty() || random.bool() {
            let started = element + random.u64(..4);
            let outcome = [Done, Done, Done, Done, Done, Done, Unknown, Failed][random.usize(..8)];
            history.push(at(2 * started, 2 * (started + random.u64(..4)) + 1, outcome, &[]));
        }
        let index = history.len().saturating_sub(1 + usize::from(random.u8(..4) == 0));
        let (transaction, key) = (&mut history[index], random.usize(..2));
        if transaction.span.outcome == Done && random.bool() {
            transaction.steps.push(read(key, &lists[key]));
            continue;
        }
        transaction.steps.push(append(key, element));
        if transaction.span.outcome == Done || random.bool() {
            lists[key].push(element);
        }
    }
    history
}

fn has_order(left: &[&Transaction], lists: &[Vec<Element>; 2]) -> bool {
    let can_be_next = |index: usize| {
        let (mut left, mut lists) = (left.to_vec(), lists.clone());
        let next = left.remove(index);
        let fits = |step: &Step| match step {
            Step::Read { key, elements } => lists[*key] == *elements,
            Step::Append { key, element, .. } => {
                lists[*key].push(*element);
                true
            }
        };
        left.iter().all(|other| other.span.latest() > next.span.started)
            && next.steps.iter().all(fits)
            && has_order(&left, &lists)
    };
    left.iter().all(|one| one.span.outcome == Unknown) || (0..left.len()).any(can_be_next)
}

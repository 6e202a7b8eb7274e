//! An exhaustive model check of the protocol. It runs the crate's state machines in a `world` with two batches on up to
//! three shards, and visits every state that its `moves` can reach.

mod moves;
mod world;

use std::collections::HashMap;

use self::world::{Broken, HALF, Model, NOT_SERIAL, STUCK, State, WRONG_REPLY};

/// Each is home for the other's prepared key.
const WRITERS: Model =
    Model { batches: [b"Ww-", b"wW-"], moves: None, faults_max: 1, broken: None };
/// Each reads what the other writes.
const SKEW: Model = Model { batches: [b"Wr-", b"rW-"], ..WRITERS };
const READER: Model = Model { batches: [b"Www", b"-rr"], ..WRITERS };
/// The prepared key moves to a third shard.
const MOVE: Model = Model { batches: [b"Ww-", b"rr-"], moves: Some((1, 2)), ..WRITERS };
/// Home's key moves to the shard that the first batch prepares.
const HOME_MOVES: Model = Model { batches: [b"Ww-", b"W--"], moves: Some((0, 1)), ..WRITERS };

/// Visits every reachable state, and returns their number, or the first violation.
fn explore(model: &Model) -> Result<usize, &'static str> {
    let first = State::default();
    let mut indexes = HashMap::from([(first.fingerprint(), 0)]);
    let mut unvisited = std::collections::VecDeque::from([(first, 0)]);
    let mut unaided_from: Vec<Vec<usize>> = vec![Vec::new()];
    let (mut ends, mut is_complete) = (Vec::new(), false);
    while let Some((state, index)) = unvisited.pop_front() {
        model.check(&state)?;
        ends.extend(state.is_free().then_some(index));
        is_complete |= model.is_complete(&state);
        for (next, is_unaided) in moves::successors(model, &state) {
            let at = *indexes.entry(next.fingerprint()).or_insert_with(|| {
                unvisited.push_back((next, unaided_from.len()));
                unaided_from.push(Vec::new());
                unaided_from.len() - 1
            });
            unaided_from[at].extend(is_unaided.then_some(index));
        }
    }
    let mut can_end = vec![false; unaided_from.len()];
    while let Some(end) = ends.pop() {
        if !std::mem::replace(&mut can_end[end], true) {
            ends.extend(&unaided_from[end]);
        }
    }
    if can_end.contains(&false) {
        return Err(STUCK);
    }
    assert!(is_complete, "the batches never commit");
    Ok(can_end.len())
}

fn expect_correct(models: &[Model]) {
    for model in models {
        println!("{} states", explore(model).expect("nothing is violated"));
    }
}

#[test]
fn batches_that_write_are_whole_and_serial_and_their_locks_become_free() {
    expect_correct(&[WRITERS, SKEW]);
}

#[test]
fn no_reader_sees_half_of_a_batch_on_three_shards() {
    expect_correct(&[READER]);
}

#[test]
fn batches_stay_whole_while_a_slot_moves() {
    expect_correct(&[MOVE, HOME_MOVES]);
}

#[test]
#[ignore = "cargo xtask long"]
fn all_that_holds_with_two_faults_in_a_run() {
    expect_correct(
        &[WRITERS, SKEW, READER, MOVE, HOME_MOVES].map(|model| Model { faults_max: 2, ..model }),
    );
}

/// The model finds each of these mistakes of the state machines' callers, so it would find the machines' own.
#[test]
fn every_rule_is_needed() {
    let alone = Model { batches: [b"Ww-", b"r--"], ..WRITERS };
    let cases = [
        (Broken::ReleaseByTimeout, WRITERS, HALF),
        (Broken::ForgetBeforeFinish, WRITERS, HALF),
        (Broken::CommitWithoutSession, WRITERS, HALF),
        (Broken::PrepareWithoutSession, WRITERS, NOT_SERIAL),
        (Broken::ReleaseWithoutSession, SKEW, NOT_SERIAL),
        (Broken::SessionEndsInFlight, WRITERS, HALF),
        (Broken::FreezeDespiteLock, MOVE, HALF),
        (Broken::FormerLeaderAnswers, WRITERS, HALF),
        (Broken::FormerLeaderConfirms, WRITERS, HALF),
        (Broken::SilenceMeansAborted, WRITERS, WRONG_REPLY),
        (Broken::AbortedBelievedForever, WRITERS, WRONG_REPLY),
        (Broken::NobodyInquires, alone, STUCK),
    ];
    for (broken, model, violation) in cases {
        let found = explore(&Model { broken: Some(broken), ..model });
        assert_eq!(found, Err(violation), "{broken:?}");
    }
}

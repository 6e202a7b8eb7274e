use keyspace::across::Reach;

use super::Patience::{Extends, Tries, Waits};
use super::*;

fn keys(names: &[&str]) -> Scope {
    let keys = names.iter().map(|name| KeyId::of(name.as_bytes())).collect();
    Reach { keys, ..Reach::default() }.into()
}

fn owner(number: u64) -> BatchId {
    BatchId { boot: 1, number }
}

fn batch(locks: &mut Locks, number: u64, names: &[&str], patience: Patience) -> ClaimId {
    locks.claim((Mode::Exclusive, keys(names)), Some(owner(number)), patience)
}

fn write(locks: &mut Locks, names: &[&str]) -> ClaimId {
    locks.claim((Mode::Write, keys(names)), None, Waits)
}

fn decided(locks: &mut Locks) -> Vec<(ClaimId, Result<(), Refusal>)> {
    locks.take_news().decided
}

#[test]
fn a_batch_keeps_commands_away_only_from_its_keys_and_only_while_it_holds_them() {
    let mut locks = Locks::default();
    let claim = batch(&mut locks, 1, &["a", "b"], Tries);
    assert!(locks.blocks(Mode::Read, &keys(&["b"]), &[]));
    assert!(locks.blocks(Mode::Read, &Scope::All, &[]));
    assert!(!locks.blocks(Mode::Write, &keys(&["c"]), &[]));
    assert!(!locks.blocks(Mode::Write, &keys(&["a"]), &[owner(1)]));
    locks.release(claim);
    assert!(locks.take_news().has_granted_exclusive);
    assert_eq!(locks, Locks::default());
}

#[test]
fn a_batch_that_reads_keeps_only_writes_away() {
    let mut locks = Locks::default();
    let claims = [1, 2].map(|of| locks.claim((Mode::Shared, keys(&["a"])), Some(owner(of)), Tries));
    assert_eq!(decided(&mut locks), claims.map(|claim| (claim, Ok(()))));
    assert!(locks.blocks(Mode::Write, &keys(&["a"]), &[]));
    assert!(!locks.blocks(Mode::Read, &keys(&["a"]), &[]));
}

#[test]
fn a_batch_that_may_not_wait_gives_up_only_before_an_open_session() {
    let mut locks = Locks::default();
    let first = batch(&mut locks, 1, &["a"], Tries);
    assert_eq!(decided(&mut locks), [(first, Ok(()))]);
    for patience in [Tries, Extends] {
        let refused = batch(&mut locks, 2, &["a"], patience);
        assert_eq!(decided(&mut locks), [(refused, Err(Refusal::Conflict))]);
    }
    locks.end_growth(first);
    let second = batch(&mut locks, 2, &["a"], Tries);
    assert_eq!(decided(&mut locks), []);
    locks.release(first);
    assert_eq!(decided(&mut locks), [(second, Ok(()))]);
}

#[test]
fn the_next_batch_does_not_overtake_waiting_commands() {
    let mut locks = Locks::default();
    let first = batch(&mut locks, 1, &["a"], Waits);
    let writes = [write(&mut locks, &["a"]), write(&mut locks, &["a"])];
    let second = batch(&mut locks, 2, &["a"], Waits);
    assert_eq!(decided(&mut locks), [(first, Ok(()))]);
    locks.release(first);
    assert_eq!(decided(&mut locks), writes.map(|write| (write, Ok(()))));
    locks.release(writes[1]);
    assert_eq!(decided(&mut locks), []);
    locks.release(writes[0]);
    assert_eq!(decided(&mut locks), [(second, Ok(()))]);
}

#[test]
fn a_batch_in_doubt_keeps_its_keys_and_holds_up_no_others() {
    let mut locks = Locks::default();
    locks.lock_prepared(owner(1), keys(&["a"]), Time::ZERO);
    let both = batch(&mut locks, 2, &["a", "b"], Waits);
    let other = write(&mut locks, &["b"]);
    assert_eq!(decided(&mut locks), []);
    locks.tick(IN_DOUBT_AFTER);
    assert_eq!(decided(&mut locks), [(both, Err(Refusal::InDoubt)), (other, Ok(()))]);
    assert!(locks.blocks(Mode::Read, &keys(&["a"]), &[]));
}

#[test]
fn a_long_script_holds_up_commands_on_its_keys_and_no_others() {
    let mut locks = Locks::default();
    let script = batch(&mut locks, 1, &["a"], Waits);
    let both = batch(&mut locks, 2, &["a", "b"], Waits);
    let (own, other) = (write(&mut locks, &["a"]), write(&mut locks, &["b"]));
    assert_eq!(decided(&mut locks), [(script, Ok(()))]);
    locks.set_slow(&[script], true);
    assert_eq!(decided(&mut locks), [(both, Err(Refusal::Busy)), (other, Ok(()))]);
    locks.release(script);
    assert_eq!(decided(&mut locks), [(own, Ok(()))]);
}

/// In quadratic time, this would take many minutes.
#[test]
fn a_hundred_thousand_claims_of_a_session_or_on_one_key_cost_what_they_cover() {
    const MANY: usize = 100_000;
    let mut locks = Locks::default();
    let own: Vec<_> =
        (0..MANY).map(|key| batch(&mut locks, 1, &[&key.to_string()], Extends)).collect();
    let waiting: Vec<_> = (0..MANY).map(|_| write(&mut locks, &["0"])).collect();
    let last = batch(&mut locks, 2, &["0"], Waits);
    own.into_iter().chain(waiting).for_each(|claim| locks.release(claim));
    let decided = decided(&mut locks);
    assert_eq!((decided.len(), decided.last()), (2 * MANY + 1, Some(&(last, Ok(())))));
}

#[test]
fn a_claim_on_very_many_keys_covers_only_those() {
    let names: Vec<String> = (0..6000).map(|n| n.to_string()).collect();
    let (mut locks, names) = (Locks::default(), Vec::from_iter(names.iter().map(String::as_str)));
    let earlier = write(&mut locks, &["7"]);
    let large = batch(&mut locks, 1, &names[..3000], Waits);
    let beside = batch(&mut locks, 2, &names[3000..], Tries);
    assert_eq!(decided(&mut locks), [(earlier, Ok(())), (beside, Ok(()))]);
    locks.release(earlier);
    let overlapping = batch(&mut locks, 3, &names[2999..5000], Tries);
    assert_eq!(decided(&mut locks), [(large, Ok(())), (overlapping, Err(Refusal::Conflict))]);
    assert!(locks.blocks(Mode::Read, &keys(&["7"]), &[]));
    assert!(!locks.blocks(Mode::Write, &keys(&["other"]), &[]));
    let holds = |name: Option<&[u8]>| locks.is_held_by(owner(1), name.map(KeyId::of));
    assert_eq!([Some(&b"7"[..]), Some(b"3000"), None].map(holds), [true, false, false]);
    [large, beside, overlapping].into_iter().for_each(|claim| locks.release(claim));
    locks.take_news();
    assert_eq!(locks, Locks::default());
}

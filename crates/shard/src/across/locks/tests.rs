use std::pin::pin;

use futures::poll;

use super::*;

fn keys(names: &[&str]) -> Scope {
    let keys = names.iter().map(|name| KeyId::of(name.as_bytes())).collect();
    Reach { keys, ..Reach::default() }.into()
}

async fn batch(
    locks: &Arc<Locks>,
    number: u64,
    names: &[&str],
    patience: Patience,
) -> Result<Claim, Refusal> {
    locks.claim((Mode::Exclusive, keys(names)), Some((1, number)), patience).await.0
}

async fn command(locks: &Arc<Locks>, mode: Mode, names: &[&str]) -> Result<Claim, Refusal> {
    locks.claim((mode, keys(names)), None, Patience::Waits).await.0
}

#[tokio::test]
async fn a_batch_keeps_commands_away_only_from_its_keys_and_only_while_it_holds_them() {
    let (locks, before) = (Arc::<Locks>::default(), Glance(0));
    let claim = batch(&locks, 1, &["a", "b"], Patience::Tries).await.unwrap();
    assert!(locks.blocks(Mode::Read, || keys(&["b"])) && locks.blocks(Mode::Read, || Scope::All));
    assert!(!locks.blocks(Mode::Write, || keys(&["c"])));
    drop(claim);
    assert!(!locks.glance().any() && locks.has_granted_since(before));
}

#[tokio::test]
async fn a_batch_that_reads_keeps_only_writes_away() {
    let locks = Arc::<Locks>::default();
    let shared =
        |number| locks.claim((Mode::Shared, keys(&["a"])), Some((1, number)), Patience::Tries);
    let claims = [shared(1).await.0, shared(2).await.0];
    assert!(claims.iter().all(Result::is_ok));
    assert!(
        locks.blocks(Mode::Write, || keys(&["a"])) && !locks.blocks(Mode::Read, || keys(&["a"]))
    );
}

#[tokio::test]
async fn a_batch_that_may_not_wait_gives_up_only_before_an_open_session() {
    let locks = Arc::<Locks>::default();
    let first = batch(&locks, 1, &["a"], Patience::Tries).await.unwrap();
    for patience in [Patience::Tries, Patience::Extends] {
        assert_eq!(batch(&locks, 2, &["a"], patience).await.err(), Some(Refusal::Conflict));
    }
    locks.end_growth((1, 1));
    let mut second = pin!(batch(&locks, 2, &["a"], Patience::Tries));
    assert!(poll!(&mut second).is_pending());
    drop(first);
    assert!(second.await.is_ok());
}

#[tokio::test]
async fn the_next_batch_does_not_overtake_a_waiting_command() {
    let locks = Arc::<Locks>::default();
    let first = batch(&locks, 1, &["a"], Patience::Waits).await.unwrap();
    let mut write = pin!(command(&locks, Mode::Write, &["a"]));
    let mut second = pin!(batch(&locks, 2, &["a"], Patience::Waits));
    assert!(poll!(&mut write).is_pending() && poll!(&mut second).is_pending());
    drop(first);
    let write = write.await.unwrap();
    assert!(poll!(&mut second).is_pending());
    drop(write);
    assert!(second.await.is_ok());
}

#[tokio::test]
async fn a_batch_in_doubt_keeps_its_keys_and_holds_up_no_others() {
    let locks = Arc::<Locks>::default();
    let _prepared = locks.lock_prepared((1, 1), keys(&["a"]));
    let mut both = pin!(batch(&locks, 2, &["a", "b"], Patience::Waits));
    let mut other = pin!(command(&locks, Mode::Write, &["b"]));
    assert!(poll!(&mut both).is_pending() && poll!(&mut other).is_pending());
    assert_eq!(both.await.err(), Some(Refusal::InDoubt));
    assert!(other.await.is_ok());
    assert!(locks.blocks(Mode::Read, || keys(&["a"])));
}

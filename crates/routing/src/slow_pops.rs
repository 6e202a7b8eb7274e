//! The blocking pops of a single Redis that go on after their clients got nil (`execute::pop`), and who waits for each.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use resp::Protocol;
use shard::Segment;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout};

/// Pops that run as tasks of their own. Each has a copy of its command. Further ones run on their connections.
const POPS_MAX: usize = 4096;

/// What two pops have in common if the result of one answers the other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Signature {
    db: u8,
    is_resp3: bool,
    args: Vec<Vec<u8>>,
}

impl Signature {
    /// Leaves the order of the keys to [`Origin`]. `None`: the command is malformed.
    pub(crate) fn of(db: u8, protocol: Protocol, args: &[&[u8]]) -> Option<Signature> {
        let mut keys = Vec::new();
        keyspace::lookup(args)?.spec.key_indexes(args, &mut |index| keys.push(index)).ok()?;
        let mut args: Vec<Vec<u8>> = args.iter().map(|arg| arg.to_vec()).collect();
        args[0].make_ascii_lowercase();
        args.get_mut(*keys.first()?..=*keys.last()?)?.sort_unstable();
        Some(Signature { db, is_resp3: protocol == Protocol::Resp3, args })
    }
}

/// The client that has last waited for a pop, and the arguments in the order in which the pop runs them.
pub(crate) struct Origin {
    client: u64,
    args: Vec<Vec<u8>>,
}

impl Origin {
    pub(crate) fn of(client: u64, args: &[&[u8]]) -> Origin {
        Origin { client, args: args[1..].iter().map(|arg| arg.to_vec()).collect() }
    }

    /// The order of the keys is a client's priority, unless that client changes it itself: Sidekiq shuffles its
    /// weighted queues for each pop, and Celery rotates its own.
    fn suits(&self, other: &Origin) -> bool {
        self.client == other.client || self.args == other.args
    }
}

/// A client's right to the result of one pop. Dropping it leaves the pop to the next client.
pub(crate) type Claim = oneshot::Receiver<Box<Segment>>;

/// All such pops of a node, from their start until their elements are delivered or put back.
#[derive(Default)]
pub(crate) struct SlowPops(Mutex<State>);

#[derive(Default)]
struct State {
    pops: BTreeMap<PopId, Pop>,
    last_number: u64,
}

/// Orders the pops of one signature by their age.
pub(crate) type PopId = (Signature, u64);

struct Pop {
    phase: Phase,
    origin: Origin,
    client: Option<oneshot::Sender<Box<Segment>>>,
    claimed: Arc<Notify>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Finished,
    Running(Instant),
    Withdrawn,
}

impl SlowPops {
    /// Adds a pop, with the claim of the client that sent it. `None`: there are too many.
    pub(crate) fn add(&self, signature: Signature, origin: Origin) -> Option<(PopId, Claim)> {
        let state = &mut *self.0.lock();
        (state.pops.len() < POPS_MAX).then_some(())?;
        state.last_number += 1;
        let (id, (client, claim)) = ((signature, state.last_number), oneshot::channel());
        let phase = Phase::Running(Instant::now());
        state.pops.insert(
            id.clone(),
            Pop { phase, origin, client: Some(client), claimed: Arc::default() },
        );
        Some((id, claim))
    }

    /// Claims a pop that no client waits for: a finished one, or else the oldest. One that has run for `age_max` is
    /// passed over, since it may wait for a shard that a new pop would not need.
    pub(crate) fn claim(
        &self,
        signature: &Signature,
        origin: &Origin,
        age_max: Duration,
    ) -> Option<Claim> {
        let is_usable = |pop: &&mut Pop| {
            pop.client.as_ref().is_none_or(oneshot::Sender::is_closed)
                && pop.origin.suits(origin)
                && match pop.phase {
                    Phase::Finished => true,
                    Phase::Running(since) => since.elapsed() < age_max,
                    Phase::Withdrawn => false,
                }
        };
        let state = &mut *self.0.lock();
        let same = state.pops.range_mut((signature.clone(), 0)..(signature.clone(), u64::MAX));
        let pop = same.map(|(_, pop)| pop).filter(is_usable).min_by_key(|pop| pop.phase)?;
        let (client, claim) = oneshot::channel();
        (pop.client, pop.origin.client) = (Some(client), origin.client);
        pop.claimed.notify_one();
        Some(claim)
    }

    /// Gives a pop's result to its client, or to one that claims it while it `may_wait`, which is asked at each
    /// `interval`. Returns the result if nobody took it.
    pub(crate) async fn offer(
        &self,
        id: &PopId,
        mut result: Box<Segment>,
        (interval, may_wait): (Duration, impl Fn() -> bool),
    ) -> Option<Box<Segment>> {
        loop {
            let may_wait = may_wait();
            let claimed = {
                let state = &mut *self.0.lock();
                let pop = state.pops.get_mut(id).expect("only its own task removes it");
                pop.phase = Phase::Withdrawn;
                if let Some(client) = pop.client.take() {
                    result = client.send(result).err()?;
                }
                if !may_wait {
                    return Some(result);
                }
                pop.phase = Phase::Finished;
                pop.claimed.clone()
            };
            // Either way, it looks again.
            let _ = timeout(interval, claimed.notified()).await;
        }
    }

    pub(crate) fn remove(&self, id: &PopId) {
        self.0.lock().pops.remove(id);
    }

    pub(crate) fn count(&self) -> usize {
        self.0.lock().pops.len()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn signature(command: &str) -> Signature {
        let args = Vec::from_iter(command.split(' ').map(str::as_bytes));
        Signature::of(0, Protocol::Resp2, &args).unwrap()
    }

    fn origin(client: u64, command: &str) -> Origin {
        Origin::of(client, &Vec::from_iter(command.split(' ').map(str::as_bytes)))
    }

    #[test]
    fn a_client_with_other_priorities_does_not_get_the_element() {
        let (pops, pop) = (SlowPops::default(), signature("BRPOP a b 1"));
        drop(pops.add(pop.clone(), origin(1, "BRPOP a b 1")));
        assert!(pops.claim(&pop, &origin(2, "BRPOP b a 1"), Duration::MAX).is_none());
        assert!(pops.claim(&pop, &origin(1, "BRPOP b a 1"), Duration::MAX).is_some());
    }

    #[test]
    fn only_the_order_of_the_keys_may_differ() {
        assert_eq!(signature("brpop a b 2"), signature("BRPOP b a 2"));
        for other in ["BLPOP a b 2", "BRPOP a c 2", "BRPOP a 2", "BRPOP a 2 b"] {
            assert_ne!(signature("BRPOP a b 2"), signature(other));
        }
        let counted = signature("BLMPOP 1 2 a b LEFT COUNT 3");
        assert_eq!(counted, signature("BLMPOP 1 2 b a LEFT COUNT 3"));
        assert_ne!(counted, signature("BLMPOP 3 2 a b LEFT COUNT 1"));
    }

    #[test]
    fn a_pop_has_one_client_at_a_time_and_none_while_it_is_put_back() {
        let (pops, pop) = (SlowPops::default(), signature("BRPOP a 1"));
        let next = origin(2, "BRPOP a 1");
        let (id, first) = pops.add(pop.clone(), origin(1, "BRPOP a 1")).unwrap();
        assert!(pops.claim(&pop, &next, Duration::MAX).is_none());
        drop(first);
        assert!(pops.claim(&signature("BRPOP b 1"), &next, Duration::MAX).is_none());
        assert!(pops.claim(&pop, &next, Duration::ZERO).is_none());
        assert!(pops.claim(&pop, &next, Duration::MAX).is_some());
        let offered = pops.offer(&id, Box::default(), (Duration::ZERO, || false));
        assert!(offered.now_or_never().unwrap().is_some());
        assert!(pops.claim(&pop, &next, Duration::MAX).is_none());
    }
}

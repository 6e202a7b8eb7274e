//! The lines in which clients that block on several shards wait for a key: one for each probe.
//!
//! At the key's leader, other nodes stand in the line too, each for its own line and in the place of its first client.
//! So an element wakes a client of the node that has waited longest. Bounded by the keys of blocked clients.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};

/// See the module's documentation.
#[derive(Default)]
pub(crate) struct Lines {
    state: Mutex<State>,
    opened: Notify,
}

#[derive(Default)]
struct State {
    by_probe: BTreeMap<Bytes, Line>,
    /// The lines that nothing serves yet.
    opened: Vec<Bytes>,
    last_number: u64,
}

#[derive(Default)]
struct Line {
    askers: BTreeMap<Place, Asker>,
    clients: u32,
    supply: Supply,
    /// The places of the other nodes that have yet to learn that elements are short. Until then, a busy worker of
    /// theirs can take one element after the other from the first in this line.
    uninformed: BTreeSet<Place>,
    /// The turns of other nodes, by their processes.
    turns: BTreeMap<u64, Turn>,
}

/// How a line's last turn went.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Supply {
    /// It has had none lately.
    #[default]
    Idle,
    Short,
    /// Each client that it had asked for got an element, and nobody has joined since.
    Plenty,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    since_ms: u64,
    number: u64,
}

struct Asker {
    clients: u32,
    woken: oneshot::Sender<Woken>,
}

/// Held while woken clients try. The line wakes no others until all are dropped.
pub(crate) type Turn = mpsc::Sender<Infallible>;

/// Why a wait has ended.
pub(crate) enum Woken {
    /// So many of the asker's clients may find something.
    Turn(u32, Turn),
    /// This probe has to replace the asker's.
    Later(Bytes),
    /// Elements have come, but too few for the asker. Only a node that has asked for it is told.
    Short,
}

/// Who stands in a line.
#[derive(Clone, Copy)]
pub(crate) struct Demand {
    /// Since when the first one waits, in Unix milliseconds.
    pub(crate) since_ms: u64,
    pub(crate) clients: u32,
    /// The number of the last asker of any line.
    pub(crate) last_number: u64,
    /// Whether the line knows that elements are short.
    pub(crate) is_short: bool,
}

/// A place in a line, until it is dropped.
struct Standing<'a>(&'a Lines, Bytes, Place);

impl Drop for Standing<'_> {
    fn drop(&mut self) {
        if let Some(line) = self.0.state.lock().by_probe.get_mut(&self.1) {
            line.clients -= line.askers.remove(&self.2).map_or(0, |asker| asker.clients);
            line.uninformed.remove(&self.2);
        }
    }
}

/// For those who wait.
impl Lines {
    /// Joins a line at once, for so many clients. `None`: the node is stopping.
    pub(crate) fn join(
        &self,
        probe: Bytes,
        since_ms: u64,
        clients: u32,
        reports_shortage: bool,
    ) -> impl Future<Output = Option<Woken>> {
        let ((woken, answer), state) = (oneshot::channel(), &mut *self.state.lock());
        state.last_number += 1;
        let place = Place { since_ms, number: state.last_number };
        let line = state.by_probe.entry(probe.clone()).or_insert_with(|| {
            state.opened.push(probe.clone());
            self.opened.notify_one();
            Line::default()
        });
        let clients = clients.min(u32::MAX - line.clients);
        line.clients += clients;
        if line.supply == Supply::Plenty {
            line.supply = Supply::Short;
        }
        line.askers.insert(place, Asker { clients, woken });
        line.uninformed.extend(reports_shortage.then_some(place));
        let standing = Standing(self, probe, place);
        async move {
            let _standing = standing;
            answer.await.ok()
        }
    }

    /// Whether elements come to one of these lines, but too few, so that a newcomer could take another client's. Not if
    /// one has plenty: the workers of a full queue would keep each other in line.
    pub(crate) fn are_short(&self, probes: &[Bytes]) -> bool {
        let state = self.state.lock();
        let lines = || probes.iter().filter_map(|probe| state.by_probe.get(probe));
        lines().any(|line| line.clients > 0 && line.supply == Supply::Short)
            && lines().all(|line| line.supply != Supply::Plenty)
    }

    /// Keeps another node's turn or, with `None`, ends it.
    pub(crate) fn set_turn(&self, probe: &Bytes, boot: u64, turn: Option<Turn>) {
        if let Some(line) = self.state.lock().by_probe.get_mut(probe) {
            line.turns.remove(&boot);
            line.turns.extend(turn.map(|turn| (boot, turn)));
        }
    }
}

/// For the task that serves them.
impl Lines {
    /// Waits for new lines. Cancel-safe.
    pub(crate) async fn opened(&self) -> Vec<Bytes> {
        self.opened.notified().await;
        std::mem::take(&mut self.state.lock().opened)
    }

    pub(crate) fn clients(&self, probe: &Bytes) -> u32 {
        self.state.lock().by_probe.get(probe).map_or(0, |line| line.clients)
    }

    /// Who waits in a line. `None`: nobody does, or it `closes` anyway, and the line is gone.
    pub(crate) fn demand(&self, probe: &Bytes, closes: bool) -> Option<Demand> {
        let State { by_probe, last_number, .. } = &mut *self.state.lock();
        let line = by_probe.get_mut(probe)?;
        line.turns.clear();
        let Some((first, _)) = line.askers.first_key_value().filter(|_| !closes) else {
            by_probe.remove(probe);
            return None;
        };
        Some(Demand {
            since_ms: first.since_ms,
            clients: line.clients,
            last_number: *last_number,
            is_short: line.supply == Supply::Short,
        })
    }

    /// Wakes the first so many clients, of the `asked` for whom elements were counted. The result closes when they have
    /// tried.
    pub(crate) fn wake(
        &self,
        probe: &Bytes,
        mut clients: u32,
        asked: u32,
    ) -> mpsc::Receiver<Infallible> {
        let ((turn, ended), mut state) = (mpsc::channel(1), self.state.lock());
        let Some(line) = state.by_probe.get_mut(probe) else { return ended };
        line.supply = if clients < asked { Supply::Short } else { Supply::Plenty };
        while clients > 0
            && let Some((_, asker)) = line.askers.pop_first()
        {
            line.clients -= asker.clients;
            let share = asker.clients.min(clients);
            clients -= asker.woken.send(Woken::Turn(share, turn.clone())).map_or(0, |()| share);
        }
        while line.supply == Supply::Short
            && let Some(place) = line.uninformed.pop_first()
        {
            if let Some(asker) = line.askers.remove(&place) {
                line.clients -= asker.clients;
                // An error means that it is about to leave.
                let _ = asker.woken.send(Woken::Short);
            }
        }
        ended
    }

    /// Notes that a line has waited in vain for a while.
    pub(crate) fn set_idle(&self, probe: &Bytes) {
        if let Some(line) = self.state.lock().by_probe.get_mut(probe) {
            line.supply = Supply::Idle;
        }
    }

    /// Gives another probe to the askers up to that number. For those that came later, it may be too early.
    pub(crate) fn replace(&self, probe: &Bytes, later: &Bytes, last_number: u64) {
        let mut state = self.state.lock();
        let Some(line) = state.by_probe.get_mut(probe) else { return };
        for (_, asker) in line.askers.extract_if(.., |place, _| place.number <= last_number) {
            line.clients -= asker.clients;
            // An error means that it is about to leave.
            let _ = asker.woken.send(Woken::Later(later.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn elements_wake_as_many_clients_as_there_are_and_those_that_have_waited_longest() {
        let (lines, probe) = (Lines::default(), Bytes::from("probe"));
        let join =
            |(since_ms, clients)| Box::pin(lines.join(probe.clone(), since_ms, clients, false));
        let [mut late, mut node, mut first, gone] = [(30, 1), (20, 5), (10, 1), (5, 1)].map(join);
        drop(gone);
        assert_eq!(lines.demand(&probe, false).map(|it| (it.since_ms, it.clients)), Some((10, 7)));
        let ended = lines.wake(&probe, 3, 7);
        let turns = [&mut first, &mut node].map(|asker| match asker.now_or_never() {
            Some(Some(Woken::Turn(clients, turn))) => (clients, turn),
            _ => panic!("it is woken"),
        });
        assert_eq!(turns.each_ref().map(|(clients, _)| *clients), [1, 2]);
        assert!((&mut late).now_or_never().is_none() && !ended.is_closed());
        drop((turns, late));
        assert!(ended.is_closed() && lines.demand(&probe, false).is_none());
    }

    #[test]
    fn a_node_that_gets_no_turn_learns_of_the_shortage_if_it_has_asked() {
        let (lines, probe) = (Lines::default(), Bytes::from("probe"));
        let join = |(since_ms, asks)| Box::pin(lines.join(probe.clone(), since_ms, 1, asks));
        let [mut first, mut uninformed, mut informed] =
            [(1, true), (2, true), (3, false)].map(join);
        lines.wake(&probe, 1, 3);
        assert!(matches!((&mut first).now_or_never(), Some(Some(Woken::Turn(1, _)))));
        assert!(matches!((&mut uninformed).now_or_never(), Some(Some(Woken::Short))));
        assert!((&mut informed).now_or_never().is_none());
        assert_eq!(
            lines.demand(&probe, false).map(|it| (it.clients, it.is_short)),
            Some((1, true))
        );
    }

    #[test]
    fn a_line_holds_newcomers_back_only_while_elements_are_short() {
        let (lines, probes) = (Lines::default(), ["full", "slow"].map(Bytes::from));
        let join = |since_ms| probes.clone().map(|probe| lines.join(probe, since_ms, 1, false));
        let _waiting = [1, 2, 3, 4].map(join);
        assert!(!lines.are_short(&probes));
        lines.wake(&probes[1], 1, 4);
        assert!(lines.are_short(&probes));
        // The others came after the question. With a backlog somebody always does.
        lines.wake(&probes[0], 2, 2);
        assert!(!lines.are_short(&probes) && lines.are_short(&probes[1..]));
        let _found_nothing = join(5);
        assert!(lines.are_short(&probes[..1]));
        lines.set_idle(&probes[0]);
        assert!(!lines.are_short(&probes[..1]));
    }
}

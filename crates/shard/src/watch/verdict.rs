//! Decides whether a watched EXEC runs. The router also aborts one whose watch it fails to renew.
//!
//! Every replica has to reach the same result, but only the leader has the watch. So the evidence is complete only
//! after three steps, and the EXEC runs if it passes all:
//!
//! | when | it aborts if |
//! |---|---|
//! | before each attempt to reach the leader | the watch is not where the leader is now, and cannot be renewed |
//! | before it enters a batch, while no entry in flight may change a key | an applied entry changed a key |
//! | in its entry, or on a draft | the term is another, an earlier record changed a key, or a key has expired |

use std::sync::Arc;

use super::{Home, Watch, WatchEpoch, WatchFlag};

/// What an EXEC carries of its client's watch.
#[derive(Clone, Debug)]
pub struct ExecWatch {
    flag: Arc<WatchFlag>,
    home: Home,
    session: u64,
    term: u64,
    /// If the watch can be renewed: the EXEC runs only in this epoch.
    epoch: Option<WatchEpoch>,
}

/// What to do with a watched EXEC that is about to be sent to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchVerdict {
    /// Send it.
    Holds,
    /// Place the watch at the present leader first.
    Renew,
    /// Abort it.
    Broken,
}

impl Watch {
    /// What an EXEC carries of it.
    pub fn for_exec(&self) -> ExecWatch {
        let epoch = self.shadow.as_ref().map(|shadow| shadow.epoch);
        let Watch { home, session, term, .. } = *self;
        ExecWatch { flag: self.flag.clone(), home, session, term, epoch }
    }
}

impl ExecWatch {
    /// For an EXEC that another node forwarded, and judged before it did.
    pub(crate) fn of_flag(flag: Arc<WatchFlag>) -> ExecWatch {
        ExecWatch { flag, home: Home::Here, session: 0, term: 0, epoch: None }
    }

    /// The session under which another node keeps the watch.
    pub(crate) fn session_at_leader(&self) -> Option<u64> {
        (self.home != Home::Here).then_some(self.session)
    }

    pub(crate) fn forbid_renewal(&mut self) {
        self.epoch = None;
    }

    /// Whether it is certain already that the EXEC aborts.
    pub(crate) fn is_broken(&self) -> bool {
        self.flag.is_set()
    }

    /// The first step. `leads`: this node leads the watch's shard.
    pub fn before_attempt(&self, leads: bool, now: WatchEpoch) -> WatchVerdict {
        let is_here = self.home == Home::Here;
        let has_moved = leads != is_here;
        match self.epoch {
            _ if self.is_broken() => WatchVerdict::Broken,
            Some(epoch) if has_moved || epoch != now => WatchVerdict::Renew,
            // The new leader does not know what changed in between.
            None if has_moved || (is_here && self.term != now.term) => WatchVerdict::Broken,
            _ => WatchVerdict::Holds,
        }
    }

    /// The second step. `has_abandoned`: a proposal that was given up may still be committed, and change any key.
    pub(crate) fn holds_before_entry(&self, has_abandoned: bool) -> bool {
        !self.is_broken() && !has_abandoned
    }
}

/// The third step, for the record of a transaction that watched keys in the term `watched_in`. `has_changed` tells
/// whether one of them has expired, or was changed earlier in the entry.
pub(crate) fn holds_in_entry(
    (watched_in, keys): (u64, &[(u8, &[u8])]),
    term: u64,
    has_changed: impl FnOnce(&[(u8, &[u8])]) -> bool,
) -> bool {
    keys.is_empty() || (watched_in == term && !has_changed(keys))
}

#[cfg(test)]
mod tests {
    use super::WatchVerdict::{Broken, Holds, Renew};
    use super::*;

    const THEN: WatchEpoch = WatchEpoch { term: 3, link_breaks: 0 };

    #[test]
    fn a_watch_holds_only_where_its_leader_still_has_it() {
        let new_term = WatchEpoch { term: 4, ..THEN };
        let broken_link = WatchEpoch { link_breaks: 1, ..THEN };
        // The verdicts without a shadow, and with one.
        for (home, leads, now, verdicts) in [
            (Home::Here, true, THEN, [Holds, Holds]),
            (Home::Here, false, THEN, [Broken, Renew]),
            (Home::Here, true, new_term, [Broken, Renew]),
            (Home::At(2), false, THEN, [Holds, Holds]),
            (Home::At(2), true, new_term, [Broken, Renew]),
            // The leader finds that it has no such watch.
            (Home::At(2), false, broken_link, [Holds, Renew]),
        ] {
            for (epoch, verdict) in [None, Some(THEN)].into_iter().zip(verdicts) {
                let watch = ExecWatch { flag: Arc::default(), home, session: 1, term: 3, epoch };
                assert_eq!(watch.before_attempt(leads, now), verdict, "{watch:?} at {now:?}");
                watch.flag.set();
                assert_eq!(watch.before_attempt(leads, now), Broken);
            }
        }
    }
}

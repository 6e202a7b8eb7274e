//! This node's data folder as other nodes know it, and what it knows of theirs. `marks` has the rules.
//!
//! A folder is *lost* if another node returns a mark that it lacks, and *moved* if it is at another [`Site`] than
//! before. In both cases another folder may have acknowledged writes under this node's id, and may still do so. Its
//! groups then do not vote until `data_loss` has *filled* them.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::level;
use base::random::random_u64;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::marks::{MARK_INTERVAL, Mark, Marks, OwnMarks, ReceivedMark, Relation};
use crate::founding::{Founding, Foundings};
use crate::log::LogEnd;
use crate::{GroupId, Level, NodeId, NodeRecord, Site, StorageResult, uptime};

/// Received marks are saved at most this often, unless a node has restarted. As often as there are new
/// marks: a node that restarts forgets those that it has not saved, and must not trust a copy that is older
/// than they are.
const SAVE_INTERVAL: Duration = MARK_INTERVAL;
/// Longer than the sync of a small file takes.
const SAVE_WAIT_MAX: Duration = Duration::from_secs(1);

/// A stranger is forgotten when it has not called for this long. While it runs, it calls every few seconds.
const STRANGER_REMEMBERED: Duration = Duration::from_secs(10);

/// Why a group may vote again.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Filled {
    /// It has a leader's entries, under this [`Folder::claim`].
    FromLeader(u64),
    /// The folder was only moved, and its group has no quorum without the folders that were.
    MovedWithGroup,
    /// What it lacks is given up.
    AsItIs,
}

/// The last known state of another node's folder.
#[derive(Clone, Copy, Debug)]
struct PeerFolder {
    mark: ReceivedMark,
    /// The process that sent its marks to this one; `None`: none has yet.
    process: Option<u64>,
}

/// This node's data folder, and what is known of the others'.
#[derive(Debug)]
pub(crate) struct Folder {
    record: Arc<NodeRecord>,
    /// A random number that identifies this process.
    process: u64,
    /// One change of the marks at a time. `state` is not locked while the disk is used.
    writing: Mutex<()>,
    state: Mutex<State>,
    /// Whether any group lacks something; atomic, since it is checked with every message.
    is_lost: AtomicBool,
    /// Notified of each mark.
    mark_added: watch::Sender<()>,
    foundings: Foundings,
    /// A node that knows an earlier folder of this node, and that this folder has never met: this is the one that was
    /// formed anew.
    earlier_known_by: watch::Sender<Option<NodeId>>,
}

#[derive(Debug, Default)]
struct State {
    /// Where the folder is now.
    site: Site,
    /// Whether that is not where its groups last accepted it.
    is_moved: bool,
    /// The incarnation that this process has begun, unless another folder has begun a later one.
    claim: Option<u64>,
    heard: BTreeMap<NodeId, PeerFolder>,
    heard_saved: Option<Instant>,
    groups: BTreeSet<GroupId>,
    /// The groups that lack something since the folder was found lost.
    unfilled: BTreeSet<GroupId>,
    /// When each stranger last called or answered, by [`uptime`], and the number of the mark that it returned.
    strangers: BTreeMap<NodeId, (Duration, u64)>,
}

impl Folder {
    pub(crate) fn new(record: Arc<NodeRecord>) -> Folder {
        let stored = record.get();
        let heard =
            stored.heard.iter().map(|(node, &mark)| (*node, PeerFolder { mark, process: None }));
        Folder {
            process: random_u64(),
            writing: Mutex::default(),
            state: Mutex::new(State { heard: heard.collect(), ..State::default() }),
            is_lost: AtomicBool::new(stored.own.lost.is_some()),
            mark_added: watch::Sender::new(()),
            foundings: Foundings::new(Arc::clone(&record)),
            earlier_known_by: watch::Sender::new(None),
            record,
        }
    }

    pub(crate) fn record(&self) -> &Arc<NodeRecord> {
        &self.record
    }

    /// Says where the folder is, before its first group starts.
    pub(crate) fn set_site(&self, site: Site) {
        self.state.lock().site = site;
    }

    /// Notes this start, when the first group has loaded data of this level. A `standalone` node may be anywhere.
    pub(crate) fn begin(&self, level: Level, standalone: bool) -> StorageResult<()> {
        let (stored, mut state) = (self.record.get(), self.state.lock());
        if !state.groups.is_empty() {
            return Ok(());
        }
        if let Some(dir) = self.record.dir()
            && level >= level::INCARNATIONS
            && stored.own.marks.latest.is_empty()
        {
            return Err(NodeRecord::missing(dir));
        }
        if let Some(what) = stored.own.site.difference(&state.site).filter(|_| !standalone) {
            tracing::warn!(
                "this data folder was copied or moved: {what} has changed. Since the original may still run, this node \
                 serves and votes only when the other replicas have accepted it; if they are lost, see `ringfort \
                 admin accept-data`"
            );
            state.is_moved = true;
            self.is_lost.store(true, Ordering::SeqCst);
        }
        drop(state);
        self.add_mark(LogEnd::default())
    }

    /// Adds a mark. It is on disk when this returns. A copy adds none, which would make its original look old.
    pub(crate) fn add_mark(&self, log_end: LogEnd) -> StorageResult<()> {
        let _alone = self.writing.lock();
        if self.is_moved() {
            return Ok(());
        }
        let site = self.state.lock().site.clone();
        self.change(|own| {
            (own.site, own.log_end) = (site, own.log_end.max(log_end));
            own.marks.add_mark();
        })
    }

    /// The caller holds `writing`.
    fn change(&self, change: impl FnOnce(&mut OwnMarks)) -> StorageResult<()> {
        self.record.update(|state| change(&mut state.own))?;
        self.mark_added.send_replace(());
        Ok(())
    }

    /// Whether the folder was copied or moved, and a group has yet to accept that.
    pub(crate) fn is_moved(&self) -> bool {
        self.state.lock().is_moved
    }

    /// Those groups.
    pub(crate) fn moved_groups(&self) -> Vec<GroupId> {
        let state = self.state.lock();
        state.unfilled.iter().copied().filter(|_| state.is_moved).collect()
    }

    /// Whether no node has shown that the folder lacks anything.
    pub(crate) fn is_only_moved(&self) -> bool {
        self.is_moved() && self.record.get().own.lost.is_none()
    }

    /// Notifies of every mark that is added from now on.
    pub(crate) fn watch(&self) -> watch::Receiver<()> {
        self.mark_added.subscribe()
    }

    pub(crate) fn process(&self) -> u64 {
        self.process
    }

    pub(crate) fn marks(&self) -> Marks {
        self.record.get().own.marks.clone()
    }

    /// The last mark that was received from another node.
    pub(crate) fn received_mark(&self, node: NodeId) -> Option<ReceivedMark> {
        self.state.lock().heard.get(&node).map(|heard| heard.mark)
    }

    pub(crate) fn foundings(&self) -> &Foundings {
        &self.foundings
    }

    /// The founding of this folder's data, if it has any: that of its first group.
    pub(crate) fn founding(&self) -> Option<Founding> {
        let first = *self.state.lock().groups.first()?;
        self.foundings.fixed(first)
    }

    /// Fixes a group's founding at its first committed entry, and announces it to the other nodes.
    pub(crate) fn fix_founding(&self, group: GroupId) {
        self.foundings.fix(group);
        self.mark_added.send_replace(());
    }

    /// Checks the last mark that another node received from this one.
    pub(crate) fn check_returned_mark(
        &self,
        by: NodeId,
        returned: ReceivedMark,
    ) -> StorageResult<Relation> {
        let founding = self.founding();
        if self.record.get().own.marks.covers(returned, founding) {
            return Ok(Relation::Peer);
        }
        if founding.zip(returned.founding).is_none_or(|(own, theirs)| own == theirs) {
            return self.lose(by, returned.mark).map(|()| Relation::Peer);
        }
        self.meet_stranger(by, returned.mark.number);
        if self.received_mark(by).is_none() {
            self.earlier_known_by.send_replace(Some(by));
        }
        Ok(Relation::Stranger)
    }

    /// Notes a stranger, which returned the mark with this number, or 0.
    pub(crate) fn meet_stranger(&self, node: NodeId, number: u64) {
        let is_new = !self.strangers().contains(&node);
        let mut state = self.state.lock();
        let known = state.strangers.entry(node).or_default();
        *known = (uptime(), known.1.max(number));
        if is_new {
            tracing::error!(
                "this node and node {node} belong to different clusters of the same name: one was \
                 formed anew on empty data folders. They refuse each other, and both keep their \
                 data. Give every node its folder of the cluster that is to stay"
            );
        }
    }

    /// The strangers that called or answered recently.
    pub(crate) fn strangers(&self) -> Vec<NodeId> {
        let (state, now) = (self.state.lock(), uptime());
        let recent = state.strangers.iter().filter(|(_, (at, _))| now < *at + STRANGER_REMEMBERED);
        recent.map(|(node, _)| *node).collect()
    }

    /// Tells when this folder's data turns out to be the one that was formed anew, and who knows that.
    pub(crate) fn watch_earlier(&self) -> watch::Receiver<Option<NodeId>> {
        self.earlier_known_by.subscribe()
    }

    /// Records that the folder is lost: it does not contain a mark that a node returned.
    fn lose(&self, by: NodeId, mark: Mark) -> StorageResult<()> {
        let is_news = || {
            let own = &self.record.get().own;
            !own.marks.knows(mark) && own.lost < Some(mark.number)
        };
        // Checked before the lock too: every call returns the mark, and must not wait for the disk.
        let Some(_alone) = is_news().then(|| self.writing.lock()).filter(|_| is_news()) else {
            return Ok(());
        };
        let was_lost = self.record.get().own.lost.is_some();
        self.change(|own| own.lost = Some(mark.number))?;
        let mut state = self.state.lock();
        (state.unfilled, state.claim) = (state.groups.clone(), None);
        self.is_lost.store(true, Ordering::SeqCst);
        if was_lost {
            return Ok(());
        }
        tracing::error!(
            "this node's data folder is empty or an old copy: node {by} remembers a later one. \
             This node votes for nobody until a leader has sent what is missing. Put the right \
             folder in its place, or wait; if the missing data is lost for good, see `ringfort \
             admin accept-data`"
        );
        Ok(())
    }

    /// Registers a group that starts on this folder. All do before other nodes reach this one.
    pub(crate) fn add_group(&self, group: GroupId) {
        let mut state = self.state.lock();
        state.groups.insert(group);
        if self.is_lost.load(Ordering::SeqCst) {
            state.unfilled.insert(group);
        }
    }

    /// Whether a group lacks what the lost folder had.
    pub(crate) fn lacks(&self, group: GroupId) -> bool {
        self.is_lost.load(Ordering::SeqCst) && self.state.lock().unfilled.contains(&group)
    }

    /// Begins a new incarnation, unless this process has. Its marks have higher numbers than the result. A node that
    /// has stored one of them takes every other folder of this node for lost.
    pub(crate) fn claim(&self) -> StorageResult<u64> {
        let _alone = self.writing.lock();
        if let Some(claim) = self.state.lock().claim {
            return Ok(claim);
        }
        if self.is_lost.load(Ordering::SeqCst) {
            self.change(|own| {
                let lost = own.lost.unwrap_or(0).max(own.marks.last());
                own.lost = Some(lost);
                own.marks.replace(lost);
            })?;
        }
        let claim = self.record.get().own.marks.known_upto;
        self.state.lock().claim = Some(claim);
        Ok(claim)
    }

    /// Whether no later incarnation than this one has shown up.
    pub(crate) fn has_claim(&self, claim: u64) -> bool {
        self.state.lock().claim == Some(claim)
    }

    /// Lets a group vote again, if the reason still holds. After the last one the folder replaces the lost one.
    pub(crate) fn filled(&self, group: GroupId, how: Filled) -> StorageResult<()> {
        let _alone = self.writing.lock();
        let holds = match how {
            Filled::FromLeader(claim) => self.has_claim(claim),
            Filled::MovedWithGroup => self.is_only_moved(),
            Filled::AsItIs => true,
        };
        let mut state = self.state.lock();
        if !(holds && state.unfilled.remove(&group) && state.unfilled.is_empty()) {
            return Ok(());
        }
        let (site, has_claimed) = (state.site.clone(), state.claim.is_some());
        state.is_moved = false;
        drop(state);
        self.change(|own| {
            own.site = site;
            match own.lost.take() {
                Some(lost) if !has_claimed => own.marks.replace(lost),
                _ => own.marks.add_mark(),
            }
        })?;
        self.is_lost.store(false, Ordering::SeqCst);
        Ok(())
    }

    /// Accepts the folder as it is, whatever it lacks. Returns whether it was lost.
    pub(crate) fn accept(&self) -> StorageResult<bool> {
        let unfilled = self.state.lock().unfilled.clone();
        let is_lost = !unfilled.is_empty();
        unfilled.into_iter().try_for_each(|group| self.filled(group, Filled::AsItIs))?;
        Ok(self.replace_other_founding()? || is_lost)
    }

    /// Lets this folder replace the one that strangers remember. Returns whether there is one.
    pub(crate) fn replace_other_founding(&self) -> StorageResult<bool> {
        let strangers = std::mem::take(&mut self.state.lock().strangers);
        let highest = strangers.values().map(|(_, number)| *number).max();
        let Some(highest) = highest.filter(|number| *number > 0) else { return Ok(false) };
        let _alone = self.writing.lock();
        self.change(|own| own.marks.replace(highest)).map(|()| true)
    }

    /// Takes another node's marks, if they belong to the folder that was last known.
    pub(crate) fn update_peer(
        &self,
        node: NodeId,
        process: u64,
        marks: &Marks,
        founding: Option<Founding>,
    ) {
        let mut state = self.state.lock();
        let before = state.heard.get(&node).copied();
        if before.is_some_and(|before| !marks.covers(before.mark, founding)) {
            return;
        }
        state.strangers.remove(&node);
        let Some(mark) = marks.latest.back().copied() else { return };
        let mark = ReceivedMark { mark, founding };
        if before.is_none_or(|before| {
            before.process != Some(process)
                || before.mark.founding != founding
                || before.mark.mark.number <= marks.known_upto
        }) {
            state.heard_saved = None;
        }
        state.heard.insert(node, PeerFolder { mark, process: Some(process) });
    }

    /// Whether a node's folder allows it to be elected: it must be the one that was last known. `process` is
    /// `None` for a node without marks.
    pub(crate) fn trusts(&self, node: NodeId, process: Option<u64>) -> bool {
        let state = self.state.lock();
        process.is_none() || state.heard.get(&node).is_none_or(|heard| heard.process == process)
    }

    /// Whether it has received marks that are not on disk.
    pub(crate) fn has_unsaved_marks(&self) -> bool {
        let (state, saved) = (self.state.lock(), self.record.get());
        !state.heard.iter().map(|(node, heard)| (node, &heard.mark)).eq(&saved.heard)
    }

    /// Saves received marks, if that is due at `now`: this runs where a simulation has no clock.
    pub(crate) fn save_received_marks(&self, now: Instant) -> StorageResult<()> {
        // Each call of another node would otherwise cost a thread while the disk hangs. The next check saves them.
        let Some(_alone) = self.writing.try_lock_for(SAVE_WAIT_MAX) else { return Ok(()) };
        let heard = {
            let mut state = self.state.lock();
            let is_recent =
                state.heard_saved.is_some_and(|at| now.duration_since(at) < SAVE_INTERVAL);
            let heard = state.heard.iter().map(|(node, heard)| (*node, heard.mark));
            let heard: BTreeMap<NodeId, ReceivedMark> = heard.collect();
            if is_recent || heard == self.record.get().heard {
                return Ok(());
            }
            state.heard_saved = Some(now);
            heard
        };
        self.record.update(|state| state.heard = heard)
    }
}

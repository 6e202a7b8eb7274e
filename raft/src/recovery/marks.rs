//! Detects that this node's data folder is an older copy, or empty. A node must not come back with such a
//! folder as if nothing were missing: it would vote for a leader that lacks what this node had
//! acknowledged.
//!
//! ```text
//! DATA/marks     the marks of this folder
//! DATA/heard     the last mark that was received from each other node
//! ```
//!
//! A mark is a sequence number and a random nonce. A node adds a mark at each start and, while the log
//! changes, every [`MARK_INTERVAL`], and has it on disk before it sends it to other nodes. They return the
//! last mark that they received, with every call. If the folder does not contain a returned mark, it is old
//! or empty: it is *lost* until the leaders of the node's groups have sent what it lacks. Decision 0021.
//!
//! Marks are compared only within one founding (`founding`). A node that remembers this one with another founding, or
//! has another one itself, is a *stranger*: one of the two belongs to a group that was formed anew.
//!
//! Invariant: a folder that was never replaced contains every mark that others received from it.
//!
//! Left out: if no living node remembers a later mark, the loss is not detected.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::random::random_u64;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::disk::state_file;
use crate::founding::{Founding, Foundings, UNDRAWN};
use crate::{GroupId, NodeId, StorageResult, uptime};

const MARKS: &str = "marks";
const HEARD: &str = "heard";

/// An older copy of the folder is detected if it lacks the writes of more than this. Each mark costs the
/// sync of a small file, beside a log that is synced with every write.
pub(crate) const MARK_INTERVAL: Duration = Duration::from_secs(10);
/// The marks that a folder keeps. Older ones are accepted by their number alone: their sender was down for long.
const MARKS_MAX: usize = 100;
/// A recovered folder skips this many numbers, four months of marks. Other nodes may have received later marks of the
/// lost folder than the one that revealed the loss, and those must not count as another loss.
const NUMBERS_LOST_MAX: u64 = 1 << 20;
/// Received marks are saved at most this often, unless a node has restarted. As often as there are new
/// marks: a node that restarts forgets those that it has not saved, and must not trust a copy that is older
/// than they are.
const SAVE_INTERVAL: Duration = MARK_INTERVAL;
/// Longer than the sync of a small file takes.
const SAVE_WAIT_MAX: Duration = Duration::from_secs(1);

/// A stranger is forgotten when it has not called for this long. While it runs, it calls every few seconds.
const STRANGER_REMEMBERED: Duration = Duration::from_secs(10);

/// Identifies a state of a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mark {
    pub(crate) number: u64,
    /// Random: tells marks with the same number from copies of a folder apart.
    #[serde(rename = "chance")]
    pub(crate) nonce: u64,
}

/// A mark as another node remembers it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReceivedMark {
    #[serde(flatten)]
    pub(crate) mark: Mark,
    /// The founding of the folder's data. `None`: it had none yet, or one of the two nodes is older than 0.3.0.
    #[serde(default = "undrawn")]
    pub(crate) founding: Option<Founding>,
}

fn undrawn() -> Option<Founding> {
    Some(UNDRAWN)
}

/// What a returned mark says about the node that returned it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Relation {
    /// It knows this folder, or a later or earlier state of the same data.
    Peer,
    /// It knows this node with the data of another founding.
    Stranger,
}

/// The marks of one folder.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Marks {
    /// The folder has everything up to this number, including what a lost folder had that it replaced.
    pub(crate) known_upto: u64,
    /// The latest ones, in order.
    pub(crate) latest: VecDeque<Mark>,
}

impl Marks {
    pub(crate) fn knows(&self, mark: Mark) -> bool {
        let is_forgotten = self.latest.front().is_some_and(|first| mark.number < first.number);
        mark.number <= self.known_upto || is_forgotten || self.latest.contains(&mark)
    }

    /// Whether a mark is of this folder, whose data are of `founding`, or of an empty one that stood in for it without
    /// ever getting data. A later state of this folder would have a number from that of its last start on.
    fn covers(&self, received: ReceivedMark, founding: Option<Founding>) -> bool {
        // Nodes from before 0.3.0 name no founding, whatever they have.
        let had_no_data = received.founding.is_none() && founding.is_some_and(|own| own != UNDRAWN);
        self.knows(received.mark) || (had_no_data && received.mark.number < self.last())
    }

    fn last(&self) -> u64 {
        self.latest.back().map_or(self.known_upto, |last| last.number)
    }

    fn add_mark(&mut self) {
        let mark = Mark { number: self.last() + 1, nonce: random_u64() };
        self.latest.push_back(mark);
        if self.latest.len() > MARKS_MAX {
            self.latest.pop_front();
        }
    }

    /// Takes over from a lost folder whose highest known mark has the number `lost`.
    fn replace(&mut self, lost: u64) {
        self.known_upto = self.last().max(lost + NUMBERS_LOST_MAX);
        self.latest.clear();
        self.add_mark();
    }
}

/// What is on disk about this folder.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct OwnState {
    marks: Marks,
    /// The highest returned number that this folder does not contain; `None`: the folder is not lost.
    lost: Option<u64>,
}

/// The last known state of another node's folder.
#[derive(Clone, Copy, Debug)]
struct PeerFolder {
    mark: ReceivedMark,
    /// The process that sent its marks to this one; `None`: none has yet.
    incarnation: Option<u64>,
    is_saved: bool,
}

/// This node's data folder, and what is known of the others'.
#[derive(Debug)]
pub(crate) struct Folder {
    /// `None`: a placeholder, or a test without a folder, whose marks no node receives.
    dir: Option<PathBuf>,
    /// A random number that identifies this process.
    incarnation: u64,
    /// One change of the files at a time. `state` is not locked while the disk is used.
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
    own: OwnState,
    heard: BTreeMap<NodeId, PeerFolder>,
    heard_saved: Option<Instant>,
    groups: BTreeSet<GroupId>,
    /// The groups that lack something since the folder was found lost.
    unfilled: BTreeSet<GroupId>,
    /// When each stranger last called or answered, by [`uptime`], and the number of the mark that it returned.
    strangers: BTreeMap<NodeId, (Duration, u64)>,
}

impl Folder {
    /// Reads the folder's marks, and adds one for this start.
    pub(crate) fn open(dir: &Path) -> StorageResult<Folder> {
        let own: OwnState = state_file::read(&dir.join(MARKS))?.unwrap_or_default();
        let heard: Option<BTreeMap<NodeId, ReceivedMark>> = state_file::read(&dir.join(HEARD))?;
        let heard = heard.unwrap_or_default().into_iter();
        let heard = heard
            .map(|(node, mark)| (node, PeerFolder { mark, incarnation: None, is_saved: true }));
        let folder =
            Folder { foundings: Foundings::open(dir)?, ..Folder::new(Some(dir.to_path_buf())) };
        folder.is_lost.store(own.lost.is_some(), Ordering::SeqCst);
        *folder.state.lock() = State { own, heard: heard.collect(), ..State::default() };
        folder.add_mark()?;
        Ok(folder)
    }

    /// A placeholder, whose marks no node receives.
    pub(crate) fn placeholder() -> Folder {
        Folder::new(None)
    }

    fn new(dir: Option<PathBuf>) -> Folder {
        Folder {
            dir,
            incarnation: random_u64(),
            writing: Mutex::default(),
            state: Mutex::default(),
            is_lost: AtomicBool::new(false),
            mark_added: watch::Sender::new(()),
            foundings: Foundings::default(),
            earlier_known_by: watch::Sender::new(None),
        }
    }

    /// Adds a mark. It is on disk when this returns.
    pub(crate) fn add_mark(&self) -> StorageResult<()> {
        self.change(|own| own.marks.add_mark())
    }

    fn change(&self, change: impl FnOnce(&mut OwnState)) -> StorageResult<()> {
        let _alone = self.writing.lock();
        let mut own = self.state.lock().own.clone();
        change(&mut own);
        if let Some(dir) = &self.dir {
            state_file::write(&dir.join(MARKS), &own)?;
        }
        self.state.lock().own = own;
        self.mark_added.send_replace(());
        Ok(())
    }

    /// Notifies of every mark that is added from now on.
    pub(crate) fn watch(&self) -> watch::Receiver<()> {
        self.mark_added.subscribe()
    }

    pub(crate) fn incarnation(&self) -> u64 {
        self.incarnation
    }

    pub(crate) fn marks(&self) -> Marks {
        self.state.lock().own.marks.clone()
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
        if self.state.lock().own.marks.covers(returned, founding) {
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
        {
            let own = &self.state.lock().own;
            if own.marks.knows(mark) || own.lost.is_some_and(|lost| mark.number <= lost) {
                return Ok(());
            }
        }
        self.change(|own| own.lost = own.lost.max(Some(mark.number)))?;
        if self.is_lost.swap(true, Ordering::SeqCst) {
            return Ok(());
        }
        let mut state = self.state.lock();
        state.unfilled = state.groups.clone();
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
        if state.own.lost.is_some() {
            state.unfilled.insert(group);
        }
    }

    /// Whether a group lacks what the lost folder had.
    pub(crate) fn lacks(&self, group: GroupId) -> bool {
        self.is_lost.load(Ordering::SeqCst) && self.state.lock().unfilled.contains(&group)
    }

    /// A group has everything again. After the last one the folder replaces the lost one.
    pub(crate) fn filled(&self, group: GroupId) -> StorageResult<()> {
        let lost = {
            let mut state = self.state.lock();
            let is_last = state.unfilled.remove(&group) && state.unfilled.is_empty();
            state.own.lost.filter(|_| is_last)
        };
        let Some(lost) = lost else { return Ok(()) };
        self.change(|own| {
            own.marks.replace(own.lost.take().unwrap_or(lost));
        })?;
        self.is_lost.store(false, Ordering::SeqCst);
        Ok(())
    }

    /// Accepts the folder as it is, whatever it lacks. Returns whether it was lost.
    pub(crate) fn accept(&self) -> StorageResult<bool> {
        let unfilled = self.state.lock().unfilled.clone();
        let is_lost = !unfilled.is_empty();
        unfilled.into_iter().try_for_each(|group| self.filled(group))?;
        Ok(self.replace_other_founding()? || is_lost)
    }

    /// Lets this folder replace the one that strangers remember. Returns whether there is one.
    pub(crate) fn replace_other_founding(&self) -> StorageResult<bool> {
        let strangers = std::mem::take(&mut self.state.lock().strangers);
        let highest = strangers.values().map(|(_, number)| *number).max();
        let Some(highest) = highest.filter(|number| *number > 0) else { return Ok(false) };
        self.change(|own| own.marks.replace(highest)).map(|()| true)
    }

    /// Takes another node's marks, if they belong to the folder that was last known.
    pub(crate) fn update_peer(
        &self,
        node: NodeId,
        incarnation: u64,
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
        let is_saved = before.is_some_and(|before| before.is_saved && before.mark == mark);
        if before.is_none_or(|before| {
            before.incarnation != Some(incarnation) || before.mark.founding != founding
        }) {
            state.heard_saved = None;
        }
        state.heard.insert(node, PeerFolder { mark, incarnation: Some(incarnation), is_saved });
    }

    /// Whether a node's folder allows it to be elected: it must be the one that was last known. `incarnation` is
    /// `None` for a node without marks.
    pub(crate) fn trusts(&self, node: NodeId, incarnation: Option<u64>) -> bool {
        let state = self.state.lock();
        incarnation.is_none()
            || state.heard.get(&node).is_none_or(|heard| heard.incarnation == incarnation)
    }

    /// Saves received marks, if that is due at `now`: this runs where a simulation has no clock.
    pub(crate) fn save_received_marks(&self, now: Instant) -> StorageResult<()> {
        let Some(dir) = &self.dir else { return Ok(()) };
        // Each call of another node would otherwise cost a thread while the disk hangs. The next check saves them.
        let Some(_alone) = self.writing.try_lock_for(SAVE_WAIT_MAX) else { return Ok(()) };
        let heard = {
            let mut state = self.state.lock();
            let is_recent =
                state.heard_saved.is_some_and(|at| now.duration_since(at) < SAVE_INTERVAL);
            if is_recent || state.heard.values().all(|heard| heard.is_saved) {
                return Ok(());
            }
            state.heard_saved = Some(now);
            state.heard.values_mut().for_each(|heard| heard.is_saved = true);
            let heard = state.heard.iter().map(|(node, heard)| (*node, heard.mark));
            heard.collect::<BTreeMap<NodeId, ReceivedMark>>()
        };
        state_file::write(&dir.join(HEARD), &heard)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node's folder, which can be copied and replaced.
    struct Node(tempfile::TempDir, NodeId);

    impl Node {
        fn new(node: NodeId) -> Node {
            Node(tempfile::tempdir().unwrap(), node)
        }

        fn start(&self) -> Folder {
            let folder = Folder::open(self.0.path()).unwrap();
            folder.add_group(0);
            folder
        }

        fn copy(&self) -> Node {
            let copy = Node::new(self.1);
            for file in std::fs::read_dir(self.0.path()).unwrap() {
                let file = file.unwrap();
                std::fs::copy(file.path(), copy.0.path().join(file.file_name())).unwrap();
            }
            copy
        }
    }

    /// What two nodes tell each other when one of them starts.
    fn introduce((one, a): (NodeId, &Folder), (other, b): (NodeId, &Folder)) {
        let (heard_a, heard_b) = (b.received_mark(one), a.received_mark(other));
        if let Some(mark) = heard_b {
            b.check_returned_mark(one, mark).unwrap();
        }
        if let Some(mark) = heard_a {
            a.check_returned_mark(other, mark).unwrap();
        }
        b.update_peer(one, a.incarnation(), &a.marks(), a.founding());
        a.update_peer(other, b.incarnation(), &b.marks(), b.founding());
        a.save_received_marks(Instant::now()).unwrap();
        b.save_received_marks(Instant::now()).unwrap();
    }

    #[test]
    fn an_old_or_empty_folder_is_detected_by_nodes_that_know_a_later_mark() {
        let (one, two) = (Node::new(1), Node::new(2));
        introduce((1, &one.start()), (2, &two.start()));
        let old = two.copy();
        for is_lost in [false, false] {
            let (a, b) = (one.start(), two.start());
            introduce((1, &a), (2, &b));
            assert_eq!((a.lacks(0), b.lacks(0)), (is_lost, is_lost), "it only restarted");
            assert!(a.trusts(2, Some(b.incarnation())));
        }
        for replaced in [old, Node::new(2)] {
            let (a, b) = (one.start(), replaced.start());
            assert!(!a.trusts(2, Some(b.incarnation())), "before they exchanged marks");
            introduce((1, &a), (2, &b));
            assert!(b.lacks(0) && !a.lacks(0));
            assert!(!a.trusts(2, Some(b.incarnation())));
            drop(b);
            let b = replaced.start();
            assert!(b.lacks(0), "a restart does not help");
            b.filled(0).unwrap();
            introduce((1, &a), (2, &b));
            assert!(!b.lacks(0) && a.trusts(2, Some(b.incarnation())));
        }
    }

    #[test]
    fn a_node_that_was_away_for_long_makes_no_folder_lost() {
        let (one, two) = (Node::new(1), Node::new(2));
        introduce((1, &one.start()), (2, &two.start()));
        let b = two.start();
        (0..3 * MARKS_MAX).for_each(|_| b.add_mark().unwrap());
        let a = one.start();
        introduce((1, &a), (2, &b));
        assert!(!a.lacks(0) && !b.lacks(0));
    }

    fn returned(number: u64, founding: Option<Founding>) -> ReceivedMark {
        ReceivedMark { mark: Mark { number, nonce: 1 }, founding }
    }

    #[test]
    fn only_a_folder_that_never_met_a_stranger_is_the_one_formed_anew() {
        let (one, two) = (Node::new(1), Node::new(2));
        let a = one.start();
        introduce((1, &a), (2, &two.start()));
        a.foundings().adopt(0, 7).unwrap();
        a.fix_founding(0);
        for (by, known_by) in [(2, None), (3, Some(3))] {
            let relation = a.check_returned_mark(by, returned(5, Some(UNDRAWN))).unwrap();
            assert_eq!((relation, *a.watch_earlier().borrow()), (Relation::Stranger, known_by));
        }
        assert_eq!((a.strangers(), a.lacks(0)), (vec![2, 3], false));
        assert!(a.accept().unwrap());
        assert_eq!(a.check_returned_mark(2, returned(5, Some(UNDRAWN))).unwrap(), Relation::Peer);
    }

    #[test]
    fn a_folder_is_not_lost_to_an_empty_one_that_stood_in_for_it() {
        let start_with_data = |node: &Node| {
            let folder = node.start();
            folder.foundings().adopt(0, 7).unwrap();
            folder.fix_founding(0);
            folder
        };
        let (one, b) = (Node::new(1), Node::new(2));
        let b = b.start();
        drop(start_with_data(&one));
        let empty = Node::new(1);
        introduce((1, &empty.start()), (2, &b));
        let a = start_with_data(&one);
        introduce((1, &a), (2, &b));
        assert!(!a.lacks(0) && b.trusts(1, Some(a.incarnation())));
        a.check_returned_mark(2, returned(2, None)).unwrap();
        assert!(a.lacks(0), "that may be a later state of this folder, just after its start");
    }

    #[test]
    fn later_marks_of_a_lost_folder_do_not_count_after_the_refill() {
        let two = Node::new(2);
        let b = two.start();
        b.check_returned_mark(1, returned(5, None)).unwrap();
        assert!(b.lacks(0));
        b.filled(0).unwrap();
        b.check_returned_mark(3, returned(9, None)).unwrap();
        assert!(!b.lacks(0));
    }
}

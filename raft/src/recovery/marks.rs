//! Detects that this node's data folder is an older copy, or empty. A node must not come back with such a
//! folder as if nothing were missing: it would vote for a leader that lacks what this node had
//! acknowledged.
//!
//! A mark is a sequence number and a random nonce. A node adds a mark at each start and, while the log
//! changes, every [`MARK_INTERVAL`], and has it on disk before it sends it to other nodes. They return the
//! last mark that they received, with every call. If the folder does not contain a returned mark, it is old
//! or empty: it is *lost* until the leaders of the node's groups have sent what it lacks. Decision 0021.
//!
//! A folder that takes over from another begins a new *incarnation*: its numbers jump, so that every earlier folder of
//! the node is lost. Decision 0043.
//!
//! Marks are compared only within one founding (`founding`). A node that remembers this one with another founding, or
//! has another one itself, is a *stranger*: one of the two belongs to a group that was formed anew.
//!
//! Invariant: a folder that was never replaced contains every mark that others received from it.
//!
//! Left out: if no living node remembers a later mark, the loss is not detected.

use std::collections::VecDeque;
use std::time::Duration;

use base::random::random_u64;
use serde::{Deserialize, Serialize};

use crate::Site;
use crate::founding::{Founding, UNDRAWN};
use crate::log::LogEnd;

/// An older copy of the folder is detected if it lacks the writes of more than this. Each mark costs the
/// sync of a small file, beside a log that is synced with every write.
pub(crate) const MARK_INTERVAL: Duration = Duration::from_secs(10);
/// The marks that a folder keeps. Older ones are accepted by their number alone: their sender was down for long.
pub(super) const MARKS_MAX: usize = 100;
/// A recovered folder skips this many numbers, four months of marks. Other nodes may have received later marks of the
/// lost folder than the one that revealed the loss, and those must not count as another loss.
const NUMBERS_LOST_MAX: u64 = 1 << 20;
/// The marks of one folder share these bits of their nonces.
const FOLDER_BITS: u64 = u64::MAX << 32;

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
    /// ever getting data. A later state of this folder would have its bits, and no lower number than its last start.
    pub(super) fn covers(&self, received: ReceivedMark, founding: Option<Founding>) -> bool {
        // Nodes from before 0.3.0 name no founding, whatever they have.
        let had_no_data = received.founding.is_none() && founding.is_some_and(|own| own != UNDRAWN);
        let Mark { number, nonce } = received.mark;
        // Its numbers may be higher, if it was started more often. They have jumped if it has taken over.
        let is_stand_in =
            self.folder_bits() != Some(nonce & FOLDER_BITS) && number < NUMBERS_LOST_MAX;
        self.knows(received.mark) || (had_no_data && (number < self.last() || is_stand_in))
    }

    fn folder_bits(&self) -> Option<u64> {
        self.latest.back().map(|last| last.nonce & FOLDER_BITS)
    }

    pub(super) fn last(&self) -> u64 {
        self.latest.back().map_or(self.known_upto, |last| last.number)
    }

    pub(super) fn add_mark(&mut self) {
        let random = random_u64();
        let nonce = self.folder_bits().map_or(random, |bits| bits | (random & !FOLDER_BITS));
        let mark = Mark { number: self.last() + 1, nonce };
        self.latest.push_back(mark);
        if self.latest.len() > MARKS_MAX {
            self.latest.pop_front();
        }
    }

    /// Takes over from a lost folder whose highest known mark has the number `lost`.
    pub(super) fn replace(&mut self, lost: u64) {
        self.known_upto = self.last().max(lost + NUMBERS_LOST_MAX);
        self.latest.clear();
        self.add_mark();
    }
}

/// What is on disk about this folder.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OwnMarks {
    pub(super) marks: Marks,
    /// The highest returned number that this folder does not contain; `None`: the folder is not lost.
    pub(super) lost: Option<u64>,
    /// Where its groups last accepted it.
    #[serde(default)]
    pub(super) site: Site,
    /// How far the log was durable at the last mark or stop. Marks vouch for the log, so it must not be shorter.
    #[serde(default)]
    pub(crate) log_end: LogEnd,
}

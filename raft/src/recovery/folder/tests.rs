//! Folders that are replaced, copied and stood in for.

use super::*;
use crate::founding::UNDRAWN;
use crate::recovery::marks::MARKS_MAX;

/// A node's folder, which can be copied and replaced.
struct Node(tempfile::TempDir, NodeId);

impl Node {
    fn new(node: NodeId) -> Node {
        Node(tempfile::tempdir().unwrap(), node)
    }

    fn start(&self) -> Folder {
        self.start_at(Site::default())
    }

    fn start_here(&self) -> Folder {
        self.start_at(Site::of(self.0.path(), None))
    }

    fn start_at(&self, site: Site) -> Folder {
        let folder = Folder::new(NodeRecord::open_locked(self.0.path()).unwrap());
        folder.set_site(site);
        folder.begin(level::LEGACY, false).unwrap();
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
    b.update_peer(one, a.process(), &a.marks(), a.founding());
    a.update_peer(other, b.process(), &b.marks(), b.founding());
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
        assert!(a.trusts(2, Some(b.process())));
    }
    for replaced in [old, Node::new(2)] {
        let (a, b) = (one.start(), replaced.start());
        assert!(!a.trusts(2, Some(b.process())), "before they exchanged marks");
        introduce((1, &a), (2, &b));
        assert!(b.lacks(0) && !a.lacks(0));
        assert!(!a.trusts(2, Some(b.process())));
        drop(b);
        let b = replaced.start();
        assert!(b.lacks(0), "a restart does not help");
        b.filled(0, Filled::AsItIs).unwrap();
        introduce((1, &a), (2, &b));
        assert!(!b.lacks(0) && a.trusts(2, Some(b.process())));
    }
}

#[test]
fn a_node_that_was_away_for_long_makes_no_folder_lost() {
    let (one, two) = (Node::new(1), Node::new(2));
    introduce((1, &one.start()), (2, &two.start()));
    let b = two.start();
    (0..3 * MARKS_MAX).for_each(|_| b.add_mark(LogEnd::default()).unwrap());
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
    // It is started more often, and so gets the higher numbers.
    (0..5).for_each(|_| introduce((1, &empty.start()), (2, &b)));
    let a = start_with_data(&one);
    introduce((1, &a), (2, &b));
    assert!(!a.lacks(0) && b.trusts(1, Some(a.process())));
    let mark = Mark { number: 2, nonce: a.marks().latest[1].nonce ^ 1 };
    a.check_returned_mark(2, ReceivedMark { mark, founding: None }).unwrap();
    assert!(a.lacks(0), "that may be a later state of this folder, just after its start");
}

#[test]
fn later_marks_of_a_lost_folder_do_not_count_after_the_refill() {
    let two = Node::new(2);
    let b = two.start();
    b.check_returned_mark(1, returned(5, None)).unwrap();
    assert!(b.lacks(0));
    b.filled(0, Filled::AsItIs).unwrap();
    b.check_returned_mark(3, returned(9, None)).unwrap();
    assert!(!b.lacks(0));
}

#[test]
fn a_copy_makes_its_original_lost_only_by_its_claim() {
    let (one, two) = (Node::new(1), Node::new(2));
    drop(two.start_here());
    let (a, original, copied) = (one.start_here(), two.start_here(), two.copy());
    drop(copied.start_here());
    let copy = copied.start_here();
    let meet = || [&copy, &original].map(|b| introduce((1, &a), (2, b)));
    meet();
    assert!(copy.lacks(0) && !original.lacks(0));
    let claim = copy.claim().unwrap();
    meet();
    assert!(original.lacks(0));
    original.claim().unwrap();
    meet();
    meet();
    copy.filled(0, Filled::FromLeader(claim)).unwrap();
    assert!(copy.lacks(0), "of two claims the later one counts");
}

//! Every condition with every event, and every short order of events against what has happened.

use super::*;

const EVENTS: [Event; 11] = [
    Event::FolderLost,
    Event::FolderComplete,
    Event::RecoveryBegan,
    Event::GapReported,
    Event::RecoveryEnded,
    Event::Refilled,
    Event::Contradicted,
    Event::Abstained,
    Event::Withdrew,
    Event::DiskAnswered,
    Event::Stopped,
];
const ROLES: [Role; 4] = [
    Role::Full,
    Role::Abstaining,
    Role::Withdrawn { abstains: false },
    Role::Withdrawn { abstains: true },
];
/// The most distant condition takes five events; the sixth tries every way out of it.
const ORDER_LENGTH: usize = 6;
const FREE: Ballot = Ballot { disk_hangs: false, may_owe_lease: false, is_transfer: false };

/// All conditions with this role, by the letters of [`DATA_TABLE`].
fn conditions(role: Role) -> [(char, Condition); 10] {
    let lost = |step, is_refilling| Condition::Lost { role, step, is_refilling };
    [
        ('C', Condition::Complete(role)),
        ('R', Condition::Refilling(role)),
        ('n', lost(RecoveryStep::Noticed, false)),
        ('a', lost(RecoveryStep::Asking, false)),
        ('f', lost(RecoveryStep::Fetching, false)),
        ('N', lost(RecoveryStep::Noticed, true)),
        ('A', lost(RecoveryStep::Asking, true)),
        ('F', lost(RecoveryStep::Fetching, true)),
        ('X', Condition::Contradicted(role)),
        ('S', Condition::Stopped(role)),
    ]
}

/// One row for each of [`conditions`], one column for each of [`EVENTS`]. A dot: no change.
const DATA_TABLE: [&str; 10] = [
    "n.....X...S", // C
    "N....CX...S", // R
    ".Ca...X...S", // n
    ".C.fn.X...S", // a
    ".C..n.X...S", // f
    ".RA..nX...S", // N
    ".R.FNaX...S", // A
    ".R..NfX...S", // F
    "..........S", // X
    "...........", // S
];
/// The same for [`ROLES`], by their indexes.
const ROLE_TABLE: [&str; 4] = [".......12..", "........3..", ".......3.0.", ".........1."];

#[test]
fn every_event_in_every_condition_has_the_listed_result() {
    for (role, role_row) in ROLES.into_iter().zip(ROLE_TABLE) {
        for ((own, before), row) in conditions(role).into_iter().zip(DATA_TABLE) {
            assert_eq!((row.len(), role_row.len()), (EVENTS.len(), EVENTS.len()));
            for (event, (data, to)) in EVENTS.into_iter().zip(row.chars().zip(role_row.chars())) {
                let role = to.to_digit(10).map_or(role, |index| ROLES[index as usize]);
                let letter = if data == '.' { own } else { data };
                let wanted = conditions(role).into_iter().find(|(name, _)| *name == letter);
                assert_eq!(before.after(event), wanted.unwrap().1, "{before:?} after {event:?}");
            }
        }
    }
}

#[test]
fn a_vote_needs_all_entries_a_working_disk_and_no_earlier_lease() {
    for (letter, condition) in ROLES.into_iter().flat_map(conditions) {
        for bits in 0..8 {
            let [disk_hangs, may_owe_lease, is_transfer] = [1, 2, 4].map(|bit| bits & bit != 0);
            let ballot = Ballot { disk_hangs, may_owe_lease, is_transfer };
            let may_vote = letter == 'C' && [0, 4, 6].contains(&bits);
            assert_eq!(condition.may_vote(ballot).is_ok(), may_vote, "{condition:?} {ballot:?}");
        }
        assert!(!condition.may_lead(true), "{condition:?}");
    }
}

/// What a sequence of events says about a replica, judged by the order of the events alone.
struct History<'a> {
    started_over: bool,
    events: &'a [Event],
}

impl History<'_> {
    fn has(&self, event: Event) -> bool {
        self.events.contains(&event)
    }

    /// The events after the last `event`; all if there was none.
    fn since(&self, event: Event) -> &[Event] {
        self.events.rsplit(|other| *other == event).next().unwrap()
    }

    fn has_ended(&self) -> bool {
        self.has(Event::Contradicted) || self.has(Event::Stopped)
    }

    fn is_folder_lost(&self) -> bool {
        self.since(Event::FolderComplete).contains(&Event::FolderLost)
    }

    fn may_lack_entries(&self) -> bool {
        self.is_folder_lost() || (self.started_over && !self.has(Event::Refilled))
    }

    /// Whether the recovery task that runs now, and began after the current loss, has the leader's answer.
    fn knows_gap(&self) -> bool {
        let loss = self.since(Event::FolderComplete);
        let loss = loss.splitn(2, |event| *event == Event::FolderLost).nth(1).unwrap_or_default();
        let attempt = loss.rsplit(|event| *event == Event::RecoveryEnded).next().unwrap();
        let mut task = attempt.iter().skip_while(|event| **event != Event::RecoveryBegan);
        task.any(|event| *event == Event::GapReported)
    }

    fn check(&self, now: Condition) {
        let is_fit = !self.may_lack_entries() && !self.has_ended();
        let is_withdrawn = self.since(Event::DiskAnswered).contains(&Event::Withdrew);
        let abstains = self.has(Event::Abstained);
        let (events, started_over) = (self.events, self.started_over);
        let expect = |what, is: bool, wanted: bool| {
            assert_eq!(is, wanted, "{what}: {now:?} after {events:?}, {started_over}");
        };
        expect("votes", now.may_vote(FREE).is_ok(), is_fit);
        expect("leads", now.may_lead(false), is_fit && !abstains && !is_withdrawn);
        expect("is withdrawn", now.is_withdrawn(), is_withdrawn);
        expect("abstains", now.abstains(), abstains);
        expect("is stopped", now.is_stopped(), self.has(Event::Stopped));
        expect("answers", now.may_answer().is_ok(), !self.has_ended());
        let is_unknown = self.is_folder_lost() && !self.knows_gap();
        expect("refuses entries", now.has_unknown_loss(), is_unknown || self.has_ended());
    }
}

fn explore(started_over: bool, events: &mut Vec<Event>, now: Condition, seen: &mut Vec<Condition>) {
    History { started_over, events }.check(now);
    if !seen.contains(&now) {
        seen.push(now);
    }
    if events.len() == ORDER_LENGTH {
        return;
    }
    for event in EVENTS {
        events.push(event);
        explore(started_over, events, now.after(event), seen);
        events.pop();
    }
}

#[test]
fn in_no_order_of_events_does_a_replica_vote_or_lead_that_may_have_lost_data() {
    let mut seen = Vec::new();
    for started_over in [false, true] {
        explore(started_over, &mut Vec::new(), Condition::at_start(started_over), &mut seen);
    }
    assert_eq!(seen.len(), ROLES.len() * DATA_TABLE.len(), "every condition was reached");
}

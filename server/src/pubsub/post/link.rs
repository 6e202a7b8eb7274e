//! What this process has for another one, and knows of it. Without I/O, which is in `sending`.
//!
//! Invariant: a letter that the other may want is queued until that acknowledges it, or else counted as dropped. Then a
//! letter that says so precedes all later ones.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use base::random::random_u64;
use bytes::{Buf, Bytes, BytesMut};
use parking_lot::Mutex;
use prost::Message as _;
use proto::post::{Gap, Kind, Letter, Parcel, Position, Receipt, Withheld};
use tokio::sync::{Notify, watch};

use super::gaps::Log;
use super::roster::Peer;
use crate::pubsub::letter::{Origin, Publication};
use crate::pubsub::matching::Effort;
use crate::pubsub::names::{Match, Names};

/// What may wait of publishers that do not wait themselves: invalidations, and the lines of scripts for MONITOR.
const UNAWAITED_BYTES_MAX: u64 = 64 << 20;

/// The letters of one parcel. Its receipt shows that the other process is alive, also during a long message.
const PARCEL_BYTES_MAX: usize = 128 << 10;

/// A process on a local network that is silent for so many ticks is given up.
pub(super) const SILENT_TICKS_MAX: u32 = 8;

/// Whether letters reach the other process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Reach {
    /// Not known yet. They wait.
    #[default]
    Trying,
    Up,
    /// It is of version 0.3.0, which gets every message, and acknowledges none.
    Older,
    /// It does not answer. They are dropped.
    Silent,
    /// The same, but its port is closed, so it has probably stopped.
    Stopped,
    /// Another link reaches its subscribers.
    Needless,
}

/// See the module's documentation.
pub(super) struct Link {
    pub(super) peer: Peer,
    pub(super) id: u64,
    pub(super) state: Mutex<State>,
    /// The bytes before this one are acknowledged, or dropped.
    pub(super) done: watch::Sender<u64>,
    /// Ends the present attempt to connect.
    pub(super) is_overdue: Notify,
    /// It has not answered the last question in time.
    pub(super) is_slow: AtomicBool,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) reach: Reach,
    /// It counts for a majority.
    pub(super) is_voter: bool,
    /// Its answers are often late, and a majority remains without it. Publishers wait for it only if it is known to
    /// want their messages: without a lease, it is given up instead.
    pub(super) is_expendable: bool,
    pub(super) boot: u64,
    /// Wakes the present stream.
    stream: Option<Arc<Notify>>,
    unacknowledged: VecDeque<Bytes>,
    unsent: BytesMut,
    /// The numbers of the first bytes of those two.
    acknowledged: u64,
    sent: u64,
    /// The end of the last letter with a message. The others are about gaps.
    messages_end: u64,
    wants_report: bool,
    silent_ticks: u32,
    /// Its subscribers: how many, as of which version, and until when that holds.
    pub(super) subscribed: Names<u64>,
    version: u64,
    told_version: u64,
    lease_until: Duration,
    /// The last message of each log that was kept back under the lease, and whether the present stream has said so.
    withheld: BTreeMap<Log, (Position, bool)>,
    /// Whether it sends to this process.
    pub(super) is_linked: bool,
    /// Whether it would report what it cannot send; for how many ticks it has done neither.
    reports_gaps: bool,
    unlinked_ticks: u32,
    /// Letters that were dropped; how many of them it was told of, and the others.
    pub(super) dropped: u64,
    told_dropped: u64,
    pub(super) relayed_dropped: u64,
    /// The end of the letter that told it.
    gap_end: u64,
    /// How many the others have acknowledged, and how many there were when its last stream began.
    pub(super) witnessed_dropped: u64,
    greeted_dropped: u64,
}

impl Link {
    pub(super) fn new(peer: Peer) -> Link {
        let (state, done, is_overdue, is_slow) = Default::default();
        Link { peer, id: random_u64(), state, done, is_overdue, is_slow }
    }

    /// Queues a message if the other process may want it. Returns how many subscriptions it reaches there, and what to
    /// wait for: the end of its letter, or 0 if that was dropped.
    pub(super) fn send(
        &self,
        publication: &Publication<'_>,
        effort: &Effort,
        is_awaited: bool,
        now: Duration,
    ) -> (u64, Option<u64>) {
        let state = &mut *self.state.lock();
        let reached = state.subscribed.reached_by(publication.kind, publication.channel, effort);
        // If a pattern is undecided, the other process gets the message and decides.
        let (mut is_wanted, mut receivers) = (false, 0);
        for (how, clients) in reached {
            is_wanted |= *clients > 0;
            receivers += if how == Match::Unknown { 0 } else { *clients };
        }
        if state.reach == Reach::Needless {
            return (0, None);
        } else if !is_wanted && state.has_lease(now) {
            if let Some(Origin { source, position, .. }) = publication.origin {
                state.withheld.insert((source.shard, source.founding), (position, false));
            }
            return (0, None);
        }
        // Messages under way would still be delivered, and could be overtaken by those of publishers that went on.
        let is_idle = state.acknowledged >= state.messages_end;
        if !is_wanted && state.is_expendable && is_idle && !state.is_given_up() {
            self.end_stream(state, Reach::Silent);
            self.is_overdue.notify_waiters();
        }
        if state.is_given_up() {
            state.dropped += 1;
            return (0, Some(0));
        } else if !is_awaited && state.end() - state.acknowledged > UNAWAITED_BYTES_MAX {
            state.dropped += 1;
            return (receivers, None);
        }
        self.tell_gap(state);
        state.wake_if_idle();
        publication.encode(&mut state.unsent);
        state.messages_end = state.end();
        (receivers, Some(state.end()))
    }

    /// What it has missed, if anything.
    pub(super) fn gap(&self, state: &State) -> Option<Gap> {
        let dropped = state.dropped;
        (dropped > 0).then(|| Gap { at: self.peer.to_string(), by: self.id, dropped })
    }

    fn tell_gap(&self, state: &mut State) {
        if state.told_dropped < state.dropped {
            state.told_dropped = state.dropped;
            state.gap_end = self.gap(state).map_or(0, |gap| state.send_gap(gap));
        }
    }

    /// Takes in a receipt. Returns whether somebody may wait for what it has changed, apart from `done`.
    pub(super) fn received(&self, receipt: &Receipt, now: Duration) -> bool {
        let state = &mut *self.state.lock();
        let before = (state.has_lease(now), state.is_linked);
        if receipt.boot != 0 {
            if ![0, receipt.boot].contains(&state.boot) {
                // They were for the subscribers of its last run.
                state.drop_letters();
            }
            state.resend();
            (state.boot, state.reach, state.greeted_dropped) =
                (receipt.boot, Reach::Up, state.dropped);
            (state.subscribed, state.version, state.told_version) = Default::default();
            state.withheld.values_mut().for_each(|(_, is_told)| *is_told = false);
            self.tell_gap(state);
        }
        state.acknowledge(receipt.offset);
        for it in &receipt.subscribed {
            let Ok(kind) = Kind::try_from(it.kind) else { continue };
            match it.clients {
                0 => state.subscribed.of_mut(kind).remove(&it.name[..]),
                clients => state.subscribed.of_mut(kind).insert(it.name[..].into(), clients),
            };
        }
        if receipt.version != 0 {
            let lease = Duration::from_millis(receipt.lease_ms.into());
            state.lease_until = Duration::from_micros(receipt.sent_at) + lease;
            state.version = receipt.version;
        }
        if let Some(report) = &receipt.report {
            (state.is_linked, state.reports_gaps) = (report.is_linked, report.reports_gaps);
        }
        if state.version != state.told_version || receipt.boot != 0 {
            state.wake();
        }
        self.announce(state);
        before != (state.has_lease(now), state.is_linked)
    }

    /// Notes that no stream goes there now, and what follows from the way that the last one ended.
    pub(super) fn lost(&self, reach: Reach) {
        self.end_stream(&mut self.state.lock(), reach);
    }

    fn end_stream(&self, state: &mut State, reach: Reach) {
        state.wake();
        (state.stream, state.lease_until, state.is_linked) = (None, Duration::ZERO, false);
        if reach == Reach::Trying && (state.is_given_up() || state.reach == Reach::Needless) {
            return;
        }
        state.reach = reach;
        if !matches!(reach, Reach::Trying | Reach::Older) {
            (state.subscribed, state.silent_ticks) = Default::default();
            state.drop_letters();
            self.announce(state);
        }
    }

    /// Counts time, which therefore passes only while this process runs.
    pub(super) fn tick(&self, wants_report: bool, has_listeners: bool, silent_ticks_max: u32) {
        let state = &mut *self.state.lock();
        let is_idle = state.reach == Reach::Older && state.acknowledged == state.end();
        state.silent_ticks = if is_idle { 0 } else { state.silent_ticks + 1 };
        let is_unlinked =
            has_listeners && state.reach == Reach::Up && !state.is_linked && !state.reports_gaps;
        state.unlinked_ticks = if is_unlinked { state.unlinked_ticks + 1 } else { 0 };
        if state.silent_ticks >= silent_ticks_max {
            self.is_overdue.notify_waiters();
        } else if state.reach == Reach::Up && wants_report {
            self.tell_gap(state);
            state.ask_for_report();
        }
    }

    /// For a process that acknowledges nothing: what was sent counts as delivered.
    pub(super) fn assume_delivered(&self) {
        let state = &mut *self.state.lock();
        state.acknowledge(state.sent);
        self.announce(state);
    }

    fn announce(&self, state: &State) {
        let done = state.acknowledged;
        self.done.send_if_modified(|known| std::mem::replace(known, done) != done);
    }
}

impl State {
    /// Decides whether it is expendable, before a tick. Probes may be answered long before a stream that has stalled.
    pub(super) fn rate(&mut self, is_erratic: bool, is_needed: bool) {
        let is_still_silent = self.is_expendable && self.silent_ticks > 0;
        self.is_expendable = !is_needed && (is_erratic || is_still_silent);
    }

    pub(super) fn has_lease(&self, now: Duration) -> bool {
        self.reach == Reach::Up && now < self.lease_until
    }

    pub(super) fn is_given_up(&self) -> bool {
        matches!(self.reach, Reach::Silent | Reach::Stopped)
    }

    /// Whether it may have missed letters without knowing that. It may be back before it has been told.
    pub(super) fn may_be_unaware(&self) -> bool {
        self.is_given_up() || self.told_dropped < self.dropped || self.acknowledged < self.gap_end
    }

    /// Whether the others know of a gap that closes all who have missed a letter.
    pub(super) fn is_witnessed(&self) -> bool {
        self.witnessed_dropped == self.dropped || self.witnessed_dropped > self.greeted_dropped
    }

    /// Whether its present subscribers get what is published from now on.
    pub(super) fn is_serving(&self) -> bool {
        self.reach == Reach::Up && self.acknowledged >= self.gap_end
    }

    /// Whether each message for the process with this `boot` is sent, queued, or counted as dropped.
    pub(super) fn accounts_for(&self, boot: u64) -> bool {
        match self.reach {
            // The lease of an earlier run would keep messages back.
            Reach::Up => self.boot == boot,
            Reach::Trying | Reach::Silent | Reach::Stopped => true,
            Reach::Older | Reach::Needless => false,
        }
    }

    /// Whether it answers, but may have published without regard to this process for long.
    pub(super) fn is_ignoring(&self) -> bool {
        self.unlinked_ticks > SILENT_TICKS_MAX
    }

    pub(super) fn has_letters(&self) -> bool {
        self.acknowledged < self.end()
    }

    /// Queues a letter about a gap, and returns its end.
    pub(super) fn send_gap(&mut self, gap: Gap) -> u64 {
        self.wake_if_idle();
        let letter = Letter { gap: Some(gap), ..Letter::default() };
        self.unsent.extend_from_slice(&letter.encode_length_delimited_to_vec());
        self.end()
    }

    pub(super) fn ask_for_report(&mut self) {
        self.wants_report = true;
        self.wake();
    }

    /// Begins a stream, which the result wakes.
    pub(super) fn begin_stream(&mut self) -> Arc<Notify> {
        self.stream.insert(Arc::default()).clone()
    }

    pub(super) fn has_stream(&self, stream: &Arc<Notify>) -> bool {
        self.stream.as_ref().is_some_and(|present| Arc::ptr_eq(present, stream))
    }

    /// The next parcel, if there is a reason for one.
    pub(super) fn next_parcel(&mut self) -> Option<Parcel> {
        let has_news = self.wants_report || self.version != self.told_version;
        if !matches!(self.reach, Reach::Up | Reach::Older) || (self.unsent.is_empty() && !has_news)
        {
            return None;
        }
        let letters = self.unsent.split_to(self.unsent.len().min(PARCEL_BYTES_MAX)).freeze();
        let offset = self.sent;
        self.sent += letters.len() as u64;
        if !letters.is_empty() {
            self.unacknowledged.push_back(letters.clone());
        } else if self.unsent.is_empty() {
            // Frees the memory of a burst.
            self.unsent = BytesMut::new();
        }
        let is_new_version =
            std::mem::replace(&mut self.told_version, self.version) != self.version;
        let withheld = if is_new_version { self.tell_withheld() } else { Vec::new() };
        let (version, wants_report) = (self.version, std::mem::take(&mut self.wants_report));
        Some(Parcel { offset, letters, version, wants_report, withheld, ..Parcel::default() })
    }

    /// A new leader may repeat these messages. They must not reach the new subscribers behind later ones.
    fn tell_withheld(&mut self) -> Vec<Withheld> {
        let untold = self.withheld.iter_mut().filter(|(_, (_, is_told))| !is_told);
        let tell = |(&(shard, founding), (position, is_told)): (&Log, &mut (Position, bool))| {
            *is_told = true;
            Withheld { shard, founding, position: Some(*position) }
        };
        untold.map(tell).collect()
    }

    fn end(&self) -> u64 {
        self.sent + self.unsent.len() as u64
    }

    fn wake(&self) {
        self.stream.iter().for_each(|stream| stream.notify_one());
    }

    fn wake_if_idle(&self) {
        if self.unsent.is_empty() {
            self.wake();
        }
    }

    fn resend(&mut self) {
        let mut all = BytesMut::new();
        self.unacknowledged.drain(..).for_each(|piece| all.extend_from_slice(&piece));
        all.unsplit(std::mem::take(&mut self.unsent));
        (self.unsent, self.sent) = (all, self.acknowledged);
    }

    fn acknowledge(&mut self, offset: u64) {
        self.silent_ticks = 0;
        while self.acknowledged < offset.min(self.end()) {
            let left = usize::try_from(offset - self.acknowledged).unwrap_or(usize::MAX);
            let bytes = match self.unacknowledged.front_mut() {
                Some(piece) => left.min(piece.len()),
                // An earlier stream has brought them.
                None => left.min(self.unsent.len()),
            };
            match self.unacknowledged.front_mut() {
                Some(piece) => piece.advance(bytes),
                None => (_, self.sent) = (self.unsent.advance(bytes), self.sent + bytes as u64),
            }
            self.unacknowledged.pop_front_if(|piece| piece.is_empty());
            self.acknowledged += bytes as u64;
        }
    }

    fn drop_letters(&mut self) {
        self.dropped += u64::from(self.acknowledged < self.messages_end);
        if self.acknowledged < self.gap_end {
            // It has to be told again, but has missed nothing more.
            self.told_dropped = 0;
        }
        (self.acknowledged, self.sent) = (self.end(), self.end());
        (self.unacknowledged, self.unsent) = Default::default();
    }
}

#[cfg(test)]
mod tests {
    use proto::post::Subscribed;

    use super::*;
    use crate::pubsub::letter::Letters;

    const NOW: Duration = Duration::from_secs(1);

    /// The first receipt of a stream from a process that has two subscribers of `news`.
    fn greeting(offset: u64) -> Receipt {
        let subscribed = vec![Subscribed { kind: 0, name: "news".into(), clients: 2 }];
        let (sent_at, lease_ms) = (1_000_000, 900);
        Receipt { offset, boot: 7, version: 1, sent_at, lease_ms, subscribed, report: None }
    }

    fn send(link: &Link, channel: &str, message: &str, now: Duration) -> (u64, Option<u64>) {
        link.send(
            &Publication::new(Kind::Channel, channel.as_bytes(), message.as_bytes()),
            &Effort::default(),
            true,
            now,
        )
    }

    fn sent(link: &Link) -> Vec<String> {
        let (mut letters, mut found) = (Letters::default(), Vec::new());
        while let Some(parcel) = link.state.lock().next_parcel() {
            letters.push(parcel.letters);
            while let Some((letter, _)) = letters.next().unwrap() {
                let message = String::from_utf8_lossy(&letter.message).into();
                found.push(letter.gap.map_or(message, |gap| format!("gap {}", gap.dropped)));
            }
        }
        found
    }

    #[test]
    fn only_a_lease_keeps_a_message_back() {
        let link = Link::new(Peer::Node(2));
        link.received(&greeting(0), NOW);
        assert_eq!(send(&link, "other", "a", NOW), (0, None));
        assert_eq!(send(&link, "news", "b", NOW).0, 2);
        send(&link, "other", "c", NOW * 2);
        assert_eq!(sent(&link), ["b", "c"]);
    }

    #[test]
    fn an_undecided_pattern_gets_the_message_and_is_not_counted() {
        let link = Link::new(Peer::Node(2));
        let name = format!("*{}b*", "?".repeat(50_000)).into();
        let subscribed = vec![Subscribed { kind: Kind::Pattern.into(), name, clients: 2 }];
        link.received(&Receipt { subscribed, ..greeting(0) }, NOW);
        assert_eq!(send(&link, &"a".repeat(100_000), "x", NOW).0, 0);
        assert_eq!(sent(&link), ["x"]);
    }

    #[test]
    fn new_subscriptions_are_acknowledged_with_what_was_kept_back() {
        let link = Link::new(Peer::Node(2));
        let told_after = |receipt: Receipt| {
            link.received(&receipt, NOW);
            let withheld = link.state.lock().next_parcel().unwrap().withheld;
            withheld.iter().map(|it| it.position.unwrap().index).collect::<Vec<_>>()
        };
        assert!(told_after(greeting(0)).is_empty());
        for index in [7, 8] {
            let (source, position) =
                (Default::default(), Position { index, ..Position::default() });
            let origin = Some(Origin { source, position, is_repeated: false, age_ms: None });
            let plain = Publication::new(Kind::Channel, b"other", b"");
            assert_eq!(
                link.send(&Publication { origin, ..plain }, &Effort::default(), true, NOW),
                (0, None)
            );
        }
        assert_eq!(told_after(Receipt { version: 2, boot: 0, ..greeting(0) }), [8]);
        assert!(told_after(Receipt { version: 3, boot: 0, ..greeting(0) }).is_empty());
        assert_eq!(told_after(greeting(0)), [8], "the last stream may have lost it");
    }

    #[test]
    fn a_new_stream_goes_on_after_what_has_arrived() {
        let link = Link::new(Peer::Node(2));
        link.received(&greeting(0), NOW);
        let ends = ["a", "b"].map(|message| send(&link, "news", message, NOW).1.unwrap());
        assert_eq!(sent(&link), ["a", "b"]);
        link.lost(Reach::Trying);
        send(&link, "news", "c", NOW);
        link.received(&greeting(ends[0]), NOW);
        assert_eq!((sent(&link), *link.done.borrow()), (vec!["b".into(), "c".into()], ends[0]));
    }

    #[test]
    fn publishers_wait_for_an_erratic_process_only_while_it_has_messages_to_get() {
        let link = Link::new(Peer::Node(2));
        link.received(&greeting(0), NOW);
        link.state.lock().is_expendable = true;
        send(&link, "news", "a", NOW * 2);
        let offset = send(&link, "other", "b", NOW * 2).1.unwrap();
        assert_eq!(sent(&link), ["a", "b"]);
        link.received(&Receipt { offset, ..Receipt::default() }, NOW * 2);
        assert_eq!(send(&link, "other", "c", NOW * 2), (0, Some(0)));
        assert_eq!(link.gap(&link.state.lock()).unwrap().dropped, 1);
    }

    #[test]
    fn a_process_that_was_erratic_is_awaited_again_once_its_stream_answers() {
        let link = Link::new(Peer::Node(2));
        let is_expendable = |is_erratic, is_needed| {
            link.state.lock().rate(is_erratic, is_needed);
            link.tick(true, false, SILENT_TICKS_MAX);
            link.state.lock().is_expendable
        };
        link.received(&greeting(0), NOW);
        assert!(is_expendable(true, false) && is_expendable(false, false));
        link.received(&Receipt::default(), NOW);
        assert!(!is_expendable(false, false) && !is_expendable(false, false));
        assert!(is_expendable(true, false) && !is_expendable(false, true));
    }

    #[test]
    fn a_gap_needs_witnesses_until_it_is_told_also_if_its_process_is_back() {
        let link = Link::new(Peer::Node(2));
        let needs_witnesses = || {
            let state = link.state.lock();
            state.may_be_unaware() && !state.is_witnessed()
        };
        for dropped in 1..=2 {
            link.lost(Reach::Silent);
            send(&link, "news", "a", NOW);
            assert!(needs_witnesses());
            link.received(&greeting(0), NOW);
            assert!(needs_witnesses());
            link.state.lock().witnessed_dropped = dropped;
            assert!(!needs_witnesses());
        }
    }

    #[test]
    fn a_lost_letter_about_a_gap_is_no_new_gap() {
        let link = Link::new(Peer::Node(2));
        link.state.lock().send_gap(Gap { at: "node 3".into(), by: 9, dropped: 1 });
        link.lost(Reach::Silent);
        assert_eq!(link.gap(&link.state.lock()), None);
        send(&link, "news", "a", NOW);
        for _ in 0..3 {
            link.received(&greeting(0), NOW);
            assert_eq!(sent(&link), ["gap 1"]);
            link.lost(Reach::Silent);
        }
    }

    #[test]
    fn a_process_without_a_stream_is_ignoring_only_if_it_would_report_no_gap() {
        for reports_gaps in [false, true] {
            let link = Link::new(Peer::Node(2));
            let report = Some(proto::post::Report { reports_gaps, ..Default::default() });
            link.received(&Receipt { report, ..greeting(0) }, NOW);
            (0..=SILENT_TICKS_MAX).for_each(|_| link.tick(false, true, u32::MAX));
            assert_eq!(link.state.lock().is_ignoring(), !reports_gaps);
        }
    }

    #[test]
    fn a_process_that_was_given_up_learns_of_that_before_any_message() {
        let link = Link::new(Peer::Node(2));
        let end = send(&link, "news", "a", NOW).1;
        link.lost(Reach::Silent);
        assert_eq!(Some(*link.done.borrow()), end, "its publisher goes on");
        assert_eq!(send(&link, "news", "b", NOW), (0, Some(0)));
        link.received(&greeting(0), NOW);
        assert!(!link.state.lock().is_serving());
        send(&link, "news", "c", NOW);
        assert_eq!(sent(&link), ["gap 2", "c"]);
    }
}

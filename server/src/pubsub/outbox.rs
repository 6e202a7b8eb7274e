//! The messages in a shard's log, from apply until they are with their subscribers.
//!
//! The leader sends them, and holds the replies of their entries back until that is done. A follower keeps the last
//! seconds' worth, and sends that if it becomes the leader. The receivers drop what they have had, and notice what is
//! missing (`post::gaps`).

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use keyspace::events::Classes;
use parking_lot::Mutex;
use proto::post::{Position, Source};
use raft::{Group, uptime};
use shard::{AppliedEntry, Flaw, Notice};
use tokio::sync::Notify;

use super::letter::{Origin, Publication};
use super::notifications::{PUBLICATIONS_MAX, each_publication};
use super::post::{Post, Ticket};
use super::turn::Turn;

/// What a follower keeps: a second of notifications at the highest rate. Its successor needs a quarter of that.
const KEPT_BYTES_MAX: usize = 32 << 20;

/// And for how long, in units of [`Post::silence_max`], for which a leader may wait before it goes on.
const KEPT_SILENCES: u32 = 4;

/// What may wait at a leader. Its clients wait too, so only expiry can add that much.
const WAITING_BYTES_MAX: usize = 1 << 30;

/// A leader sends so much before it waits for the other processes. Each link holds a copy until then.
const UNCONFIRMED_BYTES_MAX: usize = 2 << 20;

/// The notices of one entry.
pub(super) struct Entry {
    applied: AppliedEntry,
    applied_at: Duration,
    notices: Vec<Notice>,
    bytes: usize,
    classes: Classes,
    /// The shard's own nodes have published the notifications.
    has_notified_shard: bool,
}

impl Entry {
    pub(super) fn new(
        applied: AppliedEntry,
        notices: Vec<Notice>,
        classes: Classes,
        has_notified_shard: bool,
    ) -> Entry {
        let content = notices.iter().map(|notice| match notice {
            Notice::Event(event) => event.name.len() + event.key.len(),
            Notice::Message(it) => it.channel.len() + it.message.len(),
        });
        let bytes = size_of::<Entry>() + size_of_val(&*notices) + content.sum::<usize>();
        Entry { applied, applied_at: uptime(), notices, bytes, classes, has_notified_shard }
    }
}

type Then = Box<dyn FnOnce() + Send>;

/// See the module's documentation.
#[derive(Default)]
pub struct Outbox {
    state: Mutex<State>,
    /// Whether the state has entries, or some are being sent.
    is_delivering: AtomicBool,
    wake: Notify,
}

#[derive(Default)]
struct State {
    entries: VecDeque<Entry>,
    bytes: usize,
    /// The first of the entries that are being sent.
    sending: Option<AppliedEntry>,
    /// The last entry that was dropped unsent.
    lost_index: u64,
    /// This replica has to send its entries, even if it no longer leads.
    is_due: bool,
    /// What waits for the entries that are being sent, and what waits for the others too.
    after_sending: Vec<Then>,
    after_entries: Vec<Then>,
}

impl State {
    fn drop_oldest(&mut self) {
        if let Some(entry) = self.entries.pop_front() {
            self.bytes -= entry.bytes;
            self.lost_index = self.lost_index.max(entry.applied.index);
        }
    }
}

impl Outbox {
    pub(super) fn push(&self, entry: Entry) {
        let mut state = self.state.lock();
        state.is_due |= entry.applied.is_ours;
        state.bytes += entry.bytes;
        state.entries.push_back(entry);
        let bytes_max = if state.is_due { WAITING_BYTES_MAX } else { KEPT_BYTES_MAX };
        while state.bytes > bytes_max && state.entries.len() > 1 {
            state.drop_oldest();
        }
        self.is_delivering.store(true, Ordering::Release);
        if state.is_due || state.entries.len() == 1 {
            self.wake.notify_one();
        }
    }

    /// This replica does not know the messages up to this entry.
    pub(super) fn lose_through(&self, index: u64) {
        let mut state = self.state.lock();
        state.lost_index = state.lost_index.max(index);
    }

    /// Whether some messages may not be with their subscribers yet.
    pub fn is_delivering(&self) -> bool {
        self.is_delivering.load(Ordering::Acquire)
    }

    /// For a leader: calls `then` once all messages so far are with their subscribers.
    pub fn after_delivery(&self, then: Then) {
        let mut state = self.state.lock();
        if Flaw::RepliesOvertake.is_planted()
            || (state.entries.is_empty() && state.sending.is_none())
        {
            drop(state);
            then();
        } else if state.entries.is_empty() {
            state.after_sending.push(then);
        } else {
            state.after_entries.push(then);
            state.is_due = true;
            self.wake.notify_one();
        }
    }

    /// How far the leader of `group` has come.
    pub(super) fn source(&self, group: &Group) -> Source {
        // In this order: whatever is applied by then has been pushed.
        let applied = (group.applied_term(), group.applied());
        let state = self.state.lock();
        let unsent = state.sending.or(state.entries.front().map(|entry| entry.applied));
        let (term, index) =
            unsent.map_or(applied, |first| applied.min((first.term, first.index - 1)));
        let settled = Some(Position { term, index, ordinal: u32::MAX });
        Source {
            shard: group.id(),
            founding: group.founding(),
            lost_index: state.lost_index,
            settled,
        }
    }

    /// Sends the entries while the replica leads, and forgets old ones while it follows.
    pub async fn run(self: Arc<Outbox>, post: Arc<Post>, group: Group) {
        let mut leadership = group.watch_leader();
        loop {
            if let Some((entries, lost_index)) = self.take(group.leads()) {
                send(&post, &group, lost_index, entries).await;
                self.finish().into_iter().for_each(|then| then());
                continue;
            }
            // Without a leader, nobody has sent the last ones.
            let has_entries =
                !group.hears_leader() || self.forget(post.silence_max() * KEPT_SILENCES);
            let has_entries = has_entries && self.is_delivering();
            if has_entries {
                // So it finds a leader dead while the election is still going on.
                post.keep_links();
            }
            tokio::select! {
                () = self.wake.notified() => {}
                () = base::tick(post.tick()), if has_entries => {}
                changed = leadership.changed() => if changed.is_err() { return },
            }
        }
    }

    fn take(&self, leads: bool) -> Option<(VecDeque<Entry>, u64)> {
        let state = &mut *self.state.lock();
        let is_due = std::mem::take(&mut state.is_due) || leads;
        state.sending = Some(state.entries.front().filter(|_| is_due)?.applied);
        state.after_sending.append(&mut state.after_entries);
        state.bytes = 0;
        Some((std::mem::take(&mut state.entries), state.lost_index))
    }

    fn finish(&self) -> Vec<Then> {
        let mut state = self.state.lock();
        state.sending = None;
        self.is_delivering.store(!state.entries.is_empty(), Ordering::Release);
        std::mem::take(&mut state.after_sending)
    }

    /// Drops the entries above this age. Returns whether any are left.
    fn forget(&self, age_max: Duration) -> bool {
        let (mut state, now) = (self.state.lock(), uptime());
        while !state.is_due && state.entries.front().is_some_and(|it| it.applied_at + age_max < now)
        {
            state.drop_oldest();
        }
        if state.entries.is_empty() {
            // Frees the memory of a burst.
            state.entries = VecDeque::new();
        }
        self.is_delivering.store(!state.entries.is_empty(), Ordering::Release);
        !state.entries.is_empty()
    }
}

async fn send(post: &Arc<Post>, group: &Group, lost_index: u64, entries: VecDeque<Entry>) {
    let source =
        Source { shard: group.id(), founding: group.founding(), lost_index, settled: None };
    let (mut ticket, mut turn, mut unconfirmed_bytes) = (Ticket::default(), Turn::begin(), 0);
    for Entry { applied, applied_at, notices, classes, has_notified_shard, .. } in entries {
        let AppliedEntry { term, index, is_ours, .. } = applied;
        if !is_ours && Flaw::SuccessorForgets.is_planted() {
            continue;
        }
        let age = if is_ours { None } else { group.has_had_entries_for(term) };
        let age = age.map(|age| age.max(uptime().saturating_sub(applied_at)));
        let age_ms = age.map(|age| u32::try_from(age.as_millis()).unwrap_or(u32::MAX));
        for (number, notice) in (0..).zip(notices) {
            let is_event = matches!(notice, Notice::Event(_));
            let except_shard = (is_event && has_notified_shard).then_some(source.shard);
            each_publication(&notice, classes, |part, publication| {
                let position = Position { term, index, ordinal: number * PUBLICATIONS_MAX + part };
                let origin = Some(Origin { source, position, is_repeated: !is_ours, age_ms });
                let publication = Publication { except_shard, origin, ..publication };
                unconfirmed_bytes += publication.channel.len() + publication.message.len();
                turn.count(post.publish(&publication, Some(&mut ticket), None).here);
            });
            if unconfirmed_bytes > UNCONFIRMED_BYTES_MAX {
                unconfirmed_bytes = 0;
                let _ = post.confirm(std::mem::take(&mut ticket)).await;
            }
            if turn.is_over() {
                turn.end().await;
                turn = Turn::begin();
            }
        }
    }
    // If this process is cut off, the next leader sends them again.
    let _ = post.confirm(ticket).await;
}

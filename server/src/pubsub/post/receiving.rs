//! The other end of a link: gives its letters to this process' subscribers, and tells the sender who they are.
//!
//! A sender may keep a message back only under a lease. So SUBSCRIBE waits until each sender has acknowledged the
//! subscription, or its lease has ended.
//!
//! A stream that has stalled delivers nothing more. Its sender may have given this process up meanwhile, and answered
//! publishers, whose later messages would overtake the stalled ones. If not, it sends them again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use proto::post::{Kind, Parcel, Receipt, Report, Sender, Subscribed};
use raft::uptime;
use tokio::sync::Notify;
use tonic::{Status, Streaming};

use super::Post;
use crate::pubsub::letter::{Letters, Publication};
use crate::pubsub::turn::Turn;

/// Senders that are remembered without a stream, since they may go on with a new one.
const SENDERS_MAX: usize = 4096;

/// The names in one receipt, unless a single one is longer.
const NAMES_BYTES_MAX: usize = 256 << 10;

/// All that send to this process, by their links.
#[derive(Default)]
pub(super) struct Senders {
    by_link: BTreeMap<u64, Known>,
    /// Counts the changes of subscriptions.
    changes: u64,
}

type Untold = BTreeSet<(Kind, Vec<u8>)>;

#[derive(Default)]
struct Known {
    progress: Arc<Mutex<Progress>>,
    /// While it has a stream: what wakes that, and the names whose subscribers it has yet to be told.
    stream: Option<(Arc<Notify>, Untold)>,
    /// The last version that it has acknowledged.
    version: u64,
    lease_until: Duration,
}

/// Locked while letters are delivered, so that a stream that was replaced delivers none.
#[derive(Default)]
struct Progress {
    stream: u64,
    offset: u64,
}

impl Senders {
    /// The version of the subscriptions. Never 0.
    pub(super) fn version(&self) -> u64 {
        self.changes + 1
    }

    pub(super) fn has_any(&self) -> bool {
        !self.by_link.is_empty()
    }

    /// The subscribers of a name have changed.
    pub(super) fn tell(&mut self, kind: Kind, name: &[u8]) {
        self.changes += 1;
        for (wake, untold) in self.by_link.values_mut().filter_map(|known| known.stream.as_mut()) {
            untold.insert((kind, name.to_vec()));
            wake.notify_one();
        }
    }

    /// When the last lease ends of those who do not know this version.
    pub(super) fn unaware_until(&self, version: u64) -> Duration {
        let unaware = self.by_link.values().filter(|known| known.version < version);
        unaware.map(|known| known.lease_until).max().unwrap_or_default()
    }
}

/// One stream.
struct Receiving {
    post: Arc<Post>,
    parcels: Streaming<Parcel>,
    sender: Sender,
    progress: Arc<Mutex<Progress>>,
    number: u64,
    wake: Arc<Notify>,
    letters: Letters,
    /// The number of the first byte in `letters`.
    offset: u64,
    sent_at: u64,
    /// When it last brought a parcel or delivered letters.
    moved_at: Duration,
    /// The last turn, if it has taken all its time.
    used_turn: Option<Turn>,
    wants_report: bool,
    told_gaps: u64,
    has_greeted: bool,
}

impl Post {
    /// Serves a stream of another process.
    pub fn receive(
        self: &Arc<Post>,
        parcels: Streaming<Parcel>,
    ) -> BoxStream<'static, Result<Receipt, Status>> {
        let begun = Receiving::begin(self.clone(), parcels);
        let receipts = |receiving| {
            stream::unfold(receiving, |receiving: Option<Receiving>| async move {
                let mut receiving = receiving?;
                let receipt = receiving.next().await?;
                Some((Ok(receipt), Some(receiving)))
            })
        };
        stream::once(begun).flat_map(receipts).boxed()
    }
}

impl Receiving {
    async fn begin(post: Arc<Post>, mut parcels: Streaming<Parcel>) -> Option<Receiving> {
        let first = parcels.message().await.ok()??;
        let (sender, wake) = (first.sender.clone()?, Arc::<Notify>::default());
        let progress = {
            let (listeners, mut senders) = (post.listeners.read(), post.senders.lock());
            if senders.by_link.len() >= SENDERS_MAX {
                let idle = senders.by_link.iter().filter(|(_, known)| known.stream.is_none());
                let oldest = idle.min_by_key(|(_, known)| known.lease_until).map(|(link, _)| *link);
                senders.by_link.remove(&oldest?);
            }
            let known = senders.by_link.entry(sender.link).or_default();
            let all = listeners.iter().map(|(kind, name, _)| (kind, name.to_vec())).collect();
            if let Some((replaced, _)) = known.stream.replace((wake.clone(), all)) {
                replaced.notify_one();
            }
            known.progress.clone()
        };
        let (number, offset) = {
            let mut progress = progress.lock();
            progress.stream += 1;
            (progress.stream, progress.offset)
        };
        let (letters, sent_at, wants_report, told_gaps, has_greeted) = Default::default();
        let mut receiving = Receiving {
            post,
            parcels,
            sender,
            progress,
            number,
            wake,
            letters,
            offset,
            sent_at,
            moved_at: uptime(),
            used_turn: None,
            wants_report,
            told_gaps,
            has_greeted,
        };
        receiving.take(first)?;
        Some(receiving)
    }

    /// The next receipt; `None`: the stream has ended.
    async fn next(&mut self) -> Option<Receipt> {
        if let Some(turn) = self.used_turn.take() {
            turn.end().await;
        }
        if self.letters.has_next() {
            self.go_on()?;
        } else if self.has_greeted {
            tokio::select! {
                biased;
                parcel = self.parcels.message() => self.take(parcel.ok()??)?,
                () = self.wake.notified() => {}
            }
        }
        let mut turn = Turn::begin();
        while self.deliver(&mut turn)?
            && let Some(parcel) = self.parcels.message().now_or_never()
        {
            self.take(parcel.ok()??)?;
        }
        self.used_turn = turn.is_over().then_some(turn);
        self.receipt()
    }

    /// `None`: the stream has stalled.
    fn go_on(&mut self) -> Option<()> {
        let now = uptime();
        let pause = now.saturating_sub(std::mem::replace(&mut self.moved_at, now));
        (pause < Duration::from_millis(self.sender.patience_ms.into())).then_some(())
    }

    fn take(&mut self, parcel: Parcel) -> Option<()> {
        self.go_on()?;
        if self.letters.is_empty() && !parcel.letters.is_empty() {
            self.offset = parcel.offset;
        }
        self.letters.push(parcel.letters);
        self.sent_at = parcel.sent_at;
        self.wants_report |= parcel.wants_report;
        if parcel.has_subscribers {
            self.post.keep_links();
        }
        // Before the version lets a SUBSCRIBE be answered.
        parcel
            .withheld
            .iter()
            .for_each(|it| self.post.gaps.lock().note_withheld(it, self.moved_at));
        let mut senders = self.post.senders.lock();
        if let Some(known) =
            senders.by_link.get_mut(&self.sender.link).filter(|it| it.version < parcel.version)
        {
            known.version = parcel.version;
            self.post.changed.notify_waiters();
        }
        Some(())
    }

    /// Delivers the letters that are complete. Returns whether there is time for more; `None`: the stream has to end.
    fn deliver(&mut self, turn: &mut Turn) -> Option<bool> {
        let mut progress = self.progress.lock();
        (progress.stream == self.number).then_some(())?;
        loop {
            let Ok(next) = self.letters.next() else {
                self.post.close_subscribers("another process has sent a malformed message");
                return None;
            };
            let Some((letter, bytes)) = next else { return Some(!turn.is_over()) };
            match &letter.gap {
                Some(gap) => self.post.take_gap(gap),
                None => {
                    let (post, publication) = (&self.post, &Publication::of_letter(&letter));
                    let receivers = post.matching.run(publication.channel, |effort| {
                        post.decide_ahead_here(publication.kind, publication.channel, effort);
                        post.deliver(publication, effort, None)
                    });
                    turn.count(receivers.here);
                }
            }
            self.offset += bytes as u64;
            progress.offset = self.offset;
            if turn.is_over() {
                return Some(false);
            }
        }
    }

    fn receipt(&mut self) -> Option<Receipt> {
        let report = std::mem::take(&mut self.wants_report).then(|| self.report());
        let boot = if std::mem::replace(&mut self.has_greeted, true) { 0 } else { self.post.boot };
        let mut receipt = Receipt {
            offset: self.offset,
            sent_at: self.sent_at,
            report,
            boot,
            ..Receipt::default()
        };
        let (listeners, mut senders) = (self.post.listeners.read(), self.post.senders.lock());
        let (version, known) = (senders.version(), senders.by_link.get_mut(&self.sender.link)?);
        let (_, untold) =
            known.stream.as_mut().filter(|(wake, _)| Arc::ptr_eq(wake, &self.wake))?;
        let mut bytes = 0;
        while bytes < NAMES_BYTES_MAX
            && let Some((kind, name)) = untold.pop_first()
        {
            let clients = listeners.of(kind).get(&name[..]).map_or(0, |all| all.len() as u64);
            bytes += size_of::<Subscribed>() + name.len();
            receipt.subscribed.push(Subscribed { kind: kind.into(), name: name.into(), clients });
        }
        if untold.is_empty() {
            let lease = self.post.silence_max();
            known.lease_until = uptime() + lease;
            (receipt.version, receipt.lease_ms) =
                (version, u32::try_from(lease.as_millis()).unwrap_or(0));
        } else {
            self.wake.notify_one();
        }
        Some(receipt)
    }

    fn report(&mut self) -> Report {
        // The sources first: what they count as settled may be part of a gap.
        let sources = self.post.sources();
        let mut gaps = self.post.gaps.lock().relayed_to(&self.sender.name, &mut self.told_gaps);
        let own = self.post.link_to(&self.sender);
        gaps.extend(own.gaps);
        Report { gaps, sources, ..own }
    }
}

impl Drop for Receiving {
    fn drop(&mut self) {
        if let Some(known) = self.post.senders.lock().by_link.get_mut(&self.sender.link) {
            known.stream.take_if(|(wake, _)| Arc::ptr_eq(wake, &self.wake));
        }
    }
}

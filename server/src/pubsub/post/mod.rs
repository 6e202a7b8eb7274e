//! A process' exchange of messages with all others of its cluster. Decision 0047.
//!
//! | module | job |
//! |---|---|
//! | `roster` | who the others are |
//! | `link`, `sending` | the letters for one of them, and its subscriptions |
//! | `receiving` | the other end |
//! | `gaps` | what this process has missed |
//! | `upkeep` | opens and ends the streams |
//! | `questions` | CLIENT LIST, INFO and their like |
//!
//! Invariant: once a [`Ticket`] is confirmed, its messages are in the mailbox of every client that was subscribed, or
//! that client is about to be closed.
//!
//! Locks are taken in this order: `links`, a link's state; and a sender's progress, `gaps`, `listeners`, `senders`.

mod gaps;
mod link;
mod questions;
mod receiving;
mod roster;
mod sending;
mod upkeep;

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use base::random::random_u64;
use parking_lot::{Mutex, RwLock};
use proto::post::{Gap, Kind, Report, Sender, Source};
use raft::{Health, NodeId, uptime};
use routing::Router;
use shard::Flaw;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::timeout;

use self::gaps::{Gaps, Verdict};
use self::link::{Link, Reach, SILENT_TICKS_MAX};
pub use self::questions::{Patience, Unanswered};
use self::receiving::Senders;
pub use self::roster::Peer;
use self::upkeep::Links;
use super::letter::Publication;
use super::listeners::{Answered, Listener, Listeners};
use super::matching::{Effort, Matching};
use super::outbox::Outbox;

/// [`Post::silence_max`] until a node has started.
const FIRST_SILENCE_MAX: Duration = Duration::from_secs(1);

/// See the module's documentation.
pub struct Post {
    boot: u64,
    pub(super) listeners: RwLock<Listeners>,
    pub(super) matching: Matching,
    senders: Mutex<Senders>,
    gaps: Mutex<Gaps>,
    links: RwLock<Links>,
    idle_ticks: AtomicU32,
    /// The running nodes.
    nodes: Mutex<Vec<(Weak<Router>, Arc<Outbox>)>>,
    runtime: OnceLock<Handle>,
    silence_max: OnceLock<Duration>,
    health: OnceLock<Health>,
    has_listeners: AtomicBool,
    /// A client is about to subscribe, as of this [`uptime`].
    subscribing_at: Mutex<Option<Duration>>,
    /// Whether a client of this process runs MONITOR for all, and whether one of another does.
    has_monitors: [AtomicBool; 2],
    /// A link has changed, or a sender has acknowledged a version.
    changed: Notify,
}

/// What a client has to wait for before it gets its replies.
#[derive(Default)]
pub struct Ticket {
    /// The end of its last letter on each link.
    ends: Vec<(Arc<Link>, u64)>,
    /// The version that has its subscriptions; 0: they have not changed.
    version: u64,
    /// Shared with its new subscriptions.
    answered: Option<Answered>,
    /// Its messages to subscribers of this process, since it last waited.
    pub deliveries: u64,
}

impl Ticket {
    /// Whether there is nothing to wait for.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty() && self.version == 0 && self.answered.is_none()
    }

    /// Whether its client has kept the process busy for about as long as [`Ticket::rest`] takes.
    #[inline]
    pub fn needs_rest(&self) -> bool {
        const DELIVERIES_MAX: u64 = 200_000;
        self.deliveries > DELIVERIES_MAX
    }

    /// Gives the subscribers as much time.
    pub async fn rest(&mut self) {
        const PAUSE: Duration = Duration::from_millis(5);
        self.deliveries = 0;
        tokio::time::sleep(PAUSE).await;
    }

    pub(super) fn answered(&mut self) -> Answered {
        self.answered.get_or_insert_default().clone()
    }

    fn add(&mut self, link: &Arc<Link>, end: u64) {
        match self.ends.iter_mut().find(|(known, _)| Arc::ptr_eq(known, link)) {
            Some((_, known)) => *known = end.max(*known),
            None => self.ends.push((link.clone(), end)),
        }
    }
}

/// How many subscriptions a message has reached.
#[derive(Clone, Copy, Debug, Default)]
pub struct Receivers {
    /// At the node that was named.
    pub at_node: u64,
    /// In this process.
    pub here: u64,
    /// In all others.
    pub elsewhere: u64,
}

/// What a command needs of the links.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    /// To know the subscribers of all processes that answer.
    Counts,
    /// Also that these are not a minority.
    Publishing,
    /// That they all send to this one.
    Subscribing,
}

/// This process cannot reach most of the others, so it cannot tell who has missed a message.
#[derive(Clone, Copy, Debug)]
pub struct CutOff;

impl Default for Post {
    fn default() -> Post {
        let (listeners, senders, gaps, links, idle_ticks, nodes) = Default::default();
        let (runtime, silence_max, has_listeners, subscribing_at, has_monitors, changed) =
            Default::default();
        let boot = random_u64() | 1;
        Post {
            boot,
            listeners,
            matching: Matching::default(),
            senders,
            gaps,
            links,
            idle_ticks,
            nodes,
            runtime,
            silence_max,
            health: OnceLock::new(),
            has_listeners,
            subscribing_at,
            has_monitors,
            changed,
        }
    }
}

/// Publishing.
impl Post {
    /// Sends a message to all subscribers. A publisher without a ticket does not wait, and may lose it to a gap.
    pub(super) fn publish(
        self: &Arc<Post>,
        publication: &Publication<'_>,
        ticket: Option<&mut Ticket>,
        node: Option<NodeId>,
    ) -> Receivers {
        let send = |effort: &Effort| self.send(publication, effort, ticket, node);
        match publication.kind {
            Kind::Channel => self.matching.run_in_turn(publication.channel, send),
            _ => send(&Effort::default()),
        }
    }

    fn send(
        self: &Arc<Post>,
        publication: &Publication<'_>,
        effort: &Effort,
        mut ticket: Option<&mut Ticket>,
        node: Option<NodeId>,
    ) -> Receivers {
        self.decide_ahead(publication.kind, publication.channel, effort);
        let (mut elsewhere, now) = (0, uptime());
        for link in &self.kept_links().all {
            let (receivers, end) = link.send(publication, effort, ticket.is_some(), now);
            elsewhere += receivers;
            ticket
                .as_deref_mut()
                .zip(end)
                .into_iter()
                .for_each(|(ticket, end)| ticket.add(link, end));
        }
        let receivers = Receivers { elsewhere, ..self.deliver(publication, effort, node) };
        if let Some(ticket) = ticket {
            ticket.deliveries += receivers.here;
        }
        receivers
    }

    /// If a message is slow, decides its costly patterns without holding a lock.
    pub(super) fn decide_ahead(&self, kind: Kind, channel: &[u8], effort: &Effort) {
        if effort.is_slow {
            // First, since only here are the steps divided by client.
            self.decide_ahead_here(kind, channel, effort);
            let mut costly = Vec::new();
            self.each_other(|names| costly.push(names.costly(kind, channel, effort)));
            costly.iter().for_each(|of_process| effort.decide_copies(of_process, channel));
        }
    }

    /// The same for the subscribers of this process alone.
    pub(super) fn decide_ahead_here(&self, kind: Kind, channel: &[u8], effort: &Effort) {
        if effort.is_slow {
            let costly = self.listeners.read().costly(kind, channel, effort);
            effort.decide_copies(&costly, channel);
        }
    }

    /// Gives a message to the subscribers of this process, unless they have had it.
    fn deliver(
        &self,
        publication: &Publication<'_>,
        effort: &Effort,
        node: Option<NodeId>,
    ) -> Receivers {
        let mut receivers = Receivers::default();
        // Held meanwhile, since two leaders may send the same log.
        let mut gaps = publication.origin.map(|origin| (origin, self.gaps.lock()));
        let listeners = self.listeners.read();
        let repeated = gaps.as_ref().filter(|(origin, _)| origin.is_repeated);
        let repeated =
            repeated.map(|(origin, gaps)| (*origin, gaps.published_by(origin), uptime()));
        let is_meant = |it: &Listener| {
            // At a later subscriber, it could follow messages that its publisher has sent later.
            repeated.is_none_or(|(origin, published_by, now)| {
                it.since.get().is_some_and(|&since| {
                    published_by.is_none_or(|time| since < time)
                        && origin.is_within(now.saturating_sub(since))
                })
            })
        };
        if let Some((origin, gaps)) = &mut gaps {
            let (has_missed, verdict) = (gaps.has_missed(&origin.source), gaps.judge(origin));
            let is_wanted = || {
                let mut reached =
                    listeners.reached_by(publication.kind, publication.channel, effort);
                reached.any(|(_, all)| all.values().any(is_meant))
            };
            if has_missed || (verdict == Verdict::Unknown && is_wanted()) {
                listeners.close_all(&no_successor(&origin.source));
            }
            if verdict != Verdict::New {
                return receivers;
            }
        }
        listeners.deliver(publication, effort, is_meant, |home| {
            receivers.here += 1;
            receivers.at_node += u64::from(Some(home.node) == node);
        });
        receivers
    }

    /// Waits until the other processes have a client's messages and know its subscriptions, or are given up.
    pub async fn confirm(self: &Arc<Post>, ticket: Ticket) -> Result<(), CutOff> {
        if ticket.version != 0 && !Flaw::SubscribedEarly.is_planted() {
            let unaware_until = || self.senders.lock().unaware_until(ticket.version);
            let wait_max = unaware_until().saturating_sub(uptime());
            // Every later lease has the subscriptions.
            let _ = timeout(wait_max, self.until(|| unaware_until() <= uptime())).await;
        }
        ticket.answered.iter().for_each(|answered| _ = answered.set(uptime()));
        let given_up = arrival(ticket).await;
        if given_up.is_empty() {
            return Ok(());
        } else if given_up.iter().any(|link| !link.state.lock().is_witnessed()) {
            // So they learn of it even if this process dies.
            let counts: Vec<u64> = given_up.iter().map(|link| link.state.lock().dropped).collect();
            arrival(self.relay_gaps(true)).await;
            for (link, dropped) in given_up.iter().zip(counts) {
                let mut state = link.state.lock();
                state.witnessed_dropped = state.witnessed_dropped.max(dropped);
            }
        }
        if self.links.read().are_mostly_silent() { Err(CutOff) } else { Ok(()) }
    }

    /// Tells all who answer what was dropped for those who do not: what is new, or else `all`.
    fn relay_gaps(&self, all: bool) -> Ticket {
        let (links, mut ticket) = (self.links.read(), Ticket::default());
        for link in &links.all {
            let gap = {
                let state = &mut *link.state.lock();
                let gap = link.gap(state).filter(|_| state.may_be_unaware());
                gap.filter(|gap| {
                    std::mem::replace(&mut state.relayed_dropped, gap.dropped) < gap.dropped || all
                })
            };
            for (gap, other) in
                gap.iter().flat_map(|gap| links.all.iter().map(move |other| (gap, other)))
            {
                let state = &mut *other.state.lock();
                if matches!(state.reach, Reach::Up | Reach::Trying) && !Arc::ptr_eq(link, other) {
                    let end = state.send_gap(gap.clone());
                    if !state.is_expendable {
                        ticket.add(other, end);
                    }
                }
            }
        }
        ticket
    }

    /// Whether a command can run now. If not, it is about to, unless this process is cut off.
    pub fn is_ready(self: &Arc<Post>, need: Need) -> bool {
        let (links, now) = (self.kept_links(), uptime());
        let is_ready = |link: &Arc<Link>| {
            let state = &mut *link.state.lock();
            match (state.reach, need) {
                (_, Need::Counts | Need::Publishing) if state.is_expendable => true,
                (Reach::Trying, _) => false,
                (Reach::Up, Need::Subscribing) => state.is_linked,
                (Reach::Up, _) => state.has_lease(now),
                _ => true,
            }
        };
        links.all.iter().all(is_ready) && (need == Need::Counts || !links.are_mostly_silent())
    }

    /// Waits for that.
    pub async fn ready(self: &Arc<Post>, need: Need, wait_max: Duration) -> Result<(), CutOff> {
        /// Until the others are asked again whether they have linked back.
        const ASK_INTERVAL: Duration = Duration::from_millis(5);
        let (since, mut pause) = (uptime(), ASK_INTERVAL);
        // A first attempt takes that long to fail.
        while uptime().saturating_sub(since) < wait_max.max(2 * self.silence_max()) {
            if need == Need::Subscribing {
                *self.subscribing_at.lock() = Some(uptime());
            }
            self.kept_links().all.iter().for_each(|link| link.state.lock().ask_for_report());
            if timeout(pause, self.until(|| self.is_ready(need))).await.is_ok() {
                return Ok(());
            }
            pause = (2 * pause).min(self.silence_max());
        }
        Err(CutOff)
    }

    async fn until(&self, holds: impl Fn() -> bool) {
        loop {
            let changed = self.changed.notified();
            if holds() {
                return;
            }
            changed.await;
        }
    }
}

/// Waits for a ticket's letters. Returns the links that may have dropped them.
async fn arrival(Ticket { mut ends, .. }: Ticket) -> Vec<Arc<Link>> {
    for (link, end) in &ends {
        // The sender lives as long as the link.
        let _ = link.done.subscribe().wait_for(|done| done >= end).await;
    }
    ends.retain(|(link, _)| link.state.lock().may_be_unaware());
    ends.into_iter().map(|(link, _)| link).collect()
}

fn no_successor(source: &Source) -> String {
    format!("the leader of shard {} does not have them any more", source.shard)
}

/// Subscriptions.
impl Post {
    /// Changes the subscribers of a name. The other processes are told, which a ticket can wait for.
    pub(super) fn change(
        &self,
        (kind, name): (Kind, &[u8]),
        ticket: Option<&mut Ticket>,
        change: impl FnOnce(&mut Listeners) -> bool,
    ) {
        let mut listeners = self.listeners.write();
        let has_changed = change(&mut listeners);
        self.has_listeners.store(!listeners.is_empty(), Ordering::Relaxed);
        self.has_monitors[0].store(!listeners.of(Kind::Monitor).is_empty(), Ordering::Relaxed);
        let mut senders = self.senders.lock();
        if has_changed {
            senders.tell(kind, name);
        }
        if let Some(ticket) = ticket.filter(|_| senders.has_any()) {
            ticket.version = senders.version();
        }
    }

    /// Whether this process has subscribers.
    fn has_listeners(&self) -> bool {
        self.has_listeners.load(Ordering::Relaxed)
    }

    /// Whether the others are to send to it: it has some, or is about to.
    fn wants_messages(&self) -> bool {
        let is_recent = |at: Duration| uptime() < at + 2 * self.silence_max();
        self.has_listeners() || self.subscribing_at.lock().is_some_and(is_recent)
    }

    /// Whether any process is known to have some.
    pub fn has_subscribers(&self) -> bool {
        let has = |link: &Arc<Link>| !link.state.lock().subscribed.is_empty();
        self.has_listeners() || self.links.read().all.iter().any(has)
    }

    /// Whether a client runs MONITOR for the whole cluster.
    #[inline]
    pub fn is_monitored(&self) -> bool {
        self.has_monitors.iter().any(|has| has.load(Ordering::Relaxed))
    }

    /// Calls `look` with the numbers of subscribers of each other process, by name.
    pub(super) fn each_other(&self, mut look: impl FnMut(&super::names::Names<u64>)) {
        self.links.read().all.iter().for_each(|link| look(&link.state.lock().subscribed));
    }

    fn links_changed(&self) {
        let mut is_monitored = false;
        self.each_other(|names| is_monitored |= !names.of(Kind::Monitor).is_empty());
        self.has_monitors[1].store(is_monitored, Ordering::Relaxed);
        self.changed.notify_waiters();
    }
}

/// Gaps.
impl Post {
    fn take_report(&self, report: &Report) {
        report.gaps.iter().for_each(|gap| self.take_gap(gap));
        report.sources.iter().for_each(|source| self.take_source(source));
    }

    fn take_gap(&self, gap: &Gap) {
        let is_own = self.router().is_none_or(|router| gap.at == roster::own(&router).to_string());
        let mut gaps = self.gaps.lock();
        if !is_own {
            gaps.relay(gap.clone());
        } else if gaps.is_new(gap) {
            self.close_subscribers("another process could not reach this one");
        }
    }

    fn take_source(&self, source: &Source) {
        let mut gaps = self.gaps.lock();
        if gaps.has_missed(source) {
            self.close_subscribers(&no_successor(source));
        }
    }

    fn close_subscribers(&self, why: &str) {
        self.listeners.read().close_all(why);
    }

    /// Whether messages go to a process, and what was dropped for it.
    fn link_to(&self, sender: &Sender) -> Report {
        let links = self.links.read();
        let Some(link) = links.all.iter().find(|link| link.peer.to_string() == sender.name) else {
            // Without a node, nothing is published here.
            return Report { is_linked: self.router().is_none(), ..Report::default() };
        };
        let state = link.state.lock();
        Report {
            is_linked: state.is_serving() && state.boot == sender.boot,
            reports_gaps: state.accounts_for(sender.boot),
            gaps: link.gap(&state).into_iter().collect(),
            sources: Vec::new(),
        }
    }
}

/// The process' nodes.
impl Post {
    /// Adds a node, until the future is dropped. Call it on the runtime for the streams.
    pub fn serve(
        self: &Arc<Post>,
        router: &Arc<Router>,
        outbox: Arc<Outbox>,
    ) -> impl Future<Output = ()> + use<> {
        struct Leaving(Arc<Post>, Arc<Outbox>);
        impl Drop for Leaving {
            fn drop(&mut self) {
                self.0.nodes.lock().retain(|(_, outbox)| !Arc::ptr_eq(outbox, &self.1));
            }
        }
        self.runtime.get_or_init(Handle::current);
        self.health.get_or_init(|| router.peers().health().clone());
        let election_ms = router.shard().group().options().timing.election_ms;
        self.silence_max.get_or_init(|| Duration::from_millis(2 * election_ms));
        self.nodes.lock().push((Arc::downgrade(router), outbox.clone()));
        let leaving = Leaving(self.clone(), outbox);
        async move {
            let _leaving = leaving;
            std::future::pending().await
        }
    }

    /// How long a process on a local network may not answer before it is given up: two election timeouts.
    pub fn silence_max(&self) -> Duration {
        self.silence_max.get().copied().unwrap_or(FIRST_SILENCE_MAX)
    }

    /// How long to wait for a process, if `local` suffices on a local network.
    fn timeout(&self, peer: &Peer, local: Duration) -> Duration {
        self.health.get().map_or(local, |health| {
            health.detector().timeout_across_reroutes(&peer.process(), local)
        })
    }

    fn is_erratic(&self, peer: &Peer) -> bool {
        self.health.get().is_some_and(|it| it.detector().is_erratic(&peer.process()))
    }

    pub(super) fn tick(&self) -> Duration {
        self.silence_max() / SILENT_TICKS_MAX
    }

    /// The router of the node that knows the cluster best.
    fn router(&self) -> Option<Arc<Router>> {
        let routers = self.running().into_iter().map(|(router, _)| router);
        routers.filter(|it| it.mode().is_clustered()).max_by_key(|it| it.topology().epoch())
    }

    fn running(&self) -> Vec<(Arc<Router>, Arc<Outbox>)> {
        let nodes = self.nodes.lock();
        nodes
            .iter()
            .filter_map(|(router, outbox)| Some((router.upgrade()?, outbox.clone())))
            .collect()
    }

    /// The logs that its nodes lead.
    fn sources(&self) -> Vec<Source> {
        let running = self.running();
        let leaders = running.iter().filter(|(router, _)| router.shard().group().leads());
        leaders.map(|(router, outbox)| outbox.source(router.shard().group())).collect()
    }
}

//! The import of one master of the source, from its snapshot to the switch.

mod switching;

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

use redis_source::compare::Extent;
use redis_source::{Endpoint, Options, Position, Progress, SourceReader};

use super::compare::Comparison;
use super::feed::{Feed, Next, SharedState};
use super::lanes::Outcome;
use super::target::Target;
use crate::error::Result;

/// Interval at which the display and the spool learn how far the cluster is.
const TICK: Duration = Duration::from_millis(200);
/// With less than this many seconds missing, the switch begins.
const SWITCH_LAG_MAX_SECONDS: u64 = 1;
/// The source's offset is polled every 2 s, so the lag is unknown before this time.
const SWITCH_AFTER: Duration = Duration::from_secs(3);

/// What all masters share.
pub(super) struct Import {
    pub(super) target: Rc<Target>,
    pub(super) outcome: Rc<Outcome>,
    pub(super) state: SharedState,
    pub(super) options: Options,
    /// Whether keys of the snapshot replace existing ones.
    pub(super) replaces: bool,
    /// Whether a snapshot with fewer keys may replace the copy.
    pub(super) may_shrink: bool,
    /// When to end.
    pub(super) until: Until,
    /// How long writes at the source stay paused after the switch.
    pub(super) pause: Duration,
    /// What to compare at the switch.
    pub(super) compared: Option<Extent>,
    /// How many masters are ready for the switch; none begins it alone.
    pub(super) ready: Cell<usize>,
    pub(super) masters: usize,
}

/// When an import ends by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Until {
    /// Never.
    Stopped,
    /// With the snapshot.
    Snapshot,
    /// As soon as the cluster has everything, with writes at the source paused.
    Switch,
}

/// How far a master is, for the display.
#[derive(Default)]
pub(super) struct Status {
    pub(super) progress: RefCell<Progress>,
    /// Keys of the snapshot that were read, and how many there are.
    pub(super) keys: Cell<u64>,
    pub(super) keys_total: Cell<Option<u64>>,
    /// Whether the snapshot is complete.
    pub(super) follows: Cell<bool>,
    /// Commands after the snapshot.
    pub(super) commands: Cell<u64>,
    /// Keys that were compared at the switch; `None`: it has not come that far.
    pub(super) compared: Cell<Option<u64>>,
}

/// The end of a master's import.
#[derive(Default)]
pub(super) struct Switched {
    /// From the pause of the source's writes until the cluster had all of them.
    pub(super) took: Duration,
    pub(super) compared: Comparison,
    /// The source has refused to pause its writes.
    pub(super) is_unpaused: bool,
    /// Needed to resume the source's writes if the switch is aborted.
    pub(super) reader: Option<SourceReader>,
}

/// Imports one master until the end that `import` names. `from`: where to continue.
pub(super) async fn run(
    import: Rc<Import>,
    index: usize,
    endpoint: Endpoint,
    from: Option<Position>,
    spool: &Path,
    status: Rc<Status>,
) -> Result<Switched> {
    let mut master = Master::start(import, index, endpoint, from, spool, status).await?;
    loop {
        let next = master.step().await?;
        match (master.import.until, next) {
            (_, Next::FullResync) => master = master.full_resync(spool).await?,
            (Until::Snapshot, Next::SnapshotEnded) => {
                master.feed.drain().await?;
                master.give_up_dirty_keys();
                return Ok(Switched::default());
            }
            (Until::Switch, _) if master.may_switch() => {
                let switched = master.switch().await;
                if switched.is_err() {
                    // The application stays with the source. If this fails too, the pause ends by itself.
                    let _ = master.reader.resume_writes().await;
                }
                return Ok(Switched { reader: Some(master.reader), ..switched? });
            }
            _ => {}
        }
    }
}

struct Master {
    import: Rc<Import>,
    index: usize,
    endpoint: Endpoint,
    reader: SourceReader,
    feed: Feed,
    status: Rc<Status>,
    started: Instant,
    /// When writes at the source were paused last.
    paused: Instant,
    /// The source refuses CLIENT PAUSE.
    is_unpaused: bool,
    /// Commands so far that do more than delete a key, which a source also does by itself.
    writes: u64,
    ticks: tokio::time::Interval,
    /// Whether it was counted as ready for the switch.
    is_ready: bool,
    /// The stream position after the last event.
    position: Option<Position>,
}

impl Master {
    async fn start(
        import: Rc<Import>,
        index: usize,
        endpoint: Endpoint,
        from: Option<Position>,
        spool: &Path,
        status: Rc<Status>,
    ) -> Result<Master> {
        let options = import.options.clone();
        // Until the source has answered: an import that continues has its snapshot already.
        status.follows.set(from.is_some());
        let reader = SourceReader::start(endpoint.clone(), from.clone(), spool, options).await?;
        status.follows.set(!reader.progress().has_snapshot);
        let feed = Feed::new(&import, index, &endpoint);
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        Ok(Master {
            reader,
            import,
            index,
            endpoint,
            feed,
            status,
            started: Instant::now(),
            paused: Instant::now(),
            is_unpaused: false,
            writes: 0,
            ticks,
            is_ready: false,
            position: from,
        })
    }

    /// Loads a new snapshot instead of following further.
    async fn full_resync(self, spool: &Path) -> Result<Master> {
        let Master { import, index, endpoint, reader, mut feed, status, .. } = self;
        feed.drain().await?;
        drop(reader);
        Master::start(import, index, endpoint, None, spool, status).await
    }

    /// Applies one event, or updates the progress at a tick.
    async fn step(&mut self) -> Result<Next> {
        let event = tokio::select! {
            event = self.reader.next() => event,
            _ = self.ticks.tick() => {
                self.update_progress();
                if let Some(position) = self.position.as_ref().filter(|_| self.status.follows.get()) {
                    self.feed.resync_idle_keys(position).await?;
                }
                return Ok(Next::Continue);
            }
        };
        let (event, position) = event?;
        let count = |counter: &Cell<u64>, more: usize| counter.set(counter.get() + more as u64);
        match &event {
            redis_source::Event::SnapshotStarted { keys } => {
                self.status.keys.set(0);
                self.status.keys_total.set(*keys);
                self.status.follows.set(false);
            }
            redis_source::Event::Record(
                keyspace::Record::Indexes(_) | keyspace::Record::Library(_),
            ) => {}
            redis_source::Event::Record(_) => count(&self.status.keys, 1),
            redis_source::Event::SnapshotEnded => self.status.follows.set(true),
            redis_source::Event::Commands(commands) => {
                count(&self.status.commands, commands.len());
                self.writes +=
                    commands.iter().filter(|command| command.args.len() > 2).count() as u64;
            }
        }
        self.position = Some(position.clone());
        self.feed.take(event, position).await
    }

    fn update_progress(&mut self) {
        if let Some(stored) = self.feed.stored() {
            self.reader.stored(&stored);
        }
        *self.status.progress.borrow_mut() = self.reader.progress();
    }

    /// Whether all masters have nearly everything.
    fn may_switch(&mut self) -> bool {
        let progress = self.reader.progress();
        let is_near = self.status.follows.get()
            && !progress.has_snapshot
            && self.started.elapsed() > SWITCH_AFTER
            && progress.lag_seconds <= SWITCH_LAG_MAX_SECONDS;
        if is_near != self.is_ready {
            let ready = self.import.ready.get();
            self.import.ready.set(if is_near { ready + 1 } else { ready - 1 });
            self.is_ready = is_near;
        }
        self.import.ready.get() == self.import.masters
    }

    /// Without following, keys of the snapshot that have failed stay missing.
    fn give_up_dirty_keys(&mut self) {
        let mut dirty = self.feed.dirty();
        for key in dirty.keys(false).cloned().collect::<Vec<_>>() {
            dirty.refuse(key, "the cluster refuses its value");
        }
    }
}

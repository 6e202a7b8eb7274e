//! What scripts on this node can access besides data: the cluster, the settings, the log, and the server's
//! own commands.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use keyspace::Published;
use keyspace::across::{Reach, ShardsState};
use keyspace::script::ScriptHost;
use keyspace::slot::slot_of;
use keyspace::{Args, Call, DATABASES_MAX, Keyspace, Shortage, Spec};
use parking_lot::Mutex;
use resp::Reply;
use transaction::Mode;

use super::touched::Touched;
use crate::across::Across;
use crate::eviction::{room_bytes, shortage};
use crate::request::{Caller, Outcome, Request, ScriptUser};
use crate::slots::{SlotState, Slots};
use metrics::report;
use settings::Settings;

/// See [`ShardScriptHost::exceeds_room`].
const UNRESERVED_BYTES_MAX: usize = 1 << 20;

/// What scripts use of the server.
pub trait ScriptServer: Send + Sync {
    /// Whether any client monitors.
    fn is_monitored(&self) -> bool;

    /// Sends a command of a script to the clients that monitor.
    fn monitor(&self, db: u8, args: Args<'_>);

    /// [`ScriptHost::denies`], for scripts of this user; `None`: without restrictions.
    fn denies(&self, user: Option<&ScriptUser>, args: Args<'_>, is_trial: bool) -> Option<String>;

    /// [`ScriptHost::may_access`], for this user.
    fn may_access(
        &self,
        user: &ScriptUser,
        spec: &'static Spec,
        prefix: &[u8],
        writes: bool,
    ) -> bool;

    /// [`ScriptHost::answer`]
    fn answer(&self, args: Args<'_>) -> Option<Reply<'static>>;

    /// [`ScriptHost::knows`]
    fn knows(&self, args: Args<'_>) -> bool;

    /// Publishes a script's message on all nodes.
    fn publish(&self, published: &Published);
}

/// The rules of a cluster for the commands of scripts.
pub trait ClusterRules: Send + Sync {
    /// Whether they apply: not on a standalone node.
    fn are_in_force(&self) -> bool;

    /// Whether a call reaches keys that it does not name. Fails with the error if the cluster refuses it.
    fn needs_all_slots(&self, call: &Call<'_>) -> Result<bool, &'static str>;

    /// [`ScriptHost::admits_any_slot`]. Then a script that leaves this shard runs again, across shards.
    fn admits_any_slot(&self) -> bool;

    /// [`ScriptHost::databases`]
    fn databases(&self) -> u8;
}

/// See the module's documentation.
pub(crate) struct ShardScriptHost {
    pub(super) server: Arc<dyn ScriptServer>,
    pub(super) keyspace: Arc<Keyspace>,
    settings: Arc<Settings>,
    pub(super) memory: Arc<memory::Memory>,
    slots: Arc<Slots>,
    cluster: Arc<dyn ClusterRules>,
    /// The batch of the scripts that run.
    batch: AtomicU64,
    /// The user that the script runs as; `None`: without restrictions.
    user: Mutex<Option<ScriptUser>>,
    across: Arc<Across>,
    /// What the scripts of the batch have used.
    pub(super) touched: Touched,
    /// Scripts and other commands of clients that have started.
    started: AtomicU64,
    /// Set while a runner has to end its request before the next command.
    pub(super) is_stopped: AtomicBool,
    /// Memory of the Lua states for scripts and for functions.
    pub(super) lua_bytes: [AtomicU64; 2],
    /// The client whose request runs. While this is locked, no other request begins.
    pub(super) caller: Mutex<Option<Caller>>,
    /// Why the last script could not go on, and what its command reached.
    interruption: Mutex<Option<(Outcome, Reach)>>,
    /// For scripts across shards, which do not use this node's data.
    shards: Option<Arc<Mutex<ShardsState>>>,
}

impl ShardScriptHost {
    pub(crate) fn new(
        (keyspace, slots, across): (Arc<Keyspace>, Arc<Slots>, Arc<Across>),
        (settings, memory): (Arc<Settings>, Arc<memory::Memory>),
        server: Arc<dyn ScriptServer>,
        cluster: Arc<dyn ClusterRules>,
    ) -> ShardScriptHost {
        let (batch, user) = (AtomicU64::new(0), Mutex::default());
        let (interruption, shards) = (Mutex::default(), None);
        ShardScriptHost {
            server,
            keyspace,
            settings,
            memory,
            slots,
            cluster,
            batch,
            user,
            across,
            touched: Touched::default(),
            started: AtomicU64::new(0),
            is_stopped: AtomicBool::new(false),
            lua_bytes: Default::default(),
            caller: Mutex::default(),
            interruption,
            shards,
        }
    }

    /// A host for scripts that run on shards with this state.
    pub(super) fn across(&self, shards: Arc<Mutex<ShardsState>>) -> ShardScriptHost {
        let data = (self.keyspace.clone(), self.slots.clone(), self.across.clone());
        let host = ShardScriptHost::new(
            data,
            (self.settings.clone(), self.memory.clone()),
            self.server.clone(),
            self.cluster.clone(),
        );
        ShardScriptHost { shards: Some(shards), ..host }
    }

    /// Interrupts a request on this shard's draft whose replies exceed its room. Returns whether it has.
    pub(super) fn exceeds_room(&self, request: &Request, (bytes, records): (usize, u32)) -> bool {
        // A script would run twice, so it may exceed its room a little while memory is ample.
        let exceeds = bytes > request.room_bytes()
            && self.shards.is_none()
            && (bytes > UNRESERVED_BYTES_MAX || self.memory.is_tight());
        if exceeds {
            let outcome = match request.may_divide && request.records() > 1 {
                true => Outcome::TooLong(records.saturating_sub(1).max(1)),
                false => Outcome::Partial(0),
            };
            self.interruption.lock().get_or_insert((outcome, Reach::default()));
        }
        exceeds
    }

    /// Why the last script was interrupted, if it was.
    pub(super) fn take_interruption(&self) -> Option<(Outcome, Reach)> {
        self.interruption.lock().take()
    }

    /// `None` on a standalone node.
    fn cluster(&self) -> Option<&dyn ClusterRules> {
        self.cluster.are_in_force().then_some(&*self.cluster)
    }

    /// Whether this shard serves all that a call reaches. Fails with the error if the cluster refuses the call.
    fn serves(&self, cluster: &dyn ClusterRules, call: &Call<'_>) -> Result<bool, &'static str> {
        let (gate, batch) = (self.slots.gate(), self.batch.load(Ordering::Relaxed));
        let mut serves =
            !cluster.needs_all_slots(call)? || gate.state_of_all(Some(batch)) == SlotState::Served;
        // Malformed key arguments name no key, and the answer will be an error.
        let _ = call.command.spec.key_indexes(call.args, &mut |index| {
            serves &= gate.takes_writes(slot_of(call.args[index]), batch);
        });
        Ok(serves)
    }

    /// The host of a standalone node that has only data.
    #[cfg(test)]
    pub(super) fn without_server(keyspace: Arc<Keyspace>) -> ShardScriptHost {
        let data = (keyspace, Arc::new(Slots::standalone()), Arc::default());
        ShardScriptHost::new(data, Default::default(), Arc::new(NoServer), Arc::new(NoServer))
    }

    /// Sets the batch of the next scripts.
    pub(super) fn set_batch(&self, batch: u64) {
        self.batch.store(batch, Ordering::Relaxed);
        self.touched.clear();
    }

    /// Notes that a client's command starts. `false`: it is stopped, or has to wait for a transaction across shards.
    pub(super) fn starts(&self, call: &Call<'_>) -> bool {
        self.started.fetch_add(1, Ordering::Relaxed);
        !self.is_stopped.load(Ordering::Relaxed)
            && (self.cluster().is_none() || self.shards.is_some() || !self.meets_lock(call))
    }

    pub(super) fn started(&self) -> u64 {
        self.started.load(Ordering::Relaxed)
    }

    /// Marks what a call reaches, and interrupts it if that is locked.
    fn meets_lock(&self, call: &Call<'_>) -> bool {
        let reach = reach_of(call);
        self.touched.add(&reach);
        let is_locked = self.across.blocks(Mode::Write, || reach.clone().into());
        if is_locked {
            self.interruption.lock().get_or_insert((Outcome::Locked, reach));
        }
        is_locked
    }

    /// Sets the user that the next scripts run as.
    pub(super) fn set_user(&self, user: Option<ScriptUser>) {
        *self.user.lock() = user;
    }
}

impl ScriptHost for ShardScriptHost {
    fn note_memory(&self, bytes: [usize; 2]) {
        for (noted, bytes) in self.lua_bytes.iter().zip(bytes) {
            noted.store(bytes as u64, Ordering::Relaxed);
        }
    }

    fn refuses(&self, call: &Call<'_>) -> Option<String> {
        if !report::divert(|report| report.note_script_call(call.db, call.args)) {
            self.server.monitor(call.db, call.args);
        }
        match self.serves(self.cluster()?, call) {
            Err(refusal) => return Some(refusal.into()),
            Ok(_) if self.shards.is_some() => return None,
            Ok(true) => {}
            Ok(false) => {
                return Some(
                    "ERR Script attempted to access a non local key in a cluster node".into(),
                );
            }
        }
        let joins = self.slots.spans_outgoing_slots(call);
        joins.then(|| "TRYAGAIN Multiple keys request during rehashing of slot".into())
    }

    fn interrupts(&self, call: &Call<'_>) -> bool {
        let Some(cluster) = self.cluster().filter(|_| self.shards.is_none()) else {
            return false;
        };
        let leaves =
            self.serves(cluster, call) == Ok(false) || self.slots.spans_outgoing_slots(call);
        if leaves && cluster.admits_any_slot() {
            self.interruption.lock().get_or_insert((Outcome::SpansShards, reach_of(call)));
            return true;
        }
        self.meets_lock(call)
    }

    fn interrupts_for_script(&self) -> bool {
        let has_others = self.slots.gate().state_of_all(None) != SlotState::Served;
        let interrupts = self.shards.is_none() && has_others && self.admits_any_slot();
        if interrupts {
            self.interruption.lock().get_or_insert((Outcome::SpansShards, Reach::default()));
        }
        interrupts
    }

    fn denies(&self, args: Args<'_>, is_trial: bool) -> Option<String> {
        let user = self.user.lock();
        // The node that gets a report logs the denial itself.
        let is_reported = report::divert(|_| {});
        let denial = self.server.denies(user.as_ref(), args, is_trial || is_reported)?;
        if !is_trial {
            report::divert(|report| report.note_denied_call(args));
        }
        Some(denial)
    }

    fn may_access(&self, spec: &'static Spec, prefix: &[u8], writes: bool) -> bool {
        self.user
            .lock()
            .as_ref()
            .is_none_or(|user| self.server.may_access(user, spec, prefix, writes))
    }

    fn is_cluster(&self) -> bool {
        self.cluster.are_in_force()
    }

    fn is_single_redis(&self) -> bool {
        self.settings.mode().is_single_redis()
    }

    fn admits_any_slot(&self) -> bool {
        self.cluster().is_some_and(|cluster| cluster.admits_any_slot())
    }

    fn databases(&self) -> u8 {
        self.cluster().map_or(DATABASES_MAX, |cluster| cluster.databases())
    }

    fn answer(&self, args: Args<'_>) -> Option<Reply<'static>> {
        self.server.answer(args)
    }

    fn knows(&self, args: Args<'_>) -> bool {
        self.server.knows(args)
    }

    fn shortage(&self) -> Option<Shortage> {
        self.shards.as_ref().map_or_else(
            || shortage(&self.settings, &self.keyspace),
            |shards| shards.lock().shortage,
        )
    }

    fn room_bytes(&self) -> Option<i64> {
        room_bytes(&self.settings, &self.keyspace).filter(|_| self.shards.is_none())
    }

    fn kept_replies_bytes_max(&self) -> usize {
        usize::try_from(self.settings.once_maxmemory_bytes()).unwrap_or(usize::MAX)
    }

    fn log(&self, level: u8, text: &str) {
        match level {
            0 => tracing::trace!("script: {text}"),
            1 => tracing::debug!("script: {text}"),
            2 => tracing::info!("script: {text}"),
            _ => tracing::warn!("script: {text}"),
        }
    }
}

fn reach_of(call: &Call<'_>) -> Reach {
    let mut reach = Reach::default();
    reach.add_command(call.args);
    reach
}

#[cfg(test)]
struct NoServer;

#[cfg(test)]
impl ScriptServer for NoServer {
    fn is_monitored(&self) -> bool {
        false
    }
    fn monitor(&self, _: u8, _: Args<'_>) {}
    fn denies(&self, _: Option<&ScriptUser>, _: Args<'_>, _: bool) -> Option<String> {
        None
    }
    fn may_access(&self, _: &ScriptUser, _: &'static Spec, _: &[u8], _: bool) -> bool {
        true
    }

    fn answer(&self, _: Args<'_>) -> Option<Reply<'static>> {
        None
    }
    fn knows(&self, _: Args<'_>) -> bool {
        false
    }
    fn publish(&self, _: &Published) {}
}

#[cfg(test)]
impl ClusterRules for NoServer {
    fn are_in_force(&self) -> bool {
        false
    }

    fn needs_all_slots(&self, _: &Call<'_>) -> Result<bool, &'static str> {
        Ok(false)
    }

    fn admits_any_slot(&self) -> bool {
        false
    }

    fn databases(&self) -> u8 {
        1
    }
}

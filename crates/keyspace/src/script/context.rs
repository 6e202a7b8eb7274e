//! What a running script can access: the draft, within its permissions, and the server.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use resp::{Protocol, Reply};

use super::draft::Draft;
use super::flags::ScriptFlags;
use super::lua::FIRST_PROTOCOL;
use crate::command::{Args, Spec};
use crate::keyspace::{Call, DATABASES_MAX};
use crate::shortage::Shortage;

/// What scripts need from the server. The keyspace does not know who owns a slot, and has no
/// clients and no log file.
pub trait ScriptHost: Send + Sync {
    /// The error if the server refuses this command, for example because its keys are on another
    /// shard. Called once before each data command, so the server also reports the command to
    /// MONITOR.
    fn refuses(&self, call: &Call<'_>) -> Option<String>;

    /// Whether the script cannot go on with this command here and now, so that its draft is thrown away.
    fn interrupts(&self, _call: &Call<'_>) -> bool {
        false
    }

    /// The same for a script that this shard lacks, and another one may have.
    fn interrupts_for_script(&self) -> bool {
        false
    }

    /// The ACL error if the script's user may not run this command. A trial (`redis.acl_check_cmd`)
    /// is not recorded as a denial.
    fn denies(&self, _args: Args<'_>, _is_trial: bool) -> Option<String> {
        None
    }

    /// Whether the script's user may use this command on all keys with a prefix: to read them, or also to write them.
    fn may_access(&self, _spec: &'static Spec, _prefix: &[u8], _writes: bool) -> bool {
        true
    }

    /// Takes note of what the Lua states for scripts and for functions use now.
    fn note_memory(&self, _bytes: [usize; 2]) {}

    /// Whether this is a cluster. A script may then access only one slot, unless its flags allow
    /// more.
    fn is_cluster(&self) -> bool;

    /// Whether the cluster answers as a single Redis does, so that it runs scripts with the flag `no-cluster`.
    fn is_single_redis(&self) -> bool {
        false
    }

    /// Called in a cluster when a script accesses a slot other than that of its first declared key. Returns
    /// whether it may do so whatever its flags are.
    fn admits_any_slot(&self) -> bool {
        false
    }

    /// How many of the keyspace's databases scripts may select.
    fn databases(&self) -> u8 {
        DATABASES_MAX
    }

    /// Runs a command that is not about data, such as PING. `None`: there is no such command, or
    /// scripts may not call it.
    fn answer(&self, args: Args<'_>) -> Option<Reply<'static>>;

    /// Whether there is such a command, even if scripts may not call it.
    fn knows(&self, args: Args<'_>) -> bool;

    /// Why commands with DENYOOM are refused, if they are.
    fn shortage(&self) -> Option<Shortage> {
        None
    }

    /// How many bytes the data may grow by; `None`: there is no limit.
    fn room_bytes(&self) -> Option<i64> {
        None
    }

    /// How many bytes the replies that ONCE keeps may take.
    fn kept_replies_bytes_max(&self) -> usize {
        usize::MAX
    }

    /// Writes to the log (`redis.log`). The levels are Redis': from 0, debug, to 3, warning.
    fn log(&self, level: u8, text: &str);
}

/// The script that is running, for SCRIPT KILL and FUNCTION STATS.
#[derive(Clone, Debug)]
pub(crate) struct RunningScript {
    /// The script's digest, or the function's name.
    pub(crate) name: String,
    /// The command that runs it.
    pub(crate) command: Vec<Vec<u8>>,
    /// Whether it is a function, which FUNCTION KILL ends, and not a script.
    pub(crate) is_function: bool,
    pub(crate) since_ms: u64,
    pub(crate) killed: KillFlag,
}

/// Tells a running script to end.
#[derive(Clone, Debug, Default)]
pub struct KillFlag(Arc<AtomicBool>);

impl KillFlag {
    /// Ends the script.
    pub fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    /// Whether the script has to end.
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// The script that is running on a keyspace, if any.
pub(crate) type CurrentScript = Mutex<Option<RunningScript>>;

/// See the module's documentation.
pub(crate) struct EngineContext {
    pub(crate) draft: Draft,
    pub(crate) host: Arc<dyn ScriptHost>,
    /// The script that is running; `None` between scripts.
    pub(crate) script: Option<ScriptRun>,
    /// The functions that the library being loaded has registered; `None` if none is being loaded.
    pub(crate) registering: Option<Vec<RegisteredFunction>>,
    /// Below feature level 4: what to publish once the effects are applied.
    pub(crate) published: Vec<crate::Published>,
    /// Size of `published`.
    pub(crate) published_bytes: usize,
    /// What the earlier scripts on this draft wrote and published, in bytes.
    bytes_before: usize,
    /// The state of `math.random`: 48 bits.
    pub(crate) random: u64,
    killed: KillFlag,
}

/// A function that a library registered.
pub(crate) struct RegisteredFunction {
    pub(crate) name: String,
    pub(crate) function: mlua::Function,
    pub(crate) flags: ScriptFlags,
    pub(crate) description: Option<Vec<u8>>,
}

/// How much one script may write and publish, apart from its last command: all of it has to fit
/// into one log entry.
const WRITTEN_BYTES_MAX: usize = 256 * 1024 * 1024;

/// What the running script may do, and what it has done.
#[derive(Debug)]
pub(crate) struct ScriptRun {
    pub(crate) db: u8,
    pub(crate) protocol: Protocol,
    pub(crate) reads_only: bool,
    /// Memory was full when the script started: commands with DENYOOM fail until its first write.
    pub(crate) shortage: Option<Shortage>,
    pub(crate) wrote: bool,
    /// In a cluster, the slot of its first declared key.
    pub(crate) declared_slot: Option<u16>,
    /// The slot of the first key that it accessed.
    pub(crate) slot: Option<u16>,
    pub(crate) crosses_slots: bool,
}

impl EngineContext {
    pub(crate) fn new(draft: Draft, host: Arc<dyn ScriptHost>) -> EngineContext {
        EngineContext {
            draft,
            host,
            script: None,
            registering: None,
            published: Vec::new(),
            published_bytes: 0,
            bytes_before: 0,
            random: 0,
            killed: KillFlag::default(),
        }
    }

    /// The protocol that the script chose with `redis.setresp`.
    pub(crate) fn protocol(&self) -> Protocol {
        self.script.as_ref().map_or(FIRST_PROTOCOL, |script| script.protocol)
    }

    /// The kill flag of the running script.
    pub(crate) fn killed(&self) -> KillFlag {
        self.killed.clone()
    }

    /// Whether the running script has to end.
    pub(crate) fn is_killed(&self) -> bool {
        self.killed.is_set()
    }

    /// Whether the script has written and published more than it may.
    pub(crate) fn has_written_too_much(&self) -> bool {
        self.bytes() - self.bytes_before > WRITTEN_BYTES_MAX
    }

    fn bytes(&self) -> usize {
        self.draft.effects_bytes() + self.published_bytes
    }

    /// Starts another script: resets the kill flag, and the count of bytes written.
    pub(crate) fn start_script(&mut self) -> KillFlag {
        self.bytes_before = self.bytes();
        self.killed = KillFlag::default();
        self.killed()
    }
}

//! Runs scripts on a draft, with the other commands of their segments.
//!
//! Leaves out threads and scheduling: from [`Engine::begin`] until the effects are applied, the
//! caller must not let anything write to the keyspace but the entries in flight that it names.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use resp::{ArgVec, Reply};
use smallvec::SmallVec;

use super::catalog::Libraries;
use super::context::{EngineContext, RunningScript, ScriptHost, ScriptRun};
use super::draft::Draft;
use super::flags::ScriptFlags;
use super::lua::{FIRST_PROTOCOL, Interpreter, MEMORY_BYTES_MAX};
use crate::access::KeyRef;
use crate::across::{Shards, ShardsState};
use crate::command::{Args, Run};
use crate::entry::{Effects, EntriesInFlight, EntryWriter};
use crate::keyspace::{Call, Clock, Keyspace};
use crate::number::parse_i64;
use crate::prefetch::PREFETCH_KEYS_MAX;
use crate::publish::Published;
use crate::shortage::Shortage;
use crate::slot::slot_of;

/// How many scripts may stay compiled after the catalog dropped them. To find them, all compiled
/// scripts would have to be checked, so the whole Lua state is replaced instead.
const STALE_SCRIPTS_MAX: usize = 1000;
/// The same for their length.
const STALE_BYTES_MAX: usize = 4 << 20;

/// A larger Lua state is not kept while nobody uses it. Each shard and each runner of transactions has two.
const IDLE_BYTES_MAX: usize = 2 << 20;

/// See the module's documentation.
pub struct Engine {
    keyspace: Arc<Keyspace>,
    pub(super) context: Rc<RefCell<EngineContext>>,
    /// One Lua state for scripts and one for functions, as in Redis; created on first use.
    scripts: Option<Interpreter>,
    functions: Option<Interpreter>,
    /// The Redis version that both show to scripts.
    redis_version: &'static str,
    /// The libraries that `functions` belongs to. Each is compiled when it is first called.
    libraries: Arc<Libraries>,
    /// The database of the command that runs.
    db: u8,
    /// 1 while a client's command runs, and more for a command within it.
    depth: u8,
}

/// The script or function to run, and what it may do.
pub(super) struct Invocation<'a> {
    /// The script's SHA-1 digest, or the function's name.
    pub(super) name: &'a str,
    pub(super) flags: ScriptFlags,
    /// Called by a read-only command (EVAL_RO, FCALL_RO).
    pub(super) reads_only: bool,
    pub(super) is_function: bool,
}

impl Engine {
    /// An engine whose scripts read and write `keyspace`.
    pub fn new(keyspace: Arc<Keyspace>, host: Arc<dyn ScriptHost>) -> Engine {
        let draft = Draft::new(keyspace.clone());
        let context = Rc::new(RefCell::new(EngineContext::new(draft, host)));
        Engine {
            redis_version: keyspace.redis_version(),
            keyspace,
            context,
            scripts: None,
            functions: None,
            libraries: Arc::default(),
            db: 0,
            depth: 0,
        }
    }

    /// An engine whose commands run on `shards`. `empty` stays so; its scripts can be killed there.
    pub fn across(
        empty: Arc<Keyspace>,
        host: Arc<dyn ScriptHost>,
        shards: Box<dyn Shards>,
    ) -> Engine {
        let engine = Engine::new(empty, host);
        engine.context.borrow_mut().draft.run_on(shards);
        engine
    }

    /// Starts a batch of such an engine, with the feature level and the limits of `like`.
    pub fn begin_across(&mut self, clock: Clock, like: &Keyspace) {
        self.keyspace.set_level(like.level());
        self.keyspace.set_limits(like.limits());
        self.keyspace.set_own_memory(like.own_spare_bytes(), false);
        self.begin(clock);
    }

    /// Lets its next commands send and copy this many bytes together.
    pub fn limit_bytes(&self, bytes_max: usize) {
        self.context.borrow_mut().draft.limit_bytes(bytes_max);
    }

    /// Ends those commands, which were interrupted unless `is_whole`. Returns whether the shards have all their
    /// changes.
    pub fn end_request(&self, is_whole: bool) -> bool {
        self.context.borrow_mut().draft.end_request(is_whole)
    }

    /// Whether they have tried to exceed that.
    pub fn is_too_large(&self) -> bool {
        self.context.borrow().draft.is_too_large()
    }

    /// Whether they were interrupted because they would have added data.
    pub fn lacks_room(&self) -> bool {
        self.context.borrow().draft.lacks_room()
    }

    /// What a draft of local data was interrupted for in that way.
    pub fn met_shortage(&self) -> Option<Shortage> {
        self.context.borrow().draft.shortage()
    }

    /// Starts a draft of the keyspace's current state, with the time and the seed of `clock`.
    pub fn begin(&mut self, clock: Clock) {
        self.begin_after(clock, &EntriesInFlight::default());
    }

    /// The same for the state after entries that may not be applied yet.
    pub fn begin_after(&mut self, clock: Clock, in_flight: &EntriesInFlight) {
        let redis_version = self.keyspace.redis_version();
        if redis_version != self.redis_version {
            (self.redis_version, self.scripts, self.functions) = (redis_version, None, None);
        }
        let mut context = self.context.borrow_mut();
        let room_bytes = context.host.room_bytes();
        context.draft.begin(clock, room_bytes, in_flight);
        let bytes_max = self.keyspace.draft_bytes_max();
        (context.draft.read_bytes_max, context.draft.effects_bytes_max) = (bytes_max, bytes_max);
        context.published.clear();
        context.published_bytes = 0;
        // Any seed will do: scripts that need a certain one call `math.randomseed`.
        context.random ^= clock.seed & 0xFFFF_FFFF_FFFF;
    }

    /// Runs one command, which may run a script, on the draft. The caller has checked its arity.
    /// Returns `false` if the script was killed or [`Engine::must_wait`]: the whole draft must then be thrown away.
    #[must_use]
    pub fn call(&mut self, call: &Call<'_>, reply: &mut dyn FnMut(Reply<'_>)) -> bool {
        let Run::Draft(run) = call.command.run else {
            self.context.borrow_mut().draft.call(call, reply);
            return !self.must_wait();
        };
        self.db = call.db;
        // The kill flag may still be set from an earlier script.
        self.context.borrow_mut().start_script();
        if !self.has_catalog_for(call) {
            return false;
        }
        self.depth += 1;
        reply(run(self, call.args));
        self.depth -= 1;
        !self.context.borrow().is_killed() && !self.must_wait()
    }

    /// Whether the draft has the script or function of a call, or no shard has.
    fn has_catalog_for(&self, call: &Call<'_>) -> bool {
        let EngineContext { draft, host, .. } = &mut *self.context.borrow_mut();
        draft.fetch_catalog(call);
        if host.is_cluster() && draft.lacks_script(call) && host.interrupts_for_script() {
            draft.interrupt();
        }
        !draft.must_wait()
    }

    fn shards_state(&self) -> Option<ShardsState> {
        self.context.borrow().draft.shards_state()
    }

    /// Whether the draft is useless, since a command has to wait until the entries in flight are applied.
    pub fn must_wait(&self) -> bool {
        self.context.borrow().draft.must_wait()
    }

    /// Prefetches the keys that the first few requests declare.
    pub fn prefetch<'r>(&self, requests: impl Iterator<Item = &'r EntryWriter>) {
        let mut keys: SmallVec<[KeyRef<'_>; PREFETCH_KEYS_MAX]> = SmallVec::new();
        let mut args = ArgVec::new();
        for records in requests.take(PREFETCH_KEYS_MAX / 2) {
            // The first key of EVAL and FCALL.
            if let Some(db) = records.reader().next_command(&mut args)
                && let Some(key) = args.get(3).filter(|_| self.keyspace.should_prefetch(db))
            {
                keys.push(KeyRef { db, key });
            }
        }
        self.keyspace.prefetch(&keys);
        self.context.borrow().draft.overlay().prefetch(&keys);
    }

    /// Whether these records would have to wait, as far as the keys that they name tell.
    pub fn would_wait(&self, records: &EntryWriter) -> bool {
        let draft = &self.context.borrow().draft;
        let mut waits = draft.must_wait();
        if draft.is_ahead() {
            records.reader().each_key(&mut |db, key| waits |= draft.is_unknown(db, key));
        }
        waits
    }

    /// Whether the draft changed one of these keys, or one of them has expired.
    pub fn changed_any(&self, watched: &[(u8, &[u8])]) -> bool {
        self.context.borrow().draft.changed_any(watched)
    }

    /// Memory of the Lua states for scripts and for functions.
    pub fn memory_bytes(&self) -> [usize; 2] {
        let bytes =
            |state: &Option<Interpreter>| state.as_ref().map_or(0, Interpreter::memory_bytes);
        [bytes(&self.scripts), bytes(&self.functions)]
    }

    /// Drops large Lua states. Scripts and libraries are compiled again when they are called.
    pub fn rest(&mut self) {
        for state in [&mut self.scripts, &mut self.functions] {
            state.take_if(|state| state.memory_bytes() > IDLE_BYTES_MAX);
        }
        self.context.borrow().host.note_memory(self.memory_bytes());
    }

    /// The time of the commands on the draft.
    pub(crate) fn now_ms(&self) -> u64 {
        self.context.borrow().draft.now_ms()
    }

    /// The database of the command that runs.
    pub(crate) fn db(&self) -> u8 {
        self.db
    }

    /// A reply that ONCE kept, in the keyspace or on this draft.
    pub(crate) fn kept_reply(&self, name: &[u8]) -> Option<Vec<u8>> {
        self.context.borrow_mut().draft.kept_reply(name)
    }

    /// Whether ONCE may keep another reply.
    pub(crate) fn may_keep_reply(&self) -> bool {
        let context = self.context.borrow();
        let has_room =
            || context.draft.kept_replies_bytes() < context.host.kept_replies_bytes_max();
        self.shards_state().map_or_else(has_room, |shards| !shards.keeps_no_replies)
    }

    /// Why commands that take memory are refused, if they are.
    pub(crate) fn shortage(&self) -> Option<Shortage> {
        self.context.borrow().host.shortage()
    }

    /// See [`Keyspace::tokens_lost_ms`].
    pub(crate) fn tokens_lost_ms(&self) -> u64 {
        self.shards_state()
            .map_or_else(|| self.keyspace.tokens_lost_ms(), |shards| shards.tokens_lost_ms)
    }

    /// Keeps a reply for ONCE, as one of the effects.
    pub(crate) fn keep_reply(&self, name: Vec<u8>, reply: Vec<u8>, expires_at_ms: u64) {
        self.context.borrow_mut().draft.keep_reply(name, reply, expires_at_ms);
    }

    /// Size of the effects since [`Engine::begin`].
    pub fn effects_bytes(&self) -> usize {
        self.context.borrow().draft.effects_bytes()
    }

    /// Ends the draft. Returns all effects since [`Engine::begin`], and the messages that are not among them
    /// because of the feature level.
    pub fn finish(&mut self) -> (Effects, Vec<Published>) {
        let mut context = self.context.borrow_mut();
        (context.draft.finish(), std::mem::take(&mut context.published))
    }

    /// Runs a command of the group Search.
    pub(crate) fn search(&self, args: Args<'_>) -> Reply<'static> {
        let EngineContext { draft, host, .. } = &mut *self.context.borrow_mut();
        // The caller of a script or of ONCE needs the result at once.
        crate::indexes::run_on_draft(draft, &**host, (self.db, self.depth == 1), args)
    }

    /// Runs an internal command on the draft, which makes it one of the effects.
    pub(super) fn record(&self, args: Args<'_>) {
        self.context.borrow_mut().draft.record(args);
    }

    /// The Lua state for scripts. Replaced by an empty one if too many scripts or too much data
    /// piled up.
    pub(super) fn script_interpreter(&mut self) -> &Interpreter {
        let known = self.context.borrow().draft.overlay().catalog();
        let holds_too_much = |state: &Interpreter| {
            state.len() > 2 * known.scripts() + STALE_SCRIPTS_MAX
                || state.source_bytes() > known.scripts_bytes() + STALE_BYTES_MAX
                || state.is_full()
        };
        if self.scripts.as_ref().is_some_and(holds_too_much) {
            self.scripts = None;
        }
        self.scripts.get_or_insert_with(|| Interpreter::new(&self.context))
    }

    /// The Lua state for functions. Replaced by an empty one if the libraries changed, or if it is
    /// full.
    pub(super) fn function_interpreter(&mut self) -> &Interpreter {
        let libraries = self.context.borrow().draft.overlay().catalog().libraries().clone();
        let same = Arc::ptr_eq(&libraries, &self.libraries) || libraries == self.libraries;
        // The libraries' own data is dropped, too. Each library is loaded again when it is called.
        if !same || self.functions.as_ref().is_some_and(Interpreter::is_full) {
            self.functions = None;
        }
        self.libraries = libraries;
        self.functions.get_or_insert_with(|| Interpreter::new(&self.context))
    }

    /// Notes that the compiled functions are those of the libraries that were just changed.
    pub(super) fn mark_functions_current(&mut self) {
        self.libraries = self.context.borrow().draft.overlay().catalog().libraries().clone();
    }

    /// Drops a Lua state with everything that is compiled in it.
    pub(super) fn drop_interpreter(&mut self, functions: bool) {
        match functions {
            true => self.functions = None,
            false => self.scripts = None,
        }
    }

    /// Runs a compiled script. `args[2]` is the number of keys; keys and arguments follow it.
    pub(super) fn run(
        &mut self,
        invocation: &Invocation<'_>,
        args: Args<'_>,
        keys: usize,
    ) -> Reply<'static> {
        if let Some(refusal) = self.refusal(invocation) {
            return Reply::Error(refusal.into());
        }
        let (keys, rest) = args[3..].split_at(keys);
        self.enter(invocation, args, keys);
        // Not by `script_interpreter()`: it could return a new state, where the script is not
        // compiled.
        let interpreter = if invocation.is_function { &self.functions } else { &self.scripts };
        let interpreter = interpreter.as_ref().expect("the script is compiled there");
        let promise = self.keyspace.promise_to_script(MEMORY_BYTES_MAX);
        interpreter.allow_growth(promise.bytes);
        let ran = interpreter.run(invocation.name, keys, rest, !invocation.is_function);
        self.leave();
        ran.unwrap_or_else(|failed| failed.reply(invocation.name))
    }

    /// The error if the script's flags do not allow it to run here.
    fn refusal(&self, invocation: &Invocation<'_>) -> Option<&'static str> {
        if invocation.flags.has(ScriptFlags::EVAL_COMPAT) {
            return None;
        }
        let context = self.context.borrow();
        let writes = !invocation.flags.has(ScriptFlags::NO_WRITES);
        let is_cluster = context.host.is_cluster() && !context.host.is_single_redis();
        if invocation.flags.has(ScriptFlags::NO_CLUSTER) && is_cluster {
            return Some("ERR Can not run script on cluster, 'no-cluster' flag is set.");
        }
        if writes && invocation.reads_only {
            return Some("ERR Can not execute a script with write flag using *_ro command.");
        }
        let takes_memory = writes && !invocation.flags.has(ScriptFlags::ALLOW_OOM);
        Some(match context.host.shortage().filter(|_| takes_memory)? {
            Shortage::Memory => {
                "OOM allow-oom flag is not set on the script, can not run it when used memory > 'maxmemory'"
            }
            strict => strict.text(),
        })
    }

    fn enter(&mut self, invocation: &Invocation<'_>, args: Args<'_>, keys: Args<'_>) {
        let mut context = self.context.borrow_mut();
        let eval_compat = invocation.flags.has(ScriptFlags::EVAL_COMPAT);
        let may_fill = !eval_compat && invocation.flags.has(ScriptFlags::ALLOW_OOM);
        let shortage = context.host.shortage().filter(|shortage| !may_fill || shortage.is_strict());
        let first_key = keys.first().filter(|_| context.host.is_cluster());
        context.script = Some(ScriptRun {
            db: self.db,
            protocol: FIRST_PROTOCOL,
            reads_only: invocation.reads_only || invocation.flags.has(ScriptFlags::NO_WRITES),
            shortage,
            wrote: false,
            declared_slot: first_key.map(|key| slot_of(key)),
            slot: None,
            crosses_slots: eval_compat || invocation.flags.has(ScriptFlags::ALLOW_CROSS_SLOT),
        });
        let killed = context.start_script();
        *self.keyspace.running().lock() = Some(RunningScript {
            name: invocation.name.to_owned(),
            command: args.iter().map(|arg| arg.to_vec()).collect(),
            is_function: invocation.is_function,
            since_ms: context.draft.now_ms(),
            killed,
        });
    }

    fn leave(&mut self) {
        *self.keyspace.running().lock() = None;
        self.context.borrow_mut().script = None;
    }
}

/// The number of keys in a call of EVAL or FCALL; may be 0.
pub(super) fn key_count(
    args: Args<'_>,
    not_a_number: &'static str,
) -> Result<usize, Reply<'static>> {
    let count = parse_i64(args[2]).ok_or(Reply::error(not_a_number))?;
    match usize::try_from(count) {
        Ok(count) if count <= args.len() - 3 => Ok(count),
        Ok(_) => Err(Reply::error("ERR Number of keys can't be greater than number of args")),
        Err(_) => Err(Reply::error("ERR Number of keys can't be negative")),
    }
}

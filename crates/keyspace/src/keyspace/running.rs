//! Runs commands: locks their slots, gives each its budget, and calls its handler.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};

use resp::Reply;

use super::{Call, Clock, Keyspace, Observer, Writer};
use crate::access::{Txn, View};
use crate::argument::SYNTAX;
use crate::budget::OUT_OF_MEMORY;
use crate::command::{Flags, Run};
use crate::events::{self, Class, Classes};
use crate::hashing::next_random;
use crate::locks::Locks;
use crate::once::KEPT_REPLIES;
use crate::replay;
use crate::room::{Lack, Room, Taken};

const HAS_RANDOM_STATE: &str = "a write always has a random state";

/// The reply of a container without a known subcommand. Clients never see it, since the server
/// answers first, with a better text.
const NO_SUBCOMMAND: Reply<'static> = Reply::error("ERR unknown subcommand");

impl Keyspace {
    /// Runs reads atomically: locks all their slots, in order, before the first runs, and calls
    /// `reply` once per call before the locks are released. Hides keys that have expired by
    /// `now_ms` or by the last entry's time.
    ///
    /// Returns whether the replies are final. If not, a key was hidden that has expired by `now_ms`
    /// but not yet by the last entry's time: the next leader, or this one after its clock jumped
    /// back, could return it again. A caller that must not contradict itself retries after another
    /// entry.
    pub fn read(&self, calls: &[Call<'_>], now_ms: u64, reply: &mut dyn FnMut(Reply<'_>)) -> bool {
        self.long_work.run(self.bytes_of_long(calls), || {
            let locks = Locks::take(self, calls);
            let mut view = View::new(self, locks, now_ms.max(self.last_now_ms()), None);
            self.run_reads(&mut view, calls, reply).expect("without a room it lacks nothing")
        })
    }

    /// The same at exactly this time and within so many bytes, for a draft whose keys no entry has changed since then.
    pub(crate) fn read_at(
        &self,
        calls: &[Call<'_>],
        (now_ms, bytes): (u64, usize),
        on_clones: bool,
        reply: &mut dyn FnMut(Reply<'_>),
    ) -> Result<bool, Lack> {
        let room = Room::of(bytes);
        self.long_work.run(self.bytes_of_long(calls), || {
            let mut view = View::new(self, Locks::take(self, calls), now_ms, None);
            view.keep_within(Taken::without_sharing(&room));
            match on_clones {
                true => self.read_clones(view, calls, reply),
                false => self.run_reads(&mut view, calls, reply),
            }
        })
    }

    /// Lets the next writes run at this time, though the log's may be later: they have run on a draft then, and their
    /// keys were locked since. `None`: at their entry's time again.
    pub fn fix_write_time(&self, now_ms: Option<u64>) {
        self.writer().fixed_now_ms = now_ms;
    }

    /// Returns whether the replies are final.
    #[inline]
    pub(crate) fn run_reads(
        &self,
        view: &mut View<'_>,
        calls: &[Call<'_>],
        reply: &mut dyn FnMut(Reply<'_>),
    ) -> Result<bool, Lack> {
        for call in calls {
            if view.taken.room.is_some_and(Room::has_no_reader) {
                return Err(Lack::Time(0));
            }
            view.begin_read(call.db);
            let answer = match call.command.run.attempt() {
                Run::Read(run) if view.has_room_for(call) => run(view, call.args),
                Run::Read(_) => Reply::Null,
                Run::Write(_) => panic!("{} was called as a read", call.command.spec.name),
                Run::Container(_) | Run::Block(_) | Run::Draft(_) => NO_SUBCOMMAND,
            };
            if let Some(lack) = view.taken.lack().or(view.budget().lack()) {
                if matches!(lack, Lack::Reply(_))
                    && !call.command.spec.flags.has(Flags::KEYLESS_DATA)
                {
                    crate::take_back_hit();
                }
                return Err(lack);
            }
            // A malformed call did not look up any key.
            if self.enabled_events.classes().has(Class::Miss) && !matches!(answer, Reply::Error(_))
            {
                events::notify_misses(view, call);
            }
            reply(answer);
        }
        Ok(view.is_settled())
    }

    /// Runs a read of one call, without updating the access data of its keys (CLIENT NO-TOUCH).
    pub fn without_touching<R>(
        &self,
        call: &Call<'_>,
        (now_ms, room): (u64, &Room),
        read: impl FnOnce() -> Result<R, Lack>,
    ) -> Result<R, Lack> {
        let calls = std::slice::from_ref(call);
        let mut before = BTreeMap::new();
        let look = |locks, use_of: &mut dyn FnMut(usize, &AtomicU32)| {
            let mut view = View::new(self, locks, now_ms, None);
            view.enter(call.db);
            // With malformed key arguments there are no keys, and the reply is an error.
            let _ = call.command.spec.key_indexes(call.args, &mut |index| {
                if let Some(found) = view.peek(call.args[index]) {
                    use_of(index, found.access());
                }
            });
        };
        look(Locks::take_within(self, calls, room)?, &mut |index, access| {
            before.insert(index, access.load(Ordering::Relaxed));
        });
        let result = read();
        if !matches!(result, Err(Lack::Lock)) {
            look(Locks::take(self, calls), &mut |index, access| {
                if let Some(before) = before.get(&index) {
                    access.store(*before, Ordering::Relaxed);
                }
            });
        }
        result
    }

    /// Runs commands, which may include reads, as one atomic write. Call it in log order; one write
    /// runs at a time.
    pub fn write(
        &self,
        calls: &[Call<'_>],
        clock: Clock,
        observer: &mut dyn Observer,
        reply: &mut dyn FnMut(Reply<'_>),
    ) {
        let mut writer = self.writer();
        writer.enter(clock);
        self.long_work.run(self.bytes_of_long(calls), || {
            self.run(&mut writer, calls, clock, observer, reply, &mut |_, _| {});
        });
    }

    /// [`Keyspace::write`] for a caller that runs each of the calls itself, by [`Keyspace::run_call`].
    pub(crate) fn write_in_steps(
        &self,
        calls: &[Call<'_>],
        clock: Clock,
        observer: &mut dyn Observer,
        run: impl FnOnce(&mut Txn<'_>),
    ) {
        let mut writer = self.writer();
        writer.enter(clock);
        self.long_work.run(self.bytes_of_long(calls), || {
            self.transact(&mut writer, calls, clock, observer, run);
        });
    }

    /// [`Keyspace::write`] that also appends to `record` what [`Keyspace::replay`] needs to repeat
    /// the write in another keyspace that holds the same keys.
    pub fn write_recorded(
        &self,
        calls: &[Call<'_>],
        clock: Clock,
        observer: &mut dyn Observer,
        reply: &mut dyn FnMut(Reply<'_>),
        record: &mut Vec<u8>,
    ) {
        let mut writer = self.writer();
        writer.enter(clock);
        let now_ms = writer.fixed_now_ms.unwrap_or(clock.now_ms.max(self.last_now_ms()));
        self.long_work.run(self.bytes_of_long(calls), || {
            self.run(&mut writer, calls, clock, observer, reply, &mut |call, random| {
                replay::put(record, call, now_ms, random);
            });
        });
    }

    /// Runs commands as one write that continues the writer's random sequence. Calls `has_run`
    /// after each command with the state of that sequence before it, unless the command was refused for its costs.
    #[inline]
    pub(crate) fn run(
        &self,
        writer: &mut Writer,
        calls: &[Call<'_>],
        clock: Clock,
        observer: &mut dyn Observer,
        reply: &mut dyn FnMut(Reply<'_>),
        has_run: &mut impl FnMut(&Call<'_>, u64),
    ) {
        self.transact(writer, calls, clock, observer, |txn| {
            for call in calls {
                self.run_call(txn, call, calls.len() > 1, reply, has_run);
            }
        });
    }

    /// Begins a write, and passes it to `run` with the slots of these calls locked.
    #[inline]
    fn transact(
        &self,
        writer: &mut Writer,
        calls: &[Call<'_>],
        clock: Clock,
        observer: &mut dyn Observer,
        run: impl FnOnce(&mut Txn<'_>),
    ) {
        let now_ms = clock.now_ms.max(self.last_now_ms());
        self.last_now_ms.store(now_ms, Ordering::Relaxed);
        if self.hash_seed() == 0 {
            // Made odd, since 0 means that there is no seed yet.
            self.set_hash_seed(writer, next_random(&mut { clock.seed }) | 1);
        }
        let locks = Locks::take(self, calls);
        let view =
            View::new(self, locks, writer.fixed_now_ms.unwrap_or(now_ms), Some(writer.random));
        let mut txn = Txn::new(view, writer, observer);
        run(&mut txn);
        let random = txn.random_state().expect(HAS_RANDOM_STATE);
        drop(txn);
        writer.random = random;
        self.last_growth.store(writer.growth, Ordering::Relaxed);
    }

    /// Runs one command of a write.
    #[inline]
    pub(crate) fn run_call(
        &self,
        txn: &mut Txn<'_>,
        call: &Call<'_>,
        is_in_transaction: bool,
        reply: &mut dyn FnMut(Reply<'_>),
        has_run: &mut impl FnMut(&Call<'_>, u64),
    ) {
        txn.enter(call.db);
        if call.command.spec.is_too_new(call.args, self.level()) {
            // What versions that do not know an option answer.
            reply(SYNTAX);
            return;
        }
        let random = txn.random_state().expect(HAS_RANDOM_STATE);
        if !txn.begin_command(&call.command.spec, is_in_transaction) {
            reply(OUT_OF_MEMORY);
            return;
        }
        match call.command.run.attempt() {
            Run::Write(run)
                if self.enabled_events.classes() != Classes::default()
                    && call.db != KEPT_REPLIES =>
            {
                reply(events::run_and_notify(txn, call, run));
            }
            Run::Write(run) => reply(run(txn, call.args)),
            Run::Read(run) => reply(run(txn, call.args)),
            Run::Container(_) | Run::Block(_) | Run::Draft(_) => reply(NO_SUBCOMMAND),
        }
        if txn.end_command() {
            has_run(call, random);
        }
    }
}

//! Runs commands on data: answers a read from this replica if it may, and adds everything else to the pending segment.

use keyspace::command::Group;
use keyspace::{Args, Call, Command, Run};
use routing::multi_shard;
use shard::{Admission, Blocking, LocalAnswer, LocalRead, RunAs};

use super::{Action, Dispatch, Reads};

impl Dispatch {
    pub(super) fn run_data(
        &mut self,
        command: &'static Command,
        shard: u32,
        args: Args<'_>,
    ) -> Action {
        let is_first = self.segment.request.is_empty();
        if !is_first && self.needs_other_segment(shard) {
            return Action::Flush;
        }
        let (db, silent) = (self.session.db, self.silent());
        if let Run::Block(block) = command.run
            && let Some(timeout_ms) = (block.timeout_ms)(args)
        {
            if !is_first {
                return Action::Flush;
            } else if let Err(refused) = self.admit_awaited(&command.spec, args) {
                return refused;
            }
            self.open_segment(shard);
            let blocking = Blocking::new(self.node.shard.ticket(None), block, timeout_ms);
            self.segment.request.block(db, args, silent, blocking);
            return Action::Block;
        }
        let run = command.run.attempt();
        if matches!(run, Run::Read(_)) && is_first && self.may_read_here(shard) {
            match self.read_here(command, args) {
                LocalAnswer::Done => return Action::Done,
                LocalAnswer::Long => return self.read_here_later(command, shard, args),
                LocalAnswer::NotHere => {}
            }
        }
        self.open_segment(shard);
        self.segment_keys += self.keys;
        let request = &mut self.segment.request;
        match run {
            Run::Read(_) => request.read(db, args, silent),
            Run::Write(_) => request.write_known(db, args, silent, command.spec.is_measured(args)),
            Run::Draft(_) => request.script(db, args, silent, RunAs(self.session.script_user())),
            Run::Container(_) | Run::Block(_) => {
                unreachable!("containers are refused, and `attempt` returns no blocking command")
            }
        }
        Action::Done
    }

    /// Answers a read from this replica, if that is possible at once.
    #[inline]
    fn read_here(&mut self, command: &'static Command, args: Args<'_>) -> LocalAnswer {
        let read = LocalRead {
            call: Call { command, args, db: self.session.db },
            now_ms: self.shard_ms,
            protocol: self.session.protocol,
            is_untouched: self.has_hooks && self.reads_untouched(command),
            needs_all_slots: self.needs_all_slots,
        };
        let before = self.out.len();
        let answer =
            self.node.shard.read_now(&read, &mut self.admission, &mut self.out, &mut self.meter);
        if answer == LocalAnswer::NotHere {
            // The slot's owner has to be checked again.
            self.owned = false;
            self.invalidate_after_read(command, args);
        } else if self.silent() {
            self.out.truncate(before);
        }
        answer
    }

    /// Makes a request of a read that has to wait for a thread or for memory.
    #[cold]
    fn read_here_later(&mut self, command: &'static Command, shard: u32, args: Args<'_>) -> Action {
        if self.session.tracks.is_some() {
            // They are invalidated if another replica has to answer after all.
            let mut add =
                |index: usize| self.pending_invalidations.add(args[index], Some(u64::MAX));
            let _ = command.spec.key_indexes(args, &mut add);
        }
        self.open_segment(shard);
        let (is_untouched, silent) =
            (self.has_hooks && self.reads_untouched(command), self.silent());
        let request = &mut self.segment.request;
        (request.is_local, request.is_untouched) = (true, is_untouched);
        request.read(self.session.db, args, silent);
        Action::Finish
    }

    /// Runs a command on several shards. Everything before it is executed first.
    pub(super) fn run_on_several_shards(
        &mut self,
        command: &'static Command,
        args: Args<'_>,
    ) -> Action {
        if !self.segment.request.is_empty() {
            return Action::Flush;
        }
        if command.spec.group == Group::Search {
            return self.run_search(command, args);
        }
        // This node is not notified of changes of other shards' keys.
        self.invalidate_after_read(command, args);
        let (db, user) = (self.session.db, self.session.script_user());
        Action::Gather(multi_shard::run(&self.node.router, db, user, command, args))
    }

    /// Starts a segment for `shard`, unless one is pending.
    pub(super) fn open_segment(&mut self, shard: u32) {
        if self.segment.request.is_empty() {
            self.shard = shard;
            self.segment.request.protocol = self.session.protocol;
            self.segment.request.client = self.session.client.id;
            self.segment.request.admission = self.admission;
        } else if self.shard != shard {
            // The router finds the shards.
            self.shard = self.node.router.any_slots().shard().unwrap_or(self.node.shard.id());
            self.segment.request.needs_all_slots = true;
            self.segment.request.admission = Admission::NONE;
        }
        self.segment.request.needs_all_slots |= self.needs_all_slots;
        if !self.owned {
            self.segment.request.admission = Admission::NONE;
        }
    }

    /// Whether reads can be answered from this node's own keyspace: as the leader or, after
    /// READONLY, as a replica that lags no more than it may. Not while the leader watches keys for this
    /// client: the watch does not report earlier changes that this replica has yet to apply.
    pub(super) fn may_read_here(&self, shard: u32) -> bool {
        let may_lag = || {
            self.session.readonly
                && self.session.watches.is_empty()
                && self.node.shard.allows_replica_reads()
        };
        shard == self.node.shard.id() && self.owned && (self.reads == Reads::Here || may_lag())
    }
}

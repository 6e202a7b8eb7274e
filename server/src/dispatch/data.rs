//! Runs commands on data: answers a read from this replica if it may, and adds everything else to the pending segment.

use keyspace::command::Group;
use keyspace::{Args, Call, Command, Run};
use routing::multi_shard;
use shard::{Admission, Blocking, LocalRead, RunAs};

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
            }
            self.open_segment(shard);
            let blocking = Blocking::new(self.node.shard.ticket(None), block, timeout_ms);
            self.segment.request.block(db, args, silent, blocking);
            return Action::Block;
        }
        let run = command.run.attempt();
        if matches!(run, Run::Read(_))
            && is_first
            && self.may_read_here(shard)
            && self.read_here(command, args)
        {
            return Action::Done;
        }
        self.open_segment(shard);
        let request = &mut self.segment.request;
        match run {
            Run::Read(_) => request.read(db, args, silent),
            Run::Write(_) => request.write(db, args, silent),
            Run::Draft(_) => request.script(db, args, silent, RunAs(self.session.script_user())),
            Run::Container(_) | Run::Block(_) => {
                unreachable!("containers are refused, and `attempt` returns no blocking command")
            }
        }
        Action::Done
    }

    /// Answers a read from this replica; `false`: it needs the leader after all.
    #[inline]
    fn read_here(&mut self, command: &'static Command, args: Args<'_>) -> bool {
        let read = LocalRead {
            call: Call { command, args, db: self.session.db },
            now_ms: self.shard_ms,
            protocol: self.session.protocol,
            is_untouched: self.has_hooks && self.reads_untouched(command),
            needs_all_slots: self.needs_all_slots,
        };
        let before = self.out.len();
        if !self.node.shard.read_now(&read, &mut self.admission, &mut self.out, &mut self.meter) {
            // The slot's owner has to be checked again.
            self.owned = false;
            self.invalidate_after_read(command, args);
            return false;
        }
        if self.silent() {
            self.out.truncate(before);
        }
        true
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
        Action::Reply(multi_shard::run(&self.node.router, db, user, command, args))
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

//! MULTI, DISCARD, WATCH and EXEC.

use std::collections::BTreeMap;

use keyspace::command::Flags;
use keyspace::slot::slot_of;
use keyspace::{Args, Published};
use resp::Reply;
use shard::{RunAs, Watch, WatchedKey};

use super::target::{CROSSSLOT, Target};
use super::{Action, Dispatch, Exec};
use crate::authorize;
use crate::commands::{Row, Transaction};
use crate::pubsub::Kind;
use crate::session::{Multi, Queued, QueuedRun};

const QUEUED: Reply<'static> = Reply::Status(std::borrow::Cow::Borrowed("QUEUED"));

impl Dispatch {
    /// Queues a command for EXEC.
    pub(super) fn queue(&mut self, row: Row, target: Target, args: Args<'_>) -> Action {
        let run = match row {
            Row::Data(command) if !command.spec.flags.has(Flags::NO_MULTI) => {
                QueuedRun::Data(command)
            }
            Row::Server(command) if command.may_queue() => QueuedRun::Server(&command.spec),
            Row::Data(_) | Row::Server(_) => {
                return self.refuse(Reply::error("ERR Command not allowed inside a transaction"));
            }
        };
        if run.searches() && !self.segment.request.is_empty() {
            return Action::Flush;
        }
        let (db, argument_bytes) = (self.session.db, self.argument_bytes(row, target, args));
        let multi = self.session.multi.as_mut().expect("the caller checked");
        multi.argument_bytes += argument_bytes;
        multi.keys += self.keys;
        if !multi.push(run, db, args, self.node.router.databases()) {
            return self.refuse(Reply::error("ERR the transaction is too large"));
        }
        let queued = i32::try_from(multi.queued.len()).unwrap_or(i32::MAX);
        self.session.client.note_queued(queued);
        if run.searches() { self.reply_once_built(args, QUEUED) } else { self.reply(&QUEUED) }
    }

    /// Runs MULTI, DISCARD, WATCH or EXEC.
    pub(super) fn run_transaction(
        &mut self,
        which: Transaction,
        shard: u32,
        args: Args<'_>,
    ) -> Action {
        match which {
            Transaction::Multi if self.session.multi.is_some() => {
                self.reply(&Reply::error("ERR MULTI calls can not be nested"))
            }
            Transaction::Multi => {
                self.session.multi = Some(Multi::default());
                self.session.client.note_queued(0);
                self.reply(&Reply::OK)
            }
            Transaction::Discard if self.session.multi.is_none() => {
                self.reply(&Reply::error("ERR DISCARD without MULTI"))
            }
            Transaction::Discard => {
                self.leave_multi();
                self.unwatch();
                self.reply(&Reply::OK)
            }
            Transaction::Watch if self.session.multi.is_some() => {
                self.reply(&Reply::error("ERR WATCH inside MULTI is not allowed"))
            }
            // The client's own earlier writes must be applied first, or they would break the watch.
            Transaction::Watch if !self.segment.request.is_empty() => Action::Flush,
            Transaction::Watch => self.watch(shard, args),
            Transaction::Exec => self.exec(),
        }
    }

    fn watch(&mut self, shard: u32, args: Args<'_>) -> Action {
        let router = &self.node.router;
        let has_any_slots = router.mode().is_clustered() && router.mode().forwards();
        if let Some(watch) =
            self.session.watches.iter().find(|watch| watch.shard != shard && !has_any_slots)
        {
            if !router.has_watch_moved(watch, shard) {
                return self.reply(&Reply::error(CROSSSLOT));
            }
            // EXEC will abort, so these keys need no watch.
            watch.flag.set();
            return self.reply(&Reply::OK);
        }
        let mut by_shard: BTreeMap<u32, Vec<WatchedKey>> = BTreeMap::new();
        for key in &args[1..] {
            let shard = if has_any_slots { router.owner(slot_of(key)) } else { shard };
            by_shard.entry(shard).or_default().push((self.session.db, key.to_vec()));
        }
        Action::Watch(by_shard)
    }

    fn exec(&mut self) -> Action {
        let multi = self.session.multi.as_ref().filter(|multi| !multi.refused);
        if let Some(bytes @ 1..) = multi.map(|multi| multi.argument_bytes)
            && let Some(action) = self.admit_arguments(bytes)
        {
            return action;
        }
        authorize::recheck(&self.node, &mut self.session);
        let Some(multi) = &self.session.multi else {
            return self.reply(&Reply::error("ERR EXEC without MULTI"));
        };
        // The messages of a transaction that writes are part of its entry.
        let logs_messages = multi.queued.iter().any(Queued::writes)
            && self.node.shard.keyspace().level() >= base::level::INCARNATIONS;
        let is_logged =
            |queued: &&Queued| queued.is_data() || (logs_messages && queued.publishes());
        let data = multi.queued.iter().filter(is_logged).count();
        let merged = data < multi.queued.len() || multi.queued.iter().any(Queued::searches);
        if !self.segment.request.is_empty() && (merged || !self.session.watches.is_empty()) {
            return Action::Flush;
        }
        let shard = match self.transaction_target() {
            Ok(shard) => shard,
            Err(moved) => {
                // Slots moved after the commands were queued. The transaction is discarded, as in Redis.
                self.leave_multi();
                self.unwatch();
                return self.reply(&moved);
            }
        };
        if self.needs_other_segment(shard) {
            return Action::Flush;
        }
        let mut multi = self.leave_multi().expect("checked above");
        if multi.refused {
            self.unwatch();
            return self.reply(&match multi.lacked_memory {
                true => Reply::Error(
                    format!("EXECABORT Transaction discarded because of: {}", memory::NoRoom::TEXT)
                        .into(),
                ),
                false => {
                    Reply::error("EXECABORT Transaction discarded because of previous errors.")
                }
            });
        }
        let watches = std::mem::take(&mut self.session.watches);
        let watch = watches.first();
        // Without data commands, only the watch determines the shard.
        let shard = watch.filter(|_| data == 0).map_or(shard, |watch| watch.shard);
        if let Some(watch) = watch.filter(|watch| watch.shard != shard && !self.needs_all_slots) {
            if !self.node.router.has_watch_moved(watch, shard) {
                self.session.client.note_watched(0);
                watches.iter().for_each(|watch| self.node.router.forget_watch(watch));
                return self.reply(&Reply::error(CROSSSLOT));
            }
            watch.flag.set();
        }
        self.open_segment(shard);
        self.segment_keys += multi.keys;
        if logs_messages {
            multi.queued.iter_mut().filter(|it| it.publishes()).for_each(|it| self.log_message(it));
        }
        // Merging needs the replies even if the client does not.
        let silent = self.silent();
        self.add_transaction(&multi.queued, watch, data > 0, silent && !merged);
        let merge = if merged { multi.queued } else { Vec::new() };
        Action::Exec(Exec { watches, merge, response: None, silent })
    }

    /// Turns a queued PUBLISH or SPUBLISH into a command for the log.
    fn log_message(&self, queued: &mut Queued) {
        let to_shard = queued.args[0].eq_ignore_ascii_case(b"spublish");
        let (message, channel) = (queued.args.swap_remove(2), queued.args.swap_remove(1));
        let receivers = self
            .node
            .pubsub
            .receivers(if to_shard { Kind::Shard } else { Kind::Channel }, &channel);
        let (command, args) = Published { channel, message, to_shard }.into_command(receivers);
        (queued.run, queued.args) = (QueuedRun::Data(command), args);
    }

    /// Adds a transaction to the segment.
    fn add_transaction(
        &mut self,
        queued: &[Queued],
        watch: Option<&Watch>,
        has_data: bool,
        silent: bool,
    ) {
        if !has_data && watch.is_none() {
            if queued.is_empty() {
                self.reply(&Reply::Array(Vec::new()));
            }
            return;
        }
        let commands: Vec<(u8, Vec<&[u8]>)> = queued
            .iter()
            .filter(|queued| queued.is_data())
            .map(|queued| (queued.db, queued.args.iter().map(Vec::as_slice).collect()))
            .collect();
        let writes = queued.iter().any(Queued::writes);
        let scripts =
            queued.iter().any(Queued::is_script).then(|| RunAs(self.session.script_user()));
        let transaction = shard::Transaction { commands: &commands, writes, scripts, watch };
        self.segment.request.transaction(transaction, silent);
    }

    /// Removes the watch.
    pub fn unwatch(&mut self) {
        for watch in std::mem::take(&mut self.session.watches) {
            self.node.router.forget_watch(&watch);
            self.session.client.note_watched(0);
        }
    }

    /// Ends MULTI, and returns the queued commands.
    pub fn leave_multi(&mut self) -> Option<Multi> {
        self.session.client.note_queued(-1);
        self.session.multi.take()
    }
}

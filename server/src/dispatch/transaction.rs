//! MULTI, DISCARD, WATCH and EXEC.

use resp::Reply;
use shard::watch::Watch;

use super::target::CROSSSLOT;
use super::{Action, Dispatch, Exec};
use crate::acl;
use crate::commands::Transaction;
use crate::transaction::{Multi, Queued};
use keyspace::Args;

impl Dispatch {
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
            Transaction::Watch if !self.segment.is_empty() => Action::Flush,
            Transaction::Watch => {
                if let Some(watch) = self.session.watch.as_ref().filter(|w| w.shard != shard) {
                    if !watch.has_moved(&self.node.shard, shard) {
                        return self.reply(&Reply::error(CROSSSLOT));
                    }
                    // EXEC will abort, so these keys need no watch.
                    watch.flag.set();
                    return self.reply(&Reply::OK);
                }
                let db = self.session.db;
                Action::Watch(shard, args[1..].iter().map(|key| (db, key.to_vec())).collect())
            }
            Transaction::Exec => self.exec(),
        }
    }

    fn exec(&mut self) -> Action {
        acl::recheck(&self.node, &mut self.session);
        let Some(multi) = &self.session.multi else {
            return self.reply(&Reply::error("ERR EXEC without MULTI"));
        };
        let data = multi.queued.iter().filter(|queued| queued.is_data()).count();
        let merged = data < multi.queued.len();
        if !self.segment.is_empty() && (merged || self.session.watch.is_some()) {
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
        if !self.segment.is_empty() && self.shard != shard {
            return Action::Flush;
        }
        let multi = self.leave_multi().expect("checked above");
        if multi.refused {
            self.unwatch();
            return self.reply(&Reply::error(
                "EXECABORT Transaction discarded because of previous errors.",
            ));
        }
        let watch = self.session.watch.take();
        // Without data commands, only the watch determines the shard.
        let shard = watch.as_ref().filter(|_| data == 0).map_or(shard, |watch| watch.shard);
        if let Some(watch) =
            watch.as_ref().filter(|watch| watch.shard != shard || watch.is_broken(&self.node.shard))
        {
            let crossed = watch.shard != shard && !watch.has_moved(&self.node.shard, shard);
            self.session.client.note_watched(0);
            self.node.shard.forget_watch(watch);
            let reply = if crossed { Reply::error(CROSSSLOT) } else { Reply::NullArray };
            return self.reply(&reply);
        }
        self.open_segment(shard);
        // Merging needs the replies even if the client does not.
        let silent = self.silent();
        self.add_transaction(&multi.queued, watch.as_ref(), data > 0, silent && !merged);
        let merge = if merged { multi.queued } else { Vec::new() };
        Action::Exec(Exec { watch, merge, silent })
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
        let writes = watch.is_some() || queued.iter().any(Queued::writes);
        self.segment.transaction(writes, watch, &commands, silent);
        if queued.iter().any(Queued::is_script) {
            self.segment.has_scripts = true;
            self.segment.script_user = self.session.script_user();
        }
    }

    /// Ends MULTI, and returns the queued commands.
    pub(super) fn leave_multi(&mut self) -> Option<Multi> {
        self.session.client.note_queued(-1);
        self.session.multi.take()
    }
}

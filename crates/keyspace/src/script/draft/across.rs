//! A draft in a transaction across shards (decision 0040).
//!
//! At the coordinator, its commands run on the shards' drafts. Its own overlay then has only the scripts and libraries,
//! which it fetches when they are needed, and serves as scratch space. At a shard, it also runs what ONCE and polling
//! workers need beyond ordinary commands.

use resp::Reply;

use super::{Draft, MUST_WAIT};
use crate::across::{Remote, Shards, ShardsState};
use crate::command::{Args, Coverage};
use crate::events::Classes;
use crate::keyspace::Call;
use crate::number::parse_cursor;
use crate::once::KEPT_REPLIES;
use crate::script::catalog::Catalog;
use crate::wire::Fault;

/// How far a draft's effects and changes had come.
#[derive(Clone, Copy)]
pub(crate) struct Mark {
    effects: (usize, usize),
    changes: u64,
}

/// At the coordinator.
impl Draft {
    /// Sends its commands to `shards` from now on. Its base has to be empty.
    pub(crate) fn run_on(&mut self, shards: Box<dyn Shards>) {
        self.overlay.set_notification_classes(Classes(u16::MAX));
        self.remote = Some(Remote {
            shards,
            bytes_left: None,
            lacks_memory: false,
            random: 0,
            copies: Default::default(),
            has_libraries: false,
            earlier_ms: None,
        });
    }

    /// What the shards have answered so far; `None`: the draft has data of its own.
    pub(crate) fn shards_state(&self) -> Option<ShardsState> {
        self.remote.as_ref().map(|remote| remote.shards.state())
    }

    /// Lets the next commands send and copy this many bytes.
    pub(crate) fn limit_bytes(&mut self, bytes_max: usize) {
        if let Some(remote) = &mut self.remote {
            (remote.bytes_left, remote.lacks_memory) = (Some(bytes_max), false);
        }
    }

    /// Ends those commands, whose last changes may not be at the shards yet. Returns whether all their changes are.
    pub(crate) fn end_request(&mut self, is_whole: bool) -> bool {
        let remote = self.remote.as_mut().expect("it runs on shards");
        let is_sent = is_whole && remote.write_back(&self.overlay).is_ok();
        remote.copies.reset(&self.overlay);
        is_sent
    }

    /// Whether they have tried to exceed that.
    pub(crate) fn is_too_large(&self) -> bool {
        self.remote.as_ref().is_some_and(|remote| remote.bytes_left.is_none())
    }

    /// Whether they were interrupted because they would have added data.
    pub(crate) fn lacks_room(&self) -> bool {
        self.lacks.is_some() || self.remote.as_ref().is_some_and(|remote| remote.lacks_memory)
    }

    /// Runs a command on the shards.
    pub(super) fn call_remote(&mut self, call: &Call<'_>) -> Reply<'static> {
        let remote = self.remote.as_mut().expect("the caller checked that");
        let reply = (!self.must_wait).then(|| remote.call(call, &self.overlay, self.now_ms).ok());
        self.must_wait |= !matches!(reply, Some(Some(_)));
        reply.flatten().unwrap_or(MUST_WAIT)
    }

    /// Runs one part on the shards; `None`: the batch cannot go on.
    pub(super) fn send(&mut self, db: u8, args: Args<'_>) -> Option<Reply<'static>> {
        let remote = self.remote.as_mut().filter(|_| !self.must_wait)?;
        let sent = remote.send_each(db, [args]).ok();
        self.must_wait |= sent.is_none();
        sent.map(|[reply]| reply)
    }

    /// Fetches what a command needs of the shards' scripts and libraries.
    pub(crate) fn fetch_catalog(&mut self, call: &Call<'_>) {
        let Some(remote) = &mut self.remote else { return };
        let spec = &call.command.spec;
        let uses_libraries =
            spec.name.starts_with("fcall") || matches!(spec.coverage, Coverage::Scripts);
        if uses_libraries && !std::mem::replace(&mut remote.has_libraries, true) {
            self.fetch_libraries();
        }
        if self.lacks_script(call) {
            self.fetch_script(call.args[1]);
        }
    }

    /// Whether a call names a script by its digest, and the draft does not have it.
    pub(crate) fn lacks_script(&self, call: &Call<'_>) -> bool {
        call.command.spec.name.starts_with("evalsha") && {
            let sha = String::from_utf8_lossy(call.args[1]).to_ascii_lowercase();
            self.overlay.catalog().script(&sha).is_none()
        }
    }

    /// The base keeps them for the next batch, so that they travel only when they have changed.
    fn fetch_libraries(&mut self) {
        let digest = self.base.catalog().libraries_digest();
        let Some(Reply::Bulk(bytes)) = self.send(0, &[b"ringfort.libraries", &digest]) else {
            return;
        };
        let Ok(fetched) = Catalog::decode_libraries(&bytes) else {
            self.must_wait = true;
            return;
        };
        for keyspace in [&*self.base, &self.overlay] {
            keyspace.edit_catalog(|catalog| catalog.set_libraries(&fetched));
        }
    }

    fn fetch_script(&mut self, sha: &[u8]) {
        match self.send(0, &[b"ringfort.script-text", sha]) {
            Some(Reply::Bulk(text)) => {
                self.overlay.edit_catalog(|catalog| catalog.add_script(&text, false));
            }
            Some(_) if !self.has_flushed_scripts => {
                let remote = self.remote.as_mut().expect("it has just been used");
                match remote.shards.find_script(sha) {
                    // The batch's shard then has it too.
                    Some(Some(text)) => self.record(&[b"ringfort.script", &text]),
                    Some(None) => {}
                    None => self.must_wait = true,
                }
            }
            _ => {}
        }
    }

    /// Keeps a reply of ONCE at the shard of its name.
    pub(super) fn keep_remote(&mut self, name: &[u8], reply: &[u8], expires_at_ms: u64) {
        self.send(KEPT_REPLIES, &[b"set", name, reply, expires_at_ms.to_string().as_bytes()]);
    }
}

/// At a shard.
impl Draft {
    /// Runs a part that reads or keeps a reply of ONCE.
    pub(crate) fn call_kept_replies(&mut self, args: Args<'_>) -> Result<Reply<'static>, Fault> {
        match args {
            [b"get", name] => {
                Ok(self.kept_reply(name).map_or(Reply::Null, |kept| Reply::Bulk(kept.into())))
            }
            [b"set", name, reply, time] => {
                self.keep_reply(
                    name.to_vec(),
                    reply.to_vec(),
                    parse_cursor(time).ok_or("no time")?,
                );
                Ok(Reply::OK)
            }
            _ => Err("a command that is not for kept replies"),
        }
    }

    /// Runs its commands at this time, whatever the base's is.
    pub(crate) fn fix_time(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        self.overlay.fix_write_time(Some(now_ms));
    }

    pub(crate) fn mark(&self) -> Mark {
        Mark { effects: self.effects.mark(), changes: self.changed.count }
    }

    /// Takes a call that began at `mark` out of the effects, if it changed nothing and no key of it has expired.
    pub(crate) fn forget_if_unchanged(&mut self, call: &Call<'_>, mark: Mark) {
        let mut is_needed = self.changed.count != mark.changes;
        // Malformed key arguments name no key.
        let _ = call.command.spec.key_indexes(call.args, &mut |index| {
            is_needed |= self.overlay.is_over(call.db, call.args[index], self.now_ms);
        });
        if !is_needed {
            self.effects.truncate(mark.effects);
        }
    }
}

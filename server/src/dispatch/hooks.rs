//! Hooks that run beside a client's commands: CLIENT PAUSE, MONITOR, CLIENT TRACKING and NO-TOUCH.
//!
//! While none of them is active, a command costs one check of a flag, which is set at the start of
//! each turn (`Dispatch::has_hooks`).

use std::sync::atomic::Ordering;

use keyspace::command::Flags;
use keyspace::{Args, Command, Run, Spec};

use super::{Action, Dispatch, runs_inside_multi};
use crate::clients::Paused;
use crate::commands::Row;
use crate::session::{Queued, QueuedRun, Session};

/// Replaces passwords.
const REDACTED: &[u8] = b"(redacted)";

/// A request's arguments without passwords.
fn redacted<'a>(spec: &Spec, args: &[&'a [u8]]) -> Vec<&'a [u8]> {
    let mut redacted = args.to_vec();
    if let Some(secrets) = spec.secrets {
        redacted[secrets(args)].fill(REDACTED);
    }
    redacted
}

impl Dispatch {
    /// Updates whether any hook is active.
    pub fn refresh_hooks(&mut self) {
        let Dispatch { node, session, .. } = self;
        self.has_hooks = node.pause.is_on()
            || node.monitors.is_on()
            || session.tracks.is_some()
            || session.client.no_touch.load(Ordering::Relaxed);
    }

    /// CLIENT NO-TOUCH: whether a read leaves its keys' access time unchanged.
    pub fn reads_untouched(&self, command: &Command) -> bool {
        self.session.client.no_touch.load(Ordering::Relaxed)
            && !command.spec.flags.has(Flags::ALWAYS_TOUCHES)
    }

    /// Runs the hooks for a request that is about to run or to be queued. Returns an action if the
    /// request has to wait.
    pub fn run_hooks(&mut self, row: Row, shard: u32, args: Args<'_>) -> Option<Action> {
        if self.is_paused(row, args) {
            if !self.segment.request.is_empty() {
                return Some(Action::Flush);
            }
            // A script that this replica does not know yet counts as one that writes.
            return Some(self.catch_up_once().unwrap_or(Action::Pause));
        }
        if self.session.multi.is_some() && !runs_inside_multi(row) {
            return None;
        }
        if self.node.monitors.is_on() && !self.sent_to_monitors {
            self.sent_to_monitors = true;
            self.send_to_monitors(row, args);
        }
        if self.session.tracks.is_some() {
            self.track(row, shard, args);
        }
        None
    }

    fn is_paused(&self, row: Row, args: Args<'_>) -> bool {
        match self.node.pause.now() {
            Paused::None => false,
            Paused::All => true,
            Paused::Writes => self.may_write(row, args),
        }
    }

    /// Whether a request may write, as Redis defines it: whether it may be sent to replicas.
    fn may_write(&self, row: Row, args: Args<'_>) -> bool {
        let data = |command: &Command, args: Args<'_>| {
            let runs_script =
                matches!(command.run, Run::Draft(_)) && !command.spec.flags.has(Flags::READONLY);
            command.spec.flags.has(Flags::WRITE)
                || command.spec.flags.has(Flags::MAY_REPLICATE)
                || (runs_script && !self.node.shard.keyspace().script_only_reads(args))
        };
        match row {
            Row::Data(command) => data(command, args),
            Row::Server(_) if row.is_exec() => {
                self.session.multi.iter().flat_map(|multi| &multi.queued).any(|queued| {
                    let args: Vec<&[u8]> = queued.args.iter().map(Vec::as_slice).collect();
                    match queued.run {
                        QueuedRun::Data(command) => data(command, &args),
                        QueuedRun::Server(spec) => spec.flags.has(Flags::MAY_REPLICATE),
                        QueuedRun::Denied(_) => false,
                    }
                })
            }
            Row::Server(command) => command.spec.flags.has(Flags::MAY_REPLICATE),
        }
    }

    /// Sends a request to the monitors. For EXEC, sends the queued commands first.
    fn send_to_monitors(&mut self, row: Row, args: Args<'_>) {
        let spec = row.spec();
        if spec.flags.has(Flags::ENDS_SESSION) {
            // As in Redis, a client that stops monitoring does not see the command that does so.
            self.node.monitors.remove(&self.session.client);
        }
        let Session { client, multi, unconfirmed, db, .. } = &mut self.session;
        let mut send = |db, spec: &Spec, args: Args<'_>| {
            if !spec.flags.has(Flags::ADMIN) {
                self.node.monitors.send(db, &client.addr, &redacted(spec, args), Some(unconfirmed));
            }
        };
        if row.is_exec() {
            for Queued { db, args, run } in multi.iter().flat_map(|multi| &multi.queued) {
                let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
                match run {
                    QueuedRun::Data(command) => send(*db, &command.spec, &args),
                    QueuedRun::Server(spec) => send(*db, spec, &args),
                    QueuedRun::Denied(_) => {}
                }
            }
        }
        send(*db, spec, args);
    }

    /// Records the keys that a tracking client is about to read.
    fn track(&mut self, row: Row, shard: u32, args: Args<'_>) {
        let tracks = self.session.tracks.expect("the caller checked");
        let wanted = match tracks {
            _ if tracks.bcast => true,
            _ if tracks.optin => tracks.caching,
            _ => !(tracks.optout && tracks.caching),
        };
        if !wanted {
            return;
        }
        if row.is_exec() {
            let multi = self.session.multi.take();
            for queued in multi.iter().flat_map(|multi| &multi.queued) {
                if let QueuedRun::Data(command) = queued.run {
                    let args: Vec<&[u8]> = queued.args.iter().map(Vec::as_slice).collect();
                    let shard = multi.as_ref().and_then(|multi| multi.slot);
                    let shard =
                        shard.map_or(self.node.shard.id(), |slot| self.node.router.owner(slot));
                    self.track_command(command, shard, &args, tracks.bcast, true);
                }
            }
            self.session.multi = multi;
        } else if let Row::Data(command) = row {
            self.track_command(command, shard, args, tracks.bcast, false);
        }
    }

    /// Ends the effect of CLIENT CACHING. It covers the next request other than CLIENT, or the
    /// whole transaction that this request begins. A request that will be dispatched again does not
    /// count yet.
    pub fn end_caching(&mut self, args: Args<'_>) {
        if let Some(tracks) = &mut self.session.tracks
            && self.session.multi.is_none()
            && !args[0].eq_ignore_ascii_case(b"client")
        {
            tracks.caching = false;
        }
    }

    /// Marks a read for invalidation: it was recorded as a read of this node's data, but is not.
    pub fn invalidate_after_read(&mut self, command: &Command, args: Args<'_>) {
        if self.session.tracks.is_some() {
            let _ = command
                .spec
                .key_indexes(args, &mut |index| self.pending_invalidations.add(args[index], None));
        }
    }

    fn track_command(
        &mut self,
        command: &'static Command,
        shard: u32,
        args: Args<'_>,
        is_bcast: bool,
        in_segment: bool,
    ) {
        let reads = match command.run {
            Run::Draft(_) => true,
            run => matches!(run.attempt(), Run::Read(_)),
        };
        if !reads {
            return;
        }
        // A blocked client receives invalidations before its reply.
        let waits = matches!(command.run, Run::Block(block) if (block.timeout_ms)(args).is_some());
        let here = !in_segment
            && matches!(command.run.attempt(), Run::Read(_))
            && self.segment.request.is_empty()
            && self.may_read_here(shard);
        let Dispatch { node, session, pending_invalidations, .. } = self;
        let client = session.client.id;
        // Malformed key arguments name no key, and the answer will be an error.
        let _ = command.spec.key_indexes(args, &mut |index| {
            let key = args[index];
            if !is_bcast {
                node.tracking.remember(client, key);
            }
            if waits || node.tracking.is_stale() {
                pending_invalidations.add(key, None);
            } else if !here {
                pending_invalidations.add(key, Some(node.tracking.reached_index()));
            }
        });
    }
}

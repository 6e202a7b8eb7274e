//! The gate about slots: which shard a request is for, and whether its client has to ask another node.

use keyspace::command::{Flags, Group};
use keyspace::slot::slot_of;
use keyspace::{Args, Command, Spec, inner_command};
use resp::Reply;
use routing::RequestGrouping;
use routing::SLOTS_SPREAD;
use routing::multi_shard;
use shard::SlotState;

use super::Dispatch;
use crate::commands::{self, Row};
use crate::node::Node;
use crate::redirect::{is_last, redirection};

pub(super) const CROSSSLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";

/// Which shards a request is for.
#[derive(Clone, Copy)]
pub(super) enum Target {
    /// A single shard.
    Shard(u32),
    /// Several shards, each of which executes its part.
    Several(&'static Command),
}

/// The slots of a request's keys.
#[derive(Default)]
struct Slots {
    first: Option<u16>,
    are_several: bool,
    keys: usize,
}

impl Slots {
    /// Adds a command's keys; `false`: its key arguments are malformed.
    #[inline]
    fn add(&mut self, spec: &Spec, args: Args<'_>) -> bool {
        let found = spec.key_indexes(args, &mut |index| {
            let slot = slot_of(args[index]);
            self.keys += 1;
            self.are_several |= *self.first.get_or_insert(slot) != slot;
        });
        found.is_ok()
    }
}

impl Dispatch {
    /// The shards that a request is for. Fails if no shard can execute it, or if the client has to ask another node.
    pub(super) fn target(&mut self, row: Row, args: Args<'_>) -> Result<Target, Reply<'static>> {
        (self.owned, self.needs_all_slots, self.keys) = (true, false, 0);
        if let Row::Data(command) = row
            && command.spec.group == Group::Search
            && self.needs_own_way(command)
        {
            return Ok(Target::Several(command));
        }
        if !self.node.mode().is_clustered() {
            return Ok(Target::Shard(self.node.shard.id()));
        }
        let spec = row.spec();
        let mut slots = Slots::default();
        let is_well_formed = slots.add(spec, args);
        self.keys = slots.keys;
        let has_rules = spec.refused_in_cluster.is_some() || spec.reaches_any_slot.is_some();
        if (has_rules || spec.flags.has(Flags::RUNS_COMMAND))
            && self.check_rules(spec, args, &mut slots)?
        {
            return Ok(Target::Shard(self.any_slots()));
        }
        // The handler reports malformed key arguments, since it knows the text.
        let Some(slot) = slots.first.filter(|_| is_well_formed) else {
            return Ok(self.target_without_keys(row));
        };
        let first_queued = self.session.multi.as_mut().map(|multi| *multi.slot.get_or_insert(slot));
        if slots.are_several || first_queued.is_some_and(|first| first != slot) {
            return match self.node.mode().forwards() {
                true => Ok(Target::Shard(self.any_slots())),
                false => Err(Reply::error(CROSSSLOT)),
            };
        }
        self.owned = self.node.shard.gate().serves(slot);
        let shard = self.node.router.owner(slot);
        let grouping = match spec.flags.has(Flags::NEVER_FORWARDED) {
            true => RequestGrouping::Alone,
            false => self.grouping(args),
        };
        match redirection(&self.node, Some(&self.session.client), slot, shard, grouping) {
            Some(moved) => Err(moved),
            None => Ok(Target::Shard(shard)),
        }
    }

    /// Whether a command of search does not run as a script would. A search needs no draft, and a change of definitions
    /// has to reach all shards in every mode.
    #[cold]
    fn needs_own_way(&self, command: &Command) -> bool {
        let (mode, writes) = (self.node.mode(), command.spec.flags.has(Flags::WRITE));
        self.session.multi.is_none() && (!writes || (mode.is_clustered() && !mode.forwards()))
    }

    /// The shard of the open transaction. Fails with the reply if its slots have moved since it was queued.
    pub(super) fn transaction_target(&mut self) -> Result<u32, Reply<'static>> {
        let multi = self.session.multi.as_ref().expect("the caller checked");
        let Node { shard: local, router, .. } = &*self.node;
        let mut slot = multi.slot;
        if router.mode().is_clustered() && router.mode().forwards() {
            let watched = self.session.watches.iter().flat_map(|watch| &watch.keys);
            let mut slots = watched.map(|(_, key)| slot_of(key)).chain(multi.slot);
            slot = slots.next();
            if multi.needs_all_slots || slots.any(|other| Some(other) != slot) {
                return Ok(self.any_slots());
            }
        } else if multi.needs_all_slots {
            return Err(SLOTS_SPREAD);
        }
        let Some(slot) = slot else {
            self.owned = !local.is_moving();
            return Ok(local.id());
        };
        self.owned = local.gate().serves(slot);
        let (shard, client) = (router.owner(slot), Some(&*self.session.client));
        redirection(&self.node, client, slot, shard, RequestGrouping::Transaction)
            .map_or(Ok(shard), Err)
    }

    /// Applies a cluster's rules to a command's arguments, and to those of the command that it runs (ONCE), whose
    /// keys it adds to `slots`. Returns whether the command reaches keys which it does not name.
    #[cold]
    fn check_rules(
        &self,
        spec: &'static Spec,
        args: Args<'_>,
        slots: &mut Slots,
    ) -> Result<bool, Reply<'static>> {
        let inner =
            inner_command(spec, args).and_then(|args| Some((commands::lookup(args)?.spec(), args)));
        if let Some((spec, args)) = inner {
            // Malformed key arguments name no key, and the reply will be an error.
            slots.add(spec, args);
        }
        let (spec, args) = inner.unwrap_or((spec, args));
        self.node.router.any_slots().check(spec, args).map_err(Reply::error)
    }

    fn target_without_keys(&mut self, row: Row) -> Target {
        let (Node { shard: local, router, .. }, mode) = (&*self.node, self.node.mode());
        // FLUSHALL covers every slot, including those that are moving.
        self.owned = !(row.spec().flags.has(Flags::WRITE) && local.is_moving());
        let command = match row {
            Row::Data(command) if mode.forwards() => command,
            _ => return Target::Shard(local.id()),
        };
        let (is_queued, covers_all) =
            (self.session.multi.is_some(), multi_shard::covers_all_shards(command));
        // A single Redis of one shard runs the command itself, so that MONITOR and the statistics show it.
        let runs_itself =
            router.any_slots().shard().is_some() && (mode.is_single_redis() || !covers_all);
        if !is_queued
            && !runs_itself
            && multi_shard::needs_no_transaction(router, command, self.session.db)
        {
            return Target::Several(command);
        }
        // A shard without slots may lack the scripts and functions.
        let needs_other = command.spec.group == Group::Scripting && !local.gate().serves_any();
        Target::Shard(if covers_all || needs_other { self.any_slots() } else { local.id() })
    }

    /// Notes that the request, and the transaction that it is queued for, may reach any slots. Returns the shard that
    /// owns all. If there is none, the router finds the shards, and the result is this node's.
    fn any_slots(&mut self) -> u32 {
        self.needs_all_slots = true;
        self.owned = self.node.shard.gate().state_of_all(None) == SlotState::Served;
        if let Some(multi) = &mut self.session.multi {
            multi.needs_all_slots = true;
        }
        self.node.router.any_slots().shard().unwrap_or(self.node.shard.id())
    }

    /// Whether the request has to follow the pending segment in another one. Where keys may be in any shards, a
    /// pipeline becomes one transaction across them: each change of the shard would otherwise wait for a commit.
    #[inline]
    pub(super) fn needs_other_segment(&self, shard: u32) -> bool {
        self.shard != shard && !self.segment.request.is_empty() && !self.node.mode().forwards()
    }

    fn grouping(&self, args: Args<'_>) -> RequestGrouping {
        if self.session.multi.is_some() {
            RequestGrouping::Transaction
        } else if self.commands == 0 && is_last(args, self.input_end) {
            RequestGrouping::Alone
        } else {
            RequestGrouping::Pipeline
        }
    }
}

//! A transaction on its way through batches.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keyspace::across::{KeyId, Reach};
use keyspace::command::Flags;
use keyspace::script::KillFlag;
use keyspace::{Run, inner_command};
use proto::transaction::{Key, Status, Watched};
use resp::Reply;
use shard::{Home, Outcome, Planned, Seen, Segment, Watch, WatchFlag, copying};

/// After so many conflicts over keys that it had not declared, a script locks whole shards.
const CONFLICTS_MAX: u32 = 5;

/// After so many batches that were aborted for the keys of strangers, a member runs alone.
const SETBACKS_MAX: u32 = 2;

/// See the module's documentation.
pub(crate) struct Member {
    /// `None` while a runner has it.
    pub(crate) segment: Option<Box<Segment>>,
    /// `None`: it needs a runner.
    pub(crate) planned: Option<Planned>,
    /// What is locked before it runs.
    pub(crate) reach: Reach,
    pub(crate) watches: Vec<MemberWatch>,
    pub(crate) writes: bool,
    /// It is refused at `maxmemory`.
    pub(crate) needs_memory: bool,
    /// It is refused when a full machine has used up its reserve.
    pub(crate) needs_reserve: bool,
    /// It has met another session, so its next batch locks in order, and waits.
    pub(crate) waits: bool,
    /// It waits for its outcome without a deadline, since what it has popped may have to be put back.
    pub(crate) awaits_outcome: bool,
    /// Its batch has no other members, since they were too large or too slow together, or one of them was refused.
    pub(crate) is_alone: bool,
    /// A replica has predicted one of its replies wrongly, also with its keys locked, so its calls go to the leaders.
    pub(crate) is_unpredictable: bool,
    /// By shard: the room for its replies beyond the usual one, and what its last attempt has asked for.
    pub(crate) room: BTreeMap<u32, usize>,
    pub(crate) wanted: BTreeMap<u32, usize>,
    /// For one that needs a runner: set when its client has left.
    pub(crate) is_abandoned: Option<KillFlag>,
    was_mispredicted: bool,
    setbacks: u32,
    conflicts: u32,
}

/// A client's watch at one shard.
pub(crate) struct MemberWatch {
    pub(crate) shard: u32,
    pub(crate) home: Home,
    pub(crate) flag: Arc<WatchFlag>,
    pub(crate) message: Watched,
}

/// What became of a transaction in a batch.
#[derive(Clone)]
pub(crate) enum Verdict {
    /// Its segment has the replies.
    Executed,
    /// Not executed, for a reason of its own.
    Refused(Reply<'static>),
    /// Not executed, since its script was stopped.
    Killed(Reply<'static>),
    /// Not executed; the next batch may succeed.
    Again,
    /// Not executed; it has to run without the other members, and a pipeline in pieces.
    Apart,
    /// Not executed; it needs the room that it has `wanted`.
    Cramped,
    /// Not executed, because of this shard.
    Troubled(u32, Status),
    Unknown,
}

impl Member {
    pub(crate) fn new(segment: Box<Segment>, watches: &[Watch]) -> Member {
        let (mut reach, mut writes, mut needs_memory) = (segment.request.reach(), false, false);
        let mut needs_reserve = false;
        segment.request.each_command(&mut |args| {
            let Some(command) = keyspace::lookup(args) else { return };
            let flags = command.spec.flags;
            writes |= command.run.writes()
                || (matches!(command.run, Run::Draft(_)) && !flags.has(Flags::READONLY));
            needs_reserve |= flags.has(Flags::GROWS);
            // ONCE returns a kept reply however full the memory is.
            needs_memory |=
                flags.has(Flags::DENYOOM) && inner_command(&command.spec, args).is_none();
        });
        reach
            .keys
            .extend(watches.iter().flat_map(|watch| &watch.keys).map(|(_, key)| KeyId::of(key)));
        let watch = |watch: &Watch| {
            let keys = watch
                .keys
                .iter()
                .map(|(db, key)| Key { db: (*db).into(), name: key.clone().into() })
                .collect();
            let message = Watched { client: watch.session, term: watch.term, keys };
            MemberWatch { shard: watch.shard, home: watch.home, flag: watch.flag.clone(), message }
        };
        Member {
            planned: copying(segment.request.bytes(), || Planned::of(&segment.request)),
            segment: Some(segment),
            reach: reach.sorted(),
            watches: watches.iter().map(watch).collect(),
            writes,
            needs_memory,
            needs_reserve,
            waits: false,
            awaits_outcome: false,
            is_alone: false,
            is_unpredictable: false,
            room: BTreeMap::new(),
            wanted: BTreeMap::new(),
            is_abandoned: None,
            was_mispredicted: false,
            setbacks: 0,
            conflicts: 0,
        }
    }

    pub(crate) fn into_segment(self) -> Box<Segment> {
        let mut segment = self.segment.expect("a runner returns it before anything else happens");
        // No entry of this node's shard tells when the keys change, or whether replicas have the writes.
        (segment.response.seen, segment.response.index) = (Seen::Elsewhere, 0);
        segment
    }

    pub(crate) fn bytes(&self) -> usize {
        self.segment.as_ref().map_or(0, |segment| segment.request.bytes())
    }

    /// A guess from the last replies to its connection.
    pub(crate) fn expected_reply_bytes(&self) -> usize {
        self.segment.as_ref().map_or(0, |segment| segment.usual_room)
    }

    /// Whether its batch may occupy a thread for long.
    pub(crate) fn is_large(&self) -> bool {
        shard::is_large(self.bytes() + self.room.values().sum::<usize>(), self.reach.keys.len())
    }

    /// Its segment, to be sent again in pieces of so many records.
    pub(crate) fn divided(self, records_max: usize) -> Box<Segment> {
        let wanted_bytes = self.wanted.values().copied().max().unwrap_or(0);
        let mut segment = self.into_segment();
        segment.response.clear_replies();
        segment.response.wanted_bytes = wanted_bytes;
        segment.response.outcome = Outcome::TooLong(u32::try_from(records_max).unwrap_or(u32::MAX));
        segment
    }

    /// How many commands or transactions it has, which need not run together.
    pub(crate) fn records(&self) -> usize {
        self.segment.as_ref().map_or(0, |segment| segment.request.records())
    }

    /// Whether it is a pipeline that its sender would send in pieces.
    pub(crate) fn may_divide(&self) -> bool {
        self.records() > 1
            && self.segment.as_ref().is_some_and(|segment| segment.request.may_divide)
    }

    /// Notes a wrong prediction. If it `has_met` keys without their locks, another client may have changed them.
    pub(crate) fn mispredicted(&mut self, has_met: bool) {
        self.is_unpredictable |= std::mem::replace(&mut self.was_mispredicted, true) || !has_met;
    }

    /// Notes that its batch was aborted because of members with which it shares no key.
    pub(crate) fn set_back(&mut self) {
        self.setbacks += 1;
        self.is_alone |= self.setbacks > SETBACKS_MAX;
    }

    /// Declares what it has met. `is_contended`: that was taken, or on its way to another shard.
    pub(crate) fn learn(&mut self, keys: &BTreeSet<KeyId>, is_all: bool, is_contended: bool) {
        self.conflicts += u32::from(is_contended);
        self.reach.is_all |= is_all || self.conflicts >= CONFLICTS_MAX;
        if !keys.is_empty() {
            self.reach.keys.extend(keys);
            self.reach = std::mem::take(&mut self.reach).sorted();
        }
    }
}

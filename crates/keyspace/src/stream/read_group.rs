//! XREADGROUP: entries that were not delivered to the group yet, or the consumer's own pending
//! ones.

use std::borrow::Cow;

use resp::Reply;

use super::group::{ConsumerNumber, Delivery, Group as ConsumerGroup};
use super::id::{self, Id};
use super::log::Log;
use super::read::{
    BLOCK, Budget, COUNT, MAXCOUNT, MAXSIZE, OPTIONS, Request, STREAMS, ids_after, needed_level,
    reply_or_null,
};
use super::{Stream, Unreported, cost, range, read_group_cost, repeat, reply_size};
use crate::access::{Txn, View};
use crate::across::Spread;
use crate::argument::{Answer, into_reply};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Block, Command, DataCopy, Due, Flags, Group, KeyAccess, Keys,
    Level, Misses, Run, Spec,
};
use crate::events::Events;
use crate::keyspace::{Call, Keyspace};
use crate::psync::Repeat;
use crate::quote::quoted;
use crate::slot::slot_of;
use crate::slot_data::data_of;

pub(super) const XREADGROUP: Command = Command {
    spec: Spec {
        name: "xreadgroup",
        group: Group::Stream,
        since: "5.0.0",
        complexity: "O(log(N)+M*log(P)) for each stream, for M entries of N, P pending",
        summary: "Returns new entries of several streams to a consumer of a group, or its pending \
                  ones; can block until there are new ones.",
        arity: -7,
        keys: Keys::After { keyword: "STREAMS", from: 4, options: OPTIONS },
        flags: Flags::WRITE
            .and(Flags::GROWS)
            .and(Flags::BLOCKING)
            .and(Flags::MOVABLE_KEYS)
            .and(Flags::EXPANDS),
        args: &[
            Arg::new(
                "group_consumer",
                ArgKind::Block(&[
                    Arg::new("group", ArgKind::String),
                    Arg::new("consumer", ArgKind::String),
                ]),
            )
            .after("GROUP"),
            COUNT,
            MAXCOUNT,
            MAXSIZE,
            BLOCK,
            Arg::new("min-idle-time", ArgKind::Integer).after("CLAIM").optional(),
            Arg::keyword("noack", "NOACK").optional(),
            STREAMS,
        ],
        access: AccessRule::All(KeyAccess::Reads),
        events: Events::always(|notifier, reply| notifier.notify_consumers(reply)),
        needs_level: Some(needed_level),
        due: Some(Due {
            applies: |args| Request::read(args, 0).is_ok_and(|r| r.claim_idle_ms.is_some()),
            at_ms: next_claim_ms,
        }),
        misses: Misses::All,
        repeat: Repeat::By(repeat::read_group),
        spread: Spread::Streams,
        copy: Some(DataCopy::of(reply_size::of_read)),
        ..Spec::BASE
    },
    run: Run::Block(&Block {
        // The only change if the client blocks is that the consumer is created or marked as seen,
        // as in Redis.
        run: Run::Write(|txn, args| into_reply(xreadgroup(txn, args))),
        timeout_ms: |args| Request::read(args, 0).ok()?.block_ms,
        later: |_, _| None,
        waits_on_wrong_type: false,
        put_back: None,
    }),
};

/// Whether XREADGROUP accepts an id.
pub(crate) fn is_group_read_id(id: &[u8]) -> bool {
    id == b">" || (id != b"+" && id::parse(id).is_ok())
}

impl<'a> Call<'a> {
    /// The group of an XREADGROUP whose options are valid.
    pub(crate) fn reading_group(&self) -> Option<&'a [u8]> {
        Request::read(self.args, 0).ok()?.reader.map(|[group, _]| group)
    }

    /// The group of an XREADGROUP that waits only for new entries. Each of them goes to one such command of the group.
    pub fn awaited_group(&self) -> Option<&'a [u8]> {
        if self.command.spec.name != XREADGROUP.spec.name {
            return None;
        }
        let request = Request::read(self.args, 0).ok()?;
        request.reader.filter(|_| request.claim_idle_ms.is_none()).map(|[group, _]| group)
    }
}

impl Keyspace {
    /// Whether the commands with this [`Call::awaited_group`] would find nothing in a stream, at the last entry's time.
    /// They find an error if the stream or the group does not exist.
    pub fn has_group_read_all(&self, db: u8, key: &[u8], group: &[u8]) -> bool {
        let now_ms = self.last_now_ms();
        let Some(data) = self.lock_slot(db, slot_of(key)) else { return false };
        let packed = data.get_live(self.hashed(key), now_ms);
        let Some(Ok(stream)) = packed.map(data_of::<Stream>) else { return false };
        stream.groups.get(group).is_some_and(|group| {
            let last_id = group.progress.last_id;
            last_id >= stream.log.last_id() || stream.log.range(ids_after(last_id)).next().is_none()
        })
    }
}

/// When the first entry will have been pending for long enough that a blocked consumer may claim it.
fn next_claim_ms(view: &View<'_>, args: Args<'_>) -> Option<u64> {
    let request = Request::read(args, view.now_ms()).ok()?;
    let (idle_ms_min, [group, _]) = (request.claim_idle_ms?, request.reader?);
    let next = |(key, id): (&[u8], &[u8])| {
        let stream = view.peek(key).filter(|_| id == b">")?.data::<Stream>().ok()?;
        let (_, pending) = stream.groups.get(group)?.claimable().next()?;
        Some(pending.delivery.at_ms.saturating_add_signed(idle_ms_min))
    };
    request.streams().filter_map(next).min()
}

/// Which entries of a stream a consumer requests.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Requested {
    /// Entries that were never delivered to the group (`>`).
    New,
    /// Its own pending entries after this id.
    Pending(Id),
}

fn xreadgroup(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let request = Request::read(args, txn.now_ms())?;
    let [group, consumer] = request.reader.expect("checked for this command");
    read_group_cost::spend_on_names(txn.budget(), &request)?;
    let (mut all_requested, mut are_free) = (Vec::new(), true);
    let count = request.count.saturating_mul(request.streams().count());
    for (key, id) in request.streams() {
        let stream = txn.data::<Stream>(key)?;
        if stream.and_then(|stream| stream.groups.get(group)).is_none() {
            return Err(no_group(key, group));
        }
        are_free &= stream.is_some_and(|stream| cost::are_free(txn.budget(), &stream.log, count));
        all_requested.push(match id {
            b">" => Requested::New,
            b"$" => {
                return Err(Reply::error(
                    "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read \
                     the history of this consumer by specifying a proper ID, or use the > ID to \
                     get new messages. The $ ID would just return an empty result set.",
                ));
            }
            b"+" => {
                return Err(Reply::error(
                    "ERR The + ID is meaningless in the context of XREADGROUP: you want to read \
                     the history of this consumer by specifying a proper ID, or use the > ID to \
                     get new messages. The + ID would just return an empty result set.",
                ));
            }
            id => match id::parse(id)? {
                // Redis represents `>` by this id.
                Id::MAX => Requested::New,
                id => Requested::Pending(id),
            },
        });
    }
    if !are_free || request.repeats_key() {
        read_group_cost::spend_on_entries(txn, &request, &all_requested)?;
    }
    read_group_cost::spend_on_deliveries(txn, &request, &all_requested)?;
    let mut reader = GroupReader {
        consumer,
        count: request.count,
        budget: request.budget,
        now_ms: txn.now_ms(),
        level: txn.keyspace.level(),
        claim_idle_ms: request.claim_idle_ms,
        adds_pending: !request.noack,
        dropped: Vec::new(),
    };
    let mut found = Vec::new();
    for ((key, _), requested) in request.streams().zip(all_requested) {
        let read = txn.edit::<Stream, _>(key, |stream| {
            // Reading changes the group, but nothing that other clients watch or are blocked on.
            stream.unchanged();
            let entries = stream.edit_group(group, |group, log| match requested {
                Requested::New => reader.deliver_new(group, log),
                Requested::Pending(id) => Some(reader.redeliver_pending(group, log, id)),
            });
            let dropped = std::mem::take(&mut reader.dropped);
            stream.unreported = Unreported::of(Unreported::Acknowledged, dropped);
            entries
        })?;
        if let Some(entries) = read.flatten().flatten() {
            if requested == Requested::New && reader.adds_pending {
                txn.grow(|| (entries.len() * read_group_cost::PENDING_BYTES) as i64);
            }
            found.push((Reply::Bulk(Cow::Owned(key.to_vec())), Reply::Array(entries)));
        }
    }
    Ok(reply_or_null(found))
}

fn no_group(key: &[u8], group: &[u8]) -> Reply<'static> {
    let (key, group) = (quoted(key), quoted(group));
    Reply::Error(Cow::Owned(format!(
        "NOGROUP No such key '{key}' or consumer group '{group}' in XREADGROUP with GROUP option"
    )))
}

/// A consumer that reads, and its options.
struct GroupReader<'a> {
    consumer: &'a [u8],
    count: usize,
    budget: Budget,
    now_ms: u64,
    level: Level,
    /// For how long an entry must have been pending for the consumer to claim it; `None`: it claims none.
    claim_idle_ms: Option<i64>,
    /// Whether new entries become pending until they are acknowledged.
    adds_pending: bool,
    /// The deleted entries that claiming has removed from the pending ones of the current stream.
    dropped: Vec<Id>,
}

impl GroupReader<'_> {
    /// Delivers the entries that the consumer may claim, and those after the group's last id; `None` if there are none.
    fn deliver_new(&mut self, group: &mut ConsumerGroup, log: &Log) -> Option<Vec<Reply<'static>>> {
        let consumer = group.touch_consumer(self.consumer, self.now_ms);
        let mut delivered = match self.claim_idle_ms {
            Some(idle_ms_min) => self.claim(group, log, consumer, idle_ms_min),
            None => Vec::new(),
        };
        let delivery = Delivery { at_ms: self.now_ms, count: 1 };
        let count = self.count - delivered.len();
        for entry in log.range(ids_after(group.progress.last_id)).take(count) {
            let mut reply = range::reply(&entry).into_owned();
            if self.claim_idle_ms.is_some() {
                // As if it had been pending for no time, and delivered never before.
                add_delivery(&mut reply, 0, 0);
            }
            if !self.budget.allows(&reply) {
                break;
            }
            group.advance(entry.id, log, self.level);
            if self.adds_pending {
                group.assign(entry.id, consumer, delivery);
                group.mark_active(consumer, self.now_ms);
            }
            delivered.push(reply);
        }
        (!delivered.is_empty()).then_some(delivered)
    }

    /// Delivers entries that have been pending for long enough. Those that were deleted are no longer pending then.
    fn claim(
        &mut self,
        group: &mut ConsumerGroup,
        log: &Log,
        consumer: ConsumerNumber,
        idle_ms_min: i64,
    ) -> Vec<Reply<'static>> {
        group.order_claims();
        let (mut claimed, mut replies) = (Vec::new(), Vec::new());
        for (id, pending) in group.claimable() {
            if claimed.len() == self.count || !pending.has_waited(idle_ms_min, self.now_ms) {
                break;
            }
            let Some(entry) = log.get(id) else {
                self.dropped.push(id);
                continue;
            };
            let mut reply = range::reply(&entry).into_owned();
            add_delivery(&mut reply, pending.idle_ms(self.now_ms), pending.delivery.count);
            if !self.budget.allows(&reply) {
                break;
            }
            let count = pending.delivery.next_count(self.level);
            claimed.push((id, Delivery { at_ms: self.now_ms, count }));
            replies.push(reply);
        }
        for id in &self.dropped {
            group.acknowledge(*id);
        }
        for (id, delivery) in claimed {
            group.assign(id, consumer, delivery);
            group.mark_active(consumer, self.now_ms);
        }
        replies
    }

    /// Delivers the consumer's pending entries after an id again. Entries that have been deleted
    /// are returned without their fields.
    fn redeliver_pending(
        &mut self,
        group: &mut ConsumerGroup,
        log: &Log,
        last_id: Id,
    ) -> Vec<Reply<'static>> {
        let consumer = group.touch_consumer(self.consumer, self.now_ms);
        let start = last_id.next().expect("the last id means new entries");
        let (mut redelivered, mut replies) = (Vec::new(), Vec::new());
        for (id, _) in group.pending_of(group.consumer(consumer), start).take(self.count) {
            let entry = log.get(id);
            let reply = match &entry {
                Some(entry) => range::reply(entry).into_owned(),
                None => Reply::Array(vec![id.reply(), Reply::NullArray]),
            };
            if !self.budget.allows(&reply) {
                break;
            }
            redelivered.extend(entry.map(|entry| entry.id));
            replies.push(reply);
        }
        for id in redelivered {
            group.redeliver(id, self.now_ms, self.level);
        }
        replies
    }
}

/// Adds to an entry for how long it was pending, and how many times it was delivered before.
fn add_delivery(entry: &mut Reply<'_>, idle_ms: i64, count: u64) {
    let Reply::Array(parts) = entry else { unreachable!("an entry is an array") };
    parts.extend([Reply::Integer(idle_ms), Reply::Integer(count as i64)]);
}

//! Reads of clients, which run within the memory and the time that their caller has for them (decision 0051).
//!
//! Unlike a [`Budget`](crate::budget::Budget), a room depends on the machine. So writes have none, and a read that
//! exceeds it is not refused: it ends without a reply, and its caller runs it again with more.
//!
//! A read that takes long runs on clones of its keys, so that it keeps no slot locked and no write waiting.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use resp::Reply;

use crate::access::{Found, KeyRef, View};
use crate::budget::MANY_ARGUMENTS;
use crate::command::Flags;
use crate::hash::Hash;
use crate::keyspace::{Call, Keyspace};
use crate::list::List;
use crate::locks::{Held, Locks, Unit};
use crate::long_string::{LongString, StoredString};
use crate::lookups::without_lookups;
use crate::object::Object;
use crate::packed::Value;
use crate::pages::Shared;
use crate::set::Set;
use crate::slot_data::SlotData;
use crate::value::Kind;
use crate::zset::Zset;

/// Work on this much data takes about a millisecond.
pub const QUICK_BYTES: usize = 256 << 10;

/// What it counts to look at a key or an element.
pub(crate) const VISIT_BYTES: usize = 64;

/// A shorter string is copied faster than it is shared.
const SHARED_BYTES_MIN: usize = 32 << 10;

/// What an element takes in the tables and replies of a command with [`Flags::COPIES`], beside its bytes.
const COPIED_ELEMENT_BYTES: usize = 128;

/// A read that cannot tell what it needs asks for this many times what it had, but for at most twice that and so many
/// bytes.
const GROWTH: usize = 8;
const GROWTH_BYTES: usize = 64 << 20;

/// A coordinator reserves this many times what a leader asks for to export a key.
const EXPORT_COPIES: usize = 3;

/// What a read may use.
#[derive(Clone, Debug)]
pub struct Room {
    /// Memory, for each of its commands.
    pub bytes: usize,
    /// Others wait for its thread.
    pub is_quick: bool,
    /// The steps that each command may spend of its budget, if others wait for its thread or its lane. A step takes
    /// about as long as a byte of data.
    pub steps: Option<u64>,
    /// Set when nobody wants the reply any more. Searches look at it, and other reads before they begin.
    pub is_abandoned: Option<Arc<AtomicBool>>,
}

impl Room {
    /// For a thread that serves other clients too.
    pub const QUICK: Room = Room {
        bytes: QUICK_BYTES,
        is_quick: true,
        steps: Some(QUICK_BYTES as u64),
        is_abandoned: None,
    };

    /// With so much memory, and any time.
    pub const fn of(bytes: usize) -> Room {
        Room { bytes, is_quick: false, steps: None, is_abandoned: None }
    }

    #[inline]
    pub(crate) fn has_no_reader(&self) -> bool {
        self.is_abandoned.as_ref().is_some_and(|it| it.load(Ordering::Relaxed))
    }
}

/// Why a read has ended without a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lack {
    /// It works on so many bytes, which is not quick.
    Time(usize),
    /// It needs about so much memory while it runs.
    Work(usize),
    /// The same, and its reply is about as large.
    Reply(usize),
    /// Another thread has locked one of its slots for more than a moment.
    Lock,
}

impl Lack {
    /// What a read asks for that has `taken` more than it `had`, and cannot tell how much follows.
    pub(crate) fn guess(taken: usize, had: usize) -> usize {
        let most = had.saturating_mul(2).saturating_add(GROWTH_BYTES);
        taken.max(had.saturating_mul(GROWTH).min(most))
    }

    /// The memory that it needs.
    pub fn bytes(self) -> usize {
        match self {
            Lack::Time(_) | Lack::Lock => 0,
            Lack::Work(bytes) | Lack::Reply(bytes) => bytes,
        }
    }
}

/// What the command that runs has taken of its room. Without a room, everything is granted.
#[derive(Default)]
pub(crate) struct Taken<'r> {
    pub(crate) room: Option<&'r Room>,
    /// Replies may share the stored strings.
    shares: bool,
    bytes: Cell<usize>,
    lack: Cell<Option<Lack>>,
}

impl<'r> Taken<'r> {
    /// For a draft, whose replies go to a script or to another node.
    pub(crate) fn without_sharing(room: &'r Room) -> Taken<'r> {
        Taken { room: Some(room), ..Taken::default() }
    }

    /// Ends the command without a reply. What its handler returns is dropped.
    pub(crate) fn stop(&self, lack: Lack) {
        self.lack.set(self.lack.get().or(Some(lack)));
    }

    #[inline]
    pub(crate) fn lack(&self) -> Option<Lack> {
        self.lack.get()
    }

    /// Whether there is time for work on so many bytes.
    pub(crate) fn has_time(&self, bytes: usize) -> bool {
        let has_time = bytes <= QUICK_BYTES || self.room.is_none_or(|room| !room.is_quick);
        if !has_time {
            self.stop(Lack::Time(bytes));
        }
        has_time
    }

    /// Whether the reply can have so many more bytes.
    #[inline]
    pub(crate) fn take(&self, bytes: usize) -> bool {
        let Some(room) = self.room else { return true };
        self.bytes.set(self.bytes.get() + bytes);
        if self.bytes.get() > room.bytes {
            // No client's node should reserve a guess. It learns the size once the reply exists.
            self.stop(Lack::Work(Lack::guess(self.bytes.get(), room.bytes)));
        }
        self.lack.get().is_none()
    }

    /// Adds an element to a reply whose length is not known, if there is room.
    #[inline]
    pub(crate) fn push<'v>(&self, to: &mut Vec<Reply<'v>>, reply: Reply<'v>) -> bool {
        let has_room = self.room.is_none() || self.take(reply.weight());
        if has_room {
            to.push(reply);
        }
        has_room
    }

    /// Corrects what a reply needs that had room for only so many of its `count` elements.
    pub(crate) fn expect(&self, pushed: usize, count: usize) {
        if let (Some(Lack::Reply(_) | Lack::Work(_)), Some(room)) = (self.lack.get(), self.room) {
            let all = (room.bytes / pushed.max(1) + 1).saturating_mul(count).max(self.bytes.get());
            self.lack.set(Some(Lack::Reply(all.saturating_add(all / 8))));
        }
    }

    /// Collects the elements of a reply, of which there are about `count`, as far as there is room.
    pub(crate) fn gather<T: Weighed>(
        &self,
        count: usize,
        items: impl Iterator<Item = T>,
    ) -> Vec<T> {
        let fitting = self.room.map_or(count, |room| count.min(room.bytes / size_of::<T>()));
        let mut gathered = Vec::with_capacity(fitting);
        let Some(room) = self.room else {
            gathered.extend(items);
            return gathered;
        };
        let mut bytes = 0;
        for item in items {
            bytes += item.weight();
            if bytes > room.bytes {
                let all = (bytes / (gathered.len() + 1)).saturating_mul(count).max(bytes);
                self.stop(Lack::Reply(all.saturating_add(all / 8)));
                break;
            }
            gathered.push(item);
        }
        gathered
    }
}

/// An element of a reply.
pub(crate) trait Weighed {
    /// What it takes in memory, and once more when it is encoded.
    fn weight(&self) -> usize;
}

impl Weighed for Reply<'_> {
    #[inline]
    fn weight(&self) -> usize {
        let nested =
            if let Reply::Array(items) = self { items.iter().map(nested).sum() } else { 0 };
        (1 + nested) * size_of::<Reply<'_>>() + self.size().copied_bytes
    }
}

impl Weighed for (Reply<'_>, Reply<'_>) {
    #[inline]
    fn weight(&self) -> usize {
        self.0.weight() + self.1.weight()
    }
}

/// An element, and those directly in it, as in an entry of a stream.
fn nested(reply: &Reply<'_>) -> usize {
    if let Reply::Array(items) = reply { 1 + items.len() } else { 1 }
}

/// A stored string, as the owner of a [`Bytes`].
struct SharedString(Shared<Box<[u8]>>);

impl AsRef<[u8]> for SharedString {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl View<'_> {
    /// The reply with the whole string at a key.
    #[inline]
    pub(crate) fn string_reply<'v>(&'v self, key: &[u8], string: StoredString<'v>) -> Reply<'v> {
        match string {
            StoredString::Bytes(bytes) if bytes.len() >= SHARED_BYTES_MIN && self.taken.shares => {
                self.shared_string(key).map_or_else(|| string.reply(), Reply::Shared)
            }
            StoredString::Paged(paged) if !self.may_copy(paged.len()) => Reply::Null,
            _ => string.reply(),
        }
    }

    /// Whether there is room for a copy of so many bytes in the reply.
    pub(crate) fn may_copy(&self, bytes: usize) -> bool {
        let Taken { room, bytes: taken, .. } = &self.taken;
        if room.is_some_and(|room| bytes > room.bytes) {
            // This is exact, unless other strings follow.
            self.taken.stop(Lack::Reply(taken.get() + bytes + bytes / 8));
        }
        self.taken.take(bytes)
    }

    /// The same for an exported key of `len` bytes, on which a coordinator will run a command.
    pub(crate) fn may_export(&self, found: Found<'_>, len: usize) -> bool {
        let used = found.packed().heap_bytes() + self.elements(found) * COPIED_ELEMENT_BYTES;
        self.may_copy(len + used / EXPORT_COPIES)
    }

    #[inline(never)]
    fn shared_string(&self, key: &[u8]) -> Option<Bytes> {
        match self.peek(key)?.value() {
            Value::Object(Object::String(LongString::Shared(string))) => {
                Some(Bytes::from_owner(SharedString(string.clone())))
            }
            _ => None,
        }
    }

    /// Begins a command; `false`: its arguments or its keys are too large for the room.
    #[inline]
    pub(crate) fn has_room_for(&self, call: &Call<'_>) -> bool {
        self.taken.bytes.set(0);
        let spec = &call.command.spec;
        let Some(room) = self.taken.room else { return true };
        let has_room = spec.flags.has(Flags::GATHERS)
            || (spec.is_short() && !spec.flags.has(Flags::COPIES))
            || self.weigh_keys(call);
        if call.args.len() >= MANY_ARGUMENTS && spec.replica_bytes(call.args) > room.bytes {
            self.taken.stop(Lack::Work(spec.replica_bytes(call.args)));
            return false;
        }
        has_room
    }

    fn weigh_keys(&self, call: &Call<'_>) -> bool {
        let (spec, mut bytes, mut elements) = (&call.command.spec, 0, 0);
        if spec.flags.has(Flags::KEYLESS_DATA) {
            return self.taken.has_time(self.len().saturating_mul(VISIT_BYTES));
        }
        let copies = spec.flags.has(Flags::COPIES);
        // Malformed arguments name no keys, and the reply is an error.
        let _ = spec.key_indexes(call.args, &mut |index| {
            let Some(found) = self.peek(call.args[index]) else { return };
            // Reads of filters and sketches look at a few places.
            if copies || found.kind() == Kind::Json || !found.kind().is_of_module() {
                bytes += found.packed().heap_bytes();
                elements += if copies { self.elements(found) } else { 0 };
            }
        });
        // Few long elements are copied twice: into a buffer, and from there into the chunks of a reply.
        let needed = bytes + bytes.max(elements * COPIED_ELEMENT_BYTES);
        if copies && self.taken.room.is_some_and(|room| needed > room.bytes) {
            self.taken.stop(Lack::Work(needed));
        } else if copies {
            // It fits. What the command multiplies comes on top.
            let _ = self.budget().take_room(needed);
        }
        self.taken.has_time(bytes) && self.taken.lack().is_none()
    }

    fn elements(&self, found: Found<'_>) -> usize {
        let list = found.data::<List>().map(|list| list.len());
        let set = || found.data::<Set>().map(|set| set.len());
        let zset = || found.data::<Zset>().map(|zset| zset.len());
        let hash = || found.data::<Hash>().map(|hash| hash.len(self.now_ms()));
        list.or_else(|_| set()).or_else(|_| zset()).or_else(|_| hash()).unwrap_or(0)
    }

    /// Clones of the keys of these calls, by slot; `None`: the calls are brief, or reach other keys too.
    fn clones(&mut self, calls: &[Call<'_>]) -> Option<Vec<(Unit, Mutex<SlotData>)>> {
        let others =
            [Flags::KEYLESS_DATA, Flags::PATTERN_KEYS, Flags::KEPT_REPLIES, Flags::OTHER_DB];
        let (mut keys, mut bytes) = (Vec::new(), 0);
        for Call { command, args, db } in calls {
            others.iter().all(|flag| !command.spec.flags.has(*flag)).then_some(())?;
            // Malformed arguments name no keys, and the reply is an error.
            let _ = command.spec.key_indexes(args, &mut |index| {
                let key = KeyRef { db: *db, key: args[index] };
                let held = self.locks.get(self.keyspace, key);
                let packed = held.and_then(|held| held.data.get(self.keyspace.hashed(key.key)));
                bytes += packed.map_or(0, |packed| packed.heap_bytes());
                keys.extend(held.filter(|_| packed.is_some()).map(|held| (held.unit, key)));
            });
        }
        // Even small keys can take long, as in LCS.
        let may_take_long = self.taken.room.is_some_and(|room| room.steps.is_none());
        (bytes > if may_take_long { 0 } else { QUICK_BYTES }).then_some(())?;
        keys.sort_unstable_by_key(|(unit, key)| (*unit, key.key));
        keys.dedup();
        let mut slots: Vec<(Unit, Mutex<SlotData>)> = Vec::new();
        for (unit, key) in keys {
            if slots.last().is_none_or(|(last, _)| *last != unit) {
                slots.push((unit, Mutex::default()));
            }
            // The access of a clone would not keep its key from being evicted.
            self.enter(key.db);
            without_lookups(|| self.find(key.key));
            let hashed = self.keyspace.hashed(key.key);
            let packed = self.locks.get_unit(unit)?.data.get(hashed)?.clone();
            slots.last_mut()?.1.get_mut().insert(hashed.hash, packed);
        }
        Some(slots)
    }
}

impl Keyspace {
    /// [`Keyspace::read`] for a client. After a [`Lack`], the replies so far have to be dropped.
    #[inline]
    pub fn read_within(
        &self,
        calls: &[Call<'_>],
        now_ms: u64,
        room: &Room,
        reply: &mut dyn FnMut(Reply<'_>),
    ) -> Result<bool, Lack> {
        let locks = Locks::take_within(self, calls, room)?;
        let mut view = View::new(self, locks, now_ms.max(self.last_now_ms()), None);
        view.keep_within(Taken { shares: true, ..Taken::without_sharing(room) });
        match room.is_quick {
            true => self.run_reads(&mut view, calls, reply),
            false => self.read_clones(view, calls, reply),
        }
    }

    /// Runs reads on clones of their keys, if they may take long. The view's slots are unlocked meanwhile.
    pub(crate) fn read_clones(
        &self,
        mut view: View<'_>,
        calls: &[Call<'_>],
        reply: &mut dyn FnMut(Reply<'_>),
    ) -> Result<bool, Lack> {
        let Some(slots) = view.clones(calls) else {
            return self.run_reads(&mut view, calls, reply);
        };
        let layout = || (self.map_version(), self.hash_seed());
        let (before, log_ms, now_ms) = (layout(), self.last_now_ms(), view.now_ms());
        let taken = std::mem::take(&mut view.taken);
        drop(view);
        let held = slots.iter().map(|(unit, data)| Held { unit: *unit, data: data.lock() });
        let mut view = View::new(self, Locks::Many(held.collect()), now_ms, None);
        view.keep_within(taken);
        view.cloned_at_ms = Some(log_ms);
        let is_settled = self.run_reads(&mut view, calls, reply)?;
        // After SWAPDB or a snapshot, the keys were looked for in other places.
        if layout() == before { Ok(is_settled) } else { Err(Lack::Time(QUICK_BYTES)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Clock, NoObserver};

    fn call<'a>(args: &'a [&'a [u8]]) -> [Call<'a>; 1] {
        [Call { command: crate::lookup(args).unwrap(), args, db: 0 }]
    }

    fn lack(write: &[&[u8]], read: &[&[u8]], room: &Room) -> Option<Lack> {
        let keyspace = Keyspace::new(1);
        keyspace.write(&call(write), Clock { now_ms: 1, seed: 1 }, &mut NoObserver, &mut |_| {});
        keyspace.read_within(&call(read), 1, room, &mut |_| {}).err()
    }

    #[test]
    fn what_a_read_spends_of_its_budget_has_to_fit_its_room() {
        let (set, compare): (&[&[u8]], &[&[u8]]) =
            (&[b"set", b"k", &[b'x'; 1000]], &[b"lcs", b"k", b"k"]);
        assert_eq!(lack(set, compare, &Room::QUICK), Some(Lack::Time(1_000_000)));
        assert!(matches!(lack(set, compare, &Room::of(100_000)), Some(Lack::Work(125_000..))));
        assert_eq!(lack(set, compare, &Room::of(QUICK_BYTES)), None);

        let (add, draw): (&[&[u8]], &[&[u8]]) =
            (&[b"sadd", b"k", b"m"], &[b"srandmember", b"k", b"-10000"]);
        assert!(matches!(lack(add, draw, &Room::QUICK), Some(Lack::Work(_))));
    }

    #[test]
    fn quick_reads_do_not_wait_for_a_locked_slot() {
        let (keyspace, set): (_, &[&[u8]]) = (Keyspace::new(1), &[b"set", b"k", b"text"]);
        keyspace.write(&call(set), Clock { now_ms: 1, seed: 1 }, &mut NoObserver, &mut |_| {});
        let _written = keyspace.lock_slot(0, crate::slot::slot_of(b"k"));
        let lack = |args| keyspace.read_within(&call(args), 1, &Room::QUICK, &mut |_| {}).err();
        let reads: [&[&[u8]]; 5] = [
            &[b"get", b"k"],
            &[b"mget", b"other", b"k"],
            &[b"scan", b"0"],
            &[b"randomkey"],
            &[b"sort_ro", b"other", b"by", b"*"],
        ];
        for read in reads {
            let [call] = call(read);
            assert_eq!(
                keyspace
                    .without_touching(&call, (1, &Room::QUICK), || Ok(lack(read)))
                    .unwrap_or_else(Some),
                Some(Lack::Lock)
            );
            assert_eq!((lack(read), keyspace.reply_bytes(&call)), (Some(Lack::Lock), None));
        }
        assert_eq!(lack(&[b"get", b"other"]), None);
        assert_eq!(keyspace.is_over_at_a_glance(0, b"k", 1), None);
    }

    #[test]
    fn a_long_read_of_small_keys_keeps_no_slot_locked() {
        let (keyspace, set): (_, &[&[u8]]) = (Keyspace::new(1), &[b"set", b"k", b"text"]);
        keyspace.write(&call(set), Clock { now_ms: 1, seed: 1 }, &mut NoObserver, &mut |_| {});
        let (slots, slot) = (keyspace.stored(0).slots().unwrap(), crate::slot::slot_of(b"k"));
        let mut is_locked = None;
        let mut look = |_: Reply<'_>| is_locked = Some(slots[usize::from(slot)].data.is_locked());
        keyspace
            .read_within(&call(&[b"lcs", b"k", b"k"]), 1, &Room::of(QUICK_BYTES), &mut look)
            .unwrap();
        assert_eq!(is_locked, Some(false));

        let mut look = |_: Reply<'_>| is_locked = Some(slots[usize::from(slot)].data.is_locked());
        keyspace.read_at(&call(&[b"lcs", b"k", b"k"]), (1, QUICK_BYTES), true, &mut look).unwrap();
        assert_eq!(is_locked, Some(false));
    }
}

//! Consumer groups: how far each has read, and which consumer has which entries pending.
//!
//! Invariants: a group's pending entries are the union of those of its consumers, and each belongs
//! to one consumer; groups and consumers are sorted by name.

use std::borrow::Cow;

use super::claim_order::ClaimOrder;
use super::id::Id;
use super::log::Log;
use crate::command::{Level, level};
use crate::pages::{COUNT_BYTES, OrderedMap, Sequence, Shared, SharedBytes};
use crate::wire::Fault;

/// The groups of a stream.
#[derive(Clone, Debug, Default)]
pub(crate) struct Groups {
    by_name: OrderedMap<SharedBytes, Shared<Group>>,
    /// Heap bytes of the groups and their names.
    bytes: usize,
}

/// A consumer group.
#[derive(Clone, Debug, Default)]
pub(crate) struct Group {
    pub(super) progress: Progress,
    pending: OrderedMap<Id, Pending>,
    /// The pending entries as readers claim them; `None` before one has done so, or an entry was released.
    claim_order: Option<ClaimOrder>,
    /// The consumers' numbers by their names, whose bytes they share with the consumers.
    numbers: OrderedMap<SharedBytes, ConsumerNumber>,
    /// The consumers by their numbers.
    consumers: Sequence<Option<Shared<Consumer>>>,
    /// Numbers of deleted consumers, for reuse. They may differ between replicas, so nothing
    /// visible may depend on them.
    free: Sequence<ConsumerNumber>,
    /// Heap bytes of the consumers.
    consumer_bytes: usize,
}

/// How far a group has read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The id of the last delivered entry.
    pub(crate) last_id: Id,
    /// The number of entries ever added up to that id, if it is known.
    pub(crate) entries_read: Option<u64>,
}

/// A pending entry: its consumer and its last delivery.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pending {
    pub(super) delivery: Delivery,
    /// `None`: it was released (XNACK). Then `delivery.at_ms` is not a time but its place among the released entries,
    /// which is so small that the entry counts as idle for decades.
    pub(super) consumer: Option<ConsumerNumber>,
}

impl Pending {
    /// When it was last delivered; 0 if it was released since.
    pub(super) fn delivered_ms(&self) -> u64 {
        if self.consumer.is_some() { self.delivery.at_ms } else { 0 }
    }

    /// For how long it has been with its consumer; -1 if it has none.
    pub(super) fn idle_ms(&self, now_ms: u64) -> i64 {
        let idle_ms = now_ms.wrapping_sub(self.delivery.at_ms) as i64;
        if self.consumer.is_some() { idle_ms.max(0) } else { -1 }
    }

    /// Whether its last delivery was at least so long ago.
    pub(super) fn has_waited(&self, idle_ms_min: i64, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.delivery.at_ms) as i64 >= idle_ms_min
    }
}

/// The number of deliveries of an entry that will never be processed (XNACK FATAL).
pub(super) const DELIVERIES_MAX: u64 = i64::MAX as u64;

/// When an entry was last delivered, and how many times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Delivery {
    /// Unix time in milliseconds.
    pub(crate) at_ms: u64,
    /// The number of deliveries; clients may set it (XCLAIM RETRYCOUNT).
    pub(crate) count: u64,
}

impl Delivery {
    /// The number of deliveries after another one. Older versions exceed the maximum, and show a negative number.
    pub(super) fn next_count(self, level: Level) -> u64 {
        match self.count {
            DELIVERIES_MAX if level::answers_as_redis_8(level) => DELIVERIES_MAX,
            count => count.wrapping_add(1),
        }
    }
}

/// The number of a consumer: its index in `Group::consumers`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ConsumerNumber(u32);

impl ConsumerNumber {
    fn index(self) -> usize {
        self.0 as usize
    }
}

/// A consumer.
#[derive(Clone, Debug)]
pub(crate) struct Consumer {
    name: SharedBytes,
    pub(super) times: Times,
    pending: OrderedMap<Id, ()>,
}

/// When a consumer was last seen and active, in Unix milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Times {
    /// When it last tried to read or claim entries, or was created.
    pub(crate) seen_ms: u64,
    /// When it last got entries, if it ever did.
    pub(crate) active_ms: Option<u64>,
}

impl Consumer {
    /// Its name.
    pub(crate) fn name(&self) -> &[u8] {
        &self.name
    }

    /// When it was last seen and active.
    pub(crate) fn times(&self) -> Times {
        self.times
    }

    /// The number of its pending entries.
    pub(crate) fn len(&self) -> usize {
        self.pending.len()
    }

    /// The ids of its pending entries.
    pub(crate) fn pending(&self) -> impl Iterator<Item = Id> {
        self.pending.iter().map(|(id, ())| *id)
    }

    fn heap_bytes(&self) -> usize {
        COUNT_BYTES + size_of::<Consumer>() + self.name.heap_bytes() + self.pending.heap_bytes()
    }
}

impl Groups {
    /// Number of groups.
    pub(crate) fn len(&self) -> usize {
        self.by_name.len()
    }

    /// The groups with their names, sorted by name.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (&[u8], &Group)> {
        self.by_name.iter().map(|(name, group)| (&**name, &**group))
    }

    pub(super) fn get(&self, name: &[u8]) -> Option<&Group> {
        self.by_name.get(name).map(|group| &**group)
    }

    /// Adds a group. Returns `false` if there is one with this name.
    pub(crate) fn insert(&mut self, name: &[u8], group: Group) -> bool {
        if self.get(name).is_some() {
            return false;
        }
        let name = SharedBytes::from(name);
        self.bytes += name.heap_bytes() + group.heap_bytes();
        self.by_name.insert(name, Shared::new(group));
        true
    }

    pub(super) fn remove(&mut self, name: &[u8]) -> bool {
        let Some(group) = self.by_name.remove(name) else { return false };
        self.bytes -= SharedBytes::from(name).heap_bytes() + group.heap_bytes();
        true
    }

    /// Changes a group, if it exists.
    pub(super) fn edit<R>(&mut self, name: &[u8], edit: impl FnOnce(&mut Group) -> R) -> Option<R> {
        let group = self.by_name.get_mut(name)?;
        let before = group.heap_bytes();
        let result = edit(Shared::make_mut(group));
        self.bytes = self.bytes + group.heap_bytes() - before;
        Some(result)
    }

    /// Removes entries, whose ids are ascending, from the pending ones of every group. Returns those that any group
    /// had. A group takes no longer than it has pending entries, however many ids there are.
    pub(super) fn acknowledge(&mut self, ids: &[Id]) -> Vec<Id> {
        let concerned =
            self.by_name.iter().filter(|(_, group)| group.first_pending_of(ids).is_some());
        let names: Vec<SharedBytes> = concerned.map(|(name, _)| name.clone()).collect();
        let mut were_pending = vec![false; ids.len()];
        for name in names {
            self.edit(&name, |group| {
                let mut at = 0;
                while let Some(skipped) = group.first_pending_of(&ids[at..]) {
                    at += skipped;
                    were_pending[at] = group.acknowledge(ids[at]);
                }
            });
        }
        ids.iter().zip(were_pending).filter_map(|(id, was)| was.then_some(*id)).collect()
    }

    /// Bytes on the heap.
    pub(super) fn heap_bytes(&self) -> usize {
        self.bytes + self.by_name.heap_bytes()
    }
}

/// Reading.
impl Group {
    /// A group without consumers.
    pub(crate) fn new(progress: Progress) -> Group {
        Group { progress, ..Group::default() }
    }

    /// How far it has read.
    pub(crate) fn progress(&self) -> Progress {
        self.progress
    }

    /// The number of pending entries.
    pub(crate) fn len(&self) -> usize {
        self.pending.len()
    }

    /// The ids of the first and the last pending entry.
    pub(super) fn ends(&self) -> Option<(Id, Id)> {
        Some((self.pending.first()?.0, self.pending.last()?.0))
    }

    pub(super) fn pending(&self, id: Id) -> Option<&Pending> {
        self.pending.get(&id)
    }

    /// The pending entries from an id on.
    pub(super) fn pending_from(&self, start: Id) -> impl Iterator<Item = (Id, &Pending)> {
        self.pending.iter_after(move |id| *id < start).map(|(id, pending)| (*id, pending))
    }

    /// The index of the first of some ascending ids that is pending.
    fn first_pending_of(&self, ids: &[Id]) -> Option<usize> {
        let mut at = 0;
        loop {
            let (next, _) = self.pending_from(*ids.get(at)?).next()?;
            if next == ids[at] {
                return Some(at);
            }
            at += ids[at..].partition_point(|id| *id < next);
        }
    }

    /// The same for a single consumer.
    pub(super) fn pending_of<'g>(
        &'g self,
        consumer: &'g Consumer,
        start: Id,
    ) -> impl Iterator<Item = (Id, &'g Pending)> {
        consumer.pending.iter_after(move |id| *id < start).map(|&(id, ())| {
            (id, self.pending.get(&id).expect("a consumer's pending entry is in its group"))
        })
    }

    /// When and how often each pending entry was delivered.
    pub(crate) fn deliveries(&self) -> impl Iterator<Item = (Id, Delivery)> {
        let delivery =
            |pending: &Pending| Delivery { at_ms: pending.delivered_ms(), ..pending.delivery };
        self.pending_from(Id::MIN).map(move |(id, pending)| (id, delivery(pending)))
    }

    /// The entries that were released, in that order.
    pub(crate) fn released(&self) -> impl Iterator<Item = Id> {
        self.claim_order.iter().flat_map(ClaimOrder::released)
    }

    /// The pending entries as readers claim them, after [`Group::order_claims`].
    pub(super) fn claimable(&self) -> impl Iterator<Item = (Id, &Pending)> {
        let ids = self.claim_order.iter().flat_map(ClaimOrder::ids);
        ids.map(|id| (id, self.pending.get(&id).expect("the order has only pending entries")))
    }

    /// The order in which readers claim the pending entries, also before [`Group::order_claims`].
    pub(super) fn claim_order(&self) -> Cow<'_, ClaimOrder> {
        let sort = || Cow::Owned(ClaimOrder::of(self.pending_from(Id::MIN)));
        self.claim_order.as_ref().map_or_else(sort, Cow::Borrowed)
    }

    /// The name of a pending entry's consumer; empty if it has none.
    pub(super) fn owner(&self, pending: &Pending) -> &[u8] {
        pending.consumer.map_or(b"", |number| self.consumer(number).name())
    }

    /// The consumers, sorted by name.
    pub(crate) fn consumers(&self) -> impl ExactSizeIterator<Item = &Consumer> {
        self.numbers.iter().map(|(_, number)| self.consumer(*number))
    }

    /// A function that tells the index of a consumer in [`Group::consumers`].
    pub(super) fn consumer_indexes(&self) -> impl Fn(ConsumerNumber) -> u32 {
        let mut indexes = vec![0; self.consumers.len()];
        for (index, (_, number)) in (0..).zip(self.numbers.iter()) {
            indexes[number.index()] = index;
        }
        move |number| indexes[number.index()]
    }

    pub(super) fn number(&self, name: &[u8]) -> Option<ConsumerNumber> {
        self.numbers.get(name).copied()
    }

    pub(super) fn consumer(&self, number: ConsumerNumber) -> &Consumer {
        self.consumers
            .get(number.index())
            .and_then(Option::as_deref)
            .expect("a consumer keeps its number")
    }

    /// The number of entries that are not delivered yet, if it is known without counting them.
    pub(super) fn lag(&self, log: &Log, level: Level) -> Option<i64> {
        let added = log.counters().entries_added;
        let Progress { last_id, entries_read } = self.progress;
        if level::answers_as_redis_8(level) && last_id < log.first_id() {
            // It has read none of those that are left.
            return (!log.has_gap_from(log.first_id())).then_some(log.len() as i64);
        }
        let read = match entries_read {
            _ if added == 0 => 0,
            _ if level::answers_as_redis_8(level) && log.len() == 0 => added,
            Some(read) if !log.has_gap_from(last_id) => read,
            _ => log.added_through(last_id)?,
        };
        Some(added.wrapping_sub(read) as i64)
    }

    fn heap_bytes(&self) -> usize {
        COUNT_BYTES
            + size_of::<Group>()
            + self.pending.heap_bytes()
            + self.claim_order.as_ref().map_or(0, ClaimOrder::heap_bytes)
            + self.numbers.heap_bytes()
            + self.consumers.heap_bytes()
            + self.free.heap_bytes()
            + self.consumer_bytes
    }
}

/// Changing.
impl Group {
    /// Notes that an entry is delivered, if it is after the last one.
    pub(super) fn advance(&mut self, id: Id, log: &Log, level: Level) {
        let Progress { last_id, entries_read } = self.progress;
        if id <= last_id {
            return;
        }
        let is_next = match level::answers_as_redis_8(level) {
            true => last_id >= log.first_id() && !log.has_gap_from(last_id),
            false => !log.has_gap_from(id),
        };
        let entries_read = match entries_read {
            Some(read) if is_next => Some(read.wrapping_add(1)),
            _ if log.counters().entries_added > 0 => log.added_through(id),
            unknown => unknown,
        };
        self.progress = Progress { last_id: id, entries_read };
    }

    /// Updates when a consumer was seen, and creates it if necessary. Returns its number.
    pub(super) fn touch_consumer(&mut self, name: &[u8], now_ms: u64) -> ConsumerNumber {
        let number = self.create(name, now_ms).unwrap_or_else(|number| number);
        self.edit_consumer(number, |consumer| consumer.times.seen_ms = now_ms);
        number
    }

    /// Notes that a consumer got entries.
    pub(super) fn mark_active(&mut self, consumer: ConsumerNumber, now_ms: u64) {
        self.edit_consumer(consumer, |consumer| consumer.times.active_ms = Some(now_ms));
    }

    /// Creates a consumer; `Err` with its number if there is one with this name.
    pub(super) fn create(
        &mut self,
        name: &[u8],
        now_ms: u64,
    ) -> Result<ConsumerNumber, ConsumerNumber> {
        self.add(name, Times { seen_ms: now_ms, active_ms: None })
    }

    fn add(&mut self, name: &[u8], times: Times) -> Result<ConsumerNumber, ConsumerNumber> {
        if let Some(number) = self.number(name) {
            return Err(number);
        }
        let number = match self.free.len().checked_sub(1) {
            Some(last) => self.free.remove(last),
            None => {
                let index = u32::try_from(self.consumers.len());
                self.consumers.push(None);
                ConsumerNumber(index.expect("memory ends before four billion consumers"))
            }
        };
        let consumer = Consumer { name: name.into(), times, pending: OrderedMap::default() };
        self.consumer_bytes += consumer.heap_bytes();
        self.numbers.insert(consumer.name.clone(), number);
        *self.place_of(number) = Some(Shared::new(consumer));
        Ok(number)
    }

    /// Deletes a consumer with its pending entries. Returns how many there were.
    pub(super) fn remove(&mut self, name: &[u8]) -> Option<usize> {
        let number = self.numbers.remove(name)?;
        let consumer = self.place_of(number).take().expect("a consumer keeps its number");
        self.consumer_bytes -= consumer.heap_bytes();
        for id in consumer.pending() {
            self.remove_pending(id);
        }
        self.free.push(number);
        Some(consumer.pending.len())
    }

    /// Makes an entry pending for a consumer, and takes it from any other one.
    pub(super) fn assign(&mut self, id: Id, consumer: ConsumerNumber, delivery: Delivery) {
        let before = self.set_pending(id, Pending { delivery, consumer: Some(consumer) });
        let before = before.and_then(|pending| pending.consumer);
        if before == Some(consumer) {
            return;
        }
        if let Some(before) = before {
            self.edit_consumer(before, |owner| owner.pending.remove(&id));
        }
        self.edit_consumer(consumer, |owner| owner.pending.insert(id, ()));
    }

    /// Makes an entry pending without a consumer, as the last of those that were released.
    pub(super) fn release(&mut self, id: Id, count: u64) {
        let at_ms = self.order_claims().next_release();
        let released = Pending { delivery: Delivery { at_ms, count }, consumer: None };
        let before = self.set_pending(id, released);
        if let Some(before) = before.and_then(|pending| pending.consumer) {
            self.edit_consumer(before, |owner| owner.pending.remove(&id));
        }
    }

    /// Notes that a pending entry was delivered to its consumer again.
    pub(super) fn redeliver(&mut self, id: Id, now_ms: u64, level: Level) {
        let Some(pending) = self.pending.get_mut(&id).filter(|pending| pending.consumer.is_some())
        else {
            return;
        };
        let before = *pending;
        let count = before.delivery.next_count(level);
        pending.delivery = Delivery { at_ms: now_ms, count };
        if let Some(order) = &mut self.claim_order {
            order.replace(id, Some(&before), Some(pending));
        }
    }

    /// Removes a pending entry. Returns whether there was one.
    pub(super) fn acknowledge(&mut self, id: Id) -> bool {
        let Some(pending) = self.remove_pending(id) else { return false };
        if let Some(consumer) = pending.consumer {
            self.edit_consumer(consumer, |owner| owner.pending.remove(&id));
        }
        true
    }

    /// Sorts the pending entries as readers claim them, and keeps them sorted from now on.
    pub(super) fn order_claims(&mut self) -> &mut ClaimOrder {
        let pending = self.pending.iter().map(|(id, pending)| (*id, pending));
        self.claim_order.get_or_insert_with(|| ClaimOrder::of(pending))
    }

    fn set_pending(&mut self, id: Id, pending: Pending) -> Option<Pending> {
        let before = self.pending.insert(id, pending);
        if let Some(order) = &mut self.claim_order {
            order.replace(id, before.as_ref(), Some(&pending));
        }
        before
    }

    fn remove_pending(&mut self, id: Id) -> Option<Pending> {
        let before = self.pending.remove(&id);
        if let Some(order) = &mut self.claim_order {
            order.replace(id, before.as_ref(), None);
        }
        before
    }

    fn place_of(&mut self, number: ConsumerNumber) -> &mut Option<Shared<Consumer>> {
        self.consumers.get_mut(number.index()).expect("every number has a place")
    }

    fn edit_consumer<R>(&mut self, number: ConsumerNumber, edit: impl FnOnce(&mut Consumer) -> R) {
        let consumer = self.place_of(number).as_mut().expect("a consumer keeps its number");
        let before = consumer.heap_bytes();
        edit(Shared::make_mut(consumer));
        let after = consumer.heap_bytes();
        self.consumer_bytes = self.consumer_bytes + after - before;
    }
}

/// Decoding. Checks all invariants.
impl Group {
    /// Adds a consumer without pending entries.
    pub(crate) fn push_consumer(
        &mut self,
        name: &[u8],
        times: Times,
    ) -> Result<ConsumerNumber, Fault> {
        self.add(name, times).map_err(|_| "a group with a duplicate consumer")
    }

    /// Adds a pending entry, which must be new.
    pub(crate) fn push_pending(
        &mut self,
        id: Id,
        consumer: ConsumerNumber,
        delivery: Delivery,
    ) -> Result<(), Fault> {
        if self.pending.get(&id).is_some() {
            return Err("a group with a duplicate pending entry");
        }
        self.assign(id, consumer, delivery);
        Ok(())
    }

    /// Adds a pending entry that was released after the others; it must be new.
    pub(crate) fn push_released(&mut self, id: Id, count: u64) -> Result<(), Fault> {
        if self.pending.get(&id).is_some() {
            return Err("a group with a duplicate pending entry");
        }
        self.release(id, count);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::super::{Stream, codec};
    use super::*;
    use crate::wire::WireReader;

    /// The consumers and their pending entries. Released entries have no name.
    #[derive(Default)]
    struct Model {
        consumers: BTreeMap<Vec<u8>, Times>,
        pending: BTreeMap<Id, (Vec<u8>, Delivery)>,
        released: Vec<Id>,
    }

    const LEVEL: Level = Level::MAX;

    #[derive(Clone, Debug)]
    enum Step {
        Touch(u8),
        Create(u8),
        Remove(u8),
        Assign(u8, u64, u64),
        Redeliver(u64),
        Acknowledge(u64, u64),
        Release(u64, u64),
        OrderClaims,
        StoreAndLoad,
        Copy,
    }

    fn step() -> impl Strategy<Value = Step> {
        let (name, id) = (|| 0..6_u8, || 0..300_u64);
        prop_oneof![
            2 => name().prop_map(Step::Touch),
            2 => name().prop_map(Step::Create),
            1 => name().prop_map(Step::Remove),
            8 => (name(), id(), 1..50_u64).prop_map(|(name, id, n)| Step::Assign(name, id, n)),
            2 => id().prop_map(Step::Redeliver),
            6 => (id(), 1..50_u64).prop_map(|(id, n)| Step::Acknowledge(id, n)),
            2 => (id(), 1..20_u64).prop_map(|(id, n)| Step::Release(id, n)),
            1 => Just(Step::OrderClaims),
            1 => Just(Step::StoreAndLoad),
            1 => Just(Step::Copy),
        ]
    }

    fn id(number: u64) -> Id {
        Id { ms: number / 3, seq: number % 3 }
    }

    fn stored_and_loaded(stream: &Stream) -> Stream {
        let (mut bytes, mut again) = (Vec::new(), Vec::new());
        crate::wire::WireWriter::append_to(&mut bytes, |out| codec::encode(stream, out));
        let loaded = codec::decode(&mut WireReader::new(&bytes)).unwrap();
        crate::wire::WireWriter::append_to(&mut again, |out| codec::encode(&loaded, out));
        assert_eq!(bytes, again);
        loaded
    }

    impl Model {
        fn step(&mut self, stream: &mut Stream, step: &Step, now_ms: u64) {
            let edit = |group: &mut Group, _: &Log| self.step_group(group, step, now_ms);
            match step {
                Step::StoreAndLoad => *stream = stored_and_loaded(stream),
                Step::Copy => *stream = stream.clone(),
                _ => stream.edit_group(b"group", edit).unwrap(),
            }
        }

        fn step_group(&mut self, group: &mut Group, step: &Step, now_ms: u64) {
            let new = Times { seen_ms: now_ms, active_ms: None };
            match step {
                Step::Touch(name) => {
                    let number = group.touch_consumer(&[*name], now_ms);
                    group.mark_active(number, now_ms);
                    let times = Times { seen_ms: now_ms, active_ms: Some(now_ms) };
                    self.consumers.insert(vec![*name], times);
                }
                Step::Create(name) => {
                    let is_new = !self.consumers.contains_key(&vec![*name]);
                    assert_eq!(group.create(&[*name], now_ms).is_ok(), is_new);
                    self.consumers.entry(vec![*name]).or_insert(new);
                }
                Step::Remove(name) => {
                    let before = self.pending.len();
                    self.pending.retain(|_, (owner, _)| *owner != [*name]);
                    let acknowledged = before - self.pending.len();
                    let was_there = self.consumers.remove(&vec![*name]).is_some();
                    assert_eq!(group.remove(&[*name]), was_there.then_some(acknowledged));
                }
                Step::Assign(name, from, count) => {
                    let Some(number) = group.number(&[*name]) else { return };
                    for at in *from..from + count {
                        let delivery = Delivery { at_ms: now_ms, count: at };
                        group.assign(id(at), number, delivery);
                        self.pending.insert(id(at), (vec![*name], delivery));
                    }
                }
                Step::Redeliver(at) => {
                    group.redeliver(id(*at), now_ms, LEVEL);
                    if let Some((owner, delivery)) = self.pending.get_mut(&id(*at))
                        && !owner.is_empty()
                    {
                        *delivery = Delivery { at_ms: now_ms, count: delivery.count + 1 };
                    }
                }
                Step::Release(from, count) => {
                    for at in (*from..from + count).rev() {
                        group.release(id(at), at);
                        self.pending.insert(id(at), (Vec::new(), Delivery { at_ms: 0, count: at }));
                        self.released.retain(|released| *released != id(at));
                        self.released.push(id(at));
                    }
                }
                Step::OrderClaims => drop(group.order_claims()),
                Step::Acknowledge(from, count) => {
                    for at in *from..from + count {
                        let was_there = self.pending.remove(&id(at)).is_some();
                        assert_eq!(group.acknowledge(id(at)), was_there);
                    }
                }
                Step::StoreAndLoad | Step::Copy => unreachable!("handled for the whole stream"),
            }
            let is_released =
                |id: &Id| self.pending.get(id).is_some_and(|(owner, _)| owner.is_empty());
            self.released.retain(is_released);
        }

        fn check(&self, groups: &Groups) {
            let group = groups.get(b"group").unwrap();
            let read = |(id, pending): (Id, &Pending)| {
                let delivery = Delivery { at_ms: pending.delivered_ms(), ..pending.delivery };
                (id, (group.owner(pending).to_vec(), delivery))
            };
            let all: Vec<_> = group.pending_from(Id::MIN).map(read).collect();
            let expected: Vec<_> = self.pending.clone().into_iter().collect();
            assert_eq!(all, expected);
            assert_eq!(group.len(), expected.len());
            let ends = expected.first().map(|(id, _)| *id).zip(expected.last().map(|(id, _)| *id));
            assert_eq!(group.ends(), ends);
            let consumers = group.consumers().map(|one| (one.name().to_vec(), one.times()));
            assert!(consumers.eq(self.consumers.clone()));
            for consumer in group.consumers() {
                let own: Vec<_> = group.pending_of(consumer, Id::MIN).map(read).collect();
                let mut expected = expected.clone();
                expected.retain(|(_, (owner, _))| owner == consumer.name());
                assert_eq!(own, expected);
                assert_eq!(consumer.len(), expected.len());
            }
            self.check_claim_order(group);
            let consumers = group.consumers();
            let bytes: usize = consumers.map(Consumer::heap_bytes).sum();
            assert_eq!(group.consumer_bytes, bytes);
            let bytes: usize = groups.iter().map(|(_, group)| group.heap_bytes()).sum();
            assert_eq!(groups.bytes, bytes);
        }

        fn check_claim_order(&self, group: &Group) {
            assert!(group.released().eq(self.released.iter().copied()));
            let owned = self.pending.iter().filter(|(_, (owner, _))| !owner.is_empty());
            let mut owned: Vec<(u64, Id)> =
                owned.map(|(id, (_, delivery))| (delivery.at_ms, *id)).collect();
            owned.sort_unstable();
            let expected = self.released.iter().copied().chain(owned.iter().map(|(_, id)| *id));
            if group.claim_order.is_some() {
                assert!(group.claimable().map(|(id, _)| id).eq(expected));
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(128))]

        #[test]
        fn each_pending_entry_belongs_to_one_consumer(
            steps in prop::collection::vec(step(), 0..100),
        ) {
            let (mut stream, mut model) = (Stream::default(), Model::default());
            for name in [&b"other"[..], b"group", b"a"] {
                prop_assert!(stream.groups.insert(name, Group::new(Progress::default())));
                prop_assert!(!stream.groups.insert(name, Group::new(Progress::default())));
            }
            for (now_ms, step) in steps.iter().enumerate() {
                // Every other step finds all parts shared.
                let _clone = (now_ms % 2 == 0).then(|| stream.clone());
                model.step(&mut stream, step, now_ms as u64);
                model.check(&stream.groups);
            }
            prop_assert!(stream.groups.remove(b"group"));
            prop_assert!(!stream.groups.remove(b"group"));
            prop_assert!(stream.groups.iter().map(|(name, _)| name).eq([&b"a"[..], b"other"]));
        }
    }
}

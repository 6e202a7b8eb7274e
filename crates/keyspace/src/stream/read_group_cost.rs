//! What XREADGROUP is charged. It changes groups while it reads, so it first goes through all entries that it may
//! return.

use std::collections::BTreeMap;

use smallvec::SmallVec;

use super::Stream;
use super::cost::{self, Reading};
use super::id::Id;
use super::node::Entry;
use super::read::{Request, ids_after};
use super::read_group::Requested;
use crate::access::View;
use crate::budget::{Budget, BudgetExceeded};

/// The steps to sort a pending entry among those to claim.
const SORTING_STEPS: u64 = 16;

/// What a pending entry counts as, in the growth of a log entry.
pub(super) const PENDING_BYTES: usize = 64;

/// Spends the memory of the entries that become pending. The streams must exist and have the group.
pub(super) fn spend_on_deliveries(
    view: &View<'_>,
    request: &Request<'_>,
    all_requested: &[Requested],
) -> Result<(), BudgetExceeded> {
    let [group, _] = request.reader.expect("checked for this command");
    let (budget, count_max) = (view.budget(), request.count.min(request.budget.left().0));
    let adds = |(_, requested): &(_, &Requested)| **requested == Requested::New && !request.noack;
    let streams = request.streams().zip(all_requested).filter(adds).map(|((key, _), _)| {
        view.peek(key)
            .and_then(|found| found.data::<Stream>().ok())
            .expect("the caller has found it")
    });
    let streams: SmallVec<[&Stream; 2]> = streams.collect();
    let count: usize = streams.iter().map(|stream| count_max.min(stream.log.len() as usize)).sum();
    if budget.has_headroom(count.saturating_mul(PENDING_BYTES)) {
        return Ok(());
    }
    streams.into_iter().try_for_each(|stream| {
        let last_id = stream.groups.get(group).expect("the caller has found it").progress.last_id;
        let mut new = stream.log.range(ids_after(last_id)).take(count_max);
        new.try_for_each(|_| budget.spend_memory(PENDING_BYTES))
    })
}

/// Spends the names of the group and the consumer, which each stream compares and may store.
pub(super) fn spend_on_names(budget: &Budget, request: &Request<'_>) -> Result<(), BudgetExceeded> {
    let bytes: usize =
        request.reader.iter().flatten().map(|name| cost::name_bytes(name.len())).sum();
    budget.spend_bytes(bytes.saturating_mul(request.streams().count() - 1))
}

/// Spends the entries of all streams, which must exist and have the group.
pub(super) fn spend_on_entries(
    view: &View<'_>,
    request: &Request<'_>,
    all_requested: &[Requested],
) -> Result<(), BudgetExceeded> {
    let mut forecasts = BTreeMap::new();
    for ((key, _), requested) in request.streams().zip(all_requested) {
        let stream = view.peek(key).and_then(|found| found.data::<Stream>().ok());
        let stream = stream.expect("the caller has found it");
        let forecast = forecasts.entry(key).or_insert(Forecast {
            budget: view.budget(),
            request,
            stream,
            reads: 0,
            last_id: Id::MIN,
            delivered_bytes: 0,
        });
        forecast.read(*requested, view.now_ms())?;
    }
    Ok(())
}

/// What the command may have read of one stream so far.
struct Forecast<'f> {
    budget: &'f Budget,
    request: &'f Request<'f>,
    stream: &'f Stream,
    /// How often it was named.
    reads: usize,
    /// The last of the new entries.
    last_id: Id,
    /// The replies for new and claimed entries, which are pending then, so that each later read may return them.
    delivered_bytes: usize,
}

impl Forecast<'_> {
    fn read(&mut self, requested: Requested, now_ms: u64) -> Result<(), BudgetExceeded> {
        let Forecast { budget, request, stream, .. } = *self;
        let [group, consumer] = request.reader.expect("checked for this command");
        let group = stream.groups.get(group).expect("the caller has found it");
        let reading = if self.reads == 0 { Reading::First } else { Reading::Again };
        self.reads += 1;
        if let Requested::Pending(id) = requested {
            budget.spend_bytes(self.delivered_bytes)?;
            let own = group.number(consumer).map(|number| group.consumer(number));
            let start = id.next().expect("the last id means new entries");
            let pending = own.into_iter().flat_map(|own| group.pending_of(own, start));
            let ids = pending.map(|(id, _)| id).take(self.count());
            return self.spend_on_pending(ids, self.count(), reading).map(|_| ());
        }
        if let Some(idle_ms_min) = request.claim_idle_ms {
            budget.spend_bytes(self.delivered_bytes)?;
            if reading == Reading::Again {
                budget.spend_work(SORTING_STEPS * group.len() as u64)?;
            }
            let is_idle = |id: &Id| {
                let at_ms = group.pending(*id).map_or(0, |pending| pending.delivery.at_ms);
                now_ms.saturating_sub(at_ms) as i64 >= idle_ms_min
            };
            // Each earlier read has moved some to the end of the order.
            let (order, count) = (group.claim_order(), self.count().saturating_mul(self.reads));
            self.delivered_bytes +=
                self.spend_on_pending(order.ids().take_while(is_idle), count, reading)?;
        }
        self.spend_on_new(self.last_id.max(group.progress.last_id), reading)
    }

    /// Spends up to `count` pending entries, and deleted ones between them. Returns the bytes of their replies.
    fn spend_on_pending(
        &self,
        ids: impl Iterator<Item = Id>,
        count: usize,
        reading: Reading,
    ) -> Result<usize, BudgetExceeded> {
        let (log, mut returned) = (&self.stream.log, Returned::default());
        for id in ids {
            cost::spend_on_search(self.budget, log, id, reading)?;
            if let Some(entry) = log.get(id) {
                cost::spend_on_entry(self.budget, log, &entry, reading)?;
                if !returned.add(&entry, count, self.request) {
                    break;
                }
            } else if reading == Reading::Again {
                self.budget.spend_bytes(cost::ENTRY_BYTES)?;
            } else {
                self.budget.spend_elements(cost::ENTRY_ELEMENTS)?;
            }
        }
        Ok(returned.reply_bytes)
    }

    /// Spends the entries after an id. They are delivered only once, however often the stream is named.
    fn spend_on_new(&mut self, last_id: Id, reading: Reading) -> Result<(), BudgetExceeded> {
        let (log, mut returned) = (&self.stream.log, Returned::default());
        cost::spend_on_search(self.budget, log, last_id, reading)?;
        // An entry that MAXCOUNT or MAXSIZE leave out is read each time.
        if self.request.budget.left() != (usize::MAX, usize::MAX) && reading == Reading::Again {
            self.budget.spend_bytes(self.delivered_bytes)?;
        }
        for entry in log.range(ids_after(last_id)) {
            cost::spend_on_entry(self.budget, log, &entry, Reading::First)?;
            self.last_id = entry.id;
            if !returned.add(&entry, self.count(), self.request) {
                break;
            }
        }
        self.delivered_bytes += returned.reply_bytes;
        Ok(())
    }

    /// The most entries that one read looks at.
    fn count(&self) -> usize {
        self.request.count.min(self.request.budget.left().0.saturating_add(1))
    }
}

/// The entries of one read.
#[derive(Default)]
struct Returned {
    entries: usize,
    text_bytes: usize,
    reply_bytes: usize,
}

impl Returned {
    /// Counts an entry. Returns whether another one may follow.
    fn add(&mut self, entry: &Entry<'_>, count: usize, request: &Request<'_>) -> bool {
        self.entries += 1;
        // At least one byte for each, so that MAXSIZE also ends empty ones.
        self.text_bytes += 1 + cost::text_bytes(entry);
        self.reply_bytes += cost::entry_bytes(entry);
        self.entries < count && self.text_bytes <= request.budget.left().1
    }
}

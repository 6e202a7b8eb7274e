//! About how long a reply with entries will be. It takes far less time than the reply, since other clients wait.

use std::collections::BTreeSet;

use super::id::{self, Id};
use super::log::Log;
use super::node::Entry;
use super::read::Request;
use super::{Stream, cost};
use crate::access::View;
use crate::budget;
use crate::command::Args;

/// What RESP adds at least to the text of an entry, and to that of a field.
const ENTRY_BYTES: usize = 24;
const FIELD_BYTES: usize = 12;

/// So many entries are looked up by their ids in a moment.
const LOOKED_UP_MAX: usize = 256;

/// For XREAD and XREADGROUP. A stream that is named again adds no more than a command's budget.
pub(super) fn of_read(view: &View<'_>, args: Args<'_>) -> Option<usize> {
    let Ok(request) = Request::read(args, view.now_ms()) else { return Some(0) };
    let (has_repeats, mut named) = (request.repeats_key(), BTreeSet::new());
    let streams = request.streams().filter(|(key, _)| !has_repeats || named.insert(*key));
    let streams =
        streams.filter_map(|(key, id)| Some((view.peek(key)?.data::<Stream>().ok()?, id)));
    streams.map(|(stream, id)| of_stream(&request, stream, id, view.now_ms())).sum()
}

fn of_stream(request: &Request<'_>, stream: &Stream, id: &[u8], now_ms: u64) -> Option<usize> {
    let (log, (count_max, bytes_max)) = (&stream.log, request.budget.left());
    let (count, start) = (request.count.min(count_max), id::parse(id).ok().and_then(Id::next));
    let from = |start: Option<Id>| start.map_or(0, |start| of_range(log, start, count, bytes_max));
    let Some([group, consumer]) = request.reader else {
        return if id == b"+" {
            of_ids(log, log.last_live_id().into_iter())
        } else {
            Some(from(start))
        };
    };
    let Some(group) = stream.groups.get(group) else { return Some(0) };
    if let Some(start) = start {
        let own = group.number(consumer).map(|number| group.consumer(number));
        let pending = own.into_iter().flat_map(|own| group.pending_of(own, start));
        return Some(of_ids(log, pending.map(|(id, _)| id).take(count))?.min(bytes_max));
    }
    let claimed = request.claim_idle_ms.map_or(Some(0), |idle_ms_min| {
        let is_idle =
            |id: &Id| group.pending(*id).is_some_and(|it| it.has_waited(idle_ms_min, now_ms));
        of_ids(log, group.claim_order().ids().take_while(is_idle).take(count))
    })?;
    Some(claimed.min(bytes_max) + from(group.progress.last_id.next()))
}

/// For so many entries from an id on, up to the one that reaches `bytes_max`. Whole nodes count with their size.
fn of_range(log: &Log, start: Id, mut count: usize, bytes_max: usize) -> usize {
    if start > log.last_id() {
        return 0;
    }
    let (mut bytes, most) = (0, most_bytes(log));
    for (first, node) in log.nodes_from(start) {
        let (live, deleted) = node.counts();
        if count == 0 || bytes >= bytes_max.min(most) {
            break;
        } else if *first >= start && deleted == 0 && live as usize <= count {
            bytes += node.listpack().bytes() + live as usize * ENTRY_BYTES;
            count -= live as usize;
            continue;
        }
        for entry in node.entries(*first).filter(|it| it.id >= start && !it.is_deleted).take(count)
        {
            (bytes, count) = (bytes + of_entry(&entry), count - 1);
        }
    }
    bytes.min(most)
}

/// For the entries with these ids, unless they are too many.
pub(super) fn of_ids(log: &Log, mut ids: impl Iterator<Item = Id>) -> Option<usize> {
    let looked_up = if log.is_plain() { LOOKED_UP_MAX } else { 1 };
    let entries = ids.by_ref().take(looked_up).filter_map(|id| log.get(id));
    let bytes: usize = entries.map(|entry| of_entry(&entry)).sum();
    ids.next().is_none().then(|| bytes.min(most_bytes(log)))
}

fn of_entry(entry: &Entry<'_>) -> usize {
    ENTRY_BYTES + FIELD_BYTES * entry.len() + cost::text_bytes(entry)
}

/// A command that would return more is refused.
fn most_bytes(log: &Log) -> usize {
    log.heap_bytes() + log.len() as usize * ENTRY_BYTES + budget::BYTES_MAX
}

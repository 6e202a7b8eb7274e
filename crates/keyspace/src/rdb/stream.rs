//! Streams: the nodes, which are listpacks, the counters, and the groups with their pending
//! entries.
//!
//! The counters follow the nodes, and the consumers follow the pending entries that they own. So
//! both are collected before they are combined and checked.

use std::collections::BTreeMap;

use super::kind;
use super::reader::Reader;
use super::target::RdbTarget;
use super::writer::{put_length, put_string};
use crate::listpack::Listpack;
use crate::object::Data;
use crate::stream::{
    Counters, Delivery, Group, Id, Idempotency, Log, Message, Progress, Stream, Times,
};
use crate::wire::{Fault, WireReader, WireWriter};

/// Redis' value for an unknown number, and for a time that never was.
const UNKNOWN: u64 = u64::MAX;

/// Appends the type and the stream. Redis cannot read it if it has state that only newer commands make.
pub(super) fn put(stream: &Stream, out: &mut Vec<u8>) {
    if !stream.is_extended() {
        return put_for_redis(stream, RdbTarget::default(), out);
    }
    out.push(kind::STREAM_EXTENDED);
    // Encoded twice, so that it is not in memory twice.
    put_length(out, WireWriter::count(|out| stream.encode(out)) as u64);
    WireWriter::append_to(out, |out| stream.encode(out));
}

/// Appends the type and the stream as Redis reads them. That leaves out what producers have added, and gives released
/// entries to a consumer without a name.
pub(super) fn put_for_redis(stream: &Stream, target: RdbTarget, out: &mut Vec<u8>) {
    let has_counters = target.has_listpacks;
    out.push(if has_counters { kind::STREAM_LISTPACKS_2 } else { kind::STREAM_LISTPACKS });
    put_length(out, stream.log.nodes().len() as u64);
    for (first, node) in stream.log.nodes() {
        put_string(out, &sortable_id(first));
        put_string(out, node.listpack().as_bytes());
    }
    let Counters { last_id, max_deleted_id, entries_added } = *stream.log.counters();
    put_length(out, stream.log.len());
    put_id(out, last_id);
    if has_counters {
        put_id(out, stream.log.first_id());
        put_id(out, max_deleted_id);
        put_length(out, entries_added);
    }
    put_length(out, stream.groups.len() as u64);
    for (name, group) in stream.groups.iter() {
        put_string(out, name);
        put_group(group, has_counters, out);
    }
}

fn put_group(group: &Group, has_counters: bool, out: &mut Vec<u8>) {
    let Progress { last_id, entries_read } = group.progress();
    put_id(out, last_id);
    if has_counters {
        put_length(out, entries_read.unwrap_or(UNKNOWN));
    }
    put_length(out, group.len() as u64);
    for (id, delivery) in group.deliveries() {
        out.extend_from_slice(&sortable_id(id));
        out.extend_from_slice(&delivery.at_ms.to_le_bytes());
        put_length(out, delivery.count);
    }
    let released = group.released().count();
    let has_nameless = group.consumers().next().is_some_and(|first| first.name().is_empty());
    let adds_nameless = released > 0 && !has_nameless;
    put_length(out, (group.consumers().len() + usize::from(adds_nameless)) as u64);
    if adds_nameless {
        put_consumer(b"", 0, &mut group.released(), released, out);
    }
    for consumer in group.consumers() {
        let released = if consumer.name().is_empty() { released } else { 0 };
        let mut ids = consumer.pending().chain(group.released().take(released));
        let len = consumer.len() + released;
        put_consumer(consumer.name(), consumer.times().seen_ms, &mut ids, len, out);
    }
}

fn put_consumer(
    name: &[u8],
    seen_ms: u64,
    ids: &mut dyn Iterator<Item = Id>,
    len: usize,
    out: &mut Vec<u8>,
) {
    put_string(out, name);
    out.extend_from_slice(&seen_ms.to_le_bytes());
    put_length(out, len as u64);
    ids.for_each(|id| out.extend_from_slice(&sortable_id(id)));
}

/// An id in big-endian, so that the bytes sort like ids.
fn sortable_id(id: Id) -> [u8; 16] {
    (u128::from(id.ms) << 64 | u128::from(id.seq)).to_be_bytes()
}

fn put_id(out: &mut Vec<u8>, id: Id) {
    put_length(out, id.ms);
    put_length(out, id.seq);
}

/// Reads a stream that Redis does not know.
pub(super) fn read_extended(reader: &mut Reader<'_>) -> Result<Stream, Fault> {
    let len = reader.length()?;
    let mut bytes = WireReader::new(reader.bytes(len)?);
    let stream = Stream::decode(&mut bytes)?;
    match i64::try_from(stream.log.counters().entries_added) {
        Ok(_) if bytes.is_done() => Ok(stream),
        _ => Err("a stream is damaged"),
    }
}

/// Reads the stream of a payload.
pub(super) fn read(kind: u8, reader: &mut Reader<'_>) -> Result<Stream, Fault> {
    match read_any(kind, reader)? {
        (stream, true) => Ok(stream),
        // Every replica has to decide the same about a payload, also one of an earlier version.
        (_, false) => Err("the length of a stream is wrong"),
    }
}

/// Reads the stream of a file, and whether its counts were right. Some versions of Redis wrote
/// wrong ones; they are corrected.
pub(super) fn read_any(kind: u8, reader: &mut Reader<'_>) -> Result<(Stream, bool), Fault> {
    let mut nodes = Vec::new();
    for _ in 0..reader.count()? {
        let first = reader.string()?;
        let first = first.as_ref().try_into().map_err(|_| "a stream's node has no id")?;
        nodes.push((id_of(first), Listpack::from_bytes(&reader.string()?)?));
    }
    let len = reader.length()?;
    let mut counters =
        Counters { last_id: id(reader)?, max_deleted_id: Id::MIN, entries_added: len };
    if kind != kind::STREAM_LISTPACKS {
        // The first entry's id, which is also in the nodes.
        id(reader)?;
        counters.max_deleted_id = id(reader)?;
        counters.entries_added = entry_count(reader)?;
    }
    let entries_added = counters.entries_added;
    let mut log = Log::with_counters(Counters { entries_added: u64::MAX, ..counters });
    for (first, listpack) in nodes {
        log.push_node(first, listpack)?;
    }
    log.set_entries_added(entries_added);
    let is_right = log.len() == len && log.counters().entries_added == entries_added;
    let mut stream = Stream { log, ..Stream::default() };
    for _ in 0..reader.count()? {
        let name = reader.string()?;
        let group = read_group(kind, reader, &stream.log)?;
        if !stream.groups.insert(&name, group) {
            return Err("a stream has a group twice");
        }
    }
    if kind >= kind::STREAM_LISTPACKS_4 {
        stream.idempotency = read_messages(reader)?;
    }
    Ok((stream, is_right))
}

/// The longest name of a producer that is ordinary work for a message. Chosen by eye.
const ORDINARY_NAME_BYTES_MAX: usize = 128;

/// Reads the messages that producers have added. Redis tells the time of each by its entry.
fn read_messages(reader: &mut Reader<'_>) -> Result<Option<Box<Idempotency>>, Fault> {
    let settings = (reader.length()?, reader.length()?);
    let mut messages = Vec::new();
    for _ in 0..reader.count()? {
        let producer = reader.string()?;
        for _ in 0..reader.count()? {
            // The name is read again for each message.
            reader.spend_bytes(producer.len().saturating_sub(ORDINARY_NAME_BYTES_MAX))?;
            let message = Message::named(&producer, &reader.string()?);
            messages.push((id(reader)?, message));
        }
    }
    let counts = (reader.length()?, reader.length()?);
    Idempotency::from_messages(settings, counts, messages)
}

/// A number of entries. Redis counts up to `i64::MAX`; a larger number could overflow with the next
/// entry.
fn entry_count(reader: &mut Reader<'_>) -> Result<u64, Fault> {
    let count = reader.length()?;
    match i64::try_from(count) {
        Ok(_) => Ok(count),
        Err(_) => Err("a stream has more entries than can be counted"),
    }
}

fn read_group(kind: u8, reader: &mut Reader<'_>, log: &Log) -> Result<Group, Fault> {
    let last_id = id(reader)?;
    let entries_read = match kind {
        kind::STREAM_LISTPACKS => log.added_through(last_id),
        _ => Some(reader.length()?).filter(|read| *read != UNKNOWN),
    };
    let mut group = Group::new(Progress { last_id, entries_read });
    let mut deliveries = BTreeMap::new();
    for _ in 0..reader.count()? {
        let id = id_of(reader.array()?);
        let delivery = Delivery { at_ms: read_ms(reader)?, count: reader.length()? };
        if deliveries.insert(id, delivery).is_some() {
            return Err("a group has a pending entry twice");
        }
    }
    for _ in 0..reader.count()? {
        let name = reader.string()?;
        let seen_ms = read_ms(reader)?;
        let active_ms = match kind {
            kind::STREAM_LISTPACKS_3.. => Some(read_ms(reader)?).filter(|time| *time != UNKNOWN),
            // Older versions do not have it; this is the best estimate.
            _ => Some(seen_ms),
        };
        let consumer = group.push_consumer(&name, Times { seen_ms, active_ms })?;
        for _ in 0..reader.count()? {
            let id = id_of(reader.array()?);
            let delivery = deliveries.remove(&id);
            let delivery =
                delivery.ok_or("a consumer has a pending entry that its group does not have")?;
            group.push_pending(id, consumer, delivery)?;
        }
    }
    if kind >= kind::STREAM_LISTPACKS_5 {
        for _ in 0..reader.count()? {
            let id = id_of(reader.array()?);
            let released = deliveries.remove(&id);
            let released = released.ok_or("a group has released an entry that is not pending")?;
            group.push_released(id, released.count)?;
        }
    }
    if deliveries.is_empty() { Ok(group) } else { Err("a pending entry has no consumer") }
}

fn read_ms(reader: &mut Reader<'_>) -> Result<u64, Fault> {
    reader.array().map(u64::from_le_bytes)
}

fn id(reader: &mut Reader<'_>) -> Result<Id, Fault> {
    Ok(Id { ms: reader.length()?, seq: reader.length()? })
}

fn id_of(sortable_id: [u8; 16]) -> Id {
    let number = u128::from_be_bytes(sortable_id);
    Id { ms: (number >> 64) as u64, seq: number as u64 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_files_released_entries_belong_to_a_consumer_without_a_name() {
        for names in [&[&b"c"[..]][..], &[b"", b"c"]] {
            let mut group = Group::new(Progress::default());
            for name in names {
                group.push_consumer(name, Times { seen_ms: 5, active_ms: None }).unwrap();
            }
            group.push_released(Id { ms: 7, seq: 0 }, 3).unwrap();
            let mut stream = Stream::default();
            stream.groups.insert(b"g", group);
            let mut out = Vec::new();
            put_for_redis(&stream, RdbTarget::default(), &mut out);
            let read = read(out[0], &mut Reader::new(&out[1..])).unwrap();
            let (_, group) = read.groups.iter().next().unwrap();
            let consumers: Vec<(&[u8], usize)> =
                group.consumers().map(|one| (one.name(), one.len())).collect();
            assert_eq!(consumers, [(&b""[..], 1), (b"c", 0)]);
        }
    }
}

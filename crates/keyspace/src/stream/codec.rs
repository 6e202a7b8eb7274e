//! The serialized form of a stream: counters, nodes, and groups with their consumers and pending
//! entries.
//!
//! Ids are two varints. Pending entries refer to their consumer by its index among the consumers,
//! which are sorted by name.
//!
//! State that commands since Redis 8.6 make has an extended form, which older versions cannot read. Streams without
//! such state keep the old one.

use super::group::{Consumer, ConsumerNumber};
use super::idempotency::Idempotency;
use super::{Counters, Delivery, Group, Id, Log, Progress, Stream, Times};
use crate::listpack::Listpack;
use crate::wire::{Fault, WireReader, WireWriter, check_version, put_string, put_varint};

/// In place of the number of groups: the extended form. Its version follows, then the idempotency ids if there are any,
/// and the number of groups. Each group ends with its released entries.
const EXTENDED: u64 = u64::MAX;
const EXTENSION_VERSION: u8 = 1;

/// An optional number: 0 for `None`, else the number plus one.
fn put_option(out: &mut WireWriter<'_>, number: Option<u64>) {
    match number {
        None => put_varint(out, 0),
        // The greatest number becomes one less; no count gets there.
        Some(number) => put_varint(out, number.saturating_add(1)),
    }
}

fn option(reader: &mut WireReader<'_>) -> Result<Option<u64>, Fault> {
    Ok(reader.varint()?.checked_sub(1))
}

pub(super) fn put_id(out: &mut WireWriter<'_>, id: Id) {
    put_varint(out, id.ms);
    put_varint(out, id.seq);
}

pub(super) fn id(reader: &mut WireReader<'_>) -> Result<Id, Fault> {
    Ok(Id { ms: reader.varint()?, seq: reader.varint()? })
}

pub(super) fn put_progress(out: &mut WireWriter<'_>, Progress { last_id, entries_read }: Progress) {
    put_id(out, last_id);
    put_option(out, entries_read);
}

pub(super) fn progress(reader: &mut WireReader<'_>) -> Result<Progress, Fault> {
    Ok(Progress { last_id: id(reader)?, entries_read: option(reader)? })
}

/// Without its pending entries.
pub(super) fn put_consumer(out: &mut WireWriter<'_>, consumer: &Consumer) {
    put_string(out, consumer.name());
    put_varint(out, consumer.times().seen_ms);
    put_option(out, consumer.times().active_ms);
}

/// Adds such a consumer to a group.
pub(super) fn decode_consumer(
    group: &mut Group,
    reader: &mut WireReader<'_>,
) -> Result<ConsumerNumber, Fault> {
    let name = &reader.string()?.to_vec();
    let times = Times { seen_ms: reader.varint()?, active_ms: option(reader)? };
    group.push_consumer(name, times)
}

/// Appends the serialized form of a stream.
pub(super) fn encode(stream: &Stream, out: &mut WireWriter<'_>) {
    let Counters { last_id, max_deleted_id, entries_added } = *stream.log.counters();
    put_id(out, last_id);
    put_id(out, max_deleted_id);
    put_varint(out, entries_added);
    put_varint(out, stream.log.nodes().len() as u64);
    for (first, node) in stream.log.nodes() {
        put_id(out, first);
        put_string(out, node.listpack().as_bytes());
    }
    let is_extended = stream.is_extended();
    if is_extended {
        put_varint(out, EXTENDED);
        out.push(EXTENSION_VERSION);
        out.push(u8::from(stream.idempotency.is_some()));
        stream.idempotency.iter().for_each(|idempotency| idempotency.encode(out));
    }
    put_varint(out, stream.groups.len() as u64);
    for (name, group) in stream.groups.iter() {
        put_string(out, name);
        encode_group(group, out);
        if is_extended {
            encode_released(group, out);
        }
    }
}

fn encode_group(group: &Group, out: &mut WireWriter<'_>) {
    put_progress(out, group.progress());
    put_varint(out, group.consumers().len() as u64);
    for consumer in group.consumers() {
        put_consumer(out, consumer);
    }
    put_varint(out, (group.len() - group.released().count()) as u64);
    let index_of = group.consumer_indexes();
    for (id, pending) in group.pending_from(Id::MIN) {
        let Some(consumer) = pending.consumer else { continue };
        put_id(out, id);
        put_varint(out, index_of(consumer).into());
        put_varint(out, pending.delivery.at_ms);
        put_varint(out, pending.delivery.count);
    }
}

/// The entries without a consumer, in the order in which they were released.
fn encode_released(group: &Group, out: &mut WireWriter<'_>) {
    put_varint(out, group.released().count() as u64);
    for id in group.released() {
        put_id(out, id);
        put_varint(out, group.pending(id).expect("a released entry is pending").delivery.count);
    }
}

/// Reads what was encoded.
pub(super) fn decode(reader: &mut WireReader<'_>) -> Result<Stream, Fault> {
    let (last_id, max_deleted_id) = (id(reader)?, id(reader)?);
    let counters = Counters { last_id, max_deleted_id, entries_added: reader.varint()? };
    let mut stream = Stream { log: Log::with_counters(counters), ..Stream::default() };
    for _ in 0..reader.varint()? {
        let first = id(reader)?;
        stream.log.push_node(first, Listpack::from_bytes(reader.string()?)?)?;
    }
    let mut groups = reader.varint()?;
    let is_extended = groups == EXTENDED;
    if is_extended {
        check_version(reader.byte()?, EXTENSION_VERSION)?;
        if reader.byte()? != 0 {
            stream.idempotency = Some(Box::new(Idempotency::decode(reader)?));
        }
        groups = reader.varint()?;
    }
    for _ in 0..groups {
        let name = &reader.string()?.to_vec();
        let mut group = decode_group(reader)?;
        if is_extended {
            for _ in 0..reader.varint()? {
                let id = id(reader)?;
                group.push_released(id, reader.varint()?)?;
            }
        }
        if !stream.groups.insert(name, group) {
            return Err("a stream with a duplicate group");
        }
    }
    Ok(stream)
}

fn decode_group(reader: &mut WireReader<'_>) -> Result<Group, Fault> {
    let mut group = Group::new(progress(reader)?);
    let mut numbers: Vec<ConsumerNumber> = Vec::new();
    for _ in 0..reader.varint()? {
        numbers.push(decode_consumer(&mut group, reader)?);
    }
    for _ in 0..reader.varint()? {
        let id = id(reader)?;
        let index = usize::try_from(reader.varint()?).ok().and_then(|index| numbers.get(index));
        let consumer = *index.ok_or("a pending entry of an unknown consumer")?;
        let delivery = Delivery { at_ms: reader.varint()?, count: reader.varint()? };
        group.push_pending(id, consumer, delivery)?;
    }
    Ok(group)
}

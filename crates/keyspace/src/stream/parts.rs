//! A stream in parts, for a move. It starts with its counters. Each element has a tag, and those about a group then
//! have its name.

use super::codec::{decode_consumer, id, progress, put_consumer, put_id, put_progress};
use super::{Delivery, Group, Id, Log, Stream};
use crate::listpack::Listpack;
use crate::object::Data;
use crate::parts::{InParts, MISPLACED, PartWriter};
use crate::wire::{Fault, WireReader, WireWriter, put_string, put_varint};

const NODE: u8 = 0;
const PRODUCER: u8 = 1;
const GROUP: u8 = 2;
const CONSUMER: u8 = 3;
/// A consumer's name, a count, and so many of its pending entries.
const PENDING: u8 = 4;
/// A count, and so many released entries.
const RELEASED: u8 = 5;

/// Pending entries in one element.
const ENTRIES_MAX: usize = 256;

impl InParts for Stream {
    fn encode_start(&self, out: &mut WireWriter<'_>) {
        let log = Log::with_counters(*self.log.counters());
        let idempotency =
            self.idempotency.as_ref().map(|known| Box::new(known.without_producers()));
        Stream { log, idempotency, ..Stream::default() }.encode(out);
    }

    fn decode_start(reader: &mut WireReader<'_>) -> Result<Stream, Fault> {
        Stream::decode(reader)
    }

    fn write_rest(&self, parts: &mut PartWriter<'_>) {
        for (first, node) in self.log.nodes() {
            parts.element(|out| {
                out.push(NODE);
                put_id(out, first);
                put_string(out, node.listpack().as_bytes());
            });
        }
        self.idempotency.iter().for_each(|known| known.write_producers(PRODUCER, parts));
        self.groups.iter().for_each(|(name, group)| write_group(name, group, parts));
    }

    fn add_part(&mut self, reader: &mut WireReader<'_>) -> Result<(), Fault> {
        match reader.byte()? {
            NODE => self.log.push_node(id(reader)?, Listpack::from_bytes(reader.string()?)?),
            PRODUCER => self.idempotency.as_mut().ok_or(MISPLACED)?.decode_producer(reader),
            GROUP => {
                let (name, group) = (reader.lasting_string()?, Group::new(progress(reader)?));
                self.groups.insert(name, group).then_some(()).ok_or(MISPLACED)
            }
            tag => {
                let name = reader.lasting_string()?;
                self.groups.edit(name, |group| add_to_group(group, tag, reader)).ok_or(MISPLACED)?
            }
        }
    }
}

fn write_group(name: &[u8], group: &Group, parts: &mut PartWriter<'_>) {
    let mut element = |tag: u8, weight: usize, write: &dyn Fn(&mut WireWriter<'_>)| {
        parts.element_of(weight, |out| {
            out.push(tag);
            put_string(out, name);
            write(out);
        });
    };
    let delivery = |id: Id| group.pending(id).expect("it is pending").delivery;
    element(GROUP, 1, &|out| put_progress(out, group.progress()));
    // Before the others, since the first one sorts all pending entries.
    in_batches(group.released(), |ids| {
        element(RELEASED, ids.len(), &|out| {
            put_varint(out, ids.len() as u64);
            for id in ids {
                put_id(out, *id);
                put_varint(out, delivery(*id).count);
            }
        });
    });
    for consumer in group.consumers() {
        element(CONSUMER, 1, &|out| put_consumer(out, consumer));
        in_batches(consumer.pending(), |ids| {
            element(PENDING, ids.len(), &|out| {
                put_string(out, consumer.name());
                put_varint(out, ids.len() as u64);
                for id in ids {
                    let Delivery { at_ms, count } = delivery(*id);
                    put_id(out, *id);
                    [at_ms, count].into_iter().for_each(|number| put_varint(out, number));
                }
            });
        });
    }
}

fn in_batches(mut ids: impl Iterator<Item = Id>, mut take: impl FnMut(&[Id])) {
    while let batch @ [_, ..] = &ids.by_ref().take(ENTRIES_MAX).collect::<Vec<Id>>()[..] {
        take(batch);
    }
}

fn add_to_group(group: &mut Group, tag: u8, reader: &mut WireReader<'_>) -> Result<(), Fault> {
    match tag {
        CONSUMER => decode_consumer(group, reader).map(drop),
        RELEASED => (0..reader.varint()?)
            .try_for_each(|_| group.push_released(id(reader)?, reader.varint()?)),
        PENDING => {
            let consumer = group.number(reader.string()?).ok_or(MISPLACED)?;
            (0..reader.varint()?).try_for_each(|_| {
                let id = id(reader)?;
                group.push_pending(
                    id,
                    consumer,
                    Delivery { at_ms: reader.varint()?, count: reader.varint()? },
                )
            })
        }
        _ => Err(MISPLACED),
    }
}

//! Pinned slots in parts, for a move (decision 0048).
//!
//! A part takes a few milliseconds to load, however large its slot or its value is. A large value begins as a key with
//! few of its elements, and later parts add the others. Between two parts, the keyspace that loads them is valid, and
//! can be in a checkpoint.
//!
//! A part is a sequence of records, each with a tag:
//!
//! | record | content |
//! |---|---|
//! | [`META`] | the keyspace's metadata, as a string |
//! | [`KEY`] | a unit's number, and a key as in a checkpoint |
//! | [`START`] | the same, with [`InParts::encode_start`] for the value |
//! | [`MORE`] | a unit's number, the name of a key, a count, and so many elements for [`InParts::add_part`] |
//!
//! Invariant: after the last part, each value is encoded and digested exactly like the original.

use crate::hashing::next_random;
use crate::keyspace::Keyspace;
use crate::locks::{Held, Unit};
use crate::packed::Packed;
use crate::pages::SharedBytes;
use crate::pin::{KeyVisitor, Pin};
use crate::slot::slot_of;
use crate::slot_data::{Hashed, SlotData};
use crate::unit::{Extent, decode_key, encode_key};
use crate::wire::{Fault, WireReader, WireWriter, put_string, put_varint};

const META: u8 = 0;
const KEY: u8 = 1;
const START: u8 = 2;
const MORE: u8 = 3;

/// Keys and elements in one part: a millisecond or two to load, if each one misses the processor's cache.
const ELEMENTS_MAX: usize = 1024;

/// A value is sent whole unless it takes more memory than this many parts have bytes.
const WHOLE_PARTS_MAX: usize = 2;

/// An element that belongs to no value of this type, or not at this place.
pub(crate) const MISPLACED: Fault = "a part that does not fit its value";

/// A type of value that can be sent in parts.
pub(crate) trait InParts: Sized {
    /// Appends a valid value of the same encoding that lacks most of the elements.
    fn encode_start(&self, out: &mut WireWriter<'_>);

    /// Decodes that.
    fn decode_start(reader: &mut WireReader<'_>) -> Result<Self, Fault>;

    /// Writes the elements that the start lacks.
    fn write_rest(&self, _parts: &mut PartWriter<'_>) {}

    /// Adds the next of those elements. The value stays valid, also after an error.
    fn add_part(&mut self, _reader: &mut WireReader<'_>) -> Result<(), Fault> {
        Err(MISPLACED)
    }
}

/// Collects records, and passes them on part by part.
pub(crate) struct PartWriter<'s> {
    sink: &'s mut dyn FnMut(Vec<u8>) -> bool,
    is_wanted: bool,
    bytes_max: usize,
    /// The unit of the keys that are written.
    unit: Unit,
    records: Vec<u8>,
    /// The keys and elements in this part.
    weight: usize,
    /// The value whose elements are written, those for its next [`MORE`], and their number.
    name: Vec<u8>,
    elements: Vec<u8>,
    count: u64,
    /// Parts that were finished while a slot was locked.
    finished: Vec<Vec<u8>>,
}

impl PartWriter<'_> {
    /// Writes one element of a value.
    pub(crate) fn element(&mut self, write: impl FnOnce(&mut WireWriter<'_>)) {
        self.element_of(1, write);
    }

    /// Writes an element that takes as long to add as `weight` members of a set.
    pub(crate) fn element_of(&mut self, weight: usize, write: impl FnOnce(&mut WireWriter<'_>)) {
        if !self.is_wanted {
            return;
        }
        WireWriter::append_to(&mut self.elements, write);
        (self.count, self.weight) = (self.count + 1, self.weight + weight);
        // Each part repeats the name, which must not be most of what is sent.
        if self.is_full() && self.elements.len() >= self.name.len() {
            self.finish_part();
            self.pass_on();
        }
    }

    fn key(&mut self, tag: u8, packed: &Packed, extent: Extent) {
        self.records.push(tag);
        put_varint(&mut self.records, self.unit.0.into());
        WireWriter::append_to(&mut self.records, |out| encode_key(packed, extent, out));
        self.weight += 1;
        if self.is_full() {
            self.finish_part();
        }
    }

    fn is_full(&self) -> bool {
        self.weight >= ELEMENTS_MAX || self.records.len() + self.elements.len() >= self.bytes_max
    }

    fn finish_elements(&mut self) {
        if self.count > 0 {
            self.records.push(MORE);
            put_varint(&mut self.records, self.unit.0.into());
            put_string(&mut self.records, &self.name);
            put_varint(&mut self.records, std::mem::take(&mut self.count));
            self.records.append(&mut self.elements);
        }
    }

    fn finish_part(&mut self) {
        self.finish_elements();
        self.weight = 0;
        if !self.records.is_empty() {
            self.finished.push(std::mem::take(&mut self.records));
        }
    }

    fn pass_on(&mut self) {
        for part in self.finished.drain(..) {
            self.is_wanted = self.is_wanted && (self.sink)(part);
        }
    }
}

impl KeyVisitor for PartWriter<'_> {
    fn small(&mut self, packed: &Packed) {
        self.key(KEY, packed, Extent::Whole);
    }

    fn unlocked(&mut self, large: &[Packed]) {
        for packed in large {
            let bytes_max = WHOLE_PARTS_MAX * self.bytes_max;
            match packed.object().filter(|object| object.heap_bytes() > bytes_max) {
                None => self.key(KEY, packed, Extent::Whole),
                Some(object) => {
                    self.key(START, packed, Extent::Start);
                    self.name = packed.key().to_vec();
                    object.write_rest(self);
                    self.finish_elements();
                }
            }
        }
        self.pass_on();
    }
}

impl Pin {
    /// Passes all that is pinned to `sink`, in parts of about `part_bytes`, and without holding a lock. A single
    /// element may make a part longer. Stops soon after the sink has returned `false`.
    pub fn write_parts(mut self, part_bytes: usize, sink: &mut dyn FnMut(Vec<u8>) -> bool) {
        let mut records = Vec::new();
        if let Some(meta) = self.take_meta() {
            records.push(META);
            put_string(&mut records, &meta);
        }
        let mut parts = PartWriter {
            sink,
            is_wanted: true,
            bytes_max: part_bytes,
            unit: Unit(0),
            records,
            weight: 0,
            name: Vec::new(),
            elements: Vec::new(),
            count: 0,
            finished: Vec::new(),
        };
        while parts.is_wanted
            && let Some(unit) = self.next_slot()
        {
            parts.unit = unit;
            self.visit_slot(unit, &mut parts);
        }
        parts.finish_part();
        parts.pass_on();
    }
}

/// A part of a move cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a part of a slot: {0}")]
pub struct BadPart(pub &'static str);

impl Keyspace {
    /// Loads the next part from [`Pin::write_parts`]. `heir` will [import](Keyspace::import_slots) the slots, so the
    /// keys are hashed as there. After an error, which is the same on every replica, some of the part may be loaded.
    pub fn load_part(&self, part: &[u8], heir: &Keyspace) -> Result<(), BadPart> {
        let mut reader = WireReader::new(part);
        while !reader.is_done() {
            self.load_record(&mut reader, heir).map_err(BadPart)?;
        }
        Ok(())
    }

    fn load_record(&self, reader: &mut WireReader<'_>, heir: &Keyspace) -> Result<(), Fault> {
        let tag = reader.byte()?;
        if tag == META {
            return self.load_meta_for(reader.string()?, heir);
        }
        let unit =
            u32::try_from(reader.varint()?).ok().map(Unit).filter(|unit| self.has_unit(*unit));
        let unit = unit.ok_or("an unknown database")?;
        let extent = match tag {
            KEY => Extent::Whole,
            START => Extent::Start,
            MORE => {
                let (name, count) = (reader.lasting_string()?, reader.varint()?);
                let added = self.change_in(unit, name, |data, hashed| {
                    data.change_object(hashed, |object| {
                        (0..count).try_for_each(|_| object.add_part(reader))
                    })
                });
                return added?.ok_or(MISPLACED)?;
            }
            _ => return Err("a record of an unknown kind"),
        };
        let packed = decode_key(reader, extent)?;
        let name = SharedBytes::from(packed.key());
        let before =
            self.change_in(unit, &name, |data, hashed| data.insert(hashed.hash, packed))?;
        before.map_or(Ok(()), |_| Err("a duplicate key"))
    }

    fn load_meta_for(&self, meta: &[u8], heir: &Keyspace) -> Result<(), Fault> {
        self.load_meta(&mut self.writer(), meta)?;
        if heir.hash_seed() == 0 && self.hash_seed() != 0 {
            // Equal on every replica, and unknown to clients. Odd, since 0 means that there is none.
            heir.set_hash_seed(&mut heir.writer(), next_random(&mut self.hash_seed()) | 1);
        }
        self.set_hash_seed(&mut self.writer(), heir.hash_seed());
        Ok(())
    }

    fn change_in<R>(
        &self,
        unit: Unit,
        key: &[u8],
        change: impl FnOnce(&mut SlotData, Hashed<'_>) -> R,
    ) -> Result<R, Fault> {
        if slot_of(key) != unit.slot() {
            return Err("a key of another slot");
        }
        let mut writer = self.writer();
        let slot = &self.stored(unit.stored()).slots_or_make()[usize::from(unit.slot())];
        let mut held = Held { unit, data: slot.data.lock() };
        let hashed = self.hashed(key);
        Ok(self.change(&mut writer, &mut held, hashed.hash, |data| change(data, hashed)))
    }
}

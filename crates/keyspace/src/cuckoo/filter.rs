//! A cuckoo filter that grows: once an item finds no slot in the last layer, it gets another one.

use super::layer::{Layer, Overwritten, Place};
use crate::budget::{Budget, BudgetExceeded};
use crate::object::{Data, Object};
use crate::packed::Value;
use crate::parts::{InParts, MISPLACED, PartWriter};
use crate::sketch::{ITEM_STEPS_FREE, LayerBytes, SKETCH_BYTES_MAX, charged_growth};
use crate::unit::Extent;
use crate::value::Kind;
use crate::wire::{Fault, WireReader, WireWriter, put_varint};

/// A command adds nothing to a filter that already has this many layers. That is Redis' limit.
const LAYERS_FULL: usize = 32;

/// A single CF.INSERT can go further, as in Redis, but not without a limit, since each item looks in all layers.
const LAYERS_MAX: usize = 1_024;

/// A filter is compacted once it has more deleted items than this part of the others.
const DELETED_SHARE_MAX: f64 = 0.1;

/// Steps for an item up to which it is not worth noting how to undo it: its worst case is a few microseconds.
const CHEAP_STEPS_MAX: u64 = 1_024;

/// What is charged for remembering a slot that was overwritten, with the spare room of the list.
const OVERWRITTEN_BYTES: usize = 32;

/// The slots that an item may overwrite without that charge. Few items need more.
const OVERWRITTEN_FREE: usize = 4;

/// A filter.
#[derive(Clone, Debug)]
pub(crate) struct Cuckoo {
    parts: Parts,
    /// Never empty.
    layers: Vec<Layer>,
    /// Of all layers.
    bytes: u64,
}

/// What a dump has of a filter, besides the slots of its layers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Parts {
    /// Buckets of the first layer; a power of two.
    pub(crate) buckets: u64,
    /// Slots of a bucket.
    pub(crate) bucket_size: u8,
    /// How many fingerprints are moved at most to free a slot.
    pub(crate) iterations_max: u16,
    /// How many times the buckets of the last layer a new one has; 0 if the filter does not grow.
    pub(crate) expansion: u16,
    /// Items that were added, without those deleted.
    pub(crate) len: u64,
    /// Items that were deleted since the filter was compacted.
    pub(crate) deleted: u64,
}

/// An item that was not added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Full;

/// How to undo the items that a command has added so far.
struct Undo {
    parts: Parts,
    layers: usize,
    bytes: u64,
    /// In order, with the indexes of their layers.
    slots: Vec<(usize, Overwritten)>,
}

impl Parts {
    /// The steps to look for a fingerprint or a free slot in one bucket.
    fn bucket_steps(&self) -> u64 {
        2 + u64::from(self.bucket_size) / 4
    }

    fn is_valid(&self) -> bool {
        self.buckets.is_power_of_two()
            && self.bucket_size > 0
            && self.iterations_max > 0
            && (self.expansion == 0 || self.expansion.is_power_of_two())
    }

    /// Bytes of the layer with this index, if they are not too many.
    pub(crate) fn layer_bytes(&self, index: u32) -> Option<u64> {
        let factor = u64::from(self.expansion).checked_pow(index)?;
        let slots = self.buckets.checked_mul(self.bucket_size.into())?.checked_mul(factor)?;
        (1..=SKETCH_BYTES_MAX).contains(&slots).then_some(slots)
    }
}

impl Cuckoo {
    /// An empty filter with so many layers; `None` if the parts are invalid or it would be too large.
    pub(super) fn new(parts: Parts, layers: u64) -> Option<Cuckoo> {
        if !parts.is_valid() || !(1..=LAYERS_MAX as u64).contains(&layers) {
            return None;
        }
        let mut filter = Cuckoo { parts, layers: Vec::new(), bytes: 0 };
        (0..layers).try_for_each(|_| filter.grow()).ok()?;
        Some(filter)
    }

    /// A filter with these slots of its layers; `None` if it is damaged.
    pub(crate) fn from_parts(parts: Parts, layers: Vec<LayerBytes>) -> Option<Cuckoo> {
        let has_valid_size = |(index, slots): (u32, &LayerBytes)| {
            parts.layer_bytes(index) == Some(slots.len() as u64)
        };
        let bytes = layers.iter().map(|slots| slots.len() as u64).sum();
        let is_valid = parts.is_valid()
            && (1..=LAYERS_MAX).contains(&layers.len())
            && bytes <= SKETCH_BYTES_MAX
            && (0..).zip(&layers).all(has_valid_size);
        is_valid.then(|| {
            let layers = layers.into_iter().map(|slots| Layer::new(slots, parts.bucket_size));
            Cuckoo { parts, layers: layers.collect(), bytes }
        })
    }

    pub(crate) fn parts(&self) -> &Parts {
        &self.parts
    }

    /// The slots of each layer.
    pub(crate) fn layers(&self) -> impl ExactSizeIterator<Item = &LayerBytes> {
        self.layers.iter().map(Layer::slots)
    }

    pub(super) fn layers_mut(&mut self) -> impl Iterator<Item = &mut LayerBytes> {
        self.layers.iter_mut().map(Layer::slots_mut)
    }

    /// Bytes of all layers.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether it refuses all commands that add items.
    pub(super) fn has_all_layers(&self) -> bool {
        self.layers.len() >= LAYERS_FULL
    }

    pub(super) fn contains(&self, item: &[u8]) -> bool {
        let place = Place::of(item);
        self.layers.iter().any(|layer| layer.contains(place))
    }

    /// How often an item was probably added.
    pub(super) fn count(&self, item: &[u8]) -> u64 {
        let place = Place::of(item);
        self.layers.iter().map(|layer| layer.count(place)).sum()
    }

    /// What is charged for looking for an item in all layers.
    pub(super) fn lookup_steps(&self) -> u64 {
        (2 * self.layers.len() as u64 * self.parts.bucket_steps()).saturating_sub(ITEM_STEPS_FREE)
    }

    /// Whether adding so many items needs no charge, whatever they are.
    pub(super) fn is_cheap_to_add(&self, items: usize) -> bool {
        let moving = u64::from(self.parts.iterations_max) * self.parts.bucket_steps();
        let grown = self.bytes + self.next_layer_bytes().unwrap_or(0);
        items == 1
            && self.lookup_steps() + moving <= CHEAP_STEPS_MAX
            && charged_growth(self.bytes, grown) == 0
    }

    /// Adds items, or with `only_new` those that it does not contain. Returns for each whether it was added. If they
    /// exceed the budget, none is.
    pub(super) fn add_all(
        &mut self,
        items: &[&[u8]],
        only_new: bool,
        budget: &Budget,
    ) -> Result<Vec<Result<bool, Full>>, BudgetExceeded> {
        let (parts, layers, bytes) = (self.parts, self.layers.len(), self.bytes);
        let mut undo = Undo { parts, layers, bytes, slots: Vec::new() };
        let add = |item: &&[u8]| {
            budget.spend_work(self.lookup_steps())?;
            if only_new && self.contains(item) {
                return Ok(Ok(false));
            }
            Ok(self.add(Place::of(item), budget, &mut undo)?.map(|()| true))
        };
        let added: Result<Vec<_>, _> = items.iter().map(add).collect();
        if added.is_err() {
            for (layer, overwritten) in undo.slots.into_iter().rev() {
                self.layers[layer].restore(overwritten);
            }
            self.layers.truncate(undo.layers);
            (self.parts, self.bytes) = (undo.parts, undo.bytes);
        }
        added
    }

    fn add(
        &mut self,
        place: Place,
        budget: &Budget,
        undo: &mut Undo,
    ) -> Result<Result<(), Full>, BudgetExceeded> {
        let mut layers = self.layers.iter_mut().enumerate().rev();
        if let Some(slot) = layers.find_map(|(index, layer)| Some((index, layer.insert(place)?))) {
            if !budget.is_lifted() {
                undo.slots.push(slot);
            }
        } else if !self.add_by_moving(place, budget, undo)? {
            let Some(bytes) = self.next_layer_bytes() else { return Ok(Err(Full)) };
            let charged = |bytes| charged_growth(undo.bytes, bytes);
            let charged = charged(self.bytes + bytes) - charged(self.bytes);
            budget.spend_bytes(charged)?;
            budget.spend_memory(bytes as usize - charged)?;
            self.grow().expect("its size was checked");
            self.last_mut().insert(place).expect("a new layer has free slots");
        }
        self.parts.len = self.parts.len.saturating_add(1);
        Ok(Ok(()))
    }

    /// Returns whether that freed a slot in the last layer.
    fn add_by_moving(
        &mut self,
        place: Place,
        budget: &Budget,
        undo: &mut Undo,
    ) -> Result<bool, BudgetExceeded> {
        let (last, moves_max) = (self.layers.len() - 1, self.parts.iterations_max);
        let overwritten = self.last_mut().insert_by_moving(place, moves_max);
        let moves = overwritten.as_ref().map_or(moves_max.into(), Vec::len);
        if let Some(slots) = overwritten.as_ref().filter(|_| !budget.is_lifted()) {
            undo.slots.extend(slots.iter().map(|slot| (last, *slot)));
            budget.spend_bytes(slots.len().saturating_sub(OVERWRITTEN_FREE) * OVERWRITTEN_BYTES)?;
        }
        let steps = moves as u64 * self.parts.bucket_steps();
        budget.spend_work(steps.saturating_sub(ITEM_STEPS_FREE))?;
        Ok(overwritten.is_some())
    }

    /// Deletes an item once. Returns whether it was probably added.
    pub(super) fn remove(&mut self, item: &[u8]) -> bool {
        let place = Place::of(item);
        if !self.layers.iter_mut().rev().any(|layer| layer.remove(place)) {
            return false;
        }
        self.parts.len = self.parts.len.saturating_sub(1);
        self.parts.deleted = self.parts.deleted.saturating_add(1);
        let is_sparse = self.parts.deleted as f64 > self.parts.len as f64 * DELETED_SHARE_MAX;
        if self.layers.len() > 1 && is_sparse {
            self.compact(false);
        }
        true
    }

    /// Moves fingerprints from the last layers to free slots of earlier ones, and frees layers that are empty after
    /// that. `all`: does not stop at the first one that is not.
    pub(super) fn compact(&mut self, all: bool) {
        let mut first_with_room = Vec::new();
        for index in (1..self.layers.len()).rev() {
            let (earlier, rest) = self.layers.split_at_mut(index);
            let is_empty = rest[0].move_to(earlier, &mut first_with_room);
            if is_empty && rest.len() == 1 {
                self.bytes -= rest[0].slots().len() as u64;
                self.layers.pop();
            }
            if !is_empty && !all {
                break;
            }
        }
        self.parts.deleted = 0;
    }

    fn last_mut(&mut self) -> &mut Layer {
        self.layers.last_mut().expect("there is always a layer")
    }

    /// `None` if it cannot grow.
    fn next_layer_bytes(&self) -> Option<u64> {
        let bytes = self.parts.layer_bytes(self.layers.len() as u32)?;
        (self.bytes + bytes <= SKETCH_BYTES_MAX && self.layers.len() < LAYERS_MAX).then_some(bytes)
    }

    fn grow(&mut self) -> Result<(), Full> {
        let bytes = self.next_layer_bytes().ok_or(Full)?;
        self.bytes += bytes;
        self.layers.push(Layer::new(LayerBytes::zeros(bytes as usize), self.parts.bucket_size));
        Ok(())
    }
}

impl Default for Cuckoo {
    /// The filter that CF.ADD creates.
    fn default() -> Cuckoo {
        let parts = Parts {
            buckets: 512,
            bucket_size: 2,
            iterations_max: 20,
            expansion: 1,
            len: 0,
            deleted: 0,
        };
        Cuckoo::new(parts, 1).expect("it is small")
    }
}

impl Data for Cuckoo {
    const KIND: Kind = Kind::Cuckoo;

    type Ref<'v> = &'v Cuckoo;

    fn of(value: Value<'_>) -> Option<&Cuckoo> {
        match value {
            Value::Object(Object::Cuckoo(data)) => Some(data),
            _ => None,
        }
    }

    fn of_mut(object: &mut Object) -> Option<&mut Cuckoo> {
        match object {
            Object::Cuckoo(data) => Some(data),
            _ => None,
        }
    }

    fn into_object(self) -> Object {
        Object::Cuckoo(Box::new(self))
    }

    fn encoding(&self) -> &'static str {
        "raw"
    }

    fn heap_bytes(&self) -> usize {
        size_of::<Cuckoo>()
            + self.layers.capacity() * size_of::<Layer>()
            + LayerBytes::heap_bytes_of(self.layers.len(), self.bytes as usize)
    }

    fn is_empty(&self) -> bool {
        false
    }

    fn content_bytes(&self) -> usize {
        self.bytes as usize
    }

    fn encode(&self, out: &mut WireWriter<'_>) {
        self.encode_extent(Extent::Whole, out);
    }

    fn decode(reader: &mut WireReader<'_>) -> Result<Cuckoo, Fault> {
        Cuckoo::decode_extent(Extent::Whole, reader)
    }
}

/// The serialized form. That of a start has zeros in place of its arrays.
impl Cuckoo {
    fn encode_extent(&self, extent: Extent, out: &mut WireWriter<'_>) {
        let Parts { buckets, bucket_size, iterations_max, expansion, len, deleted } = self.parts;
        let sizes = [bucket_size.into(), iterations_max.into(), expansion.into()];
        for number in [buckets, len, deleted].into_iter().chain(sizes) {
            put_varint(out, number);
        }
        put_varint(out, self.layers.len() as u64);
        self.layers().for_each(|slots| slots.encode(extent, out));
    }

    fn decode_extent(extent: Extent, reader: &mut WireReader<'_>) -> Result<Cuckoo, Fault> {
        const DAMAGED: Fault = "a damaged cuckoo filter";
        let (buckets, len, deleted) = (reader.varint()?, reader.varint()?, reader.varint()?);
        let parts = Parts {
            buckets,
            bucket_size: u8::try_from(reader.varint()?).map_err(|_| DAMAGED)?,
            iterations_max: u16::try_from(reader.varint()?).map_err(|_| DAMAGED)?,
            expansion: u16::try_from(reader.varint()?).map_err(|_| DAMAGED)?,
            len,
            deleted,
        };
        let mut layers = Vec::new();
        for _ in 0..reader.varint()? {
            layers.push(LayerBytes::decode(extent, reader)?);
        }
        Cuckoo::from_parts(parts, layers).ok_or(DAMAGED)
    }
}

impl InParts for Cuckoo {
    fn encode_start(&self, out: &mut WireWriter<'_>) {
        self.encode_extent(Extent::Start, out);
    }

    fn decode_start(reader: &mut WireReader<'_>) -> Result<Cuckoo, Fault> {
        Cuckoo::decode_extent(Extent::Start, reader)
    }

    fn write_rest(&self, parts: &mut PartWriter<'_>) {
        self.layers().enumerate().for_each(|(at, slots)| slots.write_rest(at, parts));
    }

    fn add_part(&mut self, reader: &mut WireReader<'_>) -> Result<(), Fault> {
        let layer = usize::try_from(reader.varint()?).ok().and_then(|at| self.layers.get_mut(at));
        layer.ok_or(MISPLACED)?.slots_mut().add_part(reader)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_after_a_clone_copies_a_few_pages() {
        let parts = Parts { buckets: 1 << 16, bucket_size: 7, ..Cuckoo::default().parts };
        let mut filter = Cuckoo::new(parts, 2).unwrap();
        let clone = filter.clone();
        assert_eq!(filter.add_all(&[b"a"], false, &Budget::new()), Ok(vec![Ok(true)]));
        filter.compact(true);
        assert!(filter.contains(b"a") && !clone.contains(b"a"));
        assert!(
            crate::sketch::unshared_bytes(filter.layers[0].slots(), clone.layers[0].slots())
                <= 4 << 10
        );
    }
}

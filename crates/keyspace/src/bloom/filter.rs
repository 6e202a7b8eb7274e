//! A Bloom filter that grows: once its last layer is full, it gets a larger one (Almeida and others, "Scalable Bloom
//! Filters", 2007).

use resp::Reply;

use super::layer::{ItemHash, Layer, Size};
use crate::object::{Data, Object};
use crate::packed::Value;
use crate::parts::{InParts, MISPLACED, PartWriter};
use crate::sketch::{ITEM_STEPS_FREE, LayerBytes, SKETCH_BYTES_MAX};
use crate::unit::Extent;
use crate::value::Kind;
use crate::wire::{Fault, WireReader, WireWriter, put_varint};

/// The error rate of each layer is that of the one before, times this. So the sum of all stays below the rate that the
/// client asked for.
const TIGHTENING: f64 = 0.5;

pub(super) const CANNOT_CREATE: Reply<'static> = Reply::error("ERR could not create filter");
const FULL: Reply<'static> = Reply::error("ERR non scaling filter is full");

/// A filter.
#[derive(Clone, Debug)]
pub(crate) struct Bloom {
    /// Never empty. Items are added to the last one.
    layers: Vec<Layer>,
    /// How many times the capacity of the last layer a new one has; `None` if the filter does not grow.
    expansion: Option<u32>,
    /// Of all layers.
    bytes: u64,
}

/// What a client chooses for a new filter.
#[derive(Clone, Copy, Debug)]
pub(super) struct Options {
    pub(super) capacity: u64,
    pub(super) error_rate: f64,
    pub(super) expansion: Option<u32>,
}

pub(super) const EXPANSION_DEFAULT: u32 = 2;

impl Default for Options {
    fn default() -> Options {
        Options { capacity: 100, error_rate: 0.01, expansion: Some(EXPANSION_DEFAULT) }
    }
}

impl Bloom {
    /// An empty filter; `None` if it would be too large.
    pub(super) fn new(options: &Options) -> Option<Bloom> {
        let tightening = if options.expansion.is_some() { TIGHTENING } else { 1.0 };
        let layer = Layer::new(Size::new(options.capacity, options.error_rate * tightening))?;
        Bloom::from_layers(options.expansion, vec![layer])
    }

    /// A filter with these layers; `None` if there is none, or if it would be too large or could not grow.
    pub(crate) fn from_layers(expansion: Option<u32>, layers: Vec<Layer>) -> Option<Bloom> {
        let bytes = layers.iter().map(|layer| layer.bits().len() as u64).sum();
        let is_valid = !layers.is_empty() && bytes <= SKETCH_BYTES_MAX && expansion != Some(0);
        is_valid.then_some(Bloom { layers, expansion, bytes })
    }

    pub(crate) fn layers(&self) -> &[Layer] {
        &self.layers
    }

    pub(super) fn layers_mut(&mut self) -> &mut [Layer] {
        &mut self.layers
    }

    pub(crate) fn expansion(&self) -> Option<u32> {
        self.expansion
    }

    /// Items that were added.
    pub(crate) fn len(&self) -> u64 {
        self.layers.iter().fold(0, |sum, layer| sum.saturating_add(layer.len()))
    }

    /// Bytes of all layers.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether an item was probably added. Counts the bits that it reads in `probes`.
    pub(super) fn contains(&self, item: &[u8], probes: &mut u64) -> bool {
        let hash = ItemHash::of(item);
        self.layers.iter().any(|layer| layer.contains(hash, probes))
    }

    /// Adds an item. Returns whether it certainly was not added before. Counts the bits that it reads and sets.
    pub(super) fn add(&mut self, item: &[u8], probes: &mut u64) -> Result<bool, Reply<'static>> {
        let hash = ItemHash::of(item);
        if self.layers.iter().any(|layer| layer.contains(hash, probes)) {
            return Ok(false);
        }
        if self.last().is_full() {
            let (size, bytes) = self.layer_after(self.last().size(), self.bytes)?;
            self.layers.push(Layer::new(size).expect("its size was checked"));
            self.bytes = bytes;
        }
        *probes += u64::from(self.last().size().hashes());
        self.layers.last_mut().expect("there is always a layer").insert(hash);
        Ok(true)
    }

    /// Its bytes after so many new items, and the most steps that one of them takes.
    pub(super) fn forecast(&self, items: u64) -> (u64, u64) {
        let (mut size, mut bytes) = (*self.last().size(), self.bytes);
        let mut probes: u64 =
            self.layers.iter().map(|layer| u64::from(layer.size().hashes())).sum();
        let mut left = items.saturating_sub(size.capacity.saturating_sub(self.last().len()));
        while left > 0
            && let Ok(next) = self.layer_after(&size, bytes)
        {
            (size, bytes) = next;
            probes += u64::from(size.hashes());
            left = left.saturating_sub(size.capacity.max(1));
        }
        (bytes, probe_steps(probes + u64::from(size.hashes())))
    }

    fn last(&self) -> &Layer {
        self.layers.last().expect("there is always a layer")
    }

    /// The size of the layer after `last`, and the bytes of the filter with it.
    fn layer_after(&self, last: &Size, bytes: u64) -> Result<(Size, u64), Reply<'static>> {
        let capacity = last.capacity.saturating_mul(self.expansion.ok_or(FULL)?.into());
        let size = Size::new(capacity, last.error_rate * TIGHTENING);
        let bytes = bytes + size.bytes().ok_or(CANNOT_CREATE)?;
        if bytes > SKETCH_BYTES_MAX { Err(CANNOT_CREATE) } else { Ok((size, bytes)) }
    }
}

/// What is charged for an item that reads or sets so many bits. Each takes a division, and may miss the cache.
pub(super) fn probe_steps(probes: u64) -> u64 {
    (2 * probes).saturating_sub(ITEM_STEPS_FREE)
}

impl Default for Bloom {
    /// The filter that BF.ADD creates.
    fn default() -> Bloom {
        Bloom::new(&Options::default()).expect("it has a few bytes")
    }
}

impl Data for Bloom {
    const KIND: Kind = Kind::Bloom;

    type Ref<'v> = &'v Bloom;

    fn of(value: Value<'_>) -> Option<&Bloom> {
        match value {
            Value::Object(Object::Bloom(data)) => Some(data),
            _ => None,
        }
    }

    fn of_mut(object: &mut Object) -> Option<&mut Bloom> {
        match object {
            Object::Bloom(data) => Some(data),
            _ => None,
        }
    }

    fn into_object(self) -> Object {
        Object::Bloom(Box::new(self))
    }

    fn encoding(&self) -> &'static str {
        "raw"
    }

    fn heap_bytes(&self) -> usize {
        size_of::<Bloom>()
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

    fn decode(reader: &mut WireReader<'_>) -> Result<Bloom, Fault> {
        Bloom::decode_extent(Extent::Whole, reader)
    }
}

/// The serialized form. That of a start has zeros in place of its arrays.
impl Bloom {
    fn encode_extent(&self, extent: Extent, out: &mut WireWriter<'_>) {
        put_varint(out, self.expansion.unwrap_or(0).into());
        put_varint(out, self.layers.len() as u64);
        for layer in &self.layers {
            let size = layer.size();
            put_varint(out, size.capacity);
            out.extend_from_slice(&size.error_rate.to_le_bytes());
            out.extend_from_slice(&size.bits_per_item.to_le_bytes());
            put_varint(out, layer.len());
            layer.bits().encode(extent, out);
        }
    }

    fn decode_extent(extent: Extent, reader: &mut WireReader<'_>) -> Result<Bloom, Fault> {
        const DAMAGED: Fault = "a damaged Bloom filter";
        let expansion = u32::try_from(reader.varint()?).map_err(|_| DAMAGED)?;
        let mut layers = Vec::new();
        for _ in 0..reader.varint()? {
            let size = Size {
                capacity: reader.varint()?,
                error_rate: f64::from_bits(reader.u64()?),
                bits_per_item: f64::from_bits(reader.u64()?),
            };
            let (len, bits) = (reader.varint()?, LayerBytes::decode(extent, reader)?);
            layers.push(Layer::from_parts(size, len, bits).ok_or(DAMAGED)?);
        }
        Bloom::from_layers(Some(expansion).filter(|expansion| *expansion > 0), layers)
            .ok_or(DAMAGED)
    }
}

impl InParts for Bloom {
    fn encode_start(&self, out: &mut WireWriter<'_>) {
        self.encode_extent(Extent::Start, out);
    }

    fn decode_start(reader: &mut WireReader<'_>) -> Result<Bloom, Fault> {
        Bloom::decode_extent(Extent::Start, reader)
    }

    fn write_rest(&self, parts: &mut PartWriter<'_>) {
        self.layers.iter().enumerate().for_each(|(at, layer)| layer.bits().write_rest(at, parts));
    }

    fn add_part(&mut self, reader: &mut WireReader<'_>) -> Result<(), Fault> {
        let layer = usize::try_from(reader.varint()?).ok().and_then(|at| self.layers.get_mut(at));
        layer.ok_or(MISPLACED)?.bits_mut().add_part(reader)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_that_grew_has_all_items_and_few_others() {
        let mut filter = Bloom::default();
        let added = (0..3_000)
            .filter(|item: &u32| filter.add(&item.to_le_bytes(), &mut 0).unwrap())
            .count();
        assert!((2_950..=3_000).contains(&added), "{added}");
        assert!((0..3_000_u32).all(|item| filter.contains(&item.to_le_bytes(), &mut 0)));
        let others =
            (10_000..110_000_u32).filter(|item| filter.contains(&item.to_le_bytes(), &mut 0));
        // The default error rate is 1 %.
        assert!(others.count() <= 1_000);
    }

    #[test]
    fn a_write_after_a_clone_copies_a_few_pages() {
        let mut filter =
            Bloom::new(&Options { capacity: 1_000_000, ..Options::default() }).unwrap();
        let clone = filter.clone();
        assert_eq!(filter.add(b"a", &mut 0), Ok(true));
        assert!(filter.contains(b"a", &mut 0) && !clone.contains(b"a", &mut 0));
        assert!(
            crate::sketch::unshared_bytes(filter.last().bits(), clone.last().bits()) <= 20 << 10
        );
    }
}

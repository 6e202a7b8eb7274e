//! The serialized form of a checkpoint unit: one slot, or the keyspace's metadata.
//!
//! A slot: version, then per key: form, access data, expiry if the form has one, key, value. The
//! order of keys has no meaning. The metadata: version, then the fields of [`Meta`] in order. Empty
//! bytes are an empty slot. The checkpoint store adds checksums; lengths are checked here.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::hashing::{Hasher, hash};
use crate::limits::{ConfiguredLimits, Limits};
use crate::log_time::TimeJumps;
use crate::long_string::{LongString, StoredString};
use crate::object::Object;
use crate::packed::{EMBEDDED_BYTES_MAX, NewValue, Packed, Value};
use crate::pages::SharedBytes;
use crate::pin::KeyVisitor;
use crate::script::Catalog;
use crate::slot::slot_of;
use crate::slot_data::{SlotData, new_value, string_of};
use crate::value::{Kind, StringValue};
use crate::wire::{Fault, WireReader, WireWriter, check_version, put_string, put_varint};

/// Version of a slot's layout; other versions are rejected.
const SLOT_VERSION: u8 = 1;

/// Version of the metadata's layout; other versions are rejected.
const META_VERSION: u8 = 6;

/// The layout without the definitions of indexes, which came with feature level 4. It is written while there are none.
const META_VERSION_OF_LEVEL_3: u8 = 5;

/// The layout without the fields of feature level 3. It is written while these are empty, so earlier versions read it.
const META_VERSION_OF_LEVEL_2: u8 = 4;

/// Marks a limit that no configuration file set; below the range of every limit.
const NOT_CONFIGURED: i64 = i64::MIN;

/// A form is the kind of the value, with flags.
const KIND_MASK: u8 = 0x0F;
const KIND_INTEGER: u8 = 0;
const KIND_STRING: u8 = 1;
/// The kinds of collections with their bytes.
const COLLECTIONS: [(u8, Kind); 11] = [
    (2, Kind::List),
    (3, Kind::Set),
    (4, Kind::Hash),
    (5, Kind::Zset),
    (6, Kind::Stream),
    (8, Kind::Bloom),
    (9, Kind::CountMin),
    (10, Kind::TopK),
    (11, Kind::Tdigest),
    (12, Kind::Cuckoo),
    (15, Kind::Json),
];
const FLAG_EXPIRES: u8 = 0x10;
const FLAG_RAW: u8 = 0x20;

/// Seed of the digests' hashes: arbitrary, but equal on all replicas.
pub(crate) const DIGEST_SEED: u64 = 0x5269_6E67_666F_7274;

/// The largest value whose serialized form a digest keeps in memory.
const HASHED_AT_ONCE_BYTES_MAX: usize = 1 << 20;

/// The keyspace's metadata: its state besides the slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Meta {
    /// The last entry's time.
    pub(crate) last_now_ms: u64,
    /// The key of the tables' hashes; 0 before the first entry.
    pub(crate) hash_seed: u64,
    /// The last entry's seed.
    pub(crate) entry_seed: u64,
    /// The current state of that entry's random numbers.
    pub(crate) random: u64,
    /// For each database its index in storage (SWAPDB swaps two).
    pub(crate) map: Vec<u8>,
    /// The sizes at which collections change their encodings.
    pub(crate) limits: Limits,
    /// The limits that configuration files set.
    pub(crate) configured_limits: ConfiguredLimits,
    /// Scripts, libraries, and the definitions of indexes.
    pub(crate) catalog: Arc<Catalog>,
    /// See [`Keyspace::growth`](crate::Keyspace::growth).
    pub(crate) growth: i64,
    pub(crate) time_jumps: TimeJumps,
}

impl Meta {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let TimeJumps { skipped_ms: (from_ms, to_ms), reached_ms, tokens_lost_ms } =
            self.time_jumps;
        let of_level_3 = [self.growth as u64, from_ms, to_ms, reached_ms, tokens_lost_ms];
        let version = match self.catalog.definitions().is_empty() {
            false => META_VERSION,
            true if of_level_3 != [0; 5] => META_VERSION_OF_LEVEL_3,
            true => META_VERSION_OF_LEVEL_2,
        };
        let mut out = vec![version];
        for number in [self.last_now_ms, self.hash_seed, self.entry_seed, self.random] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        put_string(&mut out, self.changed_map());
        for limit in self.limits.values() {
            out.extend_from_slice(&limit.to_le_bytes());
        }
        for limit in self.configured_limits {
            out.extend_from_slice(&limit.unwrap_or(NOT_CONFIGURED).to_le_bytes());
        }
        self.catalog.encode(&mut out);
        if version >= META_VERSION_OF_LEVEL_3 {
            out.extend(of_level_3.into_iter().flat_map(u64::to_le_bytes));
        }
        if version == META_VERSION {
            put_string(&mut out, &self.catalog.definitions().encode());
        }
        out
    }

    /// The map without the last databases that are where they were at first. So a version with fewer databases can
    /// read it, as long as it has those that are in use.
    fn changed_map(&self) -> &[u8] {
        let is_changed = |(db, stored): (usize, &u8)| db != usize::from(*stored);
        let last = self.map.iter().enumerate().rposition(is_changed).unwrap_or(0);
        &self.map[..=last]
    }

    /// Decodes the metadata for a keyspace with `databases` databases. The one that wrote it may
    /// have had fewer.
    pub(crate) fn decode(bytes: &[u8], databases: usize) -> Result<Meta, Fault> {
        let mut reader = WireReader::new(bytes);
        let version = reader.byte()?;
        if version != META_VERSION_OF_LEVEL_2 && version != META_VERSION_OF_LEVEL_3 {
            check_version(version, META_VERSION)?;
        }
        let mut number = || reader.u64();
        let (last_now_ms, hash_seed) = (number()?, number()?);
        let (entry_seed, random) = (number()?, number()?);
        let mut map = reader.string()?.to_vec();
        let mut limits = *Limits::default().values();
        for limit in &mut limits {
            *limit = reader.u64()? as i64;
        }
        let limits = Limits::from_values(&limits).ok_or("a limit out of range")?;
        let mut configured_limits = ConfiguredLimits::default();
        for limit in &mut configured_limits {
            *limit = Some(reader.u64()? as i64).filter(|limit| *limit != NOT_CONFIGURED);
        }
        let mut catalog = Catalog::decode(&mut reader)?;
        let mut number = || if version >= META_VERSION_OF_LEVEL_3 { reader.u64() } else { Ok(0) };
        let (growth, skipped_ms) = (number()? as i64, (number()?, number()?));
        let time_jumps = TimeJumps { skipped_ms, reached_ms: number()?, tokens_lost_ms: number()? };
        if skipped_ms.0 > skipped_ms.1 {
            return Err("a gap of the time that ends before it begins");
        }
        if version == META_VERSION {
            let definitions = search::Definitions::decode(reader.string()?);
            *catalog.definitions_mut() = definitions.ok_or("a malformed definition of an index")?;
        }
        if !reader.is_done() {
            return Err("unexpected data at the end");
        }
        if map.len() > databases {
            return Err("more databases than this node has");
        }
        // Additional databases are appended in storage.
        map.extend((map.len()..databases).map(|db| db as u8));
        let mut sorted = map.clone();
        sorted.sort_unstable();
        if !sorted.iter().map(|db| usize::from(*db)).eq(0..databases) {
            return Err("a duplicate database");
        }
        Ok(Meta {
            last_now_ms,
            hash_seed,
            entry_seed,
            random,
            map,
            limits,
            configured_limits,
            catalog: Arc::new(catalog),
            growth,
            time_jumps,
        })
    }
}

/// Passes the serialized form of a slot to a sink, key by key; no bytes if it has none.
pub(crate) struct SlotEncoder<'e> {
    /// The keys of this step.
    buffer: &'e mut Vec<u8>,
    sink: &'e mut dyn FnMut(&[u8]),
    has_begun: bool,
}

impl<'e> SlotEncoder<'e> {
    pub(crate) fn new(buffer: &'e mut Vec<u8>, sink: &'e mut dyn FnMut(&[u8])) -> SlotEncoder<'e> {
        SlotEncoder { buffer, sink, has_begun: false }
    }
}

impl KeyVisitor for SlotEncoder<'_> {
    fn small(&mut self, packed: &Packed) {
        WireWriter::append_to(self.buffer, |out| encode_key(packed, Extent::Whole, out));
    }

    fn unlocked(&mut self, large: &[Packed]) {
        if self.buffer.is_empty() && large.is_empty() {
            return;
        }
        if !std::mem::replace(&mut self.has_begun, true) {
            (self.sink)(&[SLOT_VERSION]);
        }
        (self.sink)(self.buffer);
        self.buffer.clear();
        WireWriter::stream(self.sink, |out| {
            large.iter().for_each(|packed| encode_key(packed, Extent::Whole, out))
        });
    }
}

/// How much of a value is encoded with its key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extent {
    Whole,
    /// Of an object, only [what begins its parts](crate::parts::InParts::encode_start).
    Start,
}

/// Appends a key with its value.
pub(crate) fn encode_key(packed: &Packed, extent: Extent, out: &mut WireWriter<'_>) {
    let expires_at_ms = packed.expires_at_ms();
    let mut form = match packed.value() {
        Value::Int(_) => KIND_INTEGER,
        Value::Bytes(_) | Value::Object(Object::String(_)) => KIND_STRING,
        value @ (Value::Hash(_) | Value::Object(_)) => collection_byte(value.kind()),
    };
    if expires_at_ms.is_some() {
        form |= FLAG_EXPIRES;
    }
    if packed.is_raw() {
        form |= FLAG_RAW;
    }
    out.push(form);
    out.extend_from_slice(&packed.access().load(Ordering::Relaxed).to_le_bytes());
    if let Some(time) = expires_at_ms {
        put_varint(out, time);
    }
    put_string(out, packed.key());
    if let (Extent::Start, Some(object)) = (extent, packed.object()) {
        return object.encode_start(out);
    }
    match packed.value() {
        Value::Int(number) => out.extend_from_slice(&number.to_le_bytes()),
        Value::Bytes(bytes) => put_string(out, bytes),
        Value::Hash(hash) => hash.encode(out),
        Value::Object(object) => object.encode(out),
    }
}

/// One key with its value, for another shard.
pub(crate) fn encode_one_key(packed: &Packed) -> Vec<u8> {
    let mut bytes = Vec::new();
    WireWriter::append_to(&mut bytes, |out| encode_key(packed, Extent::Whole, out));
    bytes
}

/// The length of that.
pub(crate) fn encoded_len(packed: &Packed) -> usize {
    WireWriter::count(|out| encode_key(packed, Extent::Whole, out))
}

/// Decodes that. Fails unless the key has this name.
pub(crate) fn decode_one_key(bytes: &[u8], name: &[u8]) -> Result<Packed, Fault> {
    let mut reader = WireReader::new(bytes);
    let packed = decode_key(&mut reader, Extent::Whole)?;
    if reader.is_done() && packed.key() == name { Ok(packed) } else { Err("another key") }
}

/// A copy of a key in new memory, except for the pages of a large value.
pub(crate) fn reallocated(packed: &Packed) -> Packed {
    const SMALL_BYTES_MAX: usize = 16 << 10;
    if packed.shared_string_bytes().is_some() {
        let mut copy = packed.clone();
        if let Some(Object::String(string)) = copy.object_mut() {
            // It gets bytes of its own.
            string.parts_mut();
        }
        return copy;
    }
    // A clone of these shares even a small value, so they are loaded as after a restart.
    let is_shared = matches!(packed.value(), Value::Object(Object::Json(_) | Object::Stream(_)));
    if !is_shared || packed.heap_bytes() > SMALL_BYTES_MAX {
        return packed.clone();
    }
    decode_one_key(&encode_one_key(packed), packed.key()).unwrap_or_else(|_| packed.clone())
}

fn collection_byte(kind: Kind) -> u8 {
    let found = COLLECTIONS.into_iter().find(|(_, known)| *known == kind);
    found.expect("every type but strings is in COLLECTIONS").0
}

/// Decodes a slot. Fails if a key does not belong to `slot`; hashes keys with `hash_seed`.
pub(crate) fn decode_slot(
    mut reader: WireReader<'_>,
    slot: u16,
    hash_seed: u64,
) -> Result<SlotData, Fault> {
    if reader.is_done() {
        return Ok(SlotData::default());
    }
    check_version(reader.byte()?, SLOT_VERSION)?;
    let mut keys = Vec::new();
    while !reader.is_done() {
        let packed = decode_key(&mut reader, Extent::Whole)?;
        if slot_of(packed.key()) != slot {
            return Err("a key of another slot");
        }
        keys.push(packed);
    }
    let len = keys.len();
    let data = SlotData::of(len, keys.into_iter(), hash_seed);
    if data.table().len() != len {
        return Err("a duplicate key");
    }
    Ok(data)
}

pub(crate) fn decode_key(reader: &mut WireReader<'_>, extent: Extent) -> Result<Packed, Fault> {
    let form = reader.byte()?;
    if form & !(KIND_MASK | FLAG_EXPIRES | FLAG_RAW) != 0 {
        return Err("a key of an unknown form");
    }
    let access = reader.u32()?;
    let expires_at_ms = if form & FLAG_EXPIRES != 0 { Some(reader.varint()?) } else { None };
    let key = SharedBytes::from(reader.string()?);
    if u32::try_from(key.len()).is_err() {
        return Err("a key of more than 4 GiB");
    }
    let value = match form & KIND_MASK {
        KIND_INTEGER => new_value(StringValue::Int(reader.u64()? as i64)),
        KIND_STRING => match reader.string_len()? {
            len @ ..=EMBEDDED_BYTES_MAX => NewValue::Bytes(reader.bytes(len)?),
            len => {
                let string = LongString::decode(reader, len, form & FLAG_RAW != 0)?;
                NewValue::Object(Object::String(string))
            }
        },
        byte => {
            let (_, kind) = COLLECTIONS
                .into_iter()
                .find(|(known, _)| *known == byte)
                .ok_or("a value of an unknown type")?;
            NewValue::Object(Object::decode(kind, extent, reader)?)
        }
    };
    let mut packed = Packed::new(&key, value, expires_at_ms, access);
    packed.set_raw(form & FLAG_RAW != 0);
    Ok(packed)
}

/// The digest of a key with its value and expiry.
pub(crate) fn digest_key(packed: &Packed) -> u64 {
    // An integer and the same number stored as text differ: replicas must agree on encodings too.
    let encoding = match packed.value() {
        Value::Int(_) => 2,
        Value::Bytes(_) | Value::Object(Object::String(_)) => u8::from(packed.is_raw()),
        value @ (Value::Hash(_) | Value::Object(_)) => collection_byte(value.kind()) << 1,
    };
    let expiry = packed.expires_at_ms().map_or([0; 9], |time| {
        let mut bytes = [1; 9];
        bytes[1..].copy_from_slice(&time.to_le_bytes());
        bytes
    });
    let seed = hash(hash(DIGEST_SEED, packed.key()), &expiry);
    let seed = seed ^ u64::from(encoding);
    match (string_of(packed), packed.value()) {
        (Ok(string @ StoredString::Paged(_)), _) => {
            let mut hasher = Hasher::new(seed, string.len());
            string.for_each_piece(0..string.len(), |_, piece| hasher.add(piece));
            hasher.finish()
        }
        (Ok(value), _) => hash(seed, &value.to_bytes()),
        (Err(_), Value::Hash(hash)) => hash_written(seed, packed, &|out| {
            out.extend_from_slice(hash.encoding().as_bytes());
            hash.encode(out);
        }),
        (Err(_), Value::Object(object)) => hash_written(seed, packed, &|out| {
            out.extend_from_slice(object.encoding().as_bytes());
            object.encode(out);
        }),
        (Err(_), Value::Int(_) | Value::Bytes(_)) => unreachable!("these are strings"),
    }
}

/// The hash of what `write` writes of a key's value. A large one is written twice rather than kept in memory.
fn hash_written(seed: u64, packed: &Packed, write: &dyn Fn(&mut WireWriter<'_>)) -> u64 {
    if packed.heap_bytes() <= HASHED_AT_ONCE_BYTES_MAX {
        let mut bytes = Vec::new();
        WireWriter::append_to(&mut bytes, write);
        return hash(seed, &bytes);
    }
    let mut hasher = Hasher::new(seed, WireWriter::count(write));
    WireWriter::stream(&mut |piece| hasher.add(piece), write);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SEED: u64 = 77;

    fn digest_slot(data: &SlotData) -> u64 {
        data.table().iter().map(digest_key).fold(0, u64::wrapping_add)
    }

    fn encode_slot(data: &SlotData) -> Vec<u8> {
        let mut bytes = Vec::new();
        let keys: Vec<Packed> = data.table().iter().cloned().collect();
        SlotEncoder::new(&mut Vec::new(), &mut |piece| bytes.extend_from_slice(piece))
            .unlocked(&keys);
        bytes
    }

    fn key(n: u8) -> Vec<u8> {
        format!("{{tag}}{n}").into_bytes()
    }

    fn filled(keys: &[(u8, Vec<u8>, Option<u64>, bool)]) -> SlotData {
        let mut data = SlotData::default();
        for (n, value, expiry, raw) in keys {
            let value = StringValue::encode(value);
            let mut packed = Packed::new(&key(*n), new_value(value), *expiry, u32::from(*n));
            packed.set_raw(*raw);
            data.insert(crate::table::truncate_hash(hash(SEED, &key(*n))), packed);
        }
        data
    }

    fn keys() -> impl Strategy<Value = Vec<(u8, Vec<u8>, Option<u64>, bool)>> {
        let value = prop_oneof![
            any::<i64>().prop_map(|number| number.to_string().into_bytes()),
            prop::collection::vec(any::<u8>(), 0..60),
            prop::collection::vec(any::<u8>(), 500..600),
        ];
        prop::collection::vec((any::<u8>(), value, any::<Option<u64>>(), any::<bool>()), 0..20)
    }

    #[test]
    fn a_version_with_fewer_databases_can_read_the_metadata_of_those_in_use() {
        let meta = |map: &[u8]| Meta {
            last_now_ms: 1,
            hash_seed: 2,
            entry_seed: 3,
            random: 4,
            map: map.to_vec(),
            limits: Limits::default(),
            configured_limits: ConfiguredLimits::default(),
            catalog: Arc::default(),
            growth: 0,
            time_jumps: TimeJumps::default(),
        };
        let decode = |map, databases| Meta::decode(&meta(map).encode(), databases);
        assert_eq!(decode(&[0, 1, 2, 3], 1), Ok(meta(&[0])));
        assert_eq!(decode(&[0, 1, 2, 3], 4), Ok(meta(&[0, 1, 2, 3])));
        assert_eq!(decode(&[0, 2, 1, 3], 4), Ok(meta(&[0, 2, 1, 3])));
        assert!(decode(&[0, 2, 1, 3], 2).is_err());
    }

    proptest! {
        #[test]
        fn an_encoded_slot_is_decoded_with_any_hash_seed(keys in keys(), other_seed: u64) {
            let data = filled(&keys);
            let bytes = encode_slot(&data);
            let copy = decode_slot(WireReader::new(&bytes), slot_of(b"tag"), SEED).unwrap();
            prop_assert_eq!(encode_slot(&copy), &bytes[..]);
            prop_assert_eq!(digest_slot(&copy), digest_slot(&data));
            let mut reseeded = decode_slot(WireReader::new(&bytes), slot_of(b"tag"), other_seed).unwrap();
            prop_assert_eq!(digest_slot(&reseeded), digest_slot(&data));
            let reseeded = SlotData::rehashed(Arc::new(reseeded.clear()), SEED);
            prop_assert_eq!(encode_slot(&reseeded), bytes);
        }

        #[test]
        fn decoding_corrupt_bytes_never_panics(
            keys in keys(),
            cuts in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
            len: prop::sample::Index,
        ) {
            let mut bytes = encode_slot(&filled(&keys));
            if !bytes.is_empty() {
                for (place, byte) in cuts {
                    let place = place.index(bytes.len());
                    bytes[place] = byte;
                }
                bytes.truncate(len.index(bytes.len()) + 1);
            }
            let _ = decode_slot(WireReader::new(&bytes), slot_of(b"tag"), SEED);
            let _ = Meta::decode(&bytes, 16);
        }
    }

    #[test]
    fn the_digest_covers_key_value_expiry_and_encoding() {
        let digest = |key: &[u8], value, expiry, raw| {
            let mut packed = Packed::new(key, new_value(value), expiry, 0);
            packed.set_raw(raw);
            digest_key(&packed)
        };
        let bytes = StringValue::Bytes(b"1");
        let first = digest(b"a", bytes, None, false);
        assert_ne!(first, digest(b"b", bytes, None, false));
        assert_ne!(first, digest(b"a", StringValue::Bytes(b"2"), None, false));
        assert_ne!(first, digest(b"a", StringValue::Int(1), None, false));
        assert_ne!(first, digest(b"a", bytes, Some(0), false));
        assert_ne!(first, digest(b"a", bytes, None, true));
    }

    #[test]
    fn a_key_of_another_slot_is_refused() {
        let bytes = encode_slot(&filled(&[(1, b"x".to_vec(), None, false)]));
        assert!(decode_slot(WireReader::new(&bytes), slot_of(b"tag") + 1, SEED).is_err());
    }

    #[test]
    fn the_meta_unit_round_trips() {
        let meta = Meta {
            last_now_ms: 1,
            hash_seed: 2,
            entry_seed: 3,
            random: 4,
            map: vec![1, 0, 2],
            limits: Limits::default(),
            configured_limits: std::array::from_fn(|index| (index > 0).then_some(index as i64)),
            catalog: Arc::default(),
            growth: -5,
            time_jumps: TimeJumps { skipped_ms: (6, 7), reached_ms: 8, tokens_lost_ms: 9 },
        };
        assert_eq!(Meta::decode(&meta.encode(), 3), Ok(meta.clone()));
        assert!(Meta::decode(&meta.encode(), 1).is_err(), "the second database is in use");
        let more = Meta { map: vec![1, 0, 2, 3, 4], ..meta.clone() };
        assert_eq!(Meta::decode(&meta.encode(), 5), Ok(more));
        let twice = Meta { map: vec![1, 1, 2], ..meta };
        assert!(Meta::decode(&twice.encode(), 3).is_err());
    }
}

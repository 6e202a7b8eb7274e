//! Values that are not embedded in their key's allocation: long strings, and collections except short hashes. Also the
//! trait that every collection type implements.

use crate::bloom::Bloom;
use crate::budget::{SET_MEMBER_BYTES, ZSET_MEMBER_BYTES};
use crate::countmin::CountMin;
use crate::cuckoo::Cuckoo;
use crate::hash::Hash;
use crate::json::Document;
use crate::list::List;
use crate::long_string::LongString;
use crate::packed::Value;
use crate::parts::{InParts, PartWriter};
use crate::set::Set;
use crate::stream::Stream;
use crate::tdigest::Tdigest;
use crate::topk::TopK;
use crate::unit::Extent;
use crate::value::Kind;
use crate::wire::{Fault, WireReader, WireWriter};
use crate::zset::Zset;

/// A value that is not embedded.
#[derive(Clone, Debug)]
pub(crate) enum Object {
    /// A long string, or a string that was changed in place and outgrew its key's allocation.
    String(LongString),
    /// A list.
    List(List),
    /// A set.
    Set(Set),
    /// A hash.
    Hash(Hash),
    /// A sorted set.
    Zset(Zset),
    /// A stream.
    Stream(Box<Stream>),
    /// A JSON document.
    Json(Box<Document>),
    /// A Bloom filter.
    Bloom(Box<Bloom>),
    /// A count-min sketch.
    CountMin(Box<CountMin>),
    /// A top-k.
    TopK(Box<TopK>),
    /// A t-digest.
    Tdigest(Box<Tdigest>),
    /// A cuckoo filter.
    Cuckoo(Box<Cuckoo>),
}

// Every key with an object takes the size of the largest variant.
const _: () = assert!(size_of::<Object>() <= 32);

/// A type of collection.
///
/// Its whole state, the order of its elements included, must be a function of the operations
/// applied to it: replicas pick random elements by index, and compare digests.
pub(crate) trait Data: Clone + Default + InParts {
    /// Its type.
    const KIND: Kind;

    /// The collection as its readers see it.
    type Ref<'v>: Copy;

    /// A value, if it is a collection of this type.
    fn of(value: Value<'_>) -> Option<Self::Ref<'_>>;

    /// An object, if it is a collection of this type.
    fn of_mut(object: &mut Object) -> Option<&mut Self>;

    /// As an object.
    fn into_object(self) -> Object;

    /// Its name in OBJECT ENCODING.
    fn encoding(&self) -> &'static str;

    /// Heap bytes; must take constant time.
    fn heap_bytes(&self) -> usize;

    /// Whether it has no elements left, so that its key must be deleted.
    fn is_empty(&self) -> bool;

    /// How many of its elements have expired, but are still stored. Only fields of hashes can expire.
    fn expired_len(_collection: Self::Ref<'_>, _now_ms: u64) -> usize {
        0
    }

    /// Appends its serialized form: its whole state except for spare capacity.
    fn encode(&self, out: &mut WireWriter<'_>);

    /// The size of its content, which is the same on every replica, unlike [`Data::heap_bytes`].
    fn content_bytes(&self) -> usize {
        WireWriter::count(|out| self.encode(out))
    }

    /// Decodes what [`Data::encode`] wrote, with the same order of elements and the same encoding.
    fn decode(reader: &mut WireReader<'_>) -> Result<Self, Fault>;
}

/// Runs the same code for every type of collection.
macro_rules! each {
    ($object:expr, $bytes:pat => $string:expr, $data:pat => $collection:expr) => {
        match $object {
            Object::String($bytes) => $string,
            Object::List($data) => $collection,
            Object::Set($data) => $collection,
            Object::Hash($data) => $collection,
            Object::Zset($data) => $collection,
            Object::Stream($data) => $collection,
            Object::Json($data) => $collection,
            Object::Bloom($data) => $collection,
            Object::CountMin($data) => $collection,
            Object::TopK($data) => $collection,
            Object::Tdigest($data) => $collection,
            Object::Cuckoo($data) => $collection,
        }
    };
}

impl Object {
    /// Its type.
    pub(crate) fn kind(&self) -> Kind {
        match self {
            Object::String(_) => Kind::String,
            Object::List(_) => Kind::List,
            Object::Set(_) => Kind::Set,
            Object::Hash(_) => Kind::Hash,
            Object::Zset(_) => Kind::Zset,
            Object::Stream(_) => Kind::Stream,
            Object::Json(_) => Kind::Json,
            Object::Bloom(_) => Kind::Bloom,
            Object::CountMin(_) => Kind::CountMin,
            Object::TopK(_) => Kind::TopK,
            Object::Tdigest(_) => Kind::Tdigest,
            Object::Cuckoo(_) => Kind::Cuckoo,
        }
    }

    /// Its name in OBJECT ENCODING.
    pub(crate) fn encoding(&self) -> &'static str {
        each!(self, _ => "raw", data => data.encoding())
    }

    /// Bytes on the heap, besides the object itself.
    pub(crate) fn heap_bytes(&self) -> usize {
        each!(self, string => string.heap_bytes(), data => data.heap_bytes())
    }

    /// See [`Data::content_bytes`].
    pub(crate) fn content_bytes(&self) -> usize {
        each!(self, string => string.view().len(), data => data.content_bytes())
    }

    /// The same, perhaps with an estimate for the table of a large collection.
    pub(crate) fn weight(&self, counts_tables: bool) -> usize {
        let table_bytes = match self {
            _ if !counts_tables => 0,
            Object::Set(set @ Set::Large(_)) => SET_MEMBER_BYTES * set.len(),
            Object::Zset(zset @ Zset::Large(_)) => ZSET_MEMBER_BYTES * zset.len(),
            Object::Hash(hash) => hash.view().table_bytes(),
            Object::Stream(stream) => return stream.weight(),
            _ => 0,
        };
        self.content_bytes() + table_bytes
    }

    /// Appends its serialized form, for a checkpoint or a digest.
    pub(crate) fn encode(&self, out: &mut WireWriter<'_>) {
        each!(self, string => string.encode(out), data => data.encode(out));
    }

    /// Decodes an object of a given type.
    pub(crate) fn decode(
        kind: Kind,
        extent: Extent,
        reader: &mut WireReader<'_>,
    ) -> Result<Object, Fault> {
        fn decode<T: Data>(extent: Extent, reader: &mut WireReader<'_>) -> Result<Object, Fault> {
            match extent {
                Extent::Whole => T::decode(reader).map(T::into_object),
                Extent::Start => T::decode_start(reader).map(T::into_object),
            }
        }
        match kind {
            Kind::String => LongString::decode_start(reader).map(Object::String),
            Kind::List => decode::<List>(extent, reader),
            Kind::Set => decode::<Set>(extent, reader),
            Kind::Hash => decode::<Hash>(extent, reader),
            Kind::Zset => decode::<Zset>(extent, reader),
            Kind::Stream => decode::<Stream>(extent, reader),
            Kind::Json => decode::<Document>(extent, reader),
            Kind::Bloom => decode::<Bloom>(extent, reader),
            Kind::CountMin => decode::<CountMin>(extent, reader),
            Kind::TopK => decode::<TopK>(extent, reader),
            Kind::Tdigest => decode::<Tdigest>(extent, reader),
            Kind::Cuckoo => decode::<Cuckoo>(extent, reader),
        }
    }

    /// See [`InParts::encode_start`].
    pub(crate) fn encode_start(&self, out: &mut WireWriter<'_>) {
        each!(self, string => string.encode_start(out), data => data.encode_start(out));
    }

    /// See [`InParts::write_rest`].
    pub(crate) fn write_rest(&self, parts: &mut PartWriter<'_>) {
        each!(self, string => string.write_rest(parts), data => data.write_rest(parts));
    }

    /// See [`InParts::add_part`].
    pub(crate) fn add_part(&mut self, reader: &mut WireReader<'_>) -> Result<(), Fault> {
        each!(self, string => string.add_part(reader), data => data.add_part(reader))
    }
}

impl Default for Object {
    /// The placeholder that stays when a value is moved out.
    fn default() -> Object {
        Object::String(LongString::Owned(Box::default()))
    }
}

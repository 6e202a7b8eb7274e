//! One key with its value in one allocation, behind a pointer of one word. That takes two thirds of
//! what a table of ordinary structs would (Redis 7.0: 136 bytes for a key of 16 and a value of 32
//! bytes; here about 85).
//!
//! Layout: [`Header`]; the expiry (8 bytes) if `EXPIRES`; the integer (8 bytes) or the [`Object`]
//! (`OBJECT_BYTES`) if the value is one; the key; the embedded value with its spare capacity. A short
//! string is embedded, and so is the listpack of a short hash: by far the most common collection, and as an object it
//! would take twice as much. An object is stored inline rather than behind another pointer, so that another small
//! collection costs one allocation besides its key's, as in Redis.
//!
//! Unsafe, because Rust has no thin pointer to a header with a variable tail. The rules:
//! - `Packed` is the only owner of its allocation; `&self` reads and `&mut self` writes it, except
//!   for `access`, which is atomic.
//! - `form`, `key_len` and `capacity` never change while the allocation lives, so every offset and
//!   the layout for freeing it stay the same. `value_len <= capacity` always.
//! - Every byte of the allocation is initialised from the start.
//! - If the form has `OBJECT`, there is a valid `Object` at its offset from `new` until the
//!   `Packed` is dropped.

#![allow(unsafe_code)]

use std::alloc::{Layout, alloc_zeroed, dealloc, handle_alloc_error};
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::hash::HashRef;
use crate::long_string::LongString;
use crate::object::Object;
use crate::size_class::size_class;
use crate::value::Kind;

/// The longest value that is embedded in its key's allocation. An estimate, not measured: copying
/// 512 bytes costs about as much as a second allocation and its cache miss, and a value that
/// changes its size is copied.
pub(crate) const EMBEDDED_BYTES_MAX: usize = 512;

// Lengths and capacities are stored in 16 bits.
const _: () = assert!(2 * EMBEDDED_BYTES_MAX <= u16::MAX as usize);

/// Capacity that a short value may waste without being reallocated.
const SPARE_BYTES_MAX: usize = 16;

/// The value is an integer.
const INTEGER: u8 = 1;
/// The value is an object.
const OBJECT: u8 = 2;
/// The key has an expiry.
const EXPIRES: u8 = 4;
/// The embedded value is a hash's listpack.
const HASH: u8 = 8;
/// The fields of that listpack have expiries.
const FIELDS_EXPIRE: u8 = 16;

#[repr(C)]
struct Header {
    access: AtomicU32,
    key_len: u32,
    /// Length of the embedded value; 0 if it is not embedded.
    value_len: u16,
    /// Capacity for the embedded value.
    capacity: u16,
    form: u8,
    /// The string was changed in place: OBJECT ENCODING returns `raw` whatever its length.
    raw: bool,
}

const HEADER_BYTES: usize = size_of::<Header>();
const WORD_BYTES: usize = size_of::<u64>();
const OBJECT_BYTES: usize = size_of::<Object>();

// All fields are aligned to words.
const _: () =
    assert!(align_of::<Object>() == WORD_BYTES && OBJECT_BYTES.is_multiple_of(WORD_BYTES));

/// A key and its value.
pub(crate) struct Packed {
    header: NonNull<Header>,
}

// SAFETY: it owns its allocation and everything reachable from it (`Object` is Send); nothing is
// bound to a thread.
unsafe impl Send for Packed {}
// SAFETY: `&Packed` gives only reads, and `access` is atomic; `Object` is Sync.
unsafe impl Sync for Packed {}

/// A value to store with a new key.
pub(crate) enum NewValue<'v> {
    /// An integer.
    Int(i64),
    /// Bytes to embed, at most [`EMBEDDED_BYTES_MAX`].
    Bytes(&'v [u8]),
    /// A long string, or a collection. A short hash is embedded.
    Object(Object),
}

/// A stored value, borrowed.
#[derive(Clone, Copy)]
pub(crate) enum Value<'v> {
    /// An integer.
    Int(i64),
    /// An embedded string.
    Bytes(&'v [u8]),
    /// A hash, embedded or not.
    Hash(HashRef<'v>),
    /// A long string, or another collection.
    Object(&'v Object),
}

impl Packed {
    /// Allocates `key` with `value`. The parser's limits keep keys below 4 GiB.
    pub(crate) fn new(
        key: &[u8],
        value: NewValue<'_>,
        expires_at_ms: Option<u64>,
        access: u32,
    ) -> Packed {
        let (mut form, embedded): (u8, &[u8]) = match &value {
            NewValue::Int(_) => (INTEGER, &[]),
            NewValue::Bytes(bytes) => (0, bytes),
            NewValue::Object(object) => embeddable(object).unwrap_or((OBJECT, &[])),
        };
        assert!(embedded.len() <= EMBEDDED_BYTES_MAX, "a longer value is an object");
        if expires_at_ms.is_some() {
            form |= EXPIRES;
        }
        let key_len = u32::try_from(key.len()).expect("the parser limits keys to less than 4 GiB");
        let used = value_offset(form, key_len) + embedded.len();
        let bytes = size_class(used);
        let spare = if is_embedded(form) { (bytes - used).min(EMBEDDED_BYTES_MAX) } else { 0 };
        let capacity = (embedded.len() + spare) as u16;
        let value_len = embedded.len() as u16;
        let access = AtomicU32::new(access);
        let layout = layout(form, key_len, capacity);
        // SAFETY: the layout's size is at least that of the header, so not 0.
        let pointer = unsafe { alloc_zeroed(layout) };
        let Some(header) = NonNull::new(pointer.cast::<Header>()) else {
            handle_alloc_error(layout)
        };
        // SAFETY: the allocation is aligned for and larger than a header, and ours alone.
        unsafe { header.write(Header { access, key_len, value_len, capacity, form, raw: false }) };
        let mut packed = Packed { header };
        packed.bytes_at_mut(key_offset(form), key.len()).copy_from_slice(key);
        packed.bytes_at_mut(value_offset(form, key_len), embedded.len()).copy_from_slice(embedded);
        if let Some(time) = expires_at_ms {
            packed.set_word(HEADER_BYTES, time);
        }
        match value {
            NewValue::Int(number) => packed.set_word(word_offset(form), number as u64),
            NewValue::Object(object) if form & OBJECT != 0 => {
                // SAFETY: the offset is within the allocation, aligned, and no object is there yet.
                unsafe { packed.object_pointer().write(object) };
            }
            NewValue::Bytes(_) | NewValue::Object(_) => {}
        }
        packed
    }

    /// Prefetches its first two cache lines: the key, and most of a short value.
    pub(crate) fn fetch(&self) {
        let first = self.header.as_ptr().cast::<u8>();
        crate::prefetch::fetch(first);
        crate::prefetch::fetch(first.wrapping_add(crate::prefetch::LINE_BYTES));
    }

    /// The key.
    pub(crate) fn key(&self) -> &[u8] {
        let header = self.header();
        self.bytes_at(key_offset(header.form), header.key_len as usize)
    }

    /// The value.
    pub(crate) fn value(&self) -> Value<'_> {
        let Header { form, key_len, value_len, .. } = *self.header();
        match self.object() {
            Some(Object::Hash(hash)) => Value::Hash(hash.view()),
            Some(object) => Value::Object(object),
            None if form & INTEGER != 0 => Value::Int(self.word(word_offset(form)) as i64),
            None => {
                let bytes = self.bytes_at(value_offset(form, key_len), usize::from(value_len));
                match form & HASH {
                    0 => Value::Bytes(bytes),
                    _ => Value::Hash(HashRef::from_listpack(bytes, form & FIELDS_EXPIRE != 0)),
                }
            }
        }
    }

    /// The object, if the value is one.
    pub(crate) fn object(&self) -> Option<&Object> {
        // SAFETY: the form says that an object is there, and we are borrowed.
        (self.header().form & OBJECT != 0).then(|| unsafe { &*self.object_pointer() })
    }

    /// The same, to be changed.
    pub(crate) fn object_mut(&mut self) -> Option<&mut Object> {
        // SAFETY: the form says that an object is there, and we are borrowed mutably.
        (self.header().form & OBJECT != 0).then(|| unsafe { &mut *self.object_pointer() })
    }

    /// The embedded string resized to `len` bytes, padded with zeros; `None` if the value is not an embedded
    /// string or has too little capacity.
    pub(crate) fn embedded_mut(&mut self, len: usize) -> Option<&mut [u8]> {
        let Header { form, key_len, value_len, capacity, .. } = *self.header();
        if !is_embedded(form) || form & HASH != 0 || len > usize::from(capacity) {
            return None;
        }
        let before = usize::from(value_len);
        self.header_mut().value_len = len as u16;
        let value = self.bytes_at_mut(value_offset(form, key_len), len);
        if before < len {
            value[before..].fill(0);
        }
        Some(value)
    }

    /// Replaces an embedded collection by a changed copy. Returns `false` if it has to be stored in another way.
    pub(crate) fn replace_embedded(&mut self, changed: &Object) -> bool {
        let Header { form, key_len, .. } = *self.header();
        let Some((changed_form, bytes)) = embeddable(changed) else { return false };
        if form & !EXPIRES != changed_form || !self.has_fitting_capacity(bytes.len()) {
            return false;
        }
        self.header_mut().value_len = bytes.len() as u16;
        self.bytes_at_mut(value_offset(form, key_len), bytes.len()).copy_from_slice(bytes);
        true
    }

    /// Whether a value of `len` bytes can be embedded without wasting more than half of the capacity.
    pub(crate) fn has_fitting_capacity(&self, len: usize) -> bool {
        let capacity = usize::from(self.header().capacity);
        len <= capacity && capacity / 2 <= len.max(SPARE_BYTES_MAX)
    }

    /// Replaces an integer value. Returns `false` if the value is not an integer.
    pub(crate) fn set_integer(&mut self, number: i64) -> bool {
        let form = self.header().form;
        if form & INTEGER == 0 {
            return false;
        }
        self.set_word(word_offset(form), number as u64);
        true
    }

    /// When the key expires.
    pub(crate) fn expires_at_ms(&self) -> Option<u64> {
        (self.header().form & EXPIRES != 0).then(|| self.word(HEADER_BYTES))
    }

    /// When the key or the first of its fields expires; `u64::MAX`: never.
    pub(crate) fn next_expiry_ms(&self) -> u64 {
        let of_fields = match self.value() {
            Value::Hash(hash) => hash.next_expiry_ms(),
            Value::Int(_) | Value::Bytes(_) | Value::Object(_) => None,
        };
        self.expires_at_ms().into_iter().chain(of_fields).min().unwrap_or(u64::MAX)
    }

    /// Sets or clears the expiry in place; `false` if the layout would have to change.
    pub(crate) fn set_expiry(&mut self, expires_at_ms: Option<u64>) -> bool {
        let expires = self.header().form & EXPIRES != 0;
        match expires_at_ms {
            Some(time) if expires => self.set_word(HEADER_BYTES, time),
            Some(_) => return false,
            None => return !expires,
        }
        true
    }

    /// Whether the string was changed in place.
    pub(crate) fn is_raw(&self) -> bool {
        self.header().raw
    }

    /// Marks whether the string was changed in place.
    pub(crate) fn set_raw(&mut self, raw: bool) {
        self.header_mut().raw = raw;
    }

    /// When and how often it was accessed; see `access_data`.
    pub(crate) fn access(&self) -> &AtomicU32 {
        &self.header().access
    }

    /// The same value with another key or expiry.
    pub(crate) fn repacked(mut self, key: &[u8], expires_at_ms: Option<u64>) -> Packed {
        let object = self.object_mut().map(std::mem::take);
        let value = match (object, self.value()) {
            (Some(object), _) => NewValue::Object(object),
            (None, value) => value.to_new_value(),
        };
        let mut packed =
            Packed::new(key, value, expires_at_ms, self.access().load(Ordering::Relaxed));
        packed.set_raw(self.is_raw());
        packed
    }

    /// The same key with another value.
    pub(crate) fn with_object(&self, object: Object) -> Packed {
        let access = self.access().load(Ordering::Relaxed);
        Packed::new(self.key(), NewValue::Object(object), self.expires_at_ms(), access)
    }

    /// A copy with another key.
    pub(crate) fn copied(&self, key: &[u8]) -> Packed {
        let access = self.access().load(Ordering::Relaxed);
        let mut packed =
            Packed::new(key, self.value().to_new_value(), self.expires_at_ms(), access);
        packed.set_raw(self.is_raw());
        packed
    }

    /// The address and the size of its own allocation, and of its string's if a clone copies that.
    pub(crate) fn allocations(&self) -> impl Iterator<Item = (usize, usize)> {
        let header = self.header();
        let own =
            (self.header.addr().get(), layout(header.form, header.key_len, header.capacity).size());
        let string = match self.object() {
            Some(Object::String(LongString::Owned(bytes))) => {
                Some((bytes.as_ptr().addr(), size_class(bytes.len())))
            }
            _ => None,
        };
        std::iter::once(own).chain(string)
    }

    /// The length of a string that its clones share, if the allocator keeps several of that size in a page.
    pub(crate) fn shared_string_bytes(&self) -> Option<usize> {
        const IN_PAGE_BYTES_MAX: usize = 512 << 10;
        let Object::String(LongString::Shared(bytes)) = self.object()? else { return None };
        Some(bytes.len()).filter(|len| *len <= IN_PAGE_BYTES_MAX)
    }

    /// Bytes on the heap.
    pub(crate) fn heap_bytes(&self) -> usize {
        let header = self.header();
        let object = self.object().map_or(0, Object::heap_bytes);
        layout(header.form, header.key_len, header.capacity).size() + object
    }

    fn header(&self) -> &Header {
        // SAFETY: initialised by `new`; writes need `&mut self`.
        unsafe { self.header.as_ref() }
    }

    fn header_mut(&mut self) -> &mut Header {
        // SAFETY: as above, and we are borrowed mutably.
        unsafe { self.header.as_mut() }
    }

    fn bytes_at(&self, offset: usize, len: usize) -> &[u8] {
        self.assert_within(offset, len);
        // SAFETY: within the allocation, initialised, and not written while we are borrowed.
        unsafe { std::slice::from_raw_parts(self.header.cast::<u8>().add(offset).as_ptr(), len) }
    }

    fn bytes_at_mut(&mut self, offset: usize, len: usize) -> &mut [u8] {
        self.assert_within(offset, len);
        let start = self.header.cast::<u8>();
        // SAFETY: within the allocation, initialised, past the header, and ours alone.
        unsafe { std::slice::from_raw_parts_mut(start.add(offset).as_ptr(), len) }
    }

    fn word(&self, offset: usize) -> u64 {
        // SAFETY: as in `bytes_at`; offsets of words are multiples of 8, as is the allocation's
        // address.
        unsafe { self.word_pointer(offset).read() }
    }

    fn set_word(&mut self, offset: usize, word: u64) {
        // SAFETY: as in `bytes_at_mut`, and aligned as in `word`.
        unsafe { self.word_pointer(offset).write(word) };
    }

    fn object_pointer(&self) -> *mut Object {
        let offset = word_offset(self.header().form);
        self.assert_within(offset, OBJECT_BYTES);
        // SAFETY: within the allocation.
        unsafe { self.header.cast::<u8>().add(offset).cast::<Object>().as_ptr() }
    }

    fn word_pointer(&self, offset: usize) -> *mut u64 {
        self.assert_within(offset, WORD_BYTES);
        // SAFETY: within the allocation.
        unsafe { self.header.cast::<u8>().add(offset).cast::<u64>().as_ptr() }
    }

    fn assert_within(&self, offset: usize, len: usize) {
        debug_assert!(offset >= HEADER_BYTES);
        debug_assert!({
            let Header { form, key_len, capacity, .. } = *self.header();
            offset + len <= layout(form, key_len, capacity).size()
        });
    }
}

impl Clone for Packed {
    /// Takes constant time: a large value shares its pages.
    fn clone(&self) -> Packed {
        self.copied(self.key())
    }
}

impl Drop for Packed {
    fn drop(&mut self) {
        let Header { form, key_len, capacity, .. } = *self.header();
        if form & OBJECT != 0 {
            // SAFETY: the form says that an object is there, and it is not used after this.
            unsafe { self.object_pointer().drop_in_place() };
        }
        // SAFETY: allocated by `new` with the same layout, since form, key_len and capacity never
        // change.
        unsafe { dealloc(self.header.cast::<u8>().as_ptr(), layout(form, key_len, capacity)) };
    }
}

impl<'v> Value<'v> {
    /// Its type.
    pub(crate) fn kind(self) -> Kind {
        match self {
            Value::Int(_) | Value::Bytes(_) => Kind::String,
            Value::Hash(_) => Kind::Hash,
            Value::Object(object) => object.kind(),
        }
    }

    /// The value for a copy of the key.
    fn to_new_value(self) -> NewValue<'v> {
        match self {
            Value::Int(number) => NewValue::Int(number),
            // With the spare capacity from rounding up it may have grown a little past the limit.
            Value::Bytes(bytes) if bytes.len() > EMBEDDED_BYTES_MAX => {
                NewValue::Object(Object::String(bytes.into()))
            }
            Value::Bytes(bytes) => NewValue::Bytes(bytes),
            Value::Hash(hash) => NewValue::Object(Object::Hash(hash.to_hash())),
            Value::Object(object) => NewValue::Object(object.clone()),
        }
    }
}

/// The form and the bytes of an object that is to be embedded.
fn embeddable(object: &Object) -> Option<(u8, &[u8])> {
    let Object::Hash(hash) = object else { return None };
    let (listpack, has_expiries) = hash.view().listpack()?;
    let form = if has_expiries { HASH | FIELDS_EXPIRE } else { HASH };
    (listpack.bytes() <= EMBEDDED_BYTES_MAX).then(|| (form, listpack.as_bytes()))
}

const fn is_embedded(form: u8) -> bool {
    form & (INTEGER | OBJECT) == 0
}

const fn word_offset(form: u8) -> usize {
    HEADER_BYTES + if form & EXPIRES != 0 { WORD_BYTES } else { 0 }
}

const fn key_offset(form: u8) -> usize {
    word_offset(form)
        + match form & (INTEGER | OBJECT) {
            0 => 0,
            INTEGER => WORD_BYTES,
            _ => OBJECT_BYTES,
        }
}

const fn value_offset(form: u8, key_len: u32) -> usize {
    key_offset(form) + key_len as usize
}

fn layout(form: u8, key_len: u32, capacity: u16) -> Layout {
    let bytes = value_offset(form, key_len) + usize::from(capacity);
    Layout::from_size_align(size_class(bytes), align_of::<u64>())
        .expect("a key and EMBEDDED_BYTES_MAX are far below isize::MAX")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::hash::Hash;
    use crate::limits::Limits;
    use crate::value::{StringValue, Ttl};

    fn new_value(kind: u8, bytes: &[u8]) -> NewValue<'_> {
        match kind {
            0 => NewValue::Int(bytes.len() as i64 - 100),
            1 => NewValue::Object(Object::String(bytes.into())),
            _ => NewValue::Bytes(bytes),
        }
    }

    fn text(packed: &Packed) -> Vec<u8> {
        match packed.value() {
            Value::Int(number) => number.to_string().into_bytes(),
            Value::Bytes(bytes) => bytes.to_vec(),
            Value::Object(Object::String(string)) => string.view().to_bytes().into_owned(),
            Value::Hash(_) | Value::Object(_) => unreachable!("only strings are packed here"),
        }
    }

    proptest! {
        #[test]
        fn key_value_and_expiry_are_read_back_as_stored(
            key: Vec<u8>,
            other: Vec<u8>,
            kind in 0..3_u8,
            value in prop::collection::vec(any::<u8>(), 0..EMBEDDED_BYTES_MAX),
            expiry: Option<u64>,
            expiry_then: Option<u64>,
            access: u32,
        ) {
            let packed = Packed::new(&key, new_value(kind, &value), expiry, access);
            let expected = text(&packed);
            prop_assert_eq!(packed.key(), &key);
            prop_assert_eq!(packed.expires_at_ms(), expiry);
            let copy = packed.copied(&other);
            let mut packed = packed.repacked(&other, expiry_then);
            prop_assert_eq!(packed.key(), &other);
            prop_assert_eq!(text(&packed), &expected[..]);
            prop_assert_eq!(packed.expires_at_ms(), expiry_then);
            prop_assert_eq!(packed.access().load(Ordering::Relaxed), access);
            prop_assert_eq!(packed.set_expiry(expiry), expiry.is_some() == expiry_then.is_some());
            prop_assert_eq!(copy.key(), &other);
            prop_assert_eq!(text(&copy), expected);
            prop_assert_eq!(copy.expires_at_ms(), expiry);
        }

        #[test]
        fn an_embedded_value_grows_within_its_capacity(
            key: Vec<u8>,
            value in prop::collection::vec(1..=255_u8, 0..100),
            lens in prop::collection::vec(0..120_usize, 0..10),
        ) {
            let mut packed = Packed::new(&key, NewValue::Bytes(&value), None, 0);
            let mut model = value;
            for len in lens {
                if packed.embedded_mut(len).is_some() {
                    model.resize(len, 0);
                } else {
                    prop_assert!(len > usize::from(packed.header().capacity));
                }
                prop_assert_eq!(&text(&packed), &model);
                prop_assert_eq!(packed.key(), &key);
            }
        }
    }

    fn hash(fields: usize, expires_at_ms: Option<u64>) -> Object {
        let mut hash = Hash::default();
        let ttl = expires_at_ms.map_or(Ttl::Clear, Ttl::At);
        for field in 0..fields {
            let field = field.to_string();
            hash.set(field.as_bytes(), StringValue::Bytes(b"a value"), ttl, 0, &Limits::default());
        }
        Object::Hash(hash)
    }

    fn pack(object: Object) -> Packed {
        Packed::new(b"key", NewValue::Object(object), None, 0)
    }

    #[test]
    fn a_short_hash_takes_no_allocation_besides_its_keys() {
        for expires_at_ms in [None, Some(2_000_000_000_000)] {
            let mut packed = pack(hash(1, expires_at_ms));
            assert_eq!(packed.heap_bytes(), 48);
            assert!(packed.object_mut().is_none());
            assert_eq!(packed.embedded_mut(0), None);
            let Value::Hash(stored) = packed.value() else { panic!("it is a hash") };
            assert_eq!(stored.get(b"0", 0), Some(StringValue::Bytes(b"a value")));
            assert_eq!(stored.next_expiry_ms(), expires_at_ms);
        }
        assert!(pack(hash(100, None)).object_mut().is_some());
    }

    #[test]
    fn a_changed_hash_replaces_an_embedded_one_of_its_form_if_it_fits() {
        let mut packed = pack(hash(10, None));
        assert!(packed.replace_embedded(&hash(9, None)));
        assert!(!packed.replace_embedded(&hash(9, Some(5))));
        assert!(!packed.replace_embedded(&hash(40, None)));
        assert!(!packed.replace_embedded(&hash(1, None)), "most of the capacity would be wasted");
        let Value::Hash(stored) = packed.value() else { panic!("it is a hash") };
        assert_eq!(stored.len(0), 9);
    }

    #[test]
    fn a_key_of_16_with_a_value_of_32_bytes_takes_64() {
        let packed = Packed::new(&[1; 16], NewValue::Bytes(&[2; 32]), None, 0);
        assert_eq!(packed.heap_bytes(), 64);
    }
}

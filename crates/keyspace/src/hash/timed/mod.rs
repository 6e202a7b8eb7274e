//! Hashes with fields that expire.
//!
//! A field lives through the millisecond of its expiry, as a key does. After that, reads hide it and writes treat it
//! as missing, until the leader's expiry cycle deletes it by a log entry. The hash keeps this form when none of its
//! fields expires any more, as in Redis.

mod large;
mod small;
mod times;

use self::large::Large;
use self::small::Small;
pub(crate) use self::small::SmallRef;
use crate::limits::{Limit, Limits};
use crate::listpack::Listpack;
use crate::members::{Members, Pair, ScanStep};
use crate::value::{StringValue, Ttl};
use crate::wire::{Fault, WireReader, WireWriter};

/// The latest time at which a field can expire, as in Redis: it has 46 bits.
pub(crate) const EXPIRY_MS_MAX: u64 = (1 << 46) - 1;

/// Fields with their values and expiries.
#[derive(Clone, Debug)]
pub(crate) enum Timed {
    /// A listpack.
    Small(Small),
    /// A hash table.
    Large(Box<Large>),
}

/// The same as its readers see it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TimedRef<'h> {
    /// A listpack.
    Small(SmallRef<'h>),
    /// A hash table.
    Large(&'h Large),
}

/// Tags of the encodings in the serialized form.
const FORM_SMALL: u8 = 0;
const FORM_LARGE: u8 = 1;

/// A field's value and expiry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Field<'h> {
    pub(crate) value: StringValue<'h>,
    pub(crate) expires_at_ms: Option<u64>,
}

/// Fields with their values.
pub(crate) type Pairs<'h> = Vec<(StringValue<'h>, StringValue<'h>)>;

const DUPLICATE: Fault = "a hash has a field twice";

/// Whether a field has not expired.
fn is_live(expires_at_ms: Option<u64>, now_ms: u64) -> bool {
    expires_at_ms.is_none_or(|time| now_ms <= time)
}

impl<'h> TimedRef<'h> {
    /// A copy that can be changed.
    pub(super) fn to_timed(self) -> Timed {
        match self {
            TimedRef::Small(small) => Timed::Small(small.to_small()),
            TimedRef::Large(large) => Timed::Large(Box::new(large.clone())),
        }
    }

    /// The number of fields that have not expired.
    pub(super) fn len(self, now_ms: u64) -> usize {
        let stored = match self {
            TimedRef::Small(small) => small.len(),
            TimedRef::Large(large) => large.len(),
        };
        stored - self.expired_len(now_ms)
    }

    /// The number of fields that have expired, but are still stored.
    pub(super) fn expired_len(self, now_ms: u64) -> usize {
        match self {
            TimedRef::Small(small) => small.expired_len(now_ms),
            TimedRef::Large(large) => large.expired_len(now_ms),
        }
    }

    /// The earliest expiry; `None` if no field expires.
    pub(crate) fn next_expiry_ms(self) -> Option<u64> {
        match self {
            TimedRef::Small(small) => small.next_expiry_ms(),
            TimedRef::Large(large) => large.next_expiry_ms(),
        }
    }

    /// A field that has not expired.
    pub(super) fn get(self, field: &[u8], now_ms: u64) -> Option<Field<'h>> {
        let found = match self {
            TimedRef::Small(small) => small.get(field),
            TimedRef::Large(large) => large.get(field),
        };
        found.filter(|found| is_live(found.expires_at_ms, now_ms))
    }

    /// Whether a field has expired, but is still stored.
    pub(crate) fn has_expired(self, field: &[u8], now_ms: u64) -> bool {
        self.get(field, now_ms).is_none() && self.get(field, 0).is_some()
    }

    /// The names of the fields that [`Timed::remove_expired`] removes.
    pub(crate) fn first_expired(self, now_ms: u64, count_max: usize) -> Vec<Vec<u8>> {
        let count = self.expired_len(now_ms).min(count_max);
        match self {
            TimedRef::Small(small) => {
                small.fields().take(count).map(|(name, _)| name.to_bytes().into_owned()).collect()
            }
            TimedRef::Large(large) => large.first_names(count),
        }
    }

    /// The fields that have not expired.
    pub(super) fn pairs(self, now_ms: u64) -> Pairs<'h> {
        match self {
            TimedRef::Small(small) => small.pairs(now_ms),
            TimedRef::Large(large) => large.pairs(now_ms),
        }
    }

    /// The fields with these indexes among those that have not expired. The indexes may repeat.
    pub(super) fn at_all(self, indexes: &[usize], now_ms: u64) -> Pairs<'h> {
        match self {
            TimedRef::Small(small) => {
                let pairs = small.pairs(now_ms);
                indexes.iter().map(|index| pairs[*index]).collect()
            }
            TimedRef::Large(large) => large.at_all(indexes, now_ms),
        }
    }

    /// A step of HSCAN; see [`super::HashRef::scan`].
    pub(super) fn scan(
        self,
        step: ScanStep,
        visit: &mut dyn FnMut(StringValue<'h>, StringValue<'h>),
    ) -> u64 {
        match self {
            TimedRef::Small(small) => {
                small.pairs(step.now_ms).into_iter().for_each(|(field, value)| visit(field, value));
                0
            }
            TimedRef::Large(large) => large.scan(step, visit),
        }
    }

    pub(super) fn encoding(self) -> &'static str {
        match self {
            TimedRef::Small(_) => "listpackex",
            TimedRef::Large(_) => "hashtable",
        }
    }

    pub(super) fn encode(self, out: &mut WireWriter<'_>) {
        match self {
            TimedRef::Small(small) => {
                out.push(FORM_SMALL);
                small.listpack().encode(out);
            }
            TimedRef::Large(large) => {
                out.push(FORM_LARGE);
                large.encode(out);
            }
        }
    }
}

impl Timed {
    /// The hash as its readers see it.
    pub(super) fn view(&self) -> TimedRef<'_> {
        match self {
            Timed::Small(small) => TimedRef::Small(small.view()),
            Timed::Large(large) => TimedRef::Large(large),
        }
    }

    /// Whether no field is stored, not even one that has expired.
    pub(super) fn is_empty(&self) -> bool {
        match self {
            Timed::Small(small) => small.view().len() == 0,
            Timed::Large(large) => large.len() == 0,
        }
    }

    /// Whether this many more bytes are within the limit of the listpack, if it is one.
    pub(super) fn has_room(&self, additional: usize) -> bool {
        match self {
            Timed::Small(small) => small.has_room(additional),
            Timed::Large(_) => true,
        }
    }
}

/// Changing.
impl Timed {
    /// A hash with these fields, in the encoding that the limits ask for. Refuses a field that comes twice.
    pub(crate) fn from_fields<'f>(
        fields: impl ExactSizeIterator<Item = (StringValue<'f>, Field<'f>)> + Clone,
        limits: &Limits,
    ) -> Result<Timed, Fault> {
        let bytes_max = limits.size(Limit::HashValue);
        let is_short = |(name, field): (StringValue<'_>, Field<'_>)| {
            name.len() <= bytes_max && field.value.len() <= bytes_max
        };
        if fields.len() <= limits.size(Limit::HashEntries) && fields.clone().all(is_short) {
            return Small::from_fields(fields).map(Timed::Small);
        }
        let mut large = Large::default();
        let (mut name_digits, mut value_digits) = (itoa::Buffer::new(), itoa::Buffer::new());
        for (name, Field { value, expires_at_ms }) in fields {
            let name = name.as_bytes(&mut name_digits);
            if !large.set(name, value.as_bytes(&mut value_digits), expires_at_ms) {
                return Err(DUPLICATE);
            }
        }
        Ok(Timed::Large(Box::new(large)))
    }

    /// The same fields as in a listpack of fields and values.
    pub(super) fn from_small(pairs: &Listpack) -> Timed {
        let mut timed = Timed::Small(Small::from_pairs(pairs));
        // No later expiry may exceed the limit of a listpack.
        if !pairs.fits(pairs.len() * small::EXPIRY_BYTES_MAX) {
            timed.convert_to_hash_table();
        }
        timed
    }

    /// The same fields as in a hash table, in constant time.
    pub(super) fn from_large(members: Members<Pair>) -> Timed {
        Timed::Large(Box::new(Large::from_members(members)))
    }

    /// Converts to a hash table.
    pub(super) fn convert_to_hash_table(&mut self) -> &mut Large {
        if let Timed::Small(small) = self {
            *self = Timed::Large(Box::new(small.view().to_large()));
        }
        match self {
            Timed::Large(large) => large,
            Timed::Small(_) => unreachable!("it was converted above"),
        }
    }

    /// Sets a field and its expiry; whether it is new.
    pub(super) fn set(
        &mut self,
        field: &[u8],
        value: StringValue<'_>,
        ttl: Ttl,
        now_ms: u64,
        limits: &Limits,
    ) -> bool {
        let before = self.view().get(field, now_ms).map(|found| found.expires_at_ms);
        let expires_at_ms = match ttl {
            Ttl::Keep => before.flatten(),
            Ttl::Clear => None,
            Ttl::At(time) => Some(time),
        };
        match self {
            Timed::Small(small) if small.fits(field, value, limits) => {
                small.set(field, value, expires_at_ms);
                if small.view().len() > limits.size(Limit::HashEntries) {
                    self.convert_to_hash_table();
                }
            }
            _ => {
                let mut digits = itoa::Buffer::new();
                let value = value.as_bytes(&mut digits);
                self.convert_to_hash_table().set(field, value, expires_at_ms);
            }
        }
        before.is_none()
    }

    /// Sets or clears the expiry of a field, which must exist.
    pub(super) fn set_expiry(&mut self, field: &[u8], expires_at_ms: Option<u64>) {
        match self {
            Timed::Small(small) => small.set_expiry(field, expires_at_ms),
            Timed::Large(large) => large.set_expiry(field, expires_at_ms),
        }
    }

    /// Removes a field; whether it was there and had not expired. One that has expired stays for the expiry cycle.
    pub(super) fn remove(&mut self, field: &[u8], now_ms: u64) -> bool {
        let exists = self.view().get(field, now_ms).is_some();
        if exists {
            match self {
                Timed::Small(small) => small.remove(field),
                Timed::Large(large) => large.remove(field),
            }
        }
        exists
    }

    /// Removes up to `count_max` fields that have expired, the earliest first.
    pub(super) fn remove_expired(&mut self, now_ms: u64, count_max: usize) {
        let count = self.view().expired_len(now_ms).min(count_max);
        match self {
            Timed::Small(small) => small.remove_first(count),
            Timed::Large(large) => large.remove_first(count),
        }
    }
}

/// Storing.
impl Timed {
    pub(super) fn heap_bytes(&self) -> usize {
        match self {
            Timed::Small(small) => small.heap_bytes(),
            Timed::Large(large) => size_of::<Large>() + large.heap_bytes(),
        }
    }

    pub(super) fn decode(reader: &mut WireReader<'_>) -> Result<Timed, Fault> {
        Ok(match reader.byte()? {
            FORM_SMALL => Timed::Small(Small::from_bytes(reader.string()?)?),
            FORM_LARGE => Timed::Large(Box::new(Large::decode(reader)?)),
            _ => return Err("the encoding of a hash with expiring fields is unknown"),
        })
    }
}

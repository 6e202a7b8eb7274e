//! The value type of sets: three encodings, and the conversions between them.
//!
//! A set of integers is an intset, a few short members are a listpack, everything else is a hash
//! table. As in Redis, sets are never converted back. The two small encodings are searched
//! linearly, so limits keep them small. The order of members depends only on the operations:
//! integers are ascending, others in the order of insertion, except that in a hash table the last
//! member takes the position of a removed one.

use super::intset::{self, Integers, Intset};
use crate::limits::{Limit, Limits};
use crate::listpack::{self, Listpack, encoded_bytes};
use crate::members::{Members, Name, Named, ScanStep};
use crate::number::parse_i64;
use crate::object::{Data, Object};
use crate::packed::Value;
use crate::parts::{InParts, MISPLACED, PartWriter};
use crate::value::{Kind, StringValue};
use crate::wire::{Fault, WireReader, WireWriter, put_string, put_varint};

/// A set of strings.
#[derive(Clone, Debug)]
pub(crate) enum Set {
    /// An intset.
    Ints(Intset),
    /// A listpack: a few short members.
    Small(Listpack),
    /// A hash table: any members.
    Large(Box<Members<Name>>),
}

const TAG_INTS: u8 = 0;
const TAG_SMALL: u8 = 1;
const TAG_LARGE: u8 = 2;

const TWICE: Fault = "a set with a duplicate member";

impl Default for Set {
    fn default() -> Set {
        Set::Ints(Intset::default())
    }
}

/// Reading.
impl Set {
    /// Number of members.
    pub(crate) fn len(&self) -> usize {
        match self {
            Set::Ints(ints) => ints.len(),
            Set::Small(listpack) => listpack.len(),
            Set::Large(members) => members.len(),
        }
    }

    /// Whether a string is a member.
    pub(crate) fn contains(&self, member: StringValue<'_>) -> bool {
        match self {
            Set::Ints(ints) => integer(member).is_some_and(|integer| ints.contains(integer)),
            Set::Small(listpack) => listpack.find(member, 0).is_some(),
            Set::Large(members) => {
                members.find(member.as_bytes(&mut itoa::Buffer::new())).is_some()
            }
        }
    }

    /// All members. An integer may be returned as text.
    pub(crate) fn iter(&self) -> Iter<'_> {
        match self {
            Set::Ints(ints) => Iter::Ints(ints.iter()),
            Set::Small(listpack) => Iter::Small(listpack.iter()),
            Set::Large(members) => Iter::Large(members, 0..members.len()),
        }
    }

    /// The members at these positions, which must be below the length and may repeat.
    pub(crate) fn at_all(&self, positions: &[usize]) -> Vec<StringValue<'_>> {
        match self {
            Set::Ints(ints) => {
                positions.iter().map(|position| StringValue::Int(ints.at(*position))).collect()
            }
            Set::Small(listpack) => {
                let members: Vec<StringValue<'_>> = listpack.iter().collect();
                positions.iter().map(|position| members[*position]).collect()
            }
            Set::Large(members) => {
                let member = |position: &usize| StringValue::Bytes(members.get(*position).name());
                positions.iter().map(member).collect()
            }
        }
    }

    /// The member at a position, which must be below the length.
    pub(crate) fn at(&self, position: usize) -> StringValue<'_> {
        match self {
            Set::Ints(ints) => StringValue::Int(ints.at(position)),
            Set::Small(listpack) => {
                listpack.at(listpack.seek(position).expect("the position is below the length"))
            }
            Set::Large(members) => StringValue::Bytes(members.get(position).name()),
        }
    }

    /// One step of SSCAN: visits about `count` members and returns the cursor to continue with, 0
    /// at the end. Small encodings are visited as a whole, whatever the cursor, so that an
    /// iteration is complete even if the encoding changes meanwhile.
    pub(crate) fn scan<'s>(
        &'s self,
        step: ScanStep,
        visit: &mut dyn FnMut(StringValue<'s>),
    ) -> u64 {
        match self {
            Set::Ints(_) | Set::Small(_) => {
                self.iter().for_each(visit);
                0
            }
            Set::Large(members) => {
                members.scan(step, |name| visit(StringValue::Bytes(name.name())))
            }
        }
    }
}

/// Changing.
impl Set {
    /// Chooses the encoding before `count` members are added, the first of which is `first`. SADD
    /// does this before it checks which members are new.
    pub(crate) fn choose_encoding(
        &mut self,
        first: StringValue<'_>,
        count: usize,
        limits: &Limits,
    ) {
        let (ints_max, small_max) =
            (limits.size(Limit::IntsetEntries), limits.size(Limit::SetEntries));
        let too_many = match self {
            Set::Ints(ints) if ints.is_empty() => {
                if count <= ints_max && integer(first).is_some() {
                    return;
                }
                if count <= small_max {
                    *self = Set::Small(Listpack::new());
                    return;
                }
                true
            }
            Set::Ints(_) => count > ints_max,
            Set::Small(_) => count > small_max,
            Set::Large(_) => return,
        };
        if too_many {
            self.convert_to_hashtable();
        }
    }

    /// Adds a member. Returns whether it is new.
    pub(crate) fn add(&mut self, member: StringValue<'_>, limits: &Limits) -> bool {
        match self {
            Set::Ints(ints) => match integer(member) {
                Some(integer) => {
                    let added = ints.insert(integer);
                    if ints.len() > ints_max(limits) && added {
                        self.convert_to_hashtable();
                    }
                    added
                }
                None => {
                    self.add_to_integers(member, limits);
                    true
                }
            },
            Set::Small(listpack) => {
                if listpack.find(member, 0).is_some() {
                    return false;
                }
                if listpack.len() < limits.size(Limit::SetEntries)
                    && member.len() <= limits.size(Limit::SetValue)
                    && listpack.fits(encoded_bytes(member))
                {
                    listpack.push_back(member);
                } else {
                    insert(self.convert_to_hashtable(), member);
                }
                true
            }
            Set::Large(members) => insert(members, member),
        }
    }

    /// Adds a member that is not an integer to an intset, which converts it.
    fn add_to_integers(&mut self, member: StringValue<'_>, limits: &Limits) {
        let Set::Ints(ints) = self else { unreachable!("the caller checked that it is an intset") };
        let value_max = limits.size(Limit::SetValue);
        let is_short = |value: StringValue<'_>| value.len() <= value_max;
        // The integer with the longest text is the first or the last.
        let (first, last) = ints.ends().unwrap_or_default();
        let fits = ints.len() < limits.size(Limit::SetEntries)
            && [StringValue::Int(first), StringValue::Int(last), member].into_iter().all(is_short);
        if fits {
            let mut listpack = Listpack::new();
            ints.iter().for_each(|integer| listpack.push_back(integer));
            if listpack.fits(encoded_bytes(member)) {
                listpack.push_back(member);
                *self = Set::Small(listpack);
                return;
            }
        }
        insert(self.convert_to_hashtable(), member);
    }

    /// Converts it to an intset, unless that would be too large. All members must be integers.
    pub(crate) fn convert_to_intset(&mut self, limits: &Limits) {
        if self.len() <= ints_max(limits) {
            *self = Set::Ints(self.iter().filter_map(integer).collect());
        }
    }

    /// Removes a member. Returns whether it was there.
    pub(crate) fn remove(&mut self, member: StringValue<'_>) -> bool {
        match self {
            Set::Ints(ints) => integer(member).is_some_and(|integer| ints.remove(integer)),
            Set::Small(listpack) => match listpack.find(member, 0) {
                Some(position) => {
                    listpack.remove(position);
                    true
                }
                None => false,
            },
            Set::Large(members) => {
                let position = members.find(member.as_bytes(&mut itoa::Buffer::new()));
                if let Some(position) = position {
                    members.remove(position);
                }
                position.is_some()
            }
        }
    }

    /// Removes the members at these positions, which must be ascending and below the length.
    pub(crate) fn remove_all_at(&mut self, positions: &[usize]) {
        match self {
            Set::Ints(ints) => ints.remove_all_at(positions),
            Set::Small(listpack) => remove_from_listpack(listpack, positions),
            Set::Large(members) => {
                // In descending order, so that the member that moves into the gap is never one to
                // remove.
                for position in positions.iter().rev() {
                    members.remove(*position);
                }
            }
        }
    }

    /// Converts it to a hash table.
    fn convert_to_hashtable(&mut self) -> &mut Members<Name> {
        if !matches!(self, Set::Large(_)) {
            let mut members = Members::new();
            for member in self.iter() {
                insert(&mut members, member);
            }
            *self = Set::Large(Box::new(members));
        }
        match self {
            Set::Large(members) => members,
            _ => unreachable!("converted above"),
        }
    }
}

/// Adds a member to a hash table. Returns whether it is new.
fn insert(members: &mut Members<Name>, member: StringValue<'_>) -> bool {
    let mut digits = itoa::Buffer::new();
    let name = member.as_bytes(&mut digits);
    let is_new = members.find(name).is_none();
    if is_new {
        members.insert(Name::new(name));
    }
    is_new
}

impl<'m> FromIterator<StringValue<'m>> for Listpack {
    fn from_iter<I: IntoIterator<Item = StringValue<'m>>>(values: I) -> Listpack {
        let mut listpack = Listpack::new();
        values.into_iter().for_each(|value| listpack.push_back(value));
        listpack
    }
}

/// In one pass, since each single removal would move all members after it.
fn remove_from_listpack(listpack: &mut Listpack, positions: &[usize]) {
    if let [position] = positions {
        return listpack.remove_range(*position, 1);
    }
    let mut positions = positions.iter().copied().peekable();
    let stays = |(position, _): &(usize, StringValue<'_>)| positions.next_if_eq(position).is_none();
    *listpack = listpack.iter().enumerate().filter(stays).map(|(_, member)| member).collect();
}

/// The integer that a member represents, if it is one.
pub(super) fn integer(member: StringValue<'_>) -> Option<i64> {
    match member {
        StringValue::Int(integer) => Some(integer),
        StringValue::Bytes(bytes) => parse_i64(bytes),
    }
}

fn ints_max(limits: &Limits) -> usize {
    limits.size(Limit::IntsetEntries).min(intset::LEN_MAX)
}

/// The members in their order.
#[derive(Clone)]
pub(crate) enum Iter<'s> {
    Ints(Integers<'s>),
    Small(listpack::Iter<'s>),
    Large(&'s Members<Name>, std::ops::Range<usize>),
}

impl<'s> Iterator for Iter<'s> {
    type Item = StringValue<'s>;

    fn next(&mut self) -> Option<StringValue<'s>> {
        match self {
            Iter::Ints(integers) => integers.next().map(StringValue::Int),
            Iter::Small(elements) => elements.next(),
            Iter::Large(members, positions) => {
                positions.next().map(|position| StringValue::Bytes(members.get(position).name()))
            }
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        match self {
            Iter::Ints(integers) => integers.size_hint(),
            Iter::Small(elements) => elements.size_hint(),
            Iter::Large(_, positions) => positions.size_hint(),
        }
    }
}

impl Data for Set {
    const KIND: Kind = Kind::Set;

    type Ref<'v> = &'v Set;

    fn of(value: Value<'_>) -> Option<&Set> {
        match value {
            Value::Object(Object::Set(data)) => Some(data),
            _ => None,
        }
    }

    fn of_mut(object: &mut Object) -> Option<&mut Set> {
        match object {
            Object::Set(data) => Some(data),
            _ => None,
        }
    }

    fn into_object(self) -> Object {
        Object::Set(self)
    }

    fn encoding(&self) -> &'static str {
        match self {
            Set::Ints(_) => "intset",
            Set::Small(_) => "listpack",
            Set::Large(_) => "hashtable",
        }
    }

    fn heap_bytes(&self) -> usize {
        match self {
            Set::Ints(ints) => ints.heap_bytes(),
            Set::Small(listpack) => listpack.heap_bytes(),
            Set::Large(members) => size_of::<Members<Name>>() + members.heap_bytes(),
        }
    }

    fn is_empty(&self) -> bool {
        match self {
            Set::Ints(ints) => ints.is_empty(),
            Set::Small(listpack) => listpack.is_empty(),
            Set::Large(members) => members.is_empty(),
        }
    }

    fn encode(&self, out: &mut WireWriter<'_>) {
        match self {
            Set::Ints(ints) => {
                out.push(TAG_INTS);
                let mut bytes = Vec::with_capacity(ints.dump_bytes());
                ints.put(&mut bytes);
                put_string(out, &bytes);
            }
            Set::Small(listpack) => {
                out.push(TAG_SMALL);
                listpack.encode(out);
            }
            Set::Large(members) => {
                out.push(TAG_LARGE);
                put_varint(out, members.len() as u64);
                members.iter().for_each(|name| put_string(out, name.name()));
            }
        }
    }

    fn decode(reader: &mut WireReader<'_>) -> Result<Set, Fault> {
        let set = match reader.byte()? {
            TAG_INTS => Set::Ints(Intset::from_bytes(reader.string()?)?),
            TAG_SMALL => {
                let listpack = Listpack::from_bytes(reader.string()?)?;
                check_distinct(listpack.iter())?;
                Set::Small(listpack)
            }
            TAG_LARGE => {
                let mut members = Members::new();
                for _ in 0..reader.varint()? {
                    if !insert(&mut members, StringValue::Bytes(reader.string()?)) {
                        return Err(TWICE);
                    }
                }
                Set::Large(Box::new(members))
            }
            _ => return Err("a set of an unknown encoding"),
        };
        if set.is_empty() { Err("a set without members") } else { Ok(set) }
    }
}

/// Fails if a member occurs twice.
fn check_distinct<'m>(members: impl Iterator<Item = StringValue<'m>>) -> Result<(), Fault> {
    let mut texts: Vec<_> = members.map(|member| member.to_bytes()).collect();
    texts.sort_unstable();
    if texts.is_sorted_by(|left, right| left < right) { Ok(()) } else { Err(TWICE) }
}

impl InParts for Set {
    fn encode_start(&self, out: &mut WireWriter<'_>) {
        let Set::Large(members) = self else { return self.encode(out) };
        Set::Large(Box::new(members.first_alone())).encode(out);
    }

    fn decode_start(reader: &mut WireReader<'_>) -> Result<Set, Fault> {
        Set::decode(reader)
    }

    fn write_rest(&self, parts: &mut PartWriter<'_>) {
        let Set::Large(members) = self else { return };
        members.iter().skip(1).for_each(|name| parts.element(|out| put_string(out, name.name())));
    }

    fn add_part(&mut self, reader: &mut WireReader<'_>) -> Result<(), Fault> {
        let Set::Large(members) = self else { return Err(MISPLACED) };
        insert(members, StringValue::Bytes(reader.string()?)).then_some(()).ok_or(TWICE)
    }
}

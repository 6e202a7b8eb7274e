//! Sets: an intset, or members one by one; since Redis 7.2 also a listpack.

use super::reader::Reader;
use super::writer::{put_length, put_string, put_value};
use super::{EMPTY, are_distinct, kind};
use crate::limits::{Limit, Limits};
use crate::listpack::Listpack;
use crate::set::{Intset, Set};
use crate::value::StringValue;
use crate::wire::Fault;

/// Appends the type and the members. Small sets are listpacks, which Redis 7.0 cannot read here.
pub(super) fn put(set: &Set, out: &mut Vec<u8>) {
    match set {
        Set::Ints(ints) => {
            out.push(kind::SET_INTSET);
            let mut bytes = Vec::with_capacity(ints.dump_bytes());
            ints.put(&mut bytes);
            put_string(out, &bytes);
        }
        Set::Small(_) | Set::Large(_) => {
            out.push(kind::SET);
            put_length(out, set.len() as u64);
            set.iter().for_each(|member| put_value(out, member));
        }
    }
}

/// Reads the members.
pub(super) fn read(kind: u8, reader: &mut Reader<'_>, limits: &Limits) -> Result<Set, Fault> {
    let mut set = Set::default();
    match kind {
        kind::SET => {
            let count = reader.count()?;
            for at in 0..count {
                let member = reader.string()?;
                let member = StringValue::encode(&member);
                if at == 0 {
                    set.choose_encoding(member, count as usize, limits);
                }
                add(&mut set, member, reader, limits)?;
            }
        }
        kind::SET_INTSET => {
            let ints = Intset::from_bytes(&reader.string()?)?;
            if ints.len() <= limits.size(Limit::IntsetEntries) {
                set = Set::Ints(ints);
            } else {
                for number in ints.iter() {
                    add(&mut set, StringValue::Int(number), reader, limits)?;
                }
            }
        }
        _ => {
            let listpack = Listpack::from_bytes(&reader.elements()?)?;
            if listpack.len() <= limits.size(Limit::SetEntries) {
                if !are_distinct(listpack.iter()) {
                    return Err(DUPLICATE);
                }
                set = Set::Small(listpack);
            } else {
                set.choose_encoding(StringValue::Bytes(b""), listpack.len(), limits);
                for member in listpack.iter() {
                    add(&mut set, member, reader, limits)?;
                }
            }
        }
    }
    if set.len() == 0 { Err(EMPTY) } else { Ok(set) }
}

const DUPLICATE: Fault = "a set has a member twice";

fn add(
    set: &mut Set,
    member: StringValue<'_>,
    reader: &mut Reader<'_>,
    limits: &Limits,
) -> Result<(), Fault> {
    let is_new = reader.spend(|budget| set.add_within(member, limits, budget))?;
    if is_new { Ok(()) } else { Err(DUPLICATE) }
}

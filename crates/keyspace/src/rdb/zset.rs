//! Sorted sets: a listpack, or members and scores one by one. Older versions of Redis wrote
//! ziplists, and scores as text.

use std::borrow::Cow;

use super::reader::Reader;
use super::writer::{put_length, put_string, put_value};
use super::ziplist::Ziplist;
use super::{EMPTY, kind, pair_of};
use crate::limits::Limits;
use crate::listpack::Listpack;
use crate::number::parse_double;
use crate::value::StringValue;
use crate::wire::Fault;
use crate::zset::Zset;

/// The byte before a score as text: its length, or one of these.
const NOT_A_NUMBER: u8 = 253;
const INFINITY: u8 = 254;
const NEGATIVE_INFINITY: u8 = 255;

const SCORE_NOT_A_NUMBER: Fault = "a sorted set has a score that is not a number";

/// Appends the type and the members, in descending order as Redis does, which loads that faster.
pub(super) fn put(zset: &Zset, out: &mut Vec<u8>) {
    match zset {
        Zset::Small(small) => {
            out.push(kind::ZSET_LISTPACK);
            put_string(out, small.as_bytes());
        }
        Zset::Large(_) => put_members(zset, out),
    }
}

/// The same one by one, which all programs read.
pub(super) fn put_members(zset: &Zset, out: &mut Vec<u8>) {
    out.push(kind::ZSET_2);
    put_length(out, zset.len() as u64);
    for (member, score) in zset.pairs(0..zset.len(), true) {
        put_value(out, member);
        out.extend_from_slice(&score.to_le_bytes());
    }
}

type Member<'m> = (Cow<'m, [u8]>, f64);

/// Reads the members, which may be in any order.
pub(super) fn read(kind: u8, reader: &mut Reader<'_>, limits: &Limits) -> Result<Zset, Fault> {
    if let kind::ZSET | kind::ZSET_2 = kind {
        let mut members = Vec::new();
        for _ in 0..reader.count()? {
            let member = reader.string()?;
            let score = match kind {
                kind::ZSET => score_as_text(reader)?,
                _ => f64::from_le_bytes(reader.array()?),
            };
            members.push((member, score));
        }
        return collect(members, limits);
    }
    let bytes = reader.elements()?;
    let mut members = Vec::new();
    if kind == kind::ZSET_LISTPACK {
        let listpack = Listpack::from_bytes(&bytes)?;
        let mut elements = listpack.iter();
        while let Some((member, score)) = pair_of(|| Ok(elements.next()))? {
            members.push((member.to_bytes(), score_of(score)?));
        }
        return collect(members, limits);
    }
    let mut ziplist = Ziplist::new(&bytes)?;
    while let Some((member, score)) = pair_of(|| ziplist.next())? {
        members.push((member.to_bytes(), score_of(score)?));
    }
    collect(members, limits)
}

fn score_as_text(reader: &mut Reader<'_>) -> Result<f64, Fault> {
    match reader.byte()? {
        NOT_A_NUMBER => Err(SCORE_NOT_A_NUMBER),
        INFINITY => Ok(f64::INFINITY),
        NEGATIVE_INFINITY => Ok(f64::NEG_INFINITY),
        length => parse_double(reader.bytes(length.into())?).ok_or(SCORE_NOT_A_NUMBER),
    }
}

fn score_of(value: StringValue<'_>) -> Result<f64, Fault> {
    match value {
        StringValue::Int(number) => Ok(number as f64),
        StringValue::Bytes(text) => parse_double(text).ok_or(SCORE_NOT_A_NUMBER),
    }
}

fn collect(mut members: Vec<Member<'_>>, limits: &Limits) -> Result<Zset, Fault> {
    if members.is_empty() {
        return Err(EMPTY);
    }
    if members.iter().any(|(_, score)| score.is_nan()) {
        return Err(SCORE_NOT_A_NUMBER);
    }
    members.sort_unstable_by(|left, right| left.0.cmp(&right.0));
    if !members.is_sorted_by(|left, right| left.0 < right.0) {
        return Err("a sorted set has a member twice");
    }
    // A stable sort, so members with the same score stay sorted by name. No score is NaN, and 0
    // equals -0.
    members.sort_by(|left, right| left.1.partial_cmp(&right.1).expect("NaN was refused above"));
    let pairs = members.iter().map(|(member, score)| (StringValue::Bytes(member), *score));
    Ok(Zset::from_sorted(&pairs.collect::<Vec<_>>(), limits))
}

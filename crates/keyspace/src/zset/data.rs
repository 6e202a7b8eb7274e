//! The value type of sorted sets: members with scores, ordered by score and then by name.
//!
//! Small ones are a listpack; large ones ([`Large`]) find members through a hash index and ranks
//! through a tree. A small one is converted when it exceeds the replicated limits, and never back.

use std::ops::Range;

use super::bounds::{Bounds, LexRange, ScoreRange};
use super::large::{Large, LargePairs};
use super::small::{Small, SmallPairs};
use crate::limits::{Limit, Limits};
use crate::members::ScanStep;
use crate::object::{Data, Object};
use crate::packed::Value;
use crate::parts::{InParts, MISPLACED, PartWriter};
use crate::value::{Kind, StringValue};
use crate::wire::{Fault, WireReader, WireWriter};

/// A sorted set.
#[derive(Clone, Debug)]
pub(crate) enum Zset {
    Small(Small),
    Large(Box<Large>),
}

/// Tags of the encodings in the serialized form.
const FORM_SMALL: u8 = 0;
const FORM_LARGE: u8 = 1;

/// Reading.
impl Zset {
    /// The number of members.
    pub(crate) fn len(&self) -> usize {
        match self {
            Zset::Small(small) => small.len(),
            Zset::Large(large) => large.len(),
        }
    }

    /// A member's score.
    pub(crate) fn score(&self, member: &[u8]) -> Option<f64> {
        match self {
            Zset::Small(small) => small.score(member),
            Zset::Large(large) => large.score(member),
        }
    }

    /// A member's rank and score.
    pub(crate) fn rank(&self, member: &[u8]) -> Option<(usize, f64)> {
        match self {
            Zset::Small(small) => small.rank(member),
            Zset::Large(large) => large.rank(member),
        }
    }

    /// The members with these ranks, which must exist; with `reverse`, the last one first.
    pub(crate) fn pairs(&self, ranks: Range<usize>, reverse: bool) -> Pairs<'_> {
        match self {
            Zset::Small(small) => Pairs::Small(small.pairs(ranks, reverse)),
            Zset::Large(large) => Pairs::Large(large.pairs(ranks, reverse)),
        }
    }

    /// All members in order.
    pub(crate) fn iter(&self) -> Pairs<'_> {
        self.pairs(0..self.len(), false)
    }

    /// The member with a rank, which must exist, and its score.
    pub(crate) fn at(&self, rank: usize) -> (StringValue<'_>, f64) {
        match self {
            Zset::Small(small) => {
                small.pairs(rank..rank + 1, false).next().expect("the rank is below the length")
            }
            Zset::Large(large) => large.at(rank),
        }
    }

    /// The members with these ranks, which must exist and may repeat.
    pub(crate) fn at_all(&self, ranks: &[usize]) -> Vec<(StringValue<'_>, f64)> {
        match self {
            Zset::Small(_) => {
                let pairs: Vec<_> = self.iter().collect();
                ranks.iter().map(|rank| pairs[*rank]).collect()
            }
            Zset::Large(_) => ranks.iter().map(|rank| self.at(*rank)).collect(),
        }
    }

    /// One step of ZSCAN: visits about `count` members and returns the cursor to continue with, 0
    /// at the end. A small set is visited as a whole, whatever the cursor, so that an iteration is
    /// complete even if the set becomes large meanwhile.
    pub(crate) fn scan<'z>(
        &'z self,
        step: ScanStep,
        visit: &mut dyn FnMut(StringValue<'z>, f64),
    ) -> u64 {
        match self {
            Zset::Small(_) => {
                self.iter().for_each(|(member, score)| visit(member, score));
                0
            }
            Zset::Large(large) => large.scan(step, visit),
        }
    }

    /// The ranks of the members within bounds. With `reverse`, bounds that are ranks count from the
    /// end.
    pub(crate) fn within(&self, bounds: &Bounds<'_>, reverse: bool) -> Range<usize> {
        match bounds {
            Bounds::Ranks(start, stop) => Bounds::ranks(*start, *stop, self.len(), reverse),
            Bounds::Scores(range) => self.within_scores(range),
            Bounds::Lex(range) => self.within_lex(range, reverse),
        }
    }

    /// The ranks of the members within a range of scores.
    pub(crate) fn within_scores(&self, range: &ScoreRange) -> Range<usize> {
        match self {
            Zset::Small(small) => small.span(
                |score, _| range.is_below(score),
                |score, _| range.is_above(score),
                false,
            ),
            Zset::Large(large) => {
                let start = large.ranks().partition_point(|score, _| range.is_below(score));
                let end = large.ranks().partition_point(|score, _| !range.is_above(score));
                start..end.max(start)
            }
        }
    }

    /// The ranks of the members within a range of names. If scores differ, names are not in order,
    /// and Redis returns what its search from one end or the other finds; a small set does the same
    /// here. A large one is searched by rank, so that the result does not depend on the shape of
    /// its tree, which checkpoints do not preserve.
    fn within_lex(&self, range: &LexRange<'_>, reverse: bool) -> Range<usize> {
        match self {
            Zset::Small(small) => small.span(
                |_, member| range.is_below(member),
                |_, member| range.is_above(member),
                reverse,
            ),
            Zset::Large(large) => {
                let first = |is_before: &dyn Fn(&[u8]) -> bool| {
                    let (mut low, mut high) = (0, large.len());
                    while low < high {
                        let middle = low.midpoint(high);
                        let entry = large.ranks().select(middle).expect("below the length");
                        match is_before(large.name(entry.position)) {
                            true => low = middle + 1,
                            false => high = middle,
                        }
                    }
                    low
                };
                let start = first(&|name| range.is_below(name));
                let end = first(&|name| !range.is_above(name));
                start..end.max(start)
            }
        }
    }
}

/// Changing.
impl Zset {
    /// Builds a sorted set from members in strictly ascending order.
    pub(crate) fn from_sorted(pairs: &[(StringValue<'_>, f64)], limits: &Limits) -> Zset {
        let fits = |member: &StringValue<'_>| member.len() <= limits.size(Limit::ZsetValue);
        if pairs.len() > limits.size(Limit::ZsetEntries)
            || !pairs.iter().all(|(member, _)| fits(member))
        {
            return Zset::Large(Box::new(Large::from_sorted(pairs)));
        }
        let mut small = Small::new();
        for (member, score) in pairs {
            if !small.fits(&member.to_bytes()) {
                return Zset::Large(Box::new(Large::from_sorted(pairs)));
            }
            small.push((*member).into(), *score);
        }
        Zset::Small(small)
    }

    /// Calls `decide` with a member's score, if it exists, for the new score; `None`: do not change
    /// anything.
    pub(crate) fn update(
        &mut self,
        member: &[u8],
        limits: &Limits,
        decide: impl FnOnce(Option<f64>) -> Option<f64>,
    ) {
        match self {
            Zset::Small(small) => {
                let before = small.score(member);
                let Some(score) = decide(before) else { return };
                if before.is_some() {
                    small.remove(member);
                } else if small.len() >= limits.size(Limit::ZsetEntries)
                    || member.len() > limits.size(Limit::ZsetValue)
                    || !small.fits(member)
                {
                    return self.convert_to_large().update(member, |_| Some(score));
                }
                small.insert(member, score);
            }
            Zset::Large(large) => large.update(member, decide),
        }
    }

    /// Removes a member. Returns its score.
    pub(crate) fn remove(&mut self, member: &[u8]) -> Option<f64> {
        match self {
            Zset::Small(small) => small.remove(member),
            Zset::Large(large) => large.remove(member),
        }
    }

    /// Removes the members with these ranks, which must exist.
    pub(crate) fn remove_range(&mut self, ranks: Range<usize>) {
        match self {
            Zset::Small(small) => small.remove_range(ranks),
            Zset::Large(large) => large.remove_range(ranks),
        }
    }

    /// Converts it to the large encoding, if necessary.
    fn convert_to_large(&mut self) -> &mut Large {
        if let Zset::Small(small) = self {
            let pairs: Vec<_> = small.pairs(0..small.len(), false).collect();
            *self = Zset::Large(Box::new(Large::from_sorted(&pairs)));
        }
        match self {
            Zset::Large(large) => large,
            Zset::Small(_) => unreachable!("converted above"),
        }
    }
}

impl Default for Zset {
    fn default() -> Zset {
        Zset::Small(Small::new())
    }
}

impl Data for Zset {
    const KIND: Kind = Kind::Zset;

    type Ref<'v> = &'v Zset;

    fn of(value: Value<'_>) -> Option<&Zset> {
        match value {
            Value::Object(Object::Zset(data)) => Some(data),
            _ => None,
        }
    }

    fn of_mut(object: &mut Object) -> Option<&mut Zset> {
        match object {
            Object::Zset(data) => Some(data),
            _ => None,
        }
    }

    fn into_object(self) -> Object {
        Object::Zset(self)
    }

    fn encoding(&self) -> &'static str {
        match self {
            Zset::Small(_) => "listpack",
            Zset::Large(_) => "skiplist",
        }
    }

    fn heap_bytes(&self) -> usize {
        match self {
            Zset::Small(small) => small.heap_bytes(),
            Zset::Large(large) => size_of::<Large>() + large.heap_bytes(),
        }
    }

    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn encode(&self, out: &mut WireWriter<'_>) {
        match self {
            Zset::Small(small) => {
                out.push(FORM_SMALL);
                small.encode(out);
            }
            Zset::Large(large) => {
                out.push(FORM_LARGE);
                large.encode(out);
            }
        }
    }

    fn decode(reader: &mut WireReader<'_>) -> Result<Zset, Fault> {
        match reader.byte()? {
            FORM_SMALL => Ok(Zset::Small(Small::from_bytes(reader.string()?)?)),
            FORM_LARGE => Ok(Zset::Large(Box::new(Large::decode(reader)?))),
            _ => Err("a sorted set of an unknown encoding"),
        }
    }
}

/// An iterator over members with their scores.
#[derive(Clone)]
pub(crate) enum Pairs<'z> {
    Small(SmallPairs<'z>),
    Large(LargePairs<'z>),
}

impl<'z> Iterator for Pairs<'z> {
    type Item = (StringValue<'z>, f64);

    fn next(&mut self) -> Option<(StringValue<'z>, f64)> {
        match self {
            Pairs::Small(pairs) => pairs.next(),
            Pairs::Large(pairs) => pairs.next(),
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        match self {
            Pairs::Small(pairs) => pairs.size_hint(),
            Pairs::Large(pairs) => pairs.size_hint(),
        }
    }
}

impl InParts for Zset {
    fn encode_start(&self, out: &mut WireWriter<'_>) {
        let Zset::Large(large) = self else { return self.encode(out) };
        Zset::Large(Box::new(large.first_alone())).encode(out);
    }

    fn decode_start(reader: &mut WireReader<'_>) -> Result<Zset, Fault> {
        Zset::decode(reader)
    }

    fn write_rest(&self, parts: &mut PartWriter<'_>) {
        if let Zset::Large(large) = self {
            large.write_rest(parts);
        }
    }

    fn add_part(&mut self, reader: &mut WireReader<'_>) -> Result<(), Fault> {
        let Zset::Large(large) = self else { return Err(MISPLACED) };
        large.add_part(reader)
    }
}

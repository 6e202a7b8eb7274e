//! A large sorted set: a dense array of members with an index by name, and a tree of their
//! positions in order.
//!
//! Invariants: the tree has the position of each member once, with that member's score.

use std::ops::Range;

use super::ranks::{Entries, Entry, Ranks};
use crate::members::{Members, Named, ScanStep};
use crate::pages::SharedBytes;
use crate::parts::PartWriter;
use crate::value::StringValue;
use crate::wire::{Fault, WireReader, WireWriter, put_string, put_varint};

/// Members with their scores.
#[derive(Clone, Debug, Default)]
pub(crate) struct Large {
    members: Members<Scored>,
    ranks: Ranks,
}

/// A member.
#[derive(Clone, Debug)]
struct Scored {
    score: f64,
    name: SharedBytes,
}

impl Scored {
    fn encode(&self, out: &mut WireWriter<'_>) {
        out.extend_from_slice(&self.score.to_bits().to_le_bytes());
        put_string(out, &self.name);
    }

    /// Decodes a member that is none of the `others`.
    fn decode(others: &Members<Scored>, reader: &mut WireReader<'_>) -> Result<Scored, Fault> {
        let (score, name) = (f64::from_bits(reader.u64()?), reader.string()?);
        if score.is_nan() {
            return Err("a sorted set's score that is not a number");
        }
        if others.find(name).is_some() {
            return Err("a sorted set with a duplicate member");
        }
        Ok(Scored { score, name: name.into() })
    }
}

impl Named for Scored {
    fn name(&self) -> &[u8] {
        &self.name
    }

    fn heap_bytes(&self) -> usize {
        self.name.heap_bytes()
    }
}

impl Large {
    /// Builds it from members in strictly ascending order.
    pub(super) fn from_sorted(pairs: &[(StringValue<'_>, f64)]) -> Large {
        let mut members = Members::new();
        for (member, score) in pairs {
            let digits = &mut itoa::Buffer::new();
            members.insert(Scored { score: *score, name: member.as_bytes(digits).into() });
        }
        let entries = pairs.iter().enumerate();
        let ranks =
            Ranks::from_sorted(entries.map(|(position, (_, score))| entry(*score, position)));
        Large { members, ranks }
    }

    pub(super) fn len(&self) -> usize {
        self.ranks.len()
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.members.heap_bytes() + self.ranks.heap_bytes()
    }

    /// The positions in order.
    pub(super) fn ranks(&self) -> &Ranks {
        &self.ranks
    }

    /// The name of the member at a position.
    pub(super) fn name(&self, position: u32) -> &[u8] {
        name_at(&self.members, position)
    }

    pub(super) fn score(&self, member: &[u8]) -> Option<f64> {
        self.members.find(member).map(|position| self.members.get(position).score)
    }

    pub(super) fn rank(&self, member: &[u8]) -> Option<(usize, f64)> {
        let score = self.score(member)?;
        Some((self.rank_of(score, member), score))
    }

    pub(super) fn at(&self, rank: usize) -> (StringValue<'_>, f64) {
        let entry = self.ranks.select(rank).expect("the rank is below the length");
        (StringValue::Bytes(self.name(entry.position)), entry.score)
    }

    pub(super) fn pairs(&self, ranks: Range<usize>, reverse: bool) -> LargePairs<'_> {
        LargePairs { members: &self.members, entries: self.ranks.range(ranks), reverse }
    }

    /// One step of an iteration, as [`Members::scan`].
    pub(super) fn scan<'l>(
        &'l self,
        step: ScanStep,
        visit: &mut dyn FnMut(StringValue<'l>, f64),
    ) -> u64 {
        self.members.scan(step, |member| {
            visit(StringValue::Bytes(&member.name), member.score);
        })
    }

    pub(super) fn update(
        &mut self,
        member: &[u8],
        decide: impl FnOnce(Option<f64>) -> Option<f64>,
    ) {
        let Some(position) = self.members.find(member) else {
            if let Some(score) = decide(None) {
                let position = self.members.insert(Scored { score, name: member.into() });
                self.insert_rank(score, member, position);
            }
            return;
        };
        let before = self.members.get(position).score;
        if let Some(score) = decide(Some(before)) {
            self.ranks.remove(self.rank_of(before, member));
            self.members.edit(position, |member| member.score = score);
            self.insert_rank(score, member, position);
        }
    }

    pub(super) fn remove(&mut self, member: &[u8]) -> Option<f64> {
        let position = self.members.find(member)?;
        let score = self.members.get(position).score;
        self.ranks.remove(self.rank_of(score, member));
        self.remove_member(position);
        Some(score)
    }

    pub(super) fn remove_range(&mut self, ranks: Range<usize>) {
        let mut positions = Vec::with_capacity(ranks.len());
        self.ranks.remove_range(ranks, |entry| positions.push(entry.position as usize));
        // In descending order, so that the member that moves into the gap is never one to remove.
        positions.sort_unstable();
        for position in positions.into_iter().rev() {
            self.remove_member(position);
        }
    }

    /// In the order of positions, on which ZSCAN depends.
    pub(super) fn encode(&self, out: &mut WireWriter<'_>) {
        put_varint(out, self.members.len() as u64);
        self.members.iter().for_each(|member| member.encode(out));
    }

    /// A sorted set of only the member at the first position.
    pub(super) fn first_alone(&self) -> Large {
        let first = self.members.get(0);
        Large::from_sorted(&[(StringValue::Bytes(&first.name), first.score)])
    }

    /// Writes the other members, in the order of their positions.
    pub(super) fn write_rest(&self, parts: &mut PartWriter<'_>) {
        self.members.iter().skip(1).for_each(|member| parts.element(|out| member.encode(out)));
    }

    /// Adds the next of them.
    pub(super) fn add_part(&mut self, reader: &mut WireReader<'_>) -> Result<(), Fault> {
        let member = Scored::decode(&self.members, reader)?;
        let (score, name) = (member.score, member.name.clone());
        let position = self.members.insert(member);
        self.insert_rank(score, &name, position);
        Ok(())
    }

    pub(super) fn decode(reader: &mut WireReader<'_>) -> Result<Large, Fault> {
        let mut members = Members::new();
        for _ in 0..reader.varint()? {
            members.insert(Scored::decode(&members, reader)?);
        }
        let mut entries: Vec<Entry> = members
            .iter()
            .enumerate()
            .map(|(position, member)| entry(member.score, position))
            .collect();
        entries.sort_unstable_by(|left, right| {
            let by_score = left.score.partial_cmp(&right.score).expect("no score is NaN");
            by_score.then_with(|| {
                name_at(&members, left.position).cmp(name_at(&members, right.position))
            })
        });
        Ok(Large { members, ranks: Ranks::from_sorted(entries.into_iter()) })
    }

    fn rank_of(&self, score: f64, member: &[u8]) -> usize {
        self.ranks.rank(score, member, |position| self.name(position))
    }

    /// Inserts a member's position into the tree.
    fn insert_rank(&mut self, score: f64, member: &[u8], position: usize) {
        let members = &self.members;
        self.ranks.insert(entry(score, position), member, |position| name_at(members, position));
    }

    /// Removes a member that is no longer in the tree. The last member moves to its position.
    fn remove_member(&mut self, position: usize) {
        let last_position = self.members.len() - 1;
        if last_position != position {
            let last = self.members.get(last_position);
            let rank = self.rank_of(last.score, &last.name);
            self.ranks.set_position(rank, as_position(position));
        }
        self.members.remove(position);
    }
}

fn name_at(members: &Members<Scored>, position: u32) -> &[u8] {
    members.get(position as usize).name()
}

fn entry(score: f64, position: usize) -> Entry {
    Entry { score, position: as_position(position) }
}

fn as_position(position: usize) -> u32 {
    u32::try_from(position).expect("memory runs out before 2^32 members")
}

/// An iterator over members with their scores; with `reverse`, from the last to the first.
#[derive(Clone)]
pub(crate) struct LargePairs<'l> {
    members: &'l Members<Scored>,
    entries: Entries<'l>,
    reverse: bool,
}

impl<'l> Iterator for LargePairs<'l> {
    type Item = (StringValue<'l>, f64);

    fn next(&mut self) -> Option<(StringValue<'l>, f64)> {
        let entry = if self.reverse { self.entries.next_back() } else { self.entries.next() }?;
        Some((StringValue::Bytes(name_at(self.members, entry.position)), entry.score))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.entries.size_hint()
    }
}

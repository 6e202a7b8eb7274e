//! The words or tags of one field, each with a number and with the records that have it.
//!
//! A word is stemmed once, when it first appears. It is forgotten with its last record.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use roaring::RoaringBitmap;

use super::Growth;
use super::cells::GAP;
use crate::ids::Ids;
use crate::text::Language;
use crate::wire::Bytes;

/// What a word takes beside its text: its [`Term`], its allocation, and its place in the B-tree.
const TERM_BYTES: usize = size_of::<Term>() + 56;

/// What a stem takes.
const STEM_BYTES: usize = 72;

/// See the module's documentation.
pub(crate) struct Dictionary {
    numbers: BTreeMap<Bytes, u32>,
    terms: Vec<Term>,
    unused: Vec<u32>,
    language: Option<Language>,
    /// The words that differ from their stems, after these.
    by_stem: BTreeSet<(Box<[u8]>, u32)>,
    bytes: usize,
}

#[derive(Default)]
struct Term {
    word: Bytes,
    records: Ids,
}

impl Dictionary {
    /// With a language, it finds words by their stems.
    pub(super) fn new(language: Option<Language>) -> Dictionary {
        let (numbers, terms, unused, by_stem) = Default::default();
        Dictionary { numbers, terms, unused, language, by_stem, bytes: 0 }
    }

    /// The number of a word, which the caller has to give to a record. Also returns the most memory that this takes.
    pub(super) fn intern(&mut self, word: &[u8]) -> (u32, usize) {
        if let Some(number) = self.find(word) {
            return (number, 0);
        }
        let before = self.bytes();
        let number = self.unused.pop().unwrap_or_else(|| {
            self.terms.push(Term::default());
            self.terms.len() as u32 - 1
        });
        let word = Bytes::from(word);
        if let Some(stem) = self.language.and_then(|language| language.stem(&word)) {
            self.by_stem.insert((stem.into(), number));
        }
        self.bytes += TERM_BYTES + word.len();
        self.numbers.insert(word.clone(), number);
        self.terms[number as usize].word = word;
        // The list of terms exists twice while it grows.
        (number, self.bytes() - before + size_of::<Term>())
    }

    /// Replaces the words of a record. `None`: `growth` has stopped it halfway.
    pub(super) fn replace(
        &mut self,
        id: u32,
        (old, new): (&[u32], &[u32]),
        growth: &mut Growth<'_>,
    ) -> Option<()> {
        let distinct = |cell: &[u32]| {
            let mut numbers: Vec<u32> = cell.iter().copied().filter(|it| *it != GAP).collect();
            numbers.sort_unstable();
            numbers.dedup();
            numbers
        };
        let (old, new) = (distinct(old), distinct(new));
        for number in new.iter().filter(|it| old.binary_search(it).is_err()) {
            let bytes = self.terms[*number as usize].records.insert(id);
            self.bytes += bytes;
            growth.take(bytes)?;
        }
        old.iter().filter(|it| new.binary_search(it).is_err()).for_each(|it| self.remove(*it, id));
        Some(())
    }

    fn remove(&mut self, number: u32, id: u32) {
        let term = &mut self.terms[number as usize];
        self.bytes -= term.records.remove(id);
        if !term.records.is_empty() {
            return;
        }
        let Term { word, .. } = std::mem::take(term);
        if let Some(stem) = self.language.and_then(|language| language.stem(&word)) {
            self.by_stem.remove(&(stem.into(), number));
        }
        self.numbers.remove(&word);
        self.bytes -= TERM_BYTES + word.len();
        self.unused.push(number);
        if self.numbers.is_empty() {
            (self.terms, self.unused) = Default::default();
        }
    }

    pub(crate) fn find(&self, word: &[u8]) -> Option<u32> {
        self.numbers.get(word).copied()
    }

    pub(crate) fn is_stemmed(&self) -> bool {
        self.language.is_some()
    }

    /// The other words with this stem.
    pub(crate) fn with_stem(&self, stem: &[u8]) -> impl Iterator<Item = u32> {
        let found = self.by_stem.range((stem.into(), 0)..=(stem.into(), u32::MAX));
        found.map(|(_, number)| *number)
    }

    /// The words from this one on, with their numbers.
    pub(crate) fn from<'d>(
        &'d self,
        first: &[u8],
    ) -> impl Iterator<Item = (&'d [u8], u32)> + use<'d> {
        let from = self.numbers.range::<[u8], _>((Bound::Included(first), Bound::Unbounded));
        from.map(|(word, number)| (&word[..], *number))
    }

    /// The records that have one of these words.
    pub(crate) fn records(&self, numbers: &[u32]) -> RoaringBitmap {
        let (mut single, mut sets) = (Vec::new(), Vec::new());
        for number in numbers {
            match &self.terms[*number as usize].records {
                Ids::None => {}
                Ids::One(id) => single.push(*id),
                Ids::Many(ids) => sets.push(&**ids),
            }
        }
        single.sort_unstable();
        let single: RoaringBitmap = single.into_iter().collect();
        match sets[..] {
            [] => single,
            [only] => single | only,
            _ => roaring::MultiOps::union(sets) | single,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.numbers.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.by_stem.len() * STEM_BYTES
    }
}

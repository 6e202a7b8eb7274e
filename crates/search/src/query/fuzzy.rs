//! Finds the words within some edits of one: a letter more or less, another letter, or two letters swapped.
//!
//! It goes through a dictionary in order, and leaps over all words whose beginning already needs too many edits.

use crate::budget::Budget;
use crate::error::Result;
use crate::index::Dictionary;

/// The steps to find a place in a dictionary.
const LEAP_STEPS: u64 = 200;

/// See the module's documentation.
pub(super) struct Fuzzy<'f> {
    wanted: Vec<&'f [u8]>,
    edits_max: u8,
    /// The letters that have been read of a word.
    read: Vec<&'f [u8]>,
    /// For each number of those letters, the edits between them and each beginning of the wanted word.
    rows: Vec<u8>,
}

fn letters(word: &[u8]) -> impl Iterator<Item = &[u8]> {
    word.chunk_by(|_, next| next & 0xC0 == 0x80)
}

impl<'f> Fuzzy<'f> {
    pub(super) fn new(wanted: &'f [u8], edits_max: u8) -> Fuzzy<'f> {
        let wanted: Vec<&[u8]> = letters(wanted).collect();
        let rows = (0..=wanted.len()).map(|edits| edits.try_into().unwrap_or(u8::MAX)).collect();
        Fuzzy { wanted, edits_max, read: Vec::new(), rows }
    }

    /// The numbers of the words that match.
    pub(super) fn expand(
        mut self,
        dictionary: &'f Dictionary,
        budget: &Budget,
    ) -> Result<Vec<u32>> {
        let (mut words, mut numbers) = (dictionary.from(b""), Vec::new());
        while let Some((word, number)) = words.next() {
            let size = word.len() * (self.wanted.len() + 1);
            budget.keep(size)?;
            budget.spend(LEAP_STEPS + 8 * size as u64)?;
            numbers.extend(self.matches(word).then_some(number));
            if let Some(next) = self.next_after(word) {
                words = dictionary.from(&next);
            }
            budget.release(size);
        }
        Ok(numbers)
    }

    pub(super) fn matches(&mut self, word: &'f [u8]) -> bool {
        let known = letters(word).zip(&self.read).take_while(|(one, other)| one == *other).count();
        self.read.truncate(known);
        self.rows.truncate((known + 1) * (self.wanted.len() + 1));
        for letter in letters(word).skip(known) {
            if self.is_hopeless() {
                return false;
            }
            self.push(letter);
        }
        !word.is_empty() && self.rows.last().is_some_and(|edits| *edits <= self.edits_max)
    }

    /// Whether no word with the letters that were read can match.
    fn is_hopeless(&self) -> bool {
        self.rows.iter().rev().take(self.wanted.len() + 1).all(|edits| *edits > self.edits_max)
    }

    fn push(&mut self, letter: &'f [u8]) {
        let width = self.wanted.len() + 1;
        self.rows.push(self.rows[self.rows.len() - width].saturating_add(1));
        for (at, wanted) in self.wanted.iter().enumerate() {
            let back = |cells: usize| self.rows[self.rows.len() - cells];
            let replaced = back(width + 1).saturating_add((*wanted != letter).into());
            let is_swapped =
                at > 0 && self.wanted[at - 1] == letter && self.read.last() == Some(wanted);
            let swapped = if is_swapped { back(2 * width + 2) } else { u8::MAX };
            self.rows.push(replaced.min(swapped.min(back(1)).min(back(width)).saturating_add(1)));
        }
        self.read.push(letter);
    }

    /// Where the next match can be, if the word that was just read is hopeless. All edits were used up before its last
    /// letter, so only one of the wanted word can stand there.
    fn next_after(&self, word: &[u8]) -> Option<Vec<u8>> {
        let (_, before) = self.read.split_last().filter(|_| self.is_hopeless())?;
        let (head, rest) = word.split_at(before.iter().map(|letter| letter.len()).sum());
        let later =
            self.wanted.iter().copied().chain([&[u8::MAX][..]]).filter(|letter| *letter > rest);
        Some([head, later.min()?].concat())
    }
}

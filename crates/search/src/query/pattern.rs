//! Which words or tags a part of a query stands for.

use super::fuzzy::Fuzzy;
use crate::budget::Budget;
use crate::error::Result;
use crate::index::Dictionary;
use crate::text::Language;

/// Words that one pattern may stand for, in one field of one shard.
const EXPANSIONS_MAX: usize = 100_000;

/// The steps to get to the next word of a dictionary.
const WORD_STEPS: u64 = 60;

/// See the module's documentation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Pattern {
    Word(Vec<u8>),
    /// The stem of the query's word, as a word of a field that is stemmed.
    Stem(Vec<u8>),
    /// The other words that have this stem.
    Inflections(Vec<u8>),
    Prefix(Vec<u8>),
    Suffix(Vec<u8>),
    Infix(Vec<u8>),
    /// `w'a?b*'`: characters, with `None` for `?`. The pieces are separated by `*`.
    Wildcard(Vec<Vec<Option<char>>>),
    /// Within so many edits.
    Fuzzy(Vec<u8>, u8),
}

impl Pattern {
    /// Reads what stands in `w'...'`.
    pub(crate) fn wildcard(text: &[u8]) -> Pattern {
        let (text, mut pieces) = (String::from_utf8_lossy(text), vec![Vec::new()]);
        let mut letters = text.chars();
        while let Some(letter) = letters.next() {
            let piece = pieces.last_mut().expect("it begins with one");
            match letter {
                '*' => pieces.push(Vec::new()),
                '?' => piece.push(None),
                '\\' => piece.extend(letters.next().map(Some)),
                letter => piece.push(Some(letter)),
            }
        }
        Pattern::Wildcard(pieces)
    }

    /// The numbers of its words, in ascending order.
    pub(crate) fn expand(&self, dictionary: &Dictionary, budget: &Budget) -> Result<Vec<u32>> {
        budget.spend(3 * WORD_STEPS)?;
        let mut numbers: Vec<u32> = match self {
            Pattern::Stem(_) if !dictionary.is_stemmed() => Vec::new(),
            Pattern::Word(word) | Pattern::Stem(word) => {
                dictionary.find(word).into_iter().collect()
            }
            Pattern::Inflections(stem) => dictionary.with_stem(stem).collect(),
            Pattern::Fuzzy(wanted, edits) => {
                budget.keep(wanted.len() * size_of::<&[u8]>())?;
                Fuzzy::new(wanted, *edits).expand(dictionary, budget)?
            }
            _ => {
                let prefix = if let Pattern::Prefix(prefix) = self { &prefix[..] } else { b"" };
                let mut numbers = Vec::new();
                for (word, number) in
                    dictionary.from(prefix).take_while(|(word, _)| word.starts_with(prefix))
                {
                    budget.spend(WORD_STEPS + self.steps(word))?;
                    numbers.extend(self.matches(word, None).then_some(number));
                    if numbers.len() > EXPANSIONS_MAX {
                        break;
                    }
                }
                numbers
            }
        };
        if numbers.len() > EXPANSIONS_MAX {
            return Err(format!(
                "ERR a pattern of the query stands for more than {EXPANSIONS_MAX} words: make it longer"
            )
            .into());
        }
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// About the work of [`Pattern::matches`].
    pub(crate) fn steps(&self, word: &[u8]) -> u64 {
        let per_byte = match self {
            Pattern::Infix(part) => 1 + part.len() / 16,
            Pattern::Wildcard(pieces) => {
                2 + pieces.iter().map(|piece| 1 + piece.len()).sum::<usize>()
            }
            Pattern::Fuzzy(wanted, _) => 30 + 20 * wanted.len(),
            _ => 0,
        };
        per_byte as u64 * word.len() as u64
    }

    /// Whether it stands for a word of a field that is stemmed in this language, or not at all.
    pub(crate) fn matches(&self, word: &[u8], language: Option<Language>) -> bool {
        match self {
            Pattern::Word(wanted) => word == wanted,
            Pattern::Stem(stem) => language.is_some() && word == stem,
            Pattern::Inflections(stem) => {
                language.and_then(|it| it.stem(word)).as_ref() == Some(stem)
            }
            Pattern::Prefix(prefix) => word.starts_with(prefix),
            Pattern::Suffix(suffix) => word.ends_with(suffix),
            Pattern::Infix(part) => {
                // A call to compare each window would take ten times its steps.
                let is_part = |window: &[u8]| window[0] == part[0] && window == part;
                part.is_empty() || word.windows(part.len()).any(is_part)
            }
            Pattern::Wildcard(pieces) => {
                fits(pieces, &String::from_utf8_lossy(word).chars().collect::<Vec<_>>())
            }
            Pattern::Fuzzy(wanted, edits) => Fuzzy::new(wanted, *edits).matches(word),
        }
    }
}

/// The first piece begins the word, the last one ends it, and each other one is taken where it first fits.
fn fits(pieces: &[Vec<Option<char>>], word: &[char]) -> bool {
    let begins = |piece: &[Option<char>], rest: &[char]| {
        piece.len() <= rest.len()
            && piece.iter().zip(rest).all(|(wanted, letter)| wanted.is_none_or(|it| it == *letter))
    };
    let [first, middle @ .., last] = pieces else {
        return pieces[0].len() == word.len() && begins(&pieces[0], word);
    };
    let Some(mut rest) = begins(first, word).then(|| &word[first.len()..]) else { return false };
    for piece in middle {
        let Some(at) = (0..=rest.len()).find(|at| begins(piece, &rest[*at..])) else {
            return false;
        };
        rest = &rest[at + piece.len()..];
    }
    rest.len().checked_sub(last.len()).is_some_and(|at| begins(last, &rest[at..]))
}

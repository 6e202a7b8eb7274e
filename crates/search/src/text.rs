//! Splits texts into words, and finds their stems.

use std::borrow::Cow;
use std::ops::Range;

use frostem::{Algorithm, Stemmer};

use crate::error::{Error, Result};

/// The words that an index leaves out unless it names others, in ascending order.
pub(crate) const STOP_WORDS: [&str; 33] = [
    "a", "an", "and", "are", "as", "at", "be", "but", "by", "for", "if", "in", "into", "is", "it",
    "no", "not", "of", "on", "or", "such", "that", "the", "their", "then", "there", "these",
    "they", "this", "to", "was", "will", "with",
];

/// Shorter words are their own stems, as in Redis.
const STEMMED_BYTES_MIN: usize = 4;

/// No language has longer words, and a stemmer takes time for each letter.
const STEMMED_BYTES_MAX: usize = 100;

/// The rules by which words are stemmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Language(Algorithm);

impl Language {
    pub(crate) const ENGLISH: Language = Language(Algorithm::English);

    pub(crate) fn named(name: &[u8]) -> Result<Language> {
        if name.eq_ignore_ascii_case(b"chinese") {
            return Err(Error::unsupported("LANGUAGE chinese"));
        }
        let algorithm = Algorithm::from_name(&String::from_utf8_lossy(name));
        algorithm.map(Language).map_err(|_| "No such language".into())
    }

    pub(crate) fn name(self) -> String {
        format!("{:?}", self.0).to_lowercase()
    }

    /// The stem of a word in lower case; `None`: the word itself.
    pub(crate) fn stem(self, word: &[u8]) -> Option<Vec<u8>> {
        let is_stemmed = (STEMMED_BYTES_MIN..=STEMMED_BYTES_MAX).contains(&word.len());
        let text = str::from_utf8(word).ok().filter(|_| is_stemmed)?;
        let stem = Stemmer::new(self.0).stem(text);
        (stem != text).then(|| stem.into_owned().into_bytes())
    }
}

/// Whether a byte ends a word. `_` does not, and a backslash makes the next byte a part of the word.
pub(crate) fn is_separator(byte: u8) -> bool {
    byte.is_ascii() && !byte.is_ascii_alphanumeric() && byte != b'_' && byte != b'\\'
}

/// The places of a text's words.
pub(crate) fn spans(text: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let start = at + text[at..].iter().position(|byte| !is_separator(*byte))?;
        at = word_end(text, start);
        Some(start..at)
    })
}

/// The end of the word that begins at `start`.
pub(crate) fn word_end(text: &[u8], start: usize) -> usize {
    let mut at = start;
    while let Some(byte) = text.get(at).filter(|byte| !is_separator(**byte)) {
        at += if *byte == b'\\' { 2 } else { 1 };
    }
    at.min(text.len())
}

/// A text's words as an index has them.
pub(crate) fn words(text: &[u8]) -> impl Iterator<Item = Cow<'_, [u8]>> {
    spans(text).map(|span| normalized(&text[span])).filter(|word| !word.is_empty())
}

/// A word without escapes, in lower case.
pub(crate) fn normalized(word: &[u8]) -> Cow<'_, [u8]> {
    match unescaped(word) {
        Cow::Borrowed(word) => lower(word),
        Cow::Owned(word) => lower(&word).into_owned().into(),
    }
}

pub(crate) fn unescaped(text: &[u8]) -> Cow<'_, [u8]> {
    if !text.contains(&b'\\') {
        return text.into();
    }
    let mut bytes = text.iter().copied();
    let next =
        || bytes.next().and_then(|byte| if byte == b'\\' { bytes.next() } else { Some(byte) });
    std::iter::from_fn(next).collect::<Vec<u8>>().into()
}

pub(crate) fn lower(text: &[u8]) -> Cow<'_, [u8]> {
    if text.iter().all(|byte| byte.is_ascii() && !byte.is_ascii_uppercase()) {
        return text.into();
    }
    match str::from_utf8(text) {
        // Letter by letter: otherwise a sigma at the end of a prefix would differ from that in the word.
        Ok(text) => {
            text.chars().flat_map(char::to_lowercase).collect::<String>().into_bytes().into()
        }
        Err(_) => text.to_ascii_lowercase().into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn punctuation_splits_words_unless_it_is_escaped() {
        let text = "X-ray  harbour_wall,one\\.Two\nÜber \\".as_bytes();
        let found: Vec<_> =
            words(text).map(|word| String::from_utf8(word.into()).unwrap()).collect();
        assert_eq!(found, ["x", "ray", "harbour_wall", "one.two", "über"]);
        assert!(STOP_WORDS.is_sorted());
    }
}

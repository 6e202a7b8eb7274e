//! Reads a command's arguments from left to right.

use std::str::FromStr;

use crate::error::{Error, Result};

/// A command's arguments.
pub type Args<'a> = &'a [&'a [u8]];

/// The arguments that were not read yet.
#[derive(Clone, Copy)]
pub(crate) struct Arguments<'a>(pub(crate) Args<'a>);

impl<'a> Arguments<'a> {
    pub(crate) fn next(&mut self) -> Option<&'a [u8]> {
        self.0.split_off_first().copied()
    }

    /// The next argument in upper case, to be matched against keywords, and as it was written.
    pub(crate) fn keyword(&mut self) -> Option<(String, &'a [u8])> {
        self.next().map(|word| (upper(word), word))
    }

    /// Skips the next argument if it is this keyword.
    pub(crate) fn takes(&mut self, keyword: &str) -> bool {
        let is_next = self.0.first().is_some_and(|word| is(word, keyword));
        is_next && self.next().is_some()
    }

    /// The value of an option.
    pub(crate) fn value(&mut self, option: &str) -> Result<&'a [u8]> {
        self.next().ok_or_else(|| bad(option, "Expected an argument, but none provided"))
    }

    pub(crate) fn number<T: FromStr>(&mut self, option: &str) -> Result<T> {
        parsed(self.value(option)?)
            .ok_or_else(|| bad(option, "Could not convert argument to expected type"))
    }

    /// A count, and so many arguments.
    pub(crate) fn counted(&mut self, option: &str) -> Result<Args<'a>> {
        let count: usize = self.number(option)?;
        let missing = || bad(option, "Expected an argument, but none provided");
        self.0.split_off(..count).ok_or_else(missing)
    }
}

/// The error for an option's value.
pub(crate) fn bad(option: &str, why: &str) -> Error {
    format!("Bad arguments for {option}: {why}").into()
}

pub(crate) fn is(word: &[u8], keyword: &str) -> bool {
    word.eq_ignore_ascii_case(keyword.as_bytes())
}

/// A word in upper case; empty if it is too long for a keyword.
pub(crate) fn upper(word: &[u8]) -> String {
    const KEYWORD_BYTES_MAX: usize = 32;
    let word = Some(word).filter(|word| word.len() <= KEYWORD_BYTES_MAX).unwrap_or_default();
    String::from_utf8_lossy(word).to_ascii_uppercase()
}

pub(crate) fn parsed<T: FromStr>(word: &[u8]) -> Option<T> {
    str::from_utf8(word).ok()?.parse().ok()
}

/// A number, which may be infinite.
pub(crate) fn double(word: &[u8]) -> Option<f64> {
    parsed::<f64>(word.trim_ascii_start()).filter(|number| !number.is_nan())
}

/// The name of a field without its `@`.
pub(crate) fn property(word: &[u8]) -> &[u8] {
    word.strip_prefix(b"@").unwrap_or(word)
}

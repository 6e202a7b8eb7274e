//! The tokens of a query. Punctuation that has no meaning only separates words, as in a text.

use crate::error::{Error, shown};
use crate::text::{is_separator, word_end};

/// A token, and where it begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Token<'q> {
    pub(super) kind: Kind<'q>,
    pub(super) at: usize,
}

/// Texts still have their escapes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind<'q> {
    Text(Text<'q>),
    /// `*text`, `text*` or `*text*`: whether there is a star before it, and after it.
    Affix(bool, Text<'q>, bool),
    /// `w'a?b*'`
    Wildcard(&'q [u8]),
    /// `@name`
    Field(&'q [u8]),
    /// `=>`
    Arrow,
    Symbol(u8),
    End,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Text<'q> {
    /// A word or a number.
    Word(&'q [u8]),
    /// `$name`
    Parameter(&'q [u8]),
    Quoted(&'q [u8]),
}

const SYMBOLS: &[u8] = b"|(){}[]:;-~*%\"";

/// Reads tokens from left to right.
#[derive(Clone, Copy)]
pub(super) struct Lexer<'q> {
    text: &'q [u8],
    at: usize,
    /// Dialect 2 and later.
    is_modern: bool,
    /// The last word or name, which errors show.
    near: &'q [u8],
}

impl<'q> Lexer<'q> {
    pub(super) fn new(text: &'q [u8], is_modern: bool) -> Lexer<'q> {
        Lexer { text, at: 0, is_modern, near: b"" }
    }

    pub(super) fn peek(&self) -> Kind<'q> {
        { *self }.next().kind
    }

    /// Skips the next token if it is this symbol.
    pub(super) fn takes(&mut self, symbol: u8) -> bool {
        let is_next = self.peek() == Kind::Symbol(symbol);
        is_next && self.next().kind != Kind::End
    }

    /// The same, or the error for another token.
    pub(super) fn expect(&mut self, symbol: u8) -> Result<(), Error> {
        let token = self.next();
        if token.kind == Kind::Symbol(symbol) { Ok(()) } else { Err(self.error(token.at)) }
    }

    pub(super) fn error(&self, at: usize) -> Error {
        format!("Syntax error at offset {at} near {}", shown(self.near)).into()
    }

    /// The error for what was just read.
    pub(super) fn error_here(&self) -> Error {
        self.error(self.at)
    }

    pub(super) fn next(&mut self) -> Token<'q> {
        loop {
            let at = self.at;
            let Some(byte) = self.text.get(at) else { return Token { kind: Kind::End, at } };
            if let Some((kind, end)) = self.token_at(at) {
                self.at = end;
                if let Kind::Text(Text::Word(name) | Text::Parameter(name)) | Kind::Field(name) =
                    kind
                {
                    self.near = name;
                }
                return Token { kind, at };
            }
            self.at += 1;
            if SYMBOLS.contains(byte) {
                return Token { kind: Kind::Symbol(*byte), at };
            }
        }
    }

    /// A token of several bytes, and its end.
    fn token_at(&self, at: usize) -> Option<(Kind<'q>, usize)> {
        match &self.text[at..] {
            [b'=', b'>', ..] => return Some((Kind::Arrow, at + 2)),
            [b'@', ..] => return self.word(at + 1).map(|(name, end)| (Kind::Field(name), end)),
            [b'w', b'\'' | b'"', ..] if self.is_modern => {
                if let Some((pattern, end)) = self.quoted(at + 1) {
                    return Some((Kind::Wildcard(pattern), end));
                }
            }
            _ => {}
        }
        let has_star = |at: usize| self.text.get(at) == Some(&b'*');
        let (text, end) = self.text_at(at + usize::from(has_star(at)))?;
        Some(match (has_star(at), has_star(end)) {
            (false, false) => (Kind::Text(text), end),
            (before, after) => (Kind::Affix(before, text, after), end + usize::from(after)),
        })
    }

    fn text_at(&self, at: usize) -> Option<(Text<'q>, usize)> {
        match self.text.get(at)? {
            b'$' => self.word(at + 1).map(|(name, end)| (Text::Parameter(name), end)),
            b'\'' if !self.is_modern => None,
            b'"' | b'\'' => self.quoted(at).map(|(text, end)| (Text::Quoted(text), end)),
            _ => {
                let end = word_end(self.text, at).max(self.number_end(at));
                (end > at).then(|| (Text::Word(&self.text[at..end]), end))
            }
        }
    }

    fn word(&self, at: usize) -> Option<(&'q [u8], usize)> {
        let end = word_end(self.text, at);
        (end > at).then(|| (&self.text[at..end], end))
    }

    /// A number such as `-1.5` is one word, as in Redis.
    fn number_end(&self, at: usize) -> usize {
        let digits = |from: usize| {
            from + self.text[from..].iter().take_while(|it| it.is_ascii_digit()).count()
        };
        let first = at + usize::from(self.text[at] == b'-');
        match digits(first) {
            end if end == first => at,
            end if self.text.get(end) == Some(&b'.') && digits(end + 1) > end + 1 => {
                digits(end + 1)
            }
            end => end,
        }
    }

    /// What stands between the quote at `at` and the next one. An apostrophe within a word begins nothing.
    fn quoted(&self, at: usize) -> Option<(&'q [u8], usize)> {
        let (quote, before) = (self.text[at], &self.text[..at]);
        let is_wildcard =
            before.ends_with(b"w") && before.iter().rev().nth(1).is_none_or(|it| is_separator(*it));
        if quote == b'\'' && !is_wildcard && before.last().is_some_and(|byte| !is_separator(*byte))
        {
            return None;
        }
        let mut end = at + 1;
        while *self.text.get(end)? != quote {
            end += if self.text[end] == b'\\' { 2 } else { 1 };
        }
        Some((&self.text[at + 1..end], end + 1))
    }

    /// The words before the next `close`, which is skipped too. They end at spaces and at `separators`.
    pub(super) fn words_until(
        &mut self,
        close: u8,
        separators: &[u8],
    ) -> Result<Vec<&'q [u8]>, Error> {
        let (mut words, mut start) = (Vec::new(), self.at);
        loop {
            let byte = *self.text.get(self.at).ok_or_else(|| self.error(self.text.len()))?;
            if byte == close || byte.is_ascii_whitespace() || separators.contains(&byte) {
                words.extend((start < self.at).then(|| &self.text[start..self.at]));
                start = self.at + 1;
            }
            self.at += if byte == b'\\' { 2 } else { 1 };
            if byte == close {
                return Ok(words);
            }
        }
    }

    /// A comparison after a field's name, such as `>= 5`: its operator and its operand.
    pub(super) fn comparison(&mut self) -> Option<(&'static str, &'q [u8])> {
        let rest = self.text[self.at..].trim_ascii_start();
        let is_next = |operator: &&str| self.is_modern && rest.starts_with(operator.as_bytes());
        let operator = ["==", "!=", ">=", "<=", ">", "<"].into_iter().find(is_next)?;
        let rest = rest[operator.len()..].trim_ascii_start();
        let len =
            rest.iter().take_while(|byte| !is_separator(**byte) || b"+-.$".contains(byte)).count();
        self.at = self.text.len() - rest.len() + len;
        Some((operator, &rest[..len]))
    }
}

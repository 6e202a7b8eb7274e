//! Reads words, phrases, patterns and lists of tags.

use std::borrow::Cow;

use super::lexer::{Kind, Text, Token};
use super::parser::{Parsed, Parser, Scope, or};
use super::{Closeness, Node, Pattern, Term};
use crate::arguments::is;
use crate::error::{Result, shown};
use crate::schema::FieldKind;
use crate::text::{self, lower, unescaped};

/// A shorter prefix or suffix matches nothing, as in Redis.
const AFFIX_BYTES_MIN: usize = 2;

const FUZZY_DISTANCE_MAX: u8 = 3;

const NO_EMPTY: &str =
    "Use `INDEXEMPTY` in field creation in order to index and query for empty strings";

impl<'p> Parser<'p> {
    /// The operand that begins with this token, which is no operator.
    pub(super) fn leaf(&mut self, token: Token<'p>, scope: &Scope) -> Parsed {
        let is_modern = self.options.is_modern();
        match token.kind {
            Kind::Text(Text::Word(word))
                if is_modern
                    && is(word, "ismissing")
                    && self.lexer.peek() == Kind::Symbol(b'(') =>
            {
                self.missing().map(Some)
            }
            Kind::Text(Text::Quoted(phrase)) => self.phrase(phrase, token.at, scope),
            Kind::Text(text) => {
                let mut row = Vec::from_iter(self.word(text, scope)?);
                while !is_modern
                    && !row.is_empty()
                    && let Kind::Text(next @ Text::Word(_)) = self.lexer.peek()
                {
                    self.lexer.next();
                    self.count_condition()?;
                    row.extend(self.word(next, scope)?);
                }
                Ok(self.and(row))
            }
            Kind::Affix(before, text, after) => {
                let pattern = affix(before, lower(&self.text(text)?).into(), after);
                Ok(Some(pattern.map_or(Node::Nothing, |pattern| self.term(scope, pattern))))
            }
            Kind::Wildcard(pattern) => {
                Ok(Some(self.term(scope, Pattern::wildcard(&lower(pattern)))))
            }
            Kind::Symbol(b'%') => self.fuzzy(scope).map(Some),
            _ => Err(self.lexer.error(token.at)),
        }
    }

    /// A token's text, or the value of its parameter.
    fn text(&self, text: Text<'p>) -> Result<Cow<'p, [u8]>> {
        match text {
            Text::Word(text) | Text::Quoted(text) => Ok(unescaped(text)),
            Text::Parameter(_) if !self.options.is_modern() => Err(self.lexer.error_here()),
            Text::Parameter(name) => {
                let value = self.options.parameter(name)?;
                self.budget.keep(value.len())?;
                Ok(value.into())
            }
        }
    }

    fn term(&mut self, scope: &Scope, pattern: Pattern) -> Node {
        self.query.terms.push(Term { fields: scope.clone(), pattern });
        Node::Term(self.query.terms.len() - 1)
    }

    /// A word, or any other with its stem. Each form adds to the score, so the word itself ranks highest.
    fn word(&mut self, text: Text<'p>, scope: &Scope) -> Parsed {
        let word = lower(&self.text(text)?).into_owned();
        if word.is_empty() {
            return self.empty(scope).map(Some);
        } else if self.definition.is_stop_word(&word) {
            return Ok(None);
        }
        let mut patterns = vec![Pattern::Word(word.clone())];
        if !self.options.is_verbatim {
            let stem = self.options.language.unwrap_or(self.definition.language).stem(&word);
            patterns.push(Pattern::Inflections(stem.clone().unwrap_or(word)));
            patterns.extend(stem.map(Pattern::Stem));
        }
        Ok(or(patterns.into_iter().map(|pattern| self.term(scope, pattern)).collect()))
    }

    fn empty(&mut self, scope: &Scope) -> Result<Node> {
        let is_indexed = scope.iter().any(|field| self.definition.fields[*field].indexes_empty);
        if is_indexed || scope.is_empty() {
            Ok(self.term(scope, Pattern::Word(Vec::new())))
        } else {
            Err(NO_EMPTY.into())
        }
    }

    /// Exactly these words, one after the other. An index leaves stop words out, so a phrase does too.
    fn phrase(&mut self, phrase: &'p [u8], at: usize, scope: &Scope) -> Parsed {
        if phrase.is_empty() && self.options.is_modern() {
            return self.empty(scope).map(Some);
        }
        let mut words = Vec::new();
        for span in text::spans(phrase) {
            self.count_condition()?;
            let word = text::normalized(&phrase[span.clone()]);
            if !self.definition.is_stop_word(&word) {
                words.push(self.term(scope, Pattern::Word(word.into())));
            } else if !self.options.is_modern() && words.len() < 2 {
                // Clients tell their users what this error means.
                return Err(format!(
                    "Syntax error at offset {} near {}",
                    at + 1 + span.start,
                    shown(&word)
                )
                .into());
            }
        }
        Ok(Some(match words.len() {
            0 => Node::Nothing,
            1 => words.remove(0),
            _ => Node::And(words, Closeness { slop: Some(0), is_in_order: true }),
        }))
    }

    /// `%word%`, after its first sign. Each pair of signs allows one edit.
    fn fuzzy(&mut self, scope: &Scope) -> Result<Node> {
        let mut distance = 1;
        while distance < FUZZY_DISTANCE_MAX && self.lexer.takes(b'%') {
            distance += 1;
        }
        let token = self.lexer.next();
        let Kind::Text(text) = token.kind else { return Err(self.lexer.error(token.at)) };
        (0..distance).try_for_each(|_| self.lexer.expect(b'%'))?;
        let word = lower(&self.text(text)?).into_owned();
        Ok(self.term(scope, Pattern::Fuzzy(word, distance)))
    }

    /// What follows `@name:{`.
    pub(super) fn tags(&mut self, name: &[u8]) -> Result<Node> {
        let found = self.definition.field(name).filter(|(_, field)| field.is_indexed);
        let field = found.and_then(|(position, field)| match field.kind {
            FieldKind::Tag { is_case_sensitive, .. } => {
                Some((position, is_case_sensitive, field.indexes_empty))
            }
            _ => None,
        });
        let (_, is_case_sensitive, indexes_empty) = field.unwrap_or((0, true, true));
        let mut patterns = Vec::new();
        loop {
            patterns.extend(self.tag(is_case_sensitive)?);
            self.budget.keep(size_of::<Pattern>())?;
            if !indexes_empty && patterns.last() == Some(&Pattern::Word(Vec::new())) {
                return Err(NO_EMPTY.into());
            } else if !self.lexer.takes(b'|') {
                break;
            }
        }
        self.lexer.expect(b'}')?;
        Ok(field.map_or(Node::Nothing, |(position, ..)| Node::Tags(position, patterns)))
    }

    /// Clients escape punctuation in a parameter too, and Redis takes it either way.
    fn tag_text(&self, text: Text<'p>) -> Result<Cow<'p, [u8]>> {
        let value = self.text(text)?;
        if !matches!(text, Text::Parameter(_)) || !value.contains(&b'\\') {
            return Ok(value);
        }
        let mut bytes = value.iter().copied().peekable();
        let next = || {
            let byte = bytes.next()?;
            let is_escaped = |next: &u8| {
                byte == b'\\' && (next.is_ascii_punctuation() || next.is_ascii_whitespace())
            };
            Some(bytes.next_if(is_escaped).unwrap_or(byte))
        };
        Ok(std::iter::from_fn(next).collect())
    }

    /// One tag. Its words are joined by single spaces.
    fn tag(&mut self, is_case_sensitive: bool) -> Result<Option<Pattern>> {
        let cased = |tag: &[u8]| if is_case_sensitive { tag.to_vec() } else { lower(tag).into() };
        let mut words = Vec::new();
        loop {
            let token = self.lexer.next();
            match token.kind {
                Kind::Wildcard(pattern) if words.is_empty() => {
                    return Ok(Some(Pattern::wildcard(&cased(pattern))));
                }
                Kind::Affix(before, text, after) if !before || words.is_empty() => {
                    words.push(self.tag_text(text)?);
                    return Ok(affix(before, cased(&words.join(&b' ')), after));
                }
                Kind::Text(text) => words.push(self.tag_text(text)?),
                _ => return Err(self.lexer.error(token.at)),
            }
            if !matches!(self.lexer.peek(), Kind::Text(_) | Kind::Affix(..)) {
                return Ok(Some(Pattern::Word(cased(&words.join(&b' ')))));
            }
        }
    }
}

fn affix(has_star_before: bool, text: Vec<u8>, has_star_after: bool) -> Option<Pattern> {
    (text.len() >= AFFIX_BYTES_MIN).then_some(match (has_star_before, has_star_after) {
        (true, true) => Pattern::Infix(text),
        (true, false) => Pattern::Suffix(text),
        (false, _) => Pattern::Prefix(text),
    })
}

//! Reads paths.
//!
//! Errors name the position and what was expected there, in the words of Redis. Redis backtracks, so some errors name
//! the start of a part that is wrong further on.

use resp::Reply;

use super::Selector;
use super::filter::{Condition, Operand, Operator, Pattern, Test};
use crate::json::node::Node;

/// Parts of a path. The evaluation recurses once for each.
const SELECTORS_MAX: usize = 256;

/// Filters inside of filters. The evaluation of each recurses into the whole document.
const FILTERS_NESTED_MAX: usize = 4;

/// Parentheses inside of parentheses, in all filters around them.
const GROUPS_NESTED_MAX: usize = 32;

const NAME: &str = "<string>, '*'";
const CONTENT: &str = "'<string>[,<string>,...]', '<number>', ['start:end:steps'], '*'";
const CONTENT_BUT_STAR: &str = "'<string>[,<string>,...]', '<number>', ['start:end:steps']";
const CONTENT_BUT_STRINGS: &str = "'<number>', ['start:end:steps']";
const SLICE: &str = "['start:end:steps']";
const NUMBER: &str = "'<number>'";
const STEP: &str = "pos_number";
const TEST: &str = "single_filter";
const VALUE: &str = "decimal, from_current, from_root, boolean_true, boolean_false, null";
const JUNCTION: &str = "and, or";

/// Why a path cannot be read.
enum Fault {
    Unexpected { at: usize, expected: &'static str },
    TooLong,
}

/// The selectors of a path that starts with `$`.
pub(super) fn selectors(text: &str) -> Result<Vec<Selector>, Reply<'static>> {
    let mut parser = Parser { text, at: 1, follow: JUNCTION, filters: 0, groups: 0 };
    let selectors = match parser.selectors() {
        Ok(_) if parser.at < text.len() => Err(parser.unexpected("EOI, '..'")),
        selectors => selectors,
    };
    selectors.map_err(|fault| match fault {
        Fault::TooLong => Reply::error("ERR the path is too long or nested too deeply"),
        Fault::Unexpected { at, expected } => {
            let shown = match text.split_at(at) {
                (before, "") => format!("{before} <<<<----"),
                (before, after) => format!("{before} ---->>>> {after}"),
            };
            let text = format!(
                "Error occurred on position {at}, \"{shown}\", expected one of the following: {expected}."
            );
            Reply::Error(text.into())
        }
    })
}

struct Parser<'p> {
    text: &'p str,
    at: usize,
    /// What may follow the last test of a filter.
    follow: &'static str,
    /// How many filters and groups are open.
    filters: usize,
    groups: usize,
}

/// The form of an operand; it decides what may follow.
#[derive(Clone, Copy)]
enum Form {
    Literal,
    /// `@` or `$`
    Bare,
    /// `@.a`
    Path,
}

impl Parser<'_> {
    fn selectors(&mut self) -> Result<Vec<Selector>, Fault> {
        let mut selectors = Vec::new();
        while selectors.len() <= SELECTORS_MAX {
            self.skip_spaces();
            if self.take("..") {
                selectors.push(Selector::Descendants);
                selectors.push(self.after_dot()?);
            } else if self.take(".") {
                selectors.push(self.after_dot()?);
            } else if let Some(selector) = self.brackets()? {
                selectors.push(selector);
            } else {
                return Ok(selectors);
            }
        }
        Err(Fault::TooLong)
    }

    fn after_dot(&mut self) -> Result<Selector, Fault> {
        self.skip_spaces();
        if self.take("*") {
            return Ok(Selector::Every);
        }
        if let Some(name) = self.name() {
            return Ok(Selector::Names(vec![name]));
        }
        self.brackets()?.ok_or(self.unexpected(NAME))
    }

    /// A selector in brackets; `None` if there is none, or only an unfinished slice.
    fn brackets(&mut self) -> Result<Option<Selector>, Fault> {
        let opening = self.at;
        if !self.take("[") {
            return Ok(None);
        }
        self.skip_spaces();
        let start = self.at;
        let wrong = |expected| Err(Fault::Unexpected { at: start, expected });
        if self.take("*") {
            return if self.closes() { Ok(Some(Selector::Every)) } else { wrong(CONTENT_BUT_STAR) };
        }
        if self.take("?") {
            return self.filter().map(Some);
        }
        if let Some(first) = self.string() {
            return match self.names(first) {
                Some(names) => Ok(Some(Selector::Names(names))),
                None => wrong(CONTENT_BUT_STRINGS),
            };
        }
        let first = self.integer();
        self.skip_spaces();
        if self.take(":") {
            let slice = self.slice(first)?;
            if slice.is_none() && first.is_none() {
                return wrong(NUMBER);
            }
            if slice.is_none() {
                self.at = opening;
            }
            return Ok(slice);
        }
        let Some(first) = first else { return wrong(CONTENT) };
        let indexes = self.indexes(first)?;
        if self.closes() { Ok(Some(Selector::Indexes(indexes))) } else { wrong(SLICE) }
    }

    /// The rest of a list of names, and its bracket.
    fn names(&mut self, first: Box<str>) -> Option<Vec<Box<str>>> {
        let mut names = vec![first];
        while !self.closes() {
            if !self.take(",") {
                return None;
            }
            self.skip_spaces();
            names.push(self.string()?);
        }
        Some(names)
    }

    /// The rest of a list of indexes.
    fn indexes(&mut self, first: i64) -> Result<Vec<i64>, Fault> {
        let mut indexes = vec![first];
        while self.take(",") {
            self.skip_spaces();
            indexes.push(self.integer().ok_or(self.unexpected(NUMBER))?);
            self.skip_spaces();
        }
        Ok(indexes)
    }

    /// The rest of a slice, after its first colon; `None` if only the bracket is missing.
    fn slice(&mut self, start: Option<i64>) -> Result<Option<Selector>, Fault> {
        self.skip_spaces();
        let end = self.integer();
        self.skip_spaces();
        let mut expected = end.is_none().then_some(NUMBER);
        let mut step = None;
        if self.take(":") {
            self.skip_spaces();
            // Neither 0 nor negative.
            let is_positive = matches!(self.peek(), Some(b'1'..=b'9'));
            step = if is_positive { self.integer() } else { None };
            expected = step.is_none().then_some(STEP);
        }
        if self.closes() {
            let step = step.map_or(1, |step| usize::try_from(step).unwrap_or(usize::MAX));
            return Ok(Some(Selector::Slice { start: start.unwrap_or(0), end, step }));
        }
        expected.map_or(Ok(None), |expected| Err(self.unexpected(expected)))
    }

    fn filter(&mut self) -> Result<Selector, Fault> {
        self.filters += 1;
        if self.filters > FILTERS_NESTED_MAX {
            return Err(Fault::TooLong);
        }
        let condition = self.condition()?;
        if !self.closes() {
            return Err(self.unexpected(self.follow));
        }
        self.filters -= 1;
        Ok(Selector::Filter(condition))
    }

    /// Tests joined by `&&`, which binds more strongly, and `||`.
    fn condition(&mut self) -> Result<Condition, Fault> {
        let (mut alternatives, mut all) = (Vec::new(), vec![self.test()?]);
        loop {
            self.skip_spaces();
            if self.take("&&") {
                all.push(self.test()?);
            } else if self.take("||") {
                alternatives.push(std::mem::replace(&mut all, vec![self.test()?]));
            } else {
                alternatives.push(all);
                return Ok(Condition(alternatives));
            }
        }
    }

    fn test(&mut self) -> Result<Test, Fault> {
        self.skip_spaces();
        if self.take("(") {
            self.groups += 1;
            if self.groups > GROUPS_NESTED_MAX {
                return Err(Fault::TooLong);
            }
            let condition = self.condition()?;
            if !self.take(")") {
                return Err(self.unexpected(self.follow));
            }
            self.groups -= 1;
            self.follow = JUNCTION;
            return Ok(Test::Group(condition));
        }
        let (left, form) = self.operand()?.ok_or(self.unexpected(TEST))?;
        self.skip_spaces();
        let Some(operator) = self.operator() else {
            self.follow = match form {
                Form::Literal => "ge, gt, le, lt, eq, ne, re, and, or",
                Form::Bare => "ge, gt, le, lt, eq, ne, re, and, or, root",
                Form::Path => "ge, gt, le, lt, eq, ne, re, and, or, '..'",
            };
            return Ok(Test::Exists(left));
        };
        self.skip_spaces();
        let (right, form) = self.operand()?.ok_or(self.unexpected(VALUE))?;
        self.follow = match form {
            Form::Literal => JUNCTION,
            Form::Bare => "and, or, root",
            Form::Path => "and, or, '..'",
        };
        Ok(match operator {
            Some(operator) => Test::Compare(left, operator, right),
            None => Test::Matches(left, Pattern::new(right)),
        })
    }

    /// An operator; the inner `None` is the one for patterns.
    fn operator(&mut self) -> Option<Option<Operator>> {
        const OPERATORS: [(&str, Option<Operator>); 7] = [
            ("==", Some(Operator::Equal)),
            ("!=", Some(Operator::NotEqual)),
            ("<=", Some(Operator::LessOrEqual)),
            (">=", Some(Operator::GreaterOrEqual)),
            ("<", Some(Operator::Less)),
            (">", Some(Operator::Greater)),
            ("=~", None),
        ];
        OPERATORS.into_iter().find(|(text, _)| self.take(text)).map(|(_, operator)| operator)
    }

    fn operand(&mut self) -> Result<Option<(Operand, Form)>, Fault> {
        let is_current = self.peek() == Some(b'@');
        if is_current || self.peek() == Some(b'$') {
            self.at += 1;
            let start = self.at;
            self.skip_spaces();
            // `@a` is the same as `@.a`.
            let first = self.name().map(|name| Selector::Names(vec![name]));
            if first.is_none() {
                self.at = start;
            }
            let selectors: Vec<Selector> = first.into_iter().chain(self.selectors()?).collect();
            let form = if selectors.is_empty() { Form::Bare } else { Form::Path };
            let operand = if is_current { Operand::Current } else { Operand::Root };
            return Ok(Some((operand(selectors), form)));
        }
        const WORDS: [(&str, Node); 3] =
            [("true", Node::Bool(true)), ("false", Node::Bool(false)), ("null", Node::Null)];
        let word = WORDS.into_iter().find(|(word, _)| self.take(word)).map(|(_, node)| node);
        let literal = word
            .or_else(|| self.string().map(|text| Node::Text(text[..].into())))
            .or_else(|| self.decimal());
        Ok(literal.map(|node| (Operand::Literal(node), Form::Literal)))
    }

    /// A name without quotes.
    fn name(&mut self) -> Option<Box<str>> {
        let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_`~+#%$^/:".contains(byte);
        let rest = &self.text[self.at..];
        let length = rest.bytes().take_while(is_part).count();
        self.at += length;
        (length > 0).then(|| rest[..length].into())
    }

    /// A string in single or double quotes. A backslash escapes only itself and the quote.
    fn string(&mut self) -> Option<Box<str>> {
        let rest = &self.text[self.at..];
        let quote = rest.chars().next().filter(|first| matches!(first, '\'' | '"'))?;
        let mut string = String::new();
        let mut characters = rest.char_indices().skip(1);
        while let Some((at, character)) = characters.next() {
            if character == quote {
                self.at += at + 1;
                return Some(string.into());
            }
            string.push(match character {
                '\\' => {
                    let (_, escaped) = characters.next()?;
                    Some(escaped).filter(|escaped| *escaped == quote || *escaped == '\\')?
                }
                character => character,
            });
        }
        None
    }

    /// An integer without leading zeros. One of more than 64 bits is as good as the largest.
    fn integer(&mut self) -> Option<i64> {
        let length = self.integer_length()?;
        let digits = &self.text[self.at..self.at + length];
        self.at += length;
        let limit = if digits.starts_with('-') { i64::MIN } else { i64::MAX };
        Some(digits.parse().unwrap_or(limit))
    }

    /// A number with an optional fraction, but without an exponent.
    fn decimal(&mut self) -> Option<Node> {
        let mut length = self.integer_length()?;
        let rest = &self.text[self.at..];
        let fraction = rest[length..].strip_prefix('.').unwrap_or_default();
        let digits = fraction.bytes().take_while(u8::is_ascii_digit).count();
        if digits > 0 {
            length += 1 + digits;
        }
        self.at += length;
        let text = &rest[..length];
        let double = || Node::Double(text.parse().expect("digits with a point are a double"));
        Some(text.parse().map_or_else(|_| double(), Node::Integer))
    }

    fn integer_length(&self) -> Option<usize> {
        let rest = &self.text[self.at..];
        let digits = rest.strip_prefix('-').unwrap_or(rest);
        let sign = rest.len() - digits.len();
        match digits.as_bytes().first()? {
            b'0' => Some(sign + 1),
            b'1'..=b'9' => Some(sign + digits.bytes().take_while(u8::is_ascii_digit).count()),
            _ => None,
        }
    }

    /// Takes the closing bracket, if it is next.
    fn closes(&mut self) -> bool {
        self.skip_spaces();
        self.take("]")
    }

    fn skip_spaces(&mut self) {
        while self.take(" ") {}
    }

    fn take(&mut self, wanted: &str) -> bool {
        let is_next = self.text[self.at..].starts_with(wanted);
        self.at += if is_next { wanted.len() } else { 0 };
        is_next
    }

    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    fn unexpected(&self, expected: &'static str) -> Fault {
        Fault::Unexpected { at: self.at, expected }
    }
}

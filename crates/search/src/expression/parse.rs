//! Reads an expression.

use super::functions::Function;
use super::{Expression, Operator};
use crate::arguments::{double, is};
use crate::error::{Error, Result, shown};
use crate::text::{unescaped, word_end};
use crate::value::Value;

/// Parentheses, calls and signs within each other.
const DEPTH_MAX: usize = 64;

const TEXT_BYTES_MAX: usize = 256 << 10;

/// The operators, those that bind loosest first. A longer spelling stands before its beginning.
const LEVELS: [&[(&str, Operator)]; 6] = [
    &[("||", Operator::Or)],
    &[("&&", Operator::And)],
    &[
        ("==", Operator::Equal),
        ("!=", Operator::NotEqual),
        ("<=", Operator::LessOrEqual),
        (">=", Operator::GreaterOrEqual),
        ("<", Operator::Less),
        (">", Operator::Greater),
    ],
    &[("+", Operator::Add), ("-", Operator::Subtract)],
    &[("*", Operator::Multiply), ("/", Operator::Divide), ("%", Operator::Remainder)],
    &[("^", Operator::Power)],
];

/// The most that an operand takes in the tree and among the properties, beside its text.
const OPERAND_BYTES: usize = 160;

/// The most memory for the tree of an expression. Each operand but the first follows a symbol.
pub(crate) fn tree_bytes(text: &[u8]) -> usize {
    let symbols = text.iter().take(TEXT_BYTES_MAX).filter(|byte| b"|&=<>+-*/%^!(,".contains(byte));
    (symbols.count() + 1) * OPERAND_BYTES
}

pub(super) fn expression(
    text: &[u8],
    parameters: &[[&[u8]; 2]],
    copies: &mut Vec<Option<Value>>,
) -> Result<Expression> {
    if text.len() > TEXT_BYTES_MAX {
        return Err("ERR the expression is longer than 256 KB: shorten it".into());
    }
    let mut parser = Parser { text, at: 0, depth: 0, parameters, copies };
    let expression = parser.level(0)?;
    if parser.rest().is_empty() { Ok(expression) } else { Err(parser.error()) }
}

struct Parser<'p> {
    text: &'p [u8],
    at: usize,
    depth: usize,
    parameters: &'p [[&'p [u8]; 2]],
    /// The values of those that were used.
    copies: &'p mut Vec<Option<Value>>,
}

impl<'p> Parser<'p> {
    /// Skips spaces.
    fn rest(&mut self) -> &'p [u8] {
        let rest = self.text[self.at..].trim_ascii_start();
        self.at = self.text.len() - rest.len();
        rest
    }

    fn takes(&mut self, symbol: &str) -> bool {
        let is_next = self.rest().starts_with(symbol.as_bytes());
        self.at += if is_next { symbol.len() } else { 0 };
        is_next
    }

    fn error(&self) -> Error {
        format!("Syntax error at offset {} near '{}'", self.at, shown(&self.text[self.at..])).into()
    }

    fn level(&mut self, level: usize) -> Result<Expression> {
        let Some(operators) = LEVELS.get(level) else { return self.operand() };
        let (first, mut rest) = (self.level(level + 1)?, Vec::new());
        while let Some((_, operator)) = operators.iter().find(|(symbol, _)| self.takes(symbol)) {
            rest.push((*operator, self.level(level + 1)?));
        }
        rest.shrink_to_fit();
        Ok(if rest.is_empty() { first } else { Expression::Chain(Box::new(first), rest) })
    }

    fn operand(&mut self) -> Result<Expression> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(format!(
                "ERR the expression is nested more than {DEPTH_MAX} deep: use fewer parentheses"
            )
            .into());
        }
        let operand = if self.takes("(") {
            let inner = self.level(0)?;
            self.takes(")").then_some(inner).ok_or_else(|| self.error())?
        } else if self.takes("!") {
            Expression::Not(Box::new(self.operand()?))
        } else if self.takes("-") {
            let zero = Expression::Literal(Value::Number(0.0));
            Expression::Chain(Box::new(zero), vec![(Operator::Subtract, self.operand()?)])
        } else if self.takes("+") {
            self.operand()?
        } else {
            self.atom()?
        };
        self.depth -= 1;
        Ok(operand)
    }

    fn atom(&mut self) -> Result<Expression> {
        let literal = match self.rest().first().copied() {
            Some(b'@') => {
                self.at += 1;
                return Ok(Expression::Property(unescaped(self.word()?).into()));
            }
            Some(b'$') => {
                self.at += 1;
                let name = self.word()?;
                let found = self.parameters.iter().position(|[known, _]| *known == name);
                let at = found.ok_or_else(|| format!("No such parameter `{}`", shown(name)))?;
                self.copies.resize(self.parameters.len(), None);
                self.copies[at].get_or_insert_with(|| Value::text(self.parameters[at][1])).clone()
            }
            Some(quote @ (b'"' | b'\'')) => Value::text(unescaped(self.quoted(quote)?)),
            Some(b'0'..=b'9' | b'.') => Value::Number(self.number()?),
            _ => match self.word()? {
                name if self.takes("(") => return self.call(name),
                name if is(name, "NULL") => Value::Null,
                name if is(name, "inf") => Value::Number(f64::INFINITY),
                name => return Err(format!("Unknown symbol '{}'", shown(name)).into()),
            },
        };
        Ok(Expression::Literal(literal))
    }

    fn word(&mut self) -> Result<&'p [u8]> {
        let word = &self.text[self.at..word_end(self.text, self.at)];
        self.at += word.len();
        if word.is_empty() { Err(self.error()) } else { Ok(word) }
    }

    fn quoted(&mut self, quote: u8) -> Result<&'p [u8]> {
        let mut end = self.at + 1;
        while *self.text.get(end).ok_or_else(|| self.error())? != quote {
            end += if self.text[end] == b'\\' { 2 } else { 1 };
        }
        Ok(&self.text[std::mem::replace(&mut self.at, end + 1) + 1..end])
    }

    fn number(&mut self) -> Result<f64> {
        let rest = self.rest();
        let is_part = |at: &usize| match rest[*at] {
            b'+' | b'-' => rest[at - 1].eq_ignore_ascii_case(&b'e'),
            byte => byte.is_ascii_digit() || b".eE".contains(&byte),
        };
        let len = (0..rest.len()).take_while(is_part).count();
        let number = double(&rest[..len]).ok_or_else(|| self.error())?;
        self.at += len;
        Ok(number)
    }

    /// What follows `name(`.
    fn call(&mut self, name: &[u8]) -> Result<Expression> {
        let mut arguments = Vec::new();
        while !self.takes(")") {
            if !arguments.is_empty() && !self.takes(",") {
                return Err(self.error());
            }
            arguments.push(self.level(0)?);
        }
        arguments.shrink_to_fit();
        Ok(Expression::Call(Function::find(name, arguments.len())?, arguments))
    }
}

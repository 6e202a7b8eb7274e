//! The grammar of queries.
//!
//! From dialect 2 on, `|` binds loosest, then the juxtaposition that means "and", then `-`, `~` and `@field:`.
//! Dialect 1 has the order of [`Binding`] instead, and takes a row of plain words as one operand.

use std::rc::Rc;

use super::lexer::{Kind, Lexer, Text};
use super::{Closeness, Node, Query, typed_field};
use crate::budget::Budget;
use crate::error::{Result, shown};
use crate::request::Options;
use crate::schema::{Definition, FieldKind};
use crate::text::unescaped;

/// Clients that build queries from objects nest parentheses once for each condition.
const DEPTH_MAX: usize = 256;

/// Conditions of one query. A list of tags is one.
const CONDITIONS_MAX: usize = 16_384;

/// How tightly a token binds in dialect 1. An operand takes the tokens that bind tighter than its operator.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Binding {
    Nothing,
    Tilde,
    Quote,
    Minus,
    Word,
    Field,
    Or,
}

/// The text fields that words are looked for in.
pub(super) type Scope = Rc<[usize]>;

/// `None` stands for stop words, which are no condition.
pub(super) type Parsed = Result<Option<Node>>;

pub(super) struct Parser<'p> {
    pub(super) lexer: Lexer<'p>,
    pub(super) definition: &'p Definition,
    pub(super) options: &'p Options<'p>,
    pub(super) budget: &'p Budget,
    pub(super) query: Query,
    depth: usize,
    conditions: usize,
}

pub(super) fn parse(
    text: &[u8],
    definition: &Definition,
    options: &Options<'_>,
    budget: &Budget,
) -> Result<Query> {
    let query =
        Query { root: Node::Nothing, terms: Vec::new(), nearest: None, distances: Vec::new() };
    let lexer = Lexer::new(text, options.is_modern());
    let mut parser = Parser { lexer, definition, options, budget, query, depth: 0, conditions: 0 };
    let is_named = |position: &usize| {
        options.fields.is_none_or(|names| names.contains(&&definition.fields[*position].name[..]))
    };
    let scope: Scope = definition.text_fields().filter(is_named).collect();
    let root = if parser.lexer.peek() == Kind::End { None } else { parser.expression(&scope)? };
    let mut token = parser.lexer.next();
    parser.query.root = root.unwrap_or(Node::Nothing);
    if token.kind == Kind::Arrow {
        if !options.is_modern() {
            return Err(format!("Syntax error at offset {} near >[", token.at).into());
        }
        parser.nearest()?;
        token = parser.lexer.next();
    }
    if token.kind == Kind::End { Ok(parser.query) } else { Err(parser.lexer.error(token.at)) }
}

impl Parser<'_> {
    fn expression(&mut self, scope: &Scope) -> Parsed {
        if self.lexer.takes(b'*') {
            return Ok(Some(Node::Everything));
        } else if !self.options.is_modern() {
            return self.tighter_than(Binding::Nothing, scope);
        }
        let mut alternatives = Vec::new();
        loop {
            let mut all = Vec::from_iter(self.operand(scope)?);
            while self.next_binding().is_some_and(|binding| binding != Binding::Or) {
                all.extend(self.operand(scope)?);
            }
            alternatives.extend(self.and(all));
            if !self.lexer.takes(b'|') {
                return Ok(or(alternatives));
            }
        }
    }

    /// Dialect 1: an operand, with all that follows and binds tighter than `outer`.
    fn tighter_than(&mut self, outer: Binding, scope: &Scope) -> Parsed {
        let (mut all, mut alternatives) = (Vec::new(), Vec::from_iter(self.operand(scope)?));
        while let Some(binding) = self.next_binding().filter(|binding| *binding > outer) {
            if binding == Binding::Or {
                self.lexer.next();
            } else {
                all.extend(or(std::mem::take(&mut alternatives)));
            }
            alternatives.extend(self.operand(scope)?);
        }
        all.extend(or(alternatives));
        Ok(self.and(all))
    }

    /// `None`: the next token neither begins an operand nor is `|`.
    fn next_binding(&self) -> Option<Binding> {
        Some(match self.lexer.peek() {
            Kind::Symbol(b'|') => Binding::Or,
            Kind::Symbol(b'~') => Binding::Tilde,
            Kind::Symbol(b'-') => Binding::Minus,
            Kind::Text(Text::Quoted(_)) => Binding::Quote,
            Kind::Field(_) => Binding::Field,
            Kind::Text(_) | Kind::Affix(..) | Kind::Wildcard(_) | Kind::Symbol(b'(' | b'%') => {
                Binding::Word
            }
            Kind::Symbol(_) | Kind::Arrow | Kind::End => return None,
        })
    }

    /// What an operator applies to.
    fn inner(&mut self, operator: Binding, scope: &Scope) -> Parsed {
        match self.options.is_modern() {
            true => self.operand(scope),
            false => self.tighter_than(operator, scope),
        }
    }

    fn operand(&mut self, scope: &Scope) -> Parsed {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(format!(
                "ERR the query is nested more than {DEPTH_MAX} deep: use fewer parentheses"
            )
            .into());
        }
        self.count_condition()?;
        let token = self.lexer.next();
        let node = match token.kind {
            Kind::Symbol(b'-') => {
                self.inner(Binding::Minus, scope)?.map(|it| Node::Not(Box::new(it)))
            }
            Kind::Symbol(b'~') => {
                self.inner(Binding::Tilde, scope)?.map(|it| Node::Optional(Box::new(it)))
            }
            Kind::Symbol(b'(') => {
                let node = self.expression(scope)?;
                self.lexer.expect(b')')?;
                node
            }
            Kind::Field(name) => self.field(&unescaped(name))?,
            _ => self.leaf(token, scope)?,
        };
        self.depth -= 1;
        self.with_attributes(node)
    }

    pub(super) fn count_condition(&mut self) -> Result<()> {
        self.conditions += 1;
        match self.conditions <= CONDITIONS_MAX {
            true => self.budget.spend(200),
            false => {
                Err(format!("ERR the query has more than {CONDITIONS_MAX} conditions: split it")
                    .into())
            }
        }
    }

    /// What follows `@name`.
    fn field(&mut self, name: &[u8]) -> Parsed {
        if let Some((operator, operand)) = self.lexer.comparison() {
            return self.comparison(name, operator, operand).map(Some);
        }
        let text_field = |name: &[u8]| {
            typed_field(self.definition, name, |it| matches!(it, FieldKind::Text { .. }))
        };
        let mut scope = Vec::from_iter(text_field(name));
        while self.lexer.takes(b'|') {
            let (Kind::Text(Text::Word(other)) | Kind::Field(other)) = self.lexer.next().kind
            else {
                return Err(self.lexer.error_here());
            };
            scope.extend(text_field(&unescaped(other)).filter(|field| !scope.contains(field)));
        }
        self.lexer.expect(b':')?;
        if self.lexer.takes(b'{') {
            self.tags(name).map(Some)
        } else if self.lexer.takes(b'[') {
            self.brackets(name).map(Some)
        } else {
            self.inner(Binding::Field, &scope.into())
        }
    }

    /// `ismissing(@name)`, after its first word.
    pub(super) fn missing(&mut self) -> Result<Node> {
        self.lexer.expect(b'(')?;
        let Kind::Field(name) = self.lexer.next().kind else { return Err(self.lexer.error_here()) };
        self.lexer.expect(b')')?;
        match self.definition.field(&unescaped(name)) {
            Some((position, field)) if field.indexes_missing => Ok(Node::Missing(position)),
            _ => Err(format!(
                "'ismissing' requires field '{}' to be defined with 'INDEXMISSING'",
                shown(name)
            )
            .into()),
        }
    }

    /// An intersection with the SLOP and INORDER of the command.
    pub(super) fn and(&self, mut all: Vec<Node>) -> Option<Node> {
        let Options { slop, is_in_order, .. } = *self.options;
        if all.len() > 1 {
            Some(Node::And(all, Closeness { slop, is_in_order }))
        } else {
            all.pop()
        }
    }
}

pub(super) fn or(mut alternatives: Vec<Node>) -> Option<Node> {
    if alternatives.len() > 1 { Some(Node::Or(alternatives)) } else { alternatives.pop() }
}

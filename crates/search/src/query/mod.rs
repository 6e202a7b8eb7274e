//! The query language, in all dialects: from a text and its parameters to a tree whose fields are resolved.
//!
//! Invariant: a parameter's value is one word, tag, number or vector. It never reaches the lexer.
//!
//! `lexer` finds tokens, `parser` has the grammar, `leaves` reads words and tags, and `brackets` what stands in `[]`
//! and after `=>`. `pattern` says which words a term stands for.

mod brackets;
mod fuzzy;
mod leaves;
mod lexer;
mod parser;
mod pattern;

use std::rc::Rc;

pub(crate) use self::brackets::{bound, vector_query};
pub(crate) use self::pattern::Pattern;
use crate::budget::Budget;
use crate::error::Result;
use crate::geo::Circle;
use crate::request::Options;
use crate::schema::{Definition, FieldKind};
use crate::vector::VectorQuery;
use crate::wire::Bytes;

/// A query for one index.
#[derive(Debug)]
pub(crate) struct Query {
    pub(crate) root: Node,
    /// What its [`Node::Term`]s look for. The order is the same on every shard.
    pub(crate) terms: Vec<Term>,
    /// The vector query that chooses among the root's matches (KNN), with the number of its distance.
    pub(crate) nearest: Option<(VectorQuery, usize)>,
    /// The name under which each vector query yields its distance, if it has one.
    pub(crate) distances: Vec<Option<Bytes>>,
}

/// Words in some text fields. They are counted as one word in scores.
#[derive(Debug)]
pub(crate) struct Term {
    pub(crate) fields: Rc<[usize]>,
    pub(crate) pattern: Pattern,
}

/// A condition. Fields are positions in the schema.
#[derive(Debug)]
pub(crate) enum Node {
    Nothing,
    Everything,
    Term(usize),
    Tags(usize, Vec<Pattern>),
    /// Both ends belong to the range.
    Range {
        field: usize,
        min: f64,
        max: f64,
    },
    Circle(usize, Circle),
    /// Within a radius of a vector, with the number of its distance.
    Near(Box<VectorQuery>, usize),
    Missing(usize),
    Keys(Vec<Bytes>),
    And(Vec<Node>, Closeness),
    Or(Vec<Node>),
    Not(Box<Node>),
    /// Only adds to the score.
    Optional(Box<Node>),
    Weighted(Box<Node>, f64),
}

/// How the words of an intersection have to stand in a text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Closeness {
    /// The most other words between them.
    pub(crate) slop: Option<u32>,
    pub(crate) is_in_order: bool,
}

impl Query {
    /// Reads a query, and adds the conditions among the options.
    pub(crate) fn parse(
        text: &[u8],
        definition: &Definition,
        options: &Options<'_>,
        budget: &Budget,
    ) -> Result<Query> {
        budget.keep(text.len() * 8)?;
        let mut query = parser::parse(text, definition, options, budget)?;
        let mut conditions = Vec::new();
        for (name, min, max) in &options.ranges {
            let field = typed_field(definition, name, |kind| matches!(kind, FieldKind::Numeric));
            conditions.push(field.map_or(Node::Nothing, |field| Node::Range {
                field,
                min: *min,
                max: *max,
            }));
        }
        for (name, circle) in &options.circles {
            let field = typed_field(definition, name, |kind| matches!(kind, FieldKind::Geo));
            conditions.push(field.map_or(Node::Nothing, |field| Node::Circle(field, *circle)));
        }
        for key in options.keys.unwrap_or_default() {
            budget.keep(2 * size_of::<Bytes>() + key.len())?;
        }
        conditions.extend(
            options.keys.map(|keys| Node::Keys(keys.iter().map(|key| Bytes::from(*key)).collect())),
        );
        if !conditions.is_empty() {
            conditions.insert(0, query.root);
            query.root = Node::And(conditions, Closeness::default());
        }
        Ok(query)
    }

    /// The number of the distance with this name.
    pub(crate) fn distance(&self, name: &[u8]) -> Option<usize> {
        self.distances.iter().position(|known| known.as_deref() == Some(name))
    }
}

impl Node {
    pub(crate) fn children(&self) -> &[Node] {
        match self {
            Node::And(children, _) | Node::Or(children) => children,
            Node::Not(child) | Node::Optional(child) | Node::Weighted(child, _) => {
                std::slice::from_ref(child)
            }
            _ => &[],
        }
    }

    /// Visits the terms that can add to a match: those that are not negated.
    pub(crate) fn each_term(&self, visit: &mut dyn FnMut(usize)) {
        match self {
            Node::Term(term) => visit(*term),
            Node::Not(_) => {}
            other => other.children().iter().for_each(|child| child.each_term(visit)),
        }
    }
}

/// A field that is indexed and has this type. A condition on any other matches nothing.
fn typed_field(
    definition: &Definition,
    name: &[u8],
    is_wanted: fn(&FieldKind) -> bool,
) -> Option<usize> {
    let found =
        definition.field(name).filter(|(_, field)| field.is_indexed && is_wanted(&field.kind));
    found.map(|(position, _)| position)
}

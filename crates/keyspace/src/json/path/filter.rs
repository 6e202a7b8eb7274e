//! The conditions of filters: `[?(@.price<10 && @.name=~'^a')]`.
//!
//! A path in a condition has a value only if it selects exactly one. Without a value, everything is false but `!=`.

use std::cmp::Ordering;

use regex_lite::{Regex, RegexBuilder};

use super::select::Search;
use super::{SHORT_BYTES_MAX, Selector};
use crate::budget::{Budget, BudgetExceeded};
use crate::json::document_budget::LimitExceeded;
use crate::json::node::{Equality, Node};
use crate::json::text::Text;

/// Memory of a compiled pattern: some hundred characters or repetitions. Each character of a text takes a time
/// proportional to it.
const PATTERN_BYTES_MAX: usize = 1 << 14;

/// What a character of a text costs a pattern, in visits. Typical, not the worst case.
const VISITS_PER_CHARACTER: usize = 8;

/// The most states of a compiled pattern, each of which may have to look at each character of a text.
const PATTERN_STATES_MAX: usize = 512;

/// The steps to compile a pattern, and more for each byte of one from a document: its syntax tree takes a hundred times
/// its length before any limit applies.
const COMPILING_STEPS: usize = 4_096;
const COMPILING_STEPS_PER_BYTE: usize = 256;

/// The steps of a test, besides visits.
const TEST_STEPS: usize = 4;

/// Holds if all tests of any alternative do.
pub(super) struct Condition(pub(super) Vec<Vec<Test>>);

/// One test.
pub(super) enum Test {
    /// The operand has a value, whatever it is.
    Exists(Operand),
    /// Compares two operands.
    Compare(Operand, Operator, Operand),
    /// The operand is a string that contains a match of the pattern.
    Matches(Operand, Pattern),
    /// A condition in parentheses.
    Group(Condition),
}

/// What can be tested.
pub(super) enum Operand {
    Literal(Node),
    /// `@.a`: starts at the value that the filter tests.
    Current(Vec<Selector>),
    /// `$.a`: starts at the root.
    Root(Vec<Selector>),
}

/// How operands are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

/// A regular expression.
pub(super) enum Pattern {
    /// Compiled once; `None` if it is invalid, so that nothing matches. With its steps for a character.
    Fixed(Option<Regex>, usize),
    /// From the document.
    Of(Operand),
}

impl Pattern {
    pub(super) fn new(operand: Operand) -> Pattern {
        match operand {
            Operand::Literal(Node::Text(pattern)) => {
                let pattern = pattern.to_str();
                Pattern::Fixed(compile(&pattern), character_steps(&pattern))
            }
            Operand::Literal(_) => Pattern::Fixed(None, 0),
            operand => Pattern::Of(operand),
        }
    }
}

fn compile(pattern: &str) -> Option<Regex> {
    RegexBuilder::new(pattern).size_limit(PATTERN_BYTES_MAX).build().ok()
}

/// The steps of a pattern for a character of a text, by an estimate of its states: one for each of its bytes, and for
/// each counted repetition of a character or a group.
fn character_steps(pattern: &str) -> usize {
    let (mut states, mut repeats_group) = (0_usize, false);
    for part in pattern.split('{') {
        let counts = part.split_once('}').map_or("", |(counts, _)| counts).split(',');
        let count = counts.filter_map(|count| count.trim().parse().ok()).max().unwrap_or(1_usize);
        let count = count.clamp(1, PATTERN_STATES_MAX);
        states = if repeats_group { states * count } else { states + count };
        states = (states + part.len()).min(PATTERN_STATES_MAX);
        // With the flag `x`, spaces and comments may stand between a group and its count.
        repeats_group = part.ends_with(|last: char| ")}*+?".contains(last) || last.is_whitespace());
    }
    4 + states / 2
}

/// Spends what reading a path takes for its filters, which are far larger than their text.
pub(super) fn spend_on_reading(path: &str, budget: &Budget) -> Result<(), BudgetExceeded> {
    const BYTES_PER_BYTE: usize = 128;
    if !path.contains('?') {
        return Ok(());
    }
    let patterns = path.matches("=~").count();
    // A match keeps a place for each group in each state.
    let groups = if patterns > 0 { path.matches('(').count() } else { 0 };
    budget.spend_work(((patterns + groups) * COMPILING_STEPS) as u64)?;
    if path.len() <= SHORT_BYTES_MAX {
        return Ok(());
    }
    let bytes = BYTES_PER_BYTE * path.len() + (2 * patterns + groups) * PATTERN_BYTES_MAX;
    budget.spend_bytes(bytes)?;
    budget.spend_temporary(bytes)
}

impl<'d> Search<'d, '_> {
    /// Whether a condition holds for a value.
    pub(super) fn holds(
        &mut self,
        condition: &Condition,
        current: &'d Node,
    ) -> Result<bool, LimitExceeded> {
        'alternatives: for all in &condition.0 {
            for test in all {
                if !self.passes(test, current)? {
                    continue 'alternatives;
                }
            }
            return Ok(true);
        }
        Ok(false)
    }

    fn passes(&mut self, test: &Test, current: &'d Node) -> Result<bool, LimitExceeded> {
        self.effort.spend_work(TEST_STEPS)?;
        match test {
            Test::Exists(operand) => Ok(self.value(operand, current)?.is_some()),
            Test::Group(condition) => self.holds(condition, current),
            Test::Compare(left, operator, right) => {
                let (left, right) = (self.value(left, current)?, self.value(right, current)?);
                let Some((left, right)) = left.zip(right) else {
                    return Ok(*operator == Operator::NotEqual);
                };
                self.compare(left, *operator, right)
            }
            Test::Matches(operand, pattern) => {
                let Some(Node::Text(text)) = self.value(operand, current)? else {
                    return Ok(false);
                };
                self.effort.spend(text.len().saturating_mul(VISITS_PER_CHARACTER), 0)?;
                match pattern {
                    Pattern::Fixed(regex, steps) => self.is_match(regex.as_ref(), *steps, text),
                    Pattern::Of(operand) => {
                        let Some(Node::Text(pattern)) = self.value(operand, current)? else {
                            return Ok(false);
                        };
                        // Compiling takes longer than a short match.
                        self.effort.spend(PATTERN_BYTES_MAX, COMPILING_STEPS)?;
                        self.effort.spend_work(COMPILING_STEPS_PER_BYTE * pattern.len())?;
                        let pattern = pattern.to_str();
                        self.is_match(compile(&pattern).as_ref(), character_steps(&pattern), text)
                    }
                }
            }
        }
    }

    fn is_match(
        &self,
        regex: Option<&Regex>,
        character_steps: usize,
        text: &Text,
    ) -> Result<bool, LimitExceeded> {
        let Some(regex) = regex else { return Ok(false) };
        self.effort.spend_work((text.len() + 1) * character_steps)?;
        Ok(regex.is_match(&text.to_str()))
    }

    fn compare(
        &mut self,
        left: &Node,
        operator: Operator,
        right: &Node,
    ) -> Result<bool, LimitExceeded> {
        if matches!(operator, Operator::Equal | Operator::NotEqual) {
            let are_equal = left.equals(right, Equality::Numeric, self.effort)?;
            return Ok(are_equal == (operator == Operator::Equal));
        }
        if let (Node::Text(left), Node::Text(right)) = (left, right) {
            self.effort.compare(left.len().min(right.len()))?;
        }
        let ordering = order(left, right);
        Ok(ordering.is_some_and(|ordering| match operator {
            Operator::Less => ordering == Ordering::Less,
            Operator::LessOrEqual => ordering != Ordering::Greater,
            Operator::Greater => ordering == Ordering::Greater,
            _ => ordering != Ordering::Less,
        }))
    }

    /// The only value of an operand.
    fn value<'o>(
        &mut self,
        operand: &'o Operand,
        current: &'d Node,
    ) -> Result<Option<&'o Node>, LimitExceeded>
    where
        'd: 'o,
    {
        let (start, selectors) = match operand {
            Operand::Literal(node) => return Ok(Some(node)),
            Operand::Current(selectors) => (current, selectors),
            Operand::Root(selectors) => (self.root, selectors),
        };
        let (mut last, mut count) = (None, 0);
        self.walk(start, selectors, &mut |node, _| {
            (last, count) = (Some(node), count + 1);
            Ok(())
        })?;
        Ok(last.filter(|_| count == 1))
    }
}

/// The order of two scalars of the same type.
fn order(left: &Node, right: &Node) -> Option<Ordering> {
    match (left, right) {
        (Node::Null, Node::Null) => Some(Ordering::Equal),
        (Node::Bool(left), Node::Bool(right)) => Some(left.cmp(right)),
        (Node::Integer(left), Node::Integer(right)) => Some(left.cmp(right)),
        (Node::Text(left), Node::Text(right)) => Some(left.compare(right)),
        _ => left.as_double()?.partial_cmp(&right.as_double()?),
    }
}

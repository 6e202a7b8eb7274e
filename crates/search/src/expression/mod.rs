//! The expressions of APPLY and FILTER.
//!
//! A property that a row lacks is null. Arithmetic with null gives null, and null is neither less nor greater than
//! anything. The FILTER of a definition is an expression too, so these rules are a format (see `document`).

mod functions;
mod parse;

use std::cmp::Ordering;

use self::functions::Function;
pub(crate) use self::parse::tree_bytes;
use crate::budget::Budget;
use crate::error::Result;
use crate::value::{Row, Value};
use crate::wire::Bytes;

/// The steps of one operation.
const OPERATION_STEPS: u64 = 20;

/// A function has its arguments, a result of about their size that grows, and the copy of that in its value.
const CALL_COPIES: usize = 4;

/// See the module's documentation.
#[derive(Debug)]
pub(crate) enum Expression {
    Literal(Value),
    Property(Bytes),
    Not(Box<Expression>),
    /// Operators that bind equally, from left to right. A long chain is not a deep tree.
    Chain(Box<Expression>, Vec<(Operator, Expression)>),
    Call(&'static Function, Vec<Expression>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operator {
    Or,
    And,
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
    Power,
}

impl Expression {
    pub(crate) fn parse(text: &[u8]) -> Result<Expression> {
        parse::expression(text, &[], &mut Vec::new())
    }

    /// The same where `$name` stands for a parameter. All uses of one share its copy in `copies`.
    pub(crate) fn parse_with(
        text: &[u8],
        parameters: &[[&[u8]; 2]],
        copies: &mut Vec<Option<Value>>,
    ) -> Result<Expression> {
        parse::expression(text, parameters, copies)
    }

    /// The properties that it reads.
    pub(crate) fn properties(&self) -> Vec<&Bytes> {
        match self {
            Expression::Literal(_) => Vec::new(),
            Expression::Property(name) => vec![name],
            Expression::Not(inner) => inner.properties(),
            Expression::Chain(first, rest) => {
                let operands =
                    [&**first].into_iter().chain(rest.iter().map(|(_, operand)| operand));
                operands.flat_map(Expression::properties).collect()
            }
            Expression::Call(_, arguments) => {
                arguments.iter().flat_map(Expression::properties).collect()
            }
        }
    }

    pub(crate) fn evaluate(&self, row: &Row, budget: &Budget) -> Result<Value> {
        budget.spend(OPERATION_STEPS + row.cells.len() as u64)?;
        let value = match self {
            Expression::Literal(value) => value.clone(),
            Expression::Property(name) => row.value(name).clone(),
            Expression::Not(inner) => Value::of_bool(!inner.evaluate(row, budget)?.is_true()),
            Expression::Chain(first, rest) => {
                let mut value = first.evaluate(row, budget)?;
                for (operator, operand) in rest {
                    value = match (operator, value.is_true()) {
                        (Operator::Or, true) | (Operator::And, false) => {
                            Value::of_bool(value.is_true())
                        }
                        _ => {
                            let operand =
                                budget.holding(value.bytes(), || operand.evaluate(row, budget))?;
                            operator.apply(&value, &operand)?
                        }
                    };
                }
                value
            }
            Expression::Call(function, arguments) if function.name == "case" => {
                let chosen = if arguments[0].evaluate(row, budget)?.is_true() { 1 } else { 2 };
                arguments[chosen].evaluate(row, budget)?
            }
            Expression::Call(function, arguments) => {
                let (mut values, mut bytes) = (Vec::with_capacity(arguments.len()), 0);
                for argument in arguments {
                    let value = budget.holding(bytes, || argument.evaluate(row, budget))?;
                    bytes += value.bytes();
                    function.check_size(bytes)?;
                    values.push(value);
                }
                budget.holding(CALL_COPIES * bytes, || function.call(&values, budget))?
            }
        };
        budget.spend(value.bytes() as u64 / 4)?;
        Ok(value)
    }
}

impl Operator {
    fn apply(self, left: &Value, right: &Value) -> Result<Value> {
        let is = |wanted: fn(Ordering) -> bool| {
            Ok(Value::of_bool(compare(left, right).is_some_and(wanted)))
        };
        let arithmetic: fn(f64, f64) -> f64 = match self {
            Operator::Or | Operator::And => return Ok(Value::of_bool(right.is_true())),
            Operator::Equal => return is(Ordering::is_eq),
            Operator::NotEqual => {
                return Ok(Value::of_bool(compare(left, right) != Some(Ordering::Equal)));
            }
            Operator::Less => return is(Ordering::is_lt),
            Operator::LessOrEqual => return is(Ordering::is_le),
            Operator::Greater => return is(Ordering::is_gt),
            Operator::GreaterOrEqual => return is(Ordering::is_ge),
            _ if left.is_null() || right.is_null() => return Ok(Value::Null),
            Operator::Add => |left, right| left + right,
            Operator::Subtract => |left, right| left - right,
            Operator::Multiply => |left, right| left * right,
            Operator::Divide => |left, right| if right == 0.0 { f64::NAN } else { left / right },
            Operator::Remainder => libm::fmod,
            Operator::Power => libm::pow,
        };
        let numbers = left.as_number().zip(right.as_number());
        let (left, right) = numbers.ok_or("Could not convert value to a number")?;
        Ok(Value::Number(arithmetic(left, right)))
    }
}

/// A text is compared with a number as the number that it spells. `None`: they have no order.
fn compare(left: &Value, right: &Value) -> Option<Ordering> {
    match (left, right) {
        (Value::Number(_), _) | (_, Value::Number(_)) => {
            left.as_number()?.partial_cmp(&right.as_number()?)
        }
        _ => (left.is_null() == right.is_null()).then(|| left.cmp(right)),
    }
}

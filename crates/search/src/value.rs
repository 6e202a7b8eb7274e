//! The values of results and expressions, and rows of them.

use std::borrow::Cow;
use std::cmp::Ordering;

use resp::Reply;

use crate::arguments::double;
use crate::record::Datum;
use crate::wire::{Bytes, Wire, wire_struct};

/// Lists nest only through `TOLIST` and `split`, and a pipeline has few steps.
const DEPTH_MAX: usize = 128;

/// What a value or a name takes beside its text.
const OVERHEAD_BYTES: usize = 40;

/// A value. Its order is total: null, numbers, texts, lists.
#[derive(Clone, Debug, Default)]
pub(crate) enum Value {
    #[default]
    Null,
    Number(f64),
    Text(Bytes),
    List(Vec<Value>),
}

impl Value {
    pub(crate) fn text(bytes: impl AsRef<[u8]>) -> Value {
        Value::Text(bytes.as_ref().into())
    }

    pub(crate) fn of_bool(is_true: bool) -> Value {
        Value::Number(u8::from(is_true).into())
    }

    /// `None` for an array or an object.
    pub(crate) fn of_datum(datum: &Datum<'_>) -> Option<Value> {
        Some(match datum {
            Datum::Null => Value::Null,
            Datum::Bool(is_true) => Value::of_bool(*is_true),
            Datum::Integer(_) | Datum::Double(_) => Value::Number(datum.as_number()?),
            Datum::Text(text) => Value::text(text),
            Datum::Array(_) | Datum::Nested => return None,
        })
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self, Value::Null)
    }

    pub(crate) fn is_true(&self) -> bool {
        match self {
            Value::Null => false,
            Value::Number(number) => *number != 0.0,
            Value::Text(text) => !text.is_empty(),
            Value::List(items) => !items.is_empty(),
        }
    }

    /// A number, or a text that is one.
    pub(crate) fn as_number(&self) -> Option<f64> {
        match self {
            Value::Number(number) => Some(*number),
            Value::Text(text) => double(text),
            Value::Null | Value::List(_) => None,
        }
    }

    /// A text, or a number as one.
    pub(crate) fn as_text(&self) -> Option<Cow<'_, [u8]>> {
        match self {
            Value::Number(number) => Some(number_text(*number).into_bytes().into()),
            Value::Text(text) => Some(text[..].into()),
            Value::Null | Value::List(_) => None,
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        OVERHEAD_BYTES
            + match self {
                Value::Text(text) => text.len(),
                Value::List(items) => items.iter().map(Value::bytes).sum(),
                Value::Null | Value::Number(_) => 0,
            }
    }

    /// The order of SORTBY, in which what is absent comes last in both directions.
    pub(crate) fn sorts(&self, other: &Value, is_descending: bool) -> Ordering {
        let by_value = || if is_descending { other.cmp(self) } else { self.cmp(other) };
        self.is_null().cmp(&other.is_null()).then_with(by_value)
    }

    pub(crate) fn reply(&self) -> Reply<'static> {
        match self {
            Value::List(items) => Reply::Array(items.iter().map(Value::reply).collect()),
            other => {
                other.as_text().map_or(Reply::Null, |text| Reply::Bulk(text.into_owned().into()))
            }
        }
    }

    fn tag(&self) -> u8 {
        match self {
            Value::Null => 0,
            Value::Number(_) => 1,
            Value::Text(_) => 2,
            Value::List(_) => 3,
        }
    }

    fn take_within(bytes: &mut &[u8], depth: usize) -> Option<Value> {
        Some(match bytes.split_off_first()? {
            0 => Value::Null,
            1 => Value::Number(f64::take(bytes)?),
            2 => Value::Text(Bytes::take(bytes)?),
            3 => {
                let (depth, len) = (depth.checked_sub(1)?, u64::take(bytes)?);
                Value::List(
                    (0..len).map(|_| Value::take_within(bytes, depth)).collect::<Option<_>>()?,
                )
            }
            _ => return None,
        })
    }
}

impl Ord for Value {
    fn cmp(&self, other: &Value) -> Ordering {
        match (self, other) {
            // Processors differ in the sign of a NaN.
            (Value::Number(one), Value::Number(other)) => {
                one.partial_cmp(other).unwrap_or_else(|| one.is_nan().cmp(&other.is_nan()))
            }
            (Value::Text(one), Value::Text(other)) => one.cmp(other),
            (Value::List(one), Value::List(other)) => one.cmp(other),
            _ => self.tag().cmp(&other.tag()),
        }
    }
}

impl PartialOrd for Value {
    fn partial_cmp(&self, other: &Value) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Value) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Value {}

impl Wire for Value {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(self.tag());
        match self {
            Value::Null => {}
            Value::Number(number) => number.put(out),
            Value::Text(text) => text.put(out),
            Value::List(items) => items.put(out),
        }
    }

    fn take(bytes: &mut &[u8]) -> Option<Value> {
        Value::take_within(bytes, DEPTH_MAX)
    }

    fn weigh(bytes: &mut &[u8]) -> Option<usize> {
        // The items of a list follow its length, however deep it is nested.
        let (mut left, mut weight) = (1_u64, 0);
        while left > 0 {
            left -= 1;
            weight += match bytes.split_off_first()? {
                0 => 0,
                1 => f64::weigh(bytes)?,
                2 => Bytes::weigh(bytes)?,
                3 => {
                    left = left.checked_add(u64::take(bytes)?)?;
                    0
                }
                _ => return None,
            } + if left > 0 { size_of::<Value>() } else { 0 };
        }
        Some(weight)
    }
}

/// A number as Redis' query engine prints it: an integer in full, another one as C's `%.12g`.
pub(crate) fn number_text(number: f64) -> String {
    const DIGITS: i32 = 12;
    if !number.is_finite() {
        return number.to_string().to_lowercase();
    }
    if number.fract() == 0.0 && number.abs() < i64::MAX as f64 {
        return (number as i64).to_string();
    }
    let scientific = format!("{number:.*e}", DIGITS as usize - 1);
    let (mantissa, exponent) = scientific.split_once('e').expect("that format has an exponent");
    let exponent: i32 = exponent.parse().expect("it was just printed");
    let trimmed = |text: &str| match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.').to_owned(),
        false => text.to_owned(),
    };
    match (-4..DIGITS).contains(&exponent) {
        true => trimmed(&format!("{number:.*}", (DIGITS - 1 - exponent) as usize)),
        false => format!("{}e{exponent:+03}", trimmed(mantissa)),
    }
}

/// Named values in the order of the reply.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Row {
    pub(crate) cells: Vec<(Bytes, Value)>,
}

wire_struct!(Row { cells });

impl Row {
    pub(crate) fn get(&self, name: &[u8]) -> Option<&Value> {
        self.cells.iter().find(|(known, _)| **known == *name).map(|(_, value)| value)
    }

    /// The value, or null.
    pub(crate) fn value(&self, name: &[u8]) -> &Value {
        self.get(name).unwrap_or(&Value::Null)
    }

    pub(crate) fn set(&mut self, name: &Bytes, value: Value) {
        match self.cells.iter_mut().find(|(known, _)| known == name) {
            Some(cell) => cell.1 = value,
            None => self.cells.push((name.clone(), value)),
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        OVERHEAD_BYTES
            + self.cells.iter().map(|(name, value)| name.len() + value.bytes()).sum::<usize>()
    }

    /// A map, which RESP2 flattens.
    pub(crate) fn reply(&self) -> Reply<'static> {
        let cell =
            |(name, value): &(Bytes, Value)| (Reply::Bulk(name.to_vec().into()), value.reply());
        Reply::Map(self.cells.iter().map(cell).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_twelve_digits_unless_they_are_integers() {
        for (number, text) in [
            (1_700_000_000_123.0, "1700000000123"),
            (1_766_900_000_123.456, "1.76690000012e+12"),
            (1.5 / 7.0, "0.214285714286"),
            (-2.5, "-2.5"),
            (5.960_464_477_539_063e-8, "5.96046447754e-08"),
            (0.999_999_999_999_9, "1"),
            (1e30, "1e+30"),
            (f64::NEG_INFINITY, "-inf"),
            (f64::NAN, "nan"),
        ] {
            assert_eq!(number_text(number), text);
        }
    }
}

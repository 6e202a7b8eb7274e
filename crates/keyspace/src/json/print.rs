//! Writes values as JSON text, laid out as JSON.GET asks for it.

use std::io::Write;

use super::document_budget::{DocumentBudget, LimitExceeded};
use super::node::Node;
use crate::string::STRING_BYTES_MAX;

/// Room for a double in the form `-1.2345678901234567e-308`.
const DOUBLE_BYTES_MAX: usize = 32;

/// The steps to find the digits of a double.
const DOUBLE_STEPS: usize = 24;

/// What JSON.GET puts between the parts of the text; by default nothing.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Layout<'a> {
    /// Before each line, once per level.
    pub(super) indent: &'a [u8],
    /// Between the lines.
    pub(super) newline: &'a [u8],
    /// Between a field's name and its value.
    pub(super) space: &'a [u8],
}

/// Writes values one after another.
#[derive(Default)]
pub(super) struct Printer<'a> {
    layout: Layout<'a>,
    depth: usize,
    out: Vec<u8>,
    is_unlimited: bool,
    /// `None`: the text is not charged, since it has each value only once and no layout.
    effort: Option<&'a DocumentBudget<'a>>,
    /// How much of the text has been charged.
    spent_bytes: usize,
}

/// A value as text without spaces.
pub(super) fn text(node: &Node) -> Result<Vec<u8>, LimitExceeded> {
    let mut printer = Printer::default();
    printer.value(node)?;
    Ok(printer.finish())
}

/// The same for a payload, which may be longer than a reply.
pub(super) fn unlimited_text(node: &Node) -> Vec<u8> {
    let mut printer = Printer { is_unlimited: true, ..Printer::default() };
    printer.value(node).expect("there is no limit");
    printer.finish()
}

impl<'a> Printer<'a> {
    pub(super) fn new(layout: Layout<'a>, effort: &'a DocumentBudget<'a>) -> Printer<'a> {
        Printer { layout, effort: Some(effort), ..Printer::default() }
    }

    /// The text.
    pub(super) fn finish(self) -> Vec<u8> {
        self.out
    }

    /// Writes a value. Fails if the text is longer than a reply can be.
    pub(super) fn value(&mut self, node: &Node) -> Result<(), LimitExceeded> {
        if self.out.len() as u64 > STRING_BYTES_MAX && !self.is_unlimited {
            return Err(LimitExceeded::Values);
        }
        match node {
            Node::Null => self.out.extend_from_slice(b"null"),
            Node::Bool(true) => self.out.extend_from_slice(b"true"),
            Node::Bool(false) => self.out.extend_from_slice(b"false"),
            Node::Integer(number) => {
                self.out.extend_from_slice(itoa::Buffer::new().format(*number).as_bytes());
            }
            Node::Unsigned(number) => {
                self.out.extend_from_slice(itoa::Buffer::new().format(*number).as_bytes());
            }
            Node::Double(number) => {
                self.effort.map_or(Ok(()), |effort| effort.spend_work(DOUBLE_STEPS))?;
                put_double(*number, &mut self.out);
            }
            Node::Text(text) => {
                self.out.push(b'"');
                text.each_run(|run| put_escaped(run, &mut self.out));
                self.out.push(b'"');
            }
            Node::Array(items) => return self.array(items.iter()),
            Node::Object(fields) => {
                return self.parts([b'{', b'}'], fields.iter(), |printer, field| {
                    printer.name(&field.name)?;
                    printer.value(&field.value)
                });
            }
        }
        self.spend(0)
    }

    /// Writes an array of these values.
    pub(super) fn array<'n>(
        &mut self,
        items: impl IntoIterator<Item = &'n Node>,
    ) -> Result<(), LimitExceeded> {
        self.parts([b'[', b']'], items.into_iter(), Printer::value)
    }

    /// Writes an object; `value` writes the value of each field.
    pub(super) fn object<'n, T>(
        &mut self,
        fields: impl Iterator<Item = (&'n str, T)>,
        mut value: impl FnMut(&mut Printer<'a>, T) -> Result<(), LimitExceeded>,
    ) -> Result<(), LimitExceeded> {
        self.parts([b'{', b'}'], fields, |printer, (name, part)| {
            printer.name(name.as_bytes())?;
            value(printer, part)
        })
    }

    fn parts<T>(
        &mut self,
        [opening, closing]: [u8; 2],
        parts: impl Iterator<Item = T>,
        mut put: impl FnMut(&mut Printer<'a>, T) -> Result<(), LimitExceeded>,
    ) -> Result<(), LimitExceeded> {
        self.out.push(opening);
        self.depth += 1;
        let mut is_empty = true;
        for part in parts {
            if !is_empty {
                self.out.push(b',');
            }
            is_empty = false;
            self.begin_line()?;
            put(self, part)?;
        }
        self.depth -= 1;
        if !is_empty {
            self.begin_line()?;
        }
        self.out.push(closing);
        self.spend(0)
    }

    fn name(&mut self, name: &[u8]) -> Result<(), LimitExceeded> {
        self.out.push(b'"');
        put_escaped(name, &mut self.out);
        self.out.extend_from_slice(b"\":");
        if !self.layout.space.is_empty() {
            self.spend(self.layout.space.len())?;
            self.out.extend_from_slice(self.layout.space);
        }
        Ok(())
    }

    fn begin_line(&mut self) -> Result<(), LimitExceeded> {
        let Layout { indent, newline, .. } = self.layout;
        if indent.is_empty() && newline.is_empty() {
            return Ok(());
        }
        self.spend(newline.len() + self.depth * indent.len())?;
        self.out.extend_from_slice(newline);
        if !indent.is_empty() {
            (0..self.depth).for_each(|_| self.out.extend_from_slice(indent));
        }
        Ok(())
    }

    /// Spends the text so far, and the bytes that are written next.
    fn spend(&mut self, next_bytes: usize) -> Result<(), LimitExceeded> {
        let Some(effort) = self.effort else { return Ok(()) };
        let bytes = self.out.len() + next_bytes;
        effort.spend_bytes(bytes - std::mem::replace(&mut self.spent_bytes, bytes))
    }
}

/// Appends a part of a string. Only what JSON requires is escaped.
fn put_escaped(mut rest: &[u8], out: &mut Vec<u8>) {
    let is_special = |byte: &u8| matches!(byte, 0..=0x1F | b'"' | b'\\');
    while let Some(at) = rest.iter().position(is_special) {
        out.extend_from_slice(&rest[..at]);
        let short = match rest[at] {
            b'\n' => b'n',
            b'\r' => b'r',
            b'\t' => b't',
            0x08 => b'b',
            0x0C => b'f',
            byte @ 0..=0x1F => {
                write!(out, "\\u{byte:04x}").expect("a Vec takes all bytes");
                rest = &rest[at + 1..];
                continue;
            }
            byte => byte,
        };
        out.extend_from_slice(&[b'\\', short]);
        rest = &rest[at + 1..];
    }
    out.extend_from_slice(rest);
}

/// Appends a double: the shortest digits that read back, always with a point or an exponent.
fn put_double(number: f64, out: &mut Vec<u8>) {
    let mut buffer = [0; DOUBLE_BYTES_MAX];
    let mut unused = &mut buffer[..];
    write!(unused, "{number:e}").expect("the buffer is long enough");
    let length = DOUBLE_BYTES_MAX - unused.len();
    let text = str::from_utf8(&buffer[..length]).expect("digits are ASCII");
    let (mantissa, exponent) = text.split_once('e').expect("the format has an exponent");
    let exponent: i32 = exponent.parse().expect("the exponent of a double");
    let (sign, mantissa) = match mantissa.strip_prefix('-') {
        Some(mantissa) => ("-", mantissa),
        None => ("", mantissa),
    };
    out.extend_from_slice(sign.as_bytes());
    let digits = || mantissa.bytes().filter(|byte| *byte != b'.');
    let count = digits().count();
    // The position of the point, counted from the first digit.
    match exponent + 1 {
        point @ 1..=16 => {
            let point = point as usize;
            out.extend(digits().chain(std::iter::repeat(b'0')).take(point));
            out.push(b'.');
            out.extend(digits().skip(point));
            if count <= point {
                out.push(b'0');
            }
        }
        point @ -4..=0 => {
            out.extend_from_slice(b"0.");
            out.extend(std::iter::repeat_n(b'0', point.unsigned_abs() as usize));
            out.extend(digits());
        }
        _ => out.extend_from_slice(&text.as_bytes()[sign.len()..]),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::parse;
    use super::*;

    fn printed(text: &str) -> String {
        let node = parse::value(text.as_bytes()).unwrap();
        String::from_utf8(super::text(&node).unwrap()).unwrap()
    }

    /// The answers of RedisJSON 2.8 to JSON.GET.
    #[test]
    fn numbers_are_written_as_in_redis() {
        for (text, expected) in [
            ("-0", "-0.0"),
            ("1e2", "100.0"),
            ("1.50", "1.5"),
            ("1e21", "1e21"),
            ("1e16", "1e16"),
            ("1e15", "1000000000000000.0"),
            ("1.5e15", "1500000000000000.0"),
            ("1e-5", "0.00001"),
            ("1e-6", "1e-6"),
            ("0.00012345", "0.00012345"),
            ("5e-324", "5e-324"),
            ("1.7976931348623157e308", "1.7976931348623157e308"),
            ("18446744073709551615", "18446744073709551615"),
            ("18446744073709551616", "1.8446744073709552e19"),
            ("-9223372036854775809", "-9.223372036854776e18"),
            ("1234567890123456.7", "1234567890123456.8"),
        ] {
            assert_eq!(printed(text), expected, "{text}");
        }
    }

    #[test]
    fn only_necessary_characters_are_escaped() {
        let text = "\"a\\u0001\\u001f\\b\\f\\n\\r\\t\\\"\\\\\\/\x7f\\u00e9\\u2028\"";
        let expected = "\"a\\u0001\\u001f\\b\\f\\n\\r\\t\\\"\\\\/\x7f\u{e9}\u{2028}\"";
        assert_eq!(printed(text), expected);
    }

    proptest! {
        #[test]
        fn doubles_read_back(bits: u64) {
            let number = f64::from_bits(bits);
            prop_assume!(number.is_finite());
            let text = super::text(&Node::Double(number)).unwrap();
            let Node::Double(read) = parse::value(&text).unwrap() else { panic!("{text:?}") };
            prop_assert_eq!(read.to_bits(), bits);
        }

        #[test]
        fn strings_read_back(string: String) {
            let text = super::text(&Node::Text(string.as_str().into())).unwrap();
            let Node::Text(read) = parse::value(&text).unwrap() else { panic!("{text:?}") };
            prop_assert_eq!(read.to_str(), string);
        }
    }
}

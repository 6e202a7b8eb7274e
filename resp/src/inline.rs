//! Splits inline commands, the format for typing into telnet, into arguments.
//!
//! Arguments are separated by whitespace. Within double quotes `\xHH`, `\n`, `\r`, `\t`, `\b` and
//! `\a` have their meaning from C, and a backslash escapes any other byte. Within single quotes
//! only `\'` is an escape. A quote may open inside an argument, but must close at its end.

use std::ops::Range;

/// An unclosed quote, or one that is not followed by whitespace.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Unbalanced;

/// Appends the unescaped bytes of each argument to `bytes`, and its range there to `args`.
pub(crate) fn split(
    line: &[u8],
    bytes: &mut Vec<u8>,
    args: &mut Vec<Range<usize>>,
) -> Result<(), Unbalanced> {
    let mut rest = line;
    loop {
        let blanks = rest.iter().take_while(|&&byte| is_space(byte)).count();
        rest = &rest[blanks..];
        if rest.is_empty() {
            return Ok(());
        }
        let start = bytes.len();
        rest = read_argument(rest, bytes)?;
        args.push(start..bytes.len());
    }
}

/// Splits a line into separate arguments; `None`: a quote is unbalanced. For other texts with the
/// same syntax, such as a script's first line. It holds one at a time, since there may be millions.
pub fn split_words(line: &[u8]) -> Option<impl Iterator<Item = Vec<u8>>> {
    let mut rest = line;
    let words = std::iter::from_fn(move || {
        let (start, mut word) = (rest.iter().position(|byte| !is_space(*byte))?, Vec::new());
        let after = read_argument(&rest[start..], &mut word);
        rest = after.as_ref().map_or(&[], |after| after);
        Some(after.map(|_| word))
    });
    words.clone().all(|word| word.is_ok()).then(|| words.flatten())
}

/// Reads one argument and returns the rest of the line.
fn read_argument<'l>(mut rest: &'l [u8], bytes: &mut Vec<u8>) -> Result<&'l [u8], Unbalanced> {
    loop {
        match rest {
            [] => return Ok(rest),
            // As in Redis, a vertical tab or form feed separates arguments but does not end one: it
            // is an ordinary byte within an argument.
            [b' ' | b'\n' | b'\r' | b'\t', ..] => return Ok(rest),
            [b'"', quoted @ ..] => return double_quoted(quoted, bytes),
            [b'\'', quoted @ ..] => return single_quoted(quoted, bytes),
            [byte, after @ ..] => {
                bytes.push(*byte);
                rest = after;
            }
        }
    }
}

fn double_quoted<'l>(mut rest: &'l [u8], bytes: &mut Vec<u8>) -> Result<&'l [u8], Unbalanced> {
    loop {
        let (byte, after) = match rest {
            [] => return Err(Unbalanced),
            [b'"', after @ ..] => return after_closing_quote(after),
            [b'\\', b'x', high, low, after @ ..] if is_hex(*high) && is_hex(*low) => {
                (hex_value(*high) * 16 + hex_value(*low), after)
            }
            [b'\\', escaped, after @ ..] => (unescape(*escaped), after),
            [byte, after @ ..] => (*byte, after),
        };
        bytes.push(byte);
        rest = after;
    }
}

fn single_quoted<'l>(mut rest: &'l [u8], bytes: &mut Vec<u8>) -> Result<&'l [u8], Unbalanced> {
    loop {
        let (byte, after) = match rest {
            [] => return Err(Unbalanced),
            [b'\'', after @ ..] => return after_closing_quote(after),
            [b'\\', b'\'', after @ ..] => (b'\'', after),
            [byte, after @ ..] => (*byte, after),
        };
        bytes.push(byte);
        rest = after;
    }
}

/// A closing quote ends the argument, so whitespace or the end of the line must follow.
fn after_closing_quote(after: &[u8]) -> Result<&[u8], Unbalanced> {
    match after.first() {
        Some(&byte) if !is_space(byte) => Err(Unbalanced),
        _ => Ok(after),
    }
}

fn unescape(byte: u8) -> u8 {
    match byte {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'b' => 0x08,
        b'a' => 0x07,
        other => other,
    }
}

/// C's `isspace` in the "C" locale; Rust's `is_ascii_whitespace` lacks vertical tab.
fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | 0x0b | 0x0c | b'\r')
}

fn is_hex(byte: u8) -> bool {
    byte.is_ascii_hexdigit()
}

fn hex_value(digit: u8) -> u8 {
    match digit {
        b'0'..=b'9' => digit - b'0',
        b'a'..=b'f' => digit - b'a' + 10,
        _ => digit - b'A' + 10,
    }
}

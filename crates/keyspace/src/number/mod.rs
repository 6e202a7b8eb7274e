//! Parses and formats numbers in values and arguments, as Redis does.
//!
//! Integers are strict: there is one way to write each number, so that a string that parses can be
//! stored as an integer and printed back unchanged. Floats (INCRBYFLOAT) are [`Extended`]. Scores
//! are doubles, and the bounds of their ranges are parsed less strictly.

mod double;
mod extended;
mod logarithm;
mod natural;

pub(crate) use double::{parse_bound, parse_double, parse_weight};
pub(crate) use extended::Extended;
pub(crate) use logarithm::ln;

/// Digits of the longest 64-bit integer, with its sign.
const INTEGER_BYTES_MAX: usize = 20;

/// `text` as a 64-bit integer, if it is written the one way `itoa` would write it: no leading
/// zeros, no `+`, no `-0`, no spaces.
pub(crate) fn parse_i64(text: &[u8]) -> Option<i64> {
    if text.is_empty() || text.len() > INTEGER_BYTES_MAX {
        return None;
    }
    let (negative, digits) = match text {
        [b'-', digits @ ..] => (true, digits),
        digits => (false, digits),
    };
    match digits {
        [b'0'] if !negative => return Some(0),
        [b'1'..=b'9', ..] => {}
        _ => return None,
    }
    let mut magnitude: u64 = 0;
    for &digit in digits {
        if !digit.is_ascii_digit() {
            return None;
        }
        magnitude = magnitude.checked_mul(10)?.checked_add(u64::from(digit - b'0'))?;
    }
    if negative { 0i64.checked_sub_unsigned(magnitude) } else { i64::try_from(magnitude).ok() }
}

/// `text` as a cursor of SCAN. What is written as a 64-bit integer must not be negative. Everything
/// else is parsed like C's `strtoull`: leading spaces, a sign and leading zeros are allowed, and a
/// zero byte ends the text.
pub(crate) fn parse_cursor(text: &[u8]) -> Option<u64> {
    if let Some(number) = parse_i64(text) {
        return u64::try_from(number).ok();
    }
    let text = double::without_spaces(double::as_c_string(text));
    let (negative, digits) = match text {
        [b'-', digits @ ..] => (true, digits),
        [b'+', digits @ ..] => (false, digits),
        digits => (false, digits),
    };
    if digits.is_empty() {
        return None;
    }
    let mut value: u64 = 0;
    for &digit in digits {
        if !digit.is_ascii_digit() {
            return None;
        }
        value = value.checked_mul(10)?.checked_add(u64::from(digit - b'0'))?;
    }
    Some(if negative { value.wrapping_neg() } else { value })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_canonical_integers_are_parsed() {
        for text in ["", "-", "+1", "01", "-0", "00", " 1", "1 ", "1.0", "0x1", "1e3", "--1"] {
            assert_eq!(parse_i64(text.as_bytes()), None, "{text}");
        }
        assert_eq!(parse_i64(b"9223372036854775807"), Some(i64::MAX));
        assert_eq!(parse_i64(b"-9223372036854775808"), Some(i64::MIN));
        assert_eq!(parse_i64(b"9223372036854775808"), None);
        assert_eq!(parse_i64(b"-9223372036854775809"), None);
        assert_eq!(parse_i64(b"99999999999999999999"), None);
    }

    /// The answers of redis-server 8.2.3.
    #[test]
    fn an_empty_text_is_no_cursor() {
        for text in ["", "\0", "-1", "-", "+", "0x", "0x10", "18446744073709551616"] {
            assert_eq!(parse_cursor(text.as_bytes()), None, "{text}");
        }
        let cursors = [
            ("+0", 0),
            (" 0", 0),
            ("00", 0),
            ("-0", 0),
            ("0\0x", 0),
            ("18446744073709551615", u64::MAX),
        ];
        for (text, cursor) in cursors {
            assert_eq!(parse_cursor(text.as_bytes()), Some(cursor), "{text}");
        }
    }

    proptest! {
        #[test]
        fn integers_read_back(number: i64) {
            prop_assert_eq!(parse_i64(number.to_string().as_bytes()), Some(number));
        }

        #[test]
        fn parsed_integers_print_back_unchanged(text in "-?[0-9]{1,21}") {
            if let Some(number) = parse_i64(text.as_bytes()) {
                prop_assert_eq!(number.to_string(), text);
            }
        }

        #[test]
        fn any_bytes_are_parsed_or_refused(text: Vec<u8>) {
            parse_i64(&text);
            parse_cursor(&text);
            Extended::parse(&text);
        }
    }
}

//! Ids of entries: a Unix time in milliseconds and a sequence number, such as `1526919030474-55`.
//!
//! Parsing is as lenient as in Redis, which uses C's functions: blanks and a sign may precede the
//! digits, and a zero byte ends the text.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use resp::Reply;

use crate::number::parse_i64;

pub(super) const INVALID: Reply<'static> =
    Reply::error("ERR Invalid stream ID specified as stream command argument");

/// The maximum length of an id as text, as in Redis.
const TEXT_BYTES_MAX: usize = 127;

/// The id of an entry. No entry has the smallest one, 0-0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Id {
    /// Usually a Unix time in milliseconds, but clients may choose any number.
    pub(crate) ms: u64,
    /// The sequence number among entries with the same `ms`.
    pub(crate) seq: u64,
}

impl Id {
    /// 0-0.
    pub(crate) const MIN: Id = Id { ms: 0, seq: 0 };
    /// The greatest possible id.
    pub(crate) const MAX: Id = Id { ms: u64::MAX, seq: u64::MAX };

    /// The next greater id.
    pub(super) fn next(self) -> Option<Id> {
        match self.seq.checked_add(1) {
            Some(seq) => Some(Id { seq, ..self }),
            None => Some(Id { ms: self.ms.checked_add(1)?, seq: 0 }),
        }
    }

    /// The next smaller id.
    fn previous(self) -> Option<Id> {
        match self.seq.checked_sub(1) {
            Some(seq) => Some(Id { seq, ..self }),
            None => Some(Id { ms: self.ms.checked_sub(1)?, seq: u64::MAX }),
        }
    }

    /// The difference to another id: to add to both of its numbers, modulo 2^64, to get this one.
    pub(super) fn distance(self, from: Id) -> (i64, i64) {
        (self.ms.wrapping_sub(from.ms) as i64, self.seq.wrapping_sub(from.seq) as i64)
    }

    /// The id at a [`distance`](Id::distance).
    pub(super) fn at_distance(self, (ms, seq): (i64, i64)) -> Id {
        Id { ms: self.ms.wrapping_add_signed(ms), seq: self.seq.wrapping_add_signed(seq) }
    }

    /// As text.
    pub(super) fn to_bytes(self) -> Vec<u8> {
        let mut digits = itoa::Buffer::new();
        // The usual length: 13 digits for the time, and a few for the sequence number.
        let mut text = Vec::with_capacity(16);
        text.extend_from_slice(digits.format(self.ms).as_bytes());
        text.push(b'-');
        text.extend_from_slice(digits.format(self.seq).as_bytes());
        text
    }

    /// As a bulk string.
    pub(super) fn reply(self) -> Reply<'static> {
        Reply::Bulk(Cow::Owned(self.to_bytes()))
    }
}

/// Parses `ms-seq`, or `ms` for `ms-0`.
pub(super) fn parse(argument: &[u8]) -> Result<Id, Reply<'static>> {
    parse_with_default_seq(argument, 0)
}

/// Parses a range of ids: `-` and `+` are the smallest and the greatest id, `(` excludes the id
/// itself, and `ms` without a sequence number includes all of them. A range whose ends cross is
/// empty, not an error.
pub(super) fn parse_range(start: &[u8], end: &[u8]) -> Result<RangeInclusive<Id>, Reply<'static>> {
    Ok(parse_start(start)?..=parse_end(end)?)
}

/// Parses the start of a range.
pub(super) fn parse_start(argument: &[u8]) -> Result<Id, Reply<'static>> {
    match argument {
        [b'(', id @ ..] if !id.is_empty() => parse_with_default_seq(id, 0)?
            .next()
            .ok_or(Reply::error("ERR invalid start ID for the interval")),
        _ => parse_extreme(argument).map_or_else(|| parse_with_default_seq(argument, 0), Ok),
    }
}

/// Parses the end of a range.
fn parse_end(argument: &[u8]) -> Result<Id, Reply<'static>> {
    match argument {
        [b'(', id @ ..] if !id.is_empty() => parse_with_default_seq(id, u64::MAX)?
            .previous()
            .ok_or(Reply::error("ERR invalid end ID for the interval")),
        _ => parse_extreme(argument).map_or_else(|| parse_with_default_seq(argument, u64::MAX), Ok),
    }
}

/// Parses the id of XGROUP SETID: as in Redis, also `-` and `+`, the smallest and the greatest.
pub(super) fn parse_or_extreme(argument: &[u8]) -> Result<Id, Reply<'static>> {
    parse_extreme(argument).map_or_else(|| parse(argument), Ok)
}

fn parse_extreme(argument: &[u8]) -> Option<Id> {
    match argument {
        b"-" => Some(Id::MIN),
        b"+" => Some(Id::MAX),
        _ => None,
    }
}

fn parse_with_default_seq(argument: &[u8], missing_seq: u64) -> Result<Id, Reply<'static>> {
    let (ms, seq) = split(argument).ok_or(INVALID)?;
    let seq = seq.map_or(Some(missing_seq), parse_u64).ok_or(INVALID)?;
    Ok(Id { ms, seq })
}

/// The id argument of XADD.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NewId {
    /// `*`: the current time, or the next id after the last one.
    Now,
    /// `ms-*`: the next sequence number of that millisecond.
    NextOf(u64),
    /// An explicit id.
    Is(Id),
}

impl NewId {
    /// Parses anything but `*`.
    pub(super) fn parse(argument: &[u8]) -> Result<NewId, Reply<'static>> {
        match split(argument).ok_or(INVALID)? {
            (ms, Some(b"*")) => Ok(NewId::NextOf(ms)),
            _ => parse(argument).map(NewId::Is),
        }
    }

    /// The id for an entry after `last`; `None` if it would not be greater.
    pub(super) fn next_after(self, last: Id, now_ms: u64) -> Option<Id> {
        match self {
            NewId::Now if now_ms > last.ms => Some(Id { ms: now_ms, seq: 0 }),
            NewId::Now => last.next(),
            NewId::NextOf(ms) if ms == last.ms => last.seq.checked_add(1).map(|seq| Id { ms, seq }),
            NewId::NextOf(ms) => Some(Id { ms, seq: 0 }).filter(|id| *id > last),
            NewId::Is(id) => Some(id).filter(|id| *id > last),
        }
    }
}

/// Splits an id into its time and, if there is a `-`, the text of the sequence number.
fn split(argument: &[u8]) -> Option<(u64, Option<&[u8]>)> {
    if argument.len() > TEXT_BYTES_MAX {
        return None;
    }
    let text = argument.split(|byte| *byte == 0).next().unwrap_or_default();
    match text.iter().position(|byte| *byte == b'-') {
        Some(dash) => Some((parse_u64(&text[..dash])?, Some(&text[dash + 1..]))),
        None => Some((parse_u64(text)?, None)),
    }
}

/// Parses a number: in canonical form it must not be negative; otherwise as C's `strtoull`, which
/// accepts negative ones modulo 2^64.
fn parse_u64(text: &[u8]) -> Option<u64> {
    if let Some(number) = parse_i64(text) {
        return u64::try_from(number).ok();
    }
    let is_blank = |byte: &u8| matches!(byte, b' ' | b'\t'..=b'\r');
    let blanks = text.iter().take_while(|byte| is_blank(byte)).count();
    let (negative, digits) = match &text[blanks..] {
        [b'-', digits @ ..] => (true, digits),
        [b'+', digits @ ..] | digits => (false, digits),
    };
    if digits.is_empty() {
        return None;
    }
    let mut number: u64 = 0;
    for digit in digits {
        let digit = digit.is_ascii_digit().then(|| u64::from(digit - b'0'))?;
        number = number.checked_mul(10)?.checked_add(digit)?;
    }
    Some(if negative { number.wrapping_neg() } else { number })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(ms: u64, seq: u64) -> Id {
        Id { ms, seq }
    }

    #[test]
    fn ids_are_parsed_as_leniently_as_in_redis() {
        for (text, expected) in [
            ("5", id(5, 0)),
            ("5-6", id(5, 6)),
            ("18446744073709551615-18446744073709551615", Id::MAX),
            ("0-0", Id::MIN),
            ("007-01", id(7, 1)),
            (" 5-+6", id(5, 6)),
            ("5--0", id(5, 0)),
            ("5--01", id(5, u64::MAX)),
            ("5-6\0-7", id(5, 6)),
        ] {
            assert_eq!(parse(text.as_bytes()), Ok(expected), "{text}");
        }
    }

    #[test]
    fn invalid_ids_are_rejected() {
        let long = "0".repeat(128);
        for text in [
            "",
            "-",
            "+",
            "x",
            "-5",
            "5-",
            "5-6-7",
            "5--3",
            "5-*",
            "*",
            "5 ",
            "18446744073709551616",
            "5-18446744073709551616",
            "(5",
            &long,
        ] {
            assert_eq!(parse(text.as_bytes()), Err(INVALID), "{text}");
        }
        assert_eq!(parse("0".repeat(127).as_bytes()), Ok(Id::MIN));
    }

    #[test]
    fn ranges_support_exclusive_ends_and_missing_sequence_numbers() {
        let range = |start: &str, end: &str| parse_range(start.as_bytes(), end.as_bytes());
        assert_eq!(range("-", "+"), Ok(Id::MIN..=Id::MAX));
        assert_eq!(range("+", "-"), Ok(Id::MAX..=Id::MIN));
        assert_eq!(range("5", "6"), Ok(id(5, 0)..=id(6, u64::MAX)));
        assert_eq!(range("(5", "(6"), Ok(id(5, 1)..=id(6, u64::MAX - 1)));
        assert_eq!(range("(5-18446744073709551615", "(6-0"), Ok(id(6, 0)..=id(5, u64::MAX)));
        for (start, end) in [("(", "+"), ("-", "("), ("(-", "+"), ("-", "(+"), ("x", "+")] {
            assert_eq!(range(start, end), Err(INVALID), "{start} {end}");
        }
        let max = "(18446744073709551615-18446744073709551615";
        assert!(range(max, "+").is_err() && range("-", "(0-0").is_err());
    }

    #[test]
    fn new_ids_are_greater_than_the_last() {
        let new = |text: &str| NewId::parse(text.as_bytes()).unwrap();
        assert_eq!(NewId::Now.next_after(id(5, 3), 9), Some(id(9, 0)));
        assert_eq!(NewId::Now.next_after(id(5, 3), 5), Some(id(5, 4)));
        assert_eq!(NewId::Now.next_after(id(5, u64::MAX), 4), Some(id(6, 0)));
        assert_eq!(NewId::Now.next_after(Id::MAX, 4), None);
        assert_eq!(NewId::Now.next_after(Id::MIN, 0), Some(id(0, 1)));
        assert_eq!(new("5-*").next_after(id(5, 3), 9), Some(id(5, 4)));
        assert_eq!(new("5-*").next_after(id(5, u64::MAX), 9), None);
        assert_eq!(new("5-*").next_after(id(4, 3), 9), Some(id(5, 0)));
        assert_eq!(new("5-*").next_after(id(6, 0), 9), None);
        assert_eq!(new("0-*").next_after(Id::MIN, 9), Some(id(0, 1)));
        assert_eq!(new("5-3").next_after(id(5, 3), 9), None);
        assert_eq!(new("5-4").next_after(id(5, 3), 9), Some(id(5, 4)));
    }

    #[test]
    fn distances_wrap_around() {
        let ids = [Id::MIN, id(1, u64::MAX), id(u64::MAX, 3), Id::MAX];
        for (from, to) in ids.iter().flat_map(|from| ids.iter().map(move |to| (from, to))) {
            assert_eq!(from.at_distance(to.distance(*from)), *to);
        }
    }
}

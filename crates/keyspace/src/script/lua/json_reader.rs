//! Parses JSON into Lua values, with the errors of Lua CJSON.

use mlua::{Lua, Value};

use super::NativeError;
use super::json::Settings;

type ParseResult<T> = std::result::Result<T, NativeError>;

/// A text that is being parsed.
pub(super) struct Reader<'t> {
    lua: &'t Lua,
    text: &'t [u8],
    at: usize,
    settings: &'t Settings,
}

/// One token, with its value or its error.
enum Token {
    ObjectBegin,
    ObjectEnd,
    ArrayBegin,
    ArrayEnd,
    Text(Vec<u8>),
    Number(f64),
    Boolean(bool),
    Null,
    Colon,
    Comma,
    End,
    Error(&'static str),
}

impl Token {
    fn name(&self) -> &'static str {
        match self {
            Token::ObjectBegin => "T_OBJ_BEGIN",
            Token::ObjectEnd => "T_OBJ_END",
            Token::ArrayBegin => "T_ARR_BEGIN",
            Token::ArrayEnd => "T_ARR_END",
            Token::Text(_) => "T_STRING",
            Token::Number(_) => "T_NUMBER",
            Token::Boolean(_) => "T_BOOLEAN",
            Token::Null => "T_NULL",
            Token::Colon => "T_COLON",
            Token::Comma => "T_COMMA",
            Token::End => "T_END",
            Token::Error(what) => what,
        }
    }
}

/// A token and where it begins.
type TokenAt = (Token, usize);

impl<'t> Reader<'t> {
    pub(super) fn new(lua: &'t Lua, text: &'t [u8], settings: &'t Settings) -> Reader<'t> {
        Reader { lua, text, at: 0, settings }
    }

    /// Parses a text that has to be exactly one value.
    pub(super) fn document(mut self) -> ParseResult<Value> {
        if let [first, second, ..] = self.text
            && (*first == 0 || *second == 0)
        {
            let why = "JSON parser does not support UTF-16 or UTF-32";
            return Err(NativeError::Text(why.into()));
        }
        let token = self.next();
        let value = self.value(token, 0)?;
        match self.next() {
            (Token::End, _) => Ok(value),
            found => Err(expected("the end", &found)),
        }
    }

    fn value(&mut self, found: TokenAt, depth: i64) -> ParseResult<Value> {
        Ok(match found.0 {
            Token::Text(text) => Value::String(self.lua.create_string(text)?),
            Token::Number(number) => Value::Number(number),
            Token::Boolean(value) => Value::Boolean(value),
            Token::Null => Value::NULL,
            Token::ObjectBegin => self.object(depth + 1)?,
            Token::ArrayBegin => self.array(depth + 1)?,
            _ => return Err(expected("value", &found)),
        })
    }

    fn check_depth(&self, depth: i64) -> ParseResult<()> {
        if depth <= self.settings.decode_depth {
            return Ok(());
        }
        let why =
            format!("Found too many nested data structures ({depth}) at character {}", self.at);
        Err(NativeError::Text(why))
    }

    fn object(&mut self, depth: i64) -> ParseResult<Value> {
        self.check_depth(depth)?;
        let table = self.lua.create_table()?;
        let mut found = self.next();
        if matches!(found.0, Token::ObjectEnd) {
            return Ok(Value::Table(table));
        }
        loop {
            let Token::Text(key) = found.0 else {
                return Err(expected("object key string", &found));
            };
            let key = self.lua.create_string(key)?;
            found = self.next();
            if !matches!(found.0, Token::Colon) {
                return Err(expected("colon", &found));
            }
            found = self.next();
            table.raw_set(key, self.value(found, depth)?)?;
            found = self.next();
            match found.0 {
                Token::ObjectEnd => return Ok(Value::Table(table)),
                Token::Comma => found = self.next(),
                _ => return Err(expected("comma or object end", &found)),
            }
        }
    }

    fn array(&mut self, depth: i64) -> ParseResult<Value> {
        self.check_depth(depth)?;
        let table = self.lua.create_table()?;
        let mut found = self.next();
        if matches!(found.0, Token::ArrayEnd) {
            return Ok(Value::Table(table));
        }
        for index in 1.. {
            table.raw_seti(index, self.value(found, depth)?)?;
            found = self.next();
            match found.0 {
                Token::ArrayEnd => break,
                Token::Comma => found = self.next(),
                _ => return Err(expected("comma or array end", &found)),
            }
        }
        Ok(Value::Table(table))
    }

    fn next(&mut self) -> TokenAt {
        while matches!(self.text.get(self.at), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }
        let start = self.at;
        let rest = &self.text[start..];
        let single = |token| (token, 1);
        let (token, length) = match rest {
            // As in C, a zero byte ends the text.
            [] | [0, ..] => (Token::End, 0),
            [b'{', ..] => single(Token::ObjectBegin),
            [b'}', ..] => single(Token::ObjectEnd),
            [b'[', ..] => single(Token::ArrayBegin),
            [b']', ..] => single(Token::ArrayEnd),
            [b',', ..] => single(Token::Comma),
            [b':', ..] => single(Token::Colon),
            [b'"', ..] => return self.string(start),
            [b'-' | b'0'..=b'9', ..] => {
                if !self.settings.decode_invalid && is_invalid_number(rest) {
                    (Token::Error("invalid number"), 0)
                } else {
                    number(rest)
                }
            }
            _ if rest.starts_with(b"true") => (Token::Boolean(true), 4),
            _ if rest.starts_with(b"false") => (Token::Boolean(false), 5),
            _ if rest.starts_with(b"null") => (Token::Null, 4),
            [b'+' | b'i' | b'I' | b'n' | b'N', ..]
                if self.settings.decode_invalid && is_invalid_number(rest) =>
            {
                number(rest)
            }
            _ => (Token::Error("invalid token"), 0),
        };
        self.at += length;
        (token, start)
    }

    /// Reads the string that begins here.
    fn string(&mut self, start: usize) -> TokenAt {
        let mut out = Vec::new();
        self.at += 1;
        loop {
            let rest = &self.text[self.at..];
            let (byte, length) = match rest {
                [] | [0, ..] => return (Token::Error("unexpected end of string"), self.at),
                [b'"', ..] => {
                    self.at += 1;
                    return (Token::Text(out), start);
                }
                [b'\\', b'u', ..] => {
                    let Some((character, length)) = escaped_character(rest) else {
                        return (Token::Error("invalid unicode escape code"), self.at);
                    };
                    let mut buffer = [0; 4];
                    out.extend_from_slice(character.encode_utf8(&mut buffer).as_bytes());
                    self.at += length;
                    continue;
                }
                [b'\\', escaped @ (b'"' | b'\\' | b'/'), ..] => (*escaped, 2),
                [b'\\', b'b', ..] => (0x08, 2),
                [b'\\', b't', ..] => (b'\t', 2),
                [b'\\', b'n', ..] => (b'\n', 2),
                [b'\\', b'f', ..] => (0x0C, 2),
                [b'\\', b'r', ..] => (b'\r', 2),
                [b'\\', ..] => return (Token::Error("invalid escape code"), self.at),
                [byte, ..] => (*byte, 1),
            };
            out.push(byte);
            self.at += length;
        }
    }
}

fn expected(what: &str, (token, at): &TokenAt) -> NativeError {
    let found = token.name();
    NativeError::Text(format!("Expected {what} but found {found} at character {}", at + 1))
}

/// The character of `\uXXXX`, or of two of them that are a surrogate pair, and their length.
fn escaped_character(text: &[u8]) -> Option<(char, usize)> {
    let unit = |at: usize| {
        let digits = text.get(at..at + 6)?.strip_prefix(b"\\u")?;
        digits
            .iter()
            .try_fold(0_u32, |unit, digit| Some(unit << 4 | char::from(*digit).to_digit(16)?))
    };
    let first = unit(0)?;
    if !(0xD800..0xE000).contains(&first) {
        return Some((char::from_u32(first)?, 6));
    }
    let second = unit(6).filter(|second| (0xDC00..0xE000).contains(second))?;
    let high = first.checked_sub(0xD800).filter(|high| *high < 0x400)?;
    Some((char::from_u32(0x1_0000 + (high << 10 | (second - 0xDC00)))?, 12))
}

/// Whether this is a number for C, but not in JSON.
fn is_invalid_number(text: &[u8]) -> bool {
    let unsigned = text.strip_prefix(b"-").unwrap_or(text);
    match unsigned {
        [b'+', ..] => true,
        [b'0', b'x' | b'X' | b'0'..=b'9', ..] => true,
        [b'0'..=b'9', ..] => false,
        _ => starts_with_word(unsigned, b"inf") || starts_with_word(unsigned, b"nan"),
    }
}

fn starts_with_word(text: &[u8], word: &[u8]) -> bool {
    text.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word))
}

/// The number that C's `strtod` reads here, and its length.
fn number(text: &[u8]) -> (Token, usize) {
    let sign = usize::from(matches!(text, [b'+' | b'-', ..]));
    let factor = if text[0] == b'-' { -1.0 } else { 1.0 };
    let rest = &text[sign..];
    if starts_with_word(rest, b"inf") {
        let length = if starts_with_word(rest, b"infinity") { 8 } else { 3 };
        return (Token::Number(factor * f64::INFINITY), sign + length);
    }
    if starts_with_word(rest, b"nan") {
        return (Token::Number(f64::NAN), sign + 3);
    }
    let digits = |from: usize, is_digit: fn(&u8) -> bool| {
        rest.get(from..).unwrap_or_default().iter().take_while(|byte| is_digit(byte)).count()
    };
    if starts_with_word(rest, b"0x") && digits(2, u8::is_ascii_hexdigit) > 0 {
        let count = digits(2, u8::is_ascii_hexdigit);
        let value = rest[2..2 + count].iter().fold(0.0, |value, digit| {
            value * 16.0 + f64::from(char::from(*digit).to_digit(16).unwrap_or(0))
        });
        return (Token::Number(factor * value), sign + 2 + count);
    }
    let whole = digits(0, u8::is_ascii_digit);
    let mut end = whole;
    if rest.get(end) == Some(&b'.') {
        let decimals = digits(end + 1, u8::is_ascii_digit);
        if whole + decimals > 0 {
            end += 1 + decimals;
        }
    }
    if end == 0 {
        return (Token::Error("invalid number"), 0);
    }
    if matches!(rest.get(end), Some(b'e' | b'E')) {
        let sign = usize::from(matches!(rest.get(end + 1), Some(b'+' | b'-')));
        let exponent = digits(end + 1 + sign, u8::is_ascii_digit);
        if exponent > 0 {
            end += 1 + sign + exponent;
        }
    }
    let value = std::str::from_utf8(&rest[..end]).ok().and_then(|text| text.parse::<f64>().ok());
    match value {
        Some(value) => (Token::Number(factor * value), sign + end),
        None => (Token::Error("invalid number"), 0),
    }
}

//! Replies as command handlers return them, and their encoding in RESP2 and RESP3.
//!
//! Invariant: the output is always one well-formed reply, so that a client's bytes inside an error
//! text can never pass for a separate reply.
//!
//! Encoded by hand rather than with redis-protocol, for speed and because its maps have no order;
//! `docs/decisions/0001-reply-encoding.md` has the measurements. The tests decode the output with
//! redis-protocol.

use std::borrow::Cow;

use bytes::{BufMut, Bytes, BytesMut};

use crate::double::DoubleText;

/// The protocol version of a connection; `HELLO` changes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// RESP2, the version of every new connection.
    #[default]
    Resp2,
    /// RESP3, selected with `HELLO 3`.
    Resp3,
}

/// A command's reply.
///
/// A reply may borrow from the locked keyspace. It is encoded before the lock is released, so that
/// `GET` copies a value only once, directly into the connection's output.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply<'a> {
    /// `+text`. CR and LF are replaced by spaces.
    Status(Cow<'a, str>),
    /// `-text`, starting with the error code (`ERR ...`, `WRONGTYPE ...`). CR and LF are replaced
    /// by spaces.
    Error(Cow<'a, str>),
    /// `:n`
    Integer(i64),
    /// A binary-safe string.
    Bulk(Cow<'a, [u8]>),
    /// A long string that the reply shares with its key, so that a [`Sink`] need not copy it.
    Shared(Bytes),
    /// A number as a bulk string: GET's reply for an int-encoded value.
    BulkInteger(i64),
    /// A null value: `$-1` in RESP2, `_` in RESP3.
    Null,
    /// A null array: `*-1` in RESP2, `_` in RESP3 (EXEC after a failed WATCH, a timeout of BLPOP).
    NullArray,
    /// An array.
    Array(Vec<Reply<'a>>),
    /// A map; in RESP2 a flat array of keys and values.
    Map(Vec<(Reply<'a>, Reply<'a>)>),
    /// A set; in RESP2 an array.
    Set(Vec<Reply<'a>>),
    /// Pairs: in RESP2 a flat array, in RESP3 an array of arrays of two (`ZRANGE ... WITHSCORES`,
    /// `HRANDFIELD ... WITHVALUES`).
    FlatPairs(Vec<(Reply<'a>, Reply<'a>)>),
    /// A map that in RESP2 is an array of arrays of two (`XREAD`).
    PairedMap(Vec<(Reply<'a>, Reply<'a>)>),
    /// A map that in RESP2 is an array of its values (`BF.INFO key ITEMS`).
    ValueMap(Vec<(Reply<'a>, Reply<'a>)>),
    /// An out-of-band push message; in RESP2 an array.
    Push(Vec<Reply<'a>>),
    /// A double; in RESP2 a bulk string. Formatted like in Redis; see [`DoubleText`].
    Double(f64),
    /// A number with more digits than a double, as text; in RESP2 a bulk string (`INCREX ... BYFLOAT`).
    LongDouble(Cow<'a, str>),
    /// `#t` or `#f`; in RESP2 `:1` or `:0`.
    Boolean(bool),
    /// An integer beyond 64 bits, in decimal; in RESP2 a bulk string.
    BigNumber(Cow<'a, str>),
    /// Text with a three-letter format (`txt`, `mkd`); in RESP2 a bulk string.
    Verbatim(&'static str, Cow<'a, str>),
    /// One reply for RESP2 and another one for RESP3, where no other variant describes the difference (`JSON.TYPE`).
    ByProtocol(Box<[Reply<'a>; 2]>),
}

/// Takes encoded replies. One for long replies may keep them in pieces.
pub trait Sink {
    /// The buffer for the next few bytes. Asked for before each element.
    fn buffer(&mut self) -> &mut BytesMut;

    /// Appends the bytes of a string, and returns the buffer for what follows.
    #[inline]
    fn put_string(&mut self, bytes: &[u8]) -> &mut BytesMut {
        let out = self.buffer();
        out.put_slice(bytes);
        out
    }

    /// The same for those of [`Reply::Shared`].
    fn put_shared(&mut self, bytes: &Bytes) -> &mut BytesMut {
        self.put_string(bytes)
    }
}

impl Sink for BytesMut {
    #[inline]
    fn buffer(&mut self) -> &mut BytesMut {
        self
    }
}

/// The result of [`Reply::size`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// What encoding has to copy.
    pub copied_bytes: usize,
    /// The strings that it can share.
    pub shared_bytes: usize,
}

impl Size {
    /// Both together.
    pub fn bytes(self) -> usize {
        self.copied_bytes + self.shared_bytes
    }
}

impl<'a> Reply<'a> {
    /// `+OK`
    pub const OK: Reply<'static> = Reply::Status(Cow::Borrowed("OK"));

    /// A fixed error text, such as Redis' `ERR syntax error`.
    pub const fn error(text: &'static str) -> Reply<'static> {
        Reply::Error(Cow::Borrowed(text))
    }

    /// One reply for RESP2 and another one for RESP3.
    pub fn by_protocol(resp2: Reply<'a>, resp3: Reply<'a>) -> Reply<'a> {
        Reply::ByProtocol(Box::new([resp2, resp3]))
    }

    /// The reply for a protocol, if there are two.
    pub fn of_protocol(&self, protocol: Protocol) -> &Reply<'a> {
        match (self, protocol) {
            (Reply::ByProtocol(replies), Protocol::Resp2) => &replies[0],
            (Reply::ByProtocol(replies), Protocol::Resp3) => &replies[1],
            (reply, _) => reply,
        }
    }

    /// Whether it is a null value or a null array.
    pub fn is_null(&self) -> bool {
        matches!(self, Reply::Null | Reply::NullArray)
    }

    /// Appends the reply's bytes to `out`.
    pub fn encode(&self, protocol: Protocol, out: &mut BytesMut) {
        self.encode_to(protocol, out);
    }

    /// The same for any sink.
    #[expect(clippy::too_many_lines, reason = "one arm for each kind of reply")]
    pub fn encode_to(&self, protocol: Protocol, sink: &mut impl Sink) {
        let out = sink.buffer();
        match self {
            // The reply of most writes: this shortcut saves a third of its cost.
            Reply::Status(Cow::Borrowed("OK")) => out.put_slice(b"+OK\r\n"),
            Reply::Status(text) => encode_line(b'+', text, out),
            Reply::Error(text) => encode_line(b'-', text, out),
            Reply::Integer(number) => encode_number(b':', *number, out),
            Reply::Bulk(bytes) => {
                encode_length(b'$', bytes.len(), out);
                sink.put_string(bytes).put_slice(b"\r\n");
            }
            Reply::Shared(bytes) => {
                encode_length(b'$', bytes.len(), out);
                sink.put_shared(bytes).put_slice(b"\r\n");
            }
            Reply::BulkInteger(number) => {
                encode_bulk(itoa::Buffer::new().format(*number).as_bytes(), out);
            }
            Reply::Null => out.put_slice(match protocol {
                Protocol::Resp2 => b"$-1\r\n",
                Protocol::Resp3 => b"_\r\n",
            }),
            Reply::NullArray => out.put_slice(match protocol {
                Protocol::Resp2 => b"*-1\r\n",
                Protocol::Resp3 => b"_\r\n",
            }),
            Reply::Array(items) => {
                encode_array_header(items.len(), protocol, out);
                encode_all(items, protocol, sink);
            }
            Reply::Map(pairs) => {
                encode_map_header(pairs.len(), protocol, out);
                encode_pairs(pairs, false, protocol, sink);
            }
            Reply::Set(items) => {
                encode_set_header(items.len(), protocol, out);
                encode_all(items, protocol, sink);
            }
            Reply::FlatPairs(pairs) => match protocol {
                Protocol::Resp2 => {
                    encode_array_header(pairs.len() * 2, protocol, out);
                    encode_pairs(pairs, false, protocol, sink);
                }
                Protocol::Resp3 => {
                    encode_array_header(pairs.len(), protocol, out);
                    encode_pairs(pairs, true, protocol, sink);
                }
            },
            Reply::PairedMap(pairs) => match protocol {
                Protocol::Resp2 => {
                    encode_array_header(pairs.len(), protocol, out);
                    encode_pairs(pairs, true, protocol, sink);
                }
                Protocol::Resp3 => {
                    encode_map_header(pairs.len(), protocol, out);
                    encode_pairs(pairs, false, protocol, sink);
                }
            },
            Reply::ValueMap(pairs) => match protocol {
                Protocol::Resp2 => {
                    encode_array_header(pairs.len(), protocol, out);
                    pairs.iter().for_each(|(_, value)| value.encode_to(protocol, sink));
                }
                Protocol::Resp3 => {
                    encode_map_header(pairs.len(), protocol, out);
                    encode_pairs(pairs, false, protocol, sink);
                }
            },
            Reply::Push(items) => {
                encode_push_header(items.len(), protocol, out);
                encode_all(items, protocol, sink);
            }
            Reply::Double(value) => encode_double(*value, protocol, out),
            Reply::LongDouble(digits) => encode_long_number(b',', digits, protocol, out),
            Reply::Boolean(value) => out.put_slice(match (protocol, value) {
                (Protocol::Resp2, true) => b":1\r\n",
                (Protocol::Resp2, false) => b":0\r\n",
                (Protocol::Resp3, true) => b"#t\r\n",
                (Protocol::Resp3, false) => b"#f\r\n",
            }),
            Reply::BigNumber(digits) => encode_long_number(b'(', digits, protocol, out),
            Reply::Verbatim(format, text) => match protocol {
                Protocol::Resp2 => encode_bulk(text.as_bytes(), out),
                Protocol::Resp3 => encode_verbatim(format, text, out),
            },
            Reply::ByProtocol(_) => self.of_protocol(protocol).encode_to(protocol, sink),
        }
    }

    /// About the length of its encoding, and rather too much.
    #[inline]
    pub fn size(&self) -> Size {
        let mut size = Size::default();
        self.add_size(&mut size);
        size
    }

    #[inline]
    fn add_size(&self, size: &mut Size) {
        /// A marker, a length or a number, and the ends of two lines.
        const FRAME_BYTES: usize = 16;
        size.copied_bytes += FRAME_BYTES;
        match self {
            Reply::Bulk(bytes) => size.copied_bytes += bytes.len(),
            Reply::Shared(bytes) => size.shared_bytes += bytes.len(),
            Reply::Status(text)
            | Reply::Error(text)
            | Reply::LongDouble(text)
            | Reply::BigNumber(text)
            | Reply::Verbatim(_, text) => size.copied_bytes += text.len(),
            Reply::BulkInteger(_) | Reply::Double(_) => size.copied_bytes += FRAME_BYTES,
            Reply::Integer(_) | Reply::Null | Reply::NullArray | Reply::Boolean(_) => {}
            Reply::Array(items) | Reply::Set(items) | Reply::Push(items) => add_sizes(items, size),
            Reply::Map(pairs)
            | Reply::FlatPairs(pairs)
            | Reply::PairedMap(pairs)
            | Reply::ValueMap(pairs) => add_sizes_of_pairs(pairs, size),
            Reply::ByProtocol(replies) => add_sizes(&replies[1..], size),
        }
    }

    /// Converts it into a reply that borrows nothing.
    pub fn into_owned(self) -> Reply<'static> {
        match self {
            Reply::Status(text) => Reply::Status(Cow::Owned(text.into_owned())),
            Reply::Error(text) => Reply::Error(Cow::Owned(text.into_owned())),
            Reply::Integer(number) => Reply::Integer(number),
            Reply::Bulk(bytes) => Reply::Bulk(Cow::Owned(bytes.into_owned())),
            Reply::Shared(bytes) => Reply::Shared(bytes),
            Reply::BulkInteger(number) => Reply::BulkInteger(number),
            Reply::Null => Reply::Null,
            Reply::NullArray => Reply::NullArray,
            Reply::Array(items) => Reply::Array(into_owned_all(items)),
            Reply::Map(pairs) => Reply::Map(into_owned_pairs(pairs)),
            Reply::FlatPairs(pairs) => Reply::FlatPairs(into_owned_pairs(pairs)),
            Reply::PairedMap(pairs) => Reply::PairedMap(into_owned_pairs(pairs)),
            Reply::ValueMap(pairs) => Reply::ValueMap(into_owned_pairs(pairs)),
            Reply::Set(items) => Reply::Set(into_owned_all(items)),
            Reply::Push(items) => Reply::Push(into_owned_all(items)),
            Reply::Double(value) => Reply::Double(value),
            Reply::LongDouble(digits) => Reply::LongDouble(Cow::Owned(digits.into_owned())),
            Reply::Boolean(value) => Reply::Boolean(value),
            Reply::BigNumber(digits) => Reply::BigNumber(Cow::Owned(digits.into_owned())),
            Reply::Verbatim(format, text) => Reply::Verbatim(format, Cow::Owned(text.into_owned())),
            Reply::ByProtocol(replies) => {
                Reply::ByProtocol(Box::new(replies.map(Reply::into_owned)))
            }
        }
    }
}

fn add_sizes(items: &[Reply<'_>], size: &mut Size) {
    items.iter().for_each(|item| item.add_size(size));
}

fn add_sizes_of_pairs(pairs: &[(Reply<'_>, Reply<'_>)], size: &mut Size) {
    for (first, second) in pairs {
        first.add_size(size);
        second.add_size(size);
    }
}

fn into_owned_pairs(pairs: Vec<(Reply<'_>, Reply<'_>)>) -> Vec<(Reply<'static>, Reply<'static>)> {
    pairs.into_iter().map(|(first, second)| (first.into_owned(), second.into_owned())).collect()
}

fn into_owned_all(items: Vec<Reply<'_>>) -> Vec<Reply<'static>> {
    items.into_iter().map(Reply::into_owned).collect()
}

/// Starts an array: exactly `count` replies must be encoded next. For long replies that are encoded
/// while they are computed, without a `Vec`.
pub fn encode_array_header(count: usize, _protocol: Protocol, out: &mut BytesMut) {
    encode_length(b'*', count, out);
}

/// Starts a map: exactly `pairs` keys, each followed by its value, must be encoded next.
pub fn encode_map_header(pairs: usize, protocol: Protocol, out: &mut BytesMut) {
    match protocol {
        Protocol::Resp2 => encode_length(b'*', pairs * 2, out),
        Protocol::Resp3 => encode_length(b'%', pairs, out),
    }
}

/// Starts a set: exactly `count` replies must be encoded next.
pub fn encode_set_header(count: usize, protocol: Protocol, out: &mut BytesMut) {
    match protocol {
        Protocol::Resp2 => encode_length(b'*', count, out),
        Protocol::Resp3 => encode_length(b'~', count, out),
    }
}

/// Starts an out-of-band push message: exactly `count` replies must be encoded next.
pub fn encode_push_header(count: usize, protocol: Protocol, out: &mut BytesMut) {
    match protocol {
        Protocol::Resp2 => encode_length(b'*', count, out),
        Protocol::Resp3 => encode_length(b'>', count, out),
    }
}

/// Appends a number that is too long for a type of RESP2.
fn encode_long_number(marker: u8, digits: &str, protocol: Protocol, out: &mut BytesMut) {
    match protocol {
        Protocol::Resp2 => encode_bulk(digits.as_bytes(), out),
        Protocol::Resp3 => encode_line(marker, digits, out),
    }
}

/// Appends a bulk string, which is also the format of a request's arguments.
pub(crate) fn encode_bulk(bytes: &[u8], out: &mut BytesMut) {
    encode_length(b'$', bytes.len(), out);
    out.put_slice(bytes);
    out.put_slice(b"\r\n");
}

/// Appends a marker and a length.
pub(crate) fn encode_length(marker: u8, length: usize, out: &mut BytesMut) {
    match u8::try_from(length) {
        Ok(small @ ..=SMALL_MAX) => encode_small(marker, small, out),
        _ => encode_digits(marker, itoa::Buffer::new().format(length), out),
    }
}

/// A marker, the 20 digits of `u64::MAX` or `i64::MIN`, CR and LF.
const LENGTH_LINE_BYTES_MAX: usize = 23;

fn encode_number(marker: u8, number: i64, out: &mut BytesMut) {
    match u8::try_from(number) {
        Ok(small @ ..=SMALL_MAX) => encode_small(marker, small, out),
        _ => encode_digits(marker, itoa::Buffer::new().format(number), out),
    }
}

/// Most lengths and many integers have one or two digits. Encoding them separately reduces the time
/// for a 64-byte bulk string from 27 to 17 ns.
const SMALL_MAX: u8 = 99;

fn encode_small(marker: u8, number: u8, out: &mut BytesMut) {
    let (tens, ones) = (b'0' + number / 10, b'0' + number % 10);
    match tens {
        b'0' => out.put_slice(&[marker, ones, b'\r', b'\n']),
        _ => out.put_slice(&[marker, tens, ones, b'\r', b'\n']),
    }
}

fn encode_digits(marker: u8, digits: &str, out: &mut BytesMut) {
    // Writing one line built on the stack is faster than four writes that each check the buffer's
    // capacity.
    let mut line = [0; LENGTH_LINE_BYTES_MAX];
    let end = 1 + digits.len();
    line[0] = marker;
    line[1..end].copy_from_slice(digits.as_bytes());
    line[end..end + 2].copy_from_slice(b"\r\n");
    out.put_slice(&line[..end + 2]);
}

/// Encodes the pairs one after another; with `nested`, each as an array of two.
fn encode_pairs(
    pairs: &[(Reply<'_>, Reply<'_>)],
    nested: bool,
    protocol: Protocol,
    sink: &mut impl Sink,
) {
    for (first, second) in pairs {
        if nested {
            encode_array_header(2, protocol, sink.buffer());
        }
        first.encode_to(protocol, sink);
        second.encode_to(protocol, sink);
    }
}

fn encode_all(items: &[Reply<'_>], protocol: Protocol, sink: &mut impl Sink) {
    for item in items {
        item.encode_to(protocol, sink);
    }
}

/// Appends a line of text. CR and LF inside would end it early, so they become spaces.
fn encode_line(marker: u8, text: &str, out: &mut BytesMut) {
    out.reserve(text.len() + 3);
    out.put_u8(marker);
    let start = out.len();
    out.put_slice(text.as_bytes());
    for byte in &mut out[start..] {
        // Branchless, so that the compiler vectorizes the loop.
        *byte = if matches!(*byte, b'\r' | b'\n') { b' ' } else { *byte };
    }
    out.put_slice(b"\r\n");
}

fn encode_double(value: f64, protocol: Protocol, out: &mut BytesMut) {
    let text = DoubleText::new(value);
    match protocol {
        Protocol::Resp2 => encode_bulk(text.as_bytes(), out),
        Protocol::Resp3 => {
            out.put_u8(b',');
            out.put_slice(text.as_bytes());
            out.put_slice(b"\r\n");
        }
    }
}

fn encode_verbatim(format: &str, text: &str, out: &mut BytesMut) {
    assert_eq!(format.len(), 3, "RESP3 has room for a format of three letters");
    encode_length(b'=', format.len() + 1 + text.len(), out);
    out.put_slice(format.as_bytes());
    out.put_u8(b':');
    out.put_slice(text.as_bytes());
    out.put_slice(b"\r\n");
}

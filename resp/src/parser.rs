//! The incremental request parser, for arrays of bulk strings and inline commands.
//!
//! Invariants:
//! - A request that arrives in pieces is not parsed again from its start, except for one attempt of
//!   the fast path at small requests. The same bytes give the same requests and the same error,
//!   however they are split.
//! - Limits are checked before memory is allocated. Declared lengths and counts allocate nothing:
//!   the parser's memory grows only with received bytes.
//! - No allocation in the steady state, except for the [`ArgVec`] of a request with more than eight
//!   arguments.
//! - What it accepts and refuses, and the error texts, are those of Redis 7.0.15. As there, the two
//!   bytes after a bulk string and the byte after a line's CR are skipped without a check, and a
//!   line with a NUL byte never ends.
//!
//! Leaves out: replies, and what belongs to the connection: the limit of the query buffer and the
//! refusal of HTTP (`POST`, `Host:`).

use std::ops::Range;

use smallvec::SmallVec;

use crate::inline;
use crate::number::{parse_line_fast, strict_integer};

/// The arguments of one request, the command's name first, borrowed from the read buffer.
pub type ArgVec<'a> = SmallVec<[&'a [u8]; 8]>;

/// Maximum number of arguments in a request: what fits a C `int`, as in Redis 7.0. Memory is
/// bounded by the connection's limit of its query buffer, not by this.
pub const ARGS_MAX: usize = i32::MAX as usize;
/// Maximum size of an argument: Redis' default of `proto-max-bulk-len`.
pub const BULK_BYTES_MAX: usize = 512 * 1024 * 1024;
/// Maximum size of an inline command, and of a `*` or `$` line, as in Redis.
pub const INLINE_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of arguments before AUTH, as in Redis: enough for AUTH and HELLO.
pub const UNAUTHENTICATED_ARGS_MAX: usize = 10;
/// Maximum size of an argument before AUTH, as in Redis.
pub const UNAUTHENTICATED_BULK_BYTES_MAX: usize = 16 * 1024;

/// The parser keeps its buffers between batches up to these sizes and frees larger ones, so that
/// one huge request does not cost an idle connection memory for ever. Chosen by eye: 16 KB and 4
/// KB, about the size of a connection's read buffer.
const ARGS_RETAINED_MAX: usize = 1024;
const UNESCAPED_BYTES_RETAINED_MAX: usize = 4096;

/// The fast path handles requests of up to this many arguments: as many as [`ArgVec`] holds without
/// allocating, and within the limit before AUTH.
const FAST_PATH_ARGS_MAX: usize = 8;
const _: () = assert!(FAST_PATH_ARGS_MAX <= UNAUTHENTICATED_ARGS_MAX);

/// The shortest possible argument: `$0`, CR, LF, CR, LF.
const ARG_BYTES_MIN: usize = 6;

/// Redis' limits for a client's requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Arguments in one request (Redis: 2,147,483,647; 10 before AUTH).
    pub args_max: usize,
    /// Bytes of one argument (`proto-max-bulk-len`; 16,384 before AUTH).
    pub bulk_bytes_max: usize,
    /// Bytes of an inline command, and of a `*` or `$` line (Redis: 65,536).
    pub inline_bytes_max: usize,
    /// Whether the client has authenticated, or need not. If not, requests are also limited to 10
    /// arguments of 16,384 bytes each, with separate error texts.
    pub authenticated: bool,
}

impl Limits {
    /// The limits of a client that has authenticated or need not.
    pub const fn authenticated(bulk_bytes_max: usize) -> Limits {
        Limits {
            args_max: ARGS_MAX,
            bulk_bytes_max,
            inline_bytes_max: INLINE_BYTES_MAX,
            authenticated: true,
        }
    }

    /// The limits of a client that still has to authenticate.
    pub const fn unauthenticated() -> Limits {
        Limits { authenticated: false, ..Limits::authenticated(BULK_BYTES_MAX) }
    }
}

impl Default for Limits {
    fn default() -> Limits {
        Limits::authenticated(BULK_BYTES_MAX)
    }
}

/// A protocol error; the text follows `-ERR Protocol error: `. The connection is closed after the
/// error is sent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("ERR Protocol error: {0}")]
pub struct ProtocolError(pub String);

/// The parser's state for one connection.
#[derive(Debug, Default)]
pub struct Parser {
    /// The start of the current request in the buffer; the bytes before it were already returned.
    start: usize,
    /// The next byte to read, relative to `start`, as are the ranges in `args`.
    position: usize,
    /// Number of bytes from `position` on that are known to contain no line end.
    scanned: usize,
    /// Arguments of the current array that have not arrived yet; 0 between requests.
    args_missing: usize,
    /// The length of the current argument, once its `$` line has been read.
    bulk_bytes: Option<usize>,
    /// The arguments read so far: ranges in the buffer, or in `unescaped` for an inline command.
    args: Vec<Range<usize>>,
    /// The arguments of the last inline command, without quotes and escapes.
    unescaped: Vec<u8>,
    /// The result of [`Parser::wanted`].
    bytes_missing: usize,
}

/// Which buffer the ranges of a complete request refer to.
enum RequestKind {
    Array,
    Inline,
}

impl Parser {
    /// Creates a parser for a new connection.
    pub fn new() -> Parser {
        Parser::default()
    }

    /// Returns the next complete request in `buffer`, or `None` if more bytes are needed. Empty
    /// requests (`*0`, `*-1`, a blank inline line) are skipped, as in Redis. Pass the same buffer,
    /// only appending to it, until [`Parser::consume`]. After an error, every further call returns
    /// the same error.
    ///
    /// The arguments also borrow from the parser, since those of an inline command may have been
    /// unescaped: handle or copy a request before asking for the next one.
    pub fn next<'b>(
        &'b mut self,
        buffer: &'b [u8],
        limits: &Limits,
    ) -> Result<Option<ArgVec<'b>>, ProtocolError> {
        let mut args = ArgVec::new();
        Ok(self.next_into(buffer, limits, &mut args)?.then_some(args))
    }

    /// Like [`Parser::next`], but fills an empty list of the caller's, which saves moving it.
    /// Returns whether there is a request.
    #[inline]
    pub fn next_into<'b>(
        &'b mut self,
        buffer: &'b [u8],
        limits: &Limits,
        args: &mut ArgVec<'b>,
    ) -> Result<bool, ProtocolError> {
        if self.position == 0 {
            if let Some(bytes) = parse_array_fast(&buffer[self.start..], limits, args) {
                self.start += bytes;
                self.scanned = 0;
                self.bytes_missing = 0;
                return Ok(true);
            }
            args.clear();
        }
        let Some(kind) = self.advance(buffer, limits)? else {
            return Ok(false);
        };
        let request = &buffer[self.start..];
        self.start += self.position;
        self.position = 0;
        let source = match kind {
            RequestKind::Array => request,
            RequestKind::Inline => &self.unescaped,
        };
        // `self.args` is cleared by the next call, when this request is no longer needed.
        args.extend(self.args.iter().map(|place| &source[place.clone()]));
        Ok(true)
    }

    /// The first argument after the command name of each following request, which is most commands'
    /// key. Ends at a request without arguments, an incomplete one, or one that the fast path does
    /// not handle.
    pub fn keys_ahead<'b>(&self, buffer: &'b [u8]) -> impl Iterator<Item = &'b [u8]> + use<'b> {
        // Only valid between two requests, which is the state after [`Parser::next`] has returned
        // one.
        let mut rest = if self.position == 0 { &buffer[self.start..] } else { &[] };
        std::iter::from_fn(move || {
            let mut args = ArgVec::new();
            let bytes = parse_array_fast(rest, &Limits::default(), &mut args)?;
            rest = &rest[bytes..];
            args.get(1).copied()
        })
    }

    /// Returns how many bytes at the start of the buffer belong to requests that were already
    /// returned. The caller has to remove them; the parser adjusts its positions.
    pub fn consume(&mut self) -> usize {
        if self.position == 0 {
            self.shrink_buffers();
        }
        std::mem::take(&mut self.start)
    }

    /// The minimum number of bytes that the current request still needs, at most `cap`: a hint for
    /// reserving buffer space.
    pub fn wanted(&self, cap: usize) -> usize {
        self.bytes_missing.min(cap)
    }

    /// Whether a request in the form of an array has begun, and is not complete.
    pub fn is_within_array(&self) -> bool {
        self.args_missing > 0
    }

    /// Skips that request as far as it has arrived, instead of parsing it. Returns how many bytes the caller has to
    /// remove. Call it after [`Parser::consume`], and again for as long as [`Parser::is_within_array`].
    pub fn skip(&mut self, buffer: &[u8], limits: &Limits) -> Result<usize, ProtocolError> {
        assert_eq!(self.start, 0, "the earlier requests were consumed");
        while self.args_missing > 0 {
            let bytes = match self.bulk_bytes {
                Some(bytes) => bytes,
                None => match self.read_bulk_bytes(buffer, limits)? {
                    Some(bytes) => bytes,
                    None => break,
                },
            };
            let arrived = buffer.len() - self.position;
            if arrived < bytes.saturating_add(2) {
                self.position += arrived.min(bytes);
                self.bulk_bytes = Some(bytes.saturating_sub(arrived));
                break;
            }
            self.position += bytes + 2;
            (self.bulk_bytes, self.args_missing) = (None, self.args_missing - 1);
        }
        (self.args, self.bytes_missing) = (Vec::new(), 0);
        Ok(std::mem::take(&mut self.position))
    }

    /// The arguments of the incomplete request that have arrived.
    pub fn args_read(&self) -> usize {
        if self.args_missing > 0 { self.args.len() } else { 0 }
    }

    /// Parses until a non-empty request is complete (its arguments are then in `args`) or the
    /// buffer ends.
    #[inline]
    fn advance(
        &mut self,
        buffer: &[u8],
        limits: &Limits,
    ) -> Result<Option<RequestKind>, ProtocolError> {
        assert!(buffer.len() >= self.start + self.position, "the read buffer lost bytes");
        self.bytes_missing = 0;
        if self.position == 0 {
            self.args.clear();
        }
        loop {
            let request = &buffer[self.start..];
            let (read, kind) = match request.first() {
                None => return Ok(None),
                Some(&first) if self.args_missing > 0 || first == b'*' => {
                    (self.read_array(request, limits)?, RequestKind::Array)
                }
                Some(_) => (self.read_inline(request, limits)?, RequestKind::Inline),
            };
            if !read {
                self.bytes_missing = self.bytes_missing.max(1);
                return Ok(None);
            }
            if !self.args.is_empty() {
                return Ok(Some(kind));
            }
            self.start += std::mem::take(&mut self.position);
        }
    }

    fn shrink_buffers(&mut self) {
        if self.args.capacity() > ARGS_RETAINED_MAX {
            self.args = Vec::new();
        }
        if self.unescaped.capacity() > UNESCAPED_BYTES_RETAINED_MAX {
            self.unescaped = Vec::new();
        }
    }

    /// Parses the received part of an array; returns whether it is complete.
    #[inline]
    fn read_array(&mut self, request: &[u8], limits: &Limits) -> Result<bool, ProtocolError> {
        if self.args_missing == 0 {
            let Some(count) = self.read_count(request, limits)? else {
                return Ok(false);
            };
            self.args_missing = count;
        }
        while self.args_missing > 0 {
            let bytes = match self.bulk_bytes {
                Some(bytes) => bytes,
                None => match self.read_bulk_bytes(request, limits)? {
                    Some(bytes) => bytes,
                    None => {
                        let begun = request.len() - self.position;
                        let all = self.args_missing.saturating_mul(ARG_BYTES_MIN);
                        self.bytes_missing = all.saturating_sub(begun);
                        return Ok(false);
                    }
                },
            };
            let arrived = request.len() - self.position;
            let needed = bytes.saturating_add(2);
            if arrived < needed {
                self.bulk_bytes = Some(bytes);
                let others = (self.args_missing - 1).saturating_mul(ARG_BYTES_MIN);
                self.bytes_missing = (needed - arrived).saturating_add(others);
                return Ok(false);
            }
            self.bulk_bytes = None;
            self.args.push(self.position..self.position + bytes);
            self.position += needed;
            self.args_missing -= 1;
        }
        Ok(true)
    }

    /// Parses the `*` line: the number of arguments, 0 for an empty or null array.
    #[inline]
    fn read_count(
        &mut self,
        request: &[u8],
        limits: &Limits,
    ) -> Result<Option<usize>, ProtocolError> {
        let Some(line) = self.read_line(request, b'*', limits)? else {
            return Ok(None);
        };
        let number = line.number.ok_or_else(|| protocol_error("invalid multibulk length"))?;
        let count = usize::try_from(number).unwrap_or(0);
        if count > limits.args_max {
            return Err(protocol_error("invalid multibulk length"));
        }
        if count > UNAUTHENTICATED_ARGS_MAX && !limits.authenticated {
            return Err(protocol_error("unauthenticated multibulk length"));
        }
        self.advance_past(&line);
        Ok(Some(count))
    }

    /// Parses the `$` line: the length of the next argument.
    #[inline]
    fn read_bulk_bytes(
        &mut self,
        request: &[u8],
        limits: &Limits,
    ) -> Result<Option<usize>, ProtocolError> {
        let Some(line) = self.read_line(request, b'$', limits)? else {
            return Ok(None);
        };
        let bytes = line
            .number
            .and_then(|number| usize::try_from(number).ok())
            .filter(|&bytes| bytes <= limits.bulk_bytes_max)
            .ok_or_else(|| protocol_error("invalid bulk length"))?;
        if bytes > UNAUTHENTICATED_BULK_BYTES_MAX && !limits.authenticated {
            return Err(protocol_error("unauthenticated bulk length"));
        }
        self.advance_past(&line);
        Ok(Some(bytes))
    }

    /// Parses the line at `position`: `marker`, a number, CR and one more byte. Does not advance,
    /// so that an invalid line is refused again.
    #[inline]
    fn read_line(
        &mut self,
        request: &[u8],
        marker: u8,
        limits: &Limits,
    ) -> Result<Option<Line>, ProtocolError> {
        let line = &request[self.position..];
        if line.first() == Some(&marker)
            && let Some((number, line_bytes)) = parse_line_fast(&line[1..])
        {
            let number = i64::try_from(number).ok();
            return Ok(Some(Line { number, bytes: 1 + line_bytes }));
        }
        self.read_line_slow(line, marker, limits)
    }

    fn read_line_slow(
        &mut self,
        line: &[u8],
        marker: u8,
        limits: &Limits,
    ) -> Result<Option<Line>, ProtocolError> {
        let too_big = match marker {
            b'*' => "too big mbulk count string",
            _ => "too big bulk count string",
        };
        let Some(end) = self.find_line_end(line, b'\r', limits, too_big)? else {
            return Ok(None);
        };
        if line.len() < end + 2 {
            return Ok(None);
        }
        if line[0] != marker {
            let (marker, got) = (char::from(marker), printable(line[0]));
            return Err(ProtocolError(format!("expected '{marker}', got '{got}'")));
        }
        // `end` is at least 1: if the first byte were the CR, the marker check above would have
        // failed.
        Ok(Some(Line { number: strict_integer(&line[1..end]), bytes: end + 2 }))
    }

    /// Parses an inline command; returns whether its line is complete.
    fn read_inline(&mut self, line: &[u8], limits: &Limits) -> Result<bool, ProtocolError> {
        let Some(end) = self.find_line_end(line, b'\n', limits, "too big inline request")? else {
            return Ok(false);
        };
        let text = line[..end].strip_suffix(b"\r").unwrap_or(&line[..end]);
        self.unescaped.clear();
        self.args.clear();
        inline::split(text, &mut self.unescaped, &mut self.args)
            .map_err(|inline::Unbalanced| protocol_error("unbalanced quotes in request"))?;
        self.position = end + 1;
        self.scanned = 0;
        Ok(true)
    }

    /// Finds the first `end` in `line`, searching only bytes that were not searched before.
    ///
    /// A line without an end in its first `inline_bytes_max + 1` bytes is too big. Redis searches
    /// everything that it has read, so its answer depends on how the network splits the line; this
    /// is its answer for a line that arrives byte by byte.
    fn find_line_end(
        &mut self,
        line: &[u8],
        end: u8,
        limits: &Limits,
        too_big: &str,
    ) -> Result<Option<usize>, ProtocolError> {
        let window = &line[..line.len().min(limits.inline_bytes_max.saturating_add(1))];
        let unsearched = window.get(self.scanned..).unwrap_or_default();
        // Redis searches with strchr, which stops at a NUL: such a line never ends, until it
        // exceeds the limit.
        match unsearched.iter().position(|&byte| byte == end || byte == 0) {
            Some(index) => {
                self.scanned += index;
                if window[self.scanned] == end {
                    return Ok(Some(self.scanned));
                }
            }
            None => self.scanned = window.len(),
        }
        match line.len() > limits.inline_bytes_max {
            true => Err(protocol_error(too_big)),
            false => Ok(None),
        }
    }

    #[inline]
    fn advance_past(&mut self, line: &Line) {
        self.position += line.bytes;
        self.scanned = 0;
    }
}

/// Fast path for nearly every request: a complete array of at most [`FAST_PATH_ARGS_MAX`] arguments.
/// Returns its size in bytes. `None` does not mean an error: the slow path parses the request
/// again, which the limited number of arguments keeps cheap.
#[inline]
fn parse_array_fast<'b>(
    request: &'b [u8],
    limits: &Limits,
    args: &mut ArgVec<'b>,
) -> Option<usize> {
    let (count, line_bytes) = parse_line_fast(request.strip_prefix(b"*")?)?;
    if count > FAST_PATH_ARGS_MAX.min(limits.args_max) {
        return None;
    }
    let bulk_bytes_max = limits.bulk_bytes_max.min(UNAUTHENTICATED_BULK_BYTES_MAX);
    let mut rest = &request[1 + line_bytes..];
    for _ in 0..count {
        let (bytes, line_bytes) = parse_line_fast(rest.strip_prefix(b"$")?)?;
        if bytes > bulk_bytes_max {
            return None;
        }
        let string = &rest[1 + line_bytes..];
        args.push(string.get(..bytes)?);
        rest = string.get(bytes + 2..)?;
    }
    Some(request.len() - rest.len())
}

/// A `*` or `$` line.
struct Line {
    /// The number after the marker, if it is valid.
    number: Option<i64>,
    /// The length of the line, including its end.
    bytes: usize,
}

#[cold]
fn protocol_error(text: &str) -> ProtocolError {
    ProtocolError(text.to_owned())
}

/// Formats a client's byte for an error text. CR and LF become a space, as in Redis; other
/// non-printable bytes are escaped, where Redis echoes them.
fn printable(byte: u8) -> String {
    match byte {
        b'\r' | b'\n' => " ".to_owned(),
        b' '..=b'~' => char::from(byte).to_string(),
        other => format!("\\x{other:02x}"),
    }
}

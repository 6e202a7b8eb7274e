//! Splits RESP into lines and bulk strings, wherever its segments are cut, for the readers of requests and replies.

use std::borrow::Cow;

use crate::tcp::Piece;

/// The bytes violate the protocol.
#[derive(Debug, PartialEq, Eq)]
pub struct ProtocolError;

/// The next part of a stream.
pub(super) enum Frame<'b> {
    /// The start of a line, which is buffered.
    PartialLine,
    /// A line, with its line end.
    Line(Cow<'b, [u8]>),
    /// A part of a bulk string, without the line end; `None` if it was not captured.
    String { content: Option<&'b [u8]>, is_last: bool },
}

#[derive(Debug)]
enum State {
    /// Out of sync: every read fails.
    Lost,
    Line,
    /// In a bulk string, this many bytes before the end of its line.
    String(u64),
}

/// Finds the frames in one direction of a connection.
#[derive(Debug)]
pub(super) struct Framer {
    state: State,
    /// The beginning of the current line, from earlier pieces.
    partial: Vec<u8>,
    bytes_max: usize,
}

impl Framer {
    /// Expects a line next. Lines have at most `bytes_max` bytes.
    pub(super) fn new(bytes_max: usize) -> Framer {
        Framer { state: State::Line, partial: Vec::new(), bytes_max }
    }

    /// Out of sync: every read fails.
    pub(super) fn lost() -> Framer {
        Framer { state: State::Lost, ..Framer::new(0) }
    }

    /// Call this after a line that announces a bulk string of `bytes` bytes.
    pub(super) fn expect_string(&mut self, bytes: u64) {
        self.state = State::String(bytes + 2);
    }

    /// Removes the next frame from `piece`, and returns it with its size on the wire; `None` if the piece is used up.
    ///
    /// Missing bytes can be skipped up to the end of a string, since its length is known, but no further.
    pub(super) fn next<'b>(
        &mut self,
        piece: &mut Piece<'b>,
    ) -> Result<Option<(Frame<'b>, u64)>, ProtocolError> {
        let (left, count, content) = match (&self.state, &mut *piece) {
            (_, Piece::Bytes([])) => return Ok(None),
            (State::Line, Piece::Bytes(bytes)) => {
                let before = bytes.len();
                let frame = self.take_line(bytes)?.map_or(Frame::PartialLine, Frame::Line);
                return Ok(Some((frame, (before - bytes.len()) as u64)));
            }
            (&State::String(left), Piece::Bytes(bytes)) => {
                let count = left.min(bytes.len() as u64);
                let (part, rest) = bytes.split_at(count as usize);
                *bytes = rest;
                // The last two bytes are the line end.
                (left, count, Some(&part[..left.saturating_sub(2).min(count) as usize]))
            }
            (&State::String(left), &mut Piece::Missing(count)) if count <= left => {
                *piece = Piece::Bytes(&[]);
                (left, count, None)
            }
            _ => return Err(ProtocolError),
        };
        let is_last = count == left;
        self.state = if is_last { State::Line } else { State::String(left - count) };
        Ok(Some((Frame::String { content, is_last }, count)))
    }

    /// Removes the next line, with its line end, from `bytes`; `None` if the line continues after them.
    fn take_line<'b>(
        &mut self,
        bytes: &mut &'b [u8],
    ) -> Result<Option<Cow<'b, [u8]>>, ProtocolError> {
        let end = bytes.iter().position(|byte| *byte == b'\n').map(|end| end + 1);
        let (part, rest) = bytes.split_at(end.unwrap_or(bytes.len()));
        *bytes = rest;
        if end.is_some() && self.partial.is_empty() {
            return Ok(Some(part.into()));
        }
        self.partial.extend_from_slice(part);
        if self.partial.len() > self.bytes_max || (end.is_none() && self.lacks_line_feed()) {
            return Err(ProtocolError);
        }
        Ok(end.map(|_| std::mem::take(&mut self.partial).into()))
    }

    /// Whether a count or length lacks its line feed. Servers skip two bytes after the digits without looking at
    /// the second one; the tracer gives up on a client that sends anything but a line feed there.
    fn lacks_line_feed(&self) -> bool {
        let is_header = self.partial.first().is_some_and(|first| b"*$".contains(first));
        is_header && self.partial.split_last().is_some_and(|(_, before)| before.contains(&b'\r'))
    }
}

/// Parses a length or count.
pub(super) fn length(text: &[u8]) -> Option<u64> {
    let digits = !text.is_empty() && text.len() <= 10 && text.iter().all(u8::is_ascii_digit);
    digits.then(|| text.iter().fold(0, |number, digit| number * 10 + u64::from(digit - b'0')))
}

//! Splits one direction of an HTTP/2 connection into frames, also from the middle of a connection.
//!
//! After missing bytes, reading resumes at the next segment that is a valid sequence of frames: senders write
//! whole frames, so segments usually begin with one.
//!
//! Leaves out: flow control, priorities and settings, which say nothing about calls.

mod hpack;
mod huffman;

pub use hpack::Header;
use hpack::Table;

use crate::tcp::Piece;

/// The connection preface, which a client sends first.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

const FRAME_HEADER_BYTES: usize = 9;
/// The limit on a frame's payload that Ringfort's nodes announce.
const FRAME_BYTES_MAX: usize = 256 * 1024;
/// Limit on a call's header block; those of Ringfort's nodes have some 200 bytes.
const BLOCK_BYTES_MAX: usize = 64 * 1024;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const PRIORITY: u8 = 2;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;

const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITISED: u8 = 0x20;

/// The frames that calls consist of.
#[derive(Debug, PartialEq, Eq)]
pub enum Frame<'a> {
    /// Headers at a stream's beginning or end.
    Headers {
        /// The stream.
        stream: u32,
        /// Without those that refer to headers from before the capture.
        headers: Vec<Header>,
        /// Nothing follows on this stream.
        last: bool,
    },
    /// A part of a data frame.
    Data {
        /// The stream.
        stream: u32,
        /// Whether this is the frame's first part, so that a message may begin here.
        begins: bool,
        /// The bytes.
        bytes: &'a [u8],
        /// Nothing follows on this stream.
        last: bool,
    },
    /// Data of this stream is missing.
    DataMissing(u32),
    /// The stream was reset, with this error code.
    Reset(u32, u32),
    /// Frames of any stream may be missing.
    Lost,
}

type Emit<'t> = &'t mut dyn FnMut(Frame<'_>);

#[derive(Clone, Copy, Debug, Default)]
struct FrameHeader {
    bytes: usize,
    kind: u8,
    flags: u8,
    stream: u32,
}

#[derive(Debug)]
enum ParserState {
    /// Out of sync.
    Lost,
    /// In the preface, of which this many bytes were read.
    Preface(usize),
    /// Before or in a frame's header.
    FrameHeader,
    /// In a frame's payload, this many bytes before its end.
    Payload(usize),
}

/// Reads the frames of one direction.
#[derive(Debug)]
pub struct FrameReader {
    state: ParserState,
    header: FrameHeader,
    /// The received part of a frame header, or of a payload that is not data.
    partial: Vec<u8>,
    /// Padding at the end of the current data frame.
    padding: usize,
    /// A header block that continues in the next frame: its stream, whether it ends that stream, and its bytes.
    block: Option<(u32, bool, Vec<u8>)>,
    table: Table,
}

impl FrameReader {
    /// Starts in the middle of a connection.
    pub fn mid_stream() -> FrameReader {
        FrameReader {
            state: ParserState::Lost,
            header: FrameHeader::default(),
            partial: Vec::new(),
            padding: 0,
            block: None,
            table: Table::default(),
        }
    }

    /// Starts at the beginning; `client` if this is the client's direction.
    pub fn from_start(client: bool) -> FrameReader {
        let state = if client { ParserState::Preface(0) } else { ParserState::FrameHeader };
        FrameReader { state, ..FrameReader::mid_stream() }
    }

    /// Takes the next piece, and emits its frames. Returns false if the connection does not speak HTTP/2.
    pub fn read(&mut self, piece: Piece<'_>, emit: Emit<'_>) -> bool {
        match piece {
            Piece::Bytes(bytes) => self.read_bytes(bytes, emit),
            Piece::Missing(count) => {
                self.skip(count, emit);
                true
            }
        }
    }

    fn skip(&mut self, count: u64, emit: Emit<'_>) {
        if let ParserState::Payload(left) = &mut self.state
            && self.header.kind == DATA
            && count < *left as u64
        {
            *left -= count as usize;
            emit(Frame::DataMissing(self.header.stream));
            return;
        }
        self.lose_sync(emit);
    }

    fn lose_sync(&mut self, emit: Emit<'_>) {
        if !matches!(self.state, ParserState::Lost) {
            *self = FrameReader::mid_stream();
            emit(Frame::Lost);
        }
    }

    fn read_bytes(&mut self, mut bytes: &[u8], emit: Emit<'_>) -> bool {
        if matches!(self.state, ParserState::Lost) {
            if !is_frame_sequence(bytes) {
                return true;
            }
            self.state = ParserState::FrameHeader;
        }
        while !bytes.is_empty() {
            match self.state {
                ParserState::Preface(read) => {
                    let count = bytes.len().min(PREFACE.len() - read);
                    if bytes[..count] != PREFACE[read..read + count] {
                        return false;
                    }
                    bytes = &bytes[count..];
                    let read = read + count;
                    self.state = if read == PREFACE.len() {
                        ParserState::FrameHeader
                    } else {
                        ParserState::Preface(read)
                    };
                }
                ParserState::FrameHeader => {
                    let count = bytes.len().min(FRAME_HEADER_BYTES - self.partial.len());
                    self.partial.extend_from_slice(&bytes[..count]);
                    bytes = &bytes[count..];
                    if self.partial.len() == FRAME_HEADER_BYTES {
                        let Some(header) = read_frame_header(&self.partial) else {
                            self.lose_sync(emit);
                            return true;
                        };
                        self.partial.clear();
                        self.header = header;
                        self.padding = 0;
                        self.state = ParserState::Payload(header.bytes);
                        self.finish_empty(emit);
                    }
                }
                ParserState::Payload(left) => {
                    let count = bytes.len().min(left);
                    let (part, rest) = bytes.split_at(count);
                    bytes = rest;
                    self.payload(part, left, emit);
                }
                // After a damaged header block, the rest of this segment cannot be trusted either.
                ParserState::Lost => return true,
            }
        }
        true
    }

    /// A frame without payload is complete with its header.
    fn finish_empty(&mut self, emit: Emit<'_>) {
        if self.header.bytes == 0 {
            self.payload(&[], 0, emit);
        }
    }

    /// Takes the next bytes of a payload of which `left` bytes were still to come.
    fn payload(&mut self, mut part: &[u8], left: usize, emit: Emit<'_>) {
        let left_after = left - part.len();
        self.state = if left_after == 0 {
            ParserState::FrameHeader
        } else {
            ParserState::Payload(left_after)
        };
        let FrameHeader { kind, flags, stream, bytes } = self.header;
        if kind == DATA {
            let begins = left == bytes;
            if begins && flags & PADDED != 0 && !part.is_empty() {
                self.padding = part[0].into();
                part = &part[1..];
            }
            let data = part.len().min((left_after + part.len()).saturating_sub(self.padding));
            let last = left_after == 0 && flags & END_STREAM != 0;
            emit(Frame::Data { stream, begins, bytes: &part[..data], last });
            return;
        }
        self.partial.extend_from_slice(part);
        if left_after == 0 {
            let payload = std::mem::take(&mut self.partial);
            self.control_frame(&payload, emit);
            self.partial = payload;
            self.partial.clear();
        }
    }

    /// Handles a complete frame that is not data.
    fn control_frame(&mut self, payload: &[u8], emit: Emit<'_>) {
        let FrameHeader { kind, flags, stream, .. } = self.header;
        match kind {
            HEADERS => {
                let Some(fragment) = unpadded(payload, flags) else { return self.lose_sync(emit) };
                let block = fragment.to_vec();
                self.block = Some((stream, flags & END_STREAM != 0, block));
            }
            CONTINUATION => match &mut self.block {
                Some((open, _, block))
                    if *open == stream && block.len() + payload.len() <= BLOCK_BYTES_MAX =>
                {
                    block.extend_from_slice(payload);
                }
                _ => return self.lose_sync(emit),
            },
            RESET => {
                let code = payload.first_chunk().map_or(0, |code| u32::from_be_bytes(*code));
                emit(Frame::Reset(stream, code));
            }
            _ => {}
        }
        if matches!(kind, HEADERS | CONTINUATION) && flags & END_HEADERS != 0 {
            let Some((stream, last, block)) = self.block.take() else { return };
            match self.table.read(&block) {
                Ok(headers) => emit(Frame::Headers { stream, headers, last }),
                Err(hpack::BadBlock) => self.lose_sync(emit),
            }
        }
    }
}

fn unpadded(mut payload: &[u8], flags: u8) -> Option<&[u8]> {
    let mut padding = 0;
    if flags & PADDED != 0 {
        let (first, rest) = payload.split_first()?;
        (padding, payload) = (usize::from(*first), rest);
    }
    if flags & PRIORITISED != 0 {
        payload = payload.get(5..)?;
    }
    payload.get(..payload.len().checked_sub(padding)?)
}

/// Parses a frame header. `None` if Ringfort's nodes never send such a one, so that the reader must be out of
/// sync.
fn read_frame_header(bytes: &[u8]) -> Option<FrameHeader> {
    let [a, b, c, kind, flags, s0, s1, s2, s3] = *bytes.first_chunk()?;
    let bytes = u32::from_be_bytes([0, a, b, c]) as usize;
    let stream = u32::from_be_bytes([s0, s1, s2, s3]);
    let client_stream = stream & 0x8000_0001 == 1;
    let fits = match kind {
        DATA => client_stream && flags & !(END_STREAM | PADDED) == 0,
        HEADERS => {
            let known = END_STREAM | END_HEADERS | PADDED | PRIORITISED;
            client_stream && flags & !known == 0 && bytes > 0
        }
        PRIORITY => client_stream && bytes == 5 && flags == 0,
        RESET => client_stream && bytes == 4 && flags == 0,
        SETTINGS => stream == 0 && bytes.is_multiple_of(6) && flags & !1 == 0,
        PING => stream == 0 && bytes == 8 && flags & !1 == 0,
        GOAWAY => stream == 0 && bytes >= 8 && flags == 0,
        WINDOW_UPDATE => (stream == 0 || client_stream) && bytes == 4 && flags == 0,
        CONTINUATION => client_stream && flags & !END_HEADERS == 0,
        _ => false,
    };
    (fits && bytes <= FRAME_BYTES_MAX).then_some(FrameHeader { bytes, kind, flags, stream })
}

/// Whether these bytes are a sequence of frames, of which the last may be incomplete.
fn is_frame_sequence(mut bytes: &[u8]) -> bool {
    if bytes.len() < FRAME_HEADER_BYTES {
        return false;
    }
    while bytes.len() >= FRAME_HEADER_BYTES {
        let Some(header) = read_frame_header(bytes) else { return false };
        bytes = bytes.get(FRAME_HEADER_BYTES + header.bytes..).unwrap_or_default();
    }
    true
}

#[cfg(test)]
mod tests;

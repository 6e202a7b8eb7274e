//! Splits a server's output into frames: replies, or the lines and raw bytes of the replication protocol.

use bytes::{Buf, Bytes, BytesMut};
use resp::{ReplyDecoder, Value, encode_request};
use tokio_util::codec::{Decoder, Encoder};

use crate::ClientError;

/// The longest line. Those before a snapshot have about 60 bytes.
pub(crate) const LINE_BYTES_MAX: usize = 64 << 10;
/// Buffer space for each read from the socket. Smaller reads would need more system calls.
const READ_BYTES: usize = 256 << 10;

/// Which kind of frame to decode next. Only the caller knows: a snapshot starts like a bulk string.
#[derive(Clone, Copy)]
pub(crate) enum Expected {
    Reply,
    Line,
    Raw { bytes_max: usize },
}

/// A frame of the [`Expected`] kind.
pub(crate) enum Frame {
    Reply(Value),
    Bytes(Bytes),
}

pub(crate) struct Codec {
    replies: ReplyDecoder,
    pub(crate) expected: Expected,
    /// Whether [`Codec::decode`] was called since this was reset, which it is after every read.
    pub(crate) has_read: bool,
}

impl Codec {
    pub(crate) fn new(reply_bytes_max: usize) -> Codec {
        Codec {
            replies: ReplyDecoder::new(reply_bytes_max),
            expected: Expected::Reply,
            has_read: false,
        }
    }

    pub(crate) fn decode_reply(
        &mut self,
        buffer: &mut BytesMut,
    ) -> Result<Option<Value>, ClientError> {
        Ok(self.replies.decode(buffer)?)
    }
}

impl Decoder for Codec {
    type Item = Frame;
    type Error = ClientError;

    fn decode(&mut self, buffer: &mut BytesMut) -> Result<Option<Frame>, ClientError> {
        self.has_read = true;
        let frame = match self.expected {
            Expected::Reply => self.decode_reply(buffer)?.map(Frame::Reply),
            Expected::Line => decode_line(buffer)?.map(Frame::Bytes),
            Expected::Raw { .. } if buffer.is_empty() => None,
            Expected::Raw { bytes_max } => {
                Some(Frame::Bytes(buffer.split_to(bytes_max.min(buffer.len())).freeze()))
            }
        };
        if frame.is_none() {
            buffer.reserve(READ_BYTES);
        }
        Ok(frame)
    }

    /// A truncated frame is reported as [`ClientError::Closed`], like any other end of the stream.
    fn decode_eof(&mut self, buffer: &mut BytesMut) -> Result<Option<Frame>, ClientError> {
        self.decode(buffer)
    }
}

impl<A: AsRef<[u8]>> Encoder<&[A]> for Codec {
    type Error = ClientError;

    fn encode(&mut self, args: &[A], out: &mut BytesMut) -> Result<(), ClientError> {
        encode_request(args, out);
        Ok(())
    }
}

fn decode_line(buffer: &mut BytesMut) -> Result<Option<Bytes>, ClientError> {
    let blank = buffer.iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count();
    buffer.advance(blank);
    match buffer.iter().position(|byte| *byte == b'\n') {
        Some(end) => Ok(Some(buffer.split_to(end + 1).freeze())),
        None if buffer.len() > LINE_BYTES_MAX => Err(ClientError::LineTooLong),
        None => Ok(None),
    }
}

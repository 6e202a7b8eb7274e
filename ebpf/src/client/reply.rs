//! Parses replies in RESP2 and RESP3, also if bytes within a string are missing.
//!
//! Only a reply's kind, size and the beginning of its text are kept. `resp::ReplyDecoder` builds whole values,
//! which would cost the tracer more than everything else it does; the tests compare with it.

use super::framing::{Frame, Framer, ProtocolError, length};
use crate::tcp::Piece;

/// Bytes kept of a status, an error or a string: what fits a line.
const TEXT_BYTES_KEPT: usize = 128;

/// The longest line: an error that repeats what a client sent.
const LINE_BYTES_MAX: usize = 1 << 20;

/// The type of a reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Kind {
    /// `+text`
    #[default]
    Status,
    /// `-text` or a bulk error
    Error,
    /// `:n`
    Integer,
    /// A bulk string or a verbatim string.
    Bulk,
    /// No value, or no array.
    Null,
    /// An array or a set.
    Array,
    /// A map.
    Map,
    /// An out-of-band message.
    Push,
    /// A double, a boolean, or a number past 64 bits.
    Other,
}

/// One reply.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reply {
    /// Its type.
    pub kind: Kind,
    /// The beginning of its text, or of the text of an array's first element.
    pub text: Vec<u8>,
    /// Bytes of a string, elements of an array, pairs of a map; else 0.
    pub length: u64,
    /// Bytes of the reply on the wire.
    pub bytes: u64,
}

/// An array of which elements are still to come.
#[derive(Debug)]
struct Open {
    missing: u64,
    /// It is an attribute, which describes the value after it.
    attribute: bool,
}

/// Reads a connection's replies.
#[derive(Debug)]
pub struct ReplyReader {
    framer: Framer,
    /// Incomplete arrays, outermost first.
    open: Vec<Open>,
    /// Whether the reply's kind is known.
    started: bool,
    /// The next value is the first element of the outermost array.
    first_follows: bool,
    /// Whether the current value's text is kept.
    keeps: bool,
    reply: Reply,
}

impl ReplyReader {
    /// Expects a reply next.
    pub fn from_start() -> ReplyReader {
        ReplyReader {
            framer: Framer::new(LINE_BYTES_MAX),
            open: Vec::new(),
            started: false,
            first_follows: false,
            keeps: false,
            reply: Reply::default(),
        }
    }

    /// Out of sync: every read fails.
    pub fn lost() -> ReplyReader {
        ReplyReader { framer: Framer::lost(), ..ReplyReader::from_start() }
    }

    /// Takes the next piece, and emits the replies that it completes.
    pub fn read(
        &mut self,
        piece: Piece<'_>,
        emit: &mut dyn FnMut(Reply),
    ) -> Result<(), ProtocolError> {
        self.read_frames(piece, emit).inspect_err(|_| *self = ReplyReader::lost())
    }

    fn read_frames(
        &mut self,
        mut piece: Piece<'_>,
        emit: &mut dyn FnMut(Reply),
    ) -> Result<(), ProtocolError> {
        while let Some((frame, bytes)) = self.framer.next(&mut piece)? {
            self.reply.bytes += bytes;
            match frame {
                Frame::PartialLine => {}
                Frame::Line(line) => self.read_line(&line, emit)?,
                Frame::String { content, is_last } => {
                    self.keeps &= content.is_some();
                    self.keep(content.unwrap_or_default());
                    if is_last {
                        self.end_value(emit);
                    }
                }
            }
        }
        Ok(())
    }

    fn read_line(&mut self, line: &[u8], emit: &mut dyn FnMut(Reply)) -> Result<(), ProtocolError> {
        let line = line.strip_suffix(b"\r\n").ok_or(ProtocolError)?;
        let (&marker, text) = line.split_first().ok_or(ProtocolError)?;
        let null = text == b"-1";
        let kind = match marker {
            b'*' | b'$' if null => Kind::Null,
            b'+' => Kind::Status,
            b'-' | b'!' => Kind::Error,
            b':' => Kind::Integer,
            b'$' | b'=' => Kind::Bulk,
            b'_' => Kind::Null,
            b'*' | b'~' => Kind::Array,
            b'%' => Kind::Map,
            b'>' => Kind::Push,
            b',' | b'#' | b'(' => Kind::Other,
            b'|' => {
                let missing = length(text).ok_or(ProtocolError)? * 2;
                return self.open_aggregate(Open { missing, attribute: true }, emit);
            }
            _ => return Err(ProtocolError),
        };
        let top = !self.started && !self.open.last().is_some_and(|open| open.attribute);
        // The first element's text stands for its array.
        self.keeps = std::mem::take(&mut self.first_follows) || top;
        if top {
            self.started = true;
            self.reply.kind = kind;
            self.first_follows = matches!(kind, Kind::Array | Kind::Map | Kind::Push);
        }
        if kind == Kind::Null {
            self.end_value(emit);
            return Ok(());
        }
        let size = match marker {
            b'$' | b'=' | b'!' | b'*' | b'~' | b'>' | b'%' => length(text).ok_or(ProtocolError)?,
            _ => {
                self.keep(text);
                self.end_value(emit);
                return Ok(());
            }
        };
        if top {
            self.reply.length = size;
        }
        match kind {
            Kind::Bulk | Kind::Error => {
                self.framer.expect_string(size);
                Ok(())
            }
            Kind::Map => self.open_aggregate(Open { missing: size * 2, attribute: false }, emit),
            _ => self.open_aggregate(Open { missing: size, attribute: false }, emit),
        }
    }

    fn open_aggregate(
        &mut self,
        open: Open,
        emit: &mut dyn FnMut(Reply),
    ) -> Result<(), ProtocolError> {
        if self.open.len() == resp::REPLY_DEPTH_MAX {
            return Err(ProtocolError);
        }
        match open {
            Open { missing: 0, attribute: true } => {}
            Open { missing: 0, .. } => self.end_value(emit),
            open => self.open.push(open),
        }
        Ok(())
    }

    fn keep(&mut self, bytes: &[u8]) {
        if self.keeps {
            let room = TEXT_BYTES_KEPT - self.reply.text.len();
            self.reply.text.extend_from_slice(&bytes[..bytes.len().min(room)]);
        }
    }

    /// Completes a value, and with it perhaps the arrays around it and the reply.
    fn end_value(&mut self, emit: &mut dyn FnMut(Reply)) {
        while let Some(open) = self.open.last_mut() {
            open.missing -= 1;
            if open.missing > 0 {
                return;
            }
            let attribute = open.attribute;
            self.open.pop();
            if attribute {
                return;
            }
        }
        self.started = false;
        self.first_follows = false;
        emit(std::mem::take(&mut self.reply));
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use proptest::prelude::*;
    use resp::{Protocol, ReplyDecoder, Value};

    use super::*;

    fn replies() -> impl Strategy<Value = resp::Reply<'static>> {
        let text = prop::collection::vec(any::<u8>(), 0..200);
        let leaf = prop_oneof![
            "[a-z ]{0,20}".prop_map(|text| resp::Reply::Error(format!("ERR {text}").into())),
            any::<i64>().prop_map(resp::Reply::Integer),
            text.prop_map(|text| resp::Reply::Bulk(text.into())),
            Just(resp::Reply::Null),
        ];
        leaf.prop_recursive(3, 20, 5, |inner| {
            prop::collection::vec(inner, 0..5).prop_map(resp::Reply::Array)
        })
    }

    fn kind(value: &Value) -> Kind {
        match value {
            Value::Status(_) => Kind::Status,
            Value::Error(_) => Kind::Error,
            Value::Integer(_) => Kind::Integer,
            Value::Bulk(_) | Value::Verbatim(..) => Kind::Bulk,
            Value::Null => Kind::Null,
            Value::Array(_) | Value::Set(_) => Kind::Array,
            Value::Map(_) => Kind::Map,
            Value::Push(_) => Kind::Push,
            Value::Double(_) | Value::Boolean(_) | Value::BigNumber(_) => Kind::Other,
        }
    }

    fn read_in_pieces(bytes: &[u8], cuts: &[usize]) -> Vec<Reply> {
        let mut reader = ReplyReader::from_start();
        let mut read = Vec::new();
        let mut rest = bytes;
        for size in cuts.iter().cycle() {
            let (piece, after) = rest.split_at(rest.len().min(*size));
            reader.read(Piece::Bytes(piece), &mut |reply| read.push(reply)).unwrap();
            rest = after;
            if rest.is_empty() {
                break;
            }
        }
        read
    }

    proptest! {
        #[test]
        fn replies_match_those_of_the_clients_decoder(
            replies in prop::collection::vec(replies(), 0..10),
            cuts in prop::collection::vec(1..300_usize, 1..9),
            resp3 in any::<bool>(),
        ) {
            let mut bytes = BytesMut::new();
            let protocol = if resp3 { Protocol::Resp3 } else { Protocol::Resp2 };
            for reply in &replies {
                reply.encode(protocol, &mut bytes);
            }
            let read = read_in_pieces(&bytes, &cuts);
            prop_assert_eq!(read.len(), replies.len());
            let mut decoder = ReplyDecoder::new(1 << 20);
            for reply in read {
                let before = bytes.len();
                let value = decoder.decode(&mut bytes).unwrap().unwrap();
                prop_assert_eq!(reply.kind, kind(&value));
                prop_assert_eq!(reply.bytes, (before - bytes.len()) as u64);
                if let Value::Bulk(text) = &value {
                    prop_assert_eq!(&reply.text[..], &text[..text.len().min(TEXT_BYTES_KEPT)]);
                }
            }
        }

        #[test]
        fn arbitrary_input_never_panics(pieces in prop::collection::vec(
            "[*$%|>~:+0-9\r\n -]{0,9}(\r\n)?", 0..40)) {
            let mut reader = ReplyReader::from_start();
            for piece in pieces {
                if reader.read(Piece::Bytes(piece.as_bytes()), &mut |_| {}).is_err() {
                    reader = ReplyReader::from_start();
                }
                let _ = reader.read(Piece::Missing(piece.len() as u64), &mut |_| {});
            }
        }
    }

    #[test]
    fn missing_bytes_are_skipped_up_to_the_end_of_a_string() {
        let mut reader = ReplyReader::from_start();
        let mut read = Vec::new();
        let mut emit = |reply: Reply| read.push(reply);
        reader.read(Piece::Bytes(b"$100\r\nab"), &mut emit).unwrap();
        reader.read(Piece::Missing(100), &mut emit).unwrap();
        reader.read(Piece::Bytes(b"+OK\r\n"), &mut emit).unwrap();
        assert_eq!(reader.read(Piece::Missing(1), &mut emit), Err(ProtocolError));
        assert_eq!((&read[0].text[..], read[0].length, read[0].bytes), (&b"ab"[..], 100, 108));
        assert_eq!(read[1].text, b"OK");
    }

    #[test]
    fn an_attribute_is_not_the_reply() {
        let read = read_in_pieces(b"|1\r\n+ttl\r\n:5\r\n$1\r\nv\r\n>2\r\n+message\r\n+x\r\n", &[1]);
        assert_eq!(
            read.iter().map(|reply| reply.kind).collect::<Vec<_>>(),
            [Kind::Bulk, Kind::Push]
        );
        assert_eq!(read[1].text, b"message");
    }
}

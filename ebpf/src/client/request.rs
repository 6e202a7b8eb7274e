//! Parses requests in constant memory, also if bytes within an argument are missing.
//!
//! `resp::Parser` needs a whole request in one buffer. A tracer cannot provide that: values may have hundreds of
//! megabytes, and parts of them may be missing, which does no harm within a value since its length is known. So
//! only the beginning of each argument is kept. Inline commands, which have no lengths, are left to
//! `resp::Parser`; the tests compare with it, too.

use resp::{Limits, Parser};

use super::framing::{Frame, Framer, ProtocolError, length};
use crate::fingerprint::Fingerprint;
use crate::tcp::Piece;

/// Arguments kept to show them, and bytes of each: enough for the key of an XREADGROUP with all its options.
/// Longer keys are cut.
const ARGS_KEPT: usize = 12;
const ARG_BYTES_KEPT: usize = 128;
/// Initial capacity for the kept bytes, as growing costs more than parsing: a name, a key and a number.
const KEPT_BYTES_USUAL: usize = 64;

/// The longest line: an inline command.
const LINE_BYTES_MAX: usize = resp::INLINE_BYTES_MAX;

/// One request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// The beginnings of the first arguments, concatenated.
    kept: Vec<u8>,
    /// Where each of them ends in `kept`, and whether it is the whole argument.
    ends: Vec<(u32, bool)>,
    /// How many arguments there are.
    pub args: u64,
    /// Bytes of the request on the wire.
    pub bytes: u64,
    /// Covers all arguments; `None` if some bytes of them are missing.
    pub fingerprint: Option<Fingerprint>,
}

impl Request {
    /// The beginning of an argument, if it is one of the first.
    pub fn arg(&self, index: usize) -> Option<&[u8]> {
        let end = self.ends.get(index)?.0 as usize;
        let start = index.checked_sub(1).map_or(0, |before| self.ends[before].0 as usize);
        Some(&self.kept[start..end])
    }

    /// Whether [`Request::arg`] returns the whole argument.
    pub fn is_whole(&self, index: usize) -> bool {
        self.ends.get(index).is_some_and(|(_, whole)| *whole)
    }

    /// Removes all arguments but the command's name.
    pub fn forget_args(&mut self) {
        self.ends.truncate(1);
    }

    /// Whether an argument is this word, regardless of case.
    pub fn is(&self, index: usize, word: &str) -> bool {
        self.arg(index).is_some_and(|arg| arg.eq_ignore_ascii_case(word.as_bytes()))
    }
}

/// Reads a connection's requests.
#[derive(Debug)]
pub struct RequestReader {
    framer: Framer,
    /// Arguments of the current request that are still to come.
    args_missing: u64,
    /// The rest of the current argument is not kept: it is too long, or some bytes of it are missing.
    truncated: bool,
    request: Request,
}

impl RequestReader {
    /// Expects a request next.
    pub fn from_start() -> RequestReader {
        RequestReader {
            framer: Framer::new(LINE_BYTES_MAX),
            args_missing: 0,
            truncated: false,
            request: empty_request(),
        }
    }

    /// Out of sync: every read fails.
    pub fn lost() -> RequestReader {
        RequestReader { framer: Framer::lost(), ..RequestReader::from_start() }
    }

    /// Takes the next piece, and emits the requests that it completes.
    pub fn read(
        &mut self,
        piece: Piece<'_>,
        emit: &mut dyn FnMut(Request),
    ) -> Result<(), ProtocolError> {
        self.read_frames(piece, emit).inspect_err(|_| *self = RequestReader::lost())
    }

    fn read_frames(
        &mut self,
        mut piece: Piece<'_>,
        emit: &mut dyn FnMut(Request),
    ) -> Result<(), ProtocolError> {
        while let Some((frame, bytes)) = self.framer.next(&mut piece)? {
            self.request.bytes += bytes;
            match frame {
                Frame::PartialLine => {}
                Frame::Line(line) => self.read_line(&line, emit)?,
                Frame::String { content, is_last } => {
                    self.read_arg(content);
                    if is_last {
                        self.finish_arg(emit);
                    }
                }
            }
        }
        Ok(())
    }

    fn read_line(
        &mut self,
        line: &[u8],
        emit: &mut dyn FnMut(Request),
    ) -> Result<(), ProtocolError> {
        let text = line.strip_suffix(b"\r\n").unwrap_or(&line[..line.len() - 1]);
        if self.args_missing > 0 {
            let bytes = text.strip_prefix(b"$").and_then(length).ok_or(ProtocolError)?;
            if let Some(fingerprint) = &mut self.request.fingerprint {
                fingerprint.begin_arg(bytes);
            }
            self.framer.expect_string(bytes);
            return Ok(());
        }
        match text.strip_prefix(b"*") {
            // Redis skips empty arrays, too.
            Some(b"-1" | b"0") => self.request = empty_request(),
            Some(count) => {
                self.args_missing = length(count).ok_or(ProtocolError)?;
                self.request.args = self.args_missing;
            }
            None => self.read_inline(line, emit)?,
        }
        Ok(())
    }

    fn read_inline(
        &mut self,
        line: &[u8],
        emit: &mut dyn FnMut(Request),
    ) -> Result<(), ProtocolError> {
        let bytes = self.request.bytes;
        let mut parser = Parser::new();
        let parsed = parser.next(line, &Limits::default()).map_err(|_| ProtocolError)?;
        let mut request = Request { bytes, ..empty_request() };
        for arg in parsed.iter().flatten() {
            request.args += 1;
            if let Some(fingerprint) = &mut request.fingerprint {
                fingerprint.begin_arg(arg.len() as u64);
                fingerprint.add(arg);
            }
            let whole = keep(&mut request, arg);
            end_arg(&mut request, whole);
        }
        self.request = empty_request();
        if request.args > 0 {
            emit(request);
        }
        Ok(())
    }

    /// Takes the next bytes of an argument; `None` if they were not captured.
    fn read_arg(&mut self, content: Option<&[u8]>) {
        match (content, &mut self.request.fingerprint) {
            (Some(content), Some(fingerprint)) => fingerprint.add(content),
            (_, fingerprint) => *fingerprint = None,
        }
        self.truncated =
            self.truncated || !content.is_some_and(|content| keep(&mut self.request, content));
    }

    fn finish_arg(&mut self, emit: &mut dyn FnMut(Request)) {
        end_arg(&mut self.request, !std::mem::take(&mut self.truncated));

        self.args_missing -= 1;
        if self.args_missing == 0 {
            emit(std::mem::replace(&mut self.request, empty_request()));
        }
    }
}

fn empty_request() -> Request {
    Request { fingerprint: Some(Fingerprint::default()), ..Request::default() }
}

/// Keeps an argument's next bytes; false if some of them exceed the limits.
fn keep(request: &mut Request, bytes: &[u8]) -> bool {
    if request.ends.len() == ARGS_KEPT {
        return false;
    }
    if request.kept.capacity() == 0 {
        request.kept.reserve(KEPT_BYTES_USUAL);
        request.ends.reserve(ARGS_KEPT);
    }
    let start = request.ends.last().map_or(0, |(end, _)| *end as usize);
    let room = ARG_BYTES_KEPT - (request.kept.len() - start);
    request.kept.extend_from_slice(&bytes[..bytes.len().min(room)]);
    bytes.len() <= room
}

fn end_arg(request: &mut Request, whole: bool) {
    if request.ends.len() < ARGS_KEPT {
        request.ends.push((request.kept.len() as u32, whole));
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use proptest::prelude::*;

    use super::*;

    fn requests() -> impl Strategy<Value = Vec<Vec<Vec<u8>>>> {
        let arg = prop::collection::vec(any::<u8>(), 0..200);
        prop::collection::vec(prop::collection::vec(arg, 1..16), 0..12)
    }

    fn encode(requests: &[Vec<Vec<u8>>]) -> Vec<u8> {
        let mut out = BytesMut::new();
        for args in requests {
            resp::encode_request(args, &mut out);
        }
        out.to_vec()
    }

    proptest! {
        /// The server's parser is the reference.
        #[test]
        fn requests_match_those_of_the_servers_parser(
            requests in requests(), cuts in prop::collection::vec(1..400_usize, 1..9),
        ) {
            let bytes = encode(&requests);
            let mut reader = RequestReader::from_start();
            let mut read = Vec::new();
            let mut rest = &bytes[..];
            for size in cuts.iter().cycle() {
                let (piece, after) = rest.split_at(rest.len().min(*size));
                let done = reader.read(Piece::Bytes(piece), &mut |request| read.push(request));
                prop_assert_eq!(done, Ok(()));
                rest = after;
                if rest.is_empty() {
                    break;
                }
            }
            let mut parser = Parser::new();
            for request in &read {
                let args = parser.next(&bytes, &Limits::default()).unwrap().unwrap();
                prop_assert_eq!(request.args, args.len() as u64);
                prop_assert_eq!(request.fingerprint, Some(Fingerprint::of(&args)));
                for (index, arg) in args.iter().take(ARGS_KEPT).enumerate() {
                    prop_assert_eq!(request.arg(index), Some(&arg[..arg.len().min(ARG_BYTES_KEPT)]));
                }
            }
            prop_assert_eq!(read.len(), requests.len());
            prop_assert_eq!(read.iter().map(|request| request.bytes).sum::<u64>(), bytes.len() as u64);
        }

        #[test]
        fn arbitrary_input_never_panics(pieces in prop::collection::vec(
            prop_oneof![
                "[*$0-9\r\n a-z'\"-]{0,12}".prop_map(String::into_bytes),
                prop::collection::vec(any::<u8>(), 0..9),
            ], 0..30)) {
            let mut reader = RequestReader::from_start();
            for piece in pieces {
                if reader.read(Piece::Bytes(&piece), &mut |_| {}).is_err() {
                    reader = RequestReader::from_start();
                }
                let _ = reader.read(Piece::Missing(piece.len() as u64), &mut |_| {});
            }
        }
    }

    #[test]
    fn a_header_without_a_line_feed_is_a_protocol_error() {
        let mut reader = RequestReader::from_start();
        // The server accepts this as a request of one argument.
        let bytes = Piece::Bytes(b"*1\r;$4\r;PING\r\n");
        assert_eq!(reader.read(bytes, &mut |_| panic!("it is not understood")), Err(ProtocolError));
        let mut reader = RequestReader::from_start();
        assert_eq!(reader.read(Piece::Bytes(b"*1\r;$4"), &mut |_| {}), Err(ProtocolError));
    }

    #[test]
    fn missing_bytes_within_a_value_leave_the_stream_in_sync() {
        let mut reader = RequestReader::from_start();
        let mut read = Vec::new();
        let mut emit = |request: Request| read.push(request);
        reader.read(Piece::Bytes(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$100\r\nab"), &mut emit).unwrap();
        reader.read(Piece::Missing(90), &mut emit).unwrap();
        reader.read(Piece::Bytes(b"12345678\r\nPING hello\r\n"), &mut emit).unwrap();
        reader.read(Piece::Bytes(b"*2\r\n$4\r\nECHO\r\n$5\r\nab"), &mut emit).unwrap();
        reader.read(Piece::Missing(5), &mut emit).unwrap();
        assert_eq!(reader.read(Piece::Missing(1), &mut emit), Err(ProtocolError));
        assert_eq!((read[0].arg(1), read[0].fingerprint), (Some(&b"k"[..]), None));
        assert_eq!((read[1].args, read[1].arg(1)), (2, Some(&b"hello"[..])));
        assert_eq!((read[2].arg(1), read[2].is_whole(1)), (Some(&b"ab"[..]), false));
    }
}

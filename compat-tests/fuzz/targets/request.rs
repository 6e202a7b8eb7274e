//! Parses arbitrary bytes as requests: never panics, and the requests and the error do not depend
//! on how the bytes are split.

use resp::{Limits, Parser};

/// Runs one input; panics if it finds a bug.
pub(crate) fn run(input: &[u8]) {
    let Some((&cut, input)) = input.split_first() else { return };
    for limits in [Limits::authenticated(4096), Limits::unauthenticated()] {
        let whole = parse(input, input.len().max(1), &limits);
        assert_eq!(whole, parse(input, usize::from(cut % 13) + 1, &limits));
    }
}

/// Parses the input in pieces of `piece_bytes`; returns its requests and the error at the end.
fn parse(input: &[u8], piece_bytes: usize, limits: &Limits) -> (Vec<Vec<Vec<u8>>>, Option<String>) {
    let (mut parser, mut buffer, mut requests) = (Parser::new(), Vec::new(), Vec::new());
    for piece in input.chunks(piece_bytes) {
        buffer.extend_from_slice(piece);
        loop {
            match parser.next(&buffer, limits) {
                Ok(Some(args)) => requests.push(args.iter().map(|arg| arg.to_vec()).collect()),
                Ok(None) => break,
                Err(error) => return (requests, Some(error.to_string())),
            }
        }
        buffer.drain(..parser.consume());
    }
    (requests, None)
}

//! The replication stream: what the source executed, in order.

use bytes::Bytes;
use resp::{Limits, Parser};

use crate::Command;

/// Commands in the replication stream that change no data.
const IGNORED: [&[u8]; 4] = [b"PING", b"REPLCONF", b"PUBLISH", b"SPUBLISH"];
/// The largest transaction, which is in memory until its EXEC. Redis takes no more from a client,
/// by default.
const TRANSACTION_BYTES_MAX: usize = 1 << 30;

/// Why the stream cannot be parsed any further.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StreamError {
    #[error("{0}")]
    Syntax(resp::ProtocolError),
    #[error("a SELECT without a database")]
    SelectWithoutDatabase,
    #[error("a transaction of more than {TRANSACTION_BYTES_MAX} bytes")]
    TransactionTooLarge,
}

/// Takes the stream in pieces of any size, and returns what was executed at once.
pub(crate) struct Stream {
    parser: Parser,
    buffer: Vec<u8>,
    /// Where in the buffer the next command begins, and in the source's stream.
    at: usize,
    offset: u64,
    /// The offset and the database after the last command or transaction.
    pub(crate) boundary: (u64, u32),
    database: u32,
    /// The commands since MULTI.
    transaction: Option<Vec<Command>>,
    transaction_bytes: usize,
}

impl Stream {
    /// Begins between two commands.
    pub(crate) fn new(offset: u64, database: u32) -> Stream {
        Stream {
            parser: Parser::new(),
            buffer: Vec::new(),
            at: 0,
            offset,
            boundary: (offset, database),
            database,
            transaction: None,
            transaction_bytes: 0,
        }
    }

    /// The buffer to append more bytes to.
    pub(crate) fn buffer(&mut self) -> &mut Vec<u8> {
        self.buffer.drain(..std::mem::take(&mut self.at));
        &mut self.buffer
    }

    /// The next commands that were executed at once; `None`: more bytes are needed. Afterwards,
    /// `boundary` may have advanced over commands that are no data.
    pub(crate) fn next(&mut self) -> Result<Option<Vec<Command>>, StreamError> {
        loop {
            let buffer = &self.buffer[self.at..];
            let args = match self.parser.next(buffer, &Limits::default()) {
                Ok(Some(args)) => args.iter().map(|arg| Bytes::copy_from_slice(arg)).collect(),
                Ok(None) => return Ok(None),
                Err(error) => return Err(StreamError::Syntax(error)),
            };
            let bytes = self.parser.consume();
            self.at += bytes;
            self.offset += bytes as u64;
            let executed = self.execute(args, bytes)?;
            if self.transaction.is_none() {
                self.boundary = (self.offset, self.database);
            }
            if executed.is_some() {
                return Ok(executed);
            }
        }
    }

    fn execute(
        &mut self,
        args: Vec<Bytes>,
        bytes: usize,
    ) -> Result<Option<Vec<Command>>, StreamError> {
        let is = |name: &[u8]| args[0].eq_ignore_ascii_case(name);
        if is(b"SELECT") {
            let database =
                args.get(1).and_then(|database| str::from_utf8(database).ok()?.parse().ok());
            self.database = database.ok_or(StreamError::SelectWithoutDatabase)?;
            return Ok(None);
        }
        if is(b"MULTI") {
            (self.transaction, self.transaction_bytes) = (Some(Vec::new()), 0);
            return Ok(None);
        }
        if is(b"EXEC") {
            return Ok(self.transaction.take().filter(|commands| !commands.is_empty()));
        }
        if IGNORED.iter().any(|name| is(name)) {
            return Ok(None);
        }
        let command = Command { database: self.database, args };
        let Some(transaction) = &mut self.transaction else { return Ok(Some(vec![command])) };
        self.transaction_bytes += bytes;
        if self.transaction_bytes > TRANSACTION_BYTES_MAX {
            return Err(StreamError::TransactionTooLarge);
        }
        transaction.push(command);
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What a stream executes, each as `database: words; ...`, and where it is afterwards.
    fn executed(pieces: &[&[u8]]) -> (Vec<String>, (u64, u32)) {
        let mut stream = Stream::new(100, 2);
        let mut texts = Vec::new();
        for piece in pieces {
            stream.buffer().extend_from_slice(piece);
            while let Some(commands) = stream.next().unwrap() {
                let text = |command: &Command| {
                    let words = command.args.iter().map(|arg| String::from_utf8_lossy(arg));
                    format!("{}: {}", command.database, words.collect::<Vec<_>>().join(" "))
                };
                texts.push(commands.iter().map(text).collect::<Vec<_>>().join("; "));
            }
        }
        (texts, stream.boundary)
    }

    #[test]
    fn transactions_come_at_once_and_pings_not_at_all() {
        let text =
            "SET a 1\r\nPING\r\n\n*2\r\n$6\r\nSELECT\r\n$1\r\n3\r\nMULTI\r\nSET b 2\r\nDEL c\r\n\
                    EXEC\r\nMULTI\r\nEXEC\r\nREPLCONF GETACK *\r\nPUBLISH a b\r\n"
                .as_bytes();
        let expected = vec!["2: SET a 1".to_owned(), "3: SET b 2; 3: DEL c".to_owned()];
        let expected = (expected, (100 + text.len() as u64, 3));
        assert_eq!(executed(&[text]), expected);
        let bytes: Vec<&[u8]> = text.chunks(1).collect();
        assert_eq!(executed(&bytes), expected);
    }

    #[test]
    fn a_position_is_never_within_a_transaction() {
        let (texts, boundary) = executed(&[b"SET a 1\r\nMULTI\r\nSET b 2\r\n"]);
        assert_eq!((texts.len(), boundary), (1, (109, 2)));
    }
}

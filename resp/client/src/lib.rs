//! A RESP client on any byte stream: sends commands, and reads replies or a replication stream.
//!
//! Invariants: the server is not trusted. [`resp::ReplyDecoder`] limits the size and depth of a reply before
//! redis-protocol parses any of it, and every wait has a timeout. A cancelled read loses nothing, if the next read
//! is of the same kind.
//!
//! Leaves out: connecting, TLS, logins, redirects and retries.

mod codec;
#[cfg(test)]
mod tests;

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use resp::{DecodeError, Value};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::codec::Framed;

use crate::codec::{Codec, Expected, Frame};

/// Why a connection is unusable. An error reply is not one of these: it is a [`Value::Error`].
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The socket failed. Reconnecting may help.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The server closed the connection. Reconnecting may help.
    #[error("it closed the connection")]
    Closed,
    /// The server was silent for this long. Reconnecting may help.
    #[error("it did not answer for {} seconds", .0.as_secs())]
    TimedOut(Duration),
    /// A reply is malformed, too large or too deep. Reconnecting will not help.
    #[error(transparent)]
    Reply(#[from] DecodeError),
    /// A line of the replication protocol is too long. Reconnecting will not help.
    #[error("a line without end")]
    LineTooLong,
}

/// What a client can run on: TCP, TLS or a Unix socket.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// A connection to a server. Drop it after any [`ClientError`].
pub struct Client {
    framed: Framed<Box<dyn Stream>, Codec>,
    timeout: Duration,
}

impl Client {
    /// `timeout` limits each send, and each pause in the server's output. A large reply may take longer as a whole.
    pub fn new(stream: Box<dyn Stream>, reply_bytes_max: usize, timeout: Duration) -> Client {
        Client { framed: Framed::new(stream, Codec::new(reply_bytes_max)), timeout }
    }

    /// Sends a command and returns its reply, which may be an error reply.
    pub async fn call<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Result<Value, ClientError> {
        self.send(&[args]).await?;
        self.reply().await
    }

    /// Sends a pipeline of commands without waiting for their replies.
    pub async fn send<A: AsRef<[u8]>>(&mut self, requests: &[&[A]]) -> Result<(), ClientError> {
        within(self.timeout, async {
            for args in requests {
                self.framed.feed(*args).await?;
            }
            SinkExt::<&[A]>::flush(&mut self.framed).await
        })
        .await
    }

    /// Sends bytes that are not a command, such as a replica's keepalive newline.
    pub async fn send_raw(&mut self, bytes: &[u8]) -> Result<(), ClientError> {
        let stream = self.framed.get_mut();
        within(self.timeout, async {
            stream.write_all(bytes).await?;
            stream.flush().await
        })
        .await
    }

    /// Waits for the next reply.
    pub async fn reply(&mut self) -> Result<Value, ClientError> {
        match self.next_frame(Expected::Reply).await? {
            Frame::Reply(reply) => Ok(reply),
            Frame::Bytes(_) => unreachable!("the codec decodes the expected kind of frame"),
        }
    }

    /// The next reply, if it has already been received. Does not read from the socket.
    pub fn buffered_reply(&mut self) -> Result<Option<Value>, ClientError> {
        // `Framed` does not lend its codec and its buffer at the same time.
        let mut buffer = std::mem::take(self.framed.read_buffer_mut());
        let reply = self.framed.codec_mut().decode_reply(&mut buffer);
        *self.framed.read_buffer_mut() = buffer;
        reply
    }

    /// Waits for the next line and trims its end. Skips empty lines, which a master sends as keepalives while it
    /// prepares a snapshot.
    pub async fn line(&mut self) -> Result<String, ClientError> {
        let line = self.next_bytes(Expected::Line).await?;
        Ok(String::from_utf8_lossy(&line).trim_end().to_owned())
    }

    /// Waits for the next bytes, at most `bytes_max`, without parsing them.
    pub async fn read_raw(&mut self, bytes_max: usize) -> Result<Bytes, ClientError> {
        self.next_bytes(Expected::Raw { bytes_max }).await
    }

    async fn next_bytes(&mut self, expected: Expected) -> Result<Bytes, ClientError> {
        match self.next_frame(expected).await? {
            Frame::Bytes(bytes) => Ok(bytes),
            Frame::Reply(_) => unreachable!("the codec decodes the expected kind of frame"),
        }
    }

    async fn next_frame(&mut self, expected: Expected) -> Result<Frame, ClientError> {
        self.framed.codec_mut().expected = expected;
        let mut silence = pin!(sleep(self.timeout));
        poll_fn(|context| {
            if let Poll::Ready(frame) = self.framed.poll_next_unpin(context) {
                return Poll::Ready(frame.unwrap_or(Err(ClientError::Closed)));
            }
            if std::mem::take(&mut self.framed.codec_mut().has_read) {
                silence.as_mut().reset(Instant::now() + self.timeout);
            }
            silence.as_mut().poll(context).map(|()| Err(ClientError::TimedOut(self.timeout)))
        })
        .await
    }
}

/// Runs a network operation, such as connecting, with a timeout.
pub async fn within<T, E: Into<ClientError>>(
    limit: Duration,
    operation: impl Future<Output = Result<T, E>>,
) -> Result<T, ClientError> {
    timeout(limit, operation).await.map_err(|_| ClientError::TimedOut(limit))?.map_err(Into::into)
}

//! A connection between nodes, with or without TLS.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;
use tonic::transport::server::Connected;

use crate::{Certificate, Peer};

/// Time for the answer that says why a connection ends.
const HANGUP_DELAY: Duration = Duration::from_millis(100);

/// A connection between nodes. Requests over it have a [`Peer`] among their extensions.
pub struct PeerStream(Inner, Hangup);

/// Ends the connection over which a request came.
#[derive(Clone, Debug, Default)]
pub struct Hangup(Arc<OnceLock<Instant>>);

impl Hangup {
    /// Lets the connection end with the next thing that its peer sends, once the current answer has had time to
    /// leave. The peer then connects anew, and resolves the name again.
    pub fn request(&self) {
        self.0.get_or_init(|| Instant::now() + HANGUP_DELAY);
    }

    fn is_due(&self) -> bool {
        self.0.get().is_some_and(|at| Instant::now() >= *at)
    }
}

enum Inner {
    Plain(TcpStream),
    // Boxed since it is large; the indirection is cheap compared with encryption.
    Tls(Box<TlsStream<TcpStream>>),
}

impl From<TcpStream> for PeerStream {
    fn from(stream: TcpStream) -> PeerStream {
        PeerStream(Inner::Plain(stream), Hangup::default())
    }
}

impl From<TlsStream<TcpStream>> for PeerStream {
    fn from(stream: TlsStream<TcpStream>) -> PeerStream {
        PeerStream(Inner::Tls(Box::new(stream)), Hangup::default())
    }
}

impl PeerStream {
    /// The peer's certificate; `None`: the connection does not use TLS.
    pub fn certificate(&self) -> Option<Certificate> {
        match &self.0 {
            Inner::Plain(_) => None,
            Inner::Tls(stream) => {
                let shown = stream.get_ref().1.peer_certificates();
                shown.and_then(<[_]>::first).map(Certificate::new)
            }
        }
    }
}

impl Connected for PeerStream {
    type ConnectInfo = Peer;

    fn connect_info(&self) -> Peer {
        Peer { certificate: self.certificate(), hangup: self.1.clone() }
    }
}

/// Forwards a call to the inner stream.
macro_rules! either {
    ($self:ident, $stream:ident => $call:expr) => {
        match &mut $self.get_mut().0 {
            Inner::Plain($stream) => {
                let $stream = Pin::new($stream);
                $call
            }
            Inner::Tls($stream) => {
                let $stream = Pin::new(&mut **$stream);
                $call
            }
        }
    };
}

impl AsyncRead for PeerStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.1.is_due() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        either!(self, stream => stream.poll_read(cx, buffer))
    }
}

impl AsyncWrite for PeerStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        either!(self, stream => stream.poll_write(cx, bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self, stream => stream.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self, stream => stream.poll_shutdown(cx))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        either!(self, stream => stream.poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        match &self.0 {
            Inner::Plain(stream) => stream.is_write_vectored(),
            Inner::Tls(stream) => stream.is_write_vectored(),
        }
    }
}

//! A connection between nodes, with or without TLS.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;
use tonic::transport::server::Connected;

use crate::coalescer::Coalescer;
use crate::pacer::Pacer;
use crate::{Certificate, Peer};

/// Time for the answer that says why a connection ends.
const HANGUP_DELAY: Duration = Duration::from_millis(100);

/// A connection between nodes. Requests over it have a [`Peer`] among their extensions.
pub struct PeerStream {
    inner: Inner,
    hangup: Hangup,
    coalescer: Option<Coalescer>,
    reads: Pacer,
    writes: Pacer,
}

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
    /// Through another process, with the certificate of the far end.
    Tunnel(Box<dyn Io>, Option<Certificate>),
}

pub(crate) trait Io: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Io for T {}

impl From<DuplexStream> for PeerStream {
    fn from(stream: DuplexStream) -> PeerStream {
        PeerStream::new(Inner::Tunnel(Box::new(stream), None))
    }
}

impl From<TlsStream<DuplexStream>> for PeerStream {
    fn from(stream: TlsStream<DuplexStream>) -> PeerStream {
        let certificate = certificate_of(&stream);
        PeerStream::new(Inner::Tunnel(Box::new(stream), certificate))
    }
}

fn certificate_of<T>(stream: &TlsStream<T>) -> Option<Certificate> {
    stream.get_ref().1.peer_certificates().and_then(<[_]>::first).map(Certificate::new)
}

impl From<TcpStream> for PeerStream {
    fn from(stream: TcpStream) -> PeerStream {
        PeerStream::new(Inner::Plain(stream))
    }
}

impl From<TlsStream<TcpStream>> for PeerStream {
    fn from(stream: TlsStream<TcpStream>) -> PeerStream {
        PeerStream::new(Inner::Tls(Box::new(stream)))
    }
}

impl PeerStream {
    fn new(inner: Inner) -> PeerStream {
        let (hangup, reads, writes) = Default::default();
        PeerStream { inner, hangup, coalescer: None, reads, writes }
    }

    /// For a connection that many streams share: it writes once for each burst of work. Its task must keep reading.
    #[must_use]
    pub fn coalescing(self) -> PeerStream {
        PeerStream { coalescer: Some(Coalescer::default()), ..self }
    }

    /// The peer's certificate; `None`: the connection does not use TLS.
    pub fn certificate(&self) -> Option<Certificate> {
        match &self.inner {
            Inner::Plain(_) => None,
            Inner::Tls(stream) => certificate_of(stream),
            Inner::Tunnel(_, certificate) => certificate.clone(),
        }
    }
}

impl Connected for PeerStream {
    type ConnectInfo = Peer;

    fn connect_info(&self) -> Peer {
        Peer { certificate: self.certificate(), hangup: self.hangup.clone() }
    }
}

impl AsyncRead for PeerStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let PeerStream { inner, hangup, coalescer, reads, .. } = self.get_mut();
        if hangup.is_due() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        if let Some(coalescer) = coalescer {
            // A full socket must not keep this side from reading.
            let _: Poll<()> = coalescer.poll_due(inner, cx)?;
        }
        ready!(reads.poll_ready(cx));
        let before = buffer.filled().len();
        let read = match inner {
            Inner::Plain(stream) => Pin::new(stream).poll_read(cx, buffer),
            Inner::Tls(stream) => Pin::new(stream).poll_read(cx, buffer),
            Inner::Tunnel(stream, _) => Pin::new(stream).poll_read(cx, buffer),
        };
        reads.count(buffer.filled().len() - before);
        read
    }
}

impl AsyncWrite for PeerStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let PeerStream { inner, coalescer, writes, .. } = self.get_mut();
        ready!(writes.poll_ready(cx));
        let written = match (coalescer, slices) {
            (Some(coalescer), _) => coalescer.poll_write(inner, cx, slices),
            (None, [bytes]) => Pin::new(inner).poll_write(cx, bytes),
            (None, _) => Pin::new(inner).poll_write_vectored(cx, slices),
        };
        written.map_ok(|bytes| {
            writes.count(bytes);
            bytes
        })
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            PeerStream { inner, coalescer: Some(it), .. } => it.poll_due(inner, cx),
            PeerStream { inner, .. } => Pin::new(inner).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let PeerStream { inner, coalescer, .. } = self.get_mut();
        if let Some(coalescer) = coalescer {
            ready!(coalescer.poll_drain(inner, cx))?;
        }
        Pin::new(inner).poll_shutdown(cx)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }
}

/// Forwards a call to the inner stream.
macro_rules! either {
    ($self:ident, $stream:ident => $call:expr) => {
        match $self.get_mut() {
            Inner::Plain($stream) => {
                let $stream = Pin::new($stream);
                $call
            }
            Inner::Tunnel($stream, _) => {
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

impl AsyncWrite for Inner {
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
}

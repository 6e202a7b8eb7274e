//! A client socket on a port that accepts plaintext and TLS connections.
//!
//! The first byte distinguishes them: a TLS handshake starts with a byte that no request starts
//! with. So each node has one client address for both, and redirects work for all clients.
//!
//! Reads and writes never wait, like tokio's `try_read` and `try_write`. On a node without
//! certificates the overhead is one check of an `Option`.

use std::future::poll_fn;
use std::io::{self, IoSlice, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::BytesMut;
use futures::FutureExt;
use parking_lot::Mutex;
use rustls::{ServerConfig, ServerConnection};
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::task::unconstrained;

use crate::{ClientAuth, Credentials};

/// The first byte of a TLS handshake: its record type.
const HANDSHAKE: u8 = 0x16;
/// Size of a read: one TLS record.
const READ_BYTES: usize = 16 << 10;
/// Whether readiness is edge-triggered, so that new bytes are reported even if the last read did
/// not return `WouldBlock`: true for epoll and kqueue.
const EDGE_TRIGGERED: bool = cfg!(unix);
/// The reply to a plaintext client if TLS is required.
const TLS_REQUIRED: &[u8] = b"-ERR this server takes only TLS connections\r\n";

/// See the module's documentation. Owned by one task.
pub struct Socket {
    tcp: Tcp,
    /// `None`: the node has no certificates, so all connections are plaintext.
    tls: Option<Mutex<ClientMode>>,
}

/// Whether the client uses TLS.
enum ClientMode {
    /// No byte has arrived yet.
    Unknown {
        server: Arc<ServerConfig>,
        required: bool,
    },
    Plain,
    Encrypted(Box<Session>),
}

struct Session {
    tls: ServerConnection,
    /// The client has sent `close_notify`.
    ended: bool,
}

impl Socket {
    /// Wraps a client's connection. `credentials`: the node's, if it has any; `asked`: whether to
    /// request a client certificate; `required`: whether to refuse plaintext.
    pub fn new(
        tcp: Arc<TcpStream>,
        credentials: Option<&Credentials>,
        asked: ClientAuth,
        required: bool,
    ) -> Socket {
        let unknown =
            |own: &Credentials| ClientMode::Unknown { server: own.server(asked), required };
        let tls = credentials.map(|own| Mutex::new(unknown(own)));
        Socket { tcp: Tcp { stream: tcp, is_full: AtomicBool::new(false) }, tls }
    }

    /// Waits until a read may return something. Yields first if the last read filled its buffer, so
    /// that a fast sender does not starve the other connections of its thread.
    pub async fn readable(&self) -> io::Result<()> {
        match &self.tls {
            Some(mode) if mode.lock().has_ended() => Ok(()),
            _ => self.tcp.readable().await,
        }
    }

    /// Waits until a write may accept something.
    pub async fn writable(&self) -> io::Result<()> {
        self.tcp.stream.writable().await
    }

    /// Waits until the socket is readable; returns whether the client has closed the connection.
    pub async fn is_left(&self) -> bool {
        let ended = self.tls.as_ref().is_some_and(|mode| mode.lock().has_ended());
        ended
            || self
                .tcp
                .stream
                .ready(Interest::READABLE)
                .await
                .is_ok_and(|ready| ready.is_read_closed())
    }

    /// Appends the received bytes; 0 means the end of the stream, `WouldBlock` that nothing has
    /// arrived.
    pub fn try_read_buf(&self, buffer: &mut BytesMut) -> io::Result<usize> {
        match &self.tls {
            None => self.tcp.read_buf(buffer),
            Some(mode) => mode.lock().read(&self.tcp, buffer),
        }
    }

    /// Whether the last read has probably left input behind.
    pub fn has_more_input(&self) -> bool {
        self.tcp.is_full.load(Ordering::Relaxed)
    }

    /// Accepts some of the bytes; `WouldBlock`: none. With TLS they may still be buffered, see
    /// [`Socket::has_unsent_bytes`].
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        self.try_write_vectored(&[IoSlice::new(bytes)])
    }

    /// The same for several pieces.
    pub fn try_write_vectored(&self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        if let Some(mode) = &self.tls
            && let ClientMode::Encrypted(session) = &mut *mode.lock()
        {
            return session.write(&self.tcp.stream, pieces);
        }
        match pieces {
            [bytes] => self.tcp.stream.try_write(bytes),
            _ => self.tcp.stream.try_write_vectored(pieces),
        }
    }

    /// Whether the next read is a step of a TLS handshake, which can cost as much as a thousand commands.
    pub fn is_handshaking(&self) -> bool {
        self.tls.as_ref().is_some_and(|mode| match &*mode.lock() {
            ClientMode::Unknown { .. } => {
                let mut first = [0];
                let peeked = unconstrained(self.tcp.stream.peek(&mut first)).now_or_never();
                matches!(peeked, Some(Ok(1))) && first == [HANDSHAKE]
            }
            ClientMode::Encrypted(session) => session.tls.is_handshaking(),
            ClientMode::Plain => false,
        })
    }

    /// Whether the client has left before its handshake was answered, so that it can have sent no command.
    pub fn has_abandoned_handshake(&self) -> bool {
        self.tls.as_ref().is_some_and(|mode| matches!(*mode.lock(), ClientMode::Unknown { .. }))
            && self.is_handshaking()
            && unconstrained(self.is_left()).now_or_never() == Some(true)
    }

    /// Whether accepted bytes are still buffered. If so, call [`Socket::try_write`] again, even
    /// with nothing to write.
    pub fn has_unsent_bytes(&self) -> bool {
        self.tls.as_ref().is_some_and(|mode| match &*mode.lock() {
            ClientMode::Encrypted(session) => session.tls.wants_write(),
            ClientMode::Unknown { .. } | ClientMode::Plain => false,
        })
    }

    /// How many they are.
    pub fn unsent_bytes(&self) -> usize {
        self.tls.as_ref().map_or(0, |mode| match &mut *mode.lock() {
            ClientMode::Encrypted(session) => {
                session.tls.process_new_packets().map_or(0, |state| state.tls_bytes_to_write())
            }
            ClientMode::Unknown { .. } | ClientMode::Plain => 0,
        })
    }

    /// Sends `close_notify` to a TLS client, since some treat a plain end of the stream as a
    /// truncation attack. Best effort: does not wait for the socket.
    pub fn close(&self) {
        if let Some(mode) = &self.tls
            && let ClientMode::Encrypted(session) = &mut *mode.lock()
        {
            session.tls.send_close_notify();
            // A client that does not read misses it.
            let _ = session.send(&self.tcp.stream);
        }
    }
}

impl ClientMode {
    fn has_ended(&self) -> bool {
        matches!(self, ClientMode::Encrypted(session) if session.ended)
    }

    fn read(&mut self, tcp: &Tcp, buffer: &mut BytesMut) -> io::Result<usize> {
        match self {
            ClientMode::Plain => return tcp.read_buf(buffer),
            ClientMode::Encrypted(session) => return session.read(tcp, buffer),
            ClientMode::Unknown { .. } => {}
        }
        let mut first = [0; READ_BYTES];
        let bytes = tcp.read_fair(READ_BYTES, || tcp.stream.try_read(&mut first))?;
        let first = &first[..bytes];
        let ClientMode::Unknown { server, required } = self else { unreachable!("checked above") };
        match first.first() {
            None => Ok(0),
            Some(&HANDSHAKE) => {
                let tls = ServerConnection::new(server.clone()).map_err(io::Error::other)?;
                let mut session = Box::new(Session { tls, ended: false });
                let read = session.decrypt(&tcp.stream, first, buffer);
                *self = ClientMode::Encrypted(session);
                read
            }
            Some(_) if *required => {
                // Best effort: the connection is closed anyway.
                let _ = tcp.stream.try_write(TLS_REQUIRED);
                Err(io::ErrorKind::PermissionDenied.into())
            }
            Some(_) => {
                buffer.extend_from_slice(first);
                *self = ClientMode::Plain;
                Ok(bytes)
            }
        }
    }
}

impl Session {
    fn read(&mut self, tcp: &Tcp, buffer: &mut BytesMut) -> io::Result<usize> {
        if self.ended {
            return Ok(0);
        }
        let mut encrypted = [0; READ_BYTES];
        let bytes = tcp.read_fair(READ_BYTES, || tcp.stream.try_read(&mut encrypted))?;
        if bytes == 0 {
            return Ok(0);
        }
        self.decrypt(&tcp.stream, &encrypted[..bytes], buffer)
    }

    /// Decrypts everything; `WouldBlock`: there was no complete record with data.
    fn decrypt(
        &mut self,
        tcp: &TcpStream,
        mut encrypted: &[u8],
        buffer: &mut BytesMut,
    ) -> io::Result<usize> {
        let before = buffer.len();
        while !encrypted.is_empty() && !self.ended {
            self.tls.read_tls(&mut encrypted)?;
            let state = self.tls.process_new_packets();
            // Send the handshake's answer or alert; what the socket does not accept now goes with
            // the next write.
            let sent = self.send(tcp);
            let state = state.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            sent?;
            let start = buffer.len();
            buffer.resize(start + state.plaintext_bytes_to_read(), 0);
            self.tls.reader().read_exact(&mut buffer[start..])?;
            self.ended = state.peer_has_closed();
        }
        match buffer.len() - before {
            0 if !self.ended => Err(io::ErrorKind::WouldBlock.into()),
            bytes => Ok(bytes),
        }
    }

    fn write(&mut self, tcp: &TcpStream, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        self.send(tcp)?;
        if self.tls.wants_write() {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let taken = self.tls.writer().write_vectored(pieces)?;
        self.send(tcp)?;
        Ok(taken)
    }

    /// Sends encrypted bytes until the socket accepts no more.
    fn send(&mut self, tcp: &TcpStream) -> io::Result<()> {
        while self.tls.wants_write() {
            match self.tls.write_tls(&mut TlsWriter(tcp)) {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// The TCP socket, with fair reads.
struct Tcp {
    stream: Arc<TcpStream>,
    /// The last read filled its buffer, so more may be available.
    is_full: AtomicBool,
}

impl Tcp {
    async fn readable(&self) -> io::Result<()> {
        if self.is_full.load(Ordering::Relaxed) {
            self.is_full.store(false, Ordering::Relaxed);
            tokio::task::yield_now().await;
        }
        // Cheaper than `readable`, which lets several tasks wait at once.
        poll_fn(|context| self.stream.poll_read_ready(context)).await
    }

    fn read_buf(&self, buffer: &mut BytesMut) -> io::Result<usize> {
        self.read_fair(buffer.capacity() - buffer.len(), || self.stream.try_read_buf(buffer))
    }

    /// Reads into `room` bytes. A read that does not fill them has emptied the socket. tokio is
    /// told so, and waits for the next bytes instead of trying another read that would return
    /// `WouldBlock`.
    fn read_fair(
        &self,
        room: usize,
        read: impl FnOnce() -> io::Result<usize>,
    ) -> io::Result<usize> {
        let mut bytes = 0;
        // The read happens inside `try_io`, so that bytes that arrive meanwhile are not missed.
        let tried = self.stream.try_io(Interest::READABLE, || {
            bytes = read()?;
            match EDGE_TRIGGERED && (1..room).contains(&bytes) {
                true => Err(io::ErrorKind::WouldBlock.into()),
                false => Ok(()),
            }
        });
        self.is_full.store(bytes > 0 && bytes == room, Ordering::Relaxed);
        match bytes {
            0 => tried.map(|()| 0),
            bytes => Ok(bytes),
        }
    }
}

/// Adapts the socket for rustls.
struct TlsWriter<'a>(&'a TcpStream);

impl Write for TlsWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsConnector;

    use super::*;
    use crate::{Authority, names};

    const DAY: Duration = Duration::from_secs(24 * 3_600);

    fn credentials() -> Arc<Credentials> {
        let dir = tempfile::tempdir().unwrap();
        let names = [names::member("kv"), "localhost".into()];
        Authority::new("kv").unwrap().issue_to_folder(dir.path(), "a test", &names, DAY).unwrap();
        Credentials::load(dir.path()).unwrap()
    }

    /// An echo server for one connection.
    async fn echo(listener: TcpListener, own: Option<&Credentials>, required: bool) {
        let (tcp, _) = listener.accept().await.unwrap();
        let socket = Socket::new(Arc::new(tcp), own, ClientAuth::No, required);
        let mut buffer = BytesMut::new();
        loop {
            socket.readable().await.unwrap();
            buffer.reserve(4_096);
            match socket.try_read_buf(&mut buffer) {
                Ok(0) => return socket.close(),
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return,
                Err(error) => assert_eq!(error.kind(), io::ErrorKind::WouldBlock),
                Ok(_) => {}
            }
            while !buffer.is_empty() || socket.has_unsent_bytes() {
                match socket.try_write(&buffer) {
                    Ok(bytes) => drop(buffer.split_to(bytes)),
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                        socket.writable().await.unwrap();
                    }
                    Err(error) => panic!("{error}"),
                }
            }
        }
    }

    /// Sends and receives more than all buffers in between can hold.
    async fn exchange_data(stream: impl AsyncRead + AsyncWrite) {
        let (mut read, mut write) = tokio::io::split(stream);
        let sent: Vec<u8> = (0..3_000_000_u32).map(|n| (n % 251) as u8).collect();
        let mut got = vec![0; sent.len()];
        let sending = async {
            write.write_all(b"*").await.unwrap();
            write.write_all(&sent).await.unwrap();
            write.flush().await.unwrap();
        };
        let reading = async {
            let mut first = [0];
            read.read_exact(&mut first).await.unwrap();
            read.read_exact(&mut got).await.unwrap();
        };
        tokio::join!(sending, reading);
        assert!(got == sent, "the echo equals what was sent");
        write.shutdown().await.unwrap();
        let end = read.read(&mut [0]).await;
        assert!(matches!(end, Ok(0)), "the server closes its side too: {end:?}");
    }

    #[tokio::test]
    async fn only_a_tls_client_has_a_handshake_to_abandon() {
        let (own, listener) = (credentials(), TcpListener::bind("127.0.0.1:0").await.unwrap());
        for (first, is_tls) in [(HANDSHAKE, true), (b'*', false)] {
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let tcp = Arc::new(listener.accept().await.unwrap().0);
            let socket = Socket::new(tcp, Some(&own), ClientAuth::No, false);
            client.write_all(&[first]).await.unwrap();
            socket.readable().await.unwrap();
            assert_eq!(
                (socket.is_handshaking(), socket.has_abandoned_handshake()),
                (is_tls, false)
            );
            drop(client);
            while !socket.is_left().await {
                tokio::task::yield_now().await;
            }
            assert_eq!(socket.has_abandoned_handshake(), is_tls);
        }
    }

    #[tokio::test]
    async fn one_port_accepts_plaintext_and_tls_clients() {
        let own = credentials();
        for (own, encrypted) in [(None, false), (Some(&own), false), (Some(&own), true)] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            let client = async {
                let tcp = TcpStream::connect(address).await.unwrap();
                match (encrypted, own) {
                    (true, Some(own)) => {
                        let name = "localhost".try_into().unwrap();
                        let connector = TlsConnector::from(own.client());
                        exchange_data(connector.connect(name, tcp).await.unwrap()).await;
                    }
                    _ => exchange_data(tcp).await,
                }
            };
            tokio::join!(client, echo(listener, own.map(|own| &**own), false));
        }
    }

    #[tokio::test]
    async fn a_plaintext_client_gets_an_error_if_tls_is_required() {
        let own = credentials();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let client = async {
            let mut tcp = TcpStream::connect(address).await.unwrap();
            tcp.write_all(b"PING\r\n").await.unwrap();
            let mut said = Vec::new();
            tcp.read_to_end(&mut said).await.unwrap();
            assert_eq!(said, TLS_REQUIRED);
        };
        tokio::join!(client, echo(listener, Some(&own), true));
    }
}

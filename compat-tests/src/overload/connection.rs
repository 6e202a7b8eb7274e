//! A client with TLS that reads replies of any size without keeping them.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddrV4, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::machines::PASSWORD;
use crate::resp;

/// A client may wait for memory behind all others.
const TIMEOUT: Duration = Duration::from_secs(300);

/// Where clients connect.
pub(super) struct Ports {
    addresses: Vec<SocketAddrV4>,
    tls: Arc<ClientConfig>,
}

/// A client that has logged in. Its methods panic if it is closed.
pub(super) struct Connection(BufReader<StreamOwned<ClientConnection, TcpStream>>);

/// What is kept of a reply.
#[derive(Debug, Default)]
pub(super) struct Summary {
    /// The lengths of its strings, and their number.
    pub(super) bytes: usize,
    pub(super) strings: usize,
    pub(super) last_integer: i64,
    pub(super) error: Option<String>,
}

impl Ports {
    #[allow(deprecated, reason = "the server has the same provider")]
    pub(super) fn new(addresses: Vec<SocketAddrV4>, authority: &Path) -> Ports {
        let mut roots = RootCertStore::empty();
        roots
            .add(CertificateDer::from_pem_file(authority).expect("a certificate"))
            .expect("an authority");
        let builder =
            ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
        let mut tls = builder
            .with_safe_default_protocol_versions()
            .expect("ring has them")
            .with_root_certificates(roots)
            .with_no_client_auth();
        tls.resumption = rustls::client::Resumption::disabled();
        Ports { addresses, tls: Arc::new(tls) }
    }

    /// Clients are spread over the machines by their numbers.
    pub(super) fn socket(&self, number: usize) -> TcpStream {
        let socket =
            TcpStream::connect(self.addresses[number % self.addresses.len()]).expect("it listens");
        let set = socket.set_nodelay(true).and(socket.set_read_timeout(Some(TIMEOUT)));
        set.and(socket.set_write_timeout(Some(TIMEOUT))).expect("it is open");
        socket
    }

    pub(super) fn session(&self, number: usize) -> ClientConnection {
        let name = ServerName::from(*self.addresses[number % self.addresses.len()].ip());
        ClientConnection::new(self.tls.clone(), name).expect("the configuration is valid")
    }

    pub(super) fn connect(&self, number: usize) -> Connection {
        let mut connection =
            Connection(BufReader::new(StreamOwned::new(self.session(number), self.socket(number))));
        connection.call(&["AUTH", PASSWORD]);
        connection
    }
}

impl Connection {
    pub(super) fn try_write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.get_mut().write_all(bytes).and_then(|()| self.0.get_mut().flush())
    }

    /// Gives up writes after this time.
    pub(super) fn set_patience(&self, patience: Duration) {
        // TLS tries to read when it cannot write.
        let socket = &self.0.get_ref().sock;
        socket
            .set_write_timeout(Some(patience))
            .and(socket.set_read_timeout(Some(patience)))
            .expect("it is open");
    }

    pub(super) fn send(&mut self, args: &[impl AsRef<[u8]>]) {
        self.send_all([args]);
    }

    /// Sends a pipeline, and returns its length.
    pub(super) fn send_all<A: AsRef<[u8]>>(
        &mut self,
        commands: impl IntoIterator<Item = impl AsRef<[A]>>,
    ) -> usize {
        let mut bytes = Vec::new();
        let count =
            commands.into_iter().map(|args| resp::request(args.as_ref(), &mut bytes)).count();
        self.try_write(&bytes).expect("a client that behaves is not closed");
        count
    }

    /// Sends a command that has to succeed.
    #[track_caller]
    pub(super) fn call(&mut self, args: &[impl AsRef<[u8]>]) -> Summary {
        self.send(args);
        self.success()
    }

    /// The same for any number of commands.
    pub(super) fn call_all(&mut self, commands: impl Iterator<Item = Vec<Vec<u8>>>) {
        let mut commands = commands.peekable();
        while commands.peek().is_some() {
            (0..self.send_all(commands.by_ref().take(500))).for_each(|_| drop(self.success()));
        }
    }

    #[track_caller]
    pub(super) fn success(&mut self) -> Summary {
        let summary = self.summary();
        assert_eq!(summary.error, None);
        summary
    }

    pub(super) fn summary(&mut self) -> Summary {
        let (mut summary, mut missing, mut line) = (Summary::default(), 1, String::new());
        while missing > 0 {
            missing -= 1;
            let (kind, rest) = self.line(&mut line);
            match (kind, rest.parse::<i64>()) {
                ("-", _) => summary.error = Some(rest.to_owned()),
                (":", Ok(number)) => summary.last_integer = number,
                ("*", Ok(count)) => missing += count.max(0),
                ("$", Ok(len @ 0..)) => {
                    self.read_string(len as usize, |_, _| {});
                    (summary.bytes, summary.strings) =
                        (summary.bytes + len as usize, summary.strings + 1);
                }
                _ => {}
            }
        }
        summary
    }

    /// Reads a line that has to be this one.
    #[track_caller]
    pub(super) fn expect_line(&mut self, kind: &str, rest: &str) {
        assert_eq!(self.line(&mut String::new()), (kind, rest));
    }

    /// Reads a string that has to be this one.
    #[track_caller]
    pub(super) fn expect_string(&mut self, value: &[u8]) {
        self.expect_line("$", &value.len().to_string());
        self.read_string(value.len(), |at, part| {
            assert!(value[at..].starts_with(part), "it differs after byte {at}")
        });
    }

    fn line<'l>(&mut self, line: &'l mut String) -> (&'l str, &'l str) {
        line.clear();
        let read = self.0.read_line(line);
        assert!(matches!(read, Ok(3..)), "a client that behaves was closed: {read:?}");
        line.trim_end().split_at(1)
    }

    fn read_string(&mut self, len: usize, look: impl Fn(usize, &[u8])) {
        let mut at = 0;
        while at < len {
            let arrived = match self.0.fill_buf() {
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => continue,
                Ok(arrived @ [_, ..]) => arrived,
                ended => panic!("a client that behaves was closed: {ended:?}"),
            };
            let taken = arrived.len().min(len - at);
            look(at, &arrived[..taken]);
            self.0.consume(taken);
            at += taken;
        }
        self.0.read_exact(&mut [0; 2]).expect("a string has an end");
    }
}

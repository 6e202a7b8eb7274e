//! A connection to a server of the source: commands, and later the raw replication stream.

use std::io;
use std::path::Path;
use std::time::Duration;

use bytes::BytesMut;
use resp::{ReplyDecoder, Value, encode_request};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::{Address, FollowError, SourceUrl, info};

/// How long a connection may take. Other continents are 0.3 s away.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a reply may take: a server that saves or deletes something large is busy for seconds.
/// Redis gives up a silent replica after the same time.
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest reply: a value of the longest length that Redis has by default, and what surrounds
/// it. A page of keys and values is split before it is so long.
const REPLY_BYTES_MAX: usize = 1 << 30;
/// The longest line before a snapshot; they have about 60 bytes.
const LINE_BYTES_MAX: usize = 64 << 10;
/// Small reads would cost a system call each.
pub(crate) const READ_BYTES: usize = 256 << 10;

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

pub(crate) struct Connection {
    pub(crate) stream: Box<dyn Stream>,
    /// What was received and not taken yet.
    pub(crate) received: BytesMut,
    decoder: ReplyDecoder,
    /// For messages.
    pub(crate) address: String,
}

#[cfg(unix)]
async fn connect_on_this_machine(path: &Path) -> io::Result<tokio::net::UnixStream> {
    tokio::net::UnixStream::connect(path).await
}

#[cfg(not(unix))]
async fn connect_on_this_machine(_: &Path) -> io::Result<TcpStream> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "this system has no Unix sockets"))
}

impl Connection {
    /// Connects and logs in.
    pub(crate) async fn open(
        address: &Address,
        url: &SourceUrl,
    ) -> Result<Connection, FollowError> {
        let mut connection = Connection::open_anonymous(address, url).await?;
        connection.login(url).await?;
        Ok(connection)
    }

    /// Connects without a login.
    pub(crate) async fn open_anonymous(
        address: &Address,
        url: &SourceUrl,
    ) -> Result<Connection, FollowError> {
        let name = address.to_string();
        let stream: Box<dyn Stream> = match address {
            Address::Unix(path) => {
                Box::new(within(&name, CONNECT_TIMEOUT, connect_on_this_machine(path)).await?)
            }
            Address::Tcp(host, port) => {
                let connect = TcpStream::connect((host.as_str(), *port));
                let stream = within(&name, CONNECT_TIMEOUT, connect).await?;
                // Best effort: it only delays short requests.
                let _ = stream.set_nodelay(true);
                match url.trust()? {
                    None => Box::new(stream),
                    Some(trust) => {
                        let encrypt = trust.encrypt(host, stream);
                        Box::new(within(&name, CONNECT_TIMEOUT, encrypt).await?)
                    }
                }
            }
        };
        let (received, decoder) = (BytesMut::new(), ReplyDecoder::new(REPLY_BYTES_MAX));
        Ok(Connection { stream, received, decoder, address: name })
    }

    /// Gives the address' password, if it has one.
    pub(crate) async fn login(&mut self, url: &SourceUrl) -> Result<(), FollowError> {
        let Some(password) = &url.password else { return Ok(()) };
        let reply = match &url.user {
            Some(user) => self.call(&["AUTH", user, password]).await?,
            None => self.call(&["AUTH", password]).await?,
        };
        match reply {
            Value::Error(reply) => Err(FollowError::Login { address: self.address.clone(), reply }),
            _ => Ok(()),
        }
    }

    /// Sends a command and returns its reply, which may be an error.
    pub(crate) async fn call<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Result<Value, FollowError> {
        self.send(&[args]).await?;
        self.reply().await
    }

    /// [`Connection::call`] whose reply has to be a text. A refusal becomes an error.
    pub(crate) async fn text(&mut self, args: &[&str]) -> Result<String, FollowError> {
        match self.call(args).await? {
            Value::Bulk(text) => Ok(String::from_utf8_lossy(&text).into_owned()),
            Value::Error(reply) => Err(self.refused(&args.join(" "), reply)),
            _ => Err(self.broken("a reply of an unexpected type")),
        }
    }

    /// Sends commands without waiting for their replies.
    pub(crate) async fn send<A: AsRef<[u8]>>(
        &mut self,
        requests: &[&[A]],
    ) -> Result<(), FollowError> {
        let mut out = BytesMut::new();
        requests.iter().for_each(|args| encode_request(args, &mut out));
        self.send_bytes(&out).await
    }

    pub(crate) async fn send_bytes(&mut self, bytes: &[u8]) -> Result<(), FollowError> {
        let send = async {
            self.stream.write_all(bytes).await?;
            self.stream.flush().await
        };
        within(&self.address, REPLY_TIMEOUT, send).await
    }

    /// The next reply.
    pub(crate) async fn reply(&mut self) -> Result<Value, FollowError> {
        loop {
            match self.decode()? {
                Some(reply) => return Ok(reply),
                None => self.receive().await?,
            }
        }
    }

    /// The next reply, if it has arrived.
    pub(crate) fn decode(&mut self) -> Result<Option<Value>, FollowError> {
        self.decoder.decode(&mut self.received).map_err(|error| self.broken(error))
    }

    /// The next line that is not empty, without its end. A source sends empty ones while it
    /// prepares a snapshot, so that nobody takes it for dead.
    pub(crate) async fn line(&mut self) -> Result<String, FollowError> {
        loop {
            let blank =
                self.received.iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count();
            let _ = self.received.split_to(blank);
            if let Some(end) = self.received.iter().position(|byte| *byte == b'\n') {
                let line = self.received.split_to(end + 1);
                return Ok(String::from_utf8_lossy(&line).trim_end().to_owned());
            }
            if self.received.len() > LINE_BYTES_MAX {
                return Err(self.broken("a line without end"));
            }
            self.receive().await?;
        }
    }

    /// Waits for more bytes, and appends them to what was received.
    pub(crate) async fn receive(&mut self) -> Result<(), FollowError> {
        self.received.reserve(READ_BYTES);
        let read = self.stream.read_buf(&mut self.received);
        match within(&self.address, REPLY_TIMEOUT, read).await? {
            0 => Err(self.lost("it closed the connection")),
            _ => Ok(()),
        }
    }

    pub(crate) fn lost(&self, why: impl ToString) -> FollowError {
        FollowError::Unreachable { address: self.address.clone(), why: why.to_string() }
    }

    pub(crate) fn broken(&self, why: impl ToString) -> FollowError {
        FollowError::Protocol { address: self.address.clone(), why: why.to_string() }
    }

    /// Fails if other nodes take writes for the same data, which CLIENT PAUSE here does not stop.
    pub(crate) async fn check_sole_master(&mut self) -> Result<(), FollowError> {
        let text = match self.call(&["INFO"]).await? {
            Value::Bulk(text) => String::from_utf8_lossy(&text).into_owned(),
            Value::Error(reply) => return Err(self.refused("INFO", reply)),
            _ => return Err(self.broken("INFO is no text")),
        };
        let has_peers = info::number(&text, "raft_voters").is_some_and(|voters| voters > 1);
        match has_peers && info::field(&text, "redis_mode") == Some("standalone") {
            true => Err(FollowError::SeveralMasters { address: self.address.clone() }),
            false => Ok(()),
        }
    }

    /// The error for a command that the server refused.
    pub(crate) fn refused(&self, command: &str, reply: String) -> FollowError {
        let address = self.address.clone();
        match reply.split(' ').next() {
            Some("NOAUTH" | "WRONGPASS") => FollowError::Login { address, reply },
            Some("LOADING") => FollowError::Loading { address, seconds: None },
            _ => FollowError::NotPermitted { address, command: command.into(), reply },
        }
    }
}

/// Awaits something of a connection, but not for ever.
async fn within<T>(
    address: &str,
    limit: Duration,
    future: impl Future<Output = std::io::Result<T>>,
) -> Result<T, FollowError> {
    let why = match timeout(limit, future).await {
        Ok(Ok(done)) => return Ok(done),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("it did not answer for {} seconds", limit.as_secs()),
    };
    Err(FollowError::Unreachable { address: address.into(), why })
}

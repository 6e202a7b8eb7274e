//! A connection to a server of the source: commands, and later the raw replication stream.

use std::io;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use resp::Value;
use resp_client::{Client, ClientError, Stream, within};
use tokio::net::TcpStream;

use crate::{Address, SourceError, SourceUrl, info};

/// Timeout for connecting. A round trip to another continent takes 0.3 s.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for replies: a server that saves or deletes something large is busy for seconds. Equals Redis' default
/// `repl-timeout`.
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest reply: twice Redis' default `proto-max-bulk-len`.
const REPLY_BYTES_MAX: usize = 1 << 30;

/// A [`Client`] whose errors name the server.
pub(crate) struct Connection {
    client: Client,
    /// For messages.
    pub(crate) address: String,
}

#[cfg(unix)]
async fn connect_unix(path: &Path) -> io::Result<tokio::net::UnixStream> {
    tokio::net::UnixStream::connect(path).await
}

#[cfg(not(unix))]
async fn connect_unix(_: &Path) -> io::Result<TcpStream> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "this system has no Unix sockets"))
}

impl Connection {
    /// Connects and logs in.
    pub(crate) async fn open(
        address: &Address,
        url: &SourceUrl,
    ) -> Result<Connection, SourceError> {
        let mut connection = Connection::open_anonymous(address, url).await?;
        connection.login(url).await?;
        Ok(connection)
    }

    /// Connects without a login.
    pub(crate) async fn open_anonymous(
        address: &Address,
        url: &SourceUrl,
    ) -> Result<Connection, SourceError> {
        let name = address.to_string();
        let failed = |error| SourceError::of_client(&name, error);
        let stream: Box<dyn Stream> = match address {
            Address::Unix(path) => {
                Box::new(within(CONNECT_TIMEOUT, connect_unix(path)).await.map_err(failed)?)
            }
            Address::Tcp(host, port) => {
                let connect = TcpStream::connect((host.as_str(), *port));
                let stream = within(CONNECT_TIMEOUT, connect).await.map_err(failed)?;
                // Best effort: it only delays short requests.
                let _ = stream.set_nodelay(true);
                match url.trust()? {
                    None => Box::new(stream),
                    Some(trust) => {
                        let encrypt = trust.encrypt(host, stream);
                        Box::new(within(CONNECT_TIMEOUT, encrypt).await.map_err(failed)?)
                    }
                }
            }
        };
        Ok(Connection {
            client: Client::new(stream, REPLY_BYTES_MAX, REPLY_TIMEOUT),
            address: name,
        })
    }

    /// Sends AUTH if the URL has a password.
    pub(crate) async fn login(&mut self, url: &SourceUrl) -> Result<(), SourceError> {
        let Some(password) = &url.password else { return Ok(()) };
        let reply = match &url.user {
            Some(user) => self.call(&["AUTH", user, password]).await?,
            None => self.call(&["AUTH", password]).await?,
        };
        match reply {
            Value::Error(reply) => Err(SourceError::Login { address: self.address.clone(), reply }),
            _ => Ok(()),
        }
    }

    /// Sends a command and returns its reply, which may be an error.
    pub(crate) async fn call<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Result<Value, SourceError> {
        self.client.call(args).await.map_err(|error| self.failed(error))
    }

    /// [`Connection::call`] whose reply has to be a text. A refusal becomes an error.
    pub(crate) async fn text(&mut self, args: &[&str]) -> Result<String, SourceError> {
        match self.call(args).await? {
            Value::Bulk(text) => Ok(String::from_utf8_lossy(&text).into_owned()),
            Value::Error(reply) => Err(self.refused(&args.join(" "), reply)),
            _ => Err(self.protocol_error("a reply of an unexpected type")),
        }
    }

    /// Sends commands without waiting for their replies.
    pub(crate) async fn send<A: AsRef<[u8]>>(
        &mut self,
        requests: &[&[A]],
    ) -> Result<(), SourceError> {
        self.client.send(requests).await.map_err(|error| self.failed(error))
    }

    pub(crate) async fn send_raw(&mut self, bytes: &[u8]) -> Result<(), SourceError> {
        self.client.send_raw(bytes).await.map_err(|error| self.failed(error))
    }

    pub(crate) async fn reply(&mut self) -> Result<Value, SourceError> {
        self.client.reply().await.map_err(|error| self.failed(error))
    }

    pub(crate) fn buffered_reply(&mut self) -> Result<Option<Value>, SourceError> {
        self.client.buffered_reply().map_err(|error| self.failed(error))
    }

    pub(crate) async fn line(&mut self) -> Result<String, SourceError> {
        self.client.line().await.map_err(|error| self.failed(error))
    }

    pub(crate) async fn read_raw(&mut self, bytes_max: usize) -> Result<Bytes, SourceError> {
        self.client.read_raw(bytes_max).await.map_err(|error| self.failed(error))
    }

    fn failed(&self, error: ClientError) -> SourceError {
        SourceError::of_client(&self.address, error)
    }

    pub(crate) fn unreachable(&self, why: impl ToString) -> SourceError {
        SourceError::Unreachable { address: self.address.clone(), why: why.to_string() }
    }

    pub(crate) fn protocol_error(&self, why: impl ToString) -> SourceError {
        SourceError::Protocol { address: self.address.clone(), why: why.to_string() }
    }

    /// Fails if other nodes take writes for the same data, which CLIENT PAUSE here does not stop.
    pub(crate) async fn check_sole_master(&mut self) -> Result<(), SourceError> {
        let text = match self.call(&["INFO"]).await? {
            Value::Bulk(text) => String::from_utf8_lossy(&text).into_owned(),
            Value::Error(reply) => return Err(self.refused("INFO", reply)),
            _ => return Err(self.protocol_error("INFO is no text")),
        };
        let has_peers = info::number(&text, "raft_voters").is_some_and(|voters| voters > 1);
        match has_peers && info::field(&text, "redis_mode") == Some("standalone") {
            true => Err(SourceError::SeveralMasters { address: self.address.clone() }),
            false => Ok(()),
        }
    }

    /// The error for a command that the server refused.
    pub(crate) fn refused(&self, command: &str, reply: String) -> SourceError {
        let address = self.address.clone();
        match reply.split(' ').next() {
            Some("NOAUTH" | "WRONGPASS") => SourceError::Login { address, reply },
            Some("LOADING") => SourceError::Loading { address, seconds: None },
            _ => SourceError::NotPermitted { address, command: command.into(), reply },
        }
    }
}

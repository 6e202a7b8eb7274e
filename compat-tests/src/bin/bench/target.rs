//! The targets of `load`: servers with different protocols.

use compat_tests::etcd::EtcdClient;
use compat_tests::resp;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::case::BenchResult;
use crate::keys::value;

/// A command that reads a key, or writes its value.
pub(crate) struct Request {
    pub(crate) key: String,
    pub(crate) writes: bool,
    pub(crate) value_bytes: usize,
}

/// The destination of a load's commands.
#[derive(Clone, Copy)]
pub(crate) enum Target {
    /// A server that speaks RESP.
    Node(u16),
    /// A member of etcd.
    Etcd(u16),
}

impl Target {
    /// Connects `count` clients.
    pub(crate) async fn connect(self, count: usize) -> BenchResult<Vec<Connection>> {
        match self {
            Target::Node(port) => {
                let clients = Resp::connect(port, count).await?;
                Ok(clients.into_iter().map(Connection::Node).collect())
            }
            Target::Etcd(port) => {
                let clients = EtcdClient::connect(port, count).await?;
                Ok(clients.into_iter().map(Connection::Etcd).collect())
            }
        }
    }
}

/// One client's connection.
pub(crate) enum Connection {
    Node(Resp),
    Etcd(EtcdClient),
}

impl Connection {
    /// Sends a batch of requests, and checks the replies. Only a connection to a RESP node sends the
    /// batch as a pipeline.
    pub(crate) async fn ask(&mut self, batch: &[Request]) -> BenchResult {
        match self {
            Connection::Node(node) => node.ask(batch).await,
            Connection::Etcd(client) => {
                for request in batch {
                    ask_etcd(client, request).await?;
                }
                Ok(())
            }
        }
    }
}

async fn ask_etcd(client: &mut EtcdClient, request: &Request) -> BenchResult {
    let Request { key, writes, value_bytes } = request;
    let value = value(key, *value_bytes);
    if *writes {
        return client.put(key.clone(), value).await;
    }
    match client.get(key).await? {
        Some(found) if found == value.as_bytes() => Ok(()),
        _ => Err(format!("etcd holds a wrong value for {key}")),
    }
}

/// A RESP connection.
pub(crate) struct Resp {
    stream: TcpStream,
    requests: Vec<u8>,
    /// The expected replies.
    expected: Vec<u8>,
    replies: Vec<u8>,
}

impl Resp {
    async fn connect(port: u16, count: usize) -> BenchResult<Vec<Resp>> {
        let mut connections = Vec::with_capacity(count);
        for _ in 0..count {
            let stream = TcpStream::connect(("127.0.0.1", port)).await;
            let stream = stream.map_err(|error| format!("port {port}: {error}"))?;
            stream.set_nodelay(true).map_err(|error| error.to_string())?;
            let [requests, expected, replies] = [const { Vec::new() }; 3];
            connections.push(Resp { stream, requests, expected, replies });
        }
        Ok(connections)
    }

    async fn ask(&mut self, batch: &[Request]) -> BenchResult {
        self.requests.clear();
        self.expected.clear();
        for Request { key, writes, value_bytes } in batch {
            let value = value(key, *value_bytes);
            if *writes {
                resp::request(&["SET", key, &value], &mut self.requests);
                self.expected.extend_from_slice(b"+OK\r\n");
            } else {
                resp::request(&["GET", key], &mut self.requests);
                self.expected
                    .extend_from_slice(format!("${value_bytes}\r\n{value}\r\n").as_bytes());
            }
        }
        let sent = self.stream.write_all(&self.requests).await;
        sent.map_err(|error| format!("sending commands: {error}"))?;
        self.read_expected().await
    }

    /// Reads the replies, and fails at the first byte that is not as expected.
    async fn read_expected(&mut self) -> BenchResult {
        let Resp { stream, expected, replies, .. } = self;
        while replies.len() < expected.len() {
            let read = stream.read_buf(replies).await;
            if read.map_err(|error| format!("waiting for replies: {error}"))? == 0 {
                return Err("the server closed a connection".to_owned());
            }
            let common = replies.len().min(expected.len());
            if replies[..common] != expected[..common] {
                let reply = &replies[..common.min(200)];
                return Err(format!("a wrong reply in {}", reply.escape_ascii()));
            }
        }
        replies.drain(..expected.len());
        Ok(())
    }
}

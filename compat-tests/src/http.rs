//! Requests to a node's HTTP port, which serves probes and metrics.

use std::io::{Read, Write};
use std::net::{SocketAddrV4, TcpStream};
use std::time::Duration;

use crate::ports;

/// Read timeout, longer than a busy node takes.
const LIMIT: Duration = Duration::from_secs(30);

/// Status line and body of a page of the node with this client port; `None` if it cannot be reached.
pub fn get(port: u16, path: &str) -> Option<String> {
    request(port, path, "")
}

/// The same with further headers, each with its line's end.
pub fn request(port: u16, path: &str, headers: &str) -> Option<String> {
    request_at(ports::address(port, 20_000), path, headers)
}

/// The same at any address.
pub fn request_at(address: SocketAddrV4, path: &str, headers: &str) -> Option<String> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(LIMIT)).ok()?;
    stream
        .write_all(format!("GET {path} HTTP/1.1\r\nHost: 127.0.0.1\r\n{headers}\r\n").as_bytes())
        .ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    let (head, body) = answer.split_once("\r\n\r\n")?;
    Some(format!("{}: {body}", head.lines().next()?))
}

//! The Unix socket for clients (`unixsocket`).
//!
//! Its connections are used as if they were TCP connections: both are stream sockets, and reading and
//! writing are the same calls.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt, chown};
use std::os::unix::net::UnixStream;

use socket2::{Domain, SockAddr, Socket, Type};

use super::BindError;
use crate::config::startup::UnixSocket;
use crate::process::private;

/// The file with the system's groups.
const GROUPS: &str = "/etc/group";

/// A bound socket that refuses connections until it listens. It replaces one that a killed process has left.
pub fn bind(wanted: &UnixSocket) -> Result<Socket, BindError> {
    let UnixSocket { path, mode, group } = wanted;
    let cannot = |error: io::Error| BindError::Unix(path.clone(), error);
    if let Ok(file) = std::fs::symlink_metadata(path) {
        if !file.file_type().is_socket() {
            return Err(cannot(io::Error::other("there is another file")));
        }
        if UnixStream::connect(path).is_ok() {
            return Err(cannot(io::Error::other("another process uses it")));
        }
        std::fs::remove_file(path).map_err(cannot)?;
    }
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None).map_err(cannot)?;
    let address = SockAddr::unix(path).map_err(cannot)?;
    socket.bind(&address).map_err(cannot)?;
    // The socket does not listen yet, so no client can connect before its permissions are set.
    if let Some(group) = group {
        let id = group_id(group).ok_or_else(|| BindError::NoGroup(group.clone()))?;
        chown(path, None, Some(id)).map_err(cannot)?;
    }
    if let Some(mode) = mode {
        std::fs::set_permissions(path, PermissionsExt::from_mode(*mode)).map_err(cannot)?;
    } else {
        private::exempt(path, 0o777).map_err(cannot)?;
    }
    socket.set_nonblocking(true).map_err(cannot)?;
    Ok(socket)
}

fn group_id(group: &str) -> Option<u32> {
    if let Ok(id) = group.parse() {
        return Some(id);
    }
    let groups = std::fs::read_to_string(GROUPS).ok()?;
    let line = groups.lines().find(|line| line.split(':').next() == Some(group))?;
    line.split(':').nth(2)?.parse().ok()
}

/// The connection in the form that all others have.
pub fn as_tcp(stream: UnixStream) -> std::net::TcpStream {
    OwnedFd::from(stream).into()
}

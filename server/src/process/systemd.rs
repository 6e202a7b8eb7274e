//! Tells systemd when the node serves clients and when it stops (`sd_notify`), for units with `Type=notify`.
//!
//! Other supervisors set no `NOTIFY_SOCKET`, and are told nothing.

/// The node accepts clients.
pub(crate) const READY: &str = "READY=1";
/// The node stops, which includes handing over its leadership.
pub(crate) const STOPPING: &str = "STOPPING=1";

/// Whether systemd started the process and waits to be told.
pub(crate) fn is_present() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some_and(|socket| !socket.is_empty())
}

/// Sends a state to systemd, if it waits for one.
pub(crate) fn notify(state: &str) {
    if is_present()
        && let Err(error) = send(state)
    {
        tracing::warn!("cannot tell systemd {state}: {error}");
    }
}

#[cfg(target_os = "linux")]
fn send(state: &str) -> std::io::Result<()> {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::ffi::OsStrExt;
    use std::os::unix::net::{SocketAddr, UnixDatagram};
    let socket = std::env::var_os("NOTIFY_SOCKET").unwrap_or_default();
    let address = match socket.as_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(&socket)?,
    };
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address).map(|_| ())
}

#[cfg(not(target_os = "linux"))]
fn send(_: &str) -> std::io::Result<()> {
    Ok(())
}

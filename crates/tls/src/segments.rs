//! How many bytes fill a packet on this process' connections to its peers.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::net::TcpStream;

/// The largest jumbo frame. Only a loopback interface has larger segments, and it loses none.
pub const SEGMENT_BYTES_MAX: usize = 9_216;

/// At least an Ethernet frame.
static SEGMENT_BYTES: AtomicUsize = AtomicUsize::new(1_500);

/// A write of so many bytes fills a packet on every connection that this process has opened so far.
pub fn segment_bytes() -> usize {
    SEGMENT_BYTES.load(Ordering::Relaxed)
}

/// Called for each new connection.
pub(crate) fn note(stream: &TcpStream) {
    if let Some(bytes) = of(stream).filter(|bytes| *bytes <= SEGMENT_BYTES_MAX) {
        SEGMENT_BYTES.fetch_max(bytes, Ordering::Relaxed);
    }
}

#[cfg(unix)]
fn of(stream: &TcpStream) -> Option<usize> {
    socket2::SockRef::from(stream).tcp_mss().ok()?.try_into().ok()
}

#[cfg(not(unix))]
fn of(_: &TcpStream) -> Option<usize> {
    None
}

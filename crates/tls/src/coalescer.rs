//! Collects what a connection writes during one burst of work, and sends it with one system call.
//!
//! h2 flushes after every frame of some size, and takes no further frame while a flush is pending. So a flush here only
//! promises the bytes: they leave when the connection's task next reads or flushes after the burst, for which it is
//! woken.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::AsyncWrite;

use crate::burst::Burst;

/// With more, a system call costs less than the copy.
const COLLECTED_BYTES_MAX: usize = 32 << 10;

/// See the module's documentation.
#[derive(Default)]
pub(crate) struct Coalescer {
    collected: BytesMut,
    /// Something was written that is not flushed yet.
    is_dirty: bool,
    burst: Arc<Burst>,
}

impl Coalescer {
    pub(crate) fn poll_write(
        &mut self,
        socket: &mut (impl AsyncWrite + Unpin),
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut bytes = slices.iter().map(|slice| slice.len()).sum();
        if self.collected.len() + bytes > COLLECTED_BYTES_MAX {
            ready!(self.poll_drain(socket, cx))?;
        }
        if bytes > COLLECTED_BYTES_MAX {
            bytes = ready!(Pin::new(socket).poll_write_vectored(cx, slices))?;
        } else {
            slices.iter().for_each(|slice| self.collected.extend_from_slice(slice));
        }
        self.burst.wake_at_end(cx);
        if !std::mem::replace(&mut self.is_dirty, true) {
            self.burst.begin();
        }
        Poll::Ready(Ok(bytes))
    }

    /// Flushes if the burst is over.
    pub(crate) fn poll_due(
        &mut self,
        socket: &mut (impl AsyncWrite + Unpin),
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.is_dirty {
            return Poll::Ready(Ok(()));
        }
        if self.burst.is_over(cx) {
            ready!(self.poll_drain(socket, cx))?;
            ready!(Pin::new(socket).poll_flush(cx))?;
            self.is_dirty = false;
        }
        Poll::Ready(Ok(()))
    }

    /// Hands all that was collected to the socket.
    pub(crate) fn poll_drain(
        &mut self,
        socket: &mut (impl AsyncWrite + Unpin),
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while !self.collected.is_empty() {
            match ready!(Pin::new(&mut *socket).poll_write(cx, &self.collected))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.collected.advance(written),
            }
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    #[tokio::test]
    async fn small_writes_leave_after_the_burst_and_before_a_large_one() {
        let (mut coalescer, mut socket) = (Coalescer::default(), Vec::<u8>::new());
        let large = vec![b'c'; COLLECTED_BYTES_MAX + 1];
        for (bytes, sent) in
            [(&b"a"[..], 0), (b"b", 0), (&large, large.len() + 2), (b"d", large.len() + 2)]
        {
            let slices = [IoSlice::new(bytes)];
            poll_fn(|cx| coalescer.poll_write(&mut socket, cx, &slices)).await.unwrap();
            poll_fn(|cx| coalescer.poll_due(&mut socket, cx)).await.unwrap();
            assert_eq!(socket.len(), sent);
        }
        // Only the end of the burst wakes this task.
        poll_fn(|cx| match coalescer.poll_due(&mut socket, cx) {
            _ if coalescer.is_dirty => Poll::Pending,
            flushed => flushed,
        })
        .await
        .unwrap();
        assert_eq!(socket, [&b"ab"[..], &large, b"d"].concat());
    }
}

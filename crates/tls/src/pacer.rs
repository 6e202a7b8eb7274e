//! Interrupts a long transfer between nodes, so that its thread looks at its other sockets.
//!
//! tokio does so when no task is ready, or after 61 of them. The few tasks that pass large values on keep waking each
//! other and take a millisecond each, and a small command would wait that long at every hop. To look more often in
//! general would cost small commands several percent.

use std::sync::Arc;
use std::task::{Context, Poll};

use crate::burst::Burst;

/// To encrypt and pass on so many bytes takes about a millisecond.
const STEP_BYTES: usize = 256 << 10;

/// Paces one direction of a connection.
#[derive(Default)]
pub(crate) struct Pacer {
    /// Since the last pause.
    bytes: usize,
    pause: Arc<Burst>,
}

impl Pacer {
    /// Waits until the next read or write may happen.
    #[inline]
    pub(crate) fn poll_ready(&mut self, cx: &Context<'_>) -> Poll<()> {
        if self.bytes >= STEP_BYTES {
            if !self.pause.is_over(cx) {
                return Poll::Pending;
            }
            self.bytes = 0;
        }
        Poll::Ready(())
    }

    /// Counts what was read or written after [`Pacer::poll_ready`].
    #[inline]
    pub(crate) fn count(&mut self, bytes: usize) {
        self.bytes += bytes;
        if self.bytes >= STEP_BYTES {
            self.pause.begin();
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::runtime::Builder;
    use tokio::task::yield_now;

    use super::*;
    use crate::PeerStream;

    #[test]
    fn the_runtime_looks_at_its_sockets_after_each_step_of_a_transfer() {
        const STEPS: usize = 16;
        let runtime = Builder::new_current_thread().event_interval(u32::MAX).build().unwrap();
        let sent: Vec<u8> = (0..STEPS * STEP_BYTES).map(|at| (at % 251) as u8).collect();
        for paces_reads in [false, true] {
            let (paced, plain) = duplex(STEP_BYTES / 4);
            let mut ends: [Box<dyn crate::stream::Io>; 2] =
                [Box::new(PeerStream::from(paced)), Box::new(plain)];
            ends.rotate_left(usize::from(paces_reads));
            let ([mut from, mut to], bytes) = (ends, sent.clone());
            runtime.spawn(async move { from.write_all(&bytes).await.unwrap() });
            let reading = runtime.spawn(async move {
                let mut got = Vec::new();
                to.read_to_end(&mut got).await.map(|_| got).unwrap()
            });
            runtime.block_on(async {
                let mut looks = 0;
                while !reading.is_finished() {
                    // It returns when the runtime has looked.
                    yield_now().await;
                    looks += 1;
                }
                assert!(looks >= STEPS * 3 / 4, "{looks}");
                assert!(reading.await.unwrap() == sent);
            });
        }
    }
}

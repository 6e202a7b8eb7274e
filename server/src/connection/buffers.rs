//! Each I/O thread's pool of buffers, so that an idle connection holds none.

use std::cell::RefCell;

use bytes::BytesMut;

/// Buffer space for one read: several hundred small commands, or a value of 64 KiB with its command.
pub(super) const READ_BYTES: usize = 66 * 1024;

/// Larger buffers are freed instead of reused.
const BUFFER_KEEP_BYTES: usize = 256 * 1024;

/// Buffers that an I/O thread keeps for its connections' next turns.
const BUFFERS_KEPT: usize = 64;

thread_local! {
    static BUFFERS: RefCell<Vec<BytesMut>> = const { RefCell::new(Vec::new()) };
}

/// An empty buffer from this thread's pool.
pub(super) fn take_buffer() -> BytesMut {
    BUFFERS.with_borrow_mut(Vec::pop).unwrap_or_else(|| BytesMut::with_capacity(READ_BYTES))
}

/// Returns a buffer to this thread's pool, if it is empty.
pub(super) fn release_buffer(buffer: &mut BytesMut) {
    if !buffer.is_empty() {
        return;
    }
    // Taken even without capacity: a buffer that was consumed to its end still owns its memory.
    let mut buffer = std::mem::take(buffer);
    if buffer.capacity() == 0 {
        return;
    }
    // Reclaim the space of the bytes that were consumed.
    if buffer.try_reclaim(READ_BYTES) && buffer.capacity() < BUFFER_KEEP_BYTES {
        BUFFERS.with_borrow_mut(|buffers| {
            if buffers.len() < BUFFERS_KEPT {
                buffers.push(buffer);
            }
        });
    }
}

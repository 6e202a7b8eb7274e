//! What a client's connection holds beyond a moment, for CLIENT LIST, INFO and `maxmemory-clients`.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use super::{Client, Clients};

/// A name is stored about twice: at its connection, and in the table that finds its client.
const COPIES: usize = 2;

/// What its places in both take beside that.
const NAME_BYTES: usize = 384;

/// The memory that a kept name takes.
pub fn name_bytes(name: &[u8]) -> usize {
    COPIES * name.len() + NAME_BYTES
}

/// One of a client's buffers.
#[derive(Clone, Copy)]
pub enum Buffer {
    /// Requests that have not been executed, or not wholly arrived.
    Input,
    /// What has arrived behind them while the connection was waiting.
    Ahead,
    /// The commands since MULTI.
    Queued,
    /// Replies that it has not read. Other clients may share them.
    Output,
    /// Its channels, watched keys and other names.
    Names,
}

/// See the module's documentation. Only its connection changes it.
#[derive(Default)]
pub struct Buffers {
    bytes: [AtomicUsize; 5],
    /// Unix time in milliseconds since when the connection waits for its client; 0: it does not.
    stalled_since_ms: AtomicU64,
    overdraws: AtomicBool,
}

impl Buffers {
    /// The size of a buffer.
    pub fn bytes(&self, buffer: Buffer) -> usize {
        self.bytes[buffer as usize].load(Ordering::Relaxed)
    }

    /// Notes that.
    pub fn set(&self, buffer: Buffer, bytes: usize) {
        self.bytes[buffer as usize].store(bytes, Ordering::Relaxed);
    }

    /// Whether its unfinished request is one of the few that may exceed the clients' memory.
    pub fn overdraws(&self) -> bool {
        self.overdraws.load(Ordering::Relaxed)
    }

    /// Notes that.
    pub fn set_overdraws(&self, overdraws: bool) {
        self.overdraws.store(overdraws, Ordering::Relaxed);
    }

    /// Notes that the connection has begun to wait for its client; 0: it has ceased to.
    pub fn set_stalled_since(&self, now_ms: u64) {
        self.stalled_since_ms.store(now_ms, Ordering::Relaxed);
    }

    /// For how long it has waited.
    pub fn stalled_ms(&self, now_ms: u64) -> u64 {
        match self.stalled_since_ms.load(Ordering::Relaxed) {
            0 => 0,
            since_ms => now_ms.saturating_sub(since_ms),
        }
    }
}

impl Client {
    /// Its unread replies and messages.
    pub fn output_bytes(&self) -> usize {
        self.buffers.bytes(Buffer::Output) + self.mailbox.get().map_or(0, |mailbox| mailbox.bytes())
    }

    /// Its requests that wait, outside of MULTI.
    pub fn input_bytes(&self) -> usize {
        self.buffers.bytes(Buffer::Input) + self.buffers.bytes(Buffer::Ahead)
    }

    /// All its buffers.
    pub fn buffered_bytes(&self) -> usize {
        let kept = self.buffers.bytes(Buffer::Queued) + self.buffers.bytes(Buffer::Names);
        self.input_bytes() + kept + self.output_bytes()
    }
}

impl Clients {
    /// The buffers of all.
    pub fn buffered_bytes(&self) -> usize {
        self.by_id.lock().values().map(|client| client.buffered_bytes()).sum()
    }
}

//! Requests and replies that need no reservation, and the limit on their sum.
//!
//! One such buffer is no danger, but those of ten thousand clients are. So they are counted, and while very many
//! clients have one, only the shortest stay free.

use std::sync::atomic::Ordering;

use crate::Memory;

/// A request and its replies may each be this long without a reservation, unless the process
/// [is crowded](Memory::is_crowded).
pub const FREE_ROOM_BYTES: usize = 32 << 10;

/// They may always be this long, and are not even counted then. So small commands neither wait nor pay.
pub const UNCOUNTED_BYTES_MAX: usize = 4 << 10;

/// What the free room may cost: the copies of a request, or a reply that ends beyond it, in a buffer that has doubled.
pub(crate) const BUFFER_BYTES_MAX: usize = 4 * FREE_ROOM_BYTES;

impl Memory {
    /// Whether memory is tight, and there are so many [buffers](crate::Held::into_buffer) that they may take half as
    /// much again.
    #[inline]
    pub fn is_crowded(&self) -> bool {
        self.buffers.load(Ordering::Relaxed) * BUFFER_BYTES_MAX > self.clients.size() / 2
            && self.is_tight()
    }

    /// How long a request or its replies may be now without a reservation.
    #[inline]
    pub fn free_room_bytes(&self) -> usize {
        if self.is_crowded() { UNCOUNTED_BYTES_MAX } else { FREE_ROOM_BYTES }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::Account;

    #[test]
    fn only_many_clients_together_lose_their_free_room() {
        let memory = Arc::<Memory>::default();
        memory.set_limit(400 << 20);
        let buffer = |bytes| memory.charge(Account::Replies, bytes).into_buffer();
        let large = buffer(300 << 20);
        assert!(memory.is_tight());
        assert_eq!(memory.free_room_bytes(), FREE_ROOM_BYTES);
        drop(large);
        let crowd: Vec<_> = (0..10_000).map(|_| buffer(FREE_ROOM_BYTES)).collect();
        assert_eq!(memory.free_room_bytes(), UNCOUNTED_BYTES_MAX);
        drop(crowd);
        let _large = buffer(300 << 20);
        assert_eq!(memory.free_room_bytes(), FREE_ROOM_BYTES);
    }
}

//! Lazy freeing of deleted values (Redis: lazyfree): small ones are freed at once, large ones by
//! another thread.
//!
//! Freeing a set of a million members takes about ten milliseconds, during which a shard would
//! answer nobody. It changes no state, so it can happen later and in any order.

use std::sync::{Arc, OnceLock};

use crate::packed::Packed;
use crate::table::Table;

/// Larger keys are freed by another thread; freeing a smaller one takes less time than waking that
/// thread.
const KEY_BYTES_MAX: usize = 64 << 10;

/// Deleted keys or the contents of whole slots. Dropping it frees them.
pub struct Discarded(Contents);

enum Contents {
    Key(#[expect(dead_code, reason = "held only to be dropped")] Packed),
    Slots(Vec<Arc<Table>>),
}

impl Discarded {
    /// How many keys it holds.
    pub fn keys(&self) -> usize {
        match &self.0 {
            Contents::Key(_) => 1,
            Contents::Slots(tables) => tables.iter().map(|table| table.len()).sum(),
        }
    }
}

/// The callback that takes large deleted values.
#[derive(Default)]
pub(crate) struct Discards(OnceLock<Arc<dyn Fn(Discarded) + Send + Sync>>);

impl Discards {
    /// Sets the callback. Only the first call has an effect.
    pub(crate) fn to(&self, sink: Arc<dyn Fn(Discarded) + Send + Sync>) {
        // A second callback would be a bug, but a harmless one.
        let _ = self.0.set(sink);
    }

    /// Takes over another one's callback.
    pub(crate) fn like(&self, other: &Discards) {
        other.0.get().inspect(|sink| self.to(Arc::clone(sink)));
    }

    /// Frees a deleted key, or hands it on if it is large.
    pub(crate) fn key(&self, packed: Packed) {
        if let Some(sink) = self.0.get()
            && packed.heap_bytes() > KEY_BYTES_MAX
        {
            sink(Discarded(Contents::Key(packed)));
        }
    }

    /// Hands on the contents of flushed slots.
    pub(crate) fn slots(&self, tables: Vec<Arc<Table>>) {
        if let Some(sink) = self.0.get()
            && !tables.is_empty()
        {
            sink(Discarded(Contents::Slots(tables)));
        }
    }
}

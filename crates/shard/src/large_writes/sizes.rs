//! When a write counts as large. A simulation has no large values, so it can shrink these sizes.

/// In bytes of a request's records.
pub(crate) struct Sizes {
    /// A smaller request passes the others.
    pub(crate) large_min: usize,
    /// From here on, the records travel in parts.
    pub(crate) staged_min: usize,
    /// One of these.
    pub(crate) part: usize,
}

#[cfg(feature = "sim")]
static ARE_SHRUNK: std::sync::OnceLock<()> = std::sync::OnceLock::new();

/// Makes every shard of this process stage writes of some tens of bytes.
#[cfg(feature = "sim")]
pub fn stage_small_writes() {
    ARE_SHRUNK.get_or_init(|| ());
}

#[inline]
pub(crate) fn sizes() -> Sizes {
    #[cfg(feature = "sim")]
    if ARE_SHRUNK.get().is_some() {
        return Sizes { large_min: 32, staged_min: 32, part: 24 };
    }
    Sizes { large_min: 16 << 10, staged_min: 3 << 19, part: 256 << 10 }
}

/// From here on, a reply takes its replicas about as long as a large write.
pub(crate) const LONG_REPLY_BYTES_MIN: usize = 64 << 10;

//! Keeps the resident memory close to the data: returns freed memory, and allows huge pages only to a large process.
//!
//! Transparent huge pages make lookups in large data faster. But each one is resident as a whole, which adds over 20 MB
//! to a small node, and the kernel fills in what the allocator has returned.

use std::io;
use std::sync::OnceLock;
use std::thread::Thread;
use std::time::Duration;

use super::allocator;

/// Interval of the checks, and the shortest one if [`release`] asks for them.
const INTERVAL: Duration = Duration::from_secs(1);
const INTERVAL_MIN: Duration = Duration::from_millis(100);

/// Other threads return memory only after this time, so in practice never: clients would wait for them.
const OTHERS_DELAY_MS: u16 = 60_000;

/// A process of this size uses huge pages, while it has so much more to spare. They make all pages of the allocator
/// resident, of which each thread may have 40 MB.
const HUGE_PAGES_FROM_BYTES: u64 = 512 << 20;
const HUGE_PAGES_FREE_BYTES_MIN: usize = 1 << 30;

/// The thread of [`keep_small`].
static THREAD: OnceLock<Thread> = OnceLock::new();

/// Starts a thread that does so until the process ends. A task would begin only when the data are loaded.
pub fn keep_small() -> io::Result<()> {
    base::set_allocator_hooks(base::AllocatorHooks {
        release_memory: allocator::release,
        trim_thread: allocator::trim_thread,
    });
    allocator::release_after(OTHERS_DELAY_MS);
    let work = || {
        loop {
            std::thread::sleep(INTERVAL_MIN);
            std::thread::park_timeout(INTERVAL.saturating_sub(INTERVAL_MIN));
            allocator::release();
            allow_huge_pages(
                base::resident_bytes() >= HUGE_PAGES_FROM_BYTES
                    && memory::Usage::now().free_bytes >= HUGE_PAGES_FREE_BYTES_MIN,
            );
        }
    };
    let spawned = std::thread::Builder::new().name("memory".into()).spawn(work)?;
    THREAD.get_or_init(|| spawned.thread().clone());
    Ok(())
}

/// Follows a measurement of the process. That thread may have to return freed memory before the end of its interval.
pub fn release(release: memory::Release) {
    allocator::GAPS.set_limit(release.gap_bytes_max);
    THREAD.get().filter(|_| release.is_due).into_iter().for_each(Thread::unpark);
}

/// Call it with `false` before much is allocated.
#[cfg(target_os = "linux")]
pub fn allow_huge_pages(is_allowed: bool) {
    // A sandbox may refuse that. The system's setting then applies.
    let _ = rustix::thread::disable_transparent_huge_pages(!is_allowed);
}

#[cfg(not(target_os = "linux"))]
pub fn allow_huge_pages(_: bool) {}

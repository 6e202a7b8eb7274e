//! Keyspace notifications: the events that Redis publishes when a command changes a key.
//!
//! Handlers do not send them. `notify` derives them from the command's arguments and reply, and
//! from the state of its keys before and after. So while nobody subscribes, a write only checks a
//! flag.
//!
//! Leaves out: subscribers, and publishing the events.

mod classes;
mod notify;
mod rules;
#[cfg(test)]
mod tests;

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU16, Ordering};

pub use self::classes::{Class, Classes};
pub(crate) use self::notify::{Notifier, notify_misses, run_and_notify};
pub(crate) use self::rules::Destination;
pub use self::rules::Events;

/// Something that happened to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Event<'a> {
    /// Its class.
    pub class: Class,
    /// Its name: `set`, `del`, `expired`.
    pub name: &'a str,
    /// The key's database.
    pub db: u8,
    /// The key.
    pub key: &'a [u8],
}

/// The callback for keys that a read did not find.
type Misses = Box<dyn Fn(Event<'_>) + Send + Sync>;

/// Which notifications are enabled.
#[derive(Default)]
pub(crate) struct EnabledEvents {
    classes: AtomicU16,
    misses: OnceLock<Misses>,
}

impl EnabledEvents {
    /// The enabled classes; usually none.
    #[inline]
    pub(crate) fn classes(&self) -> Classes {
        Classes(self.classes.load(Ordering::Relaxed))
    }

    pub(crate) fn set_classes(&self, classes: Classes) {
        self.classes.store(classes.0, Ordering::Relaxed);
    }

    pub(crate) fn on_miss(&self, sink: Misses) {
        // A second callback would be a bug, but a harmless one.
        let _ = self.misses.set(sink);
    }

    /// Notifies of a key that a read did not find.
    fn notify_miss(&self, db: u8, key: &[u8]) {
        if let Some(sink) = self.misses.get() {
            sink(Event { class: Class::Miss, name: "keymiss", db, key });
        }
    }
}

//! The order of the reservations that wait for the same kind of room.
//!
//! A request grows in many steps, and may have to wait for each. It keeps its [`Ticket`] meanwhile, so it passes those
//! that began to wait after it. If each step went to the end of the queue, chance would decide which request gets an
//! overdraft, and some would wait for as long as new ones keep coming.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The number that a reservation has got when it first had to wait. No two of a pool are equal.
pub(super) type Ticket = usize;

/// Waiting reservations, each with the signal that it has become the first.
#[derive(Default)]
pub(super) struct Queue(Mutex<BTreeMap<Ticket, Arc<Notify>>>);

/// A place in a queue, until this is dropped.
pub(super) struct Place<'q> {
    queue: &'q Queue,
    ticket: Ticket,
    became_first: Arc<Notify>,
}

impl Queue {
    pub(super) fn enter(&self, ticket: Ticket) -> Place<'_> {
        let became_first = Arc::new(Notify::new());
        self.0.lock().insert(ticket, became_first.clone());
        Place { queue: self, ticket, became_first }
    }
}

impl Place<'_> {
    /// It stops being so when an earlier ticket enters.
    pub(super) fn is_first(&self) -> bool {
        self.queue.0.lock().keys().next() == Some(&self.ticket)
    }

    /// Cancel-safe.
    pub(super) async fn become_first(&self) {
        while !self.is_first() {
            self.became_first.notified().await;
        }
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut waiters = self.queue.0.lock();
        waiters.remove(&self.ticket);
        if let Some((_, next)) = waiters.first_key_value().filter(|(next, _)| **next > self.ticket)
        {
            next.notify_one();
        }
    }
}

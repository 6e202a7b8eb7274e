//! Pins the state after a given log entry, though the log does not contain a request for it.
//!
//! Entries are applied on one thread, and pins are requested on others. They synchronize here
//! before each entry: the first entry after the wanted index pins the state. If no entry follows,
//! the thread that requested the pin creates it.

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// See the module's documentation. `P` is the type of a pin.
pub(super) struct PinPoint<P>(Mutex<Inner<P>>);

struct Inner<P> {
    /// The last entry that was applied or is being applied; `None`: the state is being replaced.
    last: Option<u64>,
    request: Option<PinRequest<P>>,
}

struct PinRequest<P> {
    index: u64,
    pin: Box<dyn FnOnce() -> P + Send>,
    to: oneshot::Sender<P>,
}

/// Why the state after an entry cannot be pinned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PinError {
    /// A later entry was already applied: this one.
    Passed(u64),
    /// The whole state is being replaced.
    Replaced,
}

impl<P> Default for PinPoint<P> {
    fn default() -> PinPoint<P> {
        PinPoint(Mutex::new(Inner { last: Some(0), request: None }))
    }
}

impl<P> PinPoint<P> {
    /// Requests that `pin` is called when the state has all entries up to `index` and none after
    /// it. Replaces an earlier request. The receiver gets an error if the state is replaced before.
    pub(super) fn request_pin(
        &self,
        index: u64,
        pin: impl FnOnce() -> P + Send + 'static,
    ) -> Result<oneshot::Receiver<P>, PinError> {
        let mut inner = self.0.lock();
        let last = inner.last.ok_or(PinError::Replaced)?;
        if last > index {
            return Err(PinError::Passed(last));
        }
        let (to, answer) = oneshot::channel();
        inner.request = Some(PinRequest { index, pin: Box::new(pin), to });
        Ok(answer)
    }

    /// Called before the entry at `index` is applied. All earlier ones are applied.
    pub(super) fn before(&self, index: u64) {
        let mut inner = self.0.lock();
        inner.last = Some(index);
        if inner.request.as_ref().is_some_and(|request| request.index < index) {
            inner.pin();
        }
    }

    /// Called when every entry up to `index` is applied. Creates the wanted pin if no other entry
    /// followed.
    pub(super) fn reached(&self, index: u64) {
        let mut inner = self.0.lock();
        let has_reached = inner.last.is_some_and(|last| last <= index);
        if has_reached && inner.request.as_ref().is_some_and(|request| request.index == index) {
            inner.pin();
        }
    }

    /// Called before the state is replaced.
    pub(super) fn replacing(&self) {
        let mut inner = self.0.lock();
        (inner.last, inner.request) = (None, None);
    }

    /// Called when the state was replaced by one with all entries up to `index`.
    pub(super) fn replaced(&self, index: u64) {
        self.0.lock().last = Some(index);
    }
}

impl<P> Inner<P> {
    /// Called under the lock, so that no entry is applied meanwhile.
    #[cold]
    fn pin(&mut self) {
        // If the caller has given up, no pin is needed.
        if let Some(PinRequest { pin, to, .. }) = self.request.take().filter(|w| !w.to.is_closed())
        {
            drop(to.send(pin()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Log = std::sync::Arc<Mutex<Vec<u64>>>;

    /// A state that consists of the entries applied to it.
    fn state() -> (PinPoint<Vec<u64>>, Log, impl Fn(u64)) {
        let log = Log::default();
        let applied = log.clone();
        (PinPoint::default(), log, move |index| applied.lock().push(index))
    }

    fn request_pin(
        point: &PinPoint<Vec<u64>>,
        log: &Log,
        index: u64,
    ) -> oneshot::Receiver<Vec<u64>> {
        let log = log.clone();
        point.request_pin(index, move || log.lock().clone()).unwrap()
    }

    #[test]
    fn the_state_is_pinned_before_the_first_entry_after_the_index() {
        let (point, log, apply) = state();
        let mut pinned = request_pin(&point, &log, 5);
        // Entry 5 changes the members, so the state machine does not receive it.
        for index in [2, 4, 6, 7] {
            point.before(index);
            apply(index);
        }
        assert_eq!(pinned.try_recv().unwrap(), [2, 4]);
        assert_eq!(point.request_pin(6, Vec::new).unwrap_err(), PinError::Passed(7));
    }

    #[test]
    fn an_idle_state_is_pinned_by_the_thread_that_requested_it() {
        let (point, log, apply) = state();
        point.before(3);
        let mut pinned = request_pin(&point, &log, 3);
        assert!(pinned.try_recv().is_err(), "the entry is still being applied");
        apply(3);
        point.reached(3);
        assert_eq!(pinned.try_recv().unwrap(), [3]);
    }

    #[test]
    fn a_replaced_state_is_not_pinned_for_an_earlier_request() {
        let (point, log, _) = state();
        let mut pinned = request_pin(&point, &log, 5);
        point.replacing();
        assert_eq!(point.request_pin(5, Vec::new).unwrap_err(), PinError::Replaced);
        point.replaced(9);
        point.reached(9);
        assert_eq!(pinned.try_recv().unwrap_err(), oneshot::error::TryRecvError::Closed);
        assert_eq!(point.request_pin(8, Vec::new).unwrap_err(), PinError::Passed(9));
        assert!(point.request_pin(9, Vec::new).is_ok());
    }
}

//! Lets a test strike a real process between a step and its answer.

use std::time::Duration;

use parking_lot::Mutex;
use proto::transaction::Step;
use proto::transaction::step::Action;
use tokio::time::Instant;

/// A trap at a node that takes no such step must not spring in a later test.
const ARMED_MAX: Duration = Duration::from_secs(1);

/// A step of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the crate `transaction` explains them")]
pub enum StepKind {
    Run,
    Release,
    Prepare,
    Commit,
    Finish,
    Forget,
}

impl StepKind {
    /// The one with this name, in lower case.
    pub fn named(name: &[u8]) -> Option<StepKind> {
        Some(match name {
            b"run" => StepKind::Run,
            b"release" => StepKind::Release,
            b"prepare" => StepKind::Prepare,
            b"commit" => StepKind::Commit,
            b"finish" => StepKind::Finish,
            b"forget" => StepKind::Forget,
            _ => return None,
        })
    }

    fn is_in(self, step: &Step) -> bool {
        match (self, &step.action) {
            (StepKind::Forget, _) => !step.forget.is_empty(),
            (StepKind::Run, Some(Action::Run(_)))
            | (StepKind::Release, Some(Action::Release(_)))
            | (StepKind::Prepare, Some(Action::Prepare(_)))
            | (StepKind::Commit, Some(Action::Commit(_)))
            | (StepKind::Finish, Some(Action::Finish(_))) => true,
            _ => false,
        }
    }
}

/// See the module's documentation.
#[derive(Default)]
pub(crate) struct Trap(Mutex<Option<Armed>>);

struct Armed {
    kind: StepKind,
    spring: fn(),
    since: Instant,
}

impl Trap {
    pub(crate) fn arm(&self, kind: StepKind, spring: fn()) {
        *self.0.lock() = Some(Armed { kind, spring, since: Instant::now() });
    }

    pub(crate) fn waits_for(&self, step: &Step) -> bool {
        self.0.lock().as_ref().is_some_and(|armed| armed.kind.is_in(step))
    }

    pub(crate) fn spring(&self) {
        let armed = self.0.lock().take();
        if let Some(armed) = armed.filter(|armed| armed.since.elapsed() < ARMED_MAX) {
            (armed.spring)();
        }
    }
}

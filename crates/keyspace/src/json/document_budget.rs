//! What a command on a document may cost: its [`Budget`], after a share that is free.
//!
//! A short path can select a value many times (`$..*..*..*`), and every replica executes the command. So visits of
//! values, copies and replies are counted. Work and memory in proportion to the document are free, once per command.
//!
//! The limits here also hold for a write without a budget, which has to fail as it did when it first ran.

use std::cell::Cell;

use resp::Reply;

use crate::budget::{Budget, BudgetExceeded};

/// Visits of values by one path. Some seconds; a document of a hundred megabytes has a tenth of these values.
const VISITS_MAX: usize = 1 << 27;

/// Places that one command may select, and names and indexes in the paths to the places that it may change. They take
/// some hundred megabytes.
pub(super) const FOUND_MAX: usize = 1 << 22;

/// Bytes that one command may store by copying its arguments to several places.
const COPIED_BYTES_MAX: usize = 1 << 30;

/// The steps of a visit. Estimated, like all charges of this family.
const VISIT_STEPS: usize = 3;

/// Free steps, and free bytes, for each byte of a document: enough to search it and to return all of it.
const FREE_PER_BYTE: usize = 2;

/// What an element of a reply takes, besides its text.
pub(super) const REPLY_BYTES: usize = 32;

/// What a command may still do with one document.
pub(super) struct DocumentBudget<'b> {
    budget: &'b Budget,
    visits_left: Cell<usize>,
    free_steps: Cell<usize>,
    free_bytes: Cell<usize>,
}

/// A command would need too much work or memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LimitExceeded {
    /// By the limits of this family.
    Values,
    Budget(BudgetExceeded),
}

impl<'b> DocumentBudget<'b> {
    /// For a document of this size; 0 if the command has named it before.
    pub(super) fn new(budget: &'b Budget, document_bytes: usize) -> DocumentBudget<'b> {
        let free = || Cell::new(FREE_PER_BYTE * document_bytes);
        DocumentBudget {
            budget,
            visits_left: Cell::new(VISITS_MAX),
            free_steps: free(),
            free_bytes: free(),
        }
    }

    /// Counts visits of values.
    pub(super) fn visit(&self, visits: usize) -> Result<(), LimitExceeded> {
        self.spend(visits, visits.saturating_mul(VISIT_STEPS))
    }

    /// Counts bytes of strings that are compared.
    pub(super) fn compare(&self, bytes: usize) -> Result<(), LimitExceeded> {
        self.spend(bytes, bytes / 32)
    }

    /// Counts work that is worth so many visits for [`VISITS_MAX`], and so many steps for the budget.
    pub(super) fn spend(&self, visits: usize, steps: usize) -> Result<(), LimitExceeded> {
        self.visits_left
            .set(self.visits_left.get().checked_sub(visits).ok_or(LimitExceeded::Values)?);
        self.spend_work(steps)
    }

    /// Counts steps other than visits.
    pub(super) fn spend_work(&self, steps: usize) -> Result<(), LimitExceeded> {
        match beyond(&self.free_steps, steps) {
            0 => Ok(()),
            steps => self.budget.spend_work(steps as u64).map_err(LimitExceeded::Budget),
        }
    }

    /// Whether so many steps would take nothing from the command's budget.
    pub(super) fn are_free(&self, steps: usize) -> bool {
        steps <= self.free_steps.get()
    }

    /// Counts the search for a field.
    pub(super) fn look_up(&self, name: &[u8]) -> Result<(), LimitExceeded> {
        self.spend_work(4 + name.len() / 16)
    }

    /// Counts memory, before it is allocated.
    pub(super) fn spend_bytes(&self, bytes: usize) -> Result<(), LimitExceeded> {
        match beyond(&self.free_bytes, bytes) {
            0 => Ok(()),
            bytes => self.budget.spend_bytes(bytes).map_err(LimitExceeded::Budget),
        }
    }

    /// Counts elements of a reply, or places. The document's size makes none of them free.
    pub(super) fn spend_elements(&self, count: usize) -> Result<(), LimitExceeded> {
        self.budget.spend_elements(count).map_err(LimitExceeded::Budget)
    }

    /// Counts an argument of this size that is stored in so many places.
    pub(super) fn copy(&self, bytes: usize, places: usize) -> Result<(), LimitExceeded> {
        if bytes.saturating_mul(places) > COPIED_BYTES_MAX {
            return Err(LimitExceeded::Values);
        }
        self.spend_bytes(bytes * places.saturating_sub(1))
    }
}

/// Takes as much of an amount as possible from what is free. Returns the rest.
fn beyond(free: &Cell<usize>, amount: usize) -> usize {
    amount.saturating_sub(free.replace(free.get().saturating_sub(amount)))
}

impl From<LimitExceeded> for Reply<'static> {
    fn from(excess: LimitExceeded) -> Reply<'static> {
        match excess {
            LimitExceeded::Values => Reply::error("ERR the path selects too many values"),
            LimitExceeded::Budget(exceeded) => exceeded.into(),
        }
    }
}

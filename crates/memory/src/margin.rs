//! The margin: the part of a process' limit for which nothing is planned.
//!
//! A process without spare memory has to go on, so some users may take a share of it. The shares are all stated here,
//! since they have to fit together. What they leave is for Raft, for small commands, and for what is allocated between
//! two measurements.
//!
//! Busy clients keep a full process at its margin, with memory that they have freed a moment ago. What is too large for
//! a share would then wait for as long as they go on. So the margin is also lent, while half of it is measured as free.

/// The margin is this share of the limit, within these bounds.
const LIMIT_ONE_IN: usize = 16;
const BYTES_MIN: usize = 8 << 20;
const BYTES_MAX: usize = 1 << 30;

/// The shares, in eighths.
const DATA_EIGHTHS: usize = 1;
const KEPT_EIGHTHS: usize = 1;
const CLIENT_ACCOUNT_EIGHTHS: usize = 1;
const WORK_EIGHTHS: usize = 2;

// The log's buffers can hold two more copies of the data's share.
const _: () =
    assert!(3 * DATA_EIGHTHS + KEPT_EIGHTHS + 2 * CLIENT_ACCOUNT_EIGHTHS + WORK_EIGHTHS <= 8);

/// The largest loan is this share of the margin.
const LOAN_ONE_IN: usize = 4;

/// The size of the margin of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Margin(usize);

impl Margin {
    pub(crate) fn of_limit(limit_bytes: usize) -> Margin {
        Margin((limit_bytes / LIMIT_ONE_IN).clamp(BYTES_MIN, BYTES_MAX))
    }

    pub(crate) fn bytes(self) -> usize {
        self.0
    }

    /// By how much the data of a full process may grow.
    pub(crate) fn for_data(self) -> usize {
        self.0 / 8 * DATA_EIGHTHS
    }

    /// For the replies that all replicas keep for other nodes.
    pub(crate) fn for_kept_replies(self) -> usize {
        self.0 / 8 * KEPT_EIGHTHS
    }

    /// For small requests, and as much for small replies.
    pub(crate) fn for_client_account(self) -> usize {
        self.0 / 8 * CLIENT_ACCOUNT_EIGHTHS
    }

    /// For small work.
    pub(crate) fn for_work(self) -> usize {
        self.0 / 8 * WORK_EIGHTHS
    }

    /// The most that one reservation may borrow.
    pub(crate) fn loan_bytes_max(self) -> usize {
        self.0 / LOAN_ONE_IN
    }

    /// What a process with so much free memory can lend.
    pub(crate) fn lendable_bytes(self, free_bytes: usize) -> usize {
        free_bytes.saturating_sub(self.0 / 2)
    }
}

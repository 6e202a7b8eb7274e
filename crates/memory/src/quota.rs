//! Limits for replies that are seldom reached, so that reserving them would make others wait in vain.
//!
//! Each quota is a share of what the others have left. So their sum has a limit too, however many there are.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::{Account, Memory};

/// A quota gets this share of what is left.
const LEFT_ONE_IN: usize = 4;

/// Memory that replies may take without a reservation, until this is dropped.
pub struct Quota {
    memory: Arc<Memory>,
    bytes: usize,
}

impl Memory {
    /// At most so many bytes. It has the usual ones if that many are left.
    pub fn quota(self: &Arc<Memory>, usual_bytes: usize, bytes_max: usize) -> Quota {
        let plan = self.last_plan();
        let free = plan.clients_bytes_max.saturating_sub(self.pool_bytes(Account::Replies));
        // The process needs as much again to compute the replies for other processes.
        let all = (free.min(plan.spare_bytes) / 2).max(plan.margin.for_client_account());
        let share = |taken: usize| {
            let left = all.saturating_sub(taken);
            usual_bytes.clamp(left / LEFT_ONE_IN, left).min(bytes_max)
        };
        let taken = self
            .quota_bytes
            .update(Ordering::Relaxed, Ordering::Relaxed, |taken| taken + share(taken));
        Quota { memory: self.clone(), bytes: share(taken) }
    }
}

impl Quota {
    /// How much it is.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for Quota {
    fn drop(&mut self) {
        self.memory.quota_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: usize = 1 << 20;

    #[test]
    fn any_number_of_quotas_fits_into_half_of_what_clients_may_still_have() {
        let memory = Arc::<Memory>::default();
        memory.set_limit(1024 * MB);
        let take = || Vec::from_iter((0..1000).map(|_| memory.quota(MB, 50 * MB)));
        let sum = |quotas: &[Quota]| quotas.iter().map(Quota::bytes).sum::<usize>();
        let quotas = take();
        assert_eq!([0, 1, 20, 999].map(|n| quotas[n].bytes() / MB), [50, 47, 0, 0]);
        assert_eq!(sum(&quotas), 240 * MB);
        drop(quotas);
        let _unread = memory.charge(Account::Replies, 400 * MB);
        assert_eq!(sum(&take()), 40 * MB);
    }
}

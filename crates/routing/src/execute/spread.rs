//! Chooses between one shard and a transaction across shards, for a request with keys of several slots.

use keyspace::command::Flags;
use shard::{Outcome, ReplySink, Request, Segment, TaskReplySink, Watch, WatchVerdict};
use tokio::time::Instant;

use super::NO_LEADER;
use crate::router::Router;

impl Router {
    /// Whether a request has keys of any slots, and no shard owns all.
    #[inline]
    pub fn is_spread(&self, request: &Request) -> bool {
        request.needs_all_slots && self.mode().forwards() && self.any_slots.shard().is_none()
    }

    /// Whether a request that one shard has not executed needs a transaction across shards.
    #[inline]
    pub(super) fn has_left_shard(&self, Segment { request, response, .. }: &Segment) -> bool {
        match response.outcome {
            Outcome::SpansShards => true,
            Outcome::Moved => {
                self.mode().forwards()
                    && (request.needs_all_slots || request.reach().has_several_slots())
            }
            _ => false,
        }
    }

    /// Executes a request as one transaction, also in a cluster that gives its clients Redis Cluster's rules.
    pub async fn execute_on_any_slots(&self, segment: Box<Segment>) -> Box<Segment> {
        self.execute_spread(&TaskReplySink, segment, &mut []).await
    }

    /// Executes such a request: at one shard if that has all its keys, which needs no locks.
    pub(crate) async fn execute_spread(
        &self,
        sink: &impl ReplySink,
        mut segment: Box<Segment>,
        watches: &mut [Watch],
    ) -> Box<Segment> {
        debug_assert!(
            !segment.response.outcome.may_have_run(),
            "what may have run is not sent again"
        );
        if let Some(shard) = self
            .only_shard(&segment.request, watches)
            .filter(|_| segment.response.outcome == Outcome::Pending)
        {
            segment.request.needs_all_slots = false;
            segment.request.admission = shard::Admission::NONE;
            segment = self
                .route(sink, shard, segment, &mut (Instant::now() + self.forward_timeout()))
                .await;
            if shard != self.shard.id() {
                // WAIT uses the index in this shard's log.
                segment.response.index = 0;
            }
            if !matches!(
                segment.response.outcome,
                Outcome::Moved | Outcome::SpansShards | Outcome::WatchOutdated
            ) {
                return segment;
            }
        }
        for watch in watches.iter_mut().filter(|watch| watch.shadow.is_some()) {
            if watch.for_exec().before_attempt(self.leads(watch.shard), self.watch_epoch())
                == WatchVerdict::Renew
            {
                match self.renew_watch(watch).await {
                    Some(true) => {}
                    Some(false) => watch.flag.set(),
                    None => return self.unavailable(segment, NO_LEADER),
                }
            }
        }
        self.execute_across(sink, segment, watches).await
    }

    /// The shard that has all its keys, unless it is better run in a batch.
    fn only_shard(&self, request: &Request, watches: &[Watch]) -> Option<u32> {
        let (reach, mut runs_command) = (request.reach(), false);
        // A shard's gate does not see the keys of the command that ONCE runs.
        request.each_command(&mut |args| {
            runs_command |= keyspace::lookup(args)
                .is_some_and(|command| command.spec.flags.has(Flags::RUNS_COMMAND));
        });
        let mut shards = reach
            .keys
            .iter()
            .map(|key| self.owner(key.slot()))
            .chain(watches.iter().map(|watch| watch.shard));
        let first = shards.next().unwrap_or_else(|| self.any_shard());
        let is_named = !(reach.is_all || reach.has_patterns || runs_command);
        let is_in_one = is_named && watches.len() <= 1 && shards.all(|shard| shard == first);
        // A script is faster at its shard, and blocked clients are served in order only there.
        let may_join = request.has_writes()
            && request.scripts().is_none()
            && request.blocking().is_none()
            && watches.is_empty();
        (is_in_one && !(may_join && self.batches.queue.is_hot(&reach.keys))).then_some(first)
    }
}

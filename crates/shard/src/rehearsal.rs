//! Runs a request on a draft that is then dropped, to learn how long its replies are (decision 0051).
//!
//! That is for the few whose arguments and keys do not tell it in a moment, such as GEORADIUS in a large key. A shard
//! rehearses one at a time, as it applies them, so this takes no more memory than the request is about to.

use std::cell::Cell;
use std::time::Duration;

use keyspace::events::Class;
use keyspace::{Clock, without_lookups};
use memory::{Lane, SMALL_BYTES_MAX};
use tokio::time::Instant;

use crate::request::{Measured, Outcome, Segment};
use crate::shard::Shard;

/// A pipeline is divided where its reads have taken this long. Each piece waits for a commit, which takes far less.
const READING_MAX: Duration = Duration::from_millis(20);

impl Shard {
    /// Measures a request. Unless it fits, the segment has its outcome.
    pub(crate) async fn rehearse<F: Future<Output = bool>>(
        &self,
        has_left: impl Fn() -> F,
        mut segment: Box<Segment>,
    ) -> (Box<Segment>, Measured) {
        if self.settings.events().has(Class::Miss) {
            // Subscribers would see its reads. A reply of this size has an entry of its own.
            let Segment { request, response, .. } = &mut *segment;
            let measured =
                request.measure_at_a_glance(&self.keyspace, Some(SMALL_BYTES_MAX), response);
            return (segment, measured);
        }
        let only = self.large_writes.rehearsal.clone().lock_owned().await;
        if has_left().await {
            segment.response.outcome = Outcome::NotLeader;
            return (segment, Measured::Exceeds);
        }
        let (across, keyspace) = (self.across.clone(), self.keyspace.clone());
        let clock = Clock { now_ms: self.now_ms(), seed: 1 };
        let work_bytes = self.memory.last_plan().work_bytes;
        let rehearsal = move || {
            let (Segment { request, response, .. }, _only) = (&mut *segment, only);
            let mut draft = across.drafts.take(&keyspace);
            draft.begin(clock, None);
            let reading = Cell::new(Duration::ZERO);
            let measured = without_lookups(|| {
                request.measure_by(response, &|| reading.get() > READING_MAX, &mut |call| {
                    let (begun, bytes) = (Instant::now(), draft.reply_bytes(call, work_bytes));
                    if !call.command.run.writes() {
                        reading.set(reading.get() + begun.elapsed());
                    }
                    Some(bytes)
                })
            });
            across.drafts.recycle(draft);
            (segment, measured)
        };
        self.memory.turn(Lane::Brief).await.run(rehearsal).await
    }
}

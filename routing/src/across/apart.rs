//! Runs the commands of a pipeline one by one, after it was refused as one transaction: limits, `maxmemory` and a shard
//! without a leader concern only some of them.

use std::collections::BTreeSet;

use resp::Reply;
use shard::{Outcome, Part, ReplySink, Segment};

use super::Refused;
use crate::execute::{NO_LEADER, append_piece};
use crate::router::Router;

impl Router {
    pub(super) async fn execute_apart(
        &self,
        sink: &impl ReplySink,
        refused: Refused,
    ) -> Box<Segment> {
        let request = &refused.segment.request;
        // A single Redis closes the connection at the first command that fails in this way.
        let ends_connection = |outcome| outcome != Outcome::Done && self.settings.is_single_redis();
        let commands = request.parts().filter(|part| matches!(part, Part::Record { .. }));
        if commands.count() < 2 || ends_connection(refused.outcome) {
            return refused.answer(self);
        }
        let mut whole = Segment::of(request.empty_piece());
        whole.response.outcome = Outcome::Done;
        // Only one command waits for each.
        let mut unavailable = BTreeSet::new();
        for part in request.parts() {
            let mut piece = Segment::of(request.empty_piece());
            match part {
                Part::Record { record, is_write, silent } => {
                    piece.request.add_record(&record, is_write, silent)
                }
                Part::Reply(reply) => {
                    whole.response.out.extend_from_slice(reply);
                    continue;
                }
            }
            piece.request.needs_all_slots = true;
            let shards: BTreeSet<u32> =
                piece.request.reach().keys.iter().map(|key| self.owner(key.slot())).collect();
            if ends_connection(whole.response.outcome) || !shards.is_disjoint(&unavailable) {
                piece.refuse(Outcome::Unavailable, &Reply::error(NO_LEADER), &self.metrics.errors);
            } else {
                piece = self.execute_spread(sink, piece, &mut []).await;
            }
            if piece.response.outcome == Outcome::Unavailable && shards.len() == 1 {
                unavailable.extend(shards);
            }
            append_piece(&mut whole.response, piece.response, true);
        }
        whole
    }
}

//! Sends a long pipeline across shards in pieces, one after the other.
//!
//! A pipeline promises order, not atomicity. Between its pieces, other clients get their keys, and its replies are
//! written instead of piling up.

use shard::{Outcome, Segment};

use super::stream::End;
use super::{Connection, OUTPUT_HIGH_BYTES};

impl Connection {
    /// Executes a pipeline, and takes its replies over. Leaves it as done, without any.
    pub(super) async fn flush_in_pieces(
        &mut self,
        whole: &mut Segment,
        records_max: u32,
    ) -> Result<(), End> {
        let mut left = whole.request.pieces(records_max as usize);
        left.reverse();
        while let Some(piece) = left.pop() {
            let (router, shard) = (&self.dispatch.node.router, self.dispatch.shard);
            let mut piece = router.execute(&self.sink, shard, Segment::of(piece)).await;
            match piece.response.outcome {
                Outcome::Done => {}
                Outcome::TooLong(records_max) => {
                    left.extend(piece.request.pieces(records_max as usize).into_iter().rev());
                    continue;
                }
                outcome => self.close_if_single_redis(super::why_unanswered(outcome)).await?,
            }
            self.take_replies(&mut piece, None);
            if self.dispatch.out.len() > OUTPUT_HIGH_BYTES {
                self.write().await?;
            }
        }
        whole.response.outcome = Outcome::Done;
        Ok(())
    }
}

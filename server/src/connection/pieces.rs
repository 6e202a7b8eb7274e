//! Sends a pipeline in pieces, one after the other, if it is too long for one transaction or its replies for their
//! room. Large requests and their pieces wait for their turn.
//!
//! A pipeline promises order, not atomicity. Between its pieces, other clients get their keys, and its replies are
//! written instead of piling up.

use shard::{Hangups, Outcome, Segment, Watch};

use super::stream::End;
use super::{Connection, OUTPUT_HIGH_BYTES};
use crate::dispatch::Dispatch;
use crate::node::Node;
use crate::window::Place;

/// A pipeline of so many commands waits its turn among the others of its thread.
const LONG_RECORDS_MIN: usize = 64;

/// A request across shards does so among those of its process, from so many keys on. From the second number on, it
/// uses another window.
const SOME_KEYS_MIN: usize = 16;
const MANY_KEYS_MIN: usize = 256;

/// For each such time that a commit takes at least, one more window of keys is on its way. Delays that the load itself
/// causes must not count.
const COMMIT_MS_PER_WINDOW: usize = 10;

/// Whether a request with so many keys may have to wait for others.
#[inline]
pub(super) fn takes_turns(segment: &Segment, keys: usize) -> bool {
    is_long_pipeline(segment) || (keys >= SOME_KEYS_MIN && segment.request.needs_all_slots)
}

fn is_long_pipeline(segment: &Segment) -> bool {
    segment.request.records() >= LONG_RECORDS_MIN && segment.request.blocking().is_none()
}

impl Connection {
    /// Executes a request with so many keys, or a piece of one, once few enough others are on their way.
    pub(super) async fn execute_in_turn(
        &self,
        segment: Box<Segment>,
        keys: usize,
        watches: Option<&mut Vec<Watch>>,
    ) -> Result<Box<Segment>, End> {
        let Dispatch { node, shard, .. } = &self.dispatch;
        let place = tokio::select! {
            biased;
            place = self.place(&segment, keys) => place,
            () = self.stream.left() => return Err(End::Closed),
        };
        // Boxed only now, since thousands may be waiting.
        let execution = Box::pin(async {
            match watches {
                None => node.router.execute(&self.sink, *shard, segment).await,
                Some(watches) => node.router.execute_watched(&self.sink, segment, watches).await,
            }
        });
        Ok(match place {
            Some(place) => place.during(execution).await,
            None => execution.await,
        })
    }

    async fn place(&self, segment: &Segment, keys: usize) -> Option<Place<'_>> {
        let Node { router, host, .. } = &*self.dispatch.node;
        if keys >= SOME_KEYS_MIN && router.is_spread(&segment.request) {
            let commit = router.peers().health().detector().longest_commit_time();
            let windows = 1 + commit.as_millis() as usize / COMMIT_MS_PER_WINDOW;
            let window = &host.key_windows[usize::from(keys >= MANY_KEYS_MIN)];
            Some(window.place(keys.div_ceil(windows)).await)
        } else if is_long_pipeline(segment) {
            Some(self.sink.0.pipelines.place(1).await)
        } else {
            None
        }
    }

    /// Executes the rest of a pipeline, and takes its replies over. Leaves it as done, without any.
    pub(super) async fn flush_in_pieces(
        &mut self,
        whole: &mut Segment,
        keys: usize,
        needs_all_slots: bool,
    ) -> Result<(), End> {
        let (mut piece, all) = (Box::<Segment>::default(), whole.request.records());
        (piece.response, piece.usual_room) =
            (std::mem::take(&mut whole.response), whole.usual_room);
        // The first record that has no reply, those of the last piece, and of the next one.
        let (mut first, mut sent, mut records_max, mut may_grow) = (0, all, all, true);
        loop {
            match piece.response.outcome {
                Outcome::TooLong(records) => {
                    records_max = (records as usize).min(sent.saturating_sub(1)).max(1);
                    // What takes too long is not tried again. Large replies may be followed by small ones.
                    may_grow = piece.response.wanted_bytes > 0;
                }
                Outcome::Partial(records) => {
                    (first, records_max) = (first + records as usize, 4 * records as usize)
                }
                Outcome::Done
                    if may_grow && piece.response.out.len() <= self.doubled_bytes_max() =>
                {
                    (first, records_max) = (first + sent, all.min(2 * records_max));
                }
                Outcome::Done => first += sent,
                outcome => {
                    self.close_if_single_redis(super::why_unanswered(outcome)).await?;
                    first += sent;
                }
            }
            whole.response.seen = whole.response.seen.max(piece.response.seen);
            self.take_replies(&mut piece, None);
            if first >= all {
                break;
            } else if self.has_much_output() {
                self.write().await?;
            }
            self.end_if_gone().await?;
            self.release_buffers();
            self.sink.0.commands.next().await;
            piece.clear();
            piece.request = whole.request.piece(first, records_max);
            (piece.request.needs_all_slots, sent) = (needs_all_slots, piece.request.records());
            piece = self.execute_in_turn(piece, keys * sent / all, None).await?;
        }
        (whole.response.outcome, whole.usual_room) = (Outcome::Done, piece.usual_room);
        Ok(())
    }

    /// Ends a pipeline that has run for long if its client is gone. One that has closed only its sending side still
    /// gets all replies. Only a write tells the two apart, so this may find it out at its next call.
    pub(super) async fn end_if_gone(&mut self) -> Result<(), End> {
        let is_long = || self.latency.elapsed() > Hangups::LONG_WAIT;
        if !(self.dispatch.segment.request.is_empty() && is_long() && self.client().has_left()) {
            return Ok(());
        }
        // Boxed, or every connection's future would have room for it.
        Box::pin(self.write()).await?;
        self.dispatch.check_lease();
        if self.client().is_unreachable() { Err(End::Closed) } else { Ok(()) }
    }

    /// After a piece with so many bytes of replies, there is room for one of twice the size.
    fn doubled_bytes_max(&self) -> usize {
        let memory = &self.dispatch.node.host.memory;
        if memory.is_tight() { memory.free_room_bytes() / 2 } else { OUTPUT_HIGH_BYTES }
    }
}

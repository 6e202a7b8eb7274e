//! Executes a request in pieces (`split`), one after the other, which keeps its replies in order.
//!
//! This is rare. It happens to a request that was in flight while its slots moved, and to a pipeline that was refused
//! as one transaction: limits, `maxmemory` and a shard without a leader concern only some of its commands.

use std::collections::{BTreeSet, VecDeque};

use resp::Reply;
use shard::{Outcome, Part, ReplySink, Response, Segment};
use tokio::time::Instant;

use super::NO_LEADER;
use super::split::{self, Piece};
use crate::router::Router;

/// A request that was not executed, for a reason that may not hold for each of its commands.
pub(crate) struct Refused {
    pub(crate) segment: Box<Segment>,
    pub(crate) outcome: Outcome,
    pub(crate) error: Reply<'static>,
}

impl Refused {
    /// Answers all its commands with the error.
    pub(crate) fn answer(mut self, router: &Router) -> Box<Segment> {
        self.segment.refuse(self.outcome, &self.error, &router.metrics.errors);
        self.segment
    }
}

impl Router {
    /// Executes a request whose slots have moved.
    pub(super) async fn execute_at_owners(
        &self,
        sink: &impl ReplySink,
        segment: Box<Segment>,
        deadline: Instant,
    ) -> Box<Segment> {
        let whole = Segment::of(segment.request.empty_piece());
        self.execute_pieces(sink, whole, split::by_owner(self, segment), deadline).await
    }

    /// Executes the commands of a refused transaction one by one, if that can help.
    pub(crate) async fn execute_apart(
        &self,
        sink: &impl ReplySink,
        refused: Refused,
    ) -> Box<Segment> {
        let request = &refused.segment.request;
        let commands = request.parts().filter(|part| matches!(part, Part::Record { .. }));
        if commands.count() < 2 || self.ends_connection(refused.outcome) {
            return refused.answer(self);
        }
        let (whole, pieces) = (Segment::of(request.empty_piece()), split::by_command(request));
        self.execute_pieces(sink, whole, pieces, Instant::now() + self.forward_timeout()).await
    }

    /// Collects the replies of the pieces in `whole`.
    async fn execute_pieces(
        &self,
        sink: &impl ReplySink,
        mut whole: Box<Segment>,
        pieces: Vec<Piece>,
        mut deadline: Instant,
    ) -> Box<Segment> {
        whole.response.outcome = Outcome::Done;
        // Only one command waits for each of these shards.
        let (mut pieces, mut unavailable) = (VecDeque::from(pieces), BTreeSet::new());
        while let Some(piece) = pieces.pop_front() {
            match piece {
                Piece::Answered(reply) => whole.response.out.extend_from_slice(&reply),
                Piece::Execute(shard, piece) => {
                    let mut piece = self.route(sink, shard, piece, &mut deadline).await;
                    if piece.response.outcome == Outcome::SpansShards {
                        piece = Box::pin(self.execute_across(sink, piece, &[])).await;
                    }
                    if piece.response.outcome != Outcome::Moved {
                        if piece.request.blocking().is_some() {
                            // It is the only piece. Its caller may have to undo it, or to go on with it.
                            whole.request = piece.request;
                        }
                        append(&mut whole.response, piece.response, shard == self.shard.id());
                        continue;
                    }
                    for smaller in split::by_owner(self, piece).into_iter().rev() {
                        pieces.push_front(smaller);
                    }
                }
                Piece::Spread(mut piece) => {
                    let keys = piece.request.reach().keys;
                    let shards = BTreeSet::from_iter(keys.iter().map(|key| self.owner(key.slot())));
                    let is_over = self.ends_connection(whole.response.outcome);
                    if is_over || !shards.is_disjoint(&unavailable) {
                        let error = Reply::error(NO_LEADER);
                        piece.refuse(Outcome::Unavailable, &error, &self.metrics.errors);
                    } else {
                        piece = self.execute_spread(sink, piece, &mut []).await;
                    }
                    if piece.response.outcome == Outcome::Unavailable && shards.len() == 1 {
                        unavailable.extend(shards);
                    }
                    append(&mut whole.response, piece.response, true);
                }
            }
        }
        whole
    }

    /// A single Redis closes the connection at the first command that fails in this way.
    fn ends_connection(&self, outcome: Outcome) -> bool {
        outcome != Outcome::Done && self.mode().is_single_redis()
    }
}

/// Appends a piece's response to those of the earlier pieces; `is_ours`: this node's shard executed it.
fn append(whole: &mut Response, mut piece: Response, is_ours: bool) {
    if !is_ours {
        // WAIT uses the index in this shard's log. Another shard's index means nothing there.
        piece.index = 0;
    }
    whole.append(piece);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_does_not_use_an_index_of_another_shards_log() {
        let mut whole = Response::default();
        for (index, is_ours) in [(7, true), (1_000, false)] {
            let mut piece = Response::done(bytes::BytesMut::from("+OK\r\n"));
            piece.index = index;
            append(&mut whole, piece, is_ours);
        }
        assert_eq!((whole.index, whole.out.start()), (7, &b"+OK\r\n+OK\r\n"[..]));
    }
}

//! A shard that has lost its last slot may be removed. Before that, its leader gives the kept replies to shard 0, which
//! always stays, and with them the outcomes of pops across shards. A node that was cut off meanwhile finds them there
//! (`witnesses`).
//!
//! Invariant: the shard's last move is not reported before all of them are in the log of shard 0.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use proto::forward::{Inquiry, KeptReplies};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use transaction::BatchId;

use crate::meta::META_SHARD;
use crate::router::{LEADER_POLL, Router};

/// How long a leader that keeps sending keepalives may take for a message: the largest one at 10 Mbit/s.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(600);

/// The replies in one message, unless one alone has more.
const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// Set in the lane of an outcome, and in that of no request.
const OUTCOME_LANE: u32 = 1 << 31;

impl Router {
    /// Returns when shard 0 has all that this replica keeps now. If the caller gives up, the handover goes on, and the
    /// next call has only the rest to do.
    pub(crate) async fn hand_over_replies(self: &Arc<Router>) {
        if self.shard.id() == META_SHARD || self.shard.group().level() < base::level::HEALTH {
            return;
        }
        let (router, mut handed_over) = (self.clone(), self.handed_over.clone().lock_owned().await);
        let (sender, done) = oneshot::channel();
        base::spawn(async move {
            let mut kept = router.shard.kept_replies();
            kept.extend(router.shard.awaited_outcomes().into_iter().map(as_replies));
            let id = |kept: &KeptReplies| (kept.boot, kept.number);
            let all: BTreeSet<_> = kept.iter().map(id).collect();
            kept.retain(|kept| !handed_over.contains(&id(kept)));
            for message in into_messages(kept) {
                while send(&router, message.clone()).await.is_none() {
                    sleep(LEADER_POLL).await;
                }
            }
            *handed_over = all;
            // An error means that the caller has given up.
            let _ = sender.send(());
        });
        if done.await.is_err() {
            // The node is stopping.
            std::future::pending().await
        }
    }
}

async fn send(router: &Router, message: Inquiry) -> Option<()> {
    let (leader, deadline) = (router.leader_of(META_SHARD)?, Instant::now() + MESSAGE_TIMEOUT);
    router.links.inquire(leader, META_SHARD, message, deadline).await.map(drop)
}

/// A committed batch as a request without replies. Its coordinator has those.
pub(super) fn as_replies(BatchId { boot, number }: BatchId) -> KeptReplies {
    KeptReplies { boot, number, lane: OUTCOME_LANE | number as u32, ..KeptReplies::default() }
}

fn into_messages(all: Vec<KeptReplies>) -> Vec<Inquiry> {
    let (mut messages, mut room) = (Vec::<Inquiry>::new(), 0);
    for kept in all {
        let bytes = size_of::<KeptReplies>() + kept.replies.len();
        if bytes > room {
            messages.push(Inquiry::default());
            room = MESSAGE_BYTES_MAX;
        }
        room = room.saturating_sub(bytes);
        messages.last_mut().expect("the first has no room").handed_over.push(kept);
    }
    messages
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_that_exceeds_a_message_has_one_of_its_own() {
        let kept = |bytes| KeptReplies { replies: vec![0; bytes].into(), ..KeptReplies::default() };
        let messages = into_messages([1, 1, 2 * MESSAGE_BYTES_MAX, 1].map(kept).into());
        assert_eq!(Vec::from_iter(messages.iter().map(|it| it.handed_over.len())), [2, 1, 1]);
    }
}

//! The replicas of a shard that is removed give their kept replies to those of shard 0, which always stays. A node that
//! was cut off meanwhile finds them there (`witnesses`).

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use proto::forward::{Inquiry, KeptReplies};
use tokio::time::Instant;

use crate::meta::META_SHARD;
use crate::router::Router;

/// For all replies to reach a replica on a local network. It may be the one that is cut off.
pub(super) const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);

/// The replies in one message, unless one alone has more.
const MESSAGE_BYTES_MAX: usize = 1 << 20;

impl Router {
    /// If this node's shard was removed, waits until its replies are handed over, or that has failed.
    pub async fn hand_over_replies(&self) {
        if self.shard.witnessed_bytes() > 0 && self.is_shard_removed() {
            self.replies_handed_over.get_or_init(|| send(self)).await;
        }
    }

    fn is_shard_removed(&self) -> bool {
        let topology = self.topology();
        topology.has_removed(self.node_id()) && topology.shard(self.shard.id()).is_none()
    }
}

/// Hands them over as soon as the shard is removed, since the node may run for long after that.
pub(crate) async fn hand_over_replies_when_removed(router: Arc<Router>) {
    let mut changes = router.meta.topology.changes();
    while changes.changed().await.is_ok() {
        router.hand_over_replies().await;
    }
}

async fn send(router: &Router) {
    let (topology, messages) = (router.topology(), into_messages(router.shard.kept_replies()));
    let deadline = Instant::now() + HANDOVER_TIMEOUT + router.peers.health().slack();
    let send_to = async |heir| {
        for inquiry in &messages {
            router.links.inquire(heir, META_SHARD, inquiry.clone(), deadline).await?;
        }
        Some(())
    };
    let heirs = topology.shard(META_SHARD).into_iter().flat_map(|shard| &shard.replicas);
    let heirs: Vec<_> = heirs.map(|heir| send_to(heir.node_id)).collect();
    if join_all(heirs).await.iter().all(Option::is_none) {
        tracing::warn!(
            "shard 0 did not take this shard's last replies, so a node that is cut off may lose popped elements"
        );
    }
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

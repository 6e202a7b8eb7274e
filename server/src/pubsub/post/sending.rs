//! Keeps a stream to another process open, and carries a link's letters over it.

use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use proto::forward::PublishRequest;
use proto::forward::forward_client::ForwardClient;
use proto::post::{Kind, Parcel, Sender};
use raft::{NodeId, uptime};
use tokio::time::timeout;
use tonic::Status;

use super::Post;
use super::link::{Link, Reach};
use super::roster::{self, Outgoing, Peer};
use crate::pubsub::letter::Letters;

/// After a stream that has worked. Other attempts are a tick apart.
const RECONNECT_PAUSE: Duration = Duration::from_millis(1);

/// Runs until it is cancelled.
pub(super) async fn run(post: Arc<Post>, link: Arc<Link>) {
    loop {
        let attempt = async {
            let Err(failure) = talk(&post, &link).await;
            tracing::debug!("the stream for messages to {} has ended: {failure}", link.peer);
            match (link.peer.reach_after(&failure), &link.peer) {
                (Reach::Older, Peer::Node(node)) => talk_to_older(&post, &link, *node).await,
                (reach, _) => reach,
            }
        };
        let reach = tokio::select! {
            reach = attempt => reach,
            () = link.is_overdue.notified() => Reach::Silent,
        };
        let has_worked = link.state.lock().reach == Reach::Up;
        link.lost(reach);
        post.links_changed();
        let pause = if has_worked { RECONNECT_PAUSE } else { post.tick() };
        if timeout(pause, link.is_overdue.notified()).await.is_ok() {
            link.lost(Reach::Silent);
            post.links_changed();
        }
    }
}

fn stopping() -> Status {
    Status::unavailable("no node runs")
}

async fn talk(post: &Arc<Post>, link: &Arc<Link>) -> Result<std::convert::Infallible, Status> {
    let opening = {
        let router = post.router().ok_or_else(stopping)?;
        // The first of the silent ticks may follow a receipt at once.
        let patience = post.silence_max() - post.tick();
        let sender = Sender {
            boot: post.boot,
            name: roster::own(&router).to_string(),
            link: link.id,
            patience_ms: u32::try_from(patience.as_millis()).unwrap_or(u32::MAX),
        };
        let first = Parcel { sender: Some(sender), wants_report: true, ..Parcel::default() };
        let post = post.clone();
        let stamp = move |parcel: Parcel| Parcel {
            sent_at: u64::try_from(uptime().as_micros()).unwrap_or(0),
            has_subscribers: parcel.wants_report && post.wants_messages(),
            ..parcel
        };
        let first = stream::iter([stamp(first)]);
        link.peer.deliver(&router, Outgoing(first.chain(parcels(link).map(stamp)).boxed()))
    };
    let mut receipts = opening.await?;
    loop {
        let receipt =
            receipts.message().await?.ok_or_else(|| Status::unavailable("it has ended"))?;
        // Before anybody relies on the link.
        receipt.report.iter().for_each(|report| post.take_report(report));
        if link.received(&receipt, uptime()) || !receipt.subscribed.is_empty() || receipt.boot != 0
        {
            post.links_changed();
        }
    }
}

/// The link's parcels, until it has another stream.
fn parcels(link: &Arc<Link>) -> impl Stream<Item = Parcel> + Send + use<> {
    let wake = link.state.lock().begin_stream();
    stream::unfold((link.clone(), wake), |(link, wake)| async move {
        loop {
            let next = {
                let mut state = link.state.lock();
                state.has_stream(&wake).then(|| state.next_parcel())?
            };
            match next {
                Some(parcel) => return Some((parcel, (link, wake))),
                None => wake.notified().await,
            }
        }
    })
}

/// Sends every message to a node of 0.3.0, until that stream ends.
async fn talk_to_older(post: &Arc<Post>, link: &Arc<Link>, node: NodeId) -> Reach {
    let way = post.router().and_then(|router| {
        let shard = router.topology().replica(node)?.0.id;
        Some((router.peers().channel(node)?, router.identity().clone(), shard))
    });
    let Some((channel, identity, shard)) = way else { return Reach::Trying };
    link.lost(Reach::Older);
    post.links_changed();
    let (mut letters, sending) = (Letters::default(), link.clone());
    let requests = parcels(link).flat_map(move |parcel| {
        letters.push(parcel.letters);
        let mut requests = Vec::new();
        while let Ok(Some((letter, _))) = letters.next() {
            let is_message =
                letter.gap.is_none() && matches!(letter.kind(), Kind::Channel | Kind::Shard);
            if is_message && !letter.is_repeated && letter.except_shard != Some(shard) {
                let shard = letter.kind() == Kind::Shard;
                requests.push(PublishRequest {
                    channel: letter.channel,
                    message: letter.message,
                    shard,
                });
            }
        }
        if letters.is_empty() {
            sending.assume_delivered();
        }
        stream::iter(requests)
    });
    let requests = Outgoing(requests.boxed());
    // However it ends, the node may be of another version next.
    let _ = ForwardClient::new(channel).publish(identity.request(node, requests)).await;
    Reach::Trying
}

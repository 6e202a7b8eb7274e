//! Executes a single Redis' pop that has a timeout. Where commits are slow, it may go on after its client got nil.

use std::sync::Arc;

use futures::FutureExt;
use routing::Router;
use shard::Segment;

use crate::clients::Client;
use crate::connection::exchange::ConnectionReplySink;

/// Returns the answered segment. A pop that goes on keeps the place in the exchange to which its result will come, and
/// the connection gets a new one.
pub(super) async fn execute(
    router: &Arc<Router>,
    sink: &mut ConnectionReplySink,
    client: Arc<Client>,
    shard: u32,
    segment: Box<Segment>,
) -> Box<Segment> {
    if router.has_slow_commits() {
        // Boxed, or every idle worker would have room for it.
        return Box::pin(router.execute_slow_pop(shard, segment)).await;
    }
    let (own_router, own_sink) = (router.clone(), ConnectionReplySink(sink.0.clone(), sink.1));
    let start =
        |segment| async move { own_router.execute(&own_sink, shard, segment).await }.boxed();
    let detach = |running| {
        let exchange = sink.0.clone();
        let index = std::mem::replace(&mut sink.1, exchange.register(client));
        FutureExt::inspect(running, move |_| exchange.unregister(index)).boxed()
    };
    router.watch_pop(segment, start, detach).await
}

//! Where a connection waits for the other processes: before it publishes or subscribes, and before it says that it has.

use resp::Reply;

use super::Connection;
use super::stream::End;
use crate::pubsub::Need;

const CUT_OFF: &str =
    "CLUSTERDOWN this node cannot exchange messages with the others: use another one";

impl Connection {
    /// Returns whether the request can run now. If not, it has its reply.
    pub(super) async fn await_post(&mut self, need: Need) -> Result<bool, End> {
        self.dispatch.pause_meter();
        let node = self.dispatch.node.clone();
        let wait_max = node.router.forward_timeout();
        let is_ready = tokio::select! {
            ready = node.pubsub.post.ready(need, wait_max) => ready.is_ok(),
            // A client that has closed only its sending side still gets its reply, unless that takes long.
            () = async {
                tokio::time::sleep(2 * node.pubsub.post.silence_max()).await;
                self.stream.closed().await;
            } => return Err(End::Closed),
        };
        self.dispatch.check_lease();
        if !is_ready {
            self.close_if_single_redis(CUT_OFF).await?;
            self.dispatch.leave_multi();
            self.dispatch.reply(&Reply::error(CUT_OFF));
        }
        Ok(is_ready)
    }

    /// Lets the subscribers write, during a pipeline of PUBLISH that reaches very many.
    pub(super) async fn share_time(&mut self) {
        self.dispatch.pause_meter();
        Box::pin(self.dispatch.session.unconfirmed.rest()).await;
        self.dispatch.refresh(base::unix_ms());
    }

    /// Waits until the client's messages have arrived, and all know its subscriptions.
    #[inline]
    pub(super) async fn confirm(&mut self) -> Result<(), End> {
        let unconfirmed = &mut self.dispatch.session.unconfirmed;
        if unconfirmed.is_empty() {
            unconfirmed.deliveries = 0;
            return Ok(());
        }
        let confirmed = self.dispatch.node.pubsub.post.confirm(std::mem::take(unconfirmed));
        // The replies are encoded already, and some subscribers may have the messages.
        Box::pin(confirmed).await.map_err(|_| self.close_unanswered(CUT_OFF))
    }
}

//! What the router asks of this node's clients, and passes to them from other nodes.

use futures::FutureExt;
use futures::future::BoxFuture;
use proto::forward::Changes;
use resp::Reply;
use routing::{LocalClients, RequestGrouping};
use tokio::sync::mpsc;

use crate::node::Node;
use crate::pubsub::{Kind, Publication};
use crate::redirect::redirection;

impl LocalClients for Node {
    fn redirection(
        &self,
        client: u64,
        slot: u16,
        shard: u32,
        grouping: RequestGrouping,
    ) -> Option<Reply<'static>> {
        redirection(self, self.clients.get(client).as_deref(), slot, shard, grouping)
    }

    fn publish(&self, to_shard: bool, channel: &[u8], message: &[u8]) {
        let kind = if to_shard { Kind::Shard } else { Kind::Channel };
        self.pubsub.deliver_here(&Publication::new(kind, channel, message));
    }

    fn follow_changes(&self) -> Option<mpsc::Receiver<Changes>> {
        self.tracking.subscribe()
    }

    fn configure(&self, settings: &[&[u8]]) -> Result<(), Reply<'static>> {
        crate::commands::set_for_peer(self, settings)
    }

    fn users_applied(&self, epoch: u64) -> BoxFuture<'_, ()> {
        self.acl.wait_until_applied(epoch).boxed()
    }
}

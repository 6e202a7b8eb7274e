//! What routing has to know of its node's clients.

use futures::future::BoxFuture;
use proto::forward::Changes;
use resp::Reply;
use tokio::sync::mpsc;

/// How a client sent a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestGrouping {
    /// Alone.
    Alone,
    /// In a pipeline.
    Pipeline,
    /// Between MULTI and EXEC.
    Transaction,
}

/// The clients of this node.
pub trait LocalClients: Send + Sync {
    /// The redirection to reply to a client for a slot of `shard`. `None`: the command is served, here or by
    /// forwarding.
    fn redirection(
        &self,
        client: u64,
        slot: u16,
        shard: u32,
        grouping: RequestGrouping,
    ) -> Option<Reply<'static>>;

    /// Sends a message that a node of 0.3.0 published to the subscribers of a channel, or of a shard channel.
    fn publish(&self, to_shard: bool, channel: &[u8], message: &[u8]);

    /// Reports the keys that change from now on, for another node's clients that cache. `None`: too many nodes ask.
    fn follow_changes(&self) -> Option<mpsc::Receiver<Changes>>;

    /// Changes settings of this node as a client has at another one: names and values in turn. Fails with the error
    /// of CONFIG SET.
    fn configure(&self, settings: &[&[u8]]) -> Result<(), Reply<'static>>;

    /// Resolves when the users of the topology with this epoch are in force.
    fn users_applied(&self, epoch: u64) -> BoxFuture<'_, ()>;
}

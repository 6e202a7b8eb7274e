//! The commands about connections and statistics, which at a single Redis cover all nodes.
//!
//! Every node runs such a command for its own clients, and the client's node joins the replies.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Bytes, BytesMut};
use futures::FutureExt;
use futures::future::BoxFuture;
use keyspace::Args;
use proto::post::Command;
use proto::post::question::About;
use resp::{Protocol, Reply, ReplyDecoder, Value};

use super::client_tracking::redirect_target;
use super::{Row, Scope, ServerCommand, ServerRun, figures, info, lookup};
use crate::node::Node;
use crate::pubsub::{Kind, Need, Patience, Peer, Ticket, Unanswered};

/// How such a command runs.
#[derive(Clone, Copy)]
pub struct Everywhere {
    /// At one node, for the client with this id. Its reply has only types of RESP2.
    pub(super) here: fn(&Node, u64, Args<'_>) -> Reply<'static>,
    /// Makes one reply of theirs, unless that of the client's node is an error.
    pub(super) join: fn(&Node, Args<'_>, Gathered) -> Reply<'static>,
}

/// The replies of the nodes.
pub(super) struct Gathered {
    pub(super) replies: Vec<Reply<'static>>,
    /// A process that has not answered, and may have clients.
    silent: Option<Peer>,
}

impl Gathered {
    /// The error for a command that may have missed clients.
    pub(super) fn incomplete(&self) -> Option<Reply<'static>> {
        let peer = self.silent.as_ref()?;
        let text = format!(
            "ERR {peer} did not answer, so this holds only for the clients of the others: send it again"
        );
        Some(Reply::Error(text.into()))
    }
}

impl Everywhere {
    /// Runs it at one node.
    pub fn at_one(&self, node: &Node, client: u64, args: Args<'_>) -> Reply<'static> {
        match (self.here)(node, client, args) {
            error @ Reply::Error(_) => error,
            own => (self.join)(node, args, Gathered { replies: vec![own], silent: None }),
        }
    }

    /// Runs it at a client's node.
    pub fn at_own(&self, scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
        let reply = self.at_one(scope.node, scope.session.client.id, args);
        // It may have killed itself.
        scope.session.closing |= scope.session.client.is_closed();
        reply
    }

    /// Runs it at all nodes.
    pub fn at_all(
        self,
        scope: &mut Scope<'_>,
        args: Args<'_>,
    ) -> BoxFuture<'static, Reply<'static>> {
        let (node, client) = (scope.node.clone(), scope.session.client.id);
        let mut replies = vec![(self.here)(&node, client, args)];
        scope.session.closing |= scope.session.client.is_closed();
        if matches!(replies[0], Reply::Error(_)) {
            return std::future::ready(replies.remove(0)).boxed();
        }
        replies
            .extend(node.with_siblings()[1..].iter().map(|other| (self.here)(other, client, args)));
        let command =
            Command { args: args.iter().map(|arg| arg.to_vec().into()).collect(), client };
        async move {
            let mut gathered = Gathered { replies, silent: None };
            for (peer, answer) in
                node.pubsub.post.ask(About::Command(command.clone()), Patience::Full).await
            {
                match answer {
                    Ok(answer) => gathered.replies.extend(answer.replies.iter().map(decoded)),
                    Err(Unanswered::Silent) => gathered.silent = Some(peer),
                    Err(Unanswered::Absent) => {}
                }
            }
            let args: Vec<&[u8]> = command.args.iter().map(|arg| &arg[..]).collect();
            (self.join)(&node, &args, gathered)
        }
        .boxed()
    }
}

/// Runs a command that another process has sent, and returns its encoded reply; `None`: it is no such command.
pub fn run_for_peer(node: &Node, Command { args, client }: &Command) -> Option<Bytes> {
    let args: Vec<&[u8]> = args.iter().map(|arg| &arg[..]).collect();
    let Row::Server(ServerCommand { spec, run: ServerRun::Everywhere(everywhere) }) =
        args.first().and_then(|_| lookup(&args))?
    else {
        return None;
    };
    let mut out = BytesMut::new();
    spec.accepts(args.len())
        .then(|| (everywhere.here)(node, *client, &args))?
        .encode(Protocol::Resp2, &mut out);
    Some(out.freeze())
}

fn decoded(encoded: &Bytes) -> Reply<'static> {
    fn reply(value: Value) -> Reply<'static> {
        match value {
            Value::Integer(number) => Reply::Integer(number),
            Value::Bulk(bytes) => Reply::Bulk(Vec::from(bytes).into()),
            Value::Array(items) => Reply::Array(items.into_iter().map(reply).collect()),
            _ => Reply::Null,
        }
    }
    let value = ReplyDecoder::new(usize::MAX).decode(&mut encoded[..].into());
    value.ok().flatten().map_or(Reply::Null, reply)
}

/// Adds counts up.
pub(super) fn sum(_: &Node, _: Args<'_>, gathered: Gathered) -> Reply<'static> {
    let count = |reply: &Reply<'_>| if let Reply::Integer(count) = reply { *count } else { 0 };
    Reply::Integer(gathered.replies.iter().map(count).sum())
}

/// For a command whose effect a node may miss.
pub(super) fn ok(_: &Node, _: Args<'_>, _: Gathered) -> Reply<'static> {
    Reply::OK
}

/// For one whose effect no node may miss.
pub(super) fn at_every_node(_: &Node, _: Args<'_>, gathered: Gathered) -> Reply<'static> {
    gathered.incomplete().unwrap_or(Reply::OK)
}

/// For one that concerns a single client, and counts it.
pub(super) fn at_its_node(node: &Node, args: Args<'_>, gathered: Gathered) -> Reply<'static> {
    match (gathered.incomplete(), sum(node, args, gathered)) {
        (Some(error), Reply::Integer(0)) => error,
        (_, count) => count,
    }
}

/// Whether [`ask`] has to come before a command that then runs at once.
pub fn needs_to_ask(node: &Node, command: &ServerCommand, args: Args<'_>) -> bool {
    match command.run {
        ServerRun::Counting(_) => {
            info::counts_keys(node, args) || info::adds_figures(node, args).is_some()
        }
        ServerRun::Deferred(..) if node.pubsub.is_shared() => {
            redirect_target(&command.spec, args).is_some_and(|id| node.clients.get(id).is_none())
        }
        _ => false,
    }
}

/// Fetches the figures for INFO, or finds the client that CLIENT TRACKING names.
pub async fn ask(node: &Arc<Node>, args: Args<'_>) {
    let Some(id) = lookup(args).and_then(|row| redirect_target(row.spec(), args)) else {
        let keys = info::counts_keys(node, args).then(|| node.router.count_keys());
        let figures =
            info::adds_figures(node, args).map(|with_commands| figures::fetch(node, with_commands));
        tokio::join!(
            futures::future::OptionFuture::from(keys),
            futures::future::OptionFuture::from(figures)
        );
        return;
    };
    let post = &node.pubsub.post;
    if !take_redirect(&node.with_siblings(), id).await {
        post.ask(About::Redirect(id), Patience::Full).await;
    }
    // Otherwise the client is not found.
    let _ = post.ready(Need::Counts, post.silence_max()).await;
}

/// Subscribes a client to the invalidations that others redirect to it. Returns whether one of these nodes has it.
pub async fn take_redirect(nodes: &[Arc<Node>], id: u64) -> bool {
    let Some((node, client)) = nodes.iter().find_map(|node| Some((node, node.clients.get(id)?)))
    else {
        return false;
    };
    let (post, name, mut ticket) = (&node.pubsub.post, id.to_be_bytes(), Ticket::default());
    if post.ready(Need::Subscribing, post.silence_max()).await.is_err() {
        return false;
    }
    client.is_redirect_target.store(true, Ordering::SeqCst);
    node.pubsub.add(Kind::Redirect, &name, &client, &mut ticket);
    if node.clients.get(id).is_none() {
        node.pubsub.remove(Kind::Redirect, &name, id, None);
        return false;
    }
    post.confirm(ticket).await.is_ok()
}

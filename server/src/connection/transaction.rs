//! The parts of WATCH and EXEC that wait for the leader.

use std::collections::BTreeMap;

use resp::Reply;
use shard::{Watch, WatchedKey};

use super::stream::End;
use super::{Connection, readable};
use crate::commands::{self, Row, Scope};
use crate::dispatch::{Dispatch, Exec};
use crate::session::QueuedRun;

impl Connection {
    /// Finishes a transaction. If it is watched or has to be merged, it is the whole segment.
    pub(super) async fn exec(&mut self, mut exec: Exec) -> Result<(), End> {
        if exec.watches.is_empty() && exec.merge.is_empty() {
            return Ok(());
        }
        let before = self.dispatch.out.len();
        let flushed = self.flush(Some(&mut exec)).await;
        if flushed.is_ok() && !exec.merge.is_empty() {
            Box::pin(self.merge(&exec)).await;
        }
        if exec.silent {
            self.dispatch.out.truncate(before);
        }
        for watch in &exec.watches {
            self.dispatch.node.router.forget_watch(watch);
            self.dispatch.session.client.note_watched(0);
        }
        flushed
    }

    /// Merges the replies of a transaction's data commands with those of the commands that the
    /// connection itself answers.
    async fn merge(&mut self, exec: &Exec) {
        let Dispatch { session, node, out, now_ms, .. } = &mut self.dispatch;
        let data = exec.merge.iter().filter(|queued| queued.is_data()).count();
        let replies = exec.response.as_ref().map(|it| (it, it.transaction_replies()));
        let mut replies = match replies {
            None => None,
            Some((_, Some(replies))) if replies.len() == data => Some(replies),
            // Aborted or refused: there is one reply for the whole transaction.
            Some((response, _)) => return out.extend_from_slice(&response.out),
        };
        resp::encode_array_header(exec.merge.len(), session.protocol, out);
        for queued in &exec.merge {
            match queued.run {
                QueuedRun::Data(_) => {
                    let reply = replies.as_mut().and_then(Iterator::next);
                    out.extend_from_slice(reply.expect("as many replies as data commands"));
                }
                QueuedRun::Denied(why) => Reply::error(why).encode(session.protocol, out),
                QueuedRun::Server(_) => {
                    let args: Vec<&[u8]> = queued.args.iter().map(Vec::as_slice).collect();
                    let Some(Row::Server(command)) = commands::lookup(&args) else {
                        unreachable!("the same lookup found it when it was queued")
                    };
                    let mut scope = Scope { session: &mut *session, node: &*node, now_ms: *now_ms };
                    for reply in command.answer_in_multi(&mut scope, &args).await {
                        reply.encode(session.protocol, out);
                    }
                }
            }
        }
        self.dispatch.refresh_hooks();
    }

    /// [`readable`] for a client with watches, which are renewed meanwhile if they leave their leader.
    pub(super) async fn readable_with_watches(&mut self) -> std::io::Result<bool> {
        let Dispatch { node, session, .. } = &mut self.dispatch;
        tokio::select! {
            biased;
            readable = readable(&self.stream, &session.client) => return readable,
            () = node.router.until_watch_leaves(&session.watches) => {}
        }
        node.router.renew_watches(&mut session.watches).await;
        Ok(false)
    }

    /// Starts watching keys, here or at their shards' leaders.
    pub(super) async fn watch(
        &mut self,
        by_shard: BTreeMap<u32, Vec<WatchedKey>>,
    ) -> Result<Reply<'static>, End> {
        let Dispatch { node, session, .. } = &mut self.dispatch;
        let (client, had_watch) = (session.client.clone(), !session.watches.is_empty());
        for (shard, keys) in by_shard {
            let earlier = session.watches.extract_if(.., |watch| watch.shard == shard).next();
            let watch = earlier.unwrap_or_else(|| Watch::new(client.id, shard));
            if let Some(watch) = node.router.watch(watch, keys).await {
                session.watches.push(watch);
                continue;
            }
            session.watches.drain(..).for_each(|watch| node.router.forget_watch(&watch));
            // An earlier watch is lost too, so EXEC has to abort.
            session.watches.extend(had_watch.then(|| Watch::lost(client.id, shard)));
            self.close_if_single_redis(routing::NO_LEADER).await?;
            return Ok(Reply::error(routing::NO_LEADER));
        }
        client.note_watched(session.watches.iter().map(|watch| watch.keys.len()).sum());
        self.dispatch.check_lease();
        Ok(Reply::OK)
    }
}

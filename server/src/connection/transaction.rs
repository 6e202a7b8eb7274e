//! The parts of WATCH and EXEC that wait for the leader.

use std::collections::BTreeMap;

use keyspace::command::Flags;
use memory::{FREE_ROOM_BYTES, Memory, NoRoom};
use resp::Reply;
use routing::multi_shard::KeptMoments;
use shard::{Watch, WatchedKey};

use super::reports::is_nearly_full;
use super::stream::End;
use super::{Connection, readable};
use crate::clients::name_bytes;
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
        let mut flushed = self.flush(Some(&mut exec)).await;
        if flushed.is_ok() && !exec.merge.is_empty() {
            flushed = Box::pin(self.merge(&mut exec)).await;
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
    async fn merge(&mut self, exec: &mut Exec) -> Result<(), End> {
        let (out, protocol) = (&mut self.dispatch.out, self.dispatch.session.protocol);
        let data = exec.merge.iter().filter(|queued| queued.is_data()).count();
        let mut replies = match exec.response.as_mut().map(|it| (it.take_transaction_replies(), it))
        {
            None => Vec::new().into_iter(),
            Some((Some(replies), _)) if replies.len() == data => replies.into_iter(),
            Some((Some(_), _)) => {
                return Err(self.close_unanswered("its leader has sent malformed replies"));
            }
            // Aborted or refused: there is one reply for the whole transaction.
            Some((None, response)) => {
                out.append(&mut response.out);
                return Ok(());
            }
        };
        // The client may leave before its searches have begun, or may not want their replies.
        let data_replies = exec.merge.iter().filter(|it| it.is_data()).zip(replies.as_slice());
        let numbers =
            data_replies.filter_map(|(it, reply)| Dispatch::later_moment(it, reply.start()));
        let mut moments = KeptMoments::new(&self.dispatch.node.router, numbers);
        let mut ends_at = None;
        resp::encode_array_header(exec.merge.len(), protocol, out.buffer());
        for queued in &exec.merge {
            let Dispatch { session, node, out, now_ms, .. } = &mut self.dispatch;
            match queued.run {
                QueuedRun::Data(command) => {
                    let mut reply = replies.next().expect("as many replies as data commands");
                    match Dispatch::later_moment(queued, reply.start()).filter(|_| !exec.silent) {
                        None => self.dispatch.out.append(&mut reply),
                        Some(number) => {
                            moments.hand_over(number);
                            let search = self.dispatch.later_search(command, queued, number);
                            let gathered = self.while_connected(search, &mut ends_at).await?;
                            self.put_gathered(gathered).await;
                        }
                    }
                }
                QueuedRun::Denied(why) => Reply::error(why).encode(session.protocol, out.buffer()),
                QueuedRun::Server(_) => {
                    let args: Vec<&[u8]> = queued.args.iter().map(Vec::as_slice).collect();
                    let Some(Row::Server(command)) = commands::lookup(&args) else {
                        unreachable!("the same lookup found it when it was queued")
                    };
                    let mut scope = Scope { session: &mut *session, node: &*node, now_ms: *now_ms };
                    let (memory, own_bytes) =
                        (&node.host.memory, args.iter().map(|it| it.len()).sum());
                    for reply in command.answer_in_multi(&mut scope, &args).await {
                        let protocol = scope.session.protocol;
                        out.put(
                            &within_memory(reply, own_bytes, out.len(), memory),
                            protocol,
                            memory,
                        );
                    }
                    self.count_output();
                    match !command.spec.flags.has(Flags::FAST) && self.is_turn_over() {
                        true => self.await_turn().await,
                        false => tokio::task::coop::consume_budget().await,
                    }
                }
            }
        }
        self.dispatch.refresh_hooks();
        self.dispatch.check_lease();
        Ok(())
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
        let bytes: usize = by_shard.values().flatten().map(|(_, key)| name_bytes(key)).sum();
        session.names.watched_bytes =
            bytes + if had_watch { session.names.watched_bytes } else { 0 };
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

/// The reply to one of a transaction's server commands, whose arguments have `own_bytes`. Those with long replies have
/// no effect, so they may fail in the middle of it.
fn within_memory<'r>(
    reply: Reply<'r>,
    own_bytes: usize,
    earlier_bytes: usize,
    memory: &Memory,
) -> Reply<'r> {
    let is_long =
        earlier_bytes > FREE_ROOM_BYTES && reply.size().bytes() > own_bytes + NoRoom::TEXT.len();
    if is_long && is_nearly_full(memory) { Reply::error(NoRoom::TEXT) } else { reply }
}

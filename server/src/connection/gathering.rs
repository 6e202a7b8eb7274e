//! Waits for a command that asks several shards, such as a search, and encodes its reply, which may be long.

use std::time::Duration;

use futures::future::BoxFuture;
use keyspace::command::Flags;
use memory::{CHUNK_BYTES, Lane};
use resp::Reply;
use routing::multi_shard::Gathered;
use shard::{Hangups, Replies};
use tokio::time::{Instant, sleep_until};

use super::Connection;
use super::blocking::HALF_CLOSE_MAX;
use super::stream::End;

/// A client that closes its sending side later than that still gets a reply which takes no longer than this.
const PATIENCE: Duration = Duration::from_millis(100);

impl Connection {
    /// Replies with the command's result.
    pub(super) async fn answer_gathered(
        &mut self,
        answer: BoxFuture<'static, Gathered>,
    ) -> Result<(), End> {
        self.dispatch.pause_meter();
        // Earlier replies must not wait for it.
        self.write().await?;
        let only_reads = self
            .dispatch
            .last
            .is_some_and(|spec| spec.flags.has(Flags::READONLY) && !spec.flags.has(Flags::WRITE));
        let gathered =
            if only_reads { self.while_connected(answer, &mut None).await? } else { answer.await };
        self.close_if_unanswered(&gathered.reply).await?;
        if !self.dispatch.silent() || matches!(gathered.reply, Reply::Error(_)) {
            self.put_gathered(gathered).await;
        }
        self.dispatch.refresh(base::unix_ms());
        Ok(())
    }

    /// Drops work when its client has left. The searches of one transaction share `ends_at`, which is set then.
    pub(super) async fn while_connected(
        &mut self,
        answer: BoxFuture<'static, Gathered>,
        ends_at: &mut Option<Instant>,
    ) -> Result<Gathered, End> {
        let asked_at = Instant::now();
        let has_left = async {
            self.stream.disconnected(&self.dispatch.node, &self.dispatch.session).await;
            let may_read_on = asked_at.elapsed() <= HALF_CLOSE_MAX;
            let patience = if may_read_on { Hangups::LONG_WAIT } else { PATIENCE };
            sleep_until(*ends_at.get_or_insert(asked_at + patience)).await;
        };
        tokio::select! {
            biased;
            gathered = answer => Ok(gathered),
            () = has_left => Err(End::Closed),
        }
    }

    /// Appends a reply. No segment is pending.
    pub(super) async fn put_gathered(&mut self, Gathered { reply, bytes, held }: Gathered) {
        if bytes <= CHUNK_BYTES || matches!(reply, Reply::Error(_)) {
            self.dispatch.reply(&reply);
            return;
        }
        let (memory, protocol) =
            (self.dispatch.node.host.memory.clone(), self.dispatch.session.protocol);
        let encoding = memory.turn(Lane::for_bytes(bytes)).await.run(move || {
            let mut out = Replies::default();
            out.put(&reply, protocol, &memory);
            drop((reply, held));
            out
        });
        let mut encoded = encoding.await;
        self.dispatch.out.append(&mut encoded);
    }
}

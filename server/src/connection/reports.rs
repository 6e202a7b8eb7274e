//! Where a connection waits before a command that [reports](keyspace::command::Flags::REPORTS) on the server, such as
//! CLIENT LIST. The size of that reply is known only when it exists, so few are built at a time.

use memory::{Account, Held, Memory, NoRoom, SMALL_BYTES_MAX};
use resp::Reply;
use tokio::sync::OwnedSemaphorePermit;

use super::Connection;
use super::stream::End;

/// What a report holds until its reply is encoded.
pub(super) struct ReportTurn {
    _permit: Option<OwnedSemaphorePermit>,
    _room: Option<Held>,
}

/// Whether replies without a reservation have to stop. Until then, an operator gets answers however many clients wait.
pub(super) fn is_nearly_full(memory: &Memory) -> bool {
    memory.is_tight() && memory.spare_bytes() < memory.last_plan().work_bytes
}

impl Connection {
    /// `None`: there is no memory, and the request has its reply.
    pub(super) async fn await_report_turn(
        &mut self,
        asks_others: bool,
    ) -> Result<Option<Box<ReportTurn>>, End> {
        self.dispatch.pause_meter();
        if asks_others {
            // It must not wait for its client with the permit.
            self.write().await?;
        }
        self.release_buffers();
        let host = &self.dispatch.node.host;
        let turn = async {
            let permit = match asks_others {
                true => host.reports.clone().acquire_owned().await.ok(),
                false => None,
            };
            self.sink.0.commands.next().await;
            let room = match is_nearly_full(&host.memory) {
                true => Some(host.memory.reserve(Account::Replies, SMALL_BYTES_MAX).await?),
                false => None,
            };
            Ok(Box::new(ReportTurn { _permit: permit, _room: room }))
        };
        let turn: Result<_, NoRoom> = tokio::select! {
            biased;
            turn = turn => turn,
            () = self.stream.left() => return Err(End::Closed),
        };
        self.dispatch.output();
        self.dispatch.refresh(base::unix_ms());
        if turn.is_err() {
            self.dispatch.reply(&Reply::error(NoRoom::TEXT));
        }
        Ok(turn.ok())
    }
}

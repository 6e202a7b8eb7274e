//! The step Recall: whether watched keys have changed, for a client whose watch went with a leader or a slot.

use proto::transaction::{Answer, Recall, Status};

use crate::shard::Shard;

impl Shard {
    /// The client's node has placed a new watch before, which notices the entries that have not begun yet.
    pub(super) async fn recall(&self, recall: &Recall, answer: &mut Answer) -> Result<(), Status> {
        self.read_barrier().await.map_err(|_| Status::Unavailable)?;
        self.group.wait_applied(self.reached_index()).await.map_err(|_| Status::Unavailable)?;
        answer.departures =
            self.watches.history.recall(&recall.keys, &|slot| self.gate().serves(slot))?;
        Ok(())
    }
}

//! A blocked client's permission for its command, which it can lose while it waits.

use std::time::Duration;

use shard::{Ending, Outcome, Segment};
use tokio::sync::watch;

use crate::authorize::{self, Refusal};
use crate::commands;
use crate::node::Node;
use crate::session::Session;

/// The replies of a wait that has timed out, in RESP2 and RESP3.
const TIMED_OUT: [&[u8]; 2] = [b"*-1\r\n", b"_\r\n"];

/// See the module's documentation.
pub(super) struct Permission {
    /// A copy, since the segment is with the leader.
    command: Vec<Vec<u8>>,
    changes: watch::Receiver<u64>,
    refusal: Option<Refusal>,
}

impl Permission {
    /// That for the blocking command of a segment, which was admitted.
    pub(super) fn of(node: &Node, session: &Session, segment: &Segment) -> Permission {
        let (_, args) = segment.request.blocking_command().expect("dispatch marked it as blocking");
        let mut changes = node.acl.blocked.subscribe();
        if session.users_seen != node.acl.generation() {
            changes.mark_changed();
        }
        Permission {
            command: args.iter().map(|arg| arg.to_vec()).collect(),
            changes,
            refusal: None,
        }
    }

    /// Resolves when [`Permission::check`] is due.
    pub(super) async fn may_have_changed(&mut self, retry: Duration) {
        match self.refusal {
            // The request to end the wait may have been lost.
            Some(_) => tokio::time::sleep(retry).await,
            // An error means that a change has stopped waiting for this connection.
            None => drop(self.changes.changed().await),
        }
    }

    /// Returns how the wait has to end if the permission is lost.
    pub(super) fn check(&mut self, node: &Node, session: &mut Session) -> Option<Ending> {
        if self.refusal.is_none() {
            let next = node.acl.blocked.subscribe();
            let args: Vec<&[u8]> = self.command.iter().map(Vec::as_slice).collect();
            let row = commands::lookup(&args).expect("it was admitted");
            match authorize::admit(node, session, row.spec(), &args) {
                Ok(()) => self.changes = next,
                Err(refusal) => self.refusal = Some(refusal),
            }
        }
        self.refusal.as_ref().map(|refusal| match refusal {
            Refusal::Answer(_) => Ending::TimedOut,
            Refusal::Gone => Ending::Gone,
        })
    }

    /// Gives a wait that was ended its error. An element that was taken before is delivered, or it would be lost.
    pub(super) fn finish(self, node: &Node, segment: &mut Segment) {
        if let Some(Refusal::Answer(error)) = &self.refusal
            && TIMED_OUT.contains(&segment.response.out.start())
        {
            segment.refuse(Outcome::Done, error, &node.metrics.errors);
        }
    }
}

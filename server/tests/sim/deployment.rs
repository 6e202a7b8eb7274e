//! What a cluster of single nodes (`world`) and one of machines (`fleet`) have in common, for checks that run on both.

use std::sync::Arc;

use raft::SimDisk;
use ringfort::node::Node;

use crate::machine::Machine;
use crate::net::Host;
use crate::node::Death;
use crate::now_ms;

/// An event loop with one server process on each host.
pub trait Deployment {
    /// Handles the events of so many milliseconds. Fails at the first violation.
    fn advance(&mut self, ms: u64) -> Result<(), String>;

    /// Runs a client on the clients' machine.
    fn spawn(&mut self, client: impl Future<Output = ()> + 'static);

    /// The replicas that run.
    fn replicas(&self) -> Vec<(Host, Arc<Node>)>;

    fn machine(&mut self, host: Host) -> &mut Machine;

    /// The disk whose delays apply to all logs of a host.
    fn disk(&self, host: Host) -> SimDisk;

    /// Ends a process until [`Deployment::revive`].
    fn kill(&mut self, host: Host, death: Death);

    fn revive(&mut self, host: Host);

    /// Runs until `lack` returns nothing. Fails with what it returns after `limit_ms`.
    fn wait_for(
        &mut self,
        limit_ms: u64,
        mut lack: impl FnMut(&Self) -> Option<String>,
    ) -> Result<(), String> {
        let deadline_ms = now_ms() + limit_ms;
        loop {
            self.advance(100)?;
            match lack(self) {
                None => return Ok(()),
                Some(lack) if now_ms() >= deadline_ms => return Err(lack),
                Some(_) => {}
            }
        }
    }
}

//! Starts the dead nodes of a running local cluster again, with their data.

use std::time::Duration;

use admin::control::Progress;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::error::{Result, UpError};
use super::layout::NodeLayout;
use super::{POLL_INTERVAL, Supervisor, ports};

/// How long to wait for the exit of a node that no longer answers. A killed process with some GB of memory takes
/// a second or two to end.
const EXIT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait until the restarted nodes serve. They keep running after that.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns when the nodes serve again. Fails if none is dead.
pub(super) async fn run(supervisor: &Supervisor, progress: &mpsc::Sender<Progress>) -> Result<()> {
    wait_for_exits(supervisor).await;
    let dead: Vec<NodeLayout> = supervisor.dead.borrow().values().cloned().collect();
    if dead.is_empty() {
        return Err(UpError::AlreadyRunning(supervisor.layout.borrow().dir().to_owned()));
    }
    // One node that cannot start must not keep the others down.
    let start = |node: &NodeLayout| {
        ports::check(node, "")?;
        supervisor.spawn(node)
    };
    let started: Vec<Result<()>> = dead.iter().map(start).collect();
    started.into_iter().collect::<Result<()>>()?;
    let deadline = Instant::now() + READY_TIMEOUT;
    for node in &dead {
        let ready = wait_until_ready(supervisor, node, deadline).await;
        if crate::recovery::was_given_up(&node.data_dir()).is_some() {
            continue;
        }
        ready?;
        // The requester may have disconnected.
        let _ = progress.send(Progress::Step(format!("node {} runs again", node.node_id))).await;
    }
    Ok(())
}

/// `kill` returns before the process has ended, so the request can arrive before the exit.
async fn wait_for_exits(supervisor: &Supervisor) {
    let deadline = Instant::now() + EXIT_TIMEOUT;
    for node in supervisor.running_nodes() {
        while supervisor.is_running(node.node_id)
            && supervisor.status(&node).await.is_err()
            && Instant::now() < deadline
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

async fn wait_until_ready(
    supervisor: &Supervisor,
    node: &NodeLayout,
    deadline: Instant,
) -> Result<()> {
    let (id, log) = (node.node_id, node.log());
    let failed = |what| UpError::Unavailable(format!("node {id} {what}: see {}", log.display()));
    loop {
        if !supervisor.is_running(id) {
            return Err(failed("has ended again"));
        }
        if supervisor.status(node).await.is_ok_and(|status| status.ready) {
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(failed("runs, but does not serve yet"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

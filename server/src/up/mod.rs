//! `ringfort up`: a cluster of real processes on this machine.
//!
//! Each node is a `ringfort serve` process with its own folder, as it would be on its own machine. This process
//! only starts, watches and stops them. It reports a node that dies, and restarts it only when a second
//! `ringfort up` asks, so that users can see how the cluster handles the failure.

mod args;
mod change;
mod error;
mod layout;
mod ports;
mod resize;
mod restart;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use admin::Contacts;
use admin::control::{self, ClusterChange, Progress, print_problem, print_progress};
use cluster::admin::proto::StatusResponse;
use cluster::admin::{Admin, AdminError};
use tokio::sync::{mpsc, watch};
use tokio::task::LocalSet;
use tokio::time::Instant;

use crate::admin_service::SUPERVISOR;
use crate::process::child::{self, TargetState};
use crate::process::{Signals, private};
pub(crate) use args::{UP_DIR, UpArgs};
use change::Changer;
use error::Result;
pub(crate) use error::UpError;
use layout::{Layout, NodeLayout};
use resize::Resize;

/// Interval at which to check whether the cluster is ready.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Interval at which to print what is missing while the cluster is not ready.
const REPORT_INTERVAL: Duration = Duration::from_secs(15);
/// How long nodes may take to transfer leadership and exit before they are killed. Acknowledged writes are on
/// disk either way. Longer than their own `shutdown-timeout`, unless that was changed.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// Nodes that exit at the same time, and requests that wait.
const QUEUE: usize = 64;

/// Runs the cluster until it is asked to stop, or passes the request to the `ringfort up` that runs it.
pub(crate) fn run(args: &UpArgs) -> Result<()> {
    // One thread: a child's death signal is tied to the thread that started it.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| UpError::system("start", error))?;
    let planned = Layout::planned(args)?;
    let resize = resize::decide(planned.size(), &planned.node_counts(), args, admin::question::ask);
    if runtime.block_on(control::is_listening(&planned.control())) {
        return runtime.block_on(forward_to_running(&planned, resize));
    }
    if let Some(warning) = ports::warning(planned.nodes()) {
        print_problem(&warning);
    }
    // Check the ports before a new cluster is created, since it keeps them.
    planned.check_ports()?;
    let changes = match resize {
        Resize::Changes(changes) => changes,
        Resize::Declined(notice) | Resize::Unconfirmed(notice) => {
            print_problem(&notice);
            Vec::new()
        }
    };
    LocalSet::new().block_on(&runtime, supervise(Layout::open(args)?, changes))
}

/// How `ringfort admin` reaches the cluster in a folder.
pub(crate) fn contacts(dir: &Path) -> Result<Contacts> {
    let layout = Layout::read(dir)?.ok_or_else(|| {
        let dir = dir.display();
        UpError::Usage(format!("there is no cluster in {dir}: name the --dir of `ringfort up`, or the --data-dir of `ringfort start`"))
    })?;
    let nodes = layout.nodes().map(|node| node.peer()).collect();
    Ok(Contacts { nodes, wire: layout.wire().clone(), identity: layout.identity(), machine: None })
}

/// Asks the `ringfort up` that runs the cluster to resize it, or else to restart its dead nodes.
async fn forward_to_running(layout: &Layout, resize: Resize) -> Result<()> {
    let request =
        async |change| match control::request_change(&layout.control(), change, false).await {
            Some(outcome) => Ok(outcome?),
            None => {
                Err(UpError::Unavailable("the cluster has just stopped: repeat the command".into()))
            }
        };
    match resize {
        Resize::Changes(changes) if !changes.is_empty() => {
            for change in changes {
                request(change).await?;
            }
            Ok(())
        }
        Resize::Changes(_) => request(ClusterChange::Restart).await,
        Resize::Declined(notice) => {
            print_problem(&notice);
            Ok(())
        }
        // Fails, so that a script that meant to shrink the cluster notices.
        Resize::Unconfirmed(notice) => Err(UpError::Refused(format!(
            "{notice}; to restart dead nodes, leave out --shards and --replicas"
        ))),
    }
}

/// The cluster's folder and the nodes that run.
struct Supervisor {
    layout: RefCell<Layout>,
    running: RefCell<BTreeMap<u64, RunningNode>>,
    /// Nodes that have exited although they are still replicas.
    dead: RefCell<BTreeMap<u64, NodeLayout>>,
    /// Held during a change, so that there is only one at a time.
    changing: tokio::sync::Mutex<()>,
    /// Notified whenever a node has exited.
    ended: tokio::sync::Notify,
    exits: mpsc::Sender<Exit>,
}

/// A node's exit.
struct Exit {
    node_id: u64,
    how: String,
}

struct RunningNode {
    node: NodeLayout,
    target: watch::Sender<TargetState>,
    /// It is no longer a replica, so its exit is not a failure.
    is_removed: bool,
}

async fn supervise(layout: Layout, changes: Vec<ClusterChange>) -> Result<()> {
    let mut signals = Signals::listen().map_err(|error| UpError::system("start", error))?;
    let (exits, mut exited) = mpsc::channel(QUEUE);
    let supervisor = Rc::new(Supervisor {
        layout: RefCell::new(layout),
        running: RefCell::default(),
        dead: RefCell::default(),
        changing: tokio::sync::Mutex::default(),
        ended: tokio::sync::Notify::new(),
        exits,
    });
    let nodes: Vec<NodeLayout> = supervisor.layout.borrow().nodes().collect();
    for node in &nodes {
        supervisor.spawn(node)?;
    }
    let ended = tokio::select! {
        ended = supervisor.watch(&mut exited, changes) => ended,
        _ = signals.next() => Ok(()),
    };
    supervisor.stop(&mut exited, &mut signals).await;
    #[cfg(unix)]
    let _ = std::fs::remove_file(supervisor.layout.borrow().control());
    ended
}

impl Supervisor {
    fn spawn(&self, node: &NodeLayout) -> Result<()> {
        let control = self.layout.borrow().control();
        private::close_folder(&node.dir, &[]);
        let log = std::fs::File::options().create(true).append(true).open(node.log());
        let process = log.and_then(|log| {
            let mut command = child::node_command(&node.config());
            command.stdout(log.try_clone()?).stderr(log).env(SUPERVISOR, control).spawn()
        });
        let process = process.map_err(|error| {
            UpError::system(format!("start node {} in {}", node.node_id, node.dir.display()), error)
        })?;
        if let Some(pid) = process.id() {
            let NodeLayout { node_id, shard, port, .. } = node;
            print_problem(&format!("node {node_id}: shard {shard}, port {port}, process {pid}"));
        }
        self.dead.borrow_mut().remove(&node.node_id);
        let (target, received) = watch::channel(TargetState::Run);
        let (node_id, exits) = (node.node_id, self.exits.clone());
        // The receiver is gone only if this process is exiting.
        tokio::spawn(async move {
            exits.send(Exit { node_id, how: child::supervise(process, received).await }).await
        });
        let running_node = RunningNode { node: node.clone(), target, is_removed: false };
        self.running.borrow_mut().insert(node.node_id, running_node);
        Ok(())
    }

    /// Fails if another cluster has taken the port, as it can while a node is down.
    async fn status(&self, node: &NodeLayout) -> Result<StatusResponse, AdminError> {
        let (address, wire) = (node.peer(), self.layout.borrow().wire().clone());
        let status = Admin::connect(&address, &wire).await?.status().await?;
        let checked = self.layout.borrow().identity().check(&address, status.topology.as_ref());
        checked.map_err(|why| AdminError::Refused { address, why: why.to_string() })?;
        Ok(status)
    }

    /// Waits until `at`, and returns what the cluster then lacks. `None`: every shard has a leader and every
    /// running node is ready.
    async fn find_missing(&self, at: Instant) -> Option<String> {
        tokio::time::sleep_until(at).await;
        let running = self.running_nodes();
        let asked = running.iter().map(async |node| (node, self.status(node).await));
        missing(&futures::future::join_all(asked).await)
    }

    fn is_running(&self, node_id: u64) -> bool {
        self.running.borrow().contains_key(&node_id)
    }

    fn running_nodes(&self) -> Vec<NodeLayout> {
        self.running.borrow().values().map(|running_node| running_node.node.clone()).collect()
    }

    /// Stops a node that was removed from the cluster, and waits until it has exited.
    async fn stop_removed(&self, node_id: u64) {
        self.dead.borrow_mut().remove(&node_id);
        let deadline = Instant::now() + STOP_TIMEOUT;
        loop {
            let ended = self.ended.notified();
            {
                let mut running = self.running.borrow_mut();
                let Some(running_node) = running.get_mut(&node_id) else { return };
                running_node.is_removed = true;
                let late = Instant::now() >= deadline;
                let target = if late { TargetState::Kill } else { TargetState::Stop };
                running_node.target.send_replace(target);
            }
            let _ = tokio::time::timeout(STOP_TIMEOUT, ended).await;
        }
    }

    /// Prints when the cluster is ready, reports nodes that die, and carries out requested changes. Returns
    /// only with an error.
    async fn watch(
        self: &Rc<Self>,
        exited: &mut mpsc::Receiver<Exit>,
        wanted: Vec<ClusterChange>,
    ) -> Result<()> {
        let (requests, mut requested) = mpsc::channel(QUEUE);
        let mut ready = false;
        let mut check_at = Instant::now();
        let mut report_at = check_at + REPORT_INTERVAL;
        loop {
            tokio::select! {
                Some(exit) = exited.recv() => self.report(&exit, ready)?,
                missing = self.find_missing(check_at), if !ready => match missing {
                    None => {
                        ready = true;
                        self.layout.borrow().finish_bootstrap()?;
                        let control = self.layout.borrow().control();
                        tokio::task::spawn_local(carry_out_all(self.clone(), wanted.clone()));
                        let requests = requests.clone();
                        base::spawn(async move { control::listen(&control, requests).await });
                        print_ready(&self.layout.borrow())?;
                    }
                    Some(missing) => {
                        check_at = Instant::now() + POLL_INTERVAL;
                        if Instant::now() >= report_at {
                            print_problem(&format!("still waiting: {missing}"));
                            report_at = Instant::now() + REPORT_INTERVAL;
                        }
                    }
                },
                Some(request) = requested.recv() => {
                    tokio::task::spawn_local(carry_out(self.clone(), request));
                }
            }
        }
    }

    /// Reports a node's exit. Fails if the cluster can no longer become ready, or no node is left.
    fn report(&self, exit: &Exit, is_ready: bool) -> Result<()> {
        let running_node = self.running.borrow_mut().remove(&exit.node_id);
        self.ended.notify_waiters();
        let Some(RunningNode { node, is_removed: false, .. }) = running_node else { return Ok(()) };
        let NodeLayout { node_id, shard, .. } = node;
        if crate::recovery::was_given_up(&node.data_dir()).is_some() {
            print_problem(&format!("node {node_id} has left, since a recovery has given it up"));
            return self.layout.borrow_mut().remove(node_id);
        }
        let log = node.log();
        let mut text = format!(
            "node {node_id} (shard {shard}, port {}) {}; the end of {}:",
            node.port,
            exit.how,
            log.display()
        );
        for line in child::log_tail(&log) {
            text.push_str(&format!("\n    {line}"));
        }
        print_problem(&text);
        let left = self.running_nodes().iter().filter(|other| other.shard == shard).count();
        let replicas = self.layout.borrow().nodes().filter(|node| node.shard == shard).count();
        self.dead.borrow_mut().insert(node_id, node);
        if left * 2 <= replicas {
            let loss =
                format!("shard {shard} has {left} of {replicas} nodes left, which is no majority");
            if !is_ready || self.running.borrow().is_empty() {
                return Err(UpError::Unavailable(format!("{loss}: stopping")));
            }
            print_problem(&format!("{loss}: it waits for its nodes"));
        }
        if is_ready {
            let dir = self.layout.borrow().dir().display().to_string();
            print_problem(&format!("to start dead nodes again, run: ringfort up --dir {dir}"));
        }
        Ok(())
    }

    fn set_target_of_all(&self, target: TargetState) {
        for running_node in self.running.borrow().values() {
            running_node.target.send_replace(target);
        }
    }

    /// Asks all nodes to stop. Kills those that do not stop in time, or when a second signal arrives.
    async fn stop(&self, exited: &mut mpsc::Receiver<Exit>, signals: &mut Signals) {
        self.set_target_of_all(TargetState::Stop);
        let deadline = tokio::time::sleep(STOP_TIMEOUT);
        tokio::pin!(deadline);
        let mut is_graceful = true;
        while !self.running.borrow().is_empty() {
            tokio::select! {
                exit = exited.recv() => match exit {
                    Some(exit) => drop(self.running.borrow_mut().remove(&exit.node_id)),
                    None => return,
                },
                () = &mut deadline, if is_graceful => is_graceful = false,
                _ = signals.next(), if is_graceful => is_graceful = false,
            }
            if !is_graceful {
                self.set_target_of_all(TargetState::Kill);
            }
        }
    }
}

/// Carries out a requested change.
async fn carry_out(supervisor: Rc<Supervisor>, request: control::ChangeRequest) {
    let changer = Changer { supervisor: &supervisor, progress: request.progress.clone() };
    let outcome = changer.carry_out(request.wanted).await;
    if let Err(why) = &outcome
        && request.wanted != ClusterChange::Restart
    {
        print_problem(&format!("the cluster was not changed as requested: {why}"));
    }
    // The requester may have disconnected.
    let finished =
        outcome.map_or_else(|why| Progress::Failed(why.to_string()), |()| Progress::Done);
    let _ = request.progress.send(finished).await;
}

/// Carries out the changes that this command's own arguments request.
async fn carry_out_all(supervisor: Rc<Supervisor>, wanted: Vec<ClusterChange>) {
    for wanted in wanted {
        let (progress, mut updates) = mpsc::channel(QUEUE);
        let request = control::ChangeRequest { wanted, progress };
        tokio::task::spawn_local(carry_out(supervisor.clone(), request));
        while let Some(update) = updates.recv().await {
            if let Progress::Step(text) = update {
                print_progress(&text);
            }
        }
    }
}

fn print_ready(layout: &Layout) -> Result<()> {
    let mut out = std::io::stdout().lock();
    let follows_redirects = if layout.is_single_redis() { "" } else { "-c " };
    writeln!(out, "ready: redis-cli {}{follows_redirects}-p {}", layout.tls_flags(), layout.port())
        .and_then(|()| out.flush())
        .map_err(|error| UpError::system("print", error))
}

fn missing(answers: &[(&NodeLayout, Result<StatusResponse, AdminError>)]) -> Option<String> {
    // Do not wait for nodes that are not replicas: `up` may have ended after it removed one, or before it added
    // one.
    let ready = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    let topologies = ready.filter(|answer| answer.ready).filter_map(|a| a.topology.as_ref());
    let newest = topologies.max_by_key(|topology| topology.epoch);
    let is_replica = |id: u64| {
        let mut replicas = newest.into_iter().flat_map(|t| &t.shards).flat_map(|s| &s.replicas);
        newest.is_none() || replicas.any(|replica| replica.node_id == id)
    };
    let answers: Vec<_> = answers.iter().filter(|(node, _)| is_replica(node.node_id)).collect();
    let leads = |answer: &StatusResponse| {
        answer.group.as_ref().is_some_and(|group| group.leader == Some(answer.node_id))
    };
    for (node, answer) in &answers {
        match answer {
            Err(why) => return Some(format!("node {}: {why}", node.node_id)),
            Ok(answer) if !answer.ready => {
                return Some(format!("node {}: {}", node.node_id, answer.not_ready));
            }
            Ok(_) => {}
        }
    }
    for (node, _) in &answers {
        let shard = node.shard;
        let mut replicas = answers.iter().filter(|(node, _)| node.shard == shard);
        if !replicas.any(|(_, answer)| answer.as_ref().is_ok_and(leads)) {
            return Some(format!("shard {shard} has no leader"));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use cluster::admin::proto::Group;

    use super::*;

    fn node(shard: u32, node_id: u64) -> NodeLayout {
        let port = 6999 + u16::try_from(node_id).unwrap();
        NodeLayout { node_id, shard, port, dir: format!("node-{node_id}").into() }
    }

    fn answer(node_id: u64, leader: u64, ready: bool) -> Result<StatusResponse, AdminError> {
        let group = Some(Group { leader: Some(leader), ..Group::default() });
        let not_ready = "restoring".into();
        Ok(StatusResponse { node_id, group, ready, not_ready, ..StatusResponse::default() })
    }

    #[test]
    fn a_cluster_is_ready_when_every_shard_has_a_leader_and_every_node_serves() {
        let nodes = [node(0, 1), node(0, 2), node(1, 3)];
        let missing = |answers: [Result<StatusResponse, AdminError>; 3]| {
            missing(&nodes.iter().zip(answers).collect::<Vec<_>>())
        };
        let (one, two, three) = (answer(1, 2, true), answer(2, 2, true), answer(3, 3, true));
        assert_eq!(missing([one.clone(), two.clone(), three.clone()]), None);
        let down = Err(AdminError::Unreachable { address: nodes[0].peer(), why: "refused".into() });
        assert_eq!(
            missing([down, two.clone(), three.clone()]).unwrap(),
            "node 1: 127.0.0.1:17000 is unreachable: refused"
        );
        let slow = answer(1, 2, false);
        assert_eq!(missing([slow, two, three.clone()]).unwrap(), "node 1: restoring");
        let disagreeing = answer(2, 1, true);
        assert_eq!(missing([one, disagreeing, three]).unwrap(), "shard 0 has no leader");
    }
}

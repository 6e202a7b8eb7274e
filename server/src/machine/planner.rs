//! Changes the cluster as [`cluster::fleet`] and [`cluster::plan`] say, on the machine whose node leads shard 0.
//!
//! Two machines may plan at once for a moment. Each step is safe then, as it is for two operators.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use cluster::admin::{Admin, AdminError, proto};
use cluster::fleet::{Breakdown, Fleet, Health, Machine, Observation, SeatId};
use cluster::plan::{self, Occupant, Step};
use cluster::survey::Survey;
use cluster::topology::Replica;
use cluster::{Address, Connections, PEER_PORT_OFFSET, balance};
use tls::Wire;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Between rounds while something changes, while the planner waits for something, and while all is as wanted.
const BUSY_INTERVAL: Duration = Duration::from_millis(200);
const WAITING_INTERVAL: Duration = Duration::from_secs(1);
/// Events announce every change but the death of a machine without replicas.
const IDLE_INTERVAL: Duration = Duration::from_secs(30);

/// A step that takes longer is planned again. The cluster goes on with it, but what is wanted may have changed.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);

/// How long the cluster has to be as wanted before leaders move, so that they do not move twice.
const CALM_BEFORE_TRANSFER: Duration = Duration::from_secs(2);

/// Plans whenever `leader` has the peer address of this machine's node that leads shard 0.
pub(super) async fn run(machine: &super::Machine, mut leader: watch::Receiver<Option<Address>>) {
    let (siblings, wire) = (&machine.host.siblings, &machine.identity.wire);
    let (mut topologies, mut nodes) = (siblings.topology(), siblings.node_changes());
    while leader.wait_for(Option::is_some).await.is_ok() {
        let mut planner = Planner::default();
        while let Some(node) = { leader.borrow_and_update().clone() } {
            let pause = match planner.survey(&node, wire).await {
                Some(survey) => planner.round(Rc::new(survey)).await,
                None => WAITING_INTERVAL,
            };
            tokio::time::sleep(BUSY_INTERVAL).await;
            // A node in another process sends no events.
            let pause =
                if machine.foreign.lock().is_some() { pause.min(WAITING_INTERVAL) } else { pause };
            tokio::select! {
                () = tokio::time::sleep(pause - BUSY_INTERVAL) => {}
                _ = topologies.changed() => {}
                _ = nodes.changed() => {}
                _ = leader.changed() => {}
            }
        }
    }
}

/// What one machine remembers while it plans. Its successor begins anew, and so waits longer rather than shorter.
#[derive(Default)]
struct Planner {
    connections: Connections,
    topology: Option<proto::Topology>,
    broken_since: BTreeMap<SeatId, Instant>,
    /// By machine.
    silent_since: BTreeMap<String, Instant>,
    calm_since: Option<Instant>,
    /// The steps under way. Each returns the shard that it changes, as [`plan::Situation::steps`] names it.
    steps: JoinSet<Option<u32>>,
    busy: Vec<Option<u32>>,
}

impl Planner {
    /// Asks the nodes of the topology that `leader` has.
    async fn survey(&mut self, leader: &Address, wire: &Wire) -> Option<Survey> {
        let known = self.topology.as_ref().map_or(0, |known| known.epoch);
        let status =
            self.connections.node(leader, wire).await.ok()?.status_since(known).await.ok()?;
        self.topology = status.topology.or(self.topology.take());
        Survey::since(u64::MAX, self.topology.clone()?, wire, &self.connections).await
    }

    /// The fleet with the seats that it is to have now. Gives up damaged replicas in `seen`.
    fn place(&mut self, seen: &mut Observation) -> Fleet {
        let (fleet, now) = (&seen.fleet, Instant::now());
        self.silent_since.retain(|id, _| !seen.alive.contains(id) && fleet.machine(id).is_some());
        for machine in fleet.machines.iter().filter(|machine| !seen.alive.contains(&machine.id)) {
            self.silent_since.entry(machine.id.clone()).or_insert(now);
        }
        self.broken_since.retain(|seat, _| seen.broken.contains_key(seat));
        seen.broken
            .keys()
            .for_each(|seat| _ = self.broken_since.entry(seat.clone()).or_insert(now));
        let is_overdue = |since: &Instant| since.elapsed() >= fleet.rebuild_after;
        let broken = self.broken_since.iter().filter(|(_, since)| is_overdue(since));
        let broken: BTreeSet<SeatId> = broken.map(|(seat, _)| seat.clone()).collect();
        let health = |machine: &Machine| match self.silent_since.get(&machine.id) {
            Some(since) if is_overdue(since) => Health::Gone,
            _ if seen.is_up(machine) => Health::Up,
            _ => Health::Down,
        };
        let placed = fleet.placed_without(&broken, &seen.situation, &health);
        for (id, seat) in &mut seen.situation.seats {
            // Without another machine for it, a damaged replica is rebuilt where it is.
            if broken.contains(id) && (seen.broken[id] == Breakdown::Damaged || !seat.is_wanted) {
                seat.occupant = Occupant::Lost;
            }
        }
        placed
    }

    /// Returns the time until the next round.
    async fn round(&mut self, survey: Rc<Survey>) -> Duration {
        let Some(mut seen) = Observation::of(&survey).await else { return WAITING_INTERVAL };
        let placed = self.place(&mut seen);
        let Observation { fleet, situation, .. } = seen;
        let is_finished = placed == fleet && situation.unfinished().is_none();
        self.calm_since = is_finished.then(|| self.calm_since.unwrap_or_else(Instant::now));
        if placed != fleet {
            log(
                "placing replicas",
                survey.ask_any(None, async |mut node| node.set_fleet(&placed).await).await,
            );
            return BUSY_INTERVAL;
        }
        for (shard, step) in situation
            .steps()
            .into_iter()
            .filter(|(shard, _)| !self.busy.contains(shard))
            .collect::<Vec<_>>()
        {
            self.busy.push(shard);
            let survey = survey.clone();
            self.steps.spawn_local(async move {
                // An error means that it is still under way.
                let _ = tokio::time::timeout(STEP_TIMEOUT, take(&survey, step)).await;
                shard
            });
        }
        let is_calm = self.calm_since.is_some_and(|since| since.elapsed() >= CALM_BEFORE_TRANSFER);
        let has_transferred = is_calm && transfer_a_leader(&survey, &fleet.machines).await;
        // Only now, so that the next survey is later than the steps that have ended.
        while let Some(ended) = self.steps.try_join_next() {
            let shard = ended.expect("a panic ends the process");
            self.busy.retain(|busy| *busy != shard);
        }
        let waits = !self.silent_since.is_empty() || !self.broken_since.is_empty();
        if has_transferred || (!is_finished && (!waits || !self.busy.is_empty())) {
            BUSY_INTERVAL
        } else if is_calm && self.broken_since.is_empty() && !has_holds(&survey) {
            IDLE_INTERVAL.min(fleet.rebuild_after).max(WAITING_INTERVAL)
        } else {
            WAITING_INTERVAL
        }
    }
}

/// Whether a replica may soon lead again, which no event announces.
fn has_holds(survey: &Survey) -> bool {
    survey.nodes.iter().any(|node| node.answer.as_ref().is_ok_and(|it| !it.held_voters.is_empty()))
}

async fn take(survey: &Survey, step: Step<SeatId>) {
    match step {
        Step::Form { seat, volume, id } => {
            let what = format!("forming shard {} at {}", seat.0, seat.1);
            log(&what, assign(survey, seat, &volume, Some(id)).await);
        }
        Step::Reserve { seat, volume } => {
            let what = format!("giving shard {} a replica at {}", seat.0, seat.1);
            log(&what, assign(survey, seat, &volume, None).await);
        }
        Step::Change(change) => log(&change.to_string(), survey.carry_out(&change).await),
    }
}

/// Assigns the empty node on a seat: to a new shard with the id `forming`, or else to its shard with a new id.
async fn assign(
    survey: &Survey,
    (shard, client): SeatId,
    volume: &str,
    forming: Option<u64>,
) -> Result<(), AdminError> {
    let mut node = survey.connections.node(&client.higher(PEER_PORT_OFFSET), &survey.wire).await?;
    let mut replica = Replica::with_usual_ports(forming.unwrap_or(0), client).to_status();
    if forming.is_none() {
        let reserve = async |mut other: Admin| other.reserve_replica(shard, replica.clone()).await;
        replica.node_id = survey.ask_any(None, reserve).await?;
    }
    node.place(plan::assignment(&survey.topology, (shard, replica), volume, forming.is_some()))
        .await
}

/// Returns whether one had to move.
async fn transfer_a_leader(survey: &Survey, machines: &[Machine]) -> bool {
    let machine_of = |shard: u32, _, replica: &cluster::admin::proto::Replica| {
        let has_it = |machine: &&Machine| {
            machine.seat_id(shard).is_some_and(|(_, at)| at.to_string() == replica.client)
        };
        machines.iter().find(has_it).map(|machine| machine.id.clone()).unwrap_or_default()
    };
    let mut shards = balance::leaderships(survey, machine_of);
    for shard in &mut shards {
        let status = survey.node(shard.leader).and_then(|leader| leader.answer.as_ref().ok());
        status.inspect(|status| shard.restrict(status));
    }
    let Some(&balance::Transfer { shard, from, to }) = balance::plan(&shards).first() else {
        return false;
    };
    let leader = survey.node(from).expect("the plan was made of these nodes");
    let transferred =
        async { survey.connect(leader).await?.transfer_leader(shard, Some(to)).await };
    log(&format!("letting node {to} lead shard {shard}"), transferred.await);
    true
}

fn log<T>(what: &str, outcome: Result<T, AdminError>) {
    match outcome {
        Ok(_) => tracing::info!("{what}"),
        Err(why) => tracing::info!("{what} is tried again: {why}"),
    }
}

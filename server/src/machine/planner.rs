//! Changes the cluster as [`cluster::fleet`] and [`cluster::plan`] say, on the machine whose node leads shard 0.
//!
//! Two machines may plan at once for a moment. Each step is safe then, as it is for two operators.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use cluster::admin::{Admin, AdminError};
use cluster::fleet::{Health, Machine, Observation, SeatId};
use cluster::plan::{self, Step};
use cluster::survey::Survey;
use cluster::topology::Replica;
use cluster::{Address, PEER_PORT_OFFSET, balance};
use tls::Wire;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Between rounds while something changes, and while nothing does.
const BUSY_INTERVAL: Duration = Duration::from_millis(200);
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// A step that takes longer is planned again. The cluster goes on with it, but what is wanted may have changed.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);

/// How long the cluster has to be as wanted before leaders move, so that they do not move twice.
const CALM_BEFORE_TRANSFER: Duration = Duration::from_secs(2);

/// Plans whenever `leader` has the peer address of this machine's node that leads shard 0.
pub(super) async fn run(wire: Wire, mut leader: watch::Receiver<Option<Address>>) {
    while leader.wait_for(Option::is_some).await.is_ok() {
        let mut planner = Planner::default();
        while let Some(node) = { leader.borrow().clone() } {
            let is_busy = match Survey::from(&node, &wire).await {
                Ok(survey) => planner.round(Rc::new(survey)).await,
                Err(_) => false,
            };
            tokio::time::sleep(if is_busy { BUSY_INTERVAL } else { IDLE_INTERVAL }).await;
        }
    }
}

/// What one machine remembers while it plans. Its successor begins anew, and so waits longer rather than shorter.
#[derive(Default)]
struct Planner {
    /// By machine.
    silent_since: BTreeMap<String, Instant>,
    calm_since: Option<Instant>,
    /// The steps under way. Each returns the shard that it changes, as [`plan::Situation::steps`] names it.
    steps: JoinSet<Option<u32>>,
    busy: Vec<Option<u32>>,
}

impl Planner {
    /// Returns whether something is changing.
    async fn round(&mut self, survey: Rc<Survey>) -> bool {
        let Some(Observation { fleet, situation, alive }) = Observation::of(&survey).await else {
            return false;
        };
        self.silent_since.retain(|id, _| !alive.contains(id) && fleet.machine(id).is_some());
        for machine in fleet.machines.iter().filter(|machine| !alive.contains(&machine.id)) {
            self.silent_since.entry(machine.id.clone()).or_insert_with(Instant::now);
        }
        let health = |machine: &Machine| match self.silent_since.get(&machine.id) {
            None => Health::Up,
            Some(since) if since.elapsed() < fleet.rebuild_after => Health::Down,
            Some(_) => Health::Gone,
        };
        let placed = fleet.placed(&situation, &health);
        let is_finished = placed == fleet && situation.unfinished().is_none();
        self.calm_since = is_finished.then(|| self.calm_since.unwrap_or_else(Instant::now));
        if placed != fleet {
            log(
                "placing replicas",
                survey.ask_any(None, async |mut node| node.set_fleet(&placed).await).await,
            );
            return true;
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
        if self.calm_since.is_some_and(|since| since.elapsed() >= CALM_BEFORE_TRANSFER) {
            transfer_a_leader(&survey, &fleet.machines).await;
        }
        // Only now, so that the next survey is later than the steps that have ended.
        while let Some(ended) = self.steps.try_join_next() {
            let shard = ended.expect("a panic ends the process");
            self.busy.retain(|busy| *busy != shard);
        }
        !is_finished && (self.silent_since.is_empty() || !self.busy.is_empty())
    }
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
    let mut node = Admin::connect(&client.higher(PEER_PORT_OFFSET), &survey.wire).await?;
    let mut replica = Replica::with_usual_ports(forming.unwrap_or(0), client).to_status();
    if forming.is_none() {
        let reserve = async |mut other: Admin| other.reserve_replica(shard, replica.clone()).await;
        replica.node_id = survey.ask_any(None, reserve).await?;
    }
    node.place(plan::assignment(&survey.topology, (shard, replica), volume, forming.is_some()))
        .await
}

async fn transfer_a_leader(survey: &Survey, machines: &[Machine]) {
    let machine_of = |shard: u32, _, replica: &cluster::admin::proto::Replica| {
        let has_it = |machine: &&Machine| {
            machine.seat_id(shard).is_some_and(|(_, at)| at.to_string() == replica.client)
        };
        machines.iter().find(has_it).map(|machine| machine.id.clone()).unwrap_or_default()
    };
    let Some(&balance::Transfer { shard, from, to }) =
        balance::plan(&balance::leaderships(survey, machine_of)).first()
    else {
        return;
    };
    let leader = survey.node(from).expect("the plan was made of these nodes");
    let transferred =
        async { survey.connect(leader).await?.transfer_leader(shard, Some(to)).await };
    log(&format!("letting node {to} lead shard {shard}"), transferred.await);
}

fn log<T>(what: &str, outcome: Result<T, AdminError>) {
    match outcome {
        Ok(_) => tracing::info!("{what}"),
        Err(why) => tracing::info!("{what} is tried again: {why}"),
    }
}

//! Two shards in one process: real groups, logs and gRPC over loopback, and a topology by hand.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster::migration::{SlotSet, Step};
use futures::FutureExt;
use futures::future::BoxFuture;
use keyspace::slot::slot_of;
use parking_lot::Mutex;
use raft::{Fsync, GroupOptions, Groups, NodeId, Storage, StorageOptions, Timing};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;
use tokio_stream::wrappers::TcpListenerStream;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use super::super::host::{Plan, PlannedMove, WriteHold};
use super::super::progress;
use super::super::*;
use crate::apply::ShardMachine;
use crate::propose::Batcher;
use crate::reading::{ReadResult, Reader};
use crate::request::SegmentReceiver;
use crate::request::{Outcome, Segment};
use settings::Settings;

/// Longer than anything takes on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Interval at which the state of other tasks is polled.
const POLL: Duration = Duration::from_millis(1);

const CLUSTER: &str = "moving-tests";

/// Short elections, since a single machine's clocks agree.
const TIMING: Timing = Timing { heartbeat_ms: 50, election_ms: 300 };

pub(super) struct Replica {
    pub(super) local: MigrationShard,
    pub(super) moving: Arc<MoveTracker>,
    batcher: Arc<Batcher>,
    _dir: TempDir,
}

/// All nodes, and the topology that they share.
pub(super) struct World {
    /// By shard.
    pub(super) shards: Vec<Vec<Replica>>,
    pub(super) meta: Arc<Meta>,
}

/// Stands in for the meta group.
pub(super) struct Meta {
    plan: watch::Sender<Planned>,
    finished_upto: AtomicU64,
    groups: Mutex<BTreeMap<u32, Vec<Group>>>,
    batchers: Mutex<BTreeMap<u32, Vec<Arc<Batcher>>>>,
    pub(super) settled: Mutex<BTreeMap<u32, bool>>,
}

/// The current migration; finished when it has no moves left.
#[derive(Clone, Default)]
struct Planned {
    plan: Plan,
    from: u32,
    is_cancelled: bool,
}

impl MigrationHost for Meta {
    fn plan(&self, from: u32) -> Plan {
        let planned = self.plan.borrow();
        if planned.from == from { planned.plan.clone() } else { Plan::default() }
    }

    fn is_active(&self, migration: u64) -> bool {
        let planned = self.plan.borrow();
        planned.plan.migration == migration && !planned.is_cancelled
    }

    fn finished_upto(&self) -> u64 {
        self.finished_upto.load(Ordering::SeqCst)
    }

    fn changed(&self) -> BoxFuture<'_, ()> {
        let mut plan = self.plan.subscribe();
        async move { drop(plan.changed().await) }.boxed()
    }

    fn leader(&self, shard: u32) -> Option<NodeId> {
        self.groups.lock()[&shard][0].leader()
    }

    fn replicas(&self, shard: u32) -> Vec<NodeId> {
        (0..self.groups.lock()[&shard].len()).map(|index| node_id(shard, index)).collect()
    }

    fn report(
        &self,
        migration: u64,
        number: u32,
        moved: bool,
    ) -> BoxFuture<'_, Result<(), ReportError>> {
        self.settled.lock().insert(number, moved);
        self.plan.send_modify(|Planned { plan, .. }| {
            plan.moves.retain(|planned| planned.number != number);
            if plan.moves.is_empty() {
                self.finished_upto.store(migration, Ordering::SeqCst);
            }
        });
        futures::future::ready(Ok(())).boxed()
    }

    fn hold_writes(&self, slots: &SlotSet) -> BoxFuture<'_, WriteHold> {
        let from = self.plan.borrow().from;
        let batchers = self.batchers.lock()[&from].clone();
        let slots = slots.clone();
        // Hold writes back on all replicas, since any of them may lead; the others propose nothing.
        async move {
            let holds = batchers.iter().map(|batcher| batcher.hold_writes(&slots));
            let hold: WriteHold = Box::new(futures::future::join_all(holds).await);
            hold
        }
        .boxed()
    }
}

fn node_id(shard: u32, index: usize) -> NodeId {
    NodeId::from(shard) * 10 + index as NodeId + 1
}

/// The slots of some hash tags.
pub(super) fn slots(tags: &[String]) -> SlotSet {
    tags.iter().map(|tag| slot_of(tag.as_bytes())).collect()
}

impl World {
    /// Shard 0 owns everything, shard 1 nothing; with so many replicas each.
    pub(super) async fn start(replicas: [usize; 2]) -> World {
        let world = World::start_unclaimed(replicas).await;
        world.claim(0, SlotSet::all()).await;
        world.claim(1, SlotSet::new()).await;
        world
    }

    /// Neither shard has claimed its slots.
    pub(super) async fn start_unclaimed(replicas: [usize; 2]) -> World {
        let filter: Targets =
            std::env::var("RUST_LOG").unwrap_or_default().parse().unwrap_or_default();
        let log = tracing_subscriber::fmt().with_max_level(LevelFilter::TRACE).with_test_writer();
        let _ = log.finish().with(filter).try_init();
        let mut addresses = BTreeMap::new();
        let mut listeners = BTreeMap::new();
        for (shard, count) in (0..).zip(replicas) {
            for index in 0..count {
                let listener =
                    std::net::TcpListener::bind(test_support::ports::reserve_address()).unwrap();
                listener.set_nonblocking(true).unwrap();
                let id = node_id(shard, index);
                addresses.insert(id, listener.local_addr().unwrap().to_string());
                listeners.insert(id, listener);
            }
        }
        let meta = Arc::new(Meta {
            plan: watch::Sender::new(Planned::default()),
            finished_upto: AtomicU64::new(0),
            groups: Mutex::default(),
            batchers: Mutex::default(),
            settled: Mutex::default(),
        });
        let mut shards = Vec::new();
        for (shard, count) in (0..).zip(replicas) {
            let members: Vec<(NodeId, String)> = (0..count)
                .map(|index| (node_id(shard, index), addresses[&node_id(shard, index)].clone()))
                .collect();
            let mut nodes = Vec::new();
            for index in 0..count {
                let listener = listeners.remove(&node_id(shard, index)).unwrap();
                nodes.push(boot(shard, index, &members, &addresses, listener).await);
            }
            let groups = nodes.iter().map(|node: &Replica| node.local.group.clone()).collect();
            meta.groups.lock().insert(shard, groups);
            let batchers = nodes.iter().map(|node| node.batcher.clone()).collect();
            meta.batchers.lock().insert(shard, batchers);
            shards.push(nodes);
        }
        let world = World { shards, meta };
        for replica in world.shards.iter().flatten() {
            let (local, meta) = (replica.local.clone(), world.meta.clone());
            tokio::spawn(run(local, meta, replica.moving.clone()));
        }
        world
    }

    pub(super) async fn claim(&self, shard: usize, slots: SlotSet) {
        let claim = Bytes::from(Step::Claim { slots }.encode());
        while self.leader(shard).await.local.group.propose(claim.clone()).await.is_err() {}
    }

    /// The replica that leads a shard.
    pub(super) async fn leader(&self, shard: usize) -> &Replica {
        self.confirmed_leader("a leader", |replica| replica.local.shard as usize == shard).await
    }

    /// A replica that meets the condition and whose leadership a quorum has confirmed.
    async fn confirmed_leader(&self, what: &str, is_one: impl Fn(&Replica) -> bool) -> &Replica {
        let found = async {
            loop {
                let leads = |replica: &&Replica| is_one(replica) && replica.local.group.leads();
                let found = eventually(what, || self.shards.iter().flatten().find(leads)).await;
                if found.local.group.read_barrier().await.is_ok() && is_one(found) {
                    return found;
                }
            }
        };
        let found = timeout(TIMEOUT, found).await;
        found.unwrap_or_else(|_| panic!("timed out waiting for {what}"))
    }

    /// Makes another replica of a shard its leader.
    pub(super) async fn change_leader(&self, shard: usize) {
        let old = self.leader(shard).await;
        let others = self.shards[shard].iter().map(|replica| replica.local.identity.node());
        let to = others.into_iter().find(|node| *node != old.local.identity.node()).unwrap();
        // An election may have changed the leader already.
        let _ = old.local.group.transfer_leader(to).await;
    }

    /// Runs a command on the shard that serves it, and retries until it is answered. `None`: the outcome is
    /// unknown.
    pub(super) async fn command(&self, tag: &str, args: &[&str]) -> Option<String> {
        let answer = timeout(TIMEOUT, self.answer(tag, args)).await;
        answer.unwrap_or_else(|_| panic!("timed out waiting for the answer to {args:?}"))
    }

    async fn answer(&self, tag: &str, args: &[&str]) -> Option<String> {
        let slot = slot_of(tag.as_bytes());
        let args: Vec<&[u8]> = args.iter().map(|arg| arg.as_bytes()).collect();
        loop {
            let owner = self.owner(slot).await;
            let mut segment = Box::<Segment>::default();
            segment.request.write(0, &args, false);
            let (sender, receiver) = oneshot::channel();
            segment.return_to = Some(SegmentReceiver::Task(sender));
            owner.batcher.submit([segment]);
            let segment = receiver.await.unwrap();
            let reply = String::from_utf8(segment.response.out.joined().to_vec()).unwrap();
            match segment.response.outcome {
                Outcome::Done => {
                    assert!(!reply.starts_with("-TRYAGAIN"), "a write was logged after Freeze");
                    return Some(reply);
                }
                Outcome::Unknown(_) => return None,
                Outcome::Partial(_) | Outcome::NoMemory => unreachable!("there is room for all"),
                Outcome::Unavailable | Outcome::WatchOutdated => {
                    unreachable!("only the router says so")
                }
                Outcome::Locked | Outcome::SpansShards | Outcome::TooLong(_) => {
                    unreachable!("no command has two keys")
                }
                Outcome::Moved | Outcome::NotLeader | Outcome::Pending => {
                    tokio::time::sleep(POLL).await
                }
            }
        }
    }

    /// A list's elements.
    pub(super) async fn list(&self, key: &str) -> Vec<String> {
        let owner = self.owner(slot_of(key.as_bytes())).await;
        let mut segment = Segment::default();
        segment.request.read(0, &[b"lrange", key.as_bytes(), b"0", b"-1"], false);
        let reader = Reader::new(
            (owner.local.keyspace.clone(), Arc::new(Slots::standalone())),
            Arc::default(),
            Arc::default(),
        );
        assert_eq!(
            reader.attempt(&mut segment, 0, &keyspace::Room::QUICK),
            Ok(ReadResult::Ended(crate::Outcome::Done))
        );
        let reply = String::from_utf8(segment.response.out.joined().to_vec()).unwrap();
        reply.lines().skip(2).step_by(2).map(str::to_owned).collect()
    }

    async fn owner(&self, slot: u16) -> &Replica {
        self.confirmed_leader("an owner", |replica| replica.local.slots.gate().serves(slot)).await
    }

    /// Whether a shard's leader serves all these slots.
    pub(super) async fn has(&self, shard: usize, slots: &SlotSet) -> bool {
        let leader = self.leader(shard).await;
        slots.iter().all(|slot| leader.local.slots.gate().serves(slot))
    }

    /// Plans a migration of slots from a shard to the other, one move for each set.
    pub(super) fn plan(&self, migration: u64, from: u32, moves: Vec<SlotSet>) {
        let planned = |(number, slots)| PlannedMove { number, to: 1 - from, slots };
        let moves = (0..).zip(moves).map(planned).collect();
        self.meta.settled.lock().clear();
        let plan = Plan { migration, moves, sources: 1 };
        self.meta.plan.send_replace(Planned { plan, from, is_cancelled: false });
    }

    pub(super) fn cancel(&self) {
        self.meta.plan.send_modify(|planned| planned.is_cancelled = true);
    }

    /// Waits until every move is finished and forgotten on every replica. Returns how each ended.
    pub(super) async fn finish(&self) -> BTreeMap<u32, bool> {
        eventually("the end of the migration", || {
            let quiet = |replica: &Replica| !replica.local.slots.is_moving();
            (self.is_finished() && self.shards.iter().flatten().all(quiet)).then_some(())
        })
        .await;
        self.meta.settled.lock().clone()
    }

    /// Waits until some move of the source's leader is at a stage, or the migration is over.
    pub(super) async fn at(&self, stage: progress::Stage) {
        eventually("a stage", || {
            let at = |replica: &Replica| {
                replica.moving.progress().flights.iter().any(|flight| flight.stage == stage)
            };
            (self.is_finished() || self.shards.iter().flatten().any(at)).then_some(())
        })
        .await;
    }

    fn is_finished(&self) -> bool {
        self.meta.plan.borrow().plan.moves.is_empty()
    }

    /// The digests of slots, once all replicas of their shard agree on them.
    pub(super) async fn digests(&self, shard: usize, slots: &SlotSet) -> Vec<u64> {
        let of = |replica: &Replica| -> Vec<u64> {
            slots.iter().map(|slot| replica.local.keyspace.digest(0, slot)).collect()
        };
        let leader = self.leader(shard).await;
        let wanted = of(leader);
        eventually("replicas that agree", || {
            self.shards[shard].iter().all(|replica| of(replica) == wanted).then_some(())
        })
        .await;
        wanted
    }
}

async fn boot(
    shard: u32,
    index: usize,
    members: &[(NodeId, String)],
    addresses: &BTreeMap<NodeId, String>,
    listener: std::net::TcpListener,
) -> Replica {
    let id = node_id(shard, index);
    let identity = Identity::new(CLUSTER, id).unwrap();
    let peers = Peers::new(identity.clone(), tls::Wire::Plain);
    addresses.iter().for_each(|(node, address)| peers.set(*node, address).unwrap());
    let dir = tempfile::tempdir().unwrap();
    let options = StorageOptions {
        dir: dir.path().to_path_buf(),
        fsync: Fsync::No,
        cluster: CLUSTER.into(),
        node: id,
    };
    let storage = tokio::task::spawn_blocking(move || Storage::open(&options));
    let storage = storage.await.unwrap().unwrap();
    let settings = Arc::new(Settings::default());
    let machine = Arc::new(ShardMachine::new(
        id,
        (1, Slots::clustered()),
        settings.clone(),
        Default::default(),
    ));
    let blocked = machine.blocked.clone();
    let options = GroupOptions {
        group: shard,
        node: id,
        members: members.to_vec(),
        bootstrap: index == 0,
        bootstrap_delay: std::time::Duration::ZERO,
        standalone: false,
        timing: TIMING,
        checkpoint_entries: 50,
        checkpoint_log_bytes: 1 << 30,
        snapshot_bytes_per_s: 0,
    };
    let group = Group::start(options, &storage, machine.clone(), &peers).await.unwrap();
    let groups = Groups::new(identity.clone());
    groups.insert(&group);
    let (batcher, keyspace) = (machine.batcher.clone(), machine.keyspace.clone());
    batcher.start(&group, &base::Supervisor::default());
    tokio::spawn(blocked.follow_leadership(group.clone(), id));
    let slots = machine.slots.clone();
    let notifier = machine.notifier.clone();
    let local =
        MigrationShard { identity, peers, shard, group, slots, keyspace, settings, notifier };
    let routes = raft::service(groups).add_service(MigrateService::server(local.clone()));
    let incoming = TcpListenerStream::new(TcpListener::from_std(listener).unwrap());
    tokio::spawn(raft::peer_server().add_routes(routes).serve_with_incoming(incoming));
    Replica { local, moving: Arc::default(), batcher, _dir: dir }
}

/// Polls until `look` returns a value.
pub(super) async fn eventually<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(tokio::time::Instant::now() < deadline, "timed out waiting for {what}");
        tokio::time::sleep(POLL).await;
    }
}

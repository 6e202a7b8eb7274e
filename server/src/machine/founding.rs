//! Answers other machines, and begins a cluster for `ringfort admin init`.
//!
//! `init` first claims a majority of the machines, so of two that run at once only one founds a cluster. That is born
//! whole (`birth`). With a standalone node, or a machine of 0.3.0, it begins as one node, which the planner grows.

use std::sync::Arc;
use std::time::Duration;

use cluster::STANDALONE_NODE_ID;
use cluster::admin::proto;
use cluster::admin::proto::machine_service_server::MachineService;
use cluster::fleet::{Breakdown, Fleet, Seat};
use cluster::topology::{Replica, Shard, Topology, Values};
use routing::META_SHARD;
use settings::{Id, Settings};
use tokio::runtime::Handle;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::Machine;
use crate::acl::Configured;
use crate::config::{FIRST_EPOCH, NO_CERTIFICATES};
use crate::serve::{assignment, growth};

/// How long a claim lasts. By then the machine has found the new cluster, or `init` has died.
const CLAIM_LIFE: Duration = Duration::from_secs(30);

/// The gRPC service of a machine. It answers on the machine's own thread, since the folder is locked during its syncs.
pub(super) struct Service {
    answers: Arc<Answers>,
    thread: Handle,
}

impl Service {
    /// Call it on the machine's thread.
    pub(super) fn new(machine: Arc<Machine>) -> Service {
        Service {
            answers: Arc::new(Answers { machine, claim: tokio::sync::Mutex::default() }),
            thread: Handle::current(),
        }
    }

    async fn answer<T: Send + 'static, F>(
        &self,
        answer: impl FnOnce(Arc<Answers>) -> F,
    ) -> Result<Response<T>, Status>
    where
        F: Future<Output = Result<T, Status>> + Send + 'static,
    {
        let answered = self.thread.spawn(answer(self.answers.clone())).await;
        answered.map_err(|_| Status::unavailable("the machine is stopping"))?.map(Response::new)
    }
}

#[tonic::async_trait]
impl MachineService for Service {
    async fn describe(
        &self,
        request: Request<proto::DescribeRequest>,
    ) -> Result<Response<proto::DescribeResponse>, Status> {
        self.answer(|own| async move { Ok(own.describe(request.get_ref().known_epoch)) }).await
    }

    async fn claim(
        &self,
        request: Request<proto::ClaimRequest>,
    ) -> Result<Response<proto::ClaimResponse>, Status> {
        self.answer(|own| async move { own.claim(request.into_inner()) }).await
    }

    async fn found(
        &self,
        request: Request<proto::FoundRequest>,
    ) -> Result<Response<proto::FoundResponse>, Status> {
        self.answer(|own| async move { own.found(request.into_inner()).await }).await
    }
}

const OTHER_INIT: &str = "another `ringfort admin init` is under way: wait half a minute, and see `ringfort admin \
    status`";

struct Answers {
    machine: Arc<Machine>,
    /// The fleet for which the machine is claimed, and since when. Locked while a cluster is founded.
    claim: tokio::sync::Mutex<Option<(String, Instant)>>,
}

impl Answers {
    fn expect_no_cluster(&self) -> Result<(), Status> {
        match self.machine.topology() {
            Some(_) => {
                Err(refused("it belongs to a cluster already; `ringfort admin status` shows it"))
            }
            None => Ok(()),
        }
    }

    fn describe(&self, known_epoch: u64) -> proto::DescribeResponse {
        let machine = Some(self.machine.description().to_message());
        let folder = self.machine.folder.lock();
        let newer = folder.topology().filter(|known| known.epoch() > known_epoch);
        let broken = self.machine.breakdowns.lock();
        proto::DescribeResponse {
            level_max: raft::LEVEL_MAX,
            machine,
            fleet_id: folder
                .topology()
                .and_then(Topology::fleet)
                .map(|fleet| fleet.id.clone())
                .unwrap_or_default(),
            topology: newer.map(Topology::encode).unwrap_or_default(),
            join: self.machine.identity.join.iter().map(ToString::to_string).collect(),
            has_standalone_data: folder.has_standalone_data(),
            can_be_born: true,
            damaged_shards: broken.shards(Breakdown::Damaged),
            shards_without_space: broken.shards(Breakdown::NoSpace),
            lacks_space: broken.lacks_space(),
            epoch: folder.topology().map_or(0, Topology::epoch),
            meta_nodes: folder.topology().map(Topology::meta_nodes).unwrap_or_default(),
        }
    }

    fn claim(&self, request: proto::ClaimRequest) -> Result<proto::ClaimResponse, Status> {
        let proto::ClaimRequest { fleet_id, releases, password } = request;
        let mut claim = self.claim.try_lock().map_err(|_| refused(OTHER_INIT))?;
        self.expect_no_cluster()?;
        if claim
            .as_ref()
            .is_some_and(|(other, since)| *other != fleet_id && since.elapsed() < CLAIM_LIFE)
        {
            return Err(refused(OTHER_INIT));
        }
        if !releases && !password.is_empty() {
            self.machine.expect_to_keep(&password).map_err(refused)?;
        }
        let claimed_for = if releases { String::new() } else { fleet_id.clone() };
        self.machine
            .folder
            .lock()
            .update(|record| record.claimed_for = claimed_for)
            .map_err(refused)?;
        *claim = (!releases).then(|| (fleet_id, Instant::now()));
        Ok(proto::ClaimResponse {})
    }

    async fn found(&self, request: proto::FoundRequest) -> Result<proto::FoundResponse, Status> {
        let proto::FoundRequest { fleet, password, is_whole } = request;
        let mut fleet = Fleet::of_message(&fleet.unwrap_or_default()).map_err(refused)?;
        let claim = self.claim.try_lock().map_err(|_| refused(OTHER_INIT))?;
        self.expect_no_cluster()?;
        let id = self.machine.description().id;
        let is_claimed = claim
            .as_ref()
            .is_some_and(|(own, since)| *own == fleet.id && since.elapsed() < CLAIM_LIFE);
        let own = fleet.machines.iter_mut().find(|machine| machine.id == id).filter(|_| is_claimed);
        let own = own.ok_or_else(|| refused("the claim has expired: repeat the command"))?;
        let is_whole = is_whole && !self.machine.folder.lock().has_standalone_data();
        if !is_whole {
            own.seats.insert(META_SHARD, Seat { offset: 0, is_leaving: false });
        }
        self.machine.found(fleet, password, is_whole).await.map_err(refused)?;
        self.machine.changed();
        Ok(proto::FoundResponse {})
    }
}

fn refused(why: impl ToString) -> Status {
    Status::failed_precondition(why.to_string())
}

impl Machine {
    /// Fails if this machine's nodes would replace the password when they start.
    fn expect_to_keep(&self, password: &str) -> Result<(), String> {
        let (catalog, settings) = (crate::commands::catalog(), Settings::default());
        for (name, value) in &self.identity.settings {
            settings.configure(name, value).map_err(|why| why.to_string())?;
        }
        match Configured::of(catalog, &settings).map_err(|why| why.to_string())? {
            own if own.keeps_password(catalog, password) => Ok(()),
            _ => Err("its aclfile or requirepass would replace the password of the user `default`: remove that user \
                      or setting there, or leave out --password-file".into()),
        }
    }

    /// Stores the first topology. An error is a sentence for the user.
    async fn found(&self, fleet: Fleet, password: String, is_whole: bool) -> Result<(), String> {
        let (identity, settings) = (&self.identity, Settings::default());
        for (name, value) in &fleet.settings {
            settings.configure(name, value).map_err(|why| why.to_string())?;
        }
        settings.complete(true).map_err(|why| why.to_string())?;
        if settings.tls_required() && identity.tls_dir.is_none() {
            return Err(format!("setting 'tls-required': {NO_CERTIFICATES}"));
        }
        let cluster_id = identity.cluster_id.clone().unwrap_or_else(|| fleet.id.clone());
        let (dir, grows) = {
            let folder = self.folder.lock();
            (folder.replica(META_SHARD), folder.has_standalone_data())
        };
        if grows && !raft::Storage::is_in_use(&dir) {
            return Err(format!(
                "the standalone node of {} does not run: start it as before, with its settings",
                dir.display()
            ));
        } else if grows {
            let tls_dir = identity.tls_dir.as_ref().filter(|_| identity.cluster_id.is_some());
            let request = proto::GrowRequest {
                cluster_id,
                fleet: Some(fleet.to_message()),
                address: identity.address.to_string(),
                listen: identity.listen.to_string(),
                tls_dir: tls_dir.map(|dir| dir.display().to_string()).unwrap_or_default(),
                client_tls_dir: identity
                    .tls_dir
                    .iter()
                    .map(|dir| dir.display().to_string())
                    .collect(),
                password,
            };
            growth::request(&dir, &request).await?;
        } else {
            let first =
                self.first_topology((cluster_id, fleet), (&settings, &password), is_whole)?;
            if is_whole {
                return self.folder.lock().learn(first).map_err(|why| why.to_string());
            }
            std::fs::create_dir_all(&dir)
                .map_err(|error| format!("cannot create {}: {error}", dir.display()))?;
            let record = raft::NodeRecord::open(&dir).map_err(|why| why.to_string())?;
            assignment::store_first(&record, &first, false).map_err(|why| why.to_string())?;
        }
        self.folder.lock().read_first_topology().map_err(|why| why.to_string())
    }

    fn first_topology(
        &self,
        (cluster_id, fleet): (String, Fleet),
        (settings, password): (&Settings, &str),
        is_whole: bool,
    ) -> Result<Topology, String> {
        settings.configure(Id::Requirepass.row().name, password).map_err(|why| why.to_string())?;
        let users = Configured::of(crate::commands::catalog(), settings)
            .map_err(|why| why.to_string())?
            .list;
        let replicas =
            vec![Replica::with_usual_ports(STANDALONE_NODE_ID, self.identity.address.clone())];
        let (fleet, shards) = if is_whole {
            fleet.born()
        } else {
            (fleet, vec![Shard { id: META_SHARD, weight: 1, replicas }])
        };
        let first =
            Topology::new(cluster_id, FIRST_EPOCH, shards).map_err(|why| why.to_string())?;
        let databases = if is_whole { settings.cluster_databases() } else { 1 };
        Ok(first.for_fleet(fleet, &users, Values::new(), databases))
    }
}

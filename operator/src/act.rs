//! Executes the steps of a plan: each is a few requests to Kubernetes or to nodes, and safe to
//! repeat.

use std::time::Duration;

use cluster::admin::{Admin, AdminError, Greeting, proto};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{
    Api, ApiResource, DeleteParams, DynamicObject, ListParams, Patch, PatchParams, PostParams,
    Preconditions,
};
use kube::core::GroupVersionKind;
use kube::{Client, Resource, ResourceExt};
use serde_json::{Value, json};

use crate::crd::KVStore;
use crate::objects::{self, CLIENT_PORT, Defaults, GROUP_LABEL, HTTP_PORT, PEER_PORT, STORE_LABEL};
use crate::observe::{ClusterSnapshot, address};
use crate::plan::{InitialMembers, PodId, Step};
use crate::{observed_state, rollback};

/// The field manager of server-side apply.
pub const FIELD_MANAGER: &str = "ringfort-operator";
/// The finalizer that keeps a deleted store until its pods have terminated.
pub const FINALIZER: &str = "ringfort.dev/pods";
/// Timeout for adding or removing a replica. The cluster continues without us: a later round finds
/// it done or asks again. Waiting longer would delay a changed spec.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(20);

/// Why a round or a step failed.
#[derive(Debug, thiserror::Error)]
pub enum OperatorError {
    /// A request to the Kubernetes API failed.
    #[error("Kubernetes: {0}")]
    Kubernetes(#[from] kube::Error),
    /// The store's nodes, certificates or objects are in the way; the text says why.
    #[error("{0}")]
    Cluster(String),
    /// The password that the spec refers to is missing.
    #[error("{0}")]
    PasswordUnavailable(String),
    /// The nodes do not let the operator manage users.
    #[error("{0}")]
    UsersUnavailable(String),
    /// The plan is outdated; the next round plans again.
    #[error("the pods have changed since the step was planned")]
    StalePlan,
}

impl From<AdminError> for OperatorError {
    fn from(error: AdminError) -> OperatorError {
        OperatorError::Cluster(error.to_string())
    }
}

/// Fails if an existing object does not belong to this store.
pub(crate) fn check_ownership<K: ResourceExt>(
    store: &KVStore,
    kind: &str,
    existing: &K,
) -> Result<(), OperatorError> {
    if existing.labels().get(STORE_LABEL) == Some(&store.name_any()) {
        return Ok(());
    }
    let name = existing.name_any();
    Err(OperatorError::Cluster(format!(
        "{kind} {name} exists and does not belong to this store: rename one of them"
    )))
}

/// Executes steps for one store, in one round.
pub struct StepExecutor<'a> {
    /// The Kubernetes API.
    pub client: &'a Client,
    /// The store that the plan was made for.
    pub store: &'a KVStore,
    /// What the operator's installation gives every store.
    pub defaults: &'a Defaults,
    /// The snapshot that the plan was made from.
    pub snapshot: &'a ClusterSnapshot,
}

impl StepExecutor<'_> {
    /// Executes one step.
    pub async fn execute(&self, step: &Step) -> Result<(), OperatorError> {
        match step {
            Step::ApplyStatefulSet { shard, replicas } => {
                self.apply_stateful_set(*shard, *replicas).await
            }
            Step::RollBack(shard) => self.roll_back(*shard).await,
            Step::DeleteStatefulSet(shard) => self.delete_stateful_set(*shard).await,
            Step::DeleteClaim(pod_id) => self.delete_claim(*pod_id).await,
            Step::ExpandClaim(pod_id) => self.expand_claim(*pod_id).await,
            Step::RecordInitialMembers(initial_members) => {
                self.record_initial_members(initial_members).await
            }
            Step::AssignInitialMember(pod_id) => self.assign_initial_member(*pod_id).await,
            Step::FormShard { pod_id, volume, id } => {
                self.assign_to_running_cluster(*pod_id, volume, *id, true).await
            }
            Step::ReserveReplica { pod_id, volume } => self.reserve_replica(*pod_id, volume).await,
            Step::AddReplica(id) => {
                let (id, snapshot) = (*id, self.snapshot);
                ignore_timeout(snapshot.ask(|mut node| async move { node.add_replica(id).await }))
                    .await
            }
            Step::RemoveReplica(id) => {
                let (id, snapshot) = (*id, self.snapshot);
                let remove = |mut node: Admin| async move { node.remove_replica(id, 0).await };
                ignore_timeout(snapshot.ask_others(id, remove)).await
            }
            Step::ResetPod(pod_id) => {
                self.delete_claim(*pod_id).await?;
                self.delete_pod(*pod_id).await
            }
            Step::RestartPod(pod_id) => self.restart(*pod_id).await,
            Step::DeletePod(pod_id) => self.delete_pod(*pod_id).await,
            Step::DeleteService(pod_id) => {
                let name = objects::pod_name(&self.name(), *pod_id);
                self.api::<Service>().delete_opt(&name, &DeleteParams::background()).await?;
                Ok(())
            }
            Step::Announce(id) => self.announce(*id).await,
            Step::Scale { shards, weights, epoch } => {
                let (shards, epoch) = (*shards, *epoch);
                let request = self.snapshot.ask(|mut node| {
                    let scale = proto::ScaleRequest { shards, epoch, weights: weights.clone() };
                    async move { node.scale(scale).await }
                });
                request.await.map(|_| ())
            }
            Step::CancelScale => {
                let request =
                    self.snapshot.ask(|mut node| async move { node.cancel_scale().await });
                request.await.map(|_| ())
            }
            Step::RecoverFrom { pod_id, given_up } => self.recover_from(*pod_id, given_up).await,
            Step::FormLostShard { pod_id, volume, awaits_restore } => {
                self.form_lost_shard(*pod_id, volume, *awaits_restore).await
            }
            Step::EndRecovery => self.end_recovery().await,
            Step::RemoveFinalizer => self.remove_finalizer().await,
        }
    }

    pub(crate) fn api<K>(&self) -> Api<K>
    where
        K: Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.client.clone(), &self.namespace())
    }

    fn name(&self) -> String {
        self.store.name_any()
    }

    fn namespace(&self) -> String {
        self.store.namespace().unwrap_or_default()
    }

    /// Server-side apply: fields that only others set stay, and so do objects of other stores.
    pub(crate) async fn apply(
        &self,
        object: &Value,
        params: &PatchParams,
    ) -> Result<(), OperatorError> {
        let text = |path: &str| object.pointer(path).and_then(Value::as_str).unwrap_or_default();
        let (group, version) = text("/apiVersion").split_once('/').unwrap_or(("", "v1"));
        let kind = GroupVersionKind::gvk(group, version, text("/kind"));
        let resource = ApiResource::from_gvk(&kind);
        let api: Api<DynamicObject> =
            Api::namespaced_with(self.client.clone(), &self.namespace(), &resource);
        let name = text("/metadata/name");
        if let Some(existing) = api.get_opt(name).await? {
            check_ownership(self.store, text("/kind"), &existing)?;
        }
        api.patch(name, params, &Patch::Apply(object)).await?;
        Ok(())
    }

    /// A StatefulSet's `volumeClaimTemplates` are immutable. To change their size, the StatefulSet
    /// is deleted without its pods; the one that the next round creates adopts them.
    async fn apply_stateful_set(&self, shard: u32, replicas: u32) -> Result<(), OperatorError> {
        let name = objects::set_name(&self.name(), shard);
        let existing = self.snapshot.sets.iter().find(|set| set.name_any() == name);
        let size = |set: &StatefulSet| {
            let claims = &set.spec.as_ref()?.volume_claim_templates;
            let request = claims.as_ref()?.first()?.spec.as_ref()?.resources.as_ref()?;
            request.requests.as_ref()?.get("storage").cloned()
        };
        let wanted = objects::bytes(&objects::volume_size(&self.store.spec));
        let params = PatchParams::apply(FIELD_MANAGER).force().validation_strict();
        let before = existing.and_then(size).filter(|size| objects::bytes(&size.0) != wanted);
        if let Some(before) = before {
            // Dry-run with the old size first: if the new spec is invalid for another reason, the
            // existing StatefulSet must not be lost.
            let mut dry_run_store = self.store.clone();
            dry_run_store.spec.storage.size = Some(before.0);
            let objects = self.manifests(&dry_run_store, shard, replicas, existing);
            self.apply(objects.last().expect("the StatefulSet comes last"), &params.dry_run())
                .await?;
            self.api::<StatefulSet>().delete_opt(&name, &DeleteParams::orphan()).await?;
            return Ok(());
        }
        for object in &self.manifests(self.store, shard, replicas, existing) {
            self.apply(object, &params).await?;
        }
        Ok(())
    }

    /// A shard's objects. Its StatefulSet keeps the template that it was rolled back to.
    fn manifests(
        &self,
        store: &KVStore,
        shard: u32,
        replicas: u32,
        existing: Option<&StatefulSet>,
    ) -> Vec<Value> {
        let mut objects = objects::shard_manifests(store, shard, replicas, self.defaults);
        if let (Some(existing), Some(set)) = (existing, objects.last_mut()) {
            let template = objects::template_digest(store, &self.defaults.image);
            rollback::keep(set, existing, &template);
        }
        objects
    }

    async fn delete_stateful_set(&self, shard: u32) -> Result<(), OperatorError> {
        let name = objects::set_name(&self.name(), shard);
        let params = DeleteParams::background();
        self.api::<StatefulSet>().delete_opt(&name, &params).await?;
        self.api::<PodDisruptionBudget>().delete_opt(&name, &params).await?;
        self.api::<Service>().delete_opt(&name, &params).await?;
        Ok(())
    }

    /// Deletes by uid: a new claim of the same name must not be deleted.
    async fn delete_claim(&self, pod_id: PodId) -> Result<(), OperatorError> {
        let Some(claim) = self.snapshot.claims.get(&pod_id) else { return Ok(()) };
        let params = with_uid(claim.uid());
        self.api::<PersistentVolumeClaim>().delete_opt(&claim.name_any(), &params).await?;
        Ok(())
    }

    async fn expand_claim(&self, pod_id: PodId) -> Result<(), OperatorError> {
        let Some(claim) = self.snapshot.claims.get(&pod_id) else { return Ok(()) };
        let requests = json!({ "storage": objects::volume_size(&self.store.spec) });
        let patch = Patch::Merge(json!({ "spec": { "resources": { "requests": requests } } }));
        let claims = self.api::<PersistentVolumeClaim>();
        claims.patch(&claim.name_any(), &PatchParams::default(), &patch).await?;
        Ok(())
    }

    /// Does not restart a pod that serves if another pod of its shard has gone since the snapshot,
    /// as when machines are drained.
    async fn restart(&self, pod_id: PodId) -> Result<(), OperatorError> {
        let greeting = self.snapshot.nodes.get(&pod_id);
        let serves = matches!(greeting, Some(Greeting::Placed(status)) if status.ready);
        if serves && !self.others_unchanged(pod_id).await? {
            return Err(OperatorError::StalePlan);
        }
        self.delete_pod(pod_id).await
    }

    /// Whether the other pods of the shard still exist and are ready.
    async fn others_unchanged(&self, pod_id: PodId) -> Result<bool, OperatorError> {
        let (store, shard) = (self.name(), pod_id.shard);
        let of_shard = format!("{STORE_LABEL}={store},{GROUP_LABEL}=shard-{shard}");
        let now = self.api::<Pod>().list(&ListParams::default().labels(&of_shard)).await?;
        let is_terminating = |pod: &Pod| pod.metadata.deletion_timestamp.is_some();
        let stays = |before: &Pod| {
            let pod = now.iter().find(|pod| pod.uid() == before.uid());
            pod.is_some_and(|pod| !is_terminating(pod) && observed_state::is_ready(pod))
        };
        let others = self.snapshot.pods.iter().filter(|(other, _)| other.shard == shard);
        let mut others = others.filter(|(other, pod)| **other != pod_id && !is_terminating(pod));
        Ok(others.all(|(_, pod)| stays(pod)))
    }

    /// Deletes by uid, see [`StepExecutor::delete_claim`].
    async fn delete_pod(&self, pod_id: PodId) -> Result<(), OperatorError> {
        let Some(pod) = self.snapshot.pods.get(&pod_id) else { return Ok(()) };
        self.api::<Pod>().delete_opt(&pod.name_any(), &with_uid(pod.uid())).await?;
        Ok(())
    }

    /// Only the first record counts. If another operator was faster, the next round reads its
    /// record.
    async fn record_initial_members(
        &self,
        initial_members: &InitialMembers,
    ) -> Result<(), OperatorError> {
        let record = objects::initial_members_config_map(self.store, &initial_members.to_string());
        let record: ConfigMap = serde_json::from_value(record).map_err(kube::Error::SerdeError)?;
        match self.api::<ConfigMap>().create(&PostParams::default(), &record).await {
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
            made => made.map(|_| ()).map_err(OperatorError::from),
        }
    }

    async fn assign_initial_member(&self, pod_id: PodId) -> Result<(), OperatorError> {
        let initial_members = self.snapshot.initial_members.as_ref();
        let initial_members = initial_members
            .ok_or_else(|| OperatorError::Cluster("the initial members are not recorded".into()))?;
        let shards = (0..initial_members.shards).map(|shard| {
            let pod_ids = (0..initial_members.replicas).map(|ordinal| PodId { shard, ordinal });
            self.shard(
                shard,
                pod_ids.map(|pod_id| self.replica(pod_id, initial_members.id(pod_id))).collect(),
            )
        });
        let assignment = proto::PlaceRequest {
            volume: initial_members.volumes.get(&pod_id).cloned().unwrap_or_default(),
            cluster_id: self.store.uid().unwrap_or_default(),
            node_id: initial_members.id(pod_id),
            bootstrap: pod_id.ordinal == 0,
            shards: shards.collect(),
            ..proto::PlaceRequest::default()
        };
        Ok(self.connect(pod_id).await?.place(assignment).await?)
    }

    async fn reserve_replica(&self, pod_id: PodId, volume: &str) -> Result<(), OperatorError> {
        let replica = self.replica(pod_id, 0);
        let reserve = self.snapshot.ask(|mut node| {
            let replica = replica.clone();
            async move { node.reserve_replica(pod_id.shard, replica).await }
        });
        let id = reserve.await?;
        self.assign_to_running_cluster(pod_id, volume, id, false).await
    }

    /// Assigns a node to the running cluster: to an existing shard, or to a new one that it
    /// `forms`.
    async fn assign_to_running_cluster(
        &self,
        pod_id: PodId,
        volume: &str,
        id: u64,
        forms: bool,
    ) -> Result<(), OperatorError> {
        let topology = self.snapshot.topology();
        let topology = topology
            .ok_or_else(|| OperatorError::Cluster("no node knows the cluster's topology".into()))?;
        let replica = (pod_id.shard, self.replica(pod_id, id));
        let assignment = cluster::plan::assignment(topology, replica, volume, forms);
        Ok(self.connect(pod_id).await?.place(assignment).await?)
    }

    async fn announce(&self, id: u64) -> Result<(), OperatorError> {
        let shards = self.snapshot.topology().map_or(&[][..], |topology| &topology.shards);
        let mut replicas = shards.iter().flat_map(|shard| &shard.replicas);
        let replica = replicas.find(|replica| replica.node_id == id);
        let pod_id = replica.and_then(|replica| observed_state::pod_id(&self.name(), replica));
        let address = pod_id.and_then(|pod_id| self.snapshot.external_address(self.store, pod_id));
        let address = address.as_ref();
        let request = self.snapshot.ask(|mut node| async move { node.announce(id, address).await });
        request.await
    }

    /// Connects to the node of a pod.
    pub(crate) async fn connect(&self, pod_id: PodId) -> Result<Admin, OperatorError> {
        let address = self.snapshot.pods.get(&pod_id).and_then(address);
        let address = address
            .ok_or_else(|| OperatorError::Cluster(format!("pod {pod_id} has no IP address yet")))?;
        Ok(self.snapshot.connections.node(&address, &self.snapshot.wire).await?)
    }

    fn shard(&self, id: u32, replicas: Vec<proto::Replica>) -> proto::Shard {
        proto::Shard { id, weight: 1, replicas, slots: Vec::new() }
    }

    pub(crate) fn replica(&self, pod_id: PodId, node_id: u64) -> proto::Replica {
        let host = objects::host(&self.name(), &self.namespace(), pod_id);
        let at = |port: u16| format!("{host}:{port}");
        proto::Replica {
            node_id,
            client: format!("{}:{CLIENT_PORT}", objects::client_host(self.store, pod_id)),
            peer: at(PEER_PORT),
            http: at(HTTP_PORT),
        }
    }

    /// Removes our finalizer. `resourceVersion` makes the request fail if the list has changed
    /// meanwhile.
    async fn remove_finalizer(&self) -> Result<(), OperatorError> {
        let others: Vec<&String> =
            self.store.finalizers().iter().filter(|one| *one != FINALIZER).collect();
        let version = self.store.resource_version();
        let patch = json!({ "metadata": { "finalizers": others, "resourceVersion": version } });
        let patched = self.api::<KVStore>();
        patched.patch(&self.name(), &PatchParams::default(), &Patch::Merge(patch)).await?;
        Ok(())
    }
}

/// A timeout counts as success: a joining replica receives all keys, which may take long.
async fn ignore_timeout(
    request: impl Future<Output = Result<(), OperatorError>>,
) -> Result<(), OperatorError> {
    let answer = tokio::time::timeout(MEMBER_TIMEOUT, request).await;
    answer.unwrap_or(Ok(()))
}

fn with_uid(uid: Option<String>) -> DeleteParams {
    DeleteParams::default().preconditions(Preconditions { uid, resource_version: None })
}

//! Observes a store: its Kubernetes objects, and the status that every node reports.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster::admin::{Admin, AdminError, Greeting, proto};
use cluster::ring::SLOTS;
use cluster::{Address, Connections};
use futures::StreamExt;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, Event, PersistentVolumeClaim, Pod, Service};
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt};
use tls::Wire;

use crate::act::OperatorError;
use crate::backup::BackupState;
use crate::cache::{ObjectCache, StoreObjects};
use crate::certificates;
use crate::crd::{BalanceBy, KVStore};
use crate::objects::{self, PEER_PORT};
use crate::outside;
use crate::plan::{InitialMembers, PodId};
use crate::status::lacks_pods;

/// Concurrent status requests to nodes.
const CONCURRENT_REQUESTS_MAX: usize = 64;
/// Timeout for a node's status. It answers from memory, but after a TLS handshake and perhaps on a
/// busy machine.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The observed objects and statuses, uninterpreted.
#[derive(Debug, Default)]
pub struct ClusterSnapshot {
    /// One StatefulSet per shard.
    pub sets: Vec<StatefulSet>,
    /// Pods.
    pub pods: BTreeMap<PodId, Pod>,
    /// PersistentVolumeClaims.
    pub claims: BTreeMap<PodId, PersistentVolumeClaim>,
    /// The Services that expose single replicas to clients outside the Kubernetes cluster.
    pub services: BTreeMap<PodId, Service>,
    /// The members that form the cluster, if they have been recorded.
    pub initial_members: Option<InitialMembers>,
    /// The store was created with `restoreFrom`, according to the same record.
    pub begins_restored: bool,
    /// The state of the store's backup and restoration.
    pub backup: BackupState,
    /// The names of all Services of the store.
    pub names: BTreeSet<String>,
    /// The names of its PodDisruptionBudgets.
    pub budgets: BTreeSet<String>,
    /// The names of its NetworkPolicies.
    pub policies: BTreeSet<String>,
    /// The statuses of the nodes that answered.
    pub nodes: BTreeMap<PodId, Greeting>,
    /// The commands a second of each slot, if the store is balanced by load and its nodes have measured for long
    /// enough.
    pub load: Option<Vec<f32>>,
    /// The transport to the nodes, with its credentials.
    pub wire: Wire,
    /// The connections to them, which outlive the snapshot.
    pub connections: Connections,
    /// Why there are no credentials to connect to the nodes with.
    pub certificate_error: Option<String>,
    /// Why the nodes cannot be given the password for clients.
    pub password_error: Option<String>,
    /// Why users differ from the spec, for a person who can change that.
    pub user_errors: Vec<String>,
    /// Why Kubernetes creates no pods.
    pub creation_errors: Vec<String>,
}

/// Takes a snapshot of the store's objects and nodes. `cache`: where the objects come from; without
/// it, Kubernetes lists them.
pub async fn take_snapshot(
    client: &Client,
    store: &KVStore,
    cache: Option<&ObjectCache>,
    connections: &Connections,
) -> Result<ClusterSnapshot, OperatorError> {
    let (name, namespace) = (store.name_any(), store.namespace().unwrap_or_default());
    let cached = cache.and_then(|cache| cache.objects(&namespace, &name));
    let StoreObjects { sets, pods, claims, services, budgets, policies } = match cached {
        Some(objects) => objects,
        None => StoreObjects::list(client, &namespace, &name).await?,
    };
    // Always read from Kubernetes: a member that is missing in an old copy would look lost.
    let records: Api<ConfigMap> = Api::namespaced(client.clone(), &namespace);
    let record = records.get_opt(&objects::initial_members_name(&name)).await?;
    let record = record.and_then(|record| record.data).unwrap_or_default();
    let initial_members = record.get("founding").and_then(|text| InitialMembers::read(text));
    let (names, budgets, policies) = (names(&services), names(&budgets), names(&policies));
    let mut snapshot = ClusterSnapshot {
        creation_errors: creation_errors(client, &namespace, &sets).await,
        sets,
        pods: by_pod(pods, |pod| objects::pod_id_of(&name, pod)),
        claims: by_pod(claims, |claim| objects::pod_id_of_claim(&name, claim)),
        services: by_pod(services, |service| objects::pod_id_of(&name, service)),
        initial_members,
        begins_restored: record.contains_key(objects::RESTORES_FROM),
        names,
        budgets,
        policies,
        connections: connections.clone(),
        ..ClusterSnapshot::default()
    };
    if store.metadata.deletion_timestamp.is_some() {
        // Deletion needs nothing from the nodes. And while the whole namespace is being deleted, no
        // Secret can be created in it, so there may be no certificate to connect with.
        return Ok(snapshot);
    }
    match certificates::wire(client, store, &snapshot.certificate_names(store)).await {
        Ok(wire) => {
            snapshot.nodes = query_nodes(&snapshot.pods, &wire, connections).await;
            snapshot.wire = wire;
            if store.spec.balance == BalanceBy::Load {
                snapshot.load = snapshot.measure_load().await;
            }
        }
        Err(OperatorError::Cluster(why)) => snapshot.certificate_error = Some(why),
        Err(error) => return Err(error),
    }
    Ok(snapshot)
}

fn by_pod<K: ResourceExt>(
    all: Vec<K>,
    pod_id: impl Fn(&str) -> Option<PodId>,
) -> BTreeMap<PodId, K> {
    all.into_iter().filter_map(|one| Some((pod_id(&one.name_any())?, one))).collect()
}

fn names<K: ResourceExt>(all: &[K]) -> BTreeSet<String> {
    all.iter().map(ResourceExt::name_any).collect()
}

/// Why Kubernetes refuses to create pods, for instance because of a quota. A StatefulSet's status does
/// not say it, only its events do.
async fn creation_errors(client: &Client, namespace: &str, sets: &[StatefulSet]) -> Vec<String> {
    let events: Api<Event> = Api::namespaced(client.clone(), namespace);
    let mut errors = Vec::new();
    for set in sets.iter().filter(|set| lacks_pods(set)) {
        let name = set.name_any();
        let of_set = format!("involvedObject.kind=StatefulSet,involvedObject.name={name}");
        // Without permission to list events, the status only says later that pods are missing.
        match events.list(&ListParams::default().fields(&of_set)).await {
            Ok(events) => errors.extend(creation_error(events.items, set)),
            Err(error) => tracing::debug!("cannot list the events of {name}: {error}"),
        }
    }
    errors
}

/// The message of the last attempt to create a pod, if it failed.
pub fn creation_error(events: Vec<Event>, set: &StatefulSet) -> Option<String> {
    let uid = set.uid();
    let attempts = events.into_iter().filter(|event| {
        let reason = event.reason.as_deref().unwrap_or_default();
        event.involved_object.uid == uid && ["FailedCreate", "SuccessfulCreate"].contains(&reason)
    });
    // Times have seconds, in which several pods are created: the failure is the last attempt then.
    let last = attempts.max_by_key(|event| {
        let time = event.last_timestamp.as_ref().map(|time| time.0);
        (time, event.reason.as_deref() == Some("FailedCreate"))
    })?;
    let message = last.message.filter(|_| last.reason.as_deref() == Some("FailedCreate"))?;
    // `create Pod x in StatefulSet y failed error: pods "x" is forbidden: exceeded quota: ...`
    let (_, why) = message.split_once(" failed error: ").unwrap_or(("", &message));
    Some(why.to_owned())
}

async fn query_nodes(
    pods: &BTreeMap<PodId, Pod>,
    wire: &Wire,
    connections: &Connections,
) -> BTreeMap<PodId, Greeting> {
    let addresses: Vec<(PodId, Address)> =
        pods.iter().filter_map(|(pod_id, pod)| Some((*pod_id, address(pod)?))).collect();
    let requests = addresses.into_iter().map(|(pod_id, address)| async move {
        let greeting = async { connections.node(&address, wire).await?.greet().await };
        match tokio::time::timeout(ANSWER_TIMEOUT, greeting).await {
            Ok(Ok(greeting)) => Some((pod_id, greeting)),
            Ok(Err(error)) => {
                tracing::debug!("{error}");
                None
            }
            Err(_) => None,
        }
    });
    let answers: Vec<_> =
        futures::stream::iter(requests).buffer_unordered(CONCURRENT_REQUESTS_MAX).collect().await;
    answers.into_iter().flatten().collect()
}

/// The peer address of a pod's node. By IP address, which a pod has before its DNS name resolves.
pub fn address(pod: &Pod) -> Option<Address> {
    let host = pod.status.as_ref()?.pod_ip.clone()?;
    Some(Address { host, port: PEER_PORT })
}

impl ClusterSnapshot {
    /// Adds up the load of each slot over all nodes. `None`: slots are moving, a node does not answer, or one has
    /// started lately.
    async fn measure_load(&self) -> Option<Vec<f32>> {
        /// The nodes' rates are means over some minutes.
        const UPTIME_MIN: Duration = Duration::from_secs(600);
        let topology = self.topology()?;
        let replicas: usize = topology.shards.iter().map(|shard| shard.replicas.len()).sum();
        let is_young =
            |status: &proto::StatusResponse| Duration::from_millis(status.uptime_ms) < UPTIME_MIN;
        if topology.migration.is_some()
            || self.statuses().count() < replicas
            || self.statuses().any(|(_, status)| is_young(status))
        {
            return None;
        }
        let addresses: Option<Vec<Address>> =
            self.statuses().map(|(pod_id, _)| address(self.pods.get(&pod_id)?)).collect();
        let requests = addresses?.into_iter().map(|address| async move {
            let measured = async {
                self.connections.node(&address, &self.wire).await?.measurements(true).await
            };
            tokio::time::timeout(ANSWER_TIMEOUT, measured).await.ok()?.ok()
        });
        let answers: Vec<_> = futures::stream::iter(requests)
            .buffer_unordered(CONCURRENT_REQUESTS_MAX)
            .collect()
            .await;
        let mut load = vec![0.0; usize::from(SLOTS)];
        for answer in answers {
            load.iter_mut().zip(answer?.slots).for_each(|(sum, slot)| *sum += slot);
        }
        Some(load)
    }

    /// The address at which clients outside the Kubernetes cluster reach this replica; `None`: not
    /// known yet.
    pub fn external_address(&self, store: &KVStore, pod_id: PodId) -> Option<Address> {
        outside::address(store, pod_id, self.services.get(&pod_id)?, self.pods.get(&pod_id))
    }

    /// The names that the certificate needs for these addresses.
    fn certificate_names(&self, store: &KVStore) -> BTreeSet<String> {
        let addresses =
            self.services.keys().filter_map(|pod_id| self.external_address(store, *pod_id));
        addresses.map(|address| outside::certificate_name(store, &address)).collect()
    }

    /// The newest topology that a node has received from the meta group since it started.
    pub fn topology(&self) -> Option<&proto::Topology> {
        let topologies = self.statuses().filter_map(|(_, status)| status.topology.as_ref());
        topologies.filter(|topology| topology.confirmed).max_by_key(|topology| topology.epoch)
    }

    /// The statuses of the nodes that are members of the cluster.
    pub fn statuses(&self) -> impl Iterator<Item = (PodId, &proto::StatusResponse)> {
        self.nodes.iter().filter_map(|(pod_id, greeting)| match greeting {
            Greeting::Placed(status) => Some((*pod_id, status.as_ref())),
            Greeting::Unplaced(_) => None,
        })
    }

    /// The node that reports itself as the shard's leader; the one with the highest term if a
    /// partition has left several.
    pub fn leader(&self, shard: u32) -> Option<(PodId, &proto::StatusResponse)> {
        let leads = |status: &proto::StatusResponse| {
            status.group.as_ref().is_some_and(|group| group.leader == Some(status.node_id))
        };
        let leading = self.statuses().filter(|(_, status)| status.shard == shard && leads(status));
        leading.max_by_key(|(_, status)| status.group.as_ref().map(|group| group.term))
    }

    /// Sends a request to the nodes in turn, ready ones first, until one answers. A refusal counts
    /// as the cluster's answer.
    pub async fn ask<T, R>(&self, ask: impl Fn(Admin) -> R) -> Result<T, OperatorError>
    where
        R: Future<Output = Result<T, AdminError>>,
    {
        self.ask_others(0, ask).await
    }

    /// The same without this node.
    pub async fn ask_others<T, R>(
        &self,
        not: u64,
        ask: impl Fn(Admin) -> R,
    ) -> Result<T, OperatorError>
    where
        R: Future<Output = Result<T, AdminError>>,
    {
        let mut nodes: Vec<_> =
            self.statuses().filter(|(_, status)| status.node_id != not).collect();
        nodes.sort_by_key(|(_, status)| !status.ready);
        let mut last = "no node of the cluster answers".to_owned();
        for (pod_id, _) in nodes {
            let Some(address) = self.pods.get(&pod_id).and_then(address) else { continue };
            let answer = match self.connections.node(&address, &self.wire).await {
                Ok(admin) => ask(admin).await,
                Err(error) => Err(error),
            };
            match answer {
                Ok(answer) => return Ok(answer),
                Err(AdminError::Refused { why, .. }) => return Err(OperatorError::Cluster(why)),
                Err(error) => last = error.to_string(),
            }
        }
        Err(OperatorError::Cluster(last))
    }
}

//! The life cycle of a store: scaling, updates, failures, deletion and recreation, under load.

use std::path::Path;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{
    Api, ApiResource, DeleteParams, DynamicObject, ListParams, Patch, PatchParams, PostParams,
};
use kube::core::GroupVersionKind;
use kube::{Client, ResourceExt};
use operator::crd::KVStore;
use operator::objects;
use operator::plan::PodId;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::task::JoinHandle;

use crate::control_plane::{ControlPlane, control_plane_program};
use crate::kubelet::{Kubelet, NEXT_IMAGE, UNKNOWN_IMAGE};
use crate::load::{self, Load};
use crate::{
    backups, crashes, degraded, external_access, has_ipv6, policies, provider, recovery,
    single_redis, two_operators,
};

/// Timeout for one change of the store: it takes about a minute, and several on busy cores.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(600);
/// Keys that must exist from the beginning to the end.
const KEYS: u64 = 100_000;
/// The storage class, which allows volume expansion.
pub(crate) const CLASS: &str = "folders";
/// The store's name.
const NAME: &str = "shop";

/// Runs the parts of the test with these names, or all.
pub(crate) async fn run(dir: &Path, names: &[String]) {
    let started = Instant::now();
    let plane = ControlPlane::start(dir).await;
    report(started, "the control plane answers");
    tokio::spawn(Kubelet::new(plane.client.clone(), dir).run());
    tokio::spawn(provider::run(plane.client.clone()));
    tokio::spawn(provider::grow_volumes(plane.client.clone()));
    let client = &plane.client;
    install(client).await;
    expect_unseen(client).await;
    let first = operator(dir, "first", &INSTALLED);
    let is_wanted = |part: &str| names.is_empty() || names.iter().any(|name| name == part);
    if names == ["serve"] {
        println!("export KUBECONFIG={}", dir.join("kubeconfig").display());
        std::future::pending::<()>().await;
    }
    if is_wanted("life") {
        invalid_specs_are_rejected(client).await;
        policies::nested_settings(client).await;
        life(client, dir, &first, started).await;
    }
    if is_wanted("single-redis") {
        single_redis::run(client, started).await;
    }
    if is_wanted("degraded") {
        degraded::run(client, started).await;
    }
    if is_wanted("quota") {
        policies::quota(client, started).await;
    }
    if is_wanted("backups") {
        backups::run(client, dir, started).await;
    }
    if is_wanted("recovery") {
        recovery::run(client, dir, started).await;
    }
    if is_wanted("operators") {
        two_operators::run(client, dir, started).await;
    }
    crashes::assert_none();
    report(started, "all checks passed");
}

/// A store from its creation to its deletion.
async fn life(client: &Client, dir: &Path, first: &JoinHandle<()>, started: Instant) {
    let store = Store::new(client, NAME, started);
    let applied = Instant::now();
    store.create(spec("1Gi")).await;
    store.until_settled("is ready with 2 shards of 3 replicas").await;
    println!("from apply to ready: {:.1} s", applied.elapsed().as_secs_f64());
    kubectl(&["get", "kvs"]);

    let seeds = seeds(2, 3);
    load::fill(&seeds, KEYS);
    report(started, &format!("{KEYS} keys are written"));
    let outside = external_access::expose(&store).await;
    let loads =
        [&seeds, &outside].into_iter().zip(0..).map(|(seeds, side)| Load::start(seeds, side));
    let loads: Vec<Load> = loads.collect();
    grow_and_shrink(&store, first, dir).await;
    replace_and_update(&store).await;
    kubectl(&["describe", "kvs", NAME]);
    let end = move || loads.into_iter().map(Load::end).collect::<Vec<_>>();
    let outcomes = tokio::task::spawn_blocking(end).await.expect("no panic");
    println!("load inside and outside: {outcomes:#?}");
    let missing = load::missing(&seeds, KEYS);
    println!("keys missing of {KEYS}: {missing}");
    external_access::change_type(&store, KEYS).await;
    hibernate(&store).await;

    store.stores.delete(NAME, &DeleteParams::default()).await.expect("it can be deleted");
    store.until_gone().await;
    store.create(spec("2Gi")).await;
    store.until_settled("is back, on the volumes that were retained").await;
    let missing_after = load::missing(&seeds, KEYS);
    println!("keys missing of {KEYS} afterwards: {missing_after}");

    for outcome in outcomes {
        assert!(outcome.commands > 1_000, "there was hardly any load");
        assert_eq!((outcome.failed, outcome.lost), (0, 0));
    }
    assert_eq!((missing, missing_after), (0, 0));
    store.stores.delete(NAME, &DeleteParams::default()).await.expect("it can be deleted");
    store.until_gone().await;
}

/// Adds and removes shards and replicas; meanwhile the operator crashes and another takes over.
async fn grow_and_shrink(store: &Store<'_>, first: &JoinHandle<()>, dir: &Path) {
    // Same as `kubectl scale kvs/shop --replicas=4`.
    let scale = Patch::Merge(json!({ "spec": { "replicas": 4 } }));
    store.stores.patch_scale(NAME, &PatchParams::default(), &scale).await.expect("it scales");
    tokio::time::sleep(Duration::from_secs(3)).await;
    first.abort();
    // Waits until the first one's lease expires.
    operator(dir, "second", &INSTALLED);
    store.until_settled("has 4 shards").await;
    let selector = store.now().await.status.expect("it is settled").selector;
    let pods: Api<Pod> = Api::default_namespaced(store.client.clone());
    let pods = pods.list(&ListParams::default().labels(&selector)).await.expect("it is valid");
    assert_eq!(pods.items.len(), 4, "an autoscaler counts the shards");
    kubectl(&["get", "kvs,sts,pods"]);

    store.patch(json!({ "shards": 2 })).await;
    store.until_settled("has 2 shards again").await;
    for shard in [2, 3] {
        store.wait_until_shard_is_gone(shard).await;
    }
    store.patch(json!({ "replicas": 5 })).await;
    store.until_settled("has 5 replicas").await;
    store.patch(json!({ "replicas": 3 })).await;
    store.until_settled("has 3 replicas again").await;
}

/// Loses a volume, expands all volumes, and changes the image and a setting, each wrongly first.
async fn replace_and_update(store: &Store<'_>) {
    store.lose_volume("shop-shard-1-1").await;
    store.until_settled("has replaced a node whose volume was lost").await;

    store.patch(json!({ "storage": { "size": "2Gi" } })).await;
    store.until_settled("has larger volumes").await;
    store.all_claims_have("2Gi").await;
    store.patch(json!({ "storage": { "size": "1Gi" } })).await;
    store.until_settled("keeps its volumes when a smaller size is asked for").await;
    store.all_claims_have("2Gi").await;

    store.patch(json!({ "image": format!("{UNKNOWN_IMAGE}:1") })).await;
    let unknown = |store: &KVStore| {
        condition(store, "Degraded") == ("True".into(), "ImagePullBackOff".into())
    };
    store.until("reports that the image cannot be pulled", unknown).await;
    assert_eq!(health_in_argocd(&store.now().await), "Progressing", "the next pull may succeed");
    store.until_rolled_back("has its previous image again", UNKNOWN_IMAGE).await;
    assert_eq!(health_in_argocd(&store.now().await), "Degraded");
    assert!(!kubectl(&["wait", "kvs/shop", "--for=condition=Reconciled", "--timeout=1s"]));
    kubectl(&["get", "kvs"]);
    store.patch(json!({ "image": NEXT_IMAGE, "config": { "maxclients": 5000 } })).await;
    assert!(kubectl(&["wait", "kvs/shop", "--for=condition=Reconciled", "--timeout=10m"]));
    store.until_settled("runs the next image").await;
    assert_eq!(health_in_argocd(&store.now().await), "Healthy");

    store.patch(json!({ "config": { "maxclient": 1 } })).await;
    store.until_rolled_back("has its previous settings again", "maxclient").await;
    // A pod that is recreated now has them, too.
    let pods: Api<Pod> = Api::default_namespaced(store.client.clone());
    pods.delete("shop-shard-1-0", &DeleteParams::default()).await.expect("it exists");
    store.until("notices that a pod was lost", |store| replicas(store) != "6/6").await;
    store.until("has all pods again", |store| replicas(store) == "6/6").await;
    let uids = external_access::pods(store).await;
    store.patch(json!({ "config": { "maxclient": null } })).await;
    let is_resolved = |store: &KVStore| condition(store, "Degraded").0 == "False";
    store.until("matches its spec once the wrong setting is removed", is_resolved).await;
    store.until_settled("has no step left").await;
    assert_eq!(external_access::pods(store).await, uids, "no pod has restarted");
}

/// Without an operator, new objects must not look finished to Helm and Flux, which compare the generations.
async fn expect_unseen(client: &Client) {
    async fn check<K>(api: Api<K>, kind: &str, spec: Value)
    where
        K: Clone + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug,
    {
        let object = json!({ "apiVersion": "ringfort.dev/v1alpha1", "kind": kind,
            "metadata": { "name": "unseen" }, "spec": spec });
        let object = serde_json::from_value(object).expect("types are right");
        api.create(&PostParams::default(), &object).await.expect("it is new");
        let stored = json!(api.get("unseen").await.expect("it was created"));
        assert_eq!(stored["status"]["observedGeneration"], -1, "{stored}");
        api.delete("unseen", &DeleteParams::default()).await.expect("it can be deleted");
    }
    check(Api::<KVStore>::default_namespaced(client.clone()), "KVStore", json!({})).await;
    let backups = Api::<operator::crd::KVStoreBackup>::default_namespaced(client.clone());
    check(backups, "KVStoreBackup", json!({ "store": "unseen" })).await;
}

/// The replicas that are ready, of those that there should be.
fn replicas(store: &KVStore) -> &str {
    store.status.as_ref().map_or("", |status| &status.replicas)
}

/// What Argo CD shows for the store, whose own Lua runs the script.
pub(crate) fn health_in_argocd(store: &KVStore) -> String {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../k8s/argocd.yaml");
    let file = std::fs::read_to_string(file).expect("the file is there");
    let patch: Value = serde_saphyr::from_str(&file).expect("it is YAML");
    let script = patch["data"]["resource.customizations.health.ringfort.dev_KVStore"].as_str();
    let script = format!(
        "local obj = cjson.decode(ARGV[1]) local function judge() {} end return judge().status",
        script.expect("it has the script")
    );
    let mut node = connect(&store.name_any(), 0);
    let object = serde_json::to_string(store).expect("is JSON");
    redis::cmd("EVAL").arg(script).arg(0).arg(object).query(&mut node).expect("the script runs")
}

/// Connects to a pod of the store's first shard, as a client that knows no cluster.
pub(crate) fn connect(store: &str, ordinal: u32) -> redis::Connection {
    let host = objects::host(store, "default", PodId { shard: 0, ordinal });
    let client = redis::Client::open(format!("redis://{host}:6379/")).expect("it is a URL");
    client.get_connection().expect("the node answers")
}

/// Stops all pods and starts them again.
async fn hibernate(store: &Store<'_>) {
    store.patch(json!({ "hibernated": true })).await;
    let sleeps =
        |store: &KVStore| condition(store, "Progressing") == ("False".into(), "Hibernated".into());
    store.until("hibernates", sleeps).await;
    let pods: Api<Pod> = Api::default_namespaced(store.client.clone());
    assert!(pods.list(&ListParams::default()).await.expect("it answers").items.is_empty());
    store.patch(json!({ "hibernated": false })).await;
    store.until_settled("is back from hibernation").await;
}

/// Two shards of three replicas.
fn spec(size: &str) -> Value {
    json!({ "shards": 2, "replicas": 3, "storage": { "size": size, "class": CLASS } })
}

pub(crate) fn report(started: Instant, what: &str) {
    println!("{:6.1} s  {what}", started.elapsed().as_secs_f64());
}

/// Installs the CustomResourceDefinition and the operator's manifests. The Deployment gets no pods,
/// since nothing here runs them; [`operator`] starts the process instead.
async fn install(client: &Client) {
    for file in ["crd.yaml", "operator.yaml"] {
        apply_file(client, file, &PatchParams::apply("test").validation_strict()).await;
    }
    let stores: Api<KVStore> = Api::default_namespaced(client.clone());
    let backups: Api<operator::crd::KVStoreBackup> = Api::default_namespaced(client.clone());
    let all = ListParams::default();
    while stores.list(&all).await.is_err() || backups.list(&all).await.is_err() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let class = json!({ "metadata": { "name": CLASS }, "provisioner": "test/kubelet",
        "allowVolumeExpansion": true });
    let class: StorageClass = serde_json::from_value(class).expect("types are right");
    Api::all(client.clone()).create(&PostParams::default(), &class).await.expect("it is new");
    // The documented examples must be valid.
    for file in [
        "examples/small.yaml",
        "examples/large.yaml",
        "examples/plain-clients.yaml",
        "examples/single-redis.yaml",
        "examples/traced.yaml",
        "examples/outside.yaml",
        "examples/backup.yaml",
        "examples/kind.yaml",
        "trace.yaml",
    ] {
        let params = PatchParams::apply("test").validation_strict().dry_run();
        apply_file(client, file, &params).await;
    }
}

/// `kubectl apply --server-side -f k8s/FILE`.
async fn apply_file(client: &Client, file: &str, params: &PatchParams) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../k8s").join(file);
    let text = std::fs::read_to_string(path).expect("the file is there");
    for document in text.split("\n---\n") {
        let object: DynamicObject = serde_saphyr::from_str(document).expect("it is YAML");
        let types = object.types.clone().expect("it has a kind");
        let kind = GroupVersionKind::try_from(&types).expect("it has a version");
        let resource = ApiResource::from_gvk(&kind);
        let api: Api<DynamicObject> = match object.namespace() {
            Some(namespace) => Api::namespaced_with(client.clone(), &namespace, &resource),
            None if kind.group == "ringfort.dev" => {
                Api::default_namespaced_with(client.clone(), &resource)
            }
            None => Api::all_with(client.clone(), &resource),
        };
        let applied = api.patch(&object.name_any(), params, &Patch::Apply(&object)).await;
        applied.unwrap_or_else(|error| panic!("{file}: {}: {error}", kind.kind));
    }
}

/// The API server itself must reject invalid specs.
async fn invalid_specs_are_rejected(client: &Client) {
    let stores: Api<KVStore> = Api::default_namespaced(client.clone());
    let cases = [
        ("shop", json!({ "shards": 0 }), "should be greater than or equal to 1"),
        ("shop", json!({ "replicas": 9 }), "should be less than or equal to 7"),
        (
            "shop",
            json!({ "replicas": 3, "disruptionBudget": { "maxUnavailable": 2 } }),
            "must leave more than half of a shard's replicas",
        ),
        (
            "shop",
            json!({ "service": { "perReplica": { "type": "ClusterIP" } } }),
            "perReplica.host is required with type ClusterIP",
        ),
        (
            "shop",
            json!({ "service": { "perReplica": { "type": "NodePort", "host": "{shard}" } } }),
            "service.perReplica.host in body should match",
        ),
        (
            "shop",
            json!({ "storage": { "size": "much" } }),
            "storage.size must be a quantity above 512Mi",
        ),
        (
            "shop",
            json!({ "storage": { "size": "1Mi" } }),
            "storage.size must be a quantity above 512Mi",
        ),
        ("9shop", json!({}), "begin with a letter"),
        (&"s".repeat(43), json!({}), "must have at most 42 characters"),
    ];
    for (name, spec, wanted) in cases {
        let store = json!({ "apiVersion": "ringfort.dev/v1alpha1", "kind": "KVStore",
            "metadata": { "name": name }, "spec": spec });
        let store: KVStore = serde_json::from_value(store).expect("types are right");
        let dry = PostParams { dry_run: true, ..PostParams::default() };
        let error = stores.create(&dry, &store).await.expect_err("it was refused").to_string();
        assert!(error.contains(wanted), "{error}");
    }
}

/// An operator's kubeconfig and the namespace of the lease that it competes for.
pub(crate) type OperatorAccess = (&'static str, &'static str);
/// The same as in `k8s/operator.yaml`.
pub(crate) const INSTALLED: OperatorAccess = ("operator.kubeconfig", "ringfort-system");

/// Runs an operator and restarts it whenever it exits, until the task is aborted.
pub(crate) fn operator(
    dir: &Path,
    identity: &'static str,
    access: &OperatorAccess,
) -> JoinHandle<()> {
    let log = dir.join(format!("operator-{identity}.log"));
    let log = std::fs::File::create(log).expect("the folder is ours");
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringfort-operator"));
    command.args(["run", "--lease-namespace", access.1, "--identity", identity]);
    command.args(has_ipv6().then_some("--pod-ip=fd77::2"));
    command.env("KUBECONFIG", dir.join(access.0)).kill_on_drop(true);
    tokio::spawn(async move {
        loop {
            command.stderr(log.try_clone().expect("a file can have two handles"));
            let ended = command.status().await;
            println!("operator {identity} ended: {ended:?}");
            if let Ok(status) = ended {
                crashes::record(identity, status);
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    })
}

fn seeds(shards: u32, replicas: u32) -> Vec<String> {
    let pod_ids =
        (0..shards).flat_map(|shard| (0..replicas).map(move |o| PodId { shard, ordinal: o }));
    let url = |pod_id| format!("redis://{}:6379/", objects::host(NAME, "default", pod_id));
    pod_ids.map(url).collect()
}

/// Runs kubectl, whose output goes to the log. Returns whether it succeeded.
pub(crate) fn kubectl(arguments: &[&str]) -> bool {
    println!("$ kubectl {}", arguments.join(" "));
    control_plane_program("kubectl").args(arguments).status().expect("it is installed").success()
}

/// A condition's status and reason.
pub(crate) fn condition(store: &KVStore, kind: &str) -> (String, String) {
    let conditions = store.status.iter().flat_map(|status| &status.conditions);
    let found = conditions.into_iter().find(|one| one.type_ == kind);
    found.map(|one| (one.status.clone(), one.reason.clone())).unwrap_or_default()
}

pub(crate) struct Store<'a> {
    pub(crate) client: &'a Client,
    pub(crate) stores: Api<KVStore>,
    name: &'static str,
    started: Instant,
}

impl<'a> Store<'a> {
    pub(crate) fn new(client: &'a Client, name: &'static str, started: Instant) -> Store<'a> {
        Store { client, stores: Api::default_namespaced(client.clone()), name, started }
    }

    /// `kubectl apply`, with long timeouts for elections.
    pub(crate) async fn create(&self, mut spec: Value) {
        // On busy cores a heartbeat may be late although the node is alive.
        spec["config"] =
            json!({ "raft-heartbeat-ms": 250, "raft-election-ms": 2500, "tls-required": false });
        self.create_unchanged(spec).await;
    }

    /// `kubectl apply`.
    pub(crate) async fn create_unchanged(&self, spec: Value) {
        let store = json!({ "apiVersion": "ringfort.dev/v1alpha1", "kind": "KVStore",
            "metadata": { "name": self.name }, "spec": spec });
        let params = PatchParams::apply("test").force();
        self.stores.patch(self.name, &params, &Patch::Apply(store)).await.expect("it is applied");
    }

    pub(crate) async fn now(&self) -> KVStore {
        self.stores.get(self.name).await.expect("the store is there")
    }

    pub(crate) async fn patch(&self, spec: Value) {
        let patch = Patch::Merge(json!({ "spec": spec }));
        self.stores.patch(self.name, &PatchParams::default(), &patch).await.expect("it is patched");
    }

    /// Waits until this spec is observed, the store is ready, and nothing is left to do.
    pub(crate) async fn until_settled(&self, what: &str) {
        self.until(what, |store| {
            let observed = store.status.as_ref().map(|status| status.observed_generation);
            observed == store.metadata.generation
                && condition(store, "Ready").0 == "True"
                && condition(store, "Progressing").0 == "False"
                && condition(store, "SlotsAssigned").0 == "True"
        })
        .await;
    }

    /// Waits until a change of the pods has been taken back because of this.
    async fn until_rolled_back(&self, what: &str, cause: &str) {
        self.until(what, |store| {
            let conditions = store.status.iter().flat_map(|status| &status.conditions);
            let mut messages = conditions.map(|one| one.message.as_str());
            condition(store, "Degraded") == ("True".into(), "RolledBack".into())
                && messages.any(|message| message.contains(cause))
                && condition(store, "Ready").0 == "True"
                && condition(store, "Progressing").0 == "False"
                && replicas(store) == "6/6"
        })
        .await;
    }

    pub(crate) async fn until(&self, what: &str, holds: impl Fn(&KVStore) -> bool) {
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        loop {
            let store = self.now().await;
            if holds(&store) {
                return report(self.started, &format!("the store {what}"));
            }
            if Instant::now() >= deadline {
                kubectl(&["get", "pods"]);
                panic!("timeout: the store {what}: {:#?}", store.status);
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    pub(crate) async fn until_gone(&self) {
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        let pods: Api<Pod> = Api::default_namespaced(self.client.clone());
        let gone = async || {
            let store = self.stores.get_opt(self.name).await.expect("the API server answers");
            let pods = pods.list(&ListParams::default()).await.expect("the API server answers");
            store.is_none() && pods.items.is_empty()
        };
        while !gone().await {
            assert!(Instant::now() < deadline, "the store is not deleted");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        report(self.started, "the store and its pods are gone");
    }

    /// Simulates the loss of a machine with its disk: deletes the pod and its claim.
    pub(crate) async fn delete_volume(&self, pod: &str) {
        let claims: Api<PersistentVolumeClaim> = Api::default_namespaced(self.client.clone());
        let pods: Api<Pod> = Api::default_namespaced(self.client.clone());
        let at_once = DeleteParams::default().grace_period(0);
        claims.delete(&format!("data-{pod}"), &at_once).await.expect("the claim is there");
        pods.delete(pod, &at_once).await.expect("the pod is there");
    }

    async fn lose_volume(&self, pod: &str) {
        self.delete_volume(pod).await;
        // The status from before the loss must not pass for the new one.
        self.until("notices that a volume was lost", |store| {
            condition(store, "Progressing").0 == "True"
        })
        .await;
    }

    async fn all_claims_have(&self, size: &str) {
        let claims: Api<PersistentVolumeClaim> = Api::default_namespaced(self.client.clone());
        for claim in claims.list(&ListParams::default()).await.expect("it answers").items {
            let claim = serde_json::to_value(claim).expect("is JSON");
            assert_eq!(claim["spec"]["resources"]["requests"]["storage"], size);
        }
    }

    /// Waits until the volumes of a removed shard are deleted.
    async fn wait_until_shard_is_gone(&self, shard: u32) {
        let claims: Api<PersistentVolumeClaim> = Api::default_namespaced(self.client.clone());
        let of_shard = ListParams::default().labels(&format!("group=shard-{shard}"));
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        while !claims.list(&of_shard).await.expect("the API server answers").items.is_empty() {
            assert!(Instant::now() < deadline, "volumes of shard {shard} are left");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
}

//! A kubelet that runs pods as processes of the real `ringfort`.
//!
//! Their file systems are those of containers (`container`). They share one network: every pod gets its own loopback
//! address instead of 0.0.0.0 or [::], and its DNS name in /etc/hosts, which only this test sees. Signals, grace
//! periods, readiness, restarts and updates of mounted Secrets work as in a real cluster.

use std::collections::{BTreeMap, HashMap};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret};
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::container::{command, secret_dir};
use crate::control_plane::spawn;
use crate::tasks::{self, Tasks};
use crate::{crashes, has_ipv6};

/// Interval between two rounds over all pods.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Delay before a container that ended is started again.
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// Timeout of a readiness probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The machine's address.
pub(crate) const MACHINE: &str = "127.99.0.1";
/// Images with this in their name cannot be pulled.
pub(crate) const UNKNOWN_IMAGE: &str = "no-such-image";
/// The image to which the test updates the store.
pub(crate) const NEXT_IMAGE: &str = "ringfort:next";

/// Runs the pods.
pub(crate) struct Kubelet {
    client: Client,
    dir: PathBuf,
    running: HashMap<String, Running>,
    /// DNS names and their addresses, as in /etc/hosts.
    hosts: BTreeMap<String, String>,
    hosts_bytes: usize,
    addresses_given: u16,
    secrets: BTreeMap<String, Secret>,
    /// The pods of backups.
    tasks: Tasks,
}

/// Environment variables and their values, which also replace `$(NAME)` in arguments.
type Variables = Vec<(String, String)>;

/// A pod's process, by the pod's uid.
struct Running {
    name: String,
    variables: Variables,
    address: String,
    volume: PathBuf,
    process: Child,
    restarts: i32,
    /// It has ended, and is started again at this time.
    restart_at: Option<Instant>,
    ready: Option<bool>,
    /// When it will get SIGKILL; set once it has got SIGTERM.
    kill_at: Option<Instant>,
}

impl Kubelet {
    pub(crate) fn new(client: Client, dir: &Path) -> Kubelet {
        Kubelet {
            client,
            dir: dir.to_owned(),
            running: HashMap::new(),
            hosts: BTreeMap::new(),
            hosts_bytes: 0,
            addresses_given: 0,
            secrets: BTreeMap::new(),
            tasks: Tasks::new(dir),
        }
    }

    pub(crate) async fn run(mut self) {
        loop {
            if let Err(error) = self.reconcile_pods().await {
                eprintln!("kubelet: {error}");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn reconcile_pods(&mut self) -> Result<(), kube::Error> {
        let pods: Api<Pod> = Api::default_namespaced(self.client.clone());
        let secrets: Api<Secret> = Api::default_namespaced(self.client.clone());
        let secrets = secrets.list(&ListParams::default()).await?.items;
        self.secrets = secrets.into_iter().map(|secret| (secret.name_any(), secret)).collect();
        let all = pods.list(&ListParams::default()).await?.items;
        for pod in &all {
            let mounted = self.mount_secrets(pod);
            let outcome = if tasks::is_task(pod) {
                if mounted { self.tasks.reconcile(&pods, pod, &self.secrets).await } else { Ok(()) }
            } else if pod.metadata.deletion_timestamp.is_some() {
                self.terminate(&pods, pod).await
            } else if let Some(running) = self.running.get_mut(&uid(pod)) {
                running.reconcile(&pods, pod).await
            } else if mounted {
                self.start(&pods, pod).await
            } else {
                continue;
            };
            match outcome {
                // The pod was changed or deleted meanwhile: the next round sees it.
                Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => {}
                outcome => outcome?,
            }
        }
        // Kill the processes of pods that were deleted without a grace period.
        let known: Vec<String> = all.iter().map(uid).collect();
        self.running.retain(|uid, running| {
            let keep = known.contains(uid);
            if !keep {
                let _ = running.process.kill();
                let _ = running.process.wait();
            }
            keep
        });
        Ok(())
    }

    async fn start(&mut self, pods: &Api<Pod>, pod: &Pod) -> Result<(), kube::Error> {
        let name = pod.name_any();
        bind(pods, pod).await?;
        let image = container(pod)["image"].as_str().unwrap_or_default().to_owned();
        if image.contains(UNKNOWN_IMAGE) {
            let message = format!("Back-off pulling image {image:?}");
            let state = json!({ "waiting": { "reason": "ImagePullBackOff", "message": message } });
            let states = json!({ "state": state });
            return patch_status(pods, &name, json!({ "phase": "Pending" }), false, 0, states)
                .await;
        }
        let Some(volume) = self.volume(pod).await? else { return Ok(()) };
        self.addresses_given += 1;
        let (net, host) = (self.addresses_given / 250, self.addresses_given % 250 + 1);
        let address = match has_ipv6() {
            true => format!("fd77::{:x}", self.addresses_given + 1),
            false => format!("127.77.{net}.{host}"),
        };
        self.register_host(pod, &address);
        let variables = self.variables(pod);
        let process = launch(pod, &address, &volume, &variables);
        let running = Running {
            name,
            variables,
            address,
            volume,
            process,
            restarts: 0,
            restart_at: None,
            ready: None,
            kill_at: None,
        };
        self.running.insert(uid(pod), running);
        Ok(())
    }

    /// The folder that represents the pod's claim; empty for a new claim.
    async fn volume(&self, pod: &Pod) -> Result<Option<PathBuf>, kube::Error> {
        let claims: Api<PersistentVolumeClaim> = Api::default_namespaced(self.client.clone());
        let name = format!("data-{}", pod.name_any());
        let claim = claims.get_opt(&name).await?;
        let claim = claim.filter(|claim| claim.metadata.deletion_timestamp.is_none());
        let Some(uid) = claim.as_ref().and_then(ResourceExt::uid) else { return Ok(None) };
        if claim.as_ref().is_some_and(|claim| is_unbound(claim)) {
            // Bind the claim as a provisioner would: only a bound claim can be expanded.
            let params = PatchParams::default();
            let bind = Patch::Merge(json!({ "spec": { "volumeName": uid } }));
            claims.patch(&name, &params, &bind).await?;
            let capacity = claim.and_then(|claim| claim.spec?.resources?.requests);
            let status = json!({ "phase": "Bound", "capacity": capacity });
            let bound = Patch::Merge(json!({ "status": status }));
            claims.patch_status(&name, &params, &bound).await?;
        }
        let volume = self.dir.join("volumes").join(uid);
        std::fs::create_dir_all(&volume).expect("the folder is ours");
        Ok(Some(volume))
    }

    /// Writes changed files of the pod's Secrets; returns whether all of them exist.
    fn mount_secrets(&self, pod: &Pod) -> bool {
        let mount = |name: String| {
            let Some(secret) = self.secrets.get(&name) else { return false };
            let dir = secret_dir(&self.dir.join("volumes"), pod, &name);
            std::fs::create_dir_all(&dir).expect("the folder is ours");
            for (name, bytes) in secret.data.iter().flatten() {
                let path = dir.join(name);
                if std::fs::read(&path).ok().as_ref() != Some(&bytes.0) {
                    std::fs::write(path, &bytes.0).expect("the folder is ours");
                }
            }
            true
        };
        secrets(pod).into_iter().all(mount)
    }

    /// The environment variables of the pod's first container.
    fn variables(&self, pod: &Pod) -> Variables {
        let container = container(pod);
        let all = container["env"].as_array().into_iter().flatten();
        let variables = all.filter_map(|one| {
            let secret = &one["valueFrom"]["secretKeyRef"];
            let value = match secret["name"].as_str() {
                None => one["value"].as_str().unwrap_or_default().to_owned(),
                Some(name) => {
                    let data = self.secrets.get(name)?.data.as_ref()?;
                    String::from_utf8_lossy(&data.get(secret["key"].as_str()?)?.0).into_owned()
                }
            };
            Some((one["name"].as_str()?.to_owned(), value))
        });
        variables.collect()
    }

    /// Replaces cluster DNS: resolves the pod's name to its new address.
    fn register_host(&mut self, pod: &Pod, address: &str) {
        let spec = pod.spec.as_ref().expect("a pod has a spec");
        let service = spec.subdomain.as_deref().unwrap_or_default();
        let host = format!("{}.{service}.default.svc", pod.name_any());
        self.hosts.insert(host, address.to_owned());
        let lines = self.hosts.iter().map(|(host, address)| format!("{address} {host}\n"));
        let text = format!("127.0.0.1 localhost\n{}", lines.collect::<String>());
        // Overwrite all of the old text in one write, so that nobody reads half of it.
        self.hosts_bytes = self.hosts_bytes.max(text.len());
        let missing = self.hosts_bytes - text.len();
        let text = text + &"\n".repeat(missing);
        let file = std::fs::OpenOptions::new().write(true).open("/etc/hosts");
        file.and_then(|file| file.write_all_at(text.as_bytes(), 0)).expect("the file is ours");
    }

    async fn terminate(&mut self, pods: &Api<Pod>, pod: &Pod) -> Result<(), kube::Error> {
        if let Some(running) = self.running.get_mut(&uid(pod)) {
            let now = Instant::now();
            let grace = pod.metadata.deletion_grace_period_seconds.unwrap_or(30).unsigned_abs();
            if running.kill_at.is_none() {
                running.kill_at = Some(now + Duration::from_secs(grace));
                running.report_ready(pods, false).await?;
                let id = running.process.id().to_string();
                let _ = Command::new("kill").args(["-TERM", &id]).status();
            }
            if running.kill_at.is_some_and(|at| now >= at) {
                eprintln!(
                    "kubelet: {} did not stop within its grace period and was killed",
                    running.name
                );
                let _ = running.process.kill();
            }
            match running.process.try_wait() {
                Ok(None) => return Ok(()),
                Ok(Some(status)) => crashes::record(&running.name, status),
                Err(_) => {}
            }
            self.running.remove(&uid(pod));
        }
        let at_once = DeleteParams::default().grace_period(0);
        pods.delete(&pod.name_any(), &at_once).await.map(|_| ())
    }
}

impl Running {
    /// Restarts the process if it has ended, and updates the pod's readiness.
    async fn reconcile(&mut self, pods: &Api<Pod>, pod: &Pod) -> Result<(), kube::Error> {
        if let Some(at) = self.restart_at {
            if Instant::now() < at {
                return Ok(());
            }
            let (address, volume) = (&self.address, &self.volume);
            self.process = launch(pod, address, volume, &self.variables);
            self.restart_at = None;
        }
        if let Ok(Some(status)) = self.process.try_wait() {
            eprintln!("kubelet: {} exited: {status}", self.name);
            crashes::record(&self.name, status);
            self.restarts += 1;
            self.restart_at = Some(Instant::now() + RESTART_DELAY);
            self.ready = None;
            let log = self.volume.with_file_name(format!("{}.log", self.name));
            let ended =
                json!({ "exitCode": status.code().unwrap_or(137), "message": end_of(&log) });
            let states = json!({ "state": { "waiting": { "reason": "CrashLoopBackOff" } },
                "lastState": { "terminated": ended } });
            return self.report(pods, false, states).await;
        }
        let ready = probe(&self.address).await;
        self.report_ready(pods, ready).await
    }

    async fn report_ready(&mut self, pods: &Api<Pod>, ready: bool) -> Result<(), kube::Error> {
        if self.ready != Some(ready) {
            self.report(pods, ready, json!({ "state": { "running": {} } })).await?;
            self.ready = Some(ready);
        }
        Ok(())
    }

    async fn report(&self, pods: &Api<Pod>, ready: bool, states: Value) -> Result<(), kube::Error> {
        let running = json!({ "phase": "Running", "podIP": self.address,
            "podIPs": [{ "ip": self.address }], "hostIP": MACHINE, "hostIPs": [{ "ip": MACHINE }] });
        patch_status(pods, &self.name, running, ready, self.restarts, states).await
    }
}

/// Gives a pod to the only machine, as the scheduler does.
pub(crate) async fn bind(pods: &Api<Pod>, pod: &Pod) -> Result<(), kube::Error> {
    let name = pod.name_any();
    if pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_none()) {
        let binding = json!({
            "apiVersion": "v1",
            "kind": "Binding",
            "metadata": { "name": name },
            "target": { "apiVersion": "v1", "kind": "Node", "name": "machine" },
        });
        let params = PostParams::default();
        let _: Value = pods.create_subresource("binding", &name, &params, &binding).await?;
    }
    Ok(())
}

/// The end of a log, as much of it as Kubernetes keeps as termination message.
pub(crate) fn end_of(log: &Path) -> String {
    const BYTES_MAX: usize = 2_048;
    let log = std::fs::read(log).unwrap_or_default();
    String::from_utf8_lossy(&log[log.len().saturating_sub(BYTES_MAX)..]).into_owned()
}

/// Writes a pod's status. `states`: the container's `state` and `lastState`.
async fn patch_status(
    pods: &Api<Pod>,
    name: &str,
    mut status: Value,
    ready: bool,
    restarts: i32,
    states: Value,
) -> Result<(), kube::Error> {
    let holds = if ready { "True" } else { "False" };
    let condition = |kind: &str, status: &str| json!({ "type": kind, "status": status });
    status["conditions"] = json!([
        condition("PodScheduled", "True"),
        condition("Initialized", "True"),
        condition("ContainersReady", holds),
        condition("Ready", holds),
    ]);
    let mut container = json!({ "name": "ringfort", "image": "", "imageID": "", "ready": ready,
        "restartCount": restarts });
    container["state"] = states["state"].clone();
    container["lastState"] = states["lastState"].clone();
    status["containerStatuses"] = json!([container]);
    let patch = Patch::Merge(json!({ "status": status }));
    pods.patch_status(name, &PatchParams::default(), &patch).await.map(|_| ())
}

fn is_unbound(claim: &PersistentVolumeClaim) -> bool {
    claim.spec.as_ref().is_some_and(|spec| spec.volume_name.is_none())
}

/// The names of the Secrets that a pod has as volumes.
fn secrets(pod: &Pod) -> Vec<String> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter_map(|volume| volume.secret.as_ref()?.secret_name.clone()).collect()
}

fn launch(pod: &Pod, address: &str, volume: &Path, variables: &Variables) -> Child {
    let volumes = volume.parent().expect("has one");
    let arguments = container(pod)["args"].clone();
    let arguments = arguments.as_array().into_iter().flatten().filter_map(Value::as_str);
    let translated = arguments.map(|text| {
        let text = text.replace("0.0.0.0", address).replace("[::]", &format!("[{address}]"));
        variables
            .iter()
            .fold(text, |text, (name, value)| text.replace(&format!("$({name})"), value))
    });
    let mut command = command(pod, volumes, Some(volume));
    spawn(command.args(translated).envs(variables.iter().cloned()), volumes, &pod.name_any())
}

/// The readiness probe `httpGet: /readyz`.
async fn probe(address: &str) -> bool {
    let ask = async {
        let mut stream =
            tokio::net::TcpStream::connect((address, operator::objects::HTTP_PORT)).await?;
        stream.write_all(b"GET /readyz HTTP/1.1\r\nHost: pod\r\n\r\n").await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        std::io::Result::Ok(answer.starts_with("HTTP/1.1 200"))
    };
    matches!(tokio::time::timeout(PROBE_TIMEOUT, ask).await, Ok(Ok(true)))
}

pub(crate) fn container(pod: &Pod) -> Value {
    let spec = pod.spec.as_ref().expect("a pod has a spec");
    serde_json::to_value(&spec.containers[0]).expect("is JSON")
}

fn uid(pod: &Pod) -> String {
    pod.uid().unwrap_or_default()
}

//! The pods of backups and restorations: programs that end. Secrets, restarts and termination messages
//! work as in a real cluster.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt;
use kube::api::{Api, DeleteParams, Patch, PatchParams};
use operator::objects::BACKUP_OF_LABEL;
use serde_json::{Value, json};

use crate::container::{command, termination_log};
use crate::kubelet::{bind, container, end_of};

/// Delay before a container that failed is started again.
const RESTART_DELAY: Duration = Duration::from_secs(2);

/// Runs them.
pub(crate) struct Tasks {
    dir: PathBuf,
    running: HashMap<String, Task>,
}

/// A pod's program, by the pod's uid.
struct Task {
    process: Child,
    restarts: i32,
    /// It has failed, and is started again at this time.
    restart_at: Option<Instant>,
}

/// Whether the pod belongs to a backup, and not to a store's nodes.
pub(crate) fn is_task(pod: &Pod) -> bool {
    pod.labels().contains_key(BACKUP_OF_LABEL)
}

impl Tasks {
    pub(crate) fn new(dir: &Path) -> Tasks {
        Tasks { dir: dir.join("volumes"), running: HashMap::new() }
    }

    pub(crate) async fn reconcile(
        &mut self,
        pods: &Api<Pod>,
        pod: &Pod,
        all_secrets: &BTreeMap<String, Secret>,
    ) -> Result<(), kube::Error> {
        let (uid, name) = (pod.uid().unwrap_or_default(), pod.name_any());
        if pod.metadata.deletion_timestamp.is_some() {
            if let Some(mut task) = self.running.remove(&uid) {
                let _ = task.process.kill();
                let _ = task.process.wait();
            }
            return pods.delete(&name, &DeleteParams::default().grace_period(0)).await.map(|_| ());
        }
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
        if ["Succeeded", "Failed"].map(Some).contains(&phase) {
            return Ok(());
        }
        let Some(task) = self.running.get_mut(&uid) else {
            bind(pods, pod).await?;
            let process = self.launch(pod, all_secrets);
            self.running.insert(uid, Task { process, restarts: 0, restart_at: None });
            return report(pods, &name, "Running", 0, json!({ "running": {} }), json!({})).await;
        };
        if let Some(at) = task.restart_at {
            if Instant::now() >= at {
                let restarts = task.restarts + 1;
                let process = self.launch(pod, all_secrets);
                self.running.insert(uid, Task { process, restarts, restart_at: None });
            }
            return Ok(());
        }
        let Ok(Some(status)) = task.process.try_wait() else { return Ok(()) };
        let code = status.code().unwrap_or(137);
        let ended = json!({ "terminated": { "exitCode": code, "message": self.message(&name, code),
            "finishedAt": k8s_openapi::jiff::Timestamp::now().to_string() } });
        let policy = pod.spec.as_ref().and_then(|spec| spec.restart_policy.clone());
        let task = self.running.get_mut(&uid).expect("it was there");
        match (code, policy.as_deref()) {
            (0, Some("OnFailure" | "Never")) => {
                report(pods, &name, "Succeeded", task.restarts, ended, json!({})).await
            }
            (_, Some("Never")) => {
                report(pods, &name, "Failed", task.restarts, ended, json!({})).await
            }
            _ => {
                task.restart_at = Some(Instant::now() + RESTART_DELAY);
                let waiting = json!({ "waiting": { "reason": "CrashLoopBackOff" } });
                report(pods, &name, "Running", task.restarts + 1, waiting, ended).await
            }
        }
    }

    fn launch(&self, pod: &Pod, all_secrets: &BTreeMap<String, Secret>) -> Child {
        let name = pod.name_any();
        let container = container(pod);
        let arguments =
            container["args"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let named = container["envFrom"].as_array().into_iter().flatten();
        let named = named.filter_map(|from| all_secrets.get(from["secretRef"]["name"].as_str()?));
        let variables = named.flat_map(|secret| secret.data.iter().flatten());
        let variables =
            variables.map(|(key, value)| (key, String::from_utf8_lossy(&value.0).into_owned()));
        let log = File::create(self.log(&name)).expect("the folder is ours");
        let mut command = command(pod, &self.dir, None);
        command.args(arguments).envs(variables).stdin(Stdio::null());
        command.stdout(log.try_clone().expect("a file can have two handles")).stderr(log);
        command.spawn().expect("the program is there")
    }

    fn log(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.log"))
    }

    /// The policy `FallbackToLogsOnError`.
    fn message(&self, name: &str, code: i32) -> String {
        let written = std::fs::read_to_string(termination_log(&self.dir, name)).unwrap_or_default();
        if !written.is_empty() || code == 0 {
            return written;
        }
        end_of(&self.log(name))
    }
}

async fn report(
    pods: &Api<Pod>,
    name: &str,
    phase: &str,
    restarts: i32,
    state: Value,
    last_state: Value,
) -> Result<(), kube::Error> {
    let is_ready = state.get("running").is_some();
    let ready = if is_ready { "True" } else { "False" };
    let container = json!({ "name": "ringfort", "image": "", "imageID": "", "ready": is_ready,
        "restartCount": restarts, "state": state, "lastState": last_state });
    let status = json!({ "phase": phase, "containerStatuses": [container],
        "conditions": [{ "type": "Ready", "status": ready }] });
    let patch = Patch::Merge(json!({ "status": status }));
    pods.patch_status(name, &PatchParams::default(), &patch).await.map(|_| ())
}

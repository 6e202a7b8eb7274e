//! What the pods of a backup report: why the last attempt failed, and what it has stored.

use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use serde::Deserialize;

use crate::status::{last_line, pod_error};

/// The exit code for a command line that the program does not understand.
const USAGE_ERROR: i32 = 2;
/// The first version with backups in object storage.
const FIRST_VERSION: &str = "0.2.0";

/// Whether all containers have ended without an error.
pub fn has_succeeded(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Succeeded"))
}

/// Whether its program runs now.
pub fn is_running(pod: &Pod) -> bool {
    container(pod).and_then(|container| container.state.as_ref()?.running.as_ref()).is_some()
}

/// When its program ended last.
pub fn ended_at(pod: &Pod) -> Option<Timestamp> {
    Some(last_end(container(pod)?)?.finished_at.as_ref()?.0)
}

/// The pod that was created last.
pub fn newest(pods: &[Pod]) -> Option<&Pod> {
    pods.iter().max_by_key(|pod| pod.creation_timestamp())
}

/// Why the pod has not succeeded, as one sentence: the last one of its program, or Kubernetes' own.
/// `None`: it has succeeded, or has not failed yet.
pub fn error(pod: &Pod) -> Option<String> {
    if has_succeeded(pod) {
        return None;
    }
    let container = container(pod);
    let ended = container.and_then(last_end).filter(|ended| ended.exit_code != 0);
    ended.map(sentence).or_else(|| pod_error(pod).map(|(_, message)| message))
}

/// The Unix time in seconds at which its program failed last.
pub fn failed_at(pod: &Pod) -> Option<i64> {
    let ended = last_end(container(pod)?).filter(|ended| ended.exit_code != 0)?;
    Some(ended.finished_at.as_ref()?.0.as_second())
}

/// What `ringfort admin backup --report` writes.
#[derive(Debug, Deserialize, PartialEq, Eq)]
pub struct Report {
    /// All writes until this moment are stored.
    pub until: String,
    /// The size of everything in the archive.
    pub bytes: u64,
}

/// The report of a pod that has succeeded.
pub fn report(pod: &Pod) -> Option<Report> {
    let ended = container(pod)?.state.as_ref()?.terminated.as_ref()?;
    serde_json::from_str(ended.message.as_deref()?.trim()).ok()
}

fn container(pod: &Pod) -> Option<&ContainerStatus> {
    let containers = &pod.status.as_ref()?.container_statuses;
    containers.iter().flatten().find(|container| container.name == "ringfort")
}

fn last_end(container: &ContainerStatus) -> Option<&ContainerStateTerminated> {
    let now = container.state.as_ref().and_then(|state| state.terminated.as_ref());
    now.or_else(|| container.last_state.as_ref()?.terminated.as_ref())
}

fn sentence(ended: &ContainerStateTerminated) -> String {
    let message = ended.message.as_deref().unwrap_or_default();
    if ended.exit_code == USAGE_ERROR {
        let refused = message.lines().find_map(|line| line.strip_prefix("error: "));
        // The operator wrote the command line, so only an older program does not know its options. The
        // value of `--at` is the user's.
        return match refused.filter(|refused| refused.contains("--at ")) {
            Some(refused) => refused.to_owned(),
            None => format!(
                "the store's image is too old: set spec.image to version {FIRST_VERSION} or newer"
            ),
        };
    }
    match last_line(message) {
        Some(line) => line.strip_prefix("ringfort: ").unwrap_or(line).to_owned(),
        None => {
            let reason = ended.reason.as_deref().unwrap_or("an error");
            format!("the program ended with {reason}, exit code {}", ended.exit_code)
        }
    }
}

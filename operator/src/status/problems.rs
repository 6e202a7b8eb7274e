//! The condition `Degraded`: what Kubernetes and the nodes report as wrong.

use std::fmt::Write as _;

use cluster::admin::Greeting;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::SignedDuration;
use kube::ResourceExt;

use super::conditions::NewCondition;
use super::{backup, recovery};
use crate::crd::KVStore;
use crate::observe::ClusterSnapshot;
use crate::plan::ObservedState;
use crate::rollback;

/// Problems listed in one message; the others are only counted.
const LISTED_MAX: usize = 3;
/// A pod that has not been ready, or a volume that has been pending, for this long needs attention.
/// A pod that is still receiving a large snapshot is reported too; its message says so.
const PENDING_MAX: SignedDuration = SignedDuration::from_mins(5);
/// The reason of `Degraded` and `Progressing` while a store has its previous pod template.
pub(super) const ROLLED_BACK: &str = "RolledBack";
/// The end of a container's log that is repeated in the status.
const LAST_WORDS_MAX: usize = 300;
/// Reasons of waiting containers that will not start by themselves soon.
const CONTAINER_ERRORS: [&str; 7] = [
    "CrashLoopBackOff",
    "CreateContainerConfigError",
    "CreateContainerError",
    "ErrImagePull",
    "ImagePullBackOff",
    "InvalidImageName",
    "RunContainerError",
];

/// `Degraded`: a problem that does not resolve itself.
pub(super) fn degraded(
    store: &KVStore,
    snapshot: &ClusterSnapshot,
    observed: &ObservedState,
    errors: &[String],
    now: &Time,
) -> NewCondition {
    let condition =
        |holds, reason, message| NewCondition { kind: "Degraded", holds, reason, message };
    if let Some(why) = &snapshot.certificate_error {
        return condition(true, "CertificateUnavailable", why.clone());
    }
    if let Some(why) = &snapshot.password_error {
        return condition(true, "PasswordUnavailable", why.clone());
    }
    if let Some((reason, why)) = recovery::problem(store, snapshot, observed) {
        return condition(true, reason, why);
    }
    let failing: Vec<(&str, String)> = snapshot
        .pods
        .values()
        .filter_map(|pod| Some((pod.name_any(), pod_error(pod)?)))
        .map(|(name, (reason, message))| (reason, format!("{name}: {message}")))
        .collect();
    if let Some((reason, _)) = failing.first() {
        let all: Vec<String> = failing.iter().map(|(_, message)| message.clone()).collect();
        return condition(true, reason, summary(&all));
    }
    if observed.is_rolled_back() {
        return condition(true, ROLLED_BACK, rolled_back(snapshot));
    }
    if !snapshot.creation_errors.is_empty() {
        return condition(true, "PodCreationFailed", summary(&snapshot.creation_errors));
    }
    // Until a restore is over, its pod is not ready and nothing is backed up.
    if !observed.restoring.is_empty() && errors.is_empty() {
        return condition(false, "Restoring", "lost shards are being restored".into());
    }
    if let Some((reason, why)) = pending_too_long(snapshot, now) {
        return condition(true, reason, why);
    }
    if let Some((reason, why)) = backup::problem(store, snapshot, now) {
        return condition(true, reason, why);
    }
    if !snapshot.user_errors.is_empty() {
        return condition(true, "UsersNotApplied", summary(&snapshot.user_errors));
    }
    match errors {
        [] => condition(false, "AsExpected", "no problems detected".into()),
        _ => condition(true, "ReconcileFailed", summary(errors)),
    }
}

/// The message for a store that was rolled back.
pub(super) fn rolled_back(snapshot: &ClusterSnapshot) -> String {
    let why = rollback::reason(snapshot).unwrap_or_default();
    format!(
        "the pods run as before the last change, since the first one did not start with it: {why}; correct \
         the spec, or change podTemplate.annotations to try it again"
    )
}

/// A volume or pod that has been pending for too long.
fn pending_too_long(snapshot: &ClusterSnapshot, now: &Time) -> Option<(&'static str, String)> {
    let is_late = |since: Option<&Time>| {
        since.is_some_and(|since| now.0.duration_since(since.0) > PENDING_MAX)
    };
    let mut claims = snapshot.claims.values();
    let pending = claims.find(|claim| {
        let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref());
        phase == Some("Pending") && is_late(claim.metadata.creation_timestamp.as_ref())
    });
    if let Some(claim) = pending {
        let name = claim.name_any();
        return Some((
            "VolumePending",
            format!("PersistentVolumeClaim {name} is still pending: check its storage class"),
        ));
    }
    if let Some(set) = snapshot.sets.iter().find(|set| lacks_pods(set) && is_late(written_at(set)))
    {
        let name = set.name_any();
        let why =
            format!("StatefulSet {name} has too few pods: kubectl describe sts {name} says why");
        return Some(("PodCreationFailed", why));
    }
    let (pod_id, pod) = snapshot.pods.iter().find(|(_, pod)| {
        let conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let mut unready = conditions.filter(|one| one.type_ == "Ready" && one.status == "False");
        unready.any(|one| is_late(one.last_transition_time.as_ref()))
    })?;
    let why = match snapshot.nodes.get(pod_id) {
        Some(Greeting::Placed(status)) if status.ready => {
            "its node is, but another container or a readiness gate is not"
        }
        Some(Greeting::Placed(status)) => status.not_ready.as_str(),
        Some(Greeting::Unplaced(_)) => "its node waits to be assigned to the cluster",
        None => "its node does not answer",
    };
    Some(("PodNotReady", format!("pod {} is still not ready: {why}", pod.name_any())))
}

/// Whether the StatefulSet's controller has created fewer pods than `spec.replicas`.
pub(crate) fn lacks_pods(set: &StatefulSet) -> bool {
    let made = set.status.as_ref().map_or(0, |status| status.replicas);
    set.spec.as_ref().and_then(|spec| spec.replicas).is_some_and(|wanted| made < wanted)
}

/// The last change of a StatefulSet's spec or status, from its managed fields.
fn written_at(set: &StatefulSet) -> Option<&Time> {
    let written = set.metadata.managed_fields.iter().flatten();
    written.filter_map(|one| one.time.as_ref()).max()
}

/// Why a pod cannot run, as Kubernetes reports it.
pub(crate) fn pod_error(pod: &Pod) -> Option<(&'static str, String)> {
    container_error(pod).or_else(|| {
        let mut conditions = pod.status.as_ref()?.conditions.iter().flatten();
        let unscheduled = conditions.find(|one| {
            one.type_ == "PodScheduled"
                && one.status == "False"
                && one.reason.as_deref() == Some("Unschedulable")
        })?;
        Some(("Unschedulable", unscheduled.message.clone().unwrap_or_default()))
    })
}

/// Why a container of the pod does not start.
pub(crate) fn container_error(pod: &Pod) -> Option<(&'static str, String)> {
    let status = pod.status.as_ref()?;
    for container in status.container_statuses.iter().flatten() {
        let waiting = container.state.as_ref().and_then(|state| state.waiting.as_ref());
        let Some(waiting) = waiting else { continue };
        let reason = waiting.reason.as_deref().unwrap_or_default();
        if let Some(known) = CONTAINER_ERRORS.iter().find(|known| **known == reason) {
            let last_words = last_words(container).filter(|_| reason == "CrashLoopBackOff");
            let message = last_words.or(waiting.message.as_deref());
            return Some((known, format!("{reason}: {}", message.unwrap_or_default())));
        }
    }
    None
}

/// The last line that a container logged before it ended, in which a node says why.
fn last_words(container: &ContainerStatus) -> Option<&str> {
    let ended = container.last_state.as_ref()?.terminated.as_ref()?;
    last_line(ended.message.as_deref()?)
}

/// The last line of a log that is not empty, shortened.
pub(crate) fn last_line(log: &str) -> Option<&str> {
    let line = log.lines().rev().find(|line| !line.trim().is_empty())?;
    Some(line[..line.floor_char_boundary(LAST_WORDS_MAX)].trim())
}

pub(super) fn summary(errors: &[String]) -> String {
    let mut text = errors.iter().take(LISTED_MAX).cloned().collect::<Vec<_>>().join("; ");
    if errors.len() > LISTED_MAX {
        write!(text, "; and {} more", errors.len() - LISTED_MAX)
            .expect("a String takes everything");
    }
    text
}
